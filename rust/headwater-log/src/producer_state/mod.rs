//! The state of a log's idempotent and transactional producers (KIP-98), which also defines the last stable offset.
//!
//! ```text
//!   leader:               batch ──► check sequence and epoch on copies ──► write to the file ──► commit the copies
//!   follower or recovery: batch ──► replay; nothing is rejected, because the leader has already checked it
//! ```
//!
//! [`Producers`] only changes after the bytes were written, so that a failed write has no effect. A transaction can
//! only start once its coordinator has confirmed it (KIP-890); the broker sends that request.

mod entry;
mod snapshot;

use std::collections::BTreeMap;

pub(crate) use entry::ProducerEntry;
use headwater_env::TimeRange;
use headwater_record::control::{BARRIER_PRODUCER_ID, EndTransactionMarker};
use headwater_record::{BatchHeader, NO_PRODUCER_EPOCH};

use crate::error::AppendError;
use crate::transaction_index::AbortedEntry;
use crate::types::{Confirmation, Origin, ProducerView};

/// Upper bound for the size of a snapshot: about five million producers.
pub(crate) const SNAPSHOT_SIZE_MAX: usize = 256 << 20;

/// A transaction that was ended by a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Completed {
    pub(crate) producer_id: i64,
    pub(crate) first_offset: i64,
    /// Offset of the marker.
    pub(crate) last_offset: i64,
    pub(crate) aborted: bool,
}

/// The result of checking a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checked {
    Fresh,
    /// The batch was appended before, with these offsets.
    Duplicate {
        first_offset: i64,
        last_offset: i64,
        timestamp: i64,
    },
}

/// All producers of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Producers {
    // Ordered, so that equal states produce identical snapshots.
    entries: BTreeMap<i64, ProducerEntry>,
    /// Open transactions: first offset to the time when this process added or loaded it, in ms.
    ongoing: BTreeMap<i64, i64>,
    /// Ended transactions whose marker is not below the high watermark yet: first offset to marker offset.
    unreplicated: BTreeMap<i64, i64>,
    /// Unknown producers whose transaction has not been confirmed yet. Not stored on disk.
    awaited: BTreeMap<i64, ExpectedFirstBatch>,
    /// Wall-clock time for batches that are being added, in ms.
    now_ms: i64,
}

/// The batch with which an unknown producer must start.
///
/// If several batches are in flight, the first may be rejected because the coordinator did not answer, while the
/// second is confirmed. The second must then not be appended before the first has been retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ExpectedFirstBatch {
    epoch: i16,
    lowest_sequence: i32,
    seen_ms: i64,
}

/// How long to wait for the retry of a rejected producer. Producers normally retry much sooner.
const AWAITED_MS: i64 = 10 * 60 * 1000;
/// Maximum number of entries in `awaited`. Clients can send arbitrary producer ids, so the number must be bounded.
const AWAITED_MAX: usize = 100_000;

/// With this many producers, a leader rejects new ones. If it forgot old ones, it would store their retries twice.
const ACCEPTED_MAX: usize = 1_000_000;
/// Maximum number of producers without an open transaction. Only markers and replayed batches can reach it, such as
/// those of producers that have expired on the leader.
const IDLE_MAX: usize = ACCEPTED_MAX + ACCEPTED_MAX / 10;
const _: () =
    assert!(IDLE_MAX * snapshot::ENTRY_SIZE < SNAPSHOT_SIZE_MAX / 2, "a snapshot has room for the others");

impl ExpectedFirstBatch {
    fn with(known: Option<&ExpectedFirstBatch>, header: &BatchHeader, now_ms: i64) -> ExpectedFirstBatch {
        let epoch = header.producer_epoch;
        match known {
            Some(known) if known.epoch == epoch => ExpectedFirstBatch {
                lowest_sequence: known.lowest_sequence.min(header.base_sequence),
                ..*known
            },
            _ => ExpectedFirstBatch { epoch, lowest_sequence: header.base_sequence, seen_ms: now_ms },
        }
    }
}

/// The copies that are being checked. The log reuses this between appends, so that checks do not allocate.
#[derive(Debug, Default)]
pub(crate) struct Draft {
    entries: Vec<ProducerEntry>,
    completed: Vec<Completed>,
}

impl Draft {
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.completed.clear();
    }

    fn entry(&mut self, producers: &Producers, producer_id: i64) -> &mut ProducerEntry {
        let known = self.entries.iter().position(|entry| entry.producer_id == producer_id);
        let index = known.unwrap_or(self.entries.len());
        if known.is_none() {
            let current = producers.entries.get(&producer_id).copied();
            self.entries.push(current.unwrap_or_else(|| ProducerEntry::unknown(producer_id)));
        }
        self.entries[index].seen_ms = producers.now_ms;
        &mut self.entries[index]
    }
}

impl Producers {
    /// Checks a batch that would be appended at `base_offset`, and stores the resulting state in `draft`.
    pub(crate) fn check(
        &mut self,
        draft: &mut Draft,
        header: &BatchHeader,
        marker: Option<EndTransactionMarker>,
        base_offset: i64,
        origin: Origin,
    ) -> Result<Checked, AppendError> {
        if !header.has_producer_id() {
            return Ok(Checked::Fresh);
        }
        if header.producer_id == BARRIER_PRODUCER_ID {
            return Err(AppendError::Invalid { reason: "the producer id is reserved" });
        }
        if self.entries.len() >= ACCEPTED_MAX && origin.is_client() && !self.contains(header.producer_id) {
            return Err(AppendError::TooManyProducers);
        }
        let entry = draft.entry(self, header.producer_id);
        if origin.is_client()
            && let Some(trace) = entry.find_duplicate(header)
        {
            let first_offset = trace.first_offset();
            let last_offset = trace.last_offset;
            return Ok(Checked::Duplicate { first_offset, last_offset, timestamp: trace.timestamp });
        }
        entry.check_epoch(header.producer_epoch, origin)?;
        let last_offset = base_offset + i64::from(header.last_offset_delta);
        if let Some(marker) = marker {
            entry.check_coordinator(marker.coordinator_epoch)?;
            if let Some(completed) = draft_end(&mut draft.entries, header, marker, last_offset) {
                draft.completed.push(completed);
            }
            return Ok(Checked::Fresh);
        }
        if header.is_control() {
            return Ok(Checked::Fresh);
        }
        if let Origin::ClientInTransaction(_) = origin
            && entry.epoch == NO_PRODUCER_EPOCH
        {
            let awaited =
                ExpectedFirstBatch::with(self.awaited.get(&header.producer_id), header, self.now_ms);
            if self.awaited.len() >= AWAITED_MAX {
                // Forgetting them is acceptable, because a restart of the broker does the same.
                self.awaited.clear();
            }
            self.awaited.insert(header.producer_id, awaited);
            entry.check_first(header, awaited.lowest_sequence, base_offset)?;
        }
        if origin.is_client() {
            entry.check_sequence(header, base_offset)?;
        }
        entry.check_transaction(header, origin)?;
        entry.add_batch(header, base_offset);
        Ok(Checked::Fresh)
    }

    /// Applies a checked draft. Calls `on_abort` with an index entry for each aborted transaction.
    pub(crate) fn commit(&mut self, draft: &mut Draft, mut on_abort: impl FnMut(AbortedEntry)) {
        for entry in draft.entries.drain(..) {
            self.awaited.remove(&entry.producer_id);
            if let Some(first_offset) = entry.transaction_start {
                self.ongoing.entry(first_offset).or_insert(self.now_ms);
            }
            self.entries.insert(entry.producer_id, entry);
        }
        self.limit_idle();
        for completed in draft.completed.drain(..) {
            self.complete(completed, &mut on_abort);
        }
    }

    /// Adds a batch that is already in the log, without checks.
    pub(crate) fn replay(
        &mut self,
        header: &BatchHeader,
        marker: Option<EndTransactionMarker>,
        on_abort: impl FnMut(AbortedEntry),
    ) {
        if is_barrier(header) {
            // Later batches use the producer ids of another cluster. Abort markers have ended all transactions before.
            return self.remove_idle();
        }
        if !header.has_producer_id() || (header.is_control() && marker.is_none()) {
            return;
        }
        let producer_id = header.producer_id;
        let entry = self.entries.entry(producer_id).or_insert_with(|| ProducerEntry::unknown(producer_id));
        entry.seen_ms = self.now_ms;
        match marker {
            Some(marker) => {
                let completed = entry.end_transaction(header, marker, header.last_offset());
                if let Some(completed) = completed {
                    self.complete(completed, on_abort);
                }
            }
            None => {
                entry.add_batch(header, header.base_offset);
                if let Some(first_offset) = entry.transaction_start {
                    self.ongoing.entry(first_offset).or_insert(self.now_ms);
                }
            }
        }
        self.limit_idle();
    }

    fn complete(&mut self, completed: Completed, mut on_abort: impl FnMut(AbortedEntry)) {
        self.ongoing.remove(&completed.first_offset);
        if completed.aborted {
            let last_stable = self.ongoing.keys().next().copied().unwrap_or(completed.last_offset + 1);
            on_abort(AbortedEntry {
                producer_id: completed.producer_id,
                first_offset: completed.first_offset,
                last_offset: completed.last_offset,
                last_stable,
            });
        }
        self.unreplicated.insert(completed.first_offset, completed.last_offset);
    }

    /// Returns the first offset of a transaction that is open or whose marker is not replicated yet.
    pub(crate) fn first_unstable(&self) -> Option<i64> {
        let open = self.ongoing.keys().next();
        let ended = self.unreplicated.keys().next();
        open.into_iter().chain(ended).min().copied()
    }

    /// Returns since when the oldest open transaction is known.
    pub(crate) fn open_since_ms(&self) -> Option<i64> {
        self.ongoing.values().next().copied()
    }

    /// Completes the transactions whose marker is below the high watermark.
    pub(crate) fn on_high_watermark(&mut self, high_watermark: i64) {
        self.unreplicated.retain(|_, marker_offset| *marker_offset >= high_watermark);
    }

    /// Sets the time for batches that are added from now on.
    pub(crate) fn set_now(&mut self, now_ms: i64) {
        self.now_ms = now_ms;
    }

    /// Removes producers without an open transaction whose last batch is too old. The age counts from the batch's
    /// timestamp, as in Kafka, or from its arrival if that is later. An active producer of old events is therefore not
    /// removed.
    pub(crate) fn remove_expired(&mut self, now_ms: i64, expiration_ms: i64) {
        self.awaited.retain(|_, awaited| now_ms.saturating_sub(awaited.seen_ms) < AWAITED_MS);
        self.entries.retain(|_, entry| {
            let newest = entry.last_timestamp.max(entry.seen_ms);
            entry.transaction_start.is_some() || now_ms.saturating_sub(newest) < expiration_ms
        });
    }

    /// Removes all producers without an open transaction.
    pub(crate) fn remove_idle(&mut self) {
        self.awaited.clear();
        self.entries.retain(|_, entry| entry.transaction_start.is_some());
    }

    /// If there are too many producers without an open transaction, removes those that were idle longest, as if they
    /// had expired. Many are removed at once, because this visits all producers.
    fn limit_idle(&mut self) {
        if self.entries.len().saturating_sub(self.ongoing.len()) <= IDLE_MAX {
            return;
        }
        // The arrival time comes first, because clients can send any timestamp.
        let rank = |entry: &ProducerEntry| (entry.seen_ms, entry.last_timestamp, entry.producer_id);
        let is_idle = |entry: &ProducerEntry| entry.transaction_start.is_none();
        let mut idle: Vec<_> = self.entries.values().filter(|entry| is_idle(entry)).map(rank).collect();
        if idle.len() <= IDLE_MAX {
            return;
        }
        let excess = idle.len() - ACCEPTED_MAX;
        tracing::warn!(excess, "a partition has too many producer ids, and forgets the oldest");
        let (_, oldest_kept, _) = idle.select_nth_unstable(excess);
        self.entries.retain(|_, entry| !is_idle(entry) || rank(entry) >= *oldest_kept);
    }

    /// Like `remove_expired`, for producers from a snapshot, whose arrival times are unknown. Producers with batches
    /// in the active segment are kept. Those that may or may not have expired are left to `remove_expired`.
    pub(crate) fn remove_expired_in_snapshot(
        &mut self,
        now: TimeRange,
        expiration_ms: i64,
        active_base: i64,
    ) {
        for since_ms in self.ongoing.values_mut() {
            *since_ms = now.latest_ms;
        }
        self.entries.retain(|_, entry| {
            let recent = entry.traces().last().is_some_and(|trace| trace.last_offset >= active_base);
            let is_active = entry.transaction_start.is_some() || recent;
            let last_ms = entry.last_timestamp;
            let is_alive_at = |now_ms: i64| is_active || now_ms.saturating_sub(last_ms) < expiration_ms;
            entry.seen_ms = if is_alive_at(now.latest_ms) { now.latest_ms } else { last_ms };
            is_alive_at(now.earliest_ms)
        });
    }

    /// Creates the state from its entries, and derives the open transactions from them.
    fn from_entries(entries: impl Iterator<Item = ProducerEntry>) -> Producers {
        let mut producers = Producers::default();
        for entry in entries {
            if let Some(first_offset) = entry.transaction_start {
                producers.ongoing.insert(first_offset, producers.now_ms);
            }
            producers.entries.insert(entry.producer_id, entry);
        }
        producers
    }

    /// Returns whether the log may have batches for [`Producers::restore_older_batch`].
    pub(crate) fn lacks_older_batches(&self) -> bool {
        self.entries.values().any(ProducerEntry::lacks_older_batches)
    }

    /// Restores an older batch of a producer from the log. Snapshots only have the last one.
    pub(crate) fn restore_older_batch(&mut self, header: &BatchHeader) {
        if header.has_producer_id()
            && !header.is_control()
            && let Some(entry) = self.entries.get_mut(&header.producer_id)
        {
            entry.restore_older_batch(header);
        }
    }

    /// Returns the token for verifying the producer's transaction; see [`Log::confirmation`](crate::Log::confirmation).
    pub(crate) fn confirmation(&self, producer_id: i64) -> Confirmation {
        self.entries.get(&producer_id).map_or(Confirmation(0), ProducerEntry::confirmation)
    }

    pub(crate) fn has_open_transaction(&self, producer_id: i64) -> bool {
        self.entries.get(&producer_id).is_some_and(|entry| entry.transaction_start.is_some())
    }

    pub(crate) fn is_in_transaction(&self, producer_id: i64, producer_epoch: i16) -> bool {
        let entry = self.entries.get(&producer_id);
        entry.is_some_and(|entry| entry.transaction_start.is_some() && entry.epoch == producer_epoch)
    }

    /// Returns the number of producers, including those that wait for their first transaction.
    pub(crate) fn count(&self) -> usize {
        self.entries.len() + self.awaited.len()
    }

    pub(crate) fn contains(&self, producer_id: i64) -> bool {
        self.entries.contains_key(&producer_id)
    }

    /// Returns the producers for listings.
    pub(crate) fn views(&self) -> impl Iterator<Item = ProducerView> {
        self.entries.values().map(|entry| ProducerView {
            producer_id: entry.producer_id,
            producer_epoch: entry.epoch,
            last_sequence: entry.last_sequence(),
            last_timestamp: entry.last_timestamp,
            coordinator_epoch: entry.coordinator_epoch,
            current_transaction_first_offset: entry.transaction_start.unwrap_or(-1),
        })
    }
}

/// Returns whether a batch is a barrier; see [`BARRIER_PRODUCER_ID`].
pub(crate) fn is_barrier(header: &BatchHeader) -> bool {
    header.producer_id == BARRIER_PRODUCER_ID && header.is_control()
}

/// Ends the transaction of the marker's producer in the draft.
fn draft_end(
    entries: &mut [ProducerEntry],
    header: &BatchHeader,
    marker: EndTransactionMarker,
    last_offset: i64,
) -> Option<Completed> {
    let entry = entries.iter_mut().find(|entry| entry.producer_id == header.producer_id)?;
    entry.end_transaction(header, marker, last_offset)
}

impl ProducerEntry {
    /// Rejects batches and markers of fenced producers, and delayed markers of earlier transactions.
    ///
    /// A delayed marker of version 2 has the epoch with which the producer's next transaction starts. While none is
    /// open, such a marker is a harmless repetition. In version 1, all transactions of a producer have the same epoch,
    /// so a delayed marker cannot be recognized and ends the open transaction, as in Kafka.
    fn check_epoch(&self, producer_epoch: i16, origin: Origin) -> Result<(), AppendError> {
        let is_delayed_marker =
            origin == Origin::MarkerV2 && self.transaction_start.is_some() && producer_epoch == self.epoch;
        if producer_epoch < self.epoch || is_delayed_marker {
            return Err(AppendError::InvalidProducerEpoch {
                producer_id: self.producer_id,
                producer_epoch,
                current_epoch: self.epoch,
            });
        }
        Ok(())
    }

    fn check_coordinator(&self, coordinator_epoch: i32) -> Result<(), AppendError> {
        if coordinator_epoch < self.coordinator_epoch {
            return Err(AppendError::TransactionCoordinatorFenced {
                producer_id: self.producer_id,
                coordinator_epoch,
                current_epoch: self.coordinator_epoch,
            });
        }
        Ok(())
    }

    fn check_transaction(&self, header: &BatchHeader, origin: Origin) -> Result<(), AppendError> {
        let producer_id = self.producer_id;
        if let Some(first_offset) = self.transaction_start {
            if !header.is_transactional() {
                return Err(AppendError::InvalidTransactionState { producer_id, first_offset });
            }
            // A client can send any higher epoch, which would fence the coordinator's marker. So confirm the
            // transaction again.
            if header.producer_epoch == self.epoch {
                return Ok(());
            }
        }
        let confirmed = match origin {
            Origin::Client | Origin::Coordinator | Origin::MarkerV2 => return Ok(()),
            Origin::ClientInTransaction(confirmed) => confirmed,
            Origin::CoordinatorInTransaction(confirmed) => Some(confirmed),
        };
        let is_confirmed = confirmed == Some(self.confirmation());
        if is_confirmed { Ok(()) } else { Err(AppendError::UnconfirmedTransaction { producer_id }) }
    }

    fn confirmation(&self) -> Confirmation {
        Confirmation(self.markers)
    }

    fn check_first(
        &self,
        header: &BatchHeader,
        lowest_sequence: i32,
        offset: i64,
    ) -> Result<(), AppendError> {
        if header.base_sequence <= lowest_sequence {
            return Ok(());
        }
        Err(AppendError::OutOfOrderSequence {
            producer_id: self.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
            last_sequence: lowest_sequence - 1,
            offset,
        })
    }

    fn check_sequence(&self, header: &BatchHeader, offset: i64) -> Result<(), AppendError> {
        // An unknown producer may start with any sequence number, because its earlier batches may have been deleted.
        let in_order = if self.epoch == NO_PRODUCER_EPOCH {
            true
        } else if header.producer_epoch != self.epoch {
            header.base_sequence == 0
        } else {
            follows(self.last_sequence(), header.base_sequence)
        };
        if in_order {
            return Ok(());
        }
        Err(AppendError::OutOfOrderSequence {
            producer_id: self.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
            last_sequence: self.last_sequence(),
            offset,
        })
    }
}

/// Returns whether `next` follows `last`. Sequence numbers wrap to 0 after `i32::MAX`.
fn follows(last: i32, next: i32) -> bool {
    i64::from(next) == i64::from(last) + 1 || (next == 0 && last == i32::MAX)
}

#[cfg(test)]
mod tests;
