//! Stores the recovery point of a round, once the backup has its records.

use std::collections::BTreeMap;

use headwater_bucket::TopicPoint;
use headwater_client::mirror::{PointSummary, PointTopics, RecoveryPoint};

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
        let time_ms = time_of(taken).unwrap_or(plan.time_ms);
        let mut parts = BTreeMap::new();
        for (id, topic) in plan.topics.iter().filter(|(id, _)| !self.next.topics[id].offline) {
            // A topic that is newer than the point was empty.
            let part = match taken.get(&topic.name) {
                Some((topic_id, part)) if *topic_id == topic.id => part.clone(),
                _ => RecoveryPoint::default(),
            };
            let point = RecoveryPoint { time_ms, is_exact: exact, ..part };
            parts.insert(*id, TopicPoint { copy: self.next.topics[id].copy, point });
        }
        self.next.add_point(PointSummary { time_ms, exact }, parts)
    }
}
