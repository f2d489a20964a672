//! Writes the `client.properties` file of a user, in the format of the Java client.
//!
//! It has the caller's servers and the settings with which the caller checks them, but nothing that proves who the
//! caller is. These settings are on a list, so a new one is left out by default.
//!
//! An existing file is replaced only if nothing but the old password is lost, and only after the cluster has the new one.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use headwater_client::admin::ScramMechanism;
use headwater_env::real::private;
use headwater_env::{Disk, crashsafe};

use crate::client_flags::ClientFlags;
use crate::failure::{Failure, print_to_stderr};

/// Prefixes of the settings that are copied.
const COPIED: [&str; 10] = [
    "ssl.truststore.",
    "ssl.ca.",
    "ssl.cafile",
    "ssl.crl",
    "ssl.endpoint.identification.algorithm",
    "ssl.check.hostname",
    "enable.ssl.certificate.verification",
    "ssl.protocol",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
];
/// Prefixes of the settings with the caller's key or password.
const PRIVATE: [&str; 4] = ["ssl.key", "ssl.password", "sasl.password", "sasl.plain.password"];
/// The size of the largest file that is replaced.
const FILE_BYTES_MAX: usize = 1 << 20;

/// How the user logs in.
pub(super) struct Login<'a> {
    pub(super) user: &'a str,
    pub(super) password: &'a str,
    /// Sorted, and not empty.
    pub(super) mechanisms: &'a [ScramMechanism],
}

/// A new file that only its owner can read. It is removed again unless it is kept.
pub(super) struct ClientFile<'a> {
    path: &'a Path,
    /// Where the content is until it is kept: at `path`, or beside an existing file.
    written: PathBuf,
    warnings: Vec<String>,
    is_kept: bool,
}

impl<'a> ClientFile<'a> {
    pub(super) fn create(path: &'a Path, client: &ClientFlags, login: &Login) -> Result<Self, Failure> {
        let (text, warnings) = render(client.bootstrap(), &client.admin_settings(), login);
        let written =
            if is_replaceable(path, &text) { path.with_added_extension("new") } else { path.to_owned() };
        private::create_file(&written, text.as_bytes()).map_err(|error| {
            let name = written.display();
            if error.kind() != io::ErrorKind::AlreadyExists {
                return Failure::io(format!("cannot create `{name}`"), &error);
            }
            let why = if written == path {
                "with other settings or permissions"
            } else {
                "perhaps from an interrupted command"
            };
            Failure::new(format!("`{name}` already exists, {why}"))
                .hint("move it away, or choose another `--client-file`; the user is unchanged")
        })?;
        Ok(Self { path, written, warnings, is_kept: false })
    }

    pub(super) fn keep(mut self) -> Result<(), Failure> {
        self.is_kept = true;
        if self.written != self.path {
            crashsafe::rename(&Disk::REAL, &self.written, self.path).map_err(|error| {
                Failure::io(format!("cannot replace `{}`", self.path.display()), &error)
                    .hint(format!("the new password is in `{}`", self.written.display()))
            })?;
        }
        print_to_stderr(&format!("wrote `{}`", self.path.display()));
        for warning in &self.warnings {
            print_to_stderr(&format!("warning: {warning}"));
        }
        Ok(())
    }
}

impl Drop for ClientFile<'_> {
    fn drop(&mut self) {
        if !self.is_kept {
            drop(Disk::REAL.remove_file(&self.written));
        }
    }
}

fn is_replaceable(path: &Path, new: &str) -> bool {
    private::is_private_file(path).unwrap_or(false)
        && crashsafe::read_file(&Disk::REAL, path, FILE_BYTES_MAX)
            .is_ok_and(|old| without_password(&String::from_utf8_lossy(&old)) == without_password(new))
}

/// Returns the lines that [`render`] has written, without the password and its mechanism.
fn without_password(text: &str) -> Vec<&str> {
    let lines = text.lines().filter(|line| !line.starts_with("sasl.mechanism="));
    lines.map(|line| line.split_once("\" password=\"").map_or(line, |(user, _)| user)).collect()
}

/// Returns the content of the file, and warnings about it. Later `settings` override earlier ones.
fn render(servers: &str, settings: &[(String, String)], login: &Login) -> (String, Vec<String>) {
    let settings: Vec<(String, &str)> = settings
        .iter()
        .map(|(key, value)| (key.trim().to_lowercase().replace('_', "."), value.as_str()))
        .collect();
    let own = |name: &str| {
        let last = settings.iter().rfind(|(key, _)| key.starts_with(name));
        last.map(|(_, value)| value.trim().to_uppercase()).unwrap_or_default()
    };
    let mut warnings = Vec::new();
    let protocol = own("security.protocol");
    if !protocol.starts_with("SASL") {
        warnings.push(
            "you connect without SASL, so `bootstrap.servers` in the file may need another port".into(),
        );
    }
    // Prefer the caller's mechanism, because it is the only one that the servers are known to offer.
    let mut names = login.mechanisms.iter().map(|mechanism| mechanism.name());
    let mechanism = names.clone().find(|name| *name == own("sasl.mechanism")).or(names.next_back());
    let quoted = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
    let jaas = format!(
        "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{}\" password=\"{}\";",
        quoted(login.user),
        quoted(login.password)
    );
    let mut text = String::new();
    push(&mut text, "bootstrap.servers", servers);
    push(
        &mut text,
        "security.protocol",
        if protocol.ends_with("SSL") { "SASL_SSL" } else { "SASL_PLAINTEXT" },
    );
    push(&mut text, "sasl.mechanism", mechanism.unwrap_or_default());
    push(&mut text, "sasl.jaas.config", &jaas);
    let is_private = |value: &str| {
        settings.iter().any(|(key, own)| match key.as_str() {
            "sasl.jaas.config" => own.contains(&format!("\"{}\"", quoted(value))),
            _ => starts_with_any(key, &PRIVATE) && *own == value,
        })
    };
    for (key, value) in settings.iter().filter(|(key, _)| starts_with_any(key, &COPIED)) {
        let is_path = (key.ends_with("location") || key.ends_with("file")) && *value != "probe";
        if (is_path || key.ends_with("password")) && is_private(value) {
            warnings
                .push(format!("the file lacks `{key}`, because your own credentials have the same value"));
        } else if is_path && let Ok(path) = std::path::absolute(value) {
            push(&mut text, key, &path.to_string_lossy());
        } else {
            push(&mut text, key, value);
        }
    }
    // Java does not detect the type of a store.
    if own("ssl.truststore.location").ends_with(".PEM") && own("ssl.truststore.type").is_empty() {
        push(&mut text, "ssl.truststore.type", "PEM");
    }
    (text, warnings)
}

fn starts_with_any(key: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| key.starts_with(prefix))
}

/// Appends a line. Java reads the file as ISO 8859-1, so other characters than ASCII are escaped.
fn push(text: &mut String, key: &str, value: &str) {
    let _ = write!(text, "{key}=");
    for character in value.chars() {
        let _ = match character {
            '\\' => write!(text, "\\\\"),
            '\n' => write!(text, "\\n"),
            ' '..='~' | '\u{10000}'.. => write!(text, "{character}"),
            _ => write!(text, "\\u{:04x}", u32::from(character)),
        };
    }
    text.push('\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(settings: &[(&str, &str)], password: &str) -> (String, Vec<String>) {
        let settings: Vec<_> = settings.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        render("a:1", &settings, &Login { user: "alice", password, mechanisms: &ScramMechanism::ALL })
    }

    #[test]
    fn the_file_has_the_trust_but_not_the_identity_of_the_caller() {
        let settings = [
            ("security.protocol", "sasl_ssl"),
            ("sasl.mechanism", "SCRAM-SHA-256"),
            ("sasl.jaas.config", "ScramLoginModule required username=\"admin\" password=\"secret\";"),
            ("client.id", "admin"),
            ("ssl.keystore.location", "/admin.pem"),
            ("ssl.keystore.type", "PEM"),
            ("ssl.certificate.pem", "mine"),
            ("ssl_truststore_type", "PEM"),
            ("ssl.truststore.certificates", "one\ntwo"),
        ];
        let expected = r#"bootstrap.servers=a:1
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-256
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="alice" password="\u00e4\\"\\\\";
ssl.truststore.type=PEM
ssl.truststore.certificates=one\ntwo
"#;
        assert_eq!(file(&settings, "ä\"\\"), (expected.to_owned(), Vec::new()));
    }

    #[test]
    fn only_the_password_and_its_mechanism_may_differ() {
        let (old, _) = file(&[("sasl.mechanism", "SCRAM-SHA-256")], "\" password=\"\n");
        let (new, _) = file(&[], "new");
        assert_eq!(without_password(&old), without_password(&new));
        for other in [old.replace("alice", "admin"), old.replace("a:1", "b:1"), format!("{old}acks=1\n")] {
            assert_ne!(without_password(&other), without_password(&new));
        }
    }

    #[test]
    fn a_store_or_password_that_is_also_private_is_left_out() {
        let settings = [
            ("security.protocol", "SSL"),
            ("ssl.keystore.location", "/both.p12"),
            ("ssl.keystore.password", "secret"),
            ("ssl.truststore.location", "/both.p12"),
            ("ssl.truststore.password", "secret"),
            ("ssl.crlfile", "revoked.crl"),
        ];
        let (text, warnings) = file(&settings, "x");
        assert!(!text.contains("secret") && !text.contains("both.p12"), "{text}");
        assert!(
            text.contains("=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n") && text.contains("ssl.crlfile=/"),
            "{text}"
        );
        assert_eq!(warnings.len(), 3);
    }
}
