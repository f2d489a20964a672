//! The producer's background task: sends batches and processes the responses.
//!
//! One task owns all of this state, so it needs no lock. It wakes when a batch is full, when a linger or a retry is
//! due, when a response arrives and when metadata changes. Without pending work it sleeps without a timer.

mod complete_batches;
mod producer_id;
mod transaction;

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use headwater_env::sync::Mutex;
use headwater_env::time::sleep_until_some;
use headwater_protocol::Str;
use headwater_protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::accumulator::{Accumulator, PartitionQueue, Partitions, Readiness};
use super::delivery::{DeliveryResult, DeliverySink};
use super::retention::RetentionCheck;
use super::sealed_batches::{Identity, PartitionState, Sealed};
use super::transaction::Transactions;
use crate::client::Client;
use crate::config::Acks;
use crate::error::ClientError;
use crate::net::{Connection, LATE_AFTER, Lane};

/// The newest Produce version with topic names; later ones use topic ids.
const PRODUCE_VERSION_MAX: i16 = 12;
/// The newest Produce version for the first version of transactions, in which the producer adds partitions explicitly.
const FIRST_TRANSACTIONS_PRODUCE_VERSION_MAX: i16 = 11;
/// Maximum overhead of a request per partition, in bytes.
const PARTITION_OVERHEAD: usize = 300;
/// How often batches are checked for `delivery.timeout.ms`.
const EXPIRY_CHECK: Duration = Duration::from_secs(1);
/// How often metadata is refreshed while a response is late, because its partitions may get other leaders.
const LATE_REFRESH: Duration = Duration::from_millis(250);

type Pending = Pin<Box<dyn Future<Output = Event> + Send>>;

/// Everything that can wake the sender besides records, timers and metadata.
enum Event {
    Answered {
        node: i32,
        request: u64,
        outcome: Result<Option<ProduceResponse>, ClientError>,
    },
    Connected {
        node: i32,
        outcome: Result<(), ClientError>,
    },
    InitProducerId(Result<Identity, ClientError>),
    /// These partitions were added to the transaction with this number.
    Joined {
        transaction: u64,
        indexes: Vec<usize>,
    },
}

/// Failures of records without a token or handle.
#[derive(Default)]
pub(crate) struct Unclaimed(pub(crate) Mutex<Option<(u64, ClientError)>>);

impl Unclaimed {
    pub(crate) fn take(&self) -> Option<(u64, ClientError)> {
        self.0.lock().take()
    }

    fn add(&self, count: u64, error: &ClientError) {
        if count > 0 {
            let mut failures = self.0.lock();
            let (total, _) = failures.get_or_insert_with(|| (0, error.clone()));
            *total += count;
        }
    }
}

#[derive(Default)]
struct NodeState {
    in_flight: usize,
    connecting: bool,
}

pub(crate) struct Sender {
    client: Client,
    accumulator: Arc<Accumulator>,
    transactions: Option<Arc<Transactions>>,
    sink: Option<Arc<dyn DeliverySink>>,
    unclaimed: Arc<Unclaimed>,
    retention: Arc<RetentionCheck>,
    closing: CancellationToken,
    partitions: Vec<PartitionState>,
    indexes: BTreeMap<(Arc<str>, i32), usize>,
    active: Vec<usize>,
    nodes: BTreeMap<i32, NodeState>,
    /// The node and the batches of each request on the wire. Not part of `pending`, because they must be reported even if the producer
    /// is closed before the response.
    requests: BTreeMap<u64, (i32, Vec<(usize, Sealed)>)>,
    next_request: u64,
    pending: FuturesUnordered<Pending>,
    /// `None` until the broker has assigned one; without idempotence always [`Identity::NONE`].
    identity: Option<Identity>,
    init_producer_id_in_flight: bool,
    init_producer_id_not_before: Option<Instant>,
    /// A request to add partitions to the transaction is in flight.
    joining: bool,
    metadata_not_before: Option<Instant>,
    next_expiry: Option<Instant>,
    /// When to look for late responses; `None` while no request is on the wire.
    next_late_check: Option<Instant>,
}

impl Sender {
    pub(crate) fn new(
        client: Client,
        accumulator: Arc<Accumulator>,
        transactions: Option<Arc<Transactions>>,
        sink: Option<Arc<dyn DeliverySink>>,
        unclaimed: Arc<Unclaimed>,
        retention: Arc<RetentionCheck>,
        closing: CancellationToken,
    ) -> Self {
        let identity = (!accumulator.config.idempotent()).then_some(Identity::NONE);
        Self {
            client,
            accumulator,
            transactions,
            sink,
            unclaimed,
            retention,
            closing,
            partitions: Vec::new(),
            indexes: BTreeMap::new(),
            active: Vec::new(),
            nodes: BTreeMap::new(),
            requests: BTreeMap::new(),
            next_request: 0,
            pending: FuturesUnordered::new(),
            identity,
            init_producer_id_in_flight: false,
            init_producer_id_not_before: None,
            joining: false,
            metadata_not_before: None,
            next_expiry: None,
            next_late_check: None,
        }
    }

    /// Runs until the producer is closed or dropped.
    pub(crate) async fn run(mut self) {
        let mut metadata = self.client.metadata_changes();
        // A metadata response may have arrived before this task first ran.
        metadata.mark_changed();
        let accumulator = Arc::clone(&self.accumulator);
        loop {
            // Set the flag before checking the queues: a record that arrives after the check sees it and wakes this
            // task.
            accumulator.sender_idle.store(true, Ordering::Release);
            self.register_partitions();
            let now = self.client.env().now();
            let mut next = Earliest(self.dispatch(now));
            next.add(self.refresh_if_late(now));
            let next = next.0;
            let linger = Duration::from_millis(accumulator.config.linger_ms);
            if next.is_some_and(|next| next <= now + linger) {
                accumulator.sender_idle.store(false, Ordering::Release);
            }
            let timer = sleep_until_some(next);
            tokio::select! {
                biased;
                () = self.closing.cancelled() => break,
                Some(event) = self.pending.next() => {
                    self.handle(event);
                    while let Some(Some(event)) = futures_util::FutureExt::now_or_never(self.pending.next()) {
                        self.handle(event);
                    }
                }
                () = accumulator.wake_sender.notified() => {}
                changed = metadata.changed() => if changed.is_ok() {
                    self.update_topics();
                    self.leave_former_leaders();
                },
                () = timer => {}
            }
        }
        self.fail_everything(&ClientError::Closed);
    }

    /// Registers partitions that have something to send.
    fn register_partitions(&mut self) {
        for queue in self.accumulator.take_announced() {
            let index = self.index(queue);
            self.activate(index);
        }
    }

    fn index(&mut self, queue: Arc<PartitionQueue>) -> usize {
        let key = (Arc::clone(&queue.topic), queue.partition);
        let partitions = &mut self.partitions;
        *self.indexes.entry(key).or_insert_with(|| {
            partitions.push(PartitionState::new(queue));
            partitions.len() - 1
        })
    }

    fn activate(&mut self, index: usize) {
        let partition = &mut self.partitions[index];
        if !partition.active {
            partition.active = true;
            self.active.push(index);
        }
    }

    fn update_topics(&mut self) {
        let image = self.client.metadata();
        let mut unknown = false;
        for topic in self.accumulator.topics() {
            if let Some(error) = &image.authentication_error {
                self.accumulator.update_topic(&topic, Err(error));
            } else if let Some(metadata) = image.topics.get(&topic.name) {
                self.accumulator.update_topic(&topic, metadata.as_ref().map(|topic| &**topic));
            }
            // These batches have no leader, and would wait for one until they expire.
            if let Some(error) = image.authorization_error(&topic.name) {
                self.fail_where(|sender, index| sender.partitions[index].queue.topic == topic.name, error);
            }
            unknown |= matches!(**topic.partitions.load(), Partitions::Unknown);
        }
        if unknown {
            self.refresh_later();
        }
    }

    fn refresh_later(&mut self) {
        let pause = Duration::from_millis(self.client.config().retry_backoff_ms);
        let at = self.client.env().now() + pause;
        self.metadata_not_before.get_or_insert(at);
    }

    /// Returns whether a node has not answered for so long that it may be paused or cut off.
    fn is_late(&self, node: i32) -> bool {
        self.client.existing_connection(node, Lane::General).is_some_and(|connection| connection.is_late())
    }

    /// Keeps the metadata current while a response is late. Returns when to check again.
    fn refresh_if_late(&mut self, now: Instant) -> Option<Instant> {
        if self.requests.is_empty() {
            self.next_late_check = None;
            return None;
        }
        let due = *self.next_late_check.get_or_insert(now + LATE_AFTER);
        if due <= now {
            self.next_late_check = Some(now + LATE_REFRESH);
            if self.requests.values().any(|(node, _)| self.is_late(*node)) {
                self.client.request_refresh();
            }
        }
        self.next_late_check
    }

    /// Fails the late requests to nodes that no longer lead their partitions, so that they are sent to the new leaders.
    fn leave_former_leaders(&self) {
        for (node, batches) in self.requests.values() {
            let has_moved =
                |(index, _): &(usize, Sealed)| self.leader(*index).is_some_and(|now| now != *node);
            if self.is_late(*node) && batches.iter().any(has_moved) {
                self.client.disconnect(*node, Lane::General);
            }
        }
    }

    /// Sends all batches that are due. Returns when to check again if nothing else happens.
    fn dispatch(&mut self, now: Instant) -> Option<Instant> {
        let mut next = Earliest::default();
        if self.metadata_not_before.is_some_and(|at| at <= now) {
            self.metadata_not_before = None;
            self.client.request_refresh();
        }
        next.add(self.metadata_not_before);
        self.expire(now, &mut next);
        if self.active.is_empty() {
            return next.0;
        }
        if !self.prepare_identity(now, &mut next) {
            return next.0;
        }
        // Several rounds, because each request contains at most one batch per partition.
        while self.dispatch_round(now, &mut next) {}
        next.0
    }

    /// Sends at most one request per node. Returns whether another round may send more.
    fn dispatch_round(&mut self, now: Instant, next: &mut Earliest) -> bool {
        let mut by_node: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
        let skip_linger = self.should_skip_linger();
        let mut indexes = std::mem::take(&mut self.active);
        // Rotate the order, so that full requests do not always leave out the same partitions.
        if !indexes.is_empty() {
            indexes.rotate_left(1);
        }
        // The partitions that stay active move to the front of the list.
        let mut kept = 0;
        for position in 0..indexes.len() {
            let index = indexes[position];
            match self.readiness(index, now, skip_linger) {
                Readiness::NoIdentity => {}
                Readiness::Nothing => {
                    let partition = &mut self.partitions[index];
                    partition.active = !partition.outstanding.is_empty();
                    if !partition.active {
                        continue;
                    }
                }
                Readiness::At(at) => next.add(Some(at)),
                Readiness::Now => match self.leader(index) {
                    Some(node) => by_node.entry(node).or_default().push(index),
                    None => self.refresh_later(),
                },
            }
            indexes[kept] = index;
            kept += 1;
        }
        indexes.truncate(kept);
        indexes.append(&mut self.active);
        self.active = indexes;
        next.add(self.metadata_not_before);
        let mut again = false;
        for (node, indexes) in by_node {
            if let Some(connection) = self.usable_connection(node, next) {
                again |= self.send(node, &connection, &indexes, now);
            }
        }
        again
    }

    fn should_skip_linger(&self) -> bool {
        self.accumulator.flushes.load(Ordering::Acquire) > 0
            || self.accumulator.waiting_for_memory.load(Ordering::Acquire) > 0
    }

    fn readiness(&mut self, index: usize, now: Instant, skip_linger: bool) -> Readiness {
        // `expire` only runs periodically, so check here too. An overdue retry would be reported as timed out right
        // after it is sent, although the broker may store it.
        self.expire_retries(index, now);
        let partition = &mut self.partitions[index];
        partition.resolve();
        if partition.bump && partition.on_wire == 0 {
            self.bump(index);
            // The new identity applies from the next round on.
            return Readiness::At(now);
        }
        let one_at_a_time = self.accumulator.config.max_in_flight_requests_per_connection == 1;
        let partition = &mut self.partitions[index];
        let waits = partition.not_before.filter(|at| *at > now);
        if !partition.retry.is_empty() {
            return match waits {
                Some(at) => Readiness::At(at),
                None if partition.may_retry() => Readiness::Now,
                None => Readiness::Nothing,
            };
        }
        // Always the newest identity. If a partition returned to an earlier epoch, its sequence would restart at 0, and
        // the broker could drop the next batch as a duplicate.
        let identity = match self.transactions {
            None => self.identity,
            Some(_) => partition.joined_as(),
        };
        match (partition.queue.readiness(now, &self.accumulator.config, skip_linger), identity) {
            (Readiness::Nothing, _) => Readiness::Nothing,
            (_, None) => Readiness::NoIdentity,
            (_, Some(identity)) if !partition.may_send_new(identity, one_at_a_time) => Readiness::Nothing,
            (Readiness::Now, _) => waits.map_or(Readiness::Now, Readiness::At),
            (later, _) => later,
        }
    }

    fn leader(&self, index: usize) -> Option<i32> {
        let queue = &self.partitions[index].queue;
        self.client.metadata().leader(&queue.topic, queue.partition)
    }

    /// Returns an open connection with room for another request; starts connecting if there is none. During a throttle
    /// time, batches stay in their queues, where they can grow and expire.
    fn usable_connection(&mut self, node: i32, next: &mut Earliest) -> Option<Arc<Connection>> {
        let state = self.nodes.entry(node).or_default();
        if state.in_flight >= self.accumulator.config.max_in_flight_requests_per_connection
            || state.connecting
        {
            return None;
        }
        if let Some(connection) = self.client.existing_connection(node, Lane::General) {
            let throttled_until = connection.throttled_until();
            next.add(throttled_until);
            return if throttled_until.is_some() { None } else { Some(connection) };
        }
        state.connecting = true;
        let client = self.client.clone();
        self.pending.push(Box::pin(async move {
            let outcome = client.node_connection(node, Lane::General).await.map(drop);
            Event::Connected { node, outcome }
        }));
        None
    }

    /// Sends one batch of each partition in one request, up to the size limit. Returns false if nothing was sent.
    fn send(&mut self, node: i32, connection: &Arc<Connection>, indexes: &[usize], now: Instant) -> bool {
        let limit = self.accumulator.config.max_request_size;
        let mut size = 0;
        let mut batches: Vec<(usize, Sealed)> = Vec::with_capacity(indexes.len());
        for &index in indexes {
            let Some(batch) = self.take(index, limit.saturating_sub(size), batches.is_empty()) else {
                continue;
            };
            size += batch.bytes.len() + PARTITION_OVERHEAD;
            self.partitions[index].on_wire += 1;
            batches.push((index, batch));
            if size >= limit {
                break;
            }
        }
        if batches.is_empty() {
            return false;
        }
        let request = self.request(&batches);
        let deadline =
            batches.iter().map(|(_, batch)| batch.created).min().unwrap_or(now) + self.delivery_timeout();
        let timeout =
            self.client.config().request_timeout().min(deadline - now).max(Duration::from_millis(1));
        match self.submit(connection, &request, timeout) {
            Ok(answer) => {
                self.nodes.entry(node).or_default().in_flight += 1;
                let request = self.next_request;
                self.next_request += 1;
                self.requests.insert(request, (node, batches));
                self.pending
                    .push(Box::pin(async move { Event::Answered { node, request, outcome: answer.await } }));
                true
            }
            Err(error) => {
                self.request_failed(batches, &error);
                false
            }
        }
    }

    /// Returns the next batch of a partition, if it fits: a retry, or else a new batch.
    fn take(&mut self, index: usize, limit: usize, any_size: bool) -> Option<Sealed> {
        let partition = &mut self.partitions[index];
        if let Some(first) = partition.retry.front() {
            if !any_size && first.bytes.len() + PARTITION_OVERHEAD > limit {
                return None;
            }
            let mut batch = partition.retry.pop_front()?;
            partition.restamp(&mut batch);
            return Some(batch);
        }
        let batch = partition.queue.take(limit.saturating_sub(PARTITION_OVERHEAD), any_size)?;
        let unclaimed = batch.unclaimed();
        match partition.seal(batch) {
            Ok(sealed) => Some(sealed),
            Err(failure) => {
                let (batch, error) = *failure;
                let error = ClientError::Misuse(format!("a batch could not be encoded: {error}").into());
                self.transaction_failed(&error, false);
                self.unclaimed.add(unclaimed, &error);
                let result = DeliveryResult::Failed(error.clone());
                self.report_delivery(&batch.completion, Err(error), batch.tokens);
                self.accumulator.complete(&batch.completion, batch.id, batch.reserved, result);
                None
            }
        }
    }

    fn request(&self, batches: &[(usize, Sealed)]) -> ProduceRequest {
        let mut topics: Vec<TopicProduceData> = Vec::new();
        let mut indexes: BTreeMap<&str, usize> = BTreeMap::new();
        for (index, batch) in batches {
            let queue = &self.partitions[*index].queue;
            let topic = *indexes.entry(&queue.topic).or_insert_with(|| {
                topics.push(TopicProduceData { name: Str::from(&*queue.topic), ..Default::default() });
                topics.len() - 1
            });
            let records = Some(batch.bytes.clone());
            topics[topic].partition_data.push(PartitionProduceData { index: queue.partition, records });
        }
        ProduceRequest {
            transactional_id: self.transactions.as_ref().map(|transactions| transactions.id().clone()),
            acks: self.accumulator.config.acks.wire(),
            timeout_ms: self.client.config().request_timeout_ms as i32,
            topic_data: topics,
        }
    }

    #[expect(clippy::type_complexity, reason = "a boxed future, named nowhere else")]
    fn submit(
        &self,
        connection: &Connection,
        request: &ProduceRequest,
        timeout: Duration,
    ) -> Result<Pin<Box<dyn Future<Output = Result<Option<ProduceResponse>, ClientError>> + Send>>, ClientError>
    {
        let newest = match &self.transactions {
            Some(transactions) if !transactions.uses_transactions_v2() => {
                FIRST_TRANSACTIONS_PRODUCE_VERSION_MAX
            }
            _ => PRODUCE_VERSION_MAX,
        };
        let version = connection.version_of::<ProduceRequest>(newest)?;
        if self.accumulator.config.acks == Acks::None {
            let written = connection.submit_without_response(request, version, timeout)?;
            return Ok(Box::pin(async move { written.await.map(|()| None) }));
        }
        let answer = connection.submit(request, version, timeout)?;
        Ok(Box::pin(async move { answer.await.map(Some) }))
    }
}

#[derive(Default)]
struct Earliest(Option<Instant>);

impl Earliest {
    fn add(&mut self, at: Option<Instant>) {
        self.0 = match (self.0, at) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
    }
}
