//! The namespace that all types of group share.
//!
//! The records of a consumer group or a share group decide the type of an id. Every other id with a classic record or
//! with offsets has a live classic group, which is removed and restored here when the type changes.

use std::error::Error;

use bytes::Bytes;

use super::consumer::Context;
use super::{
    Catalog, ConsumerHeartbeat, GroupError, GroupReply, GroupShard, JoinReply, Name, SyncReply, Timer,
};
use crate::shard::{Decision, ReplyToken};

/// The type of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum GroupType {
    /// One of the members assigns the partitions. Also a group that only stores offsets.
    Classic,
    /// The coordinator assigns the partitions (KIP-848).
    Consumer,
    /// The members share the records of each partition (KIP-932).
    Share,
}

impl GroupType {
    /// Returns the name that ListGroups uses.
    pub fn name(self) -> &'static str {
        match self {
            GroupType::Classic => "classic",
            GroupType::Consumer => "consumer",
            GroupType::Share => "share",
        }
    }
}

impl GroupShard {
    pub(super) fn group_type(&self, group_id: &str) -> Option<GroupType> {
        if self.consumer.get(group_id).is_some() {
            Some(GroupType::Consumer)
        } else if self.share.groups.contains_key(group_id) {
            Some(GroupType::Share)
        } else {
            self.groups.contains_key(group_id).then_some(GroupType::Classic)
        }
    }

    /// Returns the error for a request that has not found a group of its type.
    pub(super) fn not_found(&self, group_id: &str) -> GroupError {
        self.group_type(group_id).map_or(GroupError::GroupIdNotFound, GroupError::WrongType)
    }

    /// Uses `catalog` from now on, if it is newer.
    pub(super) fn adopt(&mut self, catalog: &Catalog) {
        if catalog.version() > self.config.catalog.version() {
            self.config.catalog = catalog.clone();
            self.consumer.metadata_changed(Context { now_ms: self.now_ms, config: &self.config });
        }
    }

    /// Passes a record that is replayed or restored to its type of group. Returns the id whose type it has changed.
    pub(super) fn apply(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<Option<Name>, Box<dyn Error>> {
        let context = self.is_loaded.then_some(Context { now_ms: self.now_ms, config: &self.config });
        Ok(self.consumer.apply(context, key, value)?.or(self.apply_share(key, value)?))
    }

    /// Removes or restores the live classic group of an id whose type may have changed.
    pub(super) fn follow_type(&mut self, group_id: &Name) {
        match self.group_type(group_id) {
            None if self.is_loaded => self.restore_classic(group_id),
            None | Some(GroupType::Classic) => {}
            Some(_) => self.replace_classic(group_id),
        }
    }

    fn restore_classic(&mut self, group_id: &Name) {
        self.ensure_live(group_id, true);
        let has_leader = self.durable.group_value(group_id).is_some_and(|value| value.leader.is_some());
        let Some(mut step) = self.step(self.now_ms, group_id) else { return };
        for member_id in step.group.member_ids() {
            step.refresh_session(&member_id);
        }
        // A former consumer group needs a leader, and one that exceeds a lowered `group.max.size` must drop members.
        if (step.group.size() > 0 && !has_leader) || step.group.size() > step.config.size_max {
            step.prepare_rebalance();
        }
    }

    /// Removes a classic group, and tells its waiting members to join again.
    fn replace_classic(&mut self, group_id: &Name) {
        let Some(group) = self.groups.get(group_id) else { return };
        for member in group.members() {
            let join = match member.is_new {
                true => JoinReply::error(Name::default(), GroupError::UnknownMemberId),
                false => JoinReply::error(member.id.clone(), GroupError::RebalanceInProgress),
            };
            let sync = SyncReply::error(GroupError::RebalanceInProgress);
            self.unsent.extend(member.awaiting_join.map(|token| (token, GroupReply::Join(join))));
            self.unsent.extend(member.awaiting_sync.map(|token| (token, GroupReply::Sync(sync))));
        }
        self.timers.schedule(Timer::Unsent, self.now_ms);
        self.drop_live(group_id);
    }

    pub(super) fn consumer_heartbeat(
        &mut self,
        token: ReplyToken,
        request: ConsumerHeartbeat,
    ) -> Decision<Self> {
        self.adopt(&request.catalog);
        let context = Context { now_ms: self.now_ms, config: &self.config };
        let classic = self.groups.get(&request.group_id);
        let decision = match self.group_type(&request.group_id) {
            Some(GroupType::Share) => Err(GroupError::WrongType(GroupType::Share)),
            _ => self.consumer.heartbeat(context, token, request, classic),
        };
        decision.unwrap_or_else(|error| Decision::reply(token, GroupReply::Failed(error)))
    }
}
