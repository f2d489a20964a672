//! The SASL session of one connection (KIP-152): the first login, and later ones that extend it (KIP-368).
//!
//! After a failure the session is over, and the connection closes once the response is sent.
//!
//! Unlike in Kafka, a session also ends when the password that it has used is replaced or deleted.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use headwater_access::{Users, Verifier};
use headwater_controller::Controller;
use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_protocol::messages::{SaslAuthenticateResponse, SaslHandshakeResponse};
use headwater_protocol::{ErrorCode, Str};
use headwater_security::budget::user_at;
use headwater_security::{AUDIT, Actor, Audit, Exchange, ScramCredential, ServerSasl, Step};
use tokio::time::Instant;

/// How long a provisional session lasts: enough for a monitor's questions.
const PROVISIONAL_LIFETIME: Duration = Duration::from_secs(10);
/// How long the connection of a user who has deleted itself stays open for the response.
const LAST_RESPONSE_WAIT: Duration = Duration::from_secs(1);

/// The logins of one connection.
pub(crate) struct Session {
    sasl: ServerSasl,
    failure_delay: Duration,
    audit: Arc<Audit>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The login in progress, and its mechanism.
    exchange: Option<(String, Exchange)>,
    /// The mechanism and the user of the first login. Later ones must have the same.
    login: Option<(String, String)>,
    expires_at: Option<Instant>,
    has_failed: bool,
    is_provisional: bool,
    /// What the login in progress is checked against, if that is a user of the cluster.
    offered: Option<Verifier>,
    /// The session lasts while its user has one of these. Empty if the login does not depend on the cluster's users.
    verifiers: Vec<Verifier>,
    has_changed_own_user: bool,
}

impl Session {
    pub(super) fn new(sasl: ServerSasl, failure_delay: Duration, audit: Arc<Audit>) -> Self {
        Session { sasl, failure_delay, audit, state: Mutex::default() }
    }

    /// Returns the user, once a login has succeeded.
    pub(crate) fn user(&self) -> Option<String> {
        self.state.lock().login.as_ref().map(|(_, user)| user.clone())
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.state.lock().has_failed
    }

    /// Returns whether the session has a limited lifetime. Only then can the client log in again.
    pub(crate) fn expires(&self) -> bool {
        self.state.lock().expires_at.is_some()
    }

    /// Returns whether the client must log in again before it sends other requests.
    pub(crate) fn has_expired(&self, env: &Env) -> bool {
        self.state.lock().expires_at.is_some_and(|at| at <= env.now())
    }

    /// Records that the password is checked against users that may be outdated, because the node is starting. The
    /// session is then short, and only good for asking about the node.
    pub(crate) fn make_provisional(&self) {
        self.state.lock().is_provisional = true;
    }

    pub(crate) fn is_provisional(&self) -> bool {
        self.state.lock().is_provisional
    }

    /// Returns the user, if it has logged in with a password in the metadata.
    fn stored_user(&self) -> Option<String> {
        let user = self.user()?;
        if self.state.lock().verifiers.is_empty() { None } else { Some(user) }
    }

    /// Waits until the password of the login is gone, and ends the session. Returns `None` if that cannot happen.
    pub(crate) async fn revoked(&self, controller: &Controller) -> Option<()> {
        let user = self.stored_user()?;
        let mut images = controller.watch();
        let is_gone = |users: &Users| {
            let state = self.state.lock();
            users.get(&user).is_none_or(|stored| !stored.values().any(|one| state.verifiers.contains(one)))
        };
        while !is_gone(&controller.image().access.users) {
            images.changed().await.ok()?;
        }
        self.state.lock().has_failed = true;
        if self.state.lock().has_changed_own_user {
            tokio::time::sleep(LAST_RESPONSE_WAIT).await;
        }
        Some(())
    }

    /// Lets the session outlast a change that it makes to its own user, which takes a request for each mechanism.
    pub(crate) fn expect_change(&self, users: &Users, user: &str, new: Option<&Verifier>) {
        if self.stored_user().as_deref() == Some(user) {
            let mut state = self.state.lock();
            let stored = users.get(user).into_iter().flat_map(|all| all.values());
            state.verifiers = stored.chain(new).cloned().collect();
            state.has_changed_own_user = true;
        }
    }

    /// Starts a login.
    pub(crate) fn handshake(&self, mechanism: &str) -> SaslHandshakeResponse {
        let mut state = self.state.lock();
        let code = match self.sasl.begin(mechanism) {
            _ if state.exchange.is_some() => ErrorCode::IllegalSaslState,
            None => ErrorCode::UnsupportedSaslMechanism,
            Some(exchange) => {
                state.exchange = Some((mechanism.to_owned(), exchange));
                state.offered = None;
                ErrorCode::None
            }
        };
        state.has_failed |= code != ErrorCode::None;
        let mechanisms = self.sasl.mechanisms().iter().copied().map(Str::from_static).collect();
        SaslHandshakeResponse { error_code: code.code(), mechanisms }
    }

    /// Continues a login. `users` returns the credentials of a user.
    ///
    /// # Errors
    /// Why the connection must close without a response. Clients do not retry after a response with an error.
    pub(crate) async fn authenticate<F: Future<Output = Vec<ScramCredential>>>(
        &self,
        env: &Env,
        peer: impl Display,
        ip: Option<IpAddr>,
        message: &[u8],
        users: impl FnOnce(String) -> F,
    ) -> Result<SaslAuthenticateResponse, &'static str> {
        let (mechanism, exchange) =
            self.state.lock().exchange.take().ok_or("SaslHandshake must come first")?;
        let is_used = |one: &&ScramCredential| mechanism == "PLAIN" || one.mechanism().name() == mechanism;
        let users = |user| async {
            let credentials = users(user).await;
            self.state.lock().offered = credentials.iter().find(is_used).map(|one| Verifier(one.to_string()));
            credentials
        };
        let address = ip.map(user_at).unwrap_or_default();
        let step = exchange.step(&address, message, users).await;
        let (user, reason) = match step {
            Step::Continue(exchange, message) => {
                self.state.lock().exchange = Some((mechanism, exchange));
                return Ok(SaslAuthenticateResponse { auth_bytes: message.into(), ..success() });
            }
            Step::Accepted { user, expires_at_ms, message } => {
                match self.accept(env, (&mechanism, &user), expires_at_ms) {
                    Some(session_lifetime_ms) => {
                        return Ok(SaslAuthenticateResponse {
                            auth_bytes: message.into(),
                            session_lifetime_ms,
                            ..success()
                        });
                    }
                    None => (user, "a connection cannot change its user or its mechanism".to_owned()),
                }
            }
            Step::Rejected { user, reason } => (user, reason),
            Step::Unavailable => return Err("the keys for OAuth tokens are not available"),
        };
        let peer = peer.to_string();
        let user = format!("{user:.100}");
        let actor =
            if self.state.lock().offered.is_some() { Actor::Login(&user) } else { Actor::Address(&peer) };
        if self.audit.admits(actor, (&peer, &mechanism, &user, &reason)) {
            tracing::warn!(target: AUDIT, %peer, mechanism, user, reason, "login failed");
        }
        tokio::time::sleep(self.failure_delay).await;
        self.state.lock().has_failed = true;
        Ok(SaslAuthenticateResponse {
            error_code: ErrorCode::SaslAuthenticationFailed.code(),
            // Start the message as Kafka does, because tools match this text.
            error_message: Some(format!("Authentication failed: {reason}").into()),
            ..success()
        })
    }

    /// Starts or extends the session. Returns its lifetime in milliseconds, 0 for no limit; `None` for another user.
    fn accept(&self, env: &Env, (mechanism, user): (&str, &str), expires_at_ms: Option<i64>) -> Option<i64> {
        let mut state = self.state.lock();
        let login = (mechanism.to_owned(), user.to_owned());
        if *state.login.get_or_insert_with(|| login.clone()) != login {
            return None;
        }
        state.verifiers = match state.offered.take() {
            Some(verifier) if !state.is_provisional => vec![verifier],
            _ => Vec::new(),
        };
        let of_token = expires_at_ms
            .map(|at| Duration::from_millis(at.saturating_sub(env.wall_ms()).max(1).unsigned_abs()));
        let limits = [
            of_token,
            self.sasl.session_max(mechanism),
            state.is_provisional.then_some(PROVISIONAL_LIFETIME),
        ];
        let lifetime = limits.into_iter().flatten().min();
        state.expires_at = lifetime.and_then(|lifetime| env.now().checked_add(lifetime));
        Some(lifetime.map_or(0, |lifetime| i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX)))
    }
}

fn success() -> SaslAuthenticateResponse {
    SaslAuthenticateResponse { error_message: None, ..SaslAuthenticateResponse::default() }
}
