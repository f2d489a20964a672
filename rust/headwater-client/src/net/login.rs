//! SASL on a connection (KIP-152), and again before its session expires (KIP-368).
//!
//! No other request may be sent before the last message of a login. The first login ends before the connection is used,
//! and the writer task performs the later ones, between two writes. If a later one fails, the connection closes, and
//! the login of the next connection reports the error. The first failure is not reported, because some brokers reject a
//! re-authentication but accept the same credentials on a new connection.

use std::time::Duration;

use futures_util::future::join;
use headwater_error::{Explain, Explanation};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest, SaslHandshakeResponse};
use headwater_security::{LoginError, Sasl};
use tokio::time::Instant;

use super::connection::{Connection, Route};
use crate::error::ClientError;

/// A login is repeated after this part of the session, which leaves time for the requests in flight. An OAuth token is
/// replaced before that, so the new session does not end with the old token.
const RENEW_AFTER_PERCENT: u64 = 85;
/// Version 0 is followed by SASL messages without Kafka's framing.
const HANDSHAKE_VERSION: i16 = 1;
/// The version of SaslAuthenticate between nodes.
const NODE_VERSION: i16 = 2;

/// The SASL session of one connection.
pub(super) struct Session {
    sasl: Sasl,
    /// The version of SaslAuthenticate.
    version: i16,
    timeout: Duration,
    /// `None` if the session does not expire.
    renew_at: Option<Instant>,
}

impl Session {
    /// Logs in on a new connection. `next` can queue a request that shares the round trip of the last message. It is not
    /// called if the mechanism cannot tell which message is the last.
    pub(super) async fn open(
        connection: &Connection,
        sasl: &Sasl,
        timeout: Duration,
        next: &mut (dyn FnMut() + Send),
    ) -> Result<Self, ClientError> {
        let version = connection.version_of::<SaslAuthenticateRequest>(i16::MAX);
        let version = version.map_err(|_| without_sasl(connection.node()))?;
        Self::with_version(connection, sasl, version, timeout, next).await
    }

    /// Logs in at a Headwater node, without a version handshake.
    pub(super) async fn between_nodes(
        connection: &Connection,
        sasl: &Sasl,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        Self::with_version(connection, sasl, NODE_VERSION, timeout, &mut || {}).await
    }

    async fn with_version(
        connection: &Connection,
        sasl: &Sasl,
        version: i16,
        timeout: Duration,
        next: &mut (dyn FnMut() + Send),
    ) -> Result<Self, ClientError> {
        let mut session = Self { sasl: sasl.clone(), version, timeout, renew_at: None };
        session.log_in(connection.route(), next).await?;
        Ok(session)
    }

    /// Logs in again if the session is about to expire.
    pub(super) async fn renew_if_due(&mut self, route: Route<'_>) -> Result<(), ClientError> {
        if self.renew_at.is_some_and(|at| at <= route.now()) {
            Box::pin(self.log_in(route, &mut || {})).await?;
        }
        Ok(())
    }

    async fn log_in(
        &mut self,
        mut route: Route<'_>,
        after_last: &mut (dyn FnMut() + Send),
    ) -> Result<(), ClientError> {
        let node = route.node().to_owned();
        let failed = |error| failure(&node, ErrorCode::SaslAuthenticationFailed, error);
        let mechanism = self.sasl.mechanism();
        let handshake = SaslHandshakeRequest { mechanism: mechanism.into() };
        let offer = route.call(&handshake, HANDSHAKE_VERSION, self.timeout).await?;
        match ErrorCode::from_wire(offer.error_code) {
            ErrorCode::None => {}
            code @ ErrorCode::UnsupportedSaslMechanism => {
                let reason = format!("it does not offer {mechanism}")
                    .with_hint(&format!("set `sasl.mechanism` to {}", mechanisms(&offer)));
                return Err(rejected(&node, code, reason));
            }
            ErrorCode::IllegalSaslState => return Err(without_sasl(&node)),
            code => return Err(ClientError::rejected(code, format!("SaslHandshake with {node}"))),
        }
        let (host, _) = super::split_address(&node).unwrap_or_default();
        let mut next = Some(self.sasl.begin(&host).await.map_err(failed)?);
        while let Some((conversation, message)) = next {
            let request = SaslAuthenticateRequest { auth_bytes: message.into() };
            let sent_at = route.now();
            // `join` polls in order, so the message is queued first.
            let follow = async {
                if conversation.has_sent_last_message() {
                    after_last();
                }
            };
            let (answer, ()) = join(route.call(&request, self.version, self.timeout), follow).await;
            let answer = answer?;
            let code = ErrorCode::from_wire(answer.error_code);
            if code != ErrorCode::None {
                let why = answer.error_message.as_deref().unwrap_or(code.message());
                let reason =
                    format!("it rejected the {mechanism} login ({why})").with_hint(self.sasl.remedy());
                return Err(failure(&node, code, conversation.rejected(reason)));
            }
            let lifetime_ms = u64::try_from(answer.session_lifetime_ms).ok().filter(|ms| *ms > 0);
            self.renew_at = lifetime_ms
                .and_then(|ms| sent_at.checked_add(Duration::from_millis(ms / 100 * RENEW_AFTER_PERCENT)));
            next = conversation.respond(&answer.auth_bytes).await.map_err(failed)?;
        }
        Ok(())
    }
}

/// Fails if the broker expects a login on this new connection. It would close it at the next request, without a reason.
pub(super) async fn check_not_required(
    connection: &Connection,
    timeout: Duration,
) -> Result<(), ClientError> {
    let Ok(version) = connection.version_of::<SaslHandshakeRequest>(HANDSHAKE_VERSION) else { return Ok(()) };
    let offer = connection.submit(&SaslHandshakeRequest::default(), version, timeout)?.await?;
    if offer.error_code != ErrorCode::UnsupportedSaslMechanism.code() || offer.mechanisms.is_empty() {
        return Ok(());
    }
    let reason = "it requires a SASL login".with_hint(&format!(
        "set `security.protocol` to SASL_SSL (SASL_PLAINTEXT without TLS), and \
         `sasl.mechanism` to {}",
        mechanisms(&offer)
    ));
    Err(rejected(connection.node(), ErrorCode::IllegalSaslState, reason))
}

fn mechanisms(offer: &SaslHandshakeResponse) -> String {
    offer.mechanisms.iter().map(|name| &**name).collect::<Vec<_>>().join(" or ")
}

fn without_sasl(node: &str) -> ClientError {
    let reason = "this port does not use SASL"
        .with_hint("set `security.protocol` to SSL or PLAINTEXT, or choose another port");
    rejected(node, ErrorCode::IllegalSaslState, reason)
}

pub(super) fn failure(node: &str, code: ErrorCode, error: LoginError) -> ClientError {
    match error {
        LoginError::Failed(reason) => rejected(node, code, reason),
        LoginError::Unavailable(reason) => ClientError::NoToken { node: node.to_owned(), reason },
    }
}

fn rejected(node: &str, code: ErrorCode, reason: Explanation) -> ClientError {
    ClientError::Authentication { node: node.to_owned(), reason, code: Some(code) }
}
