//! The own keys and certificates of a server, or of a client for mutual TLS.

use std::sync::Arc;

use headwater_env::Env;
use headwater_error::{Explain, Explanation};
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;

use crate::keys::{Password, Passwords, Store};
use crate::settings::{SettingsError, Unread, at_most_one};

/// The keys to choose from, each with its chain of certificates.
#[derive(Debug, Default)]
pub(crate) struct Identities(Vec<Identity>);

#[derive(Debug)]
struct Identity {
    key: Arc<CertifiedKey>,
    /// The names of the issuers in the chain, in DER.
    issuers: Vec<Vec<u8>>,
}

impl Identities {
    pub(crate) fn read(
        env: &Env,
        settings: &mut Unread,
        provider: &CryptoProvider,
    ) -> Result<Self, SettingsError> {
        settings.one_of("ssl.keystore.type", &["JKS", "PKCS12", "PEM"])?;
        let keystore = settings.take("ssl.keystore.location");
        let key = settings.take_either("ssl.key.location", "ssl.keystore.key")?;
        let chain = settings.take_either("ssl.certificate.location", "ssl.keystore.certificate.chain")?;
        let sources = [at_most_one([keystore, key])?, chain];
        let names: Vec<String> =
            sources.iter().flatten().map(|source| format!("`{}`", source.name)).collect();
        if names.is_empty() {
            return Ok(Self::default());
        }
        let of_store = settings.take("ssl.keystore.password");
        let of_key = settings.take("ssl.key.password");
        // As in Java, the password of the store is the default for its keys.
        let key = Password::new("ssl.key.password", of_key.as_ref().or(of_store.as_ref()));
        let passwords =
            Passwords { store: Password::new("ssl.keystore.password", of_store.as_ref()), key: Some(key) };
        let mut all = Store::default();
        for source in sources.iter().flatten() {
            let is_file = source.name.ends_with("location") || source.name.ends_with("file");
            let store = if is_file {
                Store::of_file(env, source, passwords)
            } else {
                Store::of_text(source, passwords)
            }?;
            all.keys.extend(store.keys);
            all.certificates.extend(store.certificates);
        }
        Self::of(all, provider, env.wall_ms() / 1000).map_err(|why| {
            SettingsError(why.context(&format!("no usable certificate in {}", names.join(" and "))))
        })
    }

    /// Pairs the keys of a store with their certificates. Fails if no key is usable.
    fn of(store: Store, provider: &CryptoProvider, now_seconds: i64) -> Result<Self, Explanation> {
        let parsed = store.certificates.iter().map(|der| Ok((der, parse_x509_certificate(der)?.1)));
        let certificates = parsed
            .collect::<Result<Vec<_>, x509_parser::nom::Err<x509_parser::error::X509Error>>>()
            .map_err(|_| "a certificate is damaged")?;
        let mut problem =
            "there is no private key".with_hint("set `ssl.key.location`, or use a key store that has one");
        let mut usable = Vec::new();
        for key in store.keys {
            match Identity::of(key, &certificates, provider, now_seconds) {
                Ok(identity) => usable.push(identity),
                Err(why) => problem = why,
            }
        }
        if usable.is_empty() { Err(problem) } else { Ok(Self(usable)) }
    }

    pub(crate) fn certificates(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.0.iter().flat_map(|own| &own.key.cert)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Identity {
    fn of(
        key: PrivateKeyDer<'static>,
        certificates: &[(&CertificateDer<'static>, X509Certificate<'_>)],
        provider: &CryptoProvider,
        now_seconds: i64,
    ) -> Result<Self, Explanation> {
        let key = provider.key_provider.load_private_key(key).map_err(|_| {
            "the type of the key is not supported"
                .with_hint("use RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519")
        })?;
        // Not `CertifiedKey::keys_match`, which rejects the X.509 version 1 certificates that Java brokers accept.
        let public_key = key.public_key();
        let own =
            certificates.iter().filter(|(_, parsed)| Some(parsed.public_key().raw) == public_key.as_deref());
        let mut last =
            own.max_by_key(|(_, parsed)| parsed.validity().not_after.timestamp()).ok_or_else(|| {
                "no certificate belongs to the private key"
                    .with_hint("set `ssl.certificate.location` to the one issued for this key")
            })?;
        super::trust::check_validity(&last.1, now_seconds)
            .map_err(|why| why.between("the certificate ", ""))?;
        let mut chain = Vec::new();
        let mut issuers = Vec::new();
        loop {
            let issuer = last.1.issuer().as_raw();
            chain.push(last.0.clone());
            issuers.push(issuer.to_vec());
            match certificates
                .iter()
                .find(|(der, parsed)| parsed.subject().as_raw() == issuer && !chain.contains(der))
            {
                Some(next) => last = next,
                None => return Ok(Self { key: Arc::new(CertifiedKey::new(chain, key)), issuers }),
            }
        }
    }
}

impl ResolvesServerCert for Identities {
    /// Chooses a key whose signatures the client can verify, if possible with the host name that it asks for.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().and_then(|name| ServerName::try_from(name).ok());
        let has_name = |key: &CertifiedKey| {
            let certificate = ParsedCertificate::try_from(key.cert.first()?).ok()?;
            rustls::client::verify_server_name(&certificate, name.as_ref()?).ok()
        };
        let usable = self
            .0
            .iter()
            .map(|own| &own.key)
            .filter(|own| own.key.choose_scheme(hello.signature_schemes()).is_some());
        usable.min_by_key(|key| has_name(key).is_none()).cloned()
    }
}

impl ResolvesClientCert for Identities {
    /// Prefers a certificate from a CA that the server names. Otherwise sends the first, so that the server reports why
    /// it is rejected.
    fn resolve(&self, authorities: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let is_accepted =
            |own: &&Identity| own.issuers.iter().any(|issuer| authorities.contains(&issuer.as_slice()));
        self.0.iter().find(is_accepted).or(self.0.first()).map(|own| Arc::clone(&own.key))
    }

    fn has_certs(&self) -> bool {
        !self.is_empty()
    }
}
