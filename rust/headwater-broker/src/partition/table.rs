//! The partitions of this broker, by topic name and topic id. The table is immutable and replaced as a whole: a request
//! loads it once and sees a consistent state.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use headwater_record::Uuid;

use super::Partition;

/// Why a partition cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unavailable {
    /// There is no such topic or partition in the metadata of this broker.
    #[error("unknown topic or partition")]
    Unknown,
    /// There is no topic with this id.
    #[error("unknown topic id")]
    UnknownId,
    /// Another broker leads it, none does, or this one is about to: refresh the metadata and retry.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// Its log is damaged or missing, or the data directory has failed.
    #[error("the partition is offline")]
    Offline,
}

/// The state of a partition on this broker.
#[derive(Clone)]
pub(crate) enum Slot {
    /// This broker has a working replica.
    Online(Arc<Partition>),
    /// This broker should have a replica but cannot serve it. The reason was logged.
    Offline,
    /// The log of a new replica could not be created yet, for this reason. This is retried.
    Missing(Arc<str>),
    /// Only other brokers have replicas.
    Elsewhere,
}

/// A topic and the partitions that this broker has of it.
pub(crate) struct TopicEntry {
    /// Its name.
    pub(crate) name: Arc<str>,
    /// Its id.
    pub(crate) id: Uuid,
    pub(crate) slots: Vec<Slot>,
}

impl TopicEntry {
    /// Returns the partition with this index, if this broker leads it.
    pub(crate) fn partition(&self, index: i32) -> Result<&Arc<Partition>, Unavailable> {
        match usize::try_from(index).ok().and_then(|index| self.slots.get(index)) {
            Some(Slot::Online(partition)) if partition.is_gone() => Err(Unavailable::Offline),
            Some(Slot::Online(partition)) if partition.is_leader() => Ok(partition),
            Some(Slot::Online(_) | Slot::Elsewhere) => Err(Unavailable::NotLeader),
            Some(Slot::Offline | Slot::Missing(_)) => Err(Unavailable::Offline),
            None => Err(Unavailable::Unknown),
        }
    }

    /// Returns this broker's replica of a partition, whether it leads or follows.
    pub(crate) fn replica(&self, index: i32) -> Option<&Arc<Partition>> {
        match self.slots.get(usize::try_from(index).ok()?)? {
            Slot::Online(partition) => Some(partition),
            Slot::Offline | Slot::Missing(_) | Slot::Elsewhere => None,
        }
    }

    /// Returns the working replicas of this broker.
    pub(crate) fn online(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.slots.iter().filter_map(|slot| match slot {
            Slot::Online(partition) => Some(partition),
            Slot::Offline | Slot::Missing(_) | Slot::Elsewhere => None,
        })
    }
}

/// All partitions of this broker.
#[derive(Default)]
pub(crate) struct PartitionTable {
    by_name: BTreeMap<Arc<str>, Arc<TopicEntry>>,
    by_id: HashMap<Uuid, Arc<TopicEntry>>,
}

impl PartitionTable {
    /// Creates a table of these topics.
    pub(crate) fn new(topics: impl IntoIterator<Item = Arc<TopicEntry>>) -> PartitionTable {
        let mut table = PartitionTable::default();
        for topic in topics {
            table.by_id.insert(topic.id, topic.clone());
            table.by_name.insert(topic.name.clone(), topic);
        }
        table
    }

    /// Returns why the log of a new replica could not be created, for the first such replica.
    pub(crate) fn creation_failure(&self) -> Option<Arc<str>> {
        self.by_name.values().flat_map(|topic| &topic.slots).find_map(|slot| match slot {
            Slot::Missing(reason) => Some(reason.clone()),
            _ => None,
        })
    }

    /// Returns the topic with this name.
    pub(crate) fn topic(&self, name: &str) -> Option<&Arc<TopicEntry>> {
        self.by_name.get(name)
    }

    /// Returns the topic with this id.
    pub(crate) fn topic_by_id(&self, id: Uuid) -> Option<&Arc<TopicEntry>> {
        self.by_id.get(&id)
    }

    /// Returns the topic that a request names by id. A topic that is not in the table yet counts as unknown: clients
    /// then refresh their metadata and retry.
    pub(crate) fn find_id(&self, id: Uuid) -> Result<&Arc<TopicEntry>, Unavailable> {
        self.topic_by_id(id).ok_or(Unavailable::UnknownId)
    }

    /// Returns a partition by topic name and index, if this broker leads it.
    pub(crate) fn partition(&self, topic: &str, index: i32) -> Result<&Arc<Partition>, Unavailable> {
        self.topic(topic).ok_or(Unavailable::Unknown)?.partition(index)
    }

    /// Returns this broker's replica of a partition, whether it leads or follows.
    pub(crate) fn replica(&self, topic_id: Uuid, index: i32) -> Option<&Arc<Partition>> {
        self.topic_by_id(topic_id)?.replica(index)
    }

    /// Returns all topics.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &Arc<TopicEntry>> {
        self.by_name.values()
    }
}
