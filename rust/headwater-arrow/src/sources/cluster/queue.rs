//! Decides what to fetch next, and holds the fetched batches until they are read. It does no I/O.
//!
//! ```text
//!  ranges, in the order of reading   │ p0 ▓▓▓░░ │ p1 ░░ │ p2 ░ │ p3 ░░░░░░ │ p4 …
//!                                    └─────────── the window ───────┘
//! ```
//!
//! A range is fetched if it is expected to begin within the window, which has the size of two requests. So one request
//! covers many small ranges, and a large range is not crowded out by those after it.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use crate::sources::batches::RawBatches;
use crate::sources::error::SourceError;

/// The size of the first request. A reader that only wants a few records gets them quickly.
const FIRST_REQUEST_BYTES: usize = 1 << 20;
/// The size of requests to a cluster nearby. Their bytes are still in the processor's cache when they are decoded.
const NEAR_REQUEST_BYTES: usize = 4 << 20;
/// If a full request takes this long, distance is the likely cause, and larger requests help.
const DISTANT: Range<Duration> = Duration::from_millis(30)..Duration::from_secs(1);
/// The assumed size of a record until the first one has arrived.
const FIRST_RECORD_BYTES: usize = 32;
/// The least that is asked of a partition.
pub(super) const PARTITION_BYTES_MIN: usize = 64 << 10;

/// One partition of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PartitionRequest {
    range_id: u64,
    pub(super) partition: i32,
    pub(super) offsets: Range<i64>,
    /// The leader epoch of the batch before, with which the broker detects a truncated log (KIP-320).
    pub(super) last_epoch: Option<i32>,
    pub(super) bytes_max: usize,
    pub(super) is_at_replica: bool,
}

/// A fetch request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) node: i32,
    pub(super) bytes_max: usize,
    pub(super) partitions: Vec<PartitionRequest>,
}

/// The whole batches in the answer about one partition.
#[derive(Clone)]
pub(super) struct Fetched {
    /// They have an `end_offset`.
    pub(super) raw: RawBatches,
    /// The leader epoch of the last batch.
    pub(super) last_epoch: Option<i32>,
    /// The size of the largest batch.
    pub(super) batch_bytes_max: usize,
}

/// The answer about one partition.
pub(super) enum Outcome {
    Batches(Fetched),
    /// Ask again, if necessary another leader.
    Nothing,
    /// Ask this replica (KIP-392), or the leader.
    Redirect(Option<i32>),
    Failed(SourceError),
}

/// A range to read.
struct QueuedRange {
    id: u64,
    partition: i32,
    /// The first offset that the reader has not got yet.
    unread: i64,
    unfetched: Range<i64>,
    last_epoch: Option<i32>,
    replica: Option<i32>,
    /// The results, each with the offset after it.
    arrived: VecDeque<(i64, Result<RawBatches, SourceError>)>,
    /// The node that was last asked for `unfetched`, until it has answered.
    pending_node: Option<i32>,
}

impl QueuedRange {
    fn arrived_bytes(&self) -> usize {
        self.arrived.iter().flat_map(|(_, result)| result).map(|raw| raw.bytes.len()).sum()
    }

    fn has(&self, partition: i32, offset: i64) -> bool {
        self.partition == partition && (self.unread..self.unfetched.end).contains(&offset)
    }
}

/// The ranges of a pass.
pub(super) struct Queue {
    ranges: VecDeque<QueuedRange>,
    next_id: u64,
    /// The size of the request that each node is answering.
    in_flight: BTreeMap<i32, usize>,
    request_bytes: usize,
    request_bytes_max: usize,
    partition_bytes_max: usize,
    /// The bytes and the offsets that have arrived so far, for the average size of a record.
    fetched_bytes: usize,
    fetched_offsets: usize,
    batch_bytes_max: usize,
}

impl Queue {
    pub(super) fn new(request_bytes_max: usize, partition_bytes_max: usize) -> Queue {
        Queue {
            ranges: VecDeque::new(),
            next_id: 0,
            in_flight: BTreeMap::new(),
            request_bytes: FIRST_REQUEST_BYTES.min(request_bytes_max),
            request_bytes_max,
            partition_bytes_max,
            fetched_bytes: FIRST_RECORD_BYTES,
            fetched_offsets: 1,
            batch_bytes_max: 0,
        }
    }

    /// Replaces all ranges.
    pub(super) fn announce(&mut self, ranges: &[(i32, Range<i64>)]) {
        let ranges = ranges.iter().filter(|(_, offsets)| !offsets.is_empty());
        self.ranges =
            ranges.map(|(partition, offsets)| self.new_range(*partition, offsets.clone())).collect();
    }

    /// Gives the announced ranges the batches that were fetched from their starts earlier.
    pub(super) fn add_fetched(&mut self, fetched_at: &dyn Fn(i32, i64) -> Option<Fetched>) {
        for index in 0..self.ranges.len() {
            let range = &self.ranges[index];
            if let Some(fetched) = fetched_at(range.partition, range.unfetched.start) {
                self.store(index, Outcome::Batches(fetched));
            }
        }
    }

    fn new_range(&mut self, partition: i32, unfetched: Range<i64>) -> QueuedRange {
        self.next_id += 1;
        QueuedRange {
            id: self.next_id,
            partition,
            unread: unfetched.start,
            unfetched,
            last_epoch: None,
            replica: None,
            arrived: VecDeque::new(),
            pending_node: None,
        }
    }

    /// Makes further requests at least this large, if the settings allow it.
    pub(super) fn enlarge_requests(&mut self, bytes: usize) {
        self.request_bytes = self.request_bytes.max(bytes).min(self.request_bytes_max);
    }

    /// Returns whether [`Queue::take`] has a result for this offset.
    pub(super) fn has_arrived(&self, partition: i32, offset: i64) -> bool {
        let range = self.ranges.iter().find(|range| range.has(partition, offset));
        range.is_some_and(|range| range.arrived.back().is_some_and(|(end, _)| *end > offset))
    }

    /// Returns the result for the start of `offsets`, if it has arrived. Drops the ranges before it.
    pub(super) fn take(
        &mut self,
        partition: i32,
        offsets: &Range<i64>,
    ) -> Option<Result<RawBatches, SourceError>> {
        match self.ranges.iter().position(|range| range.has(partition, offsets.start)) {
            Some(index) => drop(self.ranges.drain(..index)),
            None => {
                self.ranges.pop_front_if(|first| first.partition == partition);
                let unannounced = self.new_range(partition, offsets.clone());
                self.ranges.push_front(unannounced);
            }
        }
        let range = self.ranges.front_mut()?;
        while let Some((end, result)) = range.arrived.pop_front() {
            if end > offsets.start {
                range.unread = end;
                self.ranges.pop_front_if(|range| range.unread >= range.unfetched.end);
                return Some(result);
            }
        }
        if range.unfetched.start < offsets.start {
            range.unread = offsets.start;
            range.unfetched.start = offsets.start;
            range.last_epoch = None;
            range.pending_node = None;
        }
        None
    }

    /// Returns the requests to send now. `node_of` returns a partition's leader, or the given replica if it exists.
    pub(super) fn requests(&mut self, node_of: &dyn Fn(i32, Option<i32>) -> i32) -> Vec<Request> {
        let window = 2 * self.request_bytes;
        let record_bytes = self.fetched_bytes.div_ceil(self.fetched_offsets);
        let used = self.ranges.iter().map(QueuedRange::arrived_bytes).chain(self.in_flight.values().copied());
        let room = window.saturating_sub(used.sum());
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        let mut included = HashSet::new();
        let mut before = 0usize;
        let mut urgent_node = None;
        for (index, range) in self.ranges.iter_mut().enumerate() {
            before += range.arrived_bytes();
            // The first range does not wait for room, because the reader cannot get to those that fill it.
            let is_urgent = index == 0 && before <= self.request_bytes;
            if before >= window || !is_urgent && room < window / 4 {
                break;
            }
            let offsets = usize::try_from(range.unfetched.end - range.unfetched.start).unwrap_or_default();
            let expected = offsets.saturating_mul(record_bytes).min(window);
            before += expected;
            let node = node_of(range.partition, range.replica);
            let is_due =
                offsets > 0 && range.pending_node != Some(node) && !self.in_flight.contains_key(&node);
            // A request can name a partition only once.
            if !is_due || !included.insert(range.partition) {
                continue;
            }
            range.pending_node = Some(node);
            if is_urgent {
                urgent_node = Some(node);
            }
            by_node.entry(node).or_default().push(PartitionRequest {
                range_id: range.id,
                partition: range.partition,
                offsets: range.unfetched.clone(),
                last_epoch: range.last_epoch,
                // Bytes after the end of the range are wasted, and too few cost a round trip.
                bytes_max: (expected + expected / 4 + self.batch_bytes_max)
                    .max(PARTITION_BYTES_MIN)
                    .min(self.partition_bytes_max),
                is_at_replica: range.replica == Some(node),
            });
        }
        let share = (room / by_node.len().max(1)).clamp(1, self.request_bytes);
        let request = |(node, partitions): (i32, Vec<PartitionRequest>)| {
            let allowed = if urgent_node == Some(node) { self.request_bytes } else { share };
            let bytes_max =
                partitions.iter().map(|requested| requested.bytes_max).sum::<usize>().min(allowed);
            self.in_flight.insert(node, bytes_max);
            Request { node, bytes_max, partitions }
        };
        by_node.into_iter().map(request).collect()
    }

    /// Stores the outcome of each partition of a request, which has taken `duration`.
    pub(super) fn answered(&mut self, request: Request, outcomes: Vec<Outcome>, duration: Duration) {
        self.in_flight.remove(&request.node);
        let bytes_before = self.fetched_bytes;
        for (requested, outcome) in request.partitions.into_iter().zip(outcomes) {
            let is_asked =
                |range: &QueuedRange| range.id == requested.range_id && range.unfetched == requested.offsets;
            let Some(index) = self.ranges.iter().position(is_asked) else { continue };
            self.ranges[index].pending_node.take_if(|node| *node == request.node);
            self.store(index, outcome);
        }
        let is_full = 2 * (self.fetched_bytes - bytes_before) >= self.request_bytes;
        if is_full && (self.request_bytes < NEAR_REQUEST_BYTES || DISTANT.contains(&duration)) {
            self.enlarge_requests(2 * self.request_bytes);
        }
    }

    /// Stores the answer about the unfetched offsets of the range with this index.
    fn store(&mut self, index: usize, outcome: Outcome) {
        let range = &mut self.ranges[index];
        let (end, result) = match outcome {
            Outcome::Nothing => return,
            Outcome::Redirect(replica) => {
                range.replica = replica;
                return;
            }
            Outcome::Batches(Fetched { raw, last_epoch, batch_bytes_max }) => {
                let end = raw.end_offset.unwrap_or(range.unfetched.end);
                self.fetched_bytes += raw.bytes.len();
                self.fetched_offsets += end.abs_diff(range.unfetched.start) as usize;
                self.batch_bytes_max = self.batch_bytes_max.max(batch_bytes_max);
                range.last_epoch = last_epoch;
                (end, Ok(raw))
            }
            // The reader may accept the loss, and continue at the first retained offset.
            Outcome::Failed(error @ SourceError::OffsetOutOfRange { start, .. }) => {
                range.last_epoch = None;
                (start, Err(error))
            }
            Outcome::Failed(error) => (range.unfetched.end, Err(error)),
        };
        range.unfetched.start = end;
        range.pending_node = None;
        range.arrived.push_back((end, result));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const RECORD_BYTES: usize = 100;

    /// Reads the ranges from a cluster of three nodes. Returns the round trips, and the most bytes that were held.
    fn read(ranges: &[(i32, Range<i64>)]) -> (usize, usize) {
        let mut queue = Queue::new(16 << 20, 16 << 20);
        let mut rounds = 0;
        let mut held = 0;
        queue.announce(ranges);
        for (partition, mut offsets) in ranges.iter().cloned() {
            while !offsets.is_empty() {
                if let Some(raw) = queue.take(partition, &offsets) {
                    offsets.start = raw.unwrap().end_offset.unwrap();
                    continue;
                }
                rounds += 1;
                for request in queue.requests(&|partition, _| partition % 3) {
                    let mut left = request.bytes_max;
                    let answer = |requested: &PartitionRequest| {
                        let count = (requested.bytes_max.min(left) / RECORD_BYTES)
                            .min(requested.offsets.clone().count());
                        left -= count * RECORD_BYTES;
                        let end_offset = Some(requested.offsets.start + count as i64);
                        let raw = RawBatches {
                            end_offset,
                            ..RawBatches::new(Bytes::from(vec![0; count * RECORD_BYTES]))
                        };
                        let fetched = Fetched { raw, last_epoch: None, batch_bytes_max: RECORD_BYTES };
                        if count == 0 { Outcome::Nothing } else { Outcome::Batches(fetched) }
                    };
                    let outcomes = request.partitions.iter().map(answer).collect();
                    queue.answered(request, outcomes, Duration::from_millis(120));
                }
                held = held.max(queue.ranges.iter().map(QueuedRange::arrived_bytes).sum());
            }
        }
        (rounds, held)
    }

    fn partitions(count: i32, records: i64) -> Vec<(i32, Range<i64>)> {
        (0..count).map(|partition| (partition, 0..records)).collect()
    }

    #[test]
    fn round_trips_depend_on_the_bytes_and_not_on_the_partitions() {
        assert_eq!(read(&partitions(1, 100)).0, 1);
        assert_eq!(read(&partitions(960, 10)).0, 1);
        let few = read(&partitions(1, 960_000)).0;
        let many = read(&partitions(960, 1000)).0;
        assert!(few <= 10 && many <= few, "{few}, {many}");
    }

    #[test]
    fn memory_does_not_grow_with_the_topic() {
        for ranges in [partitions(12, 500_000), partitions(3000, 2000)] {
            assert!(read(&ranges).1 <= 48 << 20);
        }
    }

    #[test]
    fn a_new_leader_is_asked_while_the_old_one_is_silent() {
        let mut queue = Queue::new(1 << 20, 1 << 20);
        queue.announce(&partitions(1, 10));
        assert_eq!(queue.requests(&|_, _| 1).len(), 1);
        assert_eq!(queue.requests(&|_, _| 1), []);
        assert_eq!(queue.requests(&|_, _| 2)[0].node, 2);
    }
}
