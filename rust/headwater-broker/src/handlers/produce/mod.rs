//! Produce: validates batches, appends them, and responds when they are as durable as `acks` requires. Batches are
//! stored as sent, unless the topic's `compression.type` sets another codec.
//!
//! ```text
//!   find the partition ─▶ check (no lock) ─▶ append (arrival order) ─▶ wait ─▶ answer, except with acks=0
//!                                                                        │
//!                             acks=1 and 0: until the leader has the batch on stable storage
//!                             acks=all:     for the high watermark
//! ```
//!
//! With acks=0 the connection's next Produce request starts at once, but requests that could read the records wait
//! until they are stored. With `headwater.flush=none`, acks=1 and acks=0 do not wait.
//!
//! Before the first batch of a transaction in a partition is appended, the transaction coordinator must confirm it.

mod batch;
mod legacy;
mod response;
mod transaction;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_access::QuotaKind;
use headwater_env::Env;
use headwater_log::{AppendError, Appended, Confirmation, Origin};
use headwater_protocol::messages::produce::{ProduceRequest, TopicProduceData};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::Uuid;
use headwater_registry::{Service, TOPIC as SCHEMAS};
pub(crate) use legacy::reject;
use response::{Rejection, Target};
use tokio::time::Instant;

use super::mirrors::writable_epoch;
use super::transactions::may_write;
use super::{HandlerResult, is_internal};
use crate::budgets::TopicLedger;
use crate::cluster::Cluster;
use crate::coordinator::TransactionCoordinator;
use crate::handlers::error_codes;
use crate::metrics::Metrics;
use crate::partition::{Acks, LocalPartitions, Partition, PartitionTable, WriteError};
use crate::request::authorize::{Operation, Resource, authorize, is_allowed};
use crate::request::call::Call;
use crate::request::context::{Order, RequestContext};
use crate::request::rejected::{Attempt, Sequences};
use crate::request::reply::{HandlerError, Reply};
use crate::server::quotas::QuotaUsage;

/// Wait for all in-sync replicas.
const ACKS_ALL: i16 = -1;
/// Send no response.
const ACKS_NONE: i16 = 0;
/// How long a batch may take to reach the leader's disk with acks=1 and acks=0. The timeout of the request is meant
/// for replication, and some clients set it to 0 in this case.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(30);
/// How many batches of a request are checked before other tasks can run.
const BATCHES_PER_TURN: usize = 16;
/// The memory that a request keeps for each partition until it is answered.
const PARTITION_BYTES: usize = 256;
/// From this version on topics are given by id.
const TOPIC_IDS_SINCE: i16 = 13;

/// The parameters shared by all batches of a request.
struct ProduceParams {
    acks: Acks,
    transactional_id: Option<Str>,
    now_ms: i64,
}

/// The part of a request for one partition.
struct Entry {
    target: Target,
    /// `None` unless the producer is idempotent.
    sequences: Option<Sequences>,
    write: Result<Write, Rejection>,
}

/// A batch and the partition that it is sent to.
struct Write {
    partition: Arc<Partition>,
    records: Bytes,
    /// The answer of the transaction coordinator, if it was already asked.
    confirmed: Option<Result<Confirmation, Rejection>>,
}

/// A batch in the leader's log.
struct AppendedBatch {
    partition: Arc<Partition>,
    /// The leader epoch of the append. If it is older than the actual one, the producer has to retry.
    epoch: i32,
    appended: Appended,
}

/// The parts of the broker that Produce uses.
pub(crate) struct Parts<'a> {
    pub(super) env: &'a Env,
    pub(super) cluster: &'a Cluster,
    pub(super) partitions: &'a LocalPartitions,
    pub(super) transactions: &'a TransactionCoordinator,
    pub(super) topic_ledger: &'a TopicLedger,
    pub(super) quotas: &'a QuotaUsage,
    pub(super) metrics: &'a Metrics,
    pub(super) registry: Option<&'a Service>,
}

/// Handles a Produce request.
pub(crate) async fn handle(mut call: Call, request: ProduceRequest, parts: &Parts<'_>) -> HandlerResult {
    let has_response = request.acks != ACKS_NONE;
    let (acks, timeout) = match request.acks {
        ACKS_ALL => (Acks::All, Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0))),
        _ => (Acks::Leader, LEADER_WAIT_MAX),
    };
    let deadline = parts.env.now() + timeout;
    let bytes: usize = batches(&request).map(Bytes::len).sum();
    call.throttle(parts.quotas.charge(call.context.quota(QuotaKind::Produce), bytes as f64));
    let kept = |topic: &TopicProduceData| topic.name.len() + topic.partition_data.len() * PARTITION_BYTES;
    let mut kept = request.topic_data.iter().map(kept).sum::<usize>()
        + request.transactional_id.as_deref().map_or(0, str::len);
    call.keep(kept)?;
    let valid = check_request(&call.context, &request);
    // Names are copied out of the request's buffer, so that its records can be modified in place.
    let transactional_id = request.transactional_id.map(|id| id.detach());
    let params = ProduceParams { acks, transactional_id, now_ms: parts.env.time_range().latest_ms };
    let mut entries = find_partitions(&call.context, parts.partitions, request.topic_data, &valid);
    let order = (!has_response).then(|| call.order.clone());
    let _hold = order.as_ref().map(Order::hold_readers);

    // No waiting before the last append, except to join a transaction or to check a batch on the blocking pool. The
    // connection's next request is then held back.
    join_transaction(&call, parts.transactions, &params, &mut entries).await;
    let mut written = Vec::with_capacity(entries.len());
    for (index, Entry { target, sequences, write }) in (1..).zip(entries) {
        if index % BATCHES_PER_TURN == 0 {
            let _hold = call.order.hold();
            tokio::task::yield_now().await;
        }
        let rejected = &call.context.connection.rejected_batches;
        let attempt = sequences.map_or(Attempt::First, |batch| rejected.lock().take(&target, batch));
        let outcome = match write {
            Ok(write) => {
                let metrics = write.partition.topic_metrics().clone();
                metrics.produces.inc();
                let appended = append_in_order(&call, parts, &params, write, attempt).await;
                if appended.is_err() {
                    metrics.produces_failed.inc();
                }
                appended
            }
            Err(rejection) => Err(rejection),
        };
        if let Err(rejection) = &outcome {
            if let Some(batch) = sequences {
                rejected.lock().insert(&target, batch, rejection.code);
            }
            kept += rejection.bytes_in_memory();
            call.keep(kept)?;
        }
        written.push((target, outcome));
    }
    call.release_memory();

    // Wait for the last append first: logs are flushed in order, so the earlier ones are then usually done.
    let mut outcomes = Vec::with_capacity(written.len());
    for (target, written) in written.into_iter().rev() {
        let outcome = match written {
            Ok(written) => acknowledged(parts.partitions, written, acks, deadline).await,
            Err(rejection) => Err(rejection),
        };
        outcomes.push((target, outcome));
    }
    outcomes.reverse();
    if has_response {
        return call.reply(&response::response(&call, parts.cluster, outcomes));
    }
    // Closing the connection is the only way to report an error to a producer that expects no response.
    match outcomes.iter().any(|(_, outcome)| outcome.is_err()) {
        true => Err(HandlerError::Disconnect("produce request with acks=0 failed")),
        false => Ok(Reply::none(call.throttle_ms())),
    }
}

/// Returns an error if the whole request is invalid or not authorized.
fn check_request(context: &RequestContext, request: &ProduceRequest) -> Result<(), Rejection> {
    if !(ACKS_ALL..=1).contains(&request.acks) {
        return Err(Rejection::new(ErrorCode::InvalidRequiredAcks, "acks must be -1, 0 or 1"));
    }
    match &request.transactional_id {
        Some(id) if !may_write(context, id) => Err(ErrorCode::TransactionalIdAuthorizationFailed.into()),
        None if batches(request).any(|batch| transaction::producer_of(batch).is_some()) => {
            let message = "transactional batch in a request without a transactional id";
            Err(Rejection::new(ErrorCode::TransactionalIdAuthorizationFailed, message))
        }
        _ => Ok(()),
    }
}

fn batches(request: &ProduceRequest) -> impl Iterator<Item = &Bytes> {
    request.topic_data.iter().flat_map(|topic| &topic.partition_data).flat_map(|data| &data.records)
}

/// Finds the partition of each batch, if the request is `valid`.
fn find_partitions(
    context: &RequestContext,
    partitions: &LocalPartitions,
    topics: Vec<TopicProduceData>,
    valid: &Result<(), Rejection>,
) -> Vec<Entry> {
    let table = partitions.table();
    let mut entries = Vec::new();
    for topic in topics {
        let name = topic.name.detach();
        let allowed = valid.clone().and_then(|()| allowed_topic(context, &table, &name, topic.topic_id));
        for data in topic.partition_data {
            let target = Target { topic: name.clone(), topic_id: topic.topic_id, index: data.index };
            let find = |name| partitions.led_in(&table, name, data.index).map_err(error_codes::unavailable);
            let found = allowed.clone().and_then(|name| Ok(find(name)?));
            let records = data.records.unwrap_or_default();
            let sequences = Sequences::of(&records);
            let write = found.map(|partition| Write { partition, records, confirmed: None });
            entries.push(Entry { target, sequences, write });
        }
    }
    entries
}

/// Returns the name of a topic, if the client may write to it.
fn allowed_topic<'a>(
    context: &RequestContext,
    table: &'a PartitionTable,
    name: &'a str,
    id: Uuid,
) -> Result<&'a str, Rejection> {
    let topic = match context.api_version {
        TOPIC_IDS_SINCE.. => &table.find_id(id).map_err(error_codes::unavailable)?.name,
        _ => name,
    };
    if !authorize(context, Operation::Write, Resource::Topic(topic)) {
        return Err(ErrorCode::TopicAuthorizationFailed.into());
    }
    // An invalid record in an internal topic would stop its coordinator permanently. So there is no exception for the
    // client id `__admin_client`, which Kafka has but none of its tools uses.
    if is_internal(topic) {
        let message = "clients cannot write to internal topics";
        return Err(Rejection::new(ErrorCode::InvalidTopicException, message));
    }
    Ok(topic)
}

/// Adds the partitions of a request to its transaction in one call, because each call costs a record in the
/// coordinator's log. A single partition joins when its batch is appended.
async fn join_transaction(
    call: &Call,
    transactions: &TransactionCoordinator,
    params: &ProduceParams,
    entries: &mut [Entry],
) {
    let Some(id) = params.transactional_id.as_deref() else { return };
    if entries.len() <= 1 {
        return;
    }
    let mut found: Vec<&mut Write> =
        entries.iter_mut().filter_map(|entry| entry.write.as_mut().ok()).collect();
    let batches = found.iter().map(|write| (&*write.partition, &write.records[..])).collect();
    for (index, confirmed) in transaction::join(call, transactions, id, batches).await {
        found[index].confirmed = Some(confirmed);
    }
}

/// Rejects a direct write to `_schemas` while the built-in registry uses it. Such a write could replace any schema, and
/// `Write` on all topics is a common ACL. Another registry that has the topic to itself is not affected.
async fn protect_schemas(call: &Call, registry: &Service) -> Result<(), Rejection> {
    if is_allowed(&call.context, Operation::Alter, Resource::Cluster) {
        return Ok(());
    }
    let _hold = call.order.hold();
    if !registry.is_in_use().await.ok_or(ErrorCode::NotLeaderOrFollower)? {
        return Ok(());
    }
    call.context.connection.log_denial(Operation::Write, Resource::Topic(SCHEMAS));
    let message =
        "the schema registry uses this topic, so a direct write needs Alter on the cluster; use its API";
    Err(Rejection::new(ErrorCode::TopicAuthorizationFailed, message))
}

/// Appends a batch, unless it has overtaken one that its producer must send again. See [`crate::request::rejected`].
async fn append_in_order(
    call: &Call,
    parts: &Parts<'_>,
    params: &ProduceParams,
    write: Write,
    attempt: Attempt,
) -> Result<AppendedBatch, Rejection> {
    let too_early = |code| Rejection::new(code, "an earlier batch of this producer must be sent again first");
    if let Attempt::AfterRejected(code) = attempt {
        return Err(too_early(code));
    }
    let outcome = append(call, parts, params, write).await;
    // librdkafka can send a batch to the new leader just before it learns that the old leader has rejected the batch
    // before it. After a retriable error, it sends both in order. If the gap is real, the retry reports it.
    let has_gap =
        outcome.as_ref().is_err_and(|rejection| rejection.code == ErrorCode::OutOfOrderSequenceNumber);
    if has_gap && attempt == Attempt::First && call.context.connection.is_from_librdkafka() {
        return Err(too_early(ErrorCode::NotLeaderOrFollower));
    }
    outcome
}

/// Checks a batch and appends it to the leader's log.
async fn append(
    call: &Call,
    parts: &Parts<'_>,
    params: &ProduceParams,
    write: Write,
) -> Result<AppendedBatch, Rejection> {
    let Write { partition, records, confirmed } = write;
    if let Some(registry) = parts.registry
        && &*partition.id().topic == SCHEMAS
    {
        protect_schemas(call, registry).await?;
    }
    let settings = partition.settings();
    let version = call.version();
    let now_ms = params.now_ms;
    let mut batch = match batch::validate_quickly(&records, &settings, now_ms) {
        Some(valid) => batch::convert(records, &valid?, &settings, version)?,
        None => {
            let _hold = call.order.hold();
            Box::pin(batch::check_in_turn(parts.env, call, records, settings, now_ms)).await?
        }
    };
    TopicLedger::check_producer(call.user(), &partition, &batch)
        .map_err(|error| Rejection::new(ErrorCode::PolicyViolation, error.to_string()))?;
    let producer = transaction::producer_of(&batch);
    let mut origin = match producer {
        Some(_) => Origin::ClientInTransaction(confirmed.transpose()?),
        None => Origin::Client,
    };
    let (epoch, appended) = loop {
        let epoch = writable_epoch(parts.partitions, &partition)
            .map_err(|(code, message)| Rejection::new(code, message))?;
        match (partition.append_in(epoch, &mut batch, origin, params.acks, now_ms), producer) {
            // This is the first batch, or the transaction has ended since it was confirmed. In the second case the
            // coordinator rejects the batch or counts it towards the next transaction.
            (Err(WriteError::Append(AppendError::UnconfirmedTransaction { .. })), Some(producer)) => {
                if !partition.log().has_producer(producer.id) {
                    // The log now waits for this producer, whether it is confirmed or not.
                    parts.topic_ledger.charge_producer(call.user(), &partition);
                }
                // Hold back the connection's next request: it must not overtake this batch.
                let _hold = call.order.hold();
                let id = params.transactional_id.as_deref().unwrap_or_default();
                let confirmation = transaction::confirm(call, parts, id, producer, partition.id()).await?;
                origin = Origin::ClientInTransaction(Some(confirmation));
            }
            (Err(error), _) => return Err(Rejection::of_append(error, &call.context, parts.partitions)),
            (Ok(appended), _) => break (epoch, appended),
        }
    };
    if appended.is_new_producer {
        parts.topic_ledger.charge_producer(call.user(), &partition);
    }
    if !appended.duplicate {
        let records = appended.last_offset.abs_diff(appended.first_offset) + 1;
        let bytes = batch.len() as u64;
        parts.metrics.produced_records.inc_by(records);
        parts.metrics.produced_bytes.inc_by(bytes);
        partition.topic_metrics().records_in.inc_by(records);
        partition.topic_metrics().bytes_in.inc_by(bytes);
    }
    Ok(AppendedBatch { partition, epoch, appended })
}

/// Waits until enough replicas have the batch, the partition is gone, or the deadline has passed.
async fn acknowledged(
    partitions: &LocalPartitions,
    written: AppendedBatch,
    acks: Acks,
    deadline: Instant,
) -> Result<Appended, Rejection> {
    let AppendedBatch { partition, epoch, appended } = written;
    let acknowledged = partition.acknowledged(epoch, appended.last_offset + 1, acks);
    let code = match tokio::time::timeout_at(deadline, acknowledged).await {
        Ok(Ok(())) => return Ok(appended),
        Ok(Err(_)) if partitions.log_dir.failure().is_some() => ErrorCode::KafkaStorageError,
        Ok(Err(_)) => ErrorCode::NotLeaderOrFollower,
        Err(_) => ErrorCode::RequestTimedOut,
    };
    partition.topic_metrics().produces_failed.inc();
    Err(code.into())
}
