//! OAUTHBEARER (RFC 7628, KIP-255): where tokens come from, and how long they are reused.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use headwater_env::Env;
use headwater_error::{Explain, Explanation};
use tokio::sync::Mutex;

use super::LoginError;
use super::endpoint::Endpoint;
use crate::files;
use crate::settings::{SettingsError, Unread};
use crate::token::{Token, TokenCallback};

/// A token is replaced after this part of its lifetime: Kafka's `sasl.login.refresh.window.factor`.
const REFRESH_AFTER_PERCENT: i64 = 80;
/// Java's default of `unsecuredLoginLifetimeSeconds`.
const UNSECURED_LIFETIME_SECONDS: i64 = 3600;

enum Source {
    Callback(TokenCallback),
    Endpoint(Box<Endpoint>),
}

/// The tokens of one client.
pub(super) struct Tokens {
    source: Source,
    extensions: BTreeMap<String, String>,
    /// Locked while a token is requested, so that all connections wait for the same one.
    cache: Arc<Mutex<Cache>>,
}

/// The last token, and when to replace it.
#[derive(Default)]
struct Cache(Option<(Token, i64)>);

impl Cache {
    /// Stores a new token. After a failure, returns the last one while it is valid.
    fn update(&mut self, outcome: Result<Token, LoginError>, now_ms: i64) -> Result<Token, LoginError> {
        let token = match (outcome, &self.0) {
            (Ok(token), _) => token,
            (Err(error), Some((last, _))) if last.expires_at_ms > Some(now_ms) => {
                tracing::warn!(%error, "no new OAuth token, using the last one until it expires");
                return Ok(last.clone());
            }
            (Err(error), _) => return Err(error),
        };
        let lifetime_ms = token.expires_at_ms.map_or(0, |at| at.saturating_sub(now_ms));
        self.0 = Some((token.clone(), now_ms + lifetime_ms.max(0) / 100 * REFRESH_AFTER_PERCENT));
        Ok(token)
    }
}

impl Tokens {
    pub(super) fn read(env: &Env, settings: &mut Unread) -> Result<Self, SettingsError> {
        settings.one_of("sasl.oauthbearer.method", &["default", "oidc"])?;
        let source = match (settings.take_callback(), settings.take("sasl.oauthbearer.token.endpoint.url")) {
            (Some(callback), Some(url)) => {
                return Err(SettingsError(
                    format!("both `{}` and `{}` are set", callback.name, url.name).with_hint("remove one"),
                ));
            }
            (Some(callback), None) => Source::Callback(callback),
            (None, url) => {
                check_handler(settings)?;
                match url {
                    Some(url) if let Some(path) = path_of(&url.value) => {
                        Source::Callback(from_file(env, path))
                    }
                    Some(url) => Source::Endpoint(Box::new(Endpoint::for_tokens(env, &url, settings)?)),
                    None => Source::Callback(unsecured(env, settings)?),
                }
            }
        };
        let mut extensions = BTreeMap::from_iter(settings.take_all("jaas.extension_"));
        extensions.extend(settings.take_all("jaas.unsecuredLoginExtension_"));
        if let Some(list) = settings.take("sasl.oauthbearer.extensions") {
            for pair in list.value.split(',') {
                let (name, value) =
                    pair.split_once('=').ok_or_else(|| list.expects("a list of name=value"))?;
                extensions.insert(name.trim().to_owned(), value.trim().to_owned());
            }
        }
        check_extensions(&extensions).map_err(SettingsError)?;
        Ok(Self { source, extensions, cache: Arc::default() })
    }

    pub(super) async fn first_message(&self, env: &Env) -> Result<Vec<u8>, LoginError> {
        let token = self.current(env).await?;
        if token.value.is_empty() || !token.value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(LoginError::Failed(
                "the OAuth token is empty, or has spaces or special characters".into(),
            ));
        }
        check_extensions(&token.extensions).map_err(LoginError::Failed)?;
        let extensions: BTreeMap<_, _> = self.extensions.iter().chain(&token.extensions).collect();
        let extensions: String =
            extensions.iter().map(|(name, value)| format!("{name}={value}\x01")).collect();
        Ok(format!("n,,\x01auth=Bearer {}\x01{extensions}\x01", token.value).into_bytes())
    }

    async fn current(&self, env: &Env) -> Result<Token, LoginError> {
        let mut cache = Arc::clone(&self.cache).lock_owned().await;
        if let Some((token, refresh_at_ms)) = &cache.0
            && token.expires_at_ms.is_some()
            && env.wall_ms() < *refresh_at_ms
        {
            return Ok(token.clone());
        }
        match &self.source {
            Source::Endpoint(endpoint) => cache.update(endpoint.request(env).await, env.wall_ms()),
            Source::Callback(callback) => {
                // The thread keeps the lock if the login times out, so a callback that hangs occupies only one thread.
                let (callback, clock) = (callback.clone(), env.clone());
                let failed =
                    move |why| LoginError::Failed(format!("no token from `{}`: {why}", callback.name).into());
                env.blocking(move || cache.update((callback.call)().map_err(failed), clock.wall_ms())).await
            }
        }
    }
}

/// Rejects Java classes that would get the token in another way than Kafka's own.
fn check_handler(settings: &mut Unread) -> Result<(), SettingsError> {
    let known = [".OAuthBearerLoginCallbackHandler", ".OAuthBearerUnsecuredLoginCallbackHandler"];
    match settings.take("sasl.login.callback.handler.class") {
        Some(class) if !known.iter().any(|name| class.value.ends_with(name)) => Err(SettingsError(
            format!("`{}` names the Java class `{}`, which cannot run here", class.name, class.value)
                .with_hint(
                    "remove it, and set `sasl.oauthbearer.token.endpoint.url` or pass a token callback",
                ),
        )),
        _ => Ok(()),
    }
}

fn check_extensions(extensions: &BTreeMap<String, String>) -> Result<(), Explanation> {
    for (name, value) in extensions {
        let is_name =
            !name.is_empty() && name != "auth" && name.bytes().all(|byte| byte.is_ascii_alphabetic());
        if !is_name || !value.bytes().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace()) {
            return Err(format!(
                "invalid SASL extension `{name}`: its name must be letters other than `auth`, its value ASCII text"
            ).into());
        }
    }
    Ok(())
}

/// Returns the path of a `file:` URL.
pub(crate) fn path_of(url: &str) -> Option<PathBuf> {
    headwater_env::path_of_file_url(url).map(PathBuf::from)
}

/// Reads the token from a file at each login, so that another program can replace it.
fn from_file(env: &Env, path: PathBuf) -> TokenCallback {
    let env = env.clone();
    TokenCallback::new("sasl.oauthbearer.token.endpoint.url", move || {
        let bytes =
            files::read(&env, &path).map_err(|error| format!("cannot read `{}`: {error}", path.display()))?;
        Ok(Token { value: String::from_utf8_lossy(&bytes).trim().to_owned(), ..Token::default() })
    })
}

/// Creates the unsigned tokens that Kafka uses for development if nothing else is configured.
fn unsecured(env: &Env, settings: &mut Unread) -> Result<TokenCallback, SettingsError> {
    let claims = settings.take_all("jaas.unsecuredLoginStringClaim_");
    if claims.is_empty() {
        return Err(SettingsError(
            "OAUTHBEARER needs tokens"
                .with_hint("set `sasl.oauthbearer.token.endpoint.url`, or pass a token callback"),
        ));
    }
    let lifetime_seconds = match settings.take("jaas.unsecuredLoginLifetimeSeconds") {
        Some(given) => given.value.parse::<u32>().map_err(|_| given.expects("a number of seconds"))?.into(),
        None => UNSECURED_LIFETIME_SECONDS,
    };
    let env = env.clone();
    Ok(TokenCallback::new("sasl.jaas.config", move || {
        let now = env.wall_ms() / 1000;
        let mut claims = serde_json::Value::from_iter(claims.iter().cloned());
        (claims["iat"], claims["exp"]) = (now.into(), (now + lifetime_seconds).into());
        let [header, claims] =
            [r#"{"alg":"none"}"#, &claims.to_string()].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
        Ok(Token { value: format!("{header}.{claims}."), ..Token::default() })
    }))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    use headwater_env::sim;

    use super::*;
    use crate::SecuritySettings;

    #[test]
    fn a_token_is_replaced_before_it_expires_and_outlasts_a_failure() {
        sim::run(1, |env| async move {
            let (clock, calls) = (env.clone(), AtomicU32::new(0));
            let callback =
                TokenCallback::new("callback", move || match calls.fetch_add(1, Ordering::Relaxed) {
                    call @ 0..2 => Ok(Token {
                        value: format!("t{call}"),
                        expires_at_ms: Some(clock.wall_ms() + 100_000),
                        extensions: [("b".into(), "2".into())].into(),
                    }),
                    _ => Err("down".into()),
                });
            let mut settings = SecuritySettings::default();
            settings.set("sasl.oauthbearer.extensions", "a=1");
            settings.token_callback = Some(callback);
            let tokens = Tokens::read(&env, &mut Unread::new(&settings)).unwrap();
            for (pause, expected) in [(0, Some(0)), (79, Some(0)), (2, Some(1)), (90, Some(1)), (11, None)] {
                tokio::time::sleep(Duration::from_secs(pause)).await;
                let expected =
                    expected.map(|call| format!("n,,\x01auth=Bearer t{call}\x01a=1\x01b=2\x01\x01"));
                assert_eq!(tokens.first_message(&env).await.ok(), expected.map(String::into_bytes));
            }
        });
    }
}
