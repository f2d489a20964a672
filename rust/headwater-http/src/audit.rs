//! Adds denials and failed logins to the audit log, with the address of the caller's connection.
//!
//! Brokers only see the address of this server. No header and no Kafka client can influence the one logged here.

use axum::http::{HeaderMap, Method, StatusCode, Uri};
use headwater_security::{AUDIT, Actor};

use crate::callers::Credentials;
use crate::login::TOKEN_HEADER;
use crate::request::Peer;

/// What the log needs of a request, which its handler consumes.
pub(crate) struct Entry {
    method: Method,
    uri: Uri,
    pub(crate) credentials: Option<Credentials>,
    /// Browsers ask without credentials first, which is no failed login.
    tries_login: bool,
}

impl Entry {
    pub(crate) fn new(peer: &Peer, method: &Method, uri: &Uri, headers: &HeaderMap) -> Self {
        let tries_login = ["authorization", TOKEN_HEADER].iter().any(|name| headers.contains_key(*name));
        Self {
            method: method.clone(),
            uri: uri.clone(),
            credentials: peer.app.credentials(headers).ok(),
            tries_login,
        }
    }

    pub(crate) fn log(self, peer: &Peer, status: StatusCode) {
        let is_denial = status == StatusCode::FORBIDDEN;
        let is_failed_login = status == StatusCode::UNAUTHORIZED && self.tries_login;
        if !is_denial && !is_failed_login {
            return;
        }
        let user = match &self.credentials {
            Some(Credentials::Password { user, .. }) => Some(&**user),
            Some(Credentials::OfServer) => Some("ANONYMOUS"),
            _ => peer.certificate_user.get().map(String::as_str),
        };
        let app = &peer.app;
        let peer = format!("/{}", peer.address);
        let listener = "HTTP";
        // Without the query, which may have a token.
        let request = format!("{:.20} {:.300}", self.method.as_str(), self.uri.path());
        if is_denial {
            let principal = user.map(|user| format!("User:{user:.100}"));
            let actor = principal.as_deref().map_or(Actor::Address(&peer), Actor::Principal);
            if app.audit.admits(actor, (&peer, &request)) {
                tracing::warn!(target: AUDIT, principal, %peer, request, listener, "access denied");
            }
        } else {
            let exists = self.credentials.as_ref().and_then(|given| app.password_version(given)).is_some();
            let user = format!("{:.100}", user.unwrap_or_default());
            let actor = if exists { Actor::Login(&user) } else { Actor::Address(&peer) };
            if app.audit.admits(actor, (&peer, &user)) {
                tracing::warn!(target: AUDIT, %peer, user, request, listener, "login failed");
            }
        }
    }
}
