//! Deleting old records: retention by time and size, and DeleteRecords.
//!
//! First the log start is moved durably, then whole segments below it are deleted. After a crash in between, the next
//! pass deletes them. If the disk is too full to write the new log start, the oldest segment is deleted anyway. The
//! segment range (see `segment_range`) then defines the log start; changing it is a rename, which needs no space.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_env::TimeRange;

use super::repair::{remove_if_there, remove_segment_files};
use super::{Inner, Log};
use crate::descriptors::FileKind;
use crate::error::{DeleteRecordsError, StorageError};
use crate::file_names::snapshot_path;
use crate::pacing::HeldSegments;
use crate::segment::Segment;
use crate::types::Retired;

/// A full disk rolls only segments of this size, because the files of a new one also take space.
const EARLY_ROLL_BYTES_MIN: u64 = 256 << 10;

/// The oldest segments of a log, which retention can delete.
#[derive(Debug, Clone, Copy)]
pub(super) struct ExpiredSegments {
    pub(super) count: usize,
    /// If all segments of the log have expired: the log end when they were counted.
    pub(super) log_end: Option<i64>,
}

/// What one pass of retention may delete.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// Segments with records at or above this offset stay.
    pub(crate) end: i64,
    /// If the log waits for groups, they have passed the records below this offset. Only those can expire by time.
    pub(crate) passed: i64,
}

impl Limits {
    /// The limits of a regular pass, which does not know the positions of groups.
    pub(crate) const REGULAR: Limits = Limits { end: i64::MAX, passed: 0 };
}

/// A segment that has expired, but is not deleted yet.
#[derive(Debug, Clone, Copy)]
pub struct Expiring {
    /// The newest timestamp in this segment and those before it, which must be deleted first.
    pub(crate) newest_ms: i64,
    /// Its size.
    pub bytes: u64,
    /// The offset after its last record.
    pub end: i64,
}

impl Log {
    /// Durably moves the log start to `offset` (-1: the high watermark) and returns it. The next
    /// [`Log::apply_retention`] deletes the segments below. An offset below the log start changes nothing. Blocking.
    ///
    /// # Errors
    /// [`DeleteRecordsError::AboveHighWatermark`], or a storage error. After a storage error the records are no longer
    /// visible, but may reappear after a crash.
    pub fn delete_records_before(&self, offset: i64) -> Result<i64, DeleteRecordsError> {
        let Some(log_start) = self.hide_records_before(offset)? else { return Ok(self.log_start()) };
        self.0.context.make_room();
        self.0.context.persist_offsets()?;
        self.0.forget_epochs_below(log_start);
        self.0.send_progress();
        Ok(log_start)
    }

    /// Like [`Log::delete_records_before`] for each log and offset, but writes the checkpoints only once. All logs must
    /// belong to the same data directory. Blocking.
    ///
    /// # Errors
    /// The first error of any log. The others are still changed.
    pub fn delete_records_of_all(offsets: &[(Log, i64)]) -> Result<(), DeleteRecordsError> {
        let mut moved = Vec::new();
        let mut outcome = Ok(());
        for (log, offset) in offsets {
            match log.hide_records_before(*offset) {
                Ok(Some(log_start)) => moved.push((log, log_start)),
                Ok(None) => {}
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
        if let Some((first, _)) = moved.first() {
            first.0.context.make_room();
            first.0.context.persist_offsets()?;
        }
        for (log, log_start) in moved {
            log.0.forget_epochs_below(log_start);
            log.0.send_progress();
        }
        outcome
    }

    /// Moves the log start in memory. Returns it, or `None` if it is already at or above `offset`.
    fn hide_records_before(&self, offset: i64) -> Result<Option<i64>, DeleteRecordsError> {
        self.0.check_open()?;
        let mut published = self.0.published_mut();
        let high_watermark = published.high_watermark;
        let target = if offset == -1 { high_watermark } else { offset };
        if target < 0 || target > high_watermark {
            return Err(DeleteRecordsError::AboveHighWatermark { offset, high_watermark });
        }
        if target <= published.log_start {
            return Ok(None);
        }
        published.raise_log_start(target);
        Ok(Some(target))
    }

    /// Deletes segments by time, by size, and below the log start, but never above the high watermark. Also removes the
    /// state of expired producers. Blocking.
    ///
    /// # Errors
    /// [`StorageError`].
    pub fn apply_retention(&self, now: impl Into<TimeRange>) -> Result<Retired, StorageError> {
        self.apply_retention_within(now.into(), Limits::REGULAR)
    }

    /// Returns whether retention would delete more if the time were certain.
    pub fn awaits_expiry(&self, now: TimeRange) -> bool {
        self.expired_segments(now.latest_ms.into(), Limits::REGULAR).count
            > self.expired_segments(now, Limits::REGULAR).count
    }

    /// Returns the segments that retention only keeps because it waits for groups, oldest first.
    pub fn held_segments(&self, now: TimeRange) -> Vec<Expiring> {
        let unheld = self.expired_segments(now, Limits::REGULAR).count;
        let expiring = self.expiring(now, Limits { passed: i64::MAX, ..Limits::REGULAR });
        expiring.into_iter().skip(unheld).collect()
    }

    /// Returns the segments that retention would delete, oldest first.
    pub(crate) fn expiring(&self, now: TimeRange, limits: Limits) -> Vec<Expiring> {
        let count = self.expired_segments(now, limits).count;
        let segments = self.0.view.segments.load();
        let mut expiring = Vec::new();
        let mut newest_ms = i64::MIN;
        for (index, segment) in segments.iter().enumerate().take(count) {
            newest_ms = newest_ms.max(segment.indexes().max_timestamp);
            let end = segments.get(index + 1).map_or(self.log_end(), |next| next.base_offset());
            expiring.push(Expiring { newest_ms, bytes: segment.size(), end });
        }
        expiring
    }

    /// Like [`Log::apply_retention`], with other limits.
    pub(crate) fn apply_retention_within(
        &self,
        now: TimeRange,
        limits: Limits,
    ) -> Result<Retired, StorageError> {
        let flush_guard = self.0.lock_flushing();
        self.0.check_open()?;
        let config = self.0.config.load();
        self.0.state().producers.remove_expired(now.earliest_ms, config.producer_id_expiration_ms);
        // First delete what an earlier pass has left, because segments must be deleted from the oldest to the newest.
        self.delete_pending_segments()?;
        self.finish_replacement()?;
        let mut retired = Retired::default();
        let outcome = loop {
            let expired = self.expired_segments(now, limits);
            if expired.count == 0 {
                break Ok(());
            }
            self.0.context.make_room();
            let recorded = self.move_log_start(expired);
            let going = match &recorded {
                Ok(going) => Some(going.clone()),
                Err(StorageError::Temporary { .. }) => self.removable_unrecorded().map(|oldest| vec![oldest]),
                Err(_) => None,
            };
            let Some(going) = going else { break recorded.map(drop) };
            if let Err(error) = self.remove_segments(&going) {
                break Err(error);
            }
            retired.segments += going.len();
            retired.bytes += going.iter().map(|segment| segment.size()).sum::<u64>();
            if recorded.is_ok() {
                break Ok(());
            }
        };
        drop(flush_guard);
        if retired.segments > 0 {
            self.0.send_progress();
        }
        outcome.map(|()| retired)
    }

    /// Seals the active segment if retention can then delete it, or compaction can shrink it. On a full disk, no append
    /// would ever do that. Blocking.
    pub(crate) fn roll_to_free_space(&self) -> Result<(), StorageError> {
        let _flush_guard = self.0.lock_flushing();
        let mut state = self.0.state();
        self.0.check_open()?;
        let published = self.0.published();
        let can_shrink = self.config().cleanup_policy.compact || published.log_start >= published.log_end;
        if !can_shrink || state.active.size() < EARLY_ROLL_BYTES_MIN {
            return Ok(());
        }
        self.0.context.make_room();
        self.roll(&mut state, published.log_end)?;
        drop(state);
        self.flush_work(false).map(drop)
    }

    /// Durably moves the log start to the end of the expired segments, and returns these segments.
    pub(super) fn move_log_start(
        &self,
        ExpiredSegments { count, log_end }: ExpiredSegments,
    ) -> Result<Vec<Arc<Segment>>, StorageError> {
        let (going, log_start) = {
            let mut guard = self.0.state();
            let state = &mut *guard;
            if let Some(log_end) = log_end {
                // If records were appended since the segments were counted, keep them all until the next pass.
                if self.0.published().log_end != log_end {
                    return Ok(Vec::new());
                }
                self.roll(state, log_end)?;
            }
            let segments = self.0.view.segments.load_full();
            let log_start = segments.get(count).map_or(0, |segment| segment.base_offset());
            self.0.published_mut().raise_log_start(log_start);
            (segments[..count].to_vec(), log_start)
        };
        // The snapshot of the first remaining segment has the producer state of the deleted ones, so it must be
        // written.
        self.flush_work(false)?;
        self.0.context.persist_offsets()?;
        self.0.forget_epochs_below(log_start);
        Ok(going)
    }

    /// Returns the oldest segment if it can be deleted although the new log start is not durable. The log must have a
    /// segment range, which then records the log start. And the next segment's snapshot must be written, because it has
    /// the producer state of the deleted one.
    fn removable_unrecorded(&self) -> Option<Arc<Segment>> {
        let segments = self.0.view.segments.load_full();
        let [oldest, next, ..] = &segments[..] else { return None };
        if self.0.integrity.range.lock().is_none() {
            return None;
        }
        let state = self.0.state();
        let is_written = !state.unsynced.iter().any(|segment| Arc::ptr_eq(segment, oldest))
            && !state.unsynced_snapshots.iter().any(|(offset, _)| *offset == next.base_offset());
        is_written.then(|| Arc::clone(oldest))
    }

    /// Removes segments from the log and from the disk.
    fn remove_segments(&self, going: &[Arc<Segment>]) -> Result<(), StorageError> {
        // Use a set, because appends wait for the lock below, and a shorter retention can remove thousands of segments.
        let going_ids: BTreeSet<u64> = going.iter().map(|segment| segment.id()).collect();
        {
            let mut state = self.0.state();
            let stays = |segment: &Arc<Segment>| !going_ids.contains(&segment.id());
            state.unsynced.retain(stays);
            state.pending_deletion.extend_from_slice(going);
            let mut kept = Vec::clone(&self.0.view.segments.load());
            kept.retain(stays);
            let first_base = kept.first().map_or(0, |first| first.base_offset());
            self.0.published_mut().raise_log_start(first_base);
            self.0.view.segments.store(Arc::new(kept));
        }
        self.delete_pending_segments()
    }

    /// Durably deletes the files of removed segments. Readers that have a file open can still read it.
    pub(super) fn delete_pending_segments(&self) -> Result<(), StorageError> {
        let context = &self.0.context;
        let pending_deletion = self.0.state().pending_deletion.clone();
        if pending_deletion.is_empty() {
            return Ok(());
        }
        let first = self.0.view.segments.load().first().map_or(0, |first| first.base_offset());
        self.0.shrink_range(first, i64::MAX)?;
        let held = HeldSegments::open(context, &pending_deletion);
        for segment in &pending_deletion {
            segment.release(context);
            remove_if_there(context, &segment.path(FileKind::Log))?;
        }
        // Sync before removing the other files: if a crash undid the removal of a log, its transaction index would be
        // missing. The next open removes index files that have no log.
        context.try_sync_dir(&self.0.folder)?;
        held.free();
        for segment in &pending_deletion {
            remove_segment_files(context, &self.0.folder, segment.base_offset())?;
            remove_if_there(context, &snapshot_path(&self.0.folder, segment.base_offset()))?;
        }
        self.0.state().pending_deletion.clear();
        Ok(())
    }

    /// Returns the segments that can be deleted.
    pub(super) fn expired_segments(&self, now: TimeRange, limits: Limits) -> ExpiredSegments {
        let config = self.0.config.load();
        let segments = self.0.view.segments.load();
        let published = self.0.published();
        let mut excess = match config.retention_bytes {
            keep @ 0.. if config.cleanup_policy.delete => self.size().saturating_sub(keep as u64),
            _ => 0,
        };
        let accepted_ms_max = now.latest_ms.saturating_add(config.timestamp_after_ms_max);
        let mut count = 0;
        for (index, segment) in segments.iter().enumerate() {
            let next_base = segments.get(index + 1).map_or(published.log_end, |next| next.base_offset());
            let is_empty_active = index + 1 == segments.len() && segment.size() == 0;
            if is_empty_active || published.high_watermark.min(limits.end) < next_base {
                break;
            }
            let indexes = segment.indexes();
            let age_ms = if indexes.max_timestamp > accepted_ms_max {
                // A clock was ahead when these records were written. They must not keep all later segments.
                segment.unchanged_ms(&self.0.context)
            } else {
                segment.age_ms(&self.0.context, indexes.newest_ms(), now)
            };
            // Groups hold no records below the log start, because they cannot read them. A follower only learns the log
            // start, so this is also what lets its active segment expire.
            let is_held = config.waits_for_groups && next_base > limits.passed.max(published.log_start);
            let too_old = config.deletes_by_time() && age_ms > config.retention_ms && !is_held;
            let too_large = excess > 0 && excess >= segment.size();
            let below_start = index + 1 < segments.len() && next_base <= published.log_start;
            excess = excess.saturating_sub(segment.size());
            if too_old || too_large || below_start {
                count = index + 1;
            } else if indexes.max_timestamp >= 0 {
                break;
            }
            // Without timestamps, for example after compaction has emptied it, a segment's age restarts with the
            // process. It is deleted together with the next one that has expired.
        }
        ExpiredSegments { count, log_end: (count == segments.len()).then_some(published.log_end) }
    }
}

impl Inner {
    /// Removes old leader epochs. Call this only after the log start is durable, because a crash may otherwise undo
    /// its move.
    fn forget_epochs_below(&self, log_start: i64) {
        let mut state = self.state();
        state.epochs_dirty |= state.epochs.truncate_from_start(log_start);
    }
}
