//! The state of the cluster at one index of the metadata log: immutable, made of smaller images, shared by `Arc`.
//!
//! The next image is created by replaying records on a copy. The copy shares all small images with the old one, and
//! replay copies only those that it changes, at most once each. Readers hold a complete image and need no lock.
//!
//! Large maps are [`imbl::OrdMap`]s, which share structure, so the cost of a change does not depend on the number of
//! topics. All maps are ordered: the same log always results in the same image, and in a byte-identical snapshot.

mod brokers;
mod completed_requests;
mod configs;
mod features;
mod mirrors;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use brokers::{BrokerImage, BrokersImage};
pub(crate) use completed_requests::CompletedRequests;
pub use configs::ConfigsImage;
pub use features::{
    FeaturesImage, METADATA_FEATURE, METADATA_LEVEL_FIRST, METADATA_LEVEL_FLUSH_REPORTS, METADATA_LEVEL_MAX,
    METADATA_LEVEL_RETENTION_GROUPS,
};
use headwater_access::Access;
use headwater_record::{Uuid, crc32c};
pub use mirrors::MirrorsImage;
pub use topics::{NO_LEADER, PartitionImage, TopicChange, TopicImage, TopicsImage};

use crate::records::{
    ConfigResourceKind, Endpoint, MetadataRecord, MirrorRecord, ProducerIdsRecord, RaftIdRecord, RecordError,
    encode_batch,
};

/// The broker setting that marks a node as drained (KIP-1066). A node has one data directory, so its value is `*`.
pub const DRAINED_SETTING: &str = "cordoned.log.dirs";

/// The cluster's metadata at one index of the metadata log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetadataImage {
    /// The cluster id, which never changes.
    pub cluster_id: Uuid,
    /// Index of the last log entry in this image. Two images of one cluster with the same index are equal.
    pub index: u64,
    /// Term of that entry: Kafka's controller epoch.
    pub term: u64,
    /// The registered brokers.
    pub brokers: Arc<BrokersImage>,
    /// The topics and their partitions.
    pub topics: Arc<TopicsImage>,
    /// The configurations that were set explicitly, without defaults.
    pub configs: Arc<ConfigsImage>,
    /// The topics that are or were mirrors, or are read-only.
    pub mirrors: MirrorsImage,
    /// The finalized features.
    pub features: Arc<FeaturesImage>,
    /// The users, ACLs and quotas.
    pub access: Arc<Access>,
    /// The first producer id that is not assigned to a broker.
    pub next_producer_id: i64,
    /// Every raft id that was ever assigned. None is reused, because a voter whose disk was wiped could vote twice.
    pub(crate) raft_ids: Arc<BTreeMap<u64, RaftIdOwner>>,
    /// Replies to commands, in case their senders retry.
    pub(crate) completed: Arc<CompletedRequests>,
}

/// The directory that a raft id stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RaftIdOwner {
    pub(crate) node_id: i32,
    pub(crate) directory: Uuid,
    pub(crate) endpoints: Vec<Endpoint>,
    /// The node was removed from the cluster.
    pub(crate) retired: bool,
}

impl MetadataImage {
    /// Returns the metadata level of the cluster.
    pub fn level(&self) -> i16 {
        self.features.level(METADATA_FEATURE).unwrap_or(METADATA_LEVEL_FIRST)
    }

    /// Checks that the cluster has the metadata level that `what`, such as `retention groups`, needs.
    ///
    /// # Errors
    /// The message for UNSUPPORTED_VERSION. It is also logged, because some clients only show the error code.
    pub fn require_level(&self, level: i16, what: &str) -> Result<(), String> {
        let current = self.level();
        if current >= level {
            return Ok(());
        }
        let reason = format!(
            "{what} need `{METADATA_FEATURE}` {level}, but this cluster is at {current}; upgrade all nodes, then run \
             `headwater cluster upgrade`"
        );
        tracing::warn!(%reason, "rejected a request that needs a newer metadata level");
        Err(reason)
    }

    /// Returns the image of a new cluster.
    pub(crate) fn empty(cluster_id: Uuid) -> MetadataImage {
        MetadataImage {
            cluster_id,
            index: 0,
            term: 0,
            brokers: Arc::default(),
            topics: Arc::default(),
            configs: Arc::default(),
            mirrors: MirrorsImage::default(),
            features: Arc::default(),
            access: Arc::default(),
            next_producer_id: 0,
            raft_ids: Arc::default(),
            completed: Arc::default(),
        }
    }

    /// Returns whether a node is drained: it gets no new replicas, and gives up its vote if another node can take it.
    pub fn is_drained(&self, node_id: i32) -> bool {
        let value = self.configs.value(ConfigResourceKind::Broker, &node_id.to_string(), DRAINED_SETTING);
        value.is_some_and(|directories| directories.contains('*'))
    }

    /// Returns the brokers that can get new replicas, including fenced ones, sorted by id.
    pub fn undrained_brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.iter().filter(|broker| !self.is_drained(broker.node_id))
    }

    /// Returns a checksum of everything that must be equal on all nodes.
    pub(crate) fn checksum(&self) -> u32 {
        crc32c(&encode_batch(&self.to_records()))
    }

    /// Applies a record. `index` is that of its log entry.
    ///
    /// # Errors
    /// `Mismatch` when the record does not match this image. The image may then be partially changed: drop it.
    pub(crate) fn replay(&mut self, record: &MetadataRecord, index: u64) -> Result<(), RecordError> {
        match record {
            MetadataRecord::NoOp => Ok(()),
            MetadataRecord::FeatureLevel { name, level } => {
                Arc::make_mut(&mut self.features).replay(name, *level);
                Ok(())
            }
            MetadataRecord::RaftId(record) => self.replay_raft_id(record),
            MetadataRecord::Broker(record) => {
                Arc::make_mut(&mut self.brokers).replay_registration(record, index);
                Ok(())
            }
            MetadataRecord::RemoveBroker { node_id, .. } => {
                for owner in Arc::make_mut(&mut self.raft_ids).values_mut() {
                    if owner.node_id == *node_id {
                        owner.retired = true;
                    }
                }
                Arc::make_mut(&mut self.brokers).replay_removal(*node_id)
            }
            MetadataRecord::BrokerState(record) => Arc::make_mut(&mut self.brokers).replay_state(record),
            MetadataRecord::Topic(record) => Arc::make_mut(&mut self.topics).replay_topic(record),
            MetadataRecord::Partition(record) => {
                self.mirrors.replay_new_partition(record.topic_id);
                Arc::make_mut(&mut self.topics).replay_partition(record)
            }
            MetadataRecord::Mirror(record) => self.mirrors.replay(record),
            MetadataRecord::PartitionChange(record) => Arc::make_mut(&mut self.topics).replay_change(record),
            MetadataRecord::RemoveTopic { id } => {
                let removed = Arc::make_mut(&mut self.topics).replay_removal(*id)?;
                self.mirrors.replay(&MirrorRecord::Remove(*id))?;
                if self.configs.of(ConfigResourceKind::Topic, &removed.name).is_some() {
                    Arc::make_mut(&mut self.configs).forget(ConfigResourceKind::Topic, &removed.name);
                }
                Ok(())
            }
            MetadataRecord::DeletedTopic { id } => {
                Arc::make_mut(&mut self.topics).replay_deleted(*id);
                Ok(())
            }
            MetadataRecord::Config(record) => {
                Arc::make_mut(&mut self.configs).replay(record);
                Ok(())
            }
            MetadataRecord::Demotions(demoted) => {
                Arc::make_mut(&mut self.brokers).replay_demotions(demoted);
                Ok(())
            }
            MetadataRecord::ProducerIds(record) => self.replay_producer_ids(record),
            MetadataRecord::MinInsync(record) => Arc::make_mut(&mut self.topics).replay_min_insync(record),
            MetadataRecord::Completed(record) => {
                Arc::make_mut(&mut self.completed).replay(record);
                Ok(())
            }
            MetadataRecord::Access(change) => {
                Arc::make_mut(&mut self.access).apply(change);
                Ok(())
            }
            MetadataRecord::Checksum { crc } => match self.checksum() {
                own if own == *crc => Ok(()),
                own => Err(RecordError::Diverged { index, own, leaders: *crc }),
            },
        }
    }

    fn replay_raft_id(&mut self, record: &RaftIdRecord) -> Result<(), RecordError> {
        let owner = RaftIdOwner {
            node_id: record.node_id,
            directory: record.directory,
            endpoints: record.endpoints.clone(),
            retired: record.retired,
        };
        match Arc::make_mut(&mut self.raft_ids).insert(record.raft_id, owner) {
            Some(before) if before.directory != record.directory => Err(RecordError::Mismatch(format!(
                "raft id {} belongs to node {}",
                record.raft_id, before.node_id
            ))),
            _ => Ok(()),
        }
    }

    /// Adds the members of the quorum. The first ones are those that created the cluster.
    pub(crate) fn replay_member(&mut self, raft_id: u64, owner: RaftIdOwner) {
        if self.features.level(METADATA_FEATURE).is_none() {
            Arc::make_mut(&mut self.features).replay(METADATA_FEATURE, METADATA_LEVEL_FIRST);
        }
        if !self.raft_ids.contains_key(&raft_id) {
            Arc::make_mut(&mut self.raft_ids).insert(raft_id, owner);
        }
    }

    fn replay_producer_ids(&mut self, record: &ProducerIdsRecord) -> Result<(), RecordError> {
        if record.next < self.next_producer_id {
            return Err(RecordError::Mismatch(format!(
                "producer ids would go back from {} to {}",
                self.next_producer_id, record.next
            )));
        }
        self.next_producer_id = record.next;
        Ok(())
    }

    /// Returns the records that create this image from an empty one: the content of a snapshot.
    pub(crate) fn to_records(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        self.features.push_records(&mut records);
        records.extend(self.raft_ids.iter().map(|(raft_id, owner)| {
            MetadataRecord::RaftId(RaftIdRecord {
                raft_id: *raft_id,
                node_id: owner.node_id,
                directory: owner.directory,
                endpoints: owner.endpoints.clone(),
                retired: owner.retired,
            })
        }));
        self.brokers.push_records(&mut records);
        self.topics.push_records(&mut records);
        self.mirrors.push_records(&mut records);
        self.configs.push_records(&mut records);
        records.extend(self.access.changes().map(MetadataRecord::Access));
        self.completed.push_records(&mut records);
        if self.next_producer_id > 0 {
            records.push(MetadataRecord::ProducerIds(ProducerIdsRecord {
                node_id: -1,
                broker_epoch: -1,
                next: self.next_producer_id,
            }));
        }
        records
    }

    /// Checks the invariants between the parts, and returns the first broken one. For tests.
    #[cfg(test)]
    pub(crate) fn validate(&self) -> Result<(), String> {
        self.topics.validate()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{ConfigRecord, ConfigResource, MinInsyncRecord, PartitionRecord, TopicRecord};

    #[test]
    fn removing_a_topic_removes_its_configs() {
        let mut image = MetadataImage::empty(Uuid::ZERO);
        let id = Uuid::from_bytes([1; 16]);
        let resource = ConfigResource { kind: ConfigResourceKind::Topic, name: "a".into() };
        for record in [
            MetadataRecord::Topic(TopicRecord { name: "a".into(), id, min_insync_replicas: 1 }),
            MetadataRecord::Config(ConfigRecord { resource, key: "k".into(), value: Some("v".into()) }),
        ] {
            image.replay(&record, 1).unwrap();
        }
        assert_eq!(image.configs.value(ConfigResourceKind::Topic, "a", "k"), Some("v"));
        image.replay(&MetadataRecord::RemoveTopic { id }, 2).unwrap();
        assert!(image.configs.of(ConfigResourceKind::Topic, "a").is_none());
        assert!(image.topics.is_empty());
    }

    #[test]
    fn out_of_order_partitions_are_rejected() {
        let mut image = MetadataImage::empty(Uuid::ZERO);
        let id = Uuid::from_bytes([1; 16]);
        image
            .replay(&MetadataRecord::Topic(TopicRecord { name: "a".into(), id, min_insync_replicas: 1 }), 1)
            .unwrap();
        let skipped = MetadataRecord::Partition(PartitionRecord {
            topic_id: id,
            partition: 1,
            replicas: vec![1],
            isr: vec![1],
            elr: vec![],
            last_known_elr: vec![],
            adding: vec![],
            removing: vec![],
            leader: 1,
            leader_epoch: 0,
            partition_epoch: 0,
            directories: vec![Uuid::ZERO],
            unclean_epoch: None,
        });
        assert!(matches!(image.replay(&skipped, 2), Err(RecordError::Mismatch(_))));
    }

    #[test]
    fn only_changed_topics_are_returned() {
        let mut image = MetadataImage::empty(Uuid::ZERO);
        let id = |number: u8| Uuid::from_bytes([number; 16]);
        let topic = |number: u8| {
            let name = format!("t{number}");
            MetadataRecord::Topic(TopicRecord { name, id: id(number), min_insync_replicas: 1 })
        };
        for number in 1..200 {
            image.replay(&topic(number), 1).unwrap();
        }
        let before = image.clone();
        let min_insync = MinInsyncRecord { topic_id: id(7), min_insync_replicas: 2 };
        let changes =
            [MetadataRecord::MinInsync(min_insync), MetadataRecord::RemoveTopic { id: id(8) }, topic(200)];
        for record in changes {
            image.replay(&record, 2).unwrap();
        }
        let id_of = |topic: Option<&Arc<TopicImage>>| topic.map(|topic| topic.id);
        let changed = image.topics.changed_since(&before.topics).map(|(old, new)| (id_of(old), id_of(new)));
        let expected = [(Some(id(7)), Some(id(7))), (Some(id(8)), None), (None, Some(id(200)))];
        assert_eq!(changed.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn producer_ids_never_go_back() {
        let mut image = MetadataImage::empty(Uuid::ZERO);
        let record =
            |next| MetadataRecord::ProducerIds(ProducerIdsRecord { node_id: 1, broker_epoch: 1, next });
        image.replay(&record(1000), 1).unwrap();
        assert!(image.replay(&record(500), 2).is_err());
    }
}
