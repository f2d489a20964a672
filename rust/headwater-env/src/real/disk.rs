//! The real file system.
//!
//! Differences between platforms: `sync` is fdatasync on Linux and F_FULLFSYNC on macOS, where fsync leaves data in
//! the drive's cache. Only Linux has direct I/O, `write_back` and `is_last_reference`.

#![expect(clippy::disallowed_methods, reason = "this module implements file access")]

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use super::lock;
use crate::disk::{
    DIRECT_BLOCK_BYTES, DirEntry, DirLock, DiskFile, DiskSpace, FileKind, FileMap, LockError, OpenMode,
    SyncDir,
};

/// The real file system.
#[derive(Debug, Clone)]
pub(crate) struct RealDisk;

/// An open file.
#[derive(Debug)]
pub(crate) struct RealFile(File);

/// Waits for as many milliseconds as the file in `HEADWATER_SYNC_DELAY_FILE` says, if there is one. This is how
/// `headwater.Cluster` slows down the disk of a node without root privileges.
fn delay_sync() {
    static FILE: LazyLock<Option<PathBuf>> =
        LazyLock::new(|| std::env::var_os("HEADWATER_SYNC_DELAY_FILE").map(PathBuf::from));
    if let Some(millis) = FILE.as_ref().and_then(|path| fs::read_to_string(path).ok()?.trim().parse().ok()) {
        std::thread::sleep(Duration::from_millis(millis));
    }
}

impl RealDisk {
    pub(crate) fn open(&self, path: &Path, mode: OpenMode) -> io::Result<DiskFile> {
        let mut options = OpenOptions::new();
        options.read(true).write(mode.is_writable());
        match mode {
            OpenMode::Read | OpenMode::ReadWrite => &mut options,
            OpenMode::Create => options.create(true).truncate(false),
            OpenMode::CreateNew => options.create_new(true),
            OpenMode::Truncate => options.create(true).truncate(true),
        };
        options.open(path).map(|file| DiskFile(FileKind::Real(RealFile(file))))
    }

    pub(crate) fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    pub(crate) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    #[cfg(any(target_os = "linux", target_os = "macos"))]
    pub(crate) fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        use rustix::fs::{CWD, RenameFlags, renameat_with};
        use rustix::io::Errno;
        // Old kernels and some file systems do not support this. The last two codes differ only on macOS.
        let unsupported = [Errno::NOSYS, Errno::INVAL, Errno::OPNOTSUPP, Errno::NOTSUP];
        renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE).map_err(|error| {
            if unsupported.contains(&error) { io::ErrorKind::Unsupported.into() } else { error.into() }
        })
    }

    #[cfg(not(any(target_os = "linux", target_os = "macos")))]
    pub(crate) fn exchange(&self, _one: &Path, _other: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    pub(crate) fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    pub(crate) fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            // Broken links and everything else that is not a directory are listed as files.
            let is_dir = kind.is_dir() || (kind.is_symlink() && entry.path().is_dir());
            entries.push(DirEntry { name: entry.file_name().to_string_lossy().into_owned(), is_dir });
        }
        entries.sort();
        Ok(entries)
    }

    pub(crate) fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    pub(crate) fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        let status = rustix::fs::statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(status.f_frsize);
        Ok(DiskSpace { total: bytes(status.f_blocks), usable: bytes(status.f_bavail) })
    }

    pub(crate) fn open_dir<'a>(&'a self, path: &'a Path) -> io::Result<SyncDir<'a>> {
        let directory = File::open(path)?;
        Ok(Box::new(move || {
            delay_sync();
            directory.sync_all()
        }))
    }

    pub(crate) fn lock(&self, path: &Path) -> Result<DirLock, LockError> {
        lock::acquire(path)
    }
}

impl RealFile {
    #[cfg(target_os = "linux")]
    fn set_direct(&self, is_direct: bool) -> io::Result<()> {
        let mut flags = rustix::fs::fcntl_getfl(&self.0)?;
        flags.set(rustix::fs::OFlags::DIRECT, is_direct);
        Ok(rustix::fs::fcntl_setfl(&self.0, flags)?)
    }

    #[cfg(not(target_os = "linux"))]
    fn set_direct(&self, _is_direct: bool) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        self.0.metadata().map(|metadata| metadata.len())
    }

    pub(crate) fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match self.0.read_at(&mut buffer[done..], position + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    pub(crate) fn write_all_at(&self, buffer: &[u8], position: u64) -> io::Result<()> {
        match self.0.write_all_at(buffer, position) {
            // Direct I/O rejects writes that are not aligned as the device requires.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput && self.set_direct(false).is_ok() => {
                self.0.write_all_at(buffer, position)
            }
            outcome => outcome,
        }
    }

    pub(crate) fn set_len(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    #[cfg(not(target_os = "macos"))]
    pub(crate) fn sync(&self) -> io::Result<()> {
        delay_sync();
        self.0.sync_data()
    }

    #[cfg(target_os = "macos")]
    pub(crate) fn sync(&self) -> io::Result<()> {
        delay_sync();
        Ok(rustix::fs::fcntl_fullfsync(&self.0)?)
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn write_back(&self, position: u64, length: u64) -> io::Result<()> {
        use std::os::fd::AsRawFd;
        let flags = libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
        let (position, length) = (position.cast_signed(), length.cast_signed());
        // SAFETY: the descriptor is open, and the call takes no pointers.
        if unsafe { libc::sync_file_range(self.0.as_raw_fd(), position, length, flags) } == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        match error.raw_os_error() {
            // Some sandboxes do not implement the call, or forbid it.
            Some(libc::ENOSYS | libc::EOPNOTSUPP | libc::EINVAL | libc::EPERM | libc::EINTR) => Ok(()),
            _ => Err(error),
        }
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn write_back(&self, _position: u64, _length: u64) -> io::Result<()> {
        Ok(())
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn is_last_reference(&self) -> bool {
        use std::os::fd::AsRawFd;
        use std::os::unix::fs::MetadataExt;
        /// Missing from the libc crate.
        const F_SETSIG: libc::c_int = 10;
        // SAFETY: the descriptor is open, and these commands take an integer.
        let set =
            |command, value: libc::c_int| unsafe { libc::fcntl(self.0.as_raw_fd(), command, value) } == 0;
        // Linux grants a write lease only to the sole user of a file. An open during the lease would end this process
        // with SIGIO, so first choose a signal that is ignored by default.
        self.0.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
            && set(F_SETSIG, libc::SIGURG)
            && set(libc::F_SETLEASE, libc::F_WRLCK)
            && set(libc::F_SETLEASE, libc::F_UNLCK)
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn is_last_reference(&self) -> bool {
        false
    }

    pub(crate) fn enable_direct_io(&self) -> usize {
        self.set_direct(true).map_or(1, |()| DIRECT_BLOCK_BYTES)
    }

    pub(crate) fn map(&self) -> io::Result<FileMap> {
        if self.len()? == 0 {
            // mmap does not accept a length of zero.
            return Ok(FileMap::copied(Vec::new()));
        }
        // SAFETY: callers of `DiskFile::map` guarantee that the file never changes again, neither its content nor its
        // length.
        unsafe { memmap2::Mmap::map(&self.0) }.map(FileMap::mapped)
    }

    pub(crate) fn raw_fd(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.as_fd())
    }
}
