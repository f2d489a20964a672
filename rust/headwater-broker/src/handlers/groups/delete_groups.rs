//! DeleteGroups: deletes empty groups and their offsets.

use std::collections::HashMap;

use headwater_controller::Controller;
use headwater_coordinator::groups::{GroupReply, GroupRequest, Name};
use headwater_protocol::messages::delete_groups::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
};
use headwater_protocol::{ErrorCode, Str};

use super::{failure, is_authorized, name, request_by_partition};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::request::authorize::Operation;
use crate::request::call::Call;

/// Handles a DeleteGroups request.
pub(crate) async fn handle(
    call: Call,
    request: DeleteGroupsRequest,
    controller: &Controller,
    groups: &GroupCoordinator,
) -> HandlerResult {
    let mut requested: Vec<&Str> = request.groups_names.iter().collect();
    // A duplicate group is deleted and reported once, as in Kafka.
    requested.sort();
    requested.dedup();
    let allowed = requested
        .iter()
        .filter(|group_id| is_authorized(&call.context, Operation::Delete, group_id))
        .map(|id| name(id));
    let mut results: HashMap<Name, ErrorCode> = HashMap::new();
    let answers = request_by_partition(&call, controller, groups, allowed, GroupRequest::Delete).await;
    for (group_ids, outcome) in answers {
        match outcome {
            Ok(GroupReply::Delete(deleted)) => {
                let code = |result: Result<(), _>| {
                    result.map_or_else(headwater_coordinator::groups::GroupError::code, |()| ErrorCode::None)
                };
                results.extend(deleted.into_iter().map(|(group_id, result)| (group_id, code(result))));
            }
            other => {
                let code = failure(other).code();
                results.extend(group_ids.into_iter().map(|group_id| (group_id, code)));
            }
        }
    }
    let results = requested.into_iter().map(|group_id| {
        let code = results.get(group_id.as_str()).copied().unwrap_or(ErrorCode::GroupAuthorizationFailed);
        DeletableGroupResult { group_id: group_id.clone(), error_code: code.code(), error_message: None }
    });
    call.reply(&DeleteGroupsResponse { throttle_time_ms: call.throttle_ms(), results: results.collect() })
}
