//! DescribeAcls: the ACLs that match a filter, grouped by pattern.

use headwater_access::{Acl, Operation};
use headwater_protocol::messages::delete_acls::DeleteAclsFilter;
use headwater_protocol::messages::describe_acls::{
    AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
};

use super::acls::{check, filter};
use super::status;
use crate::config::BrokerConfig;
use crate::handlers::HandlerResult;
use crate::request::call::Call;

/// Handles a DescribeAcls request.
pub(crate) async fn handle(call: Call, request: DescribeAclsRequest, config: &BrokerConfig) -> HandlerResult {
    let requested = DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter,
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    };
    let allowed = check(&call, config, Operation::Describe, "No Authorizer is configured on the broker");
    let filter = allowed.and_then(|()| filter(&requested));
    let (error_code, error_message) = status(&filter);
    let all = &call.context.access.acls;
    let acls: Vec<&Acl> =
        filter.iter().flat_map(|filter| all.iter().filter(|acl| filter.matches(acl))).collect();
    let patterns = acls.chunk_by(|one, other| {
        (one.resource, one.pattern, &one.name) == (other.resource, other.pattern, &other.name)
    });
    let resources = patterns.map(to_wire).collect();
    call.reply(&DescribeAclsResponse {
        throttle_time_ms: call.throttle_ms(),
        error_code,
        error_message,
        resources,
    })
}

/// Converts the ACLs of one pattern, at least one.
fn to_wire(acls: &[&Acl]) -> DescribeAclsResource {
    let description = |acl: &&Acl| AclDescription {
        principal: (&acl.principal).into(),
        host: (&acl.host).into(),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    };
    DescribeAclsResource {
        resource_type: acls[0].resource as i8,
        resource_name: (&acls[0].name).into(),
        pattern_type: acls[0].pattern as i8,
        acls: acls.iter().map(description).collect(),
    }
}
