//! The hints of exceptions: what to do about the error, in terms of the Python API.
//!
//! The client crate is independent of Python; its own messages only name Kafka's settings.

use headwater_client::{ClientError, ProducerConfig};
use headwater_env::{LockError, descriptors};
use headwater_error::{Explain, Explanation, nearest};
use headwater_protocol::ErrorCode;

use crate::broker::embedded;

/// Returns a "did you mean" suggestion for an unknown `name`, or an empty string if no known name is similar.
pub(crate) fn did_you_mean(name: &str, known: &[String]) -> String {
    let similar = nearest(name, known.iter().map(String::as_str));
    similar.map(|suggestion| format!(" (did you mean {suggestion:?}?)")).unwrap_or_default()
}

/// Returns how to use the broker of another process that has locked a directory, if it has an address.
pub(crate) fn connect_to_holder(error: &LockError) -> Option<String> {
    let LockError::Held { holder, path } = error else { return None };
    let address = headwater_cli::address_of(holder, path)?;
    Some(format!(
        "its broker is running, so pass its address to the clients, as in `headwater.Producer({address:?})`"
    ))
}

/// Explains an error of the client, with the hint for Python.
pub(crate) fn of_client(error: &ClientError) -> Explanation {
    error.explain().and_hint(local_cause(error).as_deref().or_else(|| general(error)))
}

/// Returns a problem in this process that can explain a missing leader, a timeout or a failed connection.
pub(crate) fn local_cause(error: &ClientError) -> Option<String> {
    use ErrorCode as Code;
    let (Code::LeaderNotAvailable
    | Code::NotLeaderOrFollower
    | Code::CoordinatorNotAvailable
    | Code::KafkaStorageError
    | Code::RequestTimedOut
    | Code::NetworkException) = error.code()?
    else {
        return None;
    };
    let of_broker = embedded::running().into_iter().find_map(|(broker, handle)| {
        let stopped = handle.failure().map(|failure| format!("has stopped: {failure}"));
        let problem = stopped.or_else(|| Some(handle.creation_failure()?.to_string()))?;
        Some(format!("the broker on {} in this process {problem}", broker.directory.display()))
    });
    let of_process = descriptors::limit().filter(|_| descriptors::are_exhausted()).map(|limit| {
        format!("this process has reached its limit of {limit} open files: close some, or raise `ulimit -n`")
    });
    match (of_broker, of_process) {
        (Some(first), Some(second)) => Some(format!("{first}; {second}")),
        (first, second) => first.or(second),
    }
}

fn general(error: &ClientError) -> Option<&'static str> {
    match error {
        _ if error.is_authorization() => {
            Some("an administrator can allow this with Admin.create_acls() or `headwater acl allow`")
        }
        ClientError::Unreachable { .. } => {
            Some("is a broker running there? `headwater start` or headwater.Broker(listen=…) starts one")
        }
        ClientError::Disconnected { .. } => Some("try again, and check the broker if it happens again"),
        ClientError::TimedOut { .. } => {
            Some("try again, allow more time, or check that the broker is running")
        }
        ClientError::OffsetOutOfRange { .. } => Some(
            "seek() to an offset from beginning_offsets() to end_offsets(), or set auto_offset_reset=\"earliest\"",
        ),
        ClientError::NoOffset { .. } => {
            Some("seek() before the first poll, or set auto_offset_reset=\"earliest\" or \"latest\"")
        }
        ClientError::TopicRecreated { .. } => {
            Some("poll again to read the new topic, and commit the offsets of its records")
        }
        ClientError::CorruptBatch { .. } => Some(
            "stop the server and run `headwater repair` to skip the damage; a Consumer can also seek() past it",
        ),
        ClientError::PolledTooLate(_) => Some("poll more often, or raise max_poll_interval_ms"),
        ClientError::Closed => Some("create a new one"),
        ClientError::Rejected { code, .. } => of_code(*code),
        ClientError::TransactionFailed(cause) | ClientError::ProducerFailed(cause) => general(cause),
        _ => None,
    }
}

fn of_code(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::UnknownTopicOrPartition => UNKNOWN_TOPIC,
        ErrorCode::TopicAlreadyExists => {
            "exist_ok=True keeps it as it is, and Admin.delete_topics() deletes it"
        }
        ErrorCode::GroupIdNotFound => "Admin.list_groups() lists the groups",
        ErrorCode::NonEmptyGroup => "close its consumers first; Admin.describe_group() shows them",
        ErrorCode::UnknownMemberId
        | ErrorCode::IllegalGeneration
        | ErrorCode::StaleMemberEpoch
        | ErrorCode::RebalanceInProgress => {
            "the group rebalanced: call poll() to rejoin, uncommitted records are redelivered"
        }
        ErrorCode::InvalidReplicationFactor => {
            "leave replication_factor out for the broker's default, or start more brokers"
        }
        ErrorCode::InvalidConfig => {
            "describe_topic_config(), describe_broker_config() and describe_group_config() of Admin show the settings"
        }
        ErrorCode::OffsetOutOfRange => "Admin.list_offsets() returns the first and the last offset",
        ErrorCode::MessageTooLarge => {
            r#"raise the topic's limit with `Admin.alter_topic_config(TOPIC, {"max.message.bytes": BYTES})`"#
        }
        ErrorCode::LeaderNotAvailable | ErrorCode::NotLeaderOrFollower => "try again in a moment",
        ErrorCode::ProducerFenced => {
            "create a new Producer to take over the transactional_id, and use a different one in each process"
        }
        ErrorCode::SecurityDisabled => "ACLs need the setting authorizer.class.name on every broker",
        ErrorCode::ThrottlingQuotaExceeded => {
            "try again later, or raise default_api_timeout_ms to wait longer"
        }
        ErrorCode::UnsupportedVersion => "this feature needs a newer broker",
        _ => return None,
    })
}

/// Returns every change that a record of `size` bytes needs. The producer does not know the limit of the topic.
pub(crate) fn larger_record(topic: &str, size: usize, config: &ProducerConfig) -> String {
    // The next record is often a little larger.
    let limit = (size + size / 4).next_multiple_of(1_000_000);
    let settings = [("max_request_size", config.max_request_size), ("buffer_memory", config.buffer_memory)];
    let too_low = settings.iter().filter(|(_, current)| *current < size);
    let arguments: Vec<String> = too_low.map(|(name, _)| format!("{name}={limit}")).collect();
    format!(
        "create the Producer with `{}`, and unless the topic already allows that much, call \
         `Admin.alter_topic_config({topic:?}, {{\"max.message.bytes\": {limit}}})`",
        arguments.join(", ")
    )
}

/// The hint for a value that does not fit its schema.
pub(crate) const BAD_VALUE: &str =
    "`bad_rows=\"column\"` keeps such a value in the column __value_raw, with the reason in __value_error";

/// The hint for an unknown topic.
pub(crate) const UNKNOWN_TOPIC: &str =
    "Admin.list_topics() lists the topics, Admin.create_topic() creates one";
