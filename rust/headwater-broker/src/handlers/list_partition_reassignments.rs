//! ListPartitionReassignments: the partitions whose replicas are being changed.

use std::collections::BTreeSet;

use headwater_controller::{Controller, TopicImage};
use headwater_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, OngoingPartitionReassignment,
    OngoingTopicReassignment,
};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use super::duplicates::partitions_by_topic;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

/// Handles a ListPartitionReassignments request. Like Kafka, it skips unknown topics and partitions.
pub(crate) async fn handle(
    call: Call,
    request: ListPartitionReassignmentsRequest,
    controller: &Controller,
) -> HandlerResult {
    let mut response = ListPartitionReassignmentsResponse {
        throttle_time_ms: call.throttle_ms(),
        error_message: None,
        ..ListPartitionReassignmentsResponse::default()
    };
    if !authorize(&call.context, Operation::Describe, Resource::Cluster) {
        response.error_code = ErrorCode::ClusterAuthorizationFailed.code();
        response.error_message = Some(Str::from(ErrorCode::ClusterAuthorizationFailed.message()));
        return call.reply(&response);
    }
    let topics = &controller.image().topics;
    response.topics = match request.topics {
        None => topics.iter().filter_map(|topic| ongoing(topic, None)).collect(),
        Some(requested) => {
            let named = requested.into_iter().map(|topic| (topic.name, topic.partition_indexes));
            let named = partitions_by_topic(named);
            named.iter().filter_map(|(name, indexes)| ongoing(topics.by_name(name)?, Some(indexes))).collect()
        }
    };
    call.reply(&response)
}

/// Returns the reassignments among the partitions of a topic, or among those in `requested`; `None` if there are none.
fn ongoing(topic: &TopicImage, requested: Option<&BTreeSet<i32>>) -> Option<OngoingTopicReassignment> {
    let partitions: Vec<_> = (0..)
        .zip(&topic.partitions)
        .filter(|(index, partition)| {
            partition.is_reassigned() && requested.is_none_or(|requested| requested.contains(index))
        })
        .map(|(index, partition)| OngoingPartitionReassignment {
            partition_index: index,
            replicas: partition.replicas.clone(),
            adding_replicas: partition.adding.clone(),
            removing_replicas: partition.removing.clone(),
        })
        .collect();
    (!partitions.is_empty()).then(|| OngoingTopicReassignment { name: Str::from(&*topic.name), partitions })
}
