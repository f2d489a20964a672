//! One Headwater node: the Kafka protocol, partition replicas, and the group and transaction coordinators.
//!
//! ```text
//!   broker.rs     start and stop
//!   node.rs       creates the parts below and connects them
//!   network/      frames, request order, limits             independent of the APIs
//!   handlers/     one file per API, and the table of them   independent of sockets
//!   server.rs     what connections share; the table passes parts of it to each handler
//!   call.rs       what a handler knows about its request
//!   coordinator/  runs the group and transaction coordinators
//!   reconcile/    creates and deletes replicas, and changes their roles, to match the metadata
//!   replication/  fetches from leaders, maintains ISRs
//!   partition/    logs, high watermark, waiting requests    independent of requests
//!   cluster.rs    the identity of this broker, the metadata, the other nodes
//!   peers/        connections to the other nodes
//!   config/       the table of config keys, and the settings in effect
//!   tasks.rs      spawns and stops background tasks
//! ```
//!
//! These are the main modules. None imports one that is listed above it; `cargo xtask layers` rejects import cycles.
//!
//! [`Broker::start`] runs a broker in the caller's runtime. There is no global state: one process can run several
//! brokers. Deliberately absent: TLS and SASL.

mod addresses;
mod authorize;
mod broker;
mod call;
mod clock_check;
mod cluster;
mod compute_pool;
pub mod config;
mod config_policy;
mod context;
mod coordinator;
mod errors;
mod failed_brokers;
mod fetch_sessions;
mod handlers;
mod heartbeats;
mod isolation;
mod joining;
mod limits;
mod membership;
mod metrics;
mod network;
mod node;
mod partition;
mod peers;
mod producer_ids;
mod real;
mod reconcile;
mod replication;
mod reply;
mod request_memory;
mod server;
mod start_error;
mod tasks;
mod tcp_clients;

pub use broker::{Broker, BrokerHandle};
pub use config::{BrokerConfig, ConfigError, Listener};
pub use metrics::Metrics;
pub use partition::LocalReplica;
pub use start_error::{JoinFailure, StartError};
pub use tasks::BrokerFailure;
