//! Recognizes the I/O errors that callers can react to.

use std::io;

use crate::os;

/// Returns whether a change failed for a reason that may end: see [`is_full`] and [`is_held`].
pub fn is_temporary(error: &io::Error) -> bool {
    is_full(error) || is_held(error)
}

/// Returns whether a write failed because of a limit that may be lifted later: a full disk, a quota, the file size
/// limit of the process (`ulimit -f`), or its number of open files.
pub fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge) || is_out_of_descriptors(error)
}

/// Returns whether a call failed because another handle keeps a file open, which Windows does not always allow. Nothing
/// has changed, and the call can succeed later.
pub fn is_held(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ResourceBusy
}

/// Returns whether a file could not be opened because the process (`ulimit -n`) or the machine has too many open files.
/// A sync that fails with this error has not lost data.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| os::OUT_OF_DESCRIPTORS.contains(&code))
}

/// Returns whether the device could not read or write, for example because of a bad sector.
pub fn is_device_error(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| os::DEVICE_ERRORS.contains(&code))
}

/// Returns whether the file system does not have a call, as some have no locks or no renames.
pub fn is_unsupported(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::Unsupported
        || error.raw_os_error().is_some_and(|code| os::UNSUPPORTED.contains(&code))
}
