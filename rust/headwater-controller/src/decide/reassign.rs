//! Reassignments: adding, moving and removing the replicas of existing partitions (KIP-455).
//!
//! ```text
//!   request ─▶ the partition has its old and new replicas ─▶ the new ones copy the log and join the ISR
//!           ─▶ the old ones are removed, and their brokers delete the log
//! ```
//!
//! Replicas are only removed while enough of the others are in sync, so every committed record keeps as many copies as
//! `min.insync.replicas` requires. Beyond that, a partition never gives up a good copy for one that is out of sync:
//!
//! * If it gets fewer replicas, the old ones stay until all remaining ones are in sync, as in Kafka.
//! * Cancelling or replacing a reassignment is rejected if it would remove new replicas that are in sync, while others
//!   that are not would remain.

use std::sync::Arc;

use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use super::configs::{ConfigPolicy, MIN_INSYNC_REPLICAS, min_insync_replicas};
use super::placement;
use super::topics::{check_assignment, directory_of};
use crate::error::TopicError;
use crate::image::{MetadataImage, PartitionImage, TopicImage};
use crate::records::{MetadataRecord, MinInsyncRecord, PartitionChangeRecord};

/// A request to change the replicas of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassignment {
    /// The topic.
    pub topic: String,
    /// The requested replicas.
    pub target: ReplicaTarget,
}

/// The requested replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaTarget {
    /// At least this many for each partition. New ones go to brokers that the controller selects.
    Factor(i16),
    /// The replicas of one partition.
    Partition {
        /// Its index.
        index: i32,
        /// Node ids, the preferred leader first.
        replicas: Vec<i32>,
        /// Whether their number can differ from the current one.
        may_change_count: bool,
    },
    /// Cancels the reassignment of one partition and restores its previous replicas.
    Cancel {
        /// Its index.
        index: i32,
    },
}

/// Returns the records that start a reassignment, or complete it if there is nothing to copy.
pub(crate) fn reassign(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    request: &Reassignment,
) -> Result<Vec<MetadataRecord>, TopicError> {
    let topic =
        image.topics.by_name(&request.topic).ok_or_else(|| TopicError::UnknownName(request.topic.clone()))?;
    let targets = match &request.target {
        ReplicaTarget::Factor(factor) => with_replication_factor(image, topic, *factor)?,
        ReplicaTarget::Partition { index, replicas, may_change_count } => {
            let partition = find(topic, *index)?;
            let count = partition.target().len();
            if !may_change_count && replicas.len() != count {
                return Err(TopicError::InvalidReplicationFactor(format!(
                    "partition {index} has {count} replicas, not {}",
                    replicas.len()
                )));
            }
            check_assignment(image, *index, replicas, &partition.replicas, replicas.len())?;
            if replicas.len() < former(partition).len() {
                check_minimum(image, policy, topic, *index, replicas.len())?;
            }
            vec![(*index, replicas.clone())]
        }
        ReplicaTarget::Cancel { index } => {
            let partition = find(topic, *index)?;
            if !partition.is_reassigned() {
                return Err(TopicError::NoReassignment(topic.name.to_string(), *index));
            }
            vec![(*index, former(partition))]
        }
    };
    let min_insync_replicas = min_insync_after(image, policy, topic, &targets);
    let mut records = Vec::new();
    for (index, target) in &targets {
        let partition = find(topic, *index)?;
        let directory = |id| directory_of(&image.brokers, id);
        let can_lead = |id| image.brokers.is_active(id);
        let next = retarget(partition, target, min_insync_replicas, &directory, &can_lead).map_err(|stuck| {
            TopicError::InvalidAssignment(format!(
                "partition {index}: brokers {stuck:?} cannot be removed yet, because too few other replicas are in sync: keep them, or wait until the others have caught up"
            ))
        })?;
        let change = PartitionChangeRecord::between(topic.id, *index, partition, &next);
        records.extend(change.map(MetadataRecord::PartitionChange));
    }
    if !records.is_empty() && min_insync_replicas != topic.min_insync_replicas {
        records.push(MetadataRecord::MinInsync(MinInsyncRecord { topic_id: topic.id, min_insync_replicas }));
    }
    Ok(records)
}

/// Checks that a partition keeps as many replicas as a configured `min.insync.replicas` requires. With fewer, `acks=all`
/// would silently wait for fewer copies.
fn check_minimum(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    topic: &TopicImage,
    index: i32,
    count: usize,
) -> Result<(), TopicError> {
    let configured = policy.configured(image, &topic.name, MIN_INSYNC_REPLICAS);
    let minimum = min_insync_replicas(configured.as_deref(), count);
    if usize::try_from(minimum).is_ok_and(|minimum| minimum > count) {
        return Err(TopicError::InvalidReplicationFactor(format!(
            "partition {index} needs at least {minimum} replicas, not {count}: lower `{MIN_INSYNC_REPLICAS}` of `{}` first",
            topic.name
        )));
    }
    Ok(())
}

/// Returns the `min.insync.replicas` of a topic whose partitions get these replicas. The default depends on their
/// number.
fn min_insync_after(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    topic: &TopicImage,
    targets: &[(i32, Vec<i32>)],
) -> i32 {
    let has_count = |(index, replicas): &(i32, Vec<i32>)| {
        topic.partition(*index).is_some_and(|partition| partition.target().len() == replicas.len())
    };
    // Moving a large topic sends one request per partition, so this must not look at all the others.
    if targets.iter().all(has_count) {
        return topic.min_insync_replicas;
    }
    let count = |(index, partition): (i32, &Arc<PartitionImage>)| {
        let own_target = targets.iter().find(|(other, _)| *other == index);
        own_target.map_or_else(|| partition.target().len(), |(_, replicas)| replicas.len())
    };
    let factor = (0..).zip(&topic.partitions).map(count).max().unwrap_or(0);
    let configured = policy.configured(image, &topic.name, MIN_INSYNC_REPLICAS);
    min_insync_replicas(configured.as_deref(), factor)
}

/// Completes the reassignments that can be completed because a topic now needs fewer replicas in sync.
pub(crate) fn complete_waiting(image: &MetadataImage) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for topic in image.topics.iter() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            if !partition.is_reassigned() {
                continue;
            }
            let can_lead = |id| image.brokers.is_active(id);
            let next = complete((**partition).clone(), topic.min_insync_replicas, &can_lead);
            if let Some(change) = PartitionChangeRecord::between(topic.id, index, partition, &next) {
                records.push(MetadataRecord::PartitionChange(change));
            }
        }
    }
    records
}

fn find(topic: &TopicImage, index: i32) -> Result<&PartitionImage, TopicError> {
    topic.partition(index).ok_or_else(|| TopicError::UnknownPartition(topic.name.to_string(), index))
}

/// Returns the replicas from before the current reassignment.
fn former(partition: &PartitionImage) -> Vec<i32> {
    partition.replicas.iter().copied().filter(|id| !partition.adding.contains(id)).collect()
}

/// Returns the replicas of all partitions for a new replication factor. New replicas come after the existing ones.
fn with_replication_factor(
    image: &MetadataImage,
    topic: &TopicImage,
    replication_factor: i16,
) -> Result<Vec<(i32, Vec<i32>)>, TopicError> {
    let factor = usize::try_from(replication_factor).unwrap_or(0);
    let placed = placement::place(image, topic.id, 0, topic.partitions.len(), factor)?;
    let grown = topic.partitions.iter().zip(placed).map(|(partition, placed)| {
        let existing = partition.target();
        let missing = factor.saturating_sub(existing.len());
        let added = placed.into_iter().filter(|id| !existing.contains(id)).take(missing);
        existing.iter().copied().chain(added).collect()
    });
    Ok((0..).zip(grown).collect())
}

/// Returns the partition with the new replicas. Those that it no longer needs remain until the new ones are in sync.
///
/// # Errors
/// New replicas of an earlier reassignment that are no longer needed, but cannot be removed yet.
pub(super) fn retarget(
    partition: &PartitionImage,
    target: &[i32],
    min_insync_replicas: i32,
    directory: &dyn Fn(i32) -> Uuid,
    can_lead: &dyn Fn(i32) -> bool,
) -> Result<PartitionImage, Vec<i32>> {
    let others = |ids: &[i32], excluded: &[i32]| -> Vec<i32> {
        ids.iter().copied().filter(|id| !excluded.contains(id)).collect()
    };
    let former = former(partition);
    let abandoned = others(&partition.adding, target);
    let replicas = [target, &others(&partition.replicas, target)].concat();
    // A replica that was removed earlier returns with an empty log. Delayed messages from before its removal must be
    // ignored; they carry an older epoch.
    let has_new = target.iter().any(|id| !partition.replicas.contains(id));
    let next = PartitionImage {
        leader_epoch: partition.leader_epoch + i32::from(has_new),
        // An existing replica stays in its directory.
        directories: replicas
            .iter()
            .map(|id| partition.directory(*id).unwrap_or_else(|| directory(*id)))
            .collect(),
        replicas,
        adding: others(target, &former),
        removing: others(&former, target),
        ..partition.clone()
    };
    let in_sync_min = partition.isr.len().min(target.len());
    let remaining = without(&next, &abandoned, min_insync_replicas, can_lead);
    match remaining.filter(|next| next.isr.len() >= in_sync_min) {
        Some(next) => Ok(complete(next, min_insync_replicas, can_lead)),
        None => Err(abandoned),
    }
}

/// Completes the reassignment of a partition, if its new replicas are in sync. If it gets fewer replicas, all that
/// remain must be in sync.
pub(super) fn complete(
    partition: PartitionImage,
    min_insync_replicas: i32,
    can_lead: &dyn Fn(i32) -> bool,
) -> PartitionImage {
    let shrinks = partition.removing.len() > partition.adding.len();
    let awaited = if shrinks { &partition.target() } else { &partition.adding };
    if awaited.iter().any(|id| !partition.isr.contains(id)) {
        return partition;
    }
    match without(&partition, &partition.removing, min_insync_replicas, can_lead) {
        Some(remaining) => PartitionImage { adding: Vec::new(), ..remaining },
        None => partition,
    }
}

/// Removes replicas. Returns `None` if one of them may be needed, because too few others are in sync or none can lead.
fn without(
    partition: &PartitionImage,
    removed: &[i32],
    min_insync_replicas: i32,
    can_lead: &dyn Fn(i32) -> bool,
) -> Option<PartitionImage> {
    if removed.is_empty() {
        return Some(partition.clone());
    }
    let stays = |id: &i32| !removed.contains(id);
    let remaining = |ids: &[i32]| -> Vec<i32> { ids.iter().copied().filter(stays).collect() };
    let replica_directories = partition.replicas.iter().zip(&partition.directories);
    let directories: Vec<Uuid> =
        replica_directories.filter(|(id, _)| stays(id)).map(|(_, directory)| *directory).collect();
    let mut next = PartitionImage {
        replicas: remaining(&partition.replicas),
        isr: remaining(&partition.isr),
        elr: remaining(&partition.elr),
        last_known_elr: remaining(&partition.last_known_elr),
        adding: remaining(&partition.adding),
        removing: remaining(&partition.removing),
        directories,
        ..partition.clone()
    };
    if next.has_enough_in_sync(min_insync_replicas) {
        next.elr.clear();
    } else if (&next.isr, &next.elr, &next.last_known_elr)
        != (&partition.isr, &partition.elr, &partition.last_known_elr)
    {
        return None;
    }
    if !next.isr.is_empty() && !next.isr.contains(&next.leader) {
        next.leader = next.replicas.iter().copied().find(|id| next.isr.contains(id) && can_lead(*id))?;
        next.leader_epoch += 1;
    }
    Some(next)
}

#[cfg(test)]
#[path = "reassign_tests.rs"]
mod tests;
