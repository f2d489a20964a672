//! The state machine of a transactional producer, without I/O: its phases, their transitions, and the errors of invalid
//! calls.

use std::collections::BTreeSet;

use headwater_error::Explain;
use headwater_record::TopicPartition;

use crate::error::ClientError;
use crate::producer::gate::TransactionStamp;
use crate::producer::sealed_batches::Identity;

/// The phases of a transactional producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Uninitialized,
    Initializing,
    Ready,
    InTransaction,
    Committing,
    Aborting,
    /// Part of the transaction has failed: it must be aborted.
    AbortableError,
    /// The producer is unusable.
    FatalError,
}

impl Phase {
    /// Returns the allowed next phases, besides `FatalError`, which is always allowed. A phase that can follow itself
    /// belongs to a call that may time out: repeating the call continues it.
    pub(super) const fn followers(self) -> &'static [Self] {
        match self {
            Self::Uninitialized => &[Self::Initializing],
            Self::Initializing => &[Self::Initializing, Self::Uninitialized, Self::Ready],
            Self::Ready => &[Self::InTransaction],
            Self::InTransaction => &[Self::Committing, Self::Aborting, Self::AbortableError],
            Self::Committing => &[Self::Committing, Self::Ready, Self::AbortableError],
            Self::Aborting => &[Self::Aborting, Self::Ready],
            Self::AbortableError => &[Self::Aborting],
            Self::FatalError => &[],
        }
    }
}

/// Whether the coordinator knows about the transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Registered {
    /// No: nothing was added, so there is nothing to end either.
    No,
    /// A request was sent, but its result is unknown. No records have been written then.
    Unknown,
    Yes,
}

/// The next step to end a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// End the transaction at the coordinator. `may_be_missing`: the coordinator may not know the transaction.
    End { identity: Identity, may_be_missing: bool },
    /// Request the next epoch of this identity.
    BumpEpoch(Identity),
}

/// What the sender does with its batches.
#[derive(Debug, Clone)]
pub(crate) enum SenderMode {
    /// Send everything.
    Send,
    /// Complete the batches of this transaction that were already sent. Its other batches fail with this error.
    Finish { transaction: u64, error: ClientError },
    /// Fail all batches with this error.
    Stop(ClientError),
}

/// The state of one transactional producer.
#[derive(Debug)]
pub(super) struct State {
    phase: Phase,
    /// The error that calls return in the error phases.
    error: ClientError,
    identity: Identity,
    /// The number of the last transaction that was begun.
    transaction: u64,
    registered: Registered,
    /// Offsets that were sent to the transaction without a confirmation so far, by group.
    unconfirmed_offsets: BTreeSet<(String, TopicPartition)>,
    /// A batch failed after it had been assigned sequence numbers. They are missing now, which requires a new epoch.
    needs_new_epoch: bool,
}

impl State {
    pub(super) fn new() -> Self {
        Self {
            phase: Phase::Uninitialized,
            error: ClientError::Closed,
            identity: Identity::NONE,
            transaction: 0,
            registered: Registered::No,
            unconfirmed_offsets: BTreeSet::new(),
            needs_new_epoch: false,
        }
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns the number of the last transaction that was begun.
    pub(super) fn transaction(&self) -> u64 {
        self.transaction
    }

    /// Returns whether anything may have been added to the open transaction.
    pub(super) fn has_content(&self) -> bool {
        self.registered != Registered::No
    }

    fn enter(&mut self, phase: Phase, action: &str) -> Result<(), ClientError> {
        if !self.phase.followers().contains(&phase) {
            return Err(self.invalid_call(action));
        }
        self.phase = phase;
        Ok(())
    }

    /// Returns the error for an `action` that is not allowed in this phase.
    fn invalid_call(&self, action: &str) -> ClientError {
        let first = match self.phase {
            Phase::Uninitialized => "call init_transactions() first".into(),
            Phase::Initializing => "init_transactions() has not finished".with_hint("call it again"),
            Phase::Ready => "no transaction is open".with_hint("call begin_transaction() first"),
            Phase::InTransaction => "a transaction is open".with_hint("commit or abort it first"),
            Phase::Committing => "commit_transaction() has not finished".with_hint("call it again"),
            Phase::Aborting => "abort_transaction() has not finished".with_hint("call it again"),
            Phase::AbortableError | Phase::FatalError => return self.error.clone(),
        };
        ClientError::Misuse(first.context(&format!("cannot {action}")))
    }

    /// Starts the initialization. Returns false if it is already done.
    pub(super) fn initialize(&mut self) -> Result<bool, ClientError> {
        match self.phase {
            Phase::Uninitialized | Phase::Initializing | Phase::FatalError => {
                self.enter(Phase::Initializing, "initialize transactions")?;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Handles a rejected initialization that may succeed later.
    pub(super) fn initialization_rejected(&mut self) {
        self.phase = Phase::Uninitialized;
    }

    /// Applies the id and epoch that the coordinator has assigned.
    pub(super) fn set_identity(&mut self, identity: Identity) {
        self.identity = identity;
        self.needs_new_epoch = false;
        if self.phase == Phase::Initializing {
            self.phase = Phase::Ready;
        }
    }

    pub(super) fn begin(&mut self) -> Result<(), ClientError> {
        self.enter(Phase::InTransaction, "begin a transaction")?;
        self.transaction += 1;
        self.registered = Registered::No;
        self.unconfirmed_offsets.clear();
        Ok(())
    }

    /// Returns the transaction for new records, or the error if they are not accepted.
    pub(super) fn produce(&self) -> Result<TransactionStamp, ClientError> {
        if self.phase != Phase::InTransaction {
            return Err(self.invalid_call("send records"));
        }
        Ok(TransactionStamp { transaction: self.transaction, identity: self.identity })
    }

    /// Notes that these offsets are about to be added to the transaction, and returns its number.
    pub(super) fn send_offsets(
        &mut self,
        offsets: impl IntoIterator<Item = (String, TopicPartition)>,
    ) -> Result<u64, ClientError> {
        if self.phase != Phase::InTransaction {
            return Err(self.invalid_call("send offsets"));
        }
        self.unconfirmed_offsets.extend(offsets);
        Ok(self.transaction)
    }

    pub(super) fn offsets_sent(&mut self, offsets: impl IntoIterator<Item = (String, TopicPartition)>) {
        for sent in offsets {
            self.unconfirmed_offsets.remove(&sent);
        }
    }

    /// Notes that something is about to be added to the transaction with this number.
    pub(super) fn register(&mut self, transaction: u64) -> Result<Identity, ClientError> {
        let is_present = self.transaction == transaction;
        match self.phase {
            Phase::InTransaction | Phase::Committing if is_present => {}
            // Return the cause, not just that the transaction is over.
            Phase::AbortableError | Phase::FatalError if is_present => return Err(self.error.clone()),
            _ => return Err(ClientError::TransactionAborted),
        }
        if self.registered == Registered::No {
            self.registered = Registered::Unknown;
        }
        Ok(self.identity)
    }

    /// Notes that something was added to the transaction with this number.
    pub(super) fn registered(&mut self, transaction: u64) {
        // The response may have arrived after the end of the transaction.
        if self.transaction == transaction && self.registered == Registered::Unknown {
            self.registered = Registered::Yes;
        }
    }

    pub(super) fn commit(&mut self) -> Result<(), ClientError> {
        if self.phase == Phase::InTransaction && !self.unconfirmed_offsets.is_empty() {
            let first = "send_offsets_to_transaction() has not finished".with_hint("call it again, or abort");
            return Err(ClientError::Misuse(first.context("cannot commit")));
        }
        self.enter(Phase::Committing, "commit")
    }

    pub(super) fn abort(&mut self) -> Result<(), ClientError> {
        self.enter(Phase::Aborting, "abort")
    }

    /// Returns the next step to end the transaction, after all batches have a result. After the last step, the producer
    /// is ready. Fails if a batch has failed.
    pub(super) fn next_step(&mut self) -> Result<Option<Step>, ClientError> {
        if !matches!(self.phase, Phase::Committing | Phase::Aborting) {
            return Err(self.invalid_call("end the transaction"));
        }
        if self.registered != Registered::No {
            let may_be_missing = self.registered == Registered::Unknown;
            return Ok(Some(Step::End { identity: self.identity, may_be_missing }));
        }
        if self.needs_new_epoch {
            return Ok(Some(Step::BumpEpoch(self.identity)));
        }
        self.phase = Phase::Ready;
        Ok(None)
    }

    /// Marks the transaction as ended, and stores the identity that the coordinator assigned for the next one.
    pub(super) fn ended(&mut self, next: Identity) {
        self.registered = Registered::No;
        if next != self.identity {
            // The coordinator has already started a new epoch.
            self.needs_new_epoch = false;
        }
        self.identity = next;
    }

    /// Marks the transaction as failed. `needs_new_epoch`: sequence numbers were lost. An abort in progress continues.
    pub(super) fn fail(&mut self, error: ClientError, needs_new_epoch: bool) -> ClientError {
        self.needs_new_epoch |= needs_new_epoch;
        let failed = ClientError::TransactionFailed(Box::new(error));
        if self.enter(Phase::AbortableError, "fail").is_ok() {
            self.error = failed.clone();
        }
        failed
    }

    /// Marks the producer as unusable.
    pub(super) fn stop(&mut self, error: ClientError) -> ClientError {
        let failed = ClientError::ProducerFailed(Box::new(error));
        if self.phase != Phase::FatalError {
            self.phase = Phase::FatalError;
            self.error = failed.clone();
        }
        failed
    }

    pub(super) fn sender_mode(&self) -> SenderMode {
        let transaction = self.transaction;
        match self.phase {
            Phase::FatalError => SenderMode::Stop(self.error.clone()),
            Phase::AbortableError => SenderMode::Finish { transaction, error: self.error.clone() },
            Phase::Aborting => SenderMode::Finish { transaction, error: ClientError::TransactionAborted },
            _ => SenderMode::Send,
        }
    }
}
