//! JKS, the key store format of Java before version 9. Numbers are big-endian.
//!
//! ```text
//!  store:       magic, version, count, entries, SHA-1 of (password, a fixed phrase, all that comes before)
//!  entry:       1, alias, date, protected key, count, certificates   or   2, alias, date, certificate
//!  certificate: type (only in version 2), length, DER
//! ```

use headwater_error::Explanation;
use pkcs8::der::Decode;
use pkcs8::der::asn1::AnyRef;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use rustls::pki_types::PrivateKeyDer;

use super::{Password, Passwords, Store};

const PHRASE: &[u8] = b"Mighty Aphrodite";
const KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;

type Hash = [u8; SHA1_OUTPUT_LEN];

/// Reads a store. As in Java, its integrity is only checked if there is a password.
pub(super) fn decode(bytes: &[u8], passwords: Passwords<'_>) -> Result<Store, Explanation> {
    let damaged = || "the JKS store is damaged".to_owned();
    let (body, checksum) = bytes.split_last_chunk().ok_or_else(damaged)?;
    if passwords.store.value.is_some() && sha1(&[&utf16(passwords.store), PHRASE, body]) != *checksum {
        return Err(passwords.store.failed("the store"));
    }
    let mut store = Store::default();
    let protected = read_entries(Reader(body), &mut store).ok_or_else(damaged)?;
    if let Some(password) = passwords.key {
        // Each key may have another password.
        store.keys.extend(protected.iter().filter_map(|key| recover(key, &utf16(password))));
        if store.keys.is_empty() && !protected.is_empty() {
            return Err(password.failed("the key"));
        }
    }
    Ok(store)
}

/// Adds the certificates to `store`, and returns the protected keys.
fn read_entries<'a>(mut reader: Reader<'a>, store: &mut Store) -> Option<Vec<&'a [u8]>> {
    let _magic = reader.number()?;
    let version = reader.number().filter(|version| matches!(version, 1 | 2))?;
    let mut keys = Vec::new();
    for _ in 0..reader.number()? {
        let kind = reader.number()?;
        let _alias = reader.text()?;
        let _date = reader.take(8)?;
        let certificates = match kind {
            KEY_ENTRY => {
                keys.push(reader.bytes()?);
                reader.number()?
            }
            CERTIFICATE_ENTRY => 1,
            _ => return None,
        };
        for _ in 0..certificates {
            if version == 2 {
                reader.text()?;
            }
            store.certificates.push(reader.bytes()?.to_vec().into());
        }
    }
    Some(keys)
}

/// Decrypts a key: a salt, the key XOR a chain of hashes that starts with the salt, and a hash of the key.
fn recover(protected: &[u8], password: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let [_algorithm, data] = Vec::<AnyRef<'_>>::from_der(protected).ok()?.try_into().ok()?;
    let (salt, rest) = data.value().split_first_chunk()?;
    let (encrypted, checksum) = rest.split_last_chunk()?;
    let pad =
        std::iter::successors(Some(*salt), |last: &Hash| Some(sha1(&[password, last]))).skip(1).flatten();
    let key: Vec<u8> = encrypted.iter().zip(pad).map(|(byte, pad)| byte ^ pad).collect();
    (sha1(&[password, &key]) == *checksum).then(|| PrivateKeyDer::Pkcs8(key.into()))
}

fn utf16(password: Password<'_>) -> Vec<u8> {
    password.text().encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> Hash {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat()).as_ref().try_into().expect("the length of SHA-1")
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    fn number(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(length.into())
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.number()?;
        self.take(length as usize)
    }
}
