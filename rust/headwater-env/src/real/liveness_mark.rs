//! [`LivenessMark`]: a locked file that shows whether the process that owns a directory is still alive.
//!
//! A forked child that inherits the lock only makes a dead process look alive for longer. The file is locked before it
//! gets its final name, so it is never visible without its lock. It contains the path of its directory, because the
//! file may be copied, and the boot id, because locks are not visible across machines that share a directory.

#![expect(clippy::disallowed_methods, reason = "this module implements file access")]

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::disk::Disk;
use crate::os::{self, FileId};

/// A locked mark. The lock ends when this is dropped or the process ends, even if it is killed.
#[derive(Debug)]
pub struct LivenessMark {
    path: PathBuf,
    file: File,
}

impl LivenessMark {
    /// Marks a directory of the current user as used by this process.
    pub fn make(directory: &Path, name: &str) -> io::Result<LivenessMark> {
        let path = directory.join(name);
        let unnamed = directory.join(format!("{name}.new"));
        let file = OpenOptions::new().write(true).create_new(true).open(&unnamed)?;
        if !os::try_lock_for_handle(&file)? {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        os::write_all_at(&file, &identity(directory)?, 0)?;
        Disk::REAL.rename(&unnamed, &path)?;
        Ok(LivenessMark { path, file })
    }

    /// Takes over the mark of a directory whose process has died. Returns `None` if the process is alive, or if the
    /// mark was created for another directory.
    pub fn of_dead(directory: &Path, name: &str) -> io::Result<Option<LivenessMark>> {
        let identity = identity(directory)?;
        let path = directory.join(name);
        let file = os::open_plain(&path)?;
        if !os::try_lock_for_handle(&file)? {
            return Ok(None);
        }
        let mut stored = vec![0; identity.len()];
        let is_whole = file.metadata()?.len() == identity.len() as u64;
        if !is_whole || (&file).read_exact(&mut stored).is_err() || stored != identity {
            return Ok(None);
        }
        Ok(Some(LivenessMark { path, file }))
    }

    /// Returns whether the mark still exists under its name. Removing the file invalidates it.
    pub fn is_in_place(&self) -> io::Result<bool> {
        match FileId::of(&self.path) {
            Ok(there) => Ok(there == FileId::of_open(&self.file)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Returns bytes that identify a directory of the current user on this machine and boot.
fn identity(directory: &Path) -> io::Result<Vec<u8>> {
    let metadata = fs::symlink_metadata(directory)?;
    if !metadata.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    if !os::is_own(&metadata) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let boot_id = os::boot_id()?;
    let FileId { device, number } = FileId::of(directory)?;
    let numbers = format!("{device} {number}\n");
    Ok([&boot_id, numbers.as_bytes(), fs::canonicalize(directory)?.as_os_str().as_encoded_bytes()].concat())
}
