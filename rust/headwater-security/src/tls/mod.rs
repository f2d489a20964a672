//! The client's side of TLS 1.2 and 1.3, on rustls with ring. Errors say which setting to change.

pub(crate) mod identity;
pub(crate) mod trust;

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use headwater_env::Env;
use headwater_env::net::TcpStream;
use headwater_env::sync::Mutex;
use headwater_error::{Explain, Explanation};
use headwater_macros::boxed;
use identity::Identities;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{AlertDescription, ClientConfig, Error, SupportedCipherSuite, SupportedProtocolVersion};
use tokio_rustls::TlsConnector;
use trust::Trust;

use crate::settings::{SettingsError, Unread};

/// An encrypted connection. Flush it after writing.
pub type TlsStream = tokio_rustls::client::TlsStream<TcpStream>;

/// Opens TLS connections. Cheap to clone.
#[derive(Clone)]
pub struct Tls(Arc<Mutex<Parts>>);

#[derive(Clone)]
pub(crate) struct Parts {
    pub(crate) connector: TlsConnector,
    pub(crate) trust: Arc<Trust>,
    has_identity: bool,
}

impl PartialEq for Tls {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Tls {
    pub(crate) fn parts(&self) -> Parts {
        self.0.lock().clone()
    }

    /// Makes all clones use the keys and the trust of `other` for their next connections.
    pub(crate) fn replace(&self, other: &Self) {
        *self.0.lock() = other.parts();
    }

    pub(crate) fn for_brokers(env: &Env, settings: &mut Unread) -> Result<Self, SettingsError> {
        if let Some(loaded) = settings.take_tls() {
            return Ok(loaded);
        }
        let mut provider = provider();
        select_cipher_suites(&mut provider.cipher_suites, settings)?;
        let versions = versions(settings)?;
        let provider = Arc::new(provider);
        let identities = Identities::read(env, settings, &provider)?;
        let trust = Trust::in_brokers(env, settings, &provider)?;
        Self::new(env, provider, &versions, trust, identities)
    }

    /// The settings for brokers do not apply here, as in Kafka's clients.
    pub(crate) fn for_token_endpoint(env: &Env, settings: &mut Unread) -> Result<Self, SettingsError> {
        let provider = Arc::new(provider());
        let trust = Trust::in_token_endpoint(env, settings, &provider)?;
        Self::new(env, provider, rustls::ALL_VERSIONS, trust, Identities::default())
    }

    fn new(
        env: &Env,
        provider: Arc<CryptoProvider>,
        versions: &[&'static SupportedProtocolVersion],
        trust: Trust,
        identities: Identities,
    ) -> Result<Self, SettingsError> {
        let trust = Arc::new(trust);
        let has_identity = !identities.is_empty();
        let mut config = ClientConfig::builder_with_details(provider, Arc::new(Clock(env.clone())))
            .with_protocol_versions(versions)
            .map_err(|_| no_cipher_suite())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&trust) as _)
            .with_client_cert_resolver(Arc::new(identities));
        // Connections live long, so resuming saves little, and it would skip the check of the certificate's expiry.
        config.resumption = Resumption::disabled();
        Ok(Self(Arc::new(Mutex::new(Parts { connector: Arc::new(config).into(), trust, has_identity }))))
    }

    /// Performs the handshake with `host`, whose name is sent (SNI) and compared with its certificate.
    ///
    /// # Errors
    /// See [`Tls::explain`]. With TLS 1.3, a server rejects the client's certificate only at the first read.
    #[boxed]
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream> {
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            io::Error::other(Error::General(format!("`{host}` is not a valid host name for TLS")))
        })?;
        self.parts().connector.connect(name, stream).await
    }

    /// Returns the cause and the remedy of an error of the handshake or the first read, or `None` if another attempt
    /// may succeed.
    pub fn explain(&self, error: &io::Error) -> Option<Explanation> {
        use AlertDescription as Alert;
        Some(match error.get_ref()?.downcast_ref::<Error>()? {
            Error::InvalidCertificate(error) => self.parts().trust.explain(error),
            Error::General(text) => text.explain(),
            Error::InvalidMessage(_) => {
                "it does not answer with TLS".with_hint("check the port and the protocol")
            }
            Error::PeerIncompatible(_)
            | Error::AlertReceived(Alert::ProtocolVersion | Alert::InsufficientSecurity) => {
                "it has no TLS version or cipher suite in common with this client"
                    .with_hint("check `ssl.enabled.protocols` and `ssl.cipher.suites` on both sides")
            }
            Error::AlertReceived(Alert::InternalError | Alert::CloseNotify | Alert::UserCanceled) => {
                return None;
            }
            Error::AlertReceived(alert @ (Alert::HandshakeFailure | Alert::UnrecognisedName)) => {
                format!("it rejected the TLS handshake ({alert:?})").with_hint(
                    "check the host name, `ssl.cipher.suites`, and whether it requires a client certificate",
                )
            }
            Error::AlertReceived(alert) if self.parts().has_identity => format!(
                "it rejected the client certificate ({alert:?})"
            )
            .with_hint(
                "use one that is valid for client authentication and signed by a CA that the server trusts",
            ),
            Error::AlertReceived(alert) => format!("it requires a client certificate ({alert:?})").with_hint(
                "set `ssl.keystore.location`, or `ssl.certificate.location` and `ssl.key.location`",
            ),
            _ => return None,
        })
    }
}

#[expect(
    deprecated,
    reason = "ring lacks post-quantum algorithms, but aws-lc does not build reliably with zig"
)]
pub(crate) fn provider() -> CryptoProvider {
    let mut provider = rustls::crypto::ring::default_provider();
    // The first suite is preferred, and AES-128 is the fastest.
    provider.cipher_suites.sort_by_key(|suite| !suite_name(suite).contains("AES_128"));
    provider
}

pub(crate) fn no_cipher_suite() -> SettingsError {
    SettingsError("`ssl.cipher.suites` has no suite for the enabled TLS versions".into())
}

/// Returns the name that Java uses.
fn suite_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

pub(crate) fn versions(
    settings: &mut Unread,
) -> Result<Vec<&'static SupportedProtocolVersion>, SettingsError> {
    let mut versions = vec![("TLSv1.2", &TLS12), ("TLSv1.3", &TLS13)];
    // As in Java, this is the newest version to use.
    if settings.one_of("ssl.protocol", &["TLS", "SSL", "TLSv1.2", "TLSv1.3"])? == Some("TLSv1.2") {
        versions.pop();
    }
    if let Some(enabled) = settings.take("ssl.enabled.protocols") {
        versions.retain(|(name, _)| is_listed(&enabled.value, name));
        if versions.is_empty() {
            return Err(enabled.expects("a list with TLSv1.2 or TLSv1.3, not newer than `ssl.protocol`"));
        }
    }
    Ok(versions.into_iter().map(|(_, version)| version).collect())
}

pub(crate) fn select_cipher_suites(
    suites: &mut Vec<SupportedCipherSuite>,
    settings: &mut Unread,
) -> Result<(), SettingsError> {
    let Some(allowed) = settings.take("ssl.cipher.suites") else { return Ok(()) };
    let supported: Vec<String> = suites.iter().map(suite_name).collect();
    suites.retain(|suite| is_listed(&allowed.value, &suite_name(suite)));
    if suites.is_empty() {
        return Err(allowed.expects(&format!("a list with at least one of {}", supported.join(", "))));
    }
    Ok(())
}

fn is_listed(list: &str, name: &str) -> bool {
    list.split(',').any(|item| item.trim().eq_ignore_ascii_case(name))
}

pub(crate) struct Clock(pub(crate) Env);

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.0.wall_ms().try_into().ok()?)))
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Clock")
    }
}
