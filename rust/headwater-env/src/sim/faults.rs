//! Faults that tests can inject into a simulated disk, and counters of its operations.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::current::is_async_task;
use crate::os;

/// A kind of call to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Operation {
    /// Opening a file that exists.
    Open,
    /// Creating a file, by opening or locking it.
    Create,
    /// Reading or mapping.
    Read,
    /// Writing.
    Write,
    /// Setting the length of a file, also by opening it with `Truncate`.
    SetLength,
    /// Syncing a file.
    Sync,
    /// Creating one directory.
    CreateDir,
    /// Renaming.
    Rename,
    /// Removing one file, also within `remove_dir_all`.
    RemoveFile,
    /// Removing one directory.
    RemoveDir,
    /// Listing a directory.
    ReadDir,
    /// Opening a directory to sync it.
    OpenDir,
    /// Syncing a directory.
    SyncDir,
}

impl Operation {
    pub(super) const COUNT: usize = 13;

    /// Returns whether the operation changes the disk, or which part of it is durable.
    pub fn is_mutation(self) -> bool {
        !matches!(self, Self::Open | Self::Read | Self::ReadDir | Self::OpenDir)
    }
}

/// The operations of a disk since its creation, including failed ones. Crashes do not reset them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Counters {
    calls: [u64; Operation::COUNT],
    /// Bytes written to files.
    pub written_bytes: u64,
    /// Bytes passed to [`DiskFile::write_back`](crate::DiskFile::write_back).
    pub written_back_bytes: u64,
    /// The total time of [`Env::pause`](crate::Env::pause).
    pub paused: Duration,
    /// Bytes read from files.
    pub read_bytes: u64,
    /// The last file that was synced outside of blocking work. On a real disk, this stalls a worker thread.
    pub synced_by_task: Option<PathBuf>,
}

impl Counters {
    /// Returns the number of calls of this kind.
    pub fn calls(&self, operation: Operation) -> u64 {
        self.calls[operation as usize]
    }

    /// Returns the number of calls that change the disk, which [`SimDisk::crash_at_op`](super::SimDisk::crash_at_op)
    /// counts.
    pub fn mutations(&self) -> u64 {
        MUTATIONS.iter().map(|operation| self.calls(*operation)).sum()
    }

    pub(super) fn count(&mut self, operation: Operation, paths: &[&Path]) {
        self.calls[operation as usize] += 1;
        if operation == Operation::Sync && is_async_task() {
            self.synced_by_task = paths.first().map(|path| path.to_path_buf());
        }
    }
}

const MUTATIONS: [Operation; 9] = [
    Operation::Create,
    Operation::Write,
    Operation::SetLength,
    Operation::Sync,
    Operation::CreateDir,
    Operation::Rename,
    Operation::RemoveFile,
    Operation::RemoveDir,
    Operation::SyncDir,
];

/// A fault to inject. It can be limited to some paths, and affects one call unless it is [`lasting`](Fault::lasting).
///
/// A failing write may have written any prefix. A failing sync permanently loses unsynced data, although later reads
/// still return it and a later sync succeeds. Linux behaves like this.
#[derive(Debug, Clone)]
pub struct Fault {
    operation: Operation,
    kind: io::ErrorKind,
    /// The OS error code, for errors that have no `ErrorKind`.
    code: Option<i32>,
    path_part: Option<String>,
    /// Number of matching calls that still succeed.
    calls_before_failure: u64,
    lasting: bool,
}

impl Fault {
    /// Makes the next call of `operation` fail with an error of `kind` (`Other` stands for EIO).
    pub fn new(operation: Operation, kind: io::ErrorKind) -> Self {
        Self { operation, kind, code: None, path_part: None, calls_before_failure: 0, lasting: false }
    }

    /// Makes the next call of `operation` fail because there are too many open files.
    pub fn out_of_descriptors(operation: Operation) -> Self {
        Self { code: Some(os::OUT_OF_DESCRIPTORS[0]), ..Self::new(operation, io::ErrorKind::Other) }
    }

    /// Fails the `n`th matching call instead, counted from 1.
    #[must_use]
    pub fn nth(mut self, n: u64) -> Self {
        self.calls_before_failure = n.saturating_sub(1);
        self
    }

    /// Only affects calls whose path contains `part`. For a rename, either path counts.
    #[must_use]
    pub fn on(mut self, part: &str) -> Self {
        self.path_part = Some(part.to_owned());
        self
    }

    /// Affects all following matching calls, until [`SimDisk::clear_faults`](super::SimDisk::clear_faults).
    #[must_use]
    pub fn lasting(mut self) -> Self {
        self.lasting = true;
        self
    }

    /// Returns whether this call fails, and counts it if it matches.
    fn triggers(&mut self, operation: Operation, paths: &[&Path]) -> bool {
        let on_path = self
            .path_part
            .as_ref()
            .is_none_or(|part| paths.iter().any(|path| path.to_string_lossy().contains(part.as_str())));
        if operation != self.operation || !on_path {
            return false;
        }
        if self.calls_before_failure > 0 {
            self.calls_before_failure -= 1;
            return false;
        }
        true
    }
}

/// Returns the error of the first fault that applies to this call, and removes the fault unless it is lasting.
pub(super) fn injected_error(
    faults: &mut Vec<Fault>,
    operation: Operation,
    paths: &[&Path],
) -> Option<io::Error> {
    // Every fault must count the call, not only those up to the first that applies.
    let mut first = None;
    for (index, fault) in faults.iter_mut().enumerate() {
        if fault.triggers(operation, paths) {
            first.get_or_insert(index);
        }
    }
    let first = first?;
    let error = faults[first].code.map_or_else(|| error_of(faults[first].kind), io::Error::from_raw_os_error);
    if !faults[first].lasting {
        faults.remove(first);
    }
    Some(error)
}

/// Returns an error of this kind. `Other` stands for an error of the device.
pub(super) fn error_of(kind: io::ErrorKind) -> io::Error {
    match kind {
        io::ErrorKind::Other => io::Error::from_raw_os_error(os::DEVICE_ERRORS[0]),
        io::ErrorKind::StorageFull => io::Error::new(kind, "No space left on device"),
        kind => kind.into(),
    }
}
