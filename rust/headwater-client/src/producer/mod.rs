//! Sends records: encodes them on the caller's thread, batches them per partition, and delivers the batches from one
//! background task, exactly once and in order per partition unless idempotence is switched off.
//!
//! Absent: serializers, and callbacks on background threads (see [`DeliverySink`]).

mod accumulator;
mod delivery;
mod gate;
mod obstacles;
mod response;
mod retention;
mod sealed_batches;
mod sender;
mod transaction;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub use accumulator::TopicHandle;
use accumulator::{Accumulator, CounterGuard, Partitions};
pub use delivery::{
    BatchReport, DeliveryHandle, DeliveryQueue, DeliverySink, RecordMetadata, ReportedRecord,
};
use headwater_env::Env;
use headwater_error::Explanation;
use headwater_macros::boxed;
pub use headwater_record::RecordHeader;
use retention::RetentionCheck;
use sender::{Sender, Unclaimed};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use transaction::Transactions;

use crate::client::Client;
use crate::config::ProducerConfig;
use crate::error::{ClientError, ProduceError};
use crate::metadata::PartitionMetadata;
use crate::net::Bootstrap;

/// The newest InitProducerId version that the producer sends, with or without transactions.
const INIT_PRODUCER_ID_VERSION_MAX: i16 = 5;
/// How long a close waits for a task that it has told to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// One record to send. Its fields are borrowed, and copied once into the batch.
#[derive(Debug, Clone, Copy, Default)]
pub struct ProduceRecord<'a> {
    /// The partition; `None` lets the key, or else the sticky partitioner, decide.
    pub partition: Option<i32>,
    /// Milliseconds since the epoch; `None` is now.
    pub timestamp: Option<i64>,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// Headers; order and duplicates are kept.
    pub headers: &'a [RecordHeader<'a>],
    /// Passed to the [`DeliverySink`] when the record is delivered or has failed; `None` reports nothing.
    pub token: Option<u64>,
}

/// Sends records. Cheap to clone; all clones share one producer and may be used from any thread.
///
/// Dropping the last clone discards undelivered records; call [`close`](Self::close) to deliver them.
#[derive(Clone)]
pub struct Producer {
    inner: Arc<Inner>,
}

struct Inner {
    client: Client,
    accumulator: Arc<Accumulator>,
    transactions: Option<Arc<Transactions>>,
    unclaimed: Arc<Unclaimed>,
    retention: Arc<RetentionCheck>,
    closing: CancellationToken,
    _ends_sender: DropGuard,
}

impl Producer {
    /// Creates a producer without a sink: tokens are ignored. Does no I/O, and needs no runtime context on the calling
    /// thread.
    pub fn new(env: Env, bootstrap: Bootstrap, config: ProducerConfig) -> Result<Self, ClientError> {
        Self::start(env, bootstrap, config, None)
    }

    /// Creates a producer that reports every record with a token to `sink`, exactly once.
    pub fn with_sink(
        env: Env,
        bootstrap: Bootstrap,
        config: ProducerConfig,
        sink: Arc<dyn DeliverySink>,
    ) -> Result<Self, ClientError> {
        Self::start(env, bootstrap, config, Some(sink))
    }

    fn start(
        env: Env,
        bootstrap: Bootstrap,
        config: ProducerConfig,
        sink: Option<Arc<dyn DeliverySink>>,
    ) -> Result<Self, ClientError> {
        config.validate()?;
        let client = Client::new(env.clone(), bootstrap, config.client.clone())?;
        let accumulator = Arc::new(Accumulator::new(config, env.clone()));
        let transactions = Transactions::new(&client, &accumulator);
        let unclaimed = Arc::new(Unclaimed::default());
        let retention = Arc::new(RetentionCheck::new(&client));
        let closing = client.closed().child_token();
        let sender = Sender::new(
            client.clone(),
            Arc::clone(&accumulator),
            transactions.clone(),
            sink,
            Arc::clone(&unclaimed),
            Arc::clone(&retention),
            closing.clone(),
        );
        env.spawn("client-producer", sender.run());
        let _ends_sender = closing.clone().drop_guard();
        let inner = Inner { client, accumulator, transactions, unclaimed, retention, closing, _ends_sender };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the underlying client, for metadata and raw requests.
    pub fn client(&self) -> &Client {
        &self.inner.client
    }

    /// Returns the settings.
    pub fn config(&self) -> &ProducerConfig {
        &self.inner.accumulator.config
    }

    /// Returns a handle to a topic. The first call for a topic starts fetching its metadata. Never waits.
    pub fn topic(&self, name: &str) -> Result<TopicHandle, ProduceError> {
        self.track_topic(name, true)
    }

    /// Like [`topic`](Self::topic), for a producer that must never create topics, not even after their deletion. A
    /// producer must use only one of the two calls.
    pub fn existing_topic(&self, name: &str) -> Result<TopicHandle, ProduceError> {
        self.track_topic(name, false)
    }

    fn track_topic(&self, name: &str, allow_auto_creation: bool) -> Result<TopicHandle, ProduceError> {
        let (topic, new) = self.inner.accumulator.topic(name)?;
        if new {
            self.inner.client.keep_topic(&topic.name, allow_auto_creation);
        }
        Ok(TopicHandle(topic))
    }

    /// Appends a record to its partition's batch. Never waits; returns the partition.
    ///
    /// After [`ProduceError::WouldBlock`], nothing was appended: wait with [`ready`](Self::ready), then try again.
    #[inline]
    pub fn produce(&self, topic: &TopicHandle, record: &ProduceRecord<'_>) -> Result<i32, ProduceError> {
        let (partition, _) = self.inner.accumulator.append(&topic.0, record, false)?;
        Ok(partition)
    }

    /// Like [`produce`](Self::produce), but returns a handle to the delivery result.
    pub fn produce_tracked(
        &self,
        topic: &TopicHandle,
        record: &ProduceRecord<'_>,
    ) -> Result<DeliveryHandle, ProduceError> {
        match self.inner.accumulator.append(&topic.0, record, true)? {
            (_, Some(handle)) => Ok(handle),
            (partition, None) => Err(ProduceError::Invalid(format!("no handle for partition {partition}"))),
        }
    }

    /// Like [`produce_tracked`](Self::produce_tracked), but waits up to `max.block.ms` for metadata and memory.
    pub async fn send(
        &self,
        topic: &TopicHandle,
        record: &ProduceRecord<'_>,
    ) -> Result<DeliveryHandle, ClientError> {
        let limit = Duration::from_millis(self.config().max_block_ms);
        let deadline = self.inner.client.env().now() + limit;
        loop {
            match self.produce_tracked(topic, record) {
                Err(ProduceError::WouldBlock(_)) => {
                    let left = deadline.saturating_duration_since(self.inner.client.env().now());
                    self.ready_within(topic, record, left).await?;
                }
                other => return Ok(other?),
            }
        }
    }

    /// Waits until it is worth retrying a `produce` that failed with [`ProduceError::WouldBlock`]. Fails after
    /// `max.block.ms`, or earlier with KAFKA_STORAGE_ERROR if a full or failed disk keeps the buffer full.
    #[boxed]
    pub async fn ready(&self, topic: &TopicHandle, record: &ProduceRecord<'_>) -> Result<(), ClientError> {
        self.ready_within(topic, record, Duration::from_millis(self.config().max_block_ms)).await
    }

    /// Like [`ready`](Self::ready), for a caller that has only `limit` of `max.block.ms` left.
    #[boxed]
    pub async fn ready_within(
        &self,
        topic: &TopicHandle,
        record: &ProduceRecord<'_>,
        limit: Duration,
    ) -> Result<(), ClientError> {
        let accumulator = &self.inner.accumulator;
        accumulator.gate.pass()?;
        let waiting = async {
            self.known(topic).await;
            // Counting this call as waiting for memory would make the sender cut `linger.ms` short.
            if accumulator.has_room(record) {
                return Ok(());
            }
            let _waiting = CounterGuard::new(&accumulator.waiting_for_memory);
            tokio::select! {
                biased;
                () = self.room(record) => Ok(()),
                error = accumulator.obstacles.storage_error() => Err(error),
            }
        };
        tokio::select! {
            biased;
            () = self.inner.closing.cancelled() => Err(ClientError::Closed),
            outcome = tokio::time::timeout(limit, waiting) => outcome.unwrap_or_else(|_| Err(self.blocked(topic))),
        }
    }

    /// Waits until the buffer has room for a record.
    async fn room(&self, record: &ProduceRecord<'_>) {
        let accumulator = &self.inner.accumulator;
        loop {
            let freed = accumulator.memory_freed.notified();
            tokio::pin!(freed);
            freed.as_mut().enable();
            if accumulator.has_room(record) {
                return;
            }
            accumulator.wake_sender.notify_one();
            freed.await;
        }
    }

    /// Returns the error for an expired `max.block.ms`.
    fn blocked(&self, topic: &TopicHandle) -> ClientError {
        let after = Duration::from_millis(self.config().max_block_ms);
        if topic.partition_count().is_some() {
            let used = self.inner.accumulator.memory_used();
            let operation =
                format!("waiting for memory ({used} of buffer.memory={} used)", self.config().buffer_memory);
            return self.inner.accumulator.obstacles.timed_out(&operation, after);
        }
        match topic.0.last_error.load_full() {
            Some(error) => ClientError::clone(&error),
            None => {
                let mut operation = format!("fetching metadata of topic {}", topic.name());
                if let Some(error) = self.inner.client.connect_error() {
                    operation = format!("{operation} ({error})");
                }
                ClientError::TimedOut { operation, after }
            }
        }
    }

    /// Waits until the topic's partitions or its error are known.
    async fn known(&self, topic: &TopicHandle) {
        loop {
            let changed = self.inner.accumulator.topics_changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if !matches!(**topic.0.partitions.load(), Partitions::Unknown) {
                return;
            }
            changed.await;
        }
    }

    /// Returns the partitions of a topic; waits up to `max.block.ms` for its metadata.
    #[boxed]
    pub async fn partitions_for(&self, topic: &str) -> Result<Vec<PartitionMetadata>, ClientError> {
        let handle = self.topic(topic)?;
        let limit = Duration::from_millis(self.config().max_block_ms);
        tokio::time::timeout(limit, self.known(&handle)).await.map_err(|_| self.blocked(&handle))?;
        if let Partitions::Failed(error) = &**handle.0.partitions.load() {
            return Err(error.clone());
        }
        let image = self.inner.client.metadata();
        Ok(image.topic(topic).map(|topic| topic.partitions.clone()).unwrap_or_default())
    }

    /// Sends all lingering batches, and waits until every record appended before this call is delivered or has failed.
    ///
    /// `None` waits until then, which takes at most `delivery.timeout.ms`. Fails only on a timeout; handles, tokens and
    /// [`take_unclaimed_failures`](Self::take_unclaimed_failures) report whether the records were delivered.
    #[boxed]
    pub async fn flush(&self, timeout: Option<Duration>) -> Result<(), ClientError> {
        let started = self.inner.client.env().now();
        let flushed = self.inner.accumulator.flush();
        match timeout {
            None => flushed.await,
            Some(limit) => tokio::time::timeout(limit, flushed)
                .await
                .map_err(|_| self.inner.accumulator.obstacles.timed_out("flushing", limit))?,
        }
        self.wait_for_warnings(started, timeout.unwrap_or(Duration::MAX)).await;
        Ok(())
    }

    /// Like [`flush`](Self::flush) without a timeout, for the records of one topic. Does not wait for warnings.
    #[boxed]
    pub async fn flush_topic(&self, topic: &str) {
        self.inner.accumulator.flush_topic(topic).await;
    }

    /// Sends the batch of a record without waiting for the rest of `linger.ms`.
    pub fn stop_lingering(&self, record: &DeliveryHandle) {
        self.inner.accumulator.stop_lingering(&record.completion);
    }

    /// Returns the topics with records that are not delivered yet, and have not failed.
    pub fn pending_topics(&self) -> BTreeSet<Arc<str>> {
        self.inner.accumulator.pending_topics()
    }

    /// Waits until the warnings about all delivered records are known, for the rest of `timeout`.
    async fn wait_for_warnings(&self, started: Instant, timeout: Duration) {
        let elapsed = self.inner.client.env().now().saturating_duration_since(started);
        self.inner.retention.finished(timeout.saturating_sub(elapsed)).await;
    }

    /// Returns the warnings since the last call: one for each topic that has received records older than its retention.
    /// They are also logged. After [`close`](Self::close), they cover all delivered records. [`flush`](Self::flush)
    /// waits for them until its timeout, and a later call returns the others.
    #[inline]
    pub fn take_warnings(&self) -> Vec<Explanation> {
        self.inner.retention.take_warnings()
    }

    /// Returns a warning if a record with `timestamp`, in milliseconds since 1970, is older than the retention of `topic`.
    ///
    /// This is for a producer that serves independent requests, each of which needs its own warning. A timestamp that is
    /// over a minute old causes a request for the topic's settings, which takes at most 5 seconds.
    #[boxed]
    pub async fn retention_warning(&self, topic: &str, timestamp: i64) -> Option<Explanation> {
        self.inner.retention.warning_about(topic, timestamp).await
    }

    /// Returns how many records without a token or handle have failed since the last call, and the first error.
    pub fn take_unclaimed_failures(&self) -> Option<(u64, ClientError)> {
        self.inner.unclaimed.take()
    }

    /// Returns the bytes of `buffer.memory` that undelivered records use.
    pub fn memory_used(&self) -> usize {
        self.inner.accumulator.memory_used()
    }

    /// Returns whether no record or warning is pending, and no transaction is open.
    pub fn is_idle(&self) -> bool {
        !self.inner.accumulator.has_incomplete()
            && self.inner.retention.is_idle()
            && self.inner.transactions.as_ref().is_none_or(|transactions| transactions.is_idle())
    }

    /// Flushes, then stops all tasks. Fails if records are not delivered within `timeout`; their result is
    /// [`ClientError::Closed`]. Also fails if a transaction with records is open, and aborts it.
    #[boxed]
    pub async fn close(&self, timeout: Duration) -> Result<(), ClientError> {
        self.inner.accumulator.gate.set(Err(ClientError::Closed));
        let flushed = match &self.inner.transactions {
            Some(transactions) => {
                let started = self.inner.client.env().now();
                let closed = transactions.close(timeout).await;
                self.wait_for_warnings(started, timeout).await;
                closed
            }
            None => self.flush(Some(timeout)).await,
        };
        self.inner.closing.cancel();
        let completed = async {
            for completion in self.inner.accumulator.incomplete() {
                completion.completed().await;
            }
        };
        // The sender completes all pending batches when it stops; the limit guards against a runtime that is shutting
        // down.
        tokio::time::timeout(STOP_TIMEOUT, completed).await.ok();
        self.inner.client.close();
        // The remaining checks fail now, and warn of records that may have expired.
        self.inner.retention.finished(STOP_TIMEOUT).await;
        flushed
    }
}

impl std::fmt::Debug for Producer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Producer").field("client", &self.inner.client).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
