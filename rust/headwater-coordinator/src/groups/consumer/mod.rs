//! Consumer groups (KIP-848): the coordinator assigns the partitions, and each member moves to its target on its own.
//!
//! ```text
//!   heartbeat ──▶ writes the member and a new group epoch, and waits
//!                     │ a timer that is due at once
//!                     ▼
//!   review ──▶ writes the target, once for all members that have joined in this turn
//!          ──▶ for each waiting member: writes its current assignment, and replies after the commit
//! ```
//!
//! Only replay changes a group, and the timers of its members follow from their records. Decisions are not atomic, so
//! their records are ordered to make every prefix safe. The review completes what a failed write has left undone.

mod assignor;
mod classic;
mod group;
mod heartbeat;
mod message;
mod migration;
mod queries;
mod records;
mod target;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};

pub use assignor::Assignor;
use bytes::Bytes;
pub(super) use group::ConsumerGroup;
use headwater_protocol::DecodeError;
pub use message::{
    ConsumerConfig, ConsumerHeartbeat, ConsumerHeartbeatReply, DescribedConsumer, DescribedConsumerGroup,
};
use records::{Change, MemberChange, encode};

use super::{
    Continuation, GroupConfig, GroupError, GroupReply, GroupShard, GroupThen, JoinReply, Name, Partition,
};
use crate::shard::{Decision, Record, Rejection, ReplyToken};
use crate::timers::TimerQueue;

/// The pause before the coordinator repeats a failed write that no client will repeat.
const RETRY_MS: i32 = 1_000;

/// The time and the settings of a step.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) now_ms: i64,
    pub(super) config: &'a GroupConfig,
}

impl Context<'_> {
    fn after(self, delay_ms: i32) -> i64 {
        self.now_ms.saturating_add(delay_ms.max(0).into())
    }
}

/// The timers of consumer groups. Of timers with the same deadline, those of members sort first. So one review computes
/// one new target after all of these members are removed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Timer {
    /// Removes a member of a group.
    Member(Name, Name, Deadline),
    /// Takes the next step for a group.
    Review(Name),
}

impl Timer {
    fn of(group_id: &Name, member_id: &Name, deadline: Deadline) -> Self {
        Timer::Member(group_id.clone(), member_id.clone(), deadline)
    }
}

/// What a member must do in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Deadline {
    /// Send a heartbeat.
    Session,
    /// Give up partitions.
    Revocation,
    /// Send JoinGroup or SyncGroup.
    Rejoin,
}

/// A heartbeat or a JoinGroup request that waits for the target.
#[derive(Debug)]
struct Waiter {
    token: ReplyToken,
    member_id: Name,
    epoch: i32,
    owned: Option<Vec<Partition>>,
    /// The request has all fields, as after an error. Its response always has the assignment.
    is_full: bool,
    /// The protocol for the response to JoinGroup.
    classic_protocol: Option<Name>,
}

impl Waiter {
    fn failure(&self, error: GroupError) -> GroupReply {
        match self.classic_protocol {
            Some(_) => GroupReply::Join(JoinReply::error(Name::default(), error)),
            None => GroupReply::Failed(error),
        }
    }
}

/// The consumer groups of a shard.
#[derive(Debug, Default)]
pub(super) struct ConsumerGroups {
    groups: BTreeMap<Name, ConsumerGroup>,
    /// By group, in order of arrival.
    waiters: BTreeMap<Name, VecDeque<Waiter>>,
    pub(super) timers: TimerQueue<Timer>,
}

impl ConsumerGroups {
    pub(super) fn get(&self, group_id: &str) -> Option<&ConsumerGroup> {
        self.groups.get(group_id).filter(|group| group.exists)
    }

    /// Returns the groups whose ids follow `after`.
    pub(super) fn after<'a>(
        &'a self,
        after: Option<&Name>,
    ) -> impl Iterator<Item = (&'a Name, &'a ConsumerGroup)> + use<'a> {
        self.groups
            .range::<Name, _>((after.map_or(Unbounded, Excluded), Unbounded))
            .filter(|(_, group)| group.exists)
    }

    pub(super) fn count(&self) -> usize {
        self.groups.len()
    }

    /// Returns the records that delete a group, or what is left of it.
    pub(super) fn tombstones(&self, group_id: &Name) -> Vec<Record> {
        self.groups.get(group_id).map_or_else(Vec::new, |group| encode(group_id, &group.deletion()))
    }

    /// Applies a record, if it belongs to a consumer group. Returns the group if it has appeared or disappeared. There
    /// is no `context` while the shard loads.
    pub(super) fn apply(
        &mut self,
        context: Option<Context<'_>>,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Option<Name>, DecodeError> {
        let Some((group_id, change)) = Change::decode(key, value)? else { return Ok(None) };
        let group = self.groups.entry(group_id.clone()).or_default();
        if let Change::Member(member_id, MemberChange::Current(Some(new))) = &change
            && group.members.get(member_id).is_some_and(|old| old.current.revoking != new.revoking)
        {
            self.timers.cancel(&Timer::of(&group_id, member_id, Deadline::Revocation));
        }
        let member_id =
            if let Change::Member(member_id, _) = &change { Some(member_id.clone()) } else { None };
        let existed = group.exists;
        group.apply(change);
        let has_changed_type = existed != group.exists;
        if !group.has_records() {
            self.groups.remove(&group_id);
        }
        if let Some(context) = context {
            if let Some(member_id) = member_id {
                self.watch(context, &group_id, &member_id);
            }
            if has_changed_type {
                self.timers.schedule_if_absent(Timer::Review(group_id.clone()), context.after(RETRY_MS));
            }
        }
        Ok(has_changed_type.then_some(group_id))
    }

    /// Starts the timers that a member lacks, and cancels those that it no longer needs.
    fn watch(&mut self, context: Context<'_>, group_id: &Name, member_id: &Name) {
        let timer = |deadline| Timer::of(group_id, member_id, deadline);
        let member = self.groups.get(group_id).and_then(|group| group.members.get(member_id));
        if let Some(member) = member.filter(|member| !member.current.revoking.is_empty()) {
            self.timers.schedule_if_absent(
                timer(Deadline::Revocation),
                context.after(member.profile.rebalance_timeout_ms),
            );
        } else {
            self.timers.cancel(&timer(Deadline::Revocation));
        }
        if member.is_none_or(|member| member.profile.classic.is_none()) {
            self.timers.cancel(&timer(Deadline::Rejoin));
        }
        if member.is_none() {
            self.timers.cancel(&timer(Deadline::Session));
        } else if self.timers.deadline(&timer(Deadline::Session)).is_none() {
            self.keep_alive(context, group_id, member_id);
        }
    }

    /// Restarts the session of a member.
    fn keep_alive(&mut self, context: Context<'_>, group_id: &Name, member_id: &Name) {
        let Some(member) = self.groups.get(group_id).and_then(|group| group.members.get(member_id)) else {
            return;
        };
        let timeout_ms = match &member.profile.classic {
            Some(classic) => classic.session_timeout_ms,
            None => context.config.catalog.group_number(group_id, "consumer.session.timeout.ms", 45_000),
        };
        self.timers.schedule(Timer::of(group_id, member_id, Deadline::Session), context.after(timeout_ms));
    }

    fn review_at(&mut self, group_id: &Name, at_ms: i64) {
        self.timers.schedule(Timer::Review(group_id.clone()), at_ms);
    }

    /// Writes `records` and reviews the group afterwards.
    fn change(
        &mut self,
        context: Context<'_>,
        group_id: &Name,
        records: Vec<Record>,
        reply: Option<(ReplyToken, GroupReply)>,
    ) -> Decision<GroupShard> {
        self.review_at(group_id, context.now_ms);
        Decision { parked: Vec::from_iter(reply), ..write(group_id, records, None) }
    }

    pub(super) fn loaded(&mut self, context: Context<'_>) {
        let ids = self.groups.iter().map(|(id, group)| (id.clone(), group.members.keys().cloned().collect()));
        for (group_id, member_ids) in ids.collect::<Vec<(Name, Vec<Name>)>>() {
            for member_id in &member_ids {
                self.watch(context, &group_id, member_id);
            }
            self.review_at(&group_id, context.now_ms);
        }
    }

    /// Reviews the groups whose topics differ in the new metadata.
    pub(super) fn metadata_changed(&mut self, context: Context<'_>) {
        for (group_id, group) in &mut self.groups {
            if context.config.catalog.hash(group.topics.keys()) != group.topics_hash {
                group.is_target_checked = false;
                self.timers.schedule(Timer::Review(group_id.clone()), context.now_ms);
            }
        }
    }

    /// Runs one timer; `None` if none is due.
    pub(super) fn on_time(
        &mut self,
        context: Context<'_>,
        pay: &mut dyn FnMut(&str, usize) -> bool,
    ) -> Option<Decision<GroupShard>> {
        let (group_id, member_id, deadline) = match self.timers.pop_due(context.now_ms)? {
            Timer::Review(group_id) => return Some(self.review(context, &group_id, pay)),
            Timer::Member(group_id, member_id, deadline) => (group_id, member_id, deadline),
        };
        let group = &*group_id;
        let member = &*member_id;
        match deadline {
            Deadline::Session => tracing::info!(group, member, "removing member: session expired"),
            _ => tracing::info!(group, member, "removing member: rebalance timeout expired"),
        }
        // Try again later, in case the write fails. Replaying the removal cancels this timer.
        self.timers.schedule(Timer::of(&group_id, &member_id, deadline), context.after(RETRY_MS));
        let mut changes = Vec::from_iter(self.get(&group_id).map(ConsumerGroup::next_epoch));
        changes.extend(Change::removal(&member_id));
        Some(self.change(context, &group_id, encode(&group_id, &changes), None))
    }

    /// Takes the next step for a group, and repeats itself until nothing is left to do.
    fn review(
        &mut self,
        context: Context<'_>,
        group_id: &Name,
        pay: &mut dyn FnMut(&str, usize) -> bool,
    ) -> Decision<GroupShard> {
        let records = self.overdue_records(context, group_id, pay);
        if !records.is_empty() {
            return self.change(context, group_id, records, None);
        }
        if let Some(waiter) = self.waiters.get_mut(group_id).and_then(VecDeque::pop_front) {
            self.review_at(group_id, context.now_ms);
            return self.answer(context, group_id, waiter);
        }
        self.waiters.remove(group_id);
        if let Some(due_ms) = self.get(group_id).and_then(|group| group.target_due_ms(context, group_id)) {
            self.review_at(group_id, due_ms);
        }
        Decision::default()
    }

    fn overdue_records(
        &mut self,
        context: Context<'_>,
        group_id: &Name,
        pay: &mut dyn FnMut(&str, usize) -> bool,
    ) -> Vec<Record> {
        let Some(group) = self.groups.get_mut(group_id).filter(|group| group.exists) else {
            return self.tombstones(group_id);
        };
        if self.waiters.get(group_id).is_none_or(VecDeque::is_empty)
            && let Some(records) = migration::downgrade(context, group_id, group)
        {
            return records;
        }
        if group.target_due_ms(context, group_id).is_none_or(|due_ms| due_ms > context.now_ms) {
            return Vec::new();
        }
        let mut changes = group.unused_patterns();
        if changes.is_empty() {
            group.pay_for_partitions(context, |bytes| pay(group_id, bytes));
            changes = group.new_target(context);
            group.is_target_checked = true;
        }
        encode(group_id, &changes)
    }

    /// A write has failed. Fails the request that has caused it, or without a `token` all that wait for the group.
    pub(super) fn not_written(
        &mut self,
        context: Context<'_>,
        group_id: &Name,
        token: Option<ReplyToken>,
        rejection: Rejection,
    ) -> Decision<GroupShard> {
        if let Some(group) = self.groups.get_mut(group_id) {
            group.is_target_checked = false;
            if token.is_none() && rejection == Rejection::TooLarge {
                group.is_too_large = true;
            }
        }
        let waiters = self.waiters.remove(group_id).unwrap_or_default().into_iter();
        let (failed, others): (VecDeque<_>, _) =
            waiters.partition(|one| token.is_none_or(|token| token == one.token));
        self.review_at(group_id, context.after(if others.is_empty() { RETRY_MS } else { 0 }));
        self.waiters.insert(group_id.clone(), others);
        let replies = failed.iter().map(|waiter| (waiter.token, waiter.failure(rejection.into())));
        Decision { replies: replies.collect(), ..Decision::default() }
    }

    /// Returns the requests that wait.
    pub(super) fn unload(&mut self) -> Vec<ReplyToken> {
        std::mem::take(self).waiters.values().flatten().map(|waiter| waiter.token).collect()
    }

    /// Checks the invariants of a loaded shard.
    pub(super) fn validate(&self) -> Result<(), String> {
        let is_set = |timer: Timer| self.timers.deadline(&timer).is_some();
        for (group_id, group) in &self.groups {
            if !group.has_valid_indexes() {
                return Err(format!("the indexes of group {group_id} are wrong"));
            }
            for (id, member) in &group.members {
                if !is_set(Timer::of(group_id, id, Deadline::Session))
                    || is_set(Timer::of(group_id, id, Deadline::Revocation))
                        == member.current.revoking.is_empty()
                {
                    return Err(format!("member {id} of {group_id} has the wrong timers"));
                }
            }
        }
        let unfinished =
            self.groups.iter().filter(|(_, group)| !group.exists || group.unchanged_since_ms().is_none());
        let mut unfinished = unfinished.map(|(id, _)| id).chain(self.waiters.keys());
        match unfinished.find(|id| !is_set(Timer::Review(Name::clone(id)))) {
            Some(group_id) => Err(format!("group {group_id} needs a review, but has no timer")),
            None => Ok(()),
        }
    }
}

/// Returns a decision that writes `records`, and calls [`ConsumerGroups::not_written`] if that fails.
fn write(group_id: &Name, records: Vec<Record>, token: Option<ReplyToken>) -> Decision<GroupShard> {
    Decision {
        records,
        then: Some(GroupThen(Continuation::Consumer(group_id.clone(), token))),
        ..Decision::default()
    }
}
