//! Reports the delivery results of records to their callers.
//!
//! All records of a batch share one result. Tracking is optional: a [`DeliveryHandle`] costs a reference count, a token
//! 24 bytes in the batch. Each record is reported exactly once: a result never changes, and a batch that is split
//! passes its tokens to its parts.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use headwater_env::sync::Mutex;
use tokio::sync::Notify;

use crate::error::ClientError;

/// The position of a delivered record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// The record's offset; -1 with `acks=0`, and if a retry was deduplicated after the broker had dropped the offset.
    pub offset: i64,
    /// Milliseconds since the epoch: the record's own time, or the time of appending for topics with LogAppendTime.
    pub timestamp: i64,
}

/// The position of a delivered batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Delivered {
    /// Offset of the first record, -1 if unknown.
    pub(crate) base_offset: i64,
    /// The broker's timestamp, for topics with LogAppendTime.
    pub(crate) log_append_time: Option<i64>,
}

/// The delivery result of one batch.
#[derive(Debug, Clone)]
pub(crate) enum DeliveryResult {
    Delivered(Delivered),
    Failed(ClientError),
    /// The batch was too large and was split; `first` is the index of a part's first record.
    Split(Vec<Part>),
}

#[derive(Debug, Clone)]
pub(crate) struct Part {
    pub(crate) first: u32,
    pub(crate) completion: Arc<Completion>,
}

/// Holds the result of one batch once it is known.
#[derive(Debug)]
pub(crate) struct Completion {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    result: OnceLock<DeliveryResult>,
    completed: Notify,
}

impl Completion {
    pub(crate) fn new(topic: Arc<str>, partition: i32) -> Arc<Self> {
        Arc::new(Self { topic, partition, result: OnceLock::new(), completed: Notify::new() })
    }

    /// Sets the result. Returns false if there already was one, which is kept.
    pub(crate) fn complete(&self, result: DeliveryResult) -> bool {
        let first = self.result.set(result).is_ok();
        self.completed.notify_waiters();
        first
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.result.get().is_some()
    }

    /// Waits until this batch, including all parts of a split, has a result.
    pub(crate) async fn completed(self: &Arc<Self>) {
        let mut open = vec![Arc::clone(self)];
        while let Some(completion) = open.pop() {
            completion.wait_own().await;
            if let Some(DeliveryResult::Split(parts)) = completion.result.get() {
                open.extend(parts.iter().map(|part| Arc::clone(&part.completion)));
            }
        }
    }

    async fn wait_own(&self) {
        loop {
            let completed = self.completed.notified();
            tokio::pin!(completed);
            completed.as_mut().enable();
            if self.result.get().is_some() {
                return;
            }
            completed.await;
        }
    }

    fn look_up(&self, index: u32, timestamp: i64) -> Option<Result<RecordMetadata, ClientError>> {
        match self.result.get()? {
            DeliveryResult::Delivered(delivered) => Some(Ok(self.metadata(delivered, index, timestamp))),
            DeliveryResult::Failed(error) => Some(Err(error.clone())),
            DeliveryResult::Split(parts) => {
                let part = parts.iter().rev().find(|part| part.first <= index)?;
                part.completion.look_up(index - part.first, timestamp)
            }
        }
    }

    fn metadata(&self, delivered: &Delivered, index: u32, timestamp: i64) -> RecordMetadata {
        RecordMetadata {
            topic: Arc::clone(&self.topic),
            partition: self.partition,
            offset: offset_of(delivered.base_offset, index),
            timestamp: delivered.log_append_time.unwrap_or(timestamp),
        }
    }
}

fn offset_of(base_offset: i64, index: u32) -> i64 {
    if base_offset < 0 { -1 } else { base_offset + i64::from(index) }
}

/// A handle to the delivery result of one record. Cheap to create, clone and drop.
#[derive(Debug, Clone)]
pub struct DeliveryHandle {
    pub(crate) completion: Arc<Completion>,
    pub(crate) index: u32,
    pub(crate) timestamp: i64,
}

impl DeliveryHandle {
    /// Returns the record's topic.
    pub fn topic(&self) -> &Arc<str> {
        &self.completion.topic
    }

    /// Returns the record's partition.
    pub fn partition(&self) -> i32 {
        self.completion.partition
    }

    /// Returns the result, if it is already known.
    pub fn peek(&self) -> Option<Result<RecordMetadata, ClientError>> {
        self.completion.look_up(self.index, self.timestamp)
    }

    /// Waits for the result, which takes at most `delivery.timeout.ms`.
    pub async fn wait(&self) -> Result<RecordMetadata, ClientError> {
        loop {
            self.completion.completed().await;
            if let Some(result) = self.peek() {
                return result;
            }
        }
    }
}

/// A record that was produced with a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Token {
    pub(crate) index: u32,
    pub(crate) timestamp: i64,
    pub(crate) token: u64,
}

/// The delivery result of one batch, for its records with tokens.
#[derive(Debug)]
pub struct BatchReport {
    pub(crate) completion: Arc<Completion>,
    pub(crate) result: Result<Delivered, ClientError>,
    pub(crate) tokens: Vec<Token>,
}

/// One record of a [`BatchReport`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReportedRecord {
    /// The token that was passed with the record.
    pub token: u64,
    /// The offset; -1 if it is unknown or the batch has failed.
    pub offset: i64,
    /// The timestamp, in milliseconds since the Unix epoch.
    pub timestamp: i64,
}

impl BatchReport {
    /// The topic of the batch.
    pub fn topic(&self) -> &Arc<str> {
        &self.completion.topic
    }

    /// The partition of the batch.
    pub fn partition(&self) -> i32 {
        self.completion.partition
    }

    /// Returns the error, if the batch failed.
    pub fn error(&self) -> Option<&ClientError> {
        self.result.as_ref().err()
    }

    /// Returns the number of reported records.
    pub fn len(&self) -> usize {
        self.tokens.len()
    }

    /// Returns whether no records are reported; sinks never receive such a report.
    pub fn is_empty(&self) -> bool {
        self.tokens.is_empty()
    }

    /// Returns the records in the order of `produce`.
    pub fn records(&self) -> impl Iterator<Item = ReportedRecord> + '_ {
        let (base_offset, log_append_time) = match &self.result {
            Ok(delivered) => (delivered.base_offset, delivered.log_append_time),
            Err(_) => (-1, None),
        };
        self.tokens.iter().map(move |token| ReportedRecord {
            token: token.token,
            offset: offset_of(base_offset, token.index),
            timestamp: log_append_time.unwrap_or(token.timestamp),
        })
    }
}

/// Receives reports on the sender's task, so it must not block; [`DeliveryQueue`] is the usual implementation.
pub trait DeliverySink: Send + Sync + 'static {
    /// Takes one report.
    fn on_delivery(&self, report: BatchReport);
}

/// Keeps reports until they are drained, with at most one entry per batch.
#[derive(Debug, Default)]
pub struct DeliveryQueue {
    reports: Mutex<VecDeque<BatchReport>>,
    arrived: Notify,
}

impl DeliveryQueue {
    /// Creates an empty queue for [`Producer::with_sink`](crate::Producer::with_sink).
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Removes and returns all reports.
    pub fn drain(&self) -> VecDeque<BatchReport> {
        std::mem::take(&mut *self.reports.lock())
    }

    /// Waits until there is at least one report.
    pub async fn arrived(&self) {
        loop {
            let arrived = self.arrived.notified();
            tokio::pin!(arrived);
            arrived.as_mut().enable();
            if !self.reports.lock().is_empty() {
                return;
            }
            arrived.await;
        }
    }
}

impl DeliverySink for DeliveryQueue {
    fn on_delivery(&self, report: BatchReport) {
        self.reports.lock().push_back(report);
        self.arrived.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handle(completion: &Arc<Completion>, index: u32) -> DeliveryHandle {
        DeliveryHandle { completion: Arc::clone(completion), index, timestamp: 77 }
    }

    #[test]
    fn a_result_is_set_once() {
        let batch = Completion::new("t".into(), 3);
        assert!(handle(&batch, 2).peek().is_none());
        assert!(
            batch.complete(DeliveryResult::Delivered(Delivered { base_offset: 10, log_append_time: None }))
        );
        assert!(!batch.complete(DeliveryResult::Failed(ClientError::Closed)));
        let metadata = handle(&batch, 2).peek().unwrap().unwrap();
        assert_eq!((metadata.partition, metadata.offset, metadata.timestamp), (3, 12, 77));
    }

    #[tokio::test]
    async fn a_split_batch_has_the_results_of_its_parts() {
        let batch = Completion::new("t".into(), 0);
        let parts: Vec<_> =
            [0, 5].map(|first| Part { first, completion: Completion::new("t".into(), 0) }).into();
        batch.complete(DeliveryResult::Split(parts.clone()));
        assert!(handle(&batch, 6).peek().is_none());
        parts[1]
            .completion
            .complete(DeliveryResult::Delivered(Delivered { base_offset: 100, log_append_time: Some(9) }));
        assert_eq!(handle(&batch, 6).peek().unwrap().unwrap().offset, 101);
        assert_eq!(handle(&batch, 6).peek().unwrap().unwrap().timestamp, 9);
        assert!(handle(&batch, 4).peek().is_none());
        parts[0].completion.complete(DeliveryResult::Failed(ClientError::Closed));
        assert!(handle(&batch, 4).wait().await.is_err());
        batch.completed().await;
    }

    #[test]
    fn reports_carry_tokens_in_order() {
        let queue = DeliveryQueue::new();
        queue.on_delivery(BatchReport {
            completion: Completion::new("t".into(), 0),
            result: Ok(Delivered { base_offset: 40, log_append_time: None }),
            tokens: vec![
                Token { index: 0, timestamp: 1, token: 7 },
                Token { index: 3, timestamp: 2, token: 8 },
            ],
        });
        let reports = queue.drain();
        assert_eq!(
            reports[0].records().collect::<Vec<_>>(),
            [
                ReportedRecord { token: 7, offset: 40, timestamp: 1 },
                ReportedRecord { token: 8, offset: 43, timestamp: 2 }
            ]
        );
        assert!(queue.drain().is_empty());
    }
}
