//! Requests to a transaction coordinator, its replies, and the effects that it requests.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use headwater_record::TopicPartition;

use super::error::TransactionError;
use super::state::TransactionState;
use crate::shard::{Name, Producer};

/// A request to the coordinator of a transactional id.
#[derive(Debug, Clone, PartialEq)]
pub enum TransactionRequest {
    /// Changes the state of a transactional id. Answered with [`TransactionReply::Changed`], possibly only after a
    /// transaction that is ending has ended.
    Change(ChangeRequest),
    /// Is this partition in the open transaction? Answered with [`TransactionReply::Verified`].
    Verify(VerifyRequest),
    /// The markers of an [`EndingTransaction`] are written. Answered with [`TransactionReply::Ended`].
    Ended {
        /// The transactional id.
        id: Name,
        /// The revision from the [`EndingTransaction`].
        revision: u64,
    },
    /// DescribeTransactions, one id. Answered with [`TransactionReply::Described`].
    Describe(Name),
    /// ListTransactions. Answered with [`TransactionReply::Listed`].
    List(Arc<ListRequest>),
    /// Lets the open transactions of these principals time out now. Answered with [`TransactionReply::Ended`].
    TimeOut(Arc<[String]>),
    /// Makes new commits wait, for a pause with this id. Answered with [`TransactionReply::Paused`], as are the next
    /// two.
    PauseCommits(u64),
    /// Asks again whether the commits from before the pause are complete.
    CheckCommits(u64),
    /// Ends the pause.
    ResumeCommits(u64),
}

/// The answer to a [`TransactionRequest`].
#[derive(Debug, Clone, PartialEq)]
pub enum TransactionReply {
    /// To [`TransactionRequest::Change`]: the producer id and epoch that the client must use from now on.
    Changed(Result<Producer, TransactionError>),
    /// To [`TransactionRequest::Verify`].
    Verified(Result<(), TransactionError>),
    /// To [`TransactionRequest::Ended`] and [`TransactionRequest::TimeOut`].
    Ended,
    /// To [`TransactionRequest::Describe`]; `None` when there is no such id.
    Described(Option<DescribedTransaction>),
    /// To [`TransactionRequest::List`].
    Listed(Vec<ListedTransaction>),
    /// Whether no commit was decided since the pause began, and all earlier ones have all their markers.
    Paused(bool),
}

/// A change to the state of a transactional id.
#[derive(Debug, Clone, PartialEq)]
pub struct ChangeRequest {
    /// The transactional id.
    pub id: Name,
    /// The change.
    pub change: Change,
    /// An unused producer id, in case a new one is needed; see [`TransactionError::NeedsProducerId`].
    pub fresh_id: Option<i64>,
}

/// The changes that a producer can request.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// InitProducerId: a new producer takes over the id, or the current one requests a new epoch.
    Init {
        /// The transaction timeout in milliseconds.
        timeout_ms: i32,
        /// The current producer id and epoch, if the producer already has them (KIP-360).
        known: Option<Producer>,
    },
    /// AddPartitionsToTxn and AddOffsetsToTxn. Starts a transaction if none is open.
    AddPartitions {
        /// The producer.
        producer: Producer,
        /// The partitions that it is about to write to.
        partitions: BTreeSet<TopicPartition>,
        /// The transaction protocol version of the producer.
        version: TransactionVersion,
    },
    /// EndTxn.
    End {
        /// The producer.
        producer: Producer,
        /// Whether to commit or to abort.
        commit: bool,
        /// The transaction protocol version of the producer.
        version: TransactionVersion,
    },
}

/// The transaction protocol version of a producer (KIP-890).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TransactionVersion {
    /// The producer keeps one epoch for all its transactions and adds each partition before it writes to it.
    V1,
    /// The epoch increases with each transaction, so late records cannot end up in the next one. Partitions are added
    /// when they are first written to.
    V2,
}

impl TransactionVersion {
    /// Returns Kafka's number of the version. Kafka treats 0 and 1 alike in markers and in the log.
    pub fn number(self) -> i8 {
        match self {
            TransactionVersion::V1 => 0,
            TransactionVersion::V2 => 2,
        }
    }

    /// Returns the version with this number, or the latest known version for higher numbers.
    pub fn from_number(number: i16) -> TransactionVersion {
        if number >= 2 { TransactionVersion::V2 } else { TransactionVersion::V1 }
    }
}

/// Asks whether a partition is in the open transaction of a producer.
#[derive(Debug, Clone, PartialEq)]
pub struct VerifyRequest {
    /// The transactional id.
    pub id: Name,
    /// The producer.
    pub producer: Producer,
    /// The partition.
    pub partition: TopicPartition,
}

/// A transaction whose outcome is decided. The runtime must write its markers, retrying until all are written, and then
/// send [`TransactionRequest::Ended`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndingTransaction {
    /// The transactional id.
    pub id: Name,
    /// The producer that the markers name. In version 2, its epoch is higher than that of the transaction's records.
    pub producer: Producer,
    /// The transaction protocol version.
    pub version: TransactionVersion,
    /// Whether to commit or to abort.
    pub commit: bool,
    /// The partitions that need a marker.
    pub partitions: BTreeSet<TopicPartition>,
    /// Identifies this end among all others of the id while the shard is loaded. The epoch is not enough, because a
    /// version 1 producer has one epoch for many transactions.
    pub revision: u64,
}

/// Which transactional ids to list. An empty or absent filter matches everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListRequest {
    /// States.
    pub states: HashSet<TransactionState>,
    /// Producer ids.
    pub producer_ids: HashSet<i64>,
    /// Only transactions that have been open for longer than this, in milliseconds.
    pub open_for_ms: Option<i64>,
}

/// A transactional id in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedTransaction {
    /// The transactional id.
    pub id: Name,
    /// Its producer id.
    pub producer_id: i64,
    /// The state of its transaction.
    pub state: TransactionState,
}

/// The description of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedTransaction {
    /// Its producer.
    pub producer: Producer,
    /// The state of its transaction.
    pub state: TransactionState,
    /// The transaction timeout in milliseconds.
    pub timeout_ms: i32,
    /// When the last transaction started, in milliseconds since the Unix epoch; -1 before the first.
    pub started_ms: i64,
    /// The partitions in the transaction.
    pub partitions: BTreeSet<TopicPartition>,
}
