//! The calls that differ between operating systems. `unix` and `windows` have the same items.
//!
//! The rest of this crate is the same on all systems, except for the faster paths that only Linux has; see
//! [`is_linux`].

#![expect(clippy::disallowed_methods, reason = "this module implements access to the system")]

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::path::Path;

#[cfg(unix)]
pub(crate) use unix::{files::*, sockets::*};
#[cfg(unix)]
pub use unix::{process::*, system::*};
#[cfg(windows)]
pub(crate) use windows::{files::*, private::*, sockets::*};
#[cfg(windows)]
pub use windows::{process::*, system::*};

/// Returns whether the features that only Linux has are used.
///
/// In development builds, the environment variable `HEADWATER_WITHOUT_LINUX` turns them off, so that Linux can test
/// what other systems do instead.
pub fn is_linux() -> bool {
    #[cfg(feature = "sim")]
    {
        use std::sync::LazyLock;
        static IS_OFF: LazyLock<bool> =
            LazyLock::new(|| std::env::var_os("HEADWATER_WITHOUT_LINUX").is_some());
        if *IS_OFF {
            return false;
        }
    }
    cfg!(target_os = "linux")
}

/// Returns the directory that contains `path`: `.` for a bare file name, and `/` for the root.
pub fn parent(path: &Path) -> &Path {
    match path.parent() {
        None => path,
        Some(directory) if directory.as_os_str().is_empty() => Path::new("."),
        Some(directory) => directory,
    }
}

/// Identifies a file or directory, whatever path leads to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileId {
    pub(crate) device: u64,
    pub(crate) number: u64,
}

/// The resources that this process uses.
#[derive(Debug, Clone, Copy)]
pub struct ProcessUsage {
    /// Processor time since the start, in user and kernel mode.
    pub cpu_seconds: f64,
    /// Resident memory.
    pub resident_bytes: u64,
    /// The number of open file descriptors, or handles on Windows.
    pub descriptors: usize,
}

/// Who can reach a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Volume {
    /// It is on a device of this machine.
    Local,
    /// It is a network drive or a mounted bucket, so its locks may only apply to this mount.
    Shared,
    /// The system does not tell.
    Unknown,
}

/// The size of a file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// The size of the whole file system.
    pub total: u64,
    /// What this process can still write.
    pub usable: u64,
}
