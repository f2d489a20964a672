//! Accepts TLS connections, and names the client after its certificate.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use headwater_env::Env;
use headwater_env::net::TcpStream;
use headwater_error::{Explain, Explanation};
use headwater_macros::boxed;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{
    AlertDescription, CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    ServerConfig, SignatureScheme,
};
use tokio::io::{AsyncWriteExt, BufReader};
use tokio_rustls::TlsAcceptor;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Version;

use super::ListenerSettings;
use super::principal::{MappingRules, distinguished_name};
use crate::settings::SettingsError;
use crate::tls::identity::Identities;
use crate::tls::{self, Clock, trust};

/// How many bytes are read from the socket at once. rustls alone reads 4 KiB.
const READ_BYTES: usize = 64 << 10;
/// How many encrypted bytes are collected for one write.
const WRITE_BYTES: usize = 256 << 10;
/// How long a failed connection stays open. A close with unread bytes would discard the alert that explains it.
const LINGER: Duration = Duration::from_secs(1);

/// An encrypted connection from a client. Flush it after writing.
pub type ServerTlsStream = tokio_rustls::server::TlsStream<BufReader<TcpStream>>;

/// The TLS of one listener.
pub struct ServerTls {
    pub(super) acceptor: TlsAcceptor,
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    /// `None` if a login names the client.
    rules: Option<MappingRules>,
    requires_certificate: bool,
    expiry: Expiry,
}

/// The validity of the certificate that expires first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    /// Its subject.
    pub subject: String,
    /// The end of its validity, as text.
    pub date: String,
    /// The start and the end of its validity, in milliseconds since the Unix epoch.
    pub valid_ms: std::ops::Range<i64>,
}

impl ServerTls {
    pub(super) fn read(env: &Env, listener: &ListenerSettings) -> Result<Self, SettingsError> {
        let mut settings = listener.tls_settings();
        let mut provider = tls::provider();
        tls::select_cipher_suites(&mut provider.cipher_suites, &mut settings)?;
        let versions = tls::versions(&mut settings)?;
        let provider = Arc::new(provider);
        let identities = Identities::read(env, &mut settings, &provider)?;
        let expiry = first_expiry(identities.certificates()).ok_or_else(|| {
            SettingsError(
                "TLS needs a certificate"
                    .with_hint("set `ssl.keystore.location`, or run `headwater secure init`"),
            )
        })?;
        let client_auth = listener.client_auth();
        let requires_certificate = listener.requires_certificate();
        let verifier: Arc<dyn ClientCertVerifier> = match client_auth {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(given) => {
                // Require a trust store. Java falls back to the system's CAs, and so accepts the certificate of any
                // website.
                let (store, _) = trust::read_store(env, &mut settings)?.ok_or_else(|| {
                    SettingsError(
                        format!("`{}` needs the CA of the clients", given.name)
                            .with_hint("set `ssl.truststore.location`"),
                    )
                })?;
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(store.certificates.iter().cloned());
                let chains =
                    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
                        .with_crls(store.revocations)
                        .only_check_end_entity_revocation()
                        .allow_unknown_revocation_status()
                        .build();
                let chains = chains.map_err(|_| {
                    SettingsError("the trust store has no certificate, or an invalid revocation list".into())
                })?;
                Arc::new(Clients { chains, certificates: store.certificates, requires_certificate })
            }
        };
        let mut config = ServerConfig::builder_with_details(provider, Arc::new(Clock(env.clone())))
            .with_protocol_versions(&versions)
            .map_err(|_| tls::no_cipher_suite())?
            .with_client_cert_verifier(Arc::clone(&verifier))
            .with_cert_resolver(Arc::new(identities));
        // Connections live long, so resuming saves little, and it would skip the check of the client's certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        // Use the server's order of ciphers, because most clients prefer a slower one.
        config.ignore_client_order = true;
        let rules = listener.get("ssl.principal.mapping.rules");
        let rules = MappingRules::parse(rules.as_ref().map_or("DEFAULT", |given| &given.value))
            .map_err(|why| SettingsError(format!("invalid `ssl.principal.mapping.rules`: {why}").into()))?;
        let rules = (!listener.protocol.has_sasl()).then_some(rules);
        Ok(Self { acceptor: Arc::new(config).into(), verifier, rules, requires_certificate, expiry })
    }

    /// Returns whether clients without a certificate are rejected.
    pub fn requires_certificate(&self) -> bool {
        self.requires_certificate
    }

    /// Returns when the first certificate of the listener's chain expires.
    pub fn expiry(&self) -> &Expiry {
        &self.expiry
    }

    /// Performs the handshake. Also returns the user name, if the client has a certificate and there is no SASL.
    ///
    /// # Errors
    /// `PermissionDenied` with the cause if either side has rejected the other, or else the error of the socket.
    #[boxed]
    pub async fn accept(&self, stream: TcpStream) -> io::Result<(ServerTlsStream, Option<String>)> {
        let denied = |why: String| io::Error::new(io::ErrorKind::PermissionDenied, why);
        let stream = BufReader::with_capacity(READ_BYTES, stream);
        let accepting =
            self.acceptor.accept_with(stream, |connection| connection.set_buffer_limit(Some(WRITE_BYTES)));
        let stream = match accepting.into_fallible().await {
            Ok(stream) => stream,
            Err((error, mut stream)) => {
                let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref()) else {
                    return Err(error);
                };
                let linger = async {
                    stream.shutdown().await?;
                    let mut rest = tokio::io::AsyncReadExt::take(stream, READ_BYTES as u64);
                    tokio::io::copy_buf(&mut rest, &mut tokio::io::sink()).await
                };
                drop(tokio::time::timeout(LINGER, linger).await);
                return Err(denied(explain(cause).to_string()));
            }
        };
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let (Some(rules), Some(certificate)) = (&self.rules, certificate) else { return Ok((stream, None)) };
        let subject = match parse_x509_certificate(certificate) {
            Ok((_, parsed)) => distinguished_name(parsed.subject()),
            Err(_) => String::new(),
        };
        match rules.apply(&subject).filter(|user| !user.is_empty()) {
            Some(user) => Ok((stream, Some(user))),
            None => {
                Err(denied(format!("`ssl.principal.mapping.rules` has no name for the subject {subject:?}")))
            }
        }
    }
}

fn first_expiry<'a>(certificates: impl Iterator<Item = &'a CertificateDer<'static>>) -> Option<Expiry> {
    let parsed = certificates.filter_map(|certificate| Some(parse_x509_certificate(certificate).ok()?.1));
    let first = parsed.min_by_key(|certificate| certificate.validity().not_after.timestamp())?;
    let validity = first.validity();
    Some(Expiry {
        subject: distinguished_name(first.subject()),
        date: validity.not_after.to_string(),
        valid_ms: validity.not_before.timestamp() * 1000..validity.not_after.timestamp() * 1000,
    })
}

/// Returns why a handshake has failed, for the server's log.
pub(super) fn explain(error: &Error) -> Explanation {
    match error {
        Error::InvalidMessage(_) => "the client does not use TLS".into(),
        Error::NoCertificatesPresented => {
            "the client has no certificate, but `ssl.client.auth` requires one".into()
        }
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the client's certificate is not signed by a CA in the trust store".into()
        }
        Error::InvalidCertificate(CertificateError::Revoked) => "the client's certificate is revoked".into(),
        Error::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        ) => "the client's certificate is only meant for servers"
            .with_hint("have it issued with the extended key usage `clientAuth`"),
        Error::InvalidCertificate(CertificateError::Other(why)) => {
            format!("the client's certificate {why}").into()
        }
        Error::AlertReceived(AlertDescription::UnknownCA) => {
            "the client does not trust this node's CA".into()
        }
        Error::AlertReceived(alert) => {
            format!("the client has rejected the handshake or the certificate ({alert:?})").into()
        }
        other => other.to_string().into(),
    }
}

/// Which clients the server trusts. rustls verifies the chain.
#[derive(Debug)]
struct Clients {
    chains: Arc<dyn ClientCertVerifier>,
    certificates: Vec<CertificateDer<'static>>,
    requires_certificate: bool,
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.requires_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let (_, parsed) = parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
        if parsed.version() != X509Version::V3 {
            return Err(trust::unsuitable(
                "has X.509 version 1"
                    .with_hint("issue it with an extension, such as `extendedKeyUsage=clientAuth`"),
            ));
        }
        // As in Java, the trust store may hold the client's own certificate, such as a self-signed one.
        if self.certificates.contains(certificate)
            && trust::check_validity(&parsed, now.as_secs().cast_signed()).is_ok()
        {
            return Ok(ClientCertVerified::assertion());
        }
        match self.chains.verify_client_cert(certificate, intermediates, now) {
            // `openssl req -x509` marks a self-signed certificate as that of a CA.
            Err(Error::InvalidCertificate(CertificateError::Other(_))) if parsed.is_ca() => {
                Err(CertificateError::UnknownIssuer.into())
            }
            outcome => outcome,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
