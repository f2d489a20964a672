//! The registry in the topic `_schemas`. It has no leader: each call reads the topic to its end with the caller's
//! login, decides, and appends.
//!
//! Two writers can decide on the same state, and only one of them may succeed. So all writers use the same producer
//! id, and continue the sequence number of the last batch that they have read. The partition's leader appends only the
//! first batch with that number (KIP-98). It rejects the others or takes them for retries, so each writer looks for its
//! own [`Marker`] afterwards, and decides again if it has lost.
//!
//! Appending all writes and ignoring the losers during replay would not work with Confluent's record keys: compaction
//! would replace the winner with a later loser that has the same key.
//!
//! Anyone who can write the topic can use that producer id too. So writers continue whatever epoch and sequence number
//! they find. Records of transactions are skipped: no registry writes them, and an open one must not stop readers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_client::admin::{ConfigResource, ItemResults, NewTopic, OffsetSpec};
use headwater_client::{Admin, ClientError, ErrorCode, FetchedPartition, IsolationLevel};
use headwater_env::sync::Mutex;
use headwater_error::{Explain, Explanation};
use headwater_record::{BatchBuilder, Compression, RecordHeader, TopicPartition, Uuid, batches};
use serde_json::{Value, json};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};

use crate::api::{self, Caller, Decision};
use crate::error::{Code, Error, Result};
use crate::records::{Key, Marker, Record};
use crate::request::HEALTH;
use crate::state::{STATE_BYTES_MAX, State};
use crate::{ANSWER_MEMORY_BYTES_MAX, Request, TOPIC, TOPIC_CONFIGS, parse_json_within};

/// Brokers assign producer ids from zero upwards, and never reach this one.
const PRODUCER_ID: i64 = i64::from_be_bytes(*b"_schemas");
/// The header with the principal whose share a record uses.
const OWNER: &str = "headwater.owner";
const FETCH_BYTES: i32 = 1 << 20;
/// Batches that expand to more are skipped. This is not the client's setting, because all readers must skip the same.
const BATCH_BYTES_MAX: usize = 16 << 20;
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause while a new topic, or the batch of another writer, is not visible yet.
const PAUSE: Duration = Duration::from_millis(20);
/// How many calls compile schemas at a time. A compiled schema can be hundreds of times as large as its text.
const COMPILES_MAX: usize = 2;
const ISOLATION: IsolationLevel = IsolationLevel::ReadUncommitted;

/// What has been read of one cluster's `_schemas`. Users can share it, because each call still reads with its own login.
#[derive(Default)]
pub struct Cache {
    snapshot: Mutex<Snapshot>,
    /// Only one call replays the same records.
    replaying: tokio::sync::Mutex<()>,
    /// The writers of one process take turns instead of racing.
    writing: tokio::sync::Mutex<()>,
    compilers: Compilers,
}

struct Compilers(Arc<Semaphore>);

impl Default for Compilers {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(COMPILES_MAX)))
    }
}

#[derive(Clone, Default)]
struct Snapshot {
    state: State,
    /// `None` if the topic does not exist.
    topic_id: Option<Uuid>,
    end_offset: i64,
    /// The epoch and the sequence number of the next batch.
    next: (i16, i32),
}

impl Snapshot {
    /// Returns whether all offsets had a record.
    fn replay(&mut self, fetched: &FetchedPartition) -> Result<bool> {
        let headers: Vec<_> =
            batches(&fetched.bytes).map_while(|batch| Some(*batch.ok()?.header())).collect();
        let mut records = fetched.records();
        let mut count = 0;
        while let Some(record) = records.next_record().transpose() {
            if let Err(ClientError::TooLarge(large)) = &record {
                tracing::warn!(
                    topic = TOPIC,
                    offset = large.offsets.start,
                    "skipping oversized records of the schema registry"
                );
                count += large.offsets.end - large.offsets.start;
                continue;
            }
            let record = record?;
            count += 1;
            let header = headers.get(headers.partition_point(|header| header.last_offset() < record.offset));
            if header.is_some_and(|header| header.is_transactional()) {
                tracing::warn!(
                    topic = TOPIC,
                    record.offset,
                    "skipping transactional record of the schema registry"
                );
                continue;
            }
            let owner = record.headers.iter().find(|header| header.key == OWNER.as_bytes());
            let owner = owner.and_then(|header| str::from_utf8(header.value?).ok());
            self.state.replay(Some(record.offset), owner, record.key.unwrap_or_default(), record.value);
            if self.state.bytes > 2 * STATE_BYTES_MAX {
                return Code::Store.fail(
                    format!("`{TOPIC}` holds more than {} bytes", 2 * STATE_BYTES_MAX)
                        .with_hint("delete unused keys from it, and let it compact"),
                );
            }
        }
        for header in headers.iter().filter(|header| header.producer_id == PRODUCER_ID) {
            if !header.is_control() {
                self.next = (header.producer_epoch, header.last_sequence().checked_add(1).unwrap_or(0));
            } else if header.producer_epoch != self.next.0 {
                self.next = (header.producer_epoch, 0);
            }
        }
        self.end_offset = fetched.end_offset;
        Ok(count == fetched.end_offset - fetched.start_offset)
    }
}

pub(crate) struct Topic {
    pub(crate) admin: Admin,
    pub(crate) cache: Arc<Cache>,
    /// Set inside a node, where `admin` may do everything.
    pub(crate) caller: Option<Arc<dyn Caller>>,
}

impl Topic {
    pub(crate) async fn call(&self, request: Request) -> Result<Value> {
        timeout(CALL_TIMEOUT, self.run(Arc::new(request))).await.unwrap_or_else(|_| {
            Code::Timeout.fail(
                format!("no result from `{TOPIC}` in {CALL_TIMEOUT:?}")
                    .with_hint("a change may still take effect"),
            )
        })
    }

    async fn run(&self, request: Arc<Request>) -> Result<Value> {
        if self.admin.has_registry().await? {
            return self.ask_node(&request).await;
        }
        let mut snapshot = self.read().await?;
        let mut turn = None;
        if request.path == [HEALTH] && snapshot.topic_id.is_some() {
            self.check_compacted().await?;
        }
        loop {
            let Decision { records, reply } = self.decide(&snapshot, &request).await?;
            if records.is_empty() {
                return Ok(reply);
            }
            if turn.is_none() {
                turn = Some(self.cache.writing.lock().await);
            }
            if snapshot.topic_id.is_none() {
                snapshot = self.create().await?;
                continue;
            }
            let own = self.append(&snapshot, records).await?;
            let position = snapshot.next;
            snapshot = self.read().await?;
            match snapshot.state.markers.iter().find(|marker| marker.sequence == own.sequence).copied() {
                _ if snapshot.state.markers.contains(&own) => return Ok(reply),
                _ if snapshot.next == position => sleep(PAUSE).await,
                // Compaction has removed the marker, so the outcome is unknown. Do not retry: a second deletion of
                // `latest` would delete another version.
                None if request.method == "DELETE" => {
                    return Code::Timeout
                        .fail("the deletion may have taken effect".with_hint("check before you repeat it"));
                }
                _ => {}
            }
        }
    }

    async fn ask_node(&self, request: &Request) -> Result<Value> {
        let call = (&*request.method, &*request.target(), request.body.to_string().into());
        match self.admin.call_registry(call, CALL_TIMEOUT).await? {
            (200, body) => parse_json_within(&body, ANSWER_MEMORY_BYTES_MAX)
                .map_err(|error| Code::Store.error(error.to_string())),
            (code, body) => Err(Error {
                code: code.unsigned_abs(),
                reason: Explanation::received(&String::from_utf8_lossy(&body)),
            }),
        }
    }

    /// Returns whether this registry has made the last change.
    pub(crate) async fn is_in_use(&self) -> Result<bool> {
        let state = self.read().await?.state;
        Ok(!state.is_foreign && !state.markers.is_empty())
    }

    /// Decides a call for a registry without a topic.
    pub(crate) async fn decide_on_nothing(&self, request: Request) -> Result<Decision> {
        self.decide(&Snapshot::default(), &Arc::new(request)).await
    }

    async fn decide(&self, snapshot: &Snapshot, request: &Arc<Request>) -> Result<Decision> {
        // Once this future is dropped, the work ends before the next schema.
        let (awaited, _waiting) = oneshot::channel::<()>();
        let state = snapshot.state.clone();
        let request = Arc::clone(request);
        let caller = self.caller.clone();
        let compiles = api::compiles(&request);
        self.blocking(compiles, move || {
            api::decide(&state, &request, caller.as_deref(), &|| !awaited.is_closed())
        })
        .await
    }

    /// Runs `work` on another thread. If it compiles schemas, it waits for its turn first.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        compiles: bool,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let permit =
            if compiles { Arc::clone(&self.cache.compilers.0).acquire_owned().await.ok() } else { None };
        let outcome = self.admin.client().env().blocking(move || {
            // The work may outlive its caller.
            let _permit = permit;
            work()
        });
        outcome.await
    }

    /// Returns a state with all writes that were acknowledged before this call.
    async fn read(&self) -> Result<Snapshot> {
        let topic = match only(self.admin.describe_topics(&[TOPIC]).await?) {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                return Ok(Snapshot::default());
            }
            outcome => outcome?,
        };
        if topic.partitions.len() > 1 {
            return Code::Store.fail(
                format!("the topic `{TOPIC}` must have only one partition")
                    .with_hint("save the records of partition 0, and create it again"),
            );
        }
        let topic_id = Some(topic.topic_id);
        let known = self.cache.snapshot.lock().clone();
        // Unlike a fetch, this waits until a new leader knows the high watermark (KIP-207).
        let end = self.offset(OffsetSpec::Latest).await?;
        // Fetch even if there are no new records, so that the broker checks the caller's permission to read.
        self.fetch(end).await?;
        if known.topic_id == topic_id && known.end_offset == end {
            return Ok(known);
        }
        let _turn = self.cache.replaying.lock().await;
        let start = self.offset(OffsetSpec::Earliest).await?;
        let mut snapshot = self.cache.snapshot.lock().clone();
        let can_continue =
            snapshot.topic_id == topic_id && known.end_offset <= end && start <= snapshot.end_offset;
        // Replay from the start after a gap in the offsets: compaction may have removed a tombstone for something that
        // the snapshot still has.
        if !can_continue || !self.replay(&mut snapshot, end).await? {
            snapshot = Snapshot { topic_id, end_offset: start, ..Snapshot::default() };
            self.replay(&mut snapshot, end).await?;
        }
        *self.cache.snapshot.lock() = snapshot.clone();
        Ok(snapshot)
    }

    /// Reads at least up to `end`, and returns whether there was no gap.
    async fn replay(&self, snapshot: &mut Snapshot, mut end: i64) -> Result<bool> {
        let mut is_complete = true;
        while snapshot.end_offset < end {
            let mut fetched = self.fetch(snapshot.end_offset).await?;
            fetched.decoded_bytes_max = BATCH_BYTES_MAX;
            if fetched.bytes.is_empty() {
                sleep(PAUSE).await;
            }
            // Compaction may have replaced a record with one after `end`.
            end = end.max(fetched.high_watermark);
            let mut next = snapshot.clone();
            let replay = move || Ok((next.replay(&fetched)? && is_complete, next));
            (is_complete, *snapshot) = self.blocking(false, replay).await?;
        }
        Ok(is_complete)
    }

    async fn offset(&self, spec: OffsetSpec) -> Result<i64> {
        let found = only(self.admin.list_offsets(&BTreeMap::from([(partition(), spec)]), ISOLATION).await?)?;
        Ok(found.map_or(0, |found| found.offset))
    }

    async fn fetch(&self, offset: i64) -> Result<FetchedPartition> {
        Ok(only(self.admin.fetch(&BTreeMap::from([(partition(), offset)]), FETCH_BYTES, ISOLATION).await?)?)
    }

    async fn create(&self) -> Result<Snapshot> {
        let topic = NewTopic {
            name: TOPIC.into(),
            partitions: Some(1),
            replication_factor: (self.admin.client().metadata().nodes.len() >= 3).then_some(3),
            configs: TOPIC_CONFIGS.map(|(name, value)| (name.into(), value.into())).into(),
            ..NewTopic::default()
        };
        match only(self.admin.create_topics(&[topic], false).await?) {
            Err(error) if error.is_existing_topic() => sleep(PAUSE).await,
            outcome => drop(outcome?),
        }
        self.read().await
    }

    /// Checks that retention cannot delete schemas from a topic that someone else has created.
    async fn check_compacted(&self) -> Result<()> {
        let configs = only(self.admin.describe_configs(&[ConfigResource::Topic(TOPIC.into())]).await?);
        // The caller may lack the permission to see settings.
        let policy = configs.into_iter().flatten().find(|entry| entry.name == "cleanup.policy");
        if policy.and_then(|entry| entry.value).is_some_and(|policy| policy.contains("delete")) {
            return Code::NotPermitted.fail(
                format!("the topic `{TOPIC}` would lose schemas")
                    .with_hint("set its `cleanup.policy` to `compact`"),
            );
        }
        Ok(())
    }

    /// Appends `records`, unless another writer has continued `snapshot` first.
    async fn append(&self, snapshot: &Snapshot, mut records: Vec<Record>) -> Result<Marker> {
        if snapshot.state.markers.is_empty() {
            self.check_compacted().await?;
        }
        let env = self.admin.client().env();
        // Limit the nonce to 53 bits, which every JSON parser reads exactly.
        let sequence = snapshot.next.1;
        let nonce = env.random_below(1 << 53);
        let marker = Marker { sequence, nonce, max_id: snapshot.state.max_id };
        records.push((Key::Noop { subject: None }, Some(json!(marker))));
        let has_lost = [
            ErrorCode::OutOfOrderSequenceNumber,
            ErrorCode::DuplicateSequenceNumber,
            ErrorCode::InvalidProducerEpoch,
        ]
        .map(Some);
        let owner = self.caller.as_deref().map(Caller::principal);
        match self.admin.append(&partition(), &batch(&records, snapshot.next, owner, env.wall_ms())?).await {
            Err(error) if !has_lost.contains(&error.code()) => Err(error.into()),
            _ => Ok(marker),
        }
    }
}

fn batch(
    records: &[Record],
    (epoch, sequence): (i16, i32),
    owner: Option<&str>,
    now_ms: i64,
) -> Result<Bytes> {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_producer(PRODUCER_ID, epoch, sequence);
    let owner = owner.map(|owner| RecordHeader { key: OWNER.as_bytes(), value: Some(owner.as_bytes()) });
    let too_large = |error: &dyn std::fmt::Display| Code::TooLarge.error(error.to_string());
    for (key, value) in records {
        let value = value.as_ref().map(|value| value.to_string().into_bytes());
        let appended = builder.append(now_ms, Some(&key.encode()), value.as_deref(), owner.as_slice());
        appended.map_err(|error| too_large(&error))?;
    }
    builder.finish().map_err(|error| too_large(&error))
}

fn partition() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

fn only<K, T>(outcomes: ItemResults<K, T>) -> std::result::Result<T, ClientError> {
    outcomes
        .into_values()
        .next()
        .unwrap_or_else(|| Err(ClientError::Misuse("the response has no result".into())))
}
