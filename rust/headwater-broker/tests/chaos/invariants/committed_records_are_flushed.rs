//! When a leader advances its high watermark, every follower in the ISR has flushed the records below it.
//!
//! A follower that has restarted or is damaged flushes or fetches some records again, so it is not checked.

use std::collections::BTreeMap;

use super::{Invariant, NodeState, Nodes, PartitionId, RunSettings, id_of, name_of};
use crate::clients::CHANGING;

pub(super) struct CommittedRecordsAreFlushed {
    is_checked: bool,
    /// The leaders of the previous step, by partition and node.
    leaders: BTreeMap<(PartitionId, i32), Leader>,
}

struct Leader {
    epoch: i32,
    partition_epoch: i32,
    high_watermark: i64,
}

impl CommittedRecordsAreFlushed {
    pub(super) fn new(plan: RunSettings) -> Self {
        Self { is_checked: plan.flushes && !plan.loses_data, leaders: BTreeMap::new() }
    }
}

impl Invariant for CommittedRecordsAreFlushed {
    fn on_step(&mut self, nodes: &Nodes) {
        if !self.is_checked {
            return;
        }
        let nodes: Vec<NodeState> = nodes.observe().collect();
        let previous = std::mem::take(&mut self.leaders);
        for node in &nodes {
            for replica in node.replicas.iter().filter(|replica| replica.is_leader) {
                let log = &replica.log;
                let identity = replica.log.identity();
                let topic = node.image.topics.by_id(identity.topic_id);
                let Some(partition) = topic.and_then(|topic| topic.partition(identity.partition)) else {
                    continue;
                };
                let leader = Leader {
                    epoch: replica.leader_epoch,
                    partition_epoch: partition.partition_epoch,
                    high_watermark: log.high_watermark(),
                };
                let key = (id_of(log), node.id);
                let has_advanced = previous.get(&key).is_some_and(|before| leader.has_advanced_since(before));
                if has_advanced && log.config().flush && &*identity.topic != CHANGING {
                    let in_sync = nodes.iter().filter(|other| partition.isr.contains(&other.id));
                    in_sync.for_each(|other| leader.check_replica(other, id_of(log)));
                }
                self.leaders.insert(key, leader);
            }
        }
    }
}

impl Leader {
    /// Returns whether the high watermark has advanced while the ISR stayed the same.
    fn has_advanced_since(&self, before: &Leader) -> bool {
        (self.epoch, self.partition_epoch) == (before.epoch, before.partition_epoch)
            && self.high_watermark > before.high_watermark
    }

    fn check_replica(&self, node: &NodeState, partition: PartitionId) {
        let replica = node.replicas.iter().find(|replica| id_of(&replica.log) == partition);
        if let Some(replica) =
            replica.filter(|replica| replica.leader_epoch == self.epoch && node.starts == 1)
        {
            let flushed = replica.log.flushed();
            let committed = self.high_watermark;
            assert!(
                flushed >= committed,
                "{} has flushed {flushed} of {committed}",
                name_of(node, &replica.log)
            );
        }
    }
}
