//! The stored progress of partitions: claims and writes of their leaders, and the offsets that administrators see.

use std::collections::{BTreeMap, BTreeSet};

use headwater_record::Uuid;

use super::records::{self, Stored};
use super::{
    Outcome, ShareGroup, ShareOffsets, ShareReply, StartOffsets, StateChange, StateReply, StateRequest,
};
use crate::groups::{GroupError, GroupShard};
use crate::shard::Record;
use crate::share::Progress;

impl GroupShard {
    pub(super) fn change_share_state(
        &self,
        group_id: &str,
        StateRequest { partition, claim, change }: StateRequest,
    ) -> Outcome {
        let unchanged = |reply| Ok((Vec::new(), ShareReply::State(reply)));
        let (group, claim) = (self.share.groups.get(group_id), Some(claim));
        let (new, reply) = match (change, group.and_then(|group| group.partitions.get(&partition))) {
            (StateChange::Claim { leader_epoch, start }, stored) => {
                let progress = match (stored, group.and_then(|group| group.topics.get(&partition.0)), start) {
                    (Some(stored), ..) if leader_epoch < stored.leader_epoch => {
                        return unchanged(StateReply::Fenced);
                    }
                    (Some(stored), ..) => stored.progress.clone(),
                    (None, None, _) => return unchanged(StateReply::NotSubscribed),
                    (None, Some(first_new), _) if partition.1 >= *first_new => Progress::at(0),
                    (None, Some(_), Some(start)) => start,
                    (None, Some(_), None) => return unchanged(StateReply::NeedsStart),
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
                // Even if the progress is the same: only a commit shows that this is still the coordinator.
                (Stored { leader_epoch: stored.leader_epoch, claim, sequence, progress }, StateReply::Written)
            }
            (StateChange::Write { .. }, _) => return unchanged(StateReply::Fenced),
        };
        if !new.progress.is_valid() {
            return Err(GroupError::InvalidRequest("the unfinished records are out of order"));
        }
        Ok((vec![records::progress(group_id, partition, Some(&new))], ShareReply::State(reply)))
    }

    pub(super) fn share_offsets(&self, group_id: &str) -> ShareReply {
        let mut all = BTreeMap::new();
        let Some(group) = self.share.groups.get(group_id) else { return ShareReply::Offsets(all) };
        for (topic_id, first_new) in &group.topics {
            let count = self.config.catalog.topic_by_id(*topic_id).map_or(0, |topic| topic.partitions);
            all.extend(
                (0..count)
                    .map(|index| ((*topic_id, index), (index >= *first_new).then(ShareOffsets::default))),
            );
        }
        for (partition, Stored { leader_epoch, progress, .. }) in &group.partitions {
            let offsets = ShareOffsets {
                start_offset: progress.start_offset(),
                leader_epoch: *leader_epoch,
                next_offset: progress.next_offset,
                unfinished: progress.unfinished_count(),
            };
            all.insert(*partition, Some(offsets));
        }
        ShareReply::Offsets(all)
    }

    pub(super) fn alter_share_offsets(&self, group_id: &str, topics: &[StartOffsets]) -> Outcome {
        let (new, mut written) = (ShareGroup::default(), Vec::new());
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
                let leader_epoch =
                    group.partitions.get(&(*topic_id, index)).map_or(0, |stored| stored.leader_epoch);
                let stored =
                    Stored { leader_epoch, claim: None, sequence: 0, progress: Progress::at(offset) };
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

impl ShareGroup {
    fn check_empty(&self) -> Result<(), GroupError> {
        if self.members.is_empty() { Ok(()) } else { Err(GroupError::NonEmptyGroup) }
    }

    /// Returns the tombstones for a topic. Its own comes last, so that no progress is left without it.
    pub(in crate::groups) fn forget_topic(&self, group_id: &str, topic_id: Uuid) -> Vec<Record> {
        let partitions = self.partitions.range((topic_id, i32::MIN)..=(topic_id, i32::MAX));
        let own = self.topics.contains_key(&topic_id).then(|| records::topic(group_id, topic_id, None));
        partitions.map(|(partition, _)| records::progress(group_id, *partition, None)).chain(own).collect()
    }

    /// Returns the tombstones for a group without members.
    pub(in crate::groups) fn forget(&self, group_id: &str) -> Vec<Record> {
        let topics = self.topics.keys().flat_map(|topic_id| self.forget_topic(group_id, *topic_id));
        topics.chain(records::group(group_id, None)).collect()
    }
}
