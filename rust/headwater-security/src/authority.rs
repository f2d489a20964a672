//! A certificate authority for the nodes of one cluster. Keys are ECDSA P-256, and all files are PEM.

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber,
    date_time_ymd,
};

use crate::SettingsError;
use crate::keys::{Password, Passwords, Store};

const DAY: Duration = Duration::from_secs(24 * 3600);
const AUTHORITY_DAYS: u32 = 3650;
/// The most that macOS accepts for a server.
const NODE_DAYS: u32 = 824;

/// Issues the certificates of nodes.
pub struct Authority(KeyPair);

impl Authority {
    /// The common name of all nodes. A new node is then a super user without a change on the others.
    pub const NODE_NAME: &str = "headwater-node";

    /// Creates an authority, and returns it with its certificate, which is valid for ten years.
    ///
    /// # Errors
    /// If the system provides no random numbers.
    pub fn create(now_ms: i64) -> Result<(Self, String), SettingsError> {
        let authority = Self(KeyPair::generate().map_err(failed)?);
        let certificate = valid_for(authority.params(), AUTHORITY_DAYS, now_ms).self_signed(&authority.0);
        Ok((authority, certificate.map_err(failed)?.pem()))
    }

    /// Opens the authority with this key.
    ///
    /// # Errors
    /// If it is not an unencrypted key.
    pub fn from_key(pem: &str) -> Result<Self, SettingsError> {
        KeyPair::from_pem(pem).map(Self).map_err(failed)
    }

    /// Returns the private key.
    pub fn key(&self) -> String {
        self.0.serialize_pem()
    }

    /// Returns a new key, followed by its certificate for these host names and IP addresses. It is valid for servers
    /// and clients, for 27 months.
    ///
    /// # Errors
    /// If a name is not ASCII.
    pub fn issue(&self, hosts: &[String], now_ms: i64) -> Result<String, SettingsError> {
        let mut params = valid_for(CertificateParams::new(hosts).map_err(failed)?, NODE_DAYS, now_ms);
        params.distinguished_name = name(Self::NODE_NAME);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = params.signed_by(&key, &Issuer::new(self.params(), &self.0)).map_err(failed)?;
        Ok(key.serialize_pem() + &certificate.pem())
    }

    /// Returns a revocation list with the certificates in the PEM text `replaced`, except those in `current`, and
    /// their number.
    ///
    /// # Errors
    /// If a text is damaged.
    pub fn revoke(
        &self,
        replaced: &str,
        current: &str,
        now_ms: i64,
    ) -> Result<(String, usize), SettingsError> {
        let own = valid_for(self.params(), AUTHORITY_DAYS, now_ms);
        let revoked = |serial: &Vec<u8>| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: own.not_before,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: own.not_before,
            next_update: own.not_after,
            crl_number: now_ms.unsigned_abs().into(),
            issuing_distribution_point: None,
            revoked_certs: serials(replaced)?.difference(&serials(current)?).map(revoked).collect(),
            key_identifier_method: own.key_identifier_method.clone(),
        };
        let text = list.signed_by(&Issuer::new(own, &self.0)).and_then(|list| list.pem()).map_err(failed)?;
        Ok((text, list.revoked_certs.len()))
    }

    /// The name is derived from the key, so that a trust store can hold the authorities of several clusters.
    fn params(&self) -> CertificateParams {
        let mut params = CertificateParams::default();
        let id = params.key_identifier(&self.0);
        params.distinguished_name =
            name(&format!("Headwater CA {}", BASE64_URL_SAFE_NO_PAD.encode(&id[..6])));
        params.serial_number = Some(SerialNumber::from(1));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params
    }
}

fn serials(pem: &str) -> Result<BTreeSet<Vec<u8>>, SettingsError> {
    let store = Store::decode(pem.as_bytes(), Passwords { store: Password::new("", None), key: None });
    let serial = |der: &[u8]| Some(x509_parser::parse_x509_certificate(der).ok()?.1.raw_serial().to_vec());
    let all: Option<_> = store.map_err(SettingsError)?.certificates.iter().map(|der| serial(der)).collect();
    all.ok_or_else(|| SettingsError("a certificate is damaged".into()))
}

fn name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

/// The validity starts a day early, for clocks that are behind.
fn valid_for(mut params: CertificateParams, days: u32, now_ms: i64) -> CertificateParams {
    let now = date_time_ymd(1970, 1, 1) + Duration::from_millis(now_ms.try_into().unwrap_or(0));
    params.not_before = now - DAY;
    params.not_after = now + DAY * days;
    params
}

fn failed(error: rcgen::Error) -> SettingsError {
    SettingsError(format!("cannot create a certificate: {error}").into())
}
