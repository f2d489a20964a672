//! Tests of the group and transaction rules through the public API of a shard, with a small stand-in for the runtime.

mod driver;
mod groups;
mod share_partition;
mod transactions;
