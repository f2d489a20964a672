//! ShareGroupHeartbeat, and the expiry of members.
//!
//! The group epoch rises when members, subscriptions or subscribed topics change. Its record precedes those of the
//! member, so no prefix of a decision changes the members without telling the others.

use std::collections::BTreeSet;

use headwater_protocol::Str;
use headwater_protocol::records::{ShareGroupCurrentMemberAssignmentValue, ShareGroupMemberMetadataValue};

use super::{Member, Outcome, ShareGroup, ShareHeartbeat, ShareReply, records};
use crate::groups::membership::left;
use crate::groups::{GroupConfig, GroupError, GroupReply, GroupShard, LeaveRequest};
use crate::shard::{Decision, Name, Record, ReplyToken};

const LEAVE_EPOCH: i32 = -1;
/// The most topics that the members of one group subscribe to. It bounds the work of a heartbeat.
const TOPICS_MAX: usize = 10_000;

impl ShareHeartbeat {
    fn check(&self, group_id: &str) -> Result<(), GroupError> {
        let reason = match self.member_epoch {
            _ if group_id.trim().is_empty() => "the group id is empty",
            _ if self.member_id.trim().is_empty() => "the member id is empty",
            _ if self.rack_id.as_ref().is_some_and(|rack| rack.trim().is_empty()) => "the rack is empty",
            0 if self.topics.as_ref().is_none_or(BTreeSet::is_empty) => {
                "a member that joins must subscribe to topics"
            }
            epoch if epoch < LEAVE_EPOCH => "the member epoch is below -1",
            _ => return Ok(()),
        };
        Err(GroupError::InvalidRequest(reason))
    }

    /// Returns the record of the member after this request.
    pub(super) fn metadata(&self, known: Option<&Member>) -> ShareGroupMemberMetadataValue {
        let text = |name: &Name| Str::from(&**name);
        let mut metadata = known.and_then(|known| known.metadata.clone()).unwrap_or_default();
        if self.member_epoch == 0 {
            metadata.client_id = text(&self.client_id);
            metadata.client_host = text(&self.client_host);
            metadata.user = text(&self.user);
            metadata.rack_id = None;
        }
        metadata.rack_id = self.rack_id.as_ref().map(text).or(metadata.rack_id);
        if let Some(topics) = &self.topics {
            metadata.subscribed_topic_names = topics.iter().map(text).collect();
        }
        metadata
    }
}

impl GroupShard {
    pub(super) fn share_heartbeat(&mut self, group_id: &Name, request: &ShareHeartbeat) -> Outcome {
        request.check(group_id)?;
        self.adopt(&request.catalog);
        let new = ShareGroup::default();
        let config = &self.config;
        let group = match self.share.groups.get(group_id) {
            Some(group) => group,
            None if request.member_epoch == 0 => &new,
            None => return Err(GroupError::GroupIdNotFound),
        };
        let known = group.members.get(&request.member_id);
        let is_current = |epoch| {
            let Some(Member { metadata: Some(_), current: Some(current) }) = known else { return false };
            // The response with the current epoch may have been lost.
            epoch == current.member_epoch || epoch == current.previous_member_epoch
        };
        match request.member_epoch {
            0 if known.is_none() && group.members.len() >= config.share.size_max => {
                return Err(GroupError::GroupMaxSizeReached);
            }
            0 => {}
            _ if known.is_none() => return Err(GroupError::UnknownMemberId),
            LEAVE_EPOCH => {
                let reply =
                    ShareReply::Heartbeat { member_epoch: LEAVE_EPOCH, interval_ms: 0, assignment: None };
                return Ok((group.remove(group_id, &request.member_id, config)?, reply));
            }
            epoch if is_current(epoch) => {}
            _ => return Err(GroupError::FencedMemberEpoch),
        }
        let (written, reply) = group.update(group_id, request, config)?;
        // A new member gets its session when its record is replayed.
        if known.is_some() {
            self.refresh_share_session(group_id, &request.member_id);
        }
        if written.is_empty()
            && let Some(group) = self.share.groups.get_mut(group_id)
        {
            group.hash_checked = Some(self.config.catalog.version());
        }
        Ok((written, reply))
    }

    pub(super) fn refresh_share_session(&mut self, group_id: &Name, member_id: &Name) {
        let timeout_ms = self.config.catalog.group_number(group_id, "share.session.timeout.ms", 45_000);
        self.share
            .timers
            .schedule((group_id.clone(), member_id.clone()), self.now_ms.saturating_add(timeout_ms.into()));
    }

    /// Starts the sessions of all members after loading.
    pub(in crate::groups) fn start_share_sessions(&mut self) {
        let all = self
            .share
            .groups
            .iter()
            .flat_map(|(id, group)| group.members.keys().map(|member| (id.clone(), member.clone())));
        for (group_id, member_id) in all.collect::<Vec<_>>() {
            self.refresh_share_session(&group_id, &member_id);
        }
    }

    /// Removes one member whose session has expired, if there is one.
    pub(in crate::groups) fn expire_share_member(&mut self, now_ms: i64) -> Option<Decision<Self>> {
        let (group_id, member_id) = self.share.timers.pop_due(now_ms)?;
        let records = self.share.groups.get(&group_id)?.remove(&group_id, &member_id, &self.config).ok()?;
        tracing::info!(
            group = &*group_id,
            member = &*member_id,
            "removing member of share group: its session has expired"
        );
        // Try again later, in case the write fails. Replaying the removal cancels this timer.
        self.refresh_share_session(&group_id, &member_id);
        Some(Decision { records, ..Decision::default() })
    }
}

impl ShareGroup {
    /// Removes members on behalf of somebody else.
    pub(in crate::groups) fn leave(
        &self,
        token: ReplyToken,
        request: LeaveRequest,
        config: &GroupConfig,
    ) -> Decision<GroupShard> {
        let mut written = Vec::new();
        let mut seen = BTreeSet::new();
        let mut members = Vec::with_capacity(request.members.len());
        for member in request.members {
            if !seen.insert(member.member_id.clone()) {
                members.push(left(member, Some(GroupError::UnknownMemberId)));
                continue;
            }
            match self.remove(&request.group_id, &member.member_id, config) {
                Ok(records) => {
                    written.extend(records);
                    members.push(left(member, None));
                }
                Err(error) => members.push(left(member, Some(error))),
            }
        }
        Decision::write(written, token, GroupReply::Leave(Ok(members)))
    }

    /// Returns the records that remove a member.
    fn remove(
        &self,
        group_id: &str,
        member_id: &Name,
        config: &GroupConfig,
    ) -> Result<Vec<Record>, GroupError> {
        self.members.get(member_id).ok_or(GroupError::UnknownMemberId)?;
        Ok(vec![
            records::group(group_id, Some((self.next_epoch(), self.hash_with(member_id, &[], config)?)))?,
            records::current(group_id, member_id, None)?,
            records::member(group_id, member_id, None)?,
        ])
    }

    fn next_epoch(&self) -> i32 {
        self.epoch.checked_add(1).unwrap_or(1)
    }

    /// Returns the hash of the group once a member subscribes to `topics`.
    fn hash_with(&self, member_id: &Name, topics: &[Str], config: &GroupConfig) -> Result<i64, GroupError> {
        let of_others = self.subscribers.iter().filter(|(_, ids)| ids.iter().any(|id| id != member_id));
        let own = topics.iter().map(|topic| Name::from(topic.as_str()));
        let all: BTreeSet<Name> = of_others.map(|(topic, _)| topic.clone()).chain(own).collect();
        if all.len() > TOPICS_MAX.max(self.subscribers.len()) {
            return Err(GroupError::InvalidRequest("a share group can subscribe to at most 10,000 topics"));
        }
        Ok(config.catalog.hash(all.iter()) ^ config.share.assignor as i64)
    }

    /// Brings the group and one member up to date.
    fn update(&self, group_id: &str, request: &ShareHeartbeat, config: &GroupConfig) -> Outcome {
        let id = &request.member_id;
        let catalog = &config.catalog;
        let mut written = Vec::new();
        let known = self.members.get(id);
        let metadata = request.metadata(known);
        let topics = &metadata.subscribed_topic_names[..];
        let has_changed = known.is_none_or(|known| known.topics() != topics);
        let is_checked = !has_changed && self.hash_checked == Some(catalog.version());
        let hash = if is_checked { self.hash } else { self.hash_with(id, topics, config)? };
        let mut epoch = self.epoch;
        if has_changed || hash != self.hash || epoch == 0 {
            epoch = self.next_epoch();
            written.push(records::group(group_id, Some((epoch, hash)))?);
        }
        let stored = known
            .and_then(|known| known.current.as_ref())
            .filter(|current| current.member_epoch == epoch && !has_changed);
        if stored.is_none() {
            for topic in topics.iter().filter_map(|name| catalog.topic(name)) {
                if self.topics.contains_key(&topic.id) {
                    continue;
                }
                // If the subscription is older than the topic, all its partitions are new.
                let partitions =
                    if self.subscribers.contains_key(&topic.name) { 0 } else { topic.partitions };
                written.push(records::topic(group_id, topic.id, Some(partitions)));
            }
        }
        if known.and_then(|known| known.metadata.as_ref()) != Some(&metadata) {
            written.push(records::member(group_id, id, Some(&metadata))?);
        }
        let assigned = match stored {
            Some(_) if request.member_epoch == epoch && request.topics.is_none() => None,
            Some(current) => Some(current.assigned_partitions.clone()),
            None => {
                let current = ShareGroupCurrentMemberAssignmentValue {
                    member_epoch: epoch,
                    previous_member_epoch: request.member_epoch,
                    assigned_partitions: config.share.assignor.assign(self, id, topics, catalog),
                    ..Default::default()
                };
                written.push(records::current(group_id, id, Some(&current))?);
                Some(current.assigned_partitions)
            }
        };
        let assignment = assigned
            .map(|topics| topics.into_iter().map(|topic| (topic.topic_id, topic.partitions)).collect());
        let interval_ms = catalog.group_number(group_id, "share.heartbeat.interval.ms", 5_000);
        Ok((written, ShareReply::Heartbeat { member_epoch: epoch, interval_ms, assignment }))
    }
}
