//! Sends a [`Table`] to another process, which then reads the same rows. Both run the same version.

use std::sync::Arc;

use headwater_client::checkpoint::LastRecords;
use serde::{Deserialize, Serialize};

use super::error::ScanError;
use super::extent::{Extent, PartitionExtent};
use super::records::Records;
use super::table::Table;
use crate::formats::options::Envelope;
use crate::formats::recognize::Recognized;
use crate::tables::inferred::Inferred;
use crate::tables::key_set::KeySet;
use crate::tables::options::TableOptions;
use crate::tables::survey::Survey;

/// Everything that a table has looked up, resolved, inferred or been narrowed to.
#[derive(Serialize, Deserialize)]
struct Pinned {
    topic_id: String,
    skips_deleted: bool,
    partitions: Vec<PartitionExtent>,
    times: (Option<i64>, Option<i64>),
    keys: Option<Vec<Option<Vec<u8>>>>,
    columns: Option<Vec<String>>,
    decodes_values: bool,
    envelope: Option<Envelope>,
    wraps_values: bool,
    inferred: Option<String>,
    survey: Option<Survey>,
}

impl Table {
    /// Fixes the offsets, the formats and the types, and returns them as text for [`Table::from_pinned`].
    pub fn to_pinned(&self) -> Result<String, ScanError> {
        let records = self.records();
        let extent = records.extent()?;
        let options = self.options()?;
        let inferred = self.inference()?;
        let pinned = Pinned {
            topic_id: extent.topic_id.to_string(),
            skips_deleted: extent.skips_deleted,
            partitions: extent.partitions.clone(),
            times: records.times(),
            keys: records.plan().keys.as_ref().map(|keys| keys.keys().to_vec()),
            columns: options.columns.clone(),
            decodes_values: options.fields.is_some(),
            envelope: options.decoding.envelope,
            wraps_values: options.decoding.wraps_values,
            inferred: inferred.map(|inferred| inferred.to_json()),
            survey: self.known_survey(),
        };
        Ok(serde_json::to_string(&pinned).unwrap_or_default())
    }

    /// Creates a copy of a pinned table, from the source and the options that it had at first. Reads nothing.
    pub fn from_pinned(records: &Records, given: TableOptions, text: &str) -> Result<Table, ScanError> {
        let pinned: Pinned = serde_json::from_str(text).map_err(|_| ScanError::DamagedPin)?;
        let extent = Extent {
            topic: records.topic().clone(),
            topic_id: pinned.topic_id.parse().map_err(|_| ScanError::DamagedPin)?,
            partitions: pinned.partitions,
            earlier_records: LastRecords::new(),
            losses: Vec::new(),
            assumption: None,
            shortfalls: Vec::new(),
            skips_deleted: pinned.skips_deleted,
        };
        let records = records.with_extent(extent, pinned.times).with_keys(pinned.keys.map(KeySet::new));

        let formats = Recognized {
            format: pinned.decodes_values.then_some(given.decoding.value.format),
            envelope: pinned.envelope,
            wraps_values: pinned.wraps_values,
            description: None,
        };
        let options = TableOptions { columns: pinned.columns, ..given.recognized(&formats) };

        let mut table = Table::new(records, options)?;
        if let Some(survey) = pinned.survey {
            table = table.with_survey(survey);
        }
        let Some(inferred) = pinned.inferred else { return Ok(table) };
        table.with_inference(Arc::new(Inferred::from_json(&inferred).ok_or(ScanError::DamagedPin)?))
    }
}
