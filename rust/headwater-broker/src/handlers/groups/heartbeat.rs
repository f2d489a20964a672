//! Heartbeat: keeps the session of a group member alive.

use headwater_coordinator::Rejection;
use headwater_coordinator::groups::{GroupReply, GroupRequest, HeartbeatRequest as CoordinatorHeartbeat};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};

use super::{failure, is_authorized, name};
use crate::coordinator::GroupCoordinator;
use crate::handlers::HandlerResult;
use crate::request::authorize::Operation;
use crate::request::call::Call;

/// Handles a Heartbeat request.
pub(crate) async fn handle(
    call: Call,
    request: HeartbeatRequest,
    groups: &GroupCoordinator,
) -> HandlerResult {
    let code = if is_authorized(&call.context, Operation::Read, &request.group_id) {
        let heartbeat = CoordinatorHeartbeat {
            group_id: name(&request.group_id),
            member_id: name(&request.member_id),
            group_instance_id: request.group_instance_id.as_ref().map(name),
            generation_id: request.generation_id,
        };
        match groups.request(&request.group_id, GroupRequest::Heartbeat(heartbeat), &call.order).await {
            Ok(GroupReply::Heartbeat(result)) => {
                result.map_or_else(|error| error.code(), |()| ErrorCode::None)
            }
            // Sessions restart when the group has been loaded, so the member loses nothing.
            Err(Rejection::Loading) => ErrorCode::None,
            other => failure(other).code(),
        }
    } else {
        ErrorCode::GroupAuthorizationFailed
    };
    call.reply(&HeartbeatResponse { throttle_time_ms: call.throttle_ms(), error_code: code.code() })
}
