//! ListGroups: the groups that this broker coordinates.

use std::sync::Arc;

use headwater_coordinator::Rejection;
use headwater_coordinator::groups::{GroupReply, GroupRequest, ListRequest, ListedGroup as Listed};
use headwater_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup};
use headwater_protocol::{ErrorCode, Str};

use super::{failure, name, text};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::request::authorize::{Operation, Resource, is_allowed};
use crate::request::call::Call;

/// Handles a ListGroups request.
pub(crate) async fn handle(
    call: Call,
    request: ListGroupsRequest,
    groups: &GroupCoordinator,
) -> HandlerResult {
    let mut response =
        ListGroupsResponse { throttle_time_ms: call.throttle_ms(), ..ListGroupsResponse::default() };
    if groups.is_loading() {
        response.error_code = ErrorCode::CoordinatorLoadInProgress.code();
        return call.reply(&response);
    }
    let to_coordinator = Arc::new(ListRequest {
        states: request.states_filter.iter().map(name).collect(),
        types: request.types_filter.iter().map(name).collect(),
    });
    let replies = groups.active().into_iter().map(|partition| {
        let to_coordinator = GroupRequest::List(Arc::clone(&to_coordinator));
        groups.request_partition(partition, to_coordinator, &call.order)
    });
    let sees_all = is_allowed(&call.context, Operation::Describe, Resource::Cluster);
    for outcome in futures_util::future::join_all(replies).await {
        match outcome {
            Ok(GroupReply::List(groups)) => {
                let visible = groups.iter().filter(|group| {
                    sees_all
                        || is_allowed(&call.context, Operation::Describe, Resource::Group(&group.group_id))
                });
                response.groups.extend(visible.map(to_wire));
            }
            // Another broker coordinates these groups now.
            Err(Rejection::NotCoordinator) => {}
            other => {
                response.error_code = failure(other).code().code();
                response.groups.clear();
                break;
            }
        }
    }
    call.reply(&response)
}

fn to_wire(group: &Listed) -> ListedGroup {
    ListedGroup {
        group_id: text(&group.group_id),
        protocol_type: text(&group.protocol_type),
        group_state: Str::from_static(group.state.name()),
        group_type: Str::from_static(group.group_type.name()),
    }
}
