//! The Kafka clients of each caller. They are created by the first request, and closed when they have been idle.
//!
//! Requests with the same credentials share an admin client and a producer. A page of records needs no consumer; a tail
//! or a download has one until it ends.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::http::StatusCode;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use headwater_client::admin::TopicDescription;
use headwater_client::{
    Admin, AdminConfig, Bootstrap, ClientConfig, ClientError, ClusterMetadata, ErrorCode, Node, Producer,
    TokenCallback, TopicHandle,
};
use headwater_env::Env;
use headwater_env::sync::Mutex;
use headwater_env::time::Backoff;
use headwater_record::{TopicPartition, Uuid};
use headwater_registry::{Cache, Registry};
use headwater_security::budget::{Logins, user_at};
use headwater_security::memory::Memory;
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};

use crate::budgets;
use crate::error::{Error, Result, Warnings, only};
use crate::{App, Backend, Login};

/// How long a call to the cluster may take, including retries.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a part that an answer can do without, so that one failed node does not hold up a page.
const PART_TIMEOUT: Duration = Duration::from_secs(3);
/// The highest `headwater.decoded.bytes.max` of the HTTP port. Any producer chooses what its readers decode.
pub(crate) const DECODED_BYTES_MAX: usize = 16 << 20;
const CALLERS_MAX: usize = 256;
/// How long the clients of an idle caller are kept. Longer than the usual scrape intervals of Prometheus.
const IDLE_MAX: Duration = Duration::from_secs(75);
/// After this time, credentials are checked again. In Apache Kafka, connections survive a change of the password.
const LOGIN_LASTS: Duration = Duration::from_secs(30);
/// The pauses before an unknown topic is looked up again. Not all brokers learn of a new topic at the same time.
const TOPIC_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// How many of them apply to a topic that the same request may have created, and to any other one.
const NEW_TOPIC_RETRIES: usize = 8;
const UNKNOWN_TOPIC_RETRIES: usize = 4;

/// What a caller has presented. Not `Debug`, because it is secret.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Credentials {
    /// Those of the backend, if it has any.
    OfServer,
    Password {
        user: Arc<str>,
        password: Arc<str>,
    },
    Bearer(Arc<str>),
}

impl Credentials {
    pub(crate) fn user(&self) -> Option<&str> {
        if let Self::Password { user, .. } = self { Some(user) } else { None }
    }

    /// Returns `config` with these credentials, if they suit `mechanism`.
    fn applied(&self, mut config: ClientConfig, mechanism: &str) -> Option<ClientConfig> {
        config.security.set("sasl.mechanism", mechanism);
        match (self, mechanism == "OAUTHBEARER") {
            (Self::Password { user, password }, false) => {
                config.security.set("sasl.username", user);
                config.security.set("sasl.password", password);
            }
            (Self::Bearer(token), true) => {
                config.security.token_callback =
                    Some(TokenCallback::constant("Authorization", token.to_string()));
            }
            _ => return None,
        }
        Some(config)
    }
}

/// Returns the user of credentials that the cluster has accepted; without a name, the address.
pub(crate) fn user_of(credentials: &Credentials, address: IpAddr) -> Arc<str> {
    let name = match credentials {
        Credentials::Bearer(token) => subject(token),
        _ => credentials.user().map(str::to_owned),
    };
    name.map_or_else(|| user_at(address), |name| format!("User:{name}")).into()
}

/// Returns the subject of an OAuth token, so that more tokens do not get a user more shares.
fn subject(token: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Claims {
        sub: String,
    }
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice::<Claims>(&claims).ok().map(|claims| claims.sub)
}

/// The callers whose credentials the cluster has accepted.
pub(crate) struct Callers {
    pub(crate) backend: Backend,
    env: Env,
    login: Login,
    logins: Logins,
    memory: Memory,
    schemas: Arc<Cache>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    entries: HashMap<Credentials, Entry>,
    /// Whether the task runs that removes idle entries.
    is_swept: bool,
    /// The brokers at the last login, for the time when the bootstrap servers are down.
    brokers: Option<Bootstrap>,
}

struct Entry {
    caller: Arc<Caller>,
    verified_at: Instant,
    password_version: Option<u64>,
    used_at: Instant,
}

impl Callers {
    pub(crate) fn new(app: &App, backend: Backend) -> Arc<Self> {
        let env = app.env.clone();
        let login = app.config.login.clone();
        let logins = Logins::new(app.budgets.logins.clone());
        Arc::new(Self {
            backend,
            memory: app.config.memory,
            env,
            login,
            logins,
            schemas: Arc::default(),
            state: Mutex::default(),
        })
    }

    /// Returns the caller with these credentials, after a login if the last one is not recent.
    pub(crate) async fn get(self: &Arc<Self>, credentials: Credentials, from: IpAddr) -> Result<Arc<Caller>> {
        if let Some(caller) = self.verified(&credentials) {
            return Ok(caller);
        }
        // Credentials that were accepted before queue by user, not by address. Otherwise they would wait behind wrong
        // guesses if a proxy gives all callers the same address.
        let is_known = self.state.lock().entries.contains_key(&credentials);
        let source = if is_known { user_of(&credentials, from).to_string() } else { user_at(from) };
        let turn = Box::pin(self.logins.turn(&source, credentials.user().unwrap_or_default()));
        let _turn =
            timeout(budgets::WAIT_MAX, turn).await.map_err(|_| Error::busy("too many logins are waiting"))?;
        if let Some(caller) = self.verified(&credentials) {
            return Ok(caller);
        }
        let password_version = self.password_version(&credentials);
        let caller = Arc::new(Box::pin(self.log_in(&credentials)).await?);
        let mut state = self.state.lock();
        let now = self.env.now();
        if state.entries.len() >= CALLERS_MAX {
            let oldest = state.entries.values().map(|entry| entry.used_at).min();
            state.entries.retain(|_, entry| Some(entry.used_at) != oldest);
        }
        if !state.is_swept {
            state.is_swept = true;
            drop(self.env.spawn("http-sweep", sweep(Arc::downgrade(self))));
        }
        let entry = state.entries.entry(credentials).or_insert(Entry {
            caller,
            verified_at: now,
            password_version,
            used_at: now,
        });
        entry.verified_at = now;
        entry.used_at = now;
        Ok(Arc::clone(&entry.caller))
    }

    /// Makes a user log in again at the next request.
    pub(crate) fn forget(&self, user: &str) {
        self.state.lock().entries.retain(|credentials, _| credentials.user() != Some(user));
    }

    /// Logs in once more after a failed call. If the cluster rejects that, forgets the caller and returns the error.
    pub(crate) async fn check_again(
        self: &Arc<Self>,
        credentials: &Credentials,
        from: IpAddr,
    ) -> Option<Error> {
        if credentials.user().is_none() || self.backend.node.is_some() {
            return None;
        }
        self.state.lock().entries.remove(credentials);
        match self.get(credentials.clone(), from).await {
            Err(error) if error.status == StatusCode::UNAUTHORIZED => Some(error),
            _ => None,
        }
    }

    pub(crate) fn password_version(&self, credentials: &Credentials) -> Option<u64> {
        self.backend.node.as_ref()?.password_version(credentials.user()?)
    }

    fn verified(&self, credentials: &Credentials) -> Option<Arc<Caller>> {
        let mut state = self.state.lock();
        let now = self.env.now();
        if state.entries.get(credentials)?.password_version != self.password_version(credentials) {
            state.entries.remove(credentials);
        }
        let entry = state.entries.get_mut(credentials)?;
        if *credentials != Credentials::OfServer && now >= entry.verified_at + LOGIN_LASTS {
            return None;
        }
        entry.used_at = now;
        Some(Arc::clone(&entry.caller))
    }

    async fn log_in(&self, credentials: &Credentials) -> Result<Caller> {
        let Login::User(mechanisms) = &self.login else {
            // Succeed even if no broker answers, so that the console can explain the problem.
            return Ok(self.connect(credentials, self.backend.client.clone()).await?.0);
        };
        // A user may have a password for only one of the mechanisms.
        for mechanism in mechanisms {
            let Some(config) = credentials.applied(self.backend.client.clone(), mechanism) else { continue };
            match self.connect(credentials, config).await? {
                (caller, None) => return Ok(caller),
                (_, Some(error)) if error.code() == Some(ErrorCode::SaslAuthenticationFailed) => {}
                (_, Some(error)) => return Err(error.into()),
            }
        }
        Err(Error::new(StatusCode::UNAUTHORIZED, "LOGIN_FAILED", "the cluster has rejected the login")
            .hint("check the name and the password, or the OAuth token"))
    }

    /// Returns a new caller, and the error of its first request.
    async fn connect(
        &self,
        credentials: &Credentials,
        client: ClientConfig,
    ) -> Result<(Caller, Option<ClientError>)> {
        let config = AdminConfig {
            client: limited(client, self.memory),
            default_api_timeout_ms: CALL_TIMEOUT.as_millis() as u64,
        };
        // Use the known brokers only if the bootstrap servers fail. The health check reports every address that a
        // client starts with, even that of a node that was removed on purpose.
        let mut bootstrap = self.backend.bootstrap.clone();
        let mut fallback = self.state.lock().brokers.clone();
        loop {
            let env = self.backend.env.clone();
            let seeds = bootstrap.clone();
            let config = config.clone();
            let admin = self.env.blocking(move || Admin::new(env, seeds, config)).await?;
            let error = admin.client().refresh_metadata(&[], PART_TIMEOUT).await.err();
            if error.as_ref().is_some_and(ClientError::retriable)
                && let Some(brokers) = fallback.take()
            {
                bootstrap = brokers;
                continue;
            }
            let credentials = credentials.clone();
            let env = self.backend.env.clone();
            let schemas = Arc::clone(&self.schemas);
            let caller = Caller {
                credentials,
                admin,
                env,
                writer: Mutex::default(),
                timestamps: Mutex::default(),
                schemas,
                other_registry: self.backend.registry.clone(),
            };
            if error.is_none() {
                self.state.lock().brokers = Some(caller.brokers());
            }
            return Ok((caller, error));
        }
    }
}

/// Lowers the limits of a caller's clients for what they fetch and decode.
fn limited(mut client: ClientConfig, memory: Memory) -> ClientConfig {
    let decoded_max = memory.limit(DECODED_BYTES_MAX);
    client.headwater_decoded_bytes_max = client.headwater_decoded_bytes_max.min(decoded_max);
    client.headwater_receive_bytes_max = client.headwater_receive_bytes_max.min(decoded_max + (1 << 20));
    client
}

/// Removes idle callers until there are none.
async fn sweep(callers: Weak<Callers>) {
    loop {
        sleep(IDLE_MAX / 4).await;
        let Some(callers) = callers.upgrade() else { return };
        let mut state = callers.state.lock();
        let now = callers.env.now();
        state.entries.retain(|_, entry| now < entry.used_at + IDLE_MAX);
        state.is_swept = !state.entries.is_empty();
        if !state.is_swept {
            return;
        }
    }
}

/// The clients that all requests with the same credentials share.
pub(crate) struct Caller {
    pub(crate) credentials: Credentials,
    pub(crate) admin: Admin,
    pub(crate) env: Env,
    pub(crate) writer: Mutex<Writer>,
    other_registry: Option<Registry>,
    pub(crate) timestamps: Mutex<Timestamps>,
    schemas: Arc<Cache>,
}

impl Caller {
    /// Returns the schema registry. That of the cluster has the permissions of this caller.
    pub(crate) fn registry(&self) -> Registry {
        self.other_registry
            .clone()
            .unwrap_or_else(|| Registry::with_cache(self.admin.clone(), Arc::clone(&self.schemas)))
    }

    /// Returns the bootstrap servers and the known brokers, for a new producer or consumer.
    pub(crate) fn brokers(&self) -> Bootstrap {
        self.admin.client().bootstrap()
    }

    /// Returns the admin client for a part that an answer can do without.
    pub(crate) fn briefly(&self) -> Admin {
        self.admin.within(PART_TIMEOUT)
    }

    /// Returns the active brokers, and all topics that the caller may see.
    pub(crate) async fn metadata(&self) -> Result<Arc<ClusterMetadata>> {
        Ok(self.admin.client().refresh_all_metadata(CALL_TIMEOUT).await?)
    }

    /// Returns the ids of the active brokers.
    pub(crate) async fn nodes(&self) -> Result<Vec<i32>> {
        Ok(self.admin.client().refresh_metadata(&[], CALL_TIMEOUT).await?.nodes.keys().copied().collect())
    }

    pub(crate) async fn topic(&self, name: &str) -> Result<TopicDescription> {
        self.look_up_topic(name, false).await
    }

    pub(crate) async fn look_up_topic(
        &self,
        name: &str,
        allow_auto_creation: bool,
    ) -> Result<TopicDescription> {
        let mut retries = if allow_auto_creation { NEW_TOPIC_RETRIES } else { UNKNOWN_TOPIC_RETRIES };
        let mut backoff = TOPIC_BACKOFF;
        loop {
            let outcomes = self.admin.look_up_topics(&[name], allow_auto_creation).await?;
            let may_appear =
                outcomes.values().any(|outcome| outcome.as_ref().is_err_and(ClientError::retriable));
            if !may_appear || retries == 0 {
                return only(outcomes);
            }
            retries -= 1;
            backoff.sleep().await;
        }
    }
}

/// The producer of a caller. It is replaced when one of its topics changes, because a producer would notice the change
/// only at its next metadata refresh.
#[derive(Default)]
pub(crate) struct Writer {
    pub(crate) topics: HashMap<String, Target>,
}

#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) producer: Producer,
    pub(crate) handle: TopicHandle,
    pub(crate) id: Uuid,
    pub(crate) partitions: i32,
    pub(crate) found_at: Instant,
}

impl Writer {
    /// Stops using the producer if it knows `topic`. Running requests keep it until they end.
    pub(crate) fn forget(&mut self, topic: &str) {
        if self.topics.contains_key(topic) {
            self.topics.clear();
        }
    }
}

/// The timestamp of the first record at or after an offset, by topic id and position. A group that has stopped thus
/// causes no further reads.
pub(crate) type Timestamps = HashMap<(Uuid, Position), i64>;
/// A partition and an offset in it.
pub(crate) type Position = (TopicPartition, i64);

/// Returns the first offset and the high watermark of those `partitions` whose leader answers.
pub(crate) async fn log_ranges(
    admin: &Admin,
    partitions: Vec<TopicPartition>,
    warnings: &mut Warnings,
) -> Result<LogRanges> {
    let mut ranges = LogRanges::new();
    for (name, outcome) in admin.log_ranges(&partitions).await? {
        if let Some(range) = warnings.known("offsets", outcome) {
            ranges.insert(name, range);
        }
    }
    Ok(ranges)
}

/// The offsets that each partition holds.
pub(crate) type LogRanges = BTreeMap<TopicPartition, std::ops::Range<i64>>;

/// Returns `host:port`.
pub(crate) fn address(Node { host, port, .. }: &Node) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
