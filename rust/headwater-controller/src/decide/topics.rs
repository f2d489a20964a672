//! Creating and deleting topics, and adding partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use super::configs::{ConfigPolicy, MIN_INSYNC_REPLICAS, min_insync_replicas};
use super::{duplicate, names, placement};
use crate::error::TopicError;
use crate::image::{BrokersImage, MetadataImage, TopicImage};
use crate::records::{ConfigRecord, ConfigResource, MetadataRecord, PartitionRecord, TopicRecord};

/// The default replication factor, if the cluster has enough brokers.
const REPLICATION_FACTOR_DEFAULT: usize = 3;

/// The maximum number of partitions that one request may create over all its topics, as in Kafka.
pub const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// A manual assignment of the replicas of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionAssignment {
    /// The partition's index.
    pub partition: i32,
    /// Its replicas; the first is the preferred leader.
    pub replicas: Vec<i32>,
}

/// A topic to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// Its name.
    pub name: String,
    /// Number of partitions: at least 1, or -1 with an assignment. The caller must set the default.
    pub partitions: i32,
    /// Replication factor: at least 1. With an assignment it must be -1. Otherwise -1 means three, or the number of
    /// brokers if there are fewer.
    pub replication_factor: i16,
    /// Manual assignment; empty for automatic placement.
    pub assignment: Vec<PartitionAssignment>,
    /// Configurations.
    pub configs: Vec<(String, Option<String>)>,
}

impl NewTopic {
    /// Returns a topic with automatic placement and default configuration.
    pub fn new(name: impl Into<String>, partitions: i32, replication_factor: i16) -> NewTopic {
        NewTopic {
            name: name.into(),
            partitions,
            replication_factor,
            assignment: Vec::new(),
            configs: Vec::new(),
        }
    }

    /// Returns an upper limit for the number of partitions, before the request is checked.
    pub fn partition_count(&self) -> usize {
        usize::try_from(self.partitions).unwrap_or(0).max(self.assignment.len())
    }
}

/// A request to add partitions to a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPartitions {
    /// The topic.
    pub topic: String,
    /// The new total number of partitions.
    pub count: i32,
    /// Manual assignment of each new partition; `None` for automatic placement.
    pub assignment: Option<Vec<Vec<i32>>>,
}

/// A topic, by name or by id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicRef {
    /// By name.
    Name(String),
    /// By id.
    Id(Uuid),
}

/// The result of creating, changing or deleting a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSummary {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: Uuid,
    /// Number of partitions.
    pub partitions: usize,
    /// Number of replicas of the first partition.
    pub replication_factor: usize,
    /// How many replicas must be in sync for `acks=all`.
    pub min_insync_replicas: i32,
}

impl From<&TopicImage> for TopicSummary {
    fn from(topic: &TopicImage) -> TopicSummary {
        TopicSummary {
            name: topic.name.to_string(),
            id: topic.id,
            partitions: topic.partitions.len(),
            replication_factor: topic.partitions.first().map_or(0, |partition| partition.target().len()),
            min_insync_replicas: topic.min_insync_replicas,
        }
    }
}

/// Returns the records that create a topic with this id.
pub(crate) fn create(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    request: &NewTopic,
    id: Uuid,
) -> Result<Vec<MetadataRecord>, TopicError> {
    names::check(&request.name)?;
    names::check_reserved(&request.name)?;
    if image.topics.by_name(&request.name).is_some() {
        return Err(TopicError::AlreadyExists(request.name.clone()));
    }
    names::check_collision(&image.topics, &request.name)?;
    if policy.ignores_case() {
        names::check_case(&image.topics, &request.name)?;
    }
    let assignments = match request.assignment.is_empty() {
        true => place_replicas(image, request, id)?,
        false => check_assignments(image, request)?,
    };
    let configs = configs(image, policy, request)?;
    let own = request.configs.iter().find(|(key, _)| key == MIN_INSYNC_REPLICAS);
    let configured = own
        .and_then(|(_, value)| value.clone())
        .or_else(|| policy.configured(image, &request.name, MIN_INSYNC_REPLICAS));
    let replicas = assignments.first().map_or(0, Vec::len);
    let min_insync_replicas = min_insync_replicas(configured.as_deref(), replicas);
    let topic = TopicRecord { name: request.name.clone(), id, min_insync_replicas };
    let mut records = vec![MetadataRecord::Topic(topic)];
    for (replicas, index) in assignments.into_iter().zip(0..) {
        records.push(new_partition(&image.brokers, id, index, replicas));
    }
    records.extend(configs);
    Ok(records)
}

/// Returns the replicas of each partition for automatic placement.
fn place_replicas(image: &MetadataImage, request: &NewTopic, id: Uuid) -> Result<Vec<Vec<i32>>, TopicError> {
    let Some(count) = usize::try_from(request.partitions).ok().filter(|count| *count > 0) else {
        return Err(TopicError::InvalidPartitions(format!(
            "a topic needs at least 1 partition, not {}",
            request.partitions
        )));
    };
    let replication_factor = match request.replication_factor {
        -1 => image.undrained_brokers().count().clamp(1, REPLICATION_FACTOR_DEFAULT),
        factor @ 1.. => factor.unsigned_abs().into(),
        _ => {
            return Err(TopicError::InvalidReplicationFactor(format!(
                "a replication factor is at least 1, not {}",
                request.replication_factor
            )));
        }
    };
    placement::place(image, id, 0, count, replication_factor)
}

pub(crate) fn too_many(count: usize) -> TopicError {
    TopicError::TooMany(format!(
        "{count} new partitions are more than the {PARTITIONS_PER_REQUEST_MAX} allowed in one request"
    ))
}

/// Checks a manual assignment, and returns the replicas of each partition.
fn check_assignments(image: &MetadataImage, request: &NewTopic) -> Result<Vec<Vec<i32>>, TopicError> {
    if request.partitions != -1 || request.replication_factor != -1 {
        return Err(TopicError::InvalidRequest(
            "with a manual assignment, partition count and replication factor must both be -1".into(),
        ));
    }
    let mut by_index = BTreeMap::new();
    for assignment in &request.assignment {
        if by_index.insert(assignment.partition, &assignment.replicas).is_some() {
            return Err(TopicError::InvalidAssignment(format!(
                "partition {} is assigned twice",
                assignment.partition
            )));
        }
    }
    if let Some((expected, _)) = (0..).zip(by_index.keys()).find(|(expected, found)| expected != *found) {
        return Err(TopicError::InvalidAssignment(format!("partition {expected} is missing")));
    }
    let mut factor = None;
    let mut assignments = Vec::with_capacity(by_index.len());
    for (index, replicas) in by_index {
        check_assignment(image, index, replicas, &[], *factor.get_or_insert(replicas.len()))?;
        assignments.push(replicas.clone());
    }
    Ok(assignments)
}

/// Checks the manual assignment of a partition that has the replicas `existing`.
pub(super) fn check_assignment(
    image: &MetadataImage,
    index: i32,
    replicas: &[i32],
    existing: &[i32],
    factor: usize,
) -> Result<(), TopicError> {
    let brokers = &image.brokers;
    let problem = if replicas.is_empty() {
        "no replicas are assigned".to_owned()
    } else if replicas.len() != factor {
        format!("{} replicas are assigned where the other partitions have {factor}", replicas.len())
    } else if let Some(id) = duplicate(replicas) {
        format!("broker {id} is assigned twice")
    } else if let Some(id) = replicas.iter().find(|id| brokers.get(**id).is_none()) {
        format!("broker {id} is not registered")
    } else if let Some(id) = replicas.iter().find(|id| image.is_drained(**id) && !existing.contains(id)) {
        format!(
            "broker {id} is drained and gets no new replicas: undo that with `headwater cluster rebalance --undrain {id}`"
        )
    } else if !replicas.iter().any(|id| brokers.is_active(*id)) {
        "every assigned broker is fenced".to_owned()
    } else {
        return Ok(());
    };
    Err(TopicError::InvalidAssignment(format!("partition {index}: {problem}")))
}

fn configs(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    request: &NewTopic,
) -> Result<Vec<MetadataRecord>, TopicError> {
    let resource = ConfigResource::topic(request.name.clone());
    let mut values = BTreeMap::new();
    for (key, value) in &request.configs {
        let Some(value) = value else {
            return Err(TopicError::InvalidConfig(format!("`{key}` has no value")));
        };
        if values.insert(key.clone(), value.clone()).is_some() {
            return Err(TopicError::InvalidConfig(format!("`{key}` occurs twice")));
        }
    }
    let changed: BTreeSet<String> = values.keys().cloned().collect();
    policy.validate(image, &resource, &values, &changed).map_err(TopicError::InvalidConfig)?;
    Ok(values
        .into_iter()
        .map(|(key, value)| {
            MetadataRecord::Config(ConfigRecord { resource: resource.clone(), key, value: Some(value) })
        })
        .collect())
}

fn new_partition(brokers: &BrokersImage, topic_id: Uuid, index: i32, replicas: Vec<i32>) -> MetadataRecord {
    let isr: Vec<i32> = replicas.iter().copied().filter(|id| brokers.is_active(*id)).collect();
    let directory = |id: &i32| directory_of(brokers, *id);
    let leader = isr.iter().copied().min_by_key(|id| brokers.is_demoted(*id));
    MetadataRecord::Partition(PartitionRecord {
        topic_id,
        partition: index,
        directories: replicas.iter().map(directory).collect(),
        leader: leader.unwrap_or(crate::image::NO_LEADER),
        isr,
        replicas,
        elr: Vec::new(),
        last_known_elr: Vec::new(),
        unclean_epoch: None,
        adding: Vec::new(),
        removing: Vec::new(),
        leader_epoch: 0,
        partition_epoch: 0,
    })
}

/// The topics of the coordinators. The hash of a group or transactional id, modulo the number of partitions, determines
/// its partition.
pub(crate) const COORDINATOR_TOPICS: [&str; 2] = ["__consumer_offsets", "__transaction_state"];

/// Returns the records that add partitions to a topic.
pub(crate) fn add_partitions(
    image: &MetadataImage,
    request: &NewPartitions,
) -> Result<Vec<MetadataRecord>, TopicError> {
    let topic =
        image.topics.by_name(&request.topic).ok_or_else(|| TopicError::UnknownName(request.topic.clone()))?;
    if COORDINATOR_TOPICS.contains(&&*topic.name) {
        return Err(TopicError::InvalidPartitions(format!(
            "`{}` cannot get more partitions: groups and transactions would move to empty ones",
            topic.name
        )));
    }
    let first = topic.partitions.len();
    let target_count = usize::try_from(request.count).unwrap_or(0);
    let more = target_count.saturating_sub(first);
    if more == 0 {
        return Err(TopicError::InvalidPartitions(format!(
            "topic `{}` has {first} partitions; the new count must be higher, not {}",
            topic.name, request.count
        )));
    }
    if more > PARTITIONS_PER_REQUEST_MAX {
        return Err(too_many(more));
    }
    let factor = topic.partitions.first().map_or(1, |partition| partition.target().len());
    let assignments = match &request.assignment {
        None => placement::place(image, topic.id, first, more, factor)?,
        Some(assignments) if assignments.len() != more => {
            return Err(TopicError::InvalidAssignment(format!(
                "{more} new partitions need {more} assignments, not {}",
                assignments.len()
            )));
        }
        Some(assignments) => {
            for (replicas, index) in assignments.iter().zip(first as i32..) {
                check_assignment(image, index, replicas, &[], factor)?;
            }
            assignments.clone()
        }
    };
    Ok(assignments
        .into_iter()
        .zip(first as i32..)
        .map(|(replicas, index)| new_partition(&image.brokers, topic.id, index, replicas))
        .collect())
}

/// Returns the directory for a new replica. If the broker has only one, that is used; otherwise the broker selects one
/// and reports it later.
pub(super) fn directory_of(brokers: &BrokersImage, node_id: i32) -> Uuid {
    match brokers.get(node_id).map(|broker| broker.directories.as_slice()) {
        Some([only]) => *only,
        _ => Uuid::ZERO,
    }
}

/// Returns the record that deletes a topic, and the topic.
pub(crate) fn delete(
    image: &MetadataImage,
    topic: &TopicRef,
) -> Result<(Vec<MetadataRecord>, Arc<TopicImage>), TopicError> {
    let topic = match topic {
        TopicRef::Name(name) => {
            image.topics.by_name(name).ok_or_else(|| TopicError::UnknownName(name.clone()))?
        }
        TopicRef::Id(id) => image.topics.by_id(*id).ok_or(TopicError::UnknownId(*id))?,
    };
    let id = topic.id;
    Ok((vec![MetadataRecord::RemoveTopic { id }, MetadataRecord::DeletedTopic { id }], topic.clone()))
}

#[cfg(test)]
#[path = "topics_tests.rs"]
mod tests;
