//! OffsetDelete: deletes committed offsets of topics that the group is not subscribed to.

use headwater_controller::Controller;
use headwater_coordinator::groups::{DeleteOffsetsRequest, GroupReply, GroupRequest, TopicResults};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestTopic, OffsetDeleteResponse, OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
};

use super::{code, failure, is_authorized, name, text};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::handlers::duplicates::partitions_by_topic;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

/// Handles an OffsetDelete request.
pub(crate) async fn handle(
    call: Call,
    request: OffsetDeleteRequest,
    controller: &Controller,
    groups: &GroupCoordinator,
) -> HandlerResult {
    let mut response =
        OffsetDeleteResponse { throttle_time_ms: call.throttle_ms(), ..OffsetDeleteResponse::default() };
    if !is_authorized(&call.context, Operation::Delete, &request.group_id) {
        response.error_code = ErrorCode::GroupAuthorizationFailed.code();
        return call.reply(&response);
    }
    let image = controller.image();
    let mut requested = Vec::new();
    for topic in &request.topics {
        if !authorize(&call.context, Operation::Read, Resource::Topic(&topic.name)) {
            response.topics.push(rejected(topic, ErrorCode::TopicAuthorizationFailed));
        } else if image.topics.by_name(&topic.name).is_none() {
            response.topics.push(rejected(topic, ErrorCode::UnknownTopicOrPartition));
        } else {
            let partitions = topic.partitions.iter().map(|partition| partition.partition_index).collect();
            requested.push((topic.name.clone(), partitions));
        }
    }
    let requested = partitions_by_topic(requested).into_iter();
    let requested =
        requested.map(|(topic, partitions)| (name(&topic), partitions.into_iter().collect())).collect();
    let to_coordinator = DeleteOffsetsRequest { group_id: name(&request.group_id), topics: requested };
    match groups.request(&request.group_id, GroupRequest::DeleteOffsets(to_coordinator), &call.order).await {
        Ok(GroupReply::DeleteOffsets(Ok(results))) => response.topics.extend(results.iter().map(to_wire)),
        Ok(GroupReply::DeleteOffsets(Err(error))) => reject_all(&mut response, error.code()),
        other => reject_all(&mut response, failure(other).code()),
    }
    call.reply(&response)
}

fn reject_all(response: &mut OffsetDeleteResponse, code: ErrorCode) {
    response.topics.clear();
    response.error_code = code.code();
}

fn rejected(topic: &OffsetDeleteRequestTopic, code: ErrorCode) -> OffsetDeleteResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| OffsetDeleteResponsePartition {
        partition_index: partition.partition_index,
        error_code: code.code(),
    });
    OffsetDeleteResponseTopic { name: topic.name.clone(), partitions: partitions.collect() }
}

fn to_wire(results: &TopicResults) -> OffsetDeleteResponseTopic {
    let partitions = results.partitions.iter().map(|(partition_index, error)| {
        OffsetDeleteResponsePartition { partition_index: *partition_index, error_code: code(*error) }
    });
    OffsetDeleteResponseTopic { name: text(&results.topic), partitions: partitions.collect() }
}
