//! Replication: follows the leaders of partitions, and maintains the ISRs of the partitions that this broker leads.
//!
//! ```text
//!   follower                                            leader
//!   fetcher ──── Fetch (Kafka's own, version 18) ────▶ Partition ─▶ high watermark
//!      └─▶ Partition ─▶ Log                              ▲    └─ a follower has caught up ─▶ in_sync ─▶ controller
//!                        └─ flushed ─▶ flush_reports ────┘
//! ```
//!
//! The leader only counts what a follower has flushed. Each fetch says whether everything below its offset is flushed.
//! A follower that fetches before that reports the flush in a message of its own. [`fetcher`] says when it does.
//!
//! Requests and responses only contain partitions that have changed (fetch sessions, KIP-227). So the cost of
//! replication depends on the records, and hardly on the number of partitions.
//!
//! In a single-node cluster, all tasks of this module sleep.

mod conflicts;
mod fetcher;
mod flow;
mod flush_reports;
mod in_sync;
mod longest_log;
mod session;
mod throttle;

use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use conflicts::learn_high_watermarks;
pub(crate) use flush_reports::receive_flush_report;
use headwater_env::Env;
use headwater_env::sync::{Mutex, MutexGuard};
pub(crate) use longest_log::{find_shorter_logs, hand_over_to_longest_logs, log_ends};
use session::Key;
pub(crate) use throttle::Throttle;
use tokio::sync::{Notify, watch};

use crate::cluster::Cluster;
use crate::cluster::failed_brokers::FailedBrokers;
use crate::config::BrokerConfig;
use crate::partition::{LocalPartitions, Partition, PendingPartitions};
use crate::tasks::Tasks;

/// The partitions that are followed from one node, by topic id and index.
type Followed = BTreeMap<Key, Arc<Partition>>;

/// The leaders that this broker follows, and the partitions that it follows from each.
pub(crate) struct Replication {
    leaders: Mutex<BTreeMap<i32, Leader>>,
    /// Notified when a leader is added.
    added: Notify,
    caught_up: Arc<PendingPartitions>,
}

/// Another node, which leads partitions that this broker follows.
struct Leader {
    followed: watch::Sender<Followed>,
    flushed: Arc<Notify>,
    has_task: bool,
}

impl Replication {
    /// Creates the state without any leaders.
    pub(crate) fn new() -> Replication {
        Replication { leaders: Mutex::default(), added: Notify::new(), caught_up: Arc::default() }
    }

    /// Returns the set of partitions whose ISR should change, for example because a follower has caught up.
    pub(crate) fn caught_up(&self) -> Arc<PendingPartitions> {
        self.caught_up.clone()
    }

    /// Returns what to notify when a partition that is followed from `node_id` was flushed.
    pub(crate) fn flushes_of(&self, node_id: i32) -> Arc<Notify> {
        self.leader(&mut self.lock(), node_id).flushed.clone()
    }

    /// Assigns `partitions` to the fetchers of their current leaders, after their roles have changed.
    pub(crate) fn assign(&self, partitions: &[&Arc<Partition>]) {
        // Read the roles under the lock. Otherwise a concurrent call could finish last with older ones.
        for (node_id, leader) in self.lock().iter() {
            leader.followed.send_if_modified(|followed| {
                let mut is_changed = false;
                for partition in partitions {
                    let key = (partition.topic_id(), partition.id().partition);
                    is_changed |= match partition.leader_followed() == Some(*node_id) {
                        true => followed.insert(key, Arc::clone(partition)).is_none(),
                        false => followed.remove(&key).is_some(),
                    };
                }
                is_changed
            });
        }
    }

    /// Drops all references to partitions.
    pub(crate) fn stop(&self) {
        self.lock().clear();
    }

    fn leader<'a>(&self, leaders: &'a mut BTreeMap<i32, Leader>, node_id: i32) -> &'a Leader {
        leaders.entry(node_id).or_insert_with(|| {
            self.added.notify_one();
            Leader { followed: watch::Sender::default(), flushed: Arc::default(), has_task: false }
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<i32, Leader>> {
        self.leaders.lock()
    }
}

/// The parts of the broker that the replication tasks use.
pub(crate) struct ReplicationContext {
    pub(crate) env: Env,
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) partitions: Arc<LocalPartitions>,
    pub(crate) failed_brokers: Arc<FailedBrokers>,
    /// Limits what the throttled replicas of this broker receive.
    pub(crate) throttle: Throttle,
}

impl ReplicationContext {
    /// Returns whether what a replica of this broker receives is throttled.
    fn is_throttled(&self, partition: &Partition) -> bool {
        partition.settings().throttled_as_follower.contains(partition.id().partition)
            && !self.cluster.is_in_sync(partition.id())
    }
}

/// Starts the tasks.
pub(crate) fn start(context: ReplicationContext, replication: &Arc<Replication>) {
    let context = Arc::new(context);
    context
        .tasks
        .spawn("keep-in-sync-replicas", in_sync::maintain_isrs(context.clone(), replication.caught_up()));
    context.tasks.spawn("save-high-watermarks", conflicts::save_high_watermarks(context.clone()));
    context.tasks.spawn("replication", follow_leaders(context.clone(), replication.clone()));
}

async fn follow_leaders(context: Arc<ReplicationContext>, replication: Arc<Replication>) {
    loop {
        {
            let mut leaders = replication.lock();
            for (node_id, leader) in leaders.iter_mut().filter(|(_, leader)| !leader.has_task) {
                leader.has_task = true;
                let followed = leader.followed.subscribe();
                let flushed = leader.flushed.clone();
                let fetcher = fetcher::Fetcher::new(context.clone(), *node_id, followed, flushed);
                context.tasks.spawn("fetch-from-leader", fetcher.run());
            }
        }
        tokio::select! { biased;
            () = context.tasks.stop.cancelled() => return,
            () = replication.added.notified() => {}
        }
    }
}
