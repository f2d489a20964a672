//! ConsumerGroupDescribe: the state, the members and the assignments of consumer groups (KIP-848).

use std::collections::HashMap;

use headwater_controller::{Controller, MetadataImage};
use headwater_coordinator::groups::{
    DescribedConsumer, DescribedConsumerGroup, GroupReply, GroupRequest, Name, Partition, by_topic,
};
use headwater_protocol::messages::consumer_group_describe::{
    Assignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup, Member,
    TopicPartitions,
};
use headwater_protocol::{ErrorCode, Str};

use super::{Failure, explain, failure, is_authorized, name, request_by_partition, text};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::handlers::duplicates::{Occurrence, Occurrences};
use crate::request::authorize::{Operation, Resource, authorize, authorized_operations};
use crate::request::call::Call;
use crate::request::context::RequestContext;

/// Handles a ConsumerGroupDescribe request. Admin clients send it for every group, so it also works in a cluster that
/// has not been upgraded yet, where it finds none.
pub(crate) async fn handle(
    call: Call,
    request: ConsumerGroupDescribeRequest,
    controller: &Controller,
    groups: &GroupCoordinator,
) -> HandlerResult {
    let mut occurrences = Occurrences::of(&request.group_ids);
    let requested: Vec<&Str> = request
        .group_ids
        .iter()
        .filter(|group_id| occurrences.next(group_id) != Occurrence::Repeated)
        .collect();
    let visible =
        requested.iter().filter(|group_id| is_authorized(&call.context, Operation::Describe, group_id));
    let visible: Vec<Name> = visible.map(|group_id| name(group_id)).collect();
    let answers =
        request_by_partition(&call, controller, groups, visible.into_iter(), GroupRequest::DescribeConsumers)
            .await;
    let mut described = HashMap::<Name, _>::new();
    for (group_ids, outcome) in answers {
        let results = match outcome {
            Ok(GroupReply::DescribeConsumers(results)) => results,
            other => vec![Err(failure(other)); group_ids.len()],
        };
        described.extend(group_ids.into_iter().zip(results));
    }
    let image = controller.image();
    let groups = requested.into_iter().map(|group_id| {
        let result = match described.remove(group_id.as_str()) {
            Some(Ok(group)) => to_wire(&call.context, &image, &group),
            Some(Err(error)) => Err(explain(group_id, error)),
            None => Err((ErrorCode::GroupAuthorizationFailed, None)),
        };
        let mut group = result.unwrap_or_else(|(code, message)| DescribedGroup {
            error_code: code.code(),
            error_message: message.map(Str::from),
            ..DescribedGroup::default()
        });
        if request.include_authorized_operations && group.error_code == ErrorCode::None.code() {
            group.authorized_operations = authorized_operations(&call.context, Resource::Group(group_id));
        }
        DescribedGroup { group_id: group_id.clone(), ..group }
    });
    call.reply(&ConsumerGroupDescribeResponse {
        throttle_time_ms: call.throttle_ms(),
        groups: groups.collect(),
    })
}

fn to_wire(
    context: &RequestContext,
    image: &MetadataImage,
    group: &DescribedConsumerGroup,
) -> Result<DescribedGroup, Failure> {
    let members: Vec<Member> = group.members.iter().map(|member| member_to_wire(image, member)).collect();
    let assignments = members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
    let may_describe =
        |topic: &TopicPartitions| authorize(context, Operation::Describe, Resource::Topic(&topic.topic_name));
    if !assignments.flat_map(|assignment| &assignment.topic_partitions).all(may_describe) {
        let message = "the group reads a topic that the user may not describe";
        return Err((ErrorCode::TopicAuthorizationFailed, Some(message.to_owned())));
    }
    Ok(DescribedGroup {
        group_state: Str::from_static(group.state.name()),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        assignor_name: Str::from_static(group.assignor.name()),
        members,
        ..DescribedGroup::default()
    })
}

fn member_to_wire(image: &MetadataImage, member: &DescribedConsumer) -> Member {
    Member {
        member_id: text(&member.member_id),
        instance_id: member.instance_id.as_ref().map(text),
        rack_id: member.rack_id.as_ref().map(text),
        member_epoch: member.epoch,
        client_id: text(&member.client_id),
        client_host: text(&member.client_host),
        subscribed_topic_names: member.topics.iter().map(text).collect(),
        subscribed_topic_regex: Some(member.pattern.as_ref().map(text).unwrap_or_default()),
        assignment: assignment_to_wire(image, &member.assignment),
        target_assignment: assignment_to_wire(image, &member.target),
        member_type: i8::from(!member.is_classic),
    }
}

/// Leaves out deleted topics.
fn assignment_to_wire(image: &MetadataImage, assigned: &[Partition]) -> Assignment {
    let topics = by_topic(assigned).into_iter().filter_map(|(topic_id, partitions)| {
        Some(TopicPartitions { topic_id, topic_name: text(&image.topics.by_id(topic_id)?.name), partitions })
    });
    Assignment { topic_partitions: topics.collect() }
}
