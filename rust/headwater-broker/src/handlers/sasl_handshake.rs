//! SaslHandshake on an authenticated connection: starts a re-authentication (KIP-368). `network/login.rs` handles the
//! first login.

use headwater_protocol::ErrorCode;
use headwater_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use super::HandlerResult;
use crate::request::call::Call;

/// Handles a SaslHandshake request.
pub(crate) async fn handle(call: Call, request: SaslHandshakeRequest) -> HandlerResult {
    let connection = &call.context.connection;
    // Version 0 is followed by messages without a header, which cannot be mixed with requests.
    let response = match connection.session.as_ref().filter(|session| session.expires() && call.version() > 0)
    {
        Some(session) => session.handshake(&request.mechanism),
        None => {
            SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState.code(), mechanisms: Vec::new() }
        }
    };
    connection.close_if_login_failed();
    call.reply(&response)
}
