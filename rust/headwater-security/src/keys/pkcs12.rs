//! PKCS12 (RFC 7292), and encrypted PKCS8 keys (RFC 5958).

use headwater_error::{Explain, Explanation};
use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use pkcs8::ObjectIdentifier;
use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{self, Encode, Tag, TagNumber};
use rustls::pki_types::PrivateKeyDer;

use super::{Password, Passwords, Store};

const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const SHROUDED_KEY_BAG: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");

/// Reads a store. As with `keytool`, its keys have the password of the store.
pub(super) fn decode(bytes: &[u8], passwords: Passwords<'_>) -> Result<Store, Explanation> {
    let archive = Pkcs12Archive::from_pkcs12(bytes, passwords.store.text()).map_err(|error| match error {
        Error::MacError(_) => passwords.store.failed("the store"),
        other => format!("not a usable PKCS12 store ({other})")
            .with_hint("export it again with `openssl pkcs12 -export`"),
    })?;
    let certificates = archive.certs.iter().map(|bag| bag.cert.as_der().to_vec().into()).collect();
    let keys = if passwords.key.is_some() { keys_of(&archive) } else { Vec::new() };
    Ok(Store { keys, certificates, ..Store::default() })
}

/// Decrypts an `EncryptedPrivateKeyInfo`.
///
/// Keys for Java often use the ciphers of PKCS12, which the `pkcs8` crate lacks. So the key is wrapped in a store, whose
/// reader has all ciphers and also limits the cost of the key derivation.
pub(super) fn decrypt_key(
    der: &[u8],
    password: Password<'_>,
) -> Result<Vec<PrivateKeyDer<'static>>, Explanation> {
    let store = store_of(der).map_err(|error| error.to_string())?;
    match Pkcs12Archive::from_pkcs12(&store, password.text()) {
        Ok(archive) => Ok(keys_of(&archive)),
        Err(Error::UnsupportedEncryptionScheme) => Err("the cipher of the key is not supported"
            .with_hint("convert it with `openssl pkcs8 -topk8 -v2 aes256`")),
        Err(_) => Err(password.failed("the key")),
    }
}

fn keys_of(archive: &Pkcs12Archive) -> Vec<PrivateKeyDer<'static>> {
    archive.keys.iter().map(|bag| PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into())).collect()
}

/// Returns a store without a MAC that holds one encrypted key.
fn store_of(encrypted_key: &[u8]) -> der::Result<Vec<u8>> {
    let tagged = |tag, content: &[u8]| AnyRef::new(tag, content)?.to_der();
    let typed = |kind: ObjectIdentifier, content: &[u8]| {
        let content = tagged(Tag::ContextSpecific { constructed: true, number: TagNumber(0) }, content)?;
        tagged(Tag::Sequence, &[kind.to_der()?, content].concat())
    };
    let list_of = |item: &[u8]| typed(DATA, &tagged(Tag::OctetString, &tagged(Tag::Sequence, item)?)?);
    let safes = list_of(&list_of(&typed(SHROUDED_KEY_BAG, encrypted_key)?)?)?;
    let version = 3_u8.to_der()?;
    tagged(Tag::Sequence, &[version, safes].concat())
}
