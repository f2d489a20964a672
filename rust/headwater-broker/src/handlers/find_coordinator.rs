//! FindCoordinator: the broker that coordinates a group or a transactional id. The first request creates the internal
//! topic that stores their state.

use headwater_controller::{Controller, TopicError};
use headwater_coordinator::Shard;
use headwater_protocol::messages::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};
use headwater_protocol::{ErrorCode, Str};

use super::HandlerResult;
use crate::cluster::failed_brokers::FailedBrokers;
use crate::cluster::isolation::SessionExpiry;
use crate::coordinator::Coordinator as Coordinators;
use crate::coordinator::{GroupCoordinator, TransactionCoordinator};
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
/// From this version on a request can contain several keys.
const BATCHED_FROM: i16 = 4;

/// The parts of the broker that FindCoordinator uses.
pub(crate) struct Parts<'a> {
    pub(super) controller: &'a Controller,
    pub(super) groups: &'a GroupCoordinator,
    pub(super) transactions: &'a TransactionCoordinator,
    pub(super) session_expiry: &'a SessionExpiry,
    pub(super) failed_brokers: &'a FailedBrokers,
}

/// Handles a FindCoordinator request.
pub(crate) async fn handle(call: Call, request: FindCoordinatorRequest, parts: &Parts<'_>) -> HandlerResult {
    let throttle_time_ms = call.throttle_ms();
    parts.failed_brokers.wait_for_new_leaders().await;
    if call.version() >= BATCHED_FROM {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in &request.coordinator_keys {
            coordinators.push(find(&call, parts, request.key_type, key).await);
        }
        let response =
            FindCoordinatorResponse { throttle_time_ms, coordinators, ..FindCoordinatorResponse::default() };
        return call.reply(&response);
    }
    let found = find(&call, parts, request.key_type, &request.key).await;
    call.reply(&FindCoordinatorResponse {
        throttle_time_ms,
        error_code: found.error_code,
        error_message: found.error_message,
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..FindCoordinatorResponse::default()
    })
}

async fn find(call: &Call, parts: &Parts<'_>, key_type: i8, key: &Str) -> Coordinator {
    let is_allowed = |resource| authorize(&call.context, Operation::Describe, resource);
    match key_type {
        GROUP if !is_allowed(Resource::Group(key)) => none(key, ErrorCode::GroupAuthorizationFailed, None),
        GROUP => find_among(call, parts, parts.groups, key).await,
        TRANSACTION if !is_allowed(Resource::TransactionalId(key)) => {
            none(key, ErrorCode::TransactionalIdAuthorizationFailed, None)
        }
        TRANSACTION => find_among(call, parts, parts.transactions, key).await,
        _ => none(
            key,
            ErrorCode::InvalidRequest,
            Some("only group and transaction coordinators are supported"),
        ),
    }
}

async fn find_among<S: Shard>(
    call: &Call,
    parts: &Parts<'_>,
    among: &Coordinators<S>,
    key: &Str,
) -> Coordinator {
    if parts.session_expiry.is_isolated() {
        // The metadata here may be outdated. The client asks another broker.
        return none(key, ErrorCode::CoordinatorNotAvailable, None);
    }
    let topic = match among.ensure_topic().await {
        Ok(topic) => topic,
        Err(error) => {
            tracing::warn!(%error, "cannot create internal topic");
            let code = match error {
                // May succeed later, when more brokers have joined or the controller quorum is back.
                TopicError::InvalidReplicationFactor(_) | TopicError::Propose(_) => {
                    ErrorCode::CoordinatorNotAvailable
                }
                error => ErrorCode::from_wire(error.kafka_code()),
            };
            return none(key, code, None);
        }
    };
    let image = parts.controller.image();
    let leader_of = |partition| image.brokers.get(image.topics.partition(&topic.name, partition)?.leader);
    let found =
        among.partition_of(&image, key).and_then(|partition| Some((partition, leader_of(partition)?)));
    let Some((partition, broker)) = found else {
        return none(key, ErrorCode::CoordinatorNotAvailable, None);
    };
    among.wait_briefly_until_loaded(partition).await;
    let (host, port) = call.address_of(broker);
    Coordinator {
        key: key.clone(),
        node_id: broker.node_id,
        host: Str::from(host),
        port,
        error_code: ErrorCode::None.code(),
        error_message: None,
    }
}

fn none(key: &Str, code: ErrorCode, message: Option<&str>) -> Coordinator {
    Coordinator {
        key: key.clone(),
        node_id: -1,
        host: Str::new(),
        port: -1,
        error_code: code.code(),
        error_message: Some(Str::from(message.unwrap_or(code.message()))),
    }
}
