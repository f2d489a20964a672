//! DescribeGroups: the state and the members of classic groups.

use std::collections::HashMap;

use headwater_controller::Controller;
use headwater_coordinator::groups::{
    DescribedGroup as Described, DescribedMember, GroupError, GroupReply, GroupRequest, GroupState, Name,
};
use headwater_protocol::messages::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};
use headwater_protocol::{ErrorCode, Str};

use super::{failure, is_authorized, name, request_by_partition, text};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::handlers::duplicates::{Occurrence, Occurrences};
use crate::request::authorize::{Operation, Resource, authorized_operations};
use crate::request::call::Call;
use crate::request::context::RequestContext;

/// From this version on a group that does not exist is an error. Before, its state is `Dead`.
const GROUP_ID_NOT_FOUND_FROM: i16 = 6;

/// Handles a DescribeGroups request.
pub(crate) async fn handle(
    call: Call,
    request: DescribeGroupsRequest,
    controller: &Controller,
    groups: &GroupCoordinator,
) -> HandlerResult {
    let mut occurrences = Occurrences::of(&request.groups);
    let requested: Vec<&Str> =
        request.groups.iter().filter(|group_id| occurrences.next(group_id) != Occurrence::Repeated).collect();
    let visible = |group_id: &&&Str| is_authorized(&call.context, Operation::Describe, group_id);
    let group_ids = requested.iter().filter(visible).map(|group_id| name(group_id));
    let mut described: HashMap<Name, DescribedGroup> = HashMap::new();
    let answers = request_by_partition(&call, controller, groups, group_ids, GroupRequest::Describe).await;
    for (group_ids, outcome) in answers {
        match outcome {
            Ok(GroupReply::Describe(groups)) => {
                let converted = groups
                    .into_iter()
                    .map(|group| (group.group_id.clone(), to_wire(&call.context, &request, group)));
                described.extend(converted);
            }
            other => {
                let code = failure(other).code();
                described.extend(group_ids.into_iter().map(|id| (id.clone(), rejected(&text(&id), code))));
            }
        }
    }
    let groups = requested.into_iter().map(|group_id| match described.remove(group_id.as_str()) {
        Some(group) => group,
        None => rejected(group_id, ErrorCode::GroupAuthorizationFailed),
    });
    call.reply(&DescribeGroupsResponse { throttle_time_ms: call.throttle_ms(), groups: groups.collect() })
}

fn rejected(group_id: &Str, code: ErrorCode) -> DescribedGroup {
    DescribedGroup { group_id: group_id.clone(), error_code: code.code(), ..DescribedGroup::default() }
}

fn to_wire(context: &RequestContext, request: &DescribeGroupsRequest, group: Described) -> DescribedGroup {
    let error = if context.api_version >= GROUP_ID_NOT_FOUND_FROM { group.error } else { None };
    let mut described = DescribedGroup {
        error_code: super::code(error),
        error_message: error.map(|error| explain(&group.group_id, error)),
        group_id: text(&group.group_id),
        group_state: Str::from_static(GroupState::name(group.state)),
        protocol_type: text(&group.protocol_type),
        protocol_data: text(&group.protocol),
        members: group.members.into_iter().map(member_to_wire).collect(),
        ..DescribedGroup::default()
    };
    if request.include_authorized_operations {
        described.authorized_operations = authorized_operations(context, Resource::Group(&group.group_id));
    }
    described
}

fn explain(group_id: &Name, error: GroupError) -> Str {
    Str::from(format!("group `{group_id}`: {error}"))
}

fn member_to_wire(member: DescribedMember) -> DescribedGroupMember {
    DescribedGroupMember {
        member_id: text(&member.member_id),
        group_instance_id: member.group_instance_id.as_ref().map(text),
        client_id: text(&member.client_id),
        client_host: text(&member.client_host),
        member_metadata: member.metadata,
        member_assignment: member.assignment,
    }
}
