//! Estimates the memory of groups, and what a request would add, for the budget of the node.
//!
//! A request that only replaces something adds nothing, so a running group keeps committing when the budget is used up.
//! `tests/budgets/test_memory.py` compares the estimates with the memory of a real node.

use bytes::Bytes;

use super::GroupShard;
use super::config::COMMIT_BYTES_MAX;
use super::durable::CommittedOffset;
use super::group::{Group, Member};
use super::message::{CommitRequest, GroupRequest, JoinRequest, Name};

const GROUP_BYTES: usize = 2048;
/// A member or a pending member id, with its timers and its waiting request.
pub(super) const MEMBER_BYTES: usize = 2560;
/// The smallest map for the offsets of a topic.
const TOPIC_BYTES: usize = 1024;
const OFFSET_BYTES: usize = 192;
/// An entry with a name in a list or a set.
pub(super) const ENTRY_BYTES: usize = 64;
/// A partition that the coordinator assigns: in the target, the assignment, their records, and the index of owners.
pub(super) const PARTITION_BYTES: usize = 192;
/// What members send is kept in the live group and in its record.
const COPIES: usize = 2;

pub(super) fn group_bytes(id: &str) -> usize {
    GROUP_BYTES + 4 * id.len()
}

/// Includes the names, which each record and each uncommitted change of the offset repeats.
fn offset_bytes(group: &str, topic: &str, metadata: &str) -> usize {
    OFFSET_BYTES + group.len() + topic.len() + metadata.len()
}

fn stored_bytes(group: &str, topic: &str, offset: &CommittedOffset) -> usize {
    offset_bytes(group, topic, offset.metadata.as_deref().unwrap_or_default())
}

pub(super) fn protocols_bytes(protocols: &[(Name, Bytes)]) -> usize {
    let one = |(name, metadata): &(Name, Bytes)| {
        // A subscription starts with its version and the number of its topics, which the group keeps in a set.
        let count =
            metadata.get(2..).and_then(<[u8]>::first_chunk).map(|count| u32::from_be_bytes(*count) as usize);
        let topics = count.filter(|count| *count <= metadata.len() / 2).unwrap_or(0);
        COPIES * (ENTRY_BYTES + name.len() + metadata.len()) + topics * ENTRY_BYTES
    };
    protocols.iter().map(one).sum()
}

fn joined_bytes(client_id: &str, instance_id: Option<&str>, protocols: &[(Name, Bytes)]) -> usize {
    // The member id repeats one of the two names.
    MEMBER_BYTES
        + 2 * COPIES * (client_id.len() + instance_id.map_or(0, str::len))
        + protocols_bytes(protocols)
}

fn member_bytes(member: &Member) -> usize {
    joined_bytes(&member.client_id, member.instance_id.as_deref(), &member.protocols)
}

/// See [`Shard::request_bytes`](crate::Shard::request_bytes).
pub(super) fn request_bytes(request: &GroupRequest) -> usize {
    match request {
        GroupRequest::Join(join) => protocols_bytes(&join.protocols),
        GroupRequest::Sync(sync) => {
            sync.assignments.iter().map(|(id, bytes)| ENTRY_BYTES + id.len() + COPIES * bytes.len()).sum()
        }
        GroupRequest::CommitOffsets(CommitRequest { group_id, topics, .. }) => {
            let all = topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|one| offset_bytes(group_id, &topic.topic, &one.metadata))
            });
            all.sum::<usize>().min(4 * COMMIT_BYTES_MAX)
        }
        GroupRequest::ConsumerHeartbeat(heartbeat) => heartbeat.bytes(),
        _ => 0,
    }
}

impl GroupShard {
    pub(super) fn group_sizes(&self) -> Vec<(Name, usize)> {
        let pending = self.durable.pending_offsets();
        let pending =
            pending.map(|((group, topic, _), offset)| (group.clone(), stored_bytes(group, topic, offset)));
        let classic = self.groups.values().map(|group| (&group.id, self.size_of(group)));
        let consumer = self.consumer.after(None).map(|(id, group)| (id, group.bytes(id)));
        let groups = classic
            .chain(consumer)
            .map(|(id, bytes)| (id.clone(), group_bytes(id) + bytes + self.offsets_bytes(id)));
        let share = self.share.groups.iter().map(|(id, group)| (id.clone(), group.size(id)));
        groups.chain(share).chain(pending).collect()
    }

    fn offsets_bytes(&self, group_id: &str) -> usize {
        let topics = self.durable.offsets_of(group_id).into_iter().flatten().map(|(topic, offsets)| {
            TOPIC_BYTES + offsets.values().map(|offset| stored_bytes(group_id, topic, offset)).sum::<usize>()
        });
        topics.sum()
    }

    fn size_of(&self, group: &Group) -> usize {
        let members = group.members().map(|member| member_bytes(member) + COPIES * member.assignment.len());
        let pending = group.pending_join.iter().map(|id| MEMBER_BYTES + id.len());
        let live = members.chain(pending).sum::<usize>()
            + COPIES * group.protocol_type.as_deref().map_or(0, str::len);
        // The record and the subscription can be those of members that have left.
        let earlier = COPIES * self.durable.group_record_bytes(&group.id)
            + group.subscribed_topics().map(|topic| ENTRY_BYTES + topic.len()).sum::<usize>();
        live.max(earlier)
    }

    pub(super) fn group_growth<'a>(&self, request: &'a GroupRequest) -> Option<(&'a Name, usize)> {
        let (id, bytes) = match request {
            GroupRequest::Join(join) => (&join.group_id, self.join_growth(join)),
            GroupRequest::Sync(sync) => {
                let group = self.groups.get(&sync.group_id)?;
                let new: usize = sync.assignments.iter().map(|(_, bytes)| bytes.len()).sum();
                // Only the leader sends assignments.
                let old =
                    if new > 0 { group.members().map(|member| member.assignment.len()).sum() } else { 0 };
                (&sync.group_id, COPIES * new.saturating_sub(old))
            }
            GroupRequest::CommitOffsets(commit) => (&commit.group_id, self.commit_growth(commit)),
            GroupRequest::ConsumerHeartbeat(heartbeat) => {
                (&heartbeat.group_id, self.consumer.growth(heartbeat, self.groups.get(&heartbeat.group_id)))
            }
            GroupRequest::Share(id, request) => return Some((id, self.share_growth(id, request))),
            _ => return None,
        };
        Some((id, bytes + if self.group_type(id).is_some() { 0 } else { group_bytes(id) }))
    }

    fn join_growth(&self, join: &JoinRequest) -> usize {
        let new = joined_bytes(&join.client_id, join.group_instance_id.as_deref(), &join.protocols);
        if let Some(group) = self.consumer.get(&join.group_id).filter(|group| !group.is_empty()) {
            return group.join_growth(&self.config.catalog, join, new);
        }
        let known = self.groups.get(&join.group_id).and_then(|group| {
            let of_instance = join.group_instance_id.as_ref().and_then(|id| group.static_member_id(id));
            Some((group, group.member(of_instance.unwrap_or(&join.member_id))?))
        });
        let Some((group, member)) = known else { return new + COPIES * join.protocol_type.len() };
        // Each reply to the leader lists the other members.
        let listed = if group.is_leader(&member.id) { group.size() - 1 } else { 0 };
        new.saturating_sub(member_bytes(member)) + listed * ENTRY_BYTES
    }

    fn commit_growth(&self, CommitRequest { group_id, topics, transaction, .. }: &CommitRequest) -> usize {
        let stored = self.durable.offsets_of(group_id);
        let mut bytes = 0;
        for topic in topics {
            let stored = stored.and_then(|topics| topics.get(&topic.topic));
            if stored.is_none() {
                bytes += TOPIC_BYTES;
            }
            // A transaction replaces nothing: it keeps its offsets beside the committed ones.
            let replaced = if transaction.is_none() { stored } else { None };
            for new in &topic.partitions {
                let old = replaced.and_then(|offsets| offsets.get(&new.partition));
                let old = old.map_or(0, |old| stored_bytes(group_id, &topic.topic, old));
                bytes += offset_bytes(group_id, &topic.topic, &new.metadata).saturating_sub(old);
            }
        }
        bytes
    }
}
