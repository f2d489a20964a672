//! Groups and their offsets, compatible with Apache Kafka 4. The files in this directory contain what all types of
//! group share, and the rules of classic groups. Each other type has a subdirectory.
//!
//! A [`GroupShard`] holds all groups whose ids map to one partition of `__consumer_offsets`. Its durable state comes
//! from the records in the log: the last record of each group, committed offsets, and offsets of open transactions. Its
//! live state is one `Group` per classic group, with its members, their waiting requests, and timers.
//!
//! When a write fails:
//!
//! | failed write | effect |
//! |---|---|
//! | assignment from the leader's SyncGroup | waiting members get the error, the group rebalances again |
//! | new member id of a static member | the old member id is valid again, the join gets the error |
//! | first record of a new group | the group is removed unless a member has joined meanwhile |
//! | record of an empty generation | none: the group stays empty, and the next generation is written anyway |
//! | offsets, deletions | the client gets the error, the state is unchanged |

mod admin;
mod catalog;
mod config;
mod consumer;
mod durable;
mod error;
mod expiry;
mod group;
mod join;
mod membership;
mod message;
mod offsets;
mod rebalance;
mod records;
mod share;
mod sizes;
mod snapshot;
mod state;
mod subscription;
mod sync;
mod types;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::convert::Infallible;

use bytes::Bytes;
pub use catalog::{Catalog, Metadata, Partitions, Topic, by_topic};
pub use config::{GroupConfig, MEMBER_METADATA_BYTES_MAX};
pub use consumer::{
    Assignor, ConsumerConfig, ConsumerHeartbeat, ConsumerHeartbeatReply, DescribedConsumer,
    DescribedConsumerGroup,
};
use consumer::{ConsumerGroups, Context};
pub use durable::SnapshotCursor;
use durable::{DurableState, ReplayedChange};
pub use error::GroupError;
use group::{Group, Member};
pub use message::*;
use rebalance::Step;
use share::ShareGroups;
pub use share::{
    ShareAssignor, ShareConfig, ShareHeartbeat, ShareOffsets, ShareReply, ShareRequest, StartOffsets,
    StateChange, StateReply, StateRequest,
};
pub use state::GroupState;
pub use types::GroupType;

pub use crate::shard::Partition;
use crate::shard::{
    Decision, EndTransaction, RecordPosition, Rejection, ReplayError, ReplyToken, Shard, SnapshotChunk,
};
use crate::timers::TimerQueue;

/// The timers of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Timer {
    /// The session of a member, or the wait for a pending member id to join.
    Session(Name, Name),
    /// The end of a join phase.
    Join(Name),
    /// The end of the wait for the SyncGroup requests of a generation.
    Sync(Name),
    /// The next search for expired offsets.
    Expiry,
    /// Sends the replies that a replay has left.
    Unsent,
}

/// Work that remains once records are committed or have failed. See the table in the module documentation.
#[derive(Debug)]
pub struct GroupThen(Continuation);

#[derive(Debug)]
enum Continuation {
    NewGroup(Name),
    Assignment(Assignment),
    StaticMember(Box<StaticReplacement>),
    /// A write for a consumer group, and the request that waits for it.
    Consumer(Name, Option<ReplyToken>),
}

/// An assignment that is being written to the log.
#[derive(Debug)]
struct Assignment {
    group_id: Name,
    generation: i32,
    assignments: Vec<(Name, Bytes)>,
}

/// A static member whose new member id is being written to the log.
#[derive(Debug)]
struct StaticReplacement {
    group_id: Name,
    old: Member,
    new_id: Name,
    token: ReplyToken,
    former_leader: Name,
    supports_skipping: bool,
}

/// All groups of one partition of `__consumer_offsets`.
#[derive(Debug)]
pub struct GroupShard {
    config: GroupConfig,
    durable: DurableState,
    /// Live classic groups: complete after loading, empty before.
    groups: BTreeMap<Name, Group>,
    timers: TimerQueue<Timer>,
    consumer: ConsumerGroups,
    share: ShareGroups,
    /// Replies to the members of a classic group that has changed its type.
    unsent: Vec<(ReplyToken, GroupReply)>,
    /// The time of the latest event, for the timers that a replay starts.
    now_ms: i64,
    /// See [`Shard::set_clock_error`].
    clock_error_ms: i64,
    is_loaded: bool,
    /// The last group that the search for expired offsets has handled.
    expiry_after: Option<Name>,
}

impl GroupShard {
    /// Returns an empty shard, to be filled by [`Shard::replay`] and then [`Shard::loaded`].
    pub fn new(config: GroupConfig) -> Self {
        GroupShard {
            config,
            durable: DurableState::default(),
            groups: BTreeMap::new(),
            timers: TimerQueue::default(),
            consumer: ConsumerGroups::default(),
            share: ShareGroups::default(),
            unsent: Vec::new(),
            now_ms: 0,
            clock_error_ms: 0,
            is_loaded: false,
            expiry_after: None,
        }
    }

    fn step(&mut self, now_ms: i64, group_id: &str) -> Option<Step<'_>> {
        let group = self.groups.get_mut(group_id)?;
        let timers = &mut self.timers;
        let config = &self.config;
        Some(Step { group, timers, config, now_ms, out: Decision::default() })
    }

    /// Creates the live group for a durable group, if there is none. After loading or a change of type it gets
    /// the members of its last record. Otherwise it gets none, because only empty groups are removed and restored.
    fn ensure_live(&mut self, group_id: &Name, with_members: bool) {
        if self.group_type(group_id).is_some() {
            return;
        }
        let group = match self.durable.group_value(group_id) {
            Some(mut value) => {
                if !with_members {
                    value.members.clear();
                    value.protocol = None;
                }
                Group::from_value(group_id.clone(), &value)
            }
            // Offsets without a group record belong to consumers without group membership.
            None if self.durable.has_offsets(group_id) => Group::new(group_id.clone(), -1),
            None => return,
        };
        self.groups.insert(group_id.clone(), group);
    }

    /// Removes a live group and all its timers.
    fn drop_live(&mut self, group_id: &Name) {
        let Some(group) = self.groups.remove(group_id) else { return };
        for member_id in group.members().map(|member| &member.id).chain(&group.pending_join) {
            self.timers.cancel(&Timer::Session(group_id.clone(), member_id.clone()));
        }
        self.timers.cancel(&Timer::Join(group_id.clone()));
        self.timers.cancel(&Timer::Sync(group_id.clone()));
    }

    /// Removes a live group that is empty and has no records.
    fn drop_if_unused(&mut self, group_id: &Name) {
        let is_unused = self
            .groups
            .get(group_id)
            .is_some_and(|group| group.state() == GroupState::Empty && group.pending_join.is_empty());
        if is_unused && !self.durable.has_group(group_id) && !self.durable.has_offsets(group_id) {
            self.drop_live(group_id);
        }
    }

    fn expire_offsets(&mut self, now_ms: i64) -> Decision<Self> {
        let (decision, next) =
            self.expire(now_ms.saturating_sub(self.clock_error_ms), self.expiry_after.as_ref());
        let delay = if next.is_some() { 1 } else { self.config.offsets_retention_check_interval_ms };
        self.expiry_after = next;
        self.timers.schedule(Timer::Expiry, now_ms.saturating_add(delay));
        decision
    }

    /// Checks the invariants of the state.
    ///
    /// # Errors
    /// The first broken invariant. Always a bug.
    pub fn validate(&self) -> Result<(), String> {
        self.durable.validate()?;
        if !self.is_loaded {
            return if self.groups.is_empty() {
                Ok(())
            } else {
                Err("live groups exist before loading".to_owned())
            };
        }
        for (group_id, group) in &self.groups {
            if *group_id != group.id {
                return Err(format!("group {} is stored under the id {group_id}", group.id));
            }
            if self.group_type(group_id) != Some(GroupType::Classic) {
                return Err(format!("group {group_id} has two types"));
            }
            group.validate()?;
        }
        let durable_ids = self.durable.group_ids().chain(self.durable.ids_with_offsets());
        if let Some(missing) = durable_ids.into_iter().find(|id| self.group_type(id).is_none()) {
            return Err(format!("group {missing} is in the log but not live"));
        }
        self.consumer.validate()?;
        self.share.validate()?;
        self.validate_timers()
    }

    fn validate_timers(&self) -> Result<(), String> {
        let watched: HashSet<&Timer> = self.timers.keys().collect();
        for timer in &watched {
            let is_justified = match timer {
                Timer::Expiry | Timer::Unsent => true,
                Timer::Join(group_id) => {
                    self.groups.get(group_id).is_some_and(|g| g.state() == GroupState::PreparingRebalance)
                }
                Timer::Sync(group_id) => self.groups.get(group_id).is_some_and(|g| {
                    matches!(g.state(), GroupState::CompletingRebalance | GroupState::Stable)
                }),
                Timer::Session(group_id, member_id) => self
                    .groups
                    .get(group_id)
                    .is_some_and(|g| g.member(member_id).is_some() || g.pending_join.contains(member_id)),
            };
            if !is_justified {
                return Err(format!("timer {timer:?} has no group or member"));
            }
        }
        for group in self.groups.values() {
            // A member without a session timer that waits for no answer would never be removed.
            for member in group.members() {
                let timer = Timer::Session(group.id.clone(), member.id.clone());
                if !watched.contains(&timer) && !member.is_awaiting_reply() {
                    return Err(format!("member {} of {} has no session timer", member.id, group.id));
                }
            }
            for member_id in &group.pending_join {
                if !watched.contains(&Timer::Session(group.id.clone(), member_id.clone())) {
                    return Err(format!("pending member {member_id} of {} has no session timer", group.id));
                }
            }
            let needs_join_timer = group.state() == GroupState::PreparingRebalance;
            if needs_join_timer && !watched.contains(&Timer::Join(group.id.clone())) {
                return Err(format!("group {} prepares a rebalance without a join timer", group.id));
            }
            // Once the leader has sent the assignment, the group waits for the log, not for a timer.
            let has_assignment = group
                .leader
                .as_ref()
                .and_then(|leader| group.member(leader))
                .is_some_and(|leader| leader.awaiting_sync.is_some());
            let needs_sync_timer = group.state() == GroupState::CompletingRebalance && !has_assignment;
            if needs_sync_timer && !watched.contains(&Timer::Sync(group.id.clone())) {
                return Err(format!("group {} waits for an assignment without a sync timer", group.id));
            }
        }
        Ok(())
    }
}

impl Shard for GroupShard {
    type Request = GroupRequest;
    type Reply = GroupReply;
    type Effect = Infallible;
    type Then = GroupThen;
    type Cursor = SnapshotCursor;

    fn handle(&mut self, now_ms: i64, token: ReplyToken, request: GroupRequest) -> Decision<Self> {
        self.now_ms = now_ms;
        match request {
            GroupRequest::Join(request) => self.join(now_ms, token, request),
            GroupRequest::Sync(request) => self.sync(now_ms, token, request),
            GroupRequest::Heartbeat(request) => self.heartbeat(now_ms, token, request),
            GroupRequest::Leave(request) => self.leave(now_ms, token, request),
            GroupRequest::CommitOffsets(request) => self.commit_offsets(now_ms, token, request),
            GroupRequest::FetchOffsets(request) => self.fetch_offsets(token, &request),
            GroupRequest::DeleteOffsets(request) => self.delete_offsets(token, request),
            GroupRequest::Describe(group_ids) => Decision::reply(token, self.describe(group_ids)),
            GroupRequest::List(request) => Decision::reply(token, self.list(&request)),
            GroupRequest::Delete(group_ids) => self.delete_groups(token, group_ids),
            GroupRequest::FindMembers(endings) => Decision::reply(token, self.find_members(&endings)),
            GroupRequest::TopicsDeleted(topics) => self.forget_topics(token, &topics),
            GroupRequest::Metadata(catalog) => {
                self.adopt(&catalog);
                Decision::reply(token, GroupReply::Metadata)
            }
            GroupRequest::ConsumerHeartbeat(request) => self.consumer_heartbeat(token, *request),
            GroupRequest::Share(group_id, request) => self.handle_share(token, &group_id, request),
            GroupRequest::DescribeConsumers(group_ids) => {
                Decision::reply(token, self.describe_consumers(&group_ids))
            }
        }
    }

    fn next_deadline(&self) -> Option<i64> {
        [self.timers.next_deadline(), self.consumer.timers.next_deadline(), self.share.timers.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    fn on_time(&mut self, now_ms: i64) -> Decision<Self> {
        self.on_time_within_budget(now_ms, &mut |_, _| true)
    }

    fn on_time_within_budget(
        &mut self,
        now_ms: i64,
        pay: &mut dyn FnMut(&str, usize) -> bool,
    ) -> Decision<Self> {
        self.now_ms = now_ms;
        if let Some(decision) = self.expire_share_member(now_ms) {
            return decision;
        }
        let Some(timer) = self.timers.pop_due(now_ms) else {
            return self.consumer.on_time(Context { now_ms, config: &self.config }, pay).unwrap_or_default();
        };
        let group_id = match &timer {
            Timer::Expiry => return self.expire_offsets(now_ms),
            Timer::Unsent => {
                return Decision { replies: std::mem::take(&mut self.unsent), ..Decision::default() };
            }
            Timer::Session(group_id, _) | Timer::Join(group_id) | Timer::Sync(group_id) => group_id,
        };
        let Some(mut step) = self.step(now_ms, group_id) else { return Decision::default() };
        match &timer {
            Timer::Session(_, member_id) => step.session_is_over(member_id),
            Timer::Join(_) => step.join_time_is_up(),
            Timer::Sync(_) => step.sync_time_is_up(),
            Timer::Expiry | Timer::Unsent => {}
        }
        step.finish()
    }

    fn set_clock_error(&mut self, error_ms: i64) {
        self.clock_error_ms = error_ms;
    }

    fn clock_moved(&mut self, by_ms: i64) {
        self.timers.shift_except(by_ms, Timer::Expiry);
        self.consumer.timers.shift(by_ms);
        self.share.timers.shift(by_ms);
    }

    fn resume(&mut self, now_ms: i64, then: GroupThen, outcome: Result<(), Rejection>) -> Decision<Self> {
        self.now_ms = now_ms;
        let group_id = match &then.0 {
            Continuation::Consumer(group_id, token) => {
                let Err(rejection) = outcome else { return Decision::default() };
                let context = Context { now_ms, config: &self.config };
                return self.consumer.not_written(context, group_id, *token, rejection);
            }
            Continuation::NewGroup(group_id) => {
                if outcome.is_err() {
                    self.forget_new_group(group_id);
                    self.follow_type(group_id);
                }
                return Decision::default();
            }
            Continuation::Assignment(assignment) => &assignment.group_id,
            Continuation::StaticMember(replacement) => &replacement.group_id,
        };
        let Some(mut step) = self.step(now_ms, group_id) else { return Decision::default() };
        match (&then.0, outcome) {
            (Continuation::Assignment(assignment), outcome) => step.assignment_written(assignment, outcome),
            (Continuation::StaticMember(replacement), Ok(())) => step.static_member_written(replacement),
            (Continuation::StaticMember(replacement), Err(rejection)) => {
                step.static_member_not_written(replacement, rejection.into());
            }
            (Continuation::NewGroup(_) | Continuation::Consumer(..), _) => {}
        }
        step.finish()
    }

    fn replay(
        &mut self,
        position: RecordPosition,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), ReplayError> {
        match self.durable.replay(position, key, value)? {
            ReplayedChange::Foreign(record) => match self.apply(&record.key, record.value.as_ref()) {
                Ok(Some(group_id)) => self.follow_type(&group_id),
                Ok(None) => {}
                Err(error) => {
                    self.durable.revert(position.offset);
                    return Err(ReplayError::Damaged { offset: position.offset, what: error.to_string() });
                }
            },
            _ if !self.is_loaded => {}
            ReplayedChange::OffsetSet(group_id) => self.ensure_live(&group_id, false),
            ReplayedChange::GroupRemoved(group_id) => self.drop_live(&group_id),
            // The request that wrote this record has already changed the live group.
            ReplayedChange::GroupSet | ReplayedChange::Nothing => {}
        }
        Ok(())
    }

    fn replay_end_transaction(&mut self, offset: i64, producer_id: i64, end: EndTransaction) {
        self.durable.replay_end_transaction(offset, producer_id, end);
    }

    fn committed(&mut self, offset: i64) {
        self.durable.committed(offset);
    }

    fn revert(&mut self, offset: i64) {
        let (group_ids, restored) = self.durable.revert(offset);
        for record in restored {
            // Decoding cannot fail: the record was replayed before.
            if let Ok(Some(group_id)) = self.apply(&record.key, record.value.as_ref()) {
                self.follow_type(&group_id);
            }
        }
        for group_id in group_ids {
            if self.is_loaded {
                self.ensure_live(&group_id, false);
                self.drop_if_unused(&group_id);
            }
        }
    }

    fn loaded(&mut self, now_ms: i64) -> Decision<Self> {
        self.is_loaded = true;
        self.now_ms = now_ms;
        self.durable.loaded();
        let known = self.durable.group_ids().chain(self.durable.ids_with_offsets());
        let group_ids: BTreeSet<Name> = known.cloned().collect();
        for group_id in &group_ids {
            self.follow_type(group_id);
        }
        self.consumer.loaded(Context { now_ms, config: &self.config });
        self.start_share_sessions();
        let first_check = now_ms.saturating_add(self.config.offsets_retention_check_interval_ms);
        self.timers.schedule(Timer::Expiry, first_check);
        // An interrupted migration can leave the classic record of a consumer group.
        let replaced = self.durable.group_ids().filter(|id| self.consumer.get(id).is_some());
        Decision {
            records: replaced.filter_map(|id| records::group_tombstone(id)).collect(),
            ..Decision::default()
        }
    }

    fn unload(&mut self) -> Vec<ReplyToken> {
        self.timers.clear();
        let groups = std::mem::take(&mut self.groups);
        let members = groups.values().flat_map(Group::members);
        let classic = members.flat_map(|member| [member.awaiting_join, member.awaiting_sync]).flatten();
        classic.chain(self.unsent.drain(..).map(|(token, _)| token)).chain(self.consumer.unload()).collect()
    }

    fn snapshot(&self, after: Option<SnapshotCursor>, bytes_max: usize) -> SnapshotChunk<SnapshotCursor> {
        snapshot::snapshot(&self.durable, after, bytes_max)
    }

    fn oldest_needed(&self) -> Option<i64> {
        self.durable.oldest_needed()
    }

    fn live(&self) -> usize {
        self.groups.len() + self.consumer.count() + self.share.groups.len()
    }

    fn live_records(&self) -> usize {
        self.durable.live_records()
    }

    fn sizes(&self) -> Vec<(Name, usize)> {
        self.group_sizes()
    }

    fn growth<'a>(&self, request: &'a GroupRequest) -> Option<(&'a Name, usize)> {
        self.group_growth(request)
    }

    fn request_bytes(request: &GroupRequest) -> usize {
        sizes::request_bytes(request)
    }
}

impl GroupShard {
    fn forget_new_group(&mut self, group_id: &Name) {
        let is_empty = self.groups.get(group_id).is_some_and(|group| group.state() == GroupState::Empty);
        if is_empty && !self.durable.has_group(group_id) && !self.durable.has_offsets(group_id) {
            self.drop_live(group_id);
        }
    }
}
