//! Errors as JSON, each with a status and a hint, and warnings about answers that are incomplete.

use std::fmt::Display;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use headwater_client::admin::ItemResults;
use headwater_client::{ClientError, ErrorCode, TooLarge};
use headwater_error::{Explain, Explanation};
use serde::{Serialize, Serializer};

/// How many warnings an answer lists.
const WARNINGS_MAX: usize = 5;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed call. `error_code` and `message` are the fields of REST Proxy.
#[derive(Clone, Debug, Serialize, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    #[serde(serialize_with = "number")]
    pub(crate) status: StatusCode,
    pub(crate) error_code: u32,
    pub(crate) code: &'static str,
    pub(crate) message: String,
    hint: String,
    /// Whether the hint came with the message. It is then more specific than one for a whole kind of errors.
    #[serde(skip)]
    has_own_hint: bool,
}

fn number<S: Serializer>(status: &StatusCode, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u16(status.as_u16())
}

impl Error {
    pub(crate) fn new(status: StatusCode, code: &'static str, message: impl Explain) -> Self {
        Self::explained(status, code, &message.explain())
    }

    fn explained(status: StatusCode, code: &'static str, reason: &Explanation) -> Self {
        let error_code = match (code, status) {
            ("UNKNOWN_TOPIC_OR_PARTITION", _) => 40401,
            ("UNKNOWN_PARTITION", _) => 40402,
            (_, StatusCode::UNAUTHORIZED) => 40101,
            (_, StatusCode::FORBIDDEN) => 40301,
            _ => status.as_u16().into(),
        };
        let message = reason.message().to_owned();
        let hint = reason.hint().map(str::to_owned);
        let has_own_hint = hint.is_some();
        let hint = hint.unwrap_or_else(|| "`/openapi.yaml` describes all calls".into());
        Self { status, error_code, code, message, hint, has_own_hint }
    }

    pub(crate) fn hint(self, hint: &'static str) -> Self {
        if self.has_own_hint { self } else { Self { hint: hint.into(), ..self } }
    }

    pub(crate) fn invalid(message: impl Explain) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "INVALID_REQUEST", message)
    }

    /// Creates the error for a request that a library rejects.
    pub(crate) fn malformed(error: impl Display) -> Self {
        Self::invalid(error.to_string())
    }

    /// Creates the error for a body that is JSON, but has the wrong content.
    pub(crate) fn unprocessable(message: impl Explain) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "INVALID_REQUEST", message)
    }

    pub(crate) fn busy(message: impl Explain) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "TOO_MANY_REQUESTS", message).hint("try again later")
    }

    pub(crate) fn not_ready(message: impl Explain) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "NOT_READY", message)
            .hint("try again; `headwater doctor` and the log of the node explain what is missing")
    }

    pub(crate) fn read_only() -> Self {
        Self::new(StatusCode::FORBIDDEN, "READ_ONLY", "this server is read-only")
            .hint("use a console that was started without `--read-only`")
    }

    pub(crate) fn unknown_partition(topic: &str, partition: i32) -> Self {
        Self::new(
            StatusCode::NOT_FOUND,
            "UNKNOWN_PARTITION",
            format!("topic {topic} has no partition {partition}"),
        )
        .hint("`GET /api/v1/topics/TOPIC` lists the partitions, which start at 0")
    }

    /// Creates the error that corresponds to one of Kafka's codes.
    pub(crate) fn kafka(code: ErrorCode, message: impl Explain) -> Self {
        use ErrorCode as Code;
        let (status, hint) = match code {
            Code::UnknownTopicOrPartition => {
                (StatusCode::NOT_FOUND, "check the name, or create the topic with `POST /api/v1/topics`")
            }
            Code::GroupIdNotFound | Code::ResourceNotFound => (StatusCode::NOT_FOUND, "check the name"),
            Code::TopicAuthorizationFailed
            | Code::GroupAuthorizationFailed
            | Code::ClusterAuthorizationFailed
            | Code::TransactionalIdAuthorizationFailed => {
                (StatusCode::FORBIDDEN, "ask an administrator for an ACL, or log in as another user")
            }
            Code::TopicAlreadyExists => {
                (StatusCode::CONFLICT, "choose another name, or use the existing topic")
            }
            Code::NonEmptyGroup | Code::UnknownMemberId | Code::RebalanceInProgress => {
                (StatusCode::CONFLICT, "the group has members; stop its consumers first")
            }
            Code::OffsetOutOfRange => (
                StatusCode::CONFLICT,
                "choose an offset that exists, or `earliest`; for a group, reset its offsets",
            ),
            Code::SecurityDisabled => {
                (StatusCode::CONFLICT, "`headwater secure init` sets up logins and ACLs")
            }
            Code::MessageTooLarge | Code::RecordListTooLarge => (
                StatusCode::PAYLOAD_TOO_LARGE,
                "send smaller records, or raise `max.message.bytes` of the topic",
            ),
            Code::ThrottlingQuotaExceeded => (StatusCode::TOO_MANY_REQUESTS, "try again later"),
            Code::UnsupportedVersion => (StatusCode::BAD_GATEWAY, "upgrade the cluster"),
            Code::CorruptMessage | Code::UnknownServerError => {
                (StatusCode::BAD_GATEWAY, "see the log of the broker")
            }
            _ if code.is_retriable() => (
                StatusCode::SERVICE_UNAVAILABLE,
                "try again; if this was a change, it may have taken effect; `headwater doctor` finds what has failed",
            ),
            _ => (StatusCode::BAD_REQUEST, "correct the request as the message says"),
        };
        Self::new(status, code.name(), message).hint(hint)
    }
}

impl Explain for Error {
    fn explain(&self) -> Explanation {
        // The general hints are about the REST API.
        Explanation::new(self.message.clone(), self.has_own_hint.then(|| self.hint.clone()))
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        match (&error, error.code()) {
            (ClientError::Authentication { .. } | ClientError::Config(_), _) => {
                Self::new(StatusCode::BAD_GATEWAY, "CONNECTION_REJECTED", error)
                    .hint("the HTTP server is a client of the cluster; check its trust store and its login")
            }
            (ClientError::WrongCluster(_), _) => {
                Self::new(StatusCode::BAD_GATEWAY, "CONNECTION_REJECTED", error)
            }
            (ClientError::TooLarge(TooLarge { topic, partition, offsets, bytes_max }), _) => {
                let message = format!(
                    "offsets {} to {} of {topic}-{partition} expand to more than {} MiB, the limit of the HTTP port",
                    offsets.start,
                    offsets.end - 1,
                    bytes_max >> 20
                );
                Self::new(StatusCode::UNPROCESSABLE_ENTITY, "RECORD_TOO_LARGE", message)
                    .hint("read them with a Kafka client, and choose a range without them")
            }
            (ClientError::FetchTooLarge { bytes, bytes_max, .. }, _) => {
                let message =
                    format!("a batch has about {bytes} bytes, and this request can read {bytes_max}");
                Self::new(StatusCode::UNPROCESSABLE_ENTITY, "RECORD_TOO_LARGE", message)
                    .hint("read it with a Kafka client, and choose a range without it")
            }
            (ClientError::OutcomeUnknown(_), _) => {
                Self::new(StatusCode::BAD_GATEWAY, "OUTCOME_UNKNOWN", error)
            }
            (ClientError::Misuse(_), _) => Self::invalid(error),
            (_, code) => Self::kafka(code.unwrap_or(ErrorCode::UnknownServerError), error),
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        (self.status, Json(self)).into_response()
    }
}

/// Returns the result of an admin call for one item.
pub(crate) fn only<K, T>(outcomes: ItemResults<K, T>) -> Result<T> {
    let missing = || Error::kafka(ErrorCode::UnknownServerError, "the response of the broker has no result");
    Ok(outcomes.into_values().next().ok_or_else(missing)??)
}

/// Why parts of an answer are missing: the first few reasons, and the number of the others.
#[derive(Debug, Default)]
pub(crate) struct Warnings {
    listed: Vec<String>,
    others: usize,
}

impl Warnings {
    pub(crate) fn add(&mut self, warning: impl Display) {
        match warning.to_string() {
            warning if self.listed.contains(&warning) => {}
            warning if self.listed.len() < WARNINGS_MAX => self.listed.push(warning),
            _ => self.others += 1,
        }
    }

    /// Returns these warnings, followed by `later`.
    pub(crate) fn and(mut self, later: Self) -> Self {
        for warning in &later.listed {
            self.add(warning);
        }
        self.others += later.others;
        self
    }

    /// Returns the value of `outcome`, or adds that `what` is unknown.
    pub(crate) fn known<T>(&mut self, what: &str, outcome: Result<T, impl Display>) -> Option<T> {
        match outcome {
            Ok(value) => Some(value),
            Err(error) => {
                self.add(format_args!("{what} unknown: {error}"));
                None
            }
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.listed.len() + self.others
    }

    pub(crate) fn first(&self) -> Option<&str> {
        self.listed.first().map(String::as_str)
    }
}

impl Serialize for Warnings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let others = (self.others > 0).then(|| format!("and {} more", self.others));
        serializer.collect_seq(self.listed.iter().chain(&others))
    }
}
