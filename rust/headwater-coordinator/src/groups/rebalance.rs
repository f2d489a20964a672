//! The steps that all group requests share: starting a rebalance, ending its join phase, sending assignments, and
//! monitoring sessions.

use std::sync::Arc;

use bytes::Bytes;
use headwater_protocol::EncodeError;

use super::config::{GroupConfig, NEW_MEMBER_JOIN_TIMEOUT_MS};
use super::error::GroupError;
use super::group::{Group, InitialDelay, Member};
use super::message::{GroupReply, JoinReply, JoinRequest, Name, SyncReply};
use super::state::GroupState;
use super::{GroupShard, Timer, records};
use crate::shard::{Decision, Record, ReplyToken};
use crate::timers::TimerQueue;

/// The shortest extension of a join phase that waits for static members. It repeats, and clients choose the rebalance
/// timeout, so a timeout of 0 would otherwise cause an endless loop.
const STATIC_WAIT_MS_MIN: i32 = 1_000;

/// An initial delay up to this length is there for kafka-python, so Headwater's own client does not wait for it. A
/// longer one is meant to gather members, and applies to all clients.
const SKIPPED_DELAY_MS_MAX: i32 = 200;

/// What is left of a skipped delay. If another member joins in this time, the group waits for the full delay, so that
/// consumers that a program creates together share the partitions from the start.
const SKIPPED_DELAY_REST_MS: i32 = 10;

/// Debug builds validate a group after each step if it has at most this many members. The check visits all of them, so
/// it would make the rebalance of a large group quadratic.
const VALIDATED_MEMBERS_MAX: usize = 16;

/// One group with everything needed to change it, and the decision so far.
pub(super) struct Step<'a> {
    pub(super) group: &'a mut Group,
    pub(super) timers: &'a mut TimerQueue<Timer>,
    pub(super) config: &'a GroupConfig,
    pub(super) now_ms: i64,
    pub(super) out: Decision<GroupShard>,
}

impl Step<'_> {
    /// Ends the step and returns its decision.
    pub(super) fn finish(self) -> Decision<GroupShard> {
        if self.group.size() + self.group.pending_join.len() <= VALIDATED_MEMBERS_MAX {
            debug_assert_eq!(self.group.validate(), Ok(()));
        }
        self.out
    }

    pub(super) fn reply(&mut self, token: ReplyToken, reply: GroupReply) {
        self.out.replies.push((token, reply));
    }

    pub(super) fn reply_join(&mut self, token: ReplyToken, reply: JoinReply) {
        self.reply(token, GroupReply::Join(reply));
    }

    fn join_timer(&self) -> Timer {
        Timer::Join(self.group.id.clone())
    }

    fn session_timer(&self, member_id: &Name) -> Timer {
        Timer::Session(self.group.id.clone(), member_id.clone())
    }

    fn after(&self, delay_ms: i32) -> i64 {
        self.now_ms.saturating_add(i64::from(delay_ms))
    }

    /// Starts the session timer of a member, or the join timer of a pending member id.
    pub(super) fn watch(&mut self, member_id: &Name, timeout_ms: i32) {
        let deadline = self.after(timeout_ms);
        self.timers.schedule(self.session_timer(member_id), deadline);
    }

    /// Restarts the session timer of a member.
    pub(super) fn refresh_session(&mut self, member_id: &Name) {
        if let Some(timeout_ms) = self.group.member(member_id).map(|member| member.session_timeout_ms) {
            self.watch(member_id, timeout_ms);
        }
    }

    pub(super) fn unwatch(&mut self, member_id: &Name) {
        let timer = self.session_timer(member_id);
        self.timers.cancel(&timer);
    }

    /// Adds a member that waits for the answer to its join, and continues the rebalance.
    pub(super) fn add_member(&mut self, request: JoinRequest, member_id: Name, token: ReplyToken) {
        if self.group.state() == GroupState::PreparingRebalance
            && self.group.previous_state() == GroupState::Empty
        {
            self.group.new_member_added = true;
        }
        let skips_delay = request.is_headwater
            && self.group.state() == GroupState::Empty
            && self.group.pending_join.iter().all(|pending| *pending == member_id)
            && (SKIPPED_DELAY_REST_MS..=SKIPPED_DELAY_MS_MAX)
                .contains(&self.config.initial_rebalance_delay_ms);
        if self.group.size() == 0 {
            self.group.protocol_type = Some(request.protocol_type.clone());
        }
        self.group.insert(Member {
            id: member_id.clone(),
            instance_id: request.group_instance_id,
            client_id: request.client_id,
            client_host: request.client_host,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            protocols: request.protocols,
            assignment: Bytes::new(),
            is_new: true,
            awaiting_join: Some(token),
            awaiting_sync: None,
        });
        self.watch(&member_id, NEW_MEMBER_JOIN_TIMEOUT_MS);
        self.rebalance_or_complete();
        if skips_delay {
            let deadline = self.after(SKIPPED_DELAY_REST_MS);
            self.timers.schedule(self.join_timer(), deadline);
        }
    }

    /// Updates a member from its join request and lets it wait for the answer.
    pub(super) fn update_member(&mut self, request: JoinRequest, member_id: &Name, token: ReplyToken) {
        self.group.update(
            member_id,
            request.protocols,
            request.rebalance_timeout_ms,
            request.session_timeout_ms,
        );
        if let Some(overtaken) = self.group.await_join(member_id, token) {
            // The client has repeated its request, most likely over a new connection.
            self.reply_join(overtaken, JoinReply::error(member_id.clone(), GroupError::RebalanceInProgress));
        }
    }

    /// Removes a member. Its waiting requests are answered with UNKNOWN_MEMBER_ID, so a client that is still running
    /// joins again.
    pub(super) fn remove_member(&mut self, member_id: &Name) {
        self.unwatch(member_id);
        let Some(member) = self.group.remove(member_id) else { return };
        if let Some(token) = member.awaiting_join {
            self.reply_join(token, JoinReply::error(Name::default(), GroupError::UnknownMemberId));
        }
        if let Some(token) = member.awaiting_sync {
            self.reply(token, GroupReply::Sync(SyncReply::error(GroupError::UnknownMemberId)));
        }
    }

    /// Reacts to a change of the members: starts a rebalance, or ends the current join phase if it is complete.
    pub(super) fn rebalance_or_complete(&mut self) {
        if self.group.state().can_rebalance() {
            self.prepare_rebalance();
        } else {
            self.complete_join_if_all_joined();
        }
    }

    /// Starts a rebalance: members that wait for an assignment must join again.
    pub(super) fn prepare_rebalance(&mut self) {
        if self.group.state() == GroupState::CompletingRebalance {
            self.drop_assignments(GroupError::RebalanceInProgress);
        }
        self.group.pending_sync.clear();
        self.timers.cancel(&Timer::Sync(self.group.id.clone()));

        let is_initial = self.group.state() == GroupState::Empty;
        tracing::debug!(group = %self.group.id, generation = self.group.generation, "rebalance started");
        self.group.transition(GroupState::PreparingRebalance, self.now_ms);
        if is_initial {
            // Other members of a new group usually join shortly after the first; without the delay each would cause
            // another rebalance.
            let delay_ms = self.config.initial_rebalance_delay_ms;
            let remaining_ms = (self.group.rebalance_timeout_ms().saturating_sub(delay_ms)).max(0);
            self.group.initial_delay = Some(InitialDelay { delay_ms, remaining_ms });
            let deadline = self.after(delay_ms);
            self.timers.schedule(self.join_timer(), deadline);
        } else if self.group.has_all_members_joined() {
            self.complete_join();
        } else {
            let deadline = self.after(self.group.rebalance_timeout_ms());
            self.timers.schedule(self.join_timer(), deadline);
        }
    }

    /// The join phase or the initial delay has timed out.
    pub(super) fn join_time_is_up(&mut self) {
        if self.group.state() != GroupState::PreparingRebalance {
            return;
        }
        match self.group.initial_delay {
            Some(initial) if self.group.new_member_added && initial.remaining_ms != 0 => {
                self.group.new_member_added = false;
                let delay_ms = self.config.initial_rebalance_delay_ms.min(initial.remaining_ms);
                let remaining_ms = (initial.remaining_ms - initial.delay_ms).max(0);
                self.group.initial_delay = Some(InitialDelay { delay_ms, remaining_ms });
                let deadline = self.after(delay_ms);
                self.timers.schedule(self.join_timer(), deadline);
            }
            _ => self.complete_join(),
        }
    }

    pub(super) fn complete_join_if_all_joined(&mut self) {
        // The first rebalance of a group ends only by its timer, because more members may still join.
        let is_initial = self.group.previous_state() == GroupState::Empty;
        let is_joining = self.group.state() == GroupState::PreparingRebalance;
        if is_joining && !is_initial && self.group.has_all_members_joined() {
            self.complete_join();
        }
    }

    /// Ends the join phase with the members that have joined. Static members stay even if they have not.
    pub(super) fn complete_join(&mut self) {
        self.timers.cancel(&self.join_timer());
        let missing: Vec<Name> = self
            .group
            .members()
            .filter(|member| member.awaiting_join.is_none() && member.instance_id.is_none())
            .map(|member| member.id.clone())
            .collect();
        for member_id in &missing {
            self.remove_member(member_id);
        }
        if self.group.size() > 0 && !self.group.elect_joined_leader() {
            // Only static members are left and none has joined: wait until one joins or their sessions expire.
            let deadline = self.after(self.group.rebalance_timeout_ms().max(STATIC_WAIT_MS_MIN));
            self.timers.schedule(self.join_timer(), deadline);
            return;
        }
        self.group.start_generation(self.now_ms);
        tracing::debug!(
            group = %self.group.id,
            generation = self.group.generation,
            members = self.group.size(),
            "join phase completed"
        );
        if self.group.state() == GroupState::Empty {
            // If this write fails, a restart restores the old members, and their sessions then expire.
            self.out.records.extend(self.current_record());
            return;
        }
        for member_id in self.group.member_ids() {
            if let Some(token) = self.group.take_join(&member_id) {
                let reply = self.present_generation(&member_id);
                self.reply_join(token, reply);
            }
            self.refresh_session(&member_id);
            if let Some(member) = self.group.member_mut(&member_id) {
                member.is_new = false;
            }
            self.group.pending_sync.insert(member_id);
        }
        let deadline = self.after(self.group.rebalance_timeout_ms());
        self.timers.schedule(Timer::Sync(self.group.id.clone()), deadline);
    }

    /// Returns the response to a join with the current generation.
    pub(super) fn present_generation(&self, member_id: &Name) -> JoinReply {
        let is_leader = self.group.is_leader(member_id);
        JoinReply {
            error: None,
            generation_id: self.group.generation,
            protocol_type: self.group.protocol_type.clone(),
            protocol_name: self.group.protocol_name.clone(),
            leader: self.group.leader.clone().unwrap_or_default(),
            skip_assignment: false,
            member_id: member_id.clone(),
            members: if is_leader { self.group.joined_members() } else { Vec::new() },
        }
    }

    /// The sync phase has timed out: removes members that have not sent SyncGroup.
    pub(super) fn sync_time_is_up(&mut self) {
        let states = [GroupState::CompletingRebalance, GroupState::Stable];
        if !states.contains(&self.group.state()) || self.group.pending_sync.is_empty() {
            return;
        }
        for member_id in std::mem::take(&mut self.group.pending_sync) {
            self.remove_member(&member_id);
        }
        self.prepare_rebalance();
    }

    /// The session of a member, or the wait for a pending member id, has expired.
    pub(super) fn session_is_over(&mut self, member_id: &Name) {
        if self.group.pending_join.contains(member_id) {
            self.group.remove(member_id);
            self.after_pending_left();
            return;
        }
        let Some(member) = self.group.member(member_id) else { return };
        if member.is_awaiting_reply() {
            return;
        }
        tracing::info!(group = %self.group.id, member = %member_id, "removing member: session expired");
        self.remove_member(member_id);
        match self.group.state() {
            GroupState::Stable | GroupState::CompletingRebalance => self.prepare_rebalance(),
            _ => self.after_pending_left(),
        }
    }

    fn after_pending_left(&mut self) {
        if self.group.state() == GroupState::PreparingRebalance && self.group.has_all_members_joined() {
            self.complete_join();
        }
    }

    /// Sends each member its assignment.
    pub(super) fn send_assignments(&mut self, assignments: &[(Name, Bytes)]) {
        let by_member: std::collections::HashMap<&str, &Bytes> =
            assignments.iter().map(|(id, assignment)| (&**id, assignment)).collect();
        for member_id in self.group.member_ids() {
            let assignment = by_member.get(&*member_id).map(|bytes| (*bytes).clone()).unwrap_or_default();
            let Some(member) = self.group.member_mut(&member_id) else { continue };
            member.assignment = assignment.clone();
            let token = member.awaiting_sync.take();
            let reply = SyncReply {
                error: None,
                protocol_type: self.group.protocol_type.clone(),
                protocol_name: self.group.protocol_name.clone(),
                assignment,
            };
            self.answer_sync(&member_id, token, reply);
        }
    }

    /// Clears all assignments and answers waiting SyncGroup requests with an error.
    pub(super) fn drop_assignments(&mut self, error: GroupError) {
        for member_id in self.group.member_ids() {
            let Some(member) = self.group.member_mut(&member_id) else { continue };
            member.assignment = Bytes::new();
            let token = member.awaiting_sync.take();
            self.answer_sync(&member_id, token, SyncReply::error(error));
        }
    }

    fn answer_sync(&mut self, member_id: &Name, token: Option<ReplyToken>, reply: SyncReply) {
        if let Some(token) = token {
            self.reply(token, GroupReply::Sync(reply));
            // Its session may have expired while it waited, which was ignored.
            self.refresh_session(member_id);
        }
    }

    /// Returns the record of the group in its current state, with the current assignments.
    pub(super) fn current_record(&self) -> Result<Record, EncodeError> {
        records::group_record(&self.group.id, &self.group.to_value(|member| member.assignment.clone()))
    }

    /// Returns a new member id in Kafka's form: a readable prefix and a random UUID.
    pub(super) fn fresh_member_id(request: &JoinRequest) -> Name {
        let beginning = request.group_instance_id.as_ref().unwrap_or(&request.client_id);
        // Set version 4 and variant 1, as in any random UUID.
        let id = (request.fresh_id & !(0xf << 76) & !(0x3 << 62)) | (0x4 << 76) | (0x2 << 62);
        let hex = format!("{id:032x}");
        Arc::from(format!(
            "{beginning}-{}-{}-{}-{}-{}",
            &hex[..8],
            &hex[8..12],
            &hex[12..16],
            &hex[16..20],
            &hex[20..]
        ))
    }
}
