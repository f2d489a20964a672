//! Files on Windows.
//!
//! The standard library opens files so that other handles may write, rename and delete them. Most other programs do
//! not allow the last two; `disk/held.rs` deals with that.

use std::borrow::Cow;
use std::ffi::OsString;
use std::fs::{File, Metadata, OpenOptions};
use std::os::windows::fs::{FileExt, OpenOptionsExt};
use std::os::windows::io::{AsRawHandle, FromRawHandle, OwnedHandle};
use std::path::{Component, Path, PathBuf, Prefix};
use std::{env, io, ptr};

use windows_sys::Win32::Foundation::{
    ERROR_ACCESS_DENIED, ERROR_ALREADY_EXISTS, ERROR_CRC, ERROR_DELETE_PENDING, ERROR_DEVICE_HARDWARE_ERROR,
    ERROR_FILE_CORRUPT, ERROR_INVALID_FUNCTION, ERROR_IO_DEVICE, ERROR_LOCK_VIOLATION, ERROR_NOT_SUPPORTED,
    ERROR_SHARING_VIOLATION, ERROR_TOO_MANY_OPEN_FILES, ERROR_USER_MAPPED_FILE,
};
use windows_sys::Win32::Storage::FileSystem::{
    BY_HANDLE_FILE_INFORMATION, DELETE, FILE_ADD_FILE, FILE_ADD_SUBDIRECTORY, FILE_FLAG_BACKUP_SEMANTICS,
    FILE_FLAG_OPEN_REPARSE_POINT, GetDiskFreeSpaceExW, GetFileInformationByHandle, LockFile,
};
use windows_sys::Win32::System::Threading::CreateEventW;

use super::{check, is_one_of, wide};
use crate::os::{DiskSpace, FileId, Volume};

pub(crate) const HOLDS_FILES: bool = true;
pub(crate) const OUT_OF_DESCRIPTORS: &[i32] = &[ERROR_TOO_MANY_OPEN_FILES.cast_signed()];
pub(crate) const UNSUPPORTED: &[i32] =
    &[ERROR_INVALID_FUNCTION.cast_signed(), ERROR_NOT_SUPPORTED.cast_signed()];
pub(crate) const DEVICE_ERRORS: &[i32] = &[
    ERROR_IO_DEVICE.cast_signed(),
    ERROR_CRC.cast_signed(),
    ERROR_FILE_CORRUPT.cast_signed(),
    ERROR_DEVICE_HARDWARE_ERROR.cast_signed(),
];

/// Returns the path in the form `\\?\C:\…`. It may be longer than 260 characters, and a name such as `con.x-0` does not
/// refer to a device. [`std::path::absolute`] would replace such a name with the device.
pub(crate) fn native(path: &Path) -> io::Result<Cow<'_, Path>> {
    let absolute = if path.is_absolute() { path.to_owned() } else { env::current_dir()?.join(path) };
    let mut components = absolute.components();
    let (Some(Component::Prefix(prefix)), Some(Component::RootDir)) = (components.next(), components.next())
    else {
        return Ok(absolute.into());
    };
    let mut native: PathBuf = match prefix.kind() {
        Prefix::Disk(letter) => format!(r"\\?\{}:\", char::from(letter)).into(),
        Prefix::UNC(server, share) => {
            OsString::from_iter([r"\\?\UNC\".as_ref(), server, r"\".as_ref(), share, r"\".as_ref()]).into()
        }
        _ => return Ok(absolute.into()),
    };
    // This resolves `..`, which the system does not do in such a path.
    native.extend(components);
    Ok(native.into())
}

pub(crate) fn mark_held(error: io::Error) -> io::Error {
    let codes = [ERROR_SHARING_VIOLATION, ERROR_LOCK_VIOLATION, ERROR_USER_MAPPED_FILE, ERROR_DELETE_PENDING];
    if is_one_of(&error, &codes) { io::Error::new(io::ErrorKind::ResourceBusy, error) } else { error }
}

pub(crate) fn mark_held_file(error: io::Error, _path: &Path) -> io::Error {
    mark_held(error)
}

pub(crate) fn mark_held_name(error: io::Error, _paths: &[&Path]) -> io::Error {
    // An open target, or an open file in a folder, gives the same code as a missing permission.
    if is_one_of(&error, &[ERROR_ACCESS_DENIED]) {
        let text = "another program has a file open, or access is denied (os error 5)";
        return io::Error::new(io::ErrorKind::ResourceBusy, text);
    }
    mark_held(error)
}

/// Directories have no named pipes.
pub(crate) fn is_pipe(_path: &Path) -> bool {
    false
}

/// While a handle has the right to delete a file, no program can open the file without allowing that.
pub(crate) fn claim(path: &Path) -> io::Result<File> {
    OpenOptions::new().access_mode(DELETE).open(path)
}

pub(crate) fn read_at(file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    file.seek_read(buffer, position)
}

pub(crate) fn write_all_at(file: &File, buffer: &[u8], position: u64) -> io::Result<()> {
    let mut done = 0;
    while done < buffer.len() {
        match file.seek_write(&buffer[done..], position + done as u64)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => done += count,
        }
    }
    Ok(())
}

pub(crate) fn open_dir(path: &Path) -> io::Result<File> {
    let open =
        |right| OpenOptions::new().access_mode(right).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path);
    // A flush needs one of these rights. In `C:\`, users only have the second.
    open(FILE_ADD_FILE).or_else(|_| open(FILE_ADD_SUBDIRECTORY))
}

pub(crate) fn sync_dir(directory: &File) -> io::Result<()> {
    match directory.sync_all() {
        // Some network drives cannot flush a directory.
        Err(error) if is_one_of(&error, &[ERROR_INVALID_FUNCTION, ERROR_NOT_SUPPORTED]) => Ok(()),
        outcome => outcome,
    }
}

pub(crate) fn open_dir_to_lock(_path: &Path) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn open_to_sync(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).open(path)
}

pub(crate) fn exchange(_one: &Path, _other: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn space(path: &Path) -> io::Result<DiskSpace> {
    // The name of a network folder must end with a backslash.
    let folder = wide(path.join(""));
    let mut space = DiskSpace { total: 0, usable: 0 };
    // SAFETY: the name ends with a zero, and the last result is optional.
    check(unsafe {
        GetDiskFreeSpaceExW(folder.as_ptr(), &raw mut space.usable, &raw mut space.total, ptr::null_mut())
    })?;
    Ok(space)
}

pub(crate) fn volume(path: &Path) -> io::Result<Volume> {
    // This replaces the letter of a network drive with its share.
    let resolved = path.canonicalize()?;
    Ok(match resolved.components().next() {
        Some(Component::Prefix(prefix)) if matches!(prefix.kind(), Prefix::VerbatimUNC(..)) => Volume::Shared,
        _ => Volume::Unknown,
    })
}

pub(crate) fn file_number(_file: &File) -> u64 {
    0
}

pub(crate) fn file_length(file: &File) -> io::Result<u64> {
    file.metadata().map(|metadata| metadata.len())
}

impl FileId {
    /// Identifies a file without following a link.
    pub fn of(path: &Path) -> io::Result<FileId> {
        let flags = FILE_FLAG_BACKUP_SEMANTICS | FILE_FLAG_OPEN_REPARSE_POINT;
        Self::of_open(&OpenOptions::new().access_mode(0).custom_flags(flags).open(path)?)
    }

    pub(crate) fn of_open(file: &File) -> io::Result<FileId> {
        let mut found = BY_HANDLE_FILE_INFORMATION::default();
        // SAFETY: the handle is open, and the call only writes to `found`.
        check(unsafe { GetFileInformationByHandle(file.as_raw_handle(), &raw mut found) })?;
        let number = u64::from(found.nFileIndexHigh) << 32 | u64::from(found.nFileIndexLow);
        Ok(FileId { device: found.dwVolumeSerialNumber.into(), number })
    }
}

pub(crate) fn open_plain(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).custom_flags(FILE_FLAG_OPEN_REPARSE_POINT).open(path)
}

/// Locks one byte far behind the end. [`File::try_lock`] would keep others from reading and copying the file.
pub(crate) fn try_lock_for_handle(file: &File) -> io::Result<bool> {
    // SAFETY: the handle is open, and the call takes no pointers.
    match check(unsafe { LockFile(file.as_raw_handle(), 0, 1, 1, 0) }) {
        Err(error) if is_one_of(&error, &[ERROR_LOCK_VIOLATION]) => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

pub(crate) fn try_lock_exclusively(file: &File) -> io::Result<bool> {
    try_lock_for_handle(file)
}

pub(crate) type FolderGuard = OwnedHandle;

/// Windows cannot lock a folder. So the lock is an event that is named after the id of the folder, and that exists as
/// long as a process has a handle of it.
pub(crate) fn try_lock_folder(folder: &File) -> io::Result<Option<FolderGuard>> {
    let id = FileId::of_open(folder)?;
    let name = wide(format!(r"Global\headwater-{}-{}", id.device, id.number));
    // SAFETY: the name ends with a zero, and the attributes are optional.
    let handle = unsafe { CreateEventW(ptr::null(), 0, 0, name.as_ptr()) };
    let status = io::Error::last_os_error();
    // SAFETY: the handle is new, so nothing else owns it.
    let event = (!handle.is_null()).then(|| unsafe { OwnedHandle::from_raw_handle(handle) });
    // Access is denied if the event belongs to another user.
    if is_one_of(&status, &[ERROR_ALREADY_EXISTS, ERROR_ACCESS_DENIED]) {
        return Ok(None);
    }
    event.map(Some).ok_or(status)
}

/// Does nothing: no other process has a copy of the handle, so closing it releases the lock.
pub(crate) fn unlock(_file: &File) {}

/// This is only asked about temporary directories, and each user has a separate folder for those.
pub(crate) fn is_own(_metadata: &Metadata) -> bool {
    true
}
