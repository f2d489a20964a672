//! OffsetCommit, OffsetFetch and OffsetDelete.

use std::collections::{HashMap, HashSet};

use headwater_protocol::Str;
use headwater_protocol::records::offset_commit::OffsetCommitValue;
use headwater_record::Uuid;

use super::config::COMMIT_BYTES_MAX;
use super::durable::CommittedOffset;
use super::error::GroupError;
use super::message::{
    CommitPartition, CommitRequest, DeleteOffsetsRequest, FetchRequest, FetchedOffset, FetchedTopic,
    GroupReply, Name, TopicResults,
};
use super::records::{self, NAME_BYTES_MAX};
use super::state::GroupState;
use super::{GroupShard, GroupType};
use crate::shard::{Decision, ReplyToken};

impl GroupShard {
    pub(super) fn commit_offsets(
        &mut self,
        now_ms: i64,
        token: ReplyToken,
        request: CommitRequest,
    ) -> Decision<Self> {
        if let Err(error) = self.check_commit(&request) {
            return Decision::reply(token, GroupReply::CommitOffsets(Err(error)));
        }
        if request.transaction.is_none() {
            self.keep_session_alive(now_ms, &request);
        }
        let mut written = Vec::new();
        let mut written_bytes = 0;
        let mut results = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let units = partition.metadata.encode_utf16().count();
                if units > self.config.offset_metadata_units_max {
                    partitions.push((partition.partition, Some(GroupError::OffsetMetadataTooLarge)));
                    continue;
                }
                let value = OffsetCommitValue {
                    topic_id: topic.topic_id,
                    ..offset_value(now_ms, request.retention_ms, partition)
                };
                let group_id = &request.group_id;
                let topic = &topic.topic;
                match records::offset_record(group_id, topic, partition.partition, &value) {
                    Ok(record) => {
                        written_bytes += record.size();
                        if written_bytes > COMMIT_BYTES_MAX {
                            let error = GroupError::InvalidCommitOffsetSize;
                            return Decision::reply(token, GroupReply::CommitOffsets(Err(error)));
                        }
                        written.push(record);
                        partitions.push((partition.partition, None));
                    }
                    // A name or the metadata is too long for the record format.
                    Err(_) => partitions.push((partition.partition, Some(GroupError::UnknownServerError))),
                }
            }
            results.push(TopicResults { topic: topic.topic.clone(), partitions });
        }
        let reply = GroupReply::CommitOffsets(Ok(results));
        if written.is_empty() {
            return Decision::reply(token, reply);
        }
        Decision { transaction: request.transaction, ..Decision::write(written, token, reply) }
    }

    fn check_commit(&self, request: &CommitRequest) -> Result<(), GroupError> {
        if request.group_id.len() > NAME_BYTES_MAX {
            return Err(GroupError::InvalidGroupId);
        }
        if let Some(group) = self.consumer.get(&request.group_id) {
            return group.check_commit(request);
        }
        if self.group_type(&request.group_id) == Some(GroupType::Share) {
            return Err(GroupError::WrongType(GroupType::Share));
        }
        let is_anonymous = request.generation_id < 0;
        let Some(group) = self.groups.get(&request.group_id) else {
            // A consumer without group membership creates the group with its first commit.
            return match (is_anonymous, request.understands_group_id_not_found) {
                (true, _) => Ok(()),
                (false, true) => Err(GroupError::GroupIdNotFound),
                (false, false) => Err(GroupError::IllegalGeneration),
            };
        };
        if is_anonymous && group.state() == GroupState::Empty {
            return Ok(());
        }
        let is_transactional = request.transaction.is_some();
        if is_anonymous && request.member_id.is_empty() && request.group_instance_id.is_none() {
            // Before KIP-447 a producer did not send the member id of the consumer whose offsets it commits.
            return if is_transactional { Ok(()) } else { Err(GroupError::UnknownMemberId) };
        }
        group.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != group.generation {
            return Err(GroupError::IllegalGeneration);
        }
        if group.state() == GroupState::CompletingRebalance && !is_transactional {
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    /// Restarts the member's session timer: a commit counts as a heartbeat.
    fn keep_session_alive(&mut self, now_ms: i64, request: &CommitRequest) {
        let Some(mut step) = self.step(now_ms, &request.group_id) else { return };
        if matches!(step.group.state(), GroupState::Stable | GroupState::PreparingRebalance) {
            step.refresh_session(&request.member_id);
        }
    }

    /// Without `require_stable` the reply contains the last committed offsets and is sent at once. With it, the reply
    /// contains the latest offsets and is sent when these are committed. A new coordinator also waits, because it does
    /// not know yet which offsets were committed before.
    pub(super) fn fetch_offsets(&self, token: ReplyToken, request: &FetchRequest) -> Decision<Self> {
        if let Some((member_id, epoch)) = &request.member
            && let Some(group) = self.consumer.get(&request.group_id)
            && let Err(error) = group.check_fetch(member_id, *epoch)
        {
            return Decision::reply(token, GroupReply::Failed(error));
        }
        let waits = request.require_stable || self.durable.has_uncommitted_loaded_changes();
        let view = match waits {
            true => HashMap::new(),
            false => self.durable.committed_view(&request.group_id),
        };
        let topics = match &request.topics {
            Some(topics) => topics.clone(),
            None => self.all_partitions(&request.group_id, &view),
        };
        let fetched = topics
            .into_iter()
            .map(|(topic, partitions)| FetchedTopic {
                partitions: partitions
                    .into_iter()
                    .map(|partition| self.fetch_offset(request, &view, &topic, partition))
                    .collect(),
                topic,
            })
            .collect();
        let reply = GroupReply::FetchOffsets(fetched);
        if waits {
            return Decision::write(Vec::new(), token, reply);
        }
        Decision::reply(token, reply)
    }

    fn all_partitions(&self, group_id: &Name, view: &CommittedView) -> Vec<(Name, Vec<i32>)> {
        let mut all: std::collections::BTreeMap<Name, std::collections::BTreeSet<i32>> = self
            .durable
            .offsets_of(group_id)
            .into_iter()
            .flatten()
            .map(|(topic, partitions)| (topic.clone(), partitions.keys().copied().collect()))
            .collect();
        for ((topic, partition), offset) in view {
            let partitions = all.entry(topic.clone()).or_default();
            match offset {
                Some(_) => partitions.insert(*partition),
                None => partitions.remove(partition),
            };
        }
        all.retain(|_, partitions| !partitions.is_empty());
        all.into_iter().map(|(topic, partitions)| (topic, partitions.into_iter().collect())).collect()
    }

    fn fetch_offset(
        &self,
        request: &FetchRequest,
        view: &CommittedView,
        topic: &Name,
        partition: i32,
    ) -> FetchedOffset {
        let none = FetchedOffset {
            partition,
            offset: -1,
            leader_epoch: -1,
            metadata: Name::default(),
            topic_id: Uuid::ZERO,
            error: None,
        };
        if request.require_stable && self.durable.has_pending(&request.group_id, topic, partition) {
            return FetchedOffset { error: Some(GroupError::UnstableOffsetCommit), ..none };
        }
        let before = if view.is_empty() { None } else { view.get(&(topic.clone(), partition)) };
        let committed = match before {
            Some(before) => before.as_ref(),
            None => self.durable.offset(&request.group_id, topic, partition),
        };
        match committed {
            None => none,
            Some(committed) => FetchedOffset {
                offset: committed.offset,
                leader_epoch: committed.leader_epoch,
                metadata: committed.metadata.clone().unwrap_or_default(),
                topic_id: committed.topic_id,
                ..none
            },
        }
    }

    pub(super) fn delete_offsets(&self, token: ReplyToken, request: DeleteOffsetsRequest) -> Decision<Self> {
        let reject = |error| Decision::reply(token, GroupReply::DeleteOffsets(Err(error)));
        if request.group_id.is_empty() {
            return reject(GroupError::InvalidGroupId);
        }
        let classic = self.groups.get(&request.group_id);
        let consumer = self.consumer.get(&request.group_id);
        if classic.is_none() && consumer.is_none() {
            return reject(self.not_found(&request.group_id));
        }
        if classic.is_some_and(|group| group.state() != GroupState::Empty && !group.uses_consumer_protocol())
        {
            return reject(GroupError::NonEmptyGroup);
        }
        let mut written = Vec::new();
        let mut results = Vec::with_capacity(request.topics.len());
        let mut deleted = HashSet::new();
        for (topic, partitions) in request.topics {
            let is_subscribed = classic.is_some_and(|group| group.is_subscribed_to(&topic))
                || consumer.is_some_and(|group| group.is_subscribed_to(&topic));
            let error = is_subscribed.then_some(GroupError::GroupSubscribedToTopic);
            if error.is_none() {
                for &partition in &partitions {
                    let is_known = self.durable.offset(&request.group_id, &topic, partition).is_some()
                        || self.durable.has_pending(&request.group_id, &topic, partition);
                    // A request can name a partition twice.
                    if is_known && deleted.insert((topic.clone(), partition)) {
                        written.extend(records::offset_tombstone(&request.group_id, &topic, partition));
                    }
                }
            }
            let partitions = partitions.into_iter().map(|partition| (partition, error)).collect();
            results.push(TopicResults { topic, partitions });
        }
        Decision::write(written, token, GroupReply::DeleteOffsets(Ok(results)))
    }

    /// Writes tombstones for the offsets of deleted topics, including offsets in open transactions.
    pub(super) fn forget_topics(&self, token: ReplyToken, topics: &[(Name, Uuid)]) -> Decision<Self> {
        let keys = topics.iter().flat_map(|(topic, id)| self.durable.keys_of_topic(topic, *id));
        let tombstones =
            keys.filter_map(|(group, topic, partition)| records::offset_tombstone(&group, &topic, partition));
        let of_share_groups = self.share.groups.iter().flat_map(|(group_id, group)| {
            topics.iter().flat_map(move |(_, topic_id)| group.forget_topic(group_id, *topic_id))
        });
        Decision::write(tombstones.chain(of_share_groups).collect(), token, GroupReply::TopicsDeleted)
    }
}

type CommittedView = HashMap<(Name, i32), Option<CommittedOffset>>;

fn offset_value(now_ms: i64, retention_ms: Option<i64>, partition: &CommitPartition) -> OffsetCommitValue {
    OffsetCommitValue {
        offset: partition.offset,
        leader_epoch: partition.leader_epoch,
        metadata: Str::from(&*partition.metadata),
        commit_timestamp: now_ms,
        expire_timestamp: retention_ms.map_or(-1, |retention| now_ms.saturating_add(retention)),
        ..OffsetCommitValue::default()
    }
}
