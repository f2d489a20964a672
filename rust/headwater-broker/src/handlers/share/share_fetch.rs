//! ShareFetch: acknowledges records and acquires others. As in Fetch, whole batches are ranges of segment files.
//!
//! A request that acquires nothing waits for new or released records. The next request of its session ends that wait,
//! so that a renewal does not queue behind it. `BatchSize` is advice that this broker does not need.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_coordinator::share::Demand;
use headwater_log::ReadError;
use headwater_protocol::messages::share_fetch::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, Retries, ShareFetchRequest,
    ShareFetchResponse, ShareFetchableTopicResponse,
};
use headwater_protocol::{ErrorCode, Message, Piece};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

pub(crate) use super::exchange::Parts;
use super::exchange::{Exchange, Received, STORE_WAIT_MAX, admit, find, invalid};
use super::to_wire;
use crate::handlers::fetch::{PARTITION_BYTES, WAIT_MAX, WAITING_BYTES, quota};
use crate::handlers::leader_hints::{Leader, LeaderEndpoint, LeaderHints};
use crate::handlers::{HandlerResult, error_codes};
use crate::request::call::Call;
use crate::request::context::Order;
use crate::request::reply::{Chunk, Failure, Reply};
use crate::share::{CUT_BYTES_MAX, Delivery, FINAL_EPOCH, PartitionId, Queue, Session};

/// The acquire mode in which `MaxRecords` is exact (KIP-1206).
const RECORD_LIMIT: i8 = 1;

/// How long a fetch waits for the stored state of a partition, even if it asks for less. An empty response would look
/// like an empty queue.
const START_WAIT: Duration = Duration::from_millis(500);

/// What the response says about a partition.
#[derive(Default)]
struct Answer {
    error: Option<Failure>,
    acknowledge_error: Option<Failure>,
    delivery: Option<Delivery>,
}

/// A request in progress.
struct Fetch {
    exchange: Exchange,
    /// All partitions of the session, in the order in which to try them.
    partitions: Vec<PartitionId>,
    /// The partitions that the request names, and those with records or an error.
    answers: BTreeMap<PartitionId, Answer>,
    notify: Arc<Notify>,
    /// Whether a record that must be alone was withheld from the consumer because it is busy.
    needs_idle_consumer: bool,
    /// Whether the response has such a record.
    is_alone: bool,
}

/// Handles a ShareFetch request.
pub(crate) async fn handle(mut call: Call, request: ShareFetchRequest, parts: &Parts<'_>) -> HandlerResult {
    let mut fetch = match Fetch::begin(&call, &request, parts) {
        Ok(fetch) => fetch,
        Err(error) => {
            let (error_code, error_message) = to_wire(Some(error));
            let throttle_time_ms = call.throttle_ms();
            return call.reply(&ShareFetchResponse {
                throttle_time_ms,
                error_code,
                error_message,
                ..Default::default()
            });
        }
    };
    let number = |value: i32| u64::try_from(value).unwrap_or(0);
    let allowance = quota::allowance(&call, parts.quotas);
    // With a quota, handle one fetch of the connection at a time, as Fetch does.
    let order = (allowance < u64::MAX).then(|| call.order.clone());
    let _hold = order.as_ref().map(Order::hold);
    let demand = Demand {
        holder: fetch.exchange.session.holder,
        records: request.max_records.into(),
        bytes: number(request.max_bytes.min(parts.config.int("fetch.max.bytes"))).min(allowance),
        is_record_limit: request.share_acquire_mode == RECORD_LIMIT,
        failures_max: i16::MAX,
        is_busy: request.is_busy,
        has_records: false,
        is_alone: false,
    };
    let bytes_min = number(request.min_bytes).min(demand.bytes);
    let deadline = parts.env.now() + Duration::from_millis(number(request.max_wait_ms)).min(WAIT_MAX);
    call.keep(WAITING_BYTES + (fetch.partitions.len() + fetch.answers.len()) * PARTITION_BYTES)?;
    drop(request);
    call.release_memory();
    if demand.records > 0 && demand.bytes > 0 && !fetch.partitions.is_empty() {
        fetch.acquire_or_wait(&call, parts, demand, bytes_min, deadline).await;
    }
    let deadline = parts.env.now() + STORE_WAIT_MAX;
    for (id, error) in fetch.exchange.confirm(deadline).await {
        fetch.answers.entry(id).or_default().acknowledge_error = Some(error);
    }
    let mut cut_bytes_left = CUT_BYTES_MAX;
    for answer in fetch.answers.values_mut() {
        if let Some(mut delivery) = answer.delivery.take() {
            parts.shares.cut(&mut delivery, call.user(), &mut cut_bytes_left).await;
            let is_stored =
                matches!(timeout_at(deadline, delivery.queue.stored(delivery.version)).await, Ok(Ok(())));
            answer.delivery = is_stored.then_some(delivery);
        }
    }
    fetch.respond(&mut call, parts)
}

impl Fetch {
    /// Checks the request, applies its acknowledgements, and updates the partitions of its session.
    fn begin(call: &Call, request: &ShareFetchRequest, parts: &Parts<'_>) -> Result<Fetch, Failure> {
        let member = admit(call, request.group_id.as_deref(), request.member_id.as_deref())?;
        let mut received = Received::default();
        let mut named = Vec::new();
        let epoch = request.share_session_epoch;
        for topic in &request.topics {
            for partition in &topic.partitions {
                let id = (topic.topic_id, partition.partition_index);
                named.push(id);
                for batch in &partition.acknowledgement_batches {
                    received.push(id, batch.first_offset, batch.last_offset, &batch.acknowledge_types);
                }
            }
        }
        if epoch == 0 && !received.is_empty() {
            return Err(invalid("the request that opens a session cannot acknowledge records"));
        }
        if request.is_renew_ack
            && [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records] != [0; 4]
        {
            return Err(invalid("a request that renews locks must set its wait and all its limits to 0"));
        }
        if !(0..=RECORD_LIMIT).contains(&request.share_acquire_mode) {
            return Err(invalid("unknown acquire mode"));
        }
        let exchange = Exchange::begin(call, parts, member, epoch, request.is_renew_ack, received)?;
        let forgotten = request.forgotten_topics_data.iter();
        let forgotten =
            forgotten.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)));
        let notify = Arc::new(Notify::new());
        let partitions = match epoch {
            FINAL_EPOCH => Vec::new(),
            _ => exchange.session.begin_fetch(&named, forgotten, &notify)?,
        };
        Ok(Fetch {
            exchange,
            partitions,
            answers: named.into_iter().map(|id| (id, Answer::default())).collect(),
            notify,
            needs_idle_consumer: false,
            is_alone: false,
        })
    }

    /// Returns when it has acquired records, a partition has an error, or the wait is over.
    async fn acquire_or_wait(
        &mut self,
        call: &Call,
        parts: &Parts<'_>,
        mut demand: Demand,
        bytes_min: u64,
        deadline: Instant,
    ) {
        let Fetch { exchange, partitions, answers, notify, needs_idle_consumer, is_alone } = self;
        let session = &exchange.session;
        let settings = &exchange.settings;
        let start_deadline = deadline.max(parts.env.now() + START_WAIT);
        let mut may_wait = false;
        let mut takes_one_partition = false;
        let rules = settings.rules();
        let failures_max =
            |queue: &Queue| parts.shares.sessions.failures_max(session, queue, &rules, parts.env.now());
        loop {
            let mut queues = find_queues(call, parts, session, partitions, answers);
            // A record that must be alone comes first, because any other would make the consumer busy.
            if session.is_headwater()
                && let Some(index) = queues
                    .iter()
                    .position(|(_, queue)| queue.has_last_delivery() && failures_max(queue) == i16::MAX)
            {
                if demand.is_busy { *needs_idle_consumer = true } else { queues.swap(0, index) }
            }
            // Before looking for records, so that no change in between is missed.
            let waiters: Vec<_> = if may_wait {
                queues.iter().map(|(_, queue)| queue.wait(notify)).collect()
            } else {
                Vec::new()
            };
            let is_starting = queues.iter().any(|(_, queue)| queue.is_starting());
            // Members that start together should share a small backlog, but all of them are assigned every partition.
            takes_one_partition |= is_starting && !demand.is_record_limit;
            let until = if is_starting { start_deadline } else { deadline };
            // An error ends the wait, once the other partitions can answer too.
            let mut is_last = parts.env.now() >= until || (queues.len() < partitions.len() && !is_starting);
            is_last |= bytes_min > 1
                && queues.iter().map(|(_, queue)| queue.available_bytes(settings, bytes_min)).sum::<u64>()
                    >= bytes_min;
            for (id, queue) in &queues {
                let has_enough = demand.records <= 0 || (takes_one_partition && demand.has_records);
                if has_enough || (bytes_min > 1 && !is_last) {
                    break;
                }
                demand.failures_max = failures_max(queue);
                match queue.acquire(session, settings, &mut demand, notify) {
                    Ok(None) => {}
                    Ok(delivery) => answers.entry(*id).or_default().delivery = delivery,
                    Err(error) => {
                        answers.entry(*id).or_default().error = Some(read_failure(parts, queue, &error));
                        is_last = true;
                    }
                }
            }
            if is_last || demand.has_records {
                *is_alone = demand.is_alone;
                // These do not end the wait, because they may pass, and clients would retry at once.
                for (id, problem) in queues.iter().filter_map(|(id, queue)| Some((*id, queue.problem()?))) {
                    answers.entry(id).or_default().error = Some(problem);
                }
                return;
            }
            // The first attempt registers no waiters, because under load it finds records.
            if !may_wait {
                may_wait = true;
                exchange.flush();
                continue;
            }
            // A queue that has reached its limit of work has already notified.
            tokio::task::yield_now().await;
            let _ = timeout_at(until, notify.notified()).await;
            drop(waiters);
            if !session.is_latest(notify) {
                return;
            }
        }
    }

    fn respond(self, call: &mut Call, parts: &Parts<'_>) -> HandlerResult {
        let acquisition_lock_timeout_ms = self.exchange.settings.lock_duration_ms;
        let mut response = ShareFetchResponse { acquisition_lock_timeout_ms, ..Default::default() };
        let settings = &self.exchange.settings;
        response.retries = self.exchange.session.is_headwater().then(|| Retries {
            delivery_count_limit: settings.delivery_count_limit,
            has_backoff: settings.backoff_ms > 0,
            has_dead_letters: settings.dead_letter_topic.is_some(),
            needs_idle_consumer: self.needs_idle_consumer,
            is_alone: self.is_alone,
        });
        let mut hints = LeaderHints::new(call, parts.cluster);
        let mut records = Vec::new();
        let mut bytes = 0;
        for ((topic_id, partition_index), answer) in self.answers {
            let mut data = PartitionData { partition_index, ..PartitionData::default() };
            (data.error_code, data.error_message) = to_wire(answer.error);
            (data.acknowledge_error_code, data.acknowledge_error_message) = to_wire(answer.acknowledge_error);
            let mut codes = [data.error_code, data.acknowledge_error_code].into_iter();
            let leader = codes.find_map(|code| hints.leader(("", topic_id), partition_index, code));
            let Leader { leader_id, leader_epoch } = leader.unwrap_or(Leader::UNKNOWN);
            data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
            let (acquired, batches) = answer.delivery.and_then(Delivery::send).unwrap_or_default();
            data.acquired_records.extend(acquired.iter().map(|range| AcquiredRecords {
                first_offset: range.offsets.start,
                last_offset: range.offsets.end - 1,
                delivery_count: range.delivery_count,
            }));
            bytes += batches.iter().map(|chunk| chunk.length() as u64).sum::<u64>();
            records.push(batches);
            match response.responses.last_mut() {
                Some(last) if last.topic_id == topic_id => last.partitions.push(data),
                _ => {
                    response.responses.push(ShareFetchableTopicResponse { topic_id, partitions: vec![data] })
                }
            }
        }
        let endpoint =
            |LeaderEndpoint { node_id, host, port, rack }| NodeEndpoint { node_id, host, port, rack };
        response.node_endpoints = hints.endpoints().map(endpoint).collect();
        parts.metrics.fetched_bytes.inc_by(bytes);
        parts.metrics.consumed_bytes.inc_by(bytes);
        quota::charge(call, parts.quotas, bytes);
        response.throttle_time_ms = call.throttle_ms();
        encode(call, &response, records)
    }
}

/// Returns the queues of partitions, and sets the errors of the others.
fn find_queues(
    call: &Call,
    parts: &Parts<'_>,
    session: &Session,
    partitions: &[PartitionId],
    answers: &mut BTreeMap<PartitionId, Answer>,
) -> Vec<(PartitionId, Arc<Queue>)> {
    for answer in answers.values_mut() {
        answer.error = None;
    }
    let user = &call.context.connection.usage().user;
    let mut queues = Vec::with_capacity(partitions.len());
    for &id in partitions {
        match find(call, parts, id).and_then(|partition| parts.shares.queue(session, &partition, user)) {
            Ok(queue) => queues.push((id, queue)),
            Err(error) => answers.entry(id).or_default().error = Some(error),
        }
    }
    queues
}

fn read_failure(parts: &Parts<'_>, queue: &Queue, error: &ReadError) -> Failure {
    let id = queue.partition.id();
    match error_codes::read(error) {
        // Only the log of a follower shrinks.
        ErrorCode::OffsetOutOfRange | ErrorCode::NotLeaderOrFollower => {
            (ErrorCode::NotLeaderOrFollower, None)
        }
        code => {
            tracing::warn!(partition = %id, %error, "cannot read partition");
            (error_codes::for_reader(code, parts.partitions, &id.topic, id.partition), None)
        }
    }
}

/// Encodes the response, and inserts the batches of each partition.
fn encode(call: &Call, response: &ShareFetchResponse, records: Vec<Vec<Chunk>>) -> HandlerResult {
    let mut writer = Reply::begin(&call.context)?;
    let lengths: Vec<Option<usize>> =
        records.iter().map(|batches| Some(batches.iter().map(Chunk::length).sum())).collect();
    writer.detach_records(lengths);
    response.encode(&mut writer, call.version())?;
    let mut records = records.into_iter().filter(|batches| !batches.is_empty());
    let mut chunks = Vec::new();
    for piece in writer.into_pieces() {
        match piece {
            Piece::Bytes(bytes) => chunks.push(Chunk::Bytes(bytes)),
            Piece::Detached(_) => chunks.extend(records.next().unwrap_or_default()),
        }
    }
    Ok(Reply { chunks: Some(chunks), throttle_ms: call.throttle_ms() })
}
