//! The errors that prevent a broker from starting.

use std::io;
use std::path::PathBuf;

use headwater_controller::{BrokerError, JoinError, METADATA_DIRECTORY, Membership};
use headwater_log::OpenDirError;
use headwater_record::Uuid;

use crate::config::ConfigError;

/// An error that prevents a broker from starting. The data directory is unlocked again.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data directory is in use, belongs to another node, or is damaged.
    #[error("cannot open the data directory: {0}")]
    Directory(#[from] OpenDirError),
    /// The metadata in the data directory cannot be opened.
    #[error("cannot open the metadata: {0}")]
    Metadata(#[from] headwater_controller::OpenError),
    /// The metadata was deleted, or Apache Kafka wrote the data directory.
    #[error(
        "{} contains partitions, but no metadata in `{METADATA_DIRECTORY}`: restore that folder, or start with an empty data directory",
        path.display()
    )]
    NoMetadata {
        /// The data directory.
        path: PathBuf,
    },
    /// The node found no cluster that it can join.
    #[error("cannot join a cluster: {0}")]
    Join(#[from] JoinFailure),
    /// The address is in use or does not exist.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The controller rejected the registration of this broker.
    #[error("cannot register: {0}")]
    Register(#[from] BrokerError),
    /// The node has joined a recovered metadata quorum. [`Broker::start`](crate::Broker::start) then starts again by
    /// itself.
    #[error("the metadata quorum was recovered: start this node again")]
    Recovered(Membership),
    /// A file in the data directory cannot be read or written.
    #[error("cannot read or write {}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

/// An error that prevents a node from joining a cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinFailure {
    /// The cluster rejected the node.
    #[error(transparent)]
    Rejected(#[from] JoinError),
    /// Two nodes of a new cluster have different lists of addresses.
    #[error(
        "the nodes of a new cluster need the same list of addresses, but this one has {own} and {address} has {other}"
    )]
    ListsDiffer {
        /// The list of this node.
        own: String,
        /// The address of the other node.
        address: String,
        /// Its list.
        other: String,
    },
    /// The data directory belongs to another cluster than the nodes at the addresses.
    #[error(
        "the data directory belongs to cluster {own}, but the node at {address} belongs to cluster {other}: if that node has lost its data, restart it with an empty data directory and `--join`; to join that cluster, start with an empty data directory"
    )]
    OtherCluster {
        /// The cluster of the directory.
        own: Uuid,
        /// The address of the other node.
        address: String,
        /// Its cluster.
        other: Uuid,
    },
    /// An entry of the list is the address of a controller listener, as in the configuration of Apache Kafka.
    #[error(
        "`controller.quorum.bootstrap.servers` contains {0}, the port of a controller listener: list the addresses that clients use, because nodes have no separate controller listener"
    )]
    ControllerPort(String),
    /// An entry of the list is not a valid address.
    #[error("invalid address `{0}`: expected HOST:PORT")]
    Address(String),
}
