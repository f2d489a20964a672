//! The partitions of this broker, and how far they reflect the metadata. Only [`reconcile`](crate::reconcile) changes
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use headwater_controller::Controller;
use headwater_env::sync::Mutex;
use headwater_log::LogDir;
use headwater_mirror::Mirror;
use headwater_record::{TopicPartition, Uuid};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Holds, Partition, PartitionTable, Unavailable};
use crate::metrics::TopicMetrics;

/// The data directory and the current table of its partitions.
pub(crate) struct LocalPartitions {
    controller: Controller,
    pub(crate) log_dir: LogDir,
    table: ArcSwap<PartitionTable>,
    holds: ArcSwap<Holds>,
    applied: watch::Sender<u64>,
    is_demoted: watch::Sender<bool>,
    /// The damaged replicas of which no intact copy was found.
    beyond_repair: Mutex<BTreeSet<TopicPartition>>,
    /// The counters of each topic, by id. They are kept outside the replicas, so that they do not decrease when a
    /// replica moves away.
    topic_metrics: Mutex<BTreeMap<Uuid, Arc<TopicMetrics>>>,
    stop: CancellationToken,
}

impl LocalPartitions {
    /// Starts with an empty table.
    pub(crate) fn new(log_dir: LogDir, controller: Controller, stop: CancellationToken) -> Self {
        LocalPartitions {
            log_dir,
            table: ArcSwap::default(),
            holds: ArcSwap::default(),
            applied: watch::Sender::new(0),
            is_demoted: watch::Sender::new(false),
            beyond_repair: Mutex::default(),
            topic_metrics: Mutex::default(),
            controller,
            stop,
        }
    }

    /// Returns the current partition table. Load it once per request to get a consistent view.
    pub(crate) fn table(&self) -> Guard<Arc<PartitionTable>> {
        self.table.load()
    }

    /// Returns the current partition table, for callers that keep it for long.
    pub(crate) fn table_owned(&self) -> Arc<PartitionTable> {
        self.table.load_full()
    }

    /// Makes `table` the current one.
    pub(crate) fn replace_table(&self, table: Arc<PartitionTable>) {
        self.table.store(table);
        self.topic_metrics.lock().retain(|_, metrics| Arc::strong_count(metrics) > 1);
    }

    /// Returns the expired records that wait for groups.
    pub(crate) fn holds(&self) -> Arc<Holds> {
        self.holds.load_full()
    }

    /// Makes `holds` the current ones.
    pub(crate) fn set_holds(&self, holds: Holds) {
        self.holds.store(Arc::new(holds));
    }

    /// Returns the counters for a new replica of a topic.
    pub(crate) fn topic_metrics(&self, topic_id: Uuid) -> Arc<TopicMetrics> {
        self.topic_metrics.lock().entry(topic_id).or_default().clone()
    }

    /// Returns a partition that this broker leads.
    pub(crate) fn led(&self, topic: &str, index: i32) -> Result<Arc<Partition>, Unavailable> {
        self.led_in(&self.table(), topic, index)
    }

    /// Returns a partition of `table` that this broker leads. A partition that exists in the metadata but not yet in
    /// `table` counts as `NotLeader`, which clients retry.
    pub(crate) fn led_in(
        &self,
        table: &PartitionTable,
        topic: &str,
        index: i32,
    ) -> Result<Arc<Partition>, Unavailable> {
        table.partition(topic, index).cloned().map_err(|error| match error {
            Unavailable::Unknown if self.is_known(topic, index) => Unavailable::NotLeader,
            other => other,
        })
    }

    /// Returns the leader epoch of a replica, and what restricts writes to it. A write that this state allows is safe in
    /// this epoch: the epoch is read first, and every new restriction raises it.
    pub(crate) fn epoch_and_mirror(&self, partition: &Partition) -> (i32, Option<Arc<Mirror>>) {
        (partition.leader_epoch(), self.controller.image().mirrors.get(partition.topic_id()).cloned())
    }

    fn is_known(&self, topic: &str, index: i32) -> bool {
        self.controller.image().topics.partition(topic, index).is_some()
    }

    /// Records whether a replica has damage of which no intact copy was found.
    pub(crate) fn set_beyond_repair(&self, id: &TopicPartition, is_beyond_repair: bool) {
        let mut known = self.beyond_repair.lock();
        if is_beyond_repair {
            known.insert(id.clone());
        } else {
            known.remove(id);
        }
    }

    /// Returns whether this broker leads a partition whose damage cannot be repaired. A retry does not help then.
    pub(crate) fn leads_beyond_repair(&self, topic: &str, index: i32) -> bool {
        let is_leader = || {
            let image = self.controller.image();
            image.topics.partition(topic, index).is_some_and(|found| found.leader == self.log_dir.node_id())
        };
        self.beyond_repair.lock().contains(&TopicPartition::new(topic, index)) && is_leader()
    }

    /// Waits until the partition table reflects all metadata that is committed now, or the broker stops.
    pub(crate) async fn caught_up(&self) {
        let index = self.controller.image().index;
        let mut applied = self.applied.subscribe();
        tokio::select! {
            // Cannot fail: `self` owns the sender.
            _ = applied.wait_for(|applied| *applied >= index) => {}
            () = self.stop.cancelled() => {}
        }
    }

    /// Like [`caught_up`](Self::caught_up), but stops waiting if this node is demoted for its slow disk. Other nodes then
    /// take over its partitions.
    pub(crate) async fn caught_up_or_demoted(&self) {
        let mut is_demoted = self.is_demoted.subscribe();
        tokio::select! { biased;
            () = self.caught_up() => {}
            _ = is_demoted.wait_for(|is_demoted| *is_demoted) => {}
        }
    }

    /// Records whether this node is demoted for its slow disk.
    pub(crate) fn set_demoted(&self, is_demoted: bool) {
        self.is_demoted.send_replace(is_demoted);
    }

    /// Returns the index of the last metadata image that was applied to the table.
    pub(crate) fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    /// Returns a receiver that is notified when an image was applied, or existing partitions have changed their roles.
    pub(crate) fn watch_applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Records that the table reflects the metadata image with this index.
    pub(crate) fn set_applied(&self, index: u64) {
        self.applied.send_replace(index);
    }

    /// Wakes the receivers of [`watch_applied`](Self::watch_applied).
    pub(crate) fn notify_roles_changed(&self) {
        self.applied.send_modify(|_| {});
    }
}
