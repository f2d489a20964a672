//! Reads topics of any Kafka cluster, which may be far away.
//!
//! All sources of a [`ClusterSources`] share its connections. Each request covers all partitions of a leader, so the
//! number of round trips depends on the bytes that are read, and not on the number of partitions.

mod confirmed;
mod fetcher;
mod lookup;
mod queue;
mod snapshot;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use confirmed::{ConfirmedRecords, Observation};
use fetcher::Fetcher;
use headwater_client::{
    Admin, AdminConfig, AutoOffsetReset, Bootstrap, Client, ClientError, Consumer, ConsumerConfig,
    TopicMetadata,
};
use headwater_env::Env;
use headwater_record::{
    BatchView, DECOMPRESSED_BYTES_MAX, DecompressBuffer, RecordId, TopicPartition, batches,
};
use lookup::FirstAtTime;
pub use snapshot::{ClusterSnapshot, TopicSnapshot};
use tokio::runtime::Handle;

use super::batches::Stored;
use super::error::{PartitionError, SourceError};
use super::source::{Bounds, Reading, Source, Topic, TopicSource};
use super::topic_state::Cluster;
use super::wait::wait;
use crate::interrupt::Interrupt;

/// Default consumer settings for scans. Fetches only grow to these sizes if the cluster is far away.
pub const SCAN_SETTINGS: [(&str, &str); 5] = [
    ("isolation.level", "read_committed"),
    ("allow.auto.create.topics", "false"),
    // A scan only asks for records that exist.
    ("fetch.max.wait.ms", "10"),
    ("max.partition.fetch.bytes", "16777216"),
    ("headwater.queued.bytes.max", "33554432"),
];

/// Creates sources that share the connections and the settings of a consumer, such as its `isolation.level`.
#[derive(Clone)]
pub struct ClusterSources {
    consumer: Consumer,
    runtime: Handle,
    confirmed: Arc<ConfirmedRecords>,
}

impl ClusterSources {
    /// Creates a consumer that never skips records by itself, and commits nothing.
    ///
    /// # Errors
    /// Invalid settings or addresses.
    pub fn consumer(env: Env, bootstrap: Bootstrap, config: ConsumerConfig) -> Result<Consumer, ClientError> {
        let config = ConsumerConfig {
            // Any other policy would silently skip records that retention deletes during the scan.
            auto_offset_reset: AutoOffsetReset::None,
            enable_auto_commit: Some(false),
            ..config
        };
        Consumer::new(env, bootstrap, config)
    }

    /// Creates sources that use `consumer`, whose tasks run on `runtime`.
    pub fn new(consumer: Consumer, runtime: Handle) -> ClusterSources {
        ClusterSources { consumer, runtime, confirmed: Arc::default() }
    }

    /// Returns the client that has the connections.
    pub fn client(&self) -> &Client {
        self.consumer.client()
    }

    /// Asks the cluster for `topic`, and returns its source; `None` if there is no such topic. Blocking.
    ///
    /// # Errors
    /// [`SourceError`].
    pub fn of_topic(&self, topic: &str, interrupt: &dyn Interrupt) -> Result<Option<Source>, SourceError> {
        wait(&self.runtime, interrupt, self.look_up(topic))
    }

    /// Like [`ClusterSources::of_topic`], without blocking.
    ///
    /// # Errors
    /// The cluster does not answer, or refuses.
    pub async fn look_up(&self, topic: &str) -> Result<Option<Source>, ClientError> {
        Ok(self.consumer.partitions_for(topic).await?.and_then(|_| self.of_known_topic(topic)))
    }

    /// Returns the source of a topic that the client knows already. A read notices if the topic has changed since.
    pub fn of_known_topic(&self, topic: &str) -> Option<Source> {
        let topic = topic_of(self.client().metadata().topic(topic)?);
        Some(Box::new(ClusterSource::new(self.clone(), topic)))
    }

    fn admin(&self) -> Admin {
        Admin::with_client(self.client().clone(), AdminConfig::default()).within(self.api_timeout())
    }

    fn api_timeout(&self) -> Duration {
        Duration::from_millis(self.consumer.config().default_api_timeout_ms)
    }
}

fn topic_of(metadata: &TopicMetadata) -> Topic {
    let mut partitions = Vec::from_iter(metadata.partitions.iter().map(|partition| partition.partition));
    partitions.sort_unstable();
    Topic { name: metadata.name.clone(), id: metadata.id, partitions }
}

struct ClusterSource {
    cluster: ClusterSources,
    topic: Topic,
    /// What the client knew before this source fetched anything.
    opened: Observation,
    /// What was looked up together with other topics.
    snapshot: Option<Arc<TopicSnapshot>>,
    /// Started by the first read or announcement.
    fetcher: Option<Fetcher>,
}

impl ClusterSource {
    fn new(cluster: ClusterSources, topic: Topic) -> ClusterSource {
        let opened = Observation::now(cluster.client());
        ClusterSource { cluster, topic, opened, snapshot: None, fetcher: None }
    }

    fn fetcher(&mut self) -> &Fetcher {
        self.fetcher.get_or_insert_with(|| Fetcher::start(self.cluster.consumer.clone(), &self.topic))
    }

    /// Waits for the answer about some partitions. The client names the partition in its errors.
    fn ask<T>(
        &self,
        partitions: &[i32],
        interrupt: &dyn Interrupt,
        answer: impl Future<Output = Result<Vec<T>, ClientError>>,
    ) -> Result<Vec<T>, PartitionError> {
        let Some(first) = partitions.first() else { return Ok(Vec::new()) };
        wait(&self.cluster.runtime, interrupt, answer).map_err(|error| (*first, error))
    }

    /// Reads `offsets` up to the first record with a timestamp of at least `time_ms`, and returns its offset.
    fn search_time(
        &self,
        partition: i32,
        mut offsets: Range<i64>,
        time_ms: i64,
        interrupt: &dyn Interrupt,
    ) -> Result<Option<i64>, SourceError> {
        // Another source leaves the ranges that this one has announced alone.
        let mut source = ClusterSource::new(self.cluster.clone(), self.topic.clone());
        while !offsets.is_empty() {
            let raw = source.read(partition, offsets.clone(), 1, interrupt)?.load()?;
            for batch in batches(&raw.bytes).map_while(Result::ok) {
                if let Some(first) = first_at_time(&batch, offsets.start, time_ms) {
                    return Ok(Some(first));
                }
            }
            // The fetcher knows where each of its results ends.
            offsets.start = raw.end_offset.unwrap_or(offsets.end);
        }
        Ok(None)
    }
}

/// Returns the first offset from `start` on whose record has a timestamp of at least `time_ms`.
///
/// A batch that cannot be read counts as a match, so that the scan reports it instead of skipping it.
fn first_at_time(batch: &BatchView<'_>, start: i64, time_ms: i64) -> Option<i64> {
    let unreadable = Some(batch.header().base_offset.max(start));
    if batch.verify_crc().is_err() {
        return unreadable;
    }
    if batch.header().max_timestamp < time_ms {
        return None;
    }
    let mut buffer = DecompressBuffer::new();
    let Ok(records) = batch.records(&mut buffer, DECOMPRESSED_BYTES_MAX) else { return unreadable };
    for record in records {
        let Ok(record) = record else { return unreadable };
        if record.offset >= start && record.timestamp >= time_ms {
            return Some(record.offset);
        }
    }
    None
}

impl TopicSource for ClusterSource {
    fn topic(&self) -> &Topic {
        &self.topic
    }

    fn bounds(
        &mut self,
        partitions: &[i32],
        interrupt: &dyn Interrupt,
    ) -> Result<Vec<Bounds>, PartitionError> {
        let known = |partition| self.snapshot.as_ref()?.bounds.get(partition).copied();
        if let Some(bounds) = partitions.iter().map(known).collect() {
            return Ok(bounds);
        }
        self.ask(partitions, interrupt, lookup::bounds(&self.cluster.consumer, &self.topic.name, partitions))
    }

    fn offsets_for_time(
        &mut self,
        partitions: &[i32],
        time_ms: i64,
        interrupt: &dyn Interrupt,
    ) -> Result<Vec<Option<i64>>, PartitionError> {
        let name = |partition: &i32| TopicPartition::new(self.topic.name.clone(), *partition);
        let names = Vec::from_iter(partitions.iter().map(name));
        let admin = self.cluster.admin();
        let lookup = lookup::firsts_at_time(&self.cluster.consumer, &admin, &names, time_ms);
        let answers = self.ask(partitions, interrupt, lookup)?;
        let first = |(&partition, answer)| match answer {
            FirstAtTime::Known(offset) => Ok(offset),
            FirstAtTime::Within(offsets) => {
                self.search_time(partition, offsets, time_ms, interrupt).map_err(|error| (partition, error))
            }
        };
        partitions.iter().zip(answers).map(first).collect()
    }

    fn announce(&mut self, reading: &Reading) {
        if self.fetcher.is_some() || !reading.ranges.is_empty() {
            let snapshot = self.snapshot.clone();
            let fetched_at = |partition, offset| snapshot.as_ref()?.fetched_at(partition, offset);
            self.fetcher().announce(&reading.ranges, &fetched_at);
        }
    }

    fn has_arrived(&mut self, partition: i32, offset: i64) -> bool {
        self.fetcher().has_arrived(partition, offset)
    }

    fn read(
        &mut self,
        partition: i32,
        offsets: Range<i64>,
        bytes_max: usize,
        interrupt: &dyn Interrupt,
    ) -> Result<Stored, SourceError> {
        let cluster = self.cluster.clone();
        let limit = self.cluster.api_timeout();
        let offset = offsets.start;
        let name = TopicPartition::new(self.topic.name.clone(), partition);
        let read = self.fetcher().read(partition, offsets, bytes_max);
        wait(&cluster.runtime, interrupt, async {
            tokio::time::timeout(limit, read).await.unwrap_or_else(|_| {
                let unreachable = cluster.client().connect_error().map(Arc::unwrap_or_clone);
                let operation = format!("reading {name} at offset {offset}");
                Err(unreachable.unwrap_or(ClientError::TimedOut { operation, after: limit }).into())
            })
        })
        .map(Stored::Loaded)
    }

    fn confirm(&self, partition: i32, record: RecordId) {
        let name = TopicPartition::new(self.topic.name.clone(), partition);
        if let Some(version) = self.opened.version_of(&name) {
            self.cluster.confirmed.insert(name, record, version);
        }
    }

    fn is_confirmed(&self, partition: i32, record: RecordId, bounds: Bounds) -> bool {
        let name = TopicPartition::new(self.topic.name.clone(), partition);
        let Some(version) = Observation::now(self.cluster.client()).version_of(&name) else { return false };
        self.cluster.confirmed.contains(&name, record, version, bounds.high_watermark)
    }

    fn cluster(&self) -> Option<Cluster> {
        Some(Cluster { admin: self.cluster.admin(), runtime: self.cluster.runtime.clone() })
    }
}
