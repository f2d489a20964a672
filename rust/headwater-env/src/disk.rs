//! [`Disk`] and [`DiskFile`]: the file operations that an event log needs.
//!
//! All calls are synchronous, because a write into the page cache is cheaper than passing it to another thread. Files
//! have no cursor, so several threads can use them concurrently. Content is durable after [`DiskFile::sync`]; a
//! created, renamed or removed name only after [`Disk::sync_dir`] of its directory. [`crate::crashsafe`] has the usual
//! combinations. On a file system with the rules of Windows, a call waits briefly for a file that another program holds,
//! and then fails with an error for which [`crate::is_held`] is true.

pub(crate) mod held;

use std::fmt;
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use self::held::PATIENCE;
use crate::dispatch;
use crate::net::Descriptor;
pub use crate::os::{DiskSpace, Volume};
use crate::real::{RealDisk, RealFile};
#[cfg(feature = "sim")]
use crate::sim;

/// The largest block size of [`DiskFile::enable_direct_io`], in bytes.
pub const DIRECT_BLOCK_BYTES: usize = 4096;

/// How [`Disk::open`] opens a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Read only; the file must exist.
    Read,
    /// Read and write; the file must exist.
    ReadWrite,
    /// Read and write; created if missing, otherwise unchanged.
    Create,
    /// Read and write; fails with `AlreadyExists` if the name exists.
    CreateNew,
    /// Read and write; created if missing, otherwise truncated to zero.
    Truncate,
}

impl OpenMode {
    /// Returns whether a file opened in this mode can be written.
    pub fn is_writable(self) -> bool {
        self != Self::Read
    }
}

/// One entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// The name inside its directory. Bytes that are not UTF-8 are replaced by U+FFFD.
    pub name: String,
    /// Whether it is a directory (or a link to one).
    pub is_dir: bool,
}

/// Syncs the directory that [`Disk::open_dir`] has opened.
pub(crate) type SyncDir<'a> = Box<dyn Fn() -> io::Result<()> + 'a>;

/// A file system. Cheap to clone; clones refer to the same disk.
#[derive(Debug, Clone)]
pub struct Disk {
    kind: DiskKind,
    /// How long a call waits for a file that another program holds.
    patience: Duration,
}

#[derive(Debug, Clone)]
pub(crate) enum DiskKind {
    Real(RealDisk),
    #[cfg(feature = "sim")]
    Simulated(sim::Mount),
}

impl Disk {
    /// The file system of this machine, for code that never runs in a simulation.
    pub const REAL: Self = Self::new(DiskKind::Real(RealDisk::PLAIN));

    pub(crate) const fn new(kind: DiskKind) -> Self {
        Self { kind, patience: PATIENCE }
    }

    fn kind(&self) -> &DiskKind {
        &self.kind
    }

    pub(crate) fn anchored() -> Self {
        Self::new(DiskKind::Real(RealDisk::anchored()))
    }

    /// Fails if this disk is [anchored](crate::Env::with_anchored_disk), and its directory is no longer at its path. Open
    /// files can then still be written, but the data is lost.
    pub fn check_anchor(&self) -> io::Result<()> {
        match &self.kind {
            DiskKind::Real(disk) => disk.check_anchor(),
            #[cfg(feature = "sim")]
            DiskKind::Simulated(_) => Ok(()),
        }
    }

    /// Opens a file. A created file's name is durable only after [`Disk::sync_dir`] of its directory.
    pub fn open(&self, path: &Path, mode: OpenMode) -> io::Result<DiskFile> {
        self.retry(&|| dispatch!(DiskKind, self.open(path, mode)))
    }

    /// Creates a directory and its missing parents. Does nothing if it exists. Not durable by itself, see
    /// [`crate::crashsafe::create_dir_all`].
    pub fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        dispatch!(DiskKind, self.create_dir_all(path))
    }

    /// Creates a directory that only its owner can enter. Its parent must exist. Not durable by itself, see
    /// [`crate::crashsafe::create_private_dir`].
    pub(crate) fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        dispatch!(DiskKind, self.create_private_dir(path))
    }

    /// Renames a file or directory. Atomically replaces an existing file with the new name.
    ///
    /// On Windows, that file, or any file in a renamed directory, is held even by the handles of this process. See
    /// [`Disk::displace`].
    pub fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.retry(&|| dispatch!(DiskKind, self.rename(from, to)))
    }

    /// Atomically exchanges the names of two files or directories.
    ///
    /// # Errors
    /// [`io::ErrorKind::Unsupported`] if the disk does not support this. After any error, nothing has changed.
    pub fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        dispatch!(DiskKind, self.exchange(one, other))
    }

    /// Removes a file. Open handles remain usable, and the name is free at once.
    pub fn remove_file(&self, path: &Path) -> io::Result<()> {
        if self.holds_files() {
            self.remove_open_file(path)
        } else {
            self.retry(&|| dispatch!(DiskKind, self.remove_file(path)))
        }
    }

    /// Removes a directory, or fails with `DirectoryNotEmpty`. On Windows, a removed file counts until it is closed.
    pub fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.retry(&|| dispatch!(DiskKind, self.remove_dir(path)))
    }

    /// Removes a directory with its content. Not atomic: after an error or a crash, any part may remain.
    pub fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.retry(&|| match dispatch!(DiskKind, self.remove_dir_all(path)) {
            // A removed file stays in its directory until it is closed.
            Err(error) if self.holds_files() && error.kind() == io::ErrorKind::DirectoryNotEmpty => {
                Err(io::Error::new(io::ErrorKind::ResourceBusy, error))
            }
            outcome => outcome,
        })
    }

    /// Returns the entries of a directory, sorted by name.
    pub fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = dispatch!(DiskKind, self.read_dir(path))?;
        entries.retain(|entry| !self.is_removed(path, &entry.name));
        Ok(entries)
    }

    /// Returns whether a file or directory exists.
    pub fn exists(&self, path: &Path) -> io::Result<bool> {
        dispatch!(DiskKind, self.exists(path))
    }

    /// Like [`Disk::exists`], but also true for a broken link.
    pub fn has_entry(&self, path: &Path) -> io::Result<bool> {
        dispatch!(DiskKind, self.has_entry(path))
    }

    /// Returns the size of the file system that contains `path`.
    pub fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        dispatch!(DiskKind, self.space(path))
    }

    /// Returns who can reach the file system that contains `path`.
    pub fn volume(&self, path: &Path) -> Volume {
        match &self.kind {
            DiskKind::Real(disk) => disk.volume(path).unwrap_or(Volume::Unknown),
            #[cfg(feature = "sim")]
            DiskKind::Simulated(_) => Volume::Local,
        }
    }

    /// Gives a file a second name. The simulated disk does not support this.
    pub fn hard_link(&self, file: &Path, name: &Path) -> io::Result<()> {
        match &self.kind {
            DiskKind::Real(disk) => disk.hard_link(file, name),
            #[cfg(feature = "sim")]
            DiskKind::Simulated(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Opens a directory. The returned function does the same as [`Disk::sync_dir`], but needs no new file descriptor.
    pub fn open_dir<'a>(&'a self, path: &'a Path) -> io::Result<SyncDir<'a>> {
        dispatch!(DiskKind, self.open_dir(path))
    }

    /// Makes all created, renamed and removed names of this directory durable.
    pub fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let sync = self.open_dir(path)?;
        sync()
    }

    /// Locks a directory through the lock file at `path`, which is created if necessary. Never waits. The lock ends
    /// only when the [`DirLock`] is dropped or the process ends, even if it is killed and a forked child lives on.
    pub fn lock(&self, path: &Path) -> Result<DirLock, LockError> {
        dispatch!(DiskKind, self.lock(path))
    }
}

/// An open file, usable from many threads at once. It is closed on drop and not inherited by child programs.
#[derive(Debug)]
pub struct DiskFile(pub(crate) FileKind);

#[derive(Debug)]
pub(crate) enum FileKind {
    Real(RealFile),
    #[cfg(feature = "sim")]
    Simulated(sim::SimFile),
}

impl DiskFile {
    fn kind(&self) -> &FileKind {
        &self.0
    }

    /// Returns the length in bytes.
    pub fn len(&self) -> io::Result<u64> {
        dispatch!(FileKind, self.len())
    }

    /// Returns whether the length is zero.
    pub fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Reads `buffer.len()` bytes, or fewer at the end of the file. Returns 0 at or beyond the end.
    pub fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        dispatch!(FileKind, self.read_at(buffer, position))
    }

    /// Reads exactly `buffer.len()` bytes, or fails with `UnexpectedEof`.
    pub fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        let mut done = 0;
        while done < buffer.len() {
            match self.read_at(&mut buffer[done..], position + done as u64)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => done += count,
            }
        }
        Ok(())
    }

    /// Writes all of `buffer`. A gap after the old end is filled with zeros. **Not atomic**: after an error, any
    /// prefix may have been written.
    pub fn write_all_at(&self, buffer: &[u8], position: u64) -> io::Result<()> {
        dispatch!(FileKind, self.write_all_at(buffer, position))
    }

    /// Truncates the file, or extends it with zeros. On Windows, a file that is mapped into memory is held.
    pub fn set_len(&self, length: u64) -> io::Result<()> {
        let pause = |duration| dispatch!(FileKind, self.pause(duration));
        held::retry(PATIENCE, &pause, &|| dispatch!(FileKind, self.set_len(length)))
    }

    /// Makes content and length durable. The file must be open for writing.
    ///
    /// After an error it is unknown what was written since the last successful sync, even if a second attempt succeeds.
    /// Stop using the file then.
    pub fn sync(&self) -> io::Result<()> {
        dispatch!(FileKind, self.sync())
    }

    /// Writes a range from the page cache to the disk and waits for it, or does nothing if the system cannot. This
    /// shortens the next [`DiskFile::sync`], but does not make the data durable. Treat an error like an error of
    /// `sync`.
    pub fn write_back(&self, position: u64, length: u64) -> io::Result<()> {
        dispatch!(FileKind, self.write_back(position, length))
    }

    /// Returns whether `path` leads to this file, which is no longer so once the file was removed, moved or replaced.
    /// Returns `true` if the system cannot tell.
    pub fn is_at(&self, path: &Path) -> bool {
        dispatch!(FileKind, self.is_at(path))
    }

    /// Returns whether only this writable handle keeps the file alive: it has no name, and no process has opened or
    /// mapped it separately. Returns `false` if the system cannot tell.
    pub fn is_last_reference(&self) -> bool {
        dispatch!(FileKind, self.is_last_reference())
    }

    /// Makes writes through this handle bypass the page cache, if the file system supports it. They then wait for the
    /// disk, and still need [`DiskFile::sync`]. Do not read through this handle afterwards.
    ///
    /// Returns a block size, or 1 without direct I/O. Address, length and position of each write should be multiples of
    /// it. Other writes succeed too, but may turn direct I/O off.
    pub fn enable_direct_io(&self) -> usize {
        dispatch!(FileKind, self.enable_direct_io())
    }

    /// Maps the whole file into memory for reading. Only use this for files that never change again: if a mapped file
    /// is truncated, reading the map raises a fatal signal.
    pub fn map(&self) -> io::Result<FileMap> {
        dispatch!(FileKind, self.map())
    }

    /// Returns the file descriptor, for [`crate::net::sendfile`]; `None` except on Linux.
    pub fn raw_fd(&self) -> Option<Descriptor<'_>> {
        dispatch!(FileKind, self.raw_fd())
    }

    /// Returns whether the process was short of descriptors when it opened this file, which should therefore be closed
    /// soon. See [`crate::descriptors`].
    pub fn is_scarce(&self) -> bool {
        dispatch!(FileKind, self.is_scarce())
    }
}

/// The content of a file in memory. Clones share it.
#[derive(Clone)]
pub struct FileMap(Arc<dyn AsRef<[u8]> + Send + Sync>);

impl FileMap {
    pub(crate) fn new(content: impl AsRef<[u8]> + Send + Sync + 'static) -> Self {
        Self(Arc::new(content))
    }
}

impl Deref for FileMap {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        (*self.0).as_ref()
    }
}

impl AsRef<[u8]> for FileMap {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for FileMap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("FileMap").field("length", &self.len()).finish()
    }
}

/// A locked lock file. Dropping it releases the lock, but has no effect in a forked child process.
pub struct DirLock {
    path: PathBuf,
    // Only held for its destructor, which differs between the real and the simulated disk.
    _guard: Box<dyn Send + Sync>,
}

impl DirLock {
    pub(crate) fn new(path: PathBuf, guard: Box<dyn Send + Sync>) -> Self {
        Self { path, _guard: guard }
    }

    /// The lock file.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl fmt::Debug for DirLock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("DirLock").field("path", &self.path).finish_non_exhaustive()
    }
}

/// The process that holds a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockHolder {
    /// Its process id; 0 if it is another program, or runs in another container or on another machine.
    pub pid: u32,
    /// Its command line, if it is another process and the system provides it.
    pub command: Option<String>,
}

impl fmt::Display for LockHolder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.pid, &self.command) {
            (0, _) => formatter
                .write_str("another program, or a process in another container or on another machine"),
            (pid, _) if pid == std::process::id() => write!(formatter, "this process itself ({pid})"),
            (pid, Some(command)) => write!(formatter, "process {pid} (`{command}`)"),
            (pid, None) => write!(formatter, "process {pid}"),
        }
    }
}

/// Why a lock could not be acquired.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process, or this one, holds the lock. Retry after it has released it.
    #[error("{} is locked by {holder}", path.display())]
    Held {
        /// The holder of the lock.
        holder: LockHolder,
        /// The lock file.
        path: PathBuf,
    },
    /// The lock file could not be opened or locked.
    #[error("cannot lock {}: {source}", path.display())]
    Io {
        /// The lock file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

/// Returns the path in a URL such as `file:///data`, `file:/data` or `file:///C:/my%20data`.
pub fn path_of_file_url(url: &str) -> Option<String> {
    let path = url.strip_prefix("file:")?;
    let path = path.strip_prefix("//").unwrap_or(path);
    let with_drive =
        path.strip_prefix('/').filter(|rest| !rest.starts_with('/') && Path::new(rest).is_absolute());
    Some(percent_encoding::percent_decode_str(with_drive.unwrap_or(path)).decode_utf8_lossy().into_owned())
}
