//! Looks up single records, with which a reader verifies that a partition still has the history that it has read.

use std::collections::BTreeMap;
use std::ops::Range;

use headwater_client::checkpoint::{LastRecords, Outcome, Search};
use headwater_env::TimeRange;
use headwater_record::{BatchHeader, RecordId};

use super::compaction::{READ_BYTES, gap_age_ms};
use super::error::ScanError;
use super::extent::Extent;
use crate::interrupt::Interrupt;
use crate::sources::error::SourceError;
use crate::sources::topic_state::Needs;
use crate::sources::{Reading, TopicSource};

/// How many times a search is extended to records that were appended while it ran.
const CATCH_UPS_MAX: usize = 3;

impl Extent {
    /// Returns the last record before the end of each partition, for the checkpoint of a next scan. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn last_records(
        &self,
        source: &mut dyn TopicSource,
        interrupt: &dyn Interrupt,
    ) -> Result<LastRecords, ScanError> {
        self.check(source)?;
        let read = self.partitions.iter().filter(|part| part.end_offset > part.range.start);
        let last_offsets = BTreeMap::from_iter(read.map(|part| (part.partition, part.end_offset - 1)));
        let found = records_at(source, &last_offsets, interrupt)?;
        Ok(self.earlier_records.clone().into_iter().chain(found).collect())
    }

    /// Returns the partitions in which records after the extent may have replaced records within it: compaction has
    /// left a gap in the extent, and the next record is old enough to be compacted. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn overtaken_partitions(
        &self,
        source: &mut dyn TopicSource,
        interrupt: &dyn Interrupt,
    ) -> Result<Vec<i32>, ScanError> {
        let parts = Vec::from_iter(self.partitions.iter().filter(|part| !part.range.is_empty()));
        let Some((first, cluster)) = parts.first().zip(source.cluster()) else { return Ok(Vec::new()) };
        let failed = |error| ScanError::source(&self.topic, error);
        let settings = cluster.compaction(&self.topic, Needs::History, interrupt);
        let Some(settings) = settings.map_err(|error| failed((first.partition, error)))? else {
            return Ok(Vec::new());
        };
        let numbers = Vec::from_iter(parts.iter().map(|part| part.partition));
        let bounds = source.bounds(&numbers, interrupt).map_err(failed)?;
        let grown = parts.iter().zip(bounds).filter(|(part, bounds)| bounds.end > part.range.end);
        let next_offsets = grown.map(|(part, _)| (part.partition, part.range.end)).collect();
        let next_headers = headers_at(source, &next_offsets, interrupt)?;

        let now_ms = cluster.admin.client().env().wall_ms();
        let mut found = Vec::new();
        for part in parts {
            let Some(header) = next_headers.get(&part.partition) else { continue };
            if settings.versions_ms.is_some_and(|lag_ms| now_ms.saturating_sub(header.max_timestamp) < lag_ms)
            {
                continue;
            }
            let searched = (part.partition, part.range.clone());
            source.announce(&Reading { ranges: vec![searched.clone()], ..Reading::default() });
            let gap = gap_age_ms(source, searched, i64::MIN, now_ms, interrupt);
            if gap.map_err(|error| failed((part.partition, error)))?.is_some() {
                found.push(part.partition);
            }
        }
        Ok(found)
    }

    /// Returns the cluster's current time, or else a lower bound from the timestamps of the last records. Blocking.
    ///
    /// # Errors
    /// [`ScanError`].
    pub fn time_of_source(
        &self,
        source: &mut dyn TopicSource,
        interrupt: &dyn Interrupt,
    ) -> Result<Option<TimeRange>, ScanError> {
        let first = self.partitions.first().map_or(0, |part| part.partition);
        let time = source.cluster().map(|cluster| cluster.time(interrupt)).transpose();
        if let Some(time) = time.map_err(|error| ScanError::source(&self.topic, (first, error)))?.flatten() {
            return Ok(Some(time));
        }
        let non_empty = self.partitions.iter().filter(|part| !part.range.is_empty());
        let last_offsets = non_empty.map(|part| (part.partition, part.range.end - 1)).collect();
        let headers = headers_at(source, &last_offsets, interrupt)?;
        // The records only show that this time has passed.
        let newest_ms = headers.values().map(|header| header.max_timestamp).max();
        Ok(newest_ms.map(|earliest_ms| TimeRange { earliest_ms, latest_ms: i64::MAX }))
    }
}

/// Identifies the record at each of these offsets, which are below the ends of their partitions. If compaction has
/// removed it, the result is an earlier record or none.
pub(super) fn records_at(
    source: &mut dyn TopicSource,
    offsets: &BTreeMap<i32, i64>,
    interrupt: &dyn Interrupt,
) -> Result<LastRecords, ScanError> {
    let found =
        read_at(source, offsets, interrupt, |bytes, offset| RecordId::last_before(bytes, offset + 1))?;
    for (partition, record) in &found {
        source.confirm(*partition, *record);
    }
    Ok(found)
}

/// Looks for the signs of a rollback in partitions that lack a record within these offsets.
pub(super) fn search_for_rollbacks(
    source: &mut dyn TopicSource,
    missing: &BTreeMap<i32, (RecordId, Range<i64>)>,
    interrupt: &dyn Interrupt,
) -> Result<Vec<Outcome>, ScanError> {
    let searches = missing.iter().map(|(at, (record, log))| (*at, Search::new(*record, log.start), log.end));
    let searches = Vec::from_iter(searches);
    let firsts = searches.iter().filter_map(|(partition, search, end)| {
        Some((*partition, search.next_offset(*end)?..missing[partition].0.offset + 1))
    });
    if !searches.is_empty() {
        source.announce(&Reading { ranges: firsts.collect(), ..Reading::default() });
    }
    let mut outcomes = Vec::new();
    for (partition, search, end) in searches {
        match run_search(source, partition, search, end, interrupt) {
            Ok(outcome) => outcomes.extend(outcome),
            Err(error) if is_gone(&error) => {}
            Err(error) => return Err(ScanError::source(&source.topic().name, (partition, error))),
        }
    }
    Ok(outcomes)
}

fn run_search(
    source: &mut dyn TopicSource,
    partition: i32,
    mut search: Search,
    mut end: i64,
    interrupt: &dyn Interrupt,
) -> Result<Option<Outcome>, SourceError> {
    for _ in 0..=CATCH_UPS_MAX {
        while let Some(offset) = search.next_offset(end) {
            interrupt.check()?;
            let raw = source.read(partition, offset..end, READ_BYTES, interrupt)?.load()?;
            search.add(&raw.bytes, raw.end_offset);
        }
        if search.next_offset(i64::MAX).is_none() {
            break;
        }
        // Compaction may have replaced the record with one that has arrived since.
        let bounds = source.bounds(&[partition], interrupt).map_err(|(_, error)| error)?;
        let Some(grown) = bounds.first().filter(|bounds| bounds.end > end) else { break };
        end = grown.end;
    }
    Ok(search.outcome(&source.topic().name, partition))
}

/// Returns whether the records are gone, so that there is nothing to compare.
fn is_gone(error: &SourceError) -> bool {
    matches!(error, SourceError::OffsetOutOfRange { .. } | SourceError::Missing { .. } | SourceError::Gap(_))
}

fn headers_at(
    source: &mut dyn TopicSource,
    offsets: &BTreeMap<i32, i64>,
    interrupt: &dyn Interrupt,
) -> Result<BTreeMap<i32, BatchHeader>, ScanError> {
    read_at(source, offsets, interrupt, |bytes, _| BatchHeader::parse(bytes).ok())
}

/// Calls `examine` with each offset and the batches that begin with the one that contains or follows it.
fn read_at<T>(
    source: &mut dyn TopicSource,
    offsets: &BTreeMap<i32, i64>,
    interrupt: &dyn Interrupt,
    examine: fn(&[u8], i64) -> Option<T>,
) -> Result<BTreeMap<i32, T>, ScanError> {
    let ranges = Vec::from_iter(offsets.iter().map(|(partition, offset)| (*partition, *offset..offset + 1)));
    if !ranges.is_empty() {
        source.announce(&Reading { ranges: ranges.clone(), ..Reading::default() });
    }
    let mut found = BTreeMap::new();
    for (partition, offsets) in ranges {
        match source.read(partition, offsets.clone(), 1, interrupt).and_then(|stored| stored.load()) {
            Ok(raw) => found.extend(examine(&raw.bytes, offsets.start).map(|value| (partition, value))),
            Err(error) if is_gone(&error) => {}
            Err(error) => return Err(ScanError::source(&source.topic().name, (partition, error))),
        }
    }
    Ok(found)
}
