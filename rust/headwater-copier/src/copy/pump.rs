//! Moves batches from the reader to the target.
//!
//! What a later run needs to check a batch, such as its epoch in the source, is stored before the batch is appended.
//! A partition whose append fails is detached, so it does not hold up the others.
//!
//! A pump waits for each append. A restore therefore runs several, so that the target writes the batches of one while
//! it syncs those of another.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use headwater_client::mirror::{Append, Appended, Change, Gap, PartitionChange, StopKind, Stopped};
use headwater_client::{ClientError, ErrorCode};
use headwater_error::{Explain, Explanation};
use headwater_record::{BatchHeader, TopicPartition};
use tokio::time::Instant;

use super::Context;
use super::partition::{Goal, Partition, Phase, progress};
use crate::error::{Cause, Error, Result, Stop, stop_reason};
use crate::reader::{Event, Read, Reader};
use crate::schemas::Admission;
use crate::source::Position;
use crate::status::describe;

/// How often an idle partition reports the start and the end of its source.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// An event with the state of its partition.
struct Step {
    name: TopicPartition,
    partition: Partition,
    event: Event,
}

struct Pump<'a> {
    context: &'a Context<'a>,
    /// The number of this pump. It copies the partitions for which `queue % lanes == lane`.
    lane: i32,
    lanes: i32,
    reader: Reader,
}

pub(super) async fn run(context: &Context<'_>) -> Result<Infallible> {
    // Each reader would allow the whole rate.
    let lanes = if context.options.rate.is_some() { 1 } else { context.source.lanes() };
    select_all((0..lanes).map(|lane| Box::pin(run_lane(context, lane, lanes)))).await.0
}

async fn run_lane(context: &Context<'_>, lane: i32, lanes: i32) -> Result<Infallible> {
    let mut reader = Reader::new(Arc::clone(&context.source), context.job, context.options.rate);
    reader.awaits_permission = context.job.follows();
    let mut pump = Pump { context, lane, lanes, reader };
    let mut attached = context.attached.subscribe();
    attached.mark_changed();
    loop {
        tokio::select! {
            biased;
            _ = attached.changed() => pump.assign(),
            events = pump.reader.next() => pump.write(events?).await?,
        }
    }
}

impl Pump<'_> {
    fn assign(&mut self) {
        for name in self.reader.names() {
            if self.context.partition(&name).is_none() {
                self.reader.remove(&name);
            }
        }
        for (name, partition) in self.context.partitions.lock().iter_mut() {
            if let Phase::Ready(position) = partition.phase
                && self.context.source.queue(name).rem_euclid(self.lanes) == self.lane
            {
                self.reader.assign(name.clone(), position);
                partition.phase = Phase::Copying;
            }
        }
    }

    async fn write(&mut self, events: Vec<(TopicPartition, Event)>) -> Result<()> {
        let context = self.context;
        let had_caught_up = context.has_caught_up();
        let mut by_topic = BTreeMap::<Arc<str>, Vec<Step>>::new();
        let mut held = context.subjects.admit(&events).await;
        for (name, event) in events {
            if let (Some(admission), Event::Read(read)) = (held.remove(&name), &event) {
                match admission {
                    Admission::Wait => self.reader.repeat(name, read.from),
                    Admission::Stop(reason) => {
                        Box::pin(self.store_stop(&name, Stopped::new(StopKind::Rejected, &reason))).await?
                    }
                }
                continue;
            }
            match context.partition(&name) {
                // The reader must look for missed tombstones with the new setting.
                Some(partition)
                    if let Event::Read(read) = &event
                        && read.from.delete_retention_ms != partition.delete_retention_ms =>
                {
                    self.detach(&name, None)?
                }
                Some(partition) => {
                    let event = self.checked(&name, &partition, event);
                    if let Event::Stopped { stop, resume: Some(_) } = &event
                        && stop.cause == Cause::Tombstones
                        && !Box::pin(self.admits_lost_markers(stop, &partition)).await?
                    {
                        continue;
                    }
                    by_topic.entry(Arc::clone(&name.topic)).or_default().push(Step {
                        name,
                        partition,
                        event,
                    });
                }
                None => self.reader.remove(&name),
            }
        }
        let mut appends = BTreeMap::new();
        let mut reads = Vec::new();
        for steps in by_topic.into_values() {
            let stored = store(context, &steps).await;
            for Step { name, partition, event } in steps {
                match (&stored, event) {
                    (Err(error), _) => self.detach(&name, Some(error.clone()))?,
                    (_, Event::Stopped { stop, resume: Some(position) }) => {
                        context.job.warn(stop.with_hint("the gap is recorded, and the copy continues"));
                        self.reader.assign(name, position);
                    }
                    (_, Event::Stopped { stop, resume: None }) => self.stop(&name, with_remedy(&stop)),
                    (_, Event::Read(read)) if self.is_idle(&partition, &read) => {
                        context.change(&name, &mut |partition| partition.copied = Some(read.next));
                    }
                    (_, Event::Read(read)) => {
                        appends.insert(
                            partition.target.clone(),
                            append(&partition, &read, context.job.env().now()),
                        );
                        reads.push((name, partition.target, read));
                    }
                }
            }
        }
        let mut outcomes = context.target.append_to_mirrors(&appends).await.map_err(Error::Target)?;
        for (name, target, read) in reads {
            match outcomes.remove(&target) {
                Some(Ok(log)) if log.is_accepted && log.high_watermark >= read.next.offset => {
                    self.include_replacements(&name, &read);
                    self.appended(&name, &read, log)
                }
                Some(Err(ClientError::Rejected { code: ErrorCode::InvalidRecord, message, .. })) => {
                    let reason = Explanation::received(&message.unwrap_or_default())
                        .context(&format!("{name}: the target rejects the copy"))
                        .with_hint("run again with `--recopy`, if necessary with a later start");
                    Box::pin(self.store_stop(&name, Stopped::new(StopKind::Rejected, &reason))).await?;
                }
                outcome => self.detach(&name, outcome.and_then(|outcome| outcome.err()))?,
            }
        }
        context.publish_lag();
        if !had_caught_up && context.has_caught_up() {
            context.job.wake();
        }
        Ok(())
    }

    /// Applies the user's choice to a gap, and stops at a batch that overlaps the copy.
    fn checked(&self, name: &TopicPartition, partition: &Partition, event: Event) -> Event {
        let end = partition.log.map_or(0, |log| log.end);
        match event {
            Event::Stopped { stop, .. } if !self.context.options.accepts_loss => {
                Event::Stopped { stop, resume: None }
            }
            Event::Stopped { .. } => event,
            Event::Read(read) => match BatchHeader::parse(&read.batches) {
                Ok(first) if first.base_offset < end => {
                    let stop = Stop {
                        partition: name.clone(),
                        offsets: first.base_offset..end,
                        cause: Cause::Truncated,
                    };
                    Event::Stopped { stop, resume: None }
                }
                _ => Event::Read(read),
            },
        }
    }

    /// Returns whether the copy has no open transaction, and stops the partition if it has one. Compaction may have
    /// removed that transaction's marker, so both aborting it and waiting for its producer's next marker could be wrong.
    async fn admits_lost_markers(&mut self, stop: &Stop, partition: &Partition) -> Result<bool> {
        let topic = &partition.mirror.topic;
        let described = describe(self.context.target, std::slice::from_ref(topic)).await.unwrap_or_default();
        match described.get(topic).and_then(|one| *one.logs.get(partition.target.partition as usize)?) {
            Some(log) if log.last_stable == log.end => return Ok(true),
            Some(log) if log.high_watermark == log.end => {
                let hint = format!(
                    "this gap cannot be accepted, because the outcome of the transaction at offset {} may be \
                     lost; run again with `--recopy` to replace the partition",
                    log.last_stable
                );
                self.store_stop(&stop.partition, stop.stored(&hint)).await?;
            }
            _ => self.detach(&stop.partition, None)?,
        }
        Ok(false)
    }

    fn is_idle(&self, partition: &Partition, read: &Read) -> bool {
        partition.goal == Goal::Reached
            && partition.log.is_some_and(|log| log.end == read.next.offset)
            && partition
                .reported
                .is_some_and(|reported| self.context.job.env().now() - reported < REPORT_INTERVAL)
    }

    /// Moves the end of a clone if compaction may have replaced its records by later ones. It would otherwise lack keys
    /// that the source has had all the time.
    fn include_replacements(&mut self, name: &TopicPartition, read: &Read) {
        let Context { source, options, job, .. } = self.context;
        if source.admin().is_none() {
            return;
        }
        if read.has_holes() {
            self.context.change(name, &mut |partition| partition.replacements_end = read.log.end);
        }
        let end = self.context.partition(name).map_or(0, |partition| partition.replacements_end);
        if job.follows() || !(read.next.end..end).contains(&read.next.offset) {
            return;
        }
        if options.end.offset.is_some() || options.end.time_ms.is_some() {
            job.warn(format!(
                "`{}` is compacted, so its copy may lack keys that were written again after the chosen end",
                name.topic
            ));
        } else {
            self.context.change(name, &mut |partition| partition.goal = Goal::Offset(end));
            self.reader.assign(name.clone(), Position { end, ..read.next });
        }
    }

    fn appended(&self, name: &TopicPartition, read: &Read, log: Appended) {
        let job = self.context.job;
        self.context.change(name, &mut |partition| {
            partition.log = Some(log);
            partition.copied = Some(read.next);
            partition.source_start = read.log.start;
            partition.source_end = Some(read.log.end);
            partition.reported = Some(job.env().now());
            if matches!(partition.goal, Goal::Offset(goal) if goal <= read.next.offset) {
                partition.goal = Goal::Reached;
            }
        });
        job.unblocked(&name.to_string());
        job.update(|progress| {
            progress.records += read.records;
            progress.bytes += read.batches.len() as u64;
        });
    }

    fn detach(&mut self, name: &TopicPartition, error: Option<ClientError>) -> Result<()> {
        self.reader.remove(name);
        self.context.change(name, &mut |partition| partition.phase = Phase::Detached);
        self.context.job.wake();
        match error {
            Some(error) if self.context.partition(name).is_some() => {
                self.context.blocked(&name.to_string(), Error::Target(error))
            }
            _ => Ok(()),
        }
    }

    async fn store_stop(&mut self, name: &TopicPartition, reason: Stopped) -> Result<()> {
        let Some(partition) = self.context.partition(name) else { return Ok(()) };
        let changes = vec![(name.partition, PartitionChange::Stop(reason.clone()))];
        let stored = self.context.target.alter_mirror(&partition.mirror, Change::Partitions(changes)).await;
        match stored {
            Ok(_) => self.stop(name, reason),
            Err(error) => self.detach(name, Some(error))?,
        }
        Ok(())
    }

    fn stop(&mut self, name: &TopicPartition, reason: Stopped) {
        self.reader.remove(name);
        self.context.change(name, &mut |partition| partition.phase = Phase::Stopped(stop_reason(&reason)));
        self.context.job.unblocked(&name.to_string());
        self.context.job.wake();
    }
}

/// Stores the changes of one topic in the target's metadata.
async fn store(context: &Context<'_>, steps: &[Step]) -> std::result::Result<(), ClientError> {
    let mut all = Vec::new();
    for step in steps {
        all.extend(changes(step).into_iter().map(|change| (step.name.partition, change)));
    }
    if !all.is_empty() {
        context.target.alter_mirror(&steps[0].partition.mirror, Change::Partitions(all)).await?;
    }
    Ok(())
}

fn changes(Step { name, partition, event }: &Step) -> Vec<PartitionChange> {
    let read = match event {
        Event::Read(read) => read,
        Event::Stopped { stop, resume: None } => {
            return vec![PartitionChange::Stop(with_remedy(stop))];
        }
        Event::Stopped { stop, resume: Some(position) } => {
            let gap = Gap { offsets: stop.offsets.clone(), reason: stop.to_string() };
            return vec![PartitionChange::AcceptGap(gap), progress(position, None)];
        }
    };
    let mut changes = Vec::new();
    if read.from.is_new {
        changes.push(PartitionChange::Begin { start: read.from.offset });
    }
    if read.from.is_new || partition.copied.is_none_or(|copied| copied.forgotten != read.from.forgotten) {
        changes.push(progress(&read.from, Some(read.log.end)));
    }
    // Storing an epoch again would remove the later ones, which a delayed append may still need.
    let stored = partition.mirror.partition(name.partition).map_or(&[][..], |stored| &stored.epochs);
    let epochs = read.epochs.iter().skip_while(|epoch| stored.contains(epoch));
    changes.extend(epochs.map(|&(epoch, offset)| PartitionChange::Epoch { epoch, offset }));
    changes
}

fn append(partition: &Partition, read: &Read, now: Instant) -> Append {
    let expected_end = partition.log.map_or(0, |log| log.end);
    // Stream processors delete records as soon as they have committed them, which may be after the recovery point.
    // So the target keeps the records that groups still need at that point.
    let source_start = match partition.kept {
        Some((kept, until)) if now < until && read.log.start <= expected_end => kept.min(read.log.start),
        _ => read.log.start,
    };
    Append {
        expected_end,
        batches: read.batches.clone(),
        next_offset: read.next.offset,
        source_start,
        source_end: read.log.end,
        ..partition.probe()
    }
}

fn with_remedy(stop: &Stop) -> Stopped {
    let remedy = match stop.cause {
        Cause::Recreated | Cause::Deleted => "delete the copy, or keep it with a forced promotion",
        Cause::Unreadable(_) if stop.is_gap() => "run again with `--on-data-loss warn` to accept the gap",
        Cause::Unreadable(_) => "repair the source, or run again with `--recopy` and a later start",
        Cause::Truncated | Cause::Replaced | Cause::Doubtful => {
            "run again with `--recopy` to replace the partition"
        }
        Cause::Removed | Cause::Tombstones => {
            "run again with `--on-data-loss warn` to accept the gap, or with `--recopy` to replace the partition"
        }
    };
    stop.stored(remedy)
}
