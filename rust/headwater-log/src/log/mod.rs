//! [`Log`]: the segments, offsets and producer state of one partition.
//!
//! ```text
//!   append ──► state lock ──► check, roll if needed, write, index ──► published ──► listener, flusher
//!   read   ──► segments (a list behind Arc) + published (a copy) ──► index ──► byte range
//!   flush  ──► flush lock ──► new bytes to the journal, or sync the segments ──► published
//! ```
//!
//! [`inner`] describes the parts of a log and the order of their locks. All methods except append, read and the
//! accessors block, and belong on the environment's blocking pool.

mod append;
mod compact;
mod copy;
mod damage;
mod flush;
mod inner;
mod load;
mod preallocate;
mod published;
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

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub(crate) use append::marker_of;
pub use compact::Compacted;
pub use copy::{CheckedCopy, CopyEnd};
pub(crate) use damage::mark_incomplete;
pub(crate) use flush::{FlushPlan, Tail};
use headwater_env::Env;
use inner::State;
pub(crate) use inner::{Inner, Moved};
pub(crate) use load::{LoadedLog, load};
pub(crate) use preallocate::TRIM_DELAY;
use published::Published;
pub use retain::Expiring;
pub(crate) use retain::Limits;
pub(crate) use scrub::Scrub;
use tokio::sync::watch;

use crate::config::{LogConfig, LogIdentity, OpenHints};
use crate::context::{Context, read_failed};
use crate::error::OpenError;
use crate::replacement::finish_interrupted;
use crate::types::{Confirmation, EpochEnd, EpochStart, LogListener, ProducerView, Progress, RecoveryReport};

/// The log of one partition. Clones refer to the same log.
#[derive(Clone)]
pub struct Log(pub(crate) Arc<Inner>);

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
        let is_new_folder = repair::create_folder(&context, folder)?;
        repair::mark_folder(&context, folder, &identity)?;
        finish_interrupted(context.env.disk(), folder).map_err(|error| read_failed(folder, error))?;
        Log::open_marked(context, folder, identity, config, hints, is_new_folder)
    }

    /// Creates a log in a folder that was just created. All of it is durable afterwards, except the name of the folder.
    pub(crate) fn create_in(
        context: Context,
        folder: &Path,
        identity: LogIdentity,
        config: LogConfig,
    ) -> Result<Log, OpenError> {
        repair::mark_new_folder(&context, folder, &identity)?;
        Log::open_marked(context, folder, identity, config, OpenHints::default(), true).map(|(log, _)| log)
    }

    fn open_marked(
        context: Context,
        folder: &Path,
        identity: LogIdentity,
        config: LogConfig,
        hints: OpenHints,
        is_new_folder: bool,
    ) -> Result<(Log, RecoveryReport), OpenError> {
        let mut loaded = load(&context, folder, &config, hints)?;
        repair::apply(&context, &mut loaded, is_new_folder)?;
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
        loaded: LoadedLog,
    ) -> Log {
        Log(Arc::new(Inner::new(context, identity, config, hints, loaded)))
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
        self.0.flush.lacks_space.load(Ordering::Acquire)
    }

    /// Returns the offset below which the log has been compacted; 0 before the first compaction.
    pub fn cleaned(&self) -> i64 {
        self.0.compaction.cleaned.load(Ordering::Relaxed)
    }

    /// Returns the size of all segments in bytes.
    pub fn size(&self) -> u64 {
        self.0.view.segments.load().iter().map(|segment| segment.size()).sum()
    }

    /// Returns the number of segments.
    pub fn segment_count(&self) -> usize {
        self.0.view.segments.load().len()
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
        let Some(EpochStart { epoch: first_epoch, start_offset }) = first else { return false };
        (0..first_epoch).contains(&epoch) && start_offset > 0 && start_offset == self.log_start()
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
        let has_transactions = self.0.published().first_unstable.is_some();
        // The state lock is only needed if there are transactions to complete.
        let mut state = if has_transactions { Some(self.0.state()) } else { None };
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
        let receiver = self.0.observers.watch.subscribe();
        // The value is not updated while there are no receivers.
        self.0.send_progress();
        receiver
    }

    /// Sets the listener for changed offsets. Only the first call has an effect.
    pub fn set_listener(&self, listener: Arc<dyn LogListener>) {
        self.0.observers.listener.set(listener).ok();
    }

    pub(crate) fn notify_failed(&self) {
        if let Some(listener) = self.0.observers.listener.get() {
            listener.failed();
        }
    }

    /// Returns the producer state in the format of a snapshot. For tests.
    #[doc(hidden)]
    pub fn producer_snapshot(&self) -> Vec<u8> {
        self.0.state().producers.to_snapshot()
    }
}
