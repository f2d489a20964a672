//! Writing a log to the disk in the background, after its records have become durable through the journal.
//!
//! Each piece of a segment is written as soon as it is complete. If the pieces waited until the journal needs its space,
//! a roll or a large append would have to sync many megabytes at once, and every producer would wait for that.

use std::sync::Arc;

use headwater_env::OpenMode;

use super::Log;
use crate::descriptors::FileKind;
use crate::error::StorageError;
use crate::pacing::completed_pieces;

impl Log {
    /// Syncs all files, so that the journal is no longer needed. Blocking and paced.
    pub(crate) fn sync_files(&self) -> Result<(), StorageError> {
        self.write_back()?;
        let flush = || self.flush().map(drop);
        let Some(pacer) = self.0.context.pacer() else { return flush() };
        let unwritten = self.0.state().active.unwritten();
        pacer.step(unwritten.end.saturating_sub(unwritten.start), flush)
    }

    /// Writes the complete pieces of the active segment to the disk without the flush lock, so that the next flush has
    /// little to do. Durability does not depend on this. Blocking and paced.
    pub(crate) fn write_back(&self) -> Result<(), StorageError> {
        self.0.check_open()?;
        let context = &self.0.context;
        let active = Arc::clone(&self.0.state().active);
        let pieces = completed_pieces(&active.unwritten());
        if pieces.is_empty() {
            return Ok(());
        }
        let Some(pacer) = context.pacer() else { return Ok(()) };
        // Use a separate file handle, because Linux reports a failed write once per handle. With the segment's own,
        // this thread could consume the error, and a concurrent flush would acknowledge lost records. The same could
        // happen if the segment has no open handle, and the flush opens one after the error.
        if active.pinned_file().is_none() {
            return Ok(());
        }
        let path = active.path(FileKind::Log);
        let Ok(file) = context.env.disk().open(&path, OpenMode::ReadWrite) else { return Ok(()) };
        pacer.write_back(&file, pieces.clone()).map_err(|error| context.fsync_failed(&path, error))?;
        active.note_written(pieces.end);
        Ok(())
    }
}
