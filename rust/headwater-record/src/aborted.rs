//! Hides records of aborted transactions from `read_committed` readers.
//!
//! A fetch response lists the aborted transactions that overlap its batches. Their records are hidden from the first
//! offset of the transaction to the abort marker of the same producer.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::control::ControlType;
use crate::{BatchError, BatchView, DecompressBuffer};

/// Maximum decompressed size of a control batch, which has one small record.
const CONTROL_BYTES_MAX: usize = 64 * 1024;

/// An aborted transaction, as Fetch returns it to consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AbortedTransaction {
    /// The producer.
    pub producer_id: i64,
    /// Offset of the transaction's first record.
    pub first_offset: i64,
}

/// Follows the batches of a partition and detects those without visible records.
#[derive(Clone, Debug, Default)]
pub struct AbortedFilter {
    /// By first offset in descending order, so the next one is last.
    ahead: Vec<AbortedTransaction>,
    /// Producers with an aborted transaction at the current position.
    open: BTreeSet<i64>,
}

impl AbortedFilter {
    /// Creates a filter for these transactions. Without any, it only hides control batches.
    pub fn new(mut aborted: Vec<AbortedTransaction>) -> AbortedFilter {
        aborted.sort_unstable_by_key(|transaction| Reverse(transaction.first_offset));
        AbortedFilter { ahead: aborted, open: BTreeSet::new() }
    }

    /// Returns whether no aborted transaction is open or follows.
    pub fn is_exhausted(&self) -> bool {
        self.ahead.is_empty() && self.open.is_empty()
    }

    /// Returns the aborted transactions for a filter that starts at `offset`, the current position.
    pub fn seen_from(&self, offset: i64) -> Vec<AbortedTransaction> {
        let open =
            self.open.iter().map(|&producer_id| AbortedTransaction { producer_id, first_offset: offset });
        open.chain(self.ahead.iter().rev().copied()).collect()
    }

    /// Advances past a batch, and returns whether its records are hidden: they are aborted, or control records. Must be
    /// called for every batch in order.
    ///
    /// # Errors
    /// [`BatchError`] if a control record is unreadable while an aborted transaction is open. As in Kafka's consumer,
    /// this is an error, because the marker decides whether the producer's next records are visible.
    pub fn hides(&mut self, batch: &BatchView<'_>) -> Result<bool, BatchError> {
        let header = batch.header();
        while let Some(next) = self.ahead.pop_if(|next| next.first_offset <= header.last_offset()) {
            self.open.insert(next.producer_id);
        }
        if !header.is_control() {
            return Ok(header.is_transactional() && self.open.contains(&header.producer_id));
        }
        if !self.open.is_empty() && is_abort_marker(batch)? {
            self.open.remove(&header.producer_id);
        }
        Ok(true)
    }
}

fn is_abort_marker(batch: &BatchView<'_>) -> Result<bool, BatchError> {
    let mut buffer = DecompressBuffer::new();
    let Some(record) = batch.records(&mut buffer, CONTROL_BYTES_MAX)?.next() else { return Ok(false) };
    Ok(ControlType::from_key(record?.key.unwrap_or_default())? == ControlType::Abort)
}
