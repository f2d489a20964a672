//! [`Inner`]: the parts of a log that all clones of a [`Log`] share, and the order of their locks.
//!
//! | Part | Purpose |
//! |---|---|
//! | [`State`] | What an append changes |
//! | [`View`] | What readers see, without waiting for appends |
//! | [`Flushing`] | Making appended records durable |
//! | [`Compaction`] | How far the log was compacted, and how far it may be |
//! | [`Integrity`] | Which segments must exist, and which are damaged |
//! | [`Observers`] | Who is told when offsets change |
//!
//! # Lock order
//!
//! A thread that holds a lock only waits for locks in later rows.
//!
//! 1. `compaction.lock`
//! 2. `flush.lock`, the *flush lock*. A round of the flusher holds those of several logs, but never waits for one.
//! 3. `compaction.committed`
//! 4. `state`, the *state lock*
//! 5. `integrity.range`, `flush.scheduled_at`, the lock inside `observers.watch`, and the indexes of a segment
//! 6. `view.published`, `view.bounds`, `integrity.damage`, `flush.queue_state`, and a segment's open file and checked
//!    ranges
//!
//! The directory's journal and checkpoints visit many logs under their own locks, so they only take locks of row 6. The
//! listener may be called under the flush lock, so it must not flush, truncate or compact.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use headwater_env::sync::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;

use super::compact::Committed;
use super::preallocate::Preallocation;
use super::published::Published;
use super::read::BoundPosition;
use super::{LoadedLog, Log};
use crate::config::{LogConfig, LogIdentity, OpenHints};
use crate::context::Context;
use crate::epoch_cache::EpochCache;
use crate::error::{Damage, StorageError};
use crate::flusher::FlushState;
use crate::producer_state::{Draft, Producers};
use crate::segment::Segment;
use crate::segment_range::SegmentRange;
use crate::types::{LogListener, Progress};

/// The shared state of one log.
pub(crate) struct Inner {
    pub(crate) context: Context,
    pub(crate) identity: LogIdentity,
    /// See [`Log::instance`].
    pub(super) instance: u64,
    /// The folder when the log was opened. Deleting the log renames it.
    pub(crate) folder: Arc<Path>,
    pub(super) config: ArcSwap<LogConfig>,
    /// Set when the log is closed or deleted, under both the flush lock and the state lock. The holder of either lock
    /// therefore knows that an open log stays open.
    pub(super) closed: AtomicBool,
    state: Mutex<State>,
    pub(super) view: View,
    pub(super) flush: Flushing,
    pub(super) compaction: Compaction,
    pub(super) integrity: Integrity,
    pub(super) observers: Observers,
}

/// What an append changes. [`Inner::validate`] checks that it agrees with the [`View`].
pub(super) struct State {
    /// The last segment, which gets the appends.
    pub(super) active: Arc<Segment>,
    pub(super) preallocation: Preallocation,
    pub(super) producers: Producers,
    pub(super) draft: Draft,
    pub(super) epochs: EpochCache,
    /// Whether `leader-epoch-checkpoint` is out of date.
    pub(super) epochs_dirty: bool,
    /// Whether that file may exist. Without it, recovery rebuilds the epochs from the batches, so the first records of
    /// a new log need not wait for it.
    pub(super) may_have_epoch_file: bool,
    /// Sealed segments that are not on stable storage yet, oldest first.
    pub(super) unsynced: Vec<Arc<Segment>>,
    /// Segments that retention has removed from the log, but possibly not from the disk yet.
    pub(super) pending_deletion: Vec<Arc<Segment>>,
    /// Producer snapshots to write for the boundaries of unsynced segments: offset and content.
    pub(super) unsynced_snapshots: Vec<(i64, Arc<[u8]>)>,
    /// Number of files created or removed; `dir_changes_synced` is its value at the last sync of the folder.
    pub(super) dir_changes: u64,
    pub(super) dir_changes_synced: u64,
    /// Offset of the newest snapshot, and its position in the active segment.
    pub(super) snapshot_offset: i64,
    pub(super) snapshot_position: u64,
}

/// What readers see. They copy it, so they need no lock while they read files.
///
/// An append publishes its offsets last, so the bytes and index entries below the log end are always in place.
pub(super) struct View {
    /// Oldest first, and never empty. The list is replaced as a whole, under the state lock.
    pub(super) segments: ArcSwap<Vec<Arc<Segment>>>,
    published: Mutex<Published>,
    /// A cache of the last two positions at which reads had to stop, such as that of the high watermark.
    pub(super) bounds: Mutex<[Option<BoundPosition>; 2]>,
}

/// Making appended records durable.
#[derive(Default)]
pub(super) struct Flushing {
    /// Allows one flush, checkpoint, truncation, retention pass, replacement of segments or close at a time. Appends
    /// continue meanwhile. So the holder knows that no other thread truncates the log or moves the flushed offset.
    pub(super) lock: Mutex<()>,
    /// Where the log is in the directory's flusher.
    queue_state: Mutex<FlushState>,
    /// When the last flush that was scheduled for `flush.ms` starts.
    pub(super) scheduled_at: Mutex<Option<Instant>>,
    /// Whether the persisted log start is older than the last restart of the log. The next flush must persist it first.
    pub(super) is_start_outdated: AtomicBool,
    /// Whether the last flush failed because the disk was full.
    pub(super) lacks_space: AtomicBool,
    /// Batches appended since the last flush. Only statistics and the timing of the flusher's rounds depend on it.
    pub(super) unflushed_batches: AtomicU64,
}

/// How far the log was compacted, and how far it may be. A truncation lowers `cleaned` and `forgotten` to the new end.
pub(super) struct Compaction {
    /// Allows one compaction, or one inspection for a repair, at a time.
    pub(super) lock: Mutex<()>,
    /// A compacted segment whose files are not all in place yet. Changes under the flush lock.
    pub(super) committed: Mutex<Option<Committed>>,
    /// The log has been compacted below this offset. The next compaction reads keys from here.
    pub(super) cleaned: AtomicI64,
    /// See [`Log::forgotten`].
    pub(super) forgotten: AtomicI64,
    /// The log end when the log was opened or last truncated. It is unknown which transactions below it have an
    /// uncommitted marker, so compaction waits until the high watermark reaches it.
    pub(super) reloaded_to: AtomicI64,
    /// See [`Log::set_replicated_offset`].
    pub(super) replicated: AtomicI64,
    /// See [`Log::set_compaction_limit`].
    pub(super) limit: AtomicI64,
}

/// What is known about lost and damaged files.
pub(super) struct Integrity {
    /// The segments that must exist, as the folder records it. Changes under the flush lock.
    pub(super) range: Mutex<Option<SegmentRange>>,
    /// The first damage that was found in each file.
    pub(super) damage: Mutex<BTreeMap<PathBuf, Damage>>,
}

/// Who is told when offsets change.
pub(super) struct Observers {
    /// See [`Log::watch`]. The value is only updated while there are receivers.
    pub(super) watch: watch::Sender<Progress>,
    /// See [`Log::set_listener`].
    pub(super) listener: OnceLock<Arc<dyn LogListener>>,
}

/// Which offset moved, for the listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moved {
    LogEnd,
    Flushed,
}

impl Inner {
    /// Creates the log from its loaded parts. There must be at least one segment.
    pub(super) fn new(
        context: Context,
        identity: LogIdentity,
        config: LogConfig,
        hints: OpenHints,
        mut loaded: LoadedLog,
    ) -> Inner {
        debug_assert!(loaded.log_start <= loaded.log_end, "a loaded log starts after its end");
        let high_watermark =
            hints.high_watermark.clamp(loaded.log_start, loaded.log_end.max(loaded.log_start));
        loaded.producers.on_high_watermark(high_watermark);
        let active = loaded.active;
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
        let inner = Inner {
            context,
            identity,
            instance: active.id(),
            folder: loaded.folder,
            config: ArcSwap::from_pointee(config),
            closed: AtomicBool::new(false),
            state: Mutex::new(State {
                active,
                preallocation: loaded.preallocation,
                producers: loaded.producers,
                draft: Draft::default(),
                epochs: loaded.epochs,
                epochs_dirty: loaded.unflushed.epochs,
                may_have_epoch_file: loaded.unflushed.has_epoch_file,
                unsynced: loaded.unflushed.segments,
                pending_deletion: Vec::new(),
                unsynced_snapshots: loaded.unflushed.snapshots,
                dir_changes: u64::from(loaded.unflushed.dir_needs_sync),
                dir_changes_synced: 0,
                snapshot_offset: loaded.snapshot_offset,
                snapshot_position,
            }),
            view: View {
                segments: ArcSwap::from_pointee(loaded.segments),
                published: Mutex::new(published),
                bounds: Mutex::default(),
            },
            flush: Flushing::default(),
            compaction: Compaction {
                lock: Mutex::default(),
                committed: Mutex::default(),
                cleaned: AtomicI64::new(hints.cleaned.min(loaded.log_end)),
                forgotten: AtomicI64::new(hints.forgotten.min(loaded.log_end)),
                reloaded_to: AtomicI64::new(loaded.log_end),
                replicated: AtomicI64::new(0),
                limit: AtomicI64::new(i64::MAX),
            },
            integrity: Integrity { range: Mutex::new(loaded.range), damage: Mutex::default() },
            observers: Observers {
                watch: watch::Sender::new(published.progress()),
                listener: OnceLock::new(),
            },
        };
        inner.validate(&inner.state());
        inner
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn published(&self) -> Published {
        *self.published_mut()
    }

    pub(super) fn published_mut(&self) -> MutexGuard<'_, Published> {
        self.view.published.lock()
    }

    pub(super) fn lock_flushing(&self) -> MutexGuard<'_, ()> {
        self.flush.lock.lock()
    }

    pub(crate) fn queue_state(&self) -> MutexGuard<'_, FlushState> {
        self.flush.queue_state.lock()
    }

    /// Checks the invariants of the log in debug builds. Call this after a complete change, while the log is not
    /// abandoned.
    pub(super) fn validate(&self, state: &State) {
        if !cfg!(debug_assertions) {
            return;
        }
        let active = &state.active;
        let published = self.published();
        published.validate();
        debug_assert_eq!(published.active_base, active.base_offset());
        debug_assert_eq!(published.active_size, active.size());
        debug_assert!(active.durable() <= active.size(), "more bytes are durable than were written");
        let last = self.view.segments.load().last().map(|last| last.id());
        debug_assert_eq!(last, Some(active.id()), "the active segment is not the last one");
        let newest_unsynced = state.unsynced.last().map(|sealed| sealed.id());
        debug_assert_ne!(newest_unsynced, Some(active.id()), "the active segment counts as sealed");
        debug_assert!(state.dir_changes_synced <= state.dir_changes);
    }

    /// Checks in debug builds that the flush lock is taken. A mutex cannot tell which thread holds it.
    #[track_caller]
    pub(super) fn debug_assert_flush_locked(&self) {
        debug_assert!(self.flush.lock.try_lock().is_none(), "the caller must hold the flush lock");
    }

    /// Returns an error if the log is closed or its directory is offline.
    pub(super) fn check_open(&self) -> Result<(), StorageError> {
        if self.closed.load(Ordering::Acquire) {
            return Err(StorageError::Closed);
        }
        self.context.health.check()
    }

    pub(super) fn send_progress(&self) {
        let watch = &self.observers.watch;
        if watch.receiver_count() > 0 {
            // Read the offsets inside the watch's lock, so that concurrent calls cannot publish an older value last.
            watch.send_modify(|value| *value = self.published().progress());
        }
    }

    /// Notifies receivers and the listener. The caller may hold the flush lock, but no later one, because the listener
    /// calls back into the log.
    pub(crate) fn notify(&self, moved: Moved) {
        self.send_progress();
        if let Some(listener) = self.observers.listener.get() {
            match moved {
                Moved::LogEnd => listener.log_end_changed(),
                Moved::Flushed => listener.flushed_changed(),
            }
        }
    }

    /// Durably makes the journal's entries for segments below `below` obsolete. Does nothing for a standalone log. The
    /// caller holds the flush lock.
    pub(super) fn discard_journal(&self, below: i64) -> Result<(), StorageError> {
        self.debug_assert_flush_locked();
        match self.context.directory.upgrade() {
            Some(directory) => directory.journal.discard(&self.identity.topic_partition(), below),
            None => Ok(()),
        }
    }

    /// Queues the log in the directory's flusher. Does nothing for a standalone log.
    pub(super) fn wake_flusher(&self, log: &Log) {
        if let Some(directory) = self.context.directory.upgrade() {
            directory.flusher.mark(log);
        }
    }

    /// Returns the index of the segment that contains `offset`: the last one whose base offset is not above it.
    pub(super) fn floor(segments: &[Arc<Segment>], offset: i64) -> Option<usize> {
        segments.partition_point(|segment| segment.base_offset() <= offset).checked_sub(1)
    }
}
