//! TLS and SASL, configured as in Kafka's clients.
//!
//! ```text
//!  SecuritySettings ── load ──► ClientSecurity ─┬► Tls  ── connect ──► TlsStream
//!   names of Java, librdkafka    reads keys     └► Sasl ── begin ────► Conversation: bytes in, bytes out
//!   and kafka-python             and checks all
//! ```
//!
//! No type of this crate shows a password, key or token in `Debug` or in an error.
//!
//! Deliberately absent: Kafka's messages, which the caller wraps around those of a [`Conversation`], and Kerberos.

#[cfg(fuzzing)]
pub mod fuzzing;
mod host;
mod keys;
mod sasl;
mod settings;
mod tls;

use headwater_env::Env;
pub use sasl::{Conversation, LoginError, Sasl, Token, TokenCallback};
use settings::Unread;
pub use settings::{SecuritySettings, SettingsError};
pub use tls::{Tls, TlsStream};

/// How a client secures its connections.
pub struct ClientSecurity {
    /// `None` for `PLAINTEXT` and `SASL_PLAINTEXT`.
    pub tls: Option<Tls>,
    /// `None` for `PLAINTEXT` and `SSL`.
    pub sasl: Option<Sasl>,
    /// One sentence for each setting that has no effect, for the user.
    pub warnings: Vec<String>,
}

impl ClientSecurity {
    /// Checks the settings, and reads and decrypts the files that they name. Blocks for some milliseconds.
    ///
    /// # Errors
    /// If a setting is missing, invalid or contradicts another one, or a file is unusable.
    pub fn load<E: Env>(env: &E, settings: &SecuritySettings) -> Result<Self, SettingsError> {
        Self::read(&host::of(env), Unread::new(settings))
    }

    fn read(host: &host::Shared, mut settings: Unread) -> Result<Self, SettingsError> {
        let protocols = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
        let Some(protocol) = settings.one_of("security.protocol", &protocols)? else {
            // A warning is too little if the user expects protection and would get none.
            return match settings.names().first() {
                None => Ok(Self { tls: None, sasl: None, warnings: Vec::new() }),
                Some(name) => Err(SettingsError(format!(
                    "`{name}` is set, but `security.protocol` is not; set it to SSL, SASL_SSL or SASL_PLAINTEXT"
                ))),
            };
        };
        let tls = protocol.ends_with("SSL").then(|| Tls::for_brokers(host, &mut settings)).transpose()?;
        let sasl = protocol.starts_with("SASL").then(|| Sasl::read(host, &mut settings)).transpose()?;
        let setup = match &sasl {
            Some(sasl) => format!("{protocol} with {}", sasl.mechanism()),
            None => protocol.to_owned(),
        };
        let warning = |name| format!("ignoring `{name}`, which has no effect for {setup}");
        Ok(Self { tls, sasl, warnings: settings.names().into_iter().map(warning).collect() })
    }
}
