//! The lock that prevents two brokers from using the same data directory.
//!
//! On Unix, it uses `fcntl(F_SETLK)` instead of `flock`. An flock belongs to the open file, so a forked child that inherits it
//! keeps the directory locked after its owner has died. An fcntl lock belongs to the process and ends with it, and
//! `F_GETLK` returns its holder. But it has two pitfalls:
//! - The process that holds the lock can acquire it again. [`HELD`] prevents this.
//! - Closing *any* descriptor of the file releases the lock. So the file is only opened if [`HELD`] shows that this
//!   process does not hold the lock, and no other code may open lock files.

#![expect(clippy::disallowed_methods, reason = "this module implements file access")]

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process;

use crate::crashsafe::parent;
use crate::disk::{DirLock, LockError, LockHolder};
use crate::os;
use crate::sync::{Mutex, MutexGuard};

/// Longest command line in error messages, in characters. Notebook kernels have long ones.
const COMMAND_CHARACTERS_MAX: usize = 120;

/// Canonical paths of the locks that this process holds, with its process id. Entries with another id were inherited
/// by a forked child and do not count. The mutex is never held during a system call.
static HELD: Mutex<BTreeMap<PathBuf, u32>> = Mutex::new(BTreeMap::new());

/// An entry in [`HELD`], which is removed on drop.
struct Claim {
    path: PathBuf,
    pid: u32,
}

/// The locked file. Fields are dropped in order: the lock is released before the claim, so that this process never
/// opens a file that is still locked. In a forked child, dropping this is harmless, because the child has no locks.
struct Held {
    _file: File,
    _claim: Claim,
}

pub(super) fn acquire(path: &Path) -> Result<DirLock, LockError> {
    let failed = |source: io::Error| LockError::Io { path: path.to_owned(), source };
    let native = os::native(path).map_err(failed)?;
    let claim = Claim::new(canonical(&native).map_err(failed)?).map_err(|pid| LockError::Held {
        holder: LockHolder { pid, command: None },
        path: path.to_owned(),
    })?;
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(native)
        .map_err(os::mark_held)
        .map_err(failed)?;
    if let Some(pid) = os::try_lock_for_process(&file).map_err(failed)? {
        let holder = LockHolder { pid, command: command(pid) };
        return Err(LockError::Held { holder, path: path.to_owned() });
    }
    // Best effort: a broker must be able to start on a full disk.
    write_pid(&file, claim.pid).ok();
    Ok(DirLock::new(path.to_owned(), Box::new(Held { _file: file, _claim: claim })))
}

/// Returns the command line of another process from Linux's `/proc`; `None` on other systems. It is not stored in the
/// lock file, because it may contain secrets.
fn command(pid: u32) -> Option<String> {
    let line = os::is_linux().then(|| fs::read(format!("/proc/{pid}/cmdline")))?.ok()?;
    let words: Vec<_> = line.split(|byte| *byte == 0).map(String::from_utf8_lossy).collect();
    let text = words.join(" ").replace(|of: char| of.is_control(), " ");
    let text = text.trim_end();
    match text.char_indices().nth(COMMAND_CHARACTERS_MAX) {
        Some((end, _)) => Some(format!("{}…", &text[..end])),
        None => (!text.is_empty()).then(|| text.to_owned()),
    }
}

/// Writes the process id for people who look at the file, and for systems that do not name the holder of a lock.
fn write_pid(file: &File, pid: u32) -> io::Result<()> {
    file.set_len(0)?;
    os::write_all_at(file, format!("{pid}\n").as_bytes(), 0)
}

/// Returns the canonical path of a file that may not exist yet, so that links cannot hide that two paths are the same
/// file.
fn canonical(path: &Path) -> io::Result<PathBuf> {
    match fs::canonicalize(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
            Ok(fs::canonicalize(parent(path))?.join(name))
        }
        other => other,
    }
}

fn held() -> MutexGuard<'static, BTreeMap<PathBuf, u32>> {
    HELD.lock()
}

impl Claim {
    /// Adds an entry. Fails with this process's id if it already holds the lock.
    fn new(path: PathBuf) -> Result<Self, u32> {
        let pid = process::id();
        let mut held = held();
        if held.get(&path) == Some(&pid) {
            return Err(pid);
        }
        held.insert(path.clone(), pid);
        Ok(Self { path, pid })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        // In a forked child, the mutex may be locked by a thread that does not exist there.
        if process::id() == self.pid {
            held().remove(&self.path);
        }
    }
}
