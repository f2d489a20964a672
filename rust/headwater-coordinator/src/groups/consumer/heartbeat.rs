//! ConsumerGroupHeartbeat: joining, staying and leaving.

use super::group::{AWAY_EPOCH, ConsumerGroup, Current, JOIN_EPOCH, Member, Profile, Subscription};
use super::message::{ConsumerHeartbeat, ConsumerHeartbeatReply};
use super::records::{Change, encode};
use super::{ConsumerGroups, Context, Waiter, migration, write};
use crate::groups::group::Group;
use crate::groups::records::{NAME_BYTES_MAX, group_tombstone};
use crate::groups::{GroupConfig, GroupError, GroupReply, GroupShard, GroupType, Name};
use crate::shard::{Decision, Record, ReplyToken};

/// The heartbeat interval of a member that waits for partitions, which it can only get in a response. Holding the
/// response instead would delay the commits behind it on the connection.
const WAITING_INTERVAL_MS: i32 = 200;

impl ConsumerGroups {
    /// Handles a heartbeat. `classic` is the classic group with this id, if there is one.
    pub(in crate::groups) fn heartbeat(
        &mut self,
        context: Context<'_>,
        token: ReplyToken,
        request: ConsumerHeartbeat,
        classic: Option<&Group>,
    ) -> Result<Decision<GroupShard>, GroupError> {
        check(context.config, &request)?;
        let group_id = &request.group_id;
        let member_id = &request.member_id;
        let mut created = ConsumerGroup::default();
        let mut records = Vec::new();
        let group = match (self.get(group_id), classic) {
            (Some(group), _) => group,
            (None, _) if request.member_epoch == JOIN_EPOCH => {
                records = self.tombstones(group_id);
                if let Some(classic) = classic {
                    let changes = migration::upgrade(context.config, classic)?;
                    records.extend(encode(group_id, &changes));
                    records.extend(group_tombstone(group_id));
                    for change in changes {
                        created.apply(change);
                    }
                }
                &created
            }
            // The group may have become classic when this member's session expired. It can join again.
            (None, Some(classic)) if classic.uses_consumer_protocol() && request.member_epoch > 0 => {
                return Err(GroupError::UnknownMemberId);
            }
            (None, Some(_)) => return Err(GroupError::WrongType(GroupType::Classic)),
            (None, None) => return Err(GroupError::GroupIdNotFound),
        };
        if request.member_epoch < JOIN_EPOCH {
            let records = encode(group_id, &group.departure(&request)?);
            self.keep_alive(context, group_id, member_id);
            let reply = ConsumerHeartbeatReply {
                member_epoch: request.member_epoch,
                interval_ms: 0,
                assignment: None,
            };
            return Ok(self.change(
                context,
                group_id,
                records,
                Some((token, GroupReply::ConsumerHeartbeat(reply))),
            ));
        }
        let profile = updated_profile(group.sender(&request)?, &request);
        let pattern_key = profile.subscription.pattern_key.clone();
        let matches = match group.changed_matches(&profile.subscription, &request) {
            Ok(matches) => matches,
            Err(pattern) => return Ok(Decision::reply(token, GroupReply::MatchPattern(pattern))),
        };
        let is_match_confirmed = matches.is_none();
        records.extend(encode(group_id, &group.admit(context.config, member_id, profile, matches)?));
        if is_match_confirmed
            && let Some(key) = pattern_key
            && let Some(group) = self.groups.get_mut(group_id)
            && let Some(matches) = group.patterns.get_mut(&key)
        {
            matches.version = matches.version.max(request.catalog.version());
        }
        let is_full = request.rebalance_timeout_ms.is_some()
            && request.owned.is_some()
            && (request.topics.is_some() || request.pattern.is_some());
        let waiter = Waiter {
            token,
            member_id: member_id.clone(),
            epoch: request.member_epoch,
            owned: request.owned,
            is_full,
            classic_protocol: None,
        };
        Ok(self.answer_after(context, group_id, records, waiter))
    }

    /// Moves a member towards the target, and answers its heartbeat or its JoinGroup request.
    pub(super) fn answer(
        &mut self,
        context: Context<'_>,
        group_id: &Name,
        waiter: Waiter,
    ) -> Decision<GroupShard> {
        self.keep_alive(context, group_id, &waiter.member_id);
        let found = self.get(group_id).and_then(|group| Some((group, group.members.get(&waiter.member_id)?)));
        let Some((group, member)) = found.filter(|(_, member)| member.current.epoch != AWAY_EPOCH) else {
            return Decision::reply(waiter.token, waiter.failure(GroupError::UnknownMemberId));
        };
        let next = group.reconcile(member, waiter.epoch, waiter.owned.as_deref());
        debug_assert!(
            next.iter()
                .flat_map(Current::owned)
                .all(|one| member.current.owned_since(one).is_some() || !group.is_owned(one)),
            "a member gets a partition that another one still owns"
        );
        let current = next.as_ref().unwrap_or(&member.current);
        let reply = if waiter.classic_protocol.is_some() {
            let epoch = current.epoch;
            let timeout_ms = member.profile.rebalance_timeout_ms;
            self.joined(context.after(timeout_ms), group_id, &waiter, epoch)
        } else {
            let mut interval_ms =
                context.config.catalog.group_number(group_id, "consumer.heartbeat.interval.ms", 5_000);
            if current.assigned.len() < member.target.len() || group.target_epoch() < group.epoch {
                interval_ms = interval_ms.min(WAITING_INTERVAL_MS);
            }
            let has_missed_reply = waiter.epoch != member.current.epoch;
            let sends = waiter.is_full || has_missed_reply || current.assigned != member.current.assigned;
            let assignment = sends.then(|| current.assigned.keys().copied().collect());
            GroupReply::ConsumerHeartbeat(ConsumerHeartbeatReply {
                member_epoch: current.epoch,
                interval_ms,
                assignment,
            })
        };
        let change = next.map(|next| Change::current(&waiter.member_id, next));
        Decision::write(encode(group_id, change.as_slice()), waiter.token, reply)
    }

    /// Writes `records`, and answers when they are replayed and the target is up to date.
    pub(super) fn answer_after(
        &mut self,
        context: Context<'_>,
        group_id: &Name,
        records: Vec<Record>,
        waiter: Waiter,
    ) -> Decision<GroupShard> {
        let due_ms = self.get(group_id).and_then(|group| group.target_due_ms(context, group_id));
        if records.is_empty() && due_ms.is_none_or(|due_ms| due_ms > context.now_ms) {
            return self.answer(context, group_id, waiter);
        }
        let token = waiter.token;
        self.waiters.entry(group_id.clone()).or_default().push_back(waiter);
        self.review_at(group_id, context.now_ms);
        write(group_id, records, Some(token))
    }
}

impl ConsumerGroup {
    /// Returns the member that has sent a heartbeat; `None` if it joins.
    fn sender(&self, request: &ConsumerHeartbeat) -> Result<Option<&Member>, GroupError> {
        let instance_id = request.instance_id.as_ref();
        if request.member_epoch == JOIN_EPOCH {
            // A static member with the classic protocol does not say when it leaves, so it can always be replaced.
            let is_taken = self.static_member(instance_id).is_some_and(|(id, member)| {
                *id != request.member_id
                    && member.current.epoch > JOIN_EPOCH
                    && member.profile.classic.is_none()
            });
            return if is_taken { Err(GroupError::UnreleasedInstanceId) } else { Ok(None) };
        }
        let member = self.member(&request.member_id, instance_id)?;
        let current = &member.current;
        let has_missed_reply = request.member_epoch == current.previous_epoch
            && request
                .owned
                .as_ref()
                .is_some_and(|owned| owned.iter().all(|one| current.owned_since(one).is_some()));
        if member.profile.classic.is_some() {
            Err(GroupError::UnknownMemberId)
        } else if request.member_epoch == current.epoch || has_missed_reply {
            Ok(Some(member))
        } else {
            Err(GroupError::FencedMemberEpoch)
        }
    }

    /// Returns the new topics of a subscription's pattern, if they have changed. The error is a pattern that the sender
    /// must match first.
    fn changed_matches(
        &self,
        subscription: &Subscription,
        request: &ConsumerHeartbeat,
    ) -> Result<Option<Change>, Name> {
        let Some((key, pattern)) = subscription.pattern_key.as_ref().zip(subscription.pattern()) else {
            return Ok(None);
        };
        let known = self.patterns.get(key);
        match &request.matched {
            _ if known.is_some_and(|known| known.version >= request.catalog.version()) => Ok(None),
            Some((matched, topics)) if **matched == *pattern => {
                let is_new = known.is_none_or(|known| known.topics != *topics);
                Ok(is_new.then(|| Change::Pattern(key.clone(), Some(topics.clone()))))
            }
            _ => Err(pattern.into()),
        }
    }

    /// Returns the changes that add a member or update its profile. A static member takes the place of the one with its
    /// instance id.
    pub(super) fn admit(
        &self,
        config: &GroupConfig,
        member_id: &Name,
        profile: Profile,
        matches: Option<Change>,
    ) -> Result<Vec<Change>, GroupError> {
        let known = self.members.get_key_value(member_id);
        let before = self.static_member(profile.instance_id.as_ref()).or(known);
        if before.is_none() && self.members.len() >= config.consumer.size_max {
            return Err(GroupError::GroupMaxSizeReached);
        }
        let keeps_target = before.is_some_and(|(id, Member { profile: old, .. })| {
            (known.is_none() || id == member_id)
                && (&old.subscription, &old.assignor, &old.instance_id)
                    == (&profile.subscription, &profile.assignor, &profile.instance_id)
        });
        let mut changes = Vec::new();
        if !keeps_target || matches.is_some() {
            changes.push(self.next_epoch());
        }
        changes.extend(matches);
        match before {
            Some((id, old)) if id != member_id || old.current.epoch == AWAY_EPOCH => {
                changes.extend(Change::removal(id));
                changes.push(Change::profile(member_id, profile));
                changes.push(Change::target(member_id, old.target.clone()));
                changes.push(Change::current(member_id, reserved(old, JOIN_EPOCH)));
            }
            Some((_, old)) if old.profile == profile => {}
            _ => changes.push(Change::profile(member_id, profile)),
        }
        Ok(changes)
    }

    fn departure(&self, request: &ConsumerHeartbeat) -> Result<Vec<Change>, GroupError> {
        let member = self.member(&request.member_id, request.instance_id.as_ref())?;
        Ok(match request.member_epoch {
            AWAY_EPOCH => vec![Change::current(&request.member_id, reserved(member, AWAY_EPOCH))],
            _ => [self.next_epoch()].into_iter().chain(Change::removal(&request.member_id)).collect(),
        })
    }
}

/// Returns the assignment that is kept for the next process of a static member.
fn reserved(member: &Member, epoch: i32) -> Current {
    let assigned = member.current.assigned.keys().map(|partition| (*partition, JOIN_EPOCH)).collect();
    Current { epoch, assigned, ..Current::default() }
}

fn updated_profile(member: Option<&Member>, request: &ConsumerHeartbeat) -> Profile {
    let old = member.map(|member| member.profile.clone()).unwrap_or_default();
    let subscription = if request.topics.is_none() && request.pattern.is_none() && request.user == old.user {
        old.subscription
    } else {
        let topics = request.topics.clone().unwrap_or_else(|| old.subscription.topics.to_vec());
        Subscription::new(topics, request.pattern.as_deref().or(old.subscription.pattern()), &request.user)
    };
    Profile {
        instance_id: request.instance_id.clone().or(old.instance_id),
        rack_id: request.rack_id.clone().or(old.rack_id),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        user: request.user.clone(),
        subscription,
        rebalance_timeout_ms: request.rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
        assignor: request.assignor.clone().or(old.assignor),
        classic: None,
    }
}

fn check(config: &GroupConfig, request: &ConsumerHeartbeat) -> Result<(), GroupError> {
    let joins = request.member_epoch == JOIN_EPOCH;
    let is_blank = |name: &Name| name.trim().is_empty();
    let names = [&request.group_id, &request.member_id, &request.client_id, &request.user].into_iter();
    let names = names.chain(&request.instance_id).chain(&request.rack_id).chain(&request.pattern);
    let mut names = names.chain(request.topics.iter().flatten());
    let problems = [
        (is_blank(&request.group_id), "the group id is empty"),
        (is_blank(&request.member_id), "the member id is empty"),
        (request.instance_id.as_ref().is_some_and(is_blank), "the instance id is empty"),
        (request.rack_id.as_ref().is_some_and(is_blank), "the rack id is empty"),
        // Half the limit of a name, because the key of a pattern's record combines the pattern and the user.
        (
            names.any(|name| name.len() > NAME_BYTES_MAX / 2),
            "a name or the pattern is longer than 16,383 bytes",
        ),
        (
            request.pattern.as_ref().is_some_and(|pattern| pattern.contains('\0')),
            "the pattern contains a zero byte",
        ),
        (request.member_epoch < AWAY_EPOCH, "the member epoch is below -2"),
        (
            request.member_epoch == AWAY_EPOCH && request.instance_id.is_none(),
            "member epoch -2 needs an instance id",
        ),
        (joins && request.rebalance_timeout_ms.is_none(), "a join needs a rebalance timeout"),
        (
            joins && !request.owned.as_ref().is_some_and(Vec::is_empty),
            "a join needs an empty list of partitions",
        ),
        (joins && request.topics.is_none() && request.pattern.is_none(), "a join needs topics or a pattern"),
    ];
    if let Some((_, problem)) = problems.into_iter().find(|(applies, _)| *applies) {
        return Err(GroupError::InvalidRequest(problem));
    }
    let is_offered = |name: &str| config.consumer.assignors.iter().any(|assignor| assignor.name() == name);
    if request.assignor.as_deref().is_none_or(is_offered) {
        Ok(())
    } else {
        Err(GroupError::UnsupportedAssignor)
    }
}
