//! The part of the producer that runs on the caller's thread: appends each record to the open batch of its partition.
//!
//! ```text
//!  produce ─▶ choose partition ─▶ [ lock of that partition: encode into the open batch ]
//!                                    open batch full ─▶ closed, the sender is woken
//!                                    first record    ─▶ its linger begins, the sender is woken if it sleeps without a timer
//! ```
//!
//! A batch closes at `batch.size`. While an earlier batch of its partition still waits to be sent, it grows up to
//! `headwater.batch.size.max` instead. Memory is reserved per batch in steps of up to `batch.size`, so most records
//! need no atomic operation on shared memory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption};
use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_record::{BATCH_OVERHEAD, BatchBuilder};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::ProduceRecord;
use super::delivery::{Completion, DeliveryHandle, DeliveryResult, Token};
use super::gate::{AppendGate, TransactionStamp};
use super::obstacles::Obstacles;
use crate::config::ProducerConfig;
use crate::error::{Blocked, ClientError, ProduceError};
use crate::metadata::TopicMetadata;

/// The batches that a busy partition has at a time: five in flight, and those that wait.
const BATCHES_PER_PARTITION: usize = 8;
/// The smallest step in which memory is reserved, unless `batch.size` is smaller. A batch needs about this much itself.
const STEP_BYTES_MIN: usize = 512;

/// A topic of one producer, looked up once. Cheap to clone.
#[derive(Clone)]
pub struct TopicHandle(pub(crate) Arc<Topic>);

impl TopicHandle {
    /// The topic's name.
    pub fn name(&self) -> &Arc<str> {
        &self.0.name
    }

    /// Returns the number of partitions; `None` if it is not known yet.
    pub fn partition_count(&self) -> Option<usize> {
        match &**self.0.partitions.load() {
            Partitions::Known { count, .. } => Some(*count),
            _ => None,
        }
    }
}

impl std::fmt::Debug for TopicHandle {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("TopicHandle").field(&self.0.name).finish()
    }
}

pub(crate) struct Topic {
    pub(crate) name: Arc<str>,
    pub(crate) partitions: ArcSwap<Partitions>,
    /// The last metadata error, returned when waiting for the metadata times out.
    pub(crate) last_error: ArcSwapOption<ClientError>,
    /// The current partition of records without a key, and the bytes sent to it so far.
    sticky_partition: AtomicI32,
    sticky_bytes: AtomicUsize,
}

pub(crate) enum Partitions {
    Unknown,
    Failed(ClientError),
    Known {
        /// Never shrinks, even if the topic is recreated with fewer partitions: the sender keeps its state per queue.
        queues: Vec<Arc<PartitionQueue>>,
        /// How many partitions the topic has now.
        count: usize,
        /// Partitions with a leader, or all if none has one.
        available: Vec<i32>,
    },
}

/// The batches of one partition that the sender has not taken yet.
pub(crate) struct PartitionQueue {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    state: Mutex<QueueState>,
}

#[derive(Default)]
struct QueueState {
    open: Option<Batch>,
    closed: VecDeque<Batch>,
    /// Whether the partition is in `Accumulator::announced` or already known to the sender.
    announced: bool,
}

impl QueueState {
    fn close_open(&mut self) {
        if let Some(batch) = self.open.take() {
            self.closed.push_back(batch);
        }
    }
}

/// Encoded records of a batch that is not finished yet.
pub(crate) struct Batch {
    pub(crate) builder: BatchBuilder,
    pub(crate) completion: Arc<Completion>,
    pub(crate) tokens: Vec<Token>,
    /// Records with a [`DeliveryHandle`].
    pub(crate) handles: u32,
    /// Bytes of `buffer.memory` that it holds.
    pub(crate) reserved: usize,
    pub(crate) created: Instant,
    /// Whether a caller waits for one of its records. It then does not linger, but still takes records until it is sent.
    is_awaited: bool,
    pub(crate) id: u64,
    pub(crate) stamp: TransactionStamp,
}

impl Batch {
    /// Returns the number of records without a token or handle.
    pub(crate) fn unclaimed(&self) -> u64 {
        let count = u64::try_from(self.builder.record_count()).unwrap_or_default();
        count.saturating_sub(self.tokens.len() as u64 + u64::from(self.handles))
    }
}

/// What the partitions of one producer share.
pub(crate) struct Accumulator {
    pub(crate) config: ProducerConfig,
    env: Env,
    topics: Mutex<BTreeMap<Arc<str>, Arc<Topic>>>,
    /// Partitions that have something for the sender, each listed once.
    announced: Mutex<Vec<Arc<PartitionQueue>>>,
    pub(crate) wake_sender: Notify,
    /// Whether the sender sleeps without a timer that would wake it for a new linger.
    pub(crate) sender_idle: AtomicBool,
    /// The number of partitions of all topics.
    queue_count: AtomicUsize,
    memory_used: AtomicUsize,
    pub(crate) memory_freed: Notify,
    /// Number of callers that wait for memory. Batches do not linger meanwhile.
    pub(crate) waiting_for_memory: AtomicUsize,
    /// Completions of pending batches, for `flush`.
    incomplete: Mutex<Incomplete>,
    pub(crate) flushes: AtomicUsize,
    pub(crate) gate: AppendGate,
    pub(crate) obstacles: Obstacles,
    pub(crate) topics_changed: Notify,
}

#[derive(Default)]
struct Incomplete {
    batches: BTreeMap<u64, Arc<Completion>>,
    next_id: u64,
}

/// Increments a counter until it is dropped.
pub(crate) struct CounterGuard<'a>(&'a AtomicUsize);

impl<'a> CounterGuard<'a> {
    pub(crate) fn new(counter: &'a AtomicUsize) -> Self {
        counter.fetch_add(1, Ordering::AcqRel);
        Self(counter)
    }
}

impl Drop for CounterGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Accumulator {
    pub(crate) fn new(config: ProducerConfig, env: Env) -> Self {
        Self {
            config,
            env,
            topics: Mutex::default(),
            announced: Mutex::default(),
            wake_sender: Notify::new(),
            sender_idle: AtomicBool::new(false),
            queue_count: AtomicUsize::new(0),
            memory_used: AtomicUsize::new(0),
            memory_freed: Notify::new(),
            waiting_for_memory: AtomicUsize::new(0),
            incomplete: Mutex::default(),
            flushes: AtomicUsize::new(0),
            gate: AppendGate::new(),
            obstacles: Obstacles::default(),
            topics_changed: Notify::new(),
        }
    }

    /// Returns the topic with this name, and whether it is new.
    pub(crate) fn topic(&self, name: &str) -> Result<(Arc<Topic>, bool), ProduceError> {
        let mut topics = self.topics.lock();
        if let Some(topic) = topics.get(name) {
            return Ok((Arc::clone(topic), false));
        }
        if topics.len() >= self.config.headwater_topics_max {
            let limit = self.config.headwater_topics_max;
            return Err(ProduceError::Invalid(format!("more than headwater.topics.max={limit} topics")));
        }
        let topic = Arc::new(Topic {
            name: name.into(),
            partitions: ArcSwap::from_pointee(Partitions::Unknown),
            last_error: ArcSwapOption::empty(),
            sticky_partition: AtomicI32::new(-1),
            sticky_bytes: AtomicUsize::new(0),
        });
        topics.insert(Arc::clone(&topic.name), Arc::clone(&topic));
        Ok((topic, true))
    }

    pub(crate) fn topics(&self) -> Vec<Arc<Topic>> {
        self.topics.lock().values().cloned().collect()
    }

    /// Applies new metadata to a topic. Existing partition queues are kept.
    pub(crate) fn update_topic(&self, topic: &Topic, metadata: Result<&TopicMetadata, &ClientError>) {
        let before = topic.partitions.load_full();
        let next = match (&*before, metadata) {
            // A known topic stays usable: its batches handle errors themselves. An unknown topic may be about to be
            // created, so retriable errors do not fail it.
            (before, Err(error)) if error.retriable() || matches!(before, Partitions::Known { .. }) => {
                topic.last_error.store(Some(Arc::new(error.clone())));
                return;
            }
            (_, Err(error)) => Partitions::Failed(error.clone()),
            (before, Ok(metadata)) => {
                let mut queues = match before {
                    Partitions::Known { queues, .. } => queues.clone(),
                    _ => Vec::new(),
                };
                let count = metadata.partitions.len();
                self.queue_count.fetch_add(count.saturating_sub(queues.len()), Ordering::Relaxed);
                for partition in queues.len()..count {
                    queues.push(Arc::new(PartitionQueue {
                        topic: Arc::clone(&topic.name),
                        partition: partition as i32,
                        state: Mutex::default(),
                    }));
                }
                let led = metadata.partitions.iter().filter(|partition| partition.leader.is_some());
                let mut available: Vec<i32> = led.map(|partition| partition.partition).collect();
                if available.is_empty() {
                    available = (0..count as i32).collect();
                }
                Partitions::Known { queues, count, available }
            }
        };
        topic.partitions.store(Arc::new(next));
        self.topics_changed.notify_waiters();
    }

    /// Appends a record; never waits.
    pub(crate) fn append(
        &self,
        topic: &Topic,
        record: &ProduceRecord<'_>,
        tracked: bool,
    ) -> Result<(i32, Option<DeliveryHandle>), ProduceError> {
        // First, because a caller that must wait may copy the record.
        let size = BatchBuilder::record_size_max(record.key, record.value, record.headers);
        if size + BATCH_OVERHEAD > self.config.record_limit().0 {
            return Err(self.too_large(topic, size + BATCH_OVERHEAD));
        }
        let partitions = topic.partitions.load();
        let (queues, available) = match &**partitions {
            Partitions::Known { queues, count, available } => (&queues[..*count], available),
            Partitions::Unknown => return Err(ProduceError::WouldBlock(Blocked::Metadata)),
            Partitions::Failed(error) => return Err(ProduceError::Failed(error.clone())),
        };
        let (partition, sticky) = match (record.partition, record.key) {
            (Some(partition), _) => (partition, false),
            (None, Some(key))
                if !self.config.partitioner_ignore_keys
                    && let Some(partition) = self.config.partitioner.partition(key, queues.len()) =>
            {
                (partition, false)
            }
            (None, _) => (self.sticky(topic, queues.len(), available), true),
        };
        let queue = usize::try_from(partition).ok().and_then(|index| queues.get(index));
        let Some(queue) = queue else {
            let topic = Arc::clone(&topic.name);
            return Err(ProduceError::NoSuchPartition { topic, partition, count: queues.len() });
        };
        let timestamp = record.timestamp.unwrap_or_else(|| self.env.wall_ms());
        let handle = self.append_to(queue, record, timestamp, size, tracked)?;
        if sticky {
            self.count_sticky(topic, size, partition, available);
        }
        Ok((partition, handle))
    }

    fn append_to(
        &self,
        queue: &Arc<PartitionQueue>,
        record: &ProduceRecord<'_>,
        timestamp: i64,
        size: usize,
        tracked: bool,
    ) -> Result<Option<DeliveryHandle>, ProduceError> {
        let mut state = queue.state.lock();
        if self.gate.is_shut() {
            self.gate.pass().map_err(ProduceError::Failed)?;
        }
        if !self.fits(&mut state, size) {
            state.close_open();
            self.announce(queue, &mut state, true);
        }
        if state.open.is_none() {
            let batch = self.open_batch(queue, size)?;
            state.open = Some(batch);
            self.announce(queue, &mut state, false);
        }
        // There is always an open batch here: a missing one was created above.
        let Some(batch) = state.open.as_mut() else { return Err(ProduceError::WouldBlock(Blocked::Memory)) };
        let appended = batch.builder.append(timestamp, record.key, record.value, record.headers);
        let index = appended.map_err(|error| ProduceError::Invalid(error.to_string()))? as u32;
        if let Some(token) = record.token {
            batch.tokens.push(Token { index, timestamp, token });
        }
        let handle = if tracked {
            batch.handles += 1;
            Some(DeliveryHandle { completion: Arc::clone(&batch.completion), index, timestamp })
        } else {
            None
        };
        if batch.builder.uncompressed_size() >= self.config.batch_size && state.closed.is_empty() {
            state.close_open();
            self.announce(queue, &mut state, true);
        }
        Ok(handle)
    }

    /// Returns whether a record fits into the open batch, and reserves memory for it. True if there is no open batch.
    fn fits(&self, state: &mut QueueState, size: usize) -> bool {
        let waiting = !state.closed.is_empty();
        let Some(batch) = state.open.as_mut() else { return true };
        let needed = batch.builder.uncompressed_size() + size;
        if needed <= batch.reserved {
            return true;
        }
        let limit = if waiting { self.config.batch_limit() } else { self.config.batch_size };
        if needed > limit {
            return false;
        }
        let more = (batch.reserved + self.step_bytes()).min(limit).max(needed) - batch.reserved;
        let reserved = self.reserve(more);
        if reserved {
            batch.reserved += more;
        }
        reserved
    }

    /// Returns how much memory a batch reserves at a time. If thousands of partitions each took `batch.size`, memory
    /// would run out before any batch has a second record.
    fn step_bytes(&self) -> usize {
        let batches = BATCHES_PER_PARTITION * self.queue_count.load(Ordering::Relaxed).max(1);
        (self.config.buffer_memory / batches).max(STEP_BYTES_MIN).min(self.config.batch_size)
    }

    #[cold]
    fn open_batch(&self, queue: &PartitionQueue, size: usize) -> Result<Batch, ProduceError> {
        let stamp = self.gate.pass().map_err(ProduceError::Failed)?;
        let reserved = self.step_bytes().max(size + BATCH_OVERHEAD);
        if !self.reserve(reserved) {
            // Wake the sender: batches must not linger while a caller waits for memory.
            self.wake_sender.notify_one();
            return Err(ProduceError::WouldBlock(Blocked::Memory));
        }
        let batch = self.new_batch(&queue.topic, queue.partition, reserved, self.env.now());
        Ok(Batch { stamp, ..batch })
    }

    /// A batch whose memory is already reserved.
    pub(crate) fn new_batch(
        &self,
        topic: &Arc<str>,
        partition: i32,
        reserved: usize,
        created: Instant,
    ) -> Batch {
        let completion = Completion::new(Arc::clone(topic), partition);
        let mut incomplete = self.incomplete.lock();
        let id = incomplete.next_id;
        incomplete.next_id += 1;
        incomplete.batches.insert(id, Arc::clone(&completion));
        drop(incomplete);
        let mut builder =
            BatchBuilder::with_capacity(self.config.compression_type, self.config.batch_size.min(reserved));
        builder.set_transactional(self.config.transactional_id.is_some());
        Batch {
            builder,
            completion,
            tokens: Vec::new(),
            handles: 0,
            reserved,
            created,
            is_awaited: false,
            id,
            stamp: TransactionStamp::NONE,
        }
    }

    /// Announces a partition to the sender if necessary, and wakes the sender if it may have to act now.
    fn announce(&self, queue: &Arc<PartitionQueue>, state: &mut QueueState, full: bool) {
        if !state.announced {
            state.announced = true;
            self.announced.lock().push(Arc::clone(queue));
        }
        if full || self.sender_idle.swap(false, Ordering::AcqRel) {
            self.wake_sender.notify_one();
        }
    }

    /// Returns the partitions that were announced since the last call.
    pub(crate) fn take_announced(&self) -> Vec<Arc<PartitionQueue>> {
        std::mem::take(&mut *self.announced.lock())
    }

    fn reserve(&self, bytes: usize) -> bool {
        let take = |used| self.room_for(used, bytes).then_some(used + bytes);
        self.memory_used.try_update(Ordering::AcqRel, Ordering::Relaxed, take).is_ok()
    }

    /// One batch is always allowed; otherwise, with `batch.size` above `buffer.memory`, nothing could be sent.
    fn room_for(&self, used: usize, bytes: usize) -> bool {
        used == 0 || used + bytes <= self.config.buffer_memory
    }

    /// Returns whether a new batch for this record could be opened now.
    pub(crate) fn has_room(&self, record: &ProduceRecord<'_>) -> bool {
        let size = BatchBuilder::record_size_max(record.key, record.value, record.headers);
        self.room_for(self.memory_used.load(Ordering::Acquire), self.step_bytes().max(size + BATCH_OVERHEAD))
    }

    fn release(&self, bytes: usize) {
        self.memory_used.fetch_sub(bytes, Ordering::AcqRel);
        self.memory_freed.notify_waiters();
    }

    pub(crate) fn memory_used(&self) -> usize {
        self.memory_used.load(Ordering::Acquire)
    }

    /// Releases the memory of a batch, then sets its result.
    pub(crate) fn complete(&self, completion: &Completion, id: u64, reserved: usize, result: DeliveryResult) {
        self.release(reserved);
        completion.complete(result);
        self.incomplete.lock().batches.remove(&id);
    }

    /// Sends all lingering batches, and waits until every record appended before is delivered or has failed.
    pub(crate) async fn flush(&self) {
        let _flushing = CounterGuard::new(&self.flushes);
        // A caller may have passed the gate just before it was shut. Locking each partition once waits for its append.
        for topic in self.topics() {
            if let Partitions::Known { queues, .. } = &**topic.partitions.load() {
                for queue in queues {
                    drop(queue.state.lock());
                }
            }
        }
        self.wake_sender.notify_one();
        for completion in self.incomplete() {
            completion.completed().await;
        }
    }

    /// Like [`flush`](Self::flush), for one topic. The batches of other topics, and later ones, still linger.
    pub(crate) async fn flush_topic(&self, name: &str) {
        let pending = self.incomplete();
        let Some(topic) = self.topics.lock().get(name).cloned() else { return };
        if let Partitions::Known { queues, .. } = &**topic.partitions.load() {
            for queue in queues {
                let mut state = queue.state.lock();
                if state.open.is_some() {
                    state.close_open();
                    self.announce(queue, &mut state, true);
                }
            }
        }
        for completion in pending.iter().filter(|completion| &*completion.topic == name) {
            completion.completed().await;
        }
    }

    /// Ends the linger of one batch.
    pub(crate) fn stop_lingering(&self, completion: &Arc<Completion>) {
        let Some(topic) = self.topics.lock().get(&completion.topic).cloned() else { return };
        if let Partitions::Known { queues, .. } = &**topic.partitions.load()
            && let Some(queue) = queues.get(completion.partition as usize)
        {
            let mut state = queue.state.lock();
            if let Some(open) = &mut state.open
                && Arc::ptr_eq(&open.completion, completion)
                && !std::mem::replace(&mut open.is_awaited, true)
            {
                self.announce(queue, &mut state, true);
            }
        }
    }

    /// Returns the topics of all pending batches.
    pub(crate) fn pending_topics(&self) -> BTreeSet<Arc<str>> {
        self.incomplete.lock().batches.values().map(|completion| Arc::clone(&completion.topic)).collect()
    }

    /// Returns the completions of all pending batches.
    pub(crate) fn incomplete(&self) -> Vec<Arc<Completion>> {
        self.incomplete.lock().batches.values().cloned().collect()
    }

    pub(crate) fn has_incomplete(&self) -> bool {
        !self.incomplete.lock().batches.values().all(|completion| completion.is_complete())
    }

    fn too_large(&self, topic: &Topic, size: usize) -> ProduceError {
        let (limit, setting) = self.config.record_limit();
        ProduceError::RecordTooLarge { topic: topic.name.clone(), size, limit, setting }
    }

    fn sticky(&self, topic: &Topic, count: usize, available: &[i32]) -> i32 {
        let partition = topic.sticky_partition.load(Ordering::Relaxed);
        if (0..count as i32).contains(&partition) {
            return partition;
        }
        self.next_sticky(topic, partition, available)
    }

    /// Switches to another partition after `batch.size` bytes (KIP-794).
    fn count_sticky(&self, topic: &Topic, size: usize, partition: i32, available: &[i32]) {
        let bytes = topic.sticky_bytes.fetch_add(size, Ordering::Relaxed) + size;
        if bytes >= self.config.batch_size {
            topic.sticky_bytes.store(0, Ordering::Relaxed);
            self.next_sticky(topic, partition, available);
        }
    }

    #[cold]
    fn next_sticky(&self, topic: &Topic, before: i32, available: &[i32]) -> i32 {
        let skips_before = available.len() > 1 && available.contains(&before);
        let count = available.len() - usize::from(skips_before);
        let choice = self.env.random_below(count as u64) as usize;
        let mut candidates = available.iter().filter(|partition| !skips_before || **partition != before);
        let next = candidates.nth(choice).copied().unwrap_or(0);
        topic.sticky_partition.store(next, Ordering::Relaxed);
        next
    }
}

/// When the next batch of a partition may be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readiness {
    Nothing,
    /// Waits for a producer id or, with transactions, until the partition has been added to the transaction.
    NoIdentity,
    Now,
    At(Instant),
}

impl PartitionQueue {
    /// Returns when the first batch may be sent. An empty queue is announced again with its next record.
    pub(crate) fn readiness(&self, now: Instant, config: &ProducerConfig, skip_linger: bool) -> Readiness {
        let mut state = self.state.lock();
        if !state.closed.is_empty() {
            return Readiness::Now;
        }
        let Some(open) = &state.open else {
            state.announced = false;
            return Readiness::Nothing;
        };
        let due = open.created + std::time::Duration::from_millis(config.linger_ms);
        let full = open.builder.uncompressed_size() >= config.batch_size;
        if skip_linger || open.is_awaited || full || due <= now { Readiness::Now } else { Readiness::At(due) }
    }

    /// Takes the oldest batch, if it is at most `limit` bytes or `any_size`.
    pub(crate) fn take(&self, limit: usize, any_size: bool) -> Option<Batch> {
        let mut state = self.state.lock();
        let first = state.closed.front().or(state.open.as_ref())?;
        if !any_size && first.builder.uncompressed_size() > limit {
            return None;
        }
        state.closed.pop_front().or_else(|| state.open.take())
    }

    /// Returns the transaction of the oldest batch.
    pub(crate) fn stamp(&self) -> Option<TransactionStamp> {
        let state = self.state.lock();
        state.closed.front().or(state.open.as_ref()).map(|batch| batch.stamp)
    }

    /// Takes all batches, including the open one.
    pub(crate) fn take_all(&self) -> Vec<Batch> {
        let mut state = self.state.lock();
        let mut batches: Vec<Batch> = state.closed.drain(..).collect();
        batches.extend(state.open.take());
        batches
    }

    /// Takes all unsent batches that were created before `horizon`.
    pub(crate) fn take_older(&self, horizon: Instant) -> Vec<Batch> {
        let mut state = self.state.lock();
        let mut batches = Vec::new();
        while state.closed.front().is_some_and(|batch| batch.created <= horizon) {
            batches.extend(state.closed.pop_front());
        }
        if state.open.as_ref().is_some_and(|batch| batch.created <= horizon) {
            batches.extend(state.open.take());
        }
        batches
    }
}
