//! Syncing a log in the background, after its records have become durable through the journal.

use std::sync::Arc;

use headwater_env::OpenMode;

use super::Log;
use crate::context::Counters;
use crate::descriptors::FileKind;
use crate::error::StorageError;

/// Bytes per write-back call. Journal writes queue behind each piece on the disk, so larger pieces delay producers.
const PIECE_BYTES: u64 = 512 << 10;

impl Log {
    /// Syncs all files, so that the journal is no longer needed. Blocking.
    pub(crate) fn sync_files(&self) -> Result<(), StorageError> {
        self.0.check_open()?;
        self.write_back()?;
        self.flush().map(drop)
    }

    /// Writes the active segment to the disk in pieces and without the flush lock, so that the next flush has little to
    /// do. Durability does not depend on this.
    pub(super) fn write_back(&self) -> Result<(), StorageError> {
        let context = &self.0.context;
        let active = Arc::clone(&self.0.state().active);
        let unsynced = active.synced()..active.size();
        // Use a separate file handle, because Linux reports a failed write once per handle. With the segment's own,
        // this thread could consume the error, and a concurrent flush would acknowledge lost records. Skip the
        // write-back on other systems, which may report the error only once for all handles.
        if unsynced.end < unsynced.start + PIECE_BYTES || !cfg!(target_os = "linux") {
            return Ok(());
        }
        let path = active.path(FileKind::Log);
        let Ok(file) = context.env.disk().open(&path, OpenMode::ReadWrite) else { return Ok(()) };
        let mut pieces = unsynced.step_by(PIECE_BYTES as usize);
        let written = pieces.try_for_each(|start| file.write_back(start, PIECE_BYTES));
        written.and_then(|()| file.sync()).map_err(|error| context.fsync_failed(&path, error))?;
        Counters::add(&context.counters.fsyncs, 1);
        Ok(())
    }
}
