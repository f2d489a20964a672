//! Files on Linux and macOS.

use std::borrow::Cow;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, FileExt, FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{Access, CWD, OFlags, RenameFlags, access, renameat_with};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::os::{DiskSpace, FileId, Volume, parent};

/// Whether files can be claimed, and keep their names while they are open. A file system with the rules of Windows can
/// also refuse a call here, but offers no claims; see [`mark_held`].
pub(crate) const HOLDS_FILES: bool = false;
/// The error codes for too many open files.
pub(crate) const OUT_OF_DESCRIPTORS: &[i32] = &[libc::EMFILE, libc::ENFILE];
/// The error codes of a device that cannot read or write.
pub(crate) const DEVICE_ERRORS: &[i32] = &[libc::EIO];
/// The error codes of a call that a file system does not have. The last two differ only on macOS.
pub(crate) const UNSUPPORTED: &[i32] = &[libc::ENOLCK, libc::ENOSYS, libc::EOPNOTSUPP, libc::ENOTSUP];

/// Returns the form of a path that the system's calls need.
pub(crate) fn native(path: &Path) -> io::Result<Cow<'_, Path>> {
    Ok(path.into())
}

/// Gives the error of a file that another handle holds the kind `ResourceBusy`. `error` comes from a writable handle.
///
/// File systems with the rules of Windows, such as `/mnt/c` in WSL or an SMB share, report a held file as a missing
/// permission. So that error counts as a held file if the permissions allow the call.
pub(crate) fn mark_held(error: io::Error) -> io::Error {
    mark_held_if(error, &|| true)
}

/// Like [`mark_held`], for the error of opening or creating `path`.
pub(crate) fn mark_held_file(error: io::Error, path: &Path) -> io::Error {
    mark_held_if(error, &|| match access(path, Access::READ_OK | Access::WRITE_OK) {
        Err(Errno::NOENT) => may_change_name(path),
        outcome => outcome.is_ok(),
    })
}

/// Like [`mark_held`], for the error of renaming or deleting `paths`.
pub(crate) fn mark_held_name(error: io::Error, paths: &[&Path]) -> io::Error {
    mark_held_if(error, &|| paths.iter().all(|path| may_change_name(path)))
}

fn mark_held_if(error: io::Error, is_permitted: &dyn Fn() -> bool) -> io::Error {
    match error.raw_os_error() {
        Some(code @ (libc::EACCES | libc::EPERM | libc::ETXTBSY)) if is_permitted() => {
            let text = format!("another program has a file open, or access is denied (os error {code})");
            io::Error::new(io::ErrorKind::ResourceBusy, text)
        }
        _ => error,
    }
}

fn may_change_name(path: &Path) -> bool {
    matches!(access(path, Access::READ_OK), Ok(()) | Err(Errno::NOENT))
        && access(parent(path), Access::WRITE_OK | Access::EXEC_OK).is_ok()
}

/// Returns whether `path` leads to a named pipe. Opening one waits for another program to open it, too.
pub(crate) fn is_pipe(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.file_type().is_fifo())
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

/// Opens a directory for [`try_lock_for_handle`].
pub(crate) fn open_dir_to_lock(path: &Path) -> io::Result<File> {
    File::open(path)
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

#[cfg(target_os = "linux")]
pub(crate) fn volume(path: &Path) -> io::Result<Volume> {
    const SHARED: [&str; 7] = ["nfs", "cifs", "smb", "ceph", "lustre", "gpfs", "fuse"];
    // A device, or what container engines use for the disk of this machine.
    const NOT_SHARED: [&str; 4] = ["fuseblk", "fuse.fuse-overlayfs", "fuse.grpcfuse", "fuse.osxfs"];
    let device = fs::metadata(path)?.dev();
    let major = rustix::fs::major(device);
    let number = format!("{major}:{}", rustix::fs::minor(device));
    let mounts = fs::read("/proc/self/mountinfo").unwrap_or_default();
    let mounts = String::from_utf8_lossy(&mounts);
    let mount = mounts.lines().find(|line| line.split(' ').nth(2) == Some(number.as_str()));
    let kind = mount.and_then(|line| line.split_once(" - ")).unwrap_or_default().1;
    let is_in = |kinds: &[&str]| kinds.iter().any(|prefix| kind.starts_with(prefix));
    Ok(match major {
        _ if is_in(&SHARED) && !is_in(&NOT_SHARED) => Volume::Shared,
        0 => Volume::Unknown,
        _ => Volume::Local,
    })
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn volume(path: &Path) -> io::Result<Volume> {
    let is_local = rustix::fs::statfs(path)?.f_flags & libc::MNT_LOCAL.cast_unsigned() != 0;
    // A mounted bucket can claim to be local.
    Ok(if is_local { Volume::Unknown } else { Volume::Shared })
}

/// Returns the number of a file's descriptor, where that shows how many are in use.
pub(crate) fn file_number(file: &File) -> u64 {
    file.as_raw_fd().unsigned_abs().into()
}

impl FileId {
    /// Identifies a file without following a link.
    pub fn of(path: &Path) -> io::Result<FileId> {
        match stat_without_times(CWD, path) {
            Some((id, _)) => Ok(id),
            None => fs::symlink_metadata(path).map(Self::from_metadata),
        }
    }

    pub(crate) fn of_open(file: &File) -> io::Result<FileId> {
        match stat_without_times(file.as_fd(), Path::new("")) {
            Some((id, _)) => Ok(id),
            None => file.metadata().map(Self::from_metadata),
        }
    }

    fn from_metadata(metadata: Metadata) -> FileId {
        FileId { device: metadata.dev(), number: metadata.ino() }
    }
}

pub(crate) fn file_length(file: &File) -> io::Result<u64> {
    match stat_without_times(file.as_fd(), Path::new("")) {
        Some((_, length)) => Ok(length),
        None => file.metadata().map(|metadata| metadata.len()),
    }
}

/// Returns the id and the length of `path` in `base`, or of `base` itself for an empty path. Follows no link.
///
/// Once a program has asked for the times of a file, Linux gives its next write a more exact time, and advances the
/// clock for all other files. Each write to the journal then changes its inode, which costs some file systems another
/// write to the disk in each sync. `None` leaves errors, and systems without `statx`, to the standard library.
#[cfg(target_os = "linux")]
fn stat_without_times(base: BorrowedFd<'_>, path: &Path) -> Option<(FileId, u64)> {
    use rustix::fs::{AtFlags, StatxFlags, makedev, statx};

    let mut flags = AtFlags::SYMLINK_NOFOLLOW;
    flags.set(AtFlags::EMPTY_PATH, base.as_raw_fd() != CWD.as_raw_fd());
    let wanted = StatxFlags::INO | StatxFlags::SIZE;
    let found = statx(base, path, flags, wanted).ok()?;
    let id = FileId { device: makedev(found.stx_dev_major, found.stx_dev_minor), number: found.stx_ino };
    StatxFlags::from_bits_retain(found.stx_mask).contains(wanted).then_some((id, found.stx_size))
}

#[cfg(not(target_os = "linux"))]
fn stat_without_times(_base: BorrowedFd<'_>, _path: &Path) -> Option<(FileId, u64)> {
    None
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

/// Like [`try_lock_for_handle`], but also excludes the POSIX lock that Apache Kafka takes. On Linux, `flock` does not.
pub(crate) fn try_lock_exclusively(file: &File) -> io::Result<bool> {
    match set_open_file_lock(file, true) {
        Ok(()) => Ok(true),
        Err(Errno::AGAIN | Errno::ACCESS) => Ok(false),
        Err(Errno::INVAL | Errno::NOSYS) => try_lock_for_handle(file),
        Err(error) => Err(error.into()),
    }
}

/// What keeps a folder locked besides its open handle. Only Windows needs something.
#[derive(Debug)]
pub(crate) struct FolderGuard;

/// Locks an open folder. Returns `None` if another handle has the lock.
pub(crate) fn try_lock_folder(folder: &File) -> io::Result<Option<FolderGuard>> {
    Ok(try_lock_for_handle(folder)?.then_some(FolderGuard))
}

/// Releases the lock of a handle and of its copies in other processes.
pub(crate) fn unlock(file: &File) {
    // The handle has only one of the two kinds of lock.
    set_open_file_lock(file, false).ok();
    file.unlock().ok();
}

/// Sets or releases an open file description lock. It covers one byte far behind the end, because a lock on an SMB share
/// keeps others from reading its range.
#[cfg(target_os = "linux")]
fn set_open_file_lock(file: &File, is_locked: bool) -> Result<(), Errno> {
    if !crate::os::is_linux() {
        return Err(Errno::NOSYS);
    }
    let kind = if is_locked { libc::F_WRLCK } else { libc::F_UNLCK };
    let range = libc::flock {
        l_type: kind as _,
        l_whence: libc::SEEK_SET as _,
        l_start: 1 << 30,
        l_len: 1,
        l_pid: 0,
    };
    // SAFETY: the descriptor is open, and the call only reads `range`.
    match unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &raw const range) } {
        0 => Ok(()),
        _ => Err(Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO)),
    }
}

#[cfg(not(target_os = "linux"))]
fn set_open_file_lock(_file: &File, _is_locked: bool) -> Result<(), Errno> {
    Err(Errno::NOSYS)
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
