//! The records of one partition in one share group, for as long as one claim of their stored state lasts.

use std::sync::Arc;
use std::time::Duration;

use headwater_coordinator::Name;
use headwater_coordinator::share::{
    Acknowledgements, Acquired, Acquisition, Demand, Holder, Letter, Redriven, SharePartition,
};
use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_log::ReadError;
use headwater_protocol::ErrorCode;
use headwater_record::IndexedBatch;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::cutting::Part;
use super::reading::Reading;
use super::{Failure, PartitionId, Session, over_budget};
use crate::budgets::{Lease, OverBudget, User};
use crate::config::ShareSettings;
use crate::metrics::ShareMetrics;
use crate::partition::{Partition, Waiters, Waiting};
use crate::request::reply::Chunk;

/// The memory of a queue and its task, with up to `RUNS_INCLUDED` runs of records. A group that stays below that number
/// keeps working when the budget is used up.
const QUEUE_BYTES: usize = 8 << 10;
const RUNS_INCLUDED: usize = 16;
/// What each further run adds, including the copy that is being stored.
const RUN_BYTES: usize = 160;

/// A [`SharePartition`] with its log, and the requests that wait for it.
pub(crate) struct Queue {
    env: Env,
    metrics: ShareMetrics,
    pub(super) group_id: Name,
    pub(crate) partition: Arc<Partition>,
    pub(super) leader_epoch: i32,
    /// Pays for the memory and the work.
    pub(super) user: Arc<User>,
    /// When the queue was created, by the monotonic clock and in milliseconds since 1970. The queue computes all later
    /// times from this pair, so a jump of the wall clock does not affect it.
    origin: (Instant, i64),
    pub(super) at_first_fetch: headwater_log::Progress,
    /// The batch that was last cut.
    pub(super) kept_batch: Mutex<Option<(Arc<IndexedBatch>, Lease)>>,
    state: Mutex<State>,
    status: watch::Sender<Status>,
    /// Wakes the task.
    pub(super) changed: Notify,
    /// Fetches that wait for released records, or for room among the unfinished ones.
    waiters: Arc<Waiters>,
}

#[derive(Default)]
struct Status {
    /// The newest version that is committed.
    stored: u64,
    has_ended: bool,
}

struct State {
    /// `None` before the claim, and after the end.
    records: Option<SharePartition>,
    /// Why the claim fails, if clients need to know.
    problem: Option<Failure>,
    memory: Lease,
}

/// Records that a fetch has acquired. If this is dropped before it is sent, they are available again.
pub(crate) struct Delivery {
    pub(crate) queue: Arc<Queue>,
    /// The version that must be stored first.
    pub(crate) version: u64,
    holder: Holder,
    acquired: Vec<Acquired>,
    pub(super) parts: Vec<Part>,
}

impl Delivery {
    /// Returns the records and their batches for the response, unless their locks were lost meanwhile.
    pub(crate) fn send(mut self) -> Option<(Vec<Acquired>, Vec<Chunk>)> {
        let is_held =
            self.queue.change(|records, now_ms| records.deliver(now_ms, self.holder, &self.acquired))?;
        if !is_held {
            return None;
        }
        let topic = self.queue.partition.topic_metrics();
        topic.fetches.inc();
        topic.bytes_out.inc_by(self.parts.iter().map(|part| part.chunk.length() as u64).sum());
        let chunks = self.parts.drain(..).map(|part| part.chunk).collect();
        Some((std::mem::take(&mut self.acquired), chunks))
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if !self.acquired.is_empty() {
            self.queue.free(|records, _| records.withdraw(self.holder, &self.acquired));
            self.queue.flush();
        }
    }
}

fn locks_lost() -> Failure {
    let message = "the leader has changed or the offsets were reset; the records may be delivered again";
    (ErrorCode::NotLeaderOrFollower, Some(message.to_owned()))
}

impl Queue {
    pub(super) fn new(
        env: Env,
        metrics: ShareMetrics,
        group_id: Name,
        partition: Arc<Partition>,
        user: Arc<User>,
    ) -> Result<Self, OverBudget> {
        let memory = user.state.try_take(QUEUE_BYTES + group_id.len()).ok_or_else(|| user.state.reject())?;
        Ok(Queue {
            origin: (env.now(), env.wall_ms()),
            at_first_fetch: partition.log().progress(),
            kept_batch: Mutex::default(),
            leader_epoch: partition.leader_epoch(),
            state: Mutex::new(State { records: None, problem: None, memory }),
            status: watch::Sender::new(Status::default()),
            changed: Notify::new(),
            waiters: Arc::default(),
            env,
            metrics,
            group_id,
            partition,
            user,
        })
    }

    pub(super) fn id(&self) -> PartitionId {
        (self.partition.topic_id(), self.partition.id().partition)
    }

    /// Starts to deliver records, after the claim.
    pub(super) fn start(&self, records: SharePartition) {
        self.set_problem(None);
        self.state.lock().records = Some(records);
        self.waiters.notify_all();
    }

    /// Drops all locks, and ends all waits.
    pub(super) fn end(&self) {
        self.status.send_modify(|status| status.has_ended = true);
        self.state.lock().records = None;
        self.waiters.notify_all();
    }

    pub(super) fn has_ended(&self) -> bool {
        self.status.borrow().has_ended
    }

    /// Returns whether this broker still leads in the epoch of the queue.
    pub(super) fn is_led(&self) -> bool {
        self.partition.is_leader() && self.partition.leader_epoch() == self.leader_epoch
    }

    /// Returns whether all changes are stored, all locks have ended, and all dead letters are written.
    pub(super) fn is_at_rest(&self) -> bool {
        let stored = self.status.borrow().stored;
        self.change(|records, _| records.version() == stored && records.is_at_rest()).unwrap_or(true)
    }

    /// Returns whether the queue waits for its claim.
    pub(crate) fn is_starting(&self) -> bool {
        matches!(*self.state.lock(), State { records: None, problem: None, .. })
    }

    /// Returns why the queue cannot start.
    pub(crate) fn problem(&self) -> Option<Failure> {
        self.state.lock().problem.clone()
    }

    pub(super) fn set_problem(&self, problem: Option<Failure>) {
        self.state.lock().problem = problem;
        self.waiters.notify_all();
    }

    /// Converts a time of the state machine.
    pub(super) fn instant(&self, time_ms: i64) -> Instant {
        self.origin.0 + Duration::from_millis((time_ms - self.origin.1).max(0) as u64)
    }

    /// Returns the time of the state machine.
    pub(super) fn now_ms(&self) -> i64 {
        self.origin.1 + (self.env.now() - self.origin.0).as_millis() as i64
    }

    /// Returns whether a record is available that must be alone in its consumer.
    pub(crate) fn has_last_delivery(&self) -> bool {
        self.state.lock().records.as_ref().is_some_and(SharePartition::has_last_delivery)
    }

    /// Returns whether a record is available that has more than this many failed deliveries.
    pub(super) fn has_retry_above(&self, failures: i16) -> bool {
        self.state.lock().records.as_ref().is_some_and(|records| records.has_retry_above(failures))
    }

    /// Calls `step` with the state machine and its time. Returns `None` before the claim and after the end.
    pub(super) fn change<T>(&self, step: impl FnOnce(&mut SharePartition, i64) -> T) -> Option<T> {
        let State { records, memory, .. } = &mut *self.state.lock();
        let records = records.as_mut()?;
        let outcome = step(records, self.now_ms());
        self.metrics.count(std::mem::take(&mut records.counts));
        memory.resize(
            QUEUE_BYTES + self.group_id.len() + records.run_count().saturating_sub(RUNS_INCLUDED) * RUN_BYTES,
        );
        Some(outcome)
    }

    /// Like [`change`](Self::change), for a step after which waiting fetches may find records.
    pub(super) fn free<T>(&self, step: impl FnOnce(&mut SharePartition, i64) -> T) -> Option<T> {
        self.change(|records, now_ms| {
            let before = records.first_available();
            let outcome = step(records, now_ms);
            if records.first_available() != before {
                self.waiters.notify_all();
            }
            outcome
        })
    }

    /// Makes the task store the changes so far.
    pub(crate) fn flush(&self) {
        self.changed.notify_one();
    }

    pub(super) fn set_stored(&self, version: u64) {
        self.status.send_modify(|status| status.stored = version);
    }

    /// Waits until `version` is committed. Requires a [`flush`](Self::flush).
    pub(crate) async fn stored(&self, version: u64) -> Result<(), Failure> {
        let mut status = self.status.subscribe();
        let reached = status.wait_for(|status| status.has_ended || status.stored >= version).await;
        if reached.is_ok_and(|status| status.stored >= version) { Ok(()) } else { Err(locks_lost()) }
    }

    /// Notifies `notify` when there may be more to acquire. Call this before [`acquire`](Self::acquire).
    pub(crate) fn wait(&self, notify: &Arc<Notify>) -> [Waiting; 2] {
        let next = self.partition.log().high_watermark() + 1;
        let waiting = [self.waiters.enter(0, notify.clone()), self.partition.wait_for(next, notify)];
        if self.has_ended() {
            notify.notify_one();
        }
        waiting
    }

    /// Returns the size of the batches from the first available record on, up to about `bytes_max`.
    pub(crate) fn available_bytes(&self, settings: &ShareSettings, bytes_max: u64) -> u64 {
        let Some(offset) = self.change(|records, _| records.first_available()).flatten() else { return 0 };
        match self.partition.read(offset, bytes_max, true, settings.isolation()) {
            Ok(slice) if !slice.sealed => slice.length,
            // Waiting would not add to this read.
            _ => bytes_max,
        }
    }

    /// Acquires records for a fetch. Notifies `notify` if it has stopped early, and another call may find some.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        session: &Session,
        settings: &ShareSettings,
        demand: &mut Demand,
        notify: &Notify,
    ) -> Result<Option<Delivery>, ReadError> {
        let partition = &*self.partition;
        let isolation = settings.isolation();
        let mut reading =
            Reading { partition, isolation, demand, acquisition: Acquisition::default(), parts: Vec::new() };
        let step = |records: &mut SharePartition, now_ms| {
            let before = records.version();
            records.rules = settings.rules();
            if !self.has_room(records, 1) {
                records.rules.unfinished_max = 0;
            }
            let is_complete = if session.is_closed() { Ok(true) } else { reading.run(records, now_ms) };
            records.rules = settings.rules();
            (is_complete, before, records.version())
        };
        let Some((is_complete, before, version)) = self.change(step) else { return Ok(None) };
        if version > before {
            self.flush();
        }
        let acquired = reading.acquisition.acquired;
        let parts = reading.parts;
        // If the read has failed after some records, the next fetch reports that.
        if !acquired.is_empty() {
            return Ok(Some(Delivery {
                queue: self.clone(),
                version,
                holder: session.holder,
                acquired,
                parts,
            }));
        }
        if !is_complete? {
            notify.notify_one();
        }
        Ok(None)
    }

    /// Applies acknowledgements, and returns the version that must be stored before they are confirmed.
    pub(crate) fn acknowledge(
        &self,
        holder: Holder,
        settings: &ShareSettings,
        acknowledgements: &Acknowledgements,
    ) -> Result<u64, Failure> {
        let step = |records: &mut SharePartition, now_ms| {
            records.rules = settings.rules();
            let version = records.version();
            // If the budget may have no room for the result, keep a copy to undo acknowledgements that need more memory.
            let earlier =
                (!self.has_room(records, 2 * acknowledgements.range_count())).then(|| records.clone());
            if let Err(error) = records.acknowledge(now_ms, holder, acknowledgements) {
                return Err((error.code(), Some(error.to_string())));
            }
            if let Some(earlier) = earlier
                && records.run_count() > earlier.run_count().max(RUNS_INCLUDED)
            {
                *records = earlier;
                return Err(over_budget(self.user.state.reject()));
            }
            // A renewal does not wait for the changes of others.
            Ok(if records.version() > version { records.version() } else { 0 })
        };
        self.free(step).unwrap_or_else(|| Err(locks_lost()))
    }

    /// Makes the records of dead letters from the partition `source` available, and waits until that is committed.
    pub(crate) async fn redrive(&self, source: PartitionId, letters: &[Letter]) -> Result<Redriven, Failure> {
        let notify = Arc::new(Notify::new());
        let _waiting = self.waiters.enter(0, notify.clone());
        if self.is_starting() && !self.has_ended() {
            notify.notified().await;
        }
        let step = |records: &mut SharePartition, _| {
            if !self.has_room(records, letters.len()) {
                return Err(over_budget(self.user.state.reject()));
            }
            let too_early =
                || (ErrorCode::OffsetNotAvailable, Some("a record is still being archived".to_owned()));
            Ok((records.redrive(source, letters).ok_or_else(too_early)?, records.version()))
        };
        let (outcome, version) =
            self.free(step).ok_or_else(|| self.problem().unwrap_or_else(locks_lost))??;
        self.flush();
        self.stored(version).await.map(|()| outcome)
    }

    fn has_room(&self, records: &SharePartition, runs: usize) -> bool {
        records.run_count() + runs <= RUNS_INCLUDED || self.user.state.has_room(runs * RUN_BYTES)
    }
}
