//! The messages between the controllers of different nodes.
//!
//! ```text
//!   message := kind u8 | body
//!     QUORUM   raft's messages, see `quorum::message`
//!     COMMAND  request id, command            ──▶ Outcome
//!     SESSION  heartbeat of a broker          ──▶ SessionReply
//!     PROBE    is there a process?            ──▶ whether its broker has registered
//!     DESCRIBE the state of the quorum        ──▶ QuorumView, if the node leads
//!     HISTORY  node id of the sender          ──▶ what the node knows, see `quorum::vote_guard`
//! ```
//!
//! The broker sends these bytes over its own connections and has already checked the cluster id.

use std::time::Duration;

use bytes::Bytes;
use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use crate::command::{self, RequestId};
use crate::error::ProposeError;

/// A raft message follows.
pub(crate) const QUORUM: u8 = 1;
const COMMAND: u8 = 2;
const SESSION: u8 = 3;
const PROBE: u8 = 4;
const DESCRIBE: u8 = 5;
const HISTORY: u8 = 6;

/// Checks whether a process listens at an address. Any answer means that it does.
pub(crate) const PROBE_MESSAGE: Bytes = Bytes::from_static(&[PROBE]);
/// The answer to a probe once the process has registered its broker.
pub(crate) const REGISTERED: Bytes = Bytes::from_static(&[1]);
/// Asks the leader for the state of the quorum.
pub(crate) const DESCRIBE_MESSAGE: Bytes = Bytes::from_static(&[DESCRIBE]);

/// Why a message from another controller cannot be answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The sender runs another version, or is not a controller.
    #[error("a malformed message from another controller: {0}")]
    Malformed(String),
    /// The message is for a member that had this address before.
    #[error("a message for quorum member {expected} reached member {found}")]
    WrongMember {
        /// The raft id in the message.
        expected: u64,
        /// The raft id of this node.
        found: u64,
    },
    /// This controller has stopped.
    #[error("the controller has stopped: {0}")]
    Stopped(String),
}

/// A forwarded command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Forwarded {
    pub(crate) request_id: RequestId,
    /// Encoded separately, so that a command of a newer version can be distinguished from a malformed message.
    pub(crate) command: Vec<u8>,
}

/// The response to a command that was forwarded to the presumed leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// The command was executed. The reply is valid for every image from `index` on.
    Done { index: u64, reply: Vec<u8> },
    /// The command failed, or its result is unknown.
    Failed(ProposeError),
}

/// A broker's heartbeat, sent to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) node_id: i32,
    pub(crate) epoch: i64,
    /// The index of the broker's metadata.
    pub(crate) metadata_index: u64,
}

/// The leader's response to a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SessionReply {
    /// The session continues.
    Alive,
    /// The session is not extended, because the broker's metadata is outdated.
    Outdated,
    /// Another incarnation has registered, or the broker was removed.
    Replaced,
    /// This node does not lead the quorum.
    NotLeader,
}

/// The state of the metadata quorum, as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumView {
    /// Node id of the leader.
    pub leader: i32,
    /// The leader's term.
    pub term: u64,
    /// Index after the last committed entry.
    pub committed_end: u64,
    /// All members, by raft id.
    pub members: Vec<MemberProgress>,
}

/// What the leader of the quorum knows about a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProgress {
    /// Its node id. While a lost machine is being replaced, two members have the same one.
    pub node_id: i32,
    /// The id of its metadata directory.
    pub directory_id: Uuid,
    /// Whether it votes; otherwise it only receives the log.
    pub is_voter: bool,
    /// Index after the last entry that it has; `None` if unknown.
    pub log_end: Option<u64>,
    /// Time since its last response; `None` if it has not responded to this leader.
    pub silent_for: Option<Duration>,
}

/// A message other than raft's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Message {
    Quorum(Bytes),
    Command(Forwarded),
    Session(Session),
    Probe,
    Describe,
    History(i32),
}

fn encode<T: Serialize>(kind: u8, body: &T) -> Result<Bytes, ProposeError> {
    let mut message = command::encode(body)?;
    message.insert(0, kind);
    Ok(message.into())
}

impl Forwarded {
    pub(crate) fn encode(&self) -> Result<Bytes, ProposeError> {
        encode(COMMAND, self)
    }
}

impl Session {
    pub(crate) fn encode(&self) -> Result<Bytes, ProposeError> {
        encode(SESSION, self)
    }
}

/// Returns the message with which the node `node_id` asks what another node knows about its past.
pub(crate) fn history_message(node_id: i32) -> Result<Bytes, ProposeError> {
    encode(HISTORY, &node_id)
}

/// Decodes a message of another controller.
pub(crate) fn decode(message: &Bytes) -> Result<Message, PeerError> {
    let malformed = || PeerError::Malformed("unknown kind or version".to_owned());
    let (kind, body) = message.split_first().ok_or_else(malformed)?;
    match *kind {
        QUORUM => Ok(Message::Quorum(message.slice(1..))),
        COMMAND => command::decode(body).map(Message::Command).ok_or_else(malformed),
        SESSION => command::decode(body).map(Message::Session).ok_or_else(malformed),
        PROBE => Ok(Message::Probe),
        DESCRIBE => Ok(Message::Describe),
        HISTORY => command::decode(body).map(Message::History).ok_or_else(malformed),
        _ => Err(malformed()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip() {
        let session = Session { node_id: 3, epoch: 77, metadata_index: 5 };
        assert_eq!(decode(&session.encode().unwrap()), Ok(Message::Session(session)));
        let forwarded = Forwarded { request_id: RequestId::ZERO, command: vec![1, 2] };
        assert_eq!(decode(&forwarded.encode().unwrap()), Ok(Message::Command(forwarded)));
        assert_eq!(decode(&Bytes::from_static(&[QUORUM, 5])), Ok(Message::Quorum(Bytes::from_static(&[5]))));
        for bytes in [&[][..], &[9], &[COMMAND], &[SESSION, 200, 1]] {
            assert!(decode(&Bytes::copy_from_slice(bytes)).is_err(), "{bytes:?}");
        }
    }
}
