//! The metadata after the recovery of a quorum that was lost for good, and the return of the other survivors.
//!
//! A recovery starts a new [`Generation`] of the quorum, whose only member is the survivor. All members of a generation
//! have new raft ids, and messages name the raft id of their receiver. So raft never connects two generations, and
//! voters that return cannot overwrite the recovered metadata.
//!
//! The lost quorum may have made decisions that the survivor never saw. To avoid reusing their ids and epochs, every
//! counter skips far more values than those decisions can have used.

use headwater_record::Uuid;

use super::members::{JoiningNode, Membership};
use crate::error::{JoinError, ProposeError};
use crate::image::{MetadataImage, NO_LEADER};
use crate::records::{BrokerState, MetadataRecord, RaftIdRecord, RecordError};

/// How far leader epochs, partition epochs and terms are advanced, at least.
const EPOCHS_SKIPPED: u32 = 1 << 20;
/// Indexes, broker epochs and producer ids have 64 bits, and skip this many times more.
const WIDE_FACTOR: u64 = 1 << 16;

/// The members of a quorum between two recoveries: the upper half of their raft ids.
///
/// Its 16 high bits count the recoveries. The others are random, to distinguish two recoveries of the same cluster that
/// were made by mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Generation(u32);

impl Generation {
    /// Returns the generation of a member.
    pub(crate) fn of(raft_id: u64) -> Generation {
        Generation((raft_id >> 32) as u32)
    }

    /// Returns the generation that `image` belongs to.
    pub(crate) fn current(image: &MetadataImage) -> Generation {
        Generation::of(image.raft_ids.last_key_value().map_or(0, |(raft_id, _)| *raft_id))
    }

    /// Returns the generation after one more recovery.
    pub(crate) fn next(self, random: u16) -> Generation {
        Generation(u32::from(self.recoveries().saturating_add(1)) << 16 | u32::from(random))
    }

    pub(crate) fn recoveries(self) -> u16 {
        (self.0 >> 16) as u16
    }

    /// Returns the raft id of the member that has started the generation.
    pub(crate) fn first_raft_id(self) -> u64 {
        u64::from(self.0) << 32 | super::members::FIRST_RAFT_ID
    }

    /// Returns how far epochs are advanced. Two recoveries of the same metadata get different ranges.
    fn epochs_skipped(self) -> u32 {
        EPOCHS_SKIPPED + (self.0 & 0xffff) * (EPOCHS_SKIPPED >> 16)
    }
}

/// Returns the first image of `generation`, whose only member is the directory `directory` of node `node_id`.
///
/// All brokers are fenced. The replicas that were in sync become eligible leader replicas, so a partition gets a leader
/// when one of them returns.
pub(crate) fn recover(
    last: &MetadataImage,
    generation: Generation,
    (node_id, directory): (i32, Uuid),
) -> Result<MetadataImage, RecordError> {
    let skipped = generation.epochs_skipped();
    let wide = u64::from(skipped) * WIDE_FACTOR;
    let mut image = MetadataImage::empty(last.cluster_id);
    image.index = last.index + wide;
    image.term = last.term + u64::from(skipped);
    for mut record in last.to_records() {
        match &mut record {
            MetadataRecord::Broker(broker) => {
                broker.state = BrokerState::Fenced;
                broker.epoch = None;
            }
            MetadataRecord::Partition(partition) => {
                partition.elr.append(&mut partition.isr);
                partition.leader = NO_LEADER;
                partition.leader_epoch = partition.leader_epoch.saturating_add_unsigned(skipped);
                partition.partition_epoch = partition.partition_epoch.saturating_add_unsigned(skipped);
            }
            _ => {}
        }
        image.replay(&record, image.index)?;
    }
    image.next_producer_id = last.next_producer_id.saturating_add_unsigned(wide);
    let endpoints = last.brokers.get(node_id).map(|broker| broker.endpoints.clone()).unwrap_or_default();
    let raft_id = generation.first_raft_id();
    let member = RaftIdRecord { raft_id, node_id, directory, endpoints, retired: false };
    image.replay(&MetadataRecord::RaftId(member), image.index)?;
    Ok(image)
}

/// Returns whether the metadata was recovered from the member `raft_id`, and no broker has registered since.
pub fn is_newly_recovered(image: &MetadataImage, raft_id: u64) -> bool {
    let generation = Generation::current(image);
    generation.recoveries() > 0
        && raft_id == generation.first_raft_id()
        && image.brokers.iter().all(|broker| Generation::of(broker.raft_id) != generation)
}

/// Returns the records that add a member of an earlier generation to the current one, and its ids. Its node keeps its
/// partitions. Until it has registered, a repeated request has the same result.
pub(crate) fn rejoin(
    image: &MetadataImage,
    JoiningNode { directory, node_id, endpoints, .. }: &JoiningNode,
) -> Result<(Vec<MetadataRecord>, Membership), JoinError> {
    let node_id = node_id.ok_or(ProposeError::UnknownCommand)?;
    let generation = Generation::current(image);
    let membership = |raft_id| Membership { cluster_id: image.cluster_id, node_id, raft_id };
    let registered = image.brokers.get(node_id).map(|broker| broker.raft_id);
    // The directory is unknown if it joined after the last metadata of the survivor.
    let known = image.raft_ids.iter().rev().find(|(_, owner)| owner.directory == *directory);
    let own = known.map_or(generation.first_raft_id() - 1, |(raft_id, _)| *raft_id);
    if known.is_some_and(|(_, owner)| owner.retired) || registered > Some(own) {
        return Err(JoinError::Replaced { node_id });
    }
    if known.is_some() && Generation::of(own) == generation && registered != Some(own) {
        return Ok((Vec::new(), membership(own)));
    }
    let raft_id = image.raft_ids.last_key_value().map_or(own, |(last, _)| *last) + 1;
    let directory = *directory;
    let endpoints = endpoints.clone();
    let record = RaftIdRecord { raft_id, node_id, directory, endpoints, retired: false };
    Ok((vec![MetadataRecord::RaftId(record)], membership(raft_id)))
}
