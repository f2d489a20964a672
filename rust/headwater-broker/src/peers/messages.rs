//! Headwater's own messages between nodes, sent in the body of `Peer` requests. They are encoded with postcard after a
//! version byte, except for messages of the controller, which have their own format.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use headwater_record::Uuid;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The version of the encoding. Released structures never change.
const VERSION: u8 = 1;

/// The type of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A message between controllers.
    Controller,
    /// [`Hello`], answered with a `Hello`.
    Hello,
    /// [`TransactionCheck`], answered with a `Result<(), i16>` that contains a Kafka error code.
    Transaction,
    /// [`RecordsRequest`], answered with an `Option<RecordsResponse>`.
    Records,
    /// A `JoiningNode` that wants to join the cluster, answered with its `Membership` or a `JoinError`.
    Join,
    /// The `BrokerRegistration` of a member that does not know the leader, answered with a `Result<i64, BrokerError>`.
    Register,
    /// Answered with the node's `Standing` in the metadata quorum.
    Standing,
    /// Like `Join`, for a node that was a member before the quorum was recovered.
    Rejoin,
    /// Topic ids and partition indexes, and the `Candidates`. Answered with the ends of the logs, or `None` while they
    /// are being opened.
    LogEnds,
    /// The chain that the sender wants to use as a server, answered with a `Result<(), String>`: whether it is trusted.
    Certificate,
    /// A `Message` about share groups, answered with an `Answer`.
    Share,
    /// Answered with [`Vitals`].
    Vitals,
    /// The `Step`s of a recovery point, answered with a `Result<Vec<Found>, String>`.
    RecoveryPoint,
    /// Any bytes, answered with the same.
    Echo,
    /// A `PositionsRequest`, answered with the known positions of the group.
    Positions,
    /// [`FlushReport`], with an empty answer.
    Flushed,
}

impl Kind {
    const ALL: [Kind; 16] = [
        Kind::Controller,
        Kind::Hello,
        Kind::Join,
        Kind::Register,
        Kind::Transaction,
        Kind::Standing,
        Kind::Rejoin,
        Kind::LogEnds,
        Kind::Records,
        Kind::Certificate,
        Kind::Share,
        Kind::Vitals,
        Kind::RecoveryPoint,
        Kind::Echo,
        Kind::Positions,
        Kind::Flushed,
    ];

    pub(crate) fn code(self) -> i8 {
        match self {
            Kind::Controller => 1,
            Kind::Hello => 2,
            Kind::Join => 3,
            Kind::Records => 10,
            Kind::Transaction => 4,
            Kind::Register => 5,
            Kind::Standing => 16,
            Kind::Rejoin => 17,
            Kind::LogEnds => 6,
            Kind::Certificate => 18,
            Kind::Share => 19,
            Kind::Vitals => 20,
            Kind::RecoveryPoint => 21,
            Kind::Echo => 22,
            Kind::Positions => 23,
            Kind::Flushed => 24,
        }
    }

    pub(crate) fn from_code(code: i8) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.code() == code)
    }
}

/// Identifies a node to others that search for a cluster, or that know several addresses of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// A random id of the process. A node recognizes itself by it.
    pub(crate) incarnation: Uuid,
    /// The cluster that it belongs to, if any.
    pub(crate) cluster_id: Option<Uuid>,
    /// Its id in that cluster.
    pub(crate) node_id: Option<i32>,
    /// The addresses at which it searches for a cluster, sorted.
    pub(crate) addresses: Vec<String>,
}

/// What a node has measured about itself, so that the others can compare themselves with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Vitals {
    /// The clock of its machine, in milliseconds since the Unix epoch.
    pub(crate) wall_ms: i64,
    /// The time that it has seen to pass; `None` until it knows the time.
    pub(crate) seen_ms: Option<i64>,
    /// Its longest recent flush; `None` right after its start.
    pub(crate) flush_time: Option<Duration>,
    /// Whether it should leave its partitions to others, because its disk is slow.
    pub(crate) has_slow_disk: bool,
    /// The nodes that have not answered it for a few seconds.
    pub(crate) unreached: Vec<i32>,
    /// The nodes that answer it, but with which replication makes no progress.
    pub(crate) stalled: Vec<(i32, Stall)>,
}

/// What has made no progress between two nodes, as seen by the one that has waited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Stall {
    /// The metadata that it sends.
    Metadata,
    /// The records that it fetches.
    Fetch,
}

/// Sent by the leader of partitions to a transaction coordinator, to check that a producer may write to them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransactionCheck {
    pub(crate) transactional_id: String,
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    /// Topic names and partition indexes.
    pub(crate) partitions: Vec<(String, i32)>,
    /// Whether to add the partitions to the transaction. Otherwise they must already be in it.
    pub(crate) joins: bool,
}

/// Sent by a follower to a leader after a flush.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FlushReport {
    /// The epoch of the follower's registration.
    pub(crate) broker_epoch: i64,
    pub(crate) replicas: Vec<FlushedReplica>,
}

/// How far a follower has flushed one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FlushedReplica {
    pub(crate) topic_id: Uuid,
    pub(crate) partition: i32,
    /// The epoch of the leader that it follows.
    pub(crate) leader_epoch: i32,
    /// Everything below this offset is on stable storage.
    pub(crate) flushed: i64,
    /// The epoch of its last record, as in a fetch.
    pub(crate) last_epoch: i32,
}

/// Sent by a damaged replica to another replica, to copy or check a part of its log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordsRequest {
    pub(crate) topic_id: Uuid,
    pub(crate) partition: i32,
    pub(crate) offsets: Range<i64>,
    /// From the previous response, or 0.
    pub(crate) cursor: u64,
    /// Whether to send the batches. Otherwise they are only checked.
    pub(crate) wants_bytes: bool,
}

/// The first intact batches of a [`RecordsRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordsResponse {
    /// The start and the end of the log.
    pub(crate) offsets: Range<i64>,
    /// Whether the log is open. Otherwise its end may be missing.
    pub(crate) is_open: bool,
    /// The batches are intact and complete up to this offset.
    pub(crate) next_offset: i64,
    pub(crate) cursor: u64,
    pub(crate) bytes: Vec<u8>,
}

/// Encodes the body of a message.
pub(crate) fn encode<T: Serialize>(value: &T) -> Bytes {
    let mut bytes = vec![VERSION];
    // Cannot fail: it writes to memory, and postcard supports all types used here.
    postcard::to_extend(value, &mut bytes).map(|()| Bytes::from(bytes)).unwrap_or_default()
}

/// Decodes the output of [`encode`]. Returns `None` for anything else.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    match bytes {
        [VERSION, body @ ..] => postcard::from_bytes(body).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip() {
        let hello = Hello {
            incarnation: Uuid::from_bytes([3; 16]),
            cluster_id: None,
            node_id: None,
            addresses: vec!["a:9092".to_owned()],
        };
        assert_eq!(decode(&encode(&hello)), Some(hello));
        assert_eq!(decode::<Hello>(&[]), None);
        assert_eq!(decode::<Hello>(&[VERSION, 255, 255]), None);
        for kind in Kind::ALL {
            assert_eq!(Kind::from_code(kind.code()), Some(kind));
        }
    }
}
