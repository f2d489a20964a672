//! A registry at a URL.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use headwater_env::Env;
use headwater_env::time::Backoff;
use headwater_error::{Explain, Explanation};
use headwater_security::http::{Api, Headers, Response};
use headwater_security::{LoginError, Tokens};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{sleep, timeout, timeout_at};

use crate::error::{Code, Error, Result};
use crate::login::{Login, Routing, basic};
use crate::request::decoded;
use crate::{ANSWER_MEMORY_BYTES_MAX, MEDIA_TYPE, Request, parse_json_within};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a call tries all URLs, and the pauses between these rounds.
const ROUNDS: usize = 3;
const ROUND_BACKOFF: Backoff = Backoff::new(Duration::from_millis(400), Duration::from_secs(1));
/// How long a call waits for a source of tokens that is retried, and its pauses.
const TOKEN_WAIT: Duration = Duration::from_secs(60);
const TOKEN_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

pub(crate) struct Remote {
    env: Env,
    servers: Vec<Api>,
    tokens: Option<Tokens>,
    routing: Routing,
    /// The server to ask first.
    preferred: AtomicUsize,
    pub(crate) names_context: bool,
}

impl Remote {
    pub(crate) fn new(env: &Env, urls: &str, login: Login) -> Result<Self> {
        let invalid = |error: Explanation| Code::BadRequest.error(error.context("schema registry"));
        let mut servers = Vec::new();
        for url in urls.split(',') {
            let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
            let (authorization, rest) = match rest.rsplit_once('@') {
                Some((user, rest)) => (Some(basic(&decoded(user))), rest),
                None => (login.authorization.clone(), rest),
            };
            let mut headers = vec![
                ("accept", format!("{MEDIA_TYPE}, application/json")),
                ("content-type", MEDIA_TYPE.into()),
            ];
            if let Some(value) = authorization {
                headers.push(("authorization", value));
            }
            let api =
                Api::new(env, &format!("{scheme}://{rest}"), &login.tls, login.proxy.as_deref(), headers);
            servers.push(api.map_err(|error| invalid(error.explain()))?);
        }
        let tokens = login.tokens(env, servers[0].host()).map_err(invalid)?;
        Ok(Self {
            env: env.clone(),
            servers,
            tokens,
            routing: login.routing,
            preferred: AtomicUsize::new(0),
            names_context: urls.contains("/contexts/"),
        })
    }

    pub(crate) async fn call(&self, request: &Request) -> Result<Value> {
        let Some(tokens) = &self.tokens else {
            return self.call_servers(request, &self.routing.headers(None)).await;
        };
        let name = format!("the schema registry at {}", self.servers[0].authority());
        let deadline = self.env.now() + TOKEN_WAIT;
        let mut backoff = TOKEN_BACKOFF;
        loop {
            let error = match timeout_at(deadline, tokens.get()).await {
                Ok(Ok(issued)) => {
                    let mut headers = self.routing.headers(Some(&issued.token));
                    headers.push(("authorization", format!("Bearer {}", issued.token.value)));
                    match self.call_servers(request, &headers).await {
                        Err(error) if error.status() == 401 && !error.is_refused_connection() => issued
                            .rejected(
                                "it rejected the token"
                                    .with_hint("check the issuer, audience, scope and expiry of the token"),
                            ),
                        Err(error) => return Err(error),
                        Ok(answer) => {
                            issued.accepted();
                            return Ok(answer);
                        }
                    }
                }
                Ok(Err(error)) => error,
                Err(_) => LoginError::Unavailable(format!("no token within {TOKEN_WAIT:?}").into()),
            };
            let about = |reason: Explanation| reason.context(&format!("cannot log in at {name}"));
            let pause = backoff.next_pause();
            match error {
                LoginError::Failed(reason) => return Err(Error { code: 401, reason: about(reason) }),
                LoginError::Unavailable(reason) if self.env.now() + pause >= deadline => {
                    return Code::Store.fail(about(reason));
                }
                LoginError::Unavailable(_) => sleep(pause).await,
            }
        }
    }

    async fn call_servers(&self, request: &Request, headers: &Headers) -> Result<Value> {
        let first = self.preferred.load(Ordering::Relaxed);
        let count = self.servers.len();
        // A repeated deletion of `latest` would delete another version. All other calls can be repeated safely.
        let is_repeatable =
            request.method != "DELETE" || request.path.last().is_none_or(|last| last != "latest");
        let attempts = if is_repeatable { count * ROUNDS } else { 1 };
        let mut attempt = 0_usize;
        let mut outage = None;
        let mut backoff = ROUND_BACKOFF;
        loop {
            let index = (first + attempt) % count;
            let outcome = send(&self.env, &self.servers[index], request, headers).await;
            attempt += 1;
            match &outcome {
                // Another server may work.
                Err(error) if error.is_refused_connection() => {}
                Err(error) if matches!(error.status(), 429 | 500..) => outage = Some(error.clone()),
                _ => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return outcome;
                }
            }
            if attempt == attempts || (attempt == count && outage.is_none()) {
                self.preferred.store(index, Ordering::Relaxed);
                return outage.map_or(outcome, Err);
            }
            if attempt.is_multiple_of(count) {
                backoff.sleep().await;
            }
        }
    }
}

async fn send(env: &Env, api: &Api, request: &Request, headers: &Headers) -> Result<Value> {
    let name = format!("the schema registry at {}", api.authority());
    let body = if request.body.is_null() { String::new() } else { request.body.to_string() };
    let Response { status, body } =
        timeout(REQUEST_TIMEOUT, api.send(env, &request.method, &request.target(), headers, body))
            .await
            .unwrap_or_else(|_| Err(io::Error::other(format!("no answer in {REQUEST_TIMEOUT:?}"))))
            .map_err(|error| unanswered(&name, &error))?;
    let answer = parse_json_within(&body, ANSWER_MEMORY_BYTES_MAX).unwrap_or_default();
    let reason = match (status, answer["message"].as_str()) {
        // The answer is the text of a schema, which need not be JSON.
        (200..300, _)
            if request.path.len() > 3
                && request.path.last().is_some_and(|last| last == "schema")
                && request.method == "GET" =>
        {
            return Ok(String::from_utf8_lossy(&body).into());
        }
        (200..300, _) if !answer.is_null() => return Ok(answer),
        (401, _) => format!("{name} needs a valid login")
            .with_hint("give the user and password with `basic.auth.user.info`")
            .mentions("basic.auth.user.info", None),
        (_, Some(message)) if answer["error_code"] != 404 => Explanation::received(message),
        _ => format!("unexpected answer with HTTP status {status} from {name}").with_hint("check the URL"),
    };
    Err(Error { code: u32::deserialize(&answer["error_code"]).unwrap_or(status.into()), reason })
}

fn unanswered(name: &str, error: &io::Error) -> Error {
    if !matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::PermissionDenied) {
        return Code::Store.error(error.context(&format!("cannot reach {name}")));
    }
    let reason = error.context(&format!("cannot connect to {name}"));
    // The hints of TLS are worded for brokers.
    let own_settings = reason.hint().is_some_and(|hint| hint.contains("`ssl.")).then_some(
        "the registry has its own settings: give them with its URL, or as client settings that start with \
         `schema.registry.`",
    );
    Code::Refused.error(reason.and_hint(own_settings))
}
