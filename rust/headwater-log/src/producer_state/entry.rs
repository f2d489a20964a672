//! The state of one producer: its epoch, its last five batches, and its open transaction.

use headwater_record::control::EndTransactionMarker;
use headwater_record::{BatchHeader, NO_PRODUCER_EPOCH, NO_SEQUENCE, NO_TIMESTAMP};

use super::Completed;

/// Batches stored per producer. This is also the maximum number of requests that a producer may have in flight.
pub(crate) const TRACES_MAX: usize = 5;

/// The properties of a batch that are needed to recognize a repeated one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BatchTrace {
    pub(crate) last_sequence: i32,
    pub(crate) last_offset: i64,
    /// Last offset minus first offset.
    pub(crate) offset_delta: i32,
    /// Largest timestamp of the batch, in ms.
    pub(crate) timestamp: i64,
}

impl BatchTrace {
    pub(crate) fn first_offset(&self) -> i64 {
        self.last_offset - i64::from(self.offset_delta)
    }

    fn first_sequence(&self) -> i32 {
        if self.last_sequence == NO_SEQUENCE {
            return NO_SEQUENCE;
        }
        let first = i64::from(self.last_sequence) - i64::from(self.offset_delta);
        let wrapped = if first < 0 { first + i64::from(i32::MAX) + 1 } else { first };
        wrapped as i32
    }
}

/// The state of one producer. It is `Copy`, because checks work on copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerEntry {
    pub(crate) producer_id: i64,
    pub(crate) epoch: i16,
    /// The newest `trace_count` batches, oldest first.
    traces: [BatchTrace; TRACES_MAX],
    trace_count: usize,
    /// Timestamp of the last batch or marker, in ms.
    pub(crate) last_timestamp: i64,
    /// Epoch of the coordinator that wrote the last marker, -1 if none.
    pub(crate) coordinator_epoch: i32,
    /// First offset of the open transaction.
    pub(crate) transaction_start: Option<i64>,
    /// When this process added the last batch or loaded the snapshot, in ms. Not stored on disk.
    pub(crate) seen_ms: i64,
    /// How many of its transaction markers this process has added. Not stored on disk.
    pub(crate) markers: u32,
}

impl ProducerEntry {
    /// Creates the state of a producer without batches.
    pub(crate) fn unknown(producer_id: i64) -> ProducerEntry {
        ProducerEntry {
            producer_id,
            epoch: NO_PRODUCER_EPOCH,
            traces: [BatchTrace::default(); TRACES_MAX],
            trace_count: 0,
            last_timestamp: NO_TIMESTAMP,
            coordinator_epoch: -1,
            transaction_start: None,
            seen_ms: i64::MIN,
            markers: 0,
        }
    }

    pub(crate) fn traces(&self) -> &[BatchTrace] {
        &self.traces[..self.trace_count]
    }

    pub(crate) fn last_sequence(&self) -> i32 {
        self.traces().last().map_or(NO_SEQUENCE, |trace| trace.last_sequence)
    }

    /// Returns the stored batch that `header` repeats.
    pub(super) fn find_duplicate(&self, header: &BatchHeader) -> Option<&BatchTrace> {
        if header.producer_epoch != self.epoch || header.base_sequence == NO_SEQUENCE {
            return None;
        }
        let last_sequence = header.last_sequence();
        self.traces().iter().find(|trace| {
            trace.last_sequence == last_sequence && trace.first_sequence() == header.base_sequence
        })
    }

    /// Adds a batch of records at `base_offset`.
    pub(super) fn add_batch(&mut self, header: &BatchHeader, base_offset: i64) {
        self.advance_epoch(header.producer_epoch);
        self.push(BatchTrace {
            last_sequence: header.last_sequence(),
            last_offset: base_offset + i64::from(header.last_offset_delta),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
        });
        self.last_timestamp = header.max_timestamp;
        if header.is_transactional() && self.transaction_start.is_none() {
            self.transaction_start = Some(base_offset);
        }
    }

    /// Adds a transaction marker. Returns the transaction that it ended, if that had any records.
    pub(super) fn end_transaction(
        &mut self,
        header: &BatchHeader,
        marker: EndTransactionMarker,
        last_offset: i64,
    ) -> Option<Completed> {
        self.advance_epoch(header.producer_epoch);
        self.coordinator_epoch = marker.coordinator_epoch;
        self.markers = self.markers.wrapping_add(1);
        self.last_timestamp = header.max_timestamp;
        let first_offset = self.transaction_start.take()?;
        Some(Completed { producer_id: self.producer_id, first_offset, last_offset, aborted: !marker.commit })
    }

    /// Returns whether the producer could repeat a batch that precedes the stored ones.
    pub(super) fn lacks_older_batches(&self) -> bool {
        self.trace_count < TRACES_MAX
            && self.traces().first().is_some_and(|oldest| oldest.first_sequence() > 0)
    }

    /// Adds a batch from the log that precedes the oldest stored one.
    pub(super) fn restore_older_batch(&mut self, header: &BatchHeader) {
        let Some(oldest) = self.traces().first() else { return };
        let precedes = header.producer_epoch == self.epoch && header.last_offset() < oldest.first_offset();
        if precedes && self.trace_count < TRACES_MAX {
            self.traces.copy_within(..self.trace_count, 1);
            self.traces[0] = BatchTrace {
                last_sequence: header.last_sequence(),
                last_offset: header.last_offset(),
                offset_delta: header.last_offset_delta,
                timestamp: header.max_timestamp,
            };
            self.trace_count += 1;
        }
    }

    pub(super) fn push(&mut self, trace: BatchTrace) {
        if self.trace_count == TRACES_MAX {
            self.traces.copy_within(1.., 0);
            self.trace_count -= 1;
        }
        self.traces[self.trace_count] = trace;
        self.trace_count += 1;
    }

    /// Sets the epoch. A new epoch restarts the sequence numbers.
    fn advance_epoch(&mut self, epoch: i16) {
        if epoch != self.epoch {
            self.epoch = epoch;
            self.trace_count = 0;
        }
    }
}
