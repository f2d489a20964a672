//! [`LogDir`]: one data directory with all its logs.
//!
//! ```text
//!   open ──► lock, meta.properties          task `log-flusher`      syncs dirty logs
//!   load ──► checkpoints, every log,        task `log-housekeeping` checkpoints, retention
//!            marker removed, tasks started  task `log-delete`       frees a deleted folder or segment
//!                                           task `log-compaction`   compacts logs
//!                                           task `log-trimming`     removes preallocated zeros
//!                                           task `log-scrubbing`    checks segments for damage
//!   close ─► tasks end, logs close, checkpoints, marker, lock released
//! ```
//!
//! A log that cannot be opened is reported and does not affect the others. This module does not know which topics
//! exist: the caller decides what to do with each folder.

mod background;
mod damage;
mod folders;
mod load;
mod metadata;
mod offsets;
mod read_only;
mod removal;
mod scrubbing;
mod shared_sync;
mod temporary;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use folders::{FoundLog, find_logs};
use headwater_env::sync::{Mutex, MutexGuard};
use headwater_env::{DirLock, Disk, Env, Latencies, LockError, OpenMode, TaskHandle, crashsafe};
use headwater_macros::boxed;
use headwater_record::{TopicPartition, Uuid};
pub use load::{LoadFailure, LoadedLogs, Placement};
pub(crate) use metadata::Metadata;
pub(crate) use offsets::StoredOffsets;
use offsets::{CheckpointFiles, Offsets};
pub use read_only::{ReadOnlyDir, ReadOnlyLog};
pub use temporary::{LIVENESS_MARK, LOCK_FILE, lock_to_keep};
use tokio::sync::{Notify, watch};

use self::removal::Removal;
use self::shared_sync::SharedSync;
use crate::config::{LogConfig, LogIdentity, OpenHints};
use crate::context::{Context, Counters, Health};
use crate::descriptors::{DescriptorCache, OPEN_FILES_MAX};
use crate::error::{Damage, DirectoryFailure, OpenError, StorageError};
use crate::flusher::Flusher;
use crate::journal::Journal;
use crate::log::Log;
use crate::pacing::Pacer;
use crate::reserve::{Reserve, Space};

/// Returns how many keys one pass of compaction can keep in `bytes` of memory.
pub fn compaction_keys_in(bytes: usize) -> usize {
    // A slot of the hash table has 25 bytes, and the previous table of half the size exists while it grows. The number
    // of slots is a power of two, and an eighth of them stays empty.
    (1_usize << (bytes / 38).max(8).ilog2()) / 8 * 7
}

/// Longest file name. The names of deleted folders are truncated to this.
pub(crate) const NAME_LENGTH_MAX: usize = 255;

/// Options for opening a data directory.
#[derive(Clone, Debug)]
pub struct LogDirOptions {
    /// `node.id`, which must match `meta.properties`.
    pub node_id: i32,
    /// The cluster id, which must match `meta.properties`. `None` accepts any, and generates one for a new directory.
    pub cluster_id: Option<Uuid>,
    /// Whether a new directory gets [unlimited retention](LogDir::has_unlimited_retention). Default `false`.
    pub unlimited_retention_if_new: bool,
    /// `log.retention.check.interval.ms`. Default 5 minutes.
    pub retention_check_interval: Duration,
    /// `log.cleaner.backoff.ms`: how often to check for logs to compact; `None` disables compaction. Default 15
    /// seconds.
    pub compaction_check_interval: Option<Duration>,
    /// Maximum number of keys that one compaction pass handles, at about 48 bytes each. Default 2.8 million (128 MiB).
    pub compaction_keys_max: usize,
    /// `headwater.log.scrub.bytes.per.second`: the rate of the background check; 0 disables it. Default 8 MiB.
    pub scrub_bytes_per_second: u64,
    /// How often checkpoints are written, like `log.flush.offset.checkpoint.interval.ms` in Kafka. Default 1 minute.
    pub checkpoint_interval: Duration,
    /// Size at which the next file of the journal begins, in bytes. There are up to three. Default 32 MiB.
    pub journal_file_bytes: u64,
    /// Maximum number of files of sealed segments that are kept open. Default 512.
    pub open_files_max: usize,
    /// How many logs are opened or closed in parallel. Default 8.
    pub parallel_opens_max: usize,
}

impl LogDirOptions {
    /// Returns the default options for this node.
    pub fn new(node_id: i32) -> LogDirOptions {
        LogDirOptions {
            node_id,
            cluster_id: None,
            unlimited_retention_if_new: false,
            retention_check_interval: Duration::from_secs(5 * 60),
            compaction_check_interval: Some(Duration::from_secs(15)),
            compaction_keys_max: compaction_keys_in(128 << 20),
            scrub_bytes_per_second: 8 << 20,
            checkpoint_interval: Duration::from_secs(60),
            journal_file_bytes: 32 << 20,
            open_files_max: OPEN_FILES_MAX,
            parallel_opens_max: 8,
        }
    }
}

/// Why a data directory could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenDirError {
    /// Another process, or this one, is already using it.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// It belongs to another node or cluster.
    #[error("{} belongs to {what} {found}, not {expected}", directory.display())]
    Foreign {
        /// The data directory.
        directory: PathBuf,
        /// `node.id` or `cluster.id`.
        what: &'static str,
        /// The value in `meta.properties`.
        found: String,
        /// The requested value.
        expected: String,
    },
    /// A file of the directory is invalid.
    #[error("{}: {reason}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The directory does not exist.
    #[error("{} does not exist", directory.display())]
    Missing {
        /// The data directory.
        directory: PathBuf,
    },
    /// A storage error.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Flush statistics since the directory was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushCounters {
    /// fsyncs of log, index and snapshot files.
    pub fsyncs: u64,
    /// How often the flusher took logs from its queue.
    pub rounds: u64,
    /// Batches that became durable. One fsync can cover many.
    pub batches: u64,
}

/// A data directory. Clones refer to the same one. Dropping the last clone without [`LogDir::close`] is an unclean
/// shutdown.
#[derive(Clone)]
pub struct LogDir(Arc<Shared>);

/// The shared state of a directory, which its logs access through their context.
pub(crate) struct Shared {
    env: Env,
    directory: PathBuf,
    options: LogDirOptions,
    metadata: Metadata,
    cluster_id: Uuid,
    was_closed: bool,
    has_unlimited_retention: bool,
    /// Whether names that differ only in case are the same file here.
    ignores_case: bool,
    is_loaded: AtomicBool,
    health: Arc<Health>,
    reserve: Arc<Reserve>,
    descriptors: Arc<DescriptorCache>,
    counters: Arc<Counters>,
    /// Notified when a log has preallocated zeros, which must be trimmed later.
    pub(crate) preallocated: Arc<Notify>,
    /// Notified for a retention check before its time.
    retention_due: Arc<Notify>,
    /// Notified when damage is found in a log.
    pub(crate) damage_found: Notify,
    rechecks: Mutex<damage::Rechecks>,
    pub(crate) page_cache_survived: AtomicBool,
    pub(crate) flusher: Arc<Flusher>,
    pub(crate) journal: Arc<Journal>,
    logs: Mutex<BTreeMap<TopicPartition, Log>>,
    /// Held while the files are synced. Status queries must not take it, because they would wait for the disk.
    checkpoints: Mutex<Checkpoints>,
    /// The logs that could not be opened, with the damage if that was the reason. The directory is not marked as cleanly
    /// closed while there are any.
    unopened: Mutex<BTreeMap<TopicPartition, Option<Damage>>>,
    delayed: Mutex<removal::Delayed>,
    /// The syncs that make the folders of new logs durable.
    folder_syncs: SharedSync,
    lock: Mutex<Option<DirLock>>,
    tasks: Mutex<Vec<TaskHandle<()>>>,
    /// How often to check for logs to compact, unless compaction is disabled.
    compaction_interval: watch::Sender<Duration>,
    /// True from the start of [`LogDir::close`].
    closing: watch::Sender<bool>,
}

/// The state of the checkpoint files.
struct Checkpoints {
    written: CheckpointFiles,
    /// Checkpointed values of partitions that are not open. They are kept as they were at the start.
    carried: Offsets,
    /// The partitions that the files may contain. After a failed write, this includes deleted ones.
    listed: BTreeSet<TopicPartition>,
}

impl LogDir {
    /// Locks the directory, creates or checks `meta.properties`, and reads the checkpoints. Blocking.
    ///
    /// # Errors
    /// [`OpenDirError`]; [`OpenDirError::Lock`] names the process that holds the lock.
    pub fn open(env: Env, directory: &Path, options: LogDirOptions) -> Result<LogDir, OpenDirError> {
        let health = Arc::new(Health::new(directory));
        let counters = Arc::new(Counters::default());
        let descriptors = Arc::new(DescriptorCache::new(options.open_files_max));
        let mut context = Context::standalone(env.clone(), directory, false);
        context.health = Arc::clone(&health);
        context.counters = Arc::clone(&counters);
        crashsafe::create_private_dir(env.disk(), directory)
            .map_err(|error| context.write_failed(directory, "create", error))?;
        let lock = temporary::lock_to_keep(env.disk(), directory)?;
        let reserve = Arc::new(Reserve::open(env.clone(), directory));
        context.reserve = Some(Arc::clone(&reserve));
        let metadata = Metadata::open(&context, directory, &options)?;
        let has_unlimited_retention = metadata::has_unlimited_retention(env.disk(), directory)?;
        let cluster_id = metadata.cluster_id.parse().map_err(|_| OpenDirError::Malformed {
            path: directory.join(metadata::FILE_NAME),
            reason: format!("cluster.id `{}` is not a UUID", metadata.cluster_id),
        })?;
        let StoredOffsets { offsets: carried, clean_shutdown: was_closed, .. } =
            StoredOffsets::read_and_warn(env.disk(), directory)?;
        let upper_case = directory.join(metadata::FILE_NAME.to_ascii_uppercase());
        let ignores_case = env
            .disk()
            .exists(&upper_case)
            .map_err(|error| crate::context::read_failed(&upper_case, error))?;
        let pacer = Pacer::new(context.clone());
        let journal = Arc::new(Journal::new(context, directory, options.journal_file_bytes));
        Ok(LogDir(Arc::new(Shared {
            rechecks: Mutex::new(damage::Rechecks { since: env.now(), bytes: 0 }),
            damage_found: Notify::new(),
            page_cache_survived: AtomicBool::new(false),
            env,
            directory: directory.to_owned(),
            compaction_interval: watch::Sender::new(options.compaction_check_interval.unwrap_or_default()),
            options,
            metadata,
            cluster_id,
            was_closed,
            has_unlimited_retention,
            ignores_case,
            is_loaded: AtomicBool::new(false),
            health,
            reserve,
            descriptors,
            preallocated: Arc::default(),
            retention_due: Arc::default(),
            flusher: Arc::new(Flusher::new(Arc::clone(&journal), pacer, Arc::clone(&counters))),
            journal,
            counters,
            logs: Mutex::new(BTreeMap::new()),
            checkpoints: Mutex::new(Checkpoints {
                written: CheckpointFiles::default(),
                listed: carried.keys().cloned().collect(),
                carried,
            }),
            unopened: Mutex::default(),
            delayed: Mutex::default(),
            folder_syncs: SharedSync::default(),
            lock: Mutex::new(Some(lock)),
            tasks: Mutex::new(Vec::new()),
            closing: watch::Sender::new(false),
        })))
    }

    /// Returns the id of the node that a directory belongs to; `None` for a new directory. Blocking.
    ///
    /// # Errors
    /// [`OpenDirError::Malformed`], or a storage error.
    pub fn node_id_of(disk: &Disk, directory: &Path) -> Result<Option<i32>, OpenDirError> {
        Ok(Metadata::read(disk, directory)?.map(|metadata| metadata.node_id))
    }

    /// Returns whether the last process closed the directory cleanly.
    pub fn was_closed(&self) -> bool {
        self.0.was_closed
    }

    /// Returns whether topics keep their records unless a setting limits their age. The directory only stores this
    /// choice; the caller applies it.
    pub fn has_unlimited_retention(&self) -> bool {
        self.0.has_unlimited_retention
    }

    /// Durably gives [unlimited retention](Self::has_unlimited_retention) to a directory that is not open yet. Blocking.
    ///
    /// # Errors
    /// If the directory cannot be written.
    pub fn store_unlimited_retention(disk: &Disk, directory: &Path) -> io::Result<()> {
        disk.open(&directory.join(metadata::UNLIMITED_RETENTION_FILE), OpenMode::Create)?;
        disk.sync_dir(directory)
    }

    /// The data directory.
    pub fn path(&self) -> &Path {
        &self.0.directory
    }

    /// Returns the space for producers, without I/O. It is measured every second while records are written, and
    /// otherwise with each checkpoint.
    pub fn space(&self) -> Space {
        self.0.reserve.space()
    }

    /// Like [`LogDir::space`], but asks the file system first. Blocking.
    pub fn measure_space(&self) -> Space {
        self.0.reserve.measure_space()
    }

    /// Returns a function that releases reserved space for metadata if the disk has no other room. It does not keep
    /// the directory open.
    pub fn make_room_for_metadata(&self) -> Arc<dyn Fn() + Send + Sync> {
        let reserve = Arc::clone(&self.0.reserve);
        Arc::new(move || reserve.make_room())
    }

    /// Returns `cluster.id`.
    pub fn cluster_id(&self) -> Uuid {
        self.0.cluster_id
    }

    /// Returns `node.id`.
    pub fn node_id(&self) -> i32 {
        self.0.metadata.node_id
    }

    /// Returns `directory.id`.
    pub fn directory_id(&self) -> Uuid {
        self.0.id()
    }

    /// Returns why the directory is offline, or `None` if it is not.
    pub fn failure(&self) -> Option<Arc<DirectoryFailure>> {
        self.0.health.failure()
    }

    /// Returns the error of the last write that lacked disk space or file descriptors, if it is newer than `age_max`.
    pub fn lack_of_space_within(&self, age_max: Duration) -> Option<StorageError> {
        let (failed_at, error) = self.0.health.last_lack_of_space.lock().clone()?;
        (self.0.env.now() - failed_at < age_max).then_some(error)
    }

    /// Returns a channel that becomes true when the directory goes offline.
    pub fn watch_failure(&self) -> watch::Receiver<bool> {
        self.0.health.watch()
    }

    /// Returns the flush statistics.
    pub fn flush_counters(&self) -> FlushCounters {
        let counters = &self.0.counters;
        FlushCounters {
            fsyncs: counters.fsyncs.load(Ordering::Relaxed),
            rounds: counters.rounds.load(Ordering::Relaxed),
            batches: counters.batches.load(Ordering::Relaxed),
        }
    }

    /// Returns how long flushes of new records took: writes to the journal, and syncs of the files of one log.
    pub fn flush_latencies(&self) -> &Latencies {
        &self.0.counters.latencies
    }

    /// Returns how long a flush takes at the current load: the shortest of the last few, or zero until there are enough.
    pub fn flush_time(&self) -> Duration {
        self.0.flusher.flush_time()
    }

    /// Returns the open log of a partition.
    pub fn log(&self, partition: &TopicPartition) -> Option<Log> {
        self.0.logs().get(partition).cloned()
    }

    /// Returns all open logs, sorted by partition.
    pub fn logs(&self) -> Vec<Log> {
        self.0.logs().values().cloned().collect()
    }

    /// Durably creates the log of a new partition. Blocking.
    ///
    /// # Errors
    /// [`OpenError::Exists`] if the folder has a log, whether it is open or not, and [`OpenError::Foreign`].
    pub fn create_log(&self, identity: LogIdentity, config: LogConfig) -> Result<Log, OpenError> {
        let shared = &self.0;
        shared.own_context().check_in_place()?;
        shared.health.check()?;
        let partition = identity.topic_partition();
        let folder = shared.directory.join(partition.to_string());
        shared.finish_removal(shared.env.disk(), &partition)?;
        shared.check_unused(&partition)?;
        // The new partition must not inherit checkpointed offsets and records of a deleted one with the same name.
        shared.forget_offsets(&partition)?;
        shared.journal.discard(&partition, i64::MAX)?;
        shared.journal.discard_unrestored(&partition)?;
        let opened = shared.create_in(&folder, identity, config);
        if opened.is_err() {
            // The next attempt must not find an incomplete log. If the removal fails, too, that attempt reports that the
            // log exists.
            let _ = self.delete_log(&partition);
        }
        let log = opened?;
        shared.logs().insert(partition, log.clone());
        Ok(log)
    }

    /// Returns whether topics whose names differ only in case would share their folders.
    pub fn ignores_case(&self) -> bool {
        self.0.ignores_case
    }

    /// Deletes a partition: closes its log and durably frees the name of its folder. Other files in the folder stay.
    /// Does nothing if there is no folder. If another program holds a file, the deletion follows later. Blocking.
    ///
    /// # Errors
    /// [`StorageError`].
    pub fn delete_log(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        self.delete_logs(std::slice::from_ref(partition))
    }

    /// Like [`LogDir::delete_log`] for each partition, but syncs the directory and writes the checkpoints only once. Blocking.
    ///
    /// # Errors
    /// The first [`StorageError`]. The other partitions are deleted all the same.
    pub fn delete_logs(&self, partitions: &[TopicPartition]) -> Result<(), StorageError> {
        let mut moved = Vec::new();
        let remove =
            |partition| self.0.remove_folder(partition, Removal::Delete).map(|path| moved.extend(path));
        let removed = partitions.iter().map(remove).fold(Ok(()), Result::and);
        removed.and(self.0.note_removals(Removal::Delete, moved))
    }

    /// Closes the log of an unknown topic, if it is open, and renames its folder to `….<uuid>-stray`. The records are
    /// kept in case someone needs them. Blocking.
    ///
    /// # Errors
    /// [`StorageError`].
    pub fn set_aside(&self, partition: &TopicPartition) -> Result<Option<PathBuf>, StorageError> {
        if let Some(log) = self.log(partition) {
            // Journal entries refer to the folder by name, so they cannot be restored after the rename.
            log.flush()?;
        }
        let moved = self.0.remove_folder(partition, Removal::SetAside)?;
        self.0.note_removals(Removal::SetAside, Vec::from_iter(moved.clone())).map(|()| moved)
    }

    /// Writes all checkpoints, and the indexes and snapshots that shorten the next recovery. Blocking. Also runs
    /// periodically.
    ///
    /// # Errors
    /// [`StorageError`].
    pub fn checkpoint(&self) -> Result<(), StorageError> {
        self.0.checkpoint_logs();
        self.0.update_checkpoints(true)
    }

    /// Writes only the checkpoint files, including the high watermarks, if they have changed. Blocking.
    ///
    /// # Errors
    /// [`StorageError`].
    pub fn save_high_watermarks(&self) -> Result<(), StorageError> {
        self.0.update_checkpoints(true)
    }

    /// Applies retention to every log. Blocking. Also runs periodically.
    pub fn apply_retention(&self, now_ms: i64) {
        self.0.apply_retention(now_ms.into());
    }

    /// Returns `log.retention.check.interval.ms`.
    pub fn retention_check_interval(&self) -> Duration {
        self.0.options.retention_check_interval
    }

    /// Starts the next retention check now, in the background.
    pub fn start_retention_check(&self) {
        self.0.retention_due.notify_one();
    }

    /// Changes how often to check for logs to compact. Has no effect if compaction is disabled.
    pub fn set_compaction_check_interval(&self, interval: Duration) {
        self.0.compaction_interval.send_replace(interval);
    }

    /// Compacts every log that needs it. Blocking. Also runs periodically.
    pub fn compact(&self, now_ms: i64) {
        self.0.compact(now_ms.into());
    }

    /// Stops the tasks, closes every log, writes the clean-shutdown marker and releases the lock.
    ///
    /// # Errors
    /// The first error that prevented a clean shutdown. There is no marker then, but the lock is released.
    #[boxed]
    pub async fn close(&self) -> Result<(), StorageError> {
        let shared = &self.0;
        shared.closing.send_replace(true);
        shared.flusher.stop();
        let tasks = std::mem::take(&mut *shared.tasks.lock());
        for task in tasks {
            if let Err(error) = task.await {
                tracing::warn!(%error, "log directory task failed");
            }
        }
        let closing = Arc::clone(shared);
        let parallel_max = shared.options.parallel_opens_max;
        let closed = load::in_parallel(&shared.env, parallel_max, self.logs(), |log| log.close()).await;
        let outcome: Result<(), StorageError> = closed.into_iter().collect();
        let removing = Arc::clone(shared);
        shared.env.blocking(move || removing.finish_removals()).await;
        shared.flusher.pacer.finish_deletions().await;
        shared.env.blocking(move || closing.finish_closing(outcome)).await
    }
}

impl Shared {
    /// Returns `directory.id`.
    pub(crate) fn id(&self) -> Uuid {
        self.metadata.directory_id
    }

    fn logs(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, Log>> {
        self.logs.lock()
    }

    /// Returns whether the directory is closing, so that long work should stop early.
    pub(crate) fn is_closing(&self) -> bool {
        *self.closing.borrow()
    }

    fn checkpoints(&self) -> MutexGuard<'_, Checkpoints> {
        self.checkpoints.lock()
    }

    fn context(self: &Arc<Self>) -> Context {
        Context {
            env: self.env.clone(),
            health: Arc::clone(&self.health),
            descriptors: Arc::clone(&self.descriptors),
            counters: Arc::clone(&self.counters),
            directory: Arc::downgrade(self),
            reserve: Some(Arc::clone(&self.reserve)),
            read_only: false,
        }
    }

    /// Like [`Shared::context`], but without a reference to the directory. For work on the directory's own files.
    fn own_context(&self) -> Context {
        Context {
            env: self.env.clone(),
            health: Arc::clone(&self.health),
            descriptors: Arc::clone(&self.descriptors),
            counters: Arc::clone(&self.counters),
            directory: std::sync::Weak::new(),
            reserve: Some(Arc::clone(&self.reserve)),
            read_only: false,
        }
    }

    /// Durably writes the current recovery points and log starts. Takes no lock of a log except the one for its
    /// published offsets.
    pub(crate) fn write_checkpoints(&self) -> Result<(), StorageError> {
        self.update_checkpoints(false)
    }

    fn update_checkpoints(&self, with_high_watermarks: bool) -> Result<(), StorageError> {
        self.health.check()?;
        let mut checkpoints = self.checkpoints();
        let mut offsets = checkpoints.carried.clone();
        for (partition, log) in self.logs().iter() {
            offsets.insert(partition.clone(), log.checkpointed());
        }
        let context = self.own_context();
        let updated = checkpoints.written.update(&context, &self.directory, &offsets, with_high_watermarks);
        if updated.is_ok() {
            checkpoints.listed.clear();
        }
        checkpoints.listed.extend(offsets.into_keys());
        updated
    }

    /// Durably creates a log in an unused folder, or together with its folder.
    fn create_in(
        self: &Arc<Self>,
        folder: &Path,
        identity: LogIdentity,
        config: LogConfig,
    ) -> Result<Log, OpenError> {
        let context = self.context();
        let disk = self.env.disk();
        if disk.exists(folder).map_err(|error| crate::context::read_failed(folder, error))? {
            let (log, _) = Log::open_in(context, folder, identity, config, OpenHints::default())?;
            self.sync_directory()?;
            return Ok(log);
        }
        disk.create_dir_all(folder).map_err(|error| context.write_failed(folder, "create", error))?;
        let change = self.folder_syncs.changed();
        let log = Log::create_in(context, folder, identity, config)?;
        self.folder_syncs.cover(change, || self.sync_directory())?;
        Ok(log)
    }

    /// Makes the names of folders durable. No records depend on them yet, so a full disk is no reason to go offline.
    fn sync_directory(&self) -> Result<(), StorageError> {
        let synced = self.env.disk().sync_dir(&self.directory);
        synced.map_err(|error| self.own_context().write_failed(&self.directory, "fsync", error))
    }

    /// Adds a log that was opened. Its offsets are checkpointed from now on.
    fn add_opened(&self, log: &Log) {
        let partition = log.identity().topic_partition();
        let mut checkpoints = self.checkpoints();
        checkpoints.carried.remove(&partition);
        self.unopened.lock().remove(&partition);
        self.logs().insert(partition, log.clone());
    }

    fn forget_offsets(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        let is_listed = {
            let mut checkpoints = self.checkpoints();
            checkpoints.carried.remove(partition);
            checkpoints.listed.contains(partition)
        };
        if is_listed { self.write_checkpoints() } else { Ok(()) }
    }

    /// Returns the folder to which the name of a partition leads. It belongs to another topic if it is spelled otherwise.
    fn folder_of(&self, partition: &TopicPartition) -> Result<Option<PathBuf>, StorageError> {
        let disk = self.env.disk();
        let name = partition.to_string();
        let folder = self.directory.join(&name);
        let failed = |error| crate::context::read_failed(&folder, error);
        if !disk.has_entry(&folder).map_err(failed)? {
            return Ok(None);
        }
        let entries =
            if self.ignores_case { disk.read_dir(&self.directory).map_err(failed)? } else { Vec::new() };
        let stored = entries.into_iter().find(|entry| entry.name.eq_ignore_ascii_case(&name));
        Ok(Some(stored.map_or(folder, |entry| self.directory.join(entry.name))))
    }

    fn finish_closing(&self, closed: Result<(), StorageError>) -> Result<(), StorageError> {
        if !self.is_loaded.load(Ordering::Acquire) && self.logs().is_empty() {
            // Nothing was opened, so leave the checkpoints and the marker as they are.
            *self.lock.lock() = None;
            return closed;
        }
        let outcome = closed.and_then(|()| self.record_clean_shutdown());
        self.logs().clear();
        *self.lock.lock() = None;
        outcome
    }

    /// Writes the checkpoints, removes the journal, and writes the marker. All logs must be closed.
    fn record_clean_shutdown(&self) -> Result<(), StorageError> {
        self.update_checkpoints(true)?;
        self.journal.remove()?;
        // The marker applies to all partitions, and one that could not be opened was not closed cleanly.
        let is_clean = self.unopened.lock().is_empty();
        if is_clean { offsets::mark_clean(&self.own_context(), &self.directory) } else { Ok(()) }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        // After `close` there are no tasks left. Without it, they must be stopped here.
        self.flusher.stop();
        for task in self.tasks.get_mut() {
            task.abort();
        }
    }
}
