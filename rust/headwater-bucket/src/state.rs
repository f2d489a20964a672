//! What a backup holds at one manifest.

mod point;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use headwater_mirror::{Origin, PointSummary, Stopped};
use headwater_record::{RecordId, TopicPartition, Uuid};
pub use point::TopicPoint;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::index::{Aborted, Extent, Index, Place};
use crate::{Cluster, Error, LogId};

/// The content of a backup at one manifest. A writer changes a clone, and commits it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// The number of the manifest, from 0.
    pub number: u64,
    /// The random id by which a writer recognizes its manifest after a lost answer.
    pub(crate) writer: u64,
    /// When the cluster was in this state, in ms since 1970. It only decreases with a new entry in `corrections`.
    pub time_ms: i64,
    /// After a clock was ahead: the number of a manifest, and the latest time that it and all earlier ones can have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub corrections: Vec<(u64, i64)>,
    /// How far the round has come.
    pub round: Round,
    /// The last recovery point that all topics have reached.
    pub point: Option<PointSummary>,
    /// The topics by id, including deleted ones.
    #[serde(with = "ids_as_text")]
    pub topics: BTreeMap<Uuid, Topic>,
    /// The number of data objects.
    pub objects: u64,
    /// Where `schemas` and `cluster` are stored, unless they have always been empty.
    pub(crate) catalog: Option<Place>,
    /// The schema registry, as the keys and values of the topic `_schemas`.
    #[serde(skip)]
    pub schemas: BTreeMap<String, Value>,
    /// What else belongs to the whole cluster.
    #[serde(skip)]
    pub cluster: Cluster,
    /// The damage of a later manifest, in whose place this one was loaded.
    #[serde(skip)]
    pub skipped: Option<Error>,
    /// The newest index when the state was loaded.
    #[serde(skip)]
    pub(crate) index: Arc<Index>,
}

/// How far the round of a manifest has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Round {
    /// The first round has stored nothing yet.
    #[default]
    None,
    /// It is running, was interrupted, or has not reached all parts of the cluster.
    Unfinished,
    /// It has ended, but a partition has stopped, records are damaged, or it has no recovery point.
    Degraded,
    /// It has stored everything.
    Complete,
}

/// An earlier copy of a topic, which restores of earlier times need.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Replaced {
    /// See [`Topic::copy`].
    pub copy: u64,
    /// When it was replaced, in ms since 1970.
    pub time_ms: i64,
    /// The first offset of each partition.
    pub starts: Vec<i64>,
}

/// A topic in a backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Topic {
    /// Its name, which deleted topics may share with it.
    pub name: String,
    /// Its number of replicas in the source.
    pub replication_factor: i16,
    /// Its settings, with Kafka's names.
    pub settings: BTreeMap<String, String>,
    /// When the backup noticed that the source no longer has it, in ms since 1970.
    pub deleted_ms: Option<i64>,
    /// Whether the last round has left it out, so that it is older than the manifest.
    pub unselected: bool,
    /// Whether the last round has found a partition without a leader, so that it is older than the manifest.
    #[serde(default)]
    pub offline: bool,
    /// Its origins in the cluster, nearest first. Their ends can be above those of the backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub origins: Vec<Origin>,
    /// Its partitions, by number.
    pub partitions: Vec<Partition>,
    /// The manifest after which it was last copied again, or 0. Two copies can have different records at an offset.
    pub copy: u64,
    /// Its earlier copies.
    pub replaced: Vec<Replaced>,
    /// Its part of the last recovery point that all topics of a round have reached.
    pub point: Option<TopicPoint>,
    /// Its part of a later point, which another topic has not reached.
    pub partial_point: Option<TopicPoint>,
}

/// A partition in a backup. Its pieces and gaps cover the offsets from `start` to `end`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Partition {
    /// The first offset. It is independent of the source's log start.
    pub start: i64,
    /// The offset after the last batch.
    pub end: i64,
    /// Each leader epoch of the source with its first offset, in order.
    pub epochs: Vec<(i32, i64)>,
    /// The last record, which the source must still have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_record: Option<RecordId>,
    /// The first offset of each open transaction, by producer id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub open: BTreeMap<i64, i64>,
    /// The offsets that were not copied, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
    /// When the backup last reached the source's end, in ms since 1970.
    pub caught_up_ms: i64,
    /// When this copy of the partition began, in ms since 1970.
    pub copied_ms: i64,
    /// The number of its records, with aborted ones and without markers.
    pub records: u64,
    /// The size of its batches.
    pub size: u64,
    /// The offset below which the cluster had removed tombstones when this copy began.
    pub tombstones_removed_below: i64,
    /// The end offset at the last full copy. Below it, an earlier copy may lack tombstones.
    pub full_copy_end: i64,
    /// Why it is no longer copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped: Option<Stopped>,
}

/// Offsets that the source removed before they were copied.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Gap {
    /// The missing offsets.
    pub offsets: Range<i64>,
    /// The transactions that were open before the gap. Their outcome is unknown, so they count as aborted.
    pub aborted: Vec<Aborted>,
}

impl State {
    /// Returns the topic with this name, or else the one that was deleted last.
    pub fn topic(&self, name: &str) -> Option<(Uuid, &Topic)> {
        let named = self.topics.iter().filter(|(_, topic)| topic.name == name);
        named.max_by_key(|(_, topic)| topic.deleted_ms.unwrap_or(i64::MAX)).map(|(id, topic)| (*id, topic))
    }

    /// Returns the partitions of a topic, by number.
    pub fn logs(&self, id: Uuid) -> Vec<StoredLog> {
        let Some(topic) = self.topics.get(&id) else { return Vec::new() };
        let name: Arc<str> = topic.name.as_str().into();
        let log = |(state, partition): (&Partition, i32)| StoredLog {
            id: LogId { topic: id, copy: topic.copy, partition },
            partition: TopicPartition::new(name.clone(), partition),
            state: state.clone(),
            stored_end: state.end,
            index: self.index.clone(),
        };
        topic.partitions.iter().zip(0..).map(log).collect()
    }

    /// Lets its logs reach all records of a later state.
    pub fn use_index_of(&mut self, later: &State) {
        self.index = later.index.clone();
    }

    /// Returns the first offset that the backup keeps of a log; `None` if it keeps nothing.
    pub fn start_of(&self, log: LogId) -> Option<i64> {
        let topic = self.topics.get(&log.topic)?;
        let index = log.partition as usize;
        if topic.copy == log.copy {
            return Some(topic.partitions.get(index)?.start);
        }
        topic.replaced.iter().find(|old| old.copy == log.copy)?.starts.get(index).copied()
    }

    /// Returns whether any of these stored offsets has not expired.
    pub fn holds(&self, log: LogId, offsets: &Range<i64>) -> bool {
        self.start_of(log).is_some_and(|start| offsets.end > start)
    }

    /// Returns the latest time that an earlier manifest can have.
    pub(crate) fn time_limit_of(&self, number: u64) -> i64 {
        let later = self.corrections.iter().filter(|(until, _)| number <= *until);
        later.map(|(_, time_ms)| *time_ms).fold(i64::MAX, i64::min)
    }

    /// Replaces the times after `now_ms` with it.
    pub(crate) fn limit_times(&mut self, now_ms: i64) {
        let limit = |time_ms: &mut i64| *time_ms = now_ms.min(*time_ms);
        limit(&mut self.time_ms);
        if let Some(point) = &mut self.point {
            limit(&mut point.time_ms);
        }
        for topic in self.topics.values_mut() {
            if let Some(deleted_ms) = &mut topic.deleted_ms {
                limit(deleted_ms);
            }
            for old in &mut topic.replaced {
                limit(&mut old.time_ms);
            }
            for part in topic.point.iter_mut().chain(&mut topic.partial_point) {
                limit(&mut part.point.time_ms);
            }
            for partition in &mut topic.partitions {
                limit(&mut partition.caught_up_ms);
                limit(&mut partition.copied_ms);
            }
        }
        let Index { segments, recent, .. } = Arc::make_mut(&mut self.index);
        for segment in segments {
            if let Some(expired_ms) = &mut segment.expired_ms {
                limit(expired_ms);
            }
            limit(&mut segment.period.first_ms);
            limit(&mut segment.period.last_ms);
        }
        limit(&mut recent.period.first_ms);
        limit(&mut recent.period.last_ms);
    }

    /// Returns whether the manifest ends a round that reached all parts of the cluster.
    pub fn ends_round(&self) -> bool {
        matches!(self.round, Round::Degraded | Round::Complete)
    }

    /// Returns why a partition may lack records that the cluster had; `None` if it has them all.
    pub fn shortfall(&self, log: &StoredLog) -> Option<&'static str> {
        if log.state.stopped.is_some() {
            Some("the backup has stopped copying them")
        } else if self.topics.get(&log.id.topic).is_some_and(|topic| topic.unselected) {
            Some("the last round of the backup has left the topic out")
        } else if self.topics.get(&log.id.topic).is_some_and(|topic| topic.offline) {
            Some("the topic was offline in the last round of the backup")
        } else if self.skipped.is_some() {
            Some("the next manifest of the backup is damaged")
        } else if !self.ends_round() {
            Some("this round of the backup was not finished")
        } else {
            None
        }
    }
}

impl Topic {
    /// Returns whether the backup still follows it.
    pub fn is_active(&self) -> bool {
        self.deleted_ms.is_none() && !self.unselected && !self.offline
    }

    /// Sets its records aside, and begins another copy with empty partitions.
    pub fn begin_copy(&mut self, copy: u64, time_ms: i64) {
        let starts = self.partitions.iter().map(|partition| partition.start).collect();
        self.replaced.push(Replaced { copy: self.copy, time_ms, starts });
        self.copy = copy;
        self.partitions.fill(Partition::default());
    }
}

impl Partition {
    /// Creates a partition without records.
    pub fn starting_at(offset: i64) -> Partition {
        Partition { start: offset, end: offset, ..Partition::default() }
    }

    /// Returns the end for `read_committed`: the first offset of an open transaction, or else `end`.
    pub fn stable_end(&self) -> i64 {
        self.open.values().copied().fold(self.end, i64::min).max(self.start)
    }

    /// Raises the start past an extent, and past the gaps that follow it.
    pub(crate) fn expire(&mut self, extent: &Extent) {
        if extent.offsets.end <= self.start {
            return;
        }
        let mut start = extent.offsets.end;
        for gap in &self.gaps {
            if gap.offsets.start == start {
                start = gap.offsets.end;
            }
        }
        self.start = start;
        self.records = self.records.saturating_sub(extent.records);
        self.size = self.size.saturating_sub(extent.size());
        self.gaps.retain(|gap| gap.offsets.end > start);
        let earlier = self.epochs.partition_point(|(_, first)| *first < start);
        self.epochs.drain(..earlier.saturating_sub(1));
    }

    /// Records a [`Gap`] from the end to `offset`, if that is later.
    pub fn skip_to(&mut self, offset: i64) {
        if offset > self.end {
            let open = std::mem::take(&mut self.open).into_iter();
            let aborted =
                open.map(|(producer_id, first)| Aborted { producer_id, offsets: first..self.end }).collect();
            self.gaps.push(Gap { offsets: self.end..offset, aborted });
            self.end = offset;
        }
    }
}

/// A partition together with the root of its index.
#[derive(Clone, Debug)]
pub struct StoredLog {
    /// Its id.
    pub id: LogId,
    /// Its name.
    pub partition: TopicPartition,
    /// Its offsets, which the caller may narrow.
    pub state: Partition,
    /// Its end in the manifest. The index can have later batches, even in the same piece.
    pub(crate) stored_end: i64,
    pub(crate) index: Arc<Index>,
}

/// Stores topic ids as Kafka shows them.
mod ids_as_text {
    use serde::{Deserializer, Serializer, de};

    use super::{BTreeMap, Deserialize, Topic, Uuid};

    type Topics = BTreeMap<Uuid, Topic>;

    pub(super) fn serialize<S: Serializer>(topics: &Topics, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(topics.iter().map(|(id, topic)| (id.to_string(), topic)))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Topics, D::Error> {
        let topics = BTreeMap::<String, Topic>::deserialize(deserializer)?.into_iter();
        topics.map(|(id, topic)| Ok((id.parse().map_err(de::Error::custom)?, topic))).collect()
    }
}
