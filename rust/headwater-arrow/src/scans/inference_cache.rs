//! Caches a summary of each inference, so that the next inference of a topic only reads the new records.
//!
//! The cache stores no schemas. It stores *examples*: the few records that changed the schema or were bad, and
//! the digits that numbers have gained in the others. The next inference replays those of each partition before its new
//! records. So it gets exactly the result of a full read: the same order of fields, and the versions that the schema
//! registry has now.
//!
//! An entry is only valid if the topic still has all its records: the partitions start at the same offsets, their last
//! known records are unchanged, and the topic is not compacted.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::{RecordBatch, UInt32Array};
use arrow_schema::{ArrowError, DataType};
use headwater_client::IsolationLevel;
use headwater_env::sync::Mutex;
use headwater_record::{RecordId, Uuid};

use super::error::ScanError;
use super::extent::Extent;
use crate::formats::decoding::Decoding;
use crate::formats::options::{Envelope, Format, Part};
use crate::interrupt::Interrupt;
use crate::sources::error::SourceError;
use crate::sources::{Reading, TopicSource};
use crate::tables::BadRows;
use crate::tables::options::{FieldSource, TableOptions};
use crate::tables::survey::{RecordOptions, Survey};
use crate::types::partial::PartialSchema;
use crate::types::shape::FieldShapes;
use crate::values::limit::DecodeLimit;

/// The number of inferences that are remembered.
const ENTRIES_MAX: usize = 16;
/// The memory limit for the examples of one entry.
const EXAMPLE_BYTES_MAX: usize = 2 << 20;
/// About the memory for the digits of one field.
const DIGITS_BYTES: usize = 160;
/// Smaller topics are not cached, because reading them again is as fast as validating an entry.
const TOPIC_BYTES_MIN: usize = 1 << 20;

/// The latest inferences of a process. Clones share them.
#[derive(Clone, Default)]
pub struct InferenceCache(Arc<Mutex<VecDeque<(Key, Summary)>>>);

/// Where records and their schemas come from. Sources with equal ids return the same records for a topic id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceId {
    /// The cluster, the directory or the snapshot of a backup.
    pub place: String,
    /// The schema registry, unless it is the one that belongs to `place`.
    pub registry: Option<String>,
    /// Whether records of open and aborted transactions are returned.
    pub isolation: IsolationLevel,
}

/// Everything besides the records that affects the result of inference.
#[derive(Clone, PartialEq)]
pub(super) struct Key {
    source: SourceId,
    formats: (Format, Option<Format>, Option<Envelope>),
    wraps_values: bool,
    keeps_encodings: bool,
    /// Whether the types of keys and of values are inferred.
    infers: [bool; 2],
    chosen: Option<PartialSchema>,
    bad_rows: Option<BadRows>,
    /// Whether the survey examines keys and values.
    finds_text: [bool; 2],
    limit: DecodeLimit,
    topic: (Arc<str>, Uuid),
    /// The first partition. Reads that begin elsewhere have their own entries.
    first: Option<(i32, i64)>,
}

/// The examples and the record counts of one inference.
#[derive(Clone)]
pub(super) struct Summary {
    pub(super) partitions: Vec<PartitionSummary>,
    pub(super) survey: Survey,
    pub(super) stored_bytes: usize,
    example_bytes: usize,
    /// Whether it covers every record of its offsets.
    pub(super) is_complete: bool,
}

#[derive(Clone)]
pub(super) struct PartitionSummary {
    pub(super) partition: i32,
    pub(super) offsets: Range<i64>,
    pub(super) last_record: Option<RecordId>,
    pub(super) records: u64,
    pub(super) has_tombstones: bool,
    /// The records that changed the schema or were bad, with only the columns that inference reads.
    pub(super) examples: Vec<RecordBatch>,
    /// For each part, the numbers that have more digits in the other records.
    pub(super) digits: [FieldShapes; 2],
}

impl Summary {
    /// Returns the summary of no records.
    pub(super) fn empty(extent: &Extent, is_complete: bool) -> Summary {
        let partitions = extent.ranges().into_iter().map(|(partition, range)| PartitionSummary {
            partition,
            offsets: range.start..range.start,
            last_record: None,
            records: 0,
            has_tombstones: false,
            examples: Vec::new(),
            digits: Default::default(),
        });
        Summary {
            partitions: partitions.collect(),
            survey: Survey::default(),
            stored_bytes: 0,
            example_bytes: 0,
            is_complete,
        }
    }

    /// Copies `rows` of the first `columns` columns of `batch` into the examples of the partition at `index`.
    pub(super) fn add_examples(
        &mut self,
        index: usize,
        batch: &RecordBatch,
        columns: usize,
        rows: Vec<u32>,
    ) -> Result<(), ArrowError> {
        if rows.is_empty() || !self.is_complete {
            return Ok(());
        }
        let rows = UInt32Array::from(rows);
        let mut copies = Vec::new();
        for column in &batch.columns()[..columns] {
            let taken = arrow_select::take::take(column, &rows, None)?;
            // A view would keep the whole piece in memory.
            let is_view = *taken.data_type() == DataType::BinaryView;
            let copy = if is_view { arrow_cast::cast(&taken, &DataType::Binary)? } else { taken };
            copies.push(("", copy));
        }
        let examples = RecordBatch::try_from_iter(copies)?;
        self.example_bytes += examples.get_array_memory_size();
        self.is_complete = self.example_bytes <= EXAMPLE_BYTES_MAX;
        self.partitions[index].examples.push(examples);
        Ok(())
    }

    /// Adds the digits of a batch to the partition at `index`.
    pub(super) fn add_digits(&mut self, index: usize, digits: &[FieldShapes]) {
        for (known, new) in self.partitions[index].digits.iter_mut().zip(digits) {
            if self.is_complete && !new.0.is_empty() {
                let before = known.count();
                known.merge(new.clone());
                self.example_bytes += known.count().saturating_sub(before) * DIGITS_BYTES;
                self.is_complete = self.example_bytes <= EXAMPLE_BYTES_MAX;
            }
        }
    }

    /// Returns whether `extent` begins with the records of this summary, in each partition.
    fn is_start_of(&self, extent: &Extent) -> bool {
        self.partitions.len() <= extent.partitions.len()
            && self.partitions.iter().zip(&extent.partitions).all(|(known, now)| {
                (known.partition, known.offsets.start) == (now.partition, now.range.start)
                    && known.offsets.end <= now.range.end
            })
    }

    /// Returns whether `source` still has the last record of each partition. After a rollback, those offsets hold other
    /// records.
    fn is_unchanged(
        &self,
        source: &mut dyn TopicSource,
        interrupt: &dyn Interrupt,
    ) -> Result<bool, SourceError> {
        let lasts = self.partitions.iter().filter_map(|known| {
            let offset = known.last_record?.offset;
            Some((known.last_record, (known.partition, offset..offset + 1)))
        });
        let (expected, ranges): (Vec<_>, Vec<_>) = lasts.unzip();
        source.announce(&Reading { ranges: ranges.clone(), ..Reading::default() });
        for (expected, (partition, offsets)) in expected.into_iter().zip(ranges) {
            let raw = source.read(partition, offsets.clone(), 1, interrupt)?.load()?;
            if RecordId::last_before(&raw.bytes, offsets.end) != expected {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Key {
    /// Returns `None` if the table has a schema file, whose content can change.
    pub(super) fn new(source: &SourceId, table: &TableOptions, extent: &Extent) -> Option<Key> {
        let Decoding { value, key, envelope, wraps_values, keeps_encodings, limit, .. } = &table.decoding;
        if key.iter().chain([value]).any(|encoding| encoding.definition.is_some()) {
            return None;
        }
        let RecordOptions { text_keys, text_values, .. } = table.record;
        let chosen = match &table.fields {
            Some(FieldSource::Partial { chosen, .. }) => Some(chosen.clone()),
            _ => None,
        };
        Some(Key {
            source: source.clone(),
            formats: (value.format, key.as_ref().map(|key| key.format), *envelope),
            wraps_values: *wraps_values,
            keeps_encodings: *keeps_encodings,
            infers: [Part::Key, Part::Value].map(|part| table.infers(part)),
            chosen,
            bad_rows: table.bad_rows,
            finds_text: [text_keys, text_values],
            limit: *limit,
            topic: (extent.topic.clone(), extent.topic_id),
            first: extent.partitions.first().map(|first| (first.partition, first.range.start)),
        })
    }
}

impl InferenceCache {
    /// Forgets everything.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// Returns the cached summary of the first records of `extent`, or an empty one. Blocking.
    pub(super) fn get(
        &self,
        key: &Key,
        extent: &Extent,
        source: &mut dyn TopicSource,
        interrupt: &dyn Interrupt,
    ) -> Result<Summary, ScanError> {
        let mut empty = Summary::empty(extent, true);
        let fits = |(known, summary): &&(Key, Summary)| known == key && summary.is_start_of(extent);
        let found =
            self.0.lock().iter().filter(fits).max_by_key(|(_, summary)| summary.stored_bytes).cloned();
        let Some((_, mut summary)) = found else { return Ok(empty) };
        let mut is_valid =
            || Ok(source.is_append_only(interrupt)? && summary.is_unchanged(source, interrupt)?);
        match is_valid() {
            Ok(true) => {
                summary.partitions.extend(empty.partitions.drain(summary.partitions.len()..));
                Ok(summary)
            }
            Err(SourceError::Interrupted(reason)) => Err(reason.into()),
            // Reading the records reports any other error.
            _ => Ok(empty),
        }
    }

    pub(super) fn put(&self, key: Key, extent: &Extent, summary: Summary) {
        if summary.is_complete && summary.stored_bytes >= TOPIC_BYTES_MIN {
            let mut entries = self.0.lock();
            // A read of fewer records does not replace the entry of the whole topic.
            entries.retain(|(known, summary)| *known != key || !summary.is_start_of(extent));
            entries.truncate(ENTRIES_MAX - 1);
            entries.push_front((key, summary));
        }
    }
}
