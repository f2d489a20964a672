//! CreateAcls. Creating an ACL that exists is not an error.

use headwater_access::{AccessRequest, Acl, Operation, PatternKind, Permission, ResourceKind};
use headwater_controller::Controller;
use headwater_protocol::messages::create_acls::{
    AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};

use super::acls::{NO_AUTHORIZER, check, decode};
use super::{Failure, invalid, status, submit};
use crate::config::BrokerConfig;
use crate::handlers::HandlerResult;
use crate::request::call::Call;

/// Handles a CreateAcls request.
pub(crate) async fn handle(
    call: Call,
    request: CreateAclsRequest,
    config: &BrokerConfig,
    controller: &Controller,
) -> HandlerResult {
    let allowed = check(&call, config, Operation::Alter, NO_AUTHORIZER);
    let requests = request.creations.iter().map(|creation| allowed.clone().and_then(|()| convert(creation)));
    let outcomes = submit(&call, controller, requests.collect(), false).await;
    let result = |(error_code, error_message)| AclCreationResult { error_code, error_message };
    let results = outcomes.iter().map(status).map(result).collect();
    call.reply(&CreateAclsResponse { throttle_time_ms: call.throttle_ms(), results })
}

fn convert(creation: &AclCreation) -> Result<AccessRequest, Failure> {
    let host = creation.host.to_string();
    // Kafka applies an ACL to a range of addresses (KIP-1276). Here, such a denial would protect nothing.
    if host.is_empty() || host.contains('/') {
        return Err(invalid("the host of an ACL must be one IP address or `*`; ranges are not supported"));
    }
    if host != "*" && host.parse::<std::net::IpAddr>().is_err() {
        tracing::warn!(
            host = format!("{host:.100}"),
            "an ACL will never apply, because its host is not an IP address"
        );
    }
    Ok(AccessRequest::CreateAcl(Acl {
        resource: decode("resource type", creation.resource_type, ResourceKind::from_code)?,
        pattern: decode("pattern type", creation.resource_pattern_type, PatternKind::from_code)?,
        name: creation.resource_name.to_string(),
        principal: creation.principal.to_string(),
        host,
        operation: decode("operation", creation.operation, Operation::from_code)?,
        permission: decode("permission type", creation.permission_type, Permission::from_code)?,
    }))
}
