//! Transactions: records of several partitions and offsets of a group become visible together or not at all (KIP-98).
//!
//! ```text
//!  init_transactions ─▶ ready ─ begin ─▶ in transaction ─ commit, abort ─▶ ready
//!                                             ▲
//!                                             └ the sender: adds a partition before its first batch; after a failed
//!                                               batch, only an abort is possible
//! ```
//!
//! `state` is the state machine, `errors` classifies errors, `coordinator` sends requests, and `calls` combines them. A
//! call that times out or is dropped keeps its progress, and the same call continues from there. Absent: two-phase
//! commits (KIP-939).

mod calls;
mod coordinator;
mod errors;
mod state;

use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) use calls::Transactions;
pub(crate) use errors::Operation;
use headwater_macros::boxed;
use headwater_record::TopicPartition;
pub(crate) use state::SenderMode;
use state::State;

use super::Producer;
use crate::error::ClientError;
use crate::offsets::{GroupMetadata, OffsetAndMetadata};

impl Producer {
    fn transactions(&self) -> Result<&Transactions, ClientError> {
        let missing = || ClientError::Misuse("transactions need a transactional.id".into());
        self.inner.transactions.as_deref().ok_or_else(missing)
    }

    fn limit(&self, timeout: Option<Duration>) -> Duration {
        timeout.unwrap_or(Duration::from_millis(self.config().max_block_ms))
    }

    /// Initializes transactions: fences earlier producers with the same `transactional.id` and aborts their open
    /// transaction. Must be called before all other calls. Calling it again does nothing, except that it finishes a
    /// pending abort.
    ///
    /// For this call and those below, a timeout of `None` means `max.block.ms`. After [`ClientError::TimedOut`], repeat
    /// the same call to continue; all other calls fail until it succeeds.
    #[boxed]
    pub async fn init_transactions(&self, timeout: Option<Duration>) -> Result<(), ClientError> {
        let transactions = self.transactions()?;
        transactions.initialize(transactions.limit("initializing transactions", self.limit(timeout))).await
    }

    /// Begins a transaction. It includes all records produced from now on; outside of a transaction, `produce` fails.
    pub fn begin_transaction(&self) -> Result<(), ClientError> {
        self.transactions()?.change(State::begin)
    }

    /// Commits the offsets of a consumer as part of the transaction, so that consumed records are processed exactly
    /// once. `group` is the consumer's current [`group_metadata`](crate::Consumer::group_metadata).
    #[boxed]
    pub async fn send_offsets_to_transaction(
        &self,
        offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
        group: &GroupMetadata,
        timeout: Option<Duration>,
    ) -> Result<(), ClientError> {
        let transactions = self.transactions()?;
        let limit = transactions.limit("sending offsets to the transaction", self.limit(timeout));
        transactions.send_offsets(offsets, group, limit).await
    }

    /// Flushes, then commits the transaction. After [`ClientError::TransactionFailed`] only an abort is possible.
    #[boxed]
    pub async fn commit_transaction(&self, timeout: Option<Duration>) -> Result<(), ClientError> {
        let transactions = self.transactions()?;
        transactions.end(true, transactions.limit("committing the transaction", self.limit(timeout))).await
    }

    /// Aborts the transaction. Unsent records fail with [`ClientError::TransactionAborted`]; consumers with
    /// `isolation.level=read_committed` never see the others.
    #[boxed]
    pub async fn abort_transaction(&self, timeout: Option<Duration>) -> Result<(), ClientError> {
        let transactions = self.transactions()?;
        let limit = transactions.limit("aborting the transaction", self.limit(timeout));
        transactions.end(false, limit).await?;
        // Failures of aborted records need no report.
        self.take_unclaimed_failures();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
