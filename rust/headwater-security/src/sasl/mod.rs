//! The client's side of SASL: PLAIN (RFC 4616), SCRAM, OAUTHBEARER and GSSAPI.

pub(crate) mod endpoint;
pub(crate) mod jaas;
pub(crate) mod kerberos;
pub(crate) mod oauth;
pub(crate) mod scram;
pub(crate) mod source;

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use headwater_env::Env;
use headwater_error::{Explain, Explanation};
use headwater_macros::boxed;
use kerberos::{Kerberos, KerberosExchange};
use oauth::{Issued, Tokens};
use source::Recipient;

use crate::settings::{KERBEROS_MODULE, LOGIN, SecuritySettings, SettingsError, Unread};

/// The mechanisms of listeners.
pub(crate) const MECHANISMS: [&str; 4] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];

/// Why a login cannot continue. The message has the cause and the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// Report it: another attempt would fail too.
    #[error("{0}")]
    Failed(Explanation),
    /// Retry: there is no valid token or ticket at the moment.
    #[error("{0}")]
    Unavailable(Explanation),
}

/// A mechanism with its credentials. Cheap to clone; clones share their OAuth token.
#[derive(Clone)]
pub struct Sasl {
    env: Env,
    mechanism: &'static str,
    credentials: Arc<Credentials>,
}

enum Credentials {
    Password { username: String, password: String, scram: Option<scram::ScramMechanism> },
    Tokens(Box<Tokens>),
    Kerberos(Kerberos),
}

impl Sasl {
    pub(crate) fn read(env: &Env, settings: &mut Unread, host: &str) -> Result<Self, SettingsError> {
        let choices = [&MECHANISMS[..], &["GSSAPI"]].concat();
        let mechanism = settings.one_of("sasl.mechanism", &choices)?.ok_or_else(|| {
            SettingsError(
                "SASL needs `sasl.mechanism`".with_hint(&format!("set it to one of {}", choices.join(", "))),
            )
        })?;
        if mechanism != "OAUTHBEARER" && settings.take(LOGIN).is_some() {
            return Err(SettingsError(
                format!("`{LOGIN}` does not fit `sasl.mechanism={mechanism}`").with_hint("remove one"),
            ));
        }
        read_jaas(settings, mechanism)?;
        let brokers = Recipient { host, ..Recipient::default() };
        let credentials = match mechanism {
            "OAUTHBEARER" => Credentials::Tokens(Box::new(Tokens::read(env, settings, &brokers)?)),
            "GSSAPI" => Credentials::Kerberos(Kerberos::read(settings)?),
            "SCRAM-SHA-256" => read_password(settings, Some(scram::ScramMechanism::Sha256))?,
            "SCRAM-SHA-512" => read_password(settings, Some(scram::ScramMechanism::Sha512))?,
            _ => read_password(settings, None)?,
        };
        Ok(Self { env: env.clone(), mechanism, credentials: Arc::new(credentials) })
    }

    /// Returns the name of the mechanism, such as `SCRAM-SHA-512`.
    pub fn mechanism(&self) -> &'static str {
        self.mechanism
    }

    /// Returns what to check if the server rejects the credentials.
    pub fn remedy(&self) -> &'static str {
        match *self.credentials {
            Credentials::Password { .. } => "check the user name, the password and `sasl.mechanism`",
            Credentials::Tokens(_) => "check the issuer, audience, scope and expiry of the token",
            Credentials::Kerberos(_) => {
                "check that the broker runs as `sasl.kerberos.service.name`, and that its clock agrees with this machine's"
            }
        }
    }

    /// Waits until the first token is there, if the mechanism has tokens.
    ///
    /// # Errors
    /// If there is no valid token.
    #[boxed]
    pub async fn prepare(&self) -> Result<(), LoginError> {
        match &*self.credentials {
            Credentials::Password { .. } | Credentials::Kerberos(_) => Ok(()),
            Credentials::Tokens(tokens) => tokens.get().await.map(drop),
        }
    }

    /// Starts a login at `host`, and returns it with the first message. May wait for a new token or ticket.
    ///
    /// # Errors
    /// If there is no valid one.
    #[boxed]
    pub async fn begin(&self, host: &str) -> Result<(Conversation, Vec<u8>), LoginError> {
        let (state, message) = match &*self.credentials {
            Credentials::Password { username, password, scram: None } => {
                (State::Plain, format!("\0{username}\0{password}").into_bytes())
            }
            Credentials::Password { username, password, scram: Some(hash) } => {
                let mut nonce = [0; 24];
                self.env.fill_random(&mut nonce);
                let (started, message) =
                    scram::Started::new(*hash, username, password, &BASE64_STANDARD.encode(nonce));
                (State::ScramStarted(started), message)
            }
            Credentials::Tokens(tokens) => {
                let token = tokens.get().await?;
                let message = token.first_message();
                (State::TokenSent(token), message)
            }
            Credentials::Kerberos(kerberos) => {
                let (rest, message) = kerberos.begin(&self.env, host).await?;
                (State::Kerberos(rest), message)
            }
        };
        Ok((Conversation { env: self.env.clone(), state }, message))
    }
}

impl SecuritySettings {
    /// Returns the user and the password for PLAIN or SCRAM.
    ///
    /// # Errors
    /// If one is missing.
    pub fn password_login(&self) -> Result<(String, String), SettingsError> {
        let mut settings = Unread::new(self);
        read_jaas(&mut settings, "PLAIN")?;
        Ok((take_part(&mut settings, "username")?, take_part(&mut settings, "password")?))
    }
}

/// Adds the options of `sasl.jaas.config` to the settings.
pub(crate) fn read_jaas(settings: &mut Unread, mechanism: &str) -> Result<(), SettingsError> {
    let Some(config) = settings.take("sasl.jaas.config") else { return Ok(()) };
    let module = jaas::parse(&config.value)
        .map_err(|why| SettingsError(format!("invalid `sasl.jaas.config`: {why}").into()))?;
    // Java accepts either password module for either mechanism. The package differs in shaded clients.
    let expected: &[&str] = match mechanism {
        "OAUTHBEARER" => &["OAuthBearerLoginModule", "IAMLoginModule"],
        "GSSAPI" => &[KERBEROS_MODULE],
        _ => &["PlainLoginModule", "ScramLoginModule"],
    };
    if !expected.contains(&module.class.rsplit('.').next().unwrap_or_default()) {
        return Err(SettingsError(
            format!("the login module in `sasl.jaas.config` does not fit `sasl.mechanism={mechanism}`")
                .with_hint(&format!("use {}", expected.join(" or "))),
        ));
    }
    for (option, value) in module.options {
        // Strimzi's names.
        let option = match option.as_str() {
            "oauth.client.id" => "clientId",
            "oauth.client.secret" => "clientSecret",
            other => other.trim_start_matches("oauth."),
        };
        settings.add_jaas_option(option, value);
    }
    Ok(())
}

fn read_password(
    settings: &mut Unread,
    scram: Option<scram::ScramMechanism>,
) -> Result<Credentials, SettingsError> {
    let username = take_part(settings, "username")?;
    let password = take_part(settings, "password")?;
    Ok(Credentials::Password { username, password, scram })
}

fn take_part(settings: &mut Unread, part: &str) -> Result<String, SettingsError> {
    match settings.take_either(&format!("sasl.{part}"), &format!("jaas.{part}"))? {
        Some(given) if given.value.contains('\0') => {
            Err(SettingsError(format!("`{}` contains a NUL", given.name).into()))
        }
        Some(given) => Ok(given.value),
        None => Err(SettingsError(
            format!("the {part} for SASL is missing")
                .with_hint("set `sasl.username` and `sasl.password`, or `sasl.jaas.config`"),
        )),
    }
}

/// One login in progress.
pub struct Conversation {
    env: Env,
    state: State,
}

enum State {
    Plain,
    ScramStarted(scram::Started),
    ScramProved(Box<scram::Proved>),
    TokenSent(Issued),
    TokenRejected(Issued, String),
    /// `None` after the last message.
    Kerberos(Option<KerberosExchange>),
}

impl Conversation {
    /// Returns whether the client sends no further message, whatever the server answers. A token is never known to be
    /// the last message, because the client must acknowledge its rejection.
    pub fn has_sent_last_message(&self) -> bool {
        matches!(self.state, State::Plain | State::ScramProved(_) | State::Kerberos(None))
    }

    /// Returns the error for a login that the server has rejected. It is retriable if a newer token may succeed.
    pub fn rejected(&self, reason: Explanation) -> LoginError {
        match &self.state {
            State::TokenSent(token) | State::TokenRejected(token, _) => token.rejected(reason),
            _ => LoginError::Failed(reason),
        }
    }

    /// Takes the server's answer. Returns the rest of the login and the next message, or `None` after a success.
    ///
    /// # Errors
    /// If the server has rejected the credentials, or its answer is invalid.
    #[boxed]
    pub async fn respond(self, answer: &[u8]) -> Result<Option<(Self, Vec<u8>)>, LoginError> {
        let (state, message) = match self.state {
            State::Plain | State::Kerberos(None) => return Ok(None),
            State::Kerberos(Some(exchange)) => {
                let answer = answer.to_vec();
                let (rest, message) = self.env.blocking(move || kerberos::step(exchange, &answer)).await?;
                (State::Kerberos(rest), message)
            }
            State::ScramStarted(started) => {
                let challenge = answer.to_vec();
                let proving = self.env.blocking(move || started.prove(&challenge));
                let (proved, message) = proving.await.map_err(|why| LoginError::Failed(why.into()))?;
                (State::ScramProved(Box::new(proved)), message)
            }
            State::ScramProved(proved) => {
                return proved.verify(answer).map(|()| None).map_err(LoginError::Failed);
            }
            State::TokenSent(token) if answer.is_empty() => {
                token.accepted();
                return Ok(None);
            }
            // The client acknowledges the error, and the server then fails the login (RFC 7628, section 3.2.3).
            State::TokenSent(token) => {
                (State::TokenRejected(token, String::from_utf8_lossy(answer).into_owned()), vec![1])
            }
            State::TokenRejected(token, why) => {
                return Err(token.rejected(format!("it rejected the token: {why}").into()));
            }
        };
        Ok(Some((Self { env: self.env, state }, message)))
    }
}
