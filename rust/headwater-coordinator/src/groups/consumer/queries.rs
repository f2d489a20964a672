//! What the rest of the shard asks about consumer groups: who may commit, descriptions, and sizes.

use std::collections::BTreeSet;

use super::ConsumerGroups;
use super::group::{ConsumerGroup, JOIN_EPOCH, Member};
use super::message::{ConsumerHeartbeat, DescribedConsumer, DescribedConsumerGroup};
use crate::groups::group::{CONSUMER_PROTOCOL_TYPE, Group};
use crate::groups::sizes::{ENTRY_BYTES, MEMBER_BYTES, PARTITION_BYTES, protocols_bytes};
use crate::groups::subscription::subscribed_topics;
use crate::groups::{
    Catalog, CommitRequest, GroupConfig, GroupError, GroupType, JoinRequest, LeaveRequest, LeavingMember,
    ListedGroup, Name,
};

/// The smallest maps of a group that has members.
const MAPS_BYTES: usize = 3 << 10;
/// How often records, their keys and the indexes repeat a name, at most.
const NAME_COPIES: usize = 5;

impl ConsumerGroup {
    /// Checks the member and the epoch of a commit. An older epoch is valid for partitions that the member has owned
    /// since then (KIP-1251), because a commit can cross the response that raises the epoch.
    pub(in crate::groups) fn check_commit(&self, request: &CommitRequest) -> Result<(), GroupError> {
        let epoch = request.generation_id;
        let is_transactional = request.transaction.is_some();
        let names_no_member = request.member_id.is_empty() && request.group_instance_id.is_none();
        if epoch < 0 && (self.is_empty() || (is_transactional && names_no_member)) {
            return Ok(());
        }
        let member = self.member(&request.member_id, None)?;
        let knows_epochs = request.understands_group_id_not_found;
        if !knows_epochs && !is_transactional && member.profile.classic.is_none() {
            return Err(GroupError::UnsupportedVersion);
        }
        let current = &member.current;
        let mut partitions = request
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|one| (topic.topic_id, one.partition)));
        let was_owned = |partition| current.owned_since(&partition).is_some_and(|since| since <= epoch);
        if epoch == current.epoch || (epoch < current.epoch && partitions.all(was_owned)) {
            return Ok(());
        }
        Err(if knows_epochs { wrong_epoch(member) } else { GroupError::IllegalGeneration })
    }

    /// Checks the member that an OffsetFetch request names.
    pub(in crate::groups) fn check_fetch(&self, member_id: &str, epoch: i32) -> Result<(), GroupError> {
        let member = self.member(member_id, None)?;
        if epoch == member.current.epoch { Ok(()) } else { Err(wrong_epoch(member)) }
    }

    pub(in crate::groups) fn describe(&self, config: &GroupConfig) -> DescribedConsumerGroup {
        let members = self.members.iter().map(|(member_id, Member { profile, current, target, .. })| {
            DescribedConsumer {
                member_id: member_id.clone(),
                epoch: current.epoch,
                instance_id: profile.instance_id.clone(),
                rack_id: profile.rack_id.clone(),
                client_id: profile.client_id.clone(),
                client_host: profile.client_host.clone(),
                topics: profile.subscription.topics.clone(),
                pattern: profile.subscription.pattern().map(Name::from),
                assignment: current.assigned.keys().copied().collect(),
                target: target.iter().copied().collect(),
                is_classic: profile.classic.is_some(),
            }
        });
        DescribedConsumerGroup {
            state: self.state(),
            epoch: self.epoch,
            target_epoch: self.target_epoch(),
            assignor: self.assignor(config),
            members: members.collect(),
        }
    }

    /// Estimates the memory of the members and their records.
    pub(in crate::groups) fn bytes(&self, group_id: &Name) -> usize {
        let members = self.members.iter().map(|(member_id, Member { profile, current, target, .. })| {
            let names = [group_id, member_id, &profile.client_id, &profile.user];
            MEMBER_BYTES
                + names_bytes(names.into_iter().chain(&profile.instance_id).chain(&profile.rack_id))
                + profile.classic.as_ref().map_or(0, |classic| protocols_bytes(&classic.protocols))
                + (target.len() + current.assigned.len() + current.revoking.len()) * PARTITION_BYTES / 2
        });
        let subscriptions = self.subscriptions.iter().map(|(subscription, members)| {
            let names = subscription.topics.iter().chain(&subscription.pattern_key);
            names_bytes(names.clone()) + (members - 1) * names.map(repeated_bytes).sum::<usize>()
        });
        let patterns = self.patterns.values().map(|matches| names_bytes(&matches.topics));
        let maps = if self.members.is_empty() { 0 } else { MAPS_BYTES };
        maps + members.chain(subscriptions).chain(patterns).sum::<usize>()
    }

    /// Returns the memory for the partitions of those `topics` that are new to the group.
    fn partitions_growth(&self, catalog: &Catalog, topics: &[Name]) -> usize {
        let new =
            topics.iter().filter(|name| !self.is_subscribed_to(name)).filter_map(|name| catalog.topic(name));
        new.map(|topic| (0..topic.partitions).len() * PARTITION_BYTES).sum()
    }

    /// Returns what a JoinGroup request adds, given that a new member with its metadata takes `joined_bytes`.
    pub(in crate::groups) fn join_growth(
        &self,
        catalog: &Catalog,
        join: &JoinRequest,
        joined_bytes: usize,
    ) -> usize {
        let topics = join.protocols.first().and_then(|(_, metadata)| subscribed_topics(metadata.clone()));
        let known =
            self.members.get(&join.member_id).filter(|member| member.profile.client_id == join.client_id);
        let member = match known.and_then(|member| member.profile.classic.as_ref()) {
            Some(old) => protocols_bytes(&join.protocols).saturating_sub(protocols_bytes(&old.protocols)),
            None => joined_bytes + names_bytes([&join.group_id, &join.member_id]),
        };
        member + self.partitions_growth(catalog, &topics.unwrap_or_default())
    }
}

impl ConsumerGroups {
    pub(in crate::groups) fn list(&self) -> impl Iterator<Item = ListedGroup> {
        self.after(None).map(|(group_id, group)| ListedGroup {
            group_id: group_id.clone(),
            group_type: GroupType::Consumer,
            protocol_type: CONSUMER_PROTOCOL_TYPE.into(),
            state: group.state(),
        })
    }

    /// See [`GroupRequest::FindMembers`](crate::groups::GroupRequest::FindMembers).
    pub(in crate::groups) fn find_members(&self, endings: &[String]) -> Vec<LeaveRequest> {
        let mut requests = Vec::new();
        for (group_id, group) in self.after(None) {
            let mut members = Vec::new();
            for (id, Member { profile, .. }) in &group.members {
                let marked: &str = if profile.classic.is_some() { id } else { &profile.user };
                if endings.iter().any(|ending| marked.ends_with(ending)) {
                    members.push(LeavingMember { member_id: id.clone(), group_instance_id: None });
                }
            }
            if !members.is_empty() {
                requests.push(LeaveRequest { group_id: group_id.clone(), members });
            }
        }
        requests
    }

    /// Returns what a heartbeat may add. A member that only repeats itself or leaves adds nothing. One that converts a
    /// `classic` group also adds the partitions of its members.
    pub(in crate::groups) fn growth(&self, request: &ConsumerHeartbeat, classic: Option<&Group>) -> usize {
        let no_group = ConsumerGroup::default();
        let no_member = Member::default();
        let group = self.get(&request.group_id).unwrap_or(&no_group);
        let known = group
            .static_member(request.instance_id.as_ref())
            .or(group.members.get_key_value(&request.member_id));
        if request.member_epoch < JOIN_EPOCH || (known.is_none() && request.member_epoch > JOIN_EPOCH) {
            return 0;
        }
        let old = &known.map_or(&no_member, |(_, member)| member).profile;
        let replaced = [
            (Some(&request.member_id), known.map(|(id, _)| id)),
            (Some(&request.client_id), Some(&old.client_id)),
            (request.instance_id.as_ref(), old.instance_id.as_ref()),
            (request.rack_id.as_ref(), old.rack_id.as_ref()),
            (
                request.pattern.as_ref().filter(|pattern| !pattern.is_empty()),
                old.subscription.pattern_key.as_ref(),
            ),
        ];
        let mut bytes: usize =
            replaced.into_iter().map(|(new, old)| names_bytes(new).saturating_sub(names_bytes(old))).sum();
        if known.is_none() {
            bytes += MEMBER_BYTES + names_bytes([&request.group_id, &request.client_id, &request.user]);
        }
        if group.members.is_empty() {
            bytes += MAPS_BYTES;
        }
        if let Some(classic) = classic {
            bytes += group.partitions_growth(&request.catalog, &topics_of(classic));
        }
        let old_topics = &old.subscription.topics;
        let is_new = |topic: &Name| old_topics.binary_search(topic).is_err();
        if let Some(topics) = &request.topics
            && (topics.len() != old_topics.len() || topics.iter().any(is_new))
        {
            let one = |name: &Name| {
                if group.is_subscribed_to(name) { repeated_bytes(name) } else { names_bytes([name]) }
            };
            bytes +=
                topics.iter().map(one).sum::<usize>() + group.partitions_growth(&request.catalog, topics);
        }
        if let Some((pattern, topics)) = &request.matched {
            let mut before = 0;
            if old.subscription.pattern() == Some(&**pattern)
                && let Some(key) = &old.subscription.pattern_key
                && let Some(matches) = group.patterns.get(key)
            {
                before = names_bytes(&matches.topics);
            }
            bytes += names_bytes(topics).saturating_sub(before)
                + group.partitions_growth(&request.catalog, topics);
        }
        bytes
    }
}

impl ConsumerHeartbeat {
    /// Estimates the memory of the request and its records.
    pub(in crate::groups) fn bytes(&self) -> usize {
        let topics = self.topics.iter().chain(self.matched.as_ref().map(|(_, topics)| topics));
        names_bytes(topics.flatten()) + self.owned.as_deref().map_or(0, size_of_val)
    }
}

/// Returns the topics that the members of a classic group have last asked for.
fn topics_of(classic: &Group) -> Vec<Name> {
    let lists = classic.members().filter_map(|member| subscribed_topics(member.protocols.first()?.1.clone()));
    Vec::from_iter(lists.flatten().collect::<BTreeSet<Name>>())
}

fn wrong_epoch(member: &Member) -> GroupError {
    if member.profile.classic.is_some() {
        GroupError::IllegalGeneration
    } else {
        GroupError::StaleMemberEpoch
    }
}

fn names_bytes<'a>(names: impl IntoIterator<Item = &'a Name>) -> usize {
    names.into_iter().map(|name| ENTRY_BYTES + NAME_COPIES * name.len()).sum()
}

/// Members share equal subscriptions, but their records and descriptions repeat each name.
fn repeated_bytes(name: &Name) -> usize {
    ENTRY_BYTES / 2 + name.len()
}
