//! Records the damage that reads, compaction and the background check find in a log, and which segments must exist.
//!
//! The broker repairs a damaged replica with batches from other nodes, and `headwater repair` with empty batches. Both
//! use the module `rebuild`.

use std::path::Path;
use std::sync::Arc;

use headwater_env::{Disk, OpenMode, is_temporary};

use super::repair::remove_if_there;
use super::{Inner, Log};
use crate::epoch_cache::EpochCache;
use crate::error::{Damage, StorageError};
use crate::file_names::base_of;
use crate::folder::INCOMPLETE_FILE;
use crate::rebuild::{LogFiles, SegmentRebuild};
use crate::segment::Segment;
use crate::segment_range::SegmentRange;

/// Durably marks a log as incomplete. Call this before removing the damaged data, so that the next start still knows of
/// the loss after a crash.
pub(crate) fn mark_incomplete(disk: &Disk, folder: &Path) -> std::io::Result<()> {
    disk.open(&folder.join(INCOMPLETE_FILE), OpenMode::Create)?;
    disk.sync_dir(folder)
}

impl Log {
    /// Returns the damage that was found since the log was opened, one entry per file. Deleted segments do not count.
    pub fn damage(&self) -> Vec<Damage> {
        let mut damage = self.0.integrity.damage.lock();
        damage.retain(|file, _| self.0.segment_of(file).is_some());
        damage.values().cloned().collect()
    }

    /// Removes the file that sets [`RecoveryReport::is_incomplete`](crate::RecoveryReport::is_incomplete). Call this
    /// once the cluster no longer relies on the missing records.
    ///
    /// # Errors
    /// [`StorageError`].
    pub fn accept_as_complete(&self) -> Result<(), StorageError> {
        remove_if_there(&self.0.context, &self.0.folder.join(INCOMPLETE_FILE))
    }

    /// Finds the holes in the damaged segments. They no longer change afterwards, because a damaged log is not compacted.
    pub(crate) fn inspect(&self) -> Result<Vec<SegmentRebuild>, StorageError> {
        // A segment that is merged meanwhile would look as if it were lost.
        let _compaction_guard = self.0.compaction.lock.lock();
        let damage = self.damage();
        self.seal_damaged(&damage)?;
        LogFiles::of_open(self).inspect(&damage)
    }

    /// Rolls the active segment if it is damaged.
    fn seal_damaged(&self, damage: &[Damage]) -> Result<(), StorageError> {
        let _flush_guard = self.0.lock_flushing();
        self.0.check_open()?;
        self.finish_replacement()?;
        let mut state = self.0.state();
        let active = Some(state.active.base_offset());
        if damage.iter().any(|damage| base_of(&damage.file) == active) {
            match state.active.size() {
                0 => state.active.restore_if_removed(&self.0.context)?,
                _ => self.roll(&mut state, self.log_end())?,
            }
        }
        drop(state);
        self.flush_work(false).map(drop)
    }
}

impl Inner {
    /// Records an error of a read that began in `generation`, if it shows damage. A concurrent truncation or deletion
    /// causes the same errors, and does not count.
    pub(super) fn note_damage(&self, error: &StorageError, generation: u64) {
        let Some(damage) = error.as_damage() else { return };
        let is_current = self.segment_of(&damage.file).is_some_and(|segment| !segment.is_released());
        if !is_current || self.generation() != generation || self.check_open().is_err() {
            return;
        }
        let mut known = self.integrity.damage.lock();
        if !known.contains_key(&damage.file) {
            known.insert(damage.file.clone(), damage);
            drop(known);
            if let Some(directory) = self.context.directory.upgrade() {
                directory.damage_found.notify_one();
            }
        }
    }

    fn segment_of(&self, file: &Path) -> Option<Arc<Segment>> {
        let base = base_of(file)?;
        let segments = self.view.segments.load();
        let segment = &segments[Inner::floor(&segments, base)?];
        (segment.base_offset() == base).then(|| Arc::clone(segment))
    }

    /// Returns a number that changes with every truncation.
    pub(crate) fn generation(&self) -> u64 {
        self.published().generation
    }

    pub(crate) fn epochs(&self) -> EpochCache {
        self.state().epochs.clone()
    }

    pub(crate) fn bases(&self) -> Vec<i64> {
        self.view.segments.load().iter().map(|segment| segment.base_offset()).collect()
    }

    /// Records that the segment at `last` and everything below it is durable. The caller holds the flush lock.
    pub(super) fn extend_range(&self, last: i64) -> Result<(), StorageError> {
        self.debug_assert_flush_locked();
        let mut range = self.integrity.range.lock();
        let first = match *range {
            Some(known) => known.first,
            None => self.view.segments.load().first().map_or(last, |oldest| oldest.base_offset()),
        };
        let next = SegmentRange { first, last };
        match self.write_range(*range, next) {
            Ok(()) => *range = Some(next),
            // The old range is still true, and the next flush tries again.
            Err(error) if is_temporary(&error) => {}
            Err(error) => return Err(self.context.write_failed(&next.path(&self.folder), "rename", error)),
        }
        Ok(())
    }

    /// Durably allows the removal of segments outside `first..=last`. The caller holds the flush lock.
    pub(super) fn shrink_range(&self, first: i64, last: i64) -> Result<(), StorageError> {
        self.debug_assert_flush_locked();
        let mut range = self.integrity.range.lock();
        if let Some(known) = *range {
            let first = known.first.max(first);
            let next = SegmentRange { first: first.min(last), last: known.last.max(first).min(last) };
            let written = self.write_range(*range, next);
            written.map_err(|error| self.context.write_failed(&known.path(&self.folder), "rename", error))?;
            *range = Some(next);
        }
        // Sync even if the range is unchanged: an earlier attempt may have stopped between the rename and the sync.
        self.context.try_sync_dir(&self.folder)
    }

    /// Removes the range, because all segments are about to be replaced. The caller syncs the folder.
    pub(super) fn remove_range(&self) -> Result<(), StorageError> {
        self.debug_assert_flush_locked();
        let mut range = self.integrity.range.lock();
        if let Some(known) = *range {
            remove_if_there(&self.context, &known.path(&self.folder))?;
        }
        *range = None;
        Ok(())
    }

    fn write_range(&self, known: Option<SegmentRange>, next: SegmentRange) -> std::io::Result<()> {
        if known == Some(next) {
            return Ok(());
        }
        let disk = self.context.env.disk();
        let path = next.path(&self.folder);
        if let Some(known) = known {
            match disk.rename(&known.path(&self.folder), &path) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                outcome => return outcome,
            }
        }
        disk.open(&path, OpenMode::Create).map(drop)
    }
}
