//! Writes and reads records: as pages, as a live tail, and as tables.

mod decoders;
pub(crate) mod download;
mod encoders;
pub(crate) mod page;
pub(crate) mod produce;
pub(crate) mod range;
pub(crate) mod tail;

use std::collections::BTreeMap;
use std::io;

use axum::http::StatusCode;
use decoders::{Decoded, Decoders};
use futures_util::{StreamExt, stream};
use headwater_arrow::{BadRows, SearchIn};
use headwater_client::admin::Uncommitted;
use headwater_client::json::LocatedRecord;
use headwater_client::{ConsumerConfig, FetchedPartition, IsolationLevel};
use headwater_error::Explain;
use headwater_record::RecordView;
use headwater_security::memory::Memory;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::App;
use crate::callers::{CALL_TIMEOUT, Caller};
use crate::error::{Error, Result};

/// For how many partitions the states of transactions are requested at a time.
const PARTITIONS_AT_ONCE: usize = 4;
/// The largest JSON of a record. Control characters take six bytes each, and compress to almost nothing.
const JSON_BYTES_MAX: usize = 12 << 20;

/// Decodes the records of a page or a tail, and selects them by the rule that scans and downloads use.
struct Search {
    memory: Memory,
    rule: Option<headwater_arrow::Search>,
    decoders: Option<Decoders>,
    /// The end and the state of the current batches that are not committed, by partition and first offset.
    uncommitted: BTreeMap<(i32, i64), (i64, Uncommitted)>,
}

impl Search {
    fn new(
        text: Option<&str>,
        place: SearchIn,
        filter: Option<&str>,
        decoders: Option<Decoders>,
        memory: Memory,
    ) -> Result<Self> {
        let rule = headwater_arrow::Search::new(text, place, filter).map_err(Error::invalid)?;
        Ok(Self { rule, decoders, uncommitted: BTreeMap::new(), memory })
    }

    /// Finds the open and aborted records in the responses that are searched next.
    async fn prepare(&mut self, caller: &Caller, responses: &[FetchedPartition], isolation: IsolationLevel) {
        if isolation == IsolationLevel::ReadCommitted {
            return;
        }
        self.uncommitted.clear();
        // With no time left, only the markers in the response count.
        let deadline = caller.env.now() + CALL_TIMEOUT / 4;
        let ask = |index: usize| async move {
            let admin = caller.admin.within(deadline.saturating_duration_since(caller.env.now()));
            (responses[index].partition, admin.uncommitted(&responses[index]).await)
        };
        let mut answers = stream::iter(0..responses.len()).map(ask).buffer_unordered(PARTITIONS_AT_ONCE);
        while let Some((partition, batches)) = answers.next().await {
            for (offsets, state) in batches {
                self.uncommitted.insert((partition, offsets.start), (offsets.end, state));
            }
        }
    }

    fn transaction(&self, partition: i32, offset: i64) -> Option<Uncommitted> {
        let (_, (end, state)) =
            self.uncommitted.range((partition, i64::MIN)..=(partition, offset)).next_back()?;
        (offset < *end).then_some(*state)
    }

    /// Returns the JSON of a record if it matches. A decoded key or value stands in for its bytes. Blocking.
    fn select(
        &mut self,
        fetched: &FetchedPartition,
        record: RecordView<'_>,
    ) -> Option<Result<Box<RawValue>>> {
        let decoded = self.decoders.as_mut().and_then(|decoders| decoders.decode(&fetched.topic, &record));
        if let (Some(Decoded { error: Some(reason), .. }), Some(Decoders { bad_rows: BadRows::Fail, .. })) =
            (&decoded, &self.decoders)
        {
            let name = fetched.topic_partition();
            let offset = record.offset;
            let error = Error::unprocessable(
                reason.context(&format!("{name}: the record at offset {offset} is bad")),
            );
            return Some(Err(error.hint("`bad_rows=column` keeps such a record, with the reason")));
        }
        let shown = decoded.as_ref().map_or(record, |Decoded { key, value, .. }| RecordView {
            key: key.as_deref().map(str::as_bytes).or(record.key),
            value: value.as_deref().map(str::as_bytes).or(record.value),
            ..record
        });
        if self.rule.as_ref().is_some_and(|rule| !rule.matches(&shown)) {
            return None;
        }
        let bytes_max = self.memory.limit(JSON_BYTES_MAX);
        let transaction = self.transaction(fetched.partition, record.offset);
        Some(to_json(fetched, record, decoded, transaction, bytes_max))
    }
}

#[derive(Serialize)]
struct Shown<'a> {
    #[serde(flatten)]
    located: LocatedRecord<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded: Option<Decoded>,
    #[serde(skip_serializing_if = "Option::is_none")]
    transaction: Option<Uncommitted>,
}

/// Returns a record in the format of `headwater consume --json`.
fn to_json(
    fetched: &FetchedPartition,
    record: RecordView<'_>,
    decoded: Option<Decoded>,
    transaction: Option<Uncommitted>,
    bytes_max: usize,
) -> Result<Box<RawValue>> {
    let offset = record.offset;
    let mut json = Limited(Vec::new(), bytes_max);
    let located = LocatedRecord { topic: &fetched.topic, partition: fetched.partition, record };
    serde_json::to_writer(&mut json, &Shown { located, decoded, transaction })
        .and_then(|()| serde_json::from_slice(&json.0))
        .map_err(|_| {
            let name = fetched.topic_partition();
            let message =
                format!("the record at offset {offset} of {name} has over {bytes_max} bytes as JSON");
            Error::new(StatusCode::UNPROCESSABLE_ENTITY, "RECORD_TOO_LARGE", message)
                .hint("read it with a Kafka client, and choose a range without it")
        })
}

/// A buffer and its largest size.
struct Limited(Vec<u8>, usize);

impl io::Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > self.1 { Ok(0) } else { self.0.write(bytes) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Decodes records on a blocking thread. Few run at a time, because one batch can expand to
/// [`DECODED_BYTES_MAX`](crate::callers::DECODED_BYTES_MAX).
pub(crate) async fn decode<T: Send + 'static>(
    app: &App,
    user: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    app.budgets.decoders.share(user).run(&app.env, work).await
}

/// Returns the settings of a consumer that serves one request.
fn consumer_config(caller: &Caller, isolation_level: IsolationLevel) -> ConsumerConfig {
    /// Less than a scan may use, because a server has many readers.
    const FETCH_BYTES: usize = 2 << 20;
    let client = caller.admin.client().config().clone();
    ConsumerConfig {
        fetch_max_bytes: client.headwater_receive_bytes_max / 2,
        client,
        isolation_level,
        max_partition_fetch_bytes: FETCH_BYTES,
        headwater_queued_bytes_max: 2 * FETCH_BYTES,
        default_api_timeout_ms: CALL_TIMEOUT.as_millis() as u64,
        ..ConsumerConfig::from_pairs(headwater_arrow::sources::SCAN_SETTINGS)
            .expect("the settings of scans are valid")
    }
}
