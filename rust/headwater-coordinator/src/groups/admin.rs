//! DescribeGroups, ConsumerGroupDescribe, ListGroups and DeleteGroups.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;

use super::error::GroupError;
use super::group::Group;
use super::message::{DescribedGroup, DescribedMember, GroupReply, ListRequest, ListedGroup, Name};
use super::records;
use super::state::GroupState;
use super::{GroupShard, GroupType};
use crate::shard::{Decision, Record, ReplyToken};

impl GroupShard {
    pub(super) fn describe(&self, group_ids: Vec<Name>) -> GroupReply {
        let describe = |group_id: Name| match self.groups.get(&group_id) {
            Some(group) => describe_group(group),
            None => DescribedGroup {
                error: Some(self.not_found(&group_id)),
                group_id,
                state: GroupState::Dead,
                protocol_type: Name::default(),
                protocol: Name::default(),
                members: Vec::new(),
            },
        };
        GroupReply::Describe(group_ids.into_iter().map(describe).collect())
    }

    pub(super) fn describe_consumers(&self, group_ids: &[Name]) -> GroupReply {
        let describe = |id: &Name| {
            if id.is_empty() {
                return Err(GroupError::InvalidGroupId);
            }
            self.consumer.get(id).map(|group| group.describe(&self.config)).ok_or_else(|| self.not_found(id))
        };
        GroupReply::DescribeConsumers(group_ids.iter().map(describe).collect())
    }

    pub(super) fn list(&self, request: &ListRequest) -> GroupReply {
        let passes = |filter: &[Name], name: &str| {
            filter.is_empty() || filter.iter().any(|requested| requested.eq_ignore_ascii_case(name))
        };
        let classic = self.groups.values().map(|group| ListedGroup {
            group_id: group.id.clone(),
            group_type: GroupType::Classic,
            protocol_type: group.protocol_type.clone().unwrap_or_default(),
            state: group.state(),
        });
        // The filters can be long, so check them once for each type and state.
        let mut checked = HashMap::new();
        let mut listed = Vec::new();
        for group in classic.chain(self.consumer.list()).chain(self.share.list()) {
            let is_listed = *checked.entry((group.group_type, group.state)).or_insert_with(|| {
                passes(&request.types, group.group_type.name()) && passes(&request.states, group.state.name())
            });
            if is_listed {
                listed.push(group);
            }
        }
        GroupReply::List(listed)
    }

    pub(super) fn delete_groups(&self, token: ReplyToken, group_ids: Vec<Name>) -> Decision<Self> {
        let mut written = Vec::new();
        let mut results = Vec::with_capacity(group_ids.len());
        let mut deleted = HashSet::new();
        for group_id in group_ids {
            let result = match self.is_group_empty(&group_id) {
                None => Err(GroupError::GroupIdNotFound),
                Some(false) => Err(GroupError::NonEmptyGroup),
                Some(_) if !deleted.insert(group_id.clone()) => Ok(()),
                Some(_) => {
                    self.forget_group(&group_id, &mut written);
                    Ok(())
                }
            };
            results.push((group_id, result));
        }
        Decision::write(written, token, GroupReply::Delete(results))
    }

    /// Returns whether a group of any type is empty; `None` if there is no such group.
    fn is_group_empty(&self, group_id: &Name) -> Option<bool> {
        if let Some(classic) = self.groups.get(group_id) {
            return Some(classic.state() == GroupState::Empty);
        }
        if let Some(share) = self.share.groups.get(group_id) {
            return Some(share.state() == GroupState::Empty);
        }
        Some(self.consumer.get(group_id)?.is_empty())
    }

    /// Adds tombstones for a group and all its offsets; the group's own comes last.
    fn forget_group(&self, group_id: &Name, written: &mut Vec<Record>) {
        for (topic, partitions) in self.durable.offsets_of(group_id).into_iter().flatten() {
            let tombstone = |partition: &i32| records::offset_tombstone(group_id, topic, *partition);
            written.extend(partitions.keys().filter_map(tombstone));
        }
        for (of_group, topic, partition) in self.durable.pending_keys() {
            if of_group == group_id && self.durable.offset(group_id, topic, *partition).is_none() {
                written.extend(records::offset_tombstone(group_id, topic, *partition));
            }
        }
        written.extend(records::group_tombstone(group_id));
        written.extend(self.consumer.tombstones(group_id));
        if let Some(group) = self.share.groups.get(group_id) {
            written.extend(group.forget(group_id));
        }
    }
}

fn describe_group(group: &Group) -> DescribedGroup {
    let is_stable = group.state() == GroupState::Stable;
    let protocol = if is_stable { group.protocol_name.clone() } else { None };
    let members = group
        .members()
        .map(|member| DescribedMember {
            member_id: member.id.clone(),
            group_instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: member.metadata(protocol.as_deref()),
            assignment: if is_stable { member.assignment.clone() } else { Bytes::new() },
        })
        .collect();
    DescribedGroup {
        group_id: group.id.clone(),
        error: None,
        state: group.state(),
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        protocol: protocol.unwrap_or_default(),
        members,
    }
}
