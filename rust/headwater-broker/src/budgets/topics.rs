//! Charges the memory of topics to the budget for state: their partitions, their configs and their producer ids.
//! The configs of groups are also charged here, because they are in the same metadata.
//!
//! Deliberately absent: forgetting producers to make room. Their retries would be stored twice, so new ones are rejected.

use headwater_controller::{ConfigResourceKind, MetadataImage, NewTopic, PARTITIONS_PER_REQUEST_MAX};
use headwater_env::sync::Mutex;
use headwater_mirror::MirrorState;
use headwater_record::BatchHeader;

use super::{Budget, Ledger, OverBudget, User};
use crate::partition::{Partition, PartitionTable};

const TOPIC_BYTES: usize = 2048;
/// One setting of a group.
const GROUP_CONFIG_BYTES: usize = 1024;
/// A partition in the metadata, which all nodes have.
const PARTITION_BYTES: usize = 512;
const REPLICA_BYTES: usize = 4096;
/// One producer id in one partition.
const PRODUCER_BYTES: usize = 500;
/// A mirror only needs the producers with open transactions. Its followers forget the others after this time.
const COPIED_EXPIRATION_MS: i64 = 10_000;

/// Who pays for the topics on this node.
pub(crate) struct TopicLedger {
    ledger: Mutex<Ledger>,
}

impl TopicLedger {
    pub(crate) fn new(budget: &Budget) -> Self {
        TopicLedger { ledger: Mutex::new(Ledger::new(budget)) }
    }

    /// Pays for bytes that are about to be added to a topic.
    pub(crate) fn pay(&self, user: &User, topic: &str, bytes: usize) -> Result<(), OverBudget> {
        self.ledger.lock().pay(topic, Some(&user.state), bytes + TOPIC_BYTES + topic.len())
    }

    /// Pays for `count` settings that are about to be added to a group.
    pub(crate) fn pay_group_configs(
        &self,
        user: &User,
        group_id: &str,
        count: usize,
    ) -> Result<(), OverBudget> {
        let (name, bytes) = group_entry(group_id, count);
        self.ledger.lock().pay(name, Some(&user.state), bytes)
    }

    /// Pays for a topic that is about to be created.
    pub(crate) fn pay_topic(&self, user: &User, topic: &NewTopic) -> Result<(), OverBudget> {
        let configs: usize = topic.configs.iter().flat_map(|(_, value)| value).map(String::len).sum();
        self.pay(user, &topic.name, configs + Self::partitions_bytes(topic.partition_count()))
    }

    /// Returns the memory of new partitions; 0 if the controller will reject that many.
    pub(crate) fn partitions_bytes(count: usize) -> usize {
        if count > PARTITIONS_PER_REQUEST_MAX { 0 } else { count * (PARTITION_BYTES + REPLICA_BYTES) }
    }

    /// Rejects the batch of a new producer if its user has no room. Takes no lock while there is room.
    pub(crate) fn check_producer(user: &User, partition: &Partition, batch: &[u8]) -> Result<(), OverBudget> {
        let is_new = |header: BatchHeader| {
            header.has_producer_id() && !partition.log().has_producer(header.producer_id)
        };
        match !user.state.has_room(PRODUCER_BYTES) && BatchHeader::parse(batch).is_ok_and(is_new) {
            true => Err(user.state.reject()),
            false => Ok(()),
        }
    }

    /// Pays for producer ids that are about to be copied to a partition.
    pub(crate) fn pay_producers(
        &self,
        user: &User,
        partition: &Partition,
        count: usize,
    ) -> Result<(), OverBudget> {
        self.ledger.lock().pay(partition.id().topic.clone(), Some(&user.state), count * PRODUCER_BYTES)
    }

    /// Charges a producer id that a partition has added.
    pub(crate) fn charge_producer(&self, user: &User, partition: &Partition) {
        self.ledger.lock().add(partition.id().topic.clone(), user.state.charge(PRODUCER_BYTES));
    }

    /// Corrects the charges to what the topics use.
    pub(crate) fn recount(&self, image: &MetadataImage, table: &PartitionTable, now_ms: i64) {
        let mut sizes = Vec::new();
        for topic in image.topics.iter() {
            let replicas = || table.topic_by_id(topic.id).into_iter().flat_map(|topic| topic.online());
            let mirror = image.mirrors.get(topic.id);
            if mirror.is_some_and(|mirror| mirror.state == MirrorState::Mirroring) {
                for replica in replicas() {
                    replica.log().expire_producers(now_ms, COPIED_EXPIRATION_MS);
                }
            }
            let producers: usize = replicas().map(|replica| replica.log().producer_count()).sum();
            let configs = image.configs.of(ConfigResourceKind::Topic, &topic.name);
            let configs: usize = configs.iter().flat_map(|set| set.values()).map(String::len).sum();
            let partitions = topic.partitions.len() * PARTITION_BYTES
                + replicas().count() * REPLICA_BYTES
                + mirror.map_or(0, |mirror| mirror.bytes_in_memory());
            sizes.push((topic.name.clone(), TOPIC_BYTES + configs + partitions + producers * PRODUCER_BYTES));
        }
        for (group_id, values) in image.configs.resources(ConfigResourceKind::Group) {
            let (name, bytes) = group_entry(group_id, values.len());
            sizes.push((name.into(), bytes));
        }
        self.ledger.lock().recount(sizes);
    }
}

/// Returns a name for the settings of a group that no topic can have, and their size. Each record repeats the group id.
fn group_entry(group_id: &str, count: usize) -> (String, usize) {
    (format!("group:{group_id}"), count * (GROUP_CONFIG_BYTES + 2 * group_id.len()))
}
