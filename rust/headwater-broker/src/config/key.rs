//! A config key: its type, default and valid values, and the parsing of a value.
//!
//! Names, types, defaults and ranges are those of Kafka 4.4; the descriptions are our own. Keys for features that
//! Headwater lacks are handled in two ways. If users could rely on what a key promises, the key has a [`Restriction`]
//! to the values that describe what Headwater does. If it only tunes Kafka's implementation, it is [`Effect::Ignored`].

use std::fmt::Write as _;
use std::net::IpAddr;
use std::time::Duration;

use headwater_client::AutoOffsetReset;
use headwater_error::{Explain, Explanation};

/// The most groups that a topic can wait for. Each check of its retention asks all of them.
pub(super) const GROUPS_MAX: usize = 32;
/// The longest id of such a group, which appears in metrics and errors.
pub(super) const GROUP_ID_BYTES_MAX: usize = 255;

/// The type of a value, with the codes used by DescribeConfigs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum Kind {
    /// `true` or `false`.
    Boolean = 1,
    /// Any text.
    String = 2,
    /// A 32-bit integer.
    Int = 3,
    /// A 16-bit integer.
    Short = 4,
    /// A 64-bit integer.
    Long = 5,
    /// A floating-point number.
    Double = 6,
    /// A comma-separated list.
    List = 7,
    /// The name of a Java class in Kafka; plain text here.
    Class = 8,
    /// Text that is never shown.
    Password = 9,
}

impl Kind {
    /// Returns the name used in messages and on the reference page.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Boolean => "boolean",
            Kind::String => "string",
            Kind::Int => "int",
            Kind::Short => "short",
            Kind::Long => "long",
            Kind::Double => "double",
            Kind::List => "list",
            Kind::Class => "class",
            Kind::Password => "password",
        }
    }
}

/// Which values of a type are valid.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Valid {
    /// Every value of the type.
    Any,
    /// Integers greater than or equal to this one.
    AtLeast(i64),
    /// Integers in a range.
    Between {
        /// The smallest valid value.
        least: i64,
        /// The largest valid value.
        most: i64,
    },
    /// Integers in a range, or one other value.
    BetweenOr {
        /// The smallest value of the range.
        least: i64,
        /// The largest value of the range.
        most: i64,
        /// The valid value outside the range.
        other: i64,
    },
    /// Floating-point numbers from 0 to 1.
    Fraction,
    /// One of these strings.
    OneOf(&'static [&'static str]),
    /// A list whose elements are all among these strings.
    ListOf(&'static [&'static str]),
    /// `*`, or a list of `PARTITION:NODE`.
    Replicas,
    /// A list of `address:count` with IP addresses.
    AddressCounts,
    /// A short list of group ids.
    Groups,
    /// `earliest`, `latest`, or `by_duration:` with an ISO 8601 duration.
    OffsetReset,
}

/// Rejects the values of a key that are valid in Kafka, but promise something that Headwater does not do.
#[derive(Debug, Clone, Copy)]
pub struct Restriction {
    /// Returns whether a canonical value is supported; `None` if only the default is.
    accepts: Option<fn(&str) -> bool>,
    /// Why other values are rejected, and what to do instead.
    pub reason: &'static str,
}

/// Whether a key has an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The broker uses the value.
    Honoured,
    /// The value is validated and listed, but not used.
    Ignored,
}

/// Whether a broker key can change while the broker runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Update {
    /// Only by the configuration that the broker starts with.
    ReadOnly,
    /// Also at run time with IncrementalAlterConfigs, for one broker or for all.
    Dynamic,
}

/// The unit of a synonym's value, relative to the key it is a synonym of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// The same unit.
    Same,
    /// Minutes; the key is in milliseconds.
    Minutes,
    /// Hours; the key is in milliseconds.
    Hours,
}

impl Unit {
    /// Converts a synonym's value to the unit of the key.
    pub fn convert(self, value: &str) -> String {
        let factor = match self {
            Unit::Same => return value.to_owned(),
            Unit::Minutes => 60_000,
            Unit::Hours => 3_600_000,
        };
        match value.parse::<i64>() {
            // A negative number means "no limit" in every unit.
            Ok(number) if number >= 0 => number.saturating_mul(factor).to_string(),
            _ => value.to_owned(),
        }
    }
}

/// One config key.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    /// The name: Kafka's, or our own with the prefix `headwater.`.
    pub name: &'static str,
    /// The type of its values.
    pub kind: Kind,
    /// The default as text; `None` corresponds to Kafka's null.
    pub default: Option<&'static str>,
    /// The accepted values.
    pub valid: Valid,
    /// Keys to fall back to when this one is not set, in order of precedence: broker keys for a topic key, other
    /// units for a broker key.
    pub synonyms: &'static [(&'static str, Unit)],
    /// Whether the key can change at run time. Topic keys always can.
    pub update: Update,
    /// Whether the key has an effect.
    pub effect: Effect,
    /// Which of the valid values are supported; `None` if all are.
    pub restriction: Option<Restriction>,
    /// Whether no value can change a result. A broker that cannot use the value starts with the default, and warns.
    pub is_tuning: bool,
    /// The description, in one or two sentences.
    pub doc: &'static str,
}

impl Key {
    const fn new(name: &'static str, kind: Kind, default: Option<&'static str>, doc: &'static str) -> Key {
        Key {
            name,
            kind,
            default,
            valid: Valid::Any,
            synonyms: &[],
            update: Update::ReadOnly,
            effect: Effect::Honoured,
            restriction: None,
            is_tuning: false,
            doc,
        }
    }

    /// Creates a key for a 32-bit integer.
    pub(super) const fn int(name: &'static str, default: &'static str, doc: &'static str) -> Key {
        Key::new(name, Kind::Int, Some(default), doc)
    }

    /// Creates a key for a 16-bit integer.
    pub(super) const fn short(name: &'static str, default: &'static str, doc: &'static str) -> Key {
        Key::new(name, Kind::Short, Some(default), doc)
    }

    /// Creates a key for a 64-bit integer.
    pub(super) const fn long(name: &'static str, default: &'static str, doc: &'static str) -> Key {
        Key::new(name, Kind::Long, Some(default), doc)
    }

    /// Creates a key for `true` or `false`.
    pub(super) const fn boolean(name: &'static str, default: &'static str, doc: &'static str) -> Key {
        Key::new(name, Kind::Boolean, Some(default), doc)
    }

    /// Creates a key for a floating-point number.
    pub(super) const fn double(name: &'static str, default: &'static str, doc: &'static str) -> Key {
        Key::new(name, Kind::Double, Some(default), doc)
    }

    /// Creates a key for text.
    pub(super) const fn string(name: &'static str, default: &'static str, doc: &'static str) -> Key {
        Key::new(name, Kind::String, Some(default), doc)
    }

    /// Creates a key for a comma-separated list.
    pub(super) const fn list(name: &'static str, default: &'static str, doc: &'static str) -> Key {
        Key::new(name, Kind::List, Some(default), doc)
    }

    /// Creates a key for text that is never shown.
    pub(super) const fn password(name: &'static str, doc: &'static str) -> Key {
        Key::new(name, Kind::Password, None, doc)
    }

    /// Removes the default.
    pub(super) const fn null(mut self) -> Key {
        self.default = None;
        self
    }

    /// Restricts the values.
    pub(super) const fn valid(mut self, valid: Valid) -> Key {
        self.valid = valid;
        self
    }

    /// Restricts the values to integers of at least `least`.
    pub(super) const fn at_least(self, least: i64) -> Key {
        self.valid(Valid::AtLeast(least))
    }

    /// Adds keys to fall back to when this one is not set.
    pub(super) const fn synonyms(mut self, synonyms: &'static [(&'static str, Unit)]) -> Key {
        self.synonyms = synonyms;
        self
    }

    /// Makes the key changeable at run time.
    pub(super) const fn dynamic(mut self) -> Key {
        self.update = Update::Dynamic;
        self
    }

    /// Sets [`Key::is_tuning`].
    pub(super) const fn tuning(mut self) -> Key {
        self.is_tuning = true;
        self
    }

    /// Marks the key as accepted but without effect.
    pub(super) const fn ignored(mut self) -> Key {
        self.effect = Effect::Ignored;
        self.tuning()
    }

    /// Rejects all values but the default.
    pub(super) const fn only_default(mut self, reason: &'static str) -> Key {
        self.restriction = Some(Restriction { accepts: None, reason });
        self
    }

    /// Rejects the values for which `accepts` returns false.
    pub(super) const fn only(mut self, accepts: fn(&str) -> bool, reason: &'static str) -> Key {
        self.restriction = Some(Restriction { accepts: Some(accepts), reason });
        self
    }

    /// Whether the value must be hidden from users.
    pub fn is_sensitive(&self) -> bool {
        self.kind == Kind::Password
    }

    /// Checks `value` and returns its canonical form: trimmed, and lists without blanks and duplicates.
    pub fn check(&self, value: &str) -> Result<String, ConfigError> {
        let trimmed = value.trim();
        let canonical = self.parse(trimmed).ok_or_else(|| self.invalid(value))?;
        if !self.accepts(&canonical) {
            return Err(self.invalid(value));
        }
        let Some(Restriction { accepts, reason }) = self.restriction else { return Ok(canonical) };
        let is_default = || canonical.eq_ignore_ascii_case(self.default.unwrap_or_default());
        match accepts.map_or_else(is_default, |accepts| accepts(&canonical)) {
            true => Ok(canonical),
            false => Err(ConfigError::Unsupported {
                key: format!("{}={canonical}", self.name),
                reason: reason.into(),
            }),
        }
    }

    fn parse(&self, value: &str) -> Option<String> {
        match self.kind {
            Kind::Boolean => match value.to_ascii_lowercase().as_str() {
                "true" => Some("true".to_owned()),
                "false" => Some("false".to_owned()),
                _ => None,
            },
            Kind::Short => value.parse::<i16>().ok().map(|number| number.to_string()),
            Kind::Int => value.parse::<i32>().ok().map(|number| number.to_string()),
            Kind::Long => value.parse::<i64>().ok().map(|number| number.to_string()),
            Kind::Double => value.parse::<f64>().ok().filter(|n| n.is_finite()).map(|_| value.to_owned()),
            Kind::List => {
                let mut seen = std::collections::HashSet::new();
                let words: Vec<&str> = elements(value).filter(|word| seen.insert(*word)).collect();
                Some(words.join(","))
            }
            Kind::String | Kind::Class | Kind::Password => Some(value.to_owned()),
        }
    }

    fn accepts(&self, canonical: &str) -> bool {
        let number = || canonical.parse::<i64>().ok();
        match self.valid {
            Valid::Any => true,
            Valid::AtLeast(least) => number().is_some_and(|n| n >= least),
            Valid::Between { least, most } => number().is_some_and(|n| (least..=most).contains(&n)),
            Valid::BetweenOr { least, most, other } => {
                number().is_some_and(|n| n == other || (least..=most).contains(&n))
            }
            Valid::Fraction => canonical.parse::<f64>().is_ok_and(|n| (0.0..=1.0).contains(&n)),
            Valid::OneOf(words) => words.contains(&canonical),
            Valid::ListOf(words) => elements(canonical).all(|word| words.contains(&word)),
            Valid::Replicas => canonical == "*" || elements(canonical).all(|word| replica(word).is_some()),
            Valid::Groups => {
                elements(canonical).count() <= GROUPS_MAX
                    && elements(canonical).all(|group| group.len() <= GROUP_ID_BYTES_MAX)
            }
            Valid::OffsetReset => OffsetReset::parse(canonical).is_some(),
            Valid::AddressCounts => elements(canonical).all(|entry| address_count(entry).is_some()),
        }
    }

    fn invalid(&self, value: &str) -> ConfigError {
        ConfigError::Invalid {
            key: self.name.to_owned(),
            value: if self.is_sensitive() { "[hidden]".to_owned() } else { value.to_owned() },
            expected: self.expected(),
        }
    }

    /// Describes the valid values, for example `a whole number of at least 1048576`.
    pub fn expected(&self) -> String {
        let mut text = match self.kind {
            Kind::Boolean => "true or false".to_owned(),
            Kind::Short | Kind::Int | Kind::Long => format!("a whole number ({})", self.kind.name()),
            Kind::Double => "a number".to_owned(),
            Kind::List => "a comma-separated list".to_owned(),
            Kind::String | Kind::Class | Kind::Password => "text".to_owned(),
        };
        // Writing to a String cannot fail.
        let _ = match self.valid {
            Valid::Any => Ok(()),
            Valid::AtLeast(least) => write!(text, " of at least {least}"),
            Valid::Between { least, most } => write!(text, " from {least} to {most}"),
            Valid::BetweenOr { least, most, other } => write!(text, " from {least} to {most}, or {other}"),
            Valid::Fraction => write!(text, " from 0 to 1"),
            Valid::OneOf([word, ""]) => write!(text, ", {word} or empty"),
            Valid::OneOf(words) => write!(text, ", one of {}", words.join(", ")),
            Valid::ListOf(words) => write!(text, " of {}", words.join(", ")),
            Valid::Replicas => write!(text, " of PARTITION:NODE such as 0:1,1:2, or * for all replicas"),
            Valid::Groups => {
                write!(text, " of up to {GROUPS_MAX} group ids, of up to {GROUP_ID_BYTES_MAX} bytes each")
            }
            Valid::OffsetReset => write!(text, ", one of earliest, latest, or an age like by_duration:PT1H"),
            Valid::AddressCounts => write!(text, " like `10.0.0.7:100,[::1]:20`, without host names"),
        };
        text
    }
}

/// Returns the elements of a list value.
pub(crate) fn elements(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|element| !element.is_empty())
}

/// Parses `PARTITION:NODE`.
pub(super) fn replica(element: &str) -> Option<(i32, i32)> {
    let (partition, node_id) = element.split_once(':')?;
    Some((partition.parse().ok()?, node_id.parse().ok()?))
}

/// Parses an element of a list of [`Valid::AddressCounts`].
pub(super) fn address_count(entry: &str) -> Option<(IpAddr, usize)> {
    let (address, count) = entry.rsplit_once(':')?;
    let address: IpAddr = address.trim().trim_matches(['[', ']']).parse().ok()?;
    Some((address.to_canonical(), count.trim().parse().ok()?))
}

/// Where a share group starts in a topic that it has not read yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OffsetReset {
    Earliest,
    Latest,
    /// At the first record that is at most this old.
    ByDuration(Duration),
}

impl OffsetReset {
    /// Parses a value of `share.auto.offset.reset`, which has none of the aliases that consumers accept.
    pub(super) fn parse(text: &str) -> Option<OffsetReset> {
        match (text, AutoOffsetReset::parse(text)?) {
            ("earliest", _) => Some(OffsetReset::Earliest),
            ("latest", _) => Some(OffsetReset::Latest),
            (_, AutoOffsetReset::ByDuration(ms)) => {
                Some(OffsetReset::ByDuration(Duration::from_millis(ms.unsigned_abs())))
            }
            _ => None,
        }
    }
}

/// Why a configuration is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The key does not accept the value.
    #[error("invalid value `{value}` for `{key}`: expected {expected}")]
    Invalid {
        /// The key.
        key: String,
        /// The rejected value.
        value: String,
        /// A description of the valid values.
        expected: String,
    },
    /// There is no such key.
    #[error("unknown setting `{0}`")]
    Unknown(String),
    /// The key enables a feature that this broker does not have, and ignoring it would be unsafe.
    #[error("{}", self.explain())]
    Unsupported {
        /// The key, with its value if other values are supported.
        key: String,
        /// The reason.
        reason: Explanation,
    },
    /// The TLS or SASL of a listener cannot be set up.
    #[error("{}", self.explain())]
    Listener {
        /// The name of the listener.
        name: String,
        /// The setting, and what to do.
        error: headwater_security::SettingsError,
    },
    /// Two keys contradict each other.
    #[error("{0}")]
    Contradiction(Explanation),
}

impl Explain for ConfigError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Unsupported { key, reason } => reason.context(&format!("`{key}` is not supported")),
            Self::Listener { name, error } => error.context(&format!("listener {name}")),
            Self::Contradiction(error) => error.explain(),
            _ => self.to_string().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_key_and_the_valid_values() {
        let key = Key::int("segment.bytes", "1073741824", "").at_least(1_048_576);
        assert_eq!(key.check(" 2097152 "), Ok("2097152".to_owned()));
        let error = key.check("1024").unwrap_err().to_string();
        assert!(error.contains("segment.bytes") && error.contains("1048576"), "{error}");
        assert!(key.check("4294967296").is_err(), "an int has 32 bits");
        assert!(key.check("ten").is_err());
    }

    #[test]
    fn lists_are_trimmed_deduplicated_and_validated() {
        let key = Key::list("cleanup.policy", "delete", "").valid(Valid::ListOf(&["compact", "delete"]));
        assert_eq!(key.check("compact, delete"), Ok("compact,delete".to_owned()));
        assert_eq!(key.check(""), Ok(String::new()));
        assert_eq!(key.check("compact,compact"), Ok("compact".to_owned()));
        assert!(key.check("delete,tidy").is_err());
    }

    #[test]
    fn units_are_converted_and_minus_one_is_kept() {
        assert_eq!(Unit::Hours.convert("168"), "604800000");
        assert_eq!(Unit::Minutes.convert("-1"), "-1");
    }

    #[test]
    fn booleans_and_fractions() {
        assert_eq!(Key::boolean("b", "true", "").check("FALSE"), Ok("false".to_owned()));
        assert!(Key::boolean("b", "true", "").check("yes").is_err());
        let ratio = Key::double("r", "0.5", "").valid(Valid::Fraction);
        assert!(ratio.check("0.25").is_ok() && ratio.check("1.5").is_err() && ratio.check("NaN").is_err());
    }
}
