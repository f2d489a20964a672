//! Expiry of committed offsets and removal of empty groups.
//!
//! Offsets expire after `offsets.retention.minutes`. The time starts when the group becomes empty. For consumers
//! without group membership, and for topics that a consumer group no longer subscribes to, it starts at the commit.
//! Other offsets of a group with members never expire. Old clients can set an expiry for each offset.
//!
//! A topic's retention cannot continue without the offsets of the groups that it waits for, so these never expire.
//!
//! The offsets of a share group never expire, because its next worker would repeat or skip tasks. Such a group is
//! removed once it has neither members nor topics.

use std::ops::Bound::{Excluded, Unbounded};

use super::GroupShard;
use super::consumer::ConsumerGroup;
use super::durable::CommittedOffset;
use super::group::Group;
use super::message::Name;
use super::records;
use super::state::GroupState;
use crate::shard::{Decision, Record};

/// The maximum number of records in one decision. The rest follows in the next one, so that requests are not delayed.
const EXPIRY_RECORDS_MAX: usize = 1_000;

/// When the retention time of an offset starts.
enum Retention {
    /// Never, while the group stays in its current state.
    Kept,
    SinceCommit,
    /// When the group became empty; -1 when unknown.
    SinceEmpty(i64),
    /// At the commit, but not before this time.
    NotBefore(i64),
}

impl GroupShard {
    /// Expires offsets of the groups after `after`. Returns the last group handled, if there are more.
    pub(super) fn expire(&self, now_ms: i64, after: Option<&Name>) -> (Decision<Self>, Option<Name>) {
        let mut written = Vec::new();
        let from = after.map_or(Unbounded, Excluded);
        let mut classic = self.groups.range::<Name, _>((from, Unbounded)).map(|(id, _)| id).peekable();
        let mut consumer = self.consumer.after(after).map(|(id, _)| id).peekable();
        // Visit both types of group in the order of their ids, so that one id says where to continue.
        loop {
            let next_classic = classic.next_if(|id| consumer.peek().is_none_or(|other| id < other));
            let Some(group_id) = next_classic.or_else(|| consumer.next()) else { break };
            if self.expire_group(now_ms, group_id, &mut written) {
                written.extend(records::group_tombstone(group_id));
                written.extend(self.consumer.tombstones(group_id));
            }
            if written.len() >= EXPIRY_RECORDS_MAX {
                return (Decision { records: written, ..Decision::default() }, Some(group_id.clone()));
            }
        }
        let unused = self.share.groups.iter().filter(|(_, group)| group.is_unused());
        written.extend(unused.take(EXPIRY_RECORDS_MAX).flat_map(|(id, group)| group.forget(id)));
        (Decision { records: written, ..Decision::default() }, None)
    }

    /// Adds tombstones for the expired offsets of a group. Returns whether it has neither members nor other offsets.
    fn expire_group(&self, now_ms: i64, group_id: &Name, written: &mut Vec<Record>) -> bool {
        let classic = self.groups.get(group_id);
        let consumer = self.consumer.get(group_id);
        let (retention, is_empty) = match (classic, consumer) {
            (Some(group), _) => {
                (retention_of(group), group.state() == GroupState::Empty && group.pending_join.is_empty())
            }
            (None, Some(group)) => (consumer_retention_of(group), group.is_empty()),
            (None, None) => return false,
        };
        let mut all_expired = !self.durable.has_open_transaction(group_id);
        for (topic, partitions) in self.durable.offsets_of(group_id).into_iter().flatten() {
            if matches!(retention, Retention::Kept)
                || classic.is_some_and(|group| group.is_subscribed_to(topic))
                || consumer.is_some_and(|group| group.is_subscribed_to(topic))
                || self.config.catalog.retention_waits_for(topic, group_id)
            {
                all_expired = false;
                continue;
            }
            for (partition, offset) in partitions {
                if self.is_expired(now_ms, &retention, offset)
                    && !self.durable.has_pending(group_id, topic, *partition)
                {
                    written.extend(records::offset_tombstone(group_id, topic, *partition));
                } else {
                    all_expired = false;
                }
            }
        }
        all_expired && is_empty
    }

    fn is_expired(&self, now_ms: i64, retention: &Retention, offset: &CommittedOffset) -> bool {
        if let Some(expire_ms) = offset.expire_timestamp_ms {
            return now_ms >= expire_ms;
        }
        let since = match retention {
            Retention::Kept => return false,
            Retention::NotBefore(since) => offset.commit_timestamp_ms.max(*since),
            Retention::SinceEmpty(since) if *since >= 0 => *since,
            Retention::SinceEmpty(_) | Retention::SinceCommit => offset.commit_timestamp_ms,
        };
        now_ms.saturating_sub(since) >= self.config.offsets_retention_ms
    }
}

fn retention_of(group: &Group) -> Retention {
    if group.protocol_type.is_none() {
        Retention::SinceCommit
    } else if group.state() == GroupState::Empty {
        Retention::SinceEmpty(group.state_since_ms())
    } else if group.state() == GroupState::Stable
        && group.uses_consumer_protocol()
        && group.knows_subscription()
    {
        Retention::SinceCommit
    } else {
        Retention::Kept
    }
}

/// Kafka counts from the commit even if the group has just become empty, so a restart can lose the offsets of idle
/// partitions. Here they are kept as long as those of a classic group.
fn consumer_retention_of(group: &ConsumerGroup) -> Retention {
    match group.unchanged_since_ms() {
        _ if !group.is_empty() => Retention::SinceCommit,
        Some(since_ms) => Retention::NotBefore(since_ms),
        None => Retention::Kept,
    }
}
