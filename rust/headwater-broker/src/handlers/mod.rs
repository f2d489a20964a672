//! One file per API, and the table of supported APIs and versions.
//!
//! A handler takes the [`Call`](crate::request::call::Call), the request, and the parts of the broker that it uses:
//!
//! ```text
//! async fn handle(call: Call, request: HeartbeatRequest, groups: &GroupCoordinator) -> HandlerResult
//! ```
//!
//! Its row in `table.rs` lists the same parts. A handler with more than four takes them in a struct named `Parts`.
//!
//! A handler
//! - runs until its first `await` before the connection's next request starts. Anything that depends on the order of
//!   requests (appends, group joins) must happen before that point, or under
//!   [`Order::hold`](crate::request::context::Order::hold);
//! - calls [`authorize`](crate::request::authorize) before it reads any state;
//! - reports errors inside the response, with the codes of [`errors`](crate::handlers::error_codes); an `Err` closes the connection;
//! - is dropped when the client disconnects, so work that must finish is spawned and not awaited.

mod access;
mod alter_configs;
mod alter_partition_reassignments;
mod api_versions;
mod create_partitions;
mod create_topics;
mod delete_records;
mod delete_topics;
mod describe_cluster;
mod describe_configs;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod duplicates;
mod elect_leaders;
mod error_codes;
mod fetch;
mod find_coordinator;
mod groups;
mod incremental_alter_configs;
mod leader_hints;
mod list_config_resources;
mod list_offsets;
mod list_partition_reassignments;
mod metadata;
mod mirrors;
mod node_status;
mod offset_for_leader_epoch;
mod patterns;
mod peer;
mod produce;
mod sasl_authenticate;
mod sasl_handshake;
mod schema_registry;
mod share;
mod table;
mod transactions;
mod unregister_broker;
mod update_features;

pub(crate) use api_versions::{response as versions_response, unsupported_version};
use headwater_controller::MetadataImage;
use headwater_protocol::ErrorCode;
pub(crate) use produce::reject as reject_produce;
pub(crate) use table::{ApiRow, HandlerFuture, advertised, is_rejected_produce, row};

use crate::cluster::Cluster;
use crate::config::is_internal;
pub(crate) use crate::request::reply::HandlerResult;

/// Returns the broker that clients use as the controller: the leader of the metadata quorum if clients can use it,
/// otherwise another broker. All brokers forward requests for the controller.
fn controller_id(cluster: &Cluster, image: &MetadataImage) -> i32 {
    let preferred = cluster.controller.leader().into_iter().chain([cluster.node_id]);
    let mut candidates = preferred.chain(image.brokers.unfenced().map(|broker| broker.node_id));
    candidates.find(|node_id| image.brokers.is_unfenced(*node_id)).unwrap_or(-1)
}

/// Compares the leader epoch sent by a client (-1 if it sent none) with the current one.
pub(crate) fn check_leader_epoch(known: i32, current: i32) -> Result<(), ErrorCode> {
    match known {
        ..0 => Ok(()),
        known if known < current => Err(ErrorCode::FencedLeaderEpoch),
        known if known > current => Err(ErrorCode::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}
