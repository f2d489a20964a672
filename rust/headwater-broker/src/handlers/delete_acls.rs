//! DeleteAcls: fails for each filter, because the broker has no ACLs.

use headwater_env::Env;
use headwater_protocol::messages::delete_acls::{
    DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse,
};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use super::create_acls::NO_AUTHORIZER;
use crate::request::call::Call;

/// Handles a DeleteAcls request.
pub(crate) async fn handle<E: Env>(call: Call, request: DeleteAclsRequest) -> HandlerResult<E> {
    let result = DeleteAclsFilterResult {
        error_code: ErrorCode::SecurityDisabled.code(),
        error_message: Some(Str::from_static(NO_AUTHORIZER)),
        matching_acls: Vec::new(),
    };
    let filter_results = vec![result; request.filters.len()];
    call.reply(&DeleteAclsResponse { throttle_time_ms: call.throttle_ms(), filter_results })
}
