//! The fetched data of one partition, which polls return piece by piece.
//!
//! Checksums are verified before records are returned, also those of skipped batches. A scan leaves the batches that it
//! receives to its decoder, which verifies each one right before reading it.

use std::sync::Arc;

use bytes::Bytes;
use headwater_record::{
    AbortedFilter, AbortedTransaction, BatchError, BatchHeader, BatchView, TopicPartition, batches,
};

use super::PollLimits;
use super::fetched::{Decoded, FetchedPartition, count_between};
use super::partition::OffsetAndEpoch;
use crate::error::ClientError;

/// The data of one fetch response that is not consumed yet.
pub(super) struct FetchBuffer {
    bytes: Bytes,
    /// Start of the next batch; everything before it is consumed.
    position: usize,
    /// Batches before this position are checked.
    checked_to: usize,
    filter: AbortedFilter,
    high_watermark: i64,
    last_stable_offset: i64,
    log_start_offset: i64,
    decoded: Arc<Decoded>,
    decoded_bytes_max: usize,
    read_committed: bool,
}

/// The offsets that the broker reported along with the records.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogOffsets {
    pub(super) high_watermark: i64,
    pub(super) last_stable_offset: i64,
    pub(super) log_start_offset: i64,
}

/// Where the checksums of batches are verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Checksums {
    /// Here, before a poll returns the batch.
    Verified,
    /// In the reader that receives the batch. Skipped batches never reach it and are verified here, because a damaged
    /// header could hide records.
    LeftToReader,
    /// Nowhere (`check.crcs=false`).
    Ignored,
}

/// How much a poll may still return.
#[derive(Debug, Clone, Copy)]
pub(super) struct PollBudget {
    pub(super) records: usize,
    pub(super) bytes: usize,
    /// Batches that begin at or after this offset stay for a later poll.
    pub(super) end: i64,
}

impl PollBudget {
    /// Returns the limits of one poll, but at least one record and one byte.
    pub(super) fn of(limits: PollLimits) -> Self {
        Self { records: limits.records.max(1), bytes: limits.bytes.max(1), end: i64::MAX }
    }
}

impl FetchBuffer {
    pub(super) fn new(
        bytes: Bytes,
        log_offsets: LogOffsets,
        aborted: Option<Vec<AbortedTransaction>>,
        decoded_bytes_max: usize,
    ) -> Self {
        Self {
            bytes,
            position: 0,
            checked_to: 0,
            read_committed: aborted.is_some(),
            filter: AbortedFilter::new(aborted.unwrap_or_default()),
            high_watermark: log_offsets.high_watermark,
            last_stable_offset: log_offsets.last_stable_offset,
            log_start_offset: log_offsets.log_start_offset,
            decoded: Arc::default(),
            decoded_bytes_max,
        }
    }

    /// Returns the bytes that it keeps in memory.
    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Takes the records that a poll may return, starting at `offset`. If none are visible, only the position advances.
    pub(super) fn take(
        &mut self,
        partition: &TopicPartition,
        offset: i64,
        budget: PollBudget,
        checksums: Checksums,
    ) -> Result<Taken, ClientError> {
        let mut taken = Taken {
            fetched: None,
            next_offset: offset,
            leader_epoch: None,
            last_batch: None,
            records: 0,
            finished: false,
        };
        let mut start = None;
        let mut last_batch = None;
        let mut end = self.position;
        let mut aborted = Vec::new();
        let bytes = self.bytes.clone();
        while let Some(rest) = bytes.get(self.position..).filter(|rest| !rest.is_empty()) {
            let Ok(view) = BatchView::new(rest) else { break };
            let header = *view.header();
            if header.next_offset() <= taken.next_offset {
                self.filter.hides(&view).map_err(|error| corrupt(partition, &header, &error))?;
                self.position += header.size();
                continue;
            }
            if header.base_offset >= budget.end {
                // Compaction may have removed the last records before the end.
                taken.next_offset = taken.next_offset.max(budget.end);
                break;
            }
            let before = self.filter.clone();
            let visible = match self.examine(&view, taken.next_offset, checksums, start.is_none()) {
                Ok(visible) => visible,
                Err(error) => {
                    self.filter = before;
                    // Return the records before the damaged batch first; the next poll reports the error.
                    if taken.records > 0 {
                        break;
                    }
                    return Err(corrupt(partition, &header, &error));
                }
            };
            taken.leader_epoch = header.leader_epoch();
            if header.record_count > 0 {
                last_batch = Some(self.position..self.position + header.size());
            }
            if visible > 0 && start.is_none() {
                start = Some(self.position);
                aborted = before.seen_from(header.base_offset);
            }
            let left = budget.records.saturating_sub(taken.records);
            if visible > left {
                // Return a part of the batch; the rest stays for the next poll.
                self.filter = before;
                taken.next_offset = header.base_offset.max(taken.next_offset) + left as i64;
                taken.records += left;
                end = self.position + header.size();
                break;
            }
            self.position += header.size();
            end = self.position;
            taken.next_offset = header.next_offset();
            taken.records += visible;
            let taken_bytes = start.map_or(0, |start| end - start);
            if taken.records >= budget.records || taken_bytes >= budget.bytes {
                break;
            }
        }
        taken.last_batch = last_batch.map(|range| bytes.slice(range));
        taken.finished = BatchView::new(&bytes[self.position..]).is_err();
        if taken.records > 0
            && let Some(start) = start
        {
            aborted.retain(|transaction| transaction.first_offset < taken.next_offset);
            taken.fetched = Some(FetchedPartition {
                topic: Arc::clone(&partition.topic),
                partition: partition.partition,
                bytes: bytes.slice(start..end),
                checksums_due: checksums == Checksums::LeftToReader,
                start_offset: offset,
                end_offset: taken.next_offset,
                aborted: if self.read_committed { aborted } else { Vec::new() },
                high_watermark: self.high_watermark,
                last_stable_offset: self.last_stable_offset,
                log_start_offset: self.log_start_offset,
                decoded: Arc::clone(&self.decoded),
                decoded_bytes_max: self.decoded_bytes_max,
            });
        }
        Ok(taken)
    }

    /// Checks the batch at the position, unless an earlier poll did, and returns the number of visible records at or
    /// after `offset`.
    fn examine(
        &mut self,
        view: &BatchView<'_>,
        offset: i64,
        checksums: Checksums,
        is_first: bool,
    ) -> Result<usize, BatchError> {
        let header = view.header();
        if self.position >= self.checked_to {
            if checksums == Checksums::Verified {
                view.verify_crc()?;
            }
            header.compression()?;
            self.checked_to = self.position + header.size();
        }
        let hidden = self.filter.hides(view)?;
        let visible = if hidden { 0 } else { count_between(header, offset, i64::MAX) };
        if visible == 0 && is_first && checksums == Checksums::LeftToReader {
            view.verify_crc()?;
        }
        Ok(visible)
    }
}

fn corrupt(partition: &TopicPartition, header: &BatchHeader, error: &BatchError) -> ClientError {
    ClientError::CorruptBatch {
        topic: Arc::clone(&partition.topic),
        partition: partition.partition,
        offset: header.base_offset,
        reason: error.to_string(),
    }
}

/// The records that one poll takes, and the new position.
pub(super) struct Taken {
    pub(super) fetched: Option<FetchedPartition>,
    /// The new position.
    pub(super) next_offset: i64,
    /// Leader epoch of the last batch that was returned or skipped, even in part.
    pub(super) leader_epoch: Option<i32>,
    /// The last of these batches that has records.
    pub(super) last_batch: Option<Bytes>,
    pub(super) records: usize,
    /// All data is consumed.
    pub(super) finished: bool,
}

/// Returns the position after the last whole batch; `None` if there is none.
pub(super) fn end_of(bytes: &[u8]) -> Option<OffsetAndEpoch> {
    let last = batches(bytes).map_while(Result::ok).last()?;
    let header = last.header();
    Some(OffsetAndEpoch { offset: header.next_offset(), leader_epoch: header.leader_epoch() })
}
