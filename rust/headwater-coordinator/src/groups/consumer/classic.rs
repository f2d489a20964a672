//! Members with the classic protocol in a consumer group.
//!
//! Their generation is their member epoch, and none of them is the leader. Heartbeat tells them to join again when they
//! have something to do, JoinGroup reports what they own, and SyncGroup returns their assignment.

use std::collections::BTreeSet;

use super::group::{ClassicProfile, ConsumerGroup, JOIN_EPOCH, Member, Profile};
use super::migration::{common_protocols, encode_assignment, read_subscription};
use super::records::{Change, encode};
use super::{ConsumerGroups, Context, Deadline, Timer, Waiter};
use crate::groups::group::CONSUMER_PROTOCOL_TYPE;
use crate::groups::rebalance::Step;
use crate::groups::records::NAME_BYTES_MAX;
use crate::groups::{
    GroupError, GroupReply, GroupShard, HeartbeatRequest, JoinReply, JoinRequest, LeaveRequest,
    LeavingMember, LeftMember, Name, SyncReply, SyncRequest,
};
use crate::shard::{Decision, ReplyToken};

impl ConsumerGroups {
    pub(in crate::groups) fn join(
        &mut self,
        context: Context<'_>,
        token: ReplyToken,
        request: &JoinRequest,
    ) -> Result<Decision<GroupShard>, GroupError> {
        let group_id = &request.group_id;
        let config = context.config;
        let group = self.get(group_id).ok_or(GroupError::UnknownMemberId)?;
        let classic = ClassicProfile {
            session_timeout_ms: request.session_timeout_ms,
            protocols: request.protocols.clone(),
        };
        let others = group.members.values().filter_map(|member| member.profile.classic.as_ref());
        let may_mix =
            config.consumer.may_upgrade || config.consumer.may_downgrade || others.clone().next().is_some();
        let protocol = common_protocols(&classic, others).into_iter().next();
        if !may_mix || protocol.is_none() || &*request.protocol_type != CONSUMER_PROTOCOL_TYPE {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        let (subscribed, owned) =
            read_subscription(&config.catalog, classic).ok_or(GroupError::InconsistentGroupProtocol)?;
        let is_new = request.member_id.is_empty();
        let instance_id = request.group_instance_id.as_ref();
        let member_id = if is_new { Step::fresh_member_id(request) } else { request.member_id.clone() };
        if is_new && instance_id.is_none() && request.requires_known_member_id {
            return Ok(Decision::reply(
                token,
                GroupReply::Join(JoinReply::error(member_id, GroupError::MemberIdRequired)),
            ));
        }
        // The id from MEMBER_ID_REQUIRED is not stored, so a dynamic member may join with an unknown one.
        match group.member(&member_id, instance_id) {
            Ok(member) if member.profile.classic.is_none() => return Err(GroupError::UnknownMemberId),
            Err(error) if !is_new && (instance_id.is_some() || member_id.len() > NAME_BYTES_MAX) => {
                return Err(error);
            }
            _ => {}
        }
        let profile = Profile {
            instance_id: instance_id.cloned(),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            ..subscribed
        };
        let records = encode(group_id, &group.admit(config, &member_id, profile, None)?);
        let waiter = Waiter {
            token,
            member_id,
            epoch: JOIN_EPOCH,
            owned: Some(owned),
            is_full: true,
            classic_protocol: protocol,
        };
        // After this join, the group may be able to become classic.
        self.review_at(group_id, context.now_ms);
        Ok(self.answer_after(context, group_id, records, waiter))
    }

    /// Returns the response to a join. The member must send SyncGroup before `deadline_ms`.
    pub(super) fn joined(
        &mut self,
        deadline_ms: i64,
        group_id: &Name,
        waiter: &Waiter,
        epoch: i32,
    ) -> GroupReply {
        self.timers.schedule(Timer::of(group_id, &waiter.member_id, Deadline::Rejoin), deadline_ms);
        GroupReply::Join(JoinReply {
            error: None,
            generation_id: epoch,
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
            protocol_name: waiter.classic_protocol.clone(),
            leader: Name::default(),
            skip_assignment: false,
            member_id: waiter.member_id.clone(),
            members: Vec::new(),
        })
    }

    pub(in crate::groups) fn sync(
        &mut self,
        context: Context<'_>,
        request: SyncRequest,
    ) -> Result<SyncReply, GroupError> {
        let SyncRequest { group_id, member_id, protocol_type, protocol_name, .. } = request;
        let group = self.get(&group_id).ok_or(GroupError::UnknownMemberId)?;
        let (member, classic) =
            group.classic_member(&member_id, request.group_instance_id.as_ref(), request.generation_id)?;
        let is_supported = |given: &Name| classic.protocols.iter().any(|(name, _)| name == given);
        let type_matches = protocol_type.as_deref().is_none_or(|given| given == CONSUMER_PROTOCOL_TYPE);
        let name_matches = protocol_name.as_ref().is_none_or(is_supported);
        if !type_matches || !name_matches {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        if member.current.epoch < group.target_epoch() && member.current.revoking.is_empty() {
            return Err(GroupError::RebalanceInProgress);
        }
        let assignment =
            encode_assignment(&context.config.catalog, member).ok_or(GroupError::UnknownServerError)?;
        self.timers.cancel(&Timer::of(&group_id, &member_id, Deadline::Rejoin));
        self.keep_alive(context, &group_id, &member_id);
        Ok(SyncReply { error: None, protocol_type, protocol_name, assignment })
    }

    pub(in crate::groups) fn classic_heartbeat(
        &mut self,
        context: Context<'_>,
        request: &HeartbeatRequest,
    ) -> Result<(), GroupError> {
        let HeartbeatRequest { group_id, member_id, group_instance_id, generation_id } = request;
        let group = self.get(group_id).ok_or(GroupError::UnknownMemberId)?;
        let (Member { current, target, profile, .. }, _) =
            group.classic_member(member_id, group_instance_id.as_ref(), *generation_id)?;
        // A member may stop consuming while it joins. So it is asked to join only when all its new partitions are free.
        let mut missing = target.iter().filter(|one| !current.assigned.contains_key(one)).peekable();
        let must_join = current.epoch < group.target_epoch()
            || !current.revoking.is_empty()
            || (missing.peek().is_some() && missing.all(|one| !group.is_owned(one)));
        let deadline_ms = context.after(profile.rebalance_timeout_ms);
        self.keep_alive(context, group_id, member_id);
        if !must_join {
            return Ok(());
        }
        self.timers.schedule_if_absent(Timer::of(group_id, member_id, Deadline::Rejoin), deadline_ms);
        Err(GroupError::RebalanceInProgress)
    }

    /// Handles LeaveGroup, with which an administrator can also remove members that use the consumer protocol.
    pub(in crate::groups) fn leave(
        &mut self,
        context: Context<'_>,
        token: ReplyToken,
        request: LeaveRequest,
    ) -> Decision<GroupShard> {
        let Some(group) = self.get(&request.group_id) else {
            return Decision::reply(token, GroupReply::Leave(Err(GroupError::UnknownMemberId)));
        };
        let mut leaving = BTreeSet::new();
        let mut results = Vec::new();
        for LeavingMember { member_id, group_instance_id } in request.members {
            let found = match group.static_member(group_instance_id.as_ref()) {
                Some((id, _)) if member_id.is_empty() => Ok(id.clone()),
                _ => group.member(&member_id, group_instance_id.as_ref()).map(|_| member_id.clone()),
            };
            let error = match found {
                Ok(id) => {
                    leaving.insert(id);
                    None
                }
                Err(error) => Some(error),
            };
            results.push(LeftMember { member_id, group_instance_id, error });
        }
        let mut changes = Vec::new();
        if !leaving.is_empty() {
            changes.push(group.next_epoch());
        }
        changes.extend(leaving.iter().flat_map(Change::removal));
        let reply = (token, GroupReply::Leave(Ok(results)));
        self.change(context, &request.group_id, encode(&request.group_id, &changes), Some(reply))
    }
}

impl ConsumerGroup {
    fn classic_member(
        &self,
        member_id: &str,
        instance_id: Option<&Name>,
        generation: i32,
    ) -> Result<(&Member, &ClassicProfile), GroupError> {
        let member = self.member(member_id, instance_id)?;
        let classic = member.profile.classic.as_ref().ok_or(GroupError::UnknownMemberId)?;
        if generation == member.current.epoch {
            Ok((member, classic))
        } else {
            Err(GroupError::IllegalGeneration)
        }
    }
}
