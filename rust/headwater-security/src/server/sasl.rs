//! The server's side of a login, with PLAIN (RFC 4616), SCRAM or OAUTHBEARER (RFC 7628).
//!
//! | mechanism | is checked against |
//! |---|---|
//! | PLAIN | the `user_<name>` options of `sasl.jaas.config`; without any, the users of the cluster |
//! | SCRAM | the users of the cluster; between nodes also the login of `sasl.jaas.config` |
//! | OAUTHBEARER | the keys at `sasl.oauthbearer.jwks.endpoint.url` |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_env::Env;
use headwater_error::Explain;
use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq;

use super::ListenerSettings;
use super::jwt::Validator;
use super::scram::{self, Challenged, First, SALT_BYTES};
use crate::budget::{Budget, Logins};
use crate::sasl::{MECHANISMS, jaas};
use crate::settings::SettingsError;
use crate::{ScramCredential, ScramMechanism};

/// How many keys a listener derives at the same time, so that wrong passwords cannot occupy all processors.
const DERIVATIONS_MAX: usize = 1;
/// The largest message with a password. A login keeps copies of it, which no memory limit counts.
const MESSAGE_BYTES_MAX: usize = 4 << 10;
/// The largest message with a token, which may list hundreds of groups.
const TOKEN_MESSAGE_BYTES_MAX: usize = 64 << 10;
/// The answer to an invalid token (RFC 7628, section 3.2.2).
const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// The SASL of one listener. Cheap to clone.
#[derive(Clone)]
pub struct ServerSasl(Arc<Mechanisms>);

struct Mechanisms {
    env: Env,
    names: Vec<&'static str>,
    session_max: BTreeMap<&'static str, Duration>,
    /// The passwords for PLAIN in the settings, by user.
    passwords: BTreeMap<String, String>,
    /// The SCRAM users in the settings. Nodes need them, because they log in before they have metadata.
    node_users: Vec<(String, ScramCredential)>,
    tokens: Option<Validator>,
    decoy_secret: [u8; 32],
    derivations: Logins,
}

/// A login in progress.
pub struct Exchange {
    sasl: ServerSasl,
    state: State,
}

enum State {
    Plain,
    Scram(ScramMechanism),
    ScramChallenged(Box<Challenged>),
    Bearer,
    /// The client must acknowledge the error before the login fails.
    BearerRejected(String),
}

/// The outcome of a message of the client.
pub enum Step {
    /// Send this, and wait for the next message.
    Continue(Exchange, Vec<u8>),
    /// Send the message; the client has logged in.
    Accepted {
        /// The name of the user.
        user: String,
        /// When the token expires, in milliseconds since the Unix epoch.
        expires_at_ms: Option<i64>,
        /// The server's last message.
        message: Vec<u8>,
    },
    /// The login has failed.
    Rejected {
        /// The name that the client has claimed, for the log; may be empty.
        user: String,
        /// The cause, for the client. It does not reveal whether the user exists.
        reason: String,
    },
    /// The login cannot be checked at the moment. Close the connection, so that the client retries.
    Unavailable,
}

/// Returns the enabled mechanisms of a listener, at least one.
pub(super) fn mechanisms(listener: &ListenerSettings) -> Result<Vec<&'static str>, SettingsError> {
    let choices = MECHANISMS.join(", ");
    let given = listener.get("sasl.enabled.mechanisms").ok_or_else(|| {
        SettingsError(
            "SASL needs `sasl.enabled.mechanisms`".with_hint(&format!("set it to some of {choices}")),
        )
    })?;
    let find = |name: &str| MECHANISMS.into_iter().find(|known| known.eq_ignore_ascii_case(name.trim()));
    given
        .value
        .split(',')
        .map(find)
        .collect::<Option<_>>()
        .ok_or_else(|| given.expects(&format!("some of {choices}")))
}

/// Returns the options of a mechanism's `sasl.jaas.config`. Rejects classes that would check logins in another way.
fn jaas_options(
    listener: &ListenerSettings,
    mechanism: &str,
) -> Result<BTreeMap<String, String>, SettingsError> {
    let check = |setting: &str, class: &str, known: &[&str]| {
        let name = class.rsplit('.').next().unwrap_or(class);
        if known.contains(&name) {
            return Ok(());
        }
        let hint = format!("use {}", known.join(" or "));
        Err(SettingsError(format!("`{setting}` names a Java class that cannot run here").with_hint(&hint)))
    };
    if let Some(handler) = listener.get_for(mechanism, "sasl.server.callback.handler.class") {
        let known = ["OAuthBearerValidatorCallbackHandler", "PlainServerCallbackHandler"];
        check(&handler.name, &handler.value, &known)?;
    }
    let Some(config) = listener.get_for(mechanism, "sasl.jaas.config") else { return Ok(BTreeMap::new()) };
    let module = jaas::parse(&config.value)
        .map_err(|why| SettingsError(format!("invalid `{}`: {why}", config.name).into()))?;
    check(&config.name, &module.class, &["PlainLoginModule", "ScramLoginModule", "OAuthBearerLoginModule"])?;
    Ok(module.options.into_iter().collect())
}

impl ServerSasl {
    pub(super) fn read(
        env: &Env,
        listener: &ListenerSettings,
        is_between_nodes: bool,
    ) -> Result<Self, SettingsError> {
        let mut read = Mechanisms {
            env: env.clone(),
            names: mechanisms(listener)?,
            session_max: BTreeMap::new(),
            passwords: BTreeMap::new(),
            node_users: Vec::new(),
            tokens: None,
            decoy_secret: random(env),
            derivations: Logins::new(Budget::for_turns(DERIVATIONS_MAX)),
        };
        for name in read.names.clone() {
            let mut options = jaas_options(listener, name)?;
            if let Some(given) = listener.get_for(name, "connections.max.reauth.ms")
                && let Ok(session_ms @ 1..) = given.value.parse::<u64>()
            {
                read.session_max.insert(name, Duration::from_millis(session_ms));
            }
            match ScramMechanism::from_name(name) {
                Some(mechanism) => {
                    if is_between_nodes
                        && let Some(user) = options.remove("username")
                        && let Some(password) = options.remove("password")
                    {
                        let salt = random::<SALT_BYTES>(env);
                        let credential = ScramCredential::of_password(mechanism, &password, &salt);
                        read.node_users.push((user, credential));
                    }
                }
                None if name == "PLAIN" => {
                    let user = |(option, password): (String, _)| {
                        Some((option.strip_prefix("user_")?.to_owned(), password))
                    };
                    read.passwords = options.into_iter().filter_map(user).collect();
                }
                None => read.tokens = Some(Validator::read(env, listener)?),
            }
        }
        Ok(Self(Arc::new(read)))
    }

    /// Returns the names of the enabled mechanisms.
    pub fn mechanisms(&self) -> &[&'static str] {
        &self.0.names
    }

    /// Returns whether only users of the cluster can log in: there are no tokens, and no passwords in the settings.
    pub fn needs_users(&self) -> bool {
        self.0.passwords.is_empty() && self.0.node_users.is_empty() && self.0.tokens.is_none()
    }

    /// Returns the `connections.max.reauth.ms` of a mechanism; `None` if its sessions do not expire.
    pub fn session_max(&self, mechanism: &str) -> Option<Duration> {
        self.0.session_max.get(mechanism).copied()
    }

    /// Starts a login, unless the mechanism is not enabled.
    pub fn begin(&self, mechanism: &str) -> Option<Exchange> {
        let state = match ScramMechanism::from_name(mechanism) {
            _ if !self.0.names.contains(&mechanism) => return None,
            Some(mechanism) => State::Scram(mechanism),
            None if mechanism == "PLAIN" => State::Plain,
            None => State::Bearer,
        };
        Some(Exchange { sasl: self.clone(), state })
    }
}

impl Exchange {
    /// Takes a message from `address`. `users` returns the credentials of a user of the cluster, and may wait for them.
    pub async fn step<F>(self, address: &str, message: &[u8], users: impl FnOnce(String) -> F) -> Step
    where
        F: Future<Output = Vec<ScramCredential>>,
    {
        let sasl = &*self.sasl.0;
        let bytes_max =
            if matches!(self.state, State::Bearer) { TOKEN_MESSAGE_BYTES_MAX } else { MESSAGE_BYTES_MAX };
        let (state, answer) = match self.state {
            _ if message.len() > bytes_max => {
                return rejected("", &format!("the message has more than {bytes_max} bytes"));
            }
            State::Plain => return sasl.check_password(address, message, users).await,
            State::Scram(mechanism) => {
                let Some(first) = First::parse(message) else {
                    return rejected("", "malformed SCRAM message");
                };
                if let Some(rejection) = check_acts_as(&first.user, &first.acts_as) {
                    return rejection;
                }
                let is_own = |credential: &ScramCredential| credential.mechanism() == mechanism;
                let credential =
                    match sasl.node_users.iter().find(|(user, known)| *user == first.user && is_own(known)) {
                        Some((_, credential)) => Some(credential.clone()),
                        None => users(first.user.clone()).await.into_iter().find(is_own),
                    };
                let decoy = ScramCredential::decoy(mechanism, &sasl.decoy_secret, &first.user);
                let (challenged, challenge) =
                    first.challenge(credential.unwrap_or(decoy), &random::<24>(&sasl.env));
                (State::ScramChallenged(Box::new(challenged)), challenge)
            }
            State::ScramChallenged(challenged) => {
                return outcome(challenged.user(), challenged.verify(message));
            }
            State::Bearer => {
                let (Some((acts_as, token)), Some(tokens)) = (parse_bearer(message), &sasl.tokens) else {
                    return rejected("", "malformed OAUTHBEARER message");
                };
                match tokens.validate(&sasl.env, token).await {
                    Ok(Ok((user, expires_at_ms))) => {
                        if let Some(rejection) = check_acts_as(&user, &acts_as) {
                            return rejection;
                        }
                        return Step::Accepted {
                            user,
                            expires_at_ms: Some(expires_at_ms),
                            message: Vec::new(),
                        };
                    }
                    Ok(Err(why)) => (State::BearerRejected(why), INVALID_TOKEN.into()),
                    Err(_) => return Step::Unavailable,
                }
            }
            State::BearerRejected(why) => return rejected("", &format!("{INVALID_TOKEN}, because {why}")),
        };
        Step::Continue(Self { sasl: self.sasl, state }, answer)
    }
}

impl Mechanisms {
    async fn check_password<F>(&self, address: &str, message: &[u8], users: impl FnOnce(String) -> F) -> Step
    where
        F: Future<Output = Vec<ScramCredential>>,
    {
        let Some((acts_as, user, password)) = parse_plain(message) else {
            return rejected("", "malformed PLAIN message");
        };
        if let Some(rejection) = check_acts_as(user, acts_as) {
            return rejection;
        }
        let is_correct = if self.passwords.is_empty() {
            let decoy = ScramCredential::decoy(ScramMechanism::Sha256, &self.decoy_secret, user);
            let credential = users(user.to_owned()).await.into_iter().next().unwrap_or(decoy);
            let turn = self.derivations.turn(address, user).await;
            let password = password.to_owned();
            let derive = move || {
                // The turn lasts as long as the work, even if the login is cancelled.
                let _turn = turn;
                credential.accepts(password.as_bytes())
            };
            self.env.blocking(derive).await
        } else {
            // Compare hashes, so that the time does not depend on the lengths. An unknown user gets the empty password,
            // which never matches, because `parse_plain` rejects it.
            let expected = self.passwords.get(user).map_or("", String::as_str);
            let [expected, given] = [expected, password].map(|text| digest(&SHA256, text.as_bytes()));
            expected.as_ref().ct_eq(given.as_ref()).into()
        };
        outcome(user, is_correct.then(Vec::new))
    }
}

/// Returns the user to act as, the user and the password.
pub(crate) fn parse_plain(message: &[u8]) -> Option<(&str, &str, &str)> {
    let (acts_as, login) = str::from_utf8(message).ok()?.split_once('\0')?;
    let (user, password) = login.split_once('\0')?;
    (!user.is_empty() && !password.is_empty() && !password.contains('\0'))
        .then_some((acts_as, user, password))
}

/// Returns the user to act as and the token. Extensions are ignored, as by Kafka's own validator.
pub(crate) fn parse_bearer(message: &[u8]) -> Option<(String, &str)> {
    let (header, pairs) = str::from_utf8(message).ok()?.strip_suffix('\x01')?.split_once('\x01')?;
    let acts_as = match header.strip_prefix("n,")?.strip_suffix(',')? {
        "" => String::new(),
        name => scram::unescape(name.strip_prefix("a=")?)?,
    };
    let (scheme, token) = pairs.split('\x01').find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("Bearer").then_some((acts_as, token.trim_start()))
}

fn check_acts_as(user: &str, acts_as: &str) -> Option<Step> {
    if acts_as.is_empty() || acts_as == user {
        return None;
    }
    Some(rejected(user, "the authorization id differs from the user name"))
}

/// Ends a login with a password: with the server's last message, or without one if the password is wrong.
fn outcome(user: &str, message: Option<Vec<u8>>) -> Step {
    match message {
        Some(message) => Step::Accepted { user: user.to_owned(), expires_at_ms: None, message },
        // Kafka's words, which users search for.
        None => rejected(user, "Invalid username or password"),
    }
}

fn rejected(user: &str, reason: &str) -> Step {
    Step::Rejected { user: user.to_owned(), reason: reason.to_owned() }
}

fn random<const LENGTH: usize>(env: &Env) -> [u8; LENGTH] {
    let mut bytes = [0; LENGTH];
    env.fill_random(&mut bytes);
    bytes
}
