//! The errors of the controller: one enum per group of operations. The docs of each variant say what the caller can do.
//!
//! Every operation's error has a `kafka_code`, the error code for Kafka clients. Clients also get the message.

use std::path::PathBuf;

use headwater_access::Rejection;
use headwater_error::{Explain, Explanation};
use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use crate::records::RecordError;

pub(crate) const UNKNOWN_SERVER_ERROR: i16 = -1;
pub(crate) const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
pub(crate) const REQUEST_TIMED_OUT: i16 = 7;
pub(crate) const INVALID_TOPIC_EXCEPTION: i16 = 17;
pub(crate) const TOPIC_ALREADY_EXISTS: i16 = 36;
pub(crate) const INVALID_PARTITIONS: i16 = 37;
pub(crate) const INVALID_REPLICATION_FACTOR: i16 = 38;
pub(crate) const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
pub(crate) const INVALID_CONFIG: i16 = 40;
pub(crate) const NOT_CONTROLLER: i16 = 41;
pub(crate) const INVALID_REQUEST: i16 = 42;
pub(crate) const POLICY_VIOLATION: i16 = 44;
pub(crate) const KAFKA_STORAGE_ERROR: i16 = 56;
pub(crate) const FENCED_LEADER_EPOCH: i16 = 74;
pub(crate) const STALE_BROKER_EPOCH: i16 = 77;
pub(crate) const PREFERRED_LEADER_NOT_AVAILABLE: i16 = 80;
pub(crate) const ELIGIBLE_LEADERS_NOT_AVAILABLE: i16 = 83;
pub(crate) const ELECTION_NOT_NEEDED: i16 = 84;
pub(crate) const NO_REASSIGNMENT_IN_PROGRESS: i16 = 85;
pub(crate) const PRODUCER_FENCED: i16 = 90;
pub(crate) const RESOURCE_NOT_FOUND: i16 = 91;
pub(crate) const UNACCEPTABLE_CREDENTIAL: i16 = 93;
pub(crate) const INVALID_UPDATE_VERSION: i16 = 95;
pub(crate) const UNKNOWN_TOPIC_ID: i16 = 100;
pub(crate) const DUPLICATE_BROKER_REGISTRATION: i16 = 101;
pub(crate) const BROKER_ID_NOT_REGISTERED: i16 = 102;
pub(crate) const INELIGIBLE_REPLICA: i16 = 107;
pub(crate) const INVALID_REGISTRATION: i16 = 119;

/// Why the metadata directory could not be opened. It is unchanged, unless noted.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another controller, in this or another process, uses the directory.
    #[error("metadata directory {} is in use: {reason}", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
        /// The process that uses it.
        reason: String,
    },
    /// The directory belongs to another node.
    #[error("metadata directory {} belongs to node {found}, not to node {expected}", path.display())]
    WrongNode {
        /// The directory.
        path: PathBuf,
        /// The node id in the options.
        expected: i32,
        /// The node id on disk.
        found: i32,
    },
    /// The directory belongs to another cluster.
    #[error("metadata directory {} belongs to cluster {found}, not to cluster {expected}", path.display())]
    WrongCluster {
        /// The directory.
        path: PathBuf,
        /// The cluster id in the options.
        expected: Uuid,
        /// The cluster id on disk.
        found: Uuid,
    },
    /// A newer version wrote this. Use that version.
    #[error("{} has format version {found}, but this program supports up to {supported}: upgrade Headwater", path.display())]
    Newer {
        /// The file.
        path: PathBuf,
        /// The version found.
        found: u64,
        /// The newest version that can be read.
        supported: u64,
    },
    /// A newer version wrote one of the records. Use that version.
    #[error(
        "{} contains record type {record_type} version {version}, which a newer version of this program wrote",
        path.display()
    )]
    NewerRecord {
        /// The directory.
        path: PathBuf,
        /// Its type.
        record_type: u16,
        /// Its version.
        version: u8,
    },
    /// Data that had been synced is damaged or missing. Restore it from a copy; nothing was deleted.
    #[error("{} is damaged at byte {position}: {reason}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The position in the file.
        position: u64,
        /// What is wrong.
        reason: String,
    },
    /// An I/O error.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The failed operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The quorum did not start.
    #[error("cannot replay the metadata in {}: {reason}", path.display())]
    Quorum {
        /// The directory.
        path: PathBuf,
        /// What went wrong.
        reason: String,
    },
}

/// Why a decision could not be committed. It did not take effect, except for `Stopped` and `Storage`, after which the
/// next start may still find it in the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ProposeError {
    /// Retry on the leader.
    #[error("this node does not lead the metadata quorum{}", leader.map(|id| format!(", node {id} does")).unwrap_or_default())]
    NotLeader {
        /// Node id of the leader, if known.
        leader: Option<i32>,
    },
    /// Free some disk space, then retry: the controller keeps running.
    #[error("no space left for metadata: {0}")]
    NoSpace(String),
    /// The metadata directory failed and is offline until the next start.
    #[error("the metadata log failed: {0}")]
    Storage(String),
    /// The controller is stopped.
    #[error("the controller is stopped")]
    Stopped,
    /// No leader of the metadata quorum could be reached. It is unknown whether the change took effect.
    #[error(
        "the metadata quorum has no leader: more than half of its voters must be running and reach each other"
    )]
    NoQuorum,
    /// The leader's version does not support the command: finish the rolling upgrade first.
    #[error(
        "the leader of the metadata quorum does not understand this command; upgrade all nodes to one version"
    )]
    UnknownCommand,
    /// Split the request into smaller ones.
    #[error("the change takes {bytes} bytes of metadata, more than the {limit} allowed at once")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The records of a decision could not be replayed, which is a bug. Nothing was written.
    #[error("a metadata decision could not be replayed: {0}")]
    Defect(String),
}

impl ProposeError {
    /// Returns the Kafka error code for clients.
    pub fn kafka_code(&self) -> i16 {
        match self {
            ProposeError::NotLeader { .. } | ProposeError::Stopped => NOT_CONTROLLER,
            ProposeError::NoQuorum => REQUEST_TIMED_OUT,
            ProposeError::NoSpace(_) | ProposeError::Storage(_) => KAFKA_STORAGE_ERROR,
            ProposeError::TooLarge { .. } => POLICY_VIOLATION,
            ProposeError::Defect(_) | ProposeError::UnknownCommand => UNKNOWN_SERVER_ERROR,
        }
    }
}

impl From<RecordError> for ProposeError {
    fn from(error: RecordError) -> Self {
        ProposeError::Defect(error.to_string())
    }
}

/// Errors of creating and deleting topics and partitions.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum TopicError {
    /// Choose another name.
    #[error("{0}")]
    InvalidName(String),
    /// The topic exists already.
    #[error("topic `{0}` already exists")]
    AlreadyExists(String),
    /// There is no topic with this name.
    #[error("there is no topic `{0}`")]
    UnknownName(String),
    /// There is no topic with this id.
    #[error("there is no topic with id {0}")]
    UnknownId(Uuid),
    /// The topic has no partition with this index.
    #[error("topic `{0}` has no partition {1}")]
    UnknownPartition(String, i32),
    /// Request another number of partitions.
    #[error("{0}")]
    InvalidPartitions(String),
    /// Request fewer replicas, or start more brokers.
    #[error("{0}")]
    InvalidReplicationFactor(String),
    /// Fix the manual assignment.
    #[error("{0}")]
    InvalidAssignment(String),
    /// The partition is not being reassigned.
    #[error("partition {1} of topic `{0}` is not being reassigned")]
    NoReassignment(String, i32),
    /// Fix the configuration.
    #[error("{0}")]
    InvalidConfig(String),
    /// The request is inconsistent.
    #[error("{0}")]
    InvalidRequest(String),
    /// Split the request into smaller ones.
    #[error("{0}")]
    TooMany(String),
    /// The quorum could not commit it.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The state of a mirror does not allow the request. Holds the Kafka error code and the message.
    #[error("{1}")]
    Mirror(i16, String),
}

impl TopicError {
    /// Returns the Kafka error code for clients.
    pub fn kafka_code(&self) -> i16 {
        match self {
            TopicError::InvalidName(_) => INVALID_TOPIC_EXCEPTION,
            TopicError::AlreadyExists(_) => TOPIC_ALREADY_EXISTS,
            TopicError::UnknownName(_) | TopicError::UnknownPartition(..) => UNKNOWN_TOPIC_OR_PARTITION,
            TopicError::UnknownId(_) => UNKNOWN_TOPIC_ID,
            TopicError::InvalidPartitions(_) => INVALID_PARTITIONS,
            TopicError::InvalidReplicationFactor(_) => INVALID_REPLICATION_FACTOR,
            TopicError::InvalidAssignment(_) => INVALID_REPLICA_ASSIGNMENT,
            TopicError::NoReassignment(..) => NO_REASSIGNMENT_IN_PROGRESS,
            TopicError::InvalidConfig(_) => INVALID_CONFIG,
            TopicError::InvalidRequest(_) => INVALID_REQUEST,
            TopicError::TooMany(_) => POLICY_VIOLATION,
            TopicError::Mirror(code, _) => *code,
            TopicError::Propose(error) => error.kafka_code(),
        }
    }
}

/// Errors of requested elections.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ElectionError {
    /// There is no such topic or partition.
    #[error("there is no partition {1} of topic `{0}`")]
    UnknownPartition(String, i32),
    /// The preferred leader leads already. For an unclean election: there is a leader.
    #[error("the partition already has the requested leader")]
    NotNeeded,
    /// Wait until the preferred leader is in sync.
    #[error("broker {0}, the preferred leader, is not in sync or not active")]
    PreferredUnavailable(i32),
    /// Start a broker that has a replica.
    #[error("no broker with a replica is active")]
    NoneAvailable,
    /// The quorum could not commit it.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl ElectionError {
    /// Returns the Kafka error code for clients.
    pub fn kafka_code(&self) -> i16 {
        match self {
            ElectionError::UnknownPartition(..) => UNKNOWN_TOPIC_OR_PARTITION,
            ElectionError::NotNeeded => ELECTION_NOT_NEEDED,
            ElectionError::PreferredUnavailable(_) => PREFERRED_LEADER_NOT_AVAILABLE,
            ElectionError::NoneAvailable => ELIGIBLE_LEADERS_NOT_AVAILABLE,
            ElectionError::Propose(error) => error.kafka_code(),
        }
    }
}

/// Errors of changing configurations.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ConfigError {
    /// Fix the key or the value.
    #[error("{0}")]
    Invalid(String),
    /// The request is inconsistent.
    #[error("{0}")]
    InvalidRequest(String),
    /// There is no topic with this name.
    #[error("there is no topic `{0}`")]
    UnknownTopic(String),
    /// There is no broker with this id.
    #[error("broker {0} is not registered")]
    UnknownBroker(i32),
    /// The quorum could not commit it.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl ConfigError {
    /// Returns the Kafka error code for clients.
    pub fn kafka_code(&self) -> i16 {
        match self {
            ConfigError::Invalid(_) => INVALID_CONFIG,
            ConfigError::InvalidRequest(_) => INVALID_REQUEST,
            ConfigError::UnknownTopic(_) => UNKNOWN_TOPIC_OR_PARTITION,
            ConfigError::UnknownBroker(_) => BROKER_ID_NOT_REGISTERED,
            ConfigError::Propose(error) => error.kafka_code(),
        }
    }
}

/// Errors of registering, fencing and removing brokers.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum BrokerError {
    /// Fix the registration.
    #[error("{0}")]
    Invalid(String),
    /// Register first.
    #[error("broker {0} is not registered")]
    NotRegistered(i32),
    /// A later incarnation has registered: stop.
    #[error("broker {node_id} has epoch {current}, not {given}")]
    StaleEpoch {
        /// The broker.
        node_id: i32,
        /// The epoch of its registration.
        current: i64,
        /// The epoch given.
        given: i64,
    },
    /// No other broker is active, so the cluster could not continue without this one.
    #[error("node {0} cannot be removed, because no other node is active")]
    Last(i32),
    /// The node was removed from the cluster, or a newer data directory has taken over its id.
    #[error(
        "node {0} was removed from the cluster or replaced by another machine or data directory: keep this data \
         directory until you are sure that its records are not needed, and start with the one that has replaced it, or \
         with a new one and another `--node-id`"
    )]
    Replaced(i32),
    /// The quorum could not commit it.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// A node that was removed cannot return, so its records would be lost.
    #[error(
        "node {node_id} cannot be removed, because it has the only complete copy of `{partition}`: drain the node \
         first; if it is lost, let another replica lead with `unclean.leader.election.enable=true`, or, if there is \
         none, delete the topic or replace the node with `headwater.accept.data.loss=true`"
    )]
    OnlyCopy {
        /// The node.
        node_id: i32,
        /// One of the partitions that would lose records.
        partition: String,
    },
    /// The node is running, so the request comes from a copy of its data directory.
    #[error("{}", self.explain())]
    Running {
        /// The node.
        node_id: i32,
        /// Where it listens.
        address: String,
    },
    /// The data directory has gone back in time, and no other node has the records that it lacks.
    #[error("{}", self.explain())]
    OutdatedDirectory {
        /// The node.
        node_id: i32,
        /// One of the partitions.
        partition: String,
    },
    /// The metadata of the cluster has gone back in time, but the data directory has not.
    #[error("{}", self.explain())]
    OutdatedMetadata(i32),
    /// The node cannot follow the metadata quorum.
    #[error("{0}")]
    CannotFollow(String),
}

impl Explain for BrokerError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Running { node_id, address } => format!(
                "node {node_id} is already running at {address}, and this data directory is a copy of \
                 its directory"
            )
            .with_hint(
                "to move the node, stop it and copy its directory again; to add a node, start with a \
                 new data directory and `--join`",
            ),
            Self::OutdatedDirectory { node_id, partition } => format!(
                "node {node_id} has run since this copy of its data directory was made, and had the \
                 only complete copy of `{partition}`"
            )
            .with_hint(
                "start with the directory that it used last, or once with \
                 `headwater.accept.data.loss=true` if that is lost",
            ),
            Self::OutdatedMetadata(node_id) => format!(
                "the data directory of node {node_id} is newer than the metadata of the cluster, \
                 which was probably restored from a backup"
            )
            .with_hint(
                "put the newer `__cluster_metadata` back, or restore this whole directory from the \
                 same backup; to continue without the newer topics and settings, start once with \
                 `headwater.accept.data.loss=true`",
            ),
            _ => self.to_string().into(),
        }
    }
}

impl BrokerError {
    /// Returns whether a registration can never succeed with this data directory.
    pub fn rejects_directory(&self) -> bool {
        use BrokerError::{OutdatedDirectory, OutdatedMetadata, Replaced, Running};
        matches!(self, Replaced(_) | Running { .. } | OutdatedDirectory { .. } | OutdatedMetadata(_))
    }

    /// Returns the Kafka error code for clients.
    pub fn kafka_code(&self) -> i16 {
        match self {
            BrokerError::Invalid(_)
            | BrokerError::CannotFollow(_)
            | BrokerError::OutdatedDirectory { .. }
            | BrokerError::OutdatedMetadata(_) => INVALID_REGISTRATION,
            BrokerError::NotRegistered(_) => BROKER_ID_NOT_REGISTERED,
            BrokerError::StaleEpoch { .. } => STALE_BROKER_EPOCH,
            BrokerError::Last(_) | BrokerError::OnlyCopy { .. } => INVALID_REQUEST,
            BrokerError::Replaced(_) | BrokerError::Running { .. } => DUPLICATE_BROKER_REGISTRATION,
            BrokerError::Propose(error) => error.kafka_code(),
        }
    }
}

/// Errors of joining a cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum JoinError {
    /// Choose another node id, or stop the node that uses it.
    #[error("{}", self.explain())]
    Taken {
        /// The node id.
        node_id: i32,
        /// Where the running node listens.
        address: String,
    },
    /// Configure an advertised address that the other nodes can reach.
    #[error(
        "node {node_id} cannot reach this node at {address}, which it advertises ({reason}): advertise another address with `--advertise`"
    )]
    Unreachable {
        /// The advertised address.
        address: String,
        /// The node that tried.
        node_id: i32,
        /// Why the connection failed.
        reason: String,
    },
    /// Upgrade this node first.
    #[error(
        "the cluster's metadata is at level {cluster}, but this node only supports levels up to {node}: \
         upgrade this node"
    )]
    TooOld {
        /// The level of the cluster.
        cluster: i16,
        /// The newest level that the node supports.
        node: i16,
    },
    /// The quorum could not commit it.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// Retry: the node that had this address is fenced when its session expires.
    #[error("node {node_id} had this address, and its session has not expired yet")]
    NotFencedYet {
        /// The former node.
        node_id: i32,
    },
    /// Find the data directory of the node that had this id or address, or accept the loss of its records.
    #[error(
        "the data directory is empty, but node {node_id} had the only complete copy of `{partition}`: start with its data directory, or set `headwater.accept.data.loss=true` if that is lost"
    )]
    OnlyCopy {
        /// The former node.
        node_id: i32,
        /// One of the partitions that would lose records.
        partition: String,
    },
    /// A node of a lost quorum was unregistered or replaced before it returned.
    #[error(
        "node {node_id} was removed from the cluster or replaced by another machine: start this one with an empty data \
         directory and another `--node-id`"
    )]
    Replaced {
        /// The node.
        node_id: i32,
    },
}

impl Explain for JoinError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Taken { node_id, address } => {
                format!("node id {node_id} belongs to a running node at {address}")
                    .with_hint("start this node with another `--node-id`")
            }
            _ => self.to_string().into(),
        }
    }
}

/// Errors of changing the level of a feature.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum FeatureError {
    /// Request another level.
    #[error("{0}")]
    Invalid(String),
    /// The quorum could not commit it.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl FeatureError {
    /// Returns the Kafka error code for clients.
    pub fn kafka_code(&self) -> i16 {
        match self {
            FeatureError::Invalid(_) => INVALID_UPDATE_VERSION,
            FeatureError::Propose(error) => error.kafka_code(),
        }
    }
}

/// Errors of changing users, ACLs and quotas.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum AccessError {
    /// Correct the request.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The quorum could not commit it.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl AccessError {
    /// Returns the Kafka error code for clients.
    pub fn kafka_code(&self) -> i16 {
        match self {
            AccessError::Rejected(Rejection::Invalid(_)) => INVALID_REQUEST,
            AccessError::Rejected(Rejection::UnacceptableCredential(_)) => UNACCEPTABLE_CREDENTIAL,
            AccessError::Rejected(Rejection::UnknownCredential) => RESOURCE_NOT_FOUND,
            AccessError::Propose(error) => error.kafka_code(),
        }
    }
}

/// Errors of allocating producer ids.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ProducerIdError {
    /// The requesting broker is not registered, or has registered again with a later epoch.
    #[error(transparent)]
    Broker(#[from] BrokerError),
    /// All 2^63 ids are assigned.
    #[error("there are no producer ids left")]
    Exhausted,
    /// The quorum could not commit it.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl ProducerIdError {
    /// Returns the Kafka error code for clients.
    pub fn kafka_code(&self) -> i16 {
        match self {
            ProducerIdError::Broker(error) => error.kafka_code(),
            ProducerIdError::Exhausted => UNKNOWN_SERVER_ERROR,
            ProducerIdError::Propose(error) => error.kafka_code(),
        }
    }
}

/// Errors of changing the ISR of a partition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum PartitionError {
    /// The requesting broker is not registered, or has registered again with a later epoch.
    #[error(transparent)]
    Broker(#[from] BrokerError),
    /// There is no topic with this id.
    #[error("there is no topic with id {0}")]
    UnknownTopic(Uuid),
    /// The topic has no such partition.
    #[error("topic {topic_id} has no partition {partition}")]
    UnknownPartition {
        /// The topic.
        topic_id: Uuid,
        /// The partition.
        partition: i32,
    },
    /// The requesting broker has seen a later epoch than this controller: find the new controller.
    #[error(
        "the requesting broker has a newer epoch of partition {partition} of topic {topic_id} than this controller"
    )]
    AskNewerController {
        /// The topic.
        topic_id: Uuid,
        /// The partition.
        partition: i32,
    },
    /// Another leader has taken over: stop leading.
    #[error(
        "leader epoch {given} of partition {partition} of topic {topic_id} has been replaced by {current}"
    )]
    FencedLeaderEpoch {
        /// The topic.
        topic_id: Uuid,
        /// The partition.
        partition: i32,
        /// The epoch in the image.
        current: i32,
        /// The epoch given.
        given: i32,
    },
    /// The partition has changed: get the new state, then retry.
    #[error(
        "partition epoch {given} of partition {partition} of topic {topic_id} has been replaced by {current}"
    )]
    StalePartitionEpoch {
        /// The topic.
        topic_id: Uuid,
        /// The partition.
        partition: i32,
        /// The epoch in the image.
        current: i32,
        /// The epoch given.
        given: i32,
    },
    /// A member of the new ISR is fenced or has restarted since: retry without it.
    #[error("broker {broker} cannot enter the ISR of partition {partition} of topic {topic_id}")]
    IneligibleReplica {
        /// The topic.
        topic_id: Uuid,
        /// The partition.
        partition: i32,
        /// The broker.
        broker: i32,
    },
    /// The request is inconsistent, or does not match the image.
    #[error("{0}")]
    InvalidRequest(String),
    /// The quorum could not commit it.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl PartitionError {
    /// Returns the Kafka error code for brokers.
    pub fn kafka_code(&self) -> i16 {
        match self {
            PartitionError::Broker(error) => error.kafka_code(),
            PartitionError::UnknownTopic(_) => UNKNOWN_TOPIC_ID,
            PartitionError::UnknownPartition { .. } => UNKNOWN_TOPIC_OR_PARTITION,
            PartitionError::AskNewerController { .. } => NOT_CONTROLLER,
            PartitionError::FencedLeaderEpoch { .. } => FENCED_LEADER_EPOCH,
            PartitionError::StalePartitionEpoch { .. } => INVALID_UPDATE_VERSION,
            PartitionError::IneligibleReplica { .. } => INELIGIBLE_REPLICA,
            PartitionError::InvalidRequest(_) => INVALID_REQUEST,
            PartitionError::Propose(error) => error.kafka_code(),
        }
    }
}
