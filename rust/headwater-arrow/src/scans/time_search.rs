//! Finds the newest records, and the offset at which a range of time ends, without reading a whole topic.
//!
//! The time index tells where the first timestamp of at least some value is. Nothing before that offset is as new. But
//! the index also counts aborted records and transaction markers, and says nothing about the records that follow. So it
//! only rules offsets out, and the records themselves decide.

use std::collections::BTreeMap;
use std::ops::Range;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int64Type, TimestampMillisecondType};

use super::error::ScanError;
use super::extent::{Extent, Ranges, first_offsets_at_time};
use super::peek;
use super::plan::ScanPlan;
use super::read_cache::ReadCache;
use crate::sources::TopicSource;
use crate::tables::projection::{Column, Projection};

/// The fewest offsets of a partition that the search for the newest records begins with.
const LAST_OFFSETS_MIN: usize = 32;
/// How many offsets must confirm that a range of time has ended.
const PROBE_OFFSETS: i64 = 16;
/// The distance to the second probe. It doubles with each further one.
const FIRST_PROBE_DISTANCE: i64 = 256;

/// The newest records so far: `count` of them, and all that have the same timestamp as the oldest of these.
pub(super) struct Newest {
    count: usize,
    /// For each timestamp, the number of records, and the offset range that contains them in each partition.
    by_time: BTreeMap<i64, (usize, Ranges)>,
    records: usize,
}

impl Newest {
    /// Returns the timestamp that a record needs to be among the newest; `None` while there are too few.
    pub(super) fn time_min(&self) -> Option<i64> {
        self.by_time.keys().next().copied().filter(|_| self.records >= self.count)
    }

    /// Returns, for each partition, the smallest offset range that contains its newest records.
    pub(super) fn ranges(&self) -> BTreeMap<i32, Range<i64>> {
        let mut ranges = BTreeMap::new();
        for (partition, range) in self.by_time.values().flat_map(|(_, ranges)| ranges) {
            widen(ranges.entry(*partition).or_insert(range.clone()), range);
        }
        ranges
    }

    fn add(&mut self, partition: i32, offset: i64, time_ms: i64) {
        if self.time_min().is_some_and(|time_min| time_ms < time_min) {
            return;
        }
        let (records, ranges) = self.by_time.entry(time_ms).or_default();
        let range = offset..offset + 1;
        match ranges.last_mut().filter(|(last, _)| *last == partition) {
            Some((_, known)) => widen(known, &range),
            None => ranges.push((partition, range)),
        }
        *records += 1;
        self.records += 1;
        if let Some(oldest) = self.by_time.first_entry()
            && self.records - oldest.get().0 >= self.count
        {
            self.records -= oldest.remove().0;
        }
    }
}

fn widen(range: &mut Range<i64>, other: &Range<i64>) {
    *range = range.start.min(other.start)..range.end.max(other.end);
}

impl Extent {
    /// Finds the `count` newest of the records that `plan` selects. Blocking.
    ///
    /// Each round reads the last unread offsets of every partition. The records so far give a lower bound for the time,
    /// with which the index rules out the first offsets. If timestamps are in order, one round is enough.
    pub(super) fn newest(
        &self,
        count: usize,
        plan: &ScanPlan,
        source: &mut dyn TopicSource,
        read_cache: &mut ReadCache,
    ) -> Result<Newest, ScanError> {
        self.check(source)?;
        let mut newest = Newest { count, by_time: BTreeMap::new(), records: 0 };
        let mut unread = if count == 0 { Vec::new() } else { self.ranges() };
        let share = count.saturating_mul(2) / unread.len().max(1);
        let mut length = i64::try_from(share.min(count).max(LAST_OFFSETS_MIN)).unwrap_or(i64::MAX);
        while unread.iter().any(|(_, range)| !range.is_empty()) {
            let mut tails = Vec::new();
            for (partition, range) in &mut unread {
                let start = range.start.max(range.end.saturating_sub(length));
                tails.push((*partition, start..range.end));
                range.end = start;
            }
            self.read_times(plan, &tails, source, read_cache, &mut |partition, offset, time_ms| {
                newest.add(partition, offset, time_ms);
            })?;
            if let Some(time_min) = newest.time_min() {
                let firsts = first_offsets_at_time(source, time_min, &unread, &*plan.interrupt);
                let firsts = firsts.map_err(|error| ScanError::source(&self.topic, error))?;
                for ((_, range), first) in unread.iter_mut().zip(firsts) {
                    range.start = first;
                }
            }
            length = length.saturating_mul(4);
        }
        Ok(newest)
    }

    /// Ends each partition where the grace period after the end time has passed, if the plan has both. Blocking.
    ///
    /// A marker or a wrong clock can make the index name an early offset. So a few records must confirm it: one of them
    /// is past the grace period, and none is before the end time. Otherwise we probe later offsets.
    pub(super) fn stop_after_grace(
        &mut self,
        plan: &ScanPlan,
        source: &mut dyn TopicSource,
    ) -> Result<(), ScanError> {
        // A backup knows the smallest timestamps too, so it can skip later records without a grace period.
        let times = plan.end.time_ms.zip(plan.grace_ms).filter(|_| !source.is_backup());
        let Some((end_ms, grace_ms)) = times else { return Ok(()) };
        let grace_end_ms = end_ms.saturating_add(grace_ms);
        let mut unconfirmed = self.ranges();
        let firsts = first_offsets_at_time(source, grace_end_ms, &unconfirmed, &*plan.interrupt);
        let firsts = firsts.map_err(|error| ScanError::source(&self.topic, error))?;
        for ((_, range), first) in unconfirmed.iter_mut().zip(firsts) {
            range.start = first;
        }

        let mut stops = BTreeMap::new();
        let mut distance = FIRST_PROBE_DISTANCE;
        let all = plan.without_bounds();
        while unconfirmed.iter().any(|(_, range)| !range.is_empty()) {
            let probe =
                |range: &Range<i64>| range.start..range.end.min(range.start.saturating_add(PROBE_OFFSETS));
            let probes =
                Vec::from_iter(unconfirmed.iter().map(|(partition, range)| (*partition, probe(range))));
            let mut seen = BTreeMap::new();
            self.read_times(
                &all,
                &probes,
                source,
                &mut ReadCache::default(),
                &mut |partition, _, time_ms| {
                    let (oldest, newest) = seen.entry(partition).or_insert((time_ms, time_ms));
                    *oldest = time_ms.min(*oldest);
                    *newest = time_ms.max(*newest);
                },
            )?;
            for (partition, range) in &mut unconfirmed {
                let times = seen.get(partition);
                let is_confirmed =
                    times.is_some_and(|(oldest, newest)| *oldest >= end_ms && *newest >= grace_end_ms);
                if is_confirmed {
                    stops.insert(*partition, range.start);
                    range.start = range.end;
                } else {
                    range.start = range.end.min(range.start.saturating_add(distance));
                }
            }
            distance = distance.saturating_mul(2);
        }
        for part in &mut self.partitions {
            part.range.end = stops.get(&part.partition).copied().unwrap_or(part.range.end);
            part.end_offset = part.end_offset.min(part.range.end);
        }
        Ok(())
    }

    /// Calls `visit` with the partition, the offset and the timestamp of each record that `plan` selects in `ranges`.
    fn read_times(
        &self,
        plan: &ScanPlan,
        ranges: &[(i32, Range<i64>)],
        source: &mut dyn TopicSource,
        read_cache: &mut ReadCache,
        visit: &mut dyn FnMut(i32, i64, i64),
    ) -> Result<(), ScanError> {
        let projection = Projection::of_records(&[Column::Offset, Column::Timestamp], Default::default());
        let plan = ScanPlan { projection, ..plan.clone() };
        peek::read(&plan, self, ranges, source, read_cache, &mut |partition, rows| {
            let offsets = rows.column(0).as_primitive::<Int64Type>().values();
            let times = rows.column(1).as_primitive::<TimestampMillisecondType>().values();
            // Newest first, so that the visitor can reject most records with one comparison.
            for (offset, time_ms) in offsets.iter().zip(times.iter()).rev() {
                visit(partition, *offset, *time_ms);
            }
            Ok(true)
        })
    }
}
