//! The directory that an export is written to before it is renamed to the target.
//!
//! ```text
//! flights.parquet/                      the target, complete or absent
//! .flights.parquet.headwater-export/    the staging directory, locked by the running export
//! ```
//!
//! The name is always the same, so an export finds and removes what a killed one left behind. The lock file inside
//! prevents two exports at the same time. It is renamed together with the directory and removed afterwards. If a kill
//! leaves it there, it does no harm: readers ignore hidden files, and the next overwrite removes it.

use std::path::{Path, PathBuf};

use headwater_env::{DirLock, Disk, LockError, crashsafe};

use super::layout::{FILE_NAME, STAGED_FILE_NAME, is_partition_folder, neighbours};
use super::{ExportError, publish};

const LOCK_NAME: &str = ".lock";
const SUFFIX: &str = ".headwater-export";

/// A locked staging directory.
pub(super) struct Staging<'a> {
    disk: &'a Disk,
    target: PathBuf,
    path: PathBuf,
    lock: DirLock,
    /// See [`Staging::claim`].
    claim: Option<DirLock>,
}

impl<'a> Staging<'a> {
    /// Checks the target and creates an empty staging directory for it.
    pub(super) fn begin(disk: &'a Disk, target: &Path, overwrite: bool) -> Result<Staging<'a>, ExportError> {
        let Some(name) = target.file_name().filter(|_| !target.to_string_lossy().contains("://")) else {
            return Err(ExportError::BadTarget { target: target.to_owned() });
        };
        let parent = crashsafe::parent(target);
        let mut staging_name = std::ffi::OsString::from(".");
        staging_name.push(name);
        staging_name.push(SUFFIX);
        let path = parent.join(staging_name);
        // Check before creating anything, so that a rejected export leaves no files.
        check_target(disk, target, overwrite)?;
        crashsafe::create_dir_all(disk, &path).map_err(|error| ExportError::write(&path, error))?;
        let lock = disk.lock(&path.join(LOCK_NAME)).map_err(|error| ExportError::lock(target, error))?;
        let staging = Staging { disk, target: target.to_owned(), path, lock, claim: None };
        match staging.clean_up(overwrite) {
            Ok(()) => Ok(staging),
            Err(error) => {
                staging.abandon();
                Err(error)
            }
        }
    }

    /// Returns its path.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Makes this the only running export of `topic` among its neighbours that may rewrite the others. `target` is
    /// absolute. Each takes its own lock before it tries the others, so of two that start together at least one fails.
    pub(super) fn claim(&mut self, topic: &str, target: &Path) -> Result<(), ExportError> {
        let name = format!("{LOCK_NAME}-{topic}");
        self.claim =
            Some(self.disk.lock(&self.path.join(&name)).map_err(|error| ExportError::lock(target, error))?);
        let is_other_staging = |path: &PathBuf| {
            let is_own = path.parent() == target.parent() && path.file_name() == self.path.file_name();
            !is_own && path.as_os_str().as_encoded_bytes().ends_with(SUFFIX.as_bytes())
        };
        for other in neighbours(self.disk, target).into_iter().filter(is_other_staging) {
            let claim = other.join(&name);
            if self.disk.exists(&claim).unwrap_or(false)
                && let Err(LockError::Held { holder, .. }) = self.disk.lock(&claim)
            {
                return Err(ExportError::Busy { target: crashsafe::parent(&other).to_owned(), holder });
            }
        }
        Ok(())
    }

    /// Creates a folder in the staging directory and returns its path.
    pub(super) fn create_folder(&self, name: &Path) -> Result<PathBuf, ExportError> {
        let folder = self.path.join(name);
        self.disk.create_dir_all(&folder).map_err(|error| ExportError::write(&folder, error))?;
        Ok(folder)
    }

    /// Removes what a killed export left behind, and restores an old export that it had moved aside.
    fn clean_up(&self, overwrite: bool) -> Result<(), ExportError> {
        self.empty()?;
        publish::recover(self.disk, &self.target).map_err(|error| ExportError::write(&self.target, error))?;
        check_target(self.disk, &self.target, overwrite).map(drop)
    }

    fn empty(&self) -> Result<(), ExportError> {
        let failed = |error| ExportError::write(&self.path, error);
        for entry in self.disk.read_dir(&self.path).map_err(failed)? {
            let path = self.path.join(&entry.name);
            match (entry.is_dir, entry.name.as_str()) {
                (true, _) => self.disk.remove_dir_all(&path).map_err(failed)?,
                (false, LOCK_NAME) => {}
                (false, _) => self.disk.remove_file(&path).map_err(failed)?,
            }
        }
        Ok(())
    }

    /// Syncs the staging directory and renames it to the target.
    pub(super) fn publish(self, overwrite: bool) -> Result<(), ExportError> {
        let published = self.try_publish(overwrite);
        if published.is_err() {
            self.abandon();
        }
        published
    }

    fn try_publish(&self, overwrite: bool) -> Result<(), ExportError> {
        let failed = |error| ExportError::write(&self.target, error);
        for folder in self.disk.read_dir(&self.path).map_err(failed)?.iter().filter(|entry| entry.is_dir) {
            let folder = self.path.join(&folder.name);
            crashsafe::rename(self.disk, &folder.join(STAGED_FILE_NAME), &folder.join(FILE_NAME))
                .map_err(failed)?;
        }
        self.disk.sync_dir(&self.path).map_err(failed)?;
        // The target may have been created while the export was running.
        let exists = check_target(self.disk, &self.target, overwrite)?;
        if exists {
            publish::replace(self.disk, &self.path, &self.target).map_err(failed)?;
        } else {
            crashsafe::rename(self.disk, &self.path, &self.target).map_err(failed)?;
        }
        // The export is complete; errors from here on do not matter.
        for lock in [&self.lock].into_iter().chain(&self.claim) {
            self.disk.remove_file(&self.target.join(lock.path().file_name().unwrap_or_default())).ok();
        }
        Ok(())
    }

    /// Removes the staging directory, ignoring errors.
    pub(super) fn abandon(self) {
        self.disk.remove_dir_all(&self.path).ok();
        drop(self.lock);
    }
}

/// Returns whether the target exists. Fails if it may not be replaced.
fn check_target(disk: &Disk, target: &Path, overwrite: bool) -> Result<bool, ExportError> {
    if !disk.exists(target).map_err(|error| ExportError::write(target, error))? {
        return Ok(false);
    }
    if !overwrite {
        return Err(ExportError::Exists { target: target.to_owned() });
    }
    // Never delete data that is not an export, even with `--overwrite`.
    let foreign = |found: String| ExportError::NotAnExport { target: target.to_owned(), found };
    let entries = disk.read_dir(target).map_err(|error| foreign(error.to_string()))?;
    for entry in entries {
        let path = target.join(&entry.name);
        if entry.is_dir && is_partition_folder(&path) {
            let inside = disk.read_dir(&path).map_err(|error| foreign(error.to_string()))?;
            if let Some(other) = inside.iter().find(|file| file.name != FILE_NAME) {
                return Err(foreign(format!("{}/{}", entry.name, other.name)));
            }
        } else if entry.is_dir || !entry.name.starts_with(LOCK_NAME) {
            return Err(foreign(entry.name));
        }
    }
    Ok(true)
}
