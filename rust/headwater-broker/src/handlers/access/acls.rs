//! What the three APIs for ACLs share.

use headwater_access::{AclFilter, Operation, PatternKind, Permission, ResourceKind};
use headwater_protocol::messages::delete_acls::DeleteAclsFilter;
use headwater_protocol::{ErrorCode, Str};

use super::{Failure, check_cluster, invalid};
use crate::config::BrokerConfig;
use crate::request::call::Call;

/// In a filter, the code for every value.
const ANY: i8 = 1;
/// In a filter, the pattern type for all ACLs that apply to a resource.
const MATCH: i8 = 2;

/// Checks that the client may perform `operation` on the cluster, and that ACLs are enforced. `message` is Kafka's for a
/// broker without an authorizer.
pub(super) fn check(
    call: &Call,
    config: &BrokerConfig,
    operation: Operation,
    message: &str,
) -> Result<(), Failure> {
    check_cluster(call, operation)?;
    if config.has_authorizer() { Ok(()) } else { Err(Failure(ErrorCode::SecurityDisabled, message.into())) }
}

/// Kafka's message for changes of ACLs without an authorizer.
pub(super) const NO_AUTHORIZER: &str = "No Authorizer is configured.";

/// Returns the value with a code; `what` names the field.
pub(super) fn decode<T>(what: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<T, Failure> {
    from_code(code).ok_or_else(|| invalid(format!("{code} is not a valid {what} here")))
}

/// Converts a filter. DescribeAcls has the same fields.
pub(super) fn filter(filter: &DeleteAclsFilter) -> Result<AclFilter, Failure> {
    fn unless_any<T>(what: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<Option<T>, Failure> {
        (code != ANY).then(|| decode(what, code, from_code)).transpose()
    }
    let text = |text: &Option<Str>| text.as_ref().map(ToString::to_string);
    let names_resource = filter.pattern_type_filter == MATCH;
    let pattern = if names_resource { ANY } else { filter.pattern_type_filter };
    Ok(AclFilter {
        resource: unless_any("resource type", filter.resource_type_filter, ResourceKind::from_code)?,
        pattern: unless_any("pattern type", pattern, PatternKind::from_code)?,
        name: text(&filter.resource_name_filter),
        names_resource,
        principal: text(&filter.principal_filter),
        host: text(&filter.host_filter),
        operation: unless_any("operation", filter.operation, Operation::from_code)?,
        permission: unless_any("permission type", filter.permission_type, Permission::from_code)?,
    })
}
