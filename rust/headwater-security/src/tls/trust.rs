//! Which servers the client trusts. rustls verifies the chain; this adds Kafka's options and explains each rejection.

use std::net::Ipv4Addr;
use std::sync::Arc;

use headwater_env::Env;
use headwater_error::{Explain, Explanation};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme};
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Version;

use crate::keys::{Password, Passwords, Store};
use crate::settings::{Given, SettingsError, Unread, at_most_one};

#[derive(Debug)]
pub(crate) struct Trust {
    provider: Arc<CryptoProvider>,
    /// `None` accepts every certificate.
    chains: Option<Arc<WebPkiServerVerifier>>,
    certificates: Vec<CertificateDer<'static>>,
    pub(crate) checks_name: bool,
    /// The end of the sentence "its certificate is not signed by a CA".
    unknown_issuer: Explanation,
}

/// The end of the sentence "its certificate".
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Unsuitable(Explanation);

impl Trust {
    pub(super) fn in_brokers(
        env: &Env,
        settings: &mut Unread,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, SettingsError> {
        let checks_name = match settings.take("ssl.endpoint.identification.algorithm") {
            None => true,
            Some(given) => match given.value.to_ascii_lowercase().as_str() {
                "https" | "true" => true,
                "" | "none" | "false" => false,
                _ => {
                    return Err(given.expects("`https` or `true`, or else `none`, `false` or an empty value"));
                }
            },
        };
        if settings.flag("enable.ssl.certificate.verification")? == Some(false) {
            let provider = Arc::clone(provider);
            let unknown_issuer = Explanation::default();
            return Ok(Self {
                provider,
                chains: None,
                certificates: Vec::new(),
                checks_name: false,
                unknown_issuer,
            });
        }
        let (store, source) = read_store(env, settings)?.unzip();
        let mut store = store.unwrap_or_else(system_store);
        let lists = settings.take("ssl.crl.location");
        if let Some(path) = &lists {
            let passwords = Passwords { store: Password::new("ssl.truststore.password", None), key: None };
            store.revocations = Store::of_file(env, path, passwords)?.revocations;
            if store.revocations.is_empty() {
                return Err(path.expects("a PEM file with a certificate revocation list"));
            }
        }
        Ok(Self {
            checks_name,
            ..Self::new(store, source.as_ref(), "ssl.truststore.location", lists.is_some(), provider)?
        })
    }

    pub(super) fn in_token_endpoint(
        env: &Env,
        settings: &mut Unread,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, SettingsError> {
        let file = settings.take_either("https.ca.location", "jaas.ssl.truststore.location")?;
        settings.one_of("jaas.ssl.truststore.type", &["JKS", "PKCS12", "PEM"])?;
        let password = settings.take("jaas.ssl.truststore.password");
        let password = Password::new("sasl.jaas.config: ssl.truststore.password", password.as_ref());
        let is_file = file.is_some();
        let passwords = Passwords { store: password, key: None };
        let source = at_most_one([file, settings.take("https.ca.pem")])?;
        let store = match &source {
            Some(path) if is_file => Store::of_file(env, path, passwords)?,
            Some(text) => Store::of_text(text, passwords)?,
            None => {
                // Confluent's clients trust the issuer of a registry's tokens with the registry's store. The TLS of
                // brokers has already taken theirs.
                let mut store = system_store();
                if let Some((own, _)) = read_store(env, settings)? {
                    store.certificates.extend(own.certificates);
                }
                store
            }
        };
        Self::new(store, source.as_ref(), "https.ca.location", false, provider)
    }

    /// `source` is the setting that `store` comes from, `None` for the system; `setting` is the one to recommend then.
    /// With `needs_lists`, an issuer without a revocation list is not trusted.
    fn new(
        store: Store,
        source: Option<&Given>,
        setting: &str,
        needs_lists: bool,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, SettingsError> {
        let (origin, remedy) = match source {
            Some(source) => {
                (format!("`{}`", source.name), "add the certificate of the server's CA".to_owned())
            }
            None => (
                "the system's trust store".into(),
                format!("set `{setting}` to the certificate of the server's CA"),
            ),
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(store.certificates.iter().cloned());
        if roots.is_empty() {
            return Err(SettingsError(format!("there is no certificate in {origin}").with_hint(&remedy)));
        }
        let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider))
            .with_crls(store.revocations)
            .only_check_end_entity_revocation();
        let chains = if needs_lists { chains } else { chains.allow_unknown_revocation_status() };
        let chains = chains.build().map_err(|error| {
            SettingsError(format!("cannot use the certificate revocation list: {error}").into())
        })?;
        Ok(Self {
            provider: Arc::clone(provider),
            chains: Some(chains),
            certificates: store.certificates,
            checks_name: true,
            unknown_issuer: format!("is not signed by a CA in {origin}").with_hint(&remedy),
        })
    }

    /// Checks everything about a server's chain but its names.
    pub(crate) fn check_chain(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Explanation> {
        let (own, others) = chain.split_first().ok_or("it has no certificate")?;
        match self.verify_server_cert(own, others, &Ipv4Addr::UNSPECIFIED.into(), &[], now) {
            Ok(_) | Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })) => Ok(()),
            Err(Error::InvalidCertificate(error)) => Err(self.explain(&error)),
            Err(error) => Err(error.to_string().into()),
        }
    }

    pub(crate) fn explain(&self, error: &CertificateError) -> Explanation {
        use CertificateError as Problem;
        let problem = match error {
            Problem::UnknownIssuer | Problem::BadSignature => self.unknown_issuer.clone(),
            Problem::NotValidForNameContext { expected, presented } => {
                // rustls shows the names as `DnsName("a")` and `IpAddress(1.2.3.4)`.
                let names = presented.iter().filter_map(|name| name.split(['(', ')']).nth(1));
                let names: Vec<&str> = names.map(|name| name.trim_matches('"')).collect();
                let host = expected.to_str();
                let names = names.join(", ");
                let found = if names.is_empty() { "none (the CN does not count)" } else { &names };
                format!(
                    "is not valid for `{host}`, its subject alternative names are: {}",
                    found.escape_debug()
                )
                .with_hint("connect to one of them, or have it issued for this name")
            }
            Problem::Revoked => "is revoked".with_hint("the server needs a new one"),
            Problem::UnknownRevocationStatus => {
                "has an issuer without a list in `ssl.crl.location`".with_hint("add that list")
            }
            Problem::InvalidPurpose | Problem::InvalidPurposeContext { .. } => "is not meant for servers"
                .with_hint("have it issued with the extended key usage `serverAuth`"),
            Problem::Other(OtherError(other)) if let Some(Unsuitable(why)) = other.downcast_ref() => {
                why.clone()
            }
            other => format!("chain is not valid ({other})").with_hint("the server needs a new one"),
        };
        problem.between("its certificate ", "")
    }
}

/// Reads the trust store, and returns it with its setting; `None` if none is set.
pub(crate) fn read_store(env: &Env, settings: &mut Unread) -> Result<Option<(Store, Given)>, SettingsError> {
    settings.one_of("ssl.truststore.type", &["JKS", "PKCS12", "PEM"])?;
    // `probe` is librdkafka's name for the system's certificates.
    let file = settings.take("ssl.truststore.location").filter(|path| path.value != "probe");
    let password = if file.is_some() { settings.take("ssl.truststore.password") } else { None };
    let passwords =
        Passwords { store: Password::new("ssl.truststore.password", password.as_ref()), key: None };
    let is_file = file.is_some();
    let Some(source) = at_most_one([file, settings.take("ssl.truststore.certificates")])? else {
        return Ok(None);
    };
    let store =
        if is_file { Store::of_file(env, &source, passwords) } else { Store::of_text(&source, passwords) }?;
    Ok(Some((store, source)))
}

fn system_store() -> Store {
    let certificates = headwater_env::real::trusted_certificates().into_iter().map(Into::into).collect();
    Store { certificates, ..Store::default() }
}

/// Fails with the end of the sentence "the certificate" if it is not valid at this time.
pub(crate) fn check_validity(certificate: &X509Certificate<'_>, now_seconds: i64) -> Result<(), Explanation> {
    let validity = certificate.validity();
    if now_seconds > validity.not_after.timestamp() {
        return Err(format!("expired on {}", validity.not_after).with_hint("renew it"));
    }
    if now_seconds < validity.not_before.timestamp() {
        return Err(format!("is not valid before {}", validity.not_before)
            .with_hint("check the clock of this machine"));
    }
    Ok(())
}

pub(crate) fn unsuitable(why: Explanation) -> Error {
    CertificateError::Other(OtherError(Arc::new(Unsuitable(why)))).into()
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (_, parsed) = parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
        if parsed.version() != X509Version::V3 {
            return Err(unsuitable("has X.509 version 1".with_hint(
                "have it issued with a subject alternative name (`openssl x509 -req -extfile`)",
            )));
        }
        let Some(chains) = &self.chains else { return Ok(ServerCertVerified::assertion()) };
        check_validity(&parsed, now.as_secs().cast_signed()).map_err(unsuitable)?;
        match chains.verify_server_cert(certificate, intermediates, name, ocsp_response, now) {
            Ok(_) => {}
            // The name is checked last, so the chain is valid.
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })) => {}
            // As in Java and OpenSSL, the trust store may hold the server's own certificate, such as a self-signed one.
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_)))
                if self.certificates.contains(certificate) => {}
            Err(Error::InvalidCertificate(CertificateError::Other(_))) if parsed.is_ca() => {
                return Err(CertificateError::UnknownIssuer.into());
            }
            Err(error) => return Err(error),
        }
        if self.checks_name {
            rustls::client::verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
