//! Recovery points: the ends of partitions and the offsets of groups that belong together.
//!
//! Each topic stores its own part of a point, so a deleted topic keeps its last one.

use std::collections::BTreeMap;

use headwater_mirror::{PointSummary, RecoveryPoint};
use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use super::{State, Topic};

/// One topic's part of a recovery point.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TopicPoint {
    /// The copy of the topic that the offsets belong to.
    pub copy: u64,
    /// The part, as a mirror stores it too.
    pub point: RecoveryPoint,
}

impl TopicPoint {
    /// Returns the end of a partition, unless that was added later.
    pub fn end(&self, partition: i32) -> Option<i64> {
        self.point.partitions.get(usize::try_from(partition).ok()?).map(|one| one.end)
    }
}

impl Topic {
    /// Returns the last point whose records in this topic are in the backup.
    pub fn last_point(&self) -> Option<&TopicPoint> {
        self.partial_point.as_ref().or(self.point.as_ref())
    }

    fn has_reached(&self, part: &TopicPoint) -> bool {
        part.point.partitions.len() == self.partitions.len()
            && self
                .partitions
                .iter()
                .zip(&part.point.partitions)
                .all(|(one, at)| one.stopped.is_none() && one.end >= at.end)
    }
}

impl State {
    /// Stores a point in the topics that have all its records. Returns whether all of them have.
    pub fn add_point(&mut self, point: PointSummary, mut parts: BTreeMap<Uuid, TopicPoint>) -> bool {
        let count = parts.len();
        parts.retain(|id, part| self.topics.get(id).is_some_and(|topic| topic.has_reached(part)));
        let is_whole = parts.len() == count;
        for (id, topic) in &mut self.topics {
            match parts.remove(id) {
                Some(part) if is_whole => {
                    topic.point = Some(part);
                    topic.partial_point = None;
                }
                Some(part) => topic.partial_point = Some(part),
                None => {}
            }
        }
        if is_whole {
            self.point = Some(point);
        }
        is_whole
    }

    /// Returns the parts of the last point that these topics share. A topic that is newer than that point has none, and
    /// one that is offline or no longer backed up has its own last one.
    pub fn shared_point(&self, ids: &[Uuid]) -> BTreeMap<Uuid, &TopicPoint> {
        let topics = || ids.iter().filter_map(|id| Some((*id, self.topics.get(id)?)));
        let active = topics().filter(|(_, topic)| topic.is_active());
        let last =
            Vec::from_iter(active.map(|(_, topic)| topic.last_point().map(|part| part.point.summary())));
        let is_shared = last.windows(2).all(|pair| pair[0] == pair[1]);
        let mut parts = BTreeMap::new();
        for (id, topic) in topics() {
            let part =
                if is_shared || !topic.is_active() { topic.last_point() } else { topic.point.as_ref() };
            if let Some(part) = part {
                parts.insert(id, part);
            }
        }
        parts
    }
}
