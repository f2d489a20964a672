//! CreateAcls: fails for each ACL, because the broker has none.

use headwater_env::Env;
use headwater_protocol::messages::create_acls::{AclCreationResult, CreateAclsRequest, CreateAclsResponse};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use crate::request::call::Call;

/// Kafka's message for changes of ACLs without an authorizer.
pub(super) const NO_AUTHORIZER: &str = "No Authorizer is configured.";

/// Handles a CreateAcls request.
pub(crate) async fn handle<E: Env>(call: Call, request: CreateAclsRequest) -> HandlerResult<E> {
    let result = AclCreationResult {
        error_code: ErrorCode::SecurityDisabled.code(),
        error_message: Some(Str::from_static(NO_AUTHORIZER)),
    };
    let results = vec![result; request.creations.len()];
    call.reply(&CreateAclsResponse { throttle_time_ms: call.throttle_ms(), results })
}
