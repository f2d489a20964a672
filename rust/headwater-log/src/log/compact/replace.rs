//! Replacing adjacent segments of an open log with a new one; [`crate::replacement`] describes the steps on disk.
//!
//! Readers may still use the old segments. So these keep their log files open and their indexes in memory, and their
//! disk space is freed when the last reader is done.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use super::files::NewSegment;
use crate::descriptors::FileKind;
use crate::error::StorageError;
use crate::file_names::{cleaned_path, segment_paths};
use crate::log::Log;
use crate::pacing::HeldSegments;
use crate::replacement::Replacement;
use crate::segment::Segment;

impl Log {
    /// Replaces the segments from which `new` was made, and removes the `snapshots` inside it. Returns `false` and drops
    /// `new` if one of the segments was deleted, or the log was truncated since `generation`.
    pub(super) fn replace(
        &self,
        new: NewSegment<'_>,
        snapshots: &BTreeSet<i64>,
        generation: u64,
    ) -> Result<bool, StorageError> {
        let (context, folder) = (&self.0.context, &self.0.folder);
        let NewSegment { old, files, size, indexes } = new;
        let _flush_guard = self.0.lock_flushing();
        self.0.check_open()?;
        // Retention deletes the oldest segments first, so all of `old` exist if the first one does.
        let segments = self.0.segments.load_full();
        let first = segments.iter().position(|segment| Arc::ptr_eq(segment, &old[0]));
        let Some(first) = first.filter(|_| self.0.generation() == generation) else { return Ok(false) };
        let replaced = first..first + old.len();
        let replacement =
            Replacement { base: old[0].base_offset(), end: segments[replaced.end].base_offset() };
        let mut offsets: BTreeSet<i64> = old.iter().map(|segment| segment.base_offset()).collect();
        offsets.extend(snapshots.range(replacement.base..replacement.end));

        // The entries of the journal refer to positions in the old files.
        self.0.discard_journal(replacement.end)?;
        let sync_folder = context.open_folder(folder)?;
        let cleaned = FileKind::ALL.into_iter().map(|kind| cleaned_path(folder, replacement.base, kind));
        let _claims =
            context.claim(offsets.iter().flat_map(|offset| segment_paths(folder, *offset)).chain(cleaned))?;
        old.iter()
            .try_for_each(|segment| segment.pin(context).and_then(|_| self.load_indexes(segment)))
            .and_then(|()| files.commit(replacement))
            .inspect_err(|_| old.iter().for_each(|segment| segment.unpin()))?;
        let held = HeldSegments::open(context, old);
        // Files and memory differ from here on, so any error takes the directory offline.
        replacement
            .finish(context.env.disk(), folder, &offsets, &|| sync_folder().map_err(io::Error::other))
            .map_err(|error| context.health.fail(folder, "compact", error))?;
        held.free();

        let segment = Arc::new(Segment::new(folder, replacement.base, size, 0, None, indexes));
        segment.unpin();
        // Appends add segments to the end of the list, so hold their lock.
        let _state = self.0.state();
        let mut segments = Vec::clone(&self.0.segments.load());
        segments.splice(replaced, [segment]);
        self.0.segments.store(Arc::new(segments));
        old.iter().for_each(|segment| context.descriptors.forget(segment.id()));
        Ok(true)
    }
}
