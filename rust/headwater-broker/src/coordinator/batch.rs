//! Writes on their way to the log: first gathered in the open batch, then waiting for the high watermark.

use std::collections::VecDeque;

use bytes::BytesMut;
use headwater_coordinator::{OpenTransaction, Record, Rejection, ReplyToken, Shard};
use headwater_record::{
    BatchBuilder, BuildError, Compression, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE,
};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The outcome of a decision that waits for everything below `end` to be committed.
pub(super) struct Write<S: Shard> {
    /// The offset that the high watermark must reach.
    pub(super) end: i64,
    /// When to fail the parked replies with a timeout; `None` if there is nothing to fail.
    pub(super) deadline: Option<Instant>,
    /// Replies to send when the write is committed.
    pub(super) parked: Vec<(ReplyToken, S::Reply)>,
    /// Effects to carry out when the write is committed, even after the deadline.
    pub(super) effects: Vec<S::Effect>,
    /// What to do next when the write is committed.
    pub(super) on_commit: OnCommit<S>,
}

impl<S: Shard> Write<S> {
    /// Creates a write that only waits for everything below `end`.
    pub(super) fn up_to(end: i64) -> Self {
        Write { end, deadline: None, parked: Vec::new(), effects: Vec::new(), on_commit: OnCommit::Nothing }
    }
}

/// What to do when a write is committed.
pub(super) enum OnCommit<S: Shard> {
    /// Nothing.
    Nothing,
    /// Continue the shard's operation.
    Resume(S::Then),
    /// Confirm a transaction marker to its sender.
    ConfirmMarker(oneshot::Sender<Result<(), Rejection>>),
    /// Write the next part of a rewrite, starting after the cursor; `None` after the last part.
    ContinueRewrite(Option<S::Cursor>),
    /// Finish a rewrite by trimming the log up to this offset.
    Trim(i64),
}

/// The batch under construction, and the writes that wait for it.
pub(super) struct OpenBatch<S: Shard> {
    builder: BatchBuilder,
    /// The offset of the first record; only valid while there are records.
    base: i64,
    /// The transaction of all records; only valid while there are records.
    transaction: Option<OpenTransaction>,
    pub(super) writes: VecDeque<Write<S>>,
}

impl<S: Shard> OpenBatch<S> {
    pub(super) fn new() -> Self {
        let builder = BatchBuilder::new(Compression::None);
        OpenBatch { builder, base: 0, transaction: None, writes: VecDeque::new() }
    }

    pub(super) fn has_records(&self) -> bool {
        !self.builder.is_empty()
    }

    pub(super) fn base(&self) -> i64 {
        self.base
    }

    /// Returns the offset of the next record, given that the log ends at `log_end`.
    pub(super) fn next_offset(&self, log_end: i64) -> i64 {
        if self.has_records() { self.base + i64::from(self.builder.record_count()) } else { log_end }
    }

    /// Whether `record` fits and belongs to the same transaction as the other records.
    pub(super) fn accepts(
        &self,
        record: &Record,
        transaction: Option<OpenTransaction>,
        bytes_max: usize,
    ) -> bool {
        let fits = || self.builder.uncompressed_size() + record_bytes(record) <= bytes_max;
        !self.has_records() || (self.transaction == transaction && fits())
    }

    /// Adds a record. The first record of a batch gets the offset `log_end`.
    pub(super) fn push(
        &mut self,
        record: &Record,
        transaction: Option<OpenTransaction>,
        now_ms: i64,
        log_end: i64,
    ) -> Result<(), BuildError> {
        if !self.has_records() {
            self.begin(transaction, log_end);
        }
        debug_assert_eq!(
            self.transaction, transaction,
            "all records of a batch belong to the same transaction"
        );
        self.builder.append(now_ms, Some(&record.key), record.value.as_deref(), &[])?;
        Ok(())
    }

    fn begin(&mut self, transaction: Option<OpenTransaction>, log_end: i64) {
        self.base = log_end;
        self.transaction = transaction;
        // Sequence numbers of coordinator batches are not checked; like Kafka, always use 0.
        let (id, epoch, sequence) = match transaction {
            Some(OpenTransaction { producer, .. }) => (producer.id, producer.epoch, 0),
            None => (NO_PRODUCER_ID, NO_PRODUCER_EPOCH, NO_SEQUENCE),
        };
        self.builder.set_producer(id, epoch, sequence);
        self.builder.set_transactional(transaction.is_some());
    }

    /// Returns the finished batch and its transaction.
    pub(super) fn finish(&mut self) -> Result<(BytesMut, Option<OpenTransaction>), BuildError> {
        Ok((BytesMut::from(self.builder.finish()?), self.transaction))
    }
}

/// Returns the largest size that a record can have in a batch.
pub(super) fn record_bytes(record: &Record) -> usize {
    BatchBuilder::record_size_max(Some(&record.key), record.value.as_deref(), &[])
}
