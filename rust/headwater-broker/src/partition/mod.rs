//! A replica of a partition on this broker: its log, its role (leader or follower), and the requests that wait for it.
//!
//! ```text
//!   Leader     append ──▶ Log ──(log end, flushed)──▶ ReplicaState ──(HW)──▶ Log::set_high_watermark
//!                 followers: Fetched ───────────────────────▲       └───────▶ Waiters: acks, long polls
//!   Follower   fetched records ──▶ Log ──(flushed)──▶ the next fetch, or a flush report; see `replication`
//! ```
//!
//! The log notifies its listener when offsets change, on the thread that changed them. On the leader, the partition
//! then computes the high watermark with the pure [`ReplicaState`](replica::ReplicaState) and wakes the requests that wait for it. An idle
//! partition has no tasks.
//!
//! The role comes from the metadata and changes with the leader epoch ([`Partition::take_role`]). Appends hold a read
//! lock on `role_lock`, so none is in progress while the role changes. A wait for an acknowledgement belongs to one
//! epoch, because the same offset may contain another record in the next one.

mod follower;
mod holds;
mod local_partitions;
mod mirror;
mod pending_partitions;
mod replica;
mod role;
mod table;
mod waiters;

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
pub(crate) use follower::{Flow, FollowError, Position};
use headwater_env::Env;
use headwater_env::sync::{Mutex, RwLock};
use headwater_log::{
    AppendError, Appended, Isolation, Log, LogListener, Origin, ReadError, Slice, StorageError, Writer,
};
use headwater_record::{TopicPartition, Uuid};
pub(crate) use holds::Holds;
pub(crate) use local_partitions::LocalPartitions;
pub(crate) use pending_partitions::PendingPartitions;
use pending_partitions::Watchers;
use replica::Durability;
pub(crate) use replica::{Event, FollowerPosition, FollowerReport, IsrProposal, Members};
pub(crate) use role::Assignment;
pub use role::LocalReplica;
use role::Role;
pub(crate) use table::{PartitionTable, Slot, TopicEntry, Unavailable};
use tokio::sync::Notify;
use tokio::time::Instant;
pub(crate) use waiters::{Waiters, Waiting};

use crate::config::TopicSettings;
use crate::metrics::TopicMetrics;

/// A replica of a partition.
pub(crate) struct Partition {
    env: Env,
    id: TopicPartition,
    topic_id: Uuid,
    /// Shared by the replicas of the topic on this broker.
    topic_metrics: Arc<TopicMetrics>,
    node_id: i32,
    log: Log,
    settings: ArcSwap<TopicSettings>,
    role: ArcSwap<Role>,
    /// Read-locked while appending, write-locked while the role changes.
    role_lock: RwLock<()>,
    /// Requests that wait for the high watermark.
    waiters: Arc<Waiters>,
    /// [`ReplicaState::leader_durable`](replica::ReplicaState::leader_durable), and the requests that wait for it.
    leader_durable: AtomicI64,
    leader_waiters: Arc<Waiters>,
    /// Fetches of followers.
    watchers: Watchers,
    /// Tasks that report the next flush of this follower to its leader.
    flush_watchers: Watchers,
    /// Whether consumers have read from a follower in this epoch: from this replica if it follows, from another one if
    /// it leads. Only then does the leader answer a follower's fetch just to report a new high watermark.
    has_follower_reads: AtomicBool,
    /// This partition adds itself to the set when its ISR should change, for example when a follower has caught up.
    caught_up: Arc<PendingPartitions>,
    /// `replica.lag.time.max.ms`.
    lag_max: Duration,
    /// When an append last failed because the disk of this leader was full.
    full_at: Mutex<Option<Instant>>,
    /// Set while the replica is repaired. It does not follow its leader then.
    is_paused: AtomicBool,
    /// Set when the data directory fails, the replica is removed or the broker stops.
    gone: AtomicBool,
    mirror: mirror::MirrorLeader,
}

/// The replicas that must have a batch before the producer gets its response. Depending on the topic's
/// `headwater.flush`, a replica has a batch once it is on stable storage or once it is in the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Acks {
    /// The leader. If no other replica is in sync, the batch is then also committed.
    Leader,
    /// All in-sync replicas: the batch is committed and can be read.
    All,
}

/// An error that prevents a batch from being appended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    /// This broker does not lead the partition in this epoch.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// Too few replicas are in sync for `acks=all`. The producer can retry later.
    #[error("only {in_sync} of the {needed} required replicas are in sync")]
    NotEnoughReplicas {
        /// The number of replicas in sync.
        in_sync: usize,
        /// The required number.
        needed: usize,
    },
    /// The log rejected the batch.
    #[error(transparent)]
    Append(#[from] AppendError),
}

/// Nothing more will be committed here in this epoch: another broker leads, the data directory failed, the topic was
/// deleted, or the broker is stopping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the partition is no longer led by this broker")]
pub(crate) struct Gone;

impl Partition {
    /// Creates a replica without a role. `caught_up` receives partitions with a follower that could join the ISR.
    pub(crate) fn new(
        env: Env,
        node_id: i32,
        (topic_id, topic_metrics): (Uuid, Arc<TopicMetrics>),
        log: Log,
        settings: Arc<TopicSettings>,
        caught_up: Arc<PendingPartitions>,
        lag_max: Duration,
    ) -> Arc<Partition> {
        let partition = Arc::new(Partition {
            env,
            id: log.identity().topic_partition(),
            topic_id,
            topic_metrics,
            node_id,
            settings: ArcSwap::new(settings),
            role: ArcSwap::from_pointee(Role::idle()),
            role_lock: RwLock::new(()),
            waiters: Arc::default(),
            leader_durable: AtomicI64::new(0),
            leader_waiters: Arc::default(),
            watchers: Watchers::default(),
            flush_watchers: Watchers::default(),
            has_follower_reads: AtomicBool::new(false),
            caught_up,
            lag_max,
            full_at: Mutex::default(),
            is_paused: AtomicBool::new(false),
            gone: AtomicBool::new(false),
            mirror: mirror::MirrorLeader::default(),
            log,
        });
        partition.log.set_listener(Arc::new(Listener(Arc::downgrade(&partition))));
        partition
    }

    /// Returns the topic name and partition index.
    pub(crate) fn id(&self) -> &TopicPartition {
        &self.id
    }

    /// Returns the topic id.
    pub(crate) fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    /// Returns the counters of the topic.
    pub(crate) fn topic_metrics(&self) -> &Arc<TopicMetrics> {
        &self.topic_metrics
    }

    /// Returns the log.
    pub(crate) fn log(&self) -> &Log {
        &self.log
    }

    /// Returns the settings of the topic.
    pub(crate) fn settings(&self) -> Arc<TopicSettings> {
        self.settings.load_full()
    }

    /// Applies new settings of the topic.
    pub(crate) fn set_settings(&self, settings: Arc<TopicSettings>) {
        self.log.set_config(settings.log.clone());
        self.settings.store(settings);
        self.apply_durability();
        self.notify_fetcher();
    }

    /// Passes the current `headwater.flush` to the leader's state. It is read under the lock of that state, so the
    /// newest value wins if the settings and the role change on two threads.
    fn apply_durability(&self) {
        self.apply(|_| Event::DurabilityChanged(durability(&self.settings.load())));
    }

    /// Appends one validated batch if this broker leads in `epoch`. Afterwards, wait for
    /// [`acknowledged`](Self::acknowledged) in that epoch before answering the producer.
    pub(crate) fn append_in(
        &self,
        epoch: i32,
        mut batch: impl AsMut<[u8]>,
        origin: Origin,
        acks: Acks,
        now_ms: i64,
    ) -> Result<Appended, WriteError> {
        let _guard = role::hold_role(&self.role_lock);
        let role = self.role.load();
        let lead = role.lead(epoch).ok_or(WriteError::NotLeader)?;
        if acks == Acks::All {
            lead.check_in_sync()?;
        }
        let writer = if origin.is_client() { Writer::Producer } else { Writer::Internal };
        self.claim_space(writer, batch.as_mut().len())?;
        let appended = self.log.append_as_leader(batch, epoch, origin, now_ms);
        Ok(appended.inspect_err(|error| self.note_failed_append(error))?)
    }

    /// Checks that the disk has room for an append of the leader.
    fn claim_space(&self, writer: Writer, bytes: usize) -> Result<(), AppendError> {
        let claimed = self.log.claim_space(writer, bytes).map_err(AppendError::from);
        claimed.inspect_err(|error| self.note_failed_append(error))
    }

    /// Lets another replica lead if the disk is full.
    fn note_failed_append(&self, error: &AppendError) {
        if let AppendError::Storage(StorageError::Temporary { .. }) = error {
            *self.full_at.lock() = Some(self.env.now());
            self.apply(|_| Event::DiskFull);
        }
    }

    /// Returns a range of the log that starts at `offset`; see [`Log::read`].
    pub(crate) fn read(
        &self,
        offset: i64,
        max_bytes: u64,
        at_least_one: bool,
        isolation: Isolation,
    ) -> Result<Slice, ReadError> {
        self.log.read(offset, max_bytes, at_least_one, isolation)
    }

    /// Waits until all records below `offset`, as of `epoch`, are committed.
    pub(crate) async fn committed(&self, epoch: i32, offset: i64) -> Result<(), Gone> {
        self.acknowledged(epoch, offset, Acks::All).await
    }

    /// Waits until the replicas required by `acks` have all records below `offset`, as of `epoch`.
    pub(crate) async fn acknowledged(&self, epoch: i32, offset: i64, acks: Acks) -> Result<(), Gone> {
        let waiters = match acks {
            Acks::Leader => &self.leader_waiters,
            Acks::All => &self.waiters,
        };
        if let Some(outcome) = self.is_acknowledged(epoch, offset, acks) {
            return outcome;
        }
        let notify = Arc::new(Notify::new());
        loop {
            // Register before checking, or a change between the check and the wait would be missed.
            let waiting = waiters.enter(offset, notify.clone());
            if let Some(outcome) = self.is_acknowledged(epoch, offset, acks) {
                return outcome;
            }
            notify.notified().await;
            drop(waiting);
        }
    }

    /// Returns the outcome of a wait, or `None` if it is not decided yet.
    fn is_acknowledged(&self, epoch: i32, offset: i64, acks: Acks) -> Option<Result<(), Gone>> {
        let reached = match acks {
            Acks::Leader => self.leader_durable.load(Ordering::Acquire),
            Acks::All => self.log.high_watermark(),
        };
        // Read the offset before the role: it belongs to this epoch only if the epoch is still current afterwards.
        if self.is_gone() || self.role.load().lead(epoch).is_none() {
            return Some(Err(Gone));
        }
        (reached >= offset).then_some(Ok(()))
    }

    /// Notifies `notify` once the high watermark reaches `offset`, or never will. Call this before checking the high
    /// watermark.
    pub(crate) fn wait_for(&self, offset: i64, notify: &Arc<Notify>) -> Waiting {
        self.waiters.enter(offset, notify.clone())
    }

    /// Marks this partition in `pending` when records are appended or its role ends, but only once. If the follower
    /// `has_consumers`, a new high watermark also counts. Call this before reading the log for a follower.
    pub(crate) fn mark_next_change(&self, pending: &Arc<PendingPartitions>, has_consumers: bool) {
        if has_consumers {
            self.expect_consumers();
        }
        self.watchers.add(pending);
    }

    /// Records that consumers read this partition from a follower.
    pub(crate) fn expect_consumers(&self) {
        self.has_follower_reads.store(true, Ordering::SeqCst);
    }

    /// Returns whether nothing more will be committed here.
    pub(crate) fn is_gone(&self) -> bool {
        self.gone.load(Ordering::Acquire)
    }

    /// Ends all waits, because the topic was deleted, the data directory failed or the broker is stopping.
    pub(crate) fn leave(&self) {
        self.gone.store(true, Ordering::Release);
        self.end_waits();
        self.notify_fetcher();
    }

    fn end_waits(&self) {
        self.waiters.notify_all();
        self.leader_waiters.notify_all();
        self.notify_followers();
    }

    /// Wakes fetches of followers, because the log has changed.
    pub(crate) fn notify_followers(&self) {
        self.watchers.mark(self.topic_id, self.id.partition);
    }

    /// Passes the log's offsets to the state machine, and applies the result to the log and the waiting requests.
    fn advance(&self) {
        self.apply(|log| {
            let progress = log.progress();
            Event::Local { log_end: progress.log_end, flushed: progress.flushed }
        });
        if self.log.is_waiting_for_space() {
            self.apply(|_| Event::DiskFull);
        }
    }
}

fn durability(settings: &TopicSettings) -> Durability {
    if settings.log.flush { Durability::Fsync } else { Durability::PageCache }
}

/// The partition as the listener of its log. The reference is weak, since the partition owns the log.
struct Listener(Weak<Partition>);

impl LogListener for Listener {
    fn log_end_changed(&self) {
        if let Some(partition) = self.0.upgrade() {
            partition.advance();
            partition.notify_followers();
        }
    }

    fn flushed_changed(&self) {
        if let Some(partition) = self.0.upgrade() {
            partition.advance();
            partition.notify_fetcher();
            partition.flush_watchers.mark(partition.topic_id, partition.id.partition);
        }
    }

    fn failed(&self) {
        if let Some(partition) = self.0.upgrade() {
            partition.leave();
        }
    }
}
