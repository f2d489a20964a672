//! The errors that prevent a broker from starting.

use std::io;
use std::path::PathBuf;

use headwater_controller::{BrokerError, JoinError, METADATA_DIRECTORY, Membership, OpenError, ProposeError};
use headwater_env::{LockError, is_full, is_held};
use headwater_error::{Explain, Explanation};
use headwater_log::{OpenDirError, StorageError};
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
    Metadata(#[from] OpenError),
    /// The metadata was deleted, or Apache Kafka wrote the data directory.
    #[error(
        "{} contains partitions, but no metadata in `{METADATA_DIRECTORY}`: restore that folder, or start with an empty data directory. If Apache Kafka wrote this one, copy its topics with `headwater clone`",
        path.display()
    )]
    NoMetadata {
        /// The data directory.
        path: PathBuf,
    },
    /// The node found no cluster that it can join.
    #[error("{}", self.explain())]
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
    #[error("{}", self.explain())]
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

impl Explain for StartError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Config(error) => error.explain(),
            Self::Join(error) => error.context("cannot join a cluster"),
            Self::Register(error) => error.context("cannot register"),
            _ => self.to_string().into(),
        }
    }
}

const FREE_SPACE: &str = "free some disk space or raise the limit, then start again";
const CHECK_ACCESS: &str =
    "check that the disk is mounted and works, and that this user may read and write the data directory";
const STOP_OTHER: &str = "stop that process, or choose another directory with `--data`";
const REPLACE: &str = "restore the data directory from a backup; if other nodes have its replicas, move it aside \
                       and start with an empty one and `--join` instead";
const UPGRADE: &str = "start with the version of Headwater that last used the data directory, or a newer one";

impl StartError {
    /// Returns whether the cause is a file that another program holds.
    pub fn is_held(&self) -> bool {
        match self {
            Self::Directory(OpenDirError::Storage(error)) => error.is_held(),
            Self::Directory(OpenDirError::Lock(LockError::Io { source, .. }))
            | Self::Metadata(OpenError::Io { source, .. })
            | Self::File { source, .. } => is_held(source),
            _ => false,
        }
    }

    /// Returns the way out, unless the message already has it.
    pub fn hint(&self) -> Option<&'static str> {
        Some(match self {
            _ if self.is_held() => "close the program that has this file open, then start again",
            StartError::Directory(error) => directory_hint(error),
            StartError::Metadata(error) => metadata_hint(error),
            StartError::Listen { source, .. } => match source.kind() {
                io::ErrorKind::AddrInUse => {
                    "stop the program that uses the port, or choose another one; `--listen HOST:0` picks a free port"
                }
                _ => "choose an address of this machine and a port above 1023 with `--listen`",
            },
            StartError::Register(BrokerError::Propose(error))
            | StartError::Join(JoinFailure::Rejected(JoinError::Propose(error))) => match error {
                ProposeError::NoSpace(_) => FREE_SPACE,
                ProposeError::Storage(_) => CHECK_ACCESS,
                _ => "check the other nodes with `headwater cluster status`, then start again",
            },
            StartError::Register(BrokerError::StaleEpoch { .. } | BrokerError::NotRegistered(_)) => {
                "another process has registered or removed this node id: check with `headwater cluster status`"
            }
            StartError::Register(BrokerError::Invalid(_)) => {
                "check `--node-id` and the listeners of this node"
            }
            StartError::Join(JoinFailure::ListsDiffer { .. } | JoinFailure::Address(_)) => {
                "start all nodes with the same `--join HOST:PORT,HOST:PORT,...`"
            }
            StartError::File { source, .. } => io_hint(source),
            _ => return None,
        })
    }
}

fn io_hint(error: &io::Error) -> &'static str {
    match error.kind() {
        _ if is_full(error) => FREE_SPACE,
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => REPLACE,
        _ => CHECK_ACCESS,
    }
}

fn directory_hint(error: &OpenDirError) -> &'static str {
    match error {
        OpenDirError::Lock(LockError::Held { .. }) => STOP_OTHER,
        OpenDirError::Lock(LockError::Io { source, .. }) => io_hint(source),
        OpenDirError::Foreign { what: "node.id", .. } => {
            "set `--node-id` to the id of this directory, or choose another directory with `--data`"
        }
        OpenDirError::Foreign { .. } => "choose another directory with `--data`",
        OpenDirError::Malformed { .. } | OpenDirError::Storage(StorageError::Damaged(_)) => REPLACE,
        OpenDirError::Storage(StorageError::Temporary { .. }) => FREE_SPACE,
        OpenDirError::Missing { .. } | OpenDirError::Storage(_) => CHECK_ACCESS,
    }
}

fn metadata_hint(error: &OpenError) -> &'static str {
    match error {
        OpenError::InUse { .. } => STOP_OTHER,
        OpenError::WrongNode { .. } | OpenError::WrongCluster { .. } => {
            "start without `--node-id`, and with a data directory whose files all come from one node"
        }
        OpenError::Newer { .. } | OpenError::NewerRecord { .. } => UPGRADE,
        OpenError::Damaged { .. } => REPLACE,
        OpenError::Io { source, .. } => io_hint(source),
        OpenError::Quorum { .. } => {
            "check that the disk works and has free space; if the files are damaged, restore the data directory from \
             a backup, or start with an empty one and `--join` if other nodes have its replicas"
        }
    }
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
        "the data directory belongs to cluster {own}, but the node at {address} belongs to cluster {other}: correct `--join`, or, if one of the two was started without its data and has created a new cluster, move the directory of that one aside and start it with `--join`"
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
        "`controller.quorum.bootstrap.servers` contains {0}, the port of a controller listener: list the addresses of the listener between nodes, or use `controller.quorum.voters`"
    )]
    ControllerPort(String),
    /// An entry of the list is not a valid address.
    #[error("invalid address `{0}`: expected HOST:PORT")]
    Address(String),
}

impl Explain for JoinFailure {
    fn explain(&self) -> Explanation {
        match self {
            Self::Rejected(error) => error.explain(),
            _ => self.to_string().into(),
        }
    }
}
