//! AlterUserScramCredentials (KIP-554). As in Kafka, a request can change one credential of each user.

use std::collections::BTreeMap;

use headwater_access::{AccessRequest, Operation, Verifier};
use headwater_controller::Controller;
use headwater_protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
    ScramCredentialUpsertion,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_security::{ScramCredential, ScramMechanism};

use super::{Failure, check_cluster, status, submit};
use crate::handlers::HandlerResult;
use crate::request::call::Call;

/// Handles an AlterUserScramCredentials request.
pub(crate) async fn handle(
    call: Call,
    request: AlterUserScramCredentialsRequest,
    controller: &Controller,
) -> HandlerResult {
    let allowed = check_cluster(&call, Operation::Alter);
    let deletions = request.deletions.iter().map(|deletion| (&deletion.name, deletion.mechanism, None));
    let upsertions =
        request.upsertions.iter().map(|upsertion| (&upsertion.name, upsertion.mechanism, Some(upsertion)));
    let mut by_user: BTreeMap<&Str, Vec<_>> = BTreeMap::new();
    for (user, code, upsertion) in deletions.chain(upsertions) {
        by_user.entry(user).or_default().push((code, upsertion));
    }
    let requests = by_user.iter().map(|(user, changes)| {
        allowed.clone()?;
        let [(code, upsertion)] = changes[..] else {
            return Err(Failure(
                ErrorCode::DuplicateResource,
                Str::from_static("a request can change a user only once"),
            ));
        };
        let verifier = verifier(code, upsertion)?;
        if let Some(session) = &call.context.connection.session {
            session.expect_change(&call.context.access.users, user, verifier.as_ref());
        }
        Ok(AccessRequest::AlterUser(user.to_string(), code, verifier))
    });
    let outcomes = submit(&call, controller, requests.collect(), false).await;
    let results = by_user.into_keys().zip(&outcomes).map(|(user, outcome)| {
        let (error_code, error_message) = status(outcome);
        AlterUserScramCredentialsResult { user: user.clone(), error_code, error_message }
    });
    call.reply(&AlterUserScramCredentialsResponse {
        throttle_time_ms: call.throttle_ms(),
        results: results.collect(),
    })
}

/// Returns what is stored for a new credential. The salted password is not, because it is enough to log in.
fn verifier(code: i8, upsertion: Option<&ScramCredentialUpsertion>) -> Result<Option<Verifier>, Failure> {
    let mechanism = ScramMechanism::from_code(code).ok_or(ErrorCode::UnsupportedSaslMechanism)?;
    let Some(ScramCredentialUpsertion { iterations, salt, salted_password, .. }) = upsertion else {
        return Ok(None);
    };
    match ScramCredential::new(mechanism, *iterations, salt, salted_password) {
        Ok(credential) => Ok(Some(Verifier(credential.to_string()))),
        Err(why) => Err(Failure(ErrorCode::UnacceptableCredential, why.into())),
    }
}
