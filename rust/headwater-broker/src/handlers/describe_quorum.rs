//! DescribeQuorum: the members of the metadata quorum and their progress, as the partition `__cluster_metadata-0`.

use std::collections::BTreeSet;

use headwater_controller::{Controller, MemberProgress, QuorumView};
use headwater_env::Env;
use headwater_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, ReplicaState, ResponsePartitionData,
    ResponseTopicData,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::Uuid;

use super::HandlerResult;
use super::duplicates::partitions_by_topic;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

/// Kafka's name for the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";
/// The first version with the directories and addresses of the members.
const ADDRESSES_SINCE: i16 = 2;

/// Handles a DescribeQuorum request. The leader of the quorum provides the answer.
pub(crate) async fn handle(
    call: Call,
    request: DescribeQuorumRequest,
    env: &Env,
    controller: &Controller,
) -> HandlerResult {
    if !authorize(&call.context, Operation::Describe, Resource::Cluster) {
        let code = ErrorCode::ClusterAuthorizationFailed;
        return reject(&call, code.code(), code.message().to_owned());
    }
    let requested = partitions_by_topic(request.topics.into_iter().map(|topic| {
        (topic.topic_name, topic.partitions.iter().map(|partition| partition.partition_index).collect())
    }));
    let is_metadata = requested.len() == 1 && requested.get(METADATA_TOPIC) == Some(&BTreeSet::from([0]));
    if !is_metadata {
        let topics = requested.into_iter().map(|(topic_name, indexes)| ResponseTopicData {
            topic_name,
            partitions: indexes.into_iter().map(unknown_partition).collect(),
        });
        return call.reply(&DescribeQuorumResponse {
            error_message: None,
            topics: topics.collect(),
            ..DescribeQuorumResponse::default()
        });
    }
    match controller.describe_quorum().await {
        Ok(view) => call.reply(&describe(&call, env, controller, &view)),
        Err(error) => reject(&call, error.kafka_code(), error.to_string()),
    }
}

fn reject(call: &Call, code: i16, message: String) -> HandlerResult {
    call.reply(&DescribeQuorumResponse {
        error_code: code,
        error_message: Some(Str::from(message)),
        ..DescribeQuorumResponse::default()
    })
}

fn unknown_partition(index: i32) -> ResponsePartitionData {
    let code = ErrorCode::UnknownTopicOrPartition;
    ResponsePartitionData {
        partition_index: index,
        error_code: code.code(),
        error_message: Some(Str::from_static(code.message())),
        ..ResponsePartitionData::default()
    }
}

fn describe(call: &Call, env: &Env, controller: &Controller, view: &QuorumView) -> DescribeQuorumResponse {
    let has_addresses = call.version() >= ADDRESSES_SINCE;
    let now_ms = env.wall_ms();
    let members = |is_voter: bool| view.members.iter().filter(move |member| member.is_voter == is_voter);
    let state = |member: &MemberProgress| ReplicaState {
        replica_directory_id: if has_addresses { member.directory_id } else { Uuid::ZERO },
        ..replica(member, view.committed_end, now_ms)
    };
    let partition = ResponsePartitionData {
        partition_index: 0,
        error_code: ErrorCode::None.code(),
        error_message: None,
        leader_id: view.leader,
        leader_epoch: i32::try_from(view.term).unwrap_or(i32::MAX),
        high_watermark: offset(view.committed_end),
        current_voters: members(true).map(state).collect(),
        observers: members(false).map(state).collect(),
    };
    // A set, because clients reject a response that contains a node twice.
    let voters: BTreeSet<i32> = members(true).map(|member| member.node_id).collect();
    DescribeQuorumResponse {
        error_code: ErrorCode::None.code(),
        error_message: None,
        topics: vec![ResponseTopicData {
            topic_name: Str::from_static(METADATA_TOPIC),
            partitions: vec![partition],
        }],
        nodes: if has_addresses {
            voters.into_iter().map(|node_id| node(call, controller, node_id)).collect()
        } else {
            Vec::new()
        },
    }
}

fn offset(end: u64) -> i64 {
    i64::try_from(end).unwrap_or(i64::MAX)
}

/// Returns the progress of a member, without its directory.
fn replica(member: &MemberProgress, committed_end: u64, now_ms: i64) -> ReplicaState {
    let silent_ms = member.silent_for.map(|silent| i64::try_from(silent.as_millis()).unwrap_or(i64::MAX));
    let heard_at = silent_ms.map_or(-1, |silent| now_ms.saturating_sub(silent));
    let is_caught_up = member.log_end.is_some_and(|end| end >= committed_end);
    ReplicaState {
        replica_id: member.node_id,
        log_end_offset: member.log_end.map_or(-1, offset),
        last_fetch_timestamp: heard_at,
        last_caught_up_timestamp: if is_caught_up { heard_at } else { -1 },
        ..ReplicaState::default()
    }
}

/// Returns the address of a voter for this client.
fn node(call: &Call, controller: &Controller, node_id: i32) -> Node {
    let image = controller.image();
    let listener = image.brokers.get(node_id).map(|broker| {
        let (host, port) = call.address_of(broker);
        Listener {
            name: Str::from(&*call.context.connection.listener),
            host: Str::from(host),
            port: u16::try_from(port).unwrap_or(0),
        }
    });
    Node { node_id, listeners: listener.into_iter().collect() }
}
