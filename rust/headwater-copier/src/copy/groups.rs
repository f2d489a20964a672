//! Copies the committed offsets of groups.
//!
//! An offset beyond the end of the log would make a consumer reset its position. So offsets are limited to what the
//! target has committed, and are written again as that grows. They get no leader epoch, because the target has other
//! epochs and a consumer would assume a truncation.
//!
//! Of a share group, only the start offsets are copied. Writing one also forgets which later records are finished.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_client::admin::GroupType;
use headwater_client::{ClientError, ErrorCode, OffsetAndMetadata};
use headwater_error::Explain;
use headwater_record::TopicPartition;
use tokio::time::Instant;

use super::topic::Memo;
use super::{Context, Role};
use crate::error::{Error, Result};
use crate::selection::matches;
use crate::source::{GroupOffsets, SourceGroup};

/// How often unchanged offsets are written again. They would expire in the target, where their group has no members.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Groups(BTreeMap<String, Group>);

#[derive(Default)]
struct Group {
    /// What this run has written. Any other offset in these partitions comes from a consumer.
    written: GroupOffsets,
    written_at: Option<Instant>,
    /// Whether a commit has failed, which may still have been applied.
    is_uncertain: bool,
    is_in_use: bool,
    is_share: bool,
}

impl Groups {
    pub(super) fn copied(&self) -> Vec<String> {
        let copied = self.0.iter().filter(|(_, group)| !group.written.is_empty() && !group.is_in_use);
        copied.map(|(name, _)| name.clone()).collect()
    }

    /// `reversed` are the target topics that were the source before. Their groups have had members, but have moved.
    pub(super) async fn copy(&mut self, context: &Context<'_>, reversed: &BTreeSet<String>) -> Result<()> {
        let Context { source, options, job, .. } = context;
        let mut found = source.groups(&options.groups).await?;
        found
            .retain(|_, group| group.offsets.keys().any(|name| context.partitions.lock().contains_key(name)));
        // A cluster does not list the groups that the user may not describe.
        let may_be_hidden = source.admin().is_some() && context.role != Role::Promoter;
        for pattern in &options.groups.include {
            if !found.keys().any(|name| matches(pattern, name)) && (pattern != "*" || may_be_hidden) {
                job.warn(format!("found no offsets of a group `{pattern}` in the copied topics"));
            }
        }
        self.0.retain(|name, _| found.contains_key(name));
        let mut outcome = Ok(());
        for (name, SourceGroup { is_share, mut offsets }) in found {
            if is_share {
                add_unread_partitions(context, &mut offsets);
                let settings =
                    if source.admin().is_some() { ", and its settings are not copied" } else { "" };
                job.warn(format!(
                    "the share group `{name}` gets all records after its start offsets, even finished ones{settings}"
                ));
            }
            let (wanted, group) = (limited(context, &name, offsets), self.0.entry(name.clone()).or_default());
            group.is_share = is_share;
            let is_current =
                wanted.iter().all(|(partition, offset)| group.written.get(partition) == Some(offset));
            let is_due = group.written_at.is_some_and(|time| job.env().now() - time >= RENEWAL_INTERVAL);
            if (is_current && !is_due) || (group.is_in_use && reversed.is_empty()) {
                continue;
            }
            match group.commit(context, &name, wanted, reversed).await {
                Err(error) if error.retriable() => outcome = Err(Error::Target(error)),
                Err(error) => {
                    job.warn(error.context(&format!("the offsets of the group `{name}` are not copied")))
                }
                Ok(()) if group.is_in_use => job.warn(
                    format!("the group `{name}` has been used in the target, so its offsets are not copied")
                        .with_hint("to copy them, delete it there and start again"),
                ),
                Ok(()) => {}
            }
        }
        outcome
    }
}

impl Group {
    async fn commit(
        &mut self,
        context: &Context<'_>,
        name: &str,
        mut wanted: GroupOffsets,
        reversed: &BTreeSet<String>,
    ) -> std::result::Result<(), ClientError> {
        let target = context.target;
        let (has_members, had_members) = match target.describe_groups(&[name]).await?.remove(name) {
            Some(Ok(group))
                if group.state != "Dead" && (group.group_type == GroupType::Share) != self.is_share =>
            {
                let message =
                    Some(format!("the target has a {} group of that name", group.group_type.name()));
                let (code, subject) = (ErrorCode::InconsistentGroupProtocol, format!("group {name}"));
                return Err(ClientError::Rejected { code, subject, message });
            }
            // Only a member gives a group its protocol type, but a share group always has one.
            Some(Ok(group)) => (!group.members.is_empty(), !self.is_share && !group.protocol_type.is_empty()),
            Some(Err(error)) if !error.is(ErrorCode::GroupIdNotFound) => return Err(error),
            _ => (false, false),
        };
        let stored = target.list_group_offsets(name, None).await?;
        self.is_in_use = has_members;
        let mut ahead = BTreeSet::new();
        for (partition, offset) in &wanted {
            let Some(Some(stored)) = stored.get(partition) else { continue };
            let is_from_before_the_switch =
                reversed.contains(&*partition.topic) && stored.offset < offset.offset;
            if is_from_before_the_switch || stored.offset == offset.offset {
                continue;
            }
            self.is_in_use |= match self.written.get(partition) {
                Some(written) if !self.is_uncertain => written.offset != stored.offset,
                // Only a consumer commits a leader epoch. One that assigns its partitions itself is never a member.
                _ => {
                    if stored.offset > offset.offset && is_copied(context, partition, stored.offset) {
                        ahead.insert(partition.clone());
                    }
                    stored.leader_epoch.is_some() || (had_members && reversed.is_empty())
                }
            };
        }
        if self.is_in_use {
            return Ok(());
        }
        // Either a consumer has committed in the target, or the group was reset in the source since the last run.
        if !ahead.is_empty() {
            wanted.retain(|partition, _| !ahead.contains(partition));
            context.job.warn(
                format!(
                    "the group `{name}` has higher offsets in the target than in the source, so these \
                     stay as they are"
                )
                .with_hint("to copy the lower ones, delete the group in the target"),
            );
        }
        self.is_uncertain = true;
        let outcomes = if self.is_share {
            let mut changed = wanted.clone();
            changed
                .retain(|partition, offset| stored.get(partition).and_then(Option::as_ref) != Some(offset));
            target.alter_share_group_offsets(name, &changed).await
        } else {
            target.alter_group_offsets(name, &wanted).await
        };
        outcomes?.into_values().try_for_each(|outcome| outcome)?;
        (self.written, self.is_uncertain) = (wanted, false);
        self.written_at = Some(context.job.env().now());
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

/// Starts a share group at the beginning of the other partitions of its topics. Without a start offset, it would skip
/// the records that are waiting there.
fn add_unread_partitions(context: &Context<'_>, offsets: &mut GroupOffsets) {
    for topic in BTreeSet::from_iter(offsets.keys().map(|name| name.topic.clone())) {
        for (name, partition) in context.partitions_where(Some(&topic), &|_| true) {
            if let Some(log) = partition.log {
                offsets.entry(name).or_insert(log.start.into());
            }
        }
    }
}

/// Returns the offsets for the target's partitions.
fn limited(context: &Context<'_>, group: &str, offsets: GroupOffsets) -> GroupOffsets {
    let (partitions, mut limited) = (context.partitions.lock(), GroupOffsets::new());
    for (name, OffsetAndMetadata { mut offset, metadata, .. }) in offsets {
        let Some(partition) = partitions.get(&name) else { continue };
        let Some(log) = partition.log else { continue };
        if offset < log.start && Memo::of(&partition.mirror).is_some_and(|memo| memo.has_start) {
            offset = log.start;
            context.job.warn(format!(
                "the group `{group}` has not read all records of `{}` before the start of the copy, and skips them",
                name.topic
            ));
        }
        let offset = offset.min(log.high_watermark);
        limited.insert(partition.target.clone(), OffsetAndMetadata { offset, leader_epoch: None, metadata });
    }
    limited
}
