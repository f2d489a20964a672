//! Commits the group offsets of a recovery point in the target.
//!
//! They get no leader epoch, because the target has other epochs and a consumer would assume a truncation.
//!
//! Of a share group, only the start offsets are copied. Writing one also forgets which later records are finished.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_client::admin::GroupType;
use headwater_client::mirror::{PointGroup, RecoveryPoint};
use headwater_client::{Admin, ClientError, ErrorCode, OffsetAndMetadata};
use headwater_error::{Explain, shell_word};
use headwater_record::TopicPartition;
use tokio::time::Instant;

use super::points::Parts;
use super::topic::Topic;
use super::{Context, Role};
use crate::error::{Error, Result};
use crate::selection::matches;
use crate::source::{GroupOffsets, SourceGroup};

/// How often unchanged offsets are written again. They would expire in the target, where their group has no members.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(600);
/// How often a group with unchanged offsets is checked for consumers in the target.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Groups(BTreeMap<String, Group>);

#[derive(Default)]
struct Group {
    /// What this run has written. Any other offset in these partitions comes from a consumer.
    written: GroupOffsets,
    written_at: Option<Instant>,
    checked_at: Option<Instant>,
    /// Whether a commit has failed, which may still have been applied.
    is_uncertain: bool,
    status: Status,
    is_share: bool,
}

/// What the last attempt to copy a group's offsets has found. Any status can follow any other.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Status {
    #[default]
    Copying,
    /// The target has rejected offsets, or has higher ones.
    Incomplete,
    /// Consumers have used the group in the target, so no offsets are copied.
    InUse,
}

impl Groups {
    pub(super) fn copied(&self) -> Vec<String> {
        let copied =
            self.0.iter().filter(|(_, group)| !group.written.is_empty() && group.status != Status::InUse);
        copied.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn is_stopped(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|group| group.status != Status::Copying)
    }

    /// Makes the next copy look at the groups in the target, even if their offsets have not changed.
    pub(super) fn check_again(&mut self) {
        for group in self.0.values_mut() {
            group.checked_at = None;
        }
    }

    pub(super) async fn copy(
        &mut self,
        context: &Context<'_>,
        topics: &BTreeMap<String, Topic>,
        parts: &Parts,
    ) -> Result<()> {
        let Context { source, options, job, .. } = context;
        let found = by_name(&mut parts.iter().map(|(name, part)| (topics[name].mirror.topic.as_str(), part)));
        // A reversed topic was the source before. Its groups have had members in the target, but these have moved to
        // the other cluster, so they do not count as a use.
        let reversed = topics.values().filter(|topic| topic.notes.is_reversed);
        let reversed = &reversed.map(|topic| topic.mirror.topic.clone()).collect();
        // A cluster does not list the groups that the user may not describe.
        let may_be_hidden = source.admin().is_some() && context.role != Role::Promoter;
        for pattern in &options.groups.include {
            if !found.keys().any(|name| matches(pattern, name)) && (pattern != "*" || may_be_hidden) {
                job.warn(format!("found no offsets of a group `{pattern}` in the copied topics"));
            }
        }
        self.0.retain(|name, _| found.contains_key(name));
        let mut outcome = Ok(());
        for (name, SourceGroup { is_share, offsets: wanted }) in found {
            if is_share {
                let settings =
                    if source.admin().is_some() { ", and its settings are not copied" } else { "" };
                job.warn(format!(
                    "the share group `{name}` gets all records after its start offsets, even finished ones{settings}"
                ).with_hint("its first redrive sends back all its dead letters, even those that were sent back before"));
            }
            let group = self.0.entry(name.clone()).or_default();
            group.is_share = is_share;
            let is_checked = group.checked_at.is_some_and(|time| job.env().now() - time < CHECK_INTERVAL);
            if is_checked && group.has_written(&wanted) {
                continue;
            }
            match group.commit(context, &name, wanted.clone(), reversed).await {
                Err(error) if error.retriable() => outcome = Err(Error::Target(error)),
                Err(error) => {
                    if group.status != Status::InUse {
                        group.status = Status::Incomplete;
                    }
                    job.warn(error.context(&format!("the offsets of the group `{name}` are not copied")))
                }
                Ok(()) if group.status == Status::InUse => {
                    let problem = format!(
                        "the group `{name}` has been used in the target, so its offsets are not copied"
                    );
                    // A writable topic gets no more offsets, even if the command runs again.
                    let has_last_offsets = context.promotes() || context.role == Role::Promoter;
                    if has_last_offsets {
                        job.warn(problem.with_hint(&reset_hint(&name, &wanted)));
                    } else {
                        job.warn(problem.with_hint("to copy them, delete it there"));
                    }
                }
                Ok(()) => {}
            }
        }
        outcome
    }
}

impl Group {
    fn has_written(&self, offsets: &GroupOffsets) -> bool {
        offsets.iter().all(|(partition, offset)| self.written.get(partition) == Some(offset))
    }

    async fn commit(
        &mut self,
        context: &Context<'_>,
        name: &str,
        mut wanted: GroupOffsets,
        reversed: &BTreeSet<String>,
    ) -> std::result::Result<(), ClientError> {
        let target = context.target;
        let now = context.job.env().now();
        let (has_members, had_members) = match target.describe_groups(&[name]).await?.remove(name) {
            Some(Ok(group))
                if group.state != "Dead" && (group.group_type == GroupType::Share) != self.is_share =>
            {
                let message =
                    Some(format!("the target has a {} group of that name", group.group_type.name()));
                let code = ErrorCode::InconsistentGroupProtocol;
                let subject = format!("group {name}");
                return Err(ClientError::Rejected { code, subject, message });
            }
            // Only a member gives a group its protocol type, but a share group always has one.
            Some(Ok(group)) => (!group.members.is_empty(), !self.is_share && !group.protocol_type.is_empty()),
            Some(Err(error)) if !error.is(ErrorCode::GroupIdNotFound) => return Err(error),
            _ => (false, false),
        };
        let stored = target.stable_group_offsets(name).await?;
        self.checked_at = Some(now);
        // A group that was deleted in the target gets its offsets again.
        let is_stored = |partition: &TopicPartition| stored.get(partition).is_some_and(Option::is_some);
        self.written.retain(|partition, _| is_stored(partition));
        let was_in_use = self.status == Status::InUse;
        let mut is_in_use =
            has_members || (was_in_use && reversed.is_empty() && wanted.keys().any(is_stored));
        let mut ahead = BTreeSet::new();
        for (partition, offset) in &wanted {
            let Some(Some(stored)) = stored.get(partition) else { continue };
            let is_from_before_the_switch =
                reversed.contains(&*partition.topic) && stored.offset < offset.offset;
            if is_from_before_the_switch || stored.offset == offset.offset {
                continue;
            }
            let is_from_consumer = match self.written.get(partition) {
                Some(written) if !self.is_uncertain => written.offset != stored.offset,
                // Only a consumer commits a leader epoch. One that assigns its partitions itself is never a member.
                _ => {
                    if stored.offset > offset.offset && is_copied(context, partition, stored.offset) {
                        ahead.insert(partition.clone());
                    }
                    stored.leader_epoch.is_some() || (had_members && reversed.is_empty())
                }
            };
            is_in_use |= is_from_consumer;
        }
        if is_in_use {
            self.status = Status::InUse;
            return Ok(());
        }
        if ahead.is_empty() {
            self.status = Status::Copying;
        } else {
            // Either a consumer has committed in the target, or the group was reset in the source since the last run.
            self.status = Status::Incomplete;
            wanted.retain(|partition, _| !ahead.contains(partition));
            context.job.warn(
                format!(
                    "the group `{name}` has higher offsets in the target than in the source, so these \
                     stay as they are"
                )
                .with_hint("to copy the lower ones, delete the group in the target"),
            );
        }
        if self.has_written(&wanted) && self.written_at.is_some_and(|time| now - time < RENEWAL_INTERVAL) {
            return Ok(());
        }
        self.is_uncertain = true;
        let mut changed = wanted.clone();
        if self.is_share {
            changed
                .retain(|partition, offset| stored.get(partition).and_then(Option::as_ref) != Some(offset));
        }
        write_offsets(target, name, self.is_share, &changed).await?;
        self.written = wanted;
        self.is_uncertain = false;
        self.written_at = Some(now);
        Ok(())
    }
}

/// Returns whether a partition of the target reaches `offset`. One that is being copied again may not.
fn is_copied(context: &Context<'_>, target: &TopicPartition, offset: i64) -> bool {
    let partitions = context.partitions.lock();
    partitions
        .values()
        .any(|one| one.target == *target && one.log.is_some_and(|log| offset <= log.high_watermark))
}

/// Returns the commands that give a group these offsets.
pub(crate) fn reset_hint(group: &str, offsets: &GroupOffsets) -> String {
    let group = shell_word(group, "GROUP");
    let mut topics = BTreeMap::<&str, Vec<String>>::new();
    for (name, at) in offsets {
        topics.entry(&name.topic).or_default().push(format!("{}:{}", name.partition, at.offset));
    }
    let command = |(topic, to): (&str, Vec<String>)| {
        format!("`headwater group reset {group} --topic {topic} --to {}`", to.join(","))
    };
    format!(
        "to move it to the recovery point, stop its consumers and run {}",
        Vec::from_iter(topics.into_iter().map(command)).join(" and ")
    )
}

pub(crate) async fn write_offsets(
    target: &Admin,
    group: &str,
    is_share: bool,
    offsets: &GroupOffsets,
) -> std::result::Result<(), ClientError> {
    let outcomes = if is_share {
        target.alter_share_group_offsets(group, offsets).await?
    } else {
        target.alter_group_offsets(group, offsets).await?
    };
    outcomes.into_values().collect()
}

/// Returns the groups in the parts of a recovery point, which are given with the names of their topics.
pub(crate) fn by_name(
    parts: &mut dyn Iterator<Item = (&str, &RecoveryPoint)>,
) -> BTreeMap<String, SourceGroup> {
    let mut groups = BTreeMap::<String, SourceGroup>::new();
    for (topic, part) in parts {
        for PointGroup { name, is_share, offsets, .. } in part.groups.iter().cloned() {
            let Some(name) = name else { continue };
            if offsets.is_empty() {
                continue;
            }
            let group = groups.entry(name).or_default();
            group.is_share = is_share;
            for (index, offset, metadata) in offsets {
                let at = OffsetAndMetadata { offset, leader_epoch: None, metadata };
                group.offsets.insert(TopicPartition::new(topic, index), at);
            }
        }
    }
    groups
}

/// Limits the offsets of groups to the copied logs, which begin at `starts`. An offset outside would make a consumer
/// reset its position.
pub(super) fn limit(context: &Context<'_>, topic: &Topic, starts: &[i64], part: &mut RecoveryPoint) {
    for PointGroup { name, is_share, offsets, .. } in &mut part.groups {
        offsets.retain(|(index, ..)| (*index as usize) < starts.len());
        if *is_share {
            // Without a start offset, a share group would skip the records that are waiting in a partition.
            let known = BTreeSet::from_iter(offsets.iter().map(|one| one.0));
            let unread = (0..).zip(starts).filter(|(index, _)| !known.contains(index));
            offsets.extend(unread.map(|(index, start)| (index, *start, String::new())));
        }
        for (index, offset, _) in offsets {
            let start = starts[*index as usize];
            let end = part.partitions[*index as usize].end;
            *offset = end.min(*offset);
            if *offset < start && topic.notes.has_start {
                *offset = start;
                context.job.warn(format!(
                    "the group `{}` has not read all records of `{}` before the start of the copy, and skips them",
                    name.as_deref().unwrap_or_default(),
                    topic.source.name
                ));
            }
        }
    }
}
