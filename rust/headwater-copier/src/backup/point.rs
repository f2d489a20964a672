//! Stores the recovery point of a round, once the backup has its records.

use std::collections::BTreeMap;

use headwater_bucket::{Point, TopicPoint};
use headwater_client::mirror::{PointGroup, PointTopics};

use super::{RoundPlan, Run};

/// Returns the time of a point; `None` if it has no topics.
pub(super) fn time_of(point: &PointTopics) -> Option<i64> {
    point.values().next().map(|(_, part)| part.time_ms)
}

impl Run<'_> {
    /// Adds the point of a round to the next manifest. Returns whether all topics have reached it.
    pub(super) fn store_point(&mut self, plan: &RoundPlan) -> bool {
        let Some(taken) = &plan.point else {
            self.job.warn(
                "the next recovery point waits for open transactions, so a restore returns to an earlier one",
            );
            return false;
        };
        let exact = taken.values().all(|(_, part)| part.is_exact);
        let (point, mut parts) =
            (Point { time_ms: time_of(taken).unwrap_or(plan.time_ms), exact }, BTreeMap::new());
        for (id, topic) in &plan.topics {
            // A topic that is newer than the point was empty.
            let part =
                taken.get(&topic.name).filter(|(id, _)| *id == topic.id).cloned().unwrap_or_default().1;
            let ends = part.partitions.iter().map(|one| one.end).collect();
            let mut stored =
                TopicPoint { point, copy: self.next.topics[id].copy, ends, groups: BTreeMap::new() };
            for PointGroup { name, is_share, offsets, .. } in part.groups {
                let group = stored.groups.entry(name.unwrap_or_default()).or_default();
                group.share = is_share;
                group
                    .offsets
                    .extend(offsets.into_iter().map(|(index, offset, metadata)| (index, (offset, metadata))));
            }
            parts.insert(*id, stored);
        }
        self.next.add_point(point, parts)
    }
}
