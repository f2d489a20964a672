//! Controls whether a producer accepts records, and to which transaction they belong.

use std::sync::atomic::{AtomicBool, Ordering};

use headwater_env::sync::{Mutex, MutexGuard};

use super::sealed_batches::Identity;
use crate::error::ClientError;

/// The transaction of a batch. Assigned with its first record, and unaffected by later changes of the producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TransactionStamp {
    /// The number of its transaction; 0 without transactions.
    pub(crate) transaction: u64,
    /// The producer id and epoch of the transaction.
    pub(crate) identity: Identity,
}

impl TransactionStamp {
    pub(crate) const NONE: Self = Self { transaction: 0, identity: Identity::NONE };
}

/// Open while records may be appended. Checked once per record, at the cost of one relaxed load.
pub(crate) struct AppendGate {
    /// Whether `rule` is an error.
    is_shut: AtomicBool,
    rule: Mutex<Result<TransactionStamp, ClientError>>,
}

impl AppendGate {
    pub(crate) fn new() -> Self {
        Self { is_shut: AtomicBool::new(false), rule: Mutex::new(Ok(TransactionStamp::NONE)) }
    }

    fn rule(&self) -> MutexGuard<'_, Result<TransactionStamp, ClientError>> {
        self.rule.lock()
    }

    #[inline]
    pub(crate) fn is_shut(&self) -> bool {
        self.is_shut.load(Ordering::Relaxed)
    }

    /// Returns the transaction for a new batch, or the error if records are not accepted.
    pub(crate) fn pass(&self) -> Result<TransactionStamp, ClientError> {
        self.rule().clone()
    }

    /// Opens or shuts the gate. After [`ClientError::Closed`] it stays shut.
    pub(crate) fn set(&self, rule: Result<TransactionStamp, ClientError>) {
        let mut current = self.rule();
        if !matches!(*current, Err(ClientError::Closed)) {
            self.is_shut.store(rule.is_err(), Ordering::Relaxed);
            *current = rule;
        }
    }
}
