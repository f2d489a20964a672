//! The generic coordinator runtime: one task per partition of an internal topic that this broker leads, each driving a
//! [`Shard`] on the partition's log.
//!
//! ```text
//!   leads a partition of the topic ──▶ load (on the blocking pool) ──▶ actor ──▶ leadership lost: unload
//!                                      Rejection::Loading               answers    Rejection::NotCoordinator
//!                                        │      ▲
//!                                 failed ▼      │ after a pause
//!                                      Rejection::NotAvailable
//! ```
//!
//! A log that cannot be read is retried for as long as this broker leads the partition. No other broker could
//! coordinate it, so the error asks clients to retry here and not to look for another coordinator.
//!
//! Each loaded partition has a task ([`actor`](super::actor)) with a bounded queue of messages and a oneshot
//! channel for each reply. The runtime is independent of groups and transactions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use headwater_coordinator::{Rejection, Shard};
use headwater_env::Env;
use headwater_env::time::Backoff;
use headwater_record::Uuid;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::actor::{Actor, Exit, Links, Message, Payer};
use super::load;
use super::log::CoordinatorLog;
use super::marker::Marker;
use crate::budgets::{Budget, User};
use crate::metrics::CoordinatorMetrics;
use crate::request::context::Order;
use crate::tasks::Tasks;

/// The queue length of one partition. When the queue is full, senders wait.
const QUEUE_MAX: usize = 1_024;
/// While a coordinator is not loaded, optional requests are only queued if its queue is shorter than this.
const UNLOADED_OFFERS_MAX: usize = 16;
/// Partitions that are loaded at the same time.
const LOADS_AT_ONCE: usize = 4;
/// The pauses between attempts to load.
const LOAD_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// The pause before a broken coordinator is loaded again.
const RELOAD_PAUSE: Duration = Duration::from_secs(1);

/// Settings shared by all partitions of a runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RuntimeSettings {
    /// How long a write may wait for the high watermark before its request fails.
    pub(crate) commit_timeout: Duration,
    /// How many bytes of a log are read at a time during loading.
    pub(crate) load_buffer_bytes: usize,
    /// A log with fewer records is not [rewritten](super::rewrite).
    pub(crate) log_records_min: i64,
}

/// A term of leadership. In another term the log may contain other records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Term {
    /// The topic id, which changes when the topic is deleted and created again.
    pub(crate) topic_id: Uuid,
    /// The leader epoch.
    pub(crate) leader_epoch: i32,
    /// Changes when a repair opens the log again.
    pub(crate) log_instance: u64,
}

/// The state of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Loading,
    /// The log could not be read; loading is retried.
    Failing,
    Active,
    /// Unloaded, or the log is gone.
    Ended,
}

struct Loaded<S: Shard> {
    term: Term,
    messages: mpsc::Sender<Message<S>>,
    phase: watch::Receiver<Phase>,
    stop: CancellationToken,
}

/// The coordinators of all partitions of one internal topic that this broker leads.
pub(crate) struct CoordinatorRuntime<S: Shard> {
    tasks: Arc<Tasks>,
    settings: Arc<RuntimeSettings>,
    metrics: CoordinatorMetrics,
    /// Notified whenever `loaded` changes.
    changes: watch::Sender<()>,
    /// Replaced as a whole, and only by the task that follows leadership.
    loaded: ArcSwap<BTreeMap<i32, Arc<Loaded<S>>>>,
    loads: Arc<Semaphore>,
    state: Budget,
}

impl<S: Shard> CoordinatorRuntime<S> {
    /// Creates a runtime without partitions. Its tasks end when the broker stops.
    pub(crate) fn new(
        tasks: Arc<Tasks>,
        settings: RuntimeSettings,
        metrics: CoordinatorMetrics,
        state: Budget,
    ) -> Self {
        CoordinatorRuntime {
            tasks,
            settings: Arc::new(settings),
            metrics,
            changes: watch::Sender::new(()),
            loaded: ArcSwap::default(),
            loads: Arc::new(Semaphore::new(LOADS_AT_ONCE)),
            state,
        }
    }

    /// Returns the metrics.
    #[cfg(test)]
    pub(crate) fn metrics(&self) -> &CoordinatorMetrics {
        &self.metrics
    }

    /// Starts to coordinate `partition`. Its log is replayed in the background into the shard created by `empty`.
    /// `term` identifies the term of leadership. `run_effect` starts an effect of the shard and must not block; its
    /// token is cancelled when that shard is unloaded.
    pub(crate) fn load<L: CoordinatorLog>(
        &self,
        partition: i32,
        term: Term,
        log: L,
        empty: impl Fn() -> S + Send + Sync + 'static,
        run_effect: impl Fn(S::Effect, CancellationToken) + Send + Sync + 'static,
    ) {
        self.unload(partition);
        let (messages, queue) = mpsc::channel(QUEUE_MAX);
        let (phase, phase_seen) = watch::channel(Phase::Loading);
        let stop = self.tasks.stop.child_token();
        let env = self.tasks.env().clone();
        let settings = self.settings.clone();
        let metrics = self.metrics.clone();
        let loads = self.loads.clone();
        let task =
            PartitionTask { env, partition, log, settings, metrics, loads, phase, state: self.state.clone() };
        let links = Links { messages: queue, run_effect: Box::new(run_effect), stop: stop.clone() };
        let task = task.run(empty, links);
        // Register the partition first: an effect of the new task may send a request back to it at once.
        self.replace(partition, Some(Arc::new(Loaded { term, messages, phase: phase_seen, stop })));
        self.tasks.spawn("coordinator", task);
    }

    /// Stops coordinating `partition`. Pending requests fail with [`Rejection::NotCoordinator`].
    pub(crate) fn unload(&self, partition: i32) {
        if let Some(loaded) = self.loaded.load().get(&partition) {
            loaded.stop.cancel();
            self.replace(partition, None);
        }
    }

    fn replace(&self, partition: i32, entry: Option<Arc<Loaded<S>>>) {
        let mut next = BTreeMap::clone(&self.loaded.load());
        match entry {
            Some(entry) => next.insert(partition, entry),
            None => next.remove(&partition),
        };
        self.loaded.store(Arc::new(next));
        self.changes.send_replace(());
    }

    /// Returns the partitions that are loaded or loading, with their terms.
    pub(crate) fn terms(&self) -> BTreeMap<i32, Term> {
        self.loaded.load().iter().map(|(partition, loaded)| (*partition, loaded.term)).collect()
    }

    /// Returns the term of one such partition.
    pub(crate) fn term(&self, partition: i32) -> Option<Term> {
        self.loaded.load().get(&partition).map(|loaded| loaded.term)
    }

    /// Sends a request without a user.
    pub(crate) async fn request(
        &self,
        partition: i32,
        request: S::Request,
        order: &Order,
    ) -> Result<S::Reply, Rejection> {
        self.request_for(None, partition, request, order).await
    }

    /// Sends a request to the coordinator of `partition` and waits for the reply. The first poll puts the request
    /// into the queue, so requests of a connection keep their order. If the queue is full, the connection's next
    /// request is held back until this one is queued. `user` pays for the state that it adds.
    pub(crate) async fn request_for(
        &self,
        user: Option<&User>,
        partition: i32,
        request: S::Request,
        order: &Order,
    ) -> Result<S::Reply, Rejection> {
        let loaded = self.loaded(partition)?;
        let (reply, answer) = oneshot::channel();
        let payer = user.map(|user| Payer {
            state: user.state.clone(),
            _memory: user.responses.charge(S::request_bytes(&request)),
        });
        match loaded.messages.try_send(Message::Request(request, reply, payer)) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(message)) => {
                let _hold = order.hold();
                loaded.messages.send(message).await.map_err(|_| Rejection::NotCoordinator)?;
            }
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(Rejection::NotCoordinator),
        }
        // The task has ended if the reply channel is closed.
        answer.await.unwrap_or(Err(Rejection::NotCoordinator))
    }

    /// Writes a transaction marker to the log of `partition` and waits until it is committed.
    pub(crate) async fn write_marker(&self, partition: i32, marker: Marker) -> Result<(), Rejection> {
        let loaded = self.loaded(partition)?;
        let (reply, answer) = oneshot::channel();
        let message = Message::Marker(marker, reply);
        loaded.messages.send(message).await.map_err(|_| Rejection::NotCoordinator)?;
        answer.await.unwrap_or(Err(Rejection::NotCoordinator))
    }

    /// Returns the coordinator of `partition` if it is ready for requests.
    fn loaded(&self, partition: i32) -> Result<Arc<Loaded<S>>, Rejection> {
        let loaded = self.loaded.load().get(&partition).cloned().ok_or(Rejection::NotCoordinator)?;
        let phase = *loaded.phase.borrow();
        match phase {
            Phase::Active => Ok(loaded),
            Phase::Loading => Err(Rejection::Loading),
            Phase::Failing => Err(Rejection::NotAvailable),
            Phase::Ended => Err(Rejection::NotCoordinator),
        }
    }

    /// Sends a request to every coordinator, including those that are still loading, and ignores the replies. If a
    /// coordinator is not loaded and its queue is full, the request is dropped: the queue might never be emptied.
    pub(crate) async fn notify_all(&self, request: impl Fn() -> S::Request) {
        let all: Vec<(i32, Arc<Loaded<S>>)> =
            self.loaded.load().iter().map(|(partition, loaded)| (*partition, loaded.clone())).collect();
        for (partition, loaded) in all {
            let (reply, _) = oneshot::channel();
            let message = Message::Request(request(), reply, None);
            let phase = *loaded.phase.borrow();
            if phase == Phase::Active {
                // The coordinator may have stopped.
                let _ = loaded.messages.send(message).await;
            } else if let Err(mpsc::error::TrySendError::Full(_)) = loaded.messages.try_send(message) {
                tracing::warn!(
                    partition,
                    "dropped a notification: coordinator is not loaded and its queue is full"
                );
            }
        }
    }

    /// Like [`notify_all`](Self::notify_all), for a request that may be lost. It never waits, and does not fill the queue
    /// of a coordinator that cannot be loaded.
    pub(crate) fn offer_all(&self, request: impl Fn() -> S::Request) {
        for loaded in self.loaded.load().values() {
            let queued = QUEUE_MAX - loaded.messages.capacity();
            if queued < UNLOADED_OFFERS_MAX || *loaded.phase.borrow() == Phase::Active {
                drop(loaded.messages.try_send(Message::Request(request(), oneshot::channel().0, None)));
            }
        }
    }

    /// Whether this broker coordinates `partition`, or is loading it.
    pub(crate) fn is_assigned(&self, partition: i32) -> bool {
        self.loaded.load().contains_key(&partition)
    }

    /// Returns the partitions that are ready for requests.
    pub(crate) fn active(&self) -> Vec<i32> {
        let is_active = |loaded: &Arc<Loaded<S>>| *loaded.phase.borrow() == Phase::Active;
        let loaded = self.loaded.load();
        loaded.iter().filter(|(_, loaded)| is_active(loaded)).map(|(partition, _)| *partition).collect()
    }

    /// Whether any partition is still loading.
    pub(crate) fn is_loading(&self) -> bool {
        self.loaded.load().values().any(|loaded| *loaded.phase.borrow() == Phase::Loading)
    }

    /// Waits until `partition` is assigned to this broker and is loaded, or has failed to load.
    pub(crate) async fn wait_until_loaded(&self, partition: i32) {
        let mut changes = self.changes.subscribe();
        loop {
            changes.borrow_and_update();
            let loaded = self.loaded.load().get(&partition).cloned();
            let Some(loaded) = loaded else {
                // Cannot fail: `self` owns the sender.
                let _ = changes.changed().await;
                continue;
            };
            let mut phase = loaded.phase.clone();
            // An error means that the task has ended.
            let _ = phase.wait_for(|phase| *phase != Phase::Loading).await;
            return;
        }
    }
}

/// The task of one partition: loads the shard, then runs the actor. Both are repeated if the shard breaks.
struct PartitionTask<L> {
    env: Env,
    partition: i32,
    log: L,
    settings: Arc<RuntimeSettings>,
    metrics: CoordinatorMetrics,
    loads: Arc<Semaphore>,
    state: Budget,
    phase: watch::Sender<Phase>,
}

impl<L: CoordinatorLog> PartitionTask<L> {
    async fn run<S: Shard>(self, empty: impl Fn() -> S + Sync, mut links: Links<S>) {
        let stop = links.stop.clone();
        loop {
            let shard = tokio::select! { biased;
                () = stop.cancelled() => break,
                shard = self.load(&empty) => shard,
            };
            tracing::debug!(self.partition, records = shard.live_records(), "coordinator loaded");
            self.phase.send_replace(Phase::Active);
            let env = self.env.clone();
            let log = self.log.clone();
            match Actor::new(env, shard, log, *self.settings, &self.metrics, links, &self.state).run().await {
                Exit::Unloaded => break,
                Exit::Broken(returned) => links = returned,
            }
            self.phase.send_replace(Phase::Loading);
            // Dropping the queued requests fails them. They must not wait for a log that may be unreadable.
            let fail_queued = async { while links.messages.recv().await.is_some() {} };
            let _ = stop.run_until_cancelled(tokio::time::timeout(RELOAD_PAUSE, fail_queued)).await;
        }
        self.phase.send_replace(Phase::Ended);
    }

    /// Reads the log, retrying until it succeeds.
    async fn load<S: Shard>(&self, empty: impl Fn() -> S) -> S {
        let mut backoff = LOAD_BACKOFF;
        let mut logged = None;
        loop {
            let failure = match self.try_to_load(empty()).await {
                Ok(shard) if logged.is_none() => return shard,
                Ok(shard) => {
                    tracing::info!(self.partition, "coordinator loaded after earlier failures");
                    return shard;
                }
                Err(error) => error.to_string(),
            };
            self.metrics.load_failures.inc();
            // Log each error once, not once per attempt.
            if logged.as_ref() != Some(&failure) {
                tracing::error!(
                    self.partition,
                    error = failure,
                    "cannot load coordinator, retrying; its groups or transactions are unavailable"
                );
                logged = Some(failure);
            }
            self.phase.send_replace(Phase::Failing);
            backoff.sleep().await;
        }
    }

    async fn try_to_load<S: Shard>(&self, empty: S) -> Result<S, load::LoadError> {
        // Cannot fail: the semaphore is never closed.
        let _turn = self.loads.acquire().await;
        let before = self.env.now();
        let shard = load::load(&self.env, &self.log, empty, self.settings.load_buffer_bytes).await?;
        self.metrics.load_seconds.observe((self.env.now() - before).as_secs_f64());
        Ok(shard)
    }
}
