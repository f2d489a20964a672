//! Changes of the ISR, requested by the leader of a partition.
//!
//! A request for the current ISR succeeds, because the leader retries if it has lost the response.

use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use super::brokers::{BrokerEpoch, check_epoch};
use super::configs::ConfigPolicy;
use super::duplicate;
use super::election::{self, Event, Loss};
use crate::error::PartitionError;
use crate::image::{MetadataImage, PartitionImage, TopicImage};
use crate::records::{MetadataRecord, PartitionChangeRecord};

/// A member of a proposed ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsrMember {
    /// The broker.
    pub node_id: i32,
    /// Its epoch, as known to the leader of the partition. A replica that has restarted since is rejected.
    pub broker_epoch: i64,
}

/// A leader's request to change the ISR of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartition {
    /// The requesting broker.
    pub node_id: i32,
    /// Its epoch.
    pub broker_epoch: i64,
    /// The topic.
    pub topic_id: Uuid,
    /// The partition's index.
    pub partition: i32,
    /// The leader epoch in which the broker leads.
    pub leader_epoch: i32,
    /// The last partition epoch that it has seen.
    pub partition_epoch: i32,
    /// The requested ISR.
    pub isr: Vec<IsrMember>,
}

/// A replica whose log is gone or damaged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostReplica {
    /// The topic.
    pub topic_id: Uuid,
    /// The partition's index.
    pub partition: i32,
}

/// Returns the record that sets the requested ISR; `None` if nothing changes.
pub(crate) fn alter(
    image: &MetadataImage,
    request: &AlterPartition,
) -> Result<Option<MetadataRecord>, PartitionError> {
    check_epoch(image, request.node_id, request.broker_epoch)?;
    let (topic, partition) = find(image, request.topic_id, request.partition)?;
    check_epochs(partition, request)?;
    let isr: Vec<i32> = request.isr.iter().map(|member| member.node_id).collect();
    check_members(image, partition, topic.min_insync_replicas, request, &isr)?;
    let event = Event {
        isr,
        lost: None,
        // The request comes from the leader, which stays unless it leaves the ISR or its replica is being removed.
        can_lead: &|id| id == request.node_id || image.brokers.is_active(id),
        demoted: image.brokers.demoted(),
        can_stay: &|_| false,
        unclean: false,
    };
    Ok(election::decide_change(topic, request.partition, partition, event)
        .map(MetadataRecord::PartitionChange))
}

/// Removes replicas with missing or damaged logs from the ISR and all lists of possible leaders. The last replica with
/// all committed records is not removed, because no other could ever lead.
pub(crate) fn report_lost(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    BrokerEpoch { node_id, epoch }: BrokerEpoch,
    lost: &LostReplica,
) -> Result<Option<MetadataRecord>, PartitionError> {
    check_epoch(image, node_id, epoch)?;
    let (topic, partition) = find(image, lost.topic_id, lost.partition)?;
    if !partition.replicas.contains(&node_id) {
        return Ok(None);
    }
    if partition.isr.iter().chain(&partition.elr).all(|id| *id == node_id) {
        let reason = format!(
            "no other replica has the records of partition {} of topic {}",
            lost.partition, topic.name
        );
        return Err(PartitionError::InvalidRequest(reason));
    }
    let event = Event {
        isr: partition.isr.iter().copied().filter(|id| *id != node_id).collect(),
        lost: Some((node_id, Loss::All)),
        can_lead: &|id| id != node_id && image.brokers.is_active(id),
        demoted: image.brokers.demoted(),
        can_stay: &|_| false,
        unclean: election::allows_unclean(image, policy, &topic.name),
    };
    let change = election::decide_change(topic, lost.partition, partition, event);
    let mut change = change.unwrap_or_else(|| PartitionChangeRecord::of(topic.id, lost.partition));
    // Begin a new leader epoch in any case. The leader must forget what the replica has confirmed so far, and must not
    // add it to the ISR because of that.
    change.leader.get_or_insert(partition.leader);
    Ok(Some(MetadataRecord::PartitionChange(change)))
}

pub(super) fn find(
    image: &MetadataImage,
    topic_id: Uuid,
    partition: i32,
) -> Result<(&TopicImage, &PartitionImage), PartitionError> {
    let topic = image.topics.by_id(topic_id).ok_or(PartitionError::UnknownTopic(topic_id))?;
    let found = topic.partition(partition).ok_or(PartitionError::UnknownPartition { topic_id, partition })?;
    Ok((topic, found))
}

fn check_epochs(partition: &PartitionImage, request: &AlterPartition) -> Result<(), PartitionError> {
    let AlterPartition { topic_id, partition: index, leader_epoch, partition_epoch, .. } = *request;
    if leader_epoch > partition.leader_epoch || partition_epoch > partition.partition_epoch {
        return Err(PartitionError::AskNewerController { topic_id, partition: index });
    }
    if leader_epoch < partition.leader_epoch {
        return Err(PartitionError::FencedLeaderEpoch {
            topic_id,
            partition: index,
            current: partition.leader_epoch,
            given: leader_epoch,
        });
    }
    if request.node_id != partition.leader {
        return Err(PartitionError::InvalidRequest(format!(
            "broker {} does not lead partition {index} of topic {topic_id}",
            request.node_id
        )));
    }
    if partition_epoch < partition.partition_epoch {
        return Err(PartitionError::StalePartitionEpoch {
            topic_id,
            partition: index,
            current: partition.partition_epoch,
            given: partition_epoch,
        });
    }
    Ok(())
}

fn check_members(
    image: &MetadataImage,
    partition: &PartitionImage,
    min_insync_replicas: i32,
    request: &AlterPartition,
    isr: &[i32],
) -> Result<(), PartitionError> {
    let invalid = |problem: String| {
        Err(PartitionError::InvalidRequest(format!(
            "partition {} of topic {}: {problem}",
            request.partition, request.topic_id
        )))
    };
    if let Some(id) = duplicate(isr) {
        return invalid(format!("broker {id} occurs twice in the ISR"));
    }
    if let Some(id) = isr.iter().find(|id| !partition.replicas.contains(id)) {
        return invalid(format!("broker {id} has no replica"));
    }
    let next = PartitionImage { isr: isr.to_vec(), ..partition.clone() };
    let can_resign =
        || next.has_enough_in_sync(min_insync_replicas) && isr.iter().any(|id| image.brokers.is_active(*id));
    if !isr.contains(&request.node_id) && !can_resign() {
        return invalid("the leader can only leave the ISR if enough other replicas are in sync".into());
    }
    for member in &request.isr {
        // A stopping broker can stay in the ISR until it has stopped, but cannot join it.
        let is_eligible = image.brokers.get(member.node_id).is_some_and(|broker| {
            let is_member = partition.isr.contains(&member.node_id) && !broker.is_fenced();
            (is_member || image.brokers.is_active(member.node_id)) && member.broker_epoch == broker.epoch
        });
        if !is_eligible {
            return Err(PartitionError::IneligibleReplica {
                topic_id: request.topic_id,
                partition: request.partition,
                broker: member.node_id,
            });
        }
    }
    Ok(())
}

/// Makes `change` move the replica on `node_id` to `directory`, if there is such a replica in another directory.
pub(crate) fn move_directory(
    partition: &PartitionImage,
    node_id: i32,
    directory: Uuid,
    change: &mut PartitionChangeRecord,
) {
    if partition.directory(node_id).is_some_and(|known| known != directory) {
        let directories = partition.replicas.iter().zip(&partition.directories);
        change.directories =
            Some(directories.map(|(id, known)| if *id == node_id { directory } else { *known }).collect());
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{cluster, replay, uuid, with_topic};
    use super::*;
    use crate::error::{
        FENCED_LEADER_EPOCH, INELIGIBLE_REPLICA, INVALID_REQUEST, INVALID_UPDATE_VERSION, NOT_CONTROLLER,
        STALE_BROKER_EPOCH, UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION,
    };

    fn fixture() -> (MetadataImage, AlterPartition) {
        let mut image = cluster(3, &[]);
        let topic_id = with_topic(&mut image, "a", 1, 3);
        let leader = image.topics.partition("a", 0).unwrap().leader;
        let broker_epoch = image.brokers.get(leader).unwrap().epoch;
        let request = AlterPartition {
            node_id: leader,
            broker_epoch,
            topic_id,
            partition: 0,
            leader_epoch: 0,
            partition_epoch: 0,
            isr: vec![IsrMember { node_id: leader, broker_epoch }],
        };
        (image, request)
    }

    #[test]
    fn the_isr_shrinks_and_expands() {
        let (mut image, mut request) = fixture();
        let full = image.topics.partition("a", 0).unwrap().isr.clone();
        let record = alter(&image, &request).unwrap().unwrap();
        replay(&mut image, &[record]);
        let partition = image.topics.partition("a", 0).unwrap();
        assert_eq!(partition.isr, [request.node_id]);
        assert_eq!(partition.elr.len(), 2, "both had everything committed");
        assert_eq!((partition.leader_epoch, partition.partition_epoch), (0, 1));

        request.partition_epoch = 1;
        assert_eq!(alter(&image, &request), Ok(None));
        request.isr =
            full.iter().map(|id| IsrMember { node_id: *id, broker_epoch: i64::from(*id) }).collect();
        let record = alter(&image, &request).unwrap().unwrap();
        replay(&mut image, &[record]);
        let partition = image.topics.partition("a", 0).unwrap();
        assert_eq!((&partition.isr, &partition.elr[..]), (&full, &[][..]));
    }

    #[test]
    fn each_wrong_epoch_has_its_own_error() {
        let (image, request) = fixture();
        let code = |change: &dyn Fn(&mut AlterPartition)| {
            let mut request = request.clone();
            change(&mut request);
            alter(&image, &request).unwrap_err().kafka_code()
        };
        assert_eq!(code(&|r| r.broker_epoch += 1), STALE_BROKER_EPOCH);
        assert_eq!(code(&|r| r.topic_id = uuid(1)), UNKNOWN_TOPIC_ID);
        assert_eq!(code(&|r| r.partition = 9), UNKNOWN_TOPIC_OR_PARTITION);
        assert_eq!(code(&|r| r.leader_epoch = 1), NOT_CONTROLLER);
        assert_eq!(code(&|r| r.leader_epoch = -1), FENCED_LEADER_EPOCH);
        assert_eq!(code(&|r| r.partition_epoch = 1), NOT_CONTROLLER);
        assert_eq!(code(&|r| r.partition_epoch = -1), INVALID_UPDATE_VERSION);
        assert_eq!(code(&|r| r.isr.clear()), INVALID_REQUEST);
        assert_eq!(code(&|r| r.isr.push(r.isr[0])), INVALID_REQUEST);
        assert_eq!(code(&|r| r.isr.push(IsrMember { node_id: 9, broker_epoch: 9 })), INVALID_REQUEST);
        let other = if request.node_id == 1 { 2 } else { 1 };
        assert_eq!(code(&|r| r.isr.push(IsrMember { node_id: other, broker_epoch: 99 })), INELIGIBLE_REPLICA);
    }

    #[test]
    fn a_leader_can_resign_while_enough_others_are_in_sync() {
        let (mut image, mut request) = fixture();
        let old = request.node_id;
        let member = |node_id: i32| IsrMember { node_id, broker_epoch: i64::from(node_id) };
        request.isr = (1..4).filter(|id| *id != old).map(member).collect();
        let record = alter(&image, &request).unwrap().unwrap();
        replay(&mut image, &[record]);
        let partition = image.topics.partition("a", 0).unwrap();
        assert!(partition.leader != old && partition.isr.len() == 2 && partition.leader_epoch == 1);

        let PartitionImage { leader, leader_epoch, partition_epoch, .. } = *partition;
        let last = partition.isr.iter().copied().filter(|id| *id != leader).map(member).collect();
        let IsrMember { node_id, broker_epoch } = member(leader);
        let request =
            AlterPartition { node_id, broker_epoch, leader_epoch, partition_epoch, isr: last, ..request };
        assert_eq!(alter(&image, &request).unwrap_err().kafka_code(), INVALID_REQUEST, "one is too few");
    }

    #[test]
    fn a_lost_log_takes_leadership_away() {
        let (mut image, request) = fixture();
        let node = request.node_id;
        let epoch = request.broker_epoch;
        let lost = LostReplica { topic_id: request.topic_id, partition: 0 };
        let policy = &super::super::configs::AcceptAnyConfig;
        let record =
            report_lost(&image, policy, BrokerEpoch { node_id: node, epoch }, &lost).unwrap().unwrap();
        replay(&mut image, &[record]);
        let partition = image.topics.partition("a", 0).unwrap();
        assert!(partition.leader != node && !partition.isr.contains(&node) && !partition.elr.contains(&node));
        let before = partition.clone();
        let record =
            report_lost(&image, policy, BrokerEpoch { node_id: node, epoch }, &lost).unwrap().unwrap();
        replay(&mut image, &[record]);
        let after = image.topics.partition("a", 0).unwrap();
        assert_eq!((after.leader, &after.isr), (before.leader, &before.isr));
        assert_eq!(after.leader_epoch, before.leader_epoch + 1);
    }

    #[test]
    fn the_last_replica_with_all_records_cannot_be_given_up() {
        let (mut image, request) = fixture();
        let replicas = image.topics.partition("a", 0).unwrap().replicas.clone();
        let lost = LostReplica { topic_id: request.topic_id, partition: 0 };
        let policy = &super::super::configs::AcceptAnyConfig;
        let mut outcomes = Vec::new();
        for node in replicas {
            let epoch = image.brokers.get(node).unwrap().epoch;
            let outcome = report_lost(&image, policy, BrokerEpoch { node_id: node, epoch }, &lost);
            outcomes.push(outcome.is_ok());
            replay(&mut image, &outcome.ok().flatten().into_iter().collect::<Vec<_>>());
        }
        assert_eq!(outcomes, [true, true, false]);
        let partition = image.topics.partition("a", 0).unwrap();
        assert_eq!(partition.isr, [partition.leader]);
    }
}
