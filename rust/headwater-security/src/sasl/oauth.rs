//! The tokens of OAUTHBEARER (RFC 7628, KIP-255) and of schema registries: how long they are reused, and which failures
//! are retried.
//!
//! A source that has never worked is probably set up wrongly, so its failure is reported at once. One that has worked
//! is retried like a broker. Exports, jobs and Spark create new clients while they run, so this knowledge must outlive
//! a client: a callback carries it, and the clients of a process that have the same settings share their [`Cache`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_error::Explanation;
use headwater_macros::boxed;
use ring::digest::{SHA256, digest};

use super::source::{Recipient, Source, check_extensions};
use super::{LoginError, read_jaas};
use crate::cloud;
use crate::settings::{RETRY_FIRST_TOKEN, SecuritySettings, SettingsError, Unread};
use crate::token::{Token, TokenCallback, without_secret};

/// A token is replaced after this part of its lifetime: Kafka's `sasl.login.refresh.window.factor`.
const REFRESH_AFTER_PERCENT: i64 = 80;
/// How long a login waits for a new token while the last one is valid.
const RENEWAL_WAIT: Duration = Duration::from_secs(2);
const SHARED_CACHES_MAX: usize = 256;

/// The caches by a digest of their settings. The least recently used comes first.
static SHARED_CACHES: Mutex<VecDeque<(Vec<u8>, Arc<Cache>)>> = Mutex::new(VecDeque::new());

/// The tokens of one client.
pub struct Tokens {
    env: Env,
    source: Arc<Source>,
    extensions: BTreeMap<String, String>,
    cache: Arc<Cache>,
    retries_first_token: bool,
}

#[derive(Default)]
struct Cache {
    /// Held during a request to the source, so that one request serves all logins that wait.
    turn: Arc<tokio::sync::Mutex<()>>,
    state: Mutex<State>,
    has_worked: Arc<AtomicBool>,
    /// The source of the first client, if it is a cloud's library. That library keeps its own session.
    cloud: OnceLock<TokenCallback>,
}

#[derive(Clone, Default)]
struct State {
    /// The last token, unless a server has rejected it.
    token: Option<Token>,
    refresh_at_ms: i64,
    /// How many requests have ended, and the outcome of the last one.
    requests: u64,
    outcome: Option<Result<Token, LoginError>>,
}

impl Cache {
    fn shared(identity: &str) -> Arc<Self> {
        // The key has the process id. A forked child needs a new cache, because it lacks the task that may hold `turn`.
        let key = digest(&SHA256, format!("{} {identity}", std::process::id()).as_bytes()).as_ref().to_vec();
        let mut caches = SHARED_CACHES.lock();
        let known = caches.iter().position(|(other, _)| *other == key).and_then(|index| caches.remove(index));
        let cache = known.map(|(_, cache)| cache).unwrap_or_default();
        caches.push_back((key, Arc::clone(&cache)));
        let evicted = if caches.len() > SHARED_CACHES_MAX { caches.pop_front() } else { None };
        // Release the lock first, because dropping a callback can run code of the application.
        drop(caches);
        drop(evicted);
        cache
    }

    fn store(&self, outcome: Result<Token, LoginError>, now_ms: i64) {
        let mut state = self.state.lock();
        if let Ok(token) = &outcome {
            let lifetime_ms = token.expires_at_ms.map_or(0, |at| at.saturating_sub(now_ms));
            state.refresh_at_ms = now_ms + lifetime_ms.max(0) / 100 * REFRESH_AFTER_PERCENT;
            state.token = Some(token.clone());
            self.has_worked.fetch_or(!has_expired(token, now_ms), Ordering::Relaxed);
        }
        state.requests += 1;
        state.outcome = Some(outcome);
    }
}

fn has_expired(token: &Token, now_ms: i64) -> bool {
    token.expiry_ms().is_some_and(|at| at <= now_ms)
}

/// A token for one login or request.
pub struct Issued {
    /// The token, with all extensions.
    pub token: Token,
    /// Whether the source may have a better one, now or later.
    may_be_outdated: bool,
    cache: Arc<Cache>,
}

impl Issued {
    /// Records that the server has accepted the token.
    pub fn accepted(&self) {
        self.cache.has_worked.store(true, Ordering::Relaxed);
    }

    /// Records that the server has rejected the token, so that it is not reused. Returns the error for `reason`.
    pub fn rejected(&self, reason: Explanation) -> LoginError {
        self.cache.state.lock().token.take_if(|last| last.value == self.token.value);
        let reason = reason.map_text(&|text| without_secret(text, &self.token.value));
        if self.may_be_outdated { LoginError::Unavailable(reason) } else { LoginError::Failed(reason) }
    }

    pub(super) fn first_message(&self) -> Vec<u8> {
        let extensions: String =
            self.token.extensions.iter().map(|(name, value)| format!("{name}={value}\x01")).collect();
        format!("n,,\x01auth=Bearer {}\x01{extensions}\x01", self.token.value).into_bytes()
    }
}

impl Tokens {
    /// Reads the settings of OAUTHBEARER for the schema registry at `host`. The token endpoint is trusted if the system
    /// or the trust store in `settings` trusts it.
    ///
    /// # Errors
    /// If a setting is missing, invalid or contradicts another one.
    pub fn for_registry(
        env: &Env,
        settings: &SecuritySettings,
        host: &str,
        proxy: Option<&str>,
    ) -> Result<Self, SettingsError> {
        let mut settings = Unread::new(settings);
        read_jaas(&mut settings, "OAUTHBEARER")?;
        Self::read(env, &mut settings, &Recipient { host, is_registry: true, proxy })
    }

    pub(super) fn read(env: &Env, settings: &mut Unread, to: &Recipient<'_>) -> Result<Self, SettingsError> {
        let retries_first_token = settings.flag(RETRY_FIRST_TOKEN)?.unwrap_or(false);
        let identity = format!("{:?}", (to.host, to.is_registry, to.proxy, settings.values()));
        let extensions = read_extensions(settings)?;
        let mut source = Source::read(env, settings, to)?;
        let cache = match &mut source {
            Source::Callback(callback) => {
                Arc::new(Cache { has_worked: Arc::clone(&callback.has_worked), ..Cache::default() })
            }
            Source::Cloud(callback) => {
                let cache = Cache::shared(&format!("{identity} {:?}", cloud::variables()));
                *callback = cache.cloud.get_or_init(|| callback.clone()).clone();
                cache
            }
            Source::File(_) | Source::Endpoint(_) => Cache::shared(&identity),
        };
        Ok(Self { env: env.clone(), source: Arc::new(source), extensions, cache, retries_first_token })
    }

    /// Returns the current token. May wait for a new one, without a timeout.
    ///
    /// # Errors
    /// If the source fails, and the last token has expired.
    #[boxed]
    pub async fn get(&self) -> Result<Issued, LoginError> {
        let State { token: last, refresh_at_ms, requests, .. } = self.cache.state.lock().clone();
        let valid = || last.clone().filter(|token| token.expiry_ms() > Some(self.env.wall_ms()));
        let outcome = match valid() {
            Some(token) if token.expires_at_ms.is_some() && self.env.wall_ms() < refresh_at_ms => {
                return Ok(self.issue(token, true));
            }
            Some(_) => match tokio::time::timeout(RENEWAL_WAIT, self.renew(requests)).await {
                Ok(outcome) => outcome,
                Err(_) => Err(LoginError::Unavailable("the source of tokens is slow".into())),
            },
            None => self.renew(requests).await,
        };
        match (outcome, valid()) {
            (Ok(token), _) => {
                let is_outdated = has_expired(&token, self.env.wall_ms()) && self.is_retried();
                Ok(self.issue(token, is_outdated))
            }
            (Err(error), Some(token)) => {
                tracing::warn!(%error, "no new OAuth token, using the last one until it expires");
                Ok(self.issue(token, true))
            }
            (Err(LoginError::Failed(error)), None) if self.is_retried() => {
                tracing::warn!(%error, "no new OAuth token, retrying");
                Err(LoginError::Unavailable(error))
            }
            (Err(error), None) => Err(error),
        }
    }

    fn is_retried(&self) -> bool {
        let is_constant = matches!(&*self.source, Source::Callback(callback) if callback.is_constant);
        !is_constant && (self.retries_first_token || self.cache.has_worked.load(Ordering::Relaxed))
    }

    fn issue(&self, mut token: Token, may_be_outdated: bool) -> Issued {
        token.extensions = self.extensions.clone().into_iter().chain(token.extensions).collect();
        Issued { token, may_be_outdated, cache: Arc::clone(&self.cache) }
    }

    /// Returns the outcome of a request that has ended after the first `earlier` ones.
    async fn renew(&self, earlier: u64) -> Result<Token, LoginError> {
        let turn = Arc::clone(&self.cache.turn).lock_owned().await;
        let requests = self.cache.state.lock().requests;
        if requests == earlier {
            // The task continues if the login times out. So a slow source still gets its outcome to the next login, and
            // a callback that hangs occupies only one thread.
            let env = self.env.clone();
            let source = Arc::clone(&self.source);
            let cache = Arc::clone(&self.cache);
            let request = self.env.spawn("oauth-token", async move {
                let outcome = source.request(&env).await;
                cache.store(outcome, env.wall_ms());
                drop(turn);
            });
            request.await.map_err(|error| LoginError::Unavailable(error.to_string().into()))?;
        }
        self.cache.state.lock().outcome.clone().expect("a request has ended")
    }
}

fn read_extensions(settings: &mut Unread) -> Result<BTreeMap<String, String>, SettingsError> {
    let mut extensions = BTreeMap::from_iter(settings.take_all("jaas.extension_"));
    extensions.extend(settings.take_all("jaas.unsecuredLoginExtension_"));
    if let Some(list) = settings.take("sasl.oauthbearer.extensions") {
        for pair in list.value.split(',') {
            let (name, value) = pair.split_once('=').ok_or_else(|| list.expects("a list of name=value"))?;
            extensions.insert(name.trim().to_owned(), value.trim().to_owned());
        }
    }
    check_extensions(&extensions).map_err(SettingsError)?;
    Ok(extensions)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use headwater_env::sim;

    use super::*;

    fn tokens(env: &Env, callback: &TokenCallback) -> Tokens {
        let mut settings = SecuritySettings::default();
        settings.set("sasl.oauthbearer.extensions", "a=1");
        settings.token_callback = Some(callback.clone());
        Tokens::read(env, &mut Unread::new(&settings), &Recipient::default()).unwrap()
    }

    /// Returns tokens for 100 seconds in the calls `working`, and fails in the others.
    fn callback(env: &Env, working: std::ops::Range<u32>) -> TokenCallback {
        let clock = env.clone();
        let calls = AtomicU32::new(0);
        TokenCallback::new("callback", move || match calls.fetch_add(1, Ordering::Relaxed) {
            call if working.contains(&call) => Ok(Token {
                value: format!("token{call}"),
                expires_at_ms: Some(clock.wall_ms() + 100_000),
                extensions: [("b".into(), "2".into())].into(),
            }),
            _ => Err("down".into()),
        })
    }

    #[test]
    fn a_token_is_replaced_before_it_expires_and_outlasts_a_failure() {
        sim::run(1, |env| async move {
            let tokens = tokens(&env, &callback(&env, 0..2));
            for (pause, expected) in [(0, Some(0)), (79, Some(0)), (2, Some(1)), (90, Some(1)), (11, None)] {
                tokio::time::sleep(Duration::from_secs(pause)).await;
                let expected =
                    expected.map(|call| format!("n,,\x01auth=Bearer token{call}\x01a=1\x01b=2\x01\x01"));
                let message = tokens.get().await.ok().map(|issued| issued.first_message());
                assert_eq!(message, expected.map(String::into_bytes));
            }
        });
    }

    #[test]
    fn a_source_is_retried_after_it_has_worked_for_any_client() {
        sim::run(1, |env| async move {
            let callback = callback(&env, 1..2);
            assert!(matches!(tokens(&env, &callback).get().await, Err(LoginError::Failed(_))));
            assert!(tokens(&env, &callback).get().await.is_ok());
            assert!(matches!(tokens(&env, &callback).get().await, Err(LoginError::Unavailable(_))));
        });
    }

    #[test]
    fn only_the_rejection_of_a_new_token_is_final() {
        sim::run(1, |env| async move {
            let tokens = tokens(&env, &callback(&env, 0..2));
            tokens.get().await.unwrap().accepted();
            let reused = tokens.get().await.unwrap();
            assert_eq!(reused.rejected("bad token0".into()), LoginError::Unavailable("bad ***".into()));
            let new = tokens.get().await.unwrap();
            assert_eq!(new.rejected("bad token1".into()), LoginError::Failed("bad ***".into()));
        });
    }

    #[test]
    fn an_expired_token_is_only_retried_if_another_one_can_follow() {
        sim::run(1, |env| async move {
            // The claims are `{"exp":1}`.
            const EXPIRED: &str = "e30.eyJleHAiOjF9.";
            let renewed = TokenCallback::new("a", || Ok(Token { value: EXPIRED.into(), ..Token::default() }));
            for (callback, is_retried) in
                [(renewed, true), (TokenCallback::constant("b", EXPIRED.into()), false)]
            {
                let tokens = tokens(&env, &callback);
                let first = tokens.get().await.unwrap();
                assert!(matches!(first.rejected("".into()), LoginError::Failed(_)));
                first.accepted();
                let error = tokens.get().await.unwrap().rejected("".into());
                assert_eq!(matches!(error, LoginError::Unavailable(_)), is_retried);
            }
        });
    }
}
