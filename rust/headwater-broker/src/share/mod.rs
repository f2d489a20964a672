//! Share groups (KIP-932) on the leader of a partition.
//!
//! ```text
//!   ShareFetch, ShareAcknowledge ─▶ Session ─▶ Queue ─▶ writer task ─▶ shard of the group, on any node
//!                                   per member   per group │     └───▶ dead-letter topic
//!                                                and partition
//! ```
//!
//! A [`Queue`] runs the state machine of `headwater_coordinator::share`. Its task claims the stored state, and then
//! stores every change, with one write in flight. A response that acknowledges or acquires records waits for that
//! write. Once another leader has claimed the state, the writes fail, so a deposed leader cannot deliver a record that
//! was accepted elsewhere. The state names the members that hold records, so their locks outlast a change of leader.

mod cutting;
mod dead_letters;
mod queue;
mod reading;
mod remote;
mod sessions;
mod starts;
mod writer;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

pub(crate) use cutting::CUT_BYTES_MAX;
use headwater_coordinator::Name;
use headwater_coordinator::share::Rules;
use headwater_env::sync::Mutex;
use headwater_log::Isolation;
use headwater_protocol::ErrorCode;
use headwater_record::Uuid;
pub(crate) use queue::{Delivery, Queue};
pub(crate) use sessions::{FINAL_EPOCH, Session, Sessions};

use crate::budgets::{Budget, OverBudget, TopicLedger, User};
use crate::config::ShareSettings;
use crate::coordinator::{CoordinatorContext, GroupCoordinator};
use crate::metrics::ShareMetrics;
use crate::partition::Partition;
use crate::request::reply::Failure;

/// A topic id and a partition index.
pub(crate) type PartitionId = (Uuid, i32);

fn over_budget(error: OverBudget) -> Failure {
    (ErrorCode::PolicyViolation, Some(error.to_string()))
}

impl ShareSettings {
    pub(crate) fn rules(&self) -> Rules {
        Rules {
            lock_ms: self.lock_duration_ms.into(),
            deliveries_max: self.delivery_count_limit,
            unfinished_max: self.record_locks_max as i64,
            has_dead_letters: self.dead_letter_topic.is_some(),
            backoff_ms: self.backoff_ms.into(),
            backoff_ms_max: self.backoff_ms_max.into(),
        }
    }

    fn isolation(&self) -> Isolation {
        isolation(self.is_read_committed)
    }
}

fn isolation(is_read_committed: bool) -> Isolation {
    if is_read_committed { Isolation::LastStable } else { Isolation::HighWatermark }
}

/// The share sessions of this broker, and the queues that they use.
pub(crate) struct Shares {
    context: Arc<CoordinatorContext>,
    groups: Arc<GroupCoordinator>,
    topic_ledger: Arc<TopicLedger>,
    metrics: ShareMetrics,
    pub(crate) sessions: Sessions,
    queues: Mutex<BTreeMap<(Name, PartitionId), Arc<Queue>>>,
    /// By group; see [`Shares::start_lock`].
    start_locks: Mutex<BTreeMap<Name, Weak<tokio::sync::Mutex<()>>>>,
    /// Turns for finding the start of a group by time. Other nodes ask for that too, so no user pays.
    searches: Budget,
    /// The memory of the batches that queues keep for [`cutting`].
    kept_batches: Budget,
}

impl Shares {
    /// Starts without sessions and without tasks.
    pub(crate) fn new(
        context: Arc<CoordinatorContext>,
        groups: Arc<GroupCoordinator>,
        topic_ledger: Arc<TopicLedger>,
        metrics: ShareMetrics,
    ) -> Self {
        let sessions = Sessions::new(context.config.count("group.share.max.share.sessions"), metrics.clone());
        Shares {
            context,
            groups,
            topic_ledger,
            metrics,
            sessions,
            queues: Mutex::default(),
            start_locks: Mutex::default(),
            searches: Budget::for_turns(2),
            kept_batches: Budget::new("share_batches", cutting::KEPT_BYTES_MAX, ""),
        }
    }

    /// Returns the current settings of a group.
    fn settings(&self, group_id: &str) -> ShareSettings {
        self.context.config.share_settings(&self.context.cluster.controller.image(), group_id)
    }

    /// Returns the queue of a session's group for a partition that this broker leads. If there is none, starts it at the
    /// expense of `user`.
    pub(crate) fn queue(
        self: &Arc<Self>,
        session: &Session,
        partition: &Arc<Partition>,
        user: &Arc<User>,
    ) -> Result<Arc<Queue>, Failure> {
        let id = (partition.topic_id(), partition.id().partition);
        if let Some(queue) = session.queue(id) {
            return Ok(queue);
        }
        let queue = self.queue_of(session.group_id.clone(), partition, user)?;
        session.attach(id, queue.clone());
        Ok(queue)
    }

    /// Like [`queue`](Self::queue), for a request without a session.
    pub(crate) fn queue_of(
        self: &Arc<Self>,
        group_id: Name,
        partition: &Arc<Partition>,
        user: &Arc<User>,
    ) -> Result<Arc<Queue>, Failure> {
        let key = (group_id, (partition.topic_id(), partition.id().partition));
        let mut queues = self.queues.lock();
        let queue = match queues.get(&key).filter(|queue| !queue.has_ended()) {
            Some(queue) => queue.clone(),
            None => {
                let env = self.context.env.clone();
                let metrics = self.metrics.clone();
                let queue = Queue::new(env, metrics, key.0.clone(), partition.clone(), user.clone());
                let queue = Arc::new(queue.map_err(over_budget)?);
                queues.insert(key, queue.clone());
                self.context
                    .tasks
                    .spawn_until_stop("store-share-state", writer::run(self.clone(), queue.clone()));
                queue
            }
        };
        drop(queues);
        // The offsets may have been reset while the group was empty. Force a write, which the coordinator then rejects.
        queue.change(|records, _| records.touch());
        queue.flush();
        Ok(queue)
    }

    /// Ends a queue if no session uses it and all its work is done. Only its task may call this.
    fn end_if_unused(&self, queue: &Arc<Queue>) -> bool {
        // Under this lock, no session can get the queue. The two references are those of the table and the task.
        let _queues = self.queues.lock();
        if Arc::strong_count(queue) <= 2 && queue.is_at_rest() {
            queue.end();
        }
        queue.has_ended()
    }

    /// Removes a queue that has ended, unless another has replaced it.
    fn forget(&self, queue: &Arc<Queue>) {
        let key = (queue.group_id.clone(), queue.id());
        let mut queues = self.queues.lock();
        if queues.get(&key).is_some_and(|known| Arc::ptr_eq(known, queue)) {
            queues.remove(&key);
        }
    }
}
