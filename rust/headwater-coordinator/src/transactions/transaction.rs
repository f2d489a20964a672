//! The state of one transactional id and its transitions. The functions are pure: each returns the next state, which
//! takes effect when its record is replayed.

use std::collections::BTreeSet;

use headwater_record::TopicPartition;

use super::error::TransactionError;
use super::message::{EndingTransaction, TransactionVersion};
use super::state::TransactionState;
use crate::shard::{Name, Producer};

/// The highest epoch a client can have. One more is reserved for fencing it.
const EPOCH_MAX: i16 = i16::MAX - 1;

/// The state of a transactional id, as in its last record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Transaction {
    /// The producer id and epoch that the markers carry. Both are -1 before the first InitProducerId.
    pub(super) producer: Producer,
    /// The previous producer id, -1 if none.
    pub(super) previous_id: i64,
    /// The producer id to use after this transaction, because the epochs of the current id are exhausted.
    pub(super) next_id: Option<i64>,
    pub(super) timeout_ms: i32,
    pub(super) state: TransactionState,
    pub(super) partitions: BTreeSet<TopicPartition>,
    /// When the last transaction started, -1 before the first.
    pub(super) started_ms: i64,
    pub(super) updated_ms: i64,
    /// The protocol version of the last transaction.
    pub(super) version: TransactionVersion,
}

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// The new state of the id. If it is an ending state, the client gets its answer when the transaction has ended;
    /// otherwise at once, with the producer from [`Transaction::client`].
    Next(Transaction),
    /// Nothing to do: the request was a repetition.
    Done(Producer),
    /// The transaction is ending; retry when it has ended.
    Wait,
}

impl Transaction {
    /// Returns the state of an unused id.
    pub(super) fn new() -> Transaction {
        Transaction {
            producer: Producer { id: -1, epoch: -1 },
            previous_id: -1,
            next_id: None,
            timeout_ms: 0,
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            started_ms: -1,
            updated_ms: -1,
            version: TransactionVersion::V1,
        }
    }

    /// Returns the producer id and epoch that the client uses once the current transition is complete.
    pub(super) fn client(&self) -> Producer {
        self.next_id.map_or(self.producer, |id| Producer { id, epoch: 0 })
    }

    /// Handles InitProducerId: a new producer takes over the id, or the current one (`known`) requests a new epoch.
    /// `replaced` is the previous epoch, if its producer may have missed the reply with the current one.
    pub(super) fn init(
        &self,
        timeout_ms: i32,
        known: Option<Producer>,
        replaced: Option<i16>,
        fresh_id: Option<i64>,
        now_ms: i64,
    ) -> Result<Step, TransactionError> {
        let is_new = self.producer.epoch < 0;
        let is_ours = |known: Producer| {
            let was_rotated = known.id == self.previous_id && known.epoch >= EPOCH_MAX;
            is_new || known.id == self.producer.id || was_rotated
        };
        if known.is_some_and(|known| !is_ours(known)) {
            return Err(TransactionError::ProducerFenced);
        }
        match self.state {
            TransactionState::PrepareCommit | TransactionState::PrepareAbort => return Ok(Step::Wait),
            // Unlike Kafka, a producer with an old epoch cannot abort its successor's transaction here.
            TransactionState::Ongoing if known.is_some_and(|known| known != self.producer) => {
                return Err(TransactionError::ProducerFenced);
            }
            TransactionState::Ongoing => return Ok(Step::Next(self.fence(now_ms))),
            TransactionState::Empty | TransactionState::CompleteCommit | TransactionState::CompleteAbort => {}
        }
        let expected = known.map_or(self.producer.epoch, |known| known.epoch);
        let producer = if is_new || (self.producer.epoch >= EPOCH_MAX && expected == self.producer.epoch) {
            let id = fresh_id.ok_or(TransactionError::NeedsProducerId)?;
            Producer { id, epoch: 0 }
        } else if expected == self.producer.epoch {
            Producer { epoch: expected + 1, ..self.producer }
        } else if Some(expected) == replaced {
            return Ok(Step::Done(self.producer));
        } else {
            return Err(TransactionError::ProducerFenced);
        };
        let is_rotated = producer.id != self.producer.id;
        Ok(Step::Next(Transaction {
            producer,
            previous_id: if is_rotated { self.producer.id } else { self.previous_id },
            timeout_ms,
            state: TransactionState::Empty,
            started_ms: -1,
            updated_ms: now_ms,
            ..self.clone()
        }))
    }

    /// Adds partitions to the transaction, and starts one if none is open.
    pub(super) fn add_partitions(
        &self,
        producer: Producer,
        partitions: &BTreeSet<TopicPartition>,
        version: TransactionVersion,
        now_ms: i64,
    ) -> Result<Step, TransactionError> {
        self.check(producer)?;
        let is_open = self.state == TransactionState::Ongoing;
        if self.state.is_ending() {
            return Ok(Step::Wait);
        }
        if is_open && partitions.is_subset(&self.partitions) {
            return Ok(Step::Done(producer));
        }
        Ok(Step::Next(Transaction {
            state: TransactionState::Ongoing,
            partitions: &self.partitions | partitions,
            started_ms: if is_open { self.started_ms } else { now_ms },
            updated_ms: now_ms,
            version,
            ..self.clone()
        }))
    }

    /// Returns whether `partition` may be written to in the open transaction.
    pub(super) fn verify(
        &self,
        producer: Producer,
        partition: &TopicPartition,
    ) -> Result<(), TransactionError> {
        self.check(producer)?;
        if self.state.is_ending() {
            return Err(TransactionError::ConcurrentTransactions);
        }
        let is_in = self.state == TransactionState::Ongoing && self.partitions.contains(partition);
        if is_in { Ok(()) } else { Err(TransactionError::NotInTransaction) }
    }

    /// Handles EndTxn: decides whether the transaction commits or aborts.
    pub(super) fn end(
        &self,
        producer: Producer,
        commit: bool,
        version: TransactionVersion,
        fresh_id: Option<i64>,
        now_ms: i64,
    ) -> Result<Step, TransactionError> {
        let is_repeated = match version {
            TransactionVersion::V1 => {
                self.check(producer)?;
                self.state != TransactionState::Ongoing
            }
            TransactionVersion::V2 if self.is_replaced_by_end(producer) => true,
            TransactionVersion::V2 => {
                self.check(producer)?;
                if self.state.is_ending() {
                    return Ok(Step::Wait);
                }
                false
            }
        };
        if is_repeated {
            return match (self.state, commit) {
                (TransactionState::PrepareCommit, true) | (TransactionState::PrepareAbort, false) => {
                    Ok(Step::Wait)
                }
                (TransactionState::CompleteCommit, true) | (TransactionState::CompleteAbort, false) => {
                    Ok(Step::Done(self.producer))
                }
                _ => Err(TransactionError::InvalidTransactionState),
            };
        }
        // A version 2 producer may abort a transaction that never started: it cannot know whether its writes arrived.
        let is_open = self.state == TransactionState::Ongoing;
        if commit && !is_open {
            return Err(TransactionError::InvalidTransactionState);
        }
        let next_id = match version {
            TransactionVersion::V2 if self.producer.epoch >= EPOCH_MAX => {
                Some(fresh_id.ok_or(TransactionError::NeedsProducerId)?)
            }
            _ => None,
        };
        let epoch = match version {
            TransactionVersion::V1 => self.producer.epoch,
            TransactionVersion::V2 => self.producer.epoch.saturating_add(1),
        };
        Ok(Step::Next(Transaction {
            producer: Producer { epoch, ..self.producer },
            next_id,
            state: if commit { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort },
            started_ms: if is_open { self.started_ms } else { now_ms },
            updated_ms: now_ms,
            version,
            ..self.clone()
        }))
    }

    /// Fences the producer and aborts its open transaction.
    pub(super) fn fence(&self, now_ms: i64) -> Transaction {
        // A version 2 EndTxn increases the epoch by one, so fencing must use two: otherwise the fenced producer would
        // accept the new epoch as its own.
        let bump = match self.version {
            TransactionVersion::V1 => 1,
            TransactionVersion::V2 => 2,
        };
        Transaction {
            producer: Producer { epoch: self.producer.epoch.saturating_add(bump), ..self.producer },
            state: TransactionState::PrepareAbort,
            updated_ms: now_ms,
            ..self.clone()
        }
    }

    /// Returns the state after all markers are written.
    pub(super) fn complete(&self, now_ms: i64) -> Transaction {
        let state = match self.state {
            TransactionState::PrepareCommit => TransactionState::CompleteCommit,
            _ => TransactionState::CompleteAbort,
        };
        Transaction {
            producer: self.client(),
            previous_id: self.producer.id,
            next_id: None,
            state,
            partitions: BTreeSet::new(),
            updated_ms: now_ms,
            ..self.clone()
        }
    }

    /// Returns the markers to write, if the outcome is decided.
    pub(super) fn ending(&self, id: &Name, revision: u64) -> Option<EndingTransaction> {
        self.state.is_ending().then(|| EndingTransaction {
            id: id.clone(),
            producer: self.producer,
            version: self.version,
            commit: self.state == TransactionState::PrepareCommit,
            partitions: self.partitions.clone(),
            revision,
        })
    }

    /// Checks the invariants that hold for every state in the log.
    pub(super) fn validate(&self) -> Result<(), String> {
        if self.producer.id < 0 || self.producer.epoch < 0 {
            return Err(format!("invalid producer {:?}", self.producer));
        }
        if !self.state.is_open() && !self.partitions.is_empty() {
            return Err(format!("{} partitions in state {:?}", self.partitions.len(), self.state));
        }
        Ok(())
    }

    fn check(&self, producer: Producer) -> Result<(), TransactionError> {
        let current = self.client();
        if producer.id != current.id {
            return Err(TransactionError::InvalidProducerIdMapping);
        }
        if producer.epoch != current.epoch {
            return Err(TransactionError::ProducerFenced);
        }
        Ok(())
    }

    /// Returns whether `producer` is the client's identity before the version 2 EndTxn that led to this state.
    fn is_replaced_by_end(&self, producer: Producer) -> bool {
        let is_over = !matches!(self.state, TransactionState::Empty | TransactionState::Ongoing);
        let is_before = producer.id == self.producer.id
            && i32::from(producer.epoch) + 1 == i32::from(self.producer.epoch);
        // The last epoch is only reached by an EndTxn that rotates the id, or by fencing.
        let was_fenced = self.producer.epoch == i16::MAX && self.next_id.is_none();
        let was_rotated =
            producer == Producer { id: self.previous_id, epoch: EPOCH_MAX } && self.producer.epoch == 0;
        is_over && ((is_before && !was_fenced) || was_rotated)
    }
}
