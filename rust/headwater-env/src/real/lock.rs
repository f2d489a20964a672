//! The lock that prevents two processes from using the same directory.
//!
//! The lock belongs to an open file, not to the process. A classic POSIX lock would end as soon as the host program
//! closes *any* descriptor of the file, for example after copying the directory. This has two consequences:
//! - A forked child inherits the lock, so it closes its copy at once. Otherwise it would keep the directory locked
//!   after its parent has died.
//! - The system does not name the holder, so the holder writes its id to [`HOLDER_FILE`]. The lock file itself is never
//!   written, because it may belong to another program.
//!
//! Where the system allows it, the directory is locked too, so that deleting the lock file does not end the lock.

#![expect(clippy::disallowed_methods, reason = "this module implements file access")]

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process;
use std::sync::{Arc, Once, Weak};

use super::disk::is_at;
use crate::crashsafe::{parent, read_file};
use crate::disk::{DirLock, Disk, LockError, LockHolder};
use crate::net::{ProcessOwned, close_inherited_in_child};
use crate::os;

/// The file beside the lock file that names its holder: `<process id> <namespace of that id>`.
const HOLDER_FILE: &str = ".headwater-lock-holder";
const HOLDER_BYTES_MAX: usize = 1024;
/// Longest command line in error messages, in characters. Notebook kernels have long ones.
const COMMAND_CHARACTERS_MAX: usize = 120;

/// A lock of this process. Dropping it in a forked child has no effect.
struct Held {
    file: ProcessOwned<File>,
    /// `None` on Windows, which cannot lock a directory.
    directory: Option<Arc<ProcessOwned<File>>>,
    /// `None` until the lock is complete.
    holder_file: Option<PathBuf>,
    pid: u32,
}

/// A locked directory, and the path at which it was locked.
#[derive(Debug)]
pub(super) struct Anchor {
    pub(super) path: PathBuf,
    directory: Weak<ProcessOwned<File>>,
}

impl Anchor {
    pub(super) fn is_locked(&self) -> bool {
        self.directory.strong_count() > 0
    }

    /// Fails if the directory is still locked, but its path no longer leads to it.
    pub(super) fn check(&self) -> io::Result<()> {
        match self.directory.upgrade() {
            Some(directory) if !is_at(&directory, &self.path) => Err(io::Error::other(format!(
                "{} was deleted, moved or replaced while it was in use",
                self.path.display()
            ))),
            _ => Ok(()),
        }
    }
}

pub(super) fn acquire(path: &Path) -> Result<(DirLock, Anchor), LockError> {
    close_locks_in_forked_children();
    let failed = |source: io::Error| LockError::Io { path: path.to_owned(), source };
    // The host program may change its working directory before the lock is released.
    let absolute = std::path::absolute(os::native(path).map_err(failed)?).map_err(failed)?;
    let holder_file = absolute.with_file_name(HOLDER_FILE);
    let Some(mut held) = Held::try_lock(&absolute).map_err(failed)? else {
        return Err(LockError::Held { holder: read_holder(&holder_file), path: path.to_owned() });
    };
    // Best effort: a broker must be able to start on a full disk.
    fs::write(&holder_file, format!("{} {}", held.pid, pid_namespace())).ok();
    held.holder_file = Some(holder_file);
    let directory = held.directory.as_ref().map(Arc::downgrade).unwrap_or_default();
    let anchor = Anchor { path: parent(path).to_owned(), directory };
    Ok((DirLock::new(path.to_owned(), Box::new(held)), anchor))
}

impl Held {
    /// Returns `None` if another handle has the lock.
    fn try_lock(path: &Path) -> io::Result<Option<Held>> {
        let opened = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path);
        let file = ProcessOwned::new(opened.map_err(|error| os::mark_held_file(error, path))?);
        if !os::try_lock_exclusively(&file)? {
            return Ok(None);
        }
        let directory = os::open_dir_to_lock(parent(path)).map(ProcessOwned::new).map(Arc::new).ok();
        // An error means that the file system cannot lock a directory, as NFS cannot.
        let is_taken =
            directory.as_ref().is_some_and(|one| matches!(os::try_lock_for_handle(one), Ok(false)));
        let held = Held { file, directory, holder_file: None, pid: process::id() };
        Ok(if is_taken { None } else { Some(held) })
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if process::id() != self.pid {
            return;
        }
        if let Some(path) = &self.holder_file
            && self.directory.as_ref().is_none_or(|directory| is_at(directory, parent(path)))
        {
            fs::remove_file(path).ok();
        }
        // Closing is not enough, because a child process that is just starting has a copy of each descriptor.
        if let Some(directory) = &self.directory {
            os::unlock(directory);
        }
        os::unlock(&self.file);
    }
}

pub(super) fn close_locks_in_forked_children() {
    extern "C" fn in_child() {
        close_inherited_in_child();
    }
    static REGISTERED: Once = Once::new();
    // SAFETY: the handler is async-signal-safe. The call only fails without memory.
    REGISTERED.call_once(|| drop(unsafe { os::after_fork(in_child) }));
}

/// Returns text that differs between two processes if they cannot see each other's ids.
fn pid_namespace() -> String {
    let boot_id = os::boot_id().unwrap_or_default();
    let container = fs::read_link("/proc/self/ns/pid").unwrap_or_default();
    format!("{} {}", String::from_utf8_lossy(&boot_id).trim(), container.display())
}

fn read_holder(path: &Path) -> LockHolder {
    let bytes = read_file(&Disk::REAL, path, HOLDER_BYTES_MAX).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let pid = match text.split_once(' ') {
        Some((pid, namespace)) if namespace == pid_namespace() => pid.parse().unwrap_or(0),
        // An id from another container or machine means nothing here.
        _ => 0,
    };
    let command = if pid == process::id() { None } else { command(pid) };
    LockHolder { pid, command }
}

/// Returns the command line of another process from Linux's `/proc`; `None` on other systems. It is not stored in a
/// file, because it may contain secrets.
fn command(pid: u32) -> Option<String> {
    if !os::is_linux() {
        return None;
    }
    let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let words: Vec<_> = line.split(|byte| *byte == 0).map(String::from_utf8_lossy).collect();
    let text = words.join(" ").replace(|of: char| of.is_control(), " ");
    let text = text.trim_end();
    match text.char_indices().nth(COMMAND_CHARACTERS_MAX) {
        Some((end, _)) => Some(format!("{}…", &text[..end])),
        None => (!text.is_empty()).then(|| text.to_owned()),
    }
}
