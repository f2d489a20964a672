//! Replacing adjacent segments of an open log with a new one; [`crate::replacement`] describes the steps on disk.
//!
//! Readers may still use the old segments. So these keep their log files open and their indexes in memory, and their
//! disk space is freed when the last reader is done.
//!
//! Claims keep other programs from interrupting the steps. Where the rules of Windows apply without claims, as in WSL,
//! a held file can interrupt them. The log then keeps its old segments, and finishes the steps before it changes a
//! sealed segment again.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use headwater_env::is_held;

use super::files::NewSegment;
use crate::context::open_failed;
use crate::descriptors::FileKind;
use crate::error::StorageError;
use crate::file_names::{cleaned_path, segment_paths};
use crate::log::Log;
use crate::pacing::HeldSegments;
use crate::replacement::Replacement;
use crate::segment::Segment;

/// A replacement that is committed on disk.
pub(in crate::log) struct Committed {
    replacement: Replacement,
    /// The offsets in the names of the files that are replaced.
    offsets: BTreeSet<i64>,
    new: Arc<Segment>,
}

impl Log {
    /// Replaces the segments from which `new` was made, and removes the `snapshots` inside it. Returns `false` and drops
    /// `new` if one of the segments was deleted, or the log was truncated since `generation`.
    pub(super) fn replace(
        &self,
        new: NewSegment<'_>,
        snapshots: &BTreeSet<i64>,
        generation: u64,
    ) -> Result<bool, StorageError> {
        let context = &self.0.context;
        let folder = &self.0.folder;
        let NewSegment { old, files, size, indexes } = new;
        let _flush_guard = self.0.lock_flushing();
        self.0.check_open()?;
        // Retention deletes the oldest segments first, so all of `old` exist if the first one does.
        let segments = self.0.view.segments.load_full();
        let first = segments.iter().position(|segment| Arc::ptr_eq(segment, &old[0]));
        let Some(first) = first else { return Ok(false) };
        if self.0.generation() != generation {
            return Ok(false);
        }
        let replacement =
            Replacement { base: old[0].base_offset(), end: segments[first + old.len()].base_offset() };
        let mut offsets: BTreeSet<i64> = old.iter().map(|segment| segment.base_offset()).collect();
        offsets.extend(snapshots.range(replacement.base..replacement.end));

        // The entries of the journal refer to positions in the old files.
        self.0.discard_journal(replacement.end)?;
        let sync_folder = context.open_folder(folder)?;
        let cleaned = FileKind::ALL.into_iter().map(|kind| cleaned_path(folder, replacement.base, kind));
        let replaced = offsets.iter().flat_map(|offset| segment_paths(folder, *offset));
        let _claims = context.claim(replaced.chain(cleaned))?;
        if let Err(error) = self.keep_readable(old).and_then(|()| files.commit(replacement)) {
            for segment in old {
                segment.unpin();
            }
            return Err(error);
        }
        let held = HeldSegments::open(context, old);
        let new = Arc::new(Segment::new(context, folder, replacement.base, size, 0, None, indexes));
        *self.0.compaction.committed.lock() = Some(Committed { replacement, offsets, new });
        self.install_committed(&sync_folder)?;
        held.free();
        Ok(true)
    }

    /// Opens the log files of `segments` and loads their indexes, so that readers can use them after they are replaced.
    fn keep_readable(&self, segments: &[Arc<Segment>]) -> Result<(), StorageError> {
        for segment in segments {
            segment.pin(&self.0.context)?;
            self.load_indexes(segment)?;
        }
        Ok(())
    }

    /// Finishes a replacement that a held file has interrupted, if there is one. The caller holds the flush lock.
    pub(in crate::log) fn finish_replacement(&self) -> Result<(), StorageError> {
        self.0.debug_assert_flush_locked();
        if self.0.compaction.committed.lock().is_none() {
            return Ok(());
        }
        self.0.check_open()?;
        self.install_committed(&self.0.context.open_folder(&self.0.folder)?)
    }

    /// Puts the files of the committed segment in place, and then the segment.
    fn install_committed(
        &self,
        sync_folder: &dyn Fn() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let context = &self.0.context;
        let folder = &self.0.folder;
        let mut committed = self.0.compaction.committed.lock();
        let Some(Committed { replacement, offsets, new }) = &*committed else { return Ok(()) };
        let sync_folder = || sync_folder().map_err(io::Error::other);
        match replacement.finish(context.env.disk(), folder, offsets, &sync_folder) {
            Ok(()) => {}
            Err(error) if is_held(&error) => return Err(open_failed(folder, error)),
            // The files no longer match the segments in memory, so take the directory offline.
            Err(error) => return Err(context.health.fail(folder, "compact", error)),
        }
        new.unpin();
        // Appends add segments to the end of the list, so hold their lock.
        let _state = self.0.state();
        let mut segments = Vec::clone(&self.0.view.segments.load());
        let index_of = |offset| segments.partition_point(|segment| segment.base_offset() < offset);
        let replaced = index_of(replacement.base)..index_of(replacement.end);
        let old = Vec::from_iter(segments.splice(replaced, [Arc::clone(new)]));
        self.0.view.segments.store(Arc::new(segments));
        for segment in &old {
            context.descriptors.forget(segment.id());
        }
        *committed = None;
        Ok(())
    }
}
