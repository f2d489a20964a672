//! The APIs for users, ACLs and quotas, one file each. Their rules are in `headwater-access`.

mod acls;
pub(super) mod alter_client_quotas;
pub(super) mod alter_user_scram_credentials;
pub(super) mod create_acls;
pub(super) mod delete_acls;
pub(super) mod describe_acls;
pub(super) mod describe_client_quotas;
pub(super) mod describe_user_scram_credentials;

use headwater_access::{AccessRequest, Acl, Rejection};
use headwater_controller::{AccessError, Controller};
use headwater_protocol::{ErrorCode, Str};

use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

/// The error of a request or of one of its items.
#[derive(Debug, Clone)]
struct Failure(ErrorCode, Str);

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Failure(code, Str::from_static(code.message()))
    }
}

impl From<AccessError> for Failure {
    fn from(error: AccessError) -> Self {
        Failure(ErrorCode::from_wire(error.kafka_code()), error.to_string().into())
    }
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Self {
        AccessError::from(rejection).into()
    }
}

fn invalid(message: impl Into<Str>) -> Failure {
    Failure(ErrorCode::InvalidRequest, message.into())
}

/// Returns the error code and the error message of a response.
fn status<T>(outcome: &Result<T, Failure>) -> (i16, Option<Str>) {
    match outcome {
        Ok(_) => (0, None),
        Err(Failure(code, message)) => (code.code(), Some(message.clone())),
    }
}

/// Checks that the client may perform `operation` on the cluster.
fn check_cluster(call: &Call, operation: Operation) -> Result<(), Failure> {
    match authorize(&call.context, operation, Resource::Cluster) {
        true => Ok(()),
        false => Err(ErrorCode::ClusterAuthorizationFailed.into()),
    }
}

/// Carries out the valid requests. Returns one outcome for each, with the ACLs that it has removed.
async fn submit(
    call: &Call,
    controller: &Controller,
    requests: Vec<Result<AccessRequest, Failure>>,
    validate_only: bool,
) -> Vec<Result<Vec<Acl>, Failure>> {
    // The connection's next request must see the change.
    let _hold = call.order.hold();
    let valid = requests.iter().flatten().cloned().collect();
    let mut outcomes = controller.alter_access(valid, validate_only).await.into_iter();
    let mut results = Vec::with_capacity(requests.len());
    for request in requests {
        results.push(match request {
            Ok(_) => match outcomes.next() {
                Some(outcome) => outcome.map_err(Failure::from),
                None => Err(ErrorCode::UnknownServerError.into()),
            },
            Err(failure) => Err(failure),
        });
    }
    results
}
