//! Keeps the batches of an idempotent producer in order after one of them was rejected with a retriable error.
//!
//! A producer has several batches in flight, and the cause of an error can end between two of them, as when this broker
//! becomes the leader. The log would then reject the later batch as out of order. librdkafka reacts with a new epoch,
//! which duplicates the batches that old leaders have stored. If the log does not know the producer yet, it would even
//! accept the later batch, and then never the earlier one.
//!
//! So the batch that directly follows a rejected one gets the same error, until the producer sends the rejected one again.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use headwater_protocol::ErrorCode;
use headwater_record::BatchHeader;

/// The most rejections that a connection remembers. Old ones pile up if their producers retry on other brokers.
const REJECTIONS_MAX: usize = 1024;

/// The producer of a batch, and its sequence numbers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sequences {
    producer_id: i64,
    producer_epoch: i16,
    first: i32,
    last: i32,
}

impl Sequences {
    /// Returns `None` unless this is a batch of an idempotent producer.
    pub(crate) fn of(batch: &[u8]) -> Option<Sequences> {
        let header = BatchHeader::parse(batch).ok().filter(BatchHeader::has_producer_id)?;
        Some(Sequences {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            first: header.base_sequence,
            last: header.last_sequence(),
        })
    }

    /// Returns a hash, because the client chooses the size of a topic's name. A collision only causes a retry.
    fn key(&self, partition: impl Hash) -> u64 {
        let mut hasher = DefaultHasher::new();
        (partition, self.producer_id, self.producer_epoch).hash(&mut hasher);
        hasher.finish()
    }
}

/// The last batch of each producer and partition on one connection, if it was rejected with a retriable error.
#[derive(Default)]
pub(crate) struct RejectedBatches {
    by_key: BTreeMap<u64, RejectedBatch>,
    inserted_count: usize,
}

struct RejectedBatch {
    /// The value of `inserted_count` with this batch.
    number: usize,
    next_sequence: i32,
    code: ErrorCode,
}

/// How a batch relates to the rejected ones of its producer and partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempt {
    /// It has nothing to do with them.
    First,
    /// It directly follows one that got this error, and that has not been sent again.
    AfterRejected(ErrorCode),
    /// It is one of them.
    Retry,
}

impl RejectedBatches {
    /// Classifies a new batch, and forgets the earlier rejection.
    pub(crate) fn take(&mut self, partition: impl Hash, batch: Sequences) -> Attempt {
        if self.by_key.is_empty() {
            return Attempt::First;
        }
        match self.by_key.remove(&batch.key(partition)) {
            Some(rejected) if batch.first == rejected.next_sequence => Attempt::AfterRejected(rejected.code),
            Some(rejected) if batch.first < rejected.next_sequence => Attempt::Retry,
            _ => Attempt::First,
        }
    }

    /// Notes that a batch was not appended.
    pub(crate) fn insert(&mut self, partition: impl Hash, batch: Sequences, code: ErrorCode) {
        // Kafka lists `CORRUPT_MESSAGE` as retriable, but librdkafka would drop the valid batches that got it.
        if !code.is_retriable() || code == ErrorCode::CorruptMessage {
            return;
        }
        if self.by_key.len() >= REJECTIONS_MAX {
            self.by_key.retain(|_, old| self.inserted_count - old.number < REJECTIONS_MAX / 2);
        }
        self.inserted_count += 1;
        let number = self.inserted_count;
        let next_sequence = batch.last.checked_add(1).unwrap_or(0);
        self.by_key.insert(batch.key(partition), RejectedBatch { number, next_sequence, code });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_rejections_are_kept() {
        let batch = |first| Sequences { producer_id: 1, producer_epoch: 0, first, last: first };
        let code = ErrorCode::NotLeaderOrFollower;
        let count = 10 * REJECTIONS_MAX;
        let mut rejected = RejectedBatches::default();
        for partition in 0..count {
            rejected.insert(partition, batch(i32::MAX), code);
            assert!(rejected.by_key.len() <= REJECTIONS_MAX);
        }
        for partition in count - REJECTIONS_MAX / 2..count {
            assert_eq!(rejected.take(partition, batch(0)), Attempt::AfterRejected(code));
        }
    }
}
