//! SaslAuthenticate on an authenticated connection: continues a re-authentication (KIP-368). `network/login.rs` handles
//! the first login.

use std::future::ready;

use headwater_env::Env;
use headwater_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use crate::request::call::Call;
use crate::request::reply::HandlerError;
use crate::security::users::credentials;

/// Handles a SaslAuthenticate request.
pub(crate) async fn handle(call: Call, request: SaslAuthenticateRequest, env: &Env) -> HandlerResult {
    let connection = &call.context.connection;
    let Some(session) = connection.session.as_ref().filter(|session| session.expires()) else {
        return call.reply(&SaslAuthenticateResponse {
            error_code: ErrorCode::IllegalSaslState.code(),
            error_message: Some(Str::from_static("this connection needs no login")),
            ..SaslAuthenticateResponse::default()
        });
    };
    // The next request depends on the outcome.
    let _hold = call.order.hold();
    let users = |user: String| ready(credentials(&call.context.access, &user));
    let response =
        session.authenticate(env, connection.peer, connection.peer.ip(), &request.auth_bytes, users).await;
    connection.close_if_login_failed();
    call.reply(&response.map_err(HandlerError::Disconnect)?)
}
