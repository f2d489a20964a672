//! Temporary data directories, for brokers without a `data` argument.
//!
//! Stopping a broker removes its directory. If a process is killed, the next broker with a temporary directory removes
//! the leftover: it first renames it into its own directory, so a half-removed directory is never visible under its
//! old name. If that process is killed too, the next one removes the rest. This runs before the broker starts, which
//! may need the disk space.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use headwater_env::real::LivenessMark;
use headwater_env::{Disk, is_held};
use headwater_log::{LIVENESS_MARK, LOCK_FILE};

use crate::runtime::OwnerProcess;

/// Prefix of the directory names.
pub(crate) const PREFIX: &str = "headwater-";

/// A temporary directory. Dropping it removes the directory, except in a forked child.
pub(crate) struct Temporary {
    directory: PathBuf,
    mark: Option<LivenessMark>,
    owner: OwnerProcess,
}

impl Temporary {
    /// Takes ownership of a new, empty directory and removes the leftovers of killed processes next to it.
    pub(crate) fn new(directory: PathBuf) -> Self {
        let mut this = Self { directory, mark: None, owner: OwnerProcess::current() };
        this.mark();
        this.remove_leftovers();
        this
    }

    /// Marks the directory for removal in case this process is killed. Must be repeated after the broker has started,
    /// because locking the directory removes the mark. A process killed in between leaves a few empty files.
    pub(crate) fn mark(&mut self) {
        match LivenessMark::make(&self.directory, LIVENESS_MARK) {
            Ok(mark) => self.mark = Some(mark),
            Err(error) => {
                tracing::debug!(%error, data = %self.directory.display(), "could not mark temporary directory for removal")
            }
        }
    }

    fn remove_leftovers(&self) {
        let Some(parent) = self.directory.parent() else { return };
        let Ok(entries) = Disk::REAL.read_dir(parent) else { return };
        for entry in entries.into_iter().filter(|entry| entry.is_dir && entry.name.starts_with(PREFIX)) {
            let left = parent.join(&entry.name);
            let taken = self.directory.join(entry.name + ".removed");
            match take(&left, &taken) {
                Ok(true) => {
                    tracing::info!(data = %left.display(), "removing directory of a killed broker");
                    remove(&taken);
                }
                Ok(false) => {}
                // Most belong to other programs, or have no mark.
                Err(error) => tracing::trace!(%error, data = %left.display(), "skipped directory"),
            }
        }
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if self.owner.is_current() {
            // Windows cannot remove a directory with an open file.
            self.mark = None;
            remove(&self.directory);
        }
    }
}

/// Moves a leftover directory to `to`. Returns false if it is in use or should be kept.
fn take(left: &Path, to: &Path) -> io::Result<bool> {
    let Some(mark) = LivenessMark::of_dead(left, LIVENESS_MARK)? else { return Ok(false) };
    // A broker that opens the directory by name takes the lock first and then removes the mark.
    let Ok(lock) = Disk::REAL.lock(&left.join(LOCK_FILE)) else { return Ok(false) };
    if !mark.is_in_place()? {
        return Ok(false);
    }
    let rename = || Disk::REAL.with_patience(Duration::ZERO).rename(left, to);
    match rename() {
        // Windows only renames a directory in which no file is open, so the lock is not needed there.
        Err(error) if is_held(&error) => {
            drop((mark, lock));
            rename()?;
        }
        renamed => renamed?,
    }
    Ok(true)
}

fn remove(directory: &Path) {
    if let Err(error) = Disk::REAL.remove_dir_all(directory)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, data = %directory.display(), "could not remove temporary directory");
    }
}
