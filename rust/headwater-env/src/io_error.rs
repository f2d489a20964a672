//! Recognizes the I/O errors that a lack of space or of file descriptors causes.

use std::io;

/// Returns whether a write failed because of a limit that may be lifted later: a full disk, a quota, the file size
/// limit of the process (`ulimit -f`), or its number of open files.
pub fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge) || is_out_of_descriptors(error)
}

/// Returns whether a file could not be opened because the process (`ulimit -n`) or the machine has too many open files.
/// A sync that fails with this error has not lost data.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}
