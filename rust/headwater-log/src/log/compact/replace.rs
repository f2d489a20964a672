//! Replacing a segment with its compacted version.
//!
//! ```text
//!   write and sync new indexes ─► remove old indexes ─► rename .log.cleaned to .log ─► rename new indexes
//! ```
//!
//! The rename of the log file is the atomic step. After a power failure there is a complete log file, either with its
//! own indexes or without any; missing ones are rebuilt. The transaction index does not change, because offsets and
//! markers do not. Readers of the old segment keep its files open; the disk space is freed when the last one is done.

use std::path::Path;
use std::sync::Arc;

use super::files::KINDS;
use super::filter::FilteredSegment;
use crate::descriptors::FileKind;
use crate::error::StorageError;
use crate::log::Log;
use crate::segment::Segment;

impl Log {
    /// Replaces `old` with `new`. Returns `false` and drops `new` if `old` was deleted or the log was truncated since
    /// `generation`.
    pub(super) fn replace(
        &self,
        old: &Arc<Segment>,
        new: FilteredSegment<'_>,
        generation: u64,
    ) -> Result<bool, StorageError> {
        let context = &self.0.context;
        let disk = context.env.disk();
        let FilteredSegment { files, size, mut indexes } = new;
        files.write_index(FileKind::OffsetIndex, &mut indexes.offsets)?;
        files.write_index(FileKind::TimeIndex, &mut indexes.times)?;

        let _flush_guard = self.0.lock_flushing();
        self.0.check_open()?;
        let is_there = self.0.segments.load().iter().any(|segment| Arc::ptr_eq(segment, old));
        if !is_there || self.0.published().generation != generation {
            return Ok(false);
        }
        self.0.discard_journal(old.base_offset() + 1)?;
        old.pin(context)?;
        self.load_indexes(old)?;
        let sync_folder = context.open_folder(&self.0.folder)?;
        // From here on, a partial failure would leave files and memory inconsistent, so any error takes the directory
        // offline.
        let failed = |path: &Path, operation, error| context.health.fail(path, operation, error);
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
            let path = old.path(kind);
            disk.remove_file(&path).map_err(|error| failed(&path, "remove", error))?;
        }
        sync_folder()?;
        for kind in KINDS {
            let (from, to) = (old.cleaned_path(kind), old.path(kind));
            disk.rename(&from, &to).map_err(|error| failed(&from, "rename", error))?;
            if kind == FileKind::Log {
                // The new indexes must never be durable together with the old log.
                sync_folder()?;
            }
        }
        sync_folder()?;

        indexes.inherit_aborted(&old.indexes());
        let segment = Arc::new(Segment::new(&self.0.folder, old.base_offset(), size, 0, None, indexes));
        segment.unpin();
        // Appends also change the list of segments, so hold their lock.
        let _state = self.0.state();
        let replaced = |other: &Arc<Segment>| match Arc::ptr_eq(other, old) {
            true => Arc::clone(&segment),
            false => Arc::clone(other),
        };
        self.0.segments.store(Arc::new(self.0.segments.load().iter().map(replaced).collect()));
        // Readers of the old segment hold its pinned file.
        context.descriptors.forget(old.id());
        Ok(true)
    }
}
