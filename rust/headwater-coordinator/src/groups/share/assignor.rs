//! The assignors of share groups.
//!
//! Topics with the same subscribers form a pool. The partitions of a pool are assigned round-robin to its members, in
//! the order of their ids. The assignors only differ in how many members each partition gets.

use std::collections::BTreeMap;

use headwater_protocol::Str;
use headwater_protocol::records::share_group_current_member_assignment::TopicPartitions;

use super::ShareGroup;
use crate::groups::{Catalog, Topic};
use crate::shard::Name;

/// If a pool has more pairs of member and partition than this, `all` gives a partition to `SHARERS_MIN` members.
const PAIRS_MAX: usize = 10_000;
const SHARERS_MIN: usize = 3;

/// Decides which members fetch from a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShareAssignor {
    /// All its subscribers, so that a busy member stops no partition.
    All,
    /// As in Kafka: one member, unless there are more members than partitions.
    Simple,
}

impl ShareAssignor {
    /// Returns its name in `group.share.assignors`.
    pub fn name(self) -> &'static str {
        match self {
            ShareAssignor::All => "all",
            ShareAssignor::Simple => "simple",
        }
    }

    /// Returns how many members get each partition of a pool.
    fn sharers(self, members: usize, partitions: usize) -> usize {
        let to_occupy_all = members.div_ceil(partitions.max(1));
        match self {
            ShareAssignor::All if members * partitions <= PAIRS_MAX => members,
            ShareAssignor::All => to_occupy_all.max(SHARERS_MIN),
            ShareAssignor::Simple => to_occupy_all,
        }
    }

    /// Returns the partitions of a member once it subscribes to `topics`, which must be sorted.
    pub(super) fn assign(
        self,
        group: &ShareGroup,
        member_id: &Name,
        topics: &[Str],
        catalog: &Catalog,
    ) -> Vec<TopicPartitions> {
        let mut pools: BTreeMap<Vec<&Name>, Vec<Topic>> = BTreeMap::new();
        for topic in topics.iter().filter_map(|name| catalog.topic(name)) {
            let others =
                group.subscribers.get(&topic.name).into_iter().flatten().filter(|id| *id != member_id);
            pools.entry(others.collect()).or_default().push(topic);
        }
        let mut assigned = Vec::new();
        for (others, topics) in pools {
            let members = others.len() + 1;
            let rank = others.partition_point(|id| *id < member_id);
            let sharers = self.sharers(members, topics.iter().map(|topic| topic.partitions as usize).sum());
            let mut next_rank = 0;
            for topic in topics {
                let mut partitions = Vec::new();
                for index in 0..topic.partitions {
                    // The partition goes to the `sharers` members from `next_rank` on.
                    let distance = (rank + members - next_rank) % members;
                    if distance < sharers {
                        partitions.push(index);
                    }
                    next_rank = (next_rank + sharers) % members;
                }
                assigned.push(TopicPartitions { topic_id: topic.id, partitions });
            }
        }
        assigned.retain(|topic| !topic.partitions.is_empty());
        assigned.sort_by_key(|topic| topic.topic_id);
        assigned
    }
}
