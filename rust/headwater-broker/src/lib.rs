//! One Headwater node: the Kafka protocol, partition replicas, and the group and transaction coordinators.
//!
//! ```text
//!   lifecycle/       joins the cluster, creates the parts below, starts and stops
//!   network/         logins, frames, request order             independent of the APIs
//!   handlers/        one file per API, and the table of them   independent of sockets
//!   server/          what connections share; the table passes parts of it to each handler
//!   fetch_sessions/  the partitions of incremental fetches
//!   share/           sessions and locks of share groups, on the leaders of partitions
//!   retention.rs     deletes expired records once the groups in `retention.groups` have passed them
//!   coordinator/     runs the group and transaction coordinators
//!   request/         the context, memory and reply of one request
//!   reconcile/       creates and deletes replicas, and changes their roles, to match the metadata
//!   replication/     fetches from leaders, maintains ISRs
//!   health/          whether the disk, the clock and the memory of this node are fit
//!   partition/       logs, high watermark, waiting requests    independent of requests
//!   cluster/         the identity and session of this broker, the metadata, failures of other nodes
//!   stored.rs        small files that a node keeps for its next start
//!   peers/           connections to the other nodes
//!   security/        TLS and SASL of the listeners, identities, certificates
//!   metrics/         counters and gauges
//!   start_error.rs   why a broker cannot start
//!   startup.rs       what a starting broker waits for
//!   config/          the table of config keys, and the settings in effect
//!   tasks.rs         spawns and stops background tasks
//! ```
//!
//! No module imports one that is listed above it; `cargo xtask layers` rejects import cycles.
//!
//! [`Broker::start`] runs a broker in the caller's runtime. There is no global state: one process can run several
//! brokers.

// The futures that start and stop a broker are nested too deeply for the default.
#![recursion_limit = "256"]

mod budgets;
mod cluster;
pub mod config;
mod coordinator;
mod fetch_sessions;
mod handlers;
mod health;
mod lifecycle;
mod metrics;
mod network;
mod partition;
mod peers;
mod reconcile;
mod repair;
mod replication;
mod request;
mod retention;
mod security;
mod server;
mod share;
mod start_error;
mod startup;
mod stored;
mod tasks;

pub use cluster::losses::DATA_LOSS;
pub use config::{BrokerConfig, ConfigError, Listener};
pub use headwater_controller::METADATA_DIRECTORY;
pub use lifecycle::{Broker, BrokerHandle, Recovery, RecoveryError};
pub use metrics::Metrics;
pub use partition::LocalReplica;
pub use server::fault_hook::FaultSource;
pub use start_error::{JoinFailure, StartError};
pub use tasks::BrokerFailure;
