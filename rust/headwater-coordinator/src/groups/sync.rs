//! SyncGroup: the leader sends the assignment, the other members wait for it.

use std::collections::HashMap;

use bytes::Bytes;

use super::consumer::Context;
use super::error::GroupError;
use super::message::{GroupReply, Name, SyncReply, SyncRequest};
use super::rebalance::Step;
use super::state::GroupState;
use super::{Assignment, Continuation, GroupShard, GroupThen, records};
use crate::shard::{Decision, Rejection, ReplyToken};

impl GroupShard {
    pub(super) fn sync(&mut self, now_ms: i64, token: ReplyToken, request: SyncRequest) -> Decision<Self> {
        let reject = |error| Decision::reply(token, GroupReply::Sync(SyncReply::error(error)));
        if request.group_id.is_empty() {
            return reject(GroupError::InvalidGroupId);
        }
        if self.consumer.get(&request.group_id).is_some() {
            return match self.consumer.sync(Context { now_ms, config: &self.config }, request) {
                Ok(reply) => Decision::write(Vec::new(), token, GroupReply::Sync(reply)),
                Err(error) => reject(error),
            };
        }
        let Some(mut step) = self.step(now_ms, &request.group_id) else {
            return reject(GroupError::UnknownMemberId);
        };
        match step.check_sync(&request) {
            Ok(()) => step.sync(token, request),
            Err(error) => return reject(error),
        }
        step.finish()
    }
}

impl Step<'_> {
    fn check_sync(&self, request: &SyncRequest) -> Result<(), GroupError> {
        let group = &self.group;
        let differs = |requested: &Option<Name>, known: &Option<Name>| {
            requested.is_some() && known.is_some() && requested != known
        };
        if group.state() == GroupState::Empty {
            return Err(GroupError::UnknownMemberId);
        }
        group.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != group.generation {
            return Err(GroupError::IllegalGeneration);
        }
        // This comes first, because the members of a former consumer group may have joined with different protocols.
        if group.state() == GroupState::PreparingRebalance {
            return Err(GroupError::RebalanceInProgress);
        }
        if differs(&request.protocol_type, &group.protocol_type)
            || differs(&request.protocol_name, &group.protocol_name)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn sync(&mut self, token: ReplyToken, request: SyncRequest) {
        let member_id = request.member_id;
        self.group.pending_sync.remove(&member_id);
        if self.group.state() == GroupState::Stable {
            let reply = self.present_assignment(&member_id);
            self.reply(token, GroupReply::Sync(reply));
            return;
        }
        if let Some(member) = self.group.member_mut(&member_id)
            && let Some(overtaken) = member.awaiting_sync.replace(token)
        {
            let error = SyncReply::error(GroupError::RebalanceInProgress);
            self.reply(overtaken, GroupReply::Sync(error));
        }
        if self.group.is_leader(&member_id) {
            self.write_assignment(request.assignments);
        }
    }

    fn present_assignment(&self, member_id: &str) -> SyncReply {
        SyncReply {
            error: None,
            protocol_type: self.group.protocol_type.clone(),
            protocol_name: self.group.protocol_name.clone(),
            assignment: self
                .group
                .member(member_id)
                .map(|member| member.assignment.clone())
                .unwrap_or_default(),
        }
    }

    /// Writes the assignment to the log. The members get it once it is committed.
    fn write_assignment(&mut self, assignments: Vec<(Name, Bytes)>) {
        let by_member: HashMap<&Name, &Bytes> =
            assignments.iter().map(|(member, assignment)| (member, assignment)).collect();
        let value =
            self.group.to_value(|member| by_member.get(&member.id).copied().cloned().unwrap_or_default());
        match records::group_record(&self.group.id, &value) {
            Ok(record) => self.out.records.push(record),
            // The assignment is too large for the record format, so a retry would fail, too.
            Err(_) => return self.assignment_rejected(GroupError::UnknownServerError),
        }
        self.out.then = Some(GroupThen(Continuation::Assignment(Assignment {
            group_id: self.group.id.clone(),
            generation: self.group.generation,
            assignments,
        })));
    }

    /// The assignment is committed, or the write failed. If the group has changed meanwhile, there is nothing left to
    /// do.
    pub(super) fn assignment_written(&mut self, assignment: &Assignment, outcome: Result<(), Rejection>) {
        if self.group.state() != GroupState::CompletingRebalance
            || self.group.generation != assignment.generation
        {
            return;
        }
        match outcome {
            Ok(()) => {
                self.send_assignments(&assignment.assignments);
                self.group.transition(GroupState::Stable, self.now_ms);
            }
            Err(rejection) => self.assignment_rejected(rejection.into()),
        }
    }

    fn assignment_rejected(&mut self, error: GroupError) {
        self.drop_assignments(error);
        self.rebalance_or_complete();
    }
}
