//! The task that fetches ahead of a reader. Each node answers one request at a time.
//!
//! A consumer would fetch all its partitions evenly and without an end. A scan reads known ranges one after the other,
//! so it has its own [`Queue`].

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use headwater_client::{ClientError, Consumer, ConsumerConfig, ErrorCode, IsolationLevel};
use headwater_env::TaskHandle;
use headwater_env::sync::Mutex;
use headwater_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use headwater_record::{AbortedTransaction, TopicPartition, Uuid, batches};
use tokio::sync::Notify;

use super::lookup;
use super::queue::{Fetched, Outcome, PartitionRequest, Queue, Request};
use crate::sources::batches::RawBatches;
use crate::sources::error::SourceError;
use crate::sources::source::{Bounds, Topic};

/// The first version of Fetch that reports a truncated log.
const EPOCHS_SINCE: i16 = 12;
/// The first version of Fetch that names topics by their id, and so fails for a recreated one.
pub(super) const TOPIC_IDS_SINCE: i16 = 13;
/// Stands in for the leader of a partition that has none.
const NO_NODE: i32 = -1;
/// How often the task looks for new leaders if nothing else happens.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How many answers in a row must lack the topic before it counts as deleted. One broker may have outdated metadata.
const UNKNOWN_TOPIC_ANSWERS: u32 = 5;

/// Fetches the announced ranges of a topic. Dropping it ends its requests.
pub(super) struct Fetcher {
    shared: Arc<Shared>,
    task: TaskHandle<()>,
}

struct Shared {
    consumer: Consumer,
    topic: Arc<str>,
    topic_id: Uuid,
    queue: Mutex<Queue>,
    /// Tells the task that the queue may have new requests.
    wanted: Notify,
    /// Tells the reader that it may have new results.
    arrived: Notify,
    has_checked_id: AtomicBool,
    /// Whether a fetch from a nearby replica has failed. Requests then name no rack, because a replica that only this
    /// client cannot reach stays in sync, and its leader would name it again.
    avoids_replicas: AtomicBool,
    unknown_topic_answers: AtomicU32,
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Fetcher {
    pub(super) fn start(consumer: Consumer, topic: &Topic) -> Fetcher {
        let config = consumer.config();
        let env = consumer.client().env().clone();
        let request_bytes_max = config.fetch_max_bytes.min(config.headwater_queued_bytes_max / 2).max(1);
        let queue = Mutex::new(Queue::new(request_bytes_max, config.max_partition_fetch_bytes));
        let shared = Arc::new(Shared {
            consumer,
            topic: topic.name.clone(),
            topic_id: topic.id,
            queue,
            wanted: Notify::new(),
            arrived: Notify::new(),
            has_checked_id: AtomicBool::new(false),
            avoids_replicas: AtomicBool::new(false),
            unknown_topic_answers: AtomicU32::new(0),
        });
        Fetcher { task: env.spawn("scan fetcher", shared.clone().run()), shared }
    }

    /// Replaces all ranges. `fetched_at` returns the batches that were already fetched from an offset of a partition.
    pub(super) fn announce(
        &self,
        ranges: &[(i32, Range<i64>)],
        fetched_at: &dyn Fn(i32, i64) -> Option<Fetched>,
    ) {
        let mut queue = self.shared.queue.lock();
        queue.announce(ranges);
        queue.add_fetched(fetched_at);
        drop(queue);
        self.shared.wanted.notify_one();
    }

    pub(super) fn has_arrived(&self, partition: i32, offset: i64) -> bool {
        self.shared.queue.lock().has_arrived(partition, offset)
    }

    /// Waits for the batches at the start of `offsets`. Further requests ask for at least `bytes`.
    pub(super) async fn read(
        &self,
        partition: i32,
        offsets: Range<i64>,
        bytes: usize,
    ) -> Result<RawBatches, SourceError> {
        self.shared.queue.lock().enlarge_requests(bytes);
        loop {
            let result = self.shared.queue.lock().take(partition, &offsets);
            self.shared.wanted.notify_one();
            match result {
                Some(result) => return result,
                None => self.shared.arrived.notified().await,
            }
        }
    }
}

impl Shared {
    async fn run(self: Arc<Self>) {
        let client = self.consumer.client();
        let mut pending = FuturesUnordered::new();
        loop {
            let image = client.metadata();
            let node_of = |partition, replica: Option<i32>| {
                let replica = replica.filter(|replica| image.nodes.contains_key(replica));
                replica.or(image.leader(&self.topic, partition)).unwrap_or(NO_NODE)
            };
            let requests = self.queue.lock().requests(&node_of);
            pending.extend(requests.into_iter().map(|request| self.answer(request)));
            let is_waiting = !pending.is_empty();
            tokio::select! {
                biased;
                Some(()) = pending.next() => self.arrived.notify_one(),
                () = self.wanted.notified() => {}
                () = tokio::time::sleep(LEADER_CHECK_INTERVAL), if is_waiting => {}
            }
        }
    }

    /// Sends a request, and gives its outcomes to the queue. If the response has no records, checks the topic and the
    /// offsets first.
    async fn answer(&self, request: Request) {
        let env = self.consumer.client().env();
        let began = env.now();
        let (mut outcomes, rechecks) = match self.fetch(&request).await {
            Ok(answered) => answered,
            Err(error) => {
                let names = Vec::from_iter(request.partitions.iter().map(|requested| self.name(requested)));
                let error = error.in_fetch_of(&mut names.iter());
                let failed = |requested: &PartitionRequest| {
                    if requested.is_at_replica {
                        self.avoids_replicas.store(true, Ordering::Relaxed);
                        Outcome::Redirect(None)
                    } else if error.retriable() {
                        Outcome::Nothing
                    } else {
                        Outcome::Failed(error.clone().into())
                    }
                };
                let outcomes = request.partitions.iter().map(failed).collect();
                (outcomes, Rechecks { metadata: error.retriable(), ..Rechecks::default() })
            }
        };
        let duration = env.now() - began;
        if rechecks.metadata
            && let Some(failure) = self.check_topic().await
        {
            outcomes.fill_with(|| Outcome::Failed(failure()));
        } else if !rechecks.offsets.is_empty() {
            self.check_offsets(&request, &rechecks.offsets, &mut outcomes).await;
        }
        if outcomes.iter().all(|outcome| matches!(outcome, Outcome::Nothing | Outcome::Redirect(None))) {
            tokio::time::sleep(Duration::from_millis(self.consumer.client().config().retry_backoff_ms)).await;
        }
        self.queue.lock().answered(request, outcomes, duration);
    }

    async fn fetch(&self, request: &Request) -> Result<(Vec<Outcome>, Rechecks), ClientError> {
        if request.node == NO_NODE {
            return Err(ClientError::rejected(ErrorCode::LeaderNotAvailable, &*self.topic));
        }
        let wait = Duration::from_millis(self.consumer.config().fetch_max_wait_ms);
        let newest = if self.topic_id.is_zero() { TOPIC_IDS_SINCE - 1 } else { TOPIC_IDS_SINCE };
        let build = |version| self.request(request, version);
        let (version, response, _) = self.consumer.client().fetch(request.node, newest, wait, &build).await?;
        ClientError::check(response.error_code, || format!("fetch from broker {}", request.node))?;
        let metadata = version < newest && !self.has_checked_id.swap(true, Ordering::Relaxed);
        let mut rechecks = Rechecks { metadata, ..Rechecks::default() };
        let answers = response.responses.into_iter().flat_map(|topic| topic.partitions);
        let mut answers: HashMap<_, _> = answers.map(|data| (data.partition_index, data)).collect();
        let outcome =
            |(index, requested): (usize, &PartitionRequest)| match answers.remove(&requested.partition) {
                Some(data) => self.outcome(index, requested, data, &mut rechecks),
                None => Outcome::Nothing,
            };
        Ok((request.partitions.iter().enumerate().map(outcome).collect(), rechecks))
    }

    fn request(&self, request: &Request, version: i16) -> FetchRequest {
        let partitions = request.partitions.iter().map(|requested| FetchPartition {
            last_fetched_epoch: requested.last_epoch.filter(|_| version >= EPOCHS_SINCE).unwrap_or(-1),
            ..fetch_partition(
                &self.consumer,
                &self.name(requested),
                requested.offsets.start,
                requested.bytes_max,
            )
        });
        let topic = FetchTopic {
            topic: (&*self.topic).into(),
            topic_id: self.topic_id,
            partitions: partitions.collect(),
        };
        let config = self.consumer.config();
        let max_wait_ms = config.fetch_max_wait_ms as i32;
        let mut fetch = FetchRequest {
            max_wait_ms,
            min_bytes: 1,
            ..fetch_request(config, vec![topic], request.bytes_max)
        };
        if self.avoids_replicas.load(Ordering::Relaxed) {
            fetch.rack_id = "".into();
        }
        fetch
    }

    /// Interprets the answer about the partition with this index in its request.
    fn outcome(
        &self,
        index: usize,
        requested: &PartitionRequest,
        data: PartitionData,
        rechecks: &mut Rechecks,
    ) -> Outcome {
        let config = self.consumer.config();
        let Range { start: offset, end } = requested.offsets.clone();
        let corrupt = |reason: String| {
            let topic = self.topic.clone();
            let partition = requested.partition;
            Outcome::Failed(ClientError::CorruptBatch { topic, partition, offset, reason }.into())
        };
        let code = ErrorCode::from_wire(data.error_code);
        let has_diverged = data.diverging_epoch.end_offset >= 0;
        match code {
            ErrorCode::None if data.preferred_read_replica >= 0 => {
                // The leader names that replica again until the metadata has it.
                rechecks.metadata |=
                    !self.consumer.client().metadata().nodes.contains_key(&data.preferred_read_replica);
                return Outcome::Redirect(Some(data.preferred_read_replica));
            }
            ErrorCode::None if !has_diverged && has_records_from(config, offset, &data) => {}
            // A follower may lag behind.
            _ if requested.is_at_replica => return Outcome::Redirect(None),
            ErrorCode::None if has_diverged => return Outcome::Failed(SourceError::Missing { offset, end }),
            ErrorCode::None | ErrorCode::OffsetOutOfRange => {
                rechecks.offsets.push(index);
                return Outcome::Nothing;
            }
            ErrorCode::CorruptMessage => {
                return corrupt("the broker cannot read it and has no intact copy".to_owned());
            }
            code if code.is_retriable() => {
                rechecks.metadata = true;
                return Outcome::Nothing;
            }
            code => {
                return Outcome::Failed(ClientError::rejected(code, self.name(requested).to_string()).into());
            }
        }
        // Only the first partition always gets a whole batch (KIP-74).
        let must_have_batch = index == 0 && data.records.as_ref().is_some_and(|bytes| !bytes.is_empty());
        match whole_batches(config, offset, data) {
            Ok(Some(fetched)) => Outcome::Batches(fetched),
            Ok(None) if must_have_batch => corrupt("the response contains no complete batch".to_owned()),
            Ok(None) => Outcome::Nothing,
            Err(reason) => corrupt(reason),
        }
    }

    /// Refreshes the leaders. Returns how to create the error if the topic cannot be read any more.
    async fn check_topic(&self) -> Option<impl Fn() -> SourceError> {
        let client = self.consumer.client();
        let refreshed = client
            .refresh_metadata(&[&self.topic], Duration::from_millis(client.config().request_timeout_ms))
            .await;
        let error = match refreshed.and_then(|image| image.topics.get(&self.topic).cloned().transpose()) {
            Ok(Some(topic)) if topic.id != self.topic_id && !self.topic_id.is_zero() => None,
            Err(error) if error.is(ErrorCode::UnknownTopicOrPartition) => {
                let answers = 1 + self.unknown_topic_answers.fetch_add(1, Ordering::Relaxed);
                Some((answers >= UNKNOWN_TOPIC_ANSWERS).then_some(error)?)
            }
            Err(error) if !error.retriable() => Some(error),
            _ => {
                self.unknown_topic_answers.store(0, Ordering::Relaxed);
                return None;
            }
        };
        Some(move || error.clone().map_or(SourceError::Recreated, SourceError::Client))
    }

    /// Replaces the outcomes with these indexes if their offsets are outside the current bounds.
    async fn check_offsets(&self, request: &Request, indexes: &[usize], outcomes: &mut [Outcome]) {
        let partitions = Vec::from_iter(indexes.iter().map(|index| request.partitions[*index].partition));
        // After an error, the next request finds out more.
        let found = lookup::bounds(&self.consumer, &self.topic, &partitions).await.unwrap_or_default();
        for (index, Bounds { start, end, .. }) in indexes.iter().zip(found) {
            let Range { start: offset, end: wanted_end } = request.partitions[*index].offsets;
            if offset < start {
                outcomes[*index] = Outcome::Failed(SourceError::OffsetOutOfRange { offset, start, end });
            } else if offset >= end {
                outcomes[*index] = Outcome::Failed(SourceError::Missing { offset, end: wanted_end });
            }
        }
    }

    fn name(&self, requested: &PartitionRequest) -> TopicPartition {
        TopicPartition::new(self.topic.clone(), requested.partition)
    }
}

/// Returns a request that the broker answers at once.
pub(super) fn fetch_request(
    config: &ConsumerConfig,
    topics: Vec<FetchTopic>,
    bytes_max: usize,
) -> FetchRequest {
    FetchRequest {
        replica_id: -1,
        max_bytes: i32::try_from(bytes_max).unwrap_or(i32::MAX),
        isolation_level: config.isolation_level.wire(),
        topics,
        rack_id: config.client_rack.as_str().into(),
        ..Default::default()
    }
}

pub(super) fn fetch_partition(
    consumer: &Consumer,
    name: &TopicPartition,
    offset: i64,
    bytes_max: usize,
) -> FetchPartition {
    let image = consumer.client().metadata();
    FetchPartition {
        partition: name.partition,
        current_leader_epoch: image.partition(&name.topic, name.partition).map_or(-1, |one| one.leader_epoch),
        fetch_offset: offset,
        last_fetched_epoch: -1,
        partition_max_bytes: i32::try_from(bytes_max).unwrap_or(i32::MAX),
        ..Default::default()
    }
}

/// Returns whether the partition has visible records at or after `offset`. Those in the answer count, because some
/// servers report an end that is too low. The reader's own end keeps it out of open transactions.
pub(super) fn has_records_from(config: &ConsumerConfig, offset: i64, data: &PartitionData) -> bool {
    let reported_end = match config.isolation_level {
        IsolationLevel::ReadCommitted => data.last_stable_offset,
        IsolationLevel::ReadUncommitted => data.high_watermark,
    };
    let mut sent = batches(data.records.as_deref().unwrap_or_default()).map_while(Result::ok);
    offset < reported_end || sent.any(|batch| offset < batch.header().next_offset())
}

/// Returns the whole batches of an answer; `None` if none of them reaches `offset`. The error describes damage.
pub(super) fn whole_batches(
    config: &ConsumerConfig,
    offset: i64,
    data: PartitionData,
) -> Result<Option<Fetched>, String> {
    let bytes = data.records.unwrap_or_default();
    let mut iter = batches(&bytes);
    let mut last = None;
    let mut largest = 0;
    for batch in iter.by_ref() {
        match batch {
            Ok(batch) => {
                last = Some(*batch.header());
                largest = largest.max(batch.bytes().len());
            }
            Err(error) if last.is_none() => return Err(error.to_string()),
            Err(_) => {}
        }
    }
    let Some(last) = last.filter(|last| last.next_offset() > offset) else { return Ok(None) };
    let is_committed = config.isolation_level == IsolationLevel::ReadCommitted;
    let aborted = data.aborted_transactions.into_iter().flatten().filter(|_| is_committed);
    let raw = RawBatches {
        bytes: bytes.slice(..iter.position()),
        aborted: aborted
            .map(|one| AbortedTransaction { producer_id: one.producer_id, first_offset: one.first_offset })
            .collect(),
        file: None,
        verified: !config.check_crcs,
        end_offset: Some(last.next_offset()),
    };
    Ok(Some(Fetched { raw, last_epoch: last.leader_epoch(), batch_bytes_max: largest }))
}

/// What must be checked again after a response.
#[derive(Default)]
struct Rechecks {
    /// Whether to refresh the leaders, and to check that the topic still exists.
    metadata: bool,
    /// The indexes in the request of the partitions whose offsets may be out of range.
    offsets: Vec<usize>,
}
