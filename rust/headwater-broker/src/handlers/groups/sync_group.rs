//! SyncGroup: distributes the assignment. Responds when the leader's assignment is in the log.

use bytes::Bytes;
use headwater_coordinator::Rejection;
use headwater_coordinator::groups::{GroupError, GroupReply, GroupRequest, SyncReply, SyncRequest};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};

use super::{code, failure, is_authorized, name, text};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::request::authorize::Operation;
use crate::request::call::Call;

/// From this version on protocol type and name are required.
const PROTOCOL_FROM: i16 = 5;

/// Handles a SyncGroup request.
pub(crate) async fn handle(
    mut call: Call,
    request: SyncGroupRequest,
    groups: &GroupCoordinator,
) -> HandlerResult {
    if !is_authorized(&call.context, Operation::Read, &request.group_id) {
        let error_code = ErrorCode::GroupAuthorizationFailed.code();
        return call.reply(&SyncGroupResponse { error_code, ..SyncGroupResponse::default() });
    }
    let lacks_protocol = request.protocol_type.is_none() || request.protocol_name.is_none();
    let reply = if call.version() >= PROTOCOL_FROM && lacks_protocol {
        SyncReply::error(GroupError::InconsistentGroupProtocol)
    } else {
        let sync = to_sync_request(&request);
        drop(request);
        call.release_memory();
        call.keep(sync.group_id.len())?;
        match groups
            .request_for(Some(call.user()), &sync.group_id.clone(), GroupRequest::Sync(sync), &call.order)
            .await
        {
            Ok(GroupReply::Sync(reply)) => reply,
            // The rebalance was lost with the earlier coordinator, so the member has to join again. The Java client
            // does not expect COORDINATOR_LOAD_IN_PROGRESS here.
            Err(Rejection::Loading) => SyncReply::error(GroupError::RebalanceInProgress),
            other => SyncReply::error(failure(other)),
        }
    };
    call.reply(&SyncGroupResponse {
        throttle_time_ms: call.throttle_ms(),
        error_code: code(reply.error),
        protocol_type: reply.protocol_type.as_ref().map(text),
        protocol_name: reply.protocol_name.as_ref().map(text),
        assignment: reply.assignment,
    })
}

fn to_sync_request(request: &SyncGroupRequest) -> SyncRequest {
    SyncRequest {
        group_id: name(&request.group_id),
        member_id: name(&request.member_id),
        group_instance_id: request.group_instance_id.as_ref().map(name),
        generation_id: request.generation_id,
        protocol_type: request.protocol_type.as_ref().map(name),
        protocol_name: request.protocol_name.as_ref().map(name),
        assignments: request
            .assignments
            .iter()
            .map(|one| (name(&one.member_id), Bytes::copy_from_slice(&one.assignment)))
            .collect(),
    }
}
