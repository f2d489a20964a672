//! A promotion without the source: returns to the last recovery point, and reports what may be missing or repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_client::mirror::{MirrorDescription, MirrorStatus, RecoveryPoint};
use headwater_client::{Admin, ClientError, counted};
use headwater_error::Explain;

use crate::copy::groups::{self, write_offsets};
use crate::error::{Error, Result, offsets_text};
use crate::job::Job;
use crate::options::Beyond;
use crate::source::{GroupOffsets, SourceGroup};
use crate::status::Mirrors;

/// How many partitions a message names.
const NAMED_MAX: usize = 10;

pub(super) fn points(mirrors: &Mirrors) -> impl Iterator<Item = (&str, &RecoveryPoint)> {
    mirrors.iter().filter_map(|(name, one)| Some((name.as_str(), one.mirror.recovery_point.as_ref()?)))
}

/// Returns what to do with the records beyond the recovery point. Fails if only the operator can decide.
pub(super) fn decide(mirrors: &Mirrors, choice: Option<Beyond>, job: &Job) -> Result<Beyond> {
    // Without an exact point, groups repeat work in any case, so discarding records would guarantee nothing.
    let is_exact = points(mirrors).any(|(_, point)| point.is_exact);
    match (choice, beyond(mirrors)) {
        (None, Some(records)) if is_exact => Err(Error::Conflict(
            format!("{}, and records beyond it were copied: {records}", age(mirrors, job))
                .with_hint(
                    "run again with `--beyond discard` to delete them, so that exactly-once pipelines stay exact, \
                     or with `--beyond keep`, so that groups may repeat results",
                )
                .mentions("beyond", Some("discard"))
                .mentions("beyond", Some("keep")),
        )),
        _ => Ok(choice.unwrap_or(Beyond::Keep)),
    }
}

fn age(mirrors: &Mirrors, job: &Job) -> String {
    let oldest = points(mirrors).map(|(_, point)| point.time_ms).min().unwrap_or(0);
    let age = Duration::from_millis(job.env().wall_ms().saturating_sub(oldest).max(0) as u64);
    format!("the last recovery point is {} s old", age.as_secs())
}

/// Names the copied offsets after the recovery points, if there are any.
fn beyond(mirrors: &Mirrors) -> Option<String> {
    let mut ranges = Vec::new();
    for (name, point) in points(mirrors) {
        let MirrorDescription { mirror, logs } = &mirrors[name];
        for (index, (state, log)) in mirror.partitions.iter().zip(logs).enumerate() {
            let from = point.partition(index).end;
            let promoted_at = state.promotion.as_ref().map(|promotion| promotion.end);
            match promoted_at.or(log.map(|log| log.end)) {
                Some(end) if end <= from => {}
                Some(end) => ranges.push(format!("{} of {name}-{index}", offsets_text(&(from..end)))),
                None => ranges.push(format!("any from offset {from} of {name}-{index}, which has no leader")),
            }
        }
    }
    (!ranges.is_empty()).then(|| listed(ranges))
}

fn listed(mut partitions: Vec<String>) -> String {
    if partitions.len() > NAMED_MAX {
        let rest = partitions.drain(NAMED_MAX..).len();
        partitions.push(format!("and {}", counted(rest, "more partition")));
    }
    partitions.join(", ")
}

/// Moves groups to the recovery points, because the copier may have ended between storing a point and committing its
/// offsets. A group that has been used here stays where it is.
pub(super) async fn complete_groups(target: &Admin, mirrors: &Mirrors, job: &Job) -> Result<Vec<String>> {
    if points(mirrors).any(|(_, point)| point.groups.iter().any(|group| group.name.is_none())) {
        let problem = "some groups are hidden from this user, and may not be at the recovery point";
        job.warn(problem.with_hint("allow Describe and Read on the copied groups"));
    }
    let stopped = points(mirrors).flat_map(|(_, point)| point.stopped_groups());
    let stopped = BTreeSet::from_iter(stopped.flat_map(|group| &group.name));
    let mut complete = Vec::new();
    for (name, group) in groups::by_name(&mut points(mirrors)) {
        let reason = match complete_group(target, &name, &group, stopped.contains(&name)).await {
            Ok(true) => {
                complete.push(name);
                continue;
            }
            Ok(false) => "it has been used in this cluster, or the copier could not write to it".to_owned(),
            Err(error) if error.retriable() => return Err(Error::Target(error)),
            Err(error) => error.to_string(),
        };
        warn_of_group(&name, &group.offsets, &reason, job);
    }
    Ok(complete)
}

/// Reports the groups that are behind the recovery points of writable topics. They are not moved, because an operator may
/// have reset them.
pub(super) async fn warn_of_groups_behind(target: &Admin, mirrors: &Mirrors, job: &Job) -> Result<()> {
    for (name, mut group) in groups::by_name(&mut points(mirrors)) {
        let stored = target.list_group_offsets(&name, None).await.map_err(Error::Target)?;
        group.offsets.retain(|partition, wanted| {
            stored.get(partition).and_then(Option::as_ref).is_none_or(|at| at.offset < wanted.offset)
        });
        if !group.offsets.is_empty() {
            warn_of_group(&name, &group.offsets, "it was reset, or the promotion was interrupted", job);
        }
    }
    Ok(())
}

fn warn_of_group(name: &str, offsets: &GroupOffsets, reason: &str, job: &Job) {
    job.warn(
        format!("the group `{name}` is not at the recovery point, and may skip or repeat records: {reason}")
            .with_hint(&groups::reset_hint(name, offsets)),
    );
}

/// Moves back the groups that have read beyond the recovery points. They would skip the records that replace the
/// discarded ones. A failure is only reported, because these groups must not prevent the recovery of the others.
pub(super) async fn rewind_groups(target: &Admin, mirrors: &Mirrors, job: &Job) {
    let unknown = |error: ClientError| {
        job.warn(error.context("cannot find all groups that have read discarded records"))
    };
    let ends = BTreeMap::from_iter(points(mirrors));
    let listed = match target.list_groups().await {
        Ok(listed) => listed,
        Err(error) => return unknown(error),
    };
    // A share group follows a truncation by itself.
    for group in listed.iter().filter(|group| !group.is_share()) {
        let name = &group.group_id;
        let committed = match target.stable_group_offsets(name).await {
            Ok(committed) => committed,
            Err(error) => {
                unknown(error);
                continue;
            }
        };
        let mut offsets = GroupOffsets::new();
        for (partition, stored) in committed {
            let Some(point) = ends.get(&*partition.topic) else { continue };
            let end = point.partition(partition.partition as usize).end;
            if stored.is_some_and(|at| at.offset > end) {
                offsets.insert(partition, end.into());
            }
        }
        if !offsets.is_empty() {
            match write_offsets(target, name, false, &offsets).await {
                Ok(()) => job
                    .warn(format!("the group `{name}` has read records that are discarded, and moves back")),
                Err(error) => warn_of_group(name, &offsets, &error.to_string(), job),
            }
        }
    }
}

/// Reports the mirrors of the same source that are promoted at another time, and so at another recovery point.
pub(super) fn warn_of_other_mirrors(promoted: &Mirrors, all: &Mirrors, job: &Job) {
    let sources = BTreeSet::from_iter(promoted.values().map(|one| &one.mirror.source.cluster_id));
    let times = BTreeSet::from_iter(points(promoted).map(|(_, point)| point.time_ms));
    let others = points(all).filter(|(name, point)| {
        let mirror = &all[*name].mirror;
        let is_related =
            mirror.is_continuous && !mirror.is_planned && sources.contains(&mirror.source.cluster_id);
        is_related && (mirror.state.is_copy() || !times.contains(&point.time_ms))
    });
    let others = Vec::from_iter(others.map(|(name, _)| format!("`{name}`")));
    if !others.is_empty() {
        job.warn(format!(
            "a group may skip or repeat results if it also uses a mirror with a separate promotion: {}",
            listed(others)
        ));
    }
}

/// Returns whether the group has its offsets now.
async fn complete_group(
    target: &Admin,
    name: &str,
    group: &SourceGroup,
    is_stopped: bool,
) -> std::result::Result<bool, ClientError> {
    let stored = target.stable_group_offsets(name).await?;
    let mut changed = group.offsets.clone();
    let stored_at = |partition: &_| stored.get(partition).and_then(Option::as_ref);
    changed.retain(|partition, wanted| stored_at(partition).is_none_or(|at| at.offset != wanted.offset));
    // Only a consumer commits a leader epoch.
    let is_used = changed.iter().any(|(partition, wanted)| {
        stored_at(partition)
            .is_some_and(|at| is_stopped || at.offset > wanted.offset || at.leader_epoch.is_some())
    });
    if !is_used && !changed.is_empty() {
        write_offsets(target, name, group.is_share, &changed).await?;
    }
    Ok(!is_used)
}

/// Reports the result, given the mirrors before and after their promotion.
pub(super) fn report(before: &Mirrors, after: &Mirrors, job: &Job) {
    let times = BTreeSet::from_iter(points(after).map(|(_, point)| point.time_ms));
    let is_one_point = times.len() == 1 && points(after).count() == after.len();
    let records = match (beyond(before), beyond(after)) {
        (_, Some(kept)) => format!(", and the records beyond it were kept ({kept})"),
        (Some(discarded), None) => format!(", and the records beyond it were discarded ({discarded})"),
        (None, None) => String::new(),
    };
    let outcome = if !is_one_point {
        "the topics do not share one recovery point, so a group may lack or repeat results in other topics"
    } else if after.values().all(|one| one.mirror.is_exact()) {
        "no transaction is split"
    } else {
        "groups continue at it, and may repeat results"
    };
    if !times.is_empty() {
        job.warn(format!("{}{records}: {outcome}", age(after, job)));
    }
    for one in after.values() {
        let status = one.status();
        warn_of_missing(&status, job);
        match &one.mirror.recovery_point {
            Some(point) => warn_of_deleted(&status, point, job),
            None => job.warn(
                format!("`{}` has not reached a recovery point, so all its records are kept, and groups may have no offsets", status.topic)
                    .with_hint("to skip nothing, start consumers with `auto.offset.reset=earliest`"),
            ),
        }
    }
}

fn warn_of_deleted(MirrorStatus { topic, partitions, .. }: &MirrorStatus, point: &RecoveryPoint, job: &Job) {
    for group in &point.groups {
        let start_of = |index: i32| partitions.get(index as usize)?.start;
        if let Some(name) = &group.name
            && group.offsets.iter().any(|(index, offset, _)| Some(*offset) < start_of(*index))
        {
            job.warn(format!(
                "the group `{name}` has unread offsets in `{topic}` that the source has deleted"
            ));
        }
    }
}

fn warn_of_missing(MirrorStatus { topic, partitions, schema_problems, .. }: &MirrorStatus, job: &Job) {
    for problem in schema_problems {
        job.warn(problem.clone());
    }
    for partition in partitions {
        if let Some(reason) = &partition.stopped {
            job.warn(format!(
                "groups may be ahead of their results in a partition that had stopped: {reason}"
            ));
        }
        if let Some(end) = partition.end
            && let Some(source_end) = partition.source_end
            && end < source_end
        {
            job.warn(format!(
                "{topic}-{} lacks {} of the source",
                partition.partition,
                offsets_text(&(end..source_end))
            ));
        }
    }
    let age_ms = partitions.iter().try_fold(0, |oldest: i64, one| Some(oldest.max(one.report_age_ms?)));
    let age = age_ms.map(|age_ms| format!(", {} s ago", age_ms / 1000)).unwrap_or_default();
    job.warn(format!(
        "`{topic}` lacks any records that the source received after the copier's last report{age}"
    ));
}
