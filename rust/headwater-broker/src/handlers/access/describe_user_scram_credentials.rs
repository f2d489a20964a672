//! DescribeUserScramCredentials (KIP-554): the mechanisms of users, without salts or keys.

use std::collections::BTreeMap;

use headwater_access::Operation;
use headwater_protocol::messages::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
};
use headwater_protocol::{ErrorCode, Str};

use super::{Failure, check_cluster, status};
use crate::handlers::HandlerResult;
use crate::request::call::Call;
use crate::security::users::credentials;

/// Handles a DescribeUserScramCredentials request.
pub(crate) async fn handle(call: Call, request: DescribeUserScramCredentialsRequest) -> HandlerResult {
    let access = &call.context.access;
    let allowed = check_cluster(&call, Operation::Describe);
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for user in request.users.iter().flatten() {
        *counts.entry(&user.name).or_default() += 1;
    }
    if counts.is_empty() && allowed.is_ok() {
        counts.extend(access.users.iter().map(|(user, _)| (user, 1)));
    }
    let results = counts.into_iter().map(|(user, count)| {
        let outcome = allowed.clone().and_then(|()| match credentials(access, user) {
            _ if count > 1 => {
                Err(Failure(ErrorCode::DuplicateResource, "the request names this user twice".into()))
            }
            found if found.is_empty() => {
                Err(Failure(ErrorCode::ResourceNotFound, "there is no such user".into()))
            }
            found => Ok(found),
        });
        let (error_code, error_message) = status(&outcome);
        let infos = outcome.iter().flatten().map(|credential| CredentialInfo {
            mechanism: credential.mechanism() as i8,
            iterations: credential.iterations(),
        });
        DescribeUserScramCredentialsResult {
            user: if allowed.is_ok() { user.into() } else { Str::default() },
            error_code,
            error_message,
            credential_infos: infos.collect(),
        }
    });
    let (error_code, error_message) = status(&allowed);
    let throttle_time_ms = call.throttle_ms();
    call.reply(&DescribeUserScramCredentialsResponse {
        throttle_time_ms,
        error_code,
        error_message,
        results: results.collect(),
    })
}
