//! Finished batches and the order in which one partition may send them.
//!
//! Each record of a partition has an *ordinal*, counted by this producer. The sequence number of a batch is its first
//! ordinal minus the ordinal at which the current producer epoch began. So a split needs no renumbering, and an epoch
//! bump renumbers all batches at once. `outstanding` contains every batch that was sent at least once and has no result
//! yet: on the wire, or waiting in `retry`.
//!
//! ```text
//!  queue ─▶ on the wire ─▶ delivered | failed
//!              ▲   │ retriable
//!              └─ retry (by ordinal; only the oldest outstanding batch is retried, before any new batch)
//! ```

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use headwater_record::{BATCH_OVERHEAD, BatchView, BuildError, DecompressBuffer, RecordHeader, patch};
use tokio::time::Instant;

use super::accumulator::{Accumulator, Batch, PartitionQueue};
use super::delivery::{Completion, Part, Token};
use crate::error::ClientError;

/// Maximum decompressed size of a batch that is split; real batches are far smaller.
const SPLIT_BYTES_MAX: usize = 1 << 30;
/// Number of batches per producer and partition that a broker recognizes as duplicates (KIP-98).
const RECOGNIZED_BATCHES: usize = 5;

/// Producer id and epoch; -1 without idempotence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}

impl Identity {
    pub(crate) const NONE: Self = Self { id: -1, epoch: -1 };
}

/// An encoded batch, ready to be sent.
pub(crate) struct Sealed {
    pub(crate) bytes: Bytes,
    pub(crate) records: u32,
    pub(crate) ordinal: u64,
    pub(crate) identity: Identity,
    sequence: i32,
    pub(crate) completion: Arc<Completion>,
    pub(crate) tokens: Vec<Token>,
    pub(crate) handles: u32,
    pub(crate) reserved: usize,
    pub(crate) created: Instant,
    pub(crate) id: u64,
    pub(crate) attempts: u32,
}

/// One partition, as the sender sees it.
pub(crate) struct PartitionState {
    pub(crate) queue: Arc<PartitionQueue>,
    pub(crate) active: bool,
    pub(crate) retry: VecDeque<Sealed>,
    pub(crate) outstanding: BTreeSet<u64>,
    /// Batches that a new leader acknowledged while an older one still waited for the response of the previous leader.
    acknowledged_early: BTreeSet<u64>,
    pub(crate) on_wire: usize,
    /// After a retriable error, nothing is sent before this time.
    pub(crate) not_before: Option<Instant>,
    /// The last retriable error since a batch was delivered. It explains a timeout.
    pub(crate) last_error: Option<ClientError>,
    /// Since when the leader has reported storage errors, and no other outcome.
    pub(crate) storage_errors_since: Option<Instant>,
    /// Number of the last transaction that the partition was added to.
    pub(crate) transaction: u64,
    identity: Identity,
    next_ordinal: u64,
    /// Ordinal that has sequence number 0 in the current epoch.
    epoch_start: u64,
    acknowledged_to: u64,
    /// A batch failed after it was sent. No new batch is sent until it is clear whether the sequence has a gap.
    pub(crate) unresolved: bool,
    /// The epoch must be bumped and all outstanding batches renumbered once nothing is on the wire.
    pub(crate) bump: bool,
}

impl PartitionState {
    pub(crate) fn new(queue: Arc<PartitionQueue>) -> Self {
        Self {
            queue,
            active: false,
            retry: VecDeque::new(),
            outstanding: BTreeSet::new(),
            acknowledged_early: BTreeSet::new(),
            on_wire: 0,
            not_before: None,
            last_error: None,
            storage_errors_since: None,
            transaction: 0,
            identity: Identity::NONE,
            next_ordinal: 0,
            epoch_start: 0,
            acknowledged_to: 0,
            unresolved: false,
            bump: false,
        }
    }

    /// Returns whether the first batch in `retry` is the oldest outstanding one.
    pub(crate) fn may_retry(&self) -> bool {
        !self.bump && self.retry.front().map(|batch| batch.ordinal) == self.outstanding.first().copied()
    }

    /// Returns whether a new batch may be sent under `current`. A partition switches to a new identity when nothing is
    /// outstanding. With `one_at_a_time` the same applies to every new batch, so that records stay in order without
    /// idempotence even when the leader changes.
    pub(crate) fn may_send_new(&mut self, current: Identity, one_at_a_time: bool) -> bool {
        if !self.retry.is_empty() || self.bump || self.unresolved {
            return false;
        }
        if self.identity != current {
            if !self.outstanding.is_empty() {
                return false;
            }
            self.identity = current;
            self.epoch_start = self.next_ordinal;
        }
        // The first batch is sent alone: a broker without state for this producer accepts any first sequence number. If
        // it rejected the first batch (a leader that is just starting, for example) and accepted the second, the first
        // could never be delivered.
        let begun = self.acknowledged_to > self.epoch_start || self.identity == Identity::NONE;
        (begun && !one_at_a_time && self.would_recognize_oldest()) || self.outstanding.is_empty()
    }

    /// Returns whether the broker would still recognize the oldest outstanding batch as a duplicate after one more
    /// batch.
    fn would_recognize_oldest(&self) -> bool {
        if self.identity == Identity::NONE {
            return true;
        }
        let Some(oldest) = self.outstanding.first() else { return true };
        self.outstanding.len() + self.acknowledged_early.range(oldest..).count() < RECOGNIZED_BATCHES
    }

    /// Returns the identity of the next batch's transaction, if the partition was added to it.
    pub(crate) fn joined_as(&self) -> Option<Identity> {
        let stamp = self.queue.stamp()?;
        (stamp.transaction == self.transaction).then_some(stamp.identity)
    }

    /// Encodes a batch under the partition's identity and assigns its ordinals.
    pub(crate) fn seal(&mut self, mut batch: Batch) -> Result<Sealed, Box<(Batch, BuildError)>> {
        let records = u32::try_from(batch.builder.record_count()).unwrap_or_default();
        let ordinal = self.next_ordinal;
        let sequence = self.sequence(ordinal);
        batch.builder.set_producer(self.identity.id, self.identity.epoch, sequence);
        let bytes = match batch.builder.finish() {
            Ok(bytes) => bytes,
            Err(error) => return Err(Box::new((batch, error))),
        };
        self.next_ordinal += u64::from(records);
        self.outstanding.insert(ordinal);
        Ok(Sealed {
            bytes,
            records,
            ordinal,
            identity: self.identity,
            sequence,
            completion: batch.completion,
            tokens: batch.tokens,
            handles: batch.handles,
            reserved: batch.reserved,
            created: batch.created,
            id: batch.id,
            attempts: 0,
        })
    }

    fn sequence(&self, ordinal: u64) -> i32 {
        if self.identity == Identity::NONE {
            return -1;
        }
        // Sequence numbers wrap from the largest int32 to 0.
        ((ordinal - self.epoch_start) & 0x7fff_ffff) as i32
    }

    /// Writes the current identity and sequence number into a batch that was sealed under others.
    pub(crate) fn restamp(&self, batch: &mut Sealed) {
        let sequence = self.sequence(batch.ordinal);
        if (batch.identity, batch.sequence) == (self.identity, sequence) {
            return;
        }
        let mut bytes = BytesMut::from(&batch.bytes[..]);
        patch::set_producer(&mut bytes, self.identity.id, self.identity.epoch, sequence);
        batch.bytes = bytes.freeze();
        batch.identity = self.identity;
        batch.sequence = sequence;
    }

    /// Adds a batch to `retry`, which is sorted by ordinal.
    pub(crate) fn put_back(&mut self, batch: Sealed) {
        let index = self.retry.partition_point(|other| other.ordinal < batch.ordinal);
        self.retry.insert(index, batch);
    }

    /// Handles the acknowledgement of a batch.
    pub(crate) fn acknowledged(&mut self, batch: &Sealed) {
        if !self.is_oldest(batch) {
            self.acknowledged_early.insert(batch.ordinal);
        }
        self.outstanding.remove(&batch.ordinal);
        let oldest = self.outstanding.first().copied().unwrap_or(u64::MAX);
        self.acknowledged_early.retain(|ordinal| *ordinal > oldest);
        self.acknowledged_to = self.acknowledged_to.max(batch.ordinal + u64::from(batch.records));
    }

    pub(crate) fn is_oldest(&self, batch: &Sealed) -> bool {
        self.outstanding.first() == Some(&batch.ordinal)
    }

    pub(crate) fn is_current(&self, batch: &Sealed) -> bool {
        batch.identity == self.identity
    }

    /// Checks for a gap once nothing is outstanding; a gap requires an epoch bump.
    pub(crate) fn resolve(&mut self) {
        if self.unresolved && self.outstanding.is_empty() {
            self.unresolved = false;
            self.bump = self.acknowledged_to != self.next_ordinal;
        }
    }

    /// Renumbers all outstanding batches from 0 under a new epoch. Nothing may be on the wire.
    pub(crate) fn restart_under(&mut self, identity: Identity) {
        self.identity = identity;
        self.bump = false;
        self.unresolved = false;
        self.epoch_start = self.next_ordinal;
        self.acknowledged_to = self.next_ordinal;
        self.outstanding.clear();
        self.acknowledged_early.clear();
        for batch in &mut self.retry {
            batch.ordinal = self.next_ordinal;
            self.next_ordinal += u64::from(batch.records);
            self.outstanding.insert(batch.ordinal);
        }
    }

    /// Splits a rejected batch into smaller ones with the same ordinals and adds them to `retry`.
    pub(crate) fn split(
        &mut self,
        batch: &Sealed,
        accumulator: &Accumulator,
    ) -> Result<Vec<Part>, ClientError> {
        let parts = split_records(batch, accumulator).map_err(|reason| ClientError::CorruptBatch {
            topic: Arc::clone(&self.queue.topic),
            partition: self.queue.partition,
            offset: -1,
            reason,
        })?;
        self.outstanding.remove(&batch.ordinal);
        let mut results = Vec::with_capacity(parts.len());
        for (first, part) in parts {
            results.push(Part { first, completion: Arc::clone(&part.completion) });
            self.outstanding.insert(part.ordinal);
            self.put_back(part);
        }
        Ok(results)
    }
}

/// Splits the records of a batch into parts of about half its size, and at most `batch.size` unless a record is larger.
fn split_records(batch: &Sealed, accumulator: &Accumulator) -> Result<Vec<(u32, Sealed)>, String> {
    let view = BatchView::new(&batch.bytes).map_err(|error| error.to_string())?;
    let mut buffer = DecompressBuffer::new();
    let records = view.records(&mut buffer, SPLIT_BYTES_MAX).map_err(|error| error.to_string())?;
    let mut sizes = Vec::new();
    let mut views = Vec::new();
    let mut headers = Vec::new();
    for record in records {
        let record = record.map_err(|error| error.to_string())?;
        headers.clear();
        headers.extend(
            record.headers.iter().map(|header| RecordHeader { key: header.key, value: header.value }),
        );
        sizes.push(headwater_record::BatchBuilder::record_size_max(record.key, record.value, &headers));
        views.push(record);
    }
    let total: usize = sizes.iter().sum();
    let target = (total / 2).min(accumulator.config.batch_size.saturating_sub(BATCH_OVERHEAD)).max(1);
    let mut parts: Vec<(u32, Sealed)> = Vec::new();
    let mut first = 0;
    while first < views.len() {
        let mut end = first;
        let mut size = 0;
        while end < views.len() && (end == first || size + sizes[end] <= target) {
            size += sizes[end];
            end += 1;
        }
        let mut part =
            accumulator.new_batch(&batch.completion.topic, batch.completion.partition, 0, batch.created);
        for record in &views[first..end] {
            part.builder.append_view(record).map_err(|error| error.to_string())?;
        }
        let bytes = part.builder.finish().map_err(|error| error.to_string())?;
        let range = first as u32..end as u32;
        let inside = batch.tokens.iter().filter(|token| range.contains(&token.index));
        parts.push((
            range.start,
            Sealed {
                bytes,
                records: range.end - range.start,
                ordinal: batch.ordinal + u64::from(range.start),
                // No producer has this id, so the sender assigns the real id and a sequence before it sends the part.
                identity: Identity { id: i64::MIN, epoch: 0 },
                sequence: -1,
                completion: part.completion,
                tokens: inside.map(|token| Token { index: token.index - range.start, ..*token }).collect(),
                // The batch only counts its handles. If it has any, assume that every record of the part has one.
                handles: if batch.handles == 0 { 0 } else { u32::MAX },
                // The last part releases the memory.
                reserved: if end == views.len() { batch.reserved } else { 0 },
                created: batch.created,
                id: part.id,
                attempts: batch.attempts,
            },
        ));
        first = end;
    }
    Ok(parts)
}
