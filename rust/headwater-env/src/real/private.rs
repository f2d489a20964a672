//! Files that only their owner can read, for keys and passwords.

#![expect(clippy::disallowed_methods, reason = "this module implements file access")]

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use crate::{Disk, crashsafe, os};

/// Durably creates a file. Fails with `AlreadyExists` if the name exists, also as a link.
pub fn create_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = os::create_private_file(path)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    if let Err(error) = written {
        // Try to remove the incomplete file. The first error is the one to report.
        fs::remove_file(path).ok();
        return Err(error);
    }
    Disk::REAL.sync_dir(crashsafe::parent(path))
}

/// Returns whether `path` is a file as [`create_file`] makes it: not a link, and only for the user of this process.
pub fn is_private_file(path: &Path) -> io::Result<bool> {
    Ok(fs::symlink_metadata(path)?.is_file() && os::is_private(path)?)
}

/// Atomically and durably creates or replaces a file.
pub fn write_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = crashsafe::temporary_path(path);
    crashsafe::remove_file_durably(&Disk::REAL, &temporary)?;
    create_file(&temporary, bytes)?;
    crashsafe::rename(&Disk::REAL, &temporary, path)
}
