//! Share groups (KIP-932): their members, and the stored progress of their partitions.
//!
//! Everything but the session timers changes only by replay, and any subset of a group's records is a valid group.
//!
//! Deliberately absent: Kafka's target assignment. Members share partitions and revoke nothing, so each heartbeat can
//! compute the assignment of its sender. The records themselves are delivered by [`crate::share`].

mod assignor;
mod heartbeat;
mod message;
mod progress;
mod records;

use std::collections::{BTreeMap, BTreeSet};

pub use assignor::ShareAssignor;
use headwater_protocol::Str;
use headwater_protocol::messages::share_group_describe as describe;
use headwater_protocol::records::{ShareGroupCurrentMemberAssignmentValue, ShareGroupMemberMetadataValue};
use headwater_record::Uuid;
pub use message::*;
use records::Stored;

use super::sizes::{ENTRY_BYTES, MEMBER_BYTES, group_bytes};
use super::{
    GroupError, GroupReply, GroupShard, GroupState, GroupType, LeaveRequest, LeavingMember, ListedGroup,
    Partition,
};
use crate::shard::{Decision, Name, Record, ReplyToken};
use crate::timers::TimerQueue;

/// The memory of a subscribed topic, of an assigned partition, and of the progress of a partition, without names.
const SUBSCRIPTION_BYTES: usize = 512;
const ASSIGNED_BYTES: usize = 8;
const PROGRESS_BYTES: usize = 512;

/// The settings of the broker for share groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareConfig {
    /// `group.share.max.size`, default 200.
    pub size_max: usize,
    /// `group.share.assignors`, default `all`.
    pub assignor: ShareAssignor,
}

impl Default for ShareConfig {
    fn default() -> Self {
        ShareConfig { size_max: 200, assignor: ShareAssignor::All }
    }
}

/// The share groups of a shard.
#[derive(Debug, Default)]
pub(super) struct ShareGroups {
    pub(super) groups: BTreeMap<Name, ShareGroup>,
    /// When members expire, by group id and member id.
    pub(super) timers: TimerQueue<(Name, Name)>,
}

#[derive(Debug, Default)]
pub(super) struct ShareGroup {
    /// 0 without a record.
    epoch: i32,
    /// A hash of the subscribed topics and the assignor in that epoch.
    hash: i64,
    /// The version of the metadata for which `hash` is known to be right.
    hash_checked: Option<u64>,
    members: BTreeMap<Name, Member>,
    /// The ids of the members, by the topics that they subscribe to.
    subscribers: BTreeMap<Name, BTreeSet<Name>>,
    /// How many partitions each topic had when the group subscribed to it. Later ones start at offset 0.
    topics: BTreeMap<Uuid, i32>,
    partitions: BTreeMap<Partition, Stored>,
}

/// The two records of a member.
#[derive(Debug, Default)]
struct Member {
    metadata: Option<ShareGroupMemberMetadataValue>,
    current: Option<ShareGroupCurrentMemberAssignmentValue>,
}

/// The records to write, and the reply to send once they are committed.
type Outcome = Result<(Vec<Record>, ShareReply), GroupError>;

fn topics_bytes(group_id: &str, topics: &[Str]) -> usize {
    topics.iter().map(|topic| SUBSCRIPTION_BYTES + group_id.len() + 3 * topic.len()).sum()
}

impl Member {
    fn topics(&self) -> &[Str] {
        self.metadata.as_ref().map_or(&[], |metadata| &metadata.subscribed_topic_names)
    }

    fn size(&self, group_id: &str, id: &str) -> usize {
        let names = self
            .metadata
            .as_ref()
            .map_or(0, |known| known.client_id.len() + known.rack_id.as_ref().map_or(0, |rack| rack.len()));
        let assigned = self.current.iter().flat_map(|current| &current.assigned_partitions);
        MEMBER_BYTES
            + 4 * (group_id.len() + id.len() + names)
            + topics_bytes(group_id, self.topics())
            + assigned.map(|topic| topic.partitions.len() * ASSIGNED_BYTES).sum::<usize>()
    }
}

impl ShareGroup {
    pub(super) fn state(&self) -> GroupState {
        if self.members.is_empty() { GroupState::Empty } else { GroupState::Stable }
    }

    pub(super) fn is_unused(&self) -> bool {
        self.members.is_empty() && self.topics.is_empty() && self.partitions.is_empty()
    }

    pub(super) fn size(&self, id: &str) -> usize {
        let members: usize = self.members.iter().map(|(member_id, member)| member.size(id, member_id)).sum();
        let ranges: usize = self.partitions.values().map(|stored| stored.progress.unfinished.len()).sum();
        let records = self.topics.len() + self.partitions.len();
        group_bytes(id) + members + records * (PROGRESS_BYTES + id.len()) + ranges * ENTRY_BYTES
    }
}

impl ShareGroups {
    pub(super) fn list(&self) -> impl Iterator<Item = ListedGroup> {
        self.groups.iter().map(|(id, group)| ListedGroup {
            group_id: id.clone(),
            group_type: GroupType::Share,
            protocol_type: "share".into(),
            state: group.state(),
        })
    }

    /// Returns requests that remove the members of `users`.
    pub(super) fn find_members(&self, users: &[String]) -> Vec<LeaveRequest> {
        let is_theirs = |member: &Member| {
            member.metadata.as_ref().is_some_and(|known| users.iter().any(|user| known.user == *user))
        };
        let requests = self.groups.iter().map(|(group_id, group)| {
            let found = group.members.iter().filter(|(_, member)| is_theirs(member));
            let members =
                found.map(|(id, _)| LeavingMember { member_id: id.clone(), group_instance_id: None });
            LeaveRequest { group_id: group_id.clone(), members: members.collect() }
        });
        requests.filter(|request| !request.members.is_empty()).collect()
    }

    /// Checks that exactly the members have session timers.
    pub(super) fn validate(&self) -> Result<(), String> {
        let members: usize = self.groups.values().map(|group| group.members.len()).sum();
        let exists = |(group_id, id): &(Name, Name)| {
            self.groups.get(group_id).is_some_and(|group| group.members.contains_key(id))
        };
        match members == self.timers.len() && self.timers.keys().all(exists) {
            true => Ok(()),
            false => Err(format!("{members} members of share groups have the timers {:?}", self.timers)),
        }
    }
}

impl GroupShard {
    pub(super) fn handle_share(
        &mut self,
        token: ReplyToken,
        group_id: &Name,
        request: ShareRequest,
    ) -> Decision<Self> {
        let outcome = match (request, self.group_type(group_id)) {
            (ShareRequest::State(request), _) => self.change_share_state(group_id, request),
            (ShareRequest::Offsets, _) => Ok((Vec::new(), self.share_offsets(group_id))),
            (_, Some(other)) if other != GroupType::Share => Err(GroupError::WrongType(other)),
            (ShareRequest::Heartbeat(request), _) => self.share_heartbeat(group_id, &request),
            (ShareRequest::Describe, _) => self.describe_share_group(group_id),
            (ShareRequest::AlterOffsets(topics), _) => self.alter_share_offsets(group_id, &topics),
            (ShareRequest::DeleteOffsets(topics), _) => self.delete_share_offsets(group_id, topics),
        };
        match outcome {
            Ok((records, reply)) => Decision::write(records, token, GroupReply::Share(reply)),
            Err(error) => Decision::write(Vec::new(), token, GroupReply::Failed(error)),
        }
    }

    /// Returns how many bytes a request may add. The leader of a partition has already paid for what it writes.
    pub(super) fn share_growth(&self, group_id: &str, request: &ShareRequest) -> usize {
        let group = self.share.groups.get(group_id);
        let created = if group.is_some() { 0 } else { group_bytes(group_id) };
        let progress = |partition: Partition| match group {
            Some(group) if group.partitions.contains_key(&partition) => 0,
            _ => PROGRESS_BYTES + group_id.len(),
        };
        match request {
            ShareRequest::Heartbeat(request) if request.member_epoch >= 0 => {
                let known = group.and_then(|group| group.members.get(&request.member_id));
                if (request.topics.is_none() && request.rack_id.is_none())
                    || (known.is_none() && request.member_epoch > 0)
                {
                    return 0;
                }
                let new = Member { metadata: Some(request.metadata(known)), current: None };
                let added = new
                    .topics()
                    .iter()
                    .filter(|topic| known.is_none_or(|known| known.topics().binary_search(topic).is_err()));
                let partitions: usize = added
                    .filter_map(|topic| request.catalog.topic(topic))
                    .map(|topic| topic.partitions as usize)
                    .sum();
                let old = known.map_or(0, |known| known.size(group_id, &request.member_id));
                created
                    + (new.size(group_id, &request.member_id) + partitions * ASSIGNED_BYTES)
                        .saturating_sub(old)
            }
            ShareRequest::AlterOffsets(topics) => {
                let all = topics
                    .iter()
                    .flat_map(|topic| topic.offsets.keys().map(|index| (topic.topic_id, *index)));
                created + 2 * all.map(progress).sum::<usize>()
            }
            ShareRequest::State(StateRequest {
                partition,
                change: StateChange::Claim { starts, .. },
                ..
            }) if group.is_some() => progress(*partition).max(starts.keys().copied().map(progress).sum()),
            _ => 0,
        }
    }

    fn describe_share_group(&self, group_id: &str) -> Outcome {
        let group = self.share.groups.get(group_id).ok_or(GroupError::GroupIdNotFound)?;
        let members = group.members.iter().map(|(id, member)| {
            let metadata = member.metadata.clone().unwrap_or_default();
            let current = member.current.clone().unwrap_or_default();
            let assigned = current.assigned_partitions.into_iter().filter_map(|topic| {
                let topic_name = Str::from(&*self.config.catalog.topic_by_id(topic.topic_id)?.name);
                Some(describe::TopicPartitions {
                    topic_id: topic.topic_id,
                    topic_name,
                    partitions: topic.partitions,
                })
            });
            describe::Member {
                member_id: Str::from(&**id),
                rack_id: metadata.rack_id,
                member_epoch: current.member_epoch,
                client_id: metadata.client_id,
                client_host: metadata.client_host,
                subscribed_topic_names: metadata.subscribed_topic_names,
                assignment: describe::Assignment { topic_partitions: assigned.collect() },
            }
        });
        let described = describe::DescribedGroup {
            group_id: Str::from(group_id),
            group_state: Str::from(group.state().name()),
            group_epoch: group.epoch,
            assignment_epoch: group.epoch,
            assignor_name: Str::from(self.config.share.assignor.name()),
            members: members.collect(),
            ..describe::DescribedGroup::default()
        };
        Ok((Vec::new(), ShareReply::Describe(Box::new(described))))
    }
}
