//! Flushing appended records to stable storage, and closing a log.
//!
//! ```text
//!   small appends:    new bytes of the active segment ──► journal ──► flushed = end
//!   everything else:  sealed segments: log, indexes, snapshot ──► active segment: log, aborted ──► folder ──► epochs
//!                     ──► flushed = recovery point = end
//! ```
//!
//! The recovery point only advances past a segment once the files and their directory entries are synced. A failed
//! fsync takes the directory offline and is never retried.
//!
//! Writing and syncing an open file also succeed after another program has removed or replaced it. So every flush checks
//! that the segment is still at its path, and writes it again if it is not.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_env::sync::MutexGuard;
use headwater_env::{OpenMode, crashsafe};

use super::{Log, Moved};
use crate::config::LogConfig;
use crate::context::{Counters, read_failed};
use crate::descriptors::FileKind;
use crate::epoch_cache;
use crate::error::StorageError;
use crate::file_names::snapshot_path;
use crate::segment::Segment;

/// The periodic checkpoint writes a new producer snapshot after this many appended bytes. This limits how much of the
/// log must be read after an unclean shutdown.
const SNAPSHOT_INTERVAL_BYTES: u64 = 16 << 20;

/// Bytes that are rewritten at once after a failed fsync.
const REWRITTEN_BYTES: usize = 1 << 20;

/// How to make the new records of a log durable.
pub(crate) enum FlushPlan {
    /// There are no new records.
    Nothing,
    /// Only the end of its active segment is not durable: write it to the journal.
    Tail(Tail),
    /// Other files have changed, or the journal would not help: sync the files.
    Files,
}

/// The end of the active segment that is not durable yet.
pub(crate) struct Tail {
    pub(crate) log: Log,
    pub(crate) segment: Arc<Segment>,
    /// Positions in the file.
    pub(crate) range: Range<u64>,
    /// Offset after the last record.
    pub(crate) end: i64,
    /// The number of batches.
    pub(crate) batches: u64,
}

impl Tail {
    /// Notes that the journal has these bytes. The caller holds the flush lock, and notifies the waiters after it has
    /// released it.
    pub(crate) fn finish(&self) {
        self.log.0.debug_assert_flush_locked();
        debug_assert_eq!(self.segment.durable(), self.range.start, "a tail must follow the durable bytes");
        self.segment.set_durable(self.range.end);
        let mut published = self.log.0.published_mut();
        published.flushed = published.flushed.max(self.end);
        published.validate();
        drop(published);
        self.log.0.flush.lacks_space.store(false, Ordering::Release);
    }
}

/// The work of one flush, collected under the lock.
struct Work {
    target: i64,
    /// The number of batches that become durable.
    batches: u64,
    active_base: i64,
    /// The active segment and its size.
    active: Option<(Arc<Segment>, u64)>,
    sealed: Vec<Arc<Segment>>,
    snapshots: Vec<(i64, Arc<[u8]>)>,
    epochs: Option<String>,
    dir_changes: u64,
    dir_needs_sync: bool,
}

impl Log {
    /// Flushes everything appended so far to stable storage and returns the flushed offset. Blocking.
    ///
    /// # Errors
    /// [`StorageError::Offline`] after a failed fsync. The directory then stays offline until a restart.
    pub fn flush(&self) -> Result<i64, StorageError> {
        let _flush_guard = self.0.lock_flushing();
        self.0.check_open()?;
        self.flush_work(true)
    }

    /// Returns the size of the records that are not flushed.
    pub fn unflushed_bytes(&self) -> u64 {
        let flushed = self.flushed();
        let mut bytes = 0;
        for segment in self.0.view.segments.load().iter().rev() {
            bytes += segment.size().saturating_sub(segment.durable());
            if segment.base_offset() <= flushed {
                break;
            }
        }
        bytes
    }

    /// Has the flusher make the last append of `batches` durable, as soon as the configuration requires.
    pub(super) fn request_flush(&self, config: &LogConfig, batches: u64) {
        let unflushed = || {
            let published = self.0.published();
            published.log_end - published.flushed
        };
        if config.flush {
            if let Some(directory) = self.0.context.directory.upgrade() {
                directory.flusher.gathering.note_appended(batches);
                directory.flusher.mark(self);
            }
        } else if unflushed() >= config.flush_messages {
            self.0.wake_flusher(self);
        } else if config.flush_ms < i64::MAX {
            self.flush_within(Duration::from_millis(config.flush_ms.unsigned_abs()));
        }
    }

    fn flush_within(&self, delay: Duration) {
        let now = self.0.context.env.now();
        let Some(due) = now.checked_add(delay) else { return };
        let mut scheduled = self.0.flush.scheduled_at.lock();
        let is_covered = scheduled.is_some_and(|at| now < at && at <= due);
        if !is_covered && let Some(directory) = self.0.context.directory.upgrade() {
            *scheduled = Some(due);
            directory.flusher.mark_at(self, due);
        }
    }

    /// Returns the flush lock if it is free. The log cannot be truncated while the guard exists.
    pub(crate) fn try_lock_flushing(&self) -> Option<MutexGuard<'_, ()>> {
        self.0.flush.lock.try_lock()
    }

    /// Returns how to flush the log, if the journal takes up to `tail_bytes_max`. The caller holds the flush lock.
    pub(crate) fn flush_plan(&self, tail_bytes_max: u64) -> Result<FlushPlan, StorageError> {
        self.0.debug_assert_flush_locked();
        self.0.check_open()?;
        let state = self.0.state();
        let segment = Arc::clone(&state.active);
        let range = segment.durable()..segment.size();
        let others_changed = (state.epochs_dirty && state.may_have_epoch_file)
            || state.dir_changes != state.dir_changes_synced
            || !state.unsynced.is_empty()
            || !state.unsynced_snapshots.is_empty()
            || self.is_waiting_for_space()
            || self.0.flush.is_start_outdated.load(Ordering::Acquire);
        if others_changed || range.end - range.start > tail_bytes_max || !self.config().flush {
            return Ok(FlushPlan::Files);
        }
        let published = self.0.published();
        if range.is_empty() && published.flushed == published.log_end {
            return Ok(FlushPlan::Nothing);
        }
        let batches = self.count_flushed_batches();
        let end = published.log_end;
        drop(state);
        if segment.removed_file().is_some() {
            return Ok(FlushPlan::Files);
        }
        Ok(FlushPlan::Tail(Tail { log: self.clone(), segment, range, end, batches }))
    }

    /// Flushes as much as the configuration requires. With `headwater.flush=none` and no flush limits, only sealed
    /// segments are flushed, which moves the recovery point to the start of the active one.
    ///
    /// If the disk is full, the log waits for space until the flusher's retry succeeds. Other flushes must not start
    /// this wait, because they are not retried. A waiting follower appends nothing, so no new flush would ever end its
    /// wait.
    pub(crate) fn flush_as_configured(&self) -> Result<i64, StorageError> {
        let _flush_guard = self.0.lock_flushing();
        self.0.check_open()?;
        let outcome = self.flush_work(self.config().flushes_active_segment());
        let is_full = matches!(outcome, Err(StorageError::Temporary { .. }));
        self.0.flush.lacks_space.store(is_full, Ordering::Release);
        if is_full {
            self.0.notify(Moved::Flushed);
        }
        outcome
    }

    /// Rewrites the unsynced data to mark its pages dirty. Otherwise the next fsync would skip pages that an earlier
    /// fsync failed to write.
    pub(crate) fn rewrite_unsynced(&self) -> Result<(), StorageError> {
        let segments = {
            let state = self.0.state();
            [state.unsynced.as_slice(), &[Arc::clone(&state.active)]].concat()
        };
        let mut bytes = vec![0; REWRITTEN_BYTES];
        for segment in segments {
            let path = segment.path(FileKind::Log);
            let file = segment.writable_file(&self.0.context)?;
            for start in (0..segment.size()).step_by(REWRITTEN_BYTES) {
                let length = (segment.size() - start).min(REWRITTEN_BYTES as u64) as usize;
                file.read_exact_at(&mut bytes[..length], start).map_err(|error| read_failed(&path, error))?;
                file.write_all_at(&bytes[..length], start)
                    .map_err(|error| self.0.context.write_failed(&path, "write", error))?;
            }
            // The failed fsync may also have lost the removal of preallocated zeros.
            let mut state = self.0.state();
            let erased = match Arc::ptr_eq(&segment, &state.active) {
                true => state.preallocation.erase_tail(&self.0.context, &file, segment.size()),
                false => file.set_len(segment.size()),
            };
            erased.map_err(|error| self.0.context.write_failed(&path, "truncate", error))?;
        }
        Ok(())
    }

    /// Syncs the batches of all segments, but no other files. This needs no space.
    pub(crate) fn sync_segments(&self) -> Result<(), StorageError> {
        let _flush_guard = self.0.lock_flushing();
        self.sync_segments_locked()
    }

    pub(super) fn sync_segments_locked(&self) -> Result<(), StorageError> {
        self.0.debug_assert_flush_locked();
        let unsynced = {
            let state = self.0.state();
            [state.unsynced.as_slice(), &[Arc::clone(&state.active)]].concat()
        };
        for segment in &unsynced {
            segment.sync_log(&self.0.context)?;
        }
        Ok(())
    }

    /// Returns whether [`Log::flush_as_configured`] has anything to do.
    pub(crate) fn is_flush_due(&self) -> bool {
        let state = self.0.state();
        let published = self.0.published();
        state.epochs_dirty
            || !state.unsynced.is_empty()
            || !state.unsynced_snapshots.is_empty()
            || (self.config().flushes_active_segment() && published.flushed < published.log_end)
    }

    /// Syncs the sealed segments, and the active one with `include_active`. Returns the flushed offset. The caller holds
    /// the flush lock.
    pub(super) fn flush_work(&self, include_active: bool) -> Result<i64, StorageError> {
        self.0.debug_assert_flush_locked();
        let context = &self.0.context;
        self.persist_start()?;
        let work = self.take_work(include_active);
        for segment in &work.sealed {
            segment.restore_if_removed(context)?;
            segment.sync_log(context)?;
            // Only writes something if the segment was sealed before an unclean shutdown.
            segment.write_indexes(context, false)?;
            segment.sync_indexes(context)?;
        }
        for (offset, producers) in &work.snapshots {
            self.write_snapshot(*offset, producers)?;
        }
        let mut dir_needs_sync = work.dir_needs_sync;
        if let Some((active, _)) = &work.active {
            active.sync_log(context)?;
            self.restore_active(active)?;
            dir_needs_sync |= active.flush_aborted(context)?;
        }
        if dir_needs_sync {
            context.try_sync_dir(&self.0.folder)?;
        }
        if let Some(epochs) = &work.epochs {
            let path = self.0.folder.join(epoch_cache::FILE_NAME);
            crashsafe::write_file(context.env.disk(), &path, epochs.as_bytes())
                .map_err(|error| context.write_failed(&path, "write", error))?;
        }
        self.0.extend_range(work.active_base)?;
        if !work.sealed.is_empty() && !self.0.integrity.damage.lock().is_empty() {
            // Without the new range, recovery would take the damage for the end of the log, and drop later segments.
            context.try_sync_dir(&self.0.folder)?;
        }
        if let Some(directory) = context.directory.upgrade()
            && self.config().flush
        {
            directory.flusher.gathering.note_flushed(work.batches, context.env.now());
        }
        Ok(self.finish_work(&work))
    }

    /// Writes a segment that may still get appends again if it was removed or replaced. The caller holds the flush lock.
    fn restore_active(&self, active: &Segment) -> Result<(), StorageError> {
        self.0.debug_assert_flush_locked();
        if active.removed_file().is_none() {
            return Ok(());
        }
        let _state = self.0.state();
        active.restore_if_removed(&self.0.context)
    }

    fn take_work(&self, include_active: bool) -> Work {
        let mut state = self.0.state();
        state.may_have_epoch_file |= state.epochs_dirty;
        let published = self.0.published();
        let target = if include_active { published.log_end } else { published.active_base };
        let needs_sync = published.synced < target;
        Work {
            target,
            batches: if include_active { self.count_flushed_batches() } else { 0 },
            active_base: published.active_base,
            active: (include_active && needs_sync).then(|| (Arc::clone(&state.active), state.active.size())),
            sealed: state.unsynced.clone(),
            snapshots: state.unsynced_snapshots.clone(),
            epochs: state.epochs_dirty.then(|| state.epochs.encode()),
            dir_changes: state.dir_changes,
            dir_needs_sync: state.dir_changes != state.dir_changes_synced
                || !state.unsynced_snapshots.is_empty(),
        }
    }

    /// Counts the appended batches as flushed, and returns their number. Call this under the state lock, so that it
    /// counts no batch beyond the end of this flush.
    fn count_flushed_batches(&self) -> u64 {
        let batches = self.0.flush.unflushed_batches.swap(0, Ordering::Relaxed);
        Counters::add(&self.0.context.counters.batches, batches);
        batches
    }

    fn finish_work(&self, work: &Work) -> i64 {
        let mut state = self.0.state();
        state.dir_changes_synced = state.dir_changes_synced.max(work.dir_changes);
        if work.epochs.as_ref().is_some_and(|written| *written == state.epochs.encode()) {
            state.epochs_dirty = false;
        }
        let written = |offset| work.snapshots.iter().any(|(other, _)| *other == offset);
        state.unsynced_snapshots.retain(|(offset, _)| !written(*offset));
        let synced = |segment: &Arc<Segment>| work.sealed.iter().any(|other| Arc::ptr_eq(other, segment));
        state.unsynced.retain(|segment| !synced(segment));
        if let Some((active, size)) = &work.active {
            active.set_durable(*size);
        }
        let mut published = self.0.published_mut();
        let moved = work.target > published.flushed;
        published.flushed = published.flushed.max(work.target);
        published.synced = published.synced.max(work.target);
        let flushed = published.flushed;
        drop(published);
        self.0.validate(&state);
        drop(state);
        for segment in &work.sealed {
            segment.unpin();
        }
        if moved {
            self.0.notify(Moved::Flushed);
        }
        flushed
    }

    /// Writes and syncs a snapshot. The caller syncs the folder. An incomplete snapshot is recognized by its CRC.
    fn write_snapshot(&self, offset: i64, producers: &[u8]) -> Result<(), StorageError> {
        let context = &self.0.context;
        let path = snapshot_path(&self.0.folder, offset);
        let write_failed = |error| context.write_failed(&path, "write", error);
        let file = context.env.disk().open(&path, OpenMode::Truncate).map_err(write_failed)?;
        file.write_all_at(producers, 0).map_err(write_failed)?;
        file.sync().map_err(|error| context.fsync_failed(&path, error))?;
        Counters::add(&context.counters.fsyncs, 1);
        Ok(())
    }

    /// Shortens the next recovery: syncs the index of the active segment, writes a producer snapshot if the last one is
    /// old, and syncs what is only in the journal.
    ///
    /// Called periodically, before the recovery point is written to the checkpoint. Blocking.
    pub(crate) fn checkpoint(&self) -> Result<(), StorageError> {
        let indexed = self.checkpoint_indexes();
        let published = self.0.published();
        if published.synced < published.flushed {
            // Sync even if the indexes could not be written because the disk is full.
            self.sync_files()?;
        }
        indexed
    }

    fn checkpoint_indexes(&self) -> Result<(), StorageError> {
        let _flush_guard = self.0.lock_flushing();
        self.0.check_open()?;
        let (active, unsnapshotted) = {
            let state = self.0.state();
            (Arc::clone(&state.active), state.active.size().saturating_sub(state.snapshot_position))
        };
        // Each flush checks that the segment is still at its path. An idle log has no flushes, so check it here.
        self.restore_active(&active)?;
        self.sync_active_index(&active)?;
        if unsnapshotted >= SNAPSHOT_INTERVAL_BYTES { self.snapshot_locked() } else { Ok(()) }
    }

    /// Writes a durable producer snapshot at the log end, which replaces the previous one of this kind. Blocking.
    #[cfg(feature = "sim")]
    pub(crate) fn checkpoint_with_snapshot(&self) -> Result<(), StorageError> {
        let _flush_guard = self.0.lock_flushing();
        self.0.check_open()?;
        self.snapshot_locked()
    }

    fn sync_active_index(&self, active: &Segment) -> Result<(), StorageError> {
        if active.indexes().has_pending() {
            active.write_indexes(&self.0.context, false)?;
            active.sync_indexes(&self.0.context)?;
            // This may have created the transaction index, so the next flush must sync the folder.
            self.0.state().dir_changes += 1;
        }
        Ok(())
    }

    /// Recovery trusts all index entries below a snapshot. Both are therefore taken under the same lock, and the index
    /// is synced before the snapshot is written.
    fn snapshot_locked(&self) -> Result<(), StorageError> {
        self.0.debug_assert_flush_locked();
        let context = &self.0.context;
        let (active, offset, position, producers) = {
            let state = self.0.state();
            let offset = self.0.published().log_end;
            if state.snapshot_offset == offset {
                return Ok(());
            }
            // Adds the largest timestamp now, so that later time entries belong to later batches.
            state.active.write_indexes(context, true)?;
            (Arc::clone(&state.active), offset, state.active.size(), state.producers.to_snapshot())
        };
        active.sync_indexes(context)?;
        let path = snapshot_path(&self.0.folder, offset);
        crashsafe::write_file(context.env.disk(), &path, &producers)
            .map_err(|error| context.write_failed(&path, "write", error))?;
        let replaced = {
            let mut state = self.0.state();
            let replaced = state.snapshot_offset;
            if replaced > offset {
                // A roll happened meanwhile and took a newer snapshot.
                return Ok(());
            }
            state.snapshot_offset = offset;
            state.snapshot_position = position;
            replaced
        };
        // Recovery ignores snapshots above the recovery point, so flush before removing the older one.
        self.flush_work(true)?;
        self.remove_snapshot_between_segments(replaced);
        Ok(())
    }

    /// Removes an outdated snapshot that was taken in the middle of a segment.
    fn remove_snapshot_between_segments(&self, offset: i64) {
        let at_boundary = self.0.view.segments.load().iter().any(|segment| segment.base_offset() == offset);
        if !at_boundary {
            let path = snapshot_path(&self.0.folder, offset);
            if let Err(error) = self.0.context.env.disk().remove_file(&path) {
                tracing::debug!(path = %path.display(), %error, "failed to remove old producer snapshot");
            }
        }
    }

    /// Flushes the log, writes indexes and a snapshot, and rejects all later calls. Closing twice does nothing.
    /// Blocking.
    ///
    /// # Errors
    /// Any error that left files incomplete. The directory must not be marked as cleanly closed then.
    pub fn close(&self) -> Result<(), StorageError> {
        let _flush_guard = self.0.lock_flushing();
        if self.0.closed.load(Ordering::Acquire) {
            return Ok(());
        }
        self.0.context.health.check()?;
        {
            let _state = self.0.state();
            // Set under the lock, so that no append can follow the last flush.
            self.0.closed.store(true, Ordering::Release);
        }
        self.trim(&mut self.0.state())?;
        let active = Arc::clone(&self.0.state().active);
        self.restore_active(&active)?;
        active.write_indexes(&self.0.context, true)?;
        active.sync_indexes(&self.0.context)?;
        self.0.state().dir_changes += 1;
        self.snapshot_locked()?;
        self.flush_work(true)?;
        // After a clean shutdown, zeros would count as damage. Sync even if nothing was trimmed here: an earlier
        // process may have trimmed the file without syncing it.
        active.sync_log(&self.0.context)?;
        self.release();
        Ok(())
    }

    /// Closes the log without flushing it, because it is being deleted or set aside.
    pub(crate) fn abandon(&self) {
        let _flush_guard = self.0.lock_flushing();
        let mut state = self.0.state();
        self.0.closed.store(true, Ordering::Release);
        if let Err(error) = self.trim(&mut state) {
            tracing::debug!(%error, "failed to trim a preallocated segment");
        }
        {
            // The journal keeps its entries until the recovery point has passed them. Nothing will be synced any more, so
            // move it to the end, or the journal could never reuse their files.
            let mut published = self.0.published_mut();
            published.synced = published.log_end;
        }
        self.release();
    }

    fn release(&self) {
        for segment in self.0.view.segments.load().iter() {
            segment.release(&self.0.context);
        }
    }
}
