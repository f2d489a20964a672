//! Files on Linux and macOS.

use std::borrow::Cow;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{CWD, FlockOperation, OFlags, RenameFlags, fcntl_lock, renameat_with};
use rustix::io::Errno;
use rustix::process::{Flock, FlockType, Pid, fcntl_getlk, geteuid};

use crate::os::{DiskSpace, FileId};

/// Whether an open file can prevent its deletion or a rename.
pub(crate) const HOLDS_FILES: bool = false;
/// The error codes for too many open files.
pub(crate) const OUT_OF_DESCRIPTORS: &[i32] = &[libc::EMFILE, libc::ENFILE];
/// The error codes of a device that cannot read or write.
pub(crate) const DEVICE_ERRORS: &[i32] = &[libc::EIO];

/// How often to retry if the lock is held, but the holder has released it before it could be identified.
const ATTEMPTS_MAX: usize = 16;

/// Returns the form of a path that the system's calls need.
pub(crate) fn native(path: &Path) -> io::Result<Cow<'_, Path>> {
    Ok(path.into())
}

/// Gives the error of a file that another handle holds the kind `ResourceBusy`.
pub(crate) fn mark_held(error: io::Error) -> io::Error {
    error
}

/// Like [`mark_held`], for the error of a rename or a deletion.
pub(crate) fn mark_held_name(error: io::Error) -> io::Error {
    error
}

/// Opens a handle that keeps other programs from holding the file.
pub(crate) fn claim(_path: &Path) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn read_at(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    file.read_at(buffer, position)
}

pub(crate) fn write_all_at(file: &File, buffer: &[u8], position: u64) -> io::Result<()> {
    file.write_all_at(buffer, position)
}

pub(crate) fn open_dir(path: &Path) -> io::Result<File> {
    File::open(path)
}

pub(crate) fn sync_dir(directory: &File) -> io::Result<()> {
    directory.sync_all()
}

/// Opens a file only to sync it.
pub(crate) fn open_to_sync(path: &Path) -> io::Result<File> {
    File::open(path)
}

pub(crate) fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    // Old kernels and some file systems do not support this. The last two codes differ only on macOS.
    let unsupported = [Errno::NOSYS, Errno::INVAL, Errno::OPNOTSUPP, Errno::NOTSUP];
    renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE).map_err(|error| {
        if unsupported.contains(&error) { io::ErrorKind::Unsupported.into() } else { error.into() }
    })
}

pub(crate) fn space(path: &Path) -> io::Result<DiskSpace> {
    let status = rustix::fs::statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(status.f_frsize);
    Ok(DiskSpace { total: bytes(status.f_blocks), usable: bytes(status.f_bavail) })
}

/// Returns the number of a file's descriptor, where that shows how many are in use.
pub(crate) fn file_number(file: &File) -> u64 {
    file.as_raw_fd().unsigned_abs().into()
}

impl FileId {
    /// Identifies a file without following a link, and without releasing a lock that this process has on it.
    pub fn of(path: &Path) -> io::Result<FileId> {
        fs::symlink_metadata(path).map(Self::from_metadata)
    }

    pub(crate) fn of_open(file: &File) -> io::Result<FileId> {
        file.metadata().map(Self::from_metadata)
    }

    fn from_metadata(metadata: Metadata) -> FileId {
        FileId { device: metadata.dev(), number: metadata.ino() }
    }
}

/// Opens a file for reading, but neither follows a link nor waits for the writer of a pipe.
pub(crate) fn open_plain(path: &Path) -> io::Result<File> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits();
    OpenOptions::new().read(true).custom_flags(flags.cast_signed()).open(path)
}

/// Locks a file for as long as this handle or a copy of it is open. Returns `false` if another handle has the lock.
pub(crate) fn try_lock_for_handle(file: &File) -> io::Result<bool> {
    match file.try_lock() {
        Ok(()) => Ok(true),
        Err(fs::TryLockError::WouldBlock) => Ok(false),
        Err(fs::TryLockError::Error(error)) => Err(error),
    }
}

/// Locks a file for this process, or returns the id of the process that holds it (0 if it is not visible from here).
pub(crate) fn try_lock_for_process(file: &File) -> io::Result<Option<u32>> {
    for _ in 0..ATTEMPTS_MAX {
        match fcntl_lock(file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(None),
            Err(Errno::AGAIN | Errno::ACCESS) => {}
            Err(error) => return Err(error.into()),
        }
        // `None` means that the holder has released the lock between the two calls.
        if let Some(holder) = fcntl_getlk(file, &Flock::from(FlockType::WriteLock))? {
            return Ok(Some(holder.pid.map_or(0, pid_number)));
        }
    }
    Ok(Some(0))
}

fn pid_number(pid: Pid) -> u32 {
    pid.as_raw_nonzero().get().unsigned_abs()
}

/// Returns whether a file belongs to the user of this process.
pub(crate) fn is_own(metadata: &Metadata) -> bool {
    metadata.uid() == geteuid().as_raw()
}

pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

pub(crate) fn create_private_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

pub(crate) fn is_private(path: &Path) -> io::Result<bool> {
    fs::symlink_metadata(path).map(|metadata| is_own(&metadata) && metadata.mode() & 0o777 == 0o600)
}
