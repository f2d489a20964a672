//! Producer, consumer and admin for any cluster that speaks the Kafka protocol.
//!
//! ```text
//!  Producer ── accumulator (caller's thread) ── sender task ─────┐
//!  Consumer ── poll (caller's thread) ── fetch task, group task ─┼── Client: metadata, coordinators ── connections ── brokers
//!  Admin ────────────────────────────────────────────────────────┘                                     (TCP, or in-memory frames by node id)
//! ```
//!
//! Nothing here blocks a thread: calls that wait are `async`, and calls made once per record return immediately. All
//! tasks are spawned through the [`Env`](headwater_env::Env) and end when the object that started them is closed or
//! dropped. Fetched data is returned as the bytes of whole batches; the caller decodes it.
//!
//! Kerberos needs the Python package. Keys and values are bytes; the caller serializes them.
//!
//! A missing permission is reported at once, but the background tasks keep trying. So a client works again shortly
//! after an ACL allows the operation.

pub mod admin;
pub mod assignor;
mod backoff;
pub mod checkpoint;
mod client;
pub mod config;
pub mod consumer;
mod error;
#[cfg(test)]
mod fake;
#[cfg(fuzzing)]
pub mod fuzzing;
mod heartbeats;
pub mod json;
mod leaders;
mod link;
mod metadata;
pub mod mirror;
mod net;
mod offsets;
pub mod partitioner;
pub mod producer;
mod share;
mod wording;

pub use admin::Admin;
pub use client::{Client, Destination};
pub use config::{
    Acks, AddressMap, AdminConfig, AssignmentStrategy, AutoOffsetReset, ClientConfig, ConfigError,
    ConfigFile, ConfigKey, ConsumerConfig, GroupProtocol, IsolationLevel, ProducerConfig,
    ShareConsumerConfig,
};
pub use consumer::{
    Consumer, DecodeStop, EndOffsets, FetchedPartition, FirstOffsets, PollLimits, Polled, ReadAhead,
    RebalanceEvent, RebalanceKind, RecordCursor, RecordFormat,
};
pub use error::{Blocked, ClientError, ProduceError, TooLarge, UnreachableBroker, WrongCluster};
pub use headwater_mirror::Origin;
pub use headwater_protocol::ErrorCode;
pub use headwater_security::{
    CloudLogin, KerberosExchange, KerberosExchanges, KerberosLogin, LoginError, SecuritySettings, Token,
    TokenCallback,
};
pub use link::Link;
pub use metadata::{ClusterMetadata, Node, PartitionMetadata, TopicMetadata};
pub use net::{Bootstrap, ConnectionId, KnownCluster};
pub use offsets::{GroupMetadata, OffsetAndMetadata, OffsetAndTimestamp};
pub use producer::{
    BatchReport, DeliveryHandle, DeliveryQueue, DeliverySink, ProduceRecord, Producer, RecordHeader,
    RecordMetadata, ReportedRecord, TopicHandle,
};
pub use share::{Acknowledgement, RecordLock, ShareConsumer, ShareRecord};
pub use wording::{counted, held_back_warning, listed};
