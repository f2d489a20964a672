//! The calls of one transactional producer: they execute the steps of the state machine at the coordinators until done.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_env::sync::{Mutex, MutexGuard};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::TopicPartition;
use tokio::time::Instant;

use super::coordinator::{Coordinators, Turn};
use super::errors::{self, Operation};
use super::state::{Phase, SenderMode, State, Step};
use crate::backoff::Backoff;
use crate::client::Client;
use crate::client::coordinators::Kind;
use crate::error::ClientError;
use crate::offsets::{CommitGuard, GroupMetadata, OffsetAndMetadata};
use crate::producer::accumulator::Accumulator;
use crate::producer::sealed_batches::Identity;

/// The first pause before a retry. Usually the coordinator is still writing the markers of the last transaction.
const RETRY_BACKOFF_MS: u64 = 5;

/// Upper limit for timeouts (a century), because a deadline must fit into an `Instant`.
const LONGEST: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The transactions of one producer, shared by its callers and its sender.
pub(crate) struct Transactions {
    coordinators: Coordinators,
    accumulator: Arc<Accumulator>,
    state: Mutex<State>,
    /// Held by a call from its first to its last request.
    call: tokio::sync::Mutex<()>,
}

/// How long a call may take.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    operation: &'static str,
    after: Duration,
    deadline: Instant,
}

impl Limit {
    async fn bound<T>(&self, future: impl Future<Output = T>) -> Result<T, ClientError> {
        tokio::time::timeout_at(self.deadline, future).await.map_err(|_| self.passed(None))
    }

    fn passed(&self, cause: Option<&ClientError>) -> ClientError {
        let cause = cause.map(|error| format!(" (last: {error})")).unwrap_or_default();
        ClientError::TimedOut { operation: format!("{}{cause}", self.operation), after: self.after }
    }
}

/// Returns whether an error only reports the producer's current state. Such errors cause no transition.
fn is_state_error(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Closed
            | ClientError::TransactionAborted
            | ClientError::TransactionFailed(_)
            | ClientError::ProducerFailed(_)
    )
}

impl Transactions {
    /// Returns `None` without a `transactional.id`.
    pub(crate) fn new(client: &Client, accumulator: &Arc<Accumulator>) -> Option<Arc<Self>> {
        let config = &accumulator.config;
        let id = Str::from(config.transactional_id.as_ref()?);
        let transactions = Self {
            coordinators: Coordinators::new(client.clone(), id, config.transaction_timeout_ms as i32),
            accumulator: Arc::clone(accumulator),
            state: Mutex::new(State::new()),
            call: tokio::sync::Mutex::default(),
        };
        transactions.change(|_| ());
        Some(Arc::new(transactions))
    }

    pub(crate) fn id(&self) -> &Str {
        &self.coordinators.transactional_id
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Changes the state, and updates whether records are accepted.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state();
        let changed = change(&mut state);
        self.accumulator.gate.set(state.produce());
        changed
    }

    pub(crate) fn sender_mode(&self) -> SenderMode {
        self.state().sender_mode()
    }

    /// Handles an error that fails the transaction or the whole producer. Returns the error for calls from now on.
    pub(crate) fn failed(
        &self,
        operation: Operation,
        error: ClientError,
        needs_new_epoch: bool,
    ) -> ClientError {
        let failed = self.change(|state| match operation {
            // The transaction ended before the response was processed.
            Operation::Addition(transaction) if transaction != state.transaction() => error,
            _ if is_state_error(&error) => error,
            _ if errors::is_fatal(operation, &error) => state.stop(error),
            _ => state.fail(error, needs_new_epoch),
        });
        // Wake the sender to fail the batches that wait to be sent.
        self.accumulator.wake_sender.notify_one();
        failed
    }

    /// Like [`failed`](Self::failed), but a retriable error changes nothing: the call can be repeated.
    fn call_failed(&self, operation: Operation, error: ClientError) -> ClientError {
        if error.retriable() { error } else { self.failed(operation, error, false) }
    }

    pub(super) fn limit(&self, operation: &'static str, after: Duration) -> Limit {
        let after = after.min(LONGEST);
        Limit { operation, after, deadline: self.coordinators.client.env().now() + after }
    }

    /// Sends a request until it succeeds, fails with an error that is not retriable, or the limit has passed.
    async fn retry<T: Send, A>(
        &self,
        (kind, key): (Kind, &str),
        limit: &Limit,
        send: impl Fn(Turn) -> A + Send + Sync,
    ) -> Result<T, ClientError>
    where
        A: Future<Output = Result<T, ClientError>> + Send,
    {
        let client = &self.coordinators.client;
        let backoff = Backoff::new(RETRY_BACKOFF_MS, client.config().retry_backoff_max_ms);
        let left = limit.deadline.saturating_duration_since(client.env().now());
        let attempt = || async {
            let sent = send(self.coordinators.turn().await).await;
            sent.inspect_err(|error| client.coordinator_failed(kind, key, error))
        };
        let outcome = client.retrying_after(backoff, left, &|| limit.operation.to_owned(), attempt).await;
        match outcome {
            Err(error) if error.retriable() && !error.is(ErrorCode::UnknownTopicOrPartition) => {
                Err(limit.passed(Some(&error)))
            }
            outcome => outcome,
        }
    }

    fn coordinator(&self) -> (Kind, &str) {
        (Kind::Transaction, self.id())
    }

    pub(super) async fn initialize(&self, limit: Limit) -> Result<(), ClientError> {
        let call = limit.bound(self.call.lock()).await?;
        if !self.change(State::initialize)? {
            drop(call);
            let aborting = self.state().phase() == Phase::Aborting;
            return if aborting { self.end(false, limit).await } else { Ok(()) };
        }
        let request = |turn| self.coordinators.init_producer_id(turn, Identity::NONE);
        match self.retry(self.coordinator(), &limit, request).await {
            Ok(identity) => self.change(|state| state.set_identity(identity)),
            Err(error) if errors::may_succeed_later(&error) => {
                self.change(State::initialization_rejected);
                return Err(error);
            }
            Err(error) => return Err(self.call_failed(Operation::Identity, error)),
        }
        Ok(())
    }

    /// Returns whether producing to a partition adds it to the transaction.
    pub(crate) fn uses_transactions_v2(&self) -> bool {
        self.coordinators.uses_transactions_v2()
    }

    /// Notes that something is about to be sent, which adds it to the transaction.
    pub(crate) fn enlist(&self, transaction: u64) -> Result<Identity, ClientError> {
        self.change(|state| {
            let identity = state.register(transaction)?;
            state.registered(transaction);
            Ok(identity)
        })
    }

    /// Adds partitions, which must be sorted, to a transaction.
    pub(crate) async fn join(
        &self,
        transaction: u64,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let timeout = Duration::from_millis(self.accumulator.config.delivery_timeout_ms);
        let limit = self.limit("adding partitions to the transaction", timeout);
        let add = async |turn| {
            let identity = self.change(|state| state.register(transaction))?;
            self.coordinators.add_partitions(turn, identity, partitions).await
        };
        let added = self.retry(self.coordinator(), &limit, add).await;
        added.map_err(|error| self.failed(Operation::Addition(transaction), error, false))?;
        self.change(|state| state.registered(transaction));
        Ok(())
    }

    pub(super) async fn send_offsets(
        &self,
        offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
        group: &GroupMetadata,
        limit: Limit,
    ) -> Result<(), ClientError> {
        let _call = limit.bound(self.call.lock()).await?;
        let named = || offsets.keys().map(|partition| (group.group_id.clone(), partition.clone()));
        let transaction = self.change(|state| state.send_offsets(named()))?;
        let sent = self.put_offsets(transaction, offsets, group, &limit).await;
        sent.map_err(|error| self.call_failed(Operation::Addition(transaction), error))?;
        self.change(|state| state.offsets_sent(named()));
        Ok(())
    }

    async fn put_offsets(
        &self,
        transaction: u64,
        offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
        group: &GroupMetadata,
        limit: &Limit,
    ) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        if !self.uses_transactions_v2() {
            let add = async |turn| {
                let identity = self.change(|state| state.register(transaction))?;
                self.coordinators.add_offsets(turn, identity, &group.group_id).await
            };
            self.retry(self.coordinator(), limit, add).await?;
        }
        let guard = CommitGuard::new(offsets, &group.topic_ids);
        let commit = async |turn| {
            let identity = self.enlist(transaction)?;
            let sent = self.coordinators.commit_offsets(turn, identity, group, &guard).await;
            sent.inspect_err(|error| guard.failed(error))
        };
        self.retry((Kind::Group, &group.group_id), limit, commit).await
    }

    pub(super) async fn end(&self, committed: bool, limit: Limit) -> Result<(), ClientError> {
        let _call = limit.bound(self.call.lock()).await?;
        self.change(|state| if committed { state.commit() } else { state.abort() })?;
        limit.bound(self.accumulator.flush()).await?;
        while let Some(step) = self.change(State::next_step)? {
            match step {
                Step::End { identity, may_be_missing } => {
                    let end = |turn| self.coordinators.end(turn, identity, committed);
                    let ended = self.retry(self.coordinator(), &limit, end).await;
                    let operation = if committed { Operation::Commit } else { Operation::Abort };
                    let next = match ended {
                        Ok(next) => next,
                        Err(error) if may_be_missing && error.is(ErrorCode::InvalidTxnState) => identity,
                        Err(error) => return Err(self.call_failed(operation, error)),
                    };
                    self.change(|state| state.ended(next));
                }
                Step::BumpEpoch(known) => {
                    let request = |turn| self.coordinators.init_producer_id(turn, known);
                    let outcome = self.retry(self.coordinator(), &limit, request).await;
                    let identity = outcome.map_err(|error| self.call_failed(Operation::Identity, error))?;
                    self.change(|state| state.set_identity(identity));
                }
            }
        }
        Ok(())
    }

    /// Returns whether no transaction is open.
    pub(crate) fn is_idle(&self) -> bool {
        let phase = self.state().phase();
        matches!(phase, Phase::Uninitialized | Phase::Initializing | Phase::Ready | Phase::FatalError)
    }

    /// Ends an open transaction when the producer is closed. Fails if records were aborted because they were not
    /// committed.
    pub(crate) async fn close(&self, timeout: Duration) -> Result<(), ClientError> {
        let limit = self.limit("ending the transaction", timeout);
        let phase = self.state().phase();
        let has_content = self.accumulator.has_incomplete() || self.state().has_content();
        match phase {
            Phase::Committing => {
                let committed = self.end(true, limit).await;
                if self.state().phase() == Phase::AbortableError {
                    self.end(false, limit).await.ok();
                }
                return committed;
            }
            Phase::InTransaction | Phase::Aborting | Phase::AbortableError => {
                if let Err(error) = self.end(false, limit).await {
                    // The coordinator aborts it after `transaction.timeout.ms`.
                    tracing::debug!(id = %self.id(), %error, "aborting the open transaction failed");
                }
            }
            _ => {}
        }
        if phase == Phase::InTransaction && has_content {
            let reason =
                "the producer was closed before commit_transaction(), so the transaction was aborted";
            return Err(ClientError::Misuse(reason.into()));
        }
        Ok(())
    }
}
