//! Finds out who sends a request: from `Authorization`, or from a token that stands for such credentials.

use std::collections::HashMap;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use headwater_env::Env;
use headwater_env::sync::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::budgets::{self, Lease};
use crate::callers::{Caller, Callers, Credentials, user_of};
use crate::error::{Error, Result};
use crate::request::{header, peer};
use crate::{App, Login};

pub(crate) const TOKEN_HEADER: &str = "headwater-token";
const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
const LINK_LIFETIME: Duration = Duration::from_secs(60);
const TOKENS_MAX: usize = 10_000;
/// A further token of the same credentials replaces the one that expires first.
const TOKENS_PER_CALLER_MAX: usize = 64;
const AUTHORIZATION_BYTES_MAX: usize = 32 << 10;

/// The valid tokens. The map's hash has a secret key, so the time of a lookup reveals nothing about them.
pub(crate) struct Tokens {
    of_owner: String,
    grants: Mutex<HashMap<String, Grant>>,
}

#[derive(Clone)]
pub(crate) struct Grant {
    credentials: Credentials,
    /// A change of the password ends the token, even if the user gets the same password again.
    password_version: Option<u64>,
    /// `None` for the owner's token.
    expires_at: Option<Instant>,
}

impl Grant {
    fn is_valid(&self, now: Instant) -> bool {
        self.expires_at.is_none_or(|end| now < end)
    }
}

impl Tokens {
    pub(crate) fn new(env: &Env) -> Self {
        let of_owner = random_token(env);
        let grant = Grant { credentials: Credentials::OfServer, password_version: None, expires_at: None };
        Self { grants: Mutex::new(HashMap::from([(of_owner.clone(), grant)])), of_owner }
    }

    pub(crate) fn of_owner(&self) -> &str {
        &self.of_owner
    }

    /// Returns what the token of a request stands for, if it is valid.
    pub(crate) fn find(&self, env: &Env, headers: &HeaderMap) -> Option<Grant> {
        let token = header(headers, TOKEN_HEADER)?;
        self.grants.lock().get(token).filter(|grant| grant.is_valid(env.now())).cloned()
    }

    /// Accepts the owner's token as a password, because the clients of a schema registry cannot add a header.
    fn in_password(&self, headers: &HeaderMap) -> Option<Credentials> {
        let Credentials::Password { password, .. } = authorization(headers)? else { return None };
        self.grants.lock().get(&*password)?.expires_at.is_none().then_some(Credentials::OfServer)
    }

    fn issue(
        &self,
        env: &Env,
        credentials: Credentials,
        password_version: Option<u64>,
        expires_at: Instant,
    ) -> Result<String> {
        let mut grants = self.grants.lock();
        let now = env.now();
        grants.retain(|_, grant| grant.is_valid(now));
        let own = grants.iter().filter(|(_, grant)| grant.credentials == credentials);
        let own: Vec<_> = own.filter_map(|(token, grant)| Some((grant.expires_at?, token.clone()))).collect();
        if own.len() >= TOKENS_PER_CALLER_MAX
            && let Some((_, first)) = own.iter().min()
        {
            grants.remove(first);
        }
        if grants.len() >= TOKENS_MAX {
            return Err(Error::busy(format!("the server has {TOKENS_MAX} sessions")));
        }
        let token = random_token(env);
        grants.insert(token.clone(), Grant { credentials, password_version, expires_at: Some(expires_at) });
        Ok(token)
    }
}

pub(crate) fn random_token(env: &Env) -> String {
    let mut bytes = [0; 24];
    env.fill_random(&mut bytes);
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

impl App {
    pub(crate) fn callers(&self) -> Result<&Arc<Callers>> {
        self.callers.get().ok_or_else(|| Error::not_ready("the node is starting"))
    }

    pub(crate) fn password_version(&self, credentials: &Credentials) -> Option<u64> {
        self.callers.get()?.password_version(credentials)
    }

    pub(crate) fn credentials(&self, headers: &HeaderMap) -> Result<Credentials> {
        let missing = |code, message| Error::new(StatusCode::UNAUTHORIZED, code, message);
        let is_current = |grant: &Grant| grant.password_version == self.password_version(&grant.credentials);
        let of_token = self.tokens.find(&self.env, headers).filter(is_current).map(|grant| grant.credentials);
        match &self.config.login {
            Login::Anonymous => Ok(Credentials::OfServer),
            Login::Token => of_token.or_else(|| self.tokens.in_password(headers)).ok_or_else(|| {
                missing("TOKEN_REQUIRED", "this server needs its token").hint(
                    "open the link that it has printed, or send the token in the header `Headwater-Token`",
                )
            }),
            Login::User(_) => of_token.or_else(|| authorization(headers)).ok_or_else(|| {
                missing("LOGIN_REQUIRED", "this server needs the login of a Kafka user")
                    .hint("send the name and password with Basic authentication, as `curl --user NAME` does")
            }),
            Login::Certificate => {
                let message = "this node identifies clients by their certificates, which HTTP cannot pass on";
                Err(Error::new(StatusCode::FORBIDDEN, "LOGIN_UNAVAILABLE", message).hint(
                    "run `headwater console -F client.properties`, or give the node a listener with SASL",
                ))
            }
        }
    }
}

/// Parses `Authorization` (RFC 7617, RFC 6750).
fn authorization(headers: &HeaderMap) -> Option<Credentials> {
    let text = header(headers, "authorization").filter(|text| text.len() <= AUTHORIZATION_BYTES_MAX)?;
    let (scheme, value) = text.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Credentials::Bearer(value.trim().into()));
    }
    let pair = String::from_utf8(BASE64_STANDARD.decode(value.trim()).ok()?).ok()?;
    let (user, password) = pair.split_once(':')?;
    // The client trims the name, and ACLs must be checked for the name that has logged in.
    let user = user.trim();
    if !scheme.eq_ignore_ascii_case("basic") || user.is_empty() || password.is_empty() || pair.contains('\0')
    {
        return None;
    }
    Some(Credentials::Password { user: user.into(), password: password.into() })
}

/// Extracts the caller of a request, and rejects the request without a valid login.
pub(crate) struct Call {
    pub(crate) app: Arc<App>,
    /// Whose budgets the request uses.
    pub(crate) user: Arc<str>,
    pub(crate) address: IpAddr,
    caller: Arc<Caller>,
}

impl Call {
    /// Reserves the memory of a page, a tail or a download.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<Lease> {
        budgets::take(&self.app.budgets.reads, &self.user, self.app.config.memory.limit(bytes)).await
    }

    /// Waits until the user has read enough of its earlier responses.
    async fn room(&self) -> Result<()> {
        let responses = &self.app.budgets.responses;
        if responses.used() > 0 {
            drop(budgets::take(responses, &self.user, 1).await?);
        }
        Ok(())
    }
}

impl Deref for Call {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        &self.caller
    }
}

impl FromRequestParts<()> for Call {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self> {
        let peer = peer(&parts.extensions);
        let credentials = peer.app.credentials(&parts.headers)?;
        let caller = peer.app.callers()?.get(credentials, peer.address).await?;
        peer.is_accepted.store(true, Ordering::Relaxed);
        let user = user_of(&caller.credentials, peer.address);
        *peer.user.lock() = Arc::clone(&user);
        let call = Self { app: Arc::clone(&peer.app), user, address: peer.address, caller };
        call.room().await?;
        Ok(call)
    }
}

/// A [`Call`] that counts against the limit of administrative requests.
pub(crate) struct AdminCall {
    call: Call,
    _slot: Lease,
}

impl Deref for AdminCall {
    type Target = Call;

    fn deref(&self) -> &Call {
        &self.call
    }
}

impl FromRequestParts<()> for AdminCall {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self> {
        let call = Call::from_request_parts(parts, &()).await?;
        let _slot = budgets::take(&call.app.budgets.calls, &call.user, 1).await?;
        // Check again, because the calls that were ahead in the queue have added their responses since.
        call.room().await?;
        Ok(Self { _slot, call })
    }
}

pub(crate) async fn describe_session(call: Call) -> Result<Json<Value>> {
    let backend = &call.app.callers()?.backend;
    let servers = backend.bootstrap.servers().map(|servers| servers.join(","));
    Ok(Json(json!({
        "user": call.credentials.user(),
        "version": env!("CARGO_PKG_VERSION"),
        "bootstrap_servers": servers,
        "read_only": call.app.config.read_only,
        "secured": !backend.client.security.is_plaintext(),
    })))
}

pub(crate) async fn create_token(call: Call, headers: HeaderMap) -> Result<Json<Value>> {
    let App { env, tokens, .. } = &*call.app;
    let now = env.now();
    // A token never outlives the one that created it, or a leaked link could be renewed forever.
    let expires_at = match tokens.find(env, &headers) {
        Some(Grant { expires_at: Some(end), .. }) => end.min(now + LINK_LIFETIME),
        Some(_) => now + LINK_LIFETIME,
        None if authorization(&headers).as_ref() == Some(&call.credentials) => now + SESSION_LIFETIME,
        None => now + LINK_LIFETIME,
    };
    let token = tokens.issue(
        env,
        call.credentials.clone(),
        call.app.password_version(&call.credentials),
        expires_at,
    )?;
    Ok(Json(json!({ "token": token, "seconds": (expires_at - now).as_secs() })))
}

pub(crate) async fn delete_token(call: Call, headers: HeaderMap) -> StatusCode {
    let App { env, tokens, .. } = &*call.app;
    if tokens.find(env, &headers).is_some_and(|grant| grant.expires_at.is_some()) {
        tokens.grants.lock().remove(header(&headers, TOKEN_HEADER).unwrap_or_default());
    }
    StatusCode::NO_CONTENT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tokens_expire_and_one_caller_cannot_displace_another() {
        let env = Env::real();
        let tokens = Tokens::new(&env);
        let is_valid = |token: &str| {
            let headers = HeaderMap::from_iter([(TOKEN_HEADER.parse().unwrap(), token.parse().unwrap())]);
            tokens.find(&env, &headers).is_some()
        };
        let issue =
            |credentials, lifetime| tokens.issue(&env, credentials, None, env.now() + lifetime).unwrap();
        let other = issue(Credentials::Bearer("other".into()), LINK_LIFETIME);
        let many: Vec<_> = (0..100).map(|_| issue(Credentials::OfServer, SESSION_LIFETIME)).collect();
        assert_eq!(many.iter().filter(|token| is_valid(token)).count(), TOKENS_PER_CALLER_MAX);
        assert!(is_valid(&other));
        tokio::time::advance(LINK_LIFETIME).await;
        assert!(!is_valid(&other) && is_valid(&many[99]) && is_valid(tokens.of_owner()));
    }
}
