//! State shared by all logs of a data directory: the environment, the directory's health, open files and counters.
//!
//! After a failed fsync the content of the disk is unknown, so [`Health`] takes the directory offline until the next
//! start. The process keeps running, because the broker may be embedded in an application or a notebook.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use headwater_env::sync::Mutex;
use headwater_env::{Claim, Env, Latencies, OpenMode, is_full, is_held, is_out_of_descriptors, is_temporary};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::descriptors::DescriptorCache;
use crate::error::{DirectoryFailure, StorageError};
use crate::log_dir::Shared;
use crate::pacing::Pacer;
use crate::reserve::Reserve;

/// Marks a data directory in which an fsync has failed. The marker need not survive a reboot, because a reboot also
/// discards the unsynced data in the page cache.
pub(crate) const FAILED_FSYNC_FILE: &str = ".headwater-failed-fsync";

/// Passed to every log of a directory.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) env: Env,
    pub(crate) health: Arc<Health>,
    pub(crate) descriptors: Arc<DescriptorCache>,
    pub(crate) counters: Arc<Counters>,
    /// The directory. Empty for a log that was opened without one, and after the directory was dropped.
    pub(crate) directory: Weak<Shared>,
    /// `None` for a log that was opened without a directory.
    pub(crate) reserve: Option<Arc<Reserve>>,
    /// Whether the files belong to a stopped broker and must not be written.
    pub(crate) read_only: bool,
}

impl Context {
    /// Creates a context for a log that does not belong to a [`LogDir`](crate::LogDir).
    pub(crate) fn standalone(env: Env, directory: &Path, read_only: bool) -> Context {
        Context {
            env,
            health: Arc::new(Health::new(directory)),
            descriptors: Arc::new(DescriptorCache::new(crate::descriptors::OPEN_FILES_MAX)),
            counters: Arc::new(Counters::default()),
            directory: Weak::new(),
            reserve: None,
            read_only,
        }
    }

    /// Writes the directory's recovery points and log start offsets durably. Does nothing for a standalone log.
    pub(crate) fn persist_offsets(&self) -> Result<(), StorageError> {
        match self.directory.upgrade() {
            Some(directory) => directory.write_checkpoints(),
            None => Ok(()),
        }
    }

    /// Makes room on a full disk for the files that a deletion writes.
    pub(crate) fn make_room(&self) {
        if let Some(reserve) = &self.reserve {
            reserve.make_room();
        }
    }

    /// Takes the data directory offline after a failed fsync. The operating system may treat the lost data as written
    /// from now on, so the next start must write it again ([`Log::rewrite_unsynced`](crate::Log::rewrite_unsynced)).
    pub(crate) fn fsync_failed(&self, path: &Path, error: io::Error) -> StorageError {
        let marker = self.health.directory.join(FAILED_FSYNC_FILE);
        if let Err(error) = self.env.disk().open(&marker, OpenMode::Create) {
            tracing::warn!(path = %marker.display(), %error, "cannot create the marker of a failed fsync");
        }
        self.health.fail(path, "fsync", error)
    }

    /// Takes the data directory offline if it was deleted, moved or replaced.
    pub(crate) fn check_in_place(&self) -> Result<(), StorageError> {
        let checked = self.env.disk().check_anchor();
        checked.map_err(|error| self.health.fail(&self.health.directory, "use", error))
    }

    /// Returns the pacer of the directory. A standalone log has none.
    pub(crate) fn pacer(&self) -> Option<Arc<Pacer>> {
        self.directory.upgrade().map(|directory| Arc::clone(&directory.flusher.pacer))
    }

    /// Opens a folder before its files are changed, so that a lack of file descriptors cannot interrupt the change. The
    /// returned function syncs the folder; any failure takes the data directory offline.
    pub(crate) fn open_folder<'a>(
        &'a self,
        folder: &'a Path,
    ) -> Result<impl Fn() -> Result<(), StorageError>, StorageError> {
        let sync = self.env.disk().open_dir(folder).map_err(|error| open_failed(folder, error))?;
        Ok(move || sync().map_err(|error| self.fsync_failed(folder, error)))
    }

    /// Claims the files that a change will rename or remove, so that no other program can interrupt the change.
    pub(crate) fn claim(&self, mut paths: impl Iterator<Item = PathBuf>) -> Result<Vec<Claim>, StorageError> {
        self.env.disk().claim(&mut paths).map_err(|(path, error)| open_failed(&path, error))
    }

    /// Syncs a folder for a caller that can retry; see [`Context::sync_failed`].
    pub(crate) fn try_sync_dir(&self, folder: &Path) -> Result<(), StorageError> {
        self.env.disk().sync_dir(folder).map_err(|error| self.sync_failed(folder, error))
    }

    /// Converts a failure to open and sync a path. A lack of file descriptors or a held file is harmless, because
    /// nothing was synced; any other error takes the data directory offline.
    pub(crate) fn sync_failed(&self, path: &Path, error: io::Error) -> StorageError {
        if is_out_of_descriptors(&error) || is_held(&error) {
            StorageError::Temporary { path: path.to_owned(), error: Arc::new(error) }
        } else {
            self.fsync_failed(path, error)
        }
    }

    /// Converts a failed write that left no partial change. A full disk and a held file can be retried; other
    /// errors take the directory offline.
    pub(crate) fn write_failed(
        &self,
        path: &Path,
        operation: &'static str,
        error: io::Error,
    ) -> StorageError {
        if is_full(&error) {
            let error = StorageError::Temporary { path: path.to_owned(), error: Arc::new(error) };
            if let Some(reserve) = &self.reserve {
                reserve.make_room_for_retry();
            }
            *self.health.last_lack_of_space.lock() = Some((self.env.now(), error.clone()));
            error
        } else if is_held(&error) {
            StorageError::Temporary { path: path.to_owned(), error: Arc::new(error) }
        } else {
            self.health.fail(path, operation, error)
        }
    }
}

/// Converts a failure to open a file or folder before changing it. Like a full disk, a lack of descriptors and a
/// held file are temporary.
pub(crate) fn open_failed(path: &Path, error: io::Error) -> StorageError {
    if is_temporary(&error) {
        StorageError::Temporary { path: path.to_owned(), error: Arc::new(error) }
    } else {
        read_failed(path, error)
    }
}

/// Converts a failed read, which does not take the directory offline.
pub(crate) fn read_failed(path: &Path, error: io::Error) -> StorageError {
    StorageError::Read { path: path.to_owned(), error: Arc::new(error) }
}

/// Whether a data directory can still be trusted.
pub(crate) struct Health {
    directory: PathBuf,
    failure: OnceLock<Arc<DirectoryFailure>>,
    failed: watch::Sender<bool>,
    /// The last write that failed for lack of space, and its time.
    pub(crate) last_lack_of_space: Mutex<Option<(Instant, StorageError)>>,
}

impl Health {
    pub(crate) fn new(directory: &Path) -> Health {
        Health {
            directory: directory.to_owned(),
            failure: OnceLock::new(),
            failed: watch::Sender::new(false),
            last_lack_of_space: Mutex::default(),
        }
    }

    /// Returns an error if the directory is offline.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        match self.failure.get() {
            None => Ok(()),
            Some(failure) => Err(StorageError::Offline(Arc::clone(failure))),
        }
    }

    /// Takes the directory offline. Only the first failure is stored and reported.
    pub(crate) fn fail(&self, path: &Path, operation: &'static str, error: io::Error) -> StorageError {
        let failure = self.failure.get_or_init(|| {
            Arc::new(DirectoryFailure {
                directory: self.directory.clone(),
                path: path.to_owned(),
                operation,
                error: Arc::new(error),
            })
        });
        if !self.failed.send_replace(true) {
            tracing::error!(%failure, "log directory taken offline");
        }
        StorageError::Offline(Arc::clone(failure))
    }

    pub(crate) fn failure(&self) -> Option<Arc<DirectoryFailure>> {
        self.failure.get().cloned()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<bool> {
        self.failed.subscribe()
    }
}

/// Flush statistics since the directory was opened.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) appended_bytes: AtomicU64,
    pub(crate) fsyncs: AtomicU64,
    pub(crate) rounds: AtomicU64,
    pub(crate) batches: AtomicU64,
    pub(crate) latencies: Latencies,
}

impl Counters {
    pub(crate) fn add(counter: &AtomicU64, amount: u64) {
        counter.fetch_add(amount, Ordering::Relaxed);
    }
}
