//! DescribeAcls: fails, because the broker has no ACLs.

use headwater_env::Env;
use headwater_protocol::messages::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use crate::request::call::Call;

/// Handles a DescribeAcls request. The message is Kafka's.
pub(crate) async fn handle<E: Env>(call: Call, _: DescribeAclsRequest) -> HandlerResult<E> {
    call.reply(&DescribeAclsResponse {
        throttle_time_ms: call.throttle_ms(),
        error_code: ErrorCode::SecurityDisabled.code(),
        error_message: Some(Str::from_static("No Authorizer is configured on the broker")),
        resources: Vec::new(),
    })
}
