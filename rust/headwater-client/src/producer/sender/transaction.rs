//! The sender's part in transactions: adds partitions before their first batch, and drops batches of aborted
//! transactions.

use std::sync::Arc;

use headwater_record::TopicPartition;

use super::{Event, Sender};
use crate::error::ClientError;
use crate::producer::transaction::{Operation, SenderMode, Transactions};

impl Sender {
    /// Drops the batches of a failed or aborted transaction. Returns false if nothing may be sent.
    pub(super) fn apply_mode(&mut self, transactions: &Arc<Transactions>) -> bool {
        match transactions.sender_mode() {
            SenderMode::Send => self.join(transactions),
            SenderMode::Finish { transaction, error } => {
                for index in self.active.clone() {
                    // The next transaction may have begun already.
                    if self.next_transaction(index) != Some(transaction) {
                        continue;
                    }
                    for batch in self.partitions[index].queue.take_all() {
                        self.never_sent(batch, &error);
                    }
                }
            }
            SenderMode::Stop(error) => {
                self.fail_waiting(&error);
                // A batch that is still on the wire activates its partition again if it fails.
                for index in std::mem::take(&mut self.active) {
                    self.partitions[index].active = false;
                }
                return false;
            }
        }
        true
    }

    /// Returns the transaction of a partition's unsent batches. It is the same for all of them, because a transaction
    /// cannot end before its batches are completed.
    fn next_transaction(&self, index: usize) -> Option<u64> {
        Some(self.partitions[index].queue.stamp()?.transaction)
    }

    /// Adds partitions that have their first records to the transaction, one request at a time.
    fn join(&mut self, transactions: &Arc<Transactions>) {
        if self.joining {
            return;
        }
        let mut waiting = self.active.iter().filter_map(|index| self.next_transaction(*index));
        let Some(transaction) = waiting.next() else { return };
        let is_new = |index: &usize| {
            self.partitions[*index].transaction != transaction && self.next_transaction(*index).is_some()
        };
        let indexes: Vec<usize> = self.active.iter().copied().filter(is_new).collect();
        if indexes.is_empty() {
            return;
        }
        if transactions.uses_transactions_v2() {
            if transactions.enlist(transaction).is_ok() {
                self.joined(transaction, &indexes);
            }
            return;
        }
        self.joining = true;
        let of = |index: &usize| {
            let queue = &self.partitions[*index].queue;
            TopicPartition::new(Arc::clone(&queue.topic), queue.partition)
        };
        let mut partitions: Vec<TopicPartition> = indexes.iter().map(of).collect();
        partitions.sort_unstable();
        let transactions = Arc::clone(transactions);
        self.pending.push(Box::pin(async move {
            let joined = transactions.join(transaction, &partitions).await.is_ok();
            Event::Joined { transaction, indexes: if joined { indexes } else { Vec::new() } }
        }));
    }

    /// Fails the transaction after a failed batch. `was_sent`: the batch already had sequence numbers.
    pub(super) fn transaction_failed(&self, error: &ClientError, was_sent: bool) {
        if let Some(transactions) = &self.transactions {
            transactions.failed(Operation::Batch, error.clone(), was_sent);
        }
    }

    pub(super) fn joined(&mut self, transaction: u64, indexes: &[usize]) {
        self.joining = false;
        for index in indexes {
            self.partitions[*index].transaction = transaction;
        }
    }
}
