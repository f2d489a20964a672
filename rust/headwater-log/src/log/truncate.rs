//! Removing the newest records: truncation to an offset, and restarting an empty log at an offset.
//!
//! ```text
//!   read what the shorter log needs ──► write recovery point, leader epochs ──► change memory ──► change files
//!   └──── a full disk is noticed here: nothing has changed, try again ────┘   └ an error: directory offline ┘
//! ```
//!
//! Both lower the recovery point durably before they change a file. Otherwise a crash in the middle would leave a log
//! that ends below its recovery point, which recovery reports as data loss. If a crash undoes the removal of later
//! segments, the scan above the lowered recovery point finds the gap and truncates there.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use headwater_env::{Claim, OpenMode, crashsafe};

use super::append::marker_of;
use super::load::{read_snapshot, replay, restore_recent_batches};
use super::repair::{remove_if_there, remove_segment_files};
use super::{Inner, Log, Moved, Published, State};
use crate::context::read_failed;
use crate::descriptors::FileKind;
use crate::epoch_cache::{self, EpochCache};
use crate::error::StorageError;
use crate::file_names::{parse_name, segment_paths, snapshot_path};
use crate::folder::TRUNCATION_FILE;
use crate::producer_state::Producers;
use crate::scan::Walk;
use crate::segment::Segment;
use crate::sparse_index::{IndexEntry, SparseIndex, read_entries};

/// The producer state at the new log end.
struct Restored {
    producers: Producers,
    /// Offset of the snapshot that it was restored from; -1 if there was none.
    snapshot_offset: i64,
}

impl Log {
    /// Durably removes every record at or above `offset`. Returns the new log end, which is below `offset` if that lies
    /// inside a batch. If `offset` is at or above the log end, only leader epochs change. Blocking.
    ///
    /// # Errors
    /// [`StorageError`]. Nothing has changed if the disk is full; a failure in the middle takes the directory offline.
    pub fn truncate_to(&self, offset: i64) -> Result<i64, StorageError> {
        let first_base = self.0.view.segments.load().first().map_or(0, |segment| segment.base_offset());
        if offset < first_base {
            self.restart_at(offset)?;
            return Ok(offset);
        }
        let flush_guard = self.0.lock_flushing();
        self.0.check_open()?;
        if offset < self.log_end() {
            self.finish_replacement()?;
            // Recovery would restore the truncated records from the journal. Sync the segments, so that all journal
            // entries of this log can be discarded.
            self.flush_work(true)?;
            self.0.discard_journal(i64::MAX)?;
        }
        let mut guard = self.0.state();
        let state = &mut *guard;
        let Published { log_start, log_end, .. } = self.0.published();
        if offset >= log_end {
            state.epochs_dirty |= state.epochs.truncate_from_end(offset);
            return Ok(log_end);
        }
        let segments = self.0.view.segments.load_full();
        let index = Inner::floor(&segments, offset).unwrap_or(0);
        let (kept, removed) = segments.split_at(index + 1);
        let active = Arc::clone(&segments[index]);
        let located = active.locate(&self.0.context, offset, active.size())?;
        let position = located.map_or(active.size(), |found| found.position);
        let end = self.end_before(&active, offset, position)?;
        if end < log_start {
            // The batch that spans the log start is removed, so no readable record remains.
            drop(guard);
            drop(flush_guard);
            self.restart_at(offset)?;
            return Ok(offset);
        }
        active.pin(&self.0.context)?;
        self.load_indexes(&active)?;
        let restored = self.producers_at(kept, end)?;
        let outdated: BTreeSet<i64> = self.snapshots()?.into_iter().filter(|offset| *offset > end).collect();
        let sync_folder = self.0.context.open_folder(&self.0.folder)?;
        let _claims = self.claim(removed, &outdated)?;
        self.0.shrink_range(0, active.base_offset())?;
        self.announce_truncation()?;
        self.record_truncation(state, end)?;

        // Update the list of segments first, so that new readers no longer see the removed ones.
        self.0.view.segments.store(Arc::new(kept.to_vec()));
        self.publish_truncation(&active, position, end);
        self.reset_state(state, &active, restored, end);
        let halfway = |error| self.fail_halfway(error);
        self.cut_files(state, removed, end).map_err(halfway)?;
        self.remove_snapshots(&outdated).map_err(halfway)?;
        sync_folder().map_err(halfway)?;
        active.unpin_if_scarce();
        match remove_if_there(&self.0.context, &self.0.folder.join(TRUNCATION_FILE)) {
            // If the file stays, the next open syncs the log once more, which is harmless.
            Err(error) if error.is_held() => {}
            removed => removed?,
        }
        state.dir_changes_synced = state.dir_changes;
        drop(guard);
        drop(flush_guard);
        self.0.notify(Moved::LogEnd);
        Ok(end)
    }

    /// Durably removes all records and restarts the log at `offset`. A follower does this if its leader's log starts
    /// elsewhere. Blocking.
    ///
    /// # Errors
    /// [`StorageError`]. If the disk is full, the log is either unchanged or restarted; a failure in the middle takes
    /// the directory offline.
    pub fn restart_at(&self, offset: i64) -> Result<(), StorageError> {
        let flush_guard = self.0.lock_flushing();
        self.0.check_open()?;
        self.finish_replacement()?;
        // The new segment may have the same name as one that is waiting for deletion.
        self.delete_pending_segments()?;
        // If the restart fails because the disk is full, the records must be in the segments. Syncing needs no space.
        self.sync_segments_locked()?;
        self.0.discard_journal(i64::MAX)?;
        let mut guard = self.0.state();
        let state = &mut *guard;
        let before = self.0.published();
        let snapshots = self.snapshots()?;
        let sync_folder = self.0.context.open_folder(&self.0.folder)?;
        let segment = Segment::create_temporary(&self.0.context, &self.0.folder, offset)?;
        let _old_claims = self.claim(&self.0.view.segments.load(), &snapshots)?;
        let _new_claims = self.0.context.claim(segment.temporary_paths())?;
        // Remove the file of leader epochs instead of rewriting it, which would need disk space. After a crash,
        // recovery rebuilds the epochs from the log, including those of deleted records that a lower log start makes
        // visible again.
        state.epochs_dirty = true;
        remove_if_there(&self.0.context, &self.0.folder.join(epoch_cache::FILE_NAME))?;
        self.0.remove_range()?;
        sync_folder()?;
        // If the new offset is above the old end, the new log start alone makes the old records obsolete, and recovery
        // can finish an interrupted removal. Otherwise only the removal itself records the progress, so segments must
        // be removed durably one by one, newest first.
        let ordered = offset < before.log_end;
        if ordered {
            let first_base = self.0.view.segments.load().first().map_or(0, |segment| segment.base_offset());
            // Lower the log start, too: if a crash leaves no segments, the log begins there. Below a higher recovery
            // point, it would look as if the oldest segment was lost.
            self.lower_recovery_point(offset.min(first_base), || {
                self.0.published_mut().log_start = before.log_start.min(offset);
                let persisted = self.0.context.persist_offsets();
                if persisted.is_err() {
                    self.0.published_mut().log_start = before.log_start;
                }
                persisted
            })?;
        } else {
            // Keep the recovery point for now: an incomplete old tail above it must not count as damage.
            self.publish_restart(offset);
            if let Err(error) = self.0.context.persist_offsets() {
                *self.0.published_mut() = before;
                return Err(error);
            }
        }
        self.replace_files(&segment, &snapshots, ordered, sync_folder)
            .map_err(|error| self.fail_halfway(error))?;
        segment.unpin_if_scarce();
        let segment = Arc::new(segment);
        self.0.view.segments.store(Arc::new(vec![Arc::clone(&segment)]));
        self.publish_truncation(&segment, 0, offset);
        self.publish_restart(offset);
        {
            let mut published = self.0.published_mut();
            published.flushed = offset;
            published.synced = offset;
        }
        state.unsynced.clear();
        state.unsynced_snapshots.clear();
        state.dir_changes_synced = state.dir_changes;
        state.epochs = EpochCache::default();
        state.epochs_dirty = true;
        let restored = Restored { producers: Producers::default(), snapshot_offset: -1 };
        self.reset_state(state, &segment, restored, offset);
        self.0.flush.is_start_outdated.store(true, Ordering::Release);
        drop(guard);
        drop(flush_guard);
        self.0.notify(Moved::LogEnd);
        self.persist_start()
    }

    /// Persists the log start of a restarted log, if that has not succeeded yet. Nothing may be flushed before: a log
    /// that ends below its log start looks like an interrupted restart, and recovery would remove its records.
    pub(super) fn persist_start(&self) -> Result<(), StorageError> {
        if self.0.flush.is_start_outdated.load(Ordering::Acquire) {
            self.0.context.persist_offsets()?;
            self.0.flush.is_start_outdated.store(false, Ordering::Release);
        }
        Ok(())
    }

    /// Claims the files of the segments and snapshots that are about to be removed.
    fn claim(
        &self,
        segments: &[Arc<Segment>],
        snapshots: &BTreeSet<i64>,
    ) -> Result<Vec<Claim>, StorageError> {
        let offsets = segments.iter().map(|segment| segment.base_offset()).chain(snapshots.iter().copied());
        self.0.context.claim(offsets.flat_map(|offset| segment_paths(&self.0.folder, offset)))
    }

    /// Returns the offset after the last batch before `position`, which the next open would find as the log end.
    fn end_before(&self, active: &Segment, offset: i64, position: u64) -> Result<i64, StorageError> {
        let from = active.position_below(&self.0.context, offset)?;
        let file = active.log_file(&self.0.context)?;
        let mut end = active.base_offset();
        let mut walk = Walk::new(&*file, from, position);
        while let Some(found) = walk.next().map_err(|error| active.walk_failed(error))? {
            end = found.header.next_offset();
        }
        Ok(end)
    }

    /// Restores the producer state at `end` from the newest snapshot below and the batches after it.
    fn producers_at(&self, segments: &[Arc<Segment>], end: i64) -> Result<Restored, StorageError> {
        let context = &self.0.context;
        let mut restored = Restored { producers: Producers::default(), snapshot_offset: -1 };
        for offset in self.snapshots()?.into_iter().rev().filter(|offset| *offset <= end) {
            if let Some(producers) = read_snapshot(context, &self.0.folder, offset)? {
                restored = Restored { producers, snapshot_offset: offset };
                break;
            }
        }
        let Restored { producers, snapshot_offset: from } = &mut restored;
        let now_ms = context.env.wall_ms();
        producers.set_now(now_ms);
        // Only sets the arrival times. No producer expires here, because it is unknown when its last batch arrived.
        producers.remove_expired_in_snapshot(now_ms.into(), i64::MAX, end);
        if let Err(error) = restore_recent_batches(context, segments, *from, producers) {
            tracing::warn!(partition = %self.0.identity.topic_partition(), %error, "cannot detect repeats of older producer batches");
        }
        replay(context, segments, *from, end, |_, header, view| {
            if header.base_offset >= *from {
                let marker = view.and_then(|view| marker_of(&view).ok().flatten());
                producers.replay(header, marker, |_| {});
            }
        })?;
        Ok(restored)
    }

    /// Creates the file that exists while the log is truncated. It need not survive a power cut, because a power cut
    /// also undoes the changes that were not synced.
    fn announce_truncation(&self) -> Result<(), StorageError> {
        let path = self.0.folder.join(TRUNCATION_FILE);
        let created = self.0.context.env.disk().open(&path, OpenMode::Create);
        created.map(drop).map_err(|error| self.0.context.write_failed(&path, "create", error))
    }

    /// Durably lowers the recovery point and removes the leader epochs above `end`. After an error, nothing has
    /// changed.
    fn record_truncation(&self, state: &mut State, end: i64) -> Result<(), StorageError> {
        let mut epochs = state.epochs.clone();
        let is_outdated = epochs.truncate_from_end(end) || state.epochs_dirty;
        state.may_have_epoch_file |= is_outdated;
        self.lower_recovery_point(end, || if is_outdated { self.write_epochs(&epochs) } else { Ok(()) })?;
        state.epochs = epochs;
        state.epochs_dirty = false;
        Ok(())
    }

    /// Durably lowers the recovery point and the flushed offset, and calls `then`. After an error, it restores both
    /// offsets, because the log would otherwise appear to have unflushed records although no flush is due.
    fn lower_recovery_point(
        &self,
        offset: i64,
        then: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        // `cleaned` is never above the recovery point. If it is lowered, so is the recovery point, and both are
        // persisted below.
        self.0.compaction.cleaned.fetch_min(offset, Ordering::Relaxed);
        self.0.compaction.forgotten.fetch_min(offset, Ordering::Relaxed);
        // Lowered in memory first, because a concurrent checkpoint would write the old value again.
        let mut published = self.0.published_mut();
        let Published { flushed, synced, .. } = *published;
        published.flushed = flushed.min(offset);
        published.synced = synced.min(offset);
        drop(published);
        let persisted = if offset < synced { self.0.context.persist_offsets() } else { Ok(()) };
        let outcome = persisted.and_then(|()| then());
        if outcome.is_err() {
            let mut published = self.0.published_mut();
            published.flushed = flushed;
            published.synced = synced;
        }
        outcome
    }

    fn write_epochs(&self, epochs: &EpochCache) -> Result<(), StorageError> {
        let path = self.0.folder.join(epoch_cache::FILE_NAME);
        crashsafe::write_file(self.0.context.env.disk(), &path, epochs.encode().as_bytes())
            .map_err(|error| self.0.context.write_failed(&path, "write", error))
    }

    fn publish_restart(&self, offset: i64) {
        let mut published = self.0.published_mut();
        published.log_start = offset;
        published.log_end = offset;
        published.flushed = published.flushed.min(offset);
        published.synced = published.synced.min(offset);
        published.high_watermark = offset;
        published.first_unstable = None;
    }

    fn publish_truncation(&self, active: &Segment, position: u64, end: i64) {
        self.0.compaction.reloaded_to.store(end, Ordering::Relaxed);
        active.set_size(position);
        active.set_durable(active.durable().min(position));
        active.checked_ranges().truncate(position);
        let mut published = self.0.published_mut();
        published.generation += 1;
        published.log_end = end;
        published.flushed = published.flushed.min(end);
        published.synced = published.synced.min(end);
        published.high_watermark = published.high_watermark.min(end);
        published.active_base = active.base_offset();
        published.active_size = position;
    }

    /// Resets producers and pending work to the new log end.
    fn reset_state(&self, state: &mut State, active: &Arc<Segment>, restored: Restored, end: i64) {
        state.unsynced.retain(|segment| segment.base_offset() < active.base_offset());
        state.unsynced_snapshots.retain(|(offset, _)| *offset <= end);
        state.snapshot_offset = restored.snapshot_offset;
        state.snapshot_position = 0;
        state.active = Arc::clone(active);
        state.producers = restored.producers;
        let mut published = self.0.published_mut();
        state.producers.on_high_watermark(published.high_watermark);
        published.first_unstable = state.producers.first_unstable();
        drop(published);
        self.0.validate(state);
    }

    /// Takes the directory offline, because its files are between two states.
    fn fail_halfway(&self, error: StorageError) -> StorageError {
        match error {
            StorageError::Offline(_) => error,
            error => self.0.context.health.fail(&self.0.folder, "truncate", io::Error::other(error)),
        }
    }

    /// Removes the segments after the active one and truncates its log file. The indexes are truncated in memory; their
    /// files follow when they are written next.
    fn cut_files(&self, state: &mut State, removed: &[Arc<Segment>], end: i64) -> Result<(), StorageError> {
        let context = &self.0.context;
        let active = Arc::clone(&state.active);
        for segment in removed.iter().rev() {
            segment.release(context);
            remove_segment_files(context, &self.0.folder, segment.base_offset())?;
        }
        let path = active.path(FileKind::Log);
        let file = active.pin(context)?;
        let erased = state.preallocation.erase_tail(context, &file, active.size());
        erased.map_err(|error| context.health.fail(&path, "truncate", error))?;
        active.sync_log(context)?;
        let base = active.base_offset();
        {
            let mut indexes = active.indexes_mut();
            let below = |relative: u32| base + i64::from(relative) < end;
            indexes.offsets.truncate_where(|entry| below(entry.relative_offset));
            indexes.times.truncate_where(|entry| below(entry.relative_offset));
            indexes.aborted.truncate_where(|entry| entry.last_offset < end);
        }
        self.measure(&active, active.size())
    }

    /// Replaces all files with those of `new`. `ordered` removes the segments durably one by one.
    fn replace_files(
        &self,
        new: &Segment,
        snapshots: &BTreeSet<i64>,
        ordered: bool,
        sync_folder: impl Fn() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let context = &self.0.context;
        let folder = &self.0.folder;
        for segment in self.0.view.segments.load().iter().rev() {
            segment.release(context);
            remove_segment_files(context, folder, segment.base_offset())?;
            if ordered {
                sync_folder()?;
            }
        }
        sync_folder()?;
        // The old producers have no batches in the new log.
        self.remove_snapshots(snapshots)?;
        sync_folder()?;
        new.move_into_place(context)?;
        sync_folder()
    }

    /// Loads the indexes of a sealed segment into memory.
    pub(super) fn load_indexes(&self, segment: &Segment) -> Result<(), StorageError> {
        let aborted = segment.aborted_blocks(&self.0.context).collect::<Result<Vec<_>, _>>()?;
        let mut indexes = segment.indexes_mut();
        if indexes.offsets.in_memory().is_none() {
            let entries = self.read_index(segment, FileKind::OffsetIndex)?;
            indexes.offsets = SparseIndex::active(entries, indexes.offsets.len());
        }
        if indexes.times.in_memory().is_none() {
            let entries = self.read_index(segment, FileKind::TimeIndex)?;
            indexes.times = SparseIndex::active(entries, indexes.times.len());
        }
        if indexes.aborted.in_memory().is_none() {
            indexes.aborted = SparseIndex::active(aborted.concat(), indexes.aborted.len());
        }
        Ok(())
    }

    fn read_index<T: IndexEntry>(&self, segment: &Segment, kind: FileKind) -> Result<Vec<T>, StorageError> {
        let path = segment.path(kind);
        let failed = |error| read_failed(&path, error);
        let file = self.0.context.env.disk().open(&path, OpenMode::Read).map_err(failed)?;
        let (entries, _) = read_entries(&file).map_err(failed)?;
        Ok(entries)
    }

    /// Recomputes what the index files do not contain: the largest timestamp and the bytes since the last entry.
    fn measure(&self, active: &Segment, position: u64) -> Result<(), StorageError> {
        let file = active.pin(&self.0.context)?;
        let mut indexes = active.indexes_mut();
        let base = active.base_offset();
        let interval = self.0.config.load().index_interval_bytes;
        let last = indexes.offsets.last();
        let last_time = indexes.times.last();
        indexes.max_timestamp = last_time.map_or(-1, |entry| entry.timestamp);
        indexes.max_timestamp_offset = last_time.map_or(-1, |entry| base + i64::from(entry.relative_offset));
        indexes.first_timestamp = None;
        let failed = |error| active.walk_failed(error);
        if let Some(first) = Walk::new(&*file, 0, position).next().map_err(failed)? {
            indexes.first_timestamp = Some(first.header.max_timestamp);
        }
        let from = last.map_or(0, |entry| u64::from(entry.position));
        let mut walk = Walk::new(&*file, from, position);
        let mut indexed = last.is_some();
        indexes.bytes_since_entry = 0;
        while let Some(found) = walk.next().map_err(failed)? {
            if std::mem::take(&mut indexed) {
                indexes.bytes_since_entry = found.header.size() as u64;
            } else {
                indexes.add_batch(base, found.position, &found.header, interval);
            }
        }
        Ok(())
    }

    fn remove_snapshots(&self, offsets: &BTreeSet<i64>) -> Result<(), StorageError> {
        for offset in offsets {
            remove_if_there(&self.0.context, &snapshot_path(&self.0.folder, *offset))?;
        }
        Ok(())
    }

    /// Returns the offsets of all snapshots on disk.
    pub(super) fn snapshots(&self) -> Result<BTreeSet<i64>, StorageError> {
        let names = self.0.context.env.disk().read_dir(&self.0.folder);
        let names = names.map_err(|error| read_failed(&self.0.folder, error))?;
        let offset_of = |name: &str| match parse_name(name) {
            Some((offset, ".snapshot")) => Some(offset),
            _ => None,
        };
        Ok(names.iter().filter_map(|entry| offset_of(&entry.name)).collect())
    }
}
