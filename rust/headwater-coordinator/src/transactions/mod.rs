//! Transaction coordination (KIP-98, KIP-360, KIP-890), compatible with Apache Kafka 4.4.
//!
//! A [`TransactionShard`] holds all transactional ids that map to one partition of `__transaction_state`. The last
//! record of an id contains its whole state:
//!
//! ```text
//!   InitProducerId ─▶ Empty ─────────┐                       ┌─▶ PrepareCommit ─▶ CompleteCommit ─┐
//!                                    ▼   AddPartitionsToTxn  │        │                           │
//!                                 Ongoing ◀──────────────────┼────────┼───────────────────────────┤
//!                                    │         EndTxn        │        │ the markers are written   │
//!                                    └───────────────────────┴─▶ PrepareAbort ─▶ CompleteAbort ───┘
//! ```
//!
//! The outcome is final once the Prepare record is committed. The shard then emits an [`EndingTransaction`] as an
//! effect: the runtime writes the markers to the partitions and sends [`TransactionRequest::Ended`].
//!
//! Different from Kafka: an EndTxn, and any request that arrives while a transaction is ending, waits in the shard
//! until the markers are written. Kafka answers EndTxn once the outcome is decided and rejects the next request with
//! CONCURRENT_TRANSACTIONS. Writing markers takes about a millisecond, less than a client's retry backoff, and a
//! program that has committed expects others to see its records. After a second, waiting requests are rejected with
//! CONCURRENT_TRANSACTIONS here, too.

mod admin;
mod config;
mod durable;
mod error;
mod message;
mod pause;
mod records;
mod state;
mod transaction;

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;

pub use config::TransactionConfig;
use durable::DurableState;
pub use error::TransactionError;
use headwater_record::TopicPartition;
pub use message::*;
pub use pause::COMMIT_PAUSE_MS_MAX;
use pause::Pause;
use records::ID_BYTES_MAX;
pub use state::TransactionState;
use transaction::{Step, Transaction};

use crate::shard::{
    Decision, EndTransaction, Name, Producer, RecordPosition, Rejection, ReplayError, ReplyToken, Shard,
    SnapshotChunk,
};
use crate::timers::TimerQueue;

/// How long a request waits for the end of a transaction before it is answered with CONCURRENT_TRANSACTIONS.
const ENDING_WAIT_MS: i64 = 1_000;
/// The pause before the shard retries a failed write that no client would retry.
const RETRY_PAUSE_MS: i64 = 1_000;
/// The maximum number of transactional ids expired at once, so that other requests are not delayed.
const EXPIRED_AT_ONCE: usize = 1_000;
/// When ids that were overdue at loading expire. A broker that only runs briefly never reaches the usual interval.
const OVERDUE_DELAY_MS: i64 = 10_000;

/// Estimates the memory of a transactional id. `tests/budgets/test_memory.py` measures it.
fn id_bytes(id: &str) -> usize {
    512 + 3 * id.len()
}

/// Estimates the memory of the partitions in a transaction.
fn partitions_bytes<'a>(partitions: impl Iterator<Item = &'a TopicPartition>) -> usize {
    partitions.map(|partition| 64 + partition.topic.len()).sum()
}

/// The timers of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Timer {
    /// The timeout of an open transaction.
    Timeout(Name),
    /// Requests wait for a transaction to end: check whether it has ended or they have waited too long.
    Waiting(Name),
    /// The next search for expired transactional ids.
    Expiry,
}

/// A request that came while a transaction was ending, or while commits were paused.
#[derive(Debug)]
struct Waiting {
    token: ReplyToken,
    request: ChangeRequest,
    until_ms: i64,
}

/// All transactional ids of one partition of `__transaction_state`.
#[derive(Debug)]
pub struct TransactionShard {
    config: TransactionConfig,
    durable: DurableState,
    /// The epoch before the current one, where the producer requested the new epoch itself. A producer that still uses
    /// the old epoch never received the reply and may retry (KIP-360). As in Kafka, this is not in the log: after a
    /// restart such a producer is fenced.
    replaced: BTreeMap<Name, i16>,
    /// The principal of each id's current producer. Kafka's records have no field for it, so the next coordinator
    /// learns it from the producer's next request.
    principals: BTreeMap<Name, Name>,
    waiting: BTreeMap<Name, VecDeque<Waiting>>,
    pause: Option<Pause>,
    timers: TimerQueue<Timer>,
    /// The time of the last call.
    now_ms: i64,
    /// See [`Shard::set_clock_error`].
    clock_error_ms: i64,
}

impl TransactionShard {
    /// Returns an empty shard, to be filled by [`Shard::replay`] and then [`Shard::loaded`].
    pub fn new(config: TransactionConfig) -> Self {
        TransactionShard {
            config,
            durable: DurableState::default(),
            replaced: BTreeMap::new(),
            principals: BTreeMap::new(),
            waiting: BTreeMap::new(),
            pause: None,
            timers: TimerQueue::default(),
            now_ms: 0,
            clock_error_ms: 0,
        }
    }

    /// Applies a change, or lets it wait until `until_ms` at the latest.
    fn change(
        &mut self,
        now_ms: i64,
        token: ReplyToken,
        request: ChangeRequest,
        until_ms: i64,
    ) -> Decision<Self> {
        let outcome = match &request.change {
            Change::Init { timeout_ms, known } => self.init(now_ms, &request, *timeout_ms, *known),
            Change::AddPartitions { producer, partitions, version } => self
                .known(&request.id)
                .and_then(|current| current.add_partitions(*producer, partitions, *version, now_ms)),
            Change::End { producer, commit, version } => {
                self.end(now_ms, &request, *producer, *commit, *version)
            }
        };
        let changed = TransactionReply::Changed;
        match outcome {
            Ok(Step::Next(next)) if next.state.is_ending() => {
                let decided = self.write(&request.id, &next);
                let waiting = self.wait(now_ms, Waiting { token, request, until_ms });
                Decision { replies: waiting.replies, ..decided }
            }
            Ok(Step::Next(next)) => {
                let parked = vec![(token, changed(Ok(next.client())))];
                Decision { parked, ..self.write(&request.id, &next) }
            }
            // The record behind this answer may not be committed yet, so the reply waits for it.
            Ok(Step::Done(producer)) => Decision::write(Vec::new(), token, changed(Ok(producer))),
            Ok(Step::Wait) => self.wait(now_ms, Waiting { token, request, until_ms }),
            Err(error) => Decision::reply(token, changed(Err(error))),
        }
    }

    fn init(
        &mut self,
        now_ms: i64,
        request: &ChangeRequest,
        timeout_ms: i32,
        known: Option<Producer>,
    ) -> Result<Step, TransactionError> {
        if request.id.is_empty() || request.id.len() > ID_BYTES_MAX {
            return Err(TransactionError::InvalidId);
        }
        if timeout_ms < 1 || timeout_ms > self.config.timeout_ms_max {
            return Err(TransactionError::InvalidTimeout);
        }
        let new = Transaction::new();
        let current = self.durable.get(&request.id).unwrap_or(&new);
        let replaced = self.replaced.get(&request.id).copied();
        let step = current.init(timeout_ms, known, replaced, request.fresh_id, now_ms)?;
        if let Step::Next(next) = &step {
            // A new producer that did not send the old epoch fences everyone who still uses it.
            if known.is_some() && !next.state.is_ending() {
                self.replaced.insert(request.id.clone(), current.producer.epoch);
            } else {
                self.replaced.remove(&request.id);
            }
        }
        Ok(step)
    }

    fn end(
        &mut self,
        now_ms: i64,
        request: &ChangeRequest,
        producer: Producer,
        commit: bool,
        version: TransactionVersion,
    ) -> Result<Step, TransactionError> {
        let step = self.known(&request.id)?.end(producer, commit, version, request.fresh_id, now_ms)?;
        if matches!(&step, Step::Next(next) if next.state == TransactionState::PrepareCommit) {
            if self.is_paused() {
                return Ok(Step::Wait);
            }
            self.pause = None;
        }
        if matches!(step, Step::Next(_)) && version == TransactionVersion::V2 {
            self.replaced.insert(request.id.clone(), producer.epoch);
        }
        Ok(step)
    }

    /// All markers are written.
    fn ended(&self, now_ms: i64, token: ReplyToken, id: &Name, revision: u64) -> Decision<Self> {
        let parked = vec![(token, TransactionReply::Ended)];
        match self.durable.get(id) {
            Some(current) if current.state.is_ending() && self.durable.revision(id) == revision => {
                Decision { parked, ..self.write(id, &current.complete(now_ms)) }
            }
            // A repeated message.
            _ => Decision { parked, ..Decision::default() },
        }
    }

    fn known(&self, id: &str) -> Result<&Transaction, TransactionError> {
        self.durable.get(id).ok_or(TransactionError::InvalidProducerIdMapping)
    }

    /// Returns the record of a new state, and the effects that follow once it is committed.
    fn write(&self, id: &Name, next: &Transaction) -> Decision<Self> {
        debug_assert_eq!(next.validate(), Ok(()));
        debug_assert!(
            self.durable.get(id).is_none_or(|current| current.state.may_become(next.state)),
            "{id}: {:?} becomes {next:?}",
            self.durable.get(id)
        );
        debug_assert!(
            next.state != TransactionState::PrepareCommit || self.pause.is_none(),
            "a shard that still has a pause must not decide a commit"
        );
        // Encoding cannot fail: the length of the id was checked before its first record.
        let records = records::record(id, next).into_iter().collect();
        let ending = next.ending(id, self.durable.revision(id) + 1);
        Decision { records, effects: ending.into_iter().collect(), ..Decision::default() }
    }

    fn wait(&mut self, now_ms: i64, waiting: Waiting) -> Decision<Self> {
        if now_ms >= waiting.until_ms {
            let error = TransactionError::ConcurrentTransactions;
            return Decision::reply(waiting.token, TransactionReply::Changed(Err(error)));
        }
        let id = waiting.request.id.clone();
        self.timers.schedule_if_absent(Timer::Waiting(id.clone()), waiting.until_ms);
        self.waiting.entry(id).or_default().push_back(waiting);
        Decision::default()
    }

    /// Retries the first request that waited for a transaction to end. Only one at a time: its records must be replayed
    /// before the next request is handled.
    fn retry_first_waiting(&mut self, now_ms: i64, id: Name) -> Decision<Self> {
        let is_paused = self.is_paused();
        let Some(queue) = self.waiting.get_mut(&id) else { return Decision::default() };
        let first = queue.pop_front();
        match queue.front() {
            Some(next) => {
                let is_ending = self.durable.get(&id).is_some_and(|current| current.state.is_ending());
                let look_at = if is_ending || is_paused { next.until_ms } else { now_ms };
                self.timers.schedule(Timer::Waiting(id), look_at);
            }
            None => {
                self.waiting.remove(&id);
            }
        }
        let Some(Waiting { token, request, until_ms }) = first else { return Decision::default() };
        self.change(now_ms, token, request, until_ms)
    }

    fn time_out(&mut self, now_ms: i64, id: &Name) -> Decision<Self> {
        self.replaced.remove(id);
        match self.durable.get(id) {
            Some(current) if current.state == TransactionState::Ongoing => {
                tracing::info!(id = &**id, "aborting transaction: timed out");
                // Retry, in case this record cannot be written.
                self.timers.schedule(Timer::Timeout(id.clone()), now_ms.saturating_add(RETRY_PAUSE_MS));
                self.write(id, &current.fence(now_ms))
            }
            _ => Decision::default(),
        }
    }

    fn expire(&mut self, now_ms: i64) -> Decision<Self> {
        let earliest_ms = now_ms.saturating_sub(self.clock_error_ms);
        let expired = self.durable.iter().filter(|(_, transaction)| {
            !transaction.state.is_open()
                && earliest_ms.saturating_sub(transaction.updated_ms) >= self.config.expiration_ms
        });
        let tombstones = expired.take(EXPIRED_AT_ONCE).filter_map(|(id, _)| records::tombstone(id).ok());
        let records: Vec<_> = tombstones.collect();
        let is_all = records.len() < EXPIRED_AT_ONCE;
        let delay = if is_all { self.config.expiration_interval_ms } else { RETRY_PAUSE_MS };
        self.timers.schedule(Timer::Expiry, now_ms.saturating_add(delay));
        Decision { records, ..Decision::default() }
    }

    /// Updates the timers of an id after a change of its durable state. No timer is due before `earliest_ms`.
    fn watch(&mut self, id: &Name, earliest_ms: i64) {
        let current = self.durable.get(id);
        let timeout = Timer::Timeout(id.clone());
        match current {
            // Keep the deadline while the same transaction is open: it may have moved with the clock.
            Some(current) if current.state == TransactionState::Ongoing => {
                if self.timers.deadline(&timeout).is_none() {
                    let deadline = current.started_ms.saturating_add(i64::from(current.timeout_ms));
                    self.timers.schedule(timeout, deadline.max(earliest_ms));
                }
            }
            _ => {
                self.timers.cancel(&timeout);
            }
        }
        if current.is_none() {
            self.principals.remove(id);
            self.replaced.remove(id);
        }
        if self.waiting.contains_key(id) && !current.is_some_and(|current| current.state.is_ending()) {
            self.timers.schedule(Timer::Waiting(id.clone()), earliest_ms);
        }
    }

    /// Checks the invariants of the state.
    ///
    /// # Errors
    /// The first broken invariant. Always a bug.
    pub fn validate(&self) -> Result<(), String> {
        self.durable.validate()?;
        for (id, transaction) in self.durable.iter() {
            let is_watched = self.timers.deadline(&Timer::Timeout(id.clone())).is_some();
            if is_watched != (transaction.state == TransactionState::Ongoing) {
                return Err(format!("{id} is {:?}, has a timeout timer: {is_watched}", transaction.state));
            }
        }
        for (id, waiting) in &self.waiting {
            if waiting.is_empty() || self.timers.deadline(&Timer::Waiting(id.clone())).is_none() {
                return Err(format!("{} requests for {id} wait without a timer", waiting.len()));
            }
        }
        Ok(())
    }
}

impl Shard for TransactionShard {
    type Request = TransactionRequest;
    type Reply = TransactionReply;
    type Effect = EndingTransaction;
    type Then = Infallible;
    type Cursor = Name;

    fn handle(&mut self, now_ms: i64, token: ReplyToken, request: TransactionRequest) -> Decision<Self> {
        self.now_ms = now_ms;
        match request {
            TransactionRequest::Change(request) => {
                self.change(now_ms, token, request, now_ms.saturating_add(ENDING_WAIT_MS))
            }
            TransactionRequest::Verify(VerifyRequest { id, producer, partition }) => {
                match self.known(&id).and_then(|current| current.verify(producer, &partition)) {
                    // Only valid once the record that added the partition is committed.
                    Ok(()) => Decision::write(Vec::new(), token, TransactionReply::Verified(Ok(()))),
                    rejected => Decision::reply(token, TransactionReply::Verified(rejected)),
                }
            }
            TransactionRequest::Ended { id, revision } => self.ended(now_ms, token, &id, revision),
            TransactionRequest::Describe(id) => {
                Decision::reply(token, TransactionReply::Described(self.describe(&id)))
            }
            TransactionRequest::List(request) => {
                Decision::reply(token, TransactionReply::Listed(self.list(now_ms, &request)))
            }
            TransactionRequest::PauseCommits(id) => Decision::reply(token, self.pause_commits(id)),
            TransactionRequest::CheckCommits(id) => Decision::reply(token, self.check_commits(id)),
            TransactionRequest::ResumeCommits(id) => Decision::reply(token, self.resume_commits(id)),
            TransactionRequest::TimeOut(removed) => {
                for (id, principal) in &self.principals {
                    let timeout = Timer::Timeout(id.clone());
                    if removed.iter().any(|one| **one == **principal)
                        && self.timers.deadline(&timeout).is_some()
                    {
                        self.timers.schedule(timeout, now_ms);
                    }
                }
                Decision::reply(token, TransactionReply::Ended)
            }
        }
    }

    fn next_deadline(&self) -> Option<i64> {
        self.timers.next_deadline()
    }

    fn on_time(&mut self, now_ms: i64) -> Decision<Self> {
        self.now_ms = now_ms;
        match self.timers.pop_due(now_ms) {
            Some(Timer::Timeout(id)) => self.time_out(now_ms, &id),
            Some(Timer::Waiting(id)) => self.retry_first_waiting(now_ms, id),
            Some(Timer::Expiry) => self.expire(now_ms),
            None => Decision::default(),
        }
    }

    fn set_clock_error(&mut self, error_ms: i64) {
        self.clock_error_ms = error_ms;
    }

    fn clock_moved(&mut self, by_ms: i64) {
        self.timers.shift_except(by_ms, Timer::Expiry);
        if let Some(pause) = &mut self.pause {
            pause.until_ms = pause.until_ms.saturating_add(by_ms);
        }
        for waiting in self.waiting.values_mut().flatten() {
            waiting.until_ms = waiting.until_ms.saturating_add(by_ms);
        }
    }

    fn resume(&mut self, _: i64, then: Infallible, _: Result<(), Rejection>) -> Decision<Self> {
        match then {}
    }

    fn replay(
        &mut self,
        position: RecordPosition,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), ReplayError> {
        if let Some(id) = self.durable.replay(position.offset, key, value)? {
            self.watch(&id, i64::MIN);
        }
        Ok(())
    }

    fn replay_end_transaction(&mut self, _: i64, _: i64, _: EndTransaction) {
        // This log contains no transactional records.
    }

    fn committed(&mut self, offset: i64) {
        self.durable.committed(offset);
    }

    fn revert(&mut self, offset: i64) {
        // Pause before retrying a failed write: a full disk would otherwise cause a busy loop.
        let earliest_ms = self.now_ms.saturating_add(RETRY_PAUSE_MS);
        for id in self.durable.revert(offset) {
            self.watch(&id, earliest_ms);
        }
    }

    fn loaded(&mut self, now_ms: i64) -> Decision<Self> {
        let TransactionConfig { expiration_ms, expiration_interval_ms, .. } = self.config;
        let is_overdue =
            self.durable.iter().any(|(_, one)| now_ms.saturating_sub(one.updated_ms) >= expiration_ms);
        let delay =
            if is_overdue { expiration_interval_ms.min(OVERDUE_DELAY_MS) } else { expiration_interval_ms };
        self.timers.schedule(Timer::Expiry, now_ms.saturating_add(delay));
        // If the clock of the last coordinator was ahead, a transaction seems to start in the future. Its timeout then counts
        // from now.
        for (id, transaction) in self.durable.iter() {
            if transaction.state == TransactionState::Ongoing && transaction.started_ms > now_ms {
                self.timers.schedule(
                    Timer::Timeout(id.clone()),
                    now_ms.saturating_add(transaction.timeout_ms.into()),
                );
            }
        }
        let ending =
            |(id, transaction): (&Name, &Transaction)| transaction.ending(id, self.durable.revision(id));
        let effects = self.durable.iter().filter_map(ending).collect();
        Decision { effects, ..Decision::default() }
    }

    fn unload(&mut self) -> Vec<ReplyToken> {
        self.timers.clear();
        let waiting = std::mem::take(&mut self.waiting);
        waiting.into_values().flatten().map(|waiting| waiting.token).collect()
    }

    fn snapshot(&self, after: Option<Name>, bytes_max: usize) -> SnapshotChunk<Name> {
        self.durable.snapshot(after.as_ref(), bytes_max)
    }

    fn oldest_needed(&self) -> Option<i64> {
        self.durable.oldest_needed()
    }

    fn live(&self) -> usize {
        self.durable.len()
    }

    fn live_records(&self) -> usize {
        self.durable.len()
    }

    fn sizes(&self) -> Vec<(Name, usize)> {
        self.durable
            .iter()
            .map(|(id, one)| (id.clone(), id_bytes(id) + partitions_bytes(one.partitions.iter())))
            .collect()
    }

    fn growth<'a>(&self, request: &'a TransactionRequest) -> Option<(&'a Name, usize)> {
        let TransactionRequest::Change(ChangeRequest { id, change, fresh_id }) = request else { return None };
        match (change, self.durable.get(id)) {
            (Change::Init { .. }, None) if fresh_id.is_some() => Some((id, id_bytes(id))),
            (Change::AddPartitions { partitions, .. }, Some(current)) => {
                Some((id, partitions_bytes(partitions.difference(&current.partitions))))
            }
            _ => None,
        }
    }

    fn note_principal(&mut self, request: &TransactionRequest, principal: &str) {
        let TransactionRequest::Change(ChangeRequest { id, change, fresh_id }) = request else { return };
        let current = self.durable.get(id).map(|transaction| transaction.producer);
        let is_current = match change {
            Change::Init { .. } if current.is_none() => fresh_id.is_some(),
            Change::Init { known, .. } => known.is_none() || *known == current,
            Change::AddPartitions { producer, .. } | Change::End { producer, .. } => {
                current == Some(*producer)
            }
        };
        if is_current && self.principals.get(id).is_none_or(|known| **known != *principal) {
            // Neighbouring ids usually belong to one program, and can share the name.
            let neighbour = self.principals.range::<Name, _>(..id).next_back().map(|(_, name)| name.clone());
            let name = neighbour.filter(|name| **name == *principal).unwrap_or_else(|| principal.into());
            self.principals.insert(id.clone(), name);
        }
    }

    fn request_bytes(request: &TransactionRequest) -> usize {
        match request {
            TransactionRequest::Change(ChangeRequest {
                change: Change::AddPartitions { partitions, .. },
                ..
            }) => partitions_bytes(partitions.iter()),
            _ => 0,
        }
    }
}
