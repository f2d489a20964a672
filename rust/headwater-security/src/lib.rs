//! TLS and SASL, configured as in Kafka's clients and brokers.
//!
//! ```text
//!  SecuritySettings ── load ──► ClientSecurity ─┬► Tls  ── connect ──► TlsStream
//!   names of Java, librdkafka    reads keys     └► Sasl ── begin ────► Conversation: bytes in, bytes out
//!   and kafka-python             and checks all
//!
//!  ListenerSettings ─┬─ load_tls ────► Certificates ─► ServerTls ── accept ──► ServerTlsStream, user
//!   a listener's     ├─ load_sasl ───► ServerSasl ── begin ───► Exchange: bytes in, bytes out, user
//!   part of a broker └─ load_client ─► ClientSecurity, for connections to other nodes
//! ```
//!
//! Key derivation and token callbacks run on the blocking pool. TLS needs a real socket and takes its randomness from
//! the system, so it does not run in the simulation.
//!
//! No type of this crate shows a password, key or token in `Debug` or in an error.
//!
//! Deliberately absent: Kafka's messages, which the caller wraps around those of a login, and Kerberos for
//! listeners.

mod audit;
mod authority;
pub mod budget;
mod cloud;
mod files;
#[cfg(fuzzing)]
pub mod fuzzing;
pub mod http;
mod keys;
pub mod memory;
mod sasl;
mod server;
mod settings;
mod tls;
mod token;

pub use audit::{AUDIT, Actor, Audit};
pub use authority::Authority;
pub use cloud::CloudLogin;
use headwater_env::Env;
use headwater_error::Explain;
pub use sasl::jaas::JaasFile;
pub use sasl::kerberos::{KerberosExchange, KerberosExchanges, KerberosLogin};
pub use sasl::oauth::{Issued, Tokens};
pub use sasl::scram::ScramMechanism;
pub use sasl::{Conversation, LoginError, Sasl};
pub use server::ListenerSettings;
pub use server::certificates::{CertificateSet, Certificates, Chain, NodeCheck};
pub use server::sasl::{Exchange, ServerSasl, Step};
pub use server::scram::ScramCredential;
pub use server::tls::{Expiry, ServerTls, ServerTlsStream};
use settings::Unread;
pub use settings::{SecurityProtocol, SecuritySettings, SettingsError};
pub use tls::{Tls, TlsStream};
pub use token::{Token, TokenCallback};

/// Returns the SHA-256 of `bytes`.
pub fn sha256(bytes: &[u8]) -> impl AsRef<[u8]> + use<> {
    ring::digest::digest(&ring::digest::SHA256, bytes)
}

/// How a client secures its connections. The default is `PLAINTEXT`.
#[derive(Clone, Default)]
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
    pub fn load(env: &Env, settings: &SecuritySettings) -> Result<Self, SettingsError> {
        Self::for_cluster(env, settings, "")
    }

    /// Like [`load`](Self::load), with the host of a bootstrap server, which tells a cloud's login its region or scope.
    pub fn for_cluster(env: &Env, settings: &SecuritySettings, host: &str) -> Result<Self, SettingsError> {
        Self::read(env, Unread::new(settings), host)
    }

    fn read(env: &Env, mut settings: Unread, host: &str) -> Result<Self, SettingsError> {
        let protocols = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
        let Some(protocol) = settings.one_of("security.protocol", &protocols)? else {
            // Security settings without a protocol are an error, because the user expects protection and would get
            // none.
            return match settings.names().first() {
                None => Ok(Self::default()),
                Some(name) => Err(SettingsError(
                    format!("`{name}` is set, but `security.protocol` is not")
                        .with_hint("set it to SSL, SASL_SSL or SASL_PLAINTEXT"),
                )),
            };
        };
        let tls = if protocol.ends_with("SSL") { Some(Tls::for_brokers(env, &mut settings)?) } else { None };
        let sasl =
            if protocol.starts_with("SASL") { Some(Sasl::read(env, &mut settings, host)?) } else { None };
        let setup = match &sasl {
            Some(sasl) => format!("{protocol} with {}", sasl.mechanism()),
            None => protocol.to_owned(),
        };
        let warning = |name| format!("ignoring `{name}`, which has no effect for {setup}");
        Ok(Self { tls, sasl, warnings: settings.names().into_iter().map(warning).collect() })
    }
}
