//! The state of a partition's copy, and how it finds its position.
//!
//! ```text
//!  Detached ── a round reads the target's end ─► Ready ── the pump assigns it ─► Copying ─► Stopped
//!      ▲                                                                            │
//!      └──────────────────── an append fails, or its answer is lost ────────────────┘
//! ```
//!
//! So recovering from an error is the same as starting a new process.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use headwater_client::mirror::{Append, Appended, Change, Mirror, PartitionChange, StopKind};
use headwater_error::{Explain, Explanation};
use headwater_record::TopicPartition;
use tokio::time::Instant;

use super::Context;
use super::expiry;
use super::points::Points;
use super::topic::Topic;
use crate::error::{Cause, Error, Result, Stop, stop_reason};
use crate::options::Bound;
use crate::source::{Each, Position};

#[derive(Clone, PartialEq)]
pub(super) enum Phase {
    /// An earlier run has stopped the partition, and the user wants a new copy.
    ToClear,
    Detached,
    Ready(Position),
    Copying,
    Stopped(Explanation),
}

/// What a partition must reach for the job to have caught up.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Goal {
    Unknown,
    Offset(i64),
    Reached,
}

#[derive(Clone)]
pub(super) struct Partition {
    pub(super) target: TopicPartition,
    /// The target's metadata when the partition was attached.
    pub(super) mirror: Arc<Mirror>,
    pub(super) phase: Phase,
    pub(super) goal: Goal,
    /// The current setting of the source.
    pub(super) delete_retention_ms: i64,
    /// Where a new copy begins.
    start: Option<i64>,
    /// The target's log.
    pub(super) log: Option<Appended>,
    /// The position after what the target has committed.
    pub(super) copied: Option<Position>,
    pub(super) source_start: i64,
    pub(super) source_end: Option<i64>,
    /// The lowest offset that a group has yet to read at the recovery point, and the time until which the target keeps
    /// the records from there on.
    pub(super) kept: Option<(i64, Instant)>,
    /// The source's end offset at the last read in which records were missing. If compaction has removed them, the
    /// newer records with the same keys are below this offset.
    pub(super) replacements_end: i64,
    /// When the target last received the source's end.
    pub(super) reported: Option<Instant>,
}

impl Partition {
    pub(super) fn new(context: &Context<'_>, mirror: &Arc<Mirror>, index: i32) -> Self {
        let phase = match mirror.partition(index).and_then(|stored| stored.stopped.as_ref()) {
            Some(_) if context.options.recopies => Phase::ToClear,
            // A truncation stays a stop, because new records in the source can hide it. The reader finds any other cause
            // again if it still applies.
            Some(stop) if stop.kind == StopKind::Truncated => Phase::Stopped(stop_reason(stop)),
            _ => Phase::Detached,
        };
        Self {
            target: TopicPartition::new(mirror.topic.as_str(), index),
            mirror: Arc::clone(mirror),
            phase,
            goal: Goal::Unknown,
            delete_retention_ms: 0,
            start: None,
            log: None,
            copied: None,
            source_start: 0,
            source_end: None,
            kept: None,
            replacements_end: 0,
            reported: None,
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        matches!(self.phase, Phase::Stopped(_))
    }

    pub(super) fn has_caught_up(&self) -> bool {
        self.goal == Goal::Reached || self.is_stopped()
    }

    /// Returns whether the partition waits for a round to find its position or its goal.
    pub(super) fn needs_round(&self) -> bool {
        (self.phase == Phase::Detached || self.goal == Goal::Unknown) && !self.is_stopped()
    }

    pub(super) fn lag(&self, follows: bool) -> Option<u64> {
        let end = match self.goal {
            Goal::Offset(end) if !follows => end,
            Goal::Reached if !follows => 0,
            _ => self.source_end?,
        };
        let copied = self.log.map(|log| log.end).filter(|end| *end > 0).or(self.start)?;
        Some(end.saturating_sub(copied).max(0) as u64)
    }

    /// Returns a request that only asks for the end of the target's log.
    pub(super) fn probe(&self) -> Append {
        let Mirror { topic_id, generation, .. } = *self.mirror;
        Append {
            topic_id,
            generation,
            expected_end: -1,
            next_offset: -1,
            source_end: -1,
            ..Append::default()
        }
    }
}

pub(super) fn progress(position: &Position, source_end: Option<i64>) -> PartitionChange {
    let caught_up_ms = Some(position.caught_up_ms);
    let forgotten = position.forgotten;
    PartitionChange::Progress { source_end: source_end.unwrap_or(-1), caught_up_ms, forgotten }
}

/// Looks up the start and the end of the partitions whose goal is unknown.
pub(super) async fn set_goals(
    context: &Context<'_>,
    topics: &BTreeMap<String, Topic>,
    points: &Points,
) -> Result<()> {
    let Context { source, options, job, .. } = context;
    let unknown = context.partitions_where(None, &|one| one.goal == Goal::Unknown && !one.is_stopped());
    // A lookup would wait for a partition without a leader, and fail for all.
    let offline = source.offline_topics();
    let is_online = |name: &TopicPartition| !offline.contains(&*name.topic) || source.queue(name) >= 0;
    let names = Vec::from_iter(unknown.into_keys().filter(is_online));
    if names.is_empty() {
        return Ok(());
    }
    let ranges = source.ranges(&names).await?;
    let mut at_times = [Each::new(), Each::new()];
    for (found, time_ms) in at_times.iter_mut().zip([options.start.time_ms, options.end.time_ms]) {
        if let Some(time_ms) = time_ms {
            *found = source.offsets_at(&names, time_ms).await?;
        }
    }
    let takes_start = |name: &TopicPartition| {
        topics.get(&*name.topic).is_some_and(|topic| topic.takes_start(name.partition))
            && context.partition(name).is_some_and(|one| one.start.is_none())
    };
    let mut new_logs = Vec::new();
    for (name, log) in &ranges {
        if let Ok(log) = log
            && takes_start(name)
        {
            new_logs.push((name, log));
        }
    }
    expiry::check_start(context, &new_logs).await?;
    for (name, log) in ranges {
        let bounds = log.and_then(|log| {
            let start = offsets(&options.start, &name, &log, &mut at_times[0])?.into_iter().flatten().max();
            let end = offsets(&options.end, &name, &log, &mut at_times[1])?.into_iter().flatten().min();
            Ok((start, end, log))
        });
        let Some((start, end, log)) = job.attempted(&name.to_string(), bounds)? else { continue };
        if !topics.contains_key(&*name.topic) {
            continue;
        }
        let start = match start {
            Some(start) if takes_start(&name) => checked_start(context, &name, start, &log)?,
            _ => log.start,
        };
        // Without an end option, a job that does not follow its source ends at its recovery point.
        let end = match end {
            None if !job.follows() => points.end_of(&name).map(|end| end.max(start)),
            end => end,
        };
        context.change(&name, &mut |partition| {
            partition.source_start = log.start;
            partition.goal = Goal::Offset(end.unwrap_or(log.end).min(log.end));
            partition.start = partition.start.or(Some(start));
            partition.source_end = Some(log.end);
        });
    }
    Ok(())
}

/// Returns the offsets that the two parts of a bound stand for.
fn offsets(
    bound: &Bound,
    name: &TopicPartition,
    log: &Range<i64>,
    at_time: &mut Each<Option<i64>>,
) -> Result<[Option<i64>; 2]> {
    let found = at_time.remove(name).transpose()?;
    let by_time = found.map(|offset| offset.unwrap_or(log.end).min(log.end).max(log.start));
    let by_offset = bound.offset.as_ref().and_then(|offset_in| offset_in(name.partition, log));
    Ok([by_offset, by_time])
}

fn checked_start(context: &Context<'_>, name: &TopicPartition, start: i64, log: &Range<i64>) -> Result<i64> {
    if start > log.end {
        return Err(Error::Invalid(
            format!("{name} ends at offset {}, before the start {start}", log.end).into(),
        ));
    }
    if start < log.start {
        let stop = Stop { partition: name.clone(), offsets: start..log.start, cause: Cause::Removed };
        if !context.options.accepts_loss {
            return Err(Error::Incomplete(stop.with_hint("choose a later start")));
        }
        context.job.warn(stop.explain());
    }
    Ok(start.max(log.start))
}

impl Topic {
    /// The start option only applies to partitions that existed when the run began, and have no copy yet.
    fn takes_start(&self, partition: i32) -> bool {
        let has_begun = self.mirror.partition(partition).is_some_and(|stored| stored.start.is_some());
        self.is_initial && partition < self.notes.partitions && !has_begun
    }

    /// Adds the partitions that the run does not have yet, and empties those that are to be copied again.
    pub(super) async fn add_partitions(&mut self, context: &Context<'_>) -> Result<()> {
        let mirror = Arc::new(self.mirror.clone());
        for name in self.source.partition_names() {
            let index = name.partition;
            let mut partitions = context.partitions.lock();
            let partition = partitions.entry(name).or_insert_with(|| Partition::new(context, &mirror, index));
            partition.delete_retention_ms = self.source.delete_retention_ms();
        }
        let cleared = context.partitions_where(Some(&self.source.name), &|one| one.phase == Phase::ToClear);
        for name in cleared.keys() {
            self.alter(context, Change::Partitions(vec![(name.partition, PartitionChange::Clear)])).await?;
            context.change(name, &mut |partition| partition.phase = Phase::Detached);
        }
        Ok(())
    }

    /// Finds the positions of the detached partitions, and hands them to the pump.
    pub(super) async fn attach(&mut self, context: &Context<'_>) -> Result<()> {
        let is_waiting = |one: &Partition| one.phase == Phase::Detached && one.start.is_some();
        let detached = context.partitions_where(Some(&self.source.name), &is_waiting);
        if detached.is_empty() {
            return Ok(());
        }
        let resumed = detached.keys().map(|name| (name.partition, PartitionChange::Resume)).collect();
        self.alter(context, Change::Partitions(resumed)).await?;
        let probes =
            detached.values().map(|partition| (partition.target.clone(), partition.probe())).collect();
        let mut logs = context.target.append_to_mirrors(&probes).await.map_err(Error::Target)?;
        let mirror = Arc::new(self.mirror.clone());
        for (name, partition) in detached {
            match logs.remove(&partition.target) {
                Some(Ok(log)) => {
                    let position = self.position(context, &partition, &log);
                    context.change(&name, &mut |partition| {
                        partition.phase = Phase::Ready(position);
                        partition.mirror = Arc::clone(&mirror);
                        partition.log = Some(log);
                        partition.reported = None;
                    });
                }
                Some(Err(error)) => context.blocked(&name.to_string(), Error::Target(error))?,
                None => {}
            }
        }
        context.attached.send_replace(());
        Ok(())
    }

    fn position(&self, context: &Context<'_>, partition: &Partition, log: &Appended) -> Position {
        let index = partition.target.partition;
        let target_end = log.end;
        let stored = self.mirror.partition(index).cloned().unwrap_or_default();
        let mut position = Position::new(&self.source, partition.start.unwrap_or(0));
        position.delete_retention_ms = partition.delete_retention_ms;
        if let Goal::Offset(end) = partition.goal
            && !context.job.follows()
        {
            position.end = end;
        }
        // All records of a partition that was added during the copy belong to it.
        let is_added = index >= self.notes.partitions && !context.options.recopies;
        if target_end == 0 && stored.start.is_none() && !is_added {
            return position;
        }
        let caught_up_ms = stored.caught_up_ms.max(partition.copied.map(|copied| copied.caught_up_ms));
        Position {
            offset: target_end.max(stored.start.unwrap_or(0)),
            epoch: stored.epoch_before(target_end).filter(|epoch| *epoch >= 0),
            last_record: log.last_record,
            is_new: false,
            caught_up_ms: caught_up_ms.unwrap_or_else(|| context.job.env().wall_ms()),
            forgotten: stored.forgotten,
            ..position
        }
    }

    /// Stores when the partitions last caught up, which a later run compares with `delete.retention.ms`.
    pub(super) async fn store_progress(&mut self, context: &Context<'_>) -> Result<()> {
        let copying = context.partitions_where(Some(&self.source.name), &|one| one.phase == Phase::Copying);
        let mut changes = Vec::new();
        for (name, partition) in copying {
            if let Some(copied) = &partition.copied {
                changes.push((name.partition, progress(copied, partition.source_end)));
            }
        }
        if !changes.is_empty() {
            self.alter(context, Change::Partitions(changes)).await?;
        }
        self.progress_stored = context.job.env().now();
        Ok(())
    }
}
