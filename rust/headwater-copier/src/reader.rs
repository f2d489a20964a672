//! Reads verified batches from many partitions of a source, and notices what the source has lost.
//!
//! Each queue of the source has one request in flight, in a task. The next one starts before the caller gets the
//! batches of the last, so reading overlaps with writing, and memory is limited to two answers per queue.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use headwater_client::{ClientError, ErrorCode};
use headwater_env::{CLOCK_TOLERANCE_MS, TaskHandle};
use headwater_error::Explain;
use headwater_record::{
    BatchError, BatchView, DECOMPRESSED_BYTES_MAX, LOG_OVERHEAD, RecordId, TopicPartition, batches,
    records_from,
};
use tokio::time::Instant;

use crate::error::{Cause, Error, Result, Stop};
use crate::job::Job;
use crate::source::{Each, Fetched, Position, ReadRequest, Source};

const READ_BYTES_MAX: usize = 4 << 20;
const READ_WAIT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const DENIED_PAUSE: Duration = Duration::from_secs(5);
/// A broker with outdated metadata can make a topic look deleted, recreated or truncated for a moment.
const CONFIRMATION_TIME: Duration = Duration::from_secs(2);

pub(crate) enum Event {
    Read(Read),
    /// The reader has stopped reading the partition. To accept the loss and continue, assign it again at `resume`.
    Stopped {
        stop: Stop,
        resume: Option<Position>,
    },
}

pub(crate) struct Read {
    pub(crate) from: Position,
    /// Its offset is above the end of `batches` if compaction has left a gap at the end.
    pub(crate) next: Position,
    /// Whole batches; none if the partition is at its end.
    pub(crate) batches: Bytes,
    pub(crate) records: u64,
    /// The leader epochs that begin here, with their first offsets; -1 is unknown.
    pub(crate) epochs: Vec<(i32, i64)>,
    /// The source's log start and high watermark.
    pub(crate) log: Range<i64>,
}

impl Read {
    /// Returns whether some of its offsets have no record or marker.
    pub(crate) fn has_holes(&self) -> bool {
        let mut first = self.from.offset;
        let mut count = 0;
        for batch in headwater_record::batches(&self.batches).flatten() {
            first = first.min(batch.header().base_offset);
            count += i64::from(batch.header().record_count);
        }
        count < self.next.offset - first
    }
}

pub(crate) struct Reader {
    /// Whether a partition that may not be read is retried. Otherwise, it fails the reader.
    pub(crate) awaits_permission: bool,
    source: Arc<dyn Source>,
    job: Job,
    rate: Option<u64>,
    /// When the rate allows the next request.
    allowed: Instant,
    slots: BTreeMap<TopicPartition, Slot>,
    /// The requests with their queues, oldest first.
    in_flight: Vec<(i32, TaskHandle<Response>)>,
    turn: u64,
}

struct Slot {
    position: Position,
    /// The turn in which the partition was last served; 0 for never.
    served: u64,
    retry_at: Instant,
    suspected_since: Option<Instant>,
    /// An earlier end offset of the source, and when it was seen. Reaching it counts as having caught up at that time,
    /// because the copy may never reach the current end of a busy source.
    milestone: Option<(i64, i64)>,
    /// The end of the source when the copy began, if that was in this run; otherwise 0.
    initial_end: i64,
}

struct Response {
    request: ReadRequest,
    /// The times before the request and after the answer.
    during_ms: Range<i64>,
    outcomes: Result<Each<Fetched>>,
}

impl Reader {
    pub(crate) fn new(source: Arc<dyn Source>, job: &Job, rate: Option<u64>) -> Self {
        let allowed = job.env().now();
        let job = job.clone();
        Self {
            awaits_permission: false,
            source,
            job,
            rate,
            allowed,
            slots: BTreeMap::new(),
            in_flight: Vec::new(),
            turn: 0,
        }
    }

    /// Adds a partition. It leaves when it stops or reaches its end, but is read at least once.
    pub(crate) fn assign(&mut self, name: TopicPartition, position: Position) {
        let retry_at = self.job.env().now();
        self.slots.insert(
            name,
            Slot { position, served: 0, retry_at, suspected_since: None, milestone: None, initial_end: 0 },
        );
    }

    /// Reads a partition again from `position`, after a pause.
    pub(crate) fn repeat(&mut self, name: TopicPartition, position: Position) {
        if !self.slots.contains_key(&name) {
            self.assign(name.clone(), position);
        }
        let retry_at = self.job.env().now() + READ_WAIT;
        if let Some(slot) = self.slots.get_mut(&name) {
            slot.position = position;
            slot.retry_at = retry_at;
        }
    }

    pub(crate) fn remove(&mut self, name: &TopicPartition) {
        self.slots.remove(name);
        self.job.unblocked(&activity(name));
    }

    pub(crate) fn names(&self) -> Vec<TopicPartition> {
        self.slots.keys().cloned().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns at most one event per partition, and waits forever if there is no partition. Safe to cancel.
    pub(crate) async fn next(&mut self) -> Result<Vec<(TopicPartition, Event)>> {
        if self.is_empty() {
            return std::future::pending().await;
        }
        self.send_requests();
        let responses =
            tokio::time::timeout(RETRY_PAUSE, poll_fn(|context| self.poll_responses(context))).await;
        let mut events = BTreeMap::new();
        for Response { request, during_ms, mut outcomes } in responses.unwrap_or(Ok(Vec::new()))? {
            self.turn += 1;
            for (name, position) in request.positions {
                let outcome = match &mut outcomes {
                    Ok(all) => all.remove(&name),
                    Err(error) => Some(Err(error.clone())),
                };
                // The caller may have moved or removed the partition while the request was in flight.
                let is_current = self.slots.get(&name).is_some_and(|slot| slot.position == position);
                if !is_current || events.contains_key(&name) {
                    continue;
                }
                let event = match outcome {
                    Some(Ok(fetched)) => self.received(&name, position, &fetched, &during_ms)?,
                    Some(Err(error)) => self.failed(&name, error)?,
                    None => None,
                };
                if let Some(event) = event {
                    events.insert(name, event);
                }
            }
        }
        self.send_requests();
        Ok(events.into_iter().collect())
    }

    fn send_requests(&mut self) {
        let env = self.job.env();
        let allowed = self.allowed;
        let now = env.now();
        let mut queues = BTreeMap::<i32, Vec<_>>::new();
        for (name, slot) in self.slots.iter().filter(|(_, slot)| slot.retry_at <= now) {
            queues.entry(self.source.queue(name)).or_default().push((name, slot));
        }
        queues.retain(|queue, _| self.in_flight.iter().all(|(busy, _)| busy != queue));
        for (queue, mut slots) in queues {
            slots.sort_by_key(|(_, slot)| slot.served);
            let (_, first) = slots[0];
            let wait = if first.served == 0 { Duration::ZERO } else { READ_WAIT };
            let positions = slots.into_iter().map(|(name, slot)| (name.clone(), slot.position)).collect();
            let bytes_max = match self.rate {
                Some(rate) => (rate as usize / 4).clamp(1, READ_BYTES_MAX),
                None => READ_BYTES_MAX,
            };
            let request = ReadRequest { queue, positions, wait, bytes_max };
            let source = Arc::clone(&self.source);
            let clock = env.clone();
            let task = env.spawn("copier-read", async move {
                if allowed > now {
                    tokio::time::sleep_until(allowed).await;
                }
                let began_ms = clock.wall_ms();
                let outcomes = source.read(&request).await;
                Response { request, during_ms: began_ms..clock.wall_ms(), outcomes }
            });
            self.in_flight.push((queue, task));
        }
    }

    fn poll_responses(&mut self, context: &mut Context<'_>) -> Poll<Result<Vec<Response>>> {
        let mut responses = Vec::new();
        let mut bytes = 0;
        let mut index = 0;
        while index < self.in_flight.len() && bytes < READ_BYTES_MAX {
            let (_, task) = &mut self.in_flight[index];
            let Poll::Ready(response) = Pin::new(task).poll(context) else {
                index += 1;
                continue;
            };
            self.in_flight.remove(index);
            if let Ok(Response { outcomes: Ok(outcomes), .. }) = &response {
                bytes += outcomes.values().flatten().map(|fetched| fetched.bytes.len()).sum::<usize>();
            }
            responses.push(response.map_err(|error| Error::Conflict(error.to_string().into())));
        }
        if responses.is_empty() { Poll::Pending } else { Poll::Ready(responses.into_iter().collect()) }
    }

    fn received(
        &mut self,
        name: &TopicPartition,
        mut from: Position,
        fetched: &Fetched,
        during_ms: &Range<i64>,
    ) -> Result<Option<Event>> {
        let restarted =
            Position { caught_up_ms: during_ms.start, forgotten: fetched.forgotten.unwrap_or(0), ..from };
        let Some(slot) = self.slots.get_mut(name) else { return Ok(None) };
        if from.is_new {
            from = restarted;
            slot.initial_end = fetched.log.end;
        }
        let is_late = during_ms.end.saturating_sub(from.caught_up_ms) > from.delete_retention_ms;
        // Compaction removes a tombstone `delete.retention.ms` after the records that it deletes. A copy that is younger
        // than that never had those records, so it does not need the tombstone.
        if !is_late && restarted.forgotten <= slot.initial_end {
            from.forgotten = from.forgotten.max(restarted.forgotten);
        }
        let (mut read, first_missing) = match verified(name, from, fetched) {
            Ok(verified) => verified,
            Err(error) => return self.failed(name, error),
        };
        let unsafe_end = match fetched.forgotten {
            Some(forgotten) if forgotten > from.forgotten => forgotten,
            None if is_late => fetched.log.end,
            _ => 0,
        };
        if let Some(first) = first_missing
            && first < unsafe_end
            && !from.is_new
        {
            self.remove(name);
            let stop = Stop { partition: name.clone(), offsets: first..unsafe_end, cause: Cause::Tombstones };
            // A time in the future lets the next read pass, however short `delete.retention.ms` is.
            let caught_up_ms =
                during_ms.end + (during_ms.end - during_ms.start) + 2 * READ_WAIT.as_millis() as i64;
            return Ok(Some(Event::Stopped { stop, resume: Some(Position { caught_up_ms, ..restarted }) }));
        }
        let Some(slot) = self.slots.get_mut(name) else { return Ok(None) };
        if read.batches.is_empty() && read.next.offset < fetched.log.end.min(from.end) {
            return Ok(None);
        }
        let current = (fetched.log.end, during_ms.start);
        let milestone = *slot.milestone.get_or_insert(current);
        let reached = [current, milestone].into_iter().find(|(end, _)| read.next.offset >= *end);
        if let Some((_, time_ms)) = reached {
            // The time does not go back, unless the stored one is so far ahead that it must be from a wrong clock.
            let earlier = from.caught_up_ms.min(during_ms.end.saturating_add_unsigned(CLOCK_TOLERANCE_MS));
            read.next.caught_up_ms = time_ms.max(earlier);
            slot.milestone = None;
        }
        slot.position = read.next;
        slot.served = self.turn;
        slot.suspected_since = None;
        self.job.unblocked(&activity(name));
        if read.next.offset >= from.end {
            self.slots.remove(name);
        }
        self.charge(read.batches.len());
        Ok(Some(Event::Read(read)))
    }

    fn charge(&mut self, bytes: usize) {
        if let Some(rate) = self.rate {
            // Time that was not used counts for a moment, so that the duration of a request does not lower the rate.
            let now = self.job.env().now();
            let start = self.allowed.max(now.checked_sub(RETRY_PAUSE).unwrap_or(now));
            self.allowed = start + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        }
    }

    fn failed(&mut self, name: &TopicPartition, error: Error) -> Result<Option<Event>> {
        let now = self.job.env().now();
        let Some(slot) = self.slots.get_mut(name) else { return Ok(None) };
        if self.awaits_permission && matches!(&error, Error::Source(error) if error.is_authorization()) {
            slot.retry_at = now + DENIED_PAUSE;
            let reason = format!("the source denies reading `{}`, so its copy waits", name.topic)
                .with_hint("allow Read on the topic");
            self.job.warn(reason.clone());
            self.job.retrying(&activity(name), reason);
            return Ok(None);
        }
        slot.retry_at = now + RETRY_PAUSE;
        let Error::Stopped(stop) = error else {
            self.job.blocked(&activity(name), error)?;
            return Ok(None);
        };
        let after = Position { offset: stop.offsets.end, epoch: None, ..slot.position };
        if stop.cause == Cause::Removed && after.is_new {
            self.job.warn(format!("{stop}, so it begins at offset {}", after.offset));
            slot.position = after;
            slot.retry_at = now;
            return Ok(None);
        }
        if !stop.is_gap() {
            let suspected_since = *slot.suspected_since.get_or_insert(now);
            if now - suspected_since < CONFIRMATION_TIME {
                return Ok(None);
            }
        }
        self.remove(name);
        Ok(Some(Event::Stopped { resume: stop.is_gap().then_some(after), stop }))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        for (_, task) in &self.in_flight {
            task.abort();
        }
        for name in self.slots.keys() {
            self.job.unblocked(&activity(name));
        }
    }
}

fn activity(name: &TopicPartition) -> String {
    format!("read {name}")
}

/// Returns the intact batches between `from` and its end, and the first offset where compaction has removed records.
fn verified(name: &TopicPartition, from: Position, fetched: &Fetched) -> Result<(Read, Option<i64>)> {
    let mut next = Position { is_new: false, ..from };
    let bytes = without_copied_records(name, from, &fetched.bytes)?;
    let mut kept = 0..0;
    let mut records = 0;
    let mut epochs = Vec::new();
    let mut first_missing = None;
    let mut gap_end = if fetched.is_exhausted { fetched.log.end.min(from.end) } else { 0 };
    for batch in batches(&bytes) {
        if next.offset >= from.end {
            break;
        }
        let checked = batch.and_then(|batch| batch.verify_crc().map(|()| *batch.header()));
        let header = match checked {
            Ok(header) => header,
            // The next read begins at the damage, and reports it.
            Err(_) if !kept.is_empty() => break,
            Err(error) => return Err(unreadable(name, from.offset, &bytes[kept.end..], &error)),
        };
        if kept.is_empty() && header.next_offset() <= from.offset {
            kept = kept.end + header.size()..kept.end + header.size();
            continue;
        }
        if header.base_offset >= from.end {
            gap_end = from.end;
            break;
        }
        if header.base_offset > next.offset || header.record_count <= header.last_offset_delta {
            first_missing.get_or_insert(next.offset);
        }
        if header.leader_epoch() != next.epoch {
            epochs.push((header.partition_leader_epoch, header.base_offset));
        }
        if !header.is_control() {
            records += header.record_count.max(0) as u64;
        }
        next.offset = header.next_offset();
        next.epoch = header.leader_epoch();
        kept.end += header.size();
    }
    if gap_end > next.offset {
        first_missing.get_or_insert(next.offset);
        epochs.push((-1, next.offset));
        next.offset = gap_end;
        next.epoch = None;
    }
    // Retention can overtake a read that is in progress.
    if fetched.log.start > from.offset && first_missing == Some(from.offset) {
        return Err(Error::stopped(name, from.offset..fetched.log.start, Cause::Removed));
    }
    if kept.is_empty() && kept.end > 0 && next.offset < fetched.log.end.min(from.end) {
        let code = ErrorCode::OffsetNotAvailable;
        let subject = name.to_string();
        return Err(Error::Source(ClientError::Rejected { code, subject, message: None }));
    }
    let log = fetched.log.start.min(from.offset)..fetched.log.end;
    let batches = bytes.slice(kept);
    next.last_record = RecordId::last_before(&batches, next.offset).or(from.last_record);
    Ok((Read { from, next, batches, records, epochs, log }, first_missing))
}

/// Cuts the first new batch if it also has records that were copied. A server that builds its batches for each fetch
/// can send such a batch, and a copy must not get these records twice.
fn without_copied_records(name: &TopicPartition, from: Position, bytes: &Bytes) -> Result<Bytes> {
    let mut walk = batches(bytes);
    let first =
        walk.by_ref().map_while(|batch| batch.ok()).find(|batch| batch.header().next_offset() > from.offset);
    let overlaps = |batch: &BatchView<'_>| {
        from.last_record.is_some_and(|last| batch.header().base_offset <= last.offset)
            && batch.verify_crc().is_ok()
    };
    let Some(batch) = first.filter(overlaps) else { return Ok(bytes.clone()) };
    let rest = records_from(&batch, from.offset, DECOMPRESSED_BYTES_MAX).map_err(|error| {
        let offsets = from.offset..batch.header().next_offset();
        Error::stopped(name, offsets, Cause::Unreadable(error.to_string()))
    })?;
    Ok([&rest, walk.remaining()].concat().into())
}

/// Describes the invalid batch with which `bytes` begin.
fn unreadable(name: &TopicPartition, offset: i64, mut bytes: &[u8], error: &BatchError) -> Error {
    let mut end = offset;
    // A message of an old format begins with its last offset and its length.
    while let Some(Err(BatchError::UnsupportedMagic { magic: 0 | 1 })) = batches(bytes).next()
        && let Some((last, rest)) = bytes.split_first_chunk()
        && let Some(length) = rest.first_chunk()
    {
        end = end.max(i64::from_be_bytes(*last).saturating_add(1));
        bytes = bytes.get(LOG_OVERHEAD + u32::from_be_bytes(*length) as usize..).unwrap_or_default();
    }
    let reason = if end > offset { "the format is from before Kafka 0.11".into() } else { error.to_string() };
    Error::stopped(name, offset..end, Cause::Unreadable(reason))
}
