//! Settings under Kafka's names, with the defaults of Kafka 4.4.
//!
//! One macro declares a group of settings: the field, its Kafka name, its default and the accepted values. It generates
//! `Default`, the parser and the list of keys, so the three always agree. Keys may be written with dots or underscores.
//! Settings that only exist in Headwater start with `headwater.`. An unknown key is an error that suggests the closest
//! known key.

use headwater_error::{Explain, Explanation};

mod address_map;
mod admin;
mod client;
mod consumer;
mod file;
mod producer;
pub mod properties;
mod share;
mod value;

pub use address_map::AddressMap;
pub use admin::AdminConfig;
pub use client::ClientConfig;
pub use consumer::{AssignmentStrategy, AutoOffsetReset, ConsumerConfig, GroupProtocol, IsolationLevel};
pub use file::ConfigFile;
pub use producer::{Acks, ProducerConfig};
pub use share::ShareConsumerConfig;

/// An invalid setting. The message contains the key as the user wrote it and the expected value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// No setting has this name.
    #[error("{}", self.explain())]
    Unknown {
        /// The key as given.
        key: String,
        /// The known key that looks most like it.
        nearest: Option<String>,
    },
    /// The value has the wrong form.
    #[error("{key} expects {expects}, got {value:?}")]
    Invalid {
        /// The key as given.
        key: String,
        /// What a value must look like.
        expects: &'static str,
        /// The value as given.
        value: String,
    },
    /// Two settings contradict each other, or a value is not supported.
    #[error("{0}")]
    Conflict(Explanation),
    /// A security setting is unusable, or a file that it names.
    #[error(transparent)]
    Security(#[from] headwater_security::SettingsError),
    /// A [`ConfigFile`] is unusable.
    #[error("{}", self.explain())]
    File {
        /// The file.
        path: std::path::PathBuf,
        /// Why.
        reason: Explanation,
    },
}

impl Explain for ConfigError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Unknown { key, nearest } => Explanation::new(
                format!("unknown setting {key}"),
                nearest.as_ref().map(|key| format!("did you mean {key}?")),
            ),
            Self::Conflict(error) => error.explain(),
            Self::Security(error) => error.explain(),
            Self::File { path, reason } => reason.context(&format!("cannot use `{}`", path.display())),
            _ => self.to_string().into(),
        }
    }
}

/// One documented setting, for reference pages and `--help`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigKey {
    /// Kafka's name, with dots.
    pub name: &'static str,
    /// What a value must look like.
    pub expects: &'static str,
    /// The default, as text; empty where unset.
    pub default: String,
    /// What the setting does.
    pub doc: &'static str,
}

/// Converts a key to Kafka's spelling: `linger_ms` becomes `linger.ms`.
fn canonical(key: &str) -> String {
    key.trim().replace('_', ".").to_ascii_lowercase()
}

/// Declares a struct of settings. `embeds part: Type` includes another group.
macro_rules! settings {
    (
        $(#[$meta:meta])*
        pub struct $name:ident embeds $part:ident: $part_type:ty {
            $( #[doc = $doc:literal] $key:literal $field:ident: $type:ty = $default:expr, $value:expr; )*
        }
    ) => {
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq)]
        pub struct $name {
            /// The settings of the embedded group.
            pub $part: $part_type,
            $( #[doc = $doc] #[doc = concat!("\n\nKafka name: `", $key, "`.")] pub $field: $type, )*
        }

        impl Default for $name {
            fn default() -> Self {
                Self {
                    $part: Default::default(),
                    $( $field: $default, )*
                }
            }
        }

        impl $name {
            /// Returns every setting of this group with its default.
            pub fn keys() -> Vec<$crate::config::ConfigKey> {
                let defaults = Self::default();
                let mut keys = vec![ $( $crate::config::ConfigKey {
                    name: $key,
                    expects: $value.expects,
                    default: ($value.show)(&defaults.$field),
                    doc: $doc.trim_ascii(),
                }, )* ];
                keys.extend(<$part_type>::keys());
                keys
            }

            /// Sets one setting from text. The key may be spelled with dots or underscores.
            pub fn set(&mut self, key: &str, value: &str) -> Result<(), $crate::config::ConfigError> {
                if self.try_set(key, value)? {
                    return Ok(());
                }
                let names = Self::keys().into_iter().map(|known| known.name);
                let nearest = headwater_error::nearest(key, names).map(str::to_owned);
                Err($crate::config::ConfigError::Unknown { key: key.to_owned(), nearest })
            }

            pub(crate) fn try_set(&mut self, key: &str, value: &str) -> Result<bool, $crate::config::ConfigError> {
                match $crate::config::canonical(key).as_str() {
                    $( $key => self.$field = $value.read(key, value)?, )*
                    _ => return self.$part.try_set(key, value),
                }
                Ok(true)
            }

            /// Parses key-value pairs over the defaults and validates the result.
            pub fn from_pairs<K: AsRef<str>, V: AsRef<str>>(
                pairs: impl IntoIterator<Item = (K, V)>,
            ) -> Result<Self, $crate::config::ConfigError> {
                let mut config = Self::default();
                for (key, value) in pairs {
                    config.set(key.as_ref(), value.as_ref())?;
                }
                config.validate()?;
                Ok(config)
            }
        }
    };
}
pub(crate) use settings;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_accepted_with_dots_and_underscores() {
        let config =
            ProducerConfig::from_pairs([("linger_ms", "7"), ("request.timeout.ms", "1000")]).unwrap();
        assert_eq!(config.linger_ms, 7);
        assert_eq!(config.client.request_timeout_ms, 1000);
    }

    #[test]
    fn a_bad_value_says_what_is_expected() {
        let error = ProducerConfig::from_pairs([("linger_ms", "soon")]).unwrap_err();
        assert_eq!(error.to_string(), "linger_ms expects a number of milliseconds ≥ 0, got \"soon\"");
        let error = ProducerConfig::from_pairs([("acks", "2")]).unwrap_err();
        assert_eq!(error.to_string(), "acks expects 0, 1 or all (-1), got \"2\"");
    }

    #[test]
    fn an_unknown_key_suggests_the_nearest() {
        let error = ConsumerConfig::from_pairs([("auto.offset.rest", "latest")]).unwrap_err();
        assert_eq!(error.to_string(), "unknown setting auto.offset.rest; did you mean auto.offset.reset?");
        let error = ConsumerConfig::from_pairs([("flavor", "vanilla")]).unwrap_err();
        assert_eq!(error.to_string(), "unknown setting flavor");
    }

    #[test]
    fn every_default_reads_back_as_itself() {
        for key in ProducerConfig::keys().iter().filter(|key| !key.default.is_empty()) {
            let mut config = ProducerConfig::default();
            config.set(key.name, &key.default).unwrap();
            assert_eq!(config, ProducerConfig::default(), "{}", key.name);
        }
        for key in ConsumerConfig::keys().iter().filter(|key| !key.default.is_empty()) {
            let mut config = ConsumerConfig::default();
            config.set(key.name, &key.default).unwrap();
            assert_eq!(config, ConsumerConfig::default(), "{}", key.name);
        }
    }

    #[test]
    fn contradictions_are_named() {
        let error = ProducerConfig::from_pairs([("enable.idempotence", "true"), ("acks", "1")]).unwrap_err();
        assert_eq!(error.to_string(), "enable.idempotence=true needs acks=all");
        let config = ProducerConfig::from_pairs([("acks", "1")]).unwrap();
        assert!(!config.idempotent(), "acks=1 alone switches idempotence off, as in Kafka");
        let error = ProducerConfig::from_pairs([("delivery.timeout.ms", "10")]).unwrap_err();
        assert!(error.to_string().contains("linger.ms + request.timeout.ms"), "{error}");
        let error = ConsumerConfig::from_pairs([("heartbeat.interval.ms", "50000")]).unwrap_err();
        assert!(error.to_string().contains("session.timeout.ms"), "{error}");
    }
}
