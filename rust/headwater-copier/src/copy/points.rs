//! Keeps the recovery point of a copy up to date.
//!
//! ```text
//!   take it in the source ─▶ wait until its records are copied ─▶ store it in the target ─▶ commit its group offsets
//! ```
//!
//! Records never wait for a point. Groups only get the offsets of a stored point, so they are never ahead of the results
//! that they wrote, wherever the copier is killed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_client::ErrorCode;
use headwater_client::mirror::{Change, PointPartition, PointTopics, RecoveryPoint};
use headwater_error::Explain;
use headwater_record::{TopicPartition, Uuid};
use tokio::time::Instant;

use super::Context;
use super::groups::{self, Groups};
use super::topic::Topic;
use crate::error::{Error, Result};
use crate::selection::Selection;

/// How often a mirror takes a point.
pub(super) const INTERVAL: Duration = Duration::from_millis(2500);
/// How long a new point waits for its records, before it is left to the next step.
const COPY_WAIT: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The number of points that wait for their records.
const PENDING_MAX: usize = 16;
/// How long a stored point keeps records that the source has deleted. Without a limit, they could fill the disk.
const KEEP_MAX: Duration = Duration::from_secs(60);

type Topics = BTreeMap<String, Topic>;
/// The parts of a point as the target stores them, by the name of their topic in the source.
pub(super) type Parts = BTreeMap<String, RecoveryPoint>;

struct Pending {
    taken: Instant,
    point: PointTopics,
    /// For each partition, the lowest offset of any group. Offsets that were no longer in the source's log are ignored.
    needed: BTreeMap<TopicPartition, i64>,
}

#[derive(Default)]
pub(super) struct Points {
    /// Oldest first.
    pending: Vec<Pending>,
    last_attempt: Option<Instant>,
    /// The job has caught up once no point that was taken at or before this time is pending.
    goal: Option<Instant>,
    /// The topics of the newest point.
    newest: BTreeSet<(String, Uuid)>,
    /// The topics of the newest point when the source was last listed. Points skip those of them that this listing did
    /// not add to the copy.
    searched: BTreeSet<(String, Uuid)>,
    stored: Parts,
    pub(super) groups: Groups,
}

impl Points {
    /// Makes the job catch up with a new point.
    pub(super) fn renew_goal(&mut self) {
        self.last_attempt = None;
        self.goal = None;
        self.groups.check_again();
    }

    pub(super) fn has_caught_up(&self) -> bool {
        self.goal.is_some_and(|goal| self.pending.iter().all(|one| one.taken > goal))
    }

    pub(super) fn note_search(&mut self) {
        self.searched.clone_from(&self.newest);
    }

    /// Returns where a partition ends at the newest point that waits for its records.
    pub(super) fn end_of(&self, name: &TopicPartition) -> Option<i64> {
        let (_, part) = self.pending.last()?.point.get(&*name.topic)?;
        Some(part.partition(name.partition as usize).end)
    }

    /// Takes a point if one is due. A job that does not follow its source takes only one.
    pub(super) async fn take(&mut self, context: &Context<'_>, topics: &Topics) -> Result<()> {
        let Context { source, options, job, .. } = context;
        let taken = context.job.env().now();
        if self.last_attempt.is_some_and(|last| !job.follows() || taken - last < INTERVAL) {
            return Ok(());
        }
        let starts =
            context.partitions.lock().iter().map(|(name, one)| (name.clone(), one.source_start)).collect();
        let groups = BTreeSet::from_iter(topics.values().flat_map(|topic| &topic.notes.groups));
        let groups = Selection { include: groups.into_iter().cloned().collect(), ..options.groups.clone() };
        let point = source.recovery_point(&options.topics, &groups).await?;
        if self.goal.is_none() && point.is_none() {
            job.warn(
                "the next recovery point and its group offsets wait for open transactions in the source",
            );
        }
        self.last_attempt = Some(taken);
        self.goal = self.goal.or(Some(taken));
        let Some(point) = point else { return Ok(()) };
        self.newest = point.iter().map(|(name, (id, _))| (name.clone(), *id)).collect();
        self.pending.push(Pending { taken, needed: needed_offsets(&point, &starts), point });
        if self.pending.len() > PENDING_MAX {
            // Drop the point whose neighbors are closest, so that a copy that is far behind passes points at even
            // distances.
            let gap = |index: &usize| self.pending[index + 1].taken - self.pending[index - 1].taken;
            let spare = (1..PENDING_MAX).filter(|index| Some(self.pending[*index].taken) != self.goal);
            self.pending.remove(spare.min_by_key(gap).unwrap_or(1));
        }
        Ok(())
    }

    /// Stores the newest point whose records are copied, and commits the offsets of its groups.
    pub(super) async fn store(&mut self, context: &Context<'_>, topics: &Topics) -> Result<()> {
        let env = context.job.env();
        let deadline = env.now() + COPY_WAIT;
        while env.now() < deadline
            && self.pending.last().is_some_and(|one| !self.is_copied(context, topics, one))
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.stored.retain(|name, _| topics.contains_key(name));
        if let Some(index) = self.pending.iter().rposition(|one| self.is_copied(context, topics, one)) {
            let parts = parts_of(context, topics, &self.pending[index].point);
            self.write(context, topics, parts).await?;
            let needed = &self.pending[index].needed;
            let until = env.now() + KEEP_MAX;
            for (name, partition) in context.partitions.lock().iter_mut() {
                partition.kept = needed.get(name).map(|offset| (*offset, until));
            }
            self.pending.drain(..=index);
        }
        if self.stored.is_empty() {
            return Ok(());
        }
        let outcome = self.groups.copy(context, topics, &self.stored).await;
        // The stored point also says which groups have stopped.
        self.write(context, topics, self.stored.clone()).await?;
        outcome
    }

    fn is_copied(&self, context: &Context<'_>, topics: &Topics, pending: &Pending) -> bool {
        if !context.job.follows() {
            return context.has_caught_up();
        }
        let partitions = context.partitions.lock();
        pending.point.iter().all(|(name, (id, part))| {
            if topics.get(name).is_none_or(|topic| topic.source.id != *id) {
                return self.searched.contains(&(name.clone(), *id));
            }
            (0..).zip(&part.partitions).all(|(index, PointPartition { end, .. })| {
                partitions.get(&TopicPartition::new(name.as_str(), index)).is_some_and(|one| {
                    one.is_stopped() || one.log.is_some_and(|log| log.high_watermark >= *end)
                })
            })
        })
    }

    async fn write(&mut self, context: &Context<'_>, topics: &Topics, mut parts: Parts) -> Result<()> {
        for group in parts.values_mut().flat_map(|part| &mut part.groups) {
            group.is_stopped = group.name.as_ref().is_some_and(|name| self.groups.is_stopped(name));
        }
        if parts == self.stored {
            return Ok(());
        }
        let Some(first) = parts.keys().next() else { return Ok(()) };
        let change = parts.iter().map(|(name, part)| {
            let mirror = &topics[name].mirror;
            (mirror.topic_id, mirror.generation, part.clone())
        });
        let change = Change::RecoveryPoint(change.collect());
        match context.target.alter_mirror(&topics[first].mirror, change).await {
            // A point that exceeds a limit of the target must not end the copy of records and groups.
            Err(error) if error.is(ErrorCode::InvalidRequest) || error.is(ErrorCode::PolicyViolation) => {
                let reason = error.context("the target cannot store the recovery point");
                context.job.warn(reason.with_hint("select fewer groups or topics"));
            }
            Err(error) => return Err(Error::Target(error)),
            Ok(_) => {}
        }
        self.stored = parts;
        Ok(())
    }
}

/// Returns the parts for the copied topics, limited to what the target has.
fn parts_of(context: &Context<'_>, topics: &Topics, point: &PointTopics) -> Parts {
    let mut parts = Parts::new();
    let mut is_exact = true;
    for (name, (id, part)) in point {
        let Some(topic) = topics.get(name).filter(|topic| topic.source.id == *id) else { continue };
        let mut part = part.clone();
        let mut starts = Vec::new();
        is_exact &= part.is_exact && part.partitions.len() <= topic.mirror.partitions.len();
        part.partitions.truncate(topic.mirror.partitions.len());
        for (index, at) in part.partitions.iter_mut().enumerate() {
            let partition = context.partition(&TopicPartition::new(name.as_str(), index as i32));
            let log = partition.as_ref().and_then(|one| one.log);
            let earlier = topic.mirror.recovery_point.as_ref().map_or(0, |point| point.partition(index).end);
            let copied = log.map_or(earlier, |log| log.high_watermark);
            // The source may have replaced records of the point by later ones before they were copied.
            is_exact &= copied >= at.end
                && partition.is_some_and(|one| !one.is_stopped() && one.replacements_end <= at.end);
            *at = PointPartition { end: at.end.min(copied), stable: at.stable.min(copied) };
            starts.push(log.map_or(0, |log| log.start));
        }
        groups::limit(context, topic, &starts, &mut part);
        parts.insert(name.clone(), part);
    }
    for part in parts.values_mut() {
        part.is_exact = is_exact;
    }
    parts
}

fn needed_offsets(
    point: &PointTopics,
    starts: &BTreeMap<TopicPartition, i64>,
) -> BTreeMap<TopicPartition, i64> {
    let mut needed = BTreeMap::new();
    for (topic, (_, part)) in point {
        for &(index, offset, _) in part.groups.iter().flat_map(|group| &group.offsets) {
            let name = TopicPartition::new(topic.as_str(), index);
            if Some(&offset) >= starts.get(&name) {
                needed.entry(name).and_modify(|lowest| *lowest = offset.min(*lowest)).or_insert(offset);
            }
        }
    }
    needed
}
