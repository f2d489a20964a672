//! Filtering a segment: decides which records compaction keeps, and writes them to a new file.

use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use headwater_env::TimeRange;
use headwater_record::{
    BatchHeader, BatchView, DecompressBuffer, Filtered, RecordView, filter_records, without_records,
};

use super::files::{NewSegment, SegmentWriter};
use super::keys::OffsetMap;
use super::{Failure, Scope, for_each_batch};
use crate::error::StorageError;
use crate::log::load::read_snapshot;
use crate::log::{Log, marker_of};
use crate::producer_state::is_barrier;
use crate::scan::Walk;
use crate::segment::Segment;

/// Filters the batches of a log in order, from the log start.
pub(super) struct SegmentFilter<'a> {
    scope: &'a Scope,
    newest: &'a OffsetMap,
    now: TimeRange,
    /// The delete horizons up to this time have passed in the current segment.
    due_ms: i64,
    /// Tombstones and markers that are compacted for the first time are kept until this time.
    horizon_ms: i64,
    /// Every replica has the batches below this offset.
    replicated: i64,
    /// The offset after the last batch that has lost a tombstone or its marker.
    forgotten: Cell<i64>,
    needed: NeededHeaders,
    /// Producers whose current transaction still has a batch in the log or is open in a snapshot, so its marker must be
    /// kept.
    in_transaction: HashSet<i64>,
}

impl<'a> SegmentFilter<'a> {
    pub(super) fn new(
        log: &Log,
        segments: &[Arc<Segment>],
        scope: &'a Scope,
        newest: &'a OffsetMap,
        now: TimeRange,
    ) -> Result<Self, StorageError> {
        Ok(SegmentFilter {
            scope,
            newest,
            now,
            due_ms: now.earliest_ms,
            horizon_ms: now.latest_ms.saturating_add(log.config().delete_retention_ms),
            replicated: log.replicated_offset(),
            forgotten: Cell::new(0),
            needed: NeededHeaders::new(log, segments)?,
            in_transaction: HashSet::new(),
        })
    }

    /// Returns the offset below which tombstones or markers were removed so far; 0 if none were.
    pub(super) fn forgotten(&self) -> i64 {
        self.forgotten.get()
    }

    /// Writes a filtered copy of the segment to temporary files. Returns `None` if no record can be removed.
    pub(super) fn filter_segment<'s>(
        &mut self,
        log: &'s Log,
        segment: &'s Arc<Segment>,
    ) -> Result<Option<NewSegment<'s>>, StorageError> {
        self.note_open_transactions(log, segment.base_offset())?;
        // Each delete horizon was set before the segment was last written. So if the monotonic clock shows that the
        // segment is older than `delete.retention.ms`, the latest possible time is safe to use.
        let is_confirmed = segment.unchanged_ms(&log.0.context) >= log.config().delete_retention_ms;
        self.due_ms = if is_confirmed { self.now.latest_ms } else { self.now.earliest_ms };
        let mut writer = SegmentWriter::new(log, std::slice::from_ref(segment));
        let mut removed_aborts = Vec::new();
        for_each_batch(log, segment, segment.base_offset(), |found, view, buffer| {
            let header = view.header();
            let is_last = found.end() == segment.size();
            match self.filter_batch(view, buffer, is_last)? {
                Filtered::Whole => writer.add(view.bytes())?,
                Filtered::Part(batch) => {
                    // A batch that was already empty does not change.
                    if batch != view.bytes() {
                        writer.begin()?;
                    }
                    writer.add(&batch)?;
                }
                Filtered::Nothing => {
                    writer.begin()?;
                    if marker_of(view)?.is_some_and(|marker| !marker.commit) {
                        removed_aborts.push(header.last_offset());
                    }
                }
            }
            Ok(true)
        })?;
        // Without its marker, an entry would make consumers skip the producer's later transactions.
        writer.finish(|entry| removed_aborts.binary_search(&entry.last_offset).is_err())
    }

    /// Keeps the markers of the transactions that are open in the snapshot at `offset`. Recovery and truncation may
    /// replay the log from there, and would never see them end.
    fn note_open_transactions(&mut self, log: &Log, offset: i64) -> Result<(), StorageError> {
        if self.scope.snapshots.contains(&offset)
            && let Some(producers) = read_snapshot(&log.0.context, log.folder(), offset)?
        {
            let open = producers.views().filter(|producer| producer.current_transaction_first_offset >= 0);
            self.in_transaction.extend(open.map(|producer| producer.producer_id));
        }
        Ok(())
    }

    fn filter_batch(
        &mut self,
        view: &BatchView<'_>,
        buffer: &mut DecompressBuffer,
        is_last: bool,
    ) -> Result<Filtered, Failure> {
        let header = view.header();
        // Batches beyond the known keys are left to the next pass. Their delete horizon is not set yet either, because
        // the records that their tombstones delete are still in the log.
        if header.base_offset >= self.newest.mapped_to() {
            return Ok(Filtered::Whole);
        }
        let keeps_header = self.needed.includes(header, is_last);
        if header.is_control() {
            return self.filter_marker(view, buffer, keeps_header);
        }
        let filtered = match self.scope.aborted.contains(header) {
            true => Filtered::Nothing,
            false => {
                let keep = |record: &RecordView<'_>| self.keeps(header, record);
                filter_records(view, buffer, self.scope.decompressed_size_max, self.horizon_ms, keep)?
            }
        };
        let filtered = match filtered {
            Filtered::Nothing if keeps_header => Filtered::Part(without_records(header)),
            filtered => filtered,
        };
        if header.is_transactional() && filtered != Filtered::Nothing {
            self.in_transaction.insert(header.producer_id);
        }
        Ok(filtered)
    }

    fn filter_marker(
        &mut self,
        view: &BatchView<'_>,
        buffer: &mut DecompressBuffer,
        keeps_header: bool,
    ) -> Result<Filtered, Failure> {
        let header = view.header();
        if header.record_count == 0 && !keeps_header {
            // Apache Kafka empties a marker before it removes the batch.
            return Ok(Filtered::Nothing);
        }
        if marker_of(view)?.is_none() || is_barrier(header) {
            return Ok(Filtered::Whole);
        }
        let ends_something = self.in_transaction.remove(&header.producer_id);
        if ends_something || keeps_header {
            return Ok(Filtered::Whole);
        }
        if self.forgets(header) {
            return Ok(Filtered::Nothing);
        }
        Ok(filter_records(view, buffer, self.scope.decompressed_size_max, self.horizon_ms, |_| true)?)
    }

    fn keeps(&self, header: &BatchHeader, record: &RecordView<'_>) -> bool {
        // As in Kafka, records without a key are removed from compacted topics.
        let Some(key) = record.key else { return false };
        let is_forgotten = record.value.is_none() && self.forgets(header);
        !is_forgotten && !self.newest.replaces(key, record.offset)
    }

    /// Decides whether the batch's tombstones or marker are removed: if every replica has the batch, and its delete
    /// horizon has passed.
    fn forgets(&self, header: &BatchHeader) -> bool {
        let is_due = header.delete_horizon_ms().is_some_and(|horizon_ms| self.due_ms >= horizon_ms);
        let forgets = is_due && header.next_offset() <= self.replicated;
        if forgets {
            self.forgotten.set(header.next_offset());
        }
        forgets
    }
}

/// Decides which batches stay even if they have no records.
pub(super) struct NeededHeaders {
    /// Base offsets of the last batch and the last marker of each active producer. They are kept, because producer
    /// state must be recoverable from the log alone.
    last_of_producers: HashSet<i64>,
    /// The leader epoch of the previous batch.
    leader_epoch: Option<i32>,
}

impl NeededHeaders {
    pub(super) fn new(log: &Log, segments: &[Arc<Segment>]) -> Result<Self, StorageError> {
        Ok(NeededHeaders { last_of_producers: last_of_producers(log, segments)?, leader_epoch: None })
    }

    /// Returns whether a batch must stay. Call this for every batch, in order.
    pub(super) fn includes(&mut self, header: &BatchHeader, is_last: bool) -> bool {
        let epoch = header.partition_leader_epoch;
        let begins_epoch = self.leader_epoch.replace(epoch) != Some(epoch);
        // The last batch stays, so that the segment still ends where the next one begins. The first batch of each
        // leader epoch stays, so that a new replica learns from the copied log where the epochs begin.
        is_last || begins_epoch || self.last_of_producers.contains(&header.base_offset)
    }
}

fn last_of_producers(log: &Log, segments: &[Arc<Segment>]) -> Result<HashSet<i64>, StorageError> {
    let remembered: HashSet<i64> = log.producers().iter().map(|producer| producer.producer_id).collect();
    // Key: producer id, and whether the batch is a marker.
    let mut last: HashMap<(i64, bool), i64> = HashMap::new();
    for segment in segments {
        let file = segment.log_file(&log.0.context)?;
        let mut walk = Walk::new(&*file, 0, segment.size());
        while let Some(found) = walk.next().map_err(|error| segment.walk_failed(error))? {
            log.check_not_closing()?;
            let header = &found.header;
            if remembered.contains(&header.producer_id) {
                last.insert((header.producer_id, header.is_control()), header.base_offset);
            }
        }
    }
    Ok(last.into_values().collect())
}
