//! AlterPartitionReassignments: adds, moves and removes the replicas of partitions, or cancels a reassignment (KIP-455).

use headwater_controller::{Controller, Reassignment, ReplicaTarget};
use headwater_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use super::duplicates::{Occurrence, Occurrences};
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

/// Starts or cancels reassignments. Responds before new replicas have copied the log.
pub(crate) async fn handle(
    call: Call,
    request: AlterPartitionReassignmentsRequest,
    controller: &Controller,
) -> HandlerResult {
    let mut response = AlterPartitionReassignmentsResponse {
        throttle_time_ms: call.throttle_ms(),
        allow_replication_factor_change: request.allow_replication_factor_change,
        error_message: None,
        ..AlterPartitionReassignmentsResponse::default()
    };
    if !authorize(&call.context, Operation::Alter, Resource::Cluster) {
        response.error_code = ErrorCode::ClusterAuthorizationFailed.code();
        response.error_message = Some(Str::from(ErrorCode::ClusterAuthorizationFailed.message()));
        let denied = |partition: &ReassignablePartition| ReassignablePartitionResponse {
            partition_index: partition.partition_index,
            error_code: response.error_code,
            error_message: response.error_message.clone(),
        };
        let topics = request.topics.into_iter().map(|topic| ReassignableTopicResponse {
            partitions: topic.partitions.iter().map(denied).collect(),
            name: topic.name,
        });
        response.responses = topics.collect();
        return call.reply(&response);
    }
    let named = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| (topic.name.clone(), partition.partition_index))
    });
    let mut occurrences = Occurrences::of(named);
    let mut accepted = Vec::new();
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            let index = partition.partition_index;
            let mut answer =
                ReassignablePartitionResponse { partition_index: index, error_code: 0, error_message: None };
            match occurrences.next(&(topic.name.clone(), index)) {
                Occurrence::Only => {
                    let may_change_count = request.allow_replication_factor_change;
                    let target = match partition.replicas {
                        Some(replicas) => ReplicaTarget::Partition { index, replicas, may_change_count },
                        None => ReplicaTarget::Cancel { index },
                    };
                    let position = (response.responses.len(), partitions.len());
                    accepted.push((position, Reassignment { topic: topic.name.to_string(), target }));
                }
                Occurrence::First => {
                    answer.error_code = ErrorCode::InvalidRequest.code();
                    answer.error_message = Some(Str::from("duplicate partition in the request"));
                }
                Occurrence::Repeated => continue,
            }
            partitions.push(answer);
        }
        response.responses.push(ReassignableTopicResponse { name: topic.name, partitions });
    }
    let (positions, accepted): (Vec<_>, Vec<_>) = accepted.into_iter().unzip();
    let outcomes = controller.reassign(accepted).await;
    for ((topic, partition), outcome) in positions.into_iter().zip(outcomes) {
        let answer = response.responses.get_mut(topic).and_then(|topic| topic.partitions.get_mut(partition));
        if let (Some(answer), Err(error)) = (answer, outcome) {
            answer.error_code = error.kafka_code();
            answer.error_message = Some(Str::from(error.to_string()));
        }
    }
    call.reply(&response)
}
