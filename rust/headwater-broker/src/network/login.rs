//! Authenticates a new connection: the TLS handshake, then the SASL login.
//!
//! Until then, the connection can send only a few small requests, one at a time, and reaches no handler.
//!
//! The resulting identity never changes during the connection. A starting node delays logins until its users are up to
//! date. Only a monitor, such as `headwater cluster status`, gets a provisional session before that.

use bytes::Bytes;
use headwater_protocol::frame::decode_request;
use headwater_protocol::messages::{ApiVersionsRequest, SaslAuthenticateRequest, SaslHandshakeRequest};
use headwater_protocol::{ApiKey, DecodeError, Message, Reader, RequestHeader};
use headwater_security::{AUDIT, Actor};

use super::startup_gate::StartupGate;
use super::{ConnectionError, Transport};
use crate::handlers;
use crate::request::context::{ConnectionContext, PeerAddress};
use crate::request::reply::{Chunk, HandlerError, HandlerResult, Reply};
use crate::security::session::Session;

/// A login takes up to five requests: ApiVersions twice, SaslHandshake, and two for the mechanism.
const REQUESTS_MAX: usize = 8;

/// Opens the transport and determines the identity of the client. Returns `None` if the client has disconnected or has
/// received an error.
pub(super) async fn authenticate<T: Transport>(
    gate: &StartupGate,
    context: &ConnectionContext,
    open: impl Future<Output = Result<(T, Option<String>), ConnectionError>>,
) -> Result<Option<T>, ConnectionError> {
    let authenticating = async {
        let (mut transport, mut user) = open.await.inspect_err(|error| log_rejection(context, error))?;
        if let Some(session) = &context.session {
            transport.set_limits(&gate.login_limits(context));
            user = log_in(gate, context, session, &mut transport).await?;
            if user.is_none() {
                return Ok(None);
            }
        }
        let authorizer = &gate.security.authorizer;
        context.identity.get_or_init(|| match context.peer {
            PeerAddress::Memory => authorizer.owner(),
            PeerAddress::Tcp(_) | PeerAddress::Local => authorizer.identify(user.as_deref()),
        });
        Ok(Some(transport))
    };
    let outcome = tokio::time::timeout(gate.login_timeout, authenticating).await;
    outcome.unwrap_or_else(|_| {
        Err(HandlerError::Disconnect("no login within `headwater.login.timeout.ms`").into())
    })
}

fn log_rejection(
    ConnectionContext { audit, peer, listener, .. }: &ConnectionContext,
    error: &ConnectionError,
) {
    let peer = peer.to_string();
    let reason = error.to_string();
    if matches!(error, ConnectionError::Handshake(_))
        && audit.admits(Actor::Address(&peer), (listener, &reason))
    {
        tracing::warn!(target: AUDIT, %peer, reason, listener = &**listener, "login failed");
    }
}

/// Returns the user, or `None` if the client has disconnected or has received an error.
async fn log_in(
    gate: &StartupGate,
    context: &ConnectionContext,
    session: &Session,
    transport: &mut impl Transport,
) -> Result<Option<String>, ConnectionError> {
    // After version 0 of SaslHandshake, the messages of the mechanism have no header.
    let mut is_bare = false;
    for _ in 0..REQUESTS_MAX {
        let Some(frame) = transport.receive().await? else { return Ok(None) };
        let reply = answer(gate, context, session, frame.bytes, &mut is_bare).await?;
        transport.send(reply.chunks.into_iter().collect()).await?;
        if session.has_failed() || session.user().is_some() {
            return Ok(session.user());
        }
    }
    Err(HandlerError::Disconnect("too many requests before the login").into())
}

async fn answer(
    gate: &StartupGate,
    context: &ConnectionContext,
    session: &Session,
    frame: Bytes,
    is_bare: &mut bool,
) -> HandlerResult {
    let env = gate.tasks.env();
    let users = |user| gate.credentials(context, user);
    if *is_bare {
        let response = session
            .authenticate(env, context.peer, context.peer.ip(), &frame, users)
            .await
            .map_err(HandlerError::Disconnect)?;
        // There is no way to send an error.
        let chunks = (!session.has_failed()).then(|| vec![Chunk::Bytes(response.auth_bytes)]);
        return Ok(Reply { chunks, ..Reply::none(0) });
    }
    let header = RequestHeader::decode(&mut Reader::new(frame.clone()))?;
    match header.api_key {
        ApiKey::ApiVersions if !(0..=ApiVersionsRequest::MAX_VERSION).contains(&header.api_version) => {
            handlers::unsupported_version(&frame)
        }
        ApiKey::ApiVersions => {
            let request: ApiVersionsRequest = body(frame)?;
            if request.is_monitor {
                context.set_monitor();
            }
            let image = gate.image();
            let node_id = gate.server().map(|server| server.cluster.node_id);
            let response =
                handlers::versions_response(context, &request, header.api_version, image.as_deref(), node_id);
            Reply::to(&header, &response)
        }
        ApiKey::SaslHandshake => {
            *is_bare = header.api_version == 0;
            Reply::to(&header, &session.handshake(&body::<SaslHandshakeRequest>(frame)?.mechanism))
        }
        ApiKey::SaslAuthenticate => {
            let message = body::<SaslAuthenticateRequest>(frame)?.auth_bytes;
            let outcome = session.authenticate(env, context.peer, context.peer.ip(), &message, users).await;
            Reply::to(&header, &outcome.map_err(HandlerError::Disconnect)?)
        }
        _ => Err(HandlerError::Disconnect("the client has not logged in, but this listener requires SASL")),
    }
}

fn body<R: headwater_protocol::Request>(frame: Bytes) -> Result<R, DecodeError> {
    decode_request(frame).map(|(_, request)| request)
}
