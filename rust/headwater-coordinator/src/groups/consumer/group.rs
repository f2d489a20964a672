//! The state of one consumer group, as a function of its records.
//!
//! Compaction and rewrites drop and reorder records, so [`ConsumerGroup::apply`] accepts them in any order. For a
//! moment, two members may therefore seem to own a partition, or to have the same instance id. That is why the indexes
//! keep a count for each key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use headwater_record::Uuid;

use super::records::{Change, MemberChange};
use crate::groups::{GroupError, GroupState, Name, Partition, Partitions};

/// The member epoch that joins.
pub(super) const JOIN_EPOCH: i32 = 0;
/// The member epoch of a static member that has left and will return.
pub(super) const AWAY_EPOCH: i32 = -2;
/// The epoch of a new group and of its empty target.
pub(super) const FIRST_EPOCH: i32 = 1;

/// Debug builds check the indexes after each record if they have at most this many entries. The check rebuilds them, so
/// it would be too slow for a large group.
const VALIDATED_ENTRIES_MAX: usize = 32;

/// What a member subscribes to.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subscription {
    /// Sorted, without repetitions.
    pub(super) topics: Arc<[Name]>,
    /// The key of the pattern's topics. Users may see different topics, so after a login, the pattern is followed by a
    /// zero byte and the user.
    pub(super) pattern_key: Option<Name>,
}

impl Subscription {
    pub(super) fn new(mut topics: Vec<Name>, pattern: Option<&str>, user: &str) -> Arc<Self> {
        topics.sort();
        topics.dedup();
        let pattern_key = pattern.filter(|pattern| !pattern.is_empty()).map(|pattern| match user {
            "" => Name::from(pattern),
            _ => Name::from(format!("{pattern}\0{user}")),
        });
        Arc::new(Subscription { topics: topics.into(), pattern_key })
    }

    pub(super) fn pattern(&self) -> Option<&str> {
        self.pattern_key.as_ref()?.split('\0').next()
    }
}

/// What a member has said about itself.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Profile {
    pub(super) instance_id: Option<Name>,
    pub(super) rack_id: Option<Name>,
    pub(super) client_id: Name,
    pub(super) client_host: Name,
    pub(super) user: Name,
    pub(super) subscription: Arc<Subscription>,
    pub(super) rebalance_timeout_ms: i32,
    pub(super) assignor: Option<Name>,
    pub(super) classic: Option<ClassicProfile>,
}

/// The part of a profile that only members with the classic protocol have.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ClassicProfile {
    pub(super) session_timeout_ms: i32,
    /// In order of preference.
    pub(super) protocols: Vec<(Name, Bytes)>,
}

/// Partitions, each with the member epoch since which the member has owned it (KIP-1251).
pub(super) type Held = BTreeMap<Partition, i32>;

/// The current assignment of a member. Only this makes it the owner of a partition.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Current {
    pub(super) epoch: i32,
    /// The epoch that the member still has if it has missed a response.
    pub(super) previous_epoch: i32,
    pub(super) assigned: Held,
    /// What the member must give up, but still owns.
    pub(super) revoking: Held,
}

impl Current {
    pub(super) fn owned(&self) -> impl Iterator<Item = &Partition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    pub(super) fn owned_since(&self, partition: &Partition) -> Option<i32> {
        self.assigned.get(partition).or_else(|| self.revoking.get(partition)).copied()
    }
}

/// A member exists while it has any of its three records. A missing one counts as empty.
#[derive(Debug, Default)]
pub(super) struct Member {
    pub(super) profile: Profile,
    pub(super) target: Partitions,
    pub(super) current: Current,
    has_profile: bool,
    has_target: bool,
    has_current: bool,
}

/// The topics that match a pattern.
#[derive(Debug)]
pub(super) struct Matches {
    pub(super) topics: Vec<Name>,
    /// The latest version of the metadata that has given these topics; 0 if unknown. Not durable.
    pub(super) version: u64,
}

#[derive(Debug, Default)]
pub(in crate::groups) struct ConsumerGroup {
    /// Whether the group has its own record. Without it, the others are left over from a migration or a deletion.
    pub(super) exists: bool,
    pub(super) epoch: i32,
    pub(super) topics_hash: i64,
    /// The group epoch and the time at which the target was computed.
    pub(super) assigned: Option<(i32, i64)>,
    pub(super) members: BTreeMap<Name, Member>,
    /// By [`Subscription::pattern_key`].
    pub(super) patterns: BTreeMap<Name, Matches>,

    /// Members with equal subscriptions share the one in this index.
    pub(super) subscriptions: BTreeMap<Arc<Subscription>, usize>,
    /// How many different subscriptions and patterns contain each topic.
    pub(super) topics: BTreeMap<Name, usize>,
    owners: BTreeMap<Partition, usize>,
    /// Instance id and member id.
    instances: BTreeSet<(Name, Name)>,

    /// False if the target may be wrong although it has the group's epoch: after loading, a failed write, or a change of
    /// the topics. Not durable.
    pub(super) is_target_checked: bool,
    /// The log has rejected a record as too large, so the group does not try to become one classic record. Not durable.
    pub(super) is_too_large: bool,
    /// How many partitions of each topic the target may have. Not durable.
    pub(super) paid_partitions: BTreeMap<Uuid, i32>,
    /// When the budget last had no room for the other partitions; `None` if all are paid for. Not durable.
    pub(super) over_budget_at_ms: Option<i64>,
}

impl ConsumerGroup {
    pub(super) fn apply(&mut self, change: Change) {
        match change {
            Change::Group(value) => {
                self.exists = value.is_some();
                (self.epoch, self.topics_hash) = value.unwrap_or_default();
            }
            Change::Assigned(value) => self.assigned = value,
            Change::Member(member_id, change) => self.apply_to_member(member_id, change),
            Change::Pattern(key, topics) => {
                if self.patterns.get(&key).map(|old| &old.topics) == topics.as_ref() {
                    return;
                }
                if let Some(old) = self.patterns.remove(&key) {
                    count(&mut self.topics, &old.topics, -1);
                }
                if let Some(topics) = topics {
                    count(&mut self.topics, &topics, 1);
                    self.patterns.insert(key, Matches { topics, version: 0 });
                }
            }
        }
        if self.members.len() + self.owners.len() + self.topics.len() <= VALIDATED_ENTRIES_MAX {
            debug_assert!(self.has_valid_indexes(), "{self:?}");
        }
    }

    fn apply_to_member(&mut self, member_id: Name, change: MemberChange) {
        let mut member = self.members.remove(&member_id).unwrap_or_default();
        match change {
            MemberChange::Profile(profile) => {
                if member.has_profile {
                    self.unindex(&member_id, &member.profile);
                }
                member.has_profile = profile.is_some();
                member.profile = match profile {
                    Some(profile) => self.index(&member_id, profile),
                    None => Profile::default(),
                };
            }
            MemberChange::Target(target) => {
                member.has_target = target.is_some();
                member.target = target.unwrap_or_default();
            }
            MemberChange::Current(current) => {
                member.has_current = current.is_some();
                count(&mut self.owners, member.current.owned(), -1);
                member.current = current.unwrap_or_default();
                count(&mut self.owners, member.current.owned(), 1);
            }
        }
        if member.has_profile || member.has_target || member.has_current {
            self.members.insert(member_id, member);
        }
        if self.members.is_empty() {
            // Emptied maps keep memory, and an unused group stays for days.
            (self.members, self.subscriptions, self.owners, self.instances) = Default::default();
        }
    }

    fn index(&mut self, member_id: &Name, mut profile: Profile) -> Profile {
        match self.subscriptions.get_key_value(&profile.subscription) {
            Some((shared, _)) => profile.subscription = shared.clone(),
            None => count(&mut self.topics, profile.subscription.topics.iter(), 1),
        }
        count(&mut self.subscriptions, [&profile.subscription], 1);
        if let Some(instance_id) = &profile.instance_id {
            self.instances.insert((instance_id.clone(), member_id.clone()));
        }
        profile
    }

    fn unindex(&mut self, member_id: &Name, profile: &Profile) {
        count(&mut self.subscriptions, [&profile.subscription], -1);
        if !self.subscriptions.contains_key(&profile.subscription) {
            count(&mut self.topics, profile.subscription.topics.iter(), -1);
        }
        if let Some(instance_id) = &profile.instance_id {
            self.instances.remove(&(instance_id.clone(), member_id.clone()));
        }
    }

    pub(super) fn has_records(&self) -> bool {
        self.exists || self.assigned.is_some() || !self.members.is_empty() || !self.patterns.is_empty()
    }

    pub(in crate::groups) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(in crate::groups) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// Returns when the target was computed, unless the group has changed since.
    pub(in crate::groups) fn unchanged_since_ms(&self) -> Option<i64> {
        self.assigned.filter(|(epoch, _)| *epoch >= self.epoch).map(|(_, at_ms)| at_ms)
    }

    pub(super) fn target_epoch(&self) -> i32 {
        self.assigned.map_or(FIRST_EPOCH, |(epoch, _)| epoch)
    }

    /// Returns the change that asks for a new target. Write it before the change that makes the target outdated. Otherwise
    /// a crash between the two would leave a changed group with a target that seems up to date.
    pub(super) fn next_epoch(&self) -> Change {
        Change::Group(Some((self.epoch.max(FIRST_EPOCH).saturating_add(1), self.topics_hash)))
    }

    pub(super) fn is_owned(&self, partition: &Partition) -> bool {
        self.owners.contains_key(partition)
    }

    pub(super) fn has_reached_target(&self, Member { current, target, .. }: &Member) -> bool {
        current.epoch == self.target_epoch()
            && current.revoking.is_empty()
            && current.assigned.keys().eq(target)
    }

    pub(super) fn state(&self) -> GroupState {
        if self.is_empty() {
            GroupState::Empty
        } else if self.target_epoch() < self.epoch {
            GroupState::Assigning
        } else if self.members.values().all(|member| self.has_reached_target(member)) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    pub(super) fn static_member(&self, instance_id: Option<&Name>) -> Option<(&Name, &Member)> {
        let instance_id = instance_id?;
        let (found, member_id) = self.instances.range((instance_id.clone(), Name::default())..).next()?;
        if found != instance_id {
            return None;
        }
        self.members.get_key_value(member_id)
    }

    /// Returns a member, which must be the current one of the instance id.
    pub(super) fn member(&self, member_id: &str, instance_id: Option<&Name>) -> Result<&Member, GroupError> {
        match self.static_member(instance_id) {
            Some((id, _)) if **id != *member_id => Err(GroupError::FencedInstanceId),
            None if instance_id.is_some() => Err(GroupError::UnknownMemberId),
            _ => self.members.get(member_id).ok_or(GroupError::UnknownMemberId),
        }
    }

    /// Returns the changes that delete all records of the group, its own first.
    pub(super) fn deletion(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        if self.exists {
            changes.push(Change::Group(None));
        }
        changes.extend(self.members.keys().flat_map(Change::removal));
        changes.extend(self.patterns.keys().map(|key| Change::Pattern(key.clone(), None)));
        if self.assigned.is_some() {
            changes.push(Change::Assigned(None));
        }
        changes
    }

    /// Returns whether the indexes match the members and patterns.
    pub(super) fn has_valid_indexes(&self) -> bool {
        let mut copy = ConsumerGroup::default();
        for (member_id, member) in &self.members {
            count(&mut copy.owners, member.current.owned(), 1);
            if member.has_profile {
                copy.index(member_id, member.profile.clone());
            }
        }
        for matches in self.patterns.values() {
            count(&mut copy.topics, &matches.topics, 1);
        }
        (&self.owners, &self.instances, &self.subscriptions, &self.topics)
            == (&copy.owners, &copy.instances, &copy.subscriptions, &copy.topics)
    }
}

/// Changes the counts of `keys`, and removes those that reach zero.
fn count<'a, K: Ord + Clone + 'a>(
    counts: &mut BTreeMap<K, usize>,
    keys: impl IntoIterator<Item = &'a K>,
    by: isize,
) {
    for key in keys {
        let count = counts.entry(key.clone()).or_default();
        *count = count.saturating_add_signed(by);
        if *count == 0 {
            counts.remove(key);
        }
    }
}
