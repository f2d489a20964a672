//! Elections: the ISR, the eligible leader replicas and the leader of a partition after an event.
//!
//! All rules are in one function, [`decide_change`]. They are those of KIP-966:
//!
//! * Only a replica with all committed records can lead: a member of the ISR, or else of the ELR.
//! * The high watermark does not advance while the ISR is smaller than `min.insync.replicas`. So a replica that leaves
//!   the ISR from then on still has all committed records, and becomes an eligible leader replica.
//! * If ISR and ELR are empty, the last known leader can lead again when it returns. Otherwise, a power cut of a whole
//!   cluster that does not flush would leave the topic without a leader.
//! * A replica whose disk was replaced, or restored from a backup, is in none of these lists until it has caught up,
//!   unless it was the only complete copy and the operator has confirmed the loss.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::decide::configs::{ConfigPolicy, is_enabled};
use crate::decide::reassign;
use crate::error::ElectionError;
use crate::image::{MetadataImage, NO_LEADER, PartitionImage, TopicImage};
use crate::records::{Demotion, MetadataRecord, PartitionChangeRecord};

/// The topic configuration that allows a replica to lead that may lack committed records.
const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// What a replica has lost when it leaves the ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Nothing: its log is unchanged.
    Nothing,
    /// Possibly its newest records: its machine stopped before they were flushed.
    Tail,
    /// Everything: its log is gone or damaged.
    All,
}

/// An event that affects the replicas of a partition.
pub(crate) struct Event<'a> {
    /// The new ISR, if the event sets it.
    pub(crate) isr: Vec<i32>,
    /// A replica that has lost records.
    pub(crate) lost: Option<(i32, Loss)>,
    /// Whether a broker can lead.
    pub(crate) can_lead: &'a dyn Fn(i32) -> bool,
    /// Brokers that only become the leader if no other replica with all committed records can.
    pub(crate) demoted: &'a [(i32, Demotion)],
    /// Whether a broker still responds, although it should no longer lead.
    pub(crate) can_stay: &'a dyn Fn(i32) -> bool,
    /// Whether a replica without all committed records can lead if no other can.
    pub(crate) unclean: bool,
}

/// Returns the change of the partition that follows from `event`; `None` if nothing changes.
pub(crate) fn decide_change(
    topic: &TopicImage,
    index: i32,
    partition: &PartitionImage,
    event: Event<'_>,
) -> Option<PartitionChangeRecord> {
    let has_lost = |id: i32| event.lost.is_some_and(|(node, loss)| node == id && loss != Loss::Nothing);
    let without = |ids: &[i32], others: &[i32]| -> Vec<i32> {
        ids.iter().copied().filter(|id| !others.contains(id) && !has_lost(*id)).collect()
    };
    let eligible = without(&partition.elr, &[]);
    let mut isr: Vec<i32> = event.isr.iter().copied().filter(|id| !has_lost(*id)).collect();
    let leader = elect(partition, &isr, &eligible, &event);
    match leader {
        Leader::Is(id) | Leader::Unclean(id) if !isr.contains(&id) => isr = vec![id],
        // No other replica can lead, so the leader continues to serve what it has acknowledged.
        Leader::Stays => {
            isr = partition
                .isr
                .iter()
                .copied()
                .filter(|id| *id == partition.leader || isr.contains(id))
                .collect()
        }
        _ => {}
    }
    let next = PartitionImage { isr, ..partition.clone() };
    let is_enough = next.has_enough_in_sync(topic.min_insync_replicas);
    let isr = next.isr;
    // After an unclean election, the records of the other replicas may differ from the leader's.
    let is_unclean = matches!(leader, Leader::Unclean(_));
    let elr = match is_enough || is_unclean {
        true => Vec::new(),
        false => {
            let mut elr = without(&partition.elr, &isr);
            elr.extend(without(&partition.isr, &isr).into_iter().filter(|id| !partition.elr.contains(id)));
            elr
        }
    };
    let last_known_elr = match isr.is_empty() && elr.is_empty() {
        false => Vec::new(),
        true => {
            let is_gone = |id: &i32| event.lost == Some((*id, Loss::All));
            let last = match partition.leader {
                // A replica that could lead before this event has at most lost its newest records.
                NO_LEADER if partition.last_known_elr.is_empty() => partition.elr.clone(),
                NO_LEADER => partition.last_known_elr.clone(),
                leader => vec![leader],
            };
            last.into_iter().filter(|id| !is_gone(id)).collect()
        }
    };
    let leader = match leader {
        Leader::Is(id) | Leader::Unclean(id) => id,
        Leader::Stays => partition.leader,
        Leader::None => NO_LEADER,
    };
    let leader_epoch = partition.leader_epoch + i32::from(leader != partition.leader);
    let unclean_epoch = if is_unclean { Some(leader_epoch) } else { partition.unclean_epoch };
    debug_assert!(
        is_unclean
            || leader == partition.leader
            || leader == NO_LEADER
            || event.isr.contains(&leader)
            || eligible.contains(&leader),
        "{leader} may lack committed records, but its election is not marked as unclean: {partition:?}"
    );
    debug_assert!(!is_unclean || isr == [leader], "only the leader is in sync after an unclean election");
    debug_assert!(
        isr.iter().chain(&elr).chain(&last_known_elr).all(|id| event.lost != Some((*id, Loss::All))),
        "a replica that has lost its log could still be elected: {partition:?}"
    );
    let next =
        PartitionImage { isr, elr, last_known_elr, leader, leader_epoch, unclean_epoch, ..partition.clone() };
    let next = reassign::complete(next, topic.min_insync_replicas, event.can_lead);
    PartitionChangeRecord::between(topic.id, index, partition, &next)
}

/// The outcome of an election.
enum Leader {
    /// It has all committed records, as far as is known.
    Is(i32),
    /// It may lack committed records.
    Unclean(i32),
    /// The current leader stays, because no other replica can lead.
    Stays,
    None,
}

fn elect(partition: &PartitionImage, isr: &[i32], eligible: &[i32], event: &Event<'_>) -> Leader {
    let can_lead = event.can_lead;
    let current = partition.leader;
    if current != NO_LEADER && isr.contains(&current) && can_lead(current) {
        return Leader::Is(current);
    }
    let first = |accept: &dyn Fn(i32) -> bool| {
        let candidates = partition.replicas.iter().copied().filter(|id| can_lead(*id) && accept(*id));
        candidates.min_by_key(|id| event.demoted.iter().any(|(demoted, _)| demoted == id))
    };
    if let Some(id) = first(&|id| isr.contains(&id)).or_else(|| first(&|id| eligible.contains(&id))) {
        return Leader::Is(id);
    }
    let has_lost = |id: i32| event.lost.is_some_and(|(node, loss)| node == id && loss != Loss::Nothing);
    if current != NO_LEADER && (event.can_stay)(current) && !has_lost(current) {
        return Leader::Stays;
    }
    let is_last = isr.is_empty() && eligible.is_empty();
    if let Some(id) = first(&|id| is_last && partition.last_known_elr.contains(&id)) {
        return Leader::Unclean(id);
    }
    let is_usable = |id: i32| event.unclean && event.lost != Some((id, Loss::All));
    // Replicas that are being added come last, because they may have copied almost nothing yet.
    if let Some(id) = first(&|id| is_usable(id) && !partition.adding.contains(&id)) {
        return Leader::Unclean(id);
    }
    first(&is_usable).map_or(Leader::None, Leader::Unclean)
}

/// Returns whether a topic allows unclean leader elections.
pub(crate) fn allows_unclean(image: &MetadataImage, policy: &dyn ConfigPolicy, topic: &str) -> bool {
    is_enabled(image, policy, topic, UNCLEAN_ELECTION).unwrap_or(false)
}

/// Returns the records that remove departing brokers from each ISR and elect new leaders for their partitions.
/// `node_id` is one of these brokers, and `loss` returns what its replica has lost. With `can_stay`, it keeps leading
/// partitions that no other broker can lead.
pub(crate) fn on_departure(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    (node_id, leaving): (i32, &BTreeSet<i32>),
    can_stay: bool,
    loss: impl Fn(&TopicImage, &PartitionImage) -> Loss,
) -> Vec<MetadataRecord> {
    let can_lead = |id| !leaving.contains(&id) && image.brokers.is_active(id);
    let stays = |id| id == node_id && can_stay;
    each(image, leaving, |topic, index, partition| {
        let event = Event {
            isr: partition.isr.iter().copied().filter(|id| !leaving.contains(id)).collect(),
            lost: Some((node_id, loss(topic, partition))),
            can_lead: &can_lead,
            demoted: image.brokers.demoted(),
            can_stay: &stays,
            unclean: allows_unclean(image, policy, &topic.name),
        };
        decide_change(topic, index, partition, event)
    })
}

/// Returns the records for a broker that has become active: it leads partitions without a leader, if it can.
pub(crate) fn on_arrival(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    node_id: i32,
) -> Vec<MetadataRecord> {
    each(image, &BTreeSet::from([node_id]), |topic, index, partition| {
        // An eligible replica that is active and does not lead waits for one with a longer log; see `restore::activate`.
        let is_waiting = |id: &i32| partition.elr.contains(id) && image.brokers.is_active(*id);
        let is_awaited = partition.elr.contains(&node_id);
        if partition.leader != NO_LEADER || (partition.elr.iter().any(is_waiting) && !is_awaited) {
            return None;
        }
        let can_lead = |id| id == node_id || (image.brokers.is_active(id) && !is_waiting(&id));
        elect_if_leaderless(topic, index, partition, &can_lead, allows_unclean(image, policy, &topic.name))
    })
}

/// Returns the change that gives a partition without a leader a new one, if a replica can lead.
fn elect_if_leaderless(
    topic: &TopicImage,
    index: i32,
    partition: &PartitionImage,
    can_lead: &dyn Fn(i32) -> bool,
    unclean: bool,
) -> Option<PartitionChangeRecord> {
    let event = Event {
        isr: partition.isr.clone(),
        lost: None,
        can_lead,
        demoted: &[],
        can_stay: &|_| false,
        unclean,
    };
    decide_change(topic, index, partition, event)
}

/// Calls `decide` for every partition with a replica on one of these brokers.
fn each(
    image: &MetadataImage,
    brokers: &BTreeSet<i32>,
    decide: impl Fn(&TopicImage, i32, &PartitionImage) -> Option<PartitionChangeRecord>,
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for topic in image.topics.iter() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            if partition.replicas.iter().any(|id| brokers.contains(id))
                && let Some(change) = decide(topic, index, partition)
            {
                records.push(MetadataRecord::PartitionChange(change));
            }
        }
    }
    records
}

/// Elects leaders for the partitions that have none, where a replica can lead by now.
pub(crate) fn elect_missing(image: &MetadataImage, policy: &dyn ConfigPolicy) -> Vec<MetadataRecord> {
    let is_active = |id| image.brokers.is_active(id);
    let brokers = image.brokers.unfenced().map(|broker| broker.node_id).collect();
    each(image, &brokers, |topic, index, partition| {
        if partition.leader != NO_LEADER {
            return None;
        }
        elect_if_leaderless(topic, index, partition, &is_active, allows_unclean(image, policy, &topic.name))
    })
}

/// Moves leadership back to the preferred leaders (the first replicas), for at most `count_max` partitions. Partitions
/// without a leader get one if an unclean election was allowed in the meantime.
pub(crate) fn prefer(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    count_max: usize,
) -> Vec<MetadataRecord> {
    let is_active = |id| image.brokers.is_active(id);
    let mut records = Vec::new();
    for topic in image.topics.iter() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            if records.len() == count_max {
                return records;
            }
            let change = match partition.leader {
                NO_LEADER => {
                    let unclean = allows_unclean(image, policy, &topic.name);
                    elect_if_leaderless(topic, index, partition, &is_active, unclean)
                }
                _ => prefer_one(image, topic, index, partition),
            };
            records.extend(change.map(MetadataRecord::PartitionChange));
        }
    }
    records
}

/// Returns the change that makes the preferred leader the leader again, if it can lead and does not lead already.
pub(crate) fn prefer_one(
    image: &MetadataImage,
    topic: &TopicImage,
    index: i32,
    partition: &PartitionImage,
) -> Option<PartitionChangeRecord> {
    let preferred = *partition.replicas.first()?;
    let is_due = partition.leader != preferred
        && partition.leader != NO_LEADER
        && partition.isr.contains(&preferred)
        && image.brokers.is_active(preferred)
        && !image.brokers.is_demoted(preferred);
    is_due.then(|| PartitionChangeRecord {
        leader: Some(preferred),
        ..PartitionChangeRecord::of(topic.id, index)
    })
}

/// The elections that a user can request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Election {
    /// The preferred leader takes over, if it is in sync.
    Preferred,
    /// If there is no leader, any active replica can lead, even if it lacks committed records.
    Unclean,
}

/// Returns the record of a requested election.
pub(crate) fn requested(
    image: &MetadataImage,
    election: Election,
    topic: &str,
    index: i32,
) -> Result<MetadataRecord, ElectionError> {
    let unknown = || ElectionError::UnknownPartition(topic.to_owned(), index);
    let topic = image.topics.by_name(topic).ok_or_else(unknown)?;
    let partition = topic.partition(index).ok_or_else(unknown)?;
    let preferred = partition.replicas.first().copied().unwrap_or(NO_LEADER);
    let change = match election {
        Election::Preferred if partition.leader == preferred => return Err(ElectionError::NotNeeded),
        Election::Preferred => prefer_one(image, topic, index, partition)
            .ok_or(ElectionError::PreferredUnavailable(preferred))?,
        Election::Unclean if partition.leader != NO_LEADER => return Err(ElectionError::NotNeeded),
        Election::Unclean => {
            elect_if_leaderless(topic, index, partition, &|id| image.brokers.is_active(id), true)
                .filter(|change| change.leader.is_some())
                .ok_or(ElectionError::NoneAvailable)?
        }
    };
    Ok(MetadataRecord::PartitionChange(change))
}

#[cfg(test)]
#[path = "election_tests.rs"]
mod tests;
