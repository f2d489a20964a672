//! Handles data directories that are outdated because they were restored from a backup.
//!
//! Three rules keep such a directory from deciding what a partition contains:
//!
//! * **It lacks the last registration of its node** ([`check_directory`]). Its replicas then count as lost.
//! * **A snapshot of a running node** has that registration, and looks like a crash. So the longest log among the
//!   eligible replicas that are running is elected ([`activate`]).
//! * **If it leads nevertheless,** a follower with committed records that it lacks takes over ([`take_over`]).

use std::collections::BTreeSet;

use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use super::brokers::{self, BrokerEpoch, BrokerRegistration, check_epoch};
use super::configs::ConfigPolicy;
use super::isr::find;
use super::members::only_copies;
use crate::error::{BrokerError, PartitionError};
use crate::image::{MetadataImage, PartitionImage};
use crate::records::{BrokerState, MetadataRecord, PartitionChangeRecord};

/// What a data directory remembers of the registrations of its node. The default value means that nothing is known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRun {
    /// The epoch of the last registration that is known to have succeeded.
    pub epoch: Option<i64>,
    /// An index of the metadata that the node has reached.
    pub metadata_index: u64,
    /// The processes that have started last. One of them may have registered and crashed before it stored the epoch.
    pub incarnations: Vec<Uuid>,
}

impl LastRun {
    /// Returns whether a registration of the node was made after this copy of its directory was taken.
    pub(crate) fn precedes(&self, epoch: i64, incarnation: Uuid) -> bool {
        self.epoch.is_some_and(|own| own < epoch) && !self.incarnations.contains(&incarnation)
    }
}

/// A follower's request to lead a partition, because the leader lacks committed records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeOver {
    /// The topic.
    pub topic_id: Uuid,
    /// The partition's index.
    pub partition: i32,
    /// The epoch of the leader that lacks the records.
    pub leader_epoch: i32,
}

/// Compares the directory of a starting broker with the metadata. Returns whether the directory is outdated.
///
/// # Errors
/// If the start would lose records or metadata that no other node has, and the operator has not accepted that.
pub(super) fn check_directory(
    image: &MetadataImage,
    request: &BrokerRegistration,
) -> Result<bool, BrokerError> {
    let BrokerRegistration { node_id, raft_id, ref last_run, accepts_data_loss, .. } = *request;
    let known = image.brokers.get(node_id).filter(|known| known.raft_id == raft_id);
    let is_newer = last_run.epoch.is_some_and(|epoch| match known {
        Some(known) => epoch > known.epoch || last_run.metadata_index > image.index,
        None => !image.raft_ids.contains_key(&raft_id),
    });
    if is_newer && !accepts_data_loss {
        return Err(BrokerError::OutdatedMetadata(node_id));
    }
    let is_outdated = known.is_some_and(|known| last_run.precedes(known.epoch, known.incarnation));
    if is_outdated
        && !accepts_data_loss
        && let Some(partition) = only_copies(image, node_id).next()
    {
        return Err(BrokerError::OutdatedDirectory { node_id, partition });
    }
    Ok(is_outdated)
}

/// Makes a broker active, without electing it for the partitions in `behind`: another eligible replica has a longer
/// log, and is about to become active. If it does not, the next periodic election elects this one.
pub(crate) fn activate(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    broker: BrokerEpoch,
    behind: &BTreeSet<(Uuid, i32)>,
) -> Result<Vec<MetadataRecord>, BrokerError> {
    let mut records = brokers::set_state(image, policy, broker, BrokerState::Active, &BTreeSet::new())?;
    records.retain(|record| match record {
        MetadataRecord::PartitionChange(change) => !behind.contains(&(change.topic_id, change.partition)),
        _ => true,
    });
    Ok(records)
}

/// Returns the record that makes a follower the leader; `None` if the leader has changed in the meantime. The other
/// members of the ISR leave it, because they may only have what the old leader has.
pub(crate) fn take_over(
    image: &MetadataImage,
    BrokerEpoch { node_id, epoch }: BrokerEpoch,
    request: &TakeOver,
) -> Result<Option<MetadataRecord>, PartitionError> {
    check_epoch(image, node_id, epoch)?;
    let (topic, partition) = find(image, request.topic_id, request.partition)?;
    let can_lead = partition.replicas.contains(&node_id) && image.brokers.is_active(node_id);
    if !can_lead || partition.leader_epoch != request.leader_epoch {
        return Ok(None);
    }
    let mut next = PartitionImage {
        leader: node_id,
        leader_epoch: partition.leader_epoch + 1,
        isr: vec![node_id],
        ..partition.clone()
    };
    if next.has_enough_in_sync(topic.min_insync_replicas) {
        next.elr.clear();
    } else {
        next.elr.retain(|id| *id != node_id);
    }
    let change = PartitionChangeRecord::between(topic.id, request.partition, partition, &next);
    Ok(change.map(MetadataRecord::PartitionChange))
}
