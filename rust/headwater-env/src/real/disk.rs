//! The real file system.
//!
//! `sync` is fdatasync on Linux, `FlushFileBuffers` on Windows, and F_FULLFSYNC on macOS, where fsync leaves data in the
//! drive's cache. Only Linux has direct I/O, `write_back` and `is_last_reference`.

#![expect(clippy::disallowed_methods, reason = "this module implements file access")]

use std::borrow::Cow;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use rand::TryRng;
use rand::rngs::SysRng;

use super::lock;
use crate::disk::held::Claim;
use crate::disk::{
    DIRECT_BLOCK_BYTES, DirEntry, DirLock, DiskFile, DiskSpace, FileKind, FileMap, LockError, OpenMode,
    SyncDir,
};
use crate::net::Descriptor;
use crate::os::{self, FileId, mark_held, mark_held_file, mark_held_name};
use crate::sync::{Mutex, RwLock};
use crate::{descriptors, is_held, is_linux};

/// The real file system.
#[derive(Debug, Clone)]
pub(crate) struct RealDisk {
    /// See [`Env::with_anchored_disk`](crate::Env::with_anchored_disk).
    anchors: Option<Arc<RwLock<Vec<lock::Anchor>>>>,
}

/// An open file.
#[derive(Debug)]
pub(crate) struct RealFile(File);

/// Waits for as many milliseconds as the file in `HEADWATER_SYNC_DELAY_FILE` says, if there is one. This is how
/// `headwater.Cluster` slows down the disk of a node without root privileges. With the word `serial` after the number,
/// the syncs of the process wait one after the other, as on a disk that serves one at a time.
fn delay_sync() {
    static FILE: LazyLock<Option<PathBuf>> =
        LazyLock::new(|| std::env::var_os("HEADWATER_SYNC_DELAY_FILE").map(PathBuf::from));
    /// When the last serial sync ends.
    static BUSY_UNTIL: Mutex<Option<Instant>> = Mutex::new(None);

    let Some(text) = FILE.as_ref().and_then(|path| fs::read_to_string(path).ok()) else { return };
    let mut words = text.split_whitespace();
    let Some(millis) = words.next().and_then(|word| word.parse().ok()) else { return };
    let mut delay = Duration::from_millis(millis);
    if words.next() == Some("serial") {
        let now = Instant::now();
        let mut busy_until = BUSY_UNTIL.lock();
        delay += busy_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now));
        *busy_until = now.checked_add(delay);
    }
    std::thread::sleep(delay);
}

/// Makes the content of a file, or the names in a directory, durable.
pub fn sync_path(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        let sync = RealDisk::PLAIN.open_dir(path)?;
        sync()
    } else {
        os::open_to_sync(path).map_err(|error| mark_held_file(error, path))?.sync_all()
    }
}

/// Returns whether the system's error `code` from a call that names `paths` means that a file is [held](is_held). For
/// calls that do not use a [`Disk`](crate::Disk).
pub fn is_held_code(code: i32, paths: &[&Path]) -> bool {
    is_held(&mark_held_name(io::Error::from_raw_os_error(code), paths))
}

/// Returns `false` if `path` leads to nothing, or to another file or directory than the open one. Other errors are left to
/// the caller's next call.
pub(super) fn is_at(open: &File, path: &Path) -> bool {
    let (Ok(open), Ok(path)) = (FileId::of_open(open), os::native(path)) else { return true };
    if FileId::of(&path).is_ok_and(|found| found == open) {
        return true;
    }
    // The path may be a link.
    match fs::canonicalize(&path).and_then(|target| FileId::of(&target)) {
        Ok(found) => found == open,
        Err(error) => !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory),
    }
}

impl RealDisk {
    pub(crate) const PLAIN: Self = Self { anchors: None };

    pub(crate) fn anchored() -> Self {
        Self { anchors: Some(Arc::default()) }
    }

    pub(crate) fn check_anchor(&self) -> io::Result<()> {
        let Some(anchors) = &self.anchors else { return Ok(()) };
        for anchor in anchors.read().iter() {
            anchor.check()?;
        }
        Ok(())
    }

    /// Returns the form of a path that the system's calls need, unless the path is in a directory that has been replaced.
    fn native<'a>(&self, path: &'a Path) -> io::Result<Cow<'a, Path>> {
        let contains_path = |anchor: &lock::Anchor| path.starts_with(&anchor.path);
        if self.anchors.as_ref().is_some_and(|anchors| anchors.read().iter().any(contains_path)) {
            self.check_anchor()?;
        }
        os::native(path)
    }

    pub(crate) fn holds_files(&self) -> bool {
        os::HOLDS_FILES
    }

    pub(crate) fn claim(&self, path: &Path) -> io::Result<Claim> {
        os::claim(&self.native(path)?).map(Claim::new).map_err(|error| mark_held_file(error, path))
    }

    pub(crate) fn pause(&self, duration: Duration) {
        std::thread::sleep(duration);
    }

    pub(crate) fn unique_number(&self) -> u64 {
        SysRng.try_next_u64().expect("the operating system provides random bytes")
    }

    pub(crate) fn open(&self, path: &Path, mode: OpenMode) -> io::Result<DiskFile> {
        let mut options = OpenOptions::new();
        options.read(true).write(mode.is_writable());
        match mode {
            OpenMode::Read | OpenMode::ReadWrite => &mut options,
            OpenMode::Create => options.create(true).truncate(false),
            OpenMode::CreateNew => options.create_new(true),
            OpenMode::Truncate => options.create(true).truncate(true),
        };
        let native = self.native(path)?;
        if os::is_pipe(&native) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "expected a file, found a named pipe"));
        }
        let file = options.open(native).map_err(|error| mark_held_file(error, path))?;
        Ok(DiskFile(FileKind::Real(RealFile(file))))
    }

    pub(crate) fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(self.native(path)?)
    }

    pub(crate) fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        os::create_private_directory(&self.native(path)?)
    }

    pub(crate) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(self.native(from)?, self.native(to)?).map_err(|error| mark_held_name(error, &[from, to]))
    }

    pub(crate) fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        os::exchange(&self.native(one)?, &self.native(other)?)
    }

    pub(crate) fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(self.native(path)?).map_err(|error| mark_held_name(error, &[path]))
    }

    pub(crate) fn remove_dir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(self.native(path)?).map_err(|error| mark_held_name(error, &[path]))
    }

    pub(crate) fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(self.native(path)?).map_err(|error| mark_held_name(error, &[path]))
    }

    pub(crate) fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(self.native(path)?)? {
            let entry = entry?;
            let kind = match entry.file_type() {
                // Some file systems list no types. The entry is then looked up, and may have been removed meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                kind => kind?,
            };
            // Broken links and everything else that is not a directory are listed as files.
            let is_dir = kind.is_dir() || (kind.is_symlink() && entry.path().is_dir());
            entries.push(DirEntry { name: entry.file_name().to_string_lossy().into_owned(), is_dir });
        }
        entries.sort();
        Ok(entries)
    }

    pub(crate) fn exists(&self, path: &Path) -> io::Result<bool> {
        self.native(path)?.try_exists()
    }

    pub(crate) fn has_entry(&self, path: &Path) -> io::Result<bool> {
        Ok(self.native(path)?.is_symlink() || self.exists(path)?)
    }

    pub(crate) fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        os::space(&self.native(path)?)
    }

    pub(crate) fn volume(&self, path: &Path) -> io::Result<os::Volume> {
        os::volume(&self.native(path)?)
    }

    pub(crate) fn hard_link(&self, file: &Path, name: &Path) -> io::Result<()> {
        fs::hard_link(self.native(file)?, self.native(name)?)
    }

    pub(crate) fn open_dir<'a>(&'a self, path: &'a Path) -> io::Result<SyncDir<'a>> {
        let directory = os::open_dir(&self.native(path)?).map_err(|error| mark_held_file(error, path))?;
        Ok(Box::new(move || {
            delay_sync();
            os::sync_dir(&directory)
        }))
    }

    pub(crate) fn lock(&self, path: &Path) -> Result<DirLock, LockError> {
        let (lock, new_anchor) = lock::acquire(path)?;
        if let Some(anchors) = &self.anchors {
            let mut anchors = anchors.write();
            anchors.retain(lock::Anchor::is_locked);
            if anchors.first().is_none_or(|first| new_anchor.path.parent() == Some(&first.path)) {
                anchors.push(new_anchor);
            }
        }
        Ok(lock)
    }
}

impl RealFile {
    pub(crate) fn len(&self) -> io::Result<u64> {
        os::file_length(&self.0)
    }

    pub(crate) fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match os::read_at(&self.0, &mut buffer[done..], position + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    pub(crate) fn write_all_at(&self, buffer: &[u8], position: u64) -> io::Result<()> {
        match os::write_all_at(&self.0, buffer, position) {
            // Direct I/O rejects writes that are not aligned as the device requires.
            Err(error)
                if error.kind() == io::ErrorKind::InvalidInput
                    && linux::set_direct(&self.0, false).is_ok() =>
            {
                os::write_all_at(&self.0, buffer, position)
            }
            outcome => outcome.map_err(mark_held),
        }
    }

    pub(crate) fn set_len(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length).map_err(mark_held)
    }

    pub(crate) fn pause(&self, duration: Duration) {
        RealDisk::PLAIN.pause(duration);
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        delay_sync();
        self.0.sync_data()
    }

    pub(crate) fn write_back(&self, position: u64, length: u64) -> io::Result<()> {
        if is_linux() { linux::write_back(&self.0, position, length) } else { Ok(()) }
    }

    pub(crate) fn is_at(&self, path: &Path) -> bool {
        is_at(&self.0, path)
    }

    pub(crate) fn is_last_reference(&self) -> bool {
        is_linux() && linux::is_last_reference(&self.0)
    }

    pub(crate) fn enable_direct_io(&self) -> usize {
        if is_linux() && linux::set_direct(&self.0, true).is_ok() { DIRECT_BLOCK_BYTES } else { 1 }
    }

    pub(crate) fn map(&self) -> io::Result<FileMap> {
        if self.len()? == 0 {
            // mmap does not accept a length of zero.
            return Ok(FileMap::new([]));
        }
        // SAFETY: callers of `DiskFile::map` guarantee that the file never changes again, neither its content nor its
        // length.
        unsafe { memmap2::Mmap::map(&self.0) }.map(FileMap::new)
    }

    pub(crate) fn raw_fd(&self) -> Option<Descriptor<'_>> {
        if is_linux() { linux::descriptor(&self.0) } else { None }
    }

    pub(crate) fn is_scarce(&self) -> bool {
        descriptors::is_scarce(os::file_number(&self.0))
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use std::fs::File;
    use std::io;
    use std::os::fd::{AsFd, AsRawFd};
    use std::os::unix::fs::MetadataExt;

    use crate::net::Descriptor;

    pub(super) fn set_direct(file: &File, is_direct: bool) -> io::Result<()> {
        let mut flags = rustix::fs::fcntl_getfl(file)?;
        flags.set(rustix::fs::OFlags::DIRECT, is_direct);
        Ok(rustix::fs::fcntl_setfl(file, flags)?)
    }

    pub(super) fn write_back(file: &File, position: u64, length: u64) -> io::Result<()> {
        let flags = libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
        let position = position.cast_signed();
        let length = length.cast_signed();
        // SAFETY: the descriptor is open, and the call takes no pointers.
        if unsafe { libc::sync_file_range(file.as_raw_fd(), position, length, flags) } == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        match error.raw_os_error() {
            // Some sandboxes do not implement the call, or forbid it.
            Some(libc::ENOSYS | libc::EOPNOTSUPP | libc::EINVAL | libc::EPERM | libc::EINTR) => Ok(()),
            _ => Err(error),
        }
    }

    pub(super) fn is_last_reference(file: &File) -> bool {
        /// Missing from the libc crate.
        const F_SETSIG: libc::c_int = 10;
        // SAFETY: the descriptor is open, and these commands take an integer.
        let set = |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) } == 0;
        // Linux grants a write lease only to the sole user of a file. An open during the lease would end this process
        // with SIGIO, so first choose a signal that is ignored by default.
        file.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
            && set(F_SETSIG, libc::SIGURG)
            && set(libc::F_SETLEASE, libc::F_WRLCK)
            && set(libc::F_SETLEASE, libc::F_UNLCK)
    }

    pub(super) fn descriptor(file: &File) -> Option<Descriptor<'_>> {
        Some(file.as_fd())
    }
}

#[cfg(not(target_os = "linux"))]
mod linux {
    use std::fs::File;
    use std::io;

    use crate::net::Descriptor;

    pub(super) fn set_direct(_file: &File, _is_direct: bool) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn write_back(_file: &File, _position: u64, _length: u64) -> io::Result<()> {
        Ok(())
    }

    pub(super) fn is_last_reference(_file: &File) -> bool {
        false
    }

    pub(super) fn descriptor(_file: &File) -> Option<Descriptor<'_>> {
        None
    }
}
