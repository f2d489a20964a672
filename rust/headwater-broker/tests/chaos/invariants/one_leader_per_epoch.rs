//! At most one process leads a partition in a leader epoch. A restarted broker is another process: it may have lost
//! records.

use std::collections::BTreeMap;

use super::{Invariant, NodeState, PartitionId, id_of, name_of};

#[derive(Default)]
pub(super) struct OneLeaderPerEpoch {
    /// Node id and number of starts, by partition and epoch.
    leaders: BTreeMap<(PartitionId, i32), (i32, u32)>,
}

impl Invariant for OneLeaderPerEpoch {
    fn on_node(&mut self, node: &NodeState) {
        for replica in node.replicas.iter().filter(|replica| replica.is_leader) {
            let epoch = replica.leader_epoch;
            let process = (node.id, node.starts);
            let first = self.leaders.entry((id_of(&replica.log), epoch)).or_insert(process);
            assert_eq!(
                *first,
                process,
                "{} is a second leader of epoch {epoch}",
                name_of(node, &replica.log)
            );
        }
    }
}
