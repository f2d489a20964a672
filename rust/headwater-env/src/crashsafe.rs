//! File operations that survive a power failure.
//!
//! The content of a file is durable after `sync`, but its name only after `sync_dir` of its directory. Without the
//! second, a synced file can disappear. All functions wait for the device, so call them on the blocking pool.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use crate::disk::{Disk, OpenMode};
pub use crate::os::parent;

/// Suffix of the temporary file that receives the new content.
pub const TEMPORARY_SUFFIX: &str = ".tmp";

/// Atomically and durably replaces the content of `path`. After a crash, the file has either the old or the new
/// content.
///
/// Writes a temporary file (`path` + [`TEMPORARY_SUFFIX`]), syncs and renames it, and syncs the directory. A left-over
/// temporary file is overwritten.
pub fn write_file(disk: &Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_file(disk, path, bytes)?;
    disk.sync_dir(parent(path))
}

/// Like [`write_file`], but the new content is only durable after the caller has synced the directory.
pub fn replace_file(disk: &Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = temporary_path(path);
    let written = disk.open(&temporary, OpenMode::Truncate).and_then(|file| {
        file.write_all_at(bytes, 0)?;
        file.sync()
    });
    if let Err(error) = written {
        // Best effort, to free the space on a full disk. The first error is the one to report.
        disk.remove_file(&temporary).ok();
        return Err(error);
    }
    disk.rename(&temporary, path)
}

/// Reads the whole content of `path`. Fails with `FileTooLarge` above `size_max` bytes, before allocating.
pub fn read_file(disk: &Disk, path: &Path, size_max: usize) -> io::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read)?;
    let length = file.len()?;
    if length > size_max as u64 {
        let message = format!("{} has {length} bytes, expected at most {size_max}", path.display());
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    let mut bytes = vec![0; length as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

/// Durably creates `path` and its missing parents. Does nothing if it exists.
pub fn create_dir_all(disk: &Disk, path: &Path) -> io::Result<()> {
    let mut missing = Vec::new();
    let mut current = path;
    // A missing drive is its own parent.
    while !disk.exists(current)? && parent(current) != current {
        missing.push(current);
        current = parent(current);
    }
    disk.create_dir_all(path)?;
    // From the top down, so that durable directories are always reachable.
    for created in missing.iter().rev() {
        disk.sync_dir(parent(created))?;
    }
    Ok(())
}

/// Durably creates a directory that only its owner can enter. Its missing parents get the usual permissions, and a
/// directory that exists keeps its own.
pub fn create_private_dir(disk: &Disk, path: &Path) -> io::Result<()> {
    // The system cannot create `data/.`.
    let path = &PathBuf::from_iter(path.components());
    if !disk.exists(path)? {
        create_dir_all(disk, parent(path))?;
        match disk.create_private_dir(path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => disk.sync_dir(parent(path))?,
        }
    }
    // Fails if a file has the name.
    disk.create_dir_all(path)
}

/// Durably renames a file or directory, within one directory or across two.
pub fn rename(disk: &Disk, from: &Path, to: &Path) -> io::Result<()> {
    disk.rename(from, to)?;
    disk.sync_dir(parent(to))?;
    if parent(from) == parent(to) { Ok(()) } else { disk.sync_dir(parent(from)) }
}

/// Durably removes a file. A missing file is not an error, because an earlier attempt may have removed it.
pub fn remove_file_durably(disk: &Disk, path: &Path) -> io::Result<()> {
    ignore_missing(disk.remove_file(path))?;
    disk.sync_dir(parent(path))
}

/// Durably removes a directory with its content. A missing directory is not an error.
pub fn remove_dir_durably(disk: &Disk, path: &Path) -> io::Result<()> {
    ignore_missing(disk.remove_dir_all(path))?;
    disk.sync_dir(parent(path))
}

pub(crate) fn temporary_path(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(TEMPORARY_SUFFIX);
    name.into()
}

fn ignore_missing(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
