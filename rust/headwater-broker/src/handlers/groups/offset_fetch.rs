//! OffsetFetch: returns committed offsets. Requests contain one group up to version 7, then several; topics are given
//! by name up to version 9, then by id.

use std::collections::BTreeSet;

use headwater_controller::{Controller, MetadataImage};
use headwater_coordinator::Rejection;
use headwater_coordinator::groups::{
    FetchRequest, FetchedOffset, FetchedTopic, GroupReply, GroupRequest, Name, topic_ids_match,
};
use headwater_protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use headwater_protocol::{ErrorCode, Str, Uuid};

use super::{code, failure, is_authorized, name, text};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::handlers::duplicates::{Occurrence, Occurrences};
use crate::request::authorize::{Operation, Resource, authorize, is_allowed};
use crate::request::call::Call;
use crate::request::context::RequestContext;

/// From this version on the response has an error for the whole group.
const GROUP_ERROR_FROM: i16 = 2;
/// From this version on a request can contain several groups.
const BATCHED_FROM: i16 = 8;
/// From this version on topics are given by id.
const TOPIC_IDS_FROM: i16 = 10;
/// How many groups of a request are in the queues of the coordinators at a time. All users share these queues.
const GROUPS_AT_ONCE: usize = 16;
/// The memory of a group or an offset in the response, without its metadata.
const ENTRY_BYTES: usize = 128;

/// Handles an OffsetFetch request.
pub(crate) async fn handle(
    mut call: Call,
    request: OffsetFetchRequest,
    controller: &Controller,
    groups: &GroupCoordinator,
) -> HandlerResult {
    let require_stable = request.require_stable;
    let throttle_time_ms = call.throttle_ms();
    if call.version() >= BATCHED_FROM {
        // Reject repeated groups: a small request could otherwise produce a very large response.
        let mut occurrences = Occurrences::of(request.groups.iter().map(|group| &group.group_id));
        let order = call.order.clone();
        let _hold = (request.groups.len() > GROUPS_AT_ONCE).then(|| order.hold());
        let mut fetched = Vec::new();
        let mut kept = request.groups.len() * ENTRY_BYTES;
        for some in request.groups.chunks(GROUPS_AT_ONCE) {
            let fetches = some.iter().map(|group| {
                let is_accepted = occurrences.next(&&group.group_id) != Occurrence::Repeated;
                let call = &call;
                async move {
                    if is_accepted {
                        return fetch_group(call, controller, groups, group, require_stable).await;
                    }
                    OffsetFetchResponseGroup {
                        group_id: group.group_id.clone(),
                        error_code: ErrorCode::InvalidRequest.code(),
                        ..OffsetFetchResponseGroup::default()
                    }
                }
            });
            let answers = futures_util::future::join_all(fetches).await;
            kept += answers.iter().map(offsets_bytes).sum::<usize>();
            call.keep(kept)?;
            fetched.extend(answers);
        }
        let response =
            OffsetFetchResponse { throttle_time_ms, groups: fetched, ..OffsetFetchResponse::default() };
        return call.reply(&response);
    }
    let group = fetch_group(&call, controller, groups, &only_group(&request), require_stable).await;
    call.reply(&OffsetFetchResponse { throttle_time_ms, ..as_single(&request, group, call.version()) })
}

fn offsets_bytes(group: &OffsetFetchResponseGroup) -> usize {
    let offsets = group.topics.iter().flat_map(|topic| &topic.partitions);
    offsets.map(|offset| ENTRY_BYTES + offset.metadata.as_deref().map_or(0, str::len)).sum()
}

/// Converts a request of an older version, which has a single group.
fn only_group(request: &OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let topics = request.topics.as_ref().map(|topics| {
        let topics = topics.iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name.clone(),
            partition_indexes: topic.partition_indexes.clone(),
            ..OffsetFetchRequestTopics::default()
        });
        topics.collect()
    });
    OffsetFetchRequestGroup {
        group_id: request.group_id.clone(),
        topics,
        ..OffsetFetchRequestGroup::default()
    }
}

/// Converts the response to an older version, which has a single group.
fn as_single(
    request: &OffsetFetchRequest,
    group: OffsetFetchResponseGroup,
    version: i16,
) -> OffsetFetchResponse {
    let mut response = OffsetFetchResponse { error_code: group.error_code, ..OffsetFetchResponse::default() };
    // Repeat the group's error for each partition. Some clients ignore the group's error, and would take an empty
    // response for "no committed offsets". An authorization error has already stopped these clients at FindCoordinator.
    let is_denied = group.error_code == ErrorCode::GroupAuthorizationFailed.code();
    if group.error_code != ErrorCode::None.code() && !(is_denied && version >= GROUP_ERROR_FROM) {
        let topics = request.topics.iter().flatten().map(|topic| OffsetFetchResponseTopic {
            name: topic.name.clone(),
            partitions: topic
                .partition_indexes
                .iter()
                .map(|index| single_partition(no_offset(*index, group.error_code)))
                .collect(),
        });
        response.topics = topics.collect();
        return response;
    }
    let topics = group.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(single_partition).collect(),
    });
    response.topics = topics.collect();
    response
}

fn single_partition(partition: OffsetFetchResponsePartitions) -> OffsetFetchResponsePartition {
    OffsetFetchResponsePartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
    }
}

async fn fetch_group(
    call: &Call,
    controller: &Controller,
    groups: &GroupCoordinator,
    group: &OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let mut response =
        OffsetFetchResponseGroup { group_id: group.group_id.clone(), ..OffsetFetchResponseGroup::default() };
    if !is_authorized(&call.context, Operation::Describe, &group.group_id) {
        response.error_code = ErrorCode::GroupAuthorizationFailed.code();
        return response;
    }
    let image = controller.image();
    let mut requested = Vec::new();
    // Answer repeated partitions only once, to limit the size of the response.
    let mut seen = BTreeSet::new();
    for topic in group.topics.iter().flatten() {
        let is_new = |index: &i32| seen.insert((&topic.name, topic.topic_id, *index));
        match coordinator_topic_name(&call.context, &image, topic) {
            Ok(topic_name) => {
                requested
                    .push((topic_name, topic.partition_indexes.iter().copied().filter(is_new).collect()));
            }
            Err(code) => response.topics.push(rejected(topic, code)),
        }
    }
    let to_coordinator = GroupRequest::FetchOffsets(FetchRequest {
        group_id: name(&group.group_id),
        topics: group.topics.is_some().then_some(requested),
        require_stable,
        member: Some((group.member_id.as_ref().map(name).unwrap_or_default(), group.member_epoch))
            .filter(|(member_id, epoch)| !member_id.is_empty() || *epoch >= 0),
    });
    match groups.request(&group.group_id, to_coordinator, &call.order).await {
        Ok(GroupReply::FetchOffsets(fetched)) => {
            let topics =
                fetched.into_iter().filter_map(|topic| topic_to_wire(&call.context, &image, group, topic));
            response.topics.extend(topics);
        }
        other => {
            response.topics.clear();
            response.error_code = rejection_code(other).code();
        }
    }
    response
}

/// Returns the name under which the coordinator stores the topic's offsets, or an error if the topic is unknown or the
/// client may not read it.
fn coordinator_topic_name(
    context: &RequestContext,
    image: &MetadataImage,
    topic: &OffsetFetchRequestTopics,
) -> Result<Name, ErrorCode> {
    let topic_name = match context.api_version {
        TOPIC_IDS_FROM.. => image.topics.by_id(topic.topic_id).ok_or(ErrorCode::UnknownTopicId)?.name.clone(),
        _ => name(&topic.name),
    };
    match authorize(context, Operation::Describe, Resource::Topic(&topic_name)) {
        true => Ok(topic_name),
        false => Err(ErrorCode::TopicAuthorizationFailed),
    }
}

fn rejected(topic: &OffsetFetchRequestTopics, code: ErrorCode) -> OffsetFetchResponseTopics {
    OffsetFetchResponseTopics {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partition_indexes.iter().map(|index| no_offset(*index, code.code())).collect(),
    }
}

fn no_offset(partition_index: i32, error_code: i16) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::new()),
        error_code,
    }
}

/// Converts a topic of the reply. If all offsets were requested, topics that the client may not see are left out. So
/// are deleted topics in versions that identify topics by id.
///
/// Offsets that were committed for a deleted topic do not apply to a new topic with the same name. Kafka checks this
/// only from version 10 on, where requests contain the topic id.
fn topic_to_wire(
    context: &RequestContext,
    image: &MetadataImage,
    group: &OffsetFetchRequestGroup,
    fetched: FetchedTopic,
) -> Option<OffsetFetchResponseTopics> {
    let topic_id = image.topics.by_name(&fetched.topic).map_or(Uuid::ZERO, |topic| topic.id);
    let is_visible =
        group.topics.is_some() || is_allowed(context, Operation::Describe, Resource::Topic(&fetched.topic));
    if !is_visible || (context.api_version >= TOPIC_IDS_FROM && topic_id.is_zero()) {
        return None;
    }
    let to_wire = |offset: FetchedOffset| match topic_ids_match(offset.topic_id, topic_id) {
        true => Some(partition_to_wire(offset)),
        false => group.topics.is_some().then(|| no_offset(offset.partition, ErrorCode::None.code())),
    };
    let partitions: Vec<_> = fetched.partitions.into_iter().filter_map(to_wire).collect();
    let is_left_out = partitions.is_empty() && group.topics.is_none();
    (!is_left_out).then(|| OffsetFetchResponseTopics { name: text(&fetched.topic), topic_id, partitions })
}

fn partition_to_wire(fetched: FetchedOffset) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: fetched.partition,
        committed_offset: fetched.offset,
        committed_leader_epoch: fetched.leader_epoch,
        metadata: Some(text(&fetched.metadata)),
        error_code: code(fetched.error),
    }
}

/// Consumers before Kafka 3.9 retry after COORDINATOR_LOAD_IN_PROGRESS and NOT_COORDINATOR, but fail after
/// COORDINATOR_NOT_AVAILABLE. Like Kafka, this API returns NOT_COORDINATOR instead.
fn rejection_code(outcome: Result<GroupReply, Rejection>) -> ErrorCode {
    match failure(outcome).code() {
        ErrorCode::CoordinatorNotAvailable => ErrorCode::NotCoordinator,
        code => code,
    }
}
