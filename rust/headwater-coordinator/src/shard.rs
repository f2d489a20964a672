//! The interface between the coordinator of one partition and the runtime that drives it.
//!
//! A shard has two kinds of state. **Durable** state is a function of the records in its log. Only [`Shard::replay`]
//! changes it, during recovery as well as in normal operation. **Live** state (waiting members, timers, parked replies)
//! is changed by requests and time. It is never written; [`Shard::loaded`] rebuilds it.
//!
//! The life of a write:
//!
//! 1. [`Shard::handle`] returns a [`Decision`]. The runtime assigns the next log offsets to its records and replays
//!    them at once, so the next request already sees them.
//! 2. The records of one or more decisions are appended as one batch.
//!    * The append fails: nothing of the batch is in the log. The runtime calls [`Shard::revert`] with the first offset
//!      of the batch, answers every parked reply of the batch with the [`Rejection`], and resumes every continuation
//!      with it.
//!    * The append succeeds: the runtime waits for the high watermark.
//! 3. The high watermark passes the batch: the runtime calls [`Shard::committed`], sends the parked replies, and
//!    resumes continuations with `Ok`.
//!    * It does not pass in time: parked replies and continuations get [`Rejection::TimedOut`]. Nothing is reverted,
//!      because the records are in the log and may still be committed.
//! 4. Leadership is lost: the runtime calls [`Shard::unload`], drops the state, and answers everything parked with
//!    [`Rejection::NotCoordinator`].

use std::sync::Arc;

use bytes::Bytes;
use headwater_protocol::ErrorCode;
use headwater_record::Uuid;
use thiserror::Error;

/// The name of a group, member, transactional id, topic or protocol.
pub type Name = Arc<str>;

/// A topic id and a partition index.
pub type Partition = (Uuid, i32);

/// Identifies one request in flight. The runtime assigns it; a shard keeps it while the request waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ReplyToken(pub u64);

/// A record for the shard's log. `value: None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The key, with its type prefix. Always present, because the log is compacted.
    pub key: Bytes,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

impl Record {
    /// Returns the size of key and value together, in bytes.
    pub fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// The position of a replayed record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordPosition {
    /// Its offset in the log.
    pub offset: i64,
    /// The producer of the transaction it belongs to; `None` outside transactions.
    pub transactional_producer_id: Option<i64>,
}

impl RecordPosition {
    /// Returns the position of a record outside transactions.
    pub fn plain(offset: i64) -> Self {
        RecordPosition { offset, transactional_producer_id: None }
    }
}

/// A producer: its unique id and its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Producer {
    /// The producer id.
    pub id: i64,
    /// The epoch. Requests with an epoch lower than the highest one seen are rejected.
    pub epoch: i16,
}

/// The open transaction that records belong to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenTransaction {
    /// Its producer.
    pub producer: Producer,
    /// A token that the log issues before the transaction coordinator verifies the partition. The append must carry it,
    /// and the log rejects the append if the transaction has ended since.
    pub confirmation: u32,
}

/// How a transaction ended, according to its marker in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum EndTransaction {
    /// Its records become visible.
    Commit,
    /// Its records are discarded.
    Abort,
}

/// Why the shard did not answer a request, or why the records of a decision were not committed.
///
/// Each variant implies what the caller should do next: wait, look up the coordinator again, or give up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Error)]
pub enum Rejection {
    /// The shard is still replaying its log: retry the same request in a moment.
    #[error("the coordinator is still loading")]
    Loading,
    /// Another node is the coordinator now, or the shard was unloaded before it answered: look up the coordinator
    /// again.
    #[error("this node does not coordinate the partition")]
    NotCoordinator,
    /// Too many requests are waiting, or the coordinator is stopping: retry after a pause.
    #[error("the coordinator is not available")]
    NotAvailable,
    /// Too few replicas are in sync to accept the write: retry after a pause.
    #[error("not enough replicas are in sync")]
    NotEnoughReplicas,
    /// The records were written but not committed in time. They may still be committed; the request may be repeated.
    #[error("the records were not committed in time")]
    TimedOut,
    /// The log cannot be written (disk full or broken).
    #[error("the coordinator's log cannot be written")]
    Storage,
    /// The records are larger than the log accepts: do not retry.
    #[error("the records are larger than the log accepts")]
    TooLarge,
    /// The records belong to a transaction of a fenced producer: stop.
    #[error("the producer was fenced by a newer one")]
    ProducerFenced,
    /// The request would add more state than its user may keep on this node: delete some, or raise the budget.
    #[error("the user has used up its share of the budget `state`; raise `headwater.memory.bytes`")]
    OverBudget,
}

impl Rejection {
    /// Returns the error code that Kafka's coordinators use, so clients only see errors that they can retry.
    pub fn code(self) -> ErrorCode {
        match self {
            Rejection::Loading => ErrorCode::CoordinatorLoadInProgress,
            Rejection::NotCoordinator | Rejection::Storage => ErrorCode::NotCoordinator,
            Rejection::NotAvailable | Rejection::NotEnoughReplicas | Rejection::TimedOut => {
                ErrorCode::CoordinatorNotAvailable
            }
            Rejection::OverBudget => ErrorCode::PolicyViolation,
            Rejection::TooLarge => ErrorCode::UnknownServerError,
            Rejection::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        }
    }
}

/// What a shard decided. Empty by default.
#[derive(Debug)]
pub struct Decision<S: Shard> {
    /// Records to append, in this order. They are not atomic: large decisions are split over several batches.
    pub records: Vec<Record>,
    /// The transaction that `records` belong to, if any.
    pub transaction: Option<OpenTransaction>,
    /// Replies to send at once, because no failed write can invalidate them.
    pub replies: Vec<(ReplyToken, S::Reply)>,
    /// Replies to send when `records`, and everything replayed before them, are committed.
    pub parked: Vec<(ReplyToken, S::Reply)>,
    /// Effects to carry out when `records`, and everything replayed before them, are committed, however long that
    /// takes.
    pub effects: Vec<S::Effect>,
    /// Passed to [`Shard::resume`] when `records` are committed or have failed.
    pub then: Option<S::Then>,
}

impl<S: Shard> Default for Decision<S> {
    fn default() -> Self {
        Decision {
            records: Vec::new(),
            transaction: None,
            replies: Vec::new(),
            parked: Vec::new(),
            effects: Vec::new(),
            then: None,
        }
    }
}

impl<S: Shard> Decision<S> {
    /// Returns a decision with one reply to send at once.
    pub fn reply(token: ReplyToken, reply: S::Reply) -> Self {
        Decision { replies: vec![(token, reply)], ..Decision::default() }
    }

    /// Returns a decision with one reply to send when `records` and everything before them are committed.
    pub fn write(records: Vec<Record>, token: ReplyToken, reply: S::Reply) -> Self {
        Decision { records, parked: vec![(token, reply)], ..Decision::default() }
    }

    /// Returns whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.replies.is_empty() && !self.waits()
    }

    /// Returns whether any part of the decision goes to the log or waits for it.
    pub fn waits(&self) -> bool {
        let is_over = self.records.is_empty() && self.parked.is_empty() && self.effects.is_empty();
        !is_over || self.then.is_some()
    }
}

/// A part of the live state as records. See [`Shard::snapshot`].
#[derive(Debug)]
pub struct SnapshotChunk<C> {
    /// Records that, when replayed, restore the current values of the keys in this chunk.
    pub records: Vec<Record>,
    /// Where the next chunk starts; `None` after the last chunk.
    pub next: Option<C>,
}

/// A record that could not be replayed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ReplayError {
    /// Key or value do not match their type and version. Replay stops, because skipping the record would leave a gap in
    /// the state.
    #[error("damaged coordinator record at offset {offset}: {what}")]
    Damaged {
        /// The offset of the record.
        offset: i64,
        /// What is wrong with it.
        what: String,
    },
}

/// The coordinator of one partition of an internal topic: pure, driven by a runtime. See the module documentation.
pub trait Shard: Send + Sized + 'static {
    /// The requests it handles.
    type Request: Send + 'static;
    /// The replies to them.
    type Reply: Send + 'static;
    /// Work for others that follows from a commit: [`Infallible`](std::convert::Infallible) for a shard without such
    /// work.
    type Effect: Send + 'static;
    /// Work that remains in the shard once the records of a decision are committed or have failed.
    type Then: Send + 'static;
    /// A position in the live state, where the next chunk of a snapshot starts.
    type Cursor: Send + 'static;

    /// Handles a request. The reply for `token` is in this decision or in a later one.
    fn handle(&mut self, now_ms: i64, token: ReplyToken, request: Self::Request) -> Decision<Self>;

    /// Returns when to call [`Shard::on_time`] next, in milliseconds since the Unix epoch.
    fn next_deadline(&self) -> Option<i64>;

    /// Runs at most one timer that is due. Call it again while [`Shard::next_deadline`] is not after `now_ms`.
    fn on_time(&mut self, now_ms: i64) -> Decision<Self>;

    /// Like [`Shard::on_time`], but a timer enlarges an item only if `pay` accepts its name and the additional bytes.
    fn on_time_within_budget(
        &mut self,
        now_ms: i64,
        _pay: &mut dyn FnMut(&str, usize) -> bool,
    ) -> Decision<Self> {
        self.on_time(now_ms)
    }

    /// The wall clock jumped by `by_ms` (negative: back), or stood still while the machine slept. Deadlines move by the
    /// same amount, so that no session expires because of the jump.
    fn clock_moved(&mut self, by_ms: i64);

    /// The times from now on may be up to `error_ms` ahead of the true time, so stored state expires that much later.
    fn set_clock_error(&mut self, error_ms: i64);

    /// The records of the decision that carried `then` are committed, or have failed.
    fn resume(&mut self, now_ms: i64, then: Self::Then, outcome: Result<(), Rejection>) -> Decision<Self>;

    /// Applies a record to the durable state. Keys of an unknown type are kept unchanged.
    ///
    /// # Errors
    /// [`ReplayError::Damaged`] when the bytes do not match their type and version; the state is then unchanged.
    fn replay(
        &mut self,
        position: RecordPosition,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), ReplayError>;

    /// Applies the marker that ends a transaction of `producer_id`.
    fn replay_end_transaction(&mut self, offset: i64, producer_id: i64, end: EndTransaction);

    /// Everything below `offset` is committed and will not be reverted.
    fn committed(&mut self, offset: i64);

    /// Reverts everything replayed at `offset` and after. Never called for committed offsets.
    fn revert(&mut self, offset: i64);

    /// The log has been replayed: derives live state from durable state and starts timers.
    fn loaded(&mut self, now_ms: i64) -> Decision<Self>;

    /// Leadership is lost: returns the tokens of all waiting requests. The shard is dropped afterwards.
    fn unload(&mut self) -> Vec<ReplyToken>;

    /// Returns the live state as records, starting after `after`, in chunks of about `bytes_max` bytes (at least one
    /// record).
    ///
    /// Each record sets a key to its current value, so a rewrite may stop at any point, and other writes may happen
    /// between two chunks. Keys touched by an open transaction are left out: rewriting them would place the old value
    /// after the transaction's value in the log.
    fn snapshot(&self, after: Option<Self::Cursor>, bytes_max: usize) -> SnapshotChunk<Self::Cursor>;

    /// Returns the lowest offset of the records that make up the live state. Everything below it can be deleted once
    /// all records replayed so far are committed. `None` when the state is empty.
    fn oldest_needed(&self) -> Option<i64>;

    /// Returns the number of coordinated items (groups or transactional ids), for a metric.
    fn live(&self) -> usize;

    /// Returns the number of live keys, used to decide when to rewrite the log.
    fn live_records(&self) -> usize;

    /// Returns the memory of each coordinated item in bytes, as an estimate. The sizes of a repeated name add up.
    fn sizes(&self) -> Vec<(Name, usize)>;

    /// Returns the item that `request` may create or enlarge, and by how many bytes at most. The runtime rejects the
    /// request with [`Rejection::OverBudget`] if its user has no room for them.
    fn growth<'a>(&self, request: &'a Self::Request) -> Option<(&'a Name, usize)>;

    /// Tells the shard which principal has sent the request that it handles next.
    fn note_principal(&mut self, _request: &Self::Request, _principal: &str) {}

    /// Returns the bytes that `request` and its records take until they are committed, if these can be many.
    fn request_bytes(request: &Self::Request) -> usize;
}
