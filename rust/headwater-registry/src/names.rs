//! The names of subjects, versions and schemas. Each is checked when it is parsed, and is then safe in a path.

use std::fmt;
use std::str::FromStr;

use crate::error::{Code, Error, Result};
use crate::records;

/// The name of a subject. It is never empty, because a path without a subject means the whole registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject(pub(crate) String);

impl FromStr for Subject {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        // HTTP servers remove the dots from a path.
        if matches!(unqualified(name).trim(), "" | "." | "..") {
            return Code::InvalidSubject.fail("a subject needs a name, such as `flights-value`");
        }
        Ok(Self(name.to_owned()))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// Splits a subject such as `:.prod:orders-value` after its context. The default context is empty.
pub fn split_context(subject: &str) -> (&str, &str) {
    let length = subject.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or(0, |at| at + ":.:".len());
    subject.split_at(length)
}

/// The number of a version. The default is `latest`.
#[derive(Clone, Copy, Debug, Default)]
pub struct VersionId(pub(crate) Option<i32>);

impl FromStr for VersionId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        version_number(text).map(Self)
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(number) => number.fmt(formatter),
            None => formatter.write_str("latest"),
        }
    }
}

/// How a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// The id in one registry.
    Number(i32),
    /// A hash of the schema.
    Guid([u8; 16]),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(formatter),
            Self::Guid(bytes) => records::guid_text(*bytes).fmt(formatter),
        }
    }
}

impl FromStr for SchemaId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        if let Ok(number) = text.parse() {
            return Ok(Self::Number(number));
        }
        if text.len() == 36
            && let Ok(guid) = u128::from_str_radix(&text.replace('-', ""), 16)
        {
            return Ok(Self::Guid(guid.to_be_bytes()));
        }
        Code::BadRequest.fail("expected a number or a GUID")
    }
}

/// Parses the version in a path. `None` is the latest one.
pub(crate) fn version_number(text: &str) -> Result<Option<i32>> {
    match text.trim().parse() {
        Ok(number @ 1..) => Ok(Some(number)),
        Ok(-1) => Ok(None),
        _ if text.trim().eq_ignore_ascii_case("latest") => Ok(None),
        _ => Code::InvalidVersion.fail(format_args!(
            "The specified version '{text}' is not a valid version id. Allowed values are between [1, 2^31-1] and \
             the string \"latest\""
        )),
    }
}

/// Removes the name of the default context, which is the only one.
pub(crate) fn unqualified(subject: &str) -> &str {
    subject.strip_prefix(":.:").unwrap_or(subject)
}
