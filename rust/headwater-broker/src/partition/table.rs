//! The partitions of this broker, by topic name and topic id. The table is immutable and replaced as a whole: a request
//! loads it once and sees a consistent state.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use headwater_env::Env;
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
pub(crate) enum Slot<E: Env> {
    /// This broker has a working replica.
    Online(Arc<Partition<E>>),
    /// This broker should have a replica but cannot serve it. The reason was logged.
    Offline,
    /// The log of a new replica could not be created yet, for this reason. This is retried.
    Missing(Arc<str>),
    /// Only other brokers have replicas.
    Elsewhere,
}

impl<E: Env> Clone for Slot<E> {
    fn clone(&self) -> Slot<E> {
        match self {
            Slot::Online(partition) => Slot::Online(partition.clone()),
            Slot::Offline => Slot::Offline,
            Slot::Missing(reason) => Slot::Missing(reason.clone()),
            Slot::Elsewhere => Slot::Elsewhere,
        }
    }
}

/// A topic and the partitions that this broker has of it.
pub(crate) struct TopicEntry<E: Env> {
    /// Its name.
    pub(crate) name: Arc<str>,
    /// Its id.
    pub(crate) id: Uuid,
    pub(crate) slots: Vec<Slot<E>>,
}

impl<E: Env> TopicEntry<E> {
    /// Returns the partition with this index, if this broker leads it.
    pub(crate) fn partition(&self, index: i32) -> Result<&Arc<Partition<E>>, Unavailable> {
        match usize::try_from(index).ok().and_then(|index| self.slots.get(index)) {
            Some(Slot::Online(partition)) if partition.is_gone() => Err(Unavailable::Offline),
            Some(Slot::Online(partition)) if partition.is_leader() => Ok(partition),
            Some(Slot::Online(_) | Slot::Elsewhere) => Err(Unavailable::NotLeader),
            Some(Slot::Offline | Slot::Missing(_)) => Err(Unavailable::Offline),
            None => Err(Unavailable::Unknown),
        }
    }

    /// Returns this broker's replica of a partition, whether it leads or follows.
    pub(crate) fn replica(&self, index: i32) -> Option<&Arc<Partition<E>>> {
        match self.slots.get(usize::try_from(index).ok()?)? {
            Slot::Online(partition) => Some(partition),
            Slot::Offline | Slot::Missing(_) | Slot::Elsewhere => None,
        }
    }

    /// Returns the working replicas of this broker.
    pub(crate) fn online(&self) -> impl Iterator<Item = &Arc<Partition<E>>> {
        self.slots.iter().filter_map(|slot| match slot {
            Slot::Online(partition) => Some(partition),
            Slot::Offline | Slot::Missing(_) | Slot::Elsewhere => None,
        })
    }
}

/// All partitions of this broker.
pub(crate) struct PartitionTable<E: Env> {
    by_name: BTreeMap<Arc<str>, Arc<TopicEntry<E>>>,
    by_id: HashMap<Uuid, Arc<TopicEntry<E>>>,
}

impl<E: Env> Default for PartitionTable<E> {
    fn default() -> PartitionTable<E> {
        PartitionTable { by_name: BTreeMap::new(), by_id: HashMap::new() }
    }
}

impl<E: Env> PartitionTable<E> {
    /// Creates a table of these topics.
    pub(crate) fn new(topics: impl IntoIterator<Item = Arc<TopicEntry<E>>>) -> PartitionTable<E> {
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
    pub(crate) fn topic(&self, name: &str) -> Option<&Arc<TopicEntry<E>>> {
        self.by_name.get(name)
    }

    /// Returns the topic with this id.
    pub(crate) fn topic_by_id(&self, id: Uuid) -> Option<&Arc<TopicEntry<E>>> {
        self.by_id.get(&id)
    }

    /// Returns the topic that a request names by id. A topic that is not in the table yet counts as unknown: clients
    /// then refresh their metadata and retry.
    pub(crate) fn find_id(&self, id: Uuid) -> Result<&Arc<TopicEntry<E>>, Unavailable> {
        self.topic_by_id(id).ok_or(Unavailable::UnknownId)
    }

    /// Returns a partition by topic name and index, if this broker leads it.
    pub(crate) fn partition(&self, topic: &str, index: i32) -> Result<&Arc<Partition<E>>, Unavailable> {
        self.topic(topic).ok_or(Unavailable::Unknown)?.partition(index)
    }

    /// Returns this broker's replica of a partition, whether it leads or follows.
    pub(crate) fn replica(&self, topic_id: Uuid, index: i32) -> Option<&Arc<Partition<E>>> {
        self.topic_by_id(topic_id)?.replica(index)
    }

    /// Returns all topics.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &Arc<TopicEntry<E>>> {
        self.by_name.values()
    }
}
