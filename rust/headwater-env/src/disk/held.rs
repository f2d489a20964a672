//! Files that another handle keeps open.
//!
//! Usually, an open file does not restrict its name on Unix. On Windows it does, and also on its file systems when Unix
//! mounts them. The rules depend on the version and the file system:
//!
//! | Rule | What [`Disk`] does |
//! |---|---|
//! | Most programs forbid renaming and deleting a file that they have open | waits briefly; [`Disk::claim`] keeps them out |
//! | A deleted file keeps its name until it is closed | renames it first, to a name that listings leave out |
//! | A rename cannot replace an open file | waits briefly; [`Disk::displace`] moves it away |
//! | A directory with an open file cannot be renamed | waits briefly |
//!
//! The wait is enough for a virus scanner. After it, the call fails, and the caller tries again later, as it does on a
//! full disk. Waiting longer would stop the work that needs the caller's locks.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::disk::{Disk, DiskKind};
use crate::time::Backoff;
use crate::{dispatch, is_held};

/// How long a call waits for a held file by default.
pub(crate) const PATIENCE: Duration = Duration::from_millis(500);
/// How long to wait for a held file if the caller cannot try again later.
pub const LONG_PATIENCE: Duration = Duration::from_secs(60);
const PAUSES: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(128));
/// How the name of a removed file starts. 16 hexadecimal digits follow.
const REMOVED_PREFIX: &str = ".headwater-removed-";

/// Keeps other programs from holding a file, until it is dropped. See [`Disk::claim`].
pub struct Claim {
    _handle: Box<dyn Send + Sync>,
}

impl Claim {
    pub(crate) fn new(handle: impl Send + Sync + 'static) -> Self {
        Self { _handle: Box::new(handle) }
    }
}

impl Disk {
    /// Returns the same disk, on which calls wait this long for a held file instead of half a second.
    #[must_use]
    pub fn with_patience(&self, patience: Duration) -> Disk {
        Disk { kind: self.kind.clone(), patience }
    }

    /// Makes sure that no other program prevents renaming or removing these files, for a change that must not fail
    /// halfway. Skips missing files. Unix has no such claims, so this does nothing there.
    ///
    /// # Errors
    /// The path and the error of the first file that cannot be claimed, usually because it is held.
    pub fn claim(
        &self,
        paths: &mut dyn Iterator<Item = PathBuf>,
    ) -> Result<Vec<Claim>, (PathBuf, io::Error)> {
        let mut claims = Vec::new();
        if !self.holds_files() {
            return Ok(claims);
        }
        for path in paths {
            match self.retry(&|| dispatch!(DiskKind, self.claim(&path))) {
                Ok(claim) => claims.push(claim),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err((path, error)),
            }
        }
        Ok(claims)
    }

    /// Like [`Disk::rename`], but also replaces a file that is open or claimed. That is not atomic on Windows: after a
    /// crash, `from` may still exist although `to` is gone.
    pub fn displace(&self, from: &Path, to: &Path) -> io::Result<()> {
        match dispatch!(DiskKind, self.rename(from, to)) {
            Err(error) if is_held(&error) => {}
            outcome => return outcome,
        }
        let aside = match self.move_aside(to) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return self.rename(from, to),
            outcome => outcome?,
        };
        if let Err(error) = self.rename(from, to) {
            // Try to put the old file back. The first error is the one to report.
            self.rename(&aside, to).ok();
            return Err(error);
        }
        self.discard(&aside);
        Ok(())
    }

    pub(crate) fn holds_files(&self) -> bool {
        dispatch!(DiskKind, self.holds_files())
    }

    pub(crate) fn retry<T>(&self, call: &dyn Fn() -> io::Result<T>) -> io::Result<T> {
        retry(self.patience, &|duration| dispatch!(DiskKind, self.pause(duration)), call)
    }

    pub(crate) fn remove_open_file(&self, path: &Path) -> io::Result<()> {
        // The claim fails for a directory. Without it, the rename below would move a directory away.
        let _claim = self.retry(&|| dispatch!(DiskKind, self.claim(path)))?;
        let aside = self.move_aside(path)?;
        self.discard(&aside);
        Ok(())
    }

    /// Returns whether an entry of a directory is a removed file. Deletes it, in case a crash has left it there.
    pub(crate) fn is_removed(&self, directory: &Path, name: &str) -> bool {
        let is_number = |rest: &str| rest.len() == 16 && rest.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_removed = name.strip_prefix(REMOVED_PREFIX).is_some_and(is_number);
        if is_removed {
            self.discard(&directory.join(name));
        }
        is_removed
    }

    fn move_aside(&self, path: &Path) -> io::Result<PathBuf> {
        let number = dispatch!(DiskKind, self.unique_number());
        let aside = path.with_file_name(format!("{REMOVED_PREFIX}{number:016x}"));
        self.rename(path, &aside).map(|()| aside)
    }

    /// Deletes a file that was moved aside. After an error, the next listing of its directory tries again.
    fn discard(&self, aside: &Path) {
        dispatch!(DiskKind, self.remove_file(aside)).ok();
    }
}

/// Repeats `call` while it fails because a file is held, with pauses that add up to about `patience`.
pub(crate) fn retry<T>(
    patience: Duration,
    pause: &dyn Fn(Duration),
    call: &dyn Fn() -> io::Result<T>,
) -> io::Result<T> {
    let mut pauses = PAUSES;
    let mut waited = Duration::ZERO;
    loop {
        match call() {
            Err(error) if is_held(&error) && waited < patience => {
                let duration = pauses.next_pause();
                pause(duration);
                waited += duration;
            }
            outcome => return outcome,
        }
    }
}
