//! Errors with the codes of Confluent's API. Some clients also match the texts of the common ones.

use headwater_client::{ClientError, ErrorCode};
use headwater_error::{Explain, Explanation};
use headwater_schema::InvalidSchema;

use crate::TOPIC;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// Why a call has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Error {
    /// An HTTP status, usually followed by two more digits.
    pub code: u32,
    /// What went wrong.
    pub reason: Explanation,
}

impl Explain for Error {
    fn explain(&self) -> Explanation {
        self.reason.clone()
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Code {
    BadRequest = 400,
    UnknownPath = 404,
    /// The newest versions of Confluent send 40901, but its clients and other registries expect this.
    Incompatible = 409,
    InvalidBody = 422,
    /// No server sends this code. The client cannot connect until someone fixes a certificate, the URL or the proxy.
    Refused = 40190,
    Denied = 40301,
    UnknownSubject = 40401,
    UnknownVersion = 40402,
    UnknownSchema = 40403,
    SubjectDeleted = 40404,
    SubjectNotDeleted = 40405,
    VersionDeleted = 40406,
    VersionNotDeleted = 40407,
    NoConfig = 40408,
    NoMode = 40409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    InvalidRules = 42210,
    /// Only the health check returns this code, which Confluent does not have.
    Foreign = 42290,
    Store = 50001,
    Timeout = 50002,
}

impl Code {
    pub(crate) fn error(self, reason: impl Explain) -> Error {
        Error { code: self as u32, reason: reason.explain() }
    }

    pub(crate) fn fail<T>(self, reason: impl Explain) -> Result<T> {
        Err(self.error(reason))
    }
}

impl Error {
    /// Returns the HTTP status.
    pub fn status(&self) -> u16 {
        u16::try_from(if self.code < 1000 { self.code } else { self.code / 100 }).unwrap_or(500)
    }

    /// Returns whether the registry works, but does not have the schema, the subject or the version.
    pub fn is_not_found(&self) -> bool {
        self.code / 100 == 404
    }

    /// Returns whether a version cannot be deleted, because another one refers to it.
    pub fn is_referenced(&self) -> bool {
        self.code == Code::Referenced as u32
    }

    /// Returns whether changes are rejected, because another registry uses the topic.
    pub fn is_foreign(&self) -> bool {
        self.code == Code::Foreign as u32
    }

    pub(crate) fn is_refused_connection(&self) -> bool {
        self.code == Code::Refused as u32
    }

    /// Returns whether a schema cannot be parsed.
    pub fn is_invalid_schema(&self) -> bool {
        self.code == Code::InvalidSchema as u32
    }
}

impl From<InvalidSchema> for Error {
    fn from(error: InvalidSchema) -> Self {
        Code::InvalidSchema.error(error.context("Invalid schema"))
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        match error.code() {
            _ if error.is_authorization() => Code::Denied.error(error.with_hint(&format!(
                "schemas need the permission Read on the topic `{TOPIC}`, changes also Write, and the \
                 first change Create"
            ))),
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => Code::TooLarge
                .error(format_args!("the schema is larger than `max.message.bytes` of `{TOPIC}`")),
            _ => Code::Store.error(error.context("the schema registry cannot use its topic")),
        }
    }
}
