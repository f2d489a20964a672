//! What a shard knows about the cluster: its topics, and the configs of its groups.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use headwater_record::Uuid;

use super::message::Name;
use crate::shard::Partition;

/// The partitions of an assignment.
pub type Partitions = BTreeSet<Partition>;

/// Groups sorted partitions by their topic, as messages and records list them.
pub fn by_topic<'a>(sorted: impl IntoIterator<Item = &'a Partition>) -> Vec<(Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for (topic_id, index) in sorted {
        match topics.last_mut() {
            Some((last, indexes)) if last == topic_id => indexes.push(*index),
            _ => topics.push((*topic_id, vec![*index])),
        }
    }
    topics
}

/// A topic that exists.
#[derive(Debug, Clone)]
pub struct Topic {
    /// Its name.
    pub name: Name,
    /// Its id.
    pub id: Uuid,
    /// The number of its partitions.
    pub partitions: i32,
}

/// One immutable version of the cluster's metadata.
pub trait Metadata: Send + Sync {
    /// Returns a positive number that grows with every change, including a change of the ACLs.
    fn version(&self) -> u64;

    /// Returns the topic with this name.
    fn topic(&self, name: &str) -> Option<Topic>;

    /// Returns the topic with this id.
    fn topic_by_id(&self, id: Uuid) -> Option<Topic>;

    /// Returns the effective value of a group config: that of the group, or else the broker's default.
    fn group_config(&self, group_id: &str, key: &str) -> Option<String>;

    /// Returns whether the `retention.groups` of a topic names the group.
    fn retention_waits_for(&self, _topic: &str, _group_id: &str) -> bool {
        false
    }
}

/// A shared version of the [`Metadata`]. The default has no topics and no configs.
#[derive(Clone)]
pub struct Catalog(Arc<dyn Metadata>);

impl Catalog {
    /// Shares `metadata`.
    pub fn new(metadata: impl Metadata + 'static) -> Self {
        Catalog(Arc::new(metadata))
    }

    /// Returns a numeric group config, or `default` if it has no value.
    pub fn group_number(&self, group_id: &str, key: &str, default: i32) -> i32 {
        self.group_config(group_id, key).and_then(|value| value.trim().parse().ok()).unwrap_or(default)
    }

    /// Returns a number that changes when one of the topics is created, deleted or enlarged. Records store it, so it
    /// uses FNV-1a, which is the same in every version.
    pub(crate) fn hash<'a>(&self, topics: impl Iterator<Item = &'a Name>) -> i64 {
        let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
        for topic in topics.filter_map(|name| self.topic(name)) {
            for byte in topic.id.as_bytes().iter().chain(&topic.partitions.to_be_bytes()) {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
            }
        }
        hash.cast_signed()
    }
}

impl Deref for Catalog {
    type Target = dyn Metadata;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl fmt::Debug for Catalog {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Catalog({})", self.version())
    }
}

impl PartialEq for Catalog {
    fn eq(&self, other: &Self) -> bool {
        self.version() == other.version()
    }
}

impl Eq for Catalog {}

impl Default for Catalog {
    fn default() -> Self {
        Catalog::new(NoMetadata)
    }
}

struct NoMetadata;

impl Metadata for NoMetadata {
    fn version(&self) -> u64 {
        1
    }

    fn topic(&self, _: &str) -> Option<Topic> {
        None
    }

    fn topic_by_id(&self, _: Uuid) -> Option<Topic> {
        None
    }

    fn group_config(&self, _: &str, _: &str) -> Option<String> {
        None
    }
}
