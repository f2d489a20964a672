//! OffsetCommit: responds when the offsets are in the log. Topics are given by name up to version 9, then by id.

use std::collections::VecDeque;

use headwater_controller::{Controller, MetadataImage, TopicImage};
use headwater_coordinator::OpenTransaction;
use headwater_coordinator::groups::{
    CommitPartition, CommitRequest, CommitTopic, GroupReply, GroupRequest, Name, TopicResults,
};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};

use super::{code, failure, is_authorized, name};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;
use crate::request::context::RequestContext;

/// From this version on clients understand GROUP_ID_NOT_FOUND and member epochs.
const GROUP_ID_NOT_FOUND_FROM: i16 = 9;
/// From this version on topics are given by id.
const TOPIC_IDS_FROM: i16 = 10;
/// The version of TxnOffsetCommit that has brought both changes.
const TRANSACTIONAL_FROM: i16 = 6;

/// Handles an OffsetCommit request.
pub(crate) async fn handle(
    call: Call,
    request: OffsetCommitRequest,
    controller: &Controller,
    groups: &GroupCoordinator,
) -> HandlerResult {
    let response = commit_in(&call, controller, groups, &request, None).await;
    call.reply(&response)
}

/// Commits offsets, within a transaction if one is given.
pub(in crate::handlers) async fn commit_in(
    call: &Call,
    controller: &Controller,
    groups: &GroupCoordinator,
    request: &OffsetCommitRequest,
    transaction: Option<OpenTransaction>,
) -> OffsetCommitResponse {
    if !is_authorized(&call.context, Operation::Read, &request.group_id) {
        return respond(call, request, |_| Err(ErrorCode::GroupAuthorizationFailed));
    }
    let image = controller.image();
    let by_id = call.version() >= if transaction.is_some() { TRANSACTIONAL_FROM } else { TOPIC_IDS_FROM };
    let topics: Vec<Result<CommitTopic, ErrorCode>> =
        request.topics.iter().map(|topic| accept(&call.context, &image, topic, by_id)).collect();
    let accepted: Vec<CommitTopic> = topics.iter().filter_map(|topic| topic.as_ref().ok()).cloned().collect();
    let outcome = match accepted.is_empty() {
        true => Ok(Vec::new()),
        false => commit(call, groups, request, transaction, accepted).await,
    };
    // The results are in the order of the accepted topics.
    let mut results = outcome.map(VecDeque::from);
    let mut topics = topics.into_iter();
    respond(call, request, |_| match (topics.next(), &mut results) {
        (Some(Err(rejection)), _) => Err(rejection),
        (_, Err(code)) => Err(*code),
        (_, Ok(results)) => results.pop_front().ok_or(ErrorCode::UnknownServerError),
    })
}

/// Returns the topic with its existing partitions, or the error if it cannot be committed.
fn accept(
    context: &RequestContext,
    image: &MetadataImage,
    topic: &OffsetCommitRequestTopic,
    by_id: bool,
) -> Result<CommitTopic, ErrorCode> {
    let known: Option<&TopicImage> = match by_id {
        true => image.topics.by_id(topic.topic_id).map(AsRef::as_ref),
        false => image.topics.by_name(&topic.name).map(AsRef::as_ref),
    };
    let topic_name = known.map_or(topic.name.as_str(), |known| &known.name);
    let may_know = !by_id || known.is_some();
    if may_know && !authorize(context, Operation::Read, Resource::Topic(topic_name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let Some(known) = known else {
        return Err(if by_id { ErrorCode::UnknownTopicId } else { ErrorCode::UnknownTopicOrPartition });
    };
    let is_known = |partition: &&OffsetCommitRequestPartition| {
        usize::try_from(partition.partition_index).is_ok_and(|index| index < known.partitions.len())
    };
    let partitions = topic.partitions.iter().filter(is_known).map(|partition| CommitPartition {
        partition: partition.partition_index,
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: partition.committed_metadata.as_ref().map_or_else(Name::default, name),
    });
    let partitions: Vec<CommitPartition> = partitions.collect();
    if partitions.is_empty() {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    Ok(CommitTopic { topic: known.name.clone(), topic_id: known.id, partitions })
}

async fn commit(
    call: &Call,
    groups: &GroupCoordinator,
    request: &OffsetCommitRequest,
    transaction: Option<OpenTransaction>,
    topics: Vec<CommitTopic>,
) -> Result<Vec<TopicResults>, ErrorCode> {
    let to_coordinator = GroupRequest::CommitOffsets(CommitRequest {
        group_id: name(&request.group_id),
        member_id: name(&request.member_id),
        group_instance_id: request.group_instance_id.as_ref().map(name),
        generation_id: request.generation_id_or_member_epoch,
        retention_ms: Some(request.retention_time_ms).filter(|retention| *retention != -1),
        understands_group_id_not_found: call.version()
            >= if transaction.is_some() { TRANSACTIONAL_FROM } else { GROUP_ID_NOT_FOUND_FROM },
        transaction,
        topics,
    });
    match groups.request_for(Some(call.user()), &request.group_id, to_coordinator, &call.order).await {
        Ok(GroupReply::CommitOffsets(result)) => result.map_err(|error| error.code()),
        other => Err(failure(other).code()),
    }
}

/// Creates the response. `result` returns, for each topic, the results of its partitions or one error for all of
/// them.
fn respond(
    call: &Call,
    request: &OffsetCommitRequest,
    mut result: impl FnMut(&OffsetCommitRequestTopic) -> Result<TopicResults, ErrorCode>,
) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| {
        let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
        let response =
            |partition_index, error_code| OffsetCommitResponsePartition { partition_index, error_code };
        let partitions = match result(topic) {
            Ok(results) => {
                // The results are in the order of the request, without the unknown partitions.
                let mut results = results.partitions.into_iter().peekable();
                let unknown = ErrorCode::UnknownTopicOrPartition.code();
                indexes
                    .map(|index| match results.next_if(|(partition, _)| *partition == index) {
                        Some((_, error)) => response(index, code(error)),
                        None => response(index, unknown),
                    })
                    .collect()
            }
            Err(code) => indexes.map(|index| response(index, code.code())).collect(),
        };
        OffsetCommitResponseTopic { name: topic.name.clone(), topic_id: topic.topic_id, partitions }
    });
    OffsetCommitResponse { throttle_time_ms: call.throttle_ms(), topics: topics.collect() }
}
