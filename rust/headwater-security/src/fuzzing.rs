//! Runs the private decoders for the fuzz targets.

use crate::keys::{Password, Passwords, Store};
use crate::sasl::endpoint::{Response, Url};
use crate::sasl::{jaas, scram};
use crate::settings::Given;

/// Decodes PEM, PKCS12 or JKS. The store has no password, so that no checksum stops a mutated input.
pub fn key_store(bytes: &[u8]) {
    let password = Given { name: "key".into(), value: "secret".into() };
    let key = Some(Password::new("key", Some(&password)));
    drop(Store::decode(bytes, Passwords { store: Password::new("store", None), key }));
}

/// Decodes `bytes` as each text of a login: `sasl.jaas.config`, a URL, an HTTP response and the messages of SCRAM.
pub fn login(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    drop((jaas::parse(&text), Url::parse(&text)));
    if let Ok(Some(response)) = Response::parse(bytes, true) {
        drop(response.token(1));
    }
    let (challenge, outcome) = text.split_once('\n').unwrap_or((&text, ""));
    let (started, _) = scram::Started::new(scram::Hash::Sha256, "user", "secret", "nonce");
    if let Ok((proved, _)) = started.prove(challenge.as_bytes()) {
        drop(proved.verify(outcome.as_bytes()));
    }
}
