//! PEM (RFC 7468). Line breaks are optional, because a value in a Java properties file loses them (KIP-651).

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use headwater_error::{Explain, Explanation};
use rustls::pki_types::PrivateKeyDer;

use super::{Password, Store, pkcs12};

/// Reads all sections, and skips the text around them. Without `key_password`, skips private keys.
pub(super) fn decode(bytes: &[u8], key_password: Option<Password<'_>>) -> Result<Store, Explanation> {
    let text = String::from_utf8_lossy(bytes);
    if !text.contains("-----BEGIN ") {
        return Err(
            "no `-----BEGIN` line found".with_hint("expected PEM, or a file in the format PKCS12 or JKS")
        );
    }
    let mut store = Store::default();
    for section in text.split("-----BEGIN ").skip(1) {
        let incomplete = || "a PEM section has no `-----END` line".to_owned();
        let (label, rest) = section.split_once("-----").ok_or_else(incomplete)?;
        let (body, _) = rest.split_once("-----END ").ok_or_else(incomplete)?;
        let der = || {
            let digits: String = body.split_whitespace().collect();
            BASE64_STANDARD.decode(digits).map_err(|_| "a PEM section is not valid base64".to_owned())
        };
        match (label, key_password) {
            ("CERTIFICATE", _) => store.certificates.push(der()?.into()),
            ("X509 CRL", _) => store.revocations.push(der()?.into()),
            (_, None) => {}
            _ if body.contains("Proc-Type:") => {
                return Err("the key has OpenSSL's obsolete encryption (`Proc-Type`)"
                    .with_hint("convert it with `openssl pkcs8 -topk8 -in OLD -out NEW`"));
            }
            ("PRIVATE KEY", _) => store.keys.push(PrivateKeyDer::Pkcs8(der()?.into())),
            ("RSA PRIVATE KEY", _) => store.keys.push(PrivateKeyDer::Pkcs1(der()?.into())),
            ("EC PRIVATE KEY", _) => store.keys.push(PrivateKeyDer::Sec1(der()?.into())),
            ("ENCRYPTED PRIVATE KEY", Some(password)) => {
                store.keys.extend(pkcs12::decrypt_key(&der()?, password)?)
            }
            _ => {}
        }
    }
    Ok(store)
}
