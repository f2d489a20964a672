//! Consumer group and transaction coordinators as pure state machines.
//!
//! ```text
//!              request, time                      key, value, position
//!   handler ───────────────▶ Shard::handle  ┌───▶ Shard::replay   (the only way to change durable state)
//!                               │           │
//!                               ▼           │
//!                           Decision: records, replies to send at once,
//!                                     replies and effects parked until the records are committed,
//!                                     and a continuation for afterwards (Shard::resume)
//! ```
//!
//! The crate does no I/O and reads no clock: time is an argument in milliseconds since the Unix epoch, and random
//! values are fields of the requests that need them. The runtime that drives a [`Shard`] appends its records to a log,
//! passes them to [`Shard::replay`], and sends the replies once the records are committed.
//!
//! Deliberately absent: streams groups (KIP-1071). Their records are kept unchanged.

pub mod groups;
mod partitioning;
mod shard;
pub mod share;
mod timers;
pub mod transactions;

pub use partitioning::{java_string_hash, partition_for};
pub use shard::{
    Decision, EndTransaction, Name, OpenTransaction, Producer, Record, RecordPosition, Rejection,
    ReplayError, ReplyToken, Shard, SnapshotChunk,
};
pub use timers::TimerQueue;
