//! One Headwater node: the Kafka protocol, partition replicas, and the group and transaction coordinators.
//!
//! ```text
//!   network/      frames, request order, limits             independent of the APIs
//!   handlers/     one file per API, and the table of them   independent of sockets
//!   coordinator/  runs the group and transaction coordinators
//!   partition/    logs, high watermark, waiting requests    independent of requests
//!   replication/  fetches from leaders, maintains ISRs
//!   peers/        connections to the other nodes
//!   config/       the table of config keys
//!   node.rs       state shared by all tasks: metadata, partitions, other nodes
//!   server.rs     state shared by all handlers: the node, the coordinators, fetch sessions
//!   broker.rs     start and stop
//! ```
//!
//! [`Broker::start`] runs a broker in the caller's runtime. There is no global state: one process can run several
//! brokers. Deliberately absent: TLS and SASL.

mod addresses;
mod authorize;
mod broker;
mod clock_check;
pub mod config;
mod config_policy;
mod context;
mod coordinator;
mod errors;
mod failed_brokers;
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
mod replication;
mod reply;
mod request_memory;
mod server;

pub use broker::{Broker, BrokerHandle, StartError};
pub use config::{BrokerConfig, ConfigError, Listener};
pub use heartbeats::BrokerFailure;
pub use joining::JoinFailure;
pub use metrics::Metrics;
pub use partition::LocalReplica;
