//! DescribeLogDirs: the data directory with its partitions, their sizes, and the size of the disk (KIP-827).
//!
//! It also reports what the groups in `retention.groups` hold. Its permission already allows listing all groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headwater_protocol::messages::describe_log_dirs::{
    DescribeLogDirsHold, DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::TopicPartition;

use super::HandlerResult;
use crate::partition::LocalPartitions;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

/// Handles a DescribeLogDirs request.
pub(crate) async fn handle(
    call: Call,
    request: DescribeLogDirsRequest,
    partitions: &LocalPartitions,
) -> HandlerResult {
    let mut response = DescribeLogDirsResponse {
        throttle_time_ms: call.throttle_ms(),
        ..DescribeLogDirsResponse::default()
    };
    if !authorize(&call.context, Operation::Describe, Resource::Cluster) {
        response.error_code = ErrorCode::ClusterAuthorizationFailed.code();
        return call.reply(&response);
    }
    let code = match partitions.log_dir.failure() {
        Some(_) => ErrorCode::KafkaStorageError,
        None => ErrorCode::None,
    };
    let path = partitions.log_dir.path();
    let space = Some(partitions.log_dir.measure_space()).filter(|space| space.total_bytes > 0);
    let bytes = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    let requested: Option<BTreeSet<(&str, i32)>> = request.topics.as_ref().map(|topics| {
        topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(move |index| (&*topic.topic, *index)))
            .collect()
    });
    let is_requested = |id: &TopicPartition| {
        requested.as_ref().is_none_or(|requested| requested.contains(&(&*id.topic, id.partition)))
    };
    response.results.push(DescribeLogDirsResult {
        error_code: code.code(),
        log_dir: Str::from(path.to_string_lossy().into_owned()),
        topics: topics(partitions, is_requested),
        holds: holds(partitions, is_requested),
        total_bytes: space.map_or(-1, |space| bytes(space.total_bytes)),
        usable_bytes: space.map_or(-1, |space| bytes(space.left_bytes)),
        ..DescribeLogDirsResult::default()
    });
    call.reply(&response)
}

fn holds(
    partitions: &LocalPartitions,
    is_requested: impl Fn(&TopicPartition) -> bool,
) -> Vec<DescribeLogDirsHold> {
    let holds = partitions.holds();
    let requested = holds.of_replicas.iter().filter(|(id, _)| is_requested(id));
    requested
        .map(|(id, hold)| DescribeLogDirsHold {
            topic: Str::from(&*id.topic),
            partition_index: id.partition,
            group_id: Str::from(hold.group.clone()),
            held_bytes: i64::try_from(hold.bytes).unwrap_or(i64::MAX),
        })
        .collect()
}

fn topics(
    partitions: &LocalPartitions,
    is_requested: impl Fn(&TopicPartition) -> bool,
) -> Vec<DescribeLogDirsTopic> {
    let table = partitions.table();
    let mut topics: BTreeMap<Arc<str>, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for partition in
        table.topics().flat_map(|topic| topic.online()).filter(|partition| is_requested(partition.id()))
    {
        topics.entry(partition.id().topic.clone()).or_default().push(DescribeLogDirsPartition {
            partition_index: partition.id().partition,
            partition_size: i64::try_from(partition.log().size()).unwrap_or(i64::MAX),
            offset_lag: 0,
            is_future_key: false,
        });
    }
    topics
        .into_iter()
        .map(|(name, partitions)| DescribeLogDirsTopic { name: Str::from(&*name), partitions })
        .collect()
}
