//! A registry at a URL.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use headwater_env::Env;
use headwater_error::{Explain, Explanation};
use headwater_security::SecuritySettings;
use headwater_security::http::{Api, Response};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::error::{Code, Error, Result};
use crate::request::decoded;
use crate::{ANSWER_MEMORY_BYTES_MAX, MEDIA_TYPE, Request, parse_json_within};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The pauses between attempts, for each round through all URLs.
const PAUSES_MS: [u64; 3] = [0, 200, 1000];

pub(crate) struct Remote {
    env: Env,
    servers: Vec<Api>,
    /// The server to ask first.
    preferred: AtomicUsize,
}

impl Remote {
    pub(crate) fn new(env: &Env, urls: &str, settings: &[(String, String)]) -> Result<Self> {
        let (mut tls, mut login) = (SecuritySettings::default(), None);
        let mut headers =
            vec![("accept", format!("{MEDIA_TYPE}, application/json")), ("content-type", MEDIA_TYPE.into())];
        for (name, value) in settings {
            let name = &name.replace('_', ".");
            match &**name {
                _ if name.starts_with("bearer.") && value.contains(char::is_control) => {
                    return Code::BadRequest.fail(format_args!("`{name}` contains a control character"));
                }
                "basic.auth.user.info" => login = Some(basic(value)),
                "bearer.auth.token" => login = Some(format!("Bearer {value}")),
                "bearer.auth.logical.cluster" => headers.push(("target-sr-cluster", value.clone())),
                "bearer.auth.identity.pool.id" => headers.push(("confluent-identity-pool-id", value.clone())),
                "basic.auth.credentials.source" if value == "USER_INFO" || value == "URL" => {}
                "bearer.auth.credentials.source" if value == "STATIC_TOKEN" => {}
                _ if tls.set(name, value) => {}
                _ => {
                    return Code::BadRequest.fail(
                        format!("unsupported setting `{name}` for the schema registry")
                            .with_hint("use `basic.auth.user.info`, `bearer.auth.token` or `ssl.*`")
                            .mentions("basic.auth.user.info", None),
                    );
                }
            }
        }
        let servers = urls.split(',').map(|url| {
            let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
            let (login, rest) = match rest.rsplit_once('@') {
                Some((user, rest)) => (Some(basic(&decoded(user))), rest),
                None => (login.clone(), rest),
            };
            let headers =
                headers.iter().cloned().chain(login.map(|login| ("authorization", login))).collect();
            Api::new(env, &format!("{scheme}://{rest}"), &tls, headers)
                .map_err(|error| Code::BadRequest.error(error.context("schema registry")))
        });
        Ok(Self {
            env: env.clone(),
            servers: servers.collect::<Result<_>>()?,
            preferred: AtomicUsize::new(0),
        })
    }

    pub(crate) async fn call(&self, request: &Request) -> Result<Value> {
        let (first, count) = (self.preferred.load(Ordering::Relaxed), self.servers.len());
        // All other calls can be repeated safely.
        let is_repeatable =
            request.method != "DELETE" || request.path.last().is_none_or(|last| last != "latest");
        let (attempts, mut attempt) = (if is_repeatable { count * PAUSES_MS.len() } else { 1 }, 0);
        loop {
            let index = (first + attempt) % count;
            let outcome = send(&self.env, &self.servers[index], request).await;
            attempt += 1;
            if attempt == attempts
                || !outcome.as_ref().is_err_and(|error| matches!(error.status(), 429 | 500..))
            {
                self.preferred.store(index, Ordering::Relaxed);
                return outcome;
            }
            sleep(Duration::from_millis(PAUSES_MS[attempt / count])).await;
        }
    }
}

async fn send(env: &Env, api: &Api, request: &Request) -> Result<Value> {
    let name = format!("the schema registry at {}", api.authority());
    let body = if request.body.is_null() { String::new() } else { request.body.to_string() };
    let Response { status, body } =
        timeout(REQUEST_TIMEOUT, api.send(env, &request.method, &request.target(), body))
            .await
            .unwrap_or_else(|_| Err(std::io::Error::other(format!("no answer in {REQUEST_TIMEOUT:?}"))))
            .map_err(|why| Code::Store.error(why.context(&format!("cannot reach {name}"))))?;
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

fn basic(user_and_password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(user_and_password))
}
