//! DeleteAcls: removes the ACLs that match filters, and returns them.

use std::collections::BTreeSet;

use headwater_access::{AccessRequest, Acl, Operation};
use headwater_controller::Controller;
use headwater_protocol::messages::delete_acls::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest, DeleteAclsResponse,
};

use super::acls::{NO_AUTHORIZER, check, filter};
use super::{status, submit};
use crate::config::BrokerConfig;
use crate::handlers::HandlerResult;
use crate::request::call::Call;

/// Handles a DeleteAcls request.
pub(crate) async fn handle(
    call: Call,
    request: DeleteAclsRequest,
    config: &BrokerConfig,
    controller: &Controller,
) -> HandlerResult {
    let allowed = check(&call, config, Operation::Alter, NO_AUTHORIZER);
    let filters: Vec<_> =
        request.filters.iter().map(|one| allowed.clone().and_then(|()| filter(one))).collect();
    let requests = filters.iter().cloned().map(|filter| filter.map(AccessRequest::DeleteAcls));
    let outcomes = submit(&call, controller, requests.collect(), false).await;
    // As in Kafka, an ACL is listed for every filter that matches it.
    let removed: BTreeSet<&Acl> = outcomes.iter().flatten().flatten().collect();
    let filter_results = filters.iter().zip(&outcomes).map(|(filter, outcome)| {
        let (error_code, error_message) = status(outcome);
        let applied = if outcome.is_ok() { filter.as_ref().ok() } else { None };
        let matching = removed.iter().filter(|acl| applied.is_some_and(|filter| filter.matches(acl)));
        DeleteAclsFilterResult {
            error_code,
            error_message,
            matching_acls: matching.map(|acl| to_wire(acl)).collect(),
        }
    });
    call.reply(&DeleteAclsResponse {
        throttle_time_ms: call.throttle_ms(),
        filter_results: filter_results.collect(),
    })
}

fn to_wire(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: acl.resource as i8,
        resource_name: (&acl.name).into(),
        pattern_type: acl.pattern as i8,
        principal: (&acl.principal).into(),
        host: (&acl.host).into(),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    }
}
