//! [`Log`]: the segments, offsets and producer state of one partition.
//!
//! ```text
//!   append ──► state lock ──► check, roll if needed, write, index ──► published ──► listener, flusher
//!   read   ──► segments (a list behind Arc) + published (a copy) ──► index ──► byte range
//!   flush  ──► flush lock ──► new bytes to the journal, or sync the segments ──► published
//! ```
//!
//! Lock order: flush lock, state, indexes of a segment, published. Readers take neither of the first two. All methods
//! except append, read and the accessors block, and belong on the environment's blocking pool.

mod append;
mod compact;
mod copy;
mod damage;
mod flush;
mod load;
mod preallocate;
#[cfg(test)]
mod races;
mod read;
mod recover;
mod repair;
mod retain;
mod scrub;
mod search;
mod truncate;
mod write_back;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

pub(crate) use append::marker_of;
use arc_swap::ArcSwap;
pub use compact::Compacted;
pub use copy::{CheckedCopy, CopyEnd};
pub(crate) use damage::mark_incomplete;
pub(crate) use flush::{FlushPlan, Tail};
use headwater_env::Env;
use headwater_env::sync::{Mutex, MutexGuard};
pub(crate) use load::{LoadedLog, load};
use preallocate::Preallocation;
pub(crate) use preallocate::TRIM_DELAY;
pub use retain::Expiring;
pub(crate) use retain::Limits;
pub(crate) use scrub::Scrub;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::config::{LogConfig, LogIdentity, OpenHints};
use crate::context::{Context, read_failed};
use crate::epoch_cache::EpochCache;
use crate::error::{Damage, OpenError, StorageError};
use crate::flusher::FlushState;
use crate::producer_state::{Draft, Producers};
use crate::replacement::finish_interrupted;
use crate::segment::Segment;
use crate::segment_range::SegmentRange;
use crate::types::{Confirmation, EpochEnd, EpochStart, LogListener, ProducerView, Progress, RecoveryReport};

/// The log of one partition. Clones refer to the same log.
#[derive(Clone)]
pub struct Log(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) context: Context,
    pub(crate) identity: LogIdentity,
    instance: u64,
    /// The folder when the log was opened. Deleting the log renames it.
    pub(crate) folder: Arc<Path>,
    config: ArcSwap<LogConfig>,
    state: Mutex<State>,
    segments: ArcSwap<Vec<Arc<Segment>>>,
    published: Mutex<Published>,
    /// Allows one flush, truncation, checkpoint or close at a time.
    flushing: Mutex<()>,
    /// Allows one compaction at a time. Take this lock before all others.
    compacting: Mutex<()>,
    /// The first damage that was found in each file.
    damage: Mutex<BTreeMap<PathBuf, Damage>>,
    /// The segments that must exist, as the folder records it. Changes under the flush lock.
    range: Mutex<Option<SegmentRange>>,
    /// A compacted segment whose files are not all in place yet. Changes under the flush lock.
    committed: Mutex<Option<compact::Committed>>,
    /// The log has been compacted below this offset. The next compaction reads keys from here.
    cleaned: AtomicI64,
    /// The log end when the log was opened or last truncated. It is unknown which transactions below it have an
    /// uncommitted marker, so compaction waits until the high watermark reaches it.
    reloaded_to: AtomicI64,
    /// See [`Log::set_replicated_offset`].
    replicated: AtomicI64,
    /// See [`Log::set_compaction_limit`].
    compaction_limit: AtomicI64,
    /// See [`Log::forgotten`].
    forgotten: AtomicI64,
    watch: watch::Sender<Progress>,
    listener: OnceLock<Arc<dyn LogListener>>,
    pub(crate) flush_state: Mutex<FlushState>,
    /// When the last flush that was scheduled for `flush.ms` starts.
    flush_scheduled: Mutex<Option<Instant>>,
    /// Whether the persisted log start is older than the last restart of the log.
    is_start_outdated: AtomicBool,
    /// Whether the last flush failed because the disk was full.
    lacks_space: AtomicBool,
    /// Set when the log is closed or deleted.
    closed: AtomicBool,
    /// Batches appended since the last flush, for the flush statistics.
    unflushed_batches: AtomicU64,
    bounds: Mutex<[Option<read::BoundPosition>; 2]>,
}

/// The state that appends change, under the log's lock.
struct State {
    active: Arc<Segment>,
    preallocation: Preallocation,
    producers: Producers,
    draft: Draft,
    epochs: EpochCache,
    /// Whether `leader-epoch-checkpoint` is out of date.
    epochs_dirty: bool,
    /// Sealed segments that are not on stable storage yet, oldest first.
    unsynced: Vec<Arc<Segment>>,
    /// Segments that retention has removed from the log, but possibly not from the disk yet.
    pending_deletion: Vec<Arc<Segment>>,
    /// Producer snapshots to write for the boundaries of unsynced segments: offset and content.
    unsynced_snapshots: Vec<(i64, Arc<[u8]>)>,
    /// Number of files created or removed; `dir_changes_synced` is its value at the last sync of the folder.
    dir_changes: u64,
    dir_changes_synced: u64,
    /// Offset of the newest snapshot, and its position in the active segment.
    snapshot_offset: i64,
    snapshot_position: u64,
}

/// The offsets that readers see, changed atomically. `log_start <= high_watermark <= log_end` and
/// `synced <= flushed <= log_end`.
#[derive(Clone, Copy, Debug)]
struct Published {
    log_start: i64,
    log_end: i64,
    /// Everything below is on stable storage, in the log's files or in the journal.
    flushed: i64,
    /// The recovery point: everything below is on stable storage in the log's files.
    synced: i64,
    high_watermark: i64,
    first_unstable: Option<i64>,
    active_base: i64,
    active_size: u64,
    /// Incremented by every truncation, which invalidates cached positions.
    generation: u64,
}

impl Published {
    fn progress(&self) -> Progress {
        let last_stable =
            self.first_unstable.map_or(self.high_watermark, |first| first.min(self.high_watermark));
        Progress {
            log_start: self.log_start,
            log_end: self.log_end,
            flushed: self.flushed,
            high_watermark: self.high_watermark,
            last_stable: last_stable.max(self.log_start),
        }
    }
}

/// Which offset moved, for the listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moved {
    LogEnd,
    Flushed,
}

impl Log {
    /// Opens the log in `folder`, or creates one there, outside any [`LogDir`](crate::LogDir).
    ///
    /// Such a log has no flusher and no checkpoints. Call [`Log::flush`] to make appends durable, also those that were
    /// recovered after an unclean shutdown, and pass the right `hints` at the next open to preserve the effect of
    /// [`Log::delete_records_before`] and [`Log::truncate_to`]. Blocking.
    ///
    /// # Errors
    /// [`OpenError`], for example if there is damage below the recovery point.
    pub fn open(
        env: Env,
        folder: &Path,
        identity: LogIdentity,
        config: LogConfig,
        hints: OpenHints,
    ) -> Result<(Log, RecoveryReport), OpenError> {
        let directory = headwater_env::crashsafe::parent(folder).to_owned();
        Log::open_in(Context::standalone(env, &directory, false), folder, identity, config, hints)
    }

    pub(crate) fn open_in(
        context: Context,
        folder: &Path,
        identity: LogIdentity,
        config: LogConfig,
        hints: OpenHints,
    ) -> Result<(Log, RecoveryReport), OpenError> {
        repair::prepare_folder(&context, folder, &identity)?;
        finish_interrupted(context.env.disk(), folder).map_err(|error| read_failed(folder, error))?;
        let mut loaded = load(&context, folder, &config, hints)?;
        repair::apply(&context, &mut loaded)?;
        let report = std::mem::take(&mut loaded.report);
        let is_new = loaded.repairs.create;
        let log = Log::from_loaded(context, identity, config, hints, loaded);
        if is_new {
            log.flush()?;
        }
        Ok((log, report))
    }

    /// Creates the log from its loaded parts. There must be at least one segment.
    pub(crate) fn from_loaded(
        context: Context,
        identity: LogIdentity,
        config: LogConfig,
        hints: OpenHints,
        mut loaded: LoadedLog,
    ) -> Log {
        let high_watermark =
            hints.high_watermark.clamp(loaded.log_start, loaded.log_end.max(loaded.log_start));
        loaded.producers.on_high_watermark(high_watermark);
        let active = Arc::clone(&loaded.active);
        let published = Published {
            log_start: loaded.log_start,
            log_end: loaded.log_end,
            flushed: loaded.flushed,
            synced: loaded.flushed,
            high_watermark,
            first_unstable: loaded.producers.first_unstable(),
            active_base: active.base_offset(),
            active_size: active.size(),
            generation: 0,
        };
        if loaded.flushed == loaded.log_end {
            active.set_durable(active.size());
        }
        let snapshot_position = if loaded.snapshot_offset == loaded.log_end { active.size() } else { 0 };
        let state = State {
            active,
            preallocation: loaded.preallocation,
            producers: loaded.producers,
            draft: Draft::default(),
            epochs: loaded.epochs,
            epochs_dirty: loaded.unflushed.epochs,
            unsynced: loaded.unflushed.segments,
            pending_deletion: Vec::new(),
            unsynced_snapshots: loaded.unflushed.snapshots,
            dir_changes: u64::from(loaded.unflushed.dir_needs_sync),
            dir_changes_synced: 0,
            snapshot_offset: loaded.snapshot_offset,
            snapshot_position,
        };
        Log(Arc::new(Inner {
            context,
            identity,
            instance: loaded.active.id(),
            folder: loaded.folder,
            config: ArcSwap::from_pointee(config),
            state: Mutex::new(state),
            segments: ArcSwap::from_pointee(loaded.segments),
            published: Mutex::new(published),
            flushing: Mutex::new(()),
            compacting: Mutex::new(()),
            damage: Mutex::default(),
            range: Mutex::new(loaded.range),
            committed: Mutex::default(),
            cleaned: AtomicI64::new(hints.cleaned.min(loaded.log_end)),
            reloaded_to: AtomicI64::new(loaded.log_end),
            replicated: AtomicI64::new(0),
            compaction_limit: AtomicI64::new(i64::MAX),
            forgotten: AtomicI64::new(hints.forgotten.min(loaded.log_end)),
            watch: watch::Sender::new(published.progress()),
            listener: OnceLock::new(),
            flush_state: Mutex::default(),
            flush_scheduled: Mutex::new(None),
            is_start_outdated: AtomicBool::new(false),
            lacks_space: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            unflushed_batches: AtomicU64::new(0),
            bounds: Mutex::new([None; 2]),
        }))
    }

    /// Returns the partition of this log.
    pub fn identity(&self) -> &LogIdentity {
        &self.0.identity
    }

    /// Returns a number that is different each time a log is opened in this process.
    pub fn instance(&self) -> u64 {
        self.0.instance
    }

    /// Returns the partition's folder.
    pub fn folder(&self) -> &Path {
        &self.0.folder
    }

    /// Returns the current settings.
    pub fn config(&self) -> Arc<LogConfig> {
        self.0.config.load_full()
    }

    /// Replaces the settings.
    pub fn set_config(&self, config: LogConfig) {
        self.0.config.store(Arc::new(config));
        // A flush without work does no I/O.
        self.0.wake_flusher(self);
    }

    /// Returns a consistent copy of all offsets.
    pub fn progress(&self) -> Progress {
        self.0.published().progress()
    }

    /// Returns the first readable offset.
    pub fn log_start(&self) -> i64 {
        self.0.published().log_start
    }

    /// Returns the offset after the last record.
    pub fn log_end(&self) -> i64 {
        self.0.published().log_end
    }

    /// Returns the high watermark. Only [`Log::set_high_watermark`], truncation and deletion change it.
    pub fn high_watermark(&self) -> i64 {
        self.0.published().high_watermark
    }

    /// Returns the last stable offset: everything below it is committed and not part of an open transaction.
    pub fn last_stable(&self) -> i64 {
        self.progress().last_stable
    }

    /// Returns the offset below which everything is on stable storage.
    pub fn flushed(&self) -> i64 {
        self.0.published().flushed
    }

    /// Returns the offset below which the log's files are on stable storage. The journal may have later records.
    pub fn recovery_point(&self) -> i64 {
        self.0.published().synced
    }

    /// Returns what the directory's checkpoints should contain about this log.
    pub(crate) fn checkpointed(&self) -> OpenHints {
        let published = self.0.published();
        OpenHints {
            recovery_point: published.synced,
            log_start: published.log_start,
            is_start_exact: true,
            high_watermark: published.high_watermark,
            cleaned: self.cleaned(),
            forgotten: self.forgotten(),
            clean_shutdown: false,
        }
    }

    /// Returns whether the last flush failed because the disk was full. It is retried.
    pub fn is_waiting_for_space(&self) -> bool {
        self.0.lacks_space.load(Ordering::Acquire)
    }

    /// Returns the offset below which the log has been compacted; 0 before the first compaction.
    pub fn cleaned(&self) -> i64 {
        self.0.cleaned.load(Ordering::Relaxed)
    }

    /// Returns the size of all segments in bytes.
    pub fn size(&self) -> u64 {
        self.0.segments.load().iter().map(|segment| segment.size()).sum()
    }

    /// Returns the number of segments.
    pub fn segment_count(&self) -> usize {
        self.0.segments.load().len()
    }

    /// Returns the newest leader epoch in the log.
    pub fn leader_epoch(&self) -> Option<i32> {
        self.0.state().epochs.latest()
    }

    /// Returns every leader epoch with its start offset, oldest first.
    pub fn leader_epochs(&self) -> Vec<EpochStart> {
        self.0.state().epochs.entries().to_vec()
    }

    /// Returns the end offset of the largest epoch that is not above `epoch` (KIP-101, KIP-279).
    pub fn end_offset_for_epoch(&self, epoch: i32) -> EpochEnd {
        let state = self.0.state();
        state.epochs.end_offset_for(epoch, self.log_end())
    }

    /// Returns whether all records of `epoch` and of older epochs were deleted from the start of the log. It is then
    /// unknown where this epoch ended.
    pub fn begins_after_epoch(&self, epoch: i32) -> bool {
        let first = self.0.state().epochs.entries().first().copied();
        first.is_some_and(|EpochStart { epoch: first, start_offset: start }| {
            (0..first).contains(&epoch) && start > 0 && start == self.log_start()
        })
    }

    /// Records that leader epoch `epoch` begins at `start_offset`. Durable with the next flush.
    pub fn assign_leader_epoch(&self, epoch: i32, start_offset: i64) {
        let mut state = self.0.state();
        if state.epochs.assign(epoch, start_offset) {
            state.epochs_dirty = true;
        }
    }

    /// Returns the token for verifying a producer's transaction. Take it before you ask the transaction coordinator
    /// whether this partition is part of the transaction, and pass it with
    /// [`Origin::ClientInTransaction`](crate::Origin::ClientInTransaction) once the coordinator has confirmed.
    pub fn confirmation(&self, producer_id: i64) -> Confirmation {
        self.0.state().producers.confirmation(producer_id)
    }

    /// Returns whether the producer has an open transaction in this log. It can continue one without asking the
    /// coordinator.
    pub fn is_in_transaction(&self, producer_id: i64, producer_epoch: i16) -> bool {
        self.0.state().producers.is_in_transaction(producer_id, producer_epoch)
    }

    /// Returns the producers that the log has state for, by producer id.
    pub fn producers(&self) -> Vec<ProducerView> {
        self.0.state().producers.views().collect()
    }

    /// Returns the number of producer ids in memory.
    pub fn producer_count(&self) -> usize {
        self.0.state().producers.count()
    }

    /// Returns whether the log remembers a batch or a marker of this producer.
    pub fn has_producer(&self, producer_id: i64) -> bool {
        self.0.state().producers.contains(producer_id)
    }

    /// Forgets the producers without an open transaction that have been idle for `idle_ms`. Returns their number.
    pub fn expire_producers(&self, now_ms: i64, idle_ms: i64) -> usize {
        let producers = &mut self.0.state().producers;
        let before = producers.count();
        producers.remove_expired(now_ms, idle_ms);
        before - producers.count()
    }

    /// Returns when the oldest open transaction arrived, or when the log was opened or truncated if that is later. The
    /// timestamps of its records are not used, because producers choose them.
    pub fn transaction_open_since_ms(&self) -> Option<i64> {
        self.0.state().producers.open_since_ms()
    }

    /// Advances the high watermark, clamped to the bounds of the log, and returns the new value.
    ///
    /// Lower values are ignored; only truncation lowers the high watermark.
    pub fn set_high_watermark(&self, offset: i64) -> i64 {
        let unstable = self.0.published().first_unstable.is_some();
        // The append lock is only needed if there are transactions to complete.
        let mut state = unstable.then(|| self.0.state());
        let mut published = self.0.published_mut();
        let target = offset.clamp(published.log_start, published.log_end).max(published.high_watermark);
        if target == published.high_watermark {
            return target;
        }
        published.high_watermark = target;
        if let Some(state) = &mut state {
            state.producers.on_high_watermark(target);
            published.first_unstable = state.producers.first_unstable();
        }
        drop(published);
        drop(state);
        self.0.send_progress();
        target
    }

    /// Returns a channel with the current offsets. Intermediate values may be skipped.
    pub fn watch(&self) -> watch::Receiver<Progress> {
        let receiver = self.0.watch.subscribe();
        // The value is not updated while there are no receivers.
        self.0.send_progress();
        receiver
    }

    /// Sets the listener for changed offsets. Only the first call has an effect.
    pub fn set_listener(&self, listener: Arc<dyn LogListener>) {
        self.0.listener.set(listener).ok();
    }

    pub(crate) fn notify_failed(&self) {
        if let Some(listener) = self.0.listener.get() {
            listener.failed();
        }
    }

    /// Returns the producer state in the format of a snapshot. For tests.
    #[doc(hidden)]
    pub fn producer_snapshot(&self) -> Vec<u8> {
        self.0.state().producers.to_snapshot()
    }
}

impl Inner {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn published(&self) -> Published {
        *self.published_mut()
    }

    fn published_mut(&self) -> MutexGuard<'_, Published> {
        self.published.lock()
    }

    fn lock_flushing(&self) -> MutexGuard<'_, ()> {
        self.flushing.lock()
    }

    /// Returns an error if the log is closed or its directory is offline.
    fn check_open(&self) -> Result<(), StorageError> {
        if self.closed.load(Ordering::Acquire) {
            return Err(StorageError::Closed);
        }
        self.context.health.check()
    }

    fn send_progress(&self) {
        if self.watch.receiver_count() > 0 {
            // Read the offsets inside the watch's lock, so that concurrent calls cannot publish an older value last.
            self.watch.send_modify(|value| *value = self.published().progress());
        }
    }

    /// Notifies receivers and the listener. Must be called without any lock.
    pub(crate) fn notify(&self, moved: Moved) {
        self.send_progress();
        if let Some(listener) = self.listener.get() {
            match moved {
                Moved::LogEnd => listener.log_end_changed(),
                Moved::Flushed => listener.flushed_changed(),
            }
        }
    }

    /// Durably makes the journal's entries for segments below `below` obsolete. Does nothing for a standalone log. The
    /// caller holds the flush lock.
    fn discard_journal(&self, below: i64) -> Result<(), StorageError> {
        match self.context.directory.upgrade() {
            Some(directory) => directory.journal.discard(&self.identity.topic_partition(), below),
            None => Ok(()),
        }
    }

    /// Queues the log in the directory's flusher. Does nothing for a standalone log.
    fn wake_flusher(&self, log: &Log) {
        if let Some(directory) = self.context.directory.upgrade() {
            directory.flusher.mark(log);
        }
    }

    /// Returns the index of the segment that contains `offset`: the last one whose base offset is not above it.
    fn floor(segments: &[Arc<Segment>], offset: i64) -> Option<usize> {
        segments.partition_point(|segment| segment.base_offset() <= offset).checked_sub(1)
    }
}
