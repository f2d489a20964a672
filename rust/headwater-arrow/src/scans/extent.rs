//! The offsets that a scan reads. They are fixed when it begins, so that each pass reads the same records.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use headwater_client::checkpoint::{LastRecords, Loss, OnDataLoss};
use headwater_record::Uuid;

use super::error::ScanError;
use crate::interrupt::Interrupt;
use crate::sources::error::PartitionError;
use crate::sources::{Topic, TopicSource};
use crate::types::warnings::listed;

/// Partitions and their offsets, in the order of reading.
pub(crate) type Ranges = Vec<(i32, Range<i64>)>;

/// The offsets of a scan, fixed when it begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The topic.
    pub topic: Arc<str>,
    /// Its id; zero if it is unknown.
    pub topic_id: Uuid,
    /// The partitions, in the order of reading.
    pub partitions: Vec<PartitionExtent>,
    /// The last records of the reader that this scan continues.
    pub earlier_records: LastRecords,
    /// The losses that the plan has accepted.
    pub losses: Vec<Loss>,
    /// What the plan had to assume to continue its checkpoint, as a sentence for the user.
    pub assumption: Option<String>,
    /// Why the extent ends earlier than the bounds ask for, as sentences for the user.
    pub shortfalls: Vec<String>,
    /// Whether records that are deleted during the scan only cause a warning, whatever the plan accepts.
    pub skips_deleted: bool,
}

/// The offsets of a scan in one partition.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PartitionExtent {
    /// The partition.
    pub partition: i32,
    /// The offsets to read.
    pub range: Range<i64>,
    /// Where the next scan must start to miss nothing: the end of `range`, or the first record that the end time
    /// excludes.
    pub end_offset: i64,
}

/// Returns the warning about `losses`, if there are any.
///
/// # Errors
/// [`ScanError::DataLoss`] with those that `on_data_loss` does not accept.
pub fn accept(losses: &[Loss], on_data_loss: OnDataLoss) -> Result<Option<String>, ScanError> {
    let fatal = Vec::from_iter(losses.iter().filter(|loss| !on_data_loss.accepts(loss.kind)).cloned());
    if !fatal.is_empty() {
        let accepted_by = fatal.iter().fold(on_data_loss, |option, loss| option.and(loss.kind));
        return Err(ScanError::DataLoss { losses: fatal, accepted_by });
    }
    Ok(warning(losses))
}

fn warning(losses: &[Loss]) -> Option<String> {
    (!losses.is_empty()).then(|| listed(losses, "; "))
}

impl Extent {
    /// Returns how the extent differs from what the bounds ask for, as sentences for the user.
    pub fn warnings(&self) -> Vec<String> {
        warning(&self.losses).into_iter().chain(self.shortfalls.clone()).collect()
    }

    /// Returns the part of the extent within these offsets of these partitions.
    #[must_use]
    pub fn within(&self, ranges: &BTreeMap<i32, Range<i64>>) -> Extent {
        let partitions = self.partitions.iter().filter_map(|whole| {
            let wanted = ranges.get(&whole.partition)?;
            let end = whole.range.end.min(wanted.end);
            let range = whole.range.start.max(wanted.start).min(end)..end;
            Some(PartitionExtent { range, end_offset: whole.end_offset.min(end), ..*whole })
        });
        Extent {
            topic: self.topic.clone(),
            partitions: partitions.collect(),
            earlier_records: LastRecords::new(),
            losses: Vec::new(),
            assumption: None,
            shortfalls: Vec::new(),
            ..*self
        }
    }

    /// Skips the offsets whose records are older than `time_ms`. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn skip_before(
        &mut self,
        time_ms: i64,
        source: &mut dyn TopicSource,
        interrupt: &dyn Interrupt,
    ) -> Result<(), ScanError> {
        self.check(source)?;
        let ranges = self.ranges();
        let failed = |error| ScanError::source(&self.topic, error);
        let firsts = first_offsets_at_time(source, time_ms, &ranges, interrupt).map_err(failed)?;
        let partitions = Vec::from_iter(ranges.iter().map(|(partition, _)| *partition));
        let found = firsts.into_iter().zip(source.bounds(&partitions, interrupt).map_err(failed)?);
        for (part, (first, bounds)) in self.partitions.iter_mut().zip(found) {
            // The time index no longer covers deleted records. They stay in the range, so that the read reports them.
            if first > bounds.start {
                part.range.start = first;
            }
        }
        Ok(())
    }

    /// Checks that `source` still has this topic and these partitions.
    pub(crate) fn check(&self, source: &dyn TopicSource) -> Result<(), ScanError> {
        if source.topic().id != self.topic_id {
            return Err(ScanError::Recreated { topic: self.topic.clone() });
        }
        check_partitions(source.topic(), self.partitions.iter().map(|part| part.partition))
    }

    /// Returns the offsets of each partition, in the order of reading.
    pub(crate) fn ranges(&self) -> Ranges {
        self.partitions.iter().map(|part| (part.partition, part.range.clone())).collect()
    }

    /// Returns where a next scan starts, by partition.
    pub fn end_offsets(&self) -> BTreeMap<i32, i64> {
        self.partitions.iter().map(|extent| (extent.partition, extent.end_offset)).collect()
    }
}

/// Fails unless the topic has all of these partitions.
pub(super) fn check_partitions(
    topic: &Topic,
    partitions: impl Iterator<Item = i32>,
) -> Result<(), ScanError> {
    let mut unknown: Vec<i32> =
        partitions.filter(|partition| topic.partitions.binary_search(partition).is_err()).collect();
    unknown.sort_unstable();
    unknown.dedup();
    if unknown.is_empty() {
        Ok(())
    } else {
        Err(ScanError::UnknownPartitions { topic: topic.name.clone(), partitions: unknown })
    }
}

/// Returns the first offset of each range whose record has at least this time, or else the end of the range.
pub(super) fn first_offsets_at_time(
    source: &mut dyn TopicSource,
    time_ms: i64,
    ranges: &[(i32, Range<i64>)],
    interrupt: &dyn Interrupt,
) -> Result<Vec<i64>, PartitionError> {
    // ListOffsets gives negative times another meaning.
    let is_searched = |range: &Range<i64>| time_ms >= 0 && !range.is_empty();
    let searched = Vec::from_iter(
        ranges.iter().filter(|(_, range)| is_searched(range)).map(|(partition, _)| *partition),
    );
    let mut found = source.offsets_for_time(&searched, time_ms, interrupt)?.into_iter();
    let mut firsts = Vec::with_capacity(ranges.len());
    for (_, range) in ranges {
        if is_searched(range) {
            let offset = found.next().flatten().unwrap_or(range.end);
            firsts.push(offset.clamp(range.start, range.end));
        } else {
            firsts.push(range.start);
        }
    }
    Ok(firsts)
}
