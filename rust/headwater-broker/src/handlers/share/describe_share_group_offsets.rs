//! DescribeShareGroupOffsets: the start offsets of share groups, and their lag (KIP-1226). Both are -1 if they are
//! not known.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use headwater_controller::{Controller, MetadataImage};
use headwater_coordinator::groups::{ShareOffsets, ShareReply, ShareRequest, by_topic};
use headwater_env::Env;
use headwater_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup as RequestedGroup,
    DescribeShareGroupOffsetsRequestTopic as RequestedTopic, DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseGroup as Group, DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic, GivenUp,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::Uuid;

use super::{UNEXPECTED, admit, ask, to_wire, topic};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::request::authorize::{Operation, Resource, is_allowed};
use crate::request::call::Call;
use crate::request::reply::Failure;
use crate::share::{PartitionId, Shares};

type Offsets = BTreeMap<PartitionId, Option<ShareOffsets>>;

/// The memory of a partition while the response is built.
const PARTITION_BYTES: usize = 320;
/// How many ranges of unfinished records take as much.
const RANGES_PER_PARTITION: usize = 8;

/// Handles a DescribeShareGroupOffsets request. A group that is named twice is described once.
pub(crate) async fn handle(
    mut call: Call,
    request: DescribeShareGroupOffsetsRequest,
    env: &Env,
    controller: &Controller,
    groups: &GroupCoordinator,
    shares: &Shares,
) -> HandlerResult {
    let image = controller.image();
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    let mut started = BTreeSet::new();
    let mut count = 0;
    for RequestedGroup { group_id, topics } in request.groups {
        if seen.insert(group_id.clone()) {
            let offsets = look_up(&call, groups, &group_id).await;
            started.extend(offsets.iter().flatten().filter_map(|(id, known)| known.as_ref().and(Some(*id))));
            count += 1 + offsets.as_ref().map_or(0, BTreeMap::len);
            count += topics.iter().flatten().map(|topic| 1 + topic.partitions.len()).sum::<usize>();
            let known = offsets.iter().flat_map(BTreeMap::values).flatten();
            count += known.map(|known| known.progress.unfinished.len()).sum::<usize>() / RANGES_PER_PARTITION;
            call.keep(count * PARTITION_BYTES)?;
            found.push((group_id, topics, offsets));
        }
    }
    let logs = shares.log_ranges(started.into_iter().collect()).await;
    let described = found.into_iter().map(|(group_id, requested, offsets)| {
        let mut group = Group { group_id, ..Group::default() };
        match offsets {
            Ok(offsets) => {
                let requested = requested.unwrap_or_else(|| visible_topics(&call, &image, &offsets));
                group.topics = requested
                    .into_iter()
                    .map(|topic| describe(&call, &image, topic, &offsets, &logs, env.wall_ms()))
                    .collect();
            }
            Err(error) => (group.error_code, group.error_message) = to_wire(Some(error)),
        }
        group
    });
    call.reply(&DescribeShareGroupOffsetsResponse {
        throttle_time_ms: call.throttle_ms(),
        groups: described.collect(),
    })
}

async fn look_up(call: &Call, groups: &GroupCoordinator, group_id: &str) -> Result<Offsets, Failure> {
    admit(call, Operation::Describe, group_id)?;
    match ask(call, groups, group_id, ShareRequest::Offsets).await? {
        ShareReply::Offsets(offsets) => Ok(offsets),
        _ => Err(UNEXPECTED),
    }
}

/// Returns the topics of a group that the client may describe.
fn visible_topics(call: &Call, image: &MetadataImage, offsets: &Offsets) -> Vec<RequestedTopic> {
    let visible = |(topic_id, partitions): (Uuid, Vec<i32>)| {
        let name = &*image.topics.by_id(topic_id)?.name;
        is_allowed(&call.context, Operation::Describe, Resource::Topic(name))
            .then(|| RequestedTopic { topic_name: Str::from(name), partitions })
    };
    by_topic(offsets.keys()).into_iter().filter_map(visible).collect()
}

fn describe(
    call: &Call,
    image: &MetadataImage,
    RequestedTopic { topic_name, partitions }: RequestedTopic,
    offsets: &Offsets,
    logs: &BTreeMap<PartitionId, Range<i64>>,
    now_ms: i64,
) -> Topic {
    let (topic_id, code) = match topic(call, image, Operation::Describe, &topic_name) {
        Ok(topic) => (topic.id, ErrorCode::None),
        // As in Kafka, a missing topic just has no offsets.
        Err(ErrorCode::UnknownTopicOrPartition) => (Uuid::ZERO, ErrorCode::None),
        Err(code) => (Uuid::ZERO, code),
    };
    let partitions = partitions.into_iter().map(|partition_index| {
        let id = (topic_id, partition_index);
        let known = offsets.get(&id).and_then(Option::as_ref);
        let log = logs.get(&id);
        let given_up = match known {
            Some(known) if call.context.connection.is_from_headwater() => {
                Some(known.progress.given_up_at(now_ms, log.map_or(0, |log| log.start)))
            }
            _ => None,
        };
        Partition {
            partition_index,
            start_offset: known.map_or(-1, |known| known.progress.start_offset()),
            leader_epoch: known.map_or(0, |known| known.leader_epoch),
            lag: known.zip(log).map_or(-1, |(known, log)| known.progress.lag(log.clone())),
            given_up: given_up.map(|counts| GivenUp {
                dead_letters: counts.dead_letters as i64,
                dropped: counts.dropped as i64,
                removed: counts.removed as i64,
                last_at_ms: counts.last_at_ms,
            }),
            error_code: code.code(),
            error_message: None,
        }
    });
    Topic { topic_name, topic_id, partitions: partitions.collect() }
}
