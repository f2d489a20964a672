//! Takes the recovery point of a round, and stores it once the backup has its records.

use std::collections::BTreeMap;

use headwater_bucket::{Point, TopicPoint};
use headwater_record::{TopicPartition, Uuid};

use super::{Plan, Run};
use crate::error::Result;
use crate::selection::Selection;
use crate::source::{SourceGroup, SourceTopic};

/// Offsets of partitions and groups that belong together.
pub(super) struct RecoveryPoint {
    pub(super) time_ms: i64,
    /// Whether it splits no transaction.
    pub(super) exact: bool,
    /// The end of a batch in each partition.
    pub(super) ends: BTreeMap<TopicPartition, i64>,
    pub(super) groups: BTreeMap<String, SourceGroup>,
}

impl Run<'_> {
    /// Returns `None` if the source cannot give a point now. The round then still copies the records.
    pub(super) async fn take_recovery_point(
        &mut self,
        topics: &BTreeMap<Uuid, SourceTopic>,
    ) -> Result<Option<RecoveryPoint>> {
        // The groups come first, so that none is ahead of the results that it wrote.
        let groups = self.source.groups(&Selection::of(&["*"])).await;
        let Some(groups) = self.unless_unavailable("groups", groups)? else { return Ok(None) };
        let ends = self.ranges(topics).await?.into_iter().map(|(name, range)| (name, range.end)).collect();
        let time_ms = self.job.env().wall_ms();
        Ok(self.is_complete.then_some(RecoveryPoint { time_ms, exact: false, ends, groups }))
    }

    /// Adds the point of a round to the next manifest. Returns whether all topics have reached it.
    pub(super) fn store_point(&mut self, plan: &Plan) -> bool {
        let Some(RecoveryPoint { time_ms, exact, ends, groups }) = &plan.point else {
            self.job.warn("the cluster has given no recovery point, so a restore returns to an earlier one");
            return false;
        };
        let (point, mut parts) = (Point { time_ms: *time_ms, exact: *exact }, BTreeMap::new());
        for (id, topic) in &plan.topics {
            let ends = topic.partition_names().map_while(|name| ends.get(&name).copied()).collect();
            let part = TopicPoint { point, copy: self.next.topics[id].copy, ends, groups: BTreeMap::new() };
            parts.insert(topic.name.as_str(), (*id, part));
        }
        for (name, group) in groups {
            for (partition, committed) in &group.offsets {
                let Some((_, part)) = parts.get_mut(&*partition.topic) else { continue };
                let stored = part.groups.entry(name.clone()).or_default();
                stored.share = group.is_share;
                stored.offsets.insert(partition.partition, (committed.offset, committed.metadata.clone()));
            }
        }
        self.next.add_point(point, parts.into_values().collect())
    }
}
