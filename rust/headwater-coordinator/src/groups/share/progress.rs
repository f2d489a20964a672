//! The stored progress of partitions: claims and writes of their leaders, and the offsets that administrators see.

use std::collections::{BTreeMap, BTreeSet};

use headwater_record::Uuid;

use super::records::{self, Stored};
use super::{
    Outcome, ShareGroup, ShareOffsets, ShareReply, StartOffsets, StateChange, StateReply, StateRequest,
};
use crate::groups::{GroupError, GroupShard, Partition};
use crate::shard::Record;
use crate::share::Progress;

impl GroupShard {
    pub(super) fn change_share_state(
        &self,
        group_id: &str,
        StateRequest { partition, claim, change }: StateRequest,
    ) -> Outcome {
        let unchanged = |reply| Ok((Vec::new(), ShareReply::State(reply)));
        let group = self.share.groups.get(group_id);
        let claim = Some(claim);
        let mut changed = Vec::new();
        let (new, reply) = match (change, group.and_then(|group| group.partitions.get(&partition))) {
            (StateChange::Claim { leader_epoch, mut starts }, stored) => {
                let unstarted = group.into_iter().flat_map(ShareGroup::unstarted);
                let first_new = group.and_then(|group| group.topics.get(&partition.0));
                let start = starts.remove(&partition);
                let progress = match (stored, first_new, start) {
                    (Some(stored), ..) if leader_epoch < stored.leader_epoch => {
                        return unchanged(StateReply::Fenced);
                    }
                    (Some(stored), ..) => stored.progress.clone(),
                    (None, None, _) => return unchanged(StateReply::NotSubscribed),
                    (None, Some(first_new), _) if partition.1 >= *first_new => Progress::at(0),
                    (None, Some(_), Some(start)) => {
                        for other in unstarted {
                            if let Some(progress) = starts.remove(&other) {
                                changed.push((other, Stored::unclaimed(progress)));
                            }
                        }
                        start
                    }
                    (None, Some(_), None) => return unchanged(StateReply::NeedsStarts(unstarted.collect())),
                };
                (
                    Stored { leader_epoch, claim, sequence: 0, progress: progress.clone() },
                    StateReply::Claimed(progress),
                )
            }
            (StateChange::Write { sequence, progress }, Some(stored)) if stored.claim == claim => {
                if sequence <= stored.sequence {
                    return unchanged(StateReply::Written);
                }
                // Write even if the progress is the same, because only a commit proves that this node is still the coordinator.
                (Stored { leader_epoch: stored.leader_epoch, claim, sequence, progress }, StateReply::Written)
            }
            (StateChange::Write { .. }, _) => return unchanged(StateReply::Fenced),
        };
        changed.push((partition, new));
        if !changed.iter().all(|(_, stored)| stored.progress.is_valid()) {
            return Err(GroupError::InvalidRequest("the unfinished records are out of order"));
        }
        let written =
            changed.iter().map(|(partition, stored)| records::progress(group_id, *partition, Some(stored)));
        Ok((written.collect(), ShareReply::State(reply)))
    }

    pub(super) fn share_offsets(&self, group_id: &str) -> ShareReply {
        let mut all = BTreeMap::new();
        let Some(group) = self.share.groups.get(group_id) else { return ShareReply::Offsets(all) };
        let at_zero = || ShareOffsets { leader_epoch: 0, progress: Progress::at(0) };
        for (topic_id, first_new) in &group.topics {
            let count = self.config.catalog.topic_by_id(*topic_id).map_or(0, |topic| topic.partitions);
            all.extend((0..count).map(|index| ((*topic_id, index), (index >= *first_new).then(at_zero))));
        }
        for (partition, Stored { leader_epoch, progress, .. }) in &group.partitions {
            let offsets = ShareOffsets { leader_epoch: *leader_epoch, progress: progress.clone() };
            all.insert(*partition, Some(offsets));
        }
        ShareReply::Offsets(all)
    }

    pub(super) fn alter_share_offsets(&self, group_id: &str, topics: &[StartOffsets]) -> Outcome {
        let new = ShareGroup::default();
        let mut written = Vec::new();
        let group = self.share.groups.get(group_id).unwrap_or(&new);
        group.check_empty()?;
        if group_id.is_empty() {
            return Err(GroupError::InvalidGroupId);
        }
        if group.epoch == 0 && !topics.is_empty() {
            written.push(records::group(group_id, Some((1, 0)))?);
        }
        for StartOffsets { topic_id, partition_count, offsets } in topics {
            if !group.topics.contains_key(topic_id) {
                written.push(records::topic(group_id, *topic_id, Some(*partition_count)));
            }
            for (&index, &offset) in offsets {
                let mut stored = Stored::unclaimed(Progress::at(offset));
                if let Some(earlier) = group.partitions.get(&(*topic_id, index)) {
                    stored.leader_epoch = earlier.leader_epoch;
                    stored.progress.redriven.clone_from(&earlier.progress.redriven);
                }
                written.push(records::progress(
                    group_id,
                    (*topic_id, index),
                    (offset >= 0).then_some(&stored),
                ));
            }
        }
        Ok((written, ShareReply::AlterOffsets))
    }

    pub(super) fn delete_share_offsets(&self, group_id: &str, mut topics: BTreeSet<Uuid>) -> Outcome {
        let group = self.share.groups.get(group_id).ok_or(GroupError::GroupIdNotFound)?;
        group.check_empty()?;
        topics.retain(|topic_id| group.topics.contains_key(topic_id));
        let written = topics.iter().flat_map(|topic_id| group.forget_topic(group_id, *topic_id)).collect();
        Ok((written, ShareReply::DeleteOffsets(topics)))
    }
}

impl Stored {
    fn unclaimed(progress: Progress) -> Self {
        Stored { leader_epoch: 0, claim: None, sequence: 0, progress }
    }
}

impl ShareGroup {
    /// Returns the partitions to which `share.auto.offset.reset` has yet to be applied.
    fn unstarted(&self) -> impl Iterator<Item = Partition> {
        let all = self.topics.iter().flat_map(|(id, first_new)| (0..*first_new).map(|index| (*id, index)));
        all.filter(|partition| !self.partitions.contains_key(partition))
    }

    fn check_empty(&self) -> Result<(), GroupError> {
        if self.members.is_empty() { Ok(()) } else { Err(GroupError::NonEmptyGroup) }
    }

    /// Returns the tombstones for a topic. That of the topic's own record comes last, so that an interrupted write
    /// leaves no progress of partitions without their topic.
    pub(in crate::groups) fn forget_topic(&self, group_id: &str, topic_id: Uuid) -> Vec<Record> {
        let partitions = self.partitions.range((topic_id, i32::MIN)..=(topic_id, i32::MAX));
        let mut tombstones: Vec<Record> =
            partitions.map(|(partition, _)| records::progress(group_id, *partition, None)).collect();
        if self.topics.contains_key(&topic_id) {
            tombstones.push(records::topic(group_id, topic_id, None));
        }
        tombstones
    }

    /// Returns the tombstones for a group without members.
    pub(in crate::groups) fn forget(&self, group_id: &str) -> Vec<Record> {
        let topics = self.topics.keys().flat_map(|topic_id| self.forget_topic(group_id, *topic_id));
        topics.chain(records::group(group_id, None)).collect()
    }
}
