//! On a leader, the epoch never decreases, and within an epoch neither do the high watermark and the last stable
//! offset. The log of a new leader reaches at least as far as what earlier leaders have committed.

use std::collections::BTreeMap;

use headwater_broker::LocalReplica;
use headwater_log::Progress;

use super::{Invariant, NodeState, PartitionId, id_of, name_of};

#[derive(Default)]
pub(super) struct OffsetsNeverDecrease {
    /// The last epoch in which a node led a partition.
    epochs: BTreeMap<(PartitionId, i32), i32>,
    /// The last offsets of the leader in each epoch.
    offsets: BTreeMap<PartitionId, BTreeMap<i32, Progress>>,
}

impl Invariant for OffsetsNeverDecrease {
    fn on_node(&mut self, node: &NodeState) {
        let leaders = node.replicas.iter().filter(|replica| replica.is_leader);
        for &LocalReplica { ref log, leader_epoch: epoch, .. } in leaders {
            let before = self.epochs.insert((id_of(log), node.id), epoch);
            assert!(before <= Some(epoch), "{}: epoch {epoch} follows {before:?}", name_of(node, log));

            let by_epoch = self.offsets.entry(id_of(log)).or_default();
            let now = log.progress();
            let before = by_epoch.insert(epoch, now).unwrap_or(now);
            let has_grown =
                before.high_watermark <= now.high_watermark && before.last_stable <= now.last_stable;
            assert!(has_grown, "{}: {now:?} follows {before:?}", name_of(node, log));

            let committed = by_epoch.range(..epoch).map(|(_, earlier)| earlier.high_watermark).max();
            assert!(
                committed <= Some(now.log_end),
                "{} leads epoch {epoch} with {now:?}, but {committed:?} was committed",
                name_of(node, log)
            );
        }
    }
}
