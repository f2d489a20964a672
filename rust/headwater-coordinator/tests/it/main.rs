//! Tests of the group and transaction rules through the public API of a shard, with a small stand-in for the runtime.

mod driver;
mod group_states;
mod groups;
mod partitioning;
#[allow(dead_code, reason = "compiled here for its tests, which use private items")]
#[path = "../../src/groups/records.rs"]
mod records;
mod share_partition;
#[path = "../../src/groups/subscription.rs"]
mod subscription;
mod timers;
mod transactions;

// The modules from which `records` and `subscription` import public types.
use headwater_coordinator as message;
use headwater_coordinator as shard;
