//! Reads a topic of any Kafka cluster through the native consumer. Partitions are read one after the other, over one
//! set of connections, from the consumer's fetch buffers.
//!
//! ```text
//!  announced   p0  p1  p2  p3  …      in the order of reading
//!              ▲   ▲
//!         read ┘   └ fetched ahead
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use headwater_client::{
    Admin, AdminConfig, AutoOffsetReset, Bootstrap, ClientError, Consumer, ConsumerConfig, FetchedPartition,
    IsolationLevel, PollLimits,
};
use headwater_env::Env;
use headwater_env::sync::MutexGuard;
use headwater_record::{TopicPartition, Uuid};
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::error::SourceError;
use super::topic_state::Cluster;
use super::{Bounds, PartitionSource, RawBatches, Sources, WAIT_SLICE};
use crate::interrupt::Interrupt;

/// How long to wait for data before checking that the records still exist.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Partitions that the consumer fetches at a time: the current one and the next.
const FETCHED_AT_ONCE: usize = 2;

/// Default consumer settings for scans. They limit prefetching, so that the fetched data stays in the CPU caches and
/// buffers are reused.
pub const SCAN_SETTINGS: [(&str, &str); 5] = [
    ("isolation.level", "read_committed"),
    ("allow.auto.create.topics", "false"),
    // A fetch at the end of a partition must return quickly, because the next partition waits for it.
    ("fetch.max.wait.ms", "10"),
    ("max.partition.fetch.bytes", "2097152"),
    ("headwater.queued.bytes.max", "4194304"),
];

/// Creates sources for the partitions of a topic that share one consumer.
///
/// The consumer is created by [`ClusterSources::consumer`] and must have no other user. Its `isolation.level`
/// determines which records are visible. Sources block: call them from threads outside the runtime.
#[derive(Clone)]
pub struct ClusterSources {
    shared: Arc<Shared>,
}

struct Shared {
    consumer: Consumer,
    runtime: Handle,
    reading: Mutex<Option<Reading>>,
    bounds: headwater_env::sync::Mutex<BoundsLookup>,
    // The ranges to read, in order, including those already read.
    announced: headwater_env::sync::Mutex<Vec<(TopicPartition, Range<i64>)>>,
}

/// Partitions whose bounds will be requested, and bounds that were looked up together with another partition's.
#[derive(Default)]
struct BoundsLookup {
    expected: BTreeSet<TopicPartition>,
    found: BTreeMap<TopicPartition, Bounds>,
}

/// The partition that the consumer is reading.
struct Reading {
    partition: TopicPartition,
    // The next offset to return.
    next: i64,
    // Polled but not returned yet: one poll can return several pieces of a partition, in order.
    pieces: VecDeque<FetchedPartition>,
    // The consumer's position after the last poll.
    position: i64,
}

impl ClusterSources {
    /// Creates a consumer for sources.
    ///
    /// # Errors
    /// Invalid settings or addresses.
    pub fn consumer(env: Env, bootstrap: Bootstrap, config: ConsumerConfig) -> Result<Consumer, ClientError> {
        let config = ConsumerConfig {
            // Any other policy would silently skip records that retention deletes during the scan.
            auto_offset_reset: Some(AutoOffsetReset::None),
            enable_auto_commit: Some(false),
            ..config
        };
        Consumer::new(env, bootstrap, config)
    }

    /// Creates sources that read through `consumer`, whose tasks run on `runtime`.
    pub fn new(consumer: Consumer, runtime: Handle) -> ClusterSources {
        let (reading, bounds, announced) = Default::default();
        ClusterSources { shared: Arc::new(Shared { consumer, runtime, reading, bounds, announced }) }
    }

    /// Returns the partitions of `topic`, sorted by number; `None` if the cluster has no such topic. Blocking.
    ///
    /// # Errors
    /// [`SourceError`].
    pub fn of_topic(&self, topic: &str, interrupt: &dyn Interrupt) -> Result<Option<Sources>, SourceError> {
        let found = self.shared.wait(interrupt, self.shared.consumer.partitions_for(topic))?;
        let Some(found) = found else { return Ok(None) };
        let mut numbers: Vec<i32> = found.iter().map(|partition| partition.partition).collect();
        numbers.sort_unstable();
        let metadata = self.shared.consumer.client().metadata();
        let topic_id = metadata
            .topics
            .get(topic)
            .and_then(|topic| topic.as_ref().ok())
            .map_or(Uuid::ZERO, |topic| topic.id);
        let topic: Arc<str> = topic.into();
        let source = |number| -> Box<dyn PartitionSource> {
            let partition = TopicPartition::new(topic.clone(), number);
            Box::new(ClusterSource { shared: self.shared.clone(), topic_id, partition })
        };
        Ok(Some(numbers.into_iter().map(source).collect()))
    }
}

impl Shared {
    /// Waits for `work` and checks `interrupt` meanwhile.
    fn wait<T>(
        &self,
        interrupt: &dyn Interrupt,
        work: impl Future<Output = Result<T, impl Into<SourceError>>>,
    ) -> Result<T, SourceError> {
        super::wait(&self.runtime, interrupt, work)
    }

    /// Looks up the bounds of partitions, with one request of each kind per leader.
    async fn look_up(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Bounds>, ClientError> {
        let (starts, high_watermarks) = tokio::try_join!(
            self.consumer.beginning_offsets(partitions),
            self.consumer.high_watermarks(partitions)
        )?;
        // Requested afterwards, so that only an open transaction, and no new record, leaves an end below them.
        let ends = match self.consumer.config().isolation_level {
            IsolationLevel::ReadCommitted => self.consumer.end_offsets(partitions).await?,
            IsolationLevel::ReadUncommitted => high_watermarks.clone(),
        };
        let bounds = starts.into_iter().filter_map(|(partition, start)| {
            let end = start.max(*ends.get(&partition)?);
            let high_watermark = end.max(*high_watermarks.get(&partition)?);
            Some((partition, Bounds { start, end, high_watermark }))
        });
        Ok(bounds.collect())
    }

    fn bounds(&self) -> MutexGuard<'_, BoundsLookup> {
        self.bounds.lock()
    }

    /// Makes the consumer read `partition` from `offset` and prefetch the partitions after it.
    async fn position_at(&self, partition: &TopicPartition, offset: i64) -> Result<(), ClientError> {
        let mut reading = self.reading.lock().await;
        match &*reading {
            Some(current) if current.partition == *partition && current.next == offset => return Ok(()),
            Some(current) if current.partition == *partition => self.consumer.seek(partition, offset)?,
            _ => self.assign_from(partition, offset)?,
        }
        let pieces = VecDeque::new();
        *reading = Some(Reading { partition: partition.clone(), next: offset, pieces, position: offset });
        Ok(())
    }

    /// Assigns the partition and its successors to the consumer. Those with a matching position keep their prefetched
    /// data.
    fn assign_from(&self, partition: &TopicPartition, offset: i64) -> Result<(), ClientError> {
        let requested = self.from(partition, offset);
        let names: Vec<TopicPartition> = requested.iter().map(|(name, _)| name.clone()).collect();
        self.consumer.assign(&names)?;
        for (name, range) in requested {
            if self.consumer.known_position(&name) != Some(range.start) {
                self.consumer.seek_within(&name, range)?;
            }
        }
        Ok(())
    }

    /// Returns the partition, starting at `offset`, and those announced after it.
    fn from(&self, partition: &TopicPartition, offset: i64) -> Vec<(TopicPartition, Range<i64>)> {
        let announced = self.announced.lock();
        let index = announced.iter().position(|(name, range)| name == partition && range.contains(&offset));
        let Some(index) = index else { return vec![(partition.clone(), offset..i64::MAX)] };
        let mut requested: Vec<_> = announced[index..].iter().take(FETCHED_AT_ONCE).cloned().collect();
        requested[0].1.start = offset;
        requested
    }

    /// Returns the next piece of `partition`, which starts at `offset`; without bytes if the log now ends before it.
    async fn read(
        &self,
        partition: &TopicPartition,
        offset: i64,
        bytes_max: usize,
    ) -> Result<RawBatches, SourceError> {
        self.position_at(partition, offset).await?;
        loop {
            match tokio::time::timeout(SILENCE_MAX, self.arrival(offset, bytes_max)).await {
                // The records may be gone: compare with the current bounds.
                Ok(Err(SourceError::Client(ClientError::OffsetOutOfRange { .. }))) | Err(_) => {}
                // The topic was recreated, so the records of the scan are gone.
                Ok(Err(SourceError::Client(ClientError::NoOffset { .. }))) => {
                    return Ok(RawBatches::default());
                }
                Ok(arrived) => return arrived,
            }
            match self.look_up(std::slice::from_ref(partition)).await?.remove(partition) {
                Some(Bounds { start, end, .. }) if offset < start => {
                    return Err(SourceError::OffsetOutOfRange { offset, start, end });
                }
                Some(Bounds { end, .. }) if offset >= end => return Ok(RawBatches::default()),
                _ => {}
            }
        }
    }

    /// Waits for the next piece.
    async fn arrival(&self, offset: i64, bytes_max: usize) -> Result<RawBatches, SourceError> {
        loop {
            if let Some(raw) = self.next_piece(offset).await {
                return Ok(raw);
            }
            self.fetch(bytes_max).await?;
        }
    }

    /// Polls once and stores the result.
    async fn fetch(&self, bytes_max: usize) -> Result<(), ClientError> {
        let limits = PollLimits { records: usize::MAX, bytes: bytes_max };
        let mut reading = self.reading.lock().await;
        if let Some(reading) = &mut *reading {
            let polled = match self.consumer.poll_partition(&reading.partition, limits, WAIT_SLICE).await {
                // It is reported again when that partition is read.
                Err(error) if is_about_another(&error, &reading.partition) => return Ok(()),
                polled => polled?,
            };
            reading.pieces.extend(polled.partitions);
            reading.position = self.consumer.position(&reading.partition).await?;
        }
        Ok(())
    }

    /// Returns the next piece, which must start at `offset`; `None` if none has arrived yet.
    async fn next_piece(&self, offset: i64) -> Option<RawBatches> {
        let mut reading = self.reading.lock().await;
        let reading = reading.as_mut()?;
        match reading.pieces.pop_front() {
            Some(piece) => {
                reading.next = piece.end_offset;
                Some(RawBatches::fetched(piece))
            }
            // Batches without visible records, such as markers, only advance the position.
            None if reading.position > offset => {
                reading.next = reading.position;
                Some(RawBatches { end_offset: Some(reading.next), ..RawBatches::default() })
            }
            None => None,
        }
    }

    /// Returns the error for a partition that made no progress within `limit`.
    fn timed_out(&self, partition: &TopicPartition, offset: i64, limit: Duration) -> SourceError {
        let unreachable = self.consumer.client().connect_error().map(Arc::unwrap_or_clone);
        let operation = format!("reading {partition} at offset {offset}");
        unreachable.unwrap_or(ClientError::TimedOut { operation, after: limit }).into()
    }
}

/// Returns whether the error names another partition than `read`. Polls also return errors of partitions that are
/// fetched ahead.
fn is_about_another(error: &ClientError, read: &TopicPartition) -> bool {
    match error {
        ClientError::OffsetOutOfRange { topic, partition, .. }
        | ClientError::CorruptBatch { topic, partition, .. } => {
            (topic, partition) != (&read.topic, &read.partition)
        }
        _ => false,
    }
}

struct ClusterSource {
    shared: Arc<Shared>,
    topic_id: Uuid,
    partition: TopicPartition,
}

impl PartitionSource for ClusterSource {
    fn topic(&self) -> &Arc<str> {
        &self.partition.topic
    }

    fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    fn partition(&self) -> i32 {
        self.partition.partition
    }

    fn cluster(&self) -> Option<Cluster> {
        let Shared { consumer, runtime, .. } = &*self.shared;
        let limit = Duration::from_millis(consumer.config().default_api_timeout_ms);
        let admin = Admin::with_client(consumer.client().clone(), AdminConfig::default()).within(limit);
        Some(Cluster { admin, runtime: runtime.clone() })
    }

    fn expect_bounds(&mut self) {
        let mut bounds = self.shared.bounds();
        bounds.found.remove(&self.partition);
        bounds.expected.insert(self.partition.clone());
    }

    fn bounds(&mut self, interrupt: &dyn Interrupt) -> Result<Bounds, SourceError> {
        let shared = &self.shared;
        let expected = {
            let mut bounds = shared.bounds();
            if let Some(known) = bounds.found.remove(&self.partition) {
                return Ok(known);
            }
            std::mem::take(&mut bounds.expected)
        };
        // The error may belong to another partition. Then look up each partition separately, so each gets its own
        // error.
        let together: Vec<TopicPartition> = expected.into_iter().collect();
        if together.len() > 1
            && let Ok(mut found) = shared.wait(interrupt, shared.look_up(&together))
            && let Some(own) = found.remove(&self.partition)
        {
            shared.bounds().found = found;
            return Ok(own);
        }
        let alone = std::slice::from_ref(&self.partition);
        shared.wait(interrupt, async {
            match shared.look_up(alone).await?.remove(&self.partition) {
                Some(bounds) => Ok(bounds),
                // The client returns every requested partition; otherwise this call returns the partition's error.
                None => {
                    let position = shared.consumer.position(&self.partition).await;
                    position.map(|at| Bounds { start: at, end: at, high_watermark: at })
                }
            }
        })
    }

    fn offset_for_timestamp(
        &mut self,
        timestamp: i64,
        interrupt: &dyn Interrupt,
    ) -> Result<Option<i64>, SourceError> {
        let requested = HashMap::from([(self.partition.clone(), timestamp)]);
        let mut found = self.shared.wait(interrupt, self.shared.consumer.offsets_for_times(&requested))?;
        Ok(found.remove(&self.partition).flatten().map(|found| found.offset))
    }

    fn announce(&mut self, range: Range<i64>) {
        let mut announced = self.shared.announced.lock();
        announced.push((self.partition.clone(), range));
    }

    fn read(
        &mut self,
        offset: i64,
        bytes_max: usize,
        interrupt: &dyn Interrupt,
    ) -> Result<RawBatches, SourceError> {
        let shared = &self.shared;
        let limit = Duration::from_millis(shared.consumer.config().default_api_timeout_ms);
        shared.wait(interrupt, async {
            let read = shared.read(&self.partition, offset, bytes_max);
            let read = tokio::time::timeout(limit, read).await;
            read.unwrap_or_else(|_| Err(shared.timed_out(&self.partition, offset, limit)))
        })
    }
}
