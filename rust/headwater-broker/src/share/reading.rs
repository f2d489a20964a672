//! Offers the batches of a log to the state machine, and collects the file ranges of those that a response needs.
//!
//! Only headers are read. The batches between a released record and the new ones are not sent.

use std::sync::Arc;

use headwater_coordinator::share::{Acquisition, Batch, Content, Demand, SharePartition};
use headwater_env::DiskFile;
use headwater_log::{Damage, Isolation, Progress, ReadError, Slice, SliceBatch, StorageError};

use super::cutting::{Cut, Part};
use crate::partition::Partition;
use crate::request::reply::{Chunk, FileRange};

/// One acquisition makes at most this many reads of this size, and stops after the read that reaches `BATCHES_MAX`.
const READS_MAX: usize = 64;
const READ_BYTES: u64 = 256 << 10;
const BATCHES_MAX: usize = 4096;
/// If the next available record is more offsets ahead than this, the index finds it faster than the headers do.
const WALK_OFFSETS_MAX: i64 = 64;

/// Returns the end of the records that a group with this isolation may read.
pub(super) fn readable_end(progress: &Progress, isolation: Isolation) -> i64 {
    if isolation == Isolation::LastStable { progress.last_stable } else { progress.high_watermark }
}

/// One acquisition from one partition.
pub(super) struct Reading<'a> {
    pub(super) partition: &'a Partition,
    pub(super) isolation: Isolation,
    pub(super) demand: &'a mut Demand,
    pub(super) acquisition: Acquisition,
    pub(super) parts: Vec<Part>,
}

impl Reading<'_> {
    /// Acquires what the demand allows. Returns false if it has stopped at its limit of work.
    pub(super) fn run(&mut self, records: &mut SharePartition, now_ms: i64) -> Result<bool, ReadError> {
        let mut offered = 0;
        for _ in 0..READS_MAX {
            // Take the end before the read. The end in the slice can be newer than the segments that the read has searched, and
            // an empty slice would then make existing records count as removed.
            let progress = self.partition.log().progress();
            let end = readable_end(&progress, self.isolation);
            records.remove_below(now_ms, progress.log_start);
            let Some(offset) = records.wanted(self.demand, &self.acquisition).filter(|offset| *offset < end)
            else {
                return Ok(true);
            };
            let slice = match self.partition.read(offset, READ_BYTES, true, self.isolation) {
                Err(ReadError::OffsetOutOfRange { log_start, .. }) if offset < log_start => continue,
                outcome => outcome?,
            };
            let Some(file) = &slice.file else {
                let nothing = Batch { offsets: offset..end, bytes: 0, content: Content::Removed };
                records.offer(now_ms, &nothing, self.demand, &mut self.acquisition);
                return Ok(true);
            };
            offered += self.offer(records, now_ms, &slice, file)?;
            if file.is_scarce() && self.demand.has_records {
                // Keep no more files open for this response.
                self.demand.records = 0;
                return Ok(true);
            }
            if offered >= BATCHES_MAX {
                break;
            }
        }
        Ok(false)
    }

    /// Offers the batches of a slice for as long as they are wanted, and returns their number.
    fn offer(
        &mut self,
        records: &mut SharePartition,
        now_ms: i64,
        slice: &Slice,
        file: &Arc<DiskFile>,
    ) -> Result<usize, StorageError> {
        let mut offered = 0;
        for SliceBatch { position, header, is_aborted } in slice.batches() {
            let content = match header.record_count {
                _ if is_aborted || header.is_control() => Content::Hidden,
                0 => Content::Removed,
                _ => Content::Records,
            };
            let end = header.next_offset();
            let length = header.size();
            let batch = Batch { offsets: header.base_offset..end, bytes: length as u64, content };
            if records.offer(now_ms, &batch, self.demand, &mut self.acquisition) {
                let cut = Cut::plan(header, &self.acquisition.acquired);
                match self.parts.last_mut() {
                    Some(Part { chunk: Chunk::File(last), cut: None })
                        if cut.is_none()
                            && Arc::ptr_eq(&last.file, file)
                            && last.position + last.length as u64 == position =>
                    {
                        last.length += length;
                    }
                    _ => self.parts.push(Part {
                        chunk: Chunk::File(FileRange { file: file.clone(), position, length }),
                        cut,
                    }),
                }
            }
            offered += 1;
            if records.wanted(self.demand, &self.acquisition).is_none_or(|next| next - end > WALK_OFFSETS_MAX)
            {
                break;
            }
        }
        if offered == 0 {
            let reason = "unreadable batch header".to_owned();
            return Err(StorageError::Damaged(Damage {
                file: slice.path.clone(),
                position: slice.position,
                reason,
            }));
        }
        Ok(offered)
    }
}
