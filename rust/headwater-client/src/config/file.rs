//! [`ConfigFile`]: a `client.properties` file of Kafka's Java client or of librdkafka.

use std::path::Path;

use headwater_env::{Disk, crashsafe};
use headwater_error::{Explain, Explanation, nearest};
use headwater_security::SecuritySettings;

use super::{AdminConfig, ConfigError, ConfigKey, ConsumerConfig, ProducerConfig, canonical, properties};

const FILE_BYTES_MAX: usize = 1 << 20;
const SECURITY_PROTOCOL: &str = "security.protocol";

/// The settings of a file that several kinds of clients may share.
#[derive(Clone, Default)]
pub struct ConfigFile {
    /// The value of `bootstrap.servers`.
    pub bootstrap_servers: Option<String>,
    /// Names the entries that no kind of client knows, such as `key.serializer`.
    pub warning: Option<String>,
    settings: Vec<(String, String)>,
}

impl ConfigFile {
    /// The environment variable in which programs look for the path of a file.
    pub const VARIABLE: &str = "HEADWATER_CLIENT_CONFIG_FILE";

    /// Reads a file in UTF-8.
    ///
    /// # Errors
    /// If the file is unreadable, or has an unknown security setting, which is not safe to ignore.
    pub fn read(disk: &Disk, path: &Path) -> Result<Self, ConfigError> {
        let failed = |reason| ConfigError::File { path: path.to_owned(), reason };
        let bytes =
            crashsafe::read_file(disk, path, FILE_BYTES_MAX).map_err(|error| failed(error.explain()))?;
        Self::from_bytes(&bytes, path)
    }

    /// Like [`read`](Self::read), with the content of the file.
    pub fn from_bytes(bytes: &[u8], path: &Path) -> Result<Self, ConfigError> {
        let failed = |reason| ConfigError::File { path: path.to_owned(), reason };
        let text = properties::decode(bytes).map_err(failed)?;
        Self::parse(text, path).map_err(failed)
    }

    fn parse(text: &str, path: &Path) -> Result<Self, Explanation> {
        let known = [ProducerConfig::keys(), ConsumerConfig::keys(), AdminConfig::keys()].concat();
        let mut file = Self::default();
        let mut ignored = Vec::new();
        let entries = properties::parse(text)?;
        check_security_protocol(&entries)?;
        for (name, value) in entries {
            let key = canonical(&name);
            if key == "bootstrap.servers" {
                file.bootstrap_servers = Some(value);
            } else if key == "client.dns.lookup" && value == "use_all_dns_ips" {
                // The client always tries all addresses of a name.
            } else if is_about_security(&key) || known.iter().any(|known| known.name == key) {
                file.settings.push((key, value));
            } else if key == "config.providers" {
                return Err(
                    "`config.providers` is not supported".with_hint("replace each `${…}` with its value")
                );
            } else if ["ssl.", "sasl.", "security.", "headwater.log"]
                .iter()
                .any(|prefix| key.starts_with(prefix))
            {
                let nearest = nearest(&key, SecuritySettings::names()).map(str::to_owned);
                return Err(ConfigError::Unknown { key, nearest }.explain());
            } else if name.contains('.')
                && name.bytes().all(|byte| byte.is_ascii_lowercase() || b".-".contains(&byte))
            {
                ignored.push(format!("`{name}`"));
            } else {
                // Possibly a piece of a key or password, after a line that lacks its backslash.
                ignored.push("a line without a known name".into());
            }
        }
        ignored.dedup();
        if !ignored.is_empty() {
            file.warning = Some(format!("ignoring in `{}`: {}", path.display(), ignored.join(", ")));
        }
        Ok(file)
    }

    /// Returns the security settings and those among `keys`, with dots in their names.
    pub fn settings(&self, keys: &[ConfigKey]) -> Vec<(String, String)> {
        let applies = |name: &str| is_about_security(name) || keys.iter().any(|key| key.name == name);
        self.settings.iter().filter(|(name, _)| applies(name)).cloned().collect()
    }
}

/// Fails if the client would connect without security, although the file asks for it in a form without effect, such as
/// `KAFKA_SECURITY_PROTOCOL=SSL` or two lines that were joined.
fn check_security_protocol(entries: &[(String, String)]) -> Result<(), Explanation> {
    let asks_for_security = |(name, value): &(String, String)| {
        let letters = format!("{name}{value}").to_lowercase().replace(|one: char| !one.is_alphabetic(), "");
        letters.contains("securityprotocolssl") || letters.contains("securityprotocolsasl")
    };
    let in_effect = entries.iter().rfind(|(name, _)| canonical(name) == SECURITY_PROTOCOL);
    let mut others = entries.iter().filter(|(name, _)| canonical(name) != SECURITY_PROTOCOL);
    if !in_effect.is_some_and(asks_for_security) && others.any(asks_for_security) {
        return Err(format!(
            "`{SECURITY_PROTOCOL}` is only part of another name or value, so it has no effect"
        )
        .with_hint(&format!("start a line with `{SECURITY_PROTOCOL}=`")));
    }
    Ok(())
}

fn is_about_security(key: &str) -> bool {
    SecuritySettings::default().set(key, "")
}

impl std::fmt::Debug for ConfigFile {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_set().entries(self.settings.iter().map(|(name, _)| name)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ConfigFile, Explanation> {
        ConfigFile::parse(text, Path::new("f"))
    }

    #[test]
    fn each_client_gets_its_own_settings() {
        let text =
            "bootstrap.servers=a:1\nacks=1\ngroup.id=g\nsasl.password=hunter2\nkey.serializer=x\nMIIEvQ==";
        let file = parse(text).unwrap();
        assert_eq!(file.bootstrap_servers.as_deref(), Some("a:1"));
        let settings = file.settings(&ProducerConfig::keys());
        assert_eq!(settings.iter().map(|(name, _)| name).collect::<Vec<_>>(), ["acks", "sasl.password"]);
        let warning = "ignoring in `f`: `key.serializer`, a line without a known name";
        assert_eq!(file.warning.as_deref(), Some(warning));
        let config = ProducerConfig::from_pairs(settings).unwrap();
        assert!(!format!("{file:?} {config:?}").contains("hunter2"));
    }

    #[test]
    fn a_file_must_be_in_utf_8() {
        let text = "security.protocol=SSL\r\nssl.key.password=é\r\n";
        let utf16 = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        let marked = format!("\u{feff}{text}");
        let read = |bytes: &[u8]| ConfigFile::from_bytes(bytes, Path::new("f"));
        for text in [marked.clone(), format!("# joined\n{marked}")] {
            let expected = [("security.protocol", "SSL"), ("ssl.key.password", "é")];
            assert_eq!(
                read(text.as_bytes()).unwrap().settings,
                expected.map(|(name, value)| (name.into(), value.into()))
            );
        }
        for bytes in [
            utf16(&marked),
            [b"# a comment".to_vec(), utf16("security.protocol=SSL")].concat(),
            b"ssl.key.password=\xe9".to_vec(),
        ] {
            assert!(read(&bytes).unwrap_err().to_string().contains(properties::ENCODING_HINT));
        }
    }

    #[test]
    fn unknown_security_settings_are_errors() {
        let error = parse("security.protocl=SSL").unwrap_err().to_string();
        assert_eq!(error, "unknown setting security.protocl; did you mean security.protocol?");
        for text in [
            "KAFKA_SECURITY_PROTOCOL=SSL",
            "kafka.securityProtocol=SASL_SSL",
            "client.id=asecurity.protocol=SSL",
        ] {
            assert!(parse(text).unwrap_err().message().contains("has no effect"), "{text}");
            parse(&format!("security.protocol=PLAINTEXT\n{text}")).unwrap_err();
            parse(&format!("{text}\nsecurity.protocol=SSL")).unwrap();
        }
        assert!(parse("config.providers=env").unwrap_err().message().contains("not supported"));
    }
}
