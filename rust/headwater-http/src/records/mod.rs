//! Writes and reads records: as pages, as a live tail, and as tables.

pub(crate) mod download;
pub(crate) mod page;
pub(crate) mod produce;
pub(crate) mod range;
pub(crate) mod tail;

use axum::http::StatusCode;
use headwater_client::json::LocatedRecord;
use headwater_client::{ConsumerConfig, FetchedPartition, IsolationLevel};
use headwater_record::RecordView;
use regex::bytes::{Regex, RegexBuilder};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::callers::{CALL_TIMEOUT, Caller};
use crate::error::{Error, Result};

const SEARCH_CHARACTERS_MAX: usize = 1000;
/// The largest record that is returned as JSON, which can be six times as large.
const RECORD_BYTES_MAX: usize = 16 << 20;
/// What the JSON of a header adds to its name and value.
const HEADER_OVERHEAD_BYTES: usize = 24;

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Isolation {
    #[default]
    ReadCommitted,
    ReadUncommitted,
}

impl From<Isolation> for IsolationLevel {
    fn from(isolation: Isolation) -> Self {
        match isolation {
            Isolation::ReadCommitted => Self::ReadCommitted,
            Isolation::ReadUncommitted => Self::ReadUncommitted,
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum SearchIn {
    #[default]
    All,
    Key,
    Value,
    Headers,
}

/// Selects the records that contain a text. The text is never interpreted, and is found in linear time.
struct Search {
    text: Option<Regex>,
    place: SearchIn,
}

impl Search {
    fn new(text: Option<&str>, place: SearchIn) -> Result<Self> {
        if text.is_some_and(|text| text.chars().count() > SEARCH_CHARACTERS_MAX) {
            return Err(Error::invalid(format!("`search` has more than {SEARCH_CHARACTERS_MAX} characters")));
        }
        let build = |text| RegexBuilder::new(&regex::escape(text)).case_insensitive(true).build();
        Ok(Self {
            text: text.filter(|text| !text.is_empty()).map(build).transpose().map_err(Error::invalid)?,
            place,
        })
    }

    fn matches(&self, record: &RecordView<'_>) -> bool {
        let Some(text) = &self.text else { return true };
        let has = |place, bytes: Option<&[u8]>| {
            [SearchIn::All, place].contains(&self.place) && bytes.is_some_and(|bytes| text.is_match(bytes))
        };
        let mut of_headers = record.headers.iter().flat_map(|header| [Some(header.key), header.value]);
        has(SearchIn::Key, record.key)
            || has(SearchIn::Value, record.value)
            || of_headers.any(|bytes| has(SearchIn::Headers, bytes))
    }
}

/// Returns a record in the format of `headwater consume --json`.
fn to_json(fetched: &FetchedPartition, record: RecordView<'_>) -> Result<Box<RawValue>> {
    let size = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers =
        record.headers.iter().map(|header| HEADER_OVERHEAD_BYTES + header.key.len() + size(header.value));
    let bytes = size(record.key) + size(record.value) + headers.sum::<usize>();
    if bytes > RECORD_BYTES_MAX {
        let message = format!(
            "the record at offset {} of {} has {bytes} bytes",
            record.offset,
            fetched.topic_partition()
        );
        return Err(Error::new(StatusCode::UNPROCESSABLE_ENTITY, "RECORD_TOO_LARGE", message)
            .hint("download it as Arrow or Parquet, or choose a range without it"));
    }
    let located = LocatedRecord { topic: &fetched.topic, partition: fetched.partition, record };
    serde_json::value::to_raw_value(&located).map_err(Error::invalid)
}

/// Returns the settings of a consumer that serves one request.
fn consumer_config(caller: &Caller, isolation: Isolation) -> ConsumerConfig {
    ConsumerConfig {
        client: caller.admin.client().config().clone(),
        isolation_level: isolation.into(),
        default_api_timeout_ms: CALL_TIMEOUT.as_millis() as u64,
        ..ConsumerConfig::from_pairs(headwater_arrow::source::SCAN_SETTINGS)
            .expect("the settings of scans are valid")
    }
}
