//! Asks a cluster about many topics at once.
//!
//! A source reads one topic, so a reader of twenty would wait for twenty times the round trips. A snapshot has the
//! partitions and the bounds of all of them, and can fetch their first batches with one request for each leader. Its
//! sources only ask the cluster for what the snapshot lacks.
//!
//! Fetching ahead is only a shortcut. It ignores every error, and the source that reads the partition then reports it.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use headwater_client::{ClientError, ClusterMetadata, ErrorCode};
use headwater_env::sync::Mutex;
use headwater_macros::boxed;
use headwater_protocol::messages::fetch::{FetchRequest, FetchTopic, PartitionData};
use headwater_record::{TopicPartition, batches};

use super::confirmed::Observation;
use super::fetcher::{TOPIC_IDS_SINCE, fetch_partition, fetch_request, has_records_from, whole_batches};
use super::queue::{Fetched, PARTITION_BYTES_MIN};
use super::{ClusterSource, ClusterSources, lookup};
use crate::sources::source::{Bounds, Source, Topic};

/// The assumed size of a record.
const RECORD_BYTES: usize = 1 << 10;
/// The least that each round asks of a partition. A broker leaves out a batch that is larger, unless it is the first.
const ROUND_BYTES: [usize; 2] = [PARTITION_BYTES_MIN, 2 << 20];
/// How often to look up topics that are being deleted or created.
const ATTEMPTS: usize = 3;

/// Some topics of a cluster, as they were at one moment.
pub struct ClusterSnapshot {
    cluster: ClusterSources,
    /// What the client knew before anything was fetched ahead.
    taken: Observation,
    topics: BTreeMap<Arc<str>, Arc<TopicSnapshot>>,
}

/// One topic of a [`ClusterSnapshot`].
pub struct TopicSnapshot {
    /// Its id and all its partitions.
    pub topic: Topic,
    /// The bounds of the requested partitions that exist.
    pub bounds: BTreeMap<i32, Bounds>,
    /// By partition, with the offset that they were fetched from.
    fetched: Mutex<HashMap<i32, (i64, Fetched)>>,
}

impl TopicSnapshot {
    /// Returns the fetched batches from the one that contains or follows `offset`.
    pub(super) fn fetched_at(&self, partition: i32, offset: i64) -> Option<Fetched> {
        let (start, mut fetched) = self.fetched.lock().get(&partition)?.clone();
        if offset == start {
            return Some(fetched);
        }
        // Without its marker, which may be in the skipped batches, an aborted transaction would never end.
        if offset < start || !fetched.raw.aborted.is_empty() {
            return None;
        }
        let mut skipped = 0;
        for batch in batches(&fetched.raw.bytes.clone()).map_while(Result::ok) {
            if batch.header().next_offset() > offset {
                fetched.raw.bytes = fetched.raw.bytes.slice(skipped..);
                return Some(fetched);
            }
            skipped += batch.bytes().len();
        }
        None
    }
}

/// The requested topics that exist, and their requested partitions.
#[derive(Default)]
struct Found {
    topics: Vec<Topic>,
    partitions: Vec<TopicPartition>,
}

impl Found {
    fn in_image(
        image: &ClusterMetadata,
        requested: &BTreeMap<String, Option<Vec<i32>>>,
    ) -> Result<Found, ClientError> {
        let mut found = Found::default();
        for (name, chosen) in requested {
            let topic = match image.topics.get(name.as_str()) {
                Some(Ok(metadata)) => super::topic_of(metadata),
                Some(Err(error)) if !error.is(ErrorCode::UnknownTopicOrPartition) => {
                    return Err(error.clone());
                }
                _ => continue,
            };
            let numbers =
                topic.partitions.iter().filter(|at| chosen.as_ref().is_none_or(|all| all.contains(at)));
            found.partitions.extend(numbers.map(|number| TopicPartition::new(topic.name.clone(), *number)));
            found.topics.push(topic);
        }
        Ok(found)
    }

    fn is_same(&self, other: &Found) -> bool {
        self.partitions == other.partitions
            && self.topics.iter().map(|topic| topic.id).eq(other.topics.iter().map(|topic| topic.id))
    }
}

/// A range to fetch.
struct FetchRange<'a> {
    topic: &'a TopicSnapshot,
    partition: i32,
    offsets: Range<i64>,
    node: i32,
}

impl ClusterSnapshot {
    /// Looks up these partitions of each topic, or all of them for `None`. Leaves out the topics that do not exist.
    ///
    /// # Errors
    /// The cluster does not answer, or refuses.
    #[boxed]
    pub async fn take(
        cluster: &ClusterSources,
        topics: &BTreeMap<String, Option<Vec<i32>>>,
    ) -> Result<ClusterSnapshot, ClientError> {
        let is_temporary = |error: &ClientError| {
            error.is(ErrorCode::UnknownTopicOrPartition) || error.is(ErrorCode::LeaderNotAvailable)
        };
        for _ in 1..ATTEMPTS {
            match ClusterSnapshot::attempt(cluster, topics).await {
                Err(error) if is_temporary(&error) => {
                    tokio::time::sleep(Duration::from_millis(cluster.client().config().retry_backoff_ms))
                        .await;
                }
                result => return result,
            }
        }
        ClusterSnapshot::attempt(cluster, topics).await
    }

    async fn attempt(
        cluster: &ClusterSources,
        topics: &BTreeMap<String, Option<Vec<i32>>>,
    ) -> Result<ClusterSnapshot, ClientError> {
        // The topics have rarely changed since the last snapshot, so their bounds need not wait for the metadata.
        let known = Found::in_image(&cluster.client().metadata(), topics).unwrap_or_default();
        let mut known_bounds = pin!(lookup::bounds_of_all(&cluster.consumer, &known.partitions));
        let names = Vec::from_iter(topics.keys().map(String::as_str));
        let refresh = pin!(cluster.client().refresh_metadata(&names, cluster.api_timeout()));
        let (image, bounds_before_refresh) = match select(refresh, known_bounds.as_mut()).await {
            Either::Left((image, _)) => (image?, None),
            Either::Right((bounds, refresh)) => (refresh.await?, Some(bounds)),
        };
        let found = Found::in_image(&image, topics)?;
        let bounds = match (found.is_same(&known), bounds_before_refresh) {
            (true, Some(bounds)) => bounds,
            (true, None) => known_bounds.await,
            (false, _) => lookup::bounds_of_all(&cluster.consumer, &found.partitions).await,
        }?;
        let empty = |topic: Topic| {
            (topic.name.clone(), TopicSnapshot { topic, bounds: BTreeMap::new(), fetched: Mutex::default() })
        };
        let mut topics = BTreeMap::from_iter(found.topics.into_iter().map(empty));
        for (name, bounds) in found.partitions.iter().zip(bounds) {
            if let Some(topic) = topics.get_mut(&name.topic) {
                topic.bounds.insert(name.partition, bounds);
            }
        }
        let topics = topics.into_iter().map(|(name, topic)| (name, Arc::new(topic))).collect();
        Ok(ClusterSnapshot { cluster: cluster.clone(), taken: Observation::now(cluster.client()), topics })
    }

    /// Returns the topics, sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = &TopicSnapshot> {
        self.topics.values().map(Arc::as_ref)
    }

    /// Returns a source that has the bounds of this snapshot; `None` if it lacks the topic.
    pub fn source(&self, topic: &str) -> Option<Source> {
        let snapshot = self.topics.get(topic)?;
        Some(Box::new(ClusterSource {
            cluster: self.cluster.clone(),
            topic: snapshot.topic.clone(),
            opened: self.taken.clone(),
            snapshot: Some(snapshot.clone()),
            fetcher: None,
        }))
    }

    /// Returns for each partition the first offset whose record has at least this timestamp, in ms.
    ///
    /// # Errors
    /// The cluster does not answer, or refuses.
    #[boxed]
    pub async fn offsets_for_times(
        &self,
        times: &HashMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, Option<i64>>, ClientError> {
        let found = self.cluster.consumer.offsets_for_times(times).await?;
        Ok(found.into_iter().map(|(name, record)| (name, record.map(|record| record.offset))).collect())
    }

    /// Fetches the first batches of these ranges, for the reads that begin at their starts. Of the batches of the last
    /// call, it only keeps those that save a fetch. Together they stay within `headwater.queued.bytes.max`.
    #[boxed]
    pub async fn fetch_ahead(&self, ranges: &BTreeMap<TopicPartition, Range<i64>>) {
        let (kept, mut open): (Vec<_>, Vec<_>) = ranges
            .iter()
            .filter_map(|(name, offsets)| self.wanted(name, offsets))
            .partition(|wanted| wanted.topic.fetched_at(wanted.partition, wanted.offsets.start).is_some());
        let kept =
            HashSet::<_>::from_iter(kept.iter().map(|wanted| (&wanted.topic.topic.name, wanted.partition)));
        let mut room = self.cluster.consumer.config().headwater_queued_bytes_max;
        for topic in self.topics() {
            let mut fetched = topic.fetched.lock();
            fetched.retain(|partition, _| kept.contains(&(&topic.topic.name, *partition)));
            room = room.saturating_sub(fetched.values().map(|(_, batches)| batches.raw.bytes.len()).sum());
        }
        for partition_bytes_min in ROUND_BYTES {
            let mut by_node = BTreeMap::<_, Vec<_>>::new();
            for wanted in open.drain(..) {
                by_node.entry(wanted.node).or_default().push(wanted);
            }
            let bytes_max = room / by_node.len().max(1);
            if bytes_max < partition_bytes_min {
                break;
            }
            let fetch = |(node, wanted): (&i32, &Vec<FetchRange<'_>>)| {
                self.request(*node, wanted, partition_bytes_min, bytes_max)
            };
            let requests = Vec::from_iter(by_node.iter().map(fetch));
            let answers = join_all(requests.iter().map(|(node, request)| self.fetch(*node, request))).await;
            for (all, mut answers) in by_node.into_values().zip(answers) {
                for wanted in all {
                    if let Some(data) = answers.remove(&(wanted.topic.topic.name.clone(), wanted.partition)) {
                        room = room.saturating_sub(data.records.as_ref().map_or(0, |bytes| bytes.len()));
                        open.extend(self.store(wanted, data));
                    }
                }
            }
        }
    }

    /// Returns the part of a range that the partition holds.
    fn wanted(&self, name: &TopicPartition, offsets: &Range<i64>) -> Option<FetchRange<'_>> {
        let topic = self.topics.get(&name.topic)?;
        let bounds = topic.bounds.get(&name.partition)?;
        let offsets = offsets.start.max(bounds.start)..offsets.end.min(bounds.end);
        let node = self.cluster.client().metadata().leader(&name.topic, name.partition)?;
        (!offsets.is_empty()).then_some(FetchRange { topic, partition: name.partition, offsets, node })
    }

    fn request(
        &self,
        node: i32,
        wanted: &[FetchRange<'_>],
        partition_bytes_min: usize,
        bytes_max: usize,
    ) -> (i32, FetchRequest) {
        let consumer = &self.cluster.consumer;
        let config = self.cluster.consumer.config();
        let partition = |wanted: &FetchRange<'_>| {
            let records = usize::try_from(wanted.offsets.end - wanted.offsets.start).unwrap_or(usize::MAX);
            let bytes = records.saturating_mul(RECORD_BYTES).max(partition_bytes_min);
            let name = TopicPartition::new(wanted.topic.topic.name.clone(), wanted.partition);
            fetch_partition(
                consumer,
                &name,
                wanted.offsets.start,
                bytes.min(config.max_partition_fetch_bytes),
            )
        };
        let topics = wanted.chunk_by(|one, next| std::ptr::eq(one.topic, next.topic)).map(|all| FetchTopic {
            topic: (&*all[0].topic.topic.name).into(),
            topic_id: all[0].topic.topic.id,
            partitions: all.iter().map(partition).collect(),
        });
        (node, fetch_request(config, topics.collect(), bytes_max.min(config.fetch_max_bytes)))
    }

    /// Returns the answers of a node by topic and partition, for the topics that were not recreated.
    async fn fetch(&self, node: i32, request: &FetchRequest) -> HashMap<(Arc<str>, i32), PartitionData> {
        let client = self.cluster.client();
        let has_ids = request.topics.iter().all(|topic| !topic.topic_id.is_zero());
        let newest = if has_ids { TOPIC_IDS_SINCE } else { TOPIC_IDS_SINCE - 1 };
        let Ok((version, response, _)) =
            client.fetch(node, newest, Duration::ZERO, &|_| request.clone()).await
        else {
            return HashMap::new();
        };
        let mut topics = Vec::from_iter(self.topics().map(|snapshot| &snapshot.topic));
        if version < TOPIC_IDS_SINCE && topics.iter().any(|topic| !topic.id.is_zero()) {
            // The broker has not compared the ids.
            let names = Vec::from_iter(topics.iter().map(|topic| &*topic.name));
            let image = client.refresh_metadata(&names, self.cluster.api_timeout()).await.unwrap_or_default();
            topics.retain(|topic| image.topic(&topic.name).is_some_and(|now| now.id == topic.id));
        }
        let mut answers = HashMap::new();
        for answer in response.responses {
            let matches_answer = |topic: &&&Topic| match version >= TOPIC_IDS_SINCE {
                true => topic.id == answer.topic_id,
                false => *topic.name == *answer.topic,
            };
            let Some(topic) = topics.iter().find(matches_answer) else { continue };
            let named = |data: PartitionData| ((topic.name.clone(), data.partition_index), data);
            answers.extend(answer.partitions.into_iter().map(named));
        }
        answers
    }

    /// Stores the batches of an answer. Returns the range if another round may get them.
    fn store<'a>(&self, wanted: FetchRange<'a>, data: PartitionData) -> Option<FetchRange<'a>> {
        let config = self.cluster.consumer.config();
        let offset = wanted.offsets.start;
        if ErrorCode::from_wire(data.error_code) != ErrorCode::None {
            return None;
        }
        if data.preferred_read_replica >= 0 {
            return Some(FetchRange { node: data.preferred_read_replica, ..wanted });
        }
        if !has_records_from(config, offset, &data) {
            return None;
        }
        let Some(fetched) = whole_batches(config, offset, data).ok()? else { return Some(wanted) };
        wanted.topic.fetched.lock().insert(wanted.partition, (offset, fetched));
        None
    }
}
