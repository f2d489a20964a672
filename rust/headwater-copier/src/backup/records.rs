//! Copies the records of a round into data objects.
//!
//! A long round commits checkpoints, so that the next run continues there. A topic that is copied again has none: its
//! old copy stays in place until the new one is whole.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use headwater_bucket::{Error as BucketError, LogId, Object, ObjectBuilder, Partition};
use headwater_client::mirror::StopKind;
use headwater_env::TaskHandle;
use headwater_error::Explain;
use headwater_record::{
    BatchHeader, CURRENT_MAGIC, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, NO_TIMESTAMP, TopicPartition,
    Uuid, without_records,
};

use super::{Coverage, RoundPlan, Run, retention};
use crate::error::{Cause, Error, Result, Stop};
use crate::reader::{Event, Read, Reader};
use crate::source::{Position, SourceTopic};

const UPLOADS_MAX: usize = 2;
/// The time between checkpoints doubles up to the maximum, so that even a process that is killed often makes progress.
const CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_secs(1);
const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The time after which a new copy that has stopped is tried again. Each attempt may upload the whole topic.
const RECOPY_PAUSE: Duration = Duration::from_secs(3600);
const UNKNOWN_EPOCH: i32 = -1;

/// One pass over some partitions.
struct Transfer {
    reader: Reader,
    is_recopy: bool,
    /// The topic id and the number of remaining offsets of each partition.
    partitions: BTreeMap<TopicPartition, (Uuid, u64)>,
    read_bytes: usize,
    builder: ObjectBuilder,
    uploads: VecDeque<Upload>,
    /// The topics with a partition that may have missed tombstones.
    outdated: BTreeMap<Uuid, Stop>,
    /// The topics with a partition that has stopped for another reason.
    stopped: BTreeSet<Uuid>,
    /// `Full` if each partition reaches its end or stops.
    coverage: Coverage,
}

struct Upload {
    task: TaskHandle<headwater_bucket::Result<Object>>,
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Run<'_> {
    pub(super) async fn copy_records(&mut self, plan: &RoundPlan) -> Result<()> {
        let Transfer { outdated, mut stopped, .. } = self.transfer(plan, None).await?;
        if self.options.recopies {
            stopped.extend(self.damaged.keys().map(|log| log.topic));
        }
        let now = self.job.env().now();
        self.failed_recopies.retain(|_, failed| now - *failed < RECOPY_PAUSE);
        for id in plan.topics.keys() {
            let is_due = if stopped.contains(id) {
                self.options.recopies
            } else {
                outdated.contains_key(id) || self.has_old_copy(plan, *id)
            };
            if !is_due || self.failed_recopies.contains_key(id) {
                continue;
            }
            if self.recopy(plan, *id).await? {
                let name = &plan.topics[id].name;
                if let Some(stop) = outdated.get(id) {
                    self.job.warn(format!("copied topic `{name}` again: {stop}"));
                } else if stopped.contains(id) {
                    self.job.warn(format!(
                        "copied topic `{name}` again: only a restore of an earlier time has its old copy"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Replaces the copy of a topic with what the cluster has now. Returns whether that has succeeded.
    async fn recopy(&mut self, plan: &RoundPlan, id: Uuid) -> Result<bool> {
        if self.job.stopping().is_cancelled() {
            self.coverage = Coverage::Partial;
            return Ok(false);
        }
        self.commit(None).await?;
        let time_ms = self.next.time_ms.max(plan.time_ms);
        self.next.topics.entry(id).or_default().begin_copy(self.writer.state().number, time_ms);
        let Transfer { outdated, stopped, coverage, .. } = self.transfer(plan, Some(id)).await?;
        let is_whole = coverage == Coverage::Full && outdated.is_empty() && stopped.is_empty();
        if is_whole {
            for partition in plan.topics[&id].partition_names() {
                let stored = self.partition(id, &partition);
                stored.full_copy_end = stored.end;
            }
        } else {
            // Only a copy that has stopped waits for `RECOPY_PAUSE`. After an outage, the next round tries again.
            if coverage == Coverage::Full {
                self.failed_recopies.insert(id, self.job.env().now());
            }
            self.next = self.writer.state().clone();
            self.writer.discard(std::mem::take(&mut self.uploaded)).await?;
            self.job
                .warn(format!("could not copy topic `{}` again: its old copy stays", plan.topics[&id].name));
        }
        Ok(is_whole)
    }

    /// Copies and uploads all topics of the plan, or only the one that is copied again.
    async fn transfer(&mut self, plan: &RoundPlan, recopied: Option<Uuid>) -> Result<Transfer> {
        let job = self.job;
        let mut transfer = self.assign(plan, recopied);
        let mut interval = CHECKPOINT_INTERVAL_MIN;
        let mut committed_bytes = 0;
        let mut checkpoint = job.env().now() + interval;
        loop {
            let lag = transfer.partitions.values().map(|(_, lag)| lag).sum();
            job.update(|progress| {
                progress.state = "running";
                progress.lag = Some(lag);
            });
            if transfer.reader.is_empty() {
                break;
            }
            let events = tokio::select! {
                biased;
                () = job.stopping().cancelled() => break,
                () = tokio::time::sleep_until(checkpoint) => None,
                events = transfer.reader.next() => Some(events?),
            };
            let Some(events) = events else {
                let is_idle = transfer.read_bytes == committed_bytes;
                if is_idle
                    && interval == CHECKPOINT_INTERVAL_MAX
                    && job.follows()
                    && job.progress().blocked_by.is_some()
                {
                    break;
                }
                if !is_idle && !transfer.is_recopy {
                    self.upload(&mut transfer, true).await?;
                    self.commit(None).await?;
                }
                interval = CHECKPOINT_INTERVAL_MAX.min(2 * interval);
                checkpoint = job.env().now() + interval;
                committed_bytes = transfer.read_bytes;
                continue;
            };
            for (partition, event) in events {
                match event {
                    Event::Read(read) => self.store(plan, &mut transfer, &partition, read),
                    Event::Stopped { stop, resume } => self.stop(&mut transfer, stop, resume),
                }
            }
            self.upload(&mut transfer, false).await?;
        }
        self.upload(&mut transfer, true).await?;
        if !transfer.reader.is_empty() {
            transfer.coverage = Coverage::Partial;
        }
        if transfer.coverage == Coverage::Partial {
            self.coverage = Coverage::Partial;
        }
        Ok(transfer)
    }

    fn assign(&mut self, plan: &RoundPlan, recopied: Option<Uuid>) -> Transfer {
        let mut transfer = Transfer {
            reader: Reader::new(self.source.clone(), self.job, self.options.rate),
            is_recopy: recopied.is_some(),
            partitions: BTreeMap::new(),
            read_bytes: 0,
            builder: ObjectBuilder::default(),
            uploads: VecDeque::new(),
            outdated: BTreeMap::new(),
            stopped: BTreeSet::new(),
            coverage: Coverage::Full,
        };
        for (&id, topic) in plan.topics.iter().filter(|(id, _)| recopied.is_none_or(|only| only == **id)) {
            for partition in topic.partition_names() {
                // Once the log has grown again, a truncation may no longer be visible.
                let stop = self.partition(id, &partition).stopped.as_ref();
                if !transfer.is_recopy && stop.is_some_and(|stop| stop.kind == StopKind::Truncated) {
                    transfer.stopped.insert(id);
                } else if let Some(range) = plan.ranges.get(&partition) {
                    let mut position = position_after(topic, self.partition(id, &partition))
                        .unwrap_or(Position::new(topic, range.start));
                    if position.is_new
                        && range.start > 0
                        && !transfer.is_recopy
                        && self.writer.state().ends_round()
                    {
                        self.job.warn(format!(
                            "{partition} is new in the backup and begins at offset {}, because the cluster has removed the earlier records",
                            range.start
                        ));
                    }
                    position.end = range.end.max(position.offset);
                    transfer
                        .partitions
                        .insert(partition.clone(), (id, position.end.abs_diff(position.offset)));
                    transfer.reader.assign(partition, position);
                } else if transfer.is_recopy || !self.next.topics[&id].offline {
                    transfer.coverage = Coverage::Partial;
                }
            }
        }
        transfer
    }

    fn store(&mut self, plan: &RoundPlan, transfer: &mut Transfer, partition: &TopicPartition, read: Read) {
        let Some((id, lag)) = transfer.partitions.get_mut(partition) else { return };
        let has_holes = read.has_holes();
        let id = *id;
        let job = self.job;
        let Read { from, next, batches, records, log, .. } = read;
        let part = plan.point.as_ref().and_then(|point| point.get(&*partition.topic));
        let round_end = match part {
            Some((_, part)) => part.partition(partition.partition as usize).end,
            None => next.end,
        };
        if log.end > round_end
            && has_holes
            && self.next.topics.get(&id).is_some_and(retention::may_be_compacted)
        {
            self.overtaken = Some(partition.topic.clone());
        }
        *lag = (next.end - next.offset).max(0) as u64;
        let log = LogId { topic: id, copy: self.next.topics[&id].copy, partition: partition.partition };
        let stored = self.partition(id, partition);
        let size = batches.len();
        if from.is_new {
            *stored = Partition { copied_ms: plan.time_ms, ..Partition::starting_at(from.offset) };
        }
        if next.offset > stored.end {
            let mut added = transfer.builder.add(log, partition, stored, batches);
            if added.is_ok() && next.offset > stored.end {
                added = transfer.builder.add(log, partition, stored, empty_batch(next.offset - 1));
            }
            if let Err(error) = added {
                let cause = Cause::Unreadable(error.to_string());
                let stop = Stop { partition: partition.clone(), offsets: stored.end..next.offset, cause };
                transfer.reader.remove(partition);
                return self.stop(transfer, stop, None);
            }
        }
        if next.epoch.is_none() {
            forget_epoch(stored);
        }
        stored.caught_up_ms = next.caught_up_ms;
        stored.tombstones_removed_below = next.forgotten;
        stored.stopped = None;
        stored.last_record = next.last_record;
        transfer.read_bytes += size;
        job.update(|progress| {
            progress.records += records;
            progress.bytes += size as u64;
        });
    }

    fn stop(&mut self, transfer: &mut Transfer, stop: Stop, resume: Option<Position>) {
        let Some(&(id, _)) = transfer.partitions.get(&stop.partition) else { return };
        // A new copy is exact, so missed tombstones are only accepted if the new copy misses some as well.
        let is_accepted =
            self.options.accepts_loss && (stop.cause != Cause::Tombstones || transfer.is_recopy);
        if is_accepted && let Some(position) = resume {
            let now_ms = self.writer.now_ms();
            let stored = self.partition(id, &stop.partition);
            if stored.copied_ms == 0 {
                *stored = Partition { copied_ms: now_ms, ..Partition::starting_at(stop.offsets.start) };
            }
            stored.skip_to(position.offset);
            forget_epoch(stored);
            self.job.warn(format!("accepting a loss in {stop}"));
            return transfer.reader.assign(stop.partition, Position { is_new: false, ..position });
        }
        let gap = if resume.is_some() { "accept the gap with `--on-data-loss warn`, or " } else { "" };
        let stored = stop.stored(&format!("{gap}copy the topic again with `--recopy`"));
        let partition = stop.partition.clone();
        match stop.cause {
            // The next round finds out what has become of the topic.
            Cause::Deleted | Cause::Recreated => {
                transfer.coverage = Coverage::Partial;
                return;
            }
            Cause::Tombstones => _ = transfer.outdated.insert(id, stop),
            _ => _ = transfer.stopped.insert(id),
        }
        self.partition(id, &partition).stopped = Some(stored);
    }

    /// Starts the uploads that are due. With `all`, uploads everything and waits for it.
    async fn upload(&mut self, transfer: &mut Transfer, all: bool) -> Result<()> {
        let Transfer { builder, uploads, .. } = transfer;
        if builder.is_full() || (all && !builder.is_empty()) {
            if uploads.len() >= UPLOADS_MAX {
                self.finish_upload(uploads).await?;
            }
            let upload = self.writer.upload(std::mem::take(builder));
            uploads.push_back(Upload { task: self.job.env().spawn("backup-upload", upload) });
        }
        while all && !uploads.is_empty() {
            self.finish_upload(uploads).await?;
        }
        Ok(())
    }

    async fn finish_upload(&mut self, uploads: &mut VecDeque<Upload>) -> Result<()> {
        let Some(mut upload) = uploads.pop_front() else { return Ok(()) };
        let object = (&mut upload.task).await.map_err(|error| Error::Conflict(error.to_string().into()))?;
        let object = object.map_err(|error| match error {
            BucketError::Full(_) => BucketError::Full(error.context(&self.unsaved())),
            _ => BucketError::Failed(error.context(&self.unsaved())),
        })?;
        self.uploaded.push(object);
        Ok(())
    }

    /// Names the first records that were read since the last commit.
    fn unsaved(&self) -> String {
        for (id, topic) in &self.next.topics {
            let saved = self.writer.state().topics.get(id).map_or(&[][..], |topic| &topic.partitions);
            for (index, partition) in topic.partitions.iter().enumerate() {
                let first = saved.get(index).map_or(0, |saved| saved.end).max(partition.start);
                if first < partition.end {
                    return format!("cannot back up {}-{index} from offset {first}", topic.name);
                }
            }
        }
        "cannot back up".into()
    }

    /// Returns a partition of the plan.
    fn partition(&mut self, id: Uuid, partition: &TopicPartition) -> &mut Partition {
        &mut self.next.topics.entry(id).or_default().partitions[partition.partition as usize]
    }
}

/// Returns where the copy of a partition continues, if it has begun.
pub(super) fn position_after(topic: &SourceTopic, stored: &Partition) -> Option<Position> {
    (stored.copied_ms != 0).then(|| Position {
        epoch: stored.epochs.last().map(|(epoch, _)| *epoch).filter(|epoch| *epoch != UNKNOWN_EPOCH),
        last_record: stored.last_record,
        is_new: false,
        caught_up_ms: stored.caught_up_ms,
        forgotten: stored.tombstones_removed_below,
        ..Position::new(topic, stored.end)
    })
}

/// Records that the epoch at the end is unknown. With the last known one, the source could report a false truncation.
fn forget_epoch(stored: &mut Partition) {
    if stored.epochs.last().is_some_and(|(epoch, _)| *epoch != UNKNOWN_EPOCH) {
        stored.epochs.push((UNKNOWN_EPOCH, stored.end - 1));
    }
}

/// Returns a batch that only takes an offset, for a log whose last records compaction has removed.
fn empty_batch(offset: i64) -> Bytes {
    Bytes::from(without_records(&BatchHeader {
        base_offset: offset,
        batch_length: 0,
        partition_leader_epoch: UNKNOWN_EPOCH,
        magic: CURRENT_MAGIC,
        crc: 0,
        attributes: 0,
        last_offset_delta: 0,
        base_timestamp: NO_TIMESTAMP,
        max_timestamp: NO_TIMESTAMP,
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        base_sequence: NO_SEQUENCE,
        record_count: 0,
    }))
}
