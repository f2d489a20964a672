//! Computes the target of a group, and moves a member towards it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use headwater_record::Uuid;

use super::Context;
use super::assignor::{Assignor, Subscribed, Subscriber};
use super::group::{ConsumerGroup, Current, Held, Member};
use super::records::Change;
use crate::groups::sizes::PARTITION_BYTES;
use crate::groups::{GroupConfig, Name, Partition};

/// How often a group tries to pay for the partitions that its target lacks.
const PAYMENT_INTERVAL_MS: i64 = 10_000;

impl ConsumerGroup {
    /// Returns the assignor that most members name. On a tie, the order of the broker's list decides.
    pub(super) fn assignor(&self, config: &GroupConfig) -> Assignor {
        let votes = |assignor: &Assignor| {
            self.members
                .values()
                .filter(|member| member.profile.assignor.as_deref() == Some(assignor.name()))
                .count()
        };
        config.consumer.assignors.iter().copied().rev().max_by_key(votes).unwrap_or(Assignor::Uniform)
    }

    /// Returns when to compute the next target (KIP-1263); `None` if the present one is up to date.
    pub(super) fn target_due_ms(&self, context: Context<'_>, group_id: &str) -> Option<i64> {
        if self.is_target_checked && self.unchanged_since_ms().is_some() {
            let at_ms = self.over_budget_at_ms?;
            let has_clock_moved_back = at_ms > context.now_ms;
            return Some(if has_clock_moved_back {
                context.now_ms
            } else {
                at_ms.saturating_add(PAYMENT_INTERVAL_MS)
            });
        }
        let interval_ms = context.config.catalog.group_number(group_id, "consumer.assignment.interval.ms", 0);
        // The time can be in the future if it comes from the clock of another coordinator.
        let last = self.assigned.filter(|(_, at_ms)| *at_ms <= context.now_ms);
        Some(last.map_or(context.now_ms, |(_, at_ms)| at_ms.saturating_add(interval_ms.into())))
    }

    /// Returns the changes that delete the patterns without a subscriber.
    pub(super) fn unused_patterns(&self) -> Vec<Change> {
        let used: BTreeSet<&Name> =
            self.subscriptions.keys().filter_map(|one| one.pattern_key.as_ref()).collect();
        self.patterns
            .keys()
            .filter(|key| !used.contains(key))
            .map(|key| Change::Pattern(key.clone(), None))
            .collect()
    }

    /// Pays for the partitions that the next target adds: topics appear and grow without a request to the group. If
    /// `pay` rejects the bytes, the group continues with the partitions that it has.
    pub(super) fn pay_for_partitions(&mut self, context: Context<'_>, pay: impl FnOnce(usize) -> bool) {
        // A target that was loaded or converted from a classic group already counts.
        if self.paid_partitions.is_empty() {
            for (topic_id, _) in self.members.values().flat_map(|member| &member.target) {
                *self.paid_partitions.entry(*topic_id).or_default() += 1;
            }
        }
        let topics = self.topics.keys().filter_map(|name| context.config.catalog.topic(name));
        let wanted: BTreeMap<Uuid, i32> = topics.map(|topic| (topic.id, topic.partitions)).collect();
        let total =
            |counts: &BTreeMap<Uuid, i32>| counts.values().map(|count| (0..*count).len()).sum::<usize>();
        let added = total(&wanted).saturating_sub(total(&self.paid_partitions));
        if added == 0 || pay(added * PARTITION_BYTES) {
            self.paid_partitions = wanted;
            self.over_budget_at_ms = None;
        } else {
            self.paid_partitions.retain(|topic_id, _| wanted.contains_key(topic_id));
            self.over_budget_at_ms = Some(context.now_ms);
        }
    }

    /// Returns the changes that bring the target up to date. Its epoch comes last, so a partial target is outdated.
    pub(super) fn new_target(&self, context: Context<'_>) -> Vec<Change> {
        let targets = self.changed_targets(context.config);
        let hash = context.config.catalog.hash(self.topics.keys());
        let epoch = match self.unchanged_since_ms() {
            None => self.epoch,
            Some(_) if targets.is_empty() && hash == self.topics_hash => return Vec::new(),
            Some(_) => self.target_epoch().saturating_add(1),
        };
        let mut changes = Vec::new();
        if (epoch, hash) != (self.epoch, self.topics_hash) {
            changes.push(Change::Group(Some((epoch, hash))));
        }
        changes.extend(targets);
        changes.push(Change::Assigned(Some((epoch, context.now_ms))));
        changes
    }

    fn changed_targets(&self, config: &GroupConfig) -> Vec<Change> {
        // A static member keeps its rank when it returns with another member id.
        let mut members: Vec<(&Name, &Member)> = self.members.iter().collect();
        members
            .sort_by_key(|&(_, member)| (member.profile.instance_id.is_none(), &member.profile.instance_id));
        let mut classes = HashMap::new();
        let mut by_name: BTreeMap<&Name, Vec<usize>> = BTreeMap::new();
        let mut subscribers = Vec::with_capacity(members.len());
        for &(_, member) in &members {
            let subscription = &member.profile.subscription;
            let next = classes.len();
            let class = *classes.entry(Arc::as_ptr(subscription)).or_insert(next);
            if class == next {
                let matches = subscription.pattern_key.as_ref().and_then(|key| self.patterns.get(key));
                for topic in matches.into_iter().flat_map(|found| &found.topics).chain(&*subscription.topics)
                {
                    by_name.entry(topic).or_default().push(class);
                }
            }
            subscribers.push(Subscriber { class, previous: &member.target });
        }
        let topics = by_name.into_iter().filter_map(|(name, classes)| {
            let topic = config.catalog.topic(name)?;
            Some(Subscribed {
                id: topic.id,
                partitions: topic.partitions.min(*self.paid_partitions.get(&topic.id)?),
                classes,
            })
        });
        let mut topics: Vec<Subscribed> = topics.collect();
        topics.sort_by_key(|topic| topic.id);
        let targets = members.into_iter().zip(self.assignor(config).assign(&topics, &subscribers));
        let changed = targets.filter(|((_, member), target)| member.target != *target);
        changed.map(|((member_id, _), target)| Change::target(member_id, target)).collect()
    }

    /// Returns the next assignment of a member that has sent `epoch` and reports that it uses `owned`; `None` if it
    /// cannot move. It first gives up partitions, in its old epoch. Then it gets the target's epoch, and those of its
    /// new partitions that have no owner.
    pub(super) fn reconcile(
        &self,
        member: &Member,
        epoch: i32,
        owned: Option<&[Partition]>,
    ) -> Option<Current> {
        let Member { current, target, .. } = member;
        let may_use = |held: &Held| {
            !held.is_empty() && owned.is_none_or(|owned| owned.iter().any(|one| held.contains_key(one)))
        };
        if self.has_reached_target(member) || may_use(&current.revoking) {
            return None;
        }
        let (mut assigned, revoking): (Held, Held) =
            current.assigned.clone().into_iter().partition(|(partition, _)| target.contains(partition));
        if may_use(&revoking) {
            return Some(Current { epoch: current.epoch, previous_epoch: epoch, assigned, revoking });
        }
        let free = target.iter().filter(|one| !self.is_owned(one) || current.revoking.contains_key(one));
        assigned.extend(free.map(|partition| (*partition, self.target_epoch())));
        let next = Current {
            epoch: self.target_epoch(),
            previous_epoch: current.previous_epoch,
            assigned,
            revoking: Held::new(),
        };
        (next != *current).then_some(Current { previous_epoch: epoch, ..next })
    }
}
