//! A short lock on a folder that other programs use too, such as that of an exported table.
//!
//! Unlike the lock of a data directory (`lock.rs`), it creates no file, so the folder can be renamed or deleted while
//! it is locked. It ends with its process, even if a forked child lives on.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process;

use super::lock::close_locks_in_forked_children;
use crate::net::ProcessOwned;
use crate::os::{self, FileId};

/// A locked folder. Dropping it releases the lock, but has no effect in a forked child process.
#[derive(Debug)]
pub struct FolderLock {
    /// `None` on Windows, where an open folder would prevent the rename of its parents.
    folder: Option<ProcessOwned<File>>,
    _guard: os::FolderGuard,
    id: FileId,
    pid: u32,
}

impl FolderLock {
    /// Locks a folder without waiting. Returns `None` if this or another process has the lock.
    ///
    /// # Errors
    /// The folder cannot be opened, or its file system has no locks. The error has the code of the system.
    pub fn try_acquire(path: &Path) -> io::Result<Option<Self>> {
        close_locks_in_forked_children();
        let folder = ProcessOwned::new(open(path)?);
        let id = FileId::of_open(&folder)?;
        let Some(guard) = os::try_lock_folder(&folder)? else { return Ok(None) };
        let folder = (!os::HOLDS_FILES).then_some(folder);
        Ok(Some(Self { folder, _guard: guard, id, pid: process::id() }))
    }

    /// Returns whether `path` leads to the locked folder, and not to one that has replaced it.
    ///
    /// # Errors
    /// The path cannot be opened.
    pub fn is_at(&self, path: &Path) -> io::Result<bool> {
        Ok(FileId::of_open(&open(path)?)? == self.id)
    }
}

impl Drop for FolderLock {
    fn drop(&mut self) {
        // Closing is not enough, because a child process that is just starting has a copy of the descriptor.
        if let Some(folder) = &self.folder
            && process::id() == self.pid
        {
            os::unlock(folder);
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    os::open_dir(&os::native(path)?)
}
