//! Temporary data directories, which are created for brokers without a configured directory.
//!
//! Such a directory contains a file that its process keeps locked ([`LIVENESS_MARK`]). If a broker was killed, another
//! process may delete its directory: it checks that the process is dead, locks the directory, and checks that the file
//! still exists. Opening the directory by name removes the file, so that the data is kept.

use std::io;
use std::path::Path;

use headwater_env::{DirLock, Disk, LockError};

/// The file that every user of a data directory keeps locked, including Kafka.
pub const LOCK_FILE: &str = ".lock";
/// The file that marks a data directory as temporary: it may be deleted once its process is dead.
pub const LIVENESS_MARK: &str = ".headwater-temporary";

/// Locks a data directory and removes the mark of a temporary one, so that it is kept.
///
/// # Errors
/// [`LockError::Held`] names the process that holds the lock.
pub fn lock_to_keep(disk: &Disk, directory: &Path) -> Result<DirLock, LockError> {
    let lock = disk.lock(&directory.join(LOCK_FILE))?;
    let path = directory.join(LIVENESS_MARK);
    match disk.remove_file(&path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => Err(LockError::Io { path, source }),
        _ => Ok(lock),
    }
}
