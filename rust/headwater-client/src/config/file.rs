//! [`ConfigFile`]: a `client.properties` file of Kafka's Java client or of librdkafka.

use std::path::Path;

use headwater_env::{Disk, crashsafe};
use headwater_error::{Explain, Explanation};
use headwater_security::SecuritySettings;

use super::properties::{self, ENCODING_HINT};
use super::{AdminConfig, ConfigError, ConfigKey, ConsumerConfig, ProducerConfig, canonical};

const FILE_BYTES_MAX: usize = 1 << 20;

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

    /// Reads a file in UTF-8, UTF-16 or ISO 8859-1.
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
        Self::parse(&text, path).map_err(failed)
    }

    fn parse(text: &str, path: &Path) -> Result<Self, Explanation> {
        let known = [ProducerConfig::keys(), ConsumerConfig::keys(), AdminConfig::keys()].concat();
        let (mut file, mut ignored) = (Self::default(), Vec::new());
        for (name, value) in properties::parse(text)? {
            let key = canonical(&name);
            // In cmd.exe, `echo` also writes the quotes around a line.
            let unquoted = key.trim_start_matches(['"', '\'']);
            if !name.is_ascii() {
                // Such a line may be `security.protocol`, so it is not safe to ignore.
                return Err("the name of a setting has characters that are not ASCII"
                    .with_hint(&format!("remove invisible characters, and {ENCODING_HINT}")));
            } else if key == "bootstrap.servers" {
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
                .any(|prefix| unquoted.starts_with(prefix))
            {
                let nearest = super::nearest(&key, SecuritySettings::names());
                return Err(ConfigError::Unknown { key, nearest }.explain());
            } else if name.contains('.')
                && name.bytes().all(|byte| byte.is_ascii_lowercase() || b".-".contains(&byte))
            {
                ignored.push(format!("`{name}`"));
            } else {
                // Possibly a piece of a key or password, after a line that lacks its backslash.
                ignored.push("a line that is not a setting".into());
            }
        }
        ignored.dedup();
        file.warning = (!ignored.is_empty())
            .then(|| format!("ignoring in `{}`: {}", path.display(), ignored.join(", ")));
        Ok(file)
    }

    /// Returns the security settings and those among `keys`, with dots in their names.
    pub fn settings(&self, keys: &[ConfigKey]) -> Vec<(String, String)> {
        let applies = |name: &str| is_about_security(name) || keys.iter().any(|key| key.name == name);
        self.settings.iter().filter(|(name, _)| applies(name)).cloned().collect()
    }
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
        let warning = "ignoring in `f`: `key.serializer`, a line that is not a setting";
        assert_eq!(file.warning.as_deref(), Some(warning));
        let config = ProducerConfig::from_pairs(settings).unwrap();
        assert!(!format!("{file:?} {config:?}").contains("hunter2"));
    }

    #[test]
    fn a_file_is_read_in_its_encoding_or_refused() {
        let text = "security.protocol=SSL\r\nssl.key.password=é\r\n";
        let utf16 = |text: &str, unit: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(unit));
        let (marked, read) =
            (format!("\u{feff}{text}"), |bytes: &[u8]| ConfigFile::from_bytes(bytes, Path::new("f")));
        for bytes in [
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
            utf16(&format!("\u{feff}# 安全设置: 数据是步 加密\r\n{text}"), u16::to_le_bytes),
            format!("# joined\n{marked}").into_bytes(),
            b"\xef\xbb\xbfsecurity.protocol=SSL\rssl.key.password=\xe9".to_vec(),
        ] {
            let expected = [("security.protocol", "SSL"), ("ssl.key.password", "é")];
            assert_eq!(
                read(&bytes).unwrap().settings,
                expected.map(|(name, value)| (name.into(), value.into()))
            );
        }
        for bytes in [
            [b"acks=1\n".to_vec(), utf16(text, u16::to_le_bytes)].concat(),
            [utf16(&marked, u16::to_le_bytes), b"sasl.mechanism=PLAIN".to_vec()].concat(),
            [utf16("# a comment", u16::to_le_bytes), b"\nsecurity.protocol=SSL\r\n".to_vec()].concat(),
            [utf16("client.id=a", u16::to_be_bytes), b"\nacks = 1\n".to_vec()].concat(),
            [utf16("# a comment", u16::to_le_bytes), b"\nclient.id=\n".to_vec()].concat(),
            [utf16("# a comment", u16::to_le_bytes), b"\r\nclient.id=".to_vec()].concat(),
            [text.as_bytes(), b"# caf\xe9\n"].concat(),
            Vec::from_iter(marked.chars().flat_map(|one| u32::from(one).to_le_bytes())),
            "\u{200b}security.protocol=SSL".as_bytes().to_vec(),
        ] {
            assert!(read(&bytes).unwrap_err().to_string().contains(ENCODING_HINT));
        }
    }

    #[test]
    fn unknown_security_settings_are_errors() {
        let error = parse("security.protocl=SSL").unwrap_err().to_string();
        assert_eq!(error, "unknown setting security.protocl; did you mean security.protocol?");
        let quoted = parse("\"security.protocol=SSL\"").unwrap_err().to_string();
        assert!(quoted.ends_with("did you mean security.protocol?"), "{quoted}");
        assert!(parse("config.providers=env").unwrap_err().message().contains("not supported"));
    }
}
