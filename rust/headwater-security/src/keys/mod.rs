//! Keys and certificates from PEM, PKCS12 and JKS. The content decides the format, not a setting or the file name.

mod jks;
mod pem;
mod pkcs12;

use std::path::Path;

use headwater_env::Env;
use headwater_error::{Explain, Explanation};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::files::Content;
use crate::settings::{Given, SettingsError};

/// The content of a key store, a trust store or a PEM text.
#[derive(Default)]
pub(crate) struct Store {
    pub(crate) keys: Vec<PrivateKeyDer<'static>>,
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    pub(crate) revocations: Vec<CertificateRevocationListDer<'static>>,
}

/// A password, or the setting that should have held it.
#[derive(Clone, Copy)]
pub(crate) struct Password<'a> {
    setting: &'a str,
    value: Option<&'a str>,
}

impl<'a> Password<'a> {
    pub(crate) fn new(setting: &'a str, given: Option<&'a Given>) -> Self {
        match given {
            Some(given) => Self { setting: &given.name, value: Some(&given.value) },
            None => Self { setting, value: None },
        }
    }

    fn text(self) -> &'a str {
        self.value.unwrap_or_default()
    }

    /// Says why `what` could not be opened with this password.
    fn failed(self, what: &str) -> Explanation {
        match self.value {
            Some(_) => format!("`{}` is not the password of {what}, or it is damaged", self.setting).into(),
            None => {
                format!("{what} is protected by a password").with_hint(&format!("set `{}`", self.setting))
            }
        }
    }
}

/// How to open a store.
#[derive(Clone, Copy)]
pub(crate) struct Passwords<'a> {
    pub(crate) store: Password<'a>,
    /// `None` skips the private keys.
    pub(crate) key: Option<Password<'a>>,
}

impl Store {
    /// Reads the file that a setting names, or the PEM certificates in that directory.
    pub(crate) fn of_file(env: &Env, path: &Given, passwords: Passwords<'_>) -> Result<Self, SettingsError> {
        // Reject PEM text in place of a path here. The error below prints the path, and would reveal the key.
        if path.value.contains("-----BEGIN") {
            return Err(SettingsError(
                format!("`{}` expects the path of a file, not its content", path.name).into(),
            ));
        }
        let failed = |why: Explanation| {
            SettingsError(why.context(&format!("cannot use `{}` ({})", path.value, path.name)))
        };
        let content =
            path.content.clone().unwrap_or_else(|| Content::read(env, Path::new(&path.value)).into());
        match &*content {
            Content::File(bytes) => Self::decode(bytes, passwords).map_err(failed),
            Content::Directory(files) => {
                let mut all = Self::default();
                for store in files.iter().filter_map(|file| pem::decode(file, None).ok()) {
                    all.certificates.extend(store.certificates);
                    all.revocations.extend(store.revocations);
                }
                Ok(all)
            }
            Content::Unreadable(why) => Err(failed(why.explain())),
        }
    }

    /// Reads the PEM text that a setting holds.
    pub(crate) fn of_text(text: &Given, passwords: Passwords<'_>) -> Result<Self, SettingsError> {
        pem::decode(text.value.as_bytes(), passwords.key)
            .map_err(|why| SettingsError(why.context(&format!("cannot use `{}`", text.name))))
    }

    pub(crate) fn decode(bytes: &[u8], passwords: Passwords<'_>) -> Result<Self, Explanation> {
        match bytes {
            [0xfe, 0xed, 0xfe, 0xed, ..] => jks::decode(bytes, passwords),
            [0xce, 0xce, 0xce, 0xce, ..] => Err("JCEKS is not supported"
                .with_hint("convert it with `keytool -importkeystore -deststoretype PKCS12`")),
            // An ASN.1 sequence with a long length, which no text starts with.
            [0x30, 0x80..=0x84, ..] if x509_parser::parse_x509_certificate(bytes).is_ok() => {
                Ok(Self { certificates: vec![bytes.to_vec().into()], ..Self::default() })
            }
            [0x30, 0x80..=0x84, ..] => pkcs12::decode(bytes, passwords),
            _ => pem::decode(bytes, passwords.key),
        }
    }
}
