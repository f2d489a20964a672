//! Fetch: returns ranges of segment files, exactly as they are on disk.
//!
//! The first partition with records returns at least one batch, however large; the byte limits apply to everything
//! after it. A request that finds too little data waits until the high watermark of a partition advances, and reads
//! again.
//!
//! Followers use the same API, but read up to the log end. The offset they fetch from also shows the leader how far
//! they have replicated. If the request contains the epoch of the last fetched record, the response can contain the
//! offset at which the two logs diverge (KIP-595). Consumers may also read from a follower; see [`nearby`].

mod follower;
mod nearby;
pub(super) mod quota;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use follower::Follower;
use headwater_env::{DiskFile, Env};
use headwater_log::{EpochEnd, Isolation, Progress, Slice};
use headwater_protocol::messages::fetch::{
    AbortedTransaction, EpochEndOffset, FetchRequest, FetchResponse, FetchableTopicResponse,
    LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use headwater_protocol::{ErrorCode, Message, Piece, Str};
use headwater_record::Uuid;
use nearby::Location;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::HandlerResult;
use super::leader_hints::{Leader, LeaderEndpoint, LeaderHints};
use crate::cluster::Cluster;
use crate::cluster::isolation::SessionExpiry;
use crate::config::BrokerConfig;
use crate::fetch_sessions::{Answer, FetchSessions, Kind, PartitionFetch, TopicKey};
use crate::handlers::check_leader_epoch;
use crate::handlers::error_codes;
use crate::metrics::Metrics;
use crate::partition::{LocalPartitions, Partition, PartitionTable, Unavailable, Waiting};
use crate::replication::Throttle;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;
use crate::request::context::{Order, RequestContext};
use crate::request::reply::{Chunk, FileRange, HandlerError, Reply};
use crate::server::quotas::QuotaUsage;

/// From this version on topics are given by id.
const TOPIC_IDS_SINCE: i16 = 13;

/// From this version on errors can name the actual leader.
const LEADER_HINTS_SINCE: i16 = 16;

/// The isolation level that hides records of open and aborted transactions.
const READ_COMMITTED: i8 = 1;

/// While descriptors are scarce, slices up to this size are copied, so that their files can be closed at once.
const COPIED_BYTES_MAX: u64 = 64 << 10;

/// How many files one response keeps open while descriptors are scarce. The next fetch returns the other partitions.
const SCARCE_FILES_MAX: usize = 32;

/// The memory that a waiting request keeps, and what each partition adds.
pub(super) const WAITING_BYTES: usize = 5 << 10;
pub(super) const PARTITION_BYTES: usize = 384;

/// The longest time that a fetch waits. The broker stops reading from a connection with many waiting requests, so it
/// only notices that the client has left when they end.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(600);

/// The outcome of reading one partition.
struct PartitionRead {
    requested: PartitionFetch,
    partition: Option<Arc<Partition>>,
    outcome: Result<Slice, Rejection>,
    /// The bytes of the slice, if it no longer has its file.
    copied: Option<Bytes>,
    /// Whether the slice counts against the replication throttle.
    is_throttled: bool,
}

/// Why a partition returns no records.
enum Rejection {
    Error(ErrorCode),
    /// The offset is not in the log. Followers need the log start offset.
    OutOfRange {
        log_start: i64,
        high_watermark: i64,
    },
    /// The logs diverge here, and the client must truncate its log first.
    Diverging {
        end: EpochEnd,
        log_start: i64,
        high_watermark: i64,
    },
    /// The consumer should read from another replica.
    Redirect {
        node_id: i32,
        progress: Progress,
    },
}

impl From<ErrorCode> for Rejection {
    fn from(code: ErrorCode) -> Rejection {
        Rejection::Error(code)
    }
}

/// The limits and the isolation level of a request.
struct FetchParams {
    isolation: Isolation,
    bytes_max: u64,
    bytes_min: u64,
    /// Whether the consumer gets no records, because its quota is exceeded.
    is_withheld: bool,
    /// The follower that sent the request; `None` for consumers.
    follower: Option<Follower>,
    /// Where the consumer is.
    location: Location,
}

/// The parts of the broker that Fetch uses.
pub(crate) struct Parts<'a> {
    pub(super) env: &'a Env,
    pub(super) config: &'a BrokerConfig,
    pub(super) cluster: &'a Cluster,
    pub(super) partitions: &'a LocalPartitions,
    pub(super) session_expiry: &'a SessionExpiry,
    pub(super) fetch_sessions: &'a FetchSessions,
    pub(super) throttle: &'a Throttle,
    pub(super) quotas: &'a QuotaUsage,
    pub(super) metrics: &'a Metrics,
    pub(super) stop: &'a CancellationToken,
}

/// Handles a Fetch request.
pub(crate) async fn handle(mut call: Call, request: FetchRequest, parts: &Parts<'_>) -> HandlerResult {
    let uses_ids = call.version() >= TOPIC_IDS_SINCE;
    let report = follower::follower_report(&request, parts.env.awake_now());
    let follower_id = report.map(|report| report.node_id);
    if report.is_some() && call.context.connection.authorize_node(&call.context.access).is_err() {
        return call.reply(&follower::denial(&request));
    }
    let client = (call.context.connection.principal(), follower_id);
    let now_ms = parts.env.wall_ms();
    let (kind, requested) = match parts.fetch_sessions.begin(&request, uses_ids, client, now_ms) {
        Ok(begun) => begun,
        Err(code) => {
            let response = FetchResponse {
                error_code: code.code(),
                throttle_time_ms: call.throttle_ms(),
                ..FetchResponse::default()
            };
            return call.reply(&response);
        }
    };
    let follower = report.map(|report| Follower { report, changed: kind.changed() });
    let bytes_max = u64::try_from(request.max_bytes.min(parts.config.int("fetch.max.bytes"))).unwrap_or(0);
    let allowance = if follower.is_some() { u64::MAX } else { quota::allowance(&call, parts.quotas) };
    let bytes_max = bytes_max.min(allowance);
    // With a quota, handle one fetch of the connection at a time. Otherwise each of many waiting requests would get the
    // whole allowance.
    let order = (allowance < u64::MAX).then(|| call.order.clone());
    let _hold = order.as_ref().map(Order::hold);
    let params = FetchParams {
        is_withheld: allowance == 0,
        isolation: match request.isolation_level {
            _ if follower.is_some() => Isolation::LogEnd,
            READ_COMMITTED => Isolation::LastStable,
            _ => Isolation::HighWatermark,
        },
        bytes_max,
        // A minimum above the maximum could never be reached.
        bytes_min: u64::try_from(request.min_bytes).unwrap_or(0).min(bytes_max),
        location: if follower.is_some() { Location::Unknown } else { Location::of(&request, parts.config) },
        follower,
    };
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(WAIT_MAX);
    call.keep(WAITING_BYTES + requested.len() * PARTITION_BYTES + request.rack_id.len())?;
    drop(request);
    call.release_memory();
    let found = match &params.follower {
        Some(follower) => {
            follower::read_or_wait(&call, parts, (&kind, requested), (follower, &params), wait).await
        }
        None => {
            let found = read_or_wait(&call, parts, requested, &params, wait).await;
            let is_confirmed = !found.iter().any(|found| needs_confirmation(parts, found))
                || parts.session_expiry.confirm_metadata().await;
            let bytes = found.iter().flat_map(|found| &found.outcome).map(|slice| slice.length).sum();
            quota::charge(&mut call, parts.quotas, bytes);
            let found: Vec<PartitionRead> =
                found.into_iter().map(|found| withhold_if_outdated(parts, found, is_confirmed)).collect();
            for read in &found {
                count_for_consumer(parts.metrics, read);
            }
            found
        }
    };
    let answers: Vec<(PartitionFetch, Answer)> =
        found.iter().map(|found| (found.requested.clone(), answer(found, &params))).collect();
    let sessions = parts.fetch_sessions;
    let wants_session = matches!(kind, Kind::Full { .. });
    let (session_id, sent) = sessions
        .finish(kind, &answers, parts.env.wall_ms(), || (parts.env.random_u64() & 0x7fff_ffff) as i32);
    if wants_session && session_id == 0 {
        parts.metrics.fetch_sessions_rejected.inc();
    }
    parts.metrics.fetch_sessions.set(i64::try_from(sessions.count()).unwrap_or(i64::MAX));
    let found = found.into_iter().zip(sent).filter_map(|(found, sent)| sent.then_some(found)).collect();
    respond(&call, parts, session_id, found, &params)
}

fn count_for_consumer(metrics: &Metrics, found: &PartitionRead) {
    let Some(topic) = found.partition.as_deref().map(Partition::topic_metrics) else { return };
    topic.fetches.inc();
    match &found.outcome {
        Ok(slice) if !slice.is_empty() => {
            topic.bytes_out.inc_by(slice.length);
            metrics.consumed_bytes.inc_by(slice.length);
        }
        Err(Rejection::Error(_)) => {
            topic.fetches_failed.inc();
        }
        _ => {}
    }
}

/// Reads the partitions of a consumer's request. If that finds too little data, waits for more until `wait` has
/// elapsed.
async fn read_or_wait(
    call: &Call,
    parts: &Parts<'_>,
    requested: Vec<PartitionFetch>,
    params: &FetchParams,
    wait: Duration,
) -> Vec<PartitionRead> {
    let mut found = read_all(&call.context, parts, requested, params);
    if wait.is_zero() || found.is_empty() || is_enough(&found, params) {
        return found;
    }
    let deadline = parts.env.now() + wait;
    let notify = Arc::new(Notify::new());
    loop {
        // Register the waiters before reading, so that no change in between is missed.
        let waiters: Vec<Waiting> =
            found.iter().filter_map(|found| register_waiter(found, &notify)).collect();
        let requested = found.into_iter().map(|found| found.requested).collect();
        found = read_all(&call.context, parts, requested, params);
        if is_enough(&found, params) {
            return found;
        }
        tokio::select! { biased;
            () = notify.notified() => {}
            () = tokio::time::sleep_until(deadline) => return found,
            () = parts.stop.cancelled() => return found,
        }
        drop(waiters);
    }
}

/// Returns whether the answer resets a consumer, which would be wrong if another replica had become the leader.
fn needs_confirmation(parts: &Parts<'_>, found: &PartitionRead) -> bool {
    let is_beyond_end = match &found.outcome {
        Err(Rejection::OutOfRange { log_start, .. }) => found.requested.offset >= *log_start,
        outcome => matches!(outcome, Err(Rejection::Diverging { .. })),
    };
    let is_replicated = |partition: &Arc<Partition>| {
        let image = parts.cluster.controller.image();
        let id = partition.id();
        let known = image.topics.partition(&id.topic, id.partition);
        known.is_some_and(|known| known.leader == parts.cluster.node_id && known.replicas.len() > 1)
    };
    is_beyond_end && found.partition.as_ref().is_some_and(is_replicated)
}

/// Replaces an answer that moves a consumer, or that tells it that it has read everything, with a retriable error if
/// this broker may not have all committed records. Records are returned in any case, because they are committed.
fn withhold_if_outdated(parts: &Parts<'_>, found: PartitionRead, is_confirmed: bool) -> PartitionRead {
    let Some(partition) = &found.partition else { return found };
    let still_leads = || parts.session_expiry.still_leads(&partition.id().topic, partition.id().partition);
    let code = match &found.outcome {
        _ if !is_confirmed && needs_confirmation(parts, &found) => Some(ErrorCode::NotLeaderOrFollower),
        Ok(slice) if !slice.is_empty() => None,
        Ok(slice) if partition.leader_followed().is_some() => {
            (slice.progress.high_watermark < found.requested.offset).then_some(ErrorCode::OffsetNotAvailable)
        }
        Ok(_) | Err(Rejection::OutOfRange { .. } | Rejection::Diverging { .. }) => {
            (!still_leads()).then_some(ErrorCode::NotLeaderOrFollower)
        }
        Err(Rejection::Error(_) | Rejection::Redirect { .. }) => None,
    };
    match code {
        Some(code) => PartitionRead { outcome: Err(code.into()), ..found },
        None => found,
    }
}

/// Registers `notify` to be woken when more records of the partition become visible to consumers.
fn register_waiter(found: &PartitionRead, notify: &Arc<Notify>) -> Option<Waiting> {
    let (Some(partition), Ok(slice)) = (&found.partition, &found.outcome) else { return None };
    Some(partition.wait_for(slice.progress.high_watermark + 1, notify))
}

/// Whether to respond now: there is enough data, or an error, or records at the end of a closed segment. A read never
/// continues into the next segment, so waiting would not add any.
fn is_enough(found: &[PartitionRead], params: &FetchParams) -> bool {
    let mut bytes = 0;
    for found in found {
        match &found.outcome {
            Ok(slice) if slice.sealed && !slice.is_empty() => return true,
            Ok(slice) => bytes += slice.length,
            Err(_) => return true,
        }
    }
    bytes >= params.bytes_min
}

fn read_all(
    context: &RequestContext,
    parts: &Parts<'_>,
    requested: Vec<PartitionFetch>,
    params: &FetchParams,
) -> Vec<PartitionRead> {
    let table = parts.partitions.table();
    let mut left = params.bytes_max;
    let mut left_if_throttled = None;
    let mut is_first = !params.is_withheld;
    let mut scarce_files = 0;
    let mut found = Vec::with_capacity(requested.len());
    let mut last_topic = None;
    for requested in requested {
        if params.follower.is_none() && !may_read(context, &table, &requested.topic, &mut last_topic) {
            let outcome = Err(ErrorCode::TopicAuthorizationFailed.into());
            found.push(PartitionRead {
                requested,
                partition: None,
                outcome,
                copied: None,
                is_throttled: false,
            });
            continue;
        }
        let partition = find(parts, &table, &requested, &params.location);
        let is_throttled = match (&partition, &params.follower) {
            (Ok(partition), Some(follower)) => partition.is_throttled_for(follower.report.node_id),
            _ => false,
        };
        let allowance = match is_throttled {
            true => *left_if_throttled.get_or_insert_with(|| parts.throttle.allowance()),
            false => u64::MAX,
        };
        let limit = (left.min(allowance), is_first && allowance > 0);
        let mut outcome = match &partition {
            Ok(partition) => read(parts, partition, &requested, params, limit),
            Err(error) => Err(error_codes::unavailable(*error).into()),
        };
        if let Err(Rejection::Error(code)) = &mut outcome {
            let topic = match &requested.topic {
                TopicKey::Name(name) => table.topic(name),
                TopicKey::Id(id) => table.topic_by_id(*id),
            };
            if let Some(topic) = topic {
                *code = error_codes::for_reader(*code, parts.partitions, &topic.name, requested.partition);
            }
        }
        let copied = outcome.as_mut().ok().and_then(copy_if_scarce);
        if let Ok(slice) = &outcome {
            scarce_files += usize::from(slice.file.as_deref().is_some_and(DiskFile::is_scarce));
            left = if scarce_files < SCARCE_FILES_MAX { left.saturating_sub(slice.length) } else { 0 };
            is_first &= slice.is_empty();
            if is_throttled {
                left_if_throttled = Some(allowance.saturating_sub(slice.length));
            }
        }
        found.push(PartitionRead { requested, partition: partition.ok(), outcome, copied, is_throttled });
    }
    found
}

/// Returns whether a consumer may read a topic. An unknown id is reported as such. `last` holds the previous decision,
/// because the partitions of a topic usually follow each other.
fn may_read(
    context: &RequestContext,
    table: &PartitionTable,
    topic: &TopicKey,
    last: &mut Option<(TopicKey, bool)>,
) -> bool {
    if let Some((known, is_allowed)) = last.as_ref()
        && known == topic
    {
        return *is_allowed;
    }
    let name = match topic {
        TopicKey::Name(name) => Some(name.as_str()),
        TopicKey::Id(id) => table.topic_by_id(*id).map(|topic| &*topic.name),
    };
    let is_allowed = name.is_none_or(|name| authorize(context, Operation::Read, Resource::Topic(name)));
    *last = Some((topic.clone(), is_allowed));
    is_allowed
}

/// Returns the replica to read, if this broker leads the partition or may serve the consumer as a follower.
fn find(
    parts: &Parts<'_>,
    table: &PartitionTable,
    requested: &PartitionFetch,
    location: &Location,
) -> Result<Arc<Partition>, Unavailable> {
    let led = match &requested.topic {
        TopicKey::Name(name) => parts.partitions.led_in(table, name, requested.partition),
        TopicKey::Id(id) => {
            table.find_id(*id).and_then(|topic| topic.partition(requested.partition).cloned())
        }
    };
    match (led, location) {
        (Err(error), Location::SameRack) => nearby::in_sync_follower(parts, table, requested).ok_or(error),
        (led, _) => led,
    }
}

/// Reads a small slice into memory and closes its file, if descriptors are scarce.
fn copy_if_scarce(slice: &mut Slice) -> Option<Bytes> {
    if slice.length > COPIED_BYTES_MAX || !slice.file.as_ref()?.is_scarce() {
        return None;
    }
    let mut bytes = Vec::new();
    // After an error, the slice keeps its file, and sending it reports the error.
    slice.read_into(&mut bytes).ok()?;
    slice.file = None;
    Some(bytes.into())
}

fn read(
    parts: &Parts<'_>,
    partition: &Partition,
    requested: &PartitionFetch,
    params: &FetchParams,
    (left, is_first): (u64, bool),
) -> Result<Slice, Rejection> {
    let epoch = partition.leader_epoch();
    check_leader_epoch(requested.leader_epoch, epoch)?;
    if let Some(follower) = &params.follower {
        // Before the read, so that no later change is missed.
        partition.mark_next_change(&follower.changed, requested.high_watermark.is_some());
        // Only replicas of the partition may read beyond the high watermark.
        if !partition.is_followed_by(follower.report.node_id) {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
    }
    let Progress { log_start, high_watermark, .. } = partition.log().progress();
    // The logs may diverge below the leader's log start offset, where they cannot be compared. A follower that has
    // records must then discard them and copy the whole log.
    let is_empty = requested.log_start == requested.offset;
    let may_differ =
        params.follower.is_some() && requested.last_epoch < epoch && requested.offset >= log_start;
    if may_differ && !is_empty && partition.log().begins_after_epoch(requested.last_epoch) {
        return Err(Rejection::OutOfRange { log_start, high_watermark });
    }
    // A mirror that is copied again can start earlier than before. An empty follower has no epoch that would show it.
    let is_mirror = || parts.cluster.controller.image().mirrors.get(partition.topic_id()).is_some();
    if may_differ && is_empty && requested.last_epoch < 0 && requested.offset > log_start && is_mirror() {
        return Err(Rejection::OutOfRange { log_start, high_watermark });
    }
    if let Some(end) = partition.diverging_epoch(requested.last_epoch, requested.offset) {
        return Err(match end.end_offset {
            ..0 => Rejection::OutOfRange { log_start, high_watermark },
            _ => Rejection::Diverging { end, log_start, high_watermark },
        });
    }
    if let Location::OtherRack(rack) = &params.location
        && requested.offset >= log_start
        && let Some(node_id) = nearby::preferred_replica(parts, partition, requested.offset, rack)
    {
        return Err(Rejection::Redirect { node_id, progress: partition.log().progress() });
    }
    let bytes_max = u64::try_from(requested.bytes_max).unwrap_or(0).min(left);
    // A follower whose disk is full requests 0 bytes.
    let at_least_one = is_first && (requested.bytes_max > 0 || params.follower.is_none());
    let slice = partition.read(requested.offset, bytes_max, at_least_one, params.isolation).map_err(|error| {
        // Do not log damage here, because the repair task reports it.
        if let headwater_log::ReadError::Storage(error) = &error
            && error.as_damage().is_none()
            && !matches!(error, headwater_log::StorageError::Closed)
        {
            tracing::warn!(partition = %partition.id(), offset = requested.offset, %error, "cannot read partition");
        }
        match error_codes::read(&error) {
            ErrorCode::OffsetOutOfRange => Rejection::OutOfRange { log_start, high_watermark },
            code => code.into(),
        }
    })?;
    if let Some(follower) = &params.follower {
        partition.follower_fetches(epoch, follower.report, follower::position(requested));
    }
    Ok(slice)
}

fn answer(found: &PartitionRead, params: &FetchParams) -> Answer {
    match &found.outcome {
        Ok(slice) => Answer {
            high_watermark: slice.progress.high_watermark,
            log_start: slice.progress.log_start,
            has_records: !slice.is_empty(),
            is_error: false,
            is_complete: params.follower.is_some()
                && follower::is_complete(&found.requested, &slice.progress),
        },
        Err(_) => Answer {
            high_watermark: -1,
            log_start: -1,
            has_records: false,
            is_error: true,
            is_complete: false,
        },
    }
}

/// Encodes the response without its records, and inserts the file ranges in their place.
fn respond(
    call: &Call,
    parts: &Parts<'_>,
    session_id: i32,
    found: Vec<PartitionRead>,
    params: &FetchParams,
) -> HandlerResult {
    let mut response =
        FetchResponse { throttle_time_ms: call.throttle_ms(), session_id, ..FetchResponse::default() };
    let mut lengths = Vec::with_capacity(found.len());
    let mut ranges = Vec::new();
    let mut hints = LeaderHints::new(call, parts.cluster);
    for PartitionRead { requested, partition, outcome, copied, is_throttled } in found {
        let mut data = partition_data(requested.partition, &outcome, params.isolation);
        if let (Some(partition), Some(_)) = (&partition, &params.follower) {
            data.replicated_offset = partition.log().replicated_offset();
        }
        // Like a follower, a copier must know whether it has missed tombstones.
        if params.follower.is_some() || call.context.connection.is_from_headwater() {
            data.forgotten_offset = partition.map_or(0, |partition| partition.log().forgotten());
        }
        if call.version() >= LEADER_HINTS_SINCE
            && let TopicKey::Id(id) = requested.topic
            && let Some(Leader { leader_id, leader_epoch }) =
                hints.leader(("", id), requested.partition, data.error_code)
        {
            data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
        }
        let length = outcome.as_ref().map_or(Ok(0), |slice| usize::try_from(slice.length));
        let length =
            length.map_err(|_| HandlerError::Disconnect("the fetched range does not fit into memory"))?;
        lengths.push(Some(length));
        if let Ok(slice) = outcome
            && length > 0
        {
            parts.metrics.fetched_bytes.inc_by(slice.length);
            if is_throttled {
                parts.throttle.charge(slice.length);
            }
            let in_file =
                slice.file.map(|file| Chunk::File(FileRange { file, position: slice.position, length }));
            ranges.extend(copied.map(Chunk::Bytes).or(in_file));
        }
        push(&mut response.responses, requested.topic, data);
    }
    let endpoint = |LeaderEndpoint { node_id, host, port, rack }| NodeEndpoint { node_id, host, port, rack };
    response.node_endpoints = hints.endpoints().map(endpoint).collect();
    let mut writer = Reply::begin(&call.context)?;
    writer.detach_records(lengths);
    response.encode(&mut writer, call.version())?;
    let mut ranges = ranges.into_iter();
    let chunks = writer.into_pieces().into_iter().filter_map(|piece| match piece {
        Piece::Bytes(bytes) => Some(Chunk::Bytes(bytes)),
        Piece::Detached(_) => ranges.next(),
    });
    Ok(Reply { chunks: Some(chunks.collect()), throttle_ms: call.throttle_ms() })
}

/// Adds a partition to the response. Reuses the last topic entry if the partition belongs to that topic.
fn push(topics: &mut Vec<FetchableTopicResponse>, key: TopicKey, data: PartitionData) {
    let (topic, topic_id) = match key {
        TopicKey::Name(name) => (name, Uuid::ZERO),
        TopicKey::Id(id) => (Str::default(), id),
    };
    match topics.last_mut() {
        Some(last) if last.topic == topic && last.topic_id == topic_id => last.partitions.push(data),
        _ => topics.push(FetchableTopicResponse { topic, topic_id, partitions: vec![data] }),
    }
}

fn partition_data(
    partition_index: i32,
    outcome: &Result<Slice, Rejection>,
    isolation: Isolation,
) -> PartitionData {
    let nothing = PartitionData { partition_index, high_watermark: -1, ..PartitionData::default() };
    let offsets = |progress: &Progress| PartitionData {
        partition_index,
        high_watermark: progress.high_watermark,
        last_stable_offset: progress.last_stable,
        log_start_offset: progress.log_start,
        ..PartitionData::default()
    };
    match outcome {
        Ok(slice) => PartitionData {
            aborted_transactions: (isolation == Isolation::LastStable).then(|| {
                let aborted = |transaction: &headwater_log::AbortedTransaction| AbortedTransaction {
                    producer_id: transaction.producer_id,
                    first_offset: transaction.first_offset,
                };
                slice.aborted.iter().map(aborted).collect()
            }),
            ..offsets(&slice.progress)
        },
        Err(Rejection::Redirect { node_id, progress }) => {
            PartitionData { preferred_read_replica: *node_id, ..offsets(progress) }
        }
        Err(Rejection::Error(code)) => PartitionData { error_code: code.code(), ..nothing },
        Err(Rejection::OutOfRange { log_start, high_watermark }) => PartitionData {
            error_code: ErrorCode::OffsetOutOfRange.code(),
            log_start_offset: *log_start,
            high_watermark: *high_watermark,
            ..nothing
        },
        Err(Rejection::Diverging { end, log_start, high_watermark }) => PartitionData {
            log_start_offset: *log_start,
            high_watermark: *high_watermark,
            diverging_epoch: EpochEndOffset { epoch: end.epoch, end_offset: end.end_offset },
            ..nothing
        },
    }
}
