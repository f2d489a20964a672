//! Errors of this crate. The documentation of each variant starts with what the caller can do.
//!
//! The synchronous produce path returns [`ProduceError`], everything that talks to a broker [`ClientError`]. Both have
//! `code()` (Kafka's error code, if there is one), `retriable()` (the same call may succeed later) and `fatal()` (this
//! object is unusable; create a new one).

use std::sync::Arc;
use std::time::Duration;

use headwater_error::{Explain, Explanation};
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;

use crate::config::ConfigError;

/// How long to retry after an unknown topic or partition. All brokers know a new topic well within this time, and a
/// misspelled name is reported long before `default.api.timeout.ms`.
const UNKNOWN_TOPIC_RETRY_MAX: Duration = Duration::from_secs(3);
/// How many partitions an error names.
const NAMED_PARTITIONS_MAX: usize = 10;

/// A failed request, delivery, fetch or commit.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// Wait and retry: no connection to the node could be made.
    #[error("cannot reach {node}: {reason}")]
    Unreachable {
        /// Address or id of the node.
        node: String,
        /// Why.
        reason: String,
    },
    /// Wait and retry: the source of OAuth tokens has no valid one at the moment.
    #[error("{}", self.explain())]
    NoToken {
        /// Address of the node.
        node: String,
        /// The cause and the remedy.
        reason: Explanation,
    },
    /// Map or fix the address, or wait if the error is retriable: this client has never reached a broker at its
    /// advertised address. Later calls try again.
    #[error(transparent)]
    Advertised(Box<UnreachableBroker>),
    /// Fix the security settings or the credentials: the TLS handshake or the SASL login failed. Later calls try
    /// again.
    #[error("{}", self.explain())]
    Authentication {
        /// Address of the node.
        node: String,
        /// The cause and the remedy.
        reason: Explanation,
        /// The error code of a SASL failure; `None` for TLS.
        code: Option<ErrorCode>,
    },
    /// Fix the advertised address, or stop the broker that answers there. The request was not sent; later calls try
    /// again.
    #[error(transparent)]
    WrongCluster(Box<WrongCluster>),
    /// Retry: the connection closed before the response arrived. Whether the request took effect is unknown.
    #[error("connection to {node} closed before the {api} response: {reason}")]
    Disconnected {
        /// Address or id of the node.
        node: String,
        /// Name of the request.
        api: &'static str,
        /// Why.
        reason: String,
    },
    /// Retry, or allow more time: whether the request took effect is unknown.
    #[error("{operation} took longer than {after:?}")]
    TimedOut {
        /// What was being done, with its subject.
        operation: String,
        /// The time allowed.
        after: Duration,
    },
    /// Check the code: the broker rejected the request.
    #[error("{}", self.explain())]
    Rejected {
        /// The broker's error code.
        code: ErrorCode,
        /// What it was about: topic and partition, group, or the request.
        subject: String,
        /// The broker's error message, if it sent one.
        message: Option<String>,
    },
    /// Check the state: the call was repeated after a lost response and met this conflict, which may be its own effect.
    #[error("{}", self.explain())]
    OutcomeUnknown(#[source] Box<ClientError>),
    /// Upgrade the broker: it does not support a feature that the call needs.
    #[error("{}", self.explain())]
    Unsupported {
        /// Address or id of the node.
        node: String,
        /// What is missing.
        feature: String,
        /// How to do without it.
        hint: Option<&'static str>,
    },
    /// Report a bug in the broker or the client: the response cannot be decoded.
    #[error("{node} sent an invalid {api} response: {reason}")]
    Malformed {
        /// Address or id of the node.
        node: String,
        /// Name of the request.
        api: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// Seek, or set `auto.offset.reset`: this offset does not exist.
    #[error("{topic}-{partition}: offset {offset} does not exist and auto.offset.reset is none")]
    OffsetOutOfRange {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: i32,
        /// The requested offset.
        offset: i64,
    },
    /// Seek, or set `auto.offset.reset`: the group has not committed a position.
    #[error("{topic}-{partition}: no committed offset and auto.offset.reset is none")]
    NoOffset {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: i32,
    },
    /// Poll again: the offset was not committed, because it would skip records of the new topic.
    #[error(
        "{topic}-{partition}: cannot commit offset {offset}, because the topic was recreated after it was read"
    )]
    TopicRecreated {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: i32,
        /// The offset in the deleted topic.
        offset: i64,
    },
    /// Seek past it, or repair the log: a fetched batch is damaged.
    #[error("{topic}-{partition}: batch at offset {offset} is damaged: {reason}")]
    CorruptBatch {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: i32,
        /// First offset of the batch.
        offset: i64,
        /// What is wrong with it.
        reason: String,
    },
    /// Raise the limit, or seek past the records.
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
    /// Raise the limit, or seek past the batch: the response to a fetch is too large.
    #[error(
        "{node} answered {request} with {bytes} bytes, more than headwater.receive.bytes.max={bytes_max}"
    )]
    FetchTooLarge {
        /// Describes the fetch, with its partitions if they are known.
        request: String,
        /// Address or id of the node.
        node: String,
        /// The size of the response.
        bytes: usize,
        /// The value of the setting.
        bytes_max: usize,
    },
    /// Fix the call: it is not valid with this argument or in this state.
    #[error("{0}")]
    Misuse(Explanation),
    /// Create a new client: this one is closed.
    #[error("the client is closed")]
    Closed,
    /// Fix the setting.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Abort the transaction and repeat its work in a new one: part of it failed.
    #[error("{}", self.explain())]
    TransactionFailed(#[source] Box<ClientError>),
    /// Produce the record again if it is still needed: its transaction was aborted before the record was sent.
    #[error("the transaction was aborted before the record was sent")]
    TransactionAborted,
    /// Create a new producer, unless another instance took over on purpose: this one is unusable.
    #[error("{}", self.explain())]
    ProducerFailed(#[source] Box<ClientError>),
    /// Poll more often or raise `max.poll.interval.ms`: the consumer left its group.
    #[error("no poll for {0:?} (max.poll.interval.ms), so the consumer left its group")]
    PolledTooLate(Duration),
}

/// A Metadata response has no message, so it cannot say which rule a name breaks.
const TOPIC_NAME_RULES: &str = "a topic name has up to 249 ASCII letters, digits, `.`, `_` and `-`, and is not that \
    of an internal topic; it must differ from other names in more than `.` and `_`, and on Windows and macOS in more \
    than case";

/// For the same reason, a Metadata response cannot say why a topic was not created automatically.
const AUTOMATIC_CREATION: &str = "create the topic explicitly to see the reason, such as a limit on topics, or a folder \
    with the name of a partition in the data directory";

/// A broker only reports the range of timestamps that it accepts.
const TIMESTAMP_RULES: &str = "timestamps are milliseconds since 1970: check their unit and the clocks, or raise the \
    topic's `message.timestamp.after.max.ms` or `message.timestamp.before.max.ms`";

impl Explain for ClientError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Authentication { node, reason, .. } => reason.context(&format!("cannot connect to {node}")),
            Self::NoToken { node, reason } => reason.context(&format!("cannot log in at {node}")),
            Self::Rejected { code, subject, message } => {
                let reason = match message.as_deref().filter(|line| !line.is_empty()) {
                    Some(line) => Explanation::received(line),
                    None if *code == ErrorCode::InvalidTopicException => {
                        code.message().with_hint(TOPIC_NAME_RULES)
                    }
                    None if *code == ErrorCode::PolicyViolation => {
                        code.message().with_hint(AUTOMATIC_CREATION)
                    }
                    None => Explanation::received(code.message()),
                };
                let hint = (*code == ErrorCode::InvalidTimestamp).then_some(TIMESTAMP_RULES);
                reason.between(&format!("{subject}: {} (", code.name()), ")").and_hint(hint)
            }
            Self::Unsupported { node, feature, hint } => {
                format!("{node} does not support {feature}").explain().and_hint(*hint)
            }
            Self::OutcomeUnknown(conflict) => format!(
                "the outcome is unknown: a response was lost, and the repeated call may have met its own effect: {}",
                conflict.explain().message()
            )
            .with_hint("with the permission `describe`, the client can tell these cases apart"),
            Self::Advertised(error) => error.explain(),
            Self::WrongCluster(error) => error.explain(),
            Self::TooLarge(error) => error.explain(),
            Self::Misuse(error) => error.explain(),
            Self::Config(error) => error.explain(),
            Self::TransactionFailed(cause) => cause.context("the transaction can only be aborted"),
            Self::ProducerFailed(cause) => {
                cause.context("the transactional producer failed, create a new one")
            }
            _ => self.to_string().into(),
        }
    }
}

impl ClientError {
    /// Creates the error for a request about `subject` that the broker rejected.
    pub fn rejected(code: ErrorCode, subject: impl Into<String>) -> Self {
        Self::Rejected { code, subject: subject.into(), message: None }
    }

    /// Adds the partitions of a fetch to an error of its connection, which does not know them.
    #[must_use]
    pub fn in_fetch_of(mut self, partitions: &mut dyn Iterator<Item = &TopicPartition>) -> Self {
        if let Self::FetchTooLarge { request, .. } = &mut self {
            let mut names = Vec::from_iter(partitions.take(NAMED_PARTITIONS_MAX).map(ToString::to_string));
            if partitions.next().is_some() {
                names.push("…".to_owned());
            }
            *request = format!("a fetch of {}", names.join(", "));
        }
        self
    }

    /// Returns `Ok` for code 0 and [`Rejected`](Self::Rejected) for all others.
    pub fn check(code: i16, subject: impl FnOnce() -> String) -> Result<(), Self> {
        Self::check_with(code, None, subject)
    }

    /// Like [`check`](Self::check), with the broker's error message.
    pub(crate) fn check_with(
        code: i16,
        message: Option<&str>,
        subject: impl FnOnce() -> String,
    ) -> Result<(), Self> {
        match ErrorCode::from_wire(code) {
            ErrorCode::None => Ok(()),
            code => Err(Self::Rejected { code, subject: subject(), message: message.map(str::to_owned) }),
        }
    }

    /// Returns Kafka's error code, if the broker sent one or Kafka's clients define one for this error.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Rejected { code, .. } => Some(*code),
            Self::Authentication { code, .. } => *code,
            Self::Unreachable { .. } | Self::Disconnected { .. } => Some(ErrorCode::NetworkException),
            Self::NoToken { .. } => Some(ErrorCode::NetworkException),
            Self::Advertised(_) => Some(ErrorCode::NetworkException),
            Self::TimedOut { .. } => Some(ErrorCode::RequestTimedOut),
            Self::Unsupported { .. } => Some(ErrorCode::UnsupportedVersion),
            Self::OffsetOutOfRange { .. } => Some(ErrorCode::OffsetOutOfRange),
            Self::TopicRecreated { .. } => Some(ErrorCode::UnknownTopicId),
            Self::CorruptBatch { .. } => Some(ErrorCode::CorruptMessage),
            Self::TooLarge(_) | Self::FetchTooLarge { .. } => Some(ErrorCode::MessageTooLarge),
            Self::TransactionFailed(cause) | Self::ProducerFailed(cause) => cause.code(),
            _ => None,
        }
    }

    /// Returns whether the same call may succeed later.
    pub fn retriable(&self) -> bool {
        match self {
            // The log of the partition is damaged.
            Self::Rejected { code: ErrorCode::CorruptMessage, .. } => false,
            Self::Rejected { code, .. } => code.is_retriable(),
            Self::Advertised(broker) => !broker.affects_all,
            Self::NoToken { .. } => true,
            Self::Unreachable { .. } | Self::Disconnected { .. } | Self::TimedOut { .. } => true,
            _ => false,
        }
    }

    /// Returns whether the producer or consumer that reported this error is unusable from now on.
    pub fn fatal(&self) -> bool {
        match self {
            Self::Closed | Self::ProducerFailed(_) => true,
            Self::Rejected { code, .. } => matches!(
                code,
                ErrorCode::FencedInstanceId
                    | ErrorCode::UnreleasedInstanceId
                    | ErrorCode::UnsupportedAssignor
                    | ErrorCode::ProducerFenced
                    | ErrorCode::InconsistentGroupProtocol
                    | ErrorCode::UnsupportedForMessageFormat
            ),
            _ => false,
        }
    }

    /// Returns whether the ACLs do not allow the request. Later calls try again, unless the error is also fatal.
    pub fn is_authorization(&self) -> bool {
        matches!(
            self.code(),
            Some(
                ErrorCode::TopicAuthorizationFailed
                    | ErrorCode::GroupAuthorizationFailed
                    | ErrorCode::ClusterAuthorizationFailed
                    | ErrorCode::TransactionalIdAuthorizationFailed
            )
        )
    }

    /// Returns whether a connection or a permission is refused. Background tasks report that at once, and keep trying.
    pub(crate) fn is_denial(&self) -> bool {
        self.is_refused_connection() || self.is_authorization()
    }

    /// Returns whether a broker has refused this client, or this client the broker, until someone fixes the cause.
    pub(crate) fn is_refused_connection(&self) -> bool {
        matches!(self, Self::Authentication { .. } | Self::WrongCluster(_) | Self::Advertised(_))
            && !self.retriable()
    }

    /// Returns whether to retry when `waited` has passed since the first attempt.
    pub(crate) fn is_worth_retrying(&self, waited: Duration) -> bool {
        self.retriable() && (waited < UNKNOWN_TOPIC_RETRY_MAX || !self.is(ErrorCode::UnknownTopicOrPartition))
    }

    pub(crate) fn is_authentication(&self) -> bool {
        matches!(self, Self::Authentication { .. })
    }

    /// Returns whether the broker rejected the request with this code.
    pub fn is(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Rejected { code: own, .. } if *own == code)
    }

    /// Returns whether a call that creates a topic has found one, whoever has created it.
    pub fn is_existing_topic(&self) -> bool {
        match self {
            Self::OutcomeUnknown(conflict) => conflict.is_existing_topic(),
            _ => self.is(ErrorCode::TopicAlreadyExists),
        }
    }
}

/// Why `produce` did not accept a record.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ProduceError {
    /// Wait with [`Producer::ready`](crate::Producer::ready), then call again: there is no free memory or no metadata
    /// yet. Nothing was appended.
    #[error("would block: {0}")]
    WouldBlock(Blocked),
    /// Send a smaller record or raise `setting`: this record is too large.
    #[error("the record for topic {topic} has {size} bytes, more than {setting}={limit}")]
    RecordTooLarge {
        /// The topic. The record has no partition yet.
        topic: Arc<str>,
        /// Size in bytes of a batch with only this record.
        size: usize,
        /// The limit.
        limit: usize,
        /// The setting that defines the limit.
        setting: &'static str,
    },
    /// Choose another partition.
    #[error("topic {topic} has {count} partitions, there is no partition {partition}")]
    NoSuchPartition {
        /// The topic.
        topic: Arc<str>,
        /// The requested partition.
        partition: i32,
        /// How many partitions the topic has.
        count: usize,
    },
    /// Fix the record: it cannot be encoded.
    #[error("the record cannot be encoded: {0}")]
    Invalid(String),
    /// Check the inner error: the topic is not writable, or the producer is unusable.
    #[error(transparent)]
    Failed(ClientError),
}

impl Explain for ProduceError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Failed(error) => error.explain(),
            _ => self.to_string().into(),
        }
    }
}

/// What a record waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blocked {
    /// The partitions of the topic are not known yet.
    Metadata,
    /// `buffer.memory` is used up by records that are not delivered yet.
    Memory,
}

impl std::fmt::Display for Blocked {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Metadata => "the partitions of the topic are not known yet",
            Self::Memory => "buffer.memory is used up by records that are not delivered yet",
        })
    }
}

impl ProduceError {
    /// Returns Kafka's error code, if there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::RecordTooLarge { .. } => Some(ErrorCode::MessageTooLarge),
            Self::NoSuchPartition { .. } => Some(ErrorCode::UnknownTopicOrPartition),
            Self::Failed(error) => error.code(),
            _ => None,
        }
    }

    /// Returns whether the same call may succeed later.
    pub fn retriable(&self) -> bool {
        match self {
            Self::WouldBlock(_) => true,
            Self::Failed(error) => error.retriable(),
            _ => false,
        }
    }

    /// Returns whether the producer is unusable from now on.
    pub fn fatal(&self) -> bool {
        matches!(self, Self::Failed(error) if error.fatal())
    }
}

impl From<ProduceError> for ClientError {
    fn from(error: ProduceError) -> Self {
        match error {
            ProduceError::Failed(error) => error,
            ProduceError::RecordTooLarge { .. } => Self::Rejected {
                code: ErrorCode::MessageTooLarge,
                message: Some(error.to_string()),
                subject: "produce".into(),
            },
            other => Self::Misuse(other.explain()),
        }
    }
}

/// A broker that a client has never reached at the address that it advertises.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.explain())]
pub struct UnreachableBroker {
    /// The address of the bootstrap server.
    pub bootstrap: String,
    /// The node id of the broker.
    pub node: i32,
    /// Its advertised address.
    pub address: String,
    /// Why the connection failed.
    pub reason: String,
    /// Whether the cluster answers, but none of its advertised addresses does.
    pub affects_all: bool,
}

impl Explain for UnreachableBroker {
    fn explain(&self) -> Explanation {
        let Self { bootstrap, node, address, reason, affects_all } = self;
        let cause = match affects_all {
            true => "the cluster answers, but none of the addresses that it advertises works from here",
            false => "the broker may be down, or its address may not work from here",
        };
        format!(
            "cannot reach {address}, which the cluster at {bootstrap} advertises for broker {node}: {reason}"
        )
        .with_hint(&format!(
            "{cause}; behind a tunnel or a port-forward, forward each broker and give the client setting \
                 `headwater.address.map` an entry `{address}=HOST:PORT` for each; otherwise fix \
                 `advertised.listeners` of the cluster"
        ))
    }
}

/// The broker at an address belongs to another cluster than the bootstrap server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.explain())]
pub struct WrongCluster {
    /// The address of the bootstrap server.
    pub bootstrap: String,
    /// The cluster id of the bootstrap server, if it reports one.
    pub expected_id: Option<String>,
    /// The address of the refused broker.
    pub address: String,
    /// The cluster id of the refused broker, if it reports one.
    pub found_id: Option<String>,
}

impl WrongCluster {
    /// Returns the retriable error for an address that may only be outdated.
    pub(crate) fn as_unreachable(&self) -> ClientError {
        let expected = describe_id(&self.expected_id);
        let found = describe_id(&self.found_id);
        let reason = format!("it belongs to another cluster ({found}) than {} ({expected})", self.bootstrap);
        ClientError::Unreachable { node: self.address.clone(), reason }
    }
}

impl Explain for WrongCluster {
    fn explain(&self) -> Explanation {
        let Self { bootstrap, address, .. } = self;
        let expected = describe_id(&self.expected_id);
        let found = describe_id(&self.found_id);
        format!(
            "the cluster at {bootstrap} ({expected}) advertises {address}, but a broker of another cluster ({found}) \
             answers there"
        )
        .with_hint(&format!(
            "set `advertised.listeners` of the cluster at {bootstrap} to addresses that reach it from here; with a \
             tunnel or a container, give the client setting `headwater.address.map` an entry `{address}=HOST:PORT`"
        ))
    }
}

fn describe_id(cluster_id: &Option<String>) -> String {
    cluster_id.as_ref().map_or_else(|| "no id".to_owned(), |id| format!("id {id}"))
}

/// A batch, or a record with its headers, exceeds `headwater.decoded.bytes.max`. It is not necessarily damaged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.explain())]
pub struct TooLarge {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// The offsets that cannot be read.
    pub offsets: std::ops::Range<i64>,
    /// The value of the setting.
    pub bytes_max: usize,
}

impl Explain for TooLarge {
    fn explain(&self) -> Explanation {
        let Self { topic, partition, offsets, bytes_max } = self;
        format!(
            "{topic}-{partition}: the records at offset {} expand to more than {bytes_max} bytes",
            offsets.start
        )
        .with_hint(&format!(
            "raise the client setting `headwater.decoded.bytes.max`, or continue at offset {}",
            offsets.end
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_topics_are_retried_briefly_and_leader_changes_without_a_limit() {
        let unknown = ClientError::rejected(ErrorCode::UnknownTopicOrPartition, "topic t");
        let moving = ClientError::rejected(ErrorCode::NotLeaderOrFollower, "t-0");
        let soon = Duration::from_millis(100);
        let late = Duration::from_secs(50);
        assert!(unknown.is_worth_retrying(soon) && !unknown.is_worth_retrying(late));
        assert!(moving.is_worth_retrying(soon) && moving.is_worth_retrying(late));
        assert!(!ClientError::Closed.is_worth_retrying(soon));
    }
}
