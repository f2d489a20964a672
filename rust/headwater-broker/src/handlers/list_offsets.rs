//! ListOffsets: finds offsets by timestamp, or by a special timestamp such as earliest or latest.
//!
//! Only returns offsets that are visible at the isolation level of the request.

use std::sync::Arc;
use std::time::Duration;

use headwater_env::Env;
use headwater_log::{Isolation, TimestampOffset};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, ListOffsetsTopicResponse,
};
use headwater_record::{BATCH_OVERHEAD, BatchHeader};

use super::duplicates::{Occurrence, Occurrences};
use super::{HandlerResult, check_leader_epoch};
use crate::cluster::isolation::SessionExpiry;
use crate::handlers::error_codes;
use crate::partition::{LocalPartitions, Partition};
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;
use crate::request::context::RequestContext;

/// After this time, a request that searches many partitions lets other users take a turn.
const TURN: Duration = Duration::from_millis(20);

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
/// The last offset in remote storage. There is no remote storage, so this finds nothing.
const LATEST_TIERED: i64 = -5;
/// The first offset that is not in remote storage yet. Here this is the log start offset.
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// From this version on clients understand OFFSET_NOT_AVAILABLE.
const OFFSET_NOT_AVAILABLE_SINCE: i16 = 5;
/// From this version on responses contain the leader epoch.
const LEADER_EPOCH_SINCE: i16 = 4;

/// Returns the first version that supports a timestamp.
fn known_since(timestamp: i64) -> i16 {
    match timestamp {
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        ..EARLIEST_PENDING_UPLOAD => i16::MAX,
        _ => 0,
    }
}

/// Handles a ListOffsets request.
pub(crate) async fn handle(
    call: Call,
    request: ListOffsetsRequest,
    env: &Env,
    partitions: &Arc<LocalPartitions>,
    session_expiry: &Arc<SessionExpiry>,
) -> HandlerResult {
    let isolation = match request.isolation_level {
        1 => Isolation::LastStable,
        _ => Isolation::HighWatermark,
    };
    let (response, left) = plan(&call, request);
    let is_search = left.iter().any(|(.., requested)| reads_records(requested.timestamp));
    let partitions = partitions.clone();
    let session_expiry = session_expiry.clone();
    let mut lookups = Lookups { call, partitions, session_expiry, isolation, response, left };
    if is_search {
        // One search at a time, so that a client that leaves has no others in the queue.
        let order = lookups.call.order.clone();
        let expansions = lookups.call.user().expansions.clone();
        let _hold = order.hold();
        while !lookups.left.is_empty() {
            let clock = env.clone();
            let search = move || {
                let until = clock.now() + TURN;
                while lookups.answer_one() && clock.now() < until {}
                lookups
            };
            lookups = expansions.run(env, search).await;
        }
    }
    while lookups.answer_one() {}
    lookups.call.reply(&lookups.response)
}

/// The index of a topic in the response, the index of the partition's answer in that topic, and the requested
/// partition.
type Lookup = (usize, usize, ListOffsetsPartition);

/// A response and the lookups that it still lacks.
struct Lookups {
    call: Call,
    partitions: Arc<LocalPartitions>,
    session_expiry: Arc<SessionExpiry>,
    isolation: Isolation,
    response: ListOffsetsResponse,
    left: Vec<Lookup>,
}

impl Lookups {
    /// Answers one partition. Returns false if none is left.
    fn answer_one(&mut self) -> bool {
        let Some((topic, index, requested)) = self.left.pop() else { return false };
        let context = &self.call.context;
        let topic = &mut self.response.topics[topic];
        let found =
            look_up(context, &self.partitions, &self.session_expiry, &topic.name, &requested, self.isolation);
        let found = found.map_err(|code| {
            error_codes::for_reader(code, &self.partitions, &topic.name, requested.partition_index)
        });
        topic.partitions[index] = answer(context, &requested, found);
        true
    }
}

/// Returns whether records have to be read and decompressed to find the offset of a timestamp.
fn reads_records(timestamp: i64) -> bool {
    timestamp >= 0 || timestamp == MAX_TIMESTAMP
}

/// Returns a response with a place for each answer, and the lookups that fill them, last first.
fn plan(call: &Call, request: ListOffsetsRequest) -> (ListOffsetsResponse, Vec<Lookup>) {
    let mut left = Vec::new();
    let all = |topic: &ListOffsetsTopic| {
        let name = topic.name.clone();
        topic
            .partitions
            .iter()
            .map(move |requested| (name.clone(), requested.partition_index))
            .collect::<Vec<_>>()
    };
    let mut occurrences = Occurrences::of(request.topics.iter().flat_map(all));
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut answers = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            match occurrences.next(&(topic.name.clone(), requested.partition_index)) {
                Occurrence::Only => {
                    left.push((topics.len(), answers.len(), requested.clone()));
                    answers.push(ListOffsetsPartitionResponse::default());
                }
                Occurrence::First => answers.push(ListOffsetsPartitionResponse {
                    partition_index: requested.partition_index,
                    error_code: ErrorCode::InvalidRequest.code(),
                    ..ListOffsetsPartitionResponse::default()
                }),
                Occurrence::Repeated => {}
            }
        }
        topics.push(ListOffsetsTopicResponse { name: topic.name, partitions: answers });
    }
    left.reverse();
    (ListOffsetsResponse { throttle_time_ms: call.throttle_ms(), topics }, left)
}

fn answer(
    context: &RequestContext,
    requested: &ListOffsetsPartition,
    found: Result<Option<TimestampOffset>, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let nothing = ListOffsetsPartitionResponse {
        partition_index: requested.partition_index,
        ..ListOffsetsPartitionResponse::default()
    };
    match found {
        Ok(Some(found)) => ListOffsetsPartitionResponse {
            timestamp: found.timestamp,
            offset: found.offset,
            leader_epoch: if context.api_version < LEADER_EPOCH_SINCE { -1 } else { found.leader_epoch },
            ..nothing
        },
        Ok(None) => nothing,
        Err(code) => ListOffsetsPartitionResponse { error_code: code.code(), ..nothing },
    }
}

fn look_up(
    context: &RequestContext,
    partitions: &LocalPartitions,
    session_expiry: &SessionExpiry,
    topic: &str,
    requested: &ListOffsetsPartition,
    isolation: Isolation,
) -> Result<Option<TimestampOffset>, ErrorCode> {
    if !authorize(context, Operation::Describe, Resource::Topic(topic)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    if context.api_version < known_since(requested.timestamp) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let partition = partitions.led(topic, requested.partition_index).map_err(error_codes::unavailable)?;
    check_leader_epoch(requested.current_leader_epoch, partition.leader_epoch())?;
    // A leader that may have been replaced only reports the earliest offset. An outdated log start makes no consumer
    // skip records, and it keeps partitions readable while the cluster has no quorum.
    if requested.timestamp != EARLIEST && !session_expiry.still_leads(topic, requested.partition_index) {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    let progress = partition.log().progress();
    // A new leader does not know the committed offsets of its predecessor until its followers have fetched from it.
    // Until then, the latest offset would appear to go backwards (KIP-207).
    if requested.timestamp != EARLIEST && progress.high_watermark < partition.epoch_start() {
        let is_known = context.api_version >= OFFSET_NOT_AVAILABLE_SINCE;
        return Err(if is_known { ErrorCode::OffsetNotAvailable } else { ErrorCode::LeaderNotAvailable });
    }
    let end = match isolation {
        Isolation::LastStable => progress.last_stable,
        Isolation::HighWatermark | Isolation::LogEnd => progress.high_watermark,
    };
    let found = match requested.timestamp {
        LATEST => Some(at(end, partition.leader_epoch())),
        EARLIEST | EARLIEST_LOCAL | EARLIEST_PENDING_UPLOAD => {
            Some(at(progress.log_start, epoch_at(&partition, progress.log_start)))
        }
        LATEST_TIERED => None,
        time => {
            let log = partition.log();
            let found = match time {
                MAX_TIMESTAMP => log.max_timestamp_offset(),
                time => log.offset_for_timestamp(time),
            };
            found.map_err(|error| error_codes::read(&error))?.filter(|found| found.offset < end)
        }
    };
    Ok(found)
}

fn at(offset: i64, leader_epoch: i32) -> TimestampOffset {
    TimestampOffset { timestamp: -1, offset, leader_epoch }
}

/// Returns the leader epoch of the batch at `offset`. Falls back to the latest epoch in the log, then to -1.
fn epoch_at(partition: &Partition, offset: i64) -> i32 {
    let epoch = || {
        let slice = partition.read(offset, BATCH_OVERHEAD as u64, true, Isolation::HighWatermark).ok()?;
        let mut header = [0; BATCH_OVERHEAD];
        slice.read_start(&mut header).ok()?;
        BatchHeader::parse(&header).ok().map(|header| header.partition_leader_epoch)
    };
    epoch().or_else(|| partition.log().leader_epoch()).unwrap_or(-1)
}
