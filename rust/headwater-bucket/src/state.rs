//! What a backup holds at one manifest.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use headwater_mirror::Origin;
use headwater_record::{AbortedTransaction, TopicPartition, Uuid};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Object, Span};

/// The content of a backup at one manifest. A writer changes a clone, and commits it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    /// The number of the manifest, from 0.
    pub number: u64,
    /// The number of the manifest with which its writer started.
    pub generation: u64,
    /// When the cluster was in this state, in ms since 1970. It never decreases.
    pub time_ms: i64,
    /// The topics by id, including deleted ones.
    pub topics: BTreeMap<Uuid, Topic>,
    /// The data objects by key.
    pub objects: BTreeMap<String, Arc<Object>>,
    /// The keys of objects that are only kept for readers of earlier manifests, and when each was removed, in ms.
    pub expired: BTreeMap<String, i64>,
    /// The schema registry, as the keys and values of the topic `_schemas`.
    pub schemas: BTreeMap<String, Value>,
    /// Further entries, such as group offsets, ACLs, and the outcome of the round.
    pub cluster: BTreeMap<String, Value>,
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
    #[serde(default)]
    pub unselected: bool,
    /// Its origins in the cluster, nearest first. Their ends can be above those of the backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub origins: Vec<Origin>,
    /// Its partitions, by number.
    pub partitions: Vec<Partition>,
}

/// A partition in a backup. Its spans and gaps cover the offsets from `start` to `end`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Partition {
    /// The first offset. It is independent of the source's log start.
    pub start: i64,
    /// The offset after the last batch.
    pub end: i64,
    /// Each leader epoch of the source with its first offset, in order.
    pub epochs: Vec<(i32, i64)>,
    /// The first offset of each open transaction, by producer id.
    pub open: BTreeMap<i64, i64>,
    /// The offsets that were not copied, in order.
    pub gaps: Vec<Gap>,
    /// When the backup last reached the source's end, in ms since 1970.
    pub caught_up_ms: i64,
    /// When this copy of the partition began, in ms since 1970.
    pub copied_ms: i64,
}

/// Offsets that the source removed before they were copied.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Gap {
    /// The missing offsets.
    pub offsets: Range<i64>,
    /// The transactions that were open before the gap. Their outcome is unknown, so they count as aborted.
    pub aborted: Vec<Aborted>,
}

/// An aborted transaction in one partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Aborted {
    /// Its producer.
    pub producer_id: i64,
    /// From its first record up to and including its marker.
    pub offsets: Range<i64>,
}

impl State {
    /// Returns the topic with this name, or else the one that was deleted last.
    pub fn topic(&self, name: &str) -> Option<(Uuid, &Topic)> {
        let named = self.topics.iter().filter(|(_, topic)| topic.name == name);
        named.max_by_key(|(_, topic)| topic.deleted_ms.unwrap_or(i64::MAX)).map(|(id, topic)| (*id, topic))
    }

    /// Adds an uploaded object.
    pub fn add(&mut self, object: Object) {
        self.objects.insert(object.key.clone(), Arc::new(object));
    }

    /// Returns the partitions of a topic with their objects, by number.
    pub fn logs(&self, id: Uuid) -> Vec<StoredLog> {
        let Some(topic) = self.topics.get(&id) else { return Vec::new() };
        let name: Arc<str> = topic.name.as_str().into();
        let empty = |(state, number): (&Partition, i32)| StoredLog {
            partition: TopicPartition::new(name.clone(), number),
            state: state.clone(),
            spans: Vec::new(),
            aborted: state.gaps.iter().flat_map(|gap| gap.aborted.clone()).collect(),
        };
        let mut logs: Vec<StoredLog> = topic.partitions.iter().zip(0..).map(empty).collect();
        let prefix = Object::prefix(id);
        for (_, object) in
            self.objects.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix))
        {
            for (index, span) in object.spans.iter().enumerate() {
                if let Some(log) = logs.get_mut(span.partition as usize)
                    && span.offsets.end > log.state.start
                {
                    log.spans.push(StoredSpan { object: object.clone(), index });
                    log.aborted.extend_from_slice(&span.aborted);
                }
            }
        }
        for log in &mut logs {
            log.spans.sort_unstable_by_key(|stored| stored.span().offsets.end);
            log.aborted.sort_unstable_by_key(|aborted| aborted.offsets.end);
        }
        logs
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

/// A partition together with the places of its batches.
#[derive(Clone, Debug)]
pub struct StoredLog {
    /// Its name.
    pub partition: TopicPartition,
    /// Its offsets.
    pub state: Partition,
    // Both are sorted by their end.
    pub(crate) spans: Vec<StoredSpan>,
    aborted: Vec<Aborted>,
}

#[derive(Clone, Debug)]
pub(crate) struct StoredSpan {
    pub(crate) object: Arc<Object>,
    index: usize,
}

impl StoredSpan {
    pub(crate) fn span(&self) -> &Span {
        &self.object.spans[self.index]
    }
}

impl StoredLog {
    /// Returns the spans with their objects, in the order of their offsets.
    pub fn spans(&self) -> impl Iterator<Item = (&Object, &Span)> {
        self.spans.iter().map(|stored| (&*stored.object, stored.span()))
    }

    /// Returns the offsets that are in neither a span nor a recorded gap. An intact backup has none.
    pub fn holes(&self) -> Vec<Range<i64>> {
        let Partition { start, end, gaps, .. } = &self.state;
        let covered = self.spans().map(|(_, span)| &span.offsets).chain(gaps.iter().map(|gap| &gap.offsets));
        let mut covered: Vec<_> =
            covered.map(|offsets| (offsets.start, offsets.end)).chain([(*end, i64::MAX)]).collect();
        covered.sort_unstable();
        let (mut next, mut holes) = (*start, Vec::new());
        for (first, after) in covered {
            holes.extend((first > next).then_some(next..first));
            next = next.max(after);
        }
        holes
    }

    pub(crate) fn aborted_within(&self, offsets: Range<i64>) -> Vec<AbortedTransaction> {
        self.aborted[self.aborted.partition_point(|aborted| aborted.offsets.end <= offsets.start)..]
            .iter()
            .filter(|aborted| aborted.offsets.start < offsets.end)
            .map(|aborted| AbortedTransaction {
                producer_id: aborted.producer_id,
                first_offset: aborted.offsets.start,
            })
            .collect()
    }
}
