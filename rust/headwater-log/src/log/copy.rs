//! Appending batches that were copied from another cluster, and ending such a copy with a barrier.
//!
//! The leader appends them as a follower would, so their offsets, timestamps and producers stay. Only the leader epoch
//! is replaced, because epochs must increase within one log. The caller runs one of these appends at a time.
//!
//! A promotion makes the copy writable. It aborts the open transactions, and appends a *barrier*: a batch that makes
//! the log forget the producers of the source cluster.

use std::collections::BTreeSet;
use std::ops::Range;

use headwater_record::control::{BARRIER_PRODUCER_ID, EndTransactionMarker};
use headwater_record::{
    AbortedTransaction, BatchHeader, BatchView, CURRENT_MAGIC, NO_PRODUCER_EPOCH, NO_PRODUCER_ID,
    NO_SEQUENCE, NO_TIMESTAMP, patch, without_records,
};

use super::append::marker_of;
use super::load::replay;
use super::{Inner, Log};
use crate::error::AppendError;
use crate::producer_state::is_barrier;
use crate::segment_range::FOLLOWER_SPAN_MAX;

/// The highest offset of a copy. Later appends then cannot overflow.
const OFFSET_MAX: i64 = 1 << 62;
/// The largest distance between the batches of one append. Every 2^31 offsets cost a segment and two flushes.
const SPAN_MAX: i64 = 1 << 38;

/// Checked batches for [`Log::append_copy`].
#[derive(Debug)]
pub struct CheckedCopy {
    bytes: Vec<u8>,
    leader_epoch: i32,
    /// From the first offset to the new log end; `None` without batches.
    offsets: Option<Range<i64>>,
    /// Whether there is only the empty batch that moves the log end.
    is_filler: bool,
    /// The number of records, without markers.
    pub records: u64,
    /// The producers whose last transaction in these batches has no marker.
    pub open: BTreeSet<i64>,
}

impl CheckedCopy {
    /// Checks the batches that continue a log at `offsets.start`, and writes `leader_epoch` into them. If they end
    /// below `offsets.end`, adds an empty batch. The records are only read with a `decompressed_size_max`.
    ///
    /// # Errors
    /// What is wrong, and at which offset.
    pub fn new(
        bytes: Vec<u8>,
        offsets: Range<i64>,
        leader_epoch: i32,
        decompressed_size_max: Option<usize>,
    ) -> Result<CheckedCopy, String> {
        let is_filler = bytes.is_empty();
        let mut copy =
            CheckedCopy { bytes, leader_epoch, offsets: None, is_filler, records: 0, open: BTreeSet::new() };
        let mut position = 0;
        let mut end = offsets.start.max(0);
        while position < copy.bytes.len() || end < offsets.end {
            if position == copy.bytes.len() {
                copy.bytes.extend(empty_batch(offsets.end - 1, leader_epoch));
            }
            let checked = copy.check(position, end, decompressed_size_max);
            let header = checked
                .map_err(|error| format!("the next batch from offset {end} on is invalid: {error}"))?;
            patch::set_leader_epoch(&mut copy.bytes[position..], leader_epoch);
            position += header.size();
            end = header.next_offset();
        }
        Ok(copy)
    }

    /// Returns the size of the batches in bytes.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    fn check(
        &mut self,
        position: usize,
        end: i64,
        size_max: Option<usize>,
    ) -> Result<BatchHeader, AppendError> {
        let view = BatchView::new(&self.bytes[position..])?;
        view.verify_crc()?;
        let header @ BatchHeader { base_offset, last_offset_delta, record_count, producer_id, .. } =
            *view.header();
        header.compression()?;
        let first = self.offsets.as_ref().map_or(base_offset, |offsets| offsets.start);
        let invalid = |reason| Err(AppendError::Invalid { reason });
        if base_offset < end {
            return Err(AppendError::BelowLogEnd { base_offset, log_end: end });
        }
        if base_offset > OFFSET_MAX || base_offset - first > SPAN_MAX {
            return invalid("the offset is too high");
        }
        if !(0..FOLLOWER_SPAN_MAX).contains(&i64::from(last_offset_delta))
            || !(0..=last_offset_delta + 1).contains(&record_count)
        {
            return invalid("the number of records does not match the offsets");
        }
        if producer_id == BARRIER_PRODUCER_ID && marker_of(&view)?.is_none_or(|marker| marker.commit) {
            return invalid("the producer id is reserved");
        }
        if marker_of(&view)?.is_some() {
            self.open.remove(&producer_id);
        } else if !header.is_control() {
            if header.is_transactional() {
                self.open.insert(producer_id);
            }
            self.records += u64::from(record_count.unsigned_abs());
        }
        if let Some(size_max) = size_max {
            view.first_reaching(i64::MAX, i64::MAX, size_max)?;
        }
        self.offsets = Some(first..header.next_offset());
        Ok(header)
    }
}

/// The end of a copy in its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyEnd {
    /// The offset after the copied batches.
    pub end: i64,
    /// The offset of the barrier.
    pub barrier: i64,
    /// The transactions that were aborted in between.
    pub aborted: Vec<AbortedTransaction>,
}

impl Log {
    /// Appends copied batches. If the offsets before them are `lost`, markers may be among them. Open transactions are
    /// then aborted at these offsets, or a later marker could commit records that the source has aborted. Blocking.
    ///
    /// # Errors
    /// [`AppendError`], also if the lost offsets are too few for that. The first batches may have been appended.
    pub fn append_copy(&self, copy: &CheckedCopy, lost: bool) -> Result<(), AppendError> {
        let Some(offsets) = &copy.offsets else { return Ok(()) };
        let gap_end = if copy.is_filler { offsets.end } else { offsets.start };
        if lost && gap_end > self.log_end() {
            self.abort_transactions(gap_end, copy.leader_epoch)?;
        }
        if self.log_end() < offsets.end {
            self.append_at(offsets.start, &copy.bytes, copy.leader_epoch)?;
        }
        // Forget the copied producers: they never retry in this log, and a long history has many of them.
        self.0.state().producers.remove_idle();
        Ok(())
    }

    /// Aborts all open transactions, appends a barrier at `barrier_min` or above, and flushes. The copied batches are
    /// those below `first_epoch`. Whatever an earlier call or leader has written is found and reported again. Blocking.
    ///
    /// # Errors
    /// [`AppendError`]; call it again.
    pub fn end_copy(
        &self,
        first_epoch: i32,
        leader_epoch: i32,
        barrier_min: i64,
    ) -> Result<CopyEnd, AppendError> {
        let first = self.leader_epochs().into_iter().find(|start| start.epoch >= first_epoch);
        let end = first.map_or(self.log_end(), |start| start.start_offset);
        let mut found = None;
        replay(&self.0.context, &self.0.view.segments.load(), end, self.log_end(), |_, header, _| {
            if is_barrier(header) && header.base_offset >= end.max(barrier_min) {
                found.get_or_insert(header.base_offset);
            }
        })?;
        let barrier = match found {
            Some(offset) => offset,
            None => {
                self.abort_transactions(i64::MAX, leader_epoch)?;
                let offset = self.log_end().max(barrier_min);
                let marker = self.abort_marker((BARRIER_PRODUCER_ID, 0, 0), offset, leader_epoch)?;
                self.append_at(offset, &marker, leader_epoch)?;
                offset
            }
        };
        self.flush()?;
        let segments = self.0.view.segments.load_full();
        let mut aborted = Vec::new();
        let newest = segments.iter().skip(Inner::floor(&segments, end).unwrap_or(0));
        for block in newest.flat_map(|segment| segment.aborted_blocks(&self.0.context)) {
            for entry in block?.into_iter().filter(|entry| (end..barrier).contains(&entry.last_offset)) {
                aborted.push(AbortedTransaction {
                    producer_id: entry.producer_id,
                    first_offset: entry.first_offset,
                });
            }
        }
        Ok(CopyEnd { end, barrier, aborted })
    }

    /// Returns whether a producer has an open transaction, in any epoch.
    pub fn has_open_transaction(&self, producer_id: i64) -> bool {
        self.0.state().producers.has_open_transaction(producer_id)
    }

    /// Appends batches whose first offset is `offset`.
    fn append_at(&self, offset: i64, batches: &[u8], leader_epoch: i32) -> Result<(), AppendError> {
        let end = self.log_end();
        let begins_epoch = self.0.state().epochs.epoch_at(end - 1) != Some(leader_epoch);
        // Followers take the start of an epoch from its first batch, but the leader starts it at the log end. So that
        // they agree after a gap, begin the epoch with an empty batch.
        if offset > end && begins_epoch {
            self.append_as_follower(&empty_batch(end, leader_epoch))?;
        }
        self.append_as_follower(batches).map(drop)
    }

    /// Appends an abort marker for each open transaction. Fails unless they all fit below `limit`.
    fn abort_transactions(&self, limit: i64, leader_epoch: i32) -> Result<(), AppendError> {
        let mut open = self.producers();
        open.retain(|producer| producer.current_transaction_first_offset >= 0);
        if open.len() as i64 > limit - self.log_end() {
            let reason = "the gap before it has too few offsets to abort the open transactions";
            return Err(AppendError::Invalid { reason });
        }
        open.sort_by_key(|producer| producer.current_transaction_first_offset);
        let mut markers = Vec::new();
        for (offset, one) in (self.log_end()..limit).zip(open) {
            let producer = (one.producer_id, one.producer_epoch, one.coordinator_epoch.max(0));
            markers.extend(self.abort_marker(producer, offset, leader_epoch)?);
        }
        if markers.is_empty() { Ok(()) } else { self.append_as_follower(&markers).map(drop) }
    }

    fn abort_marker(
        &self,
        (producer_id, producer_epoch, coordinator_epoch): (i64, i16, i32),
        offset: i64,
        leader_epoch: i32,
    ) -> Result<Vec<u8>, AppendError> {
        let marker = EndTransactionMarker { commit: false, coordinator_epoch };
        let batch = marker.to_batch(self.0.context.env.wall_ms(), producer_id, producer_epoch);
        let mut batch =
            batch.map_err(|_| AppendError::Invalid { reason: "cannot encode a marker" })?.to_vec();
        patch::set_base_offset(&mut batch, offset);
        patch::set_leader_epoch(&mut batch, leader_epoch);
        Ok(batch)
    }
}

/// Returns a batch that takes one offset and has no records, like those that compaction leaves.
fn empty_batch(base_offset: i64, partition_leader_epoch: i32) -> Vec<u8> {
    without_records(&BatchHeader {
        base_offset,
        batch_length: 0,
        partition_leader_epoch,
        magic: CURRENT_MAGIC,
        crc: 0,
        attributes: 0,
        last_offset_delta: 0,
        base_timestamp: NO_TIMESTAMP,
        max_timestamp: NO_TIMESTAMP,
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        base_sequence: NO_SEQUENCE,
        record_count: 0,
    })
}
