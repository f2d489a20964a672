//! AddOffsetsToTxn: announces that a producer will commit offsets of a group in its transaction.

use headwater_controller::Controller;
use headwater_coordinator::Producer;
use headwater_coordinator::transactions::{Change, TransactionVersion};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::confirm::offsets_partition;
use super::{change, code, may_write};
use crate::cluster::departures::Departures;
use crate::coordinator::{GroupCoordinator, TransactionCoordinator};
use crate::handlers::HandlerResult;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

const FENCED_FROM: i16 = 2;

/// Adds the partition that stores the group's offsets to the transaction.
pub(crate) async fn handle(
    call: Call,
    request: AddOffsetsToTxnRequest,
    controller: &Controller,
    groups: &GroupCoordinator,
    transactions: &TransactionCoordinator,
    departures: &Departures,
) -> HandlerResult {
    let outcome = add(&call, controller, groups, transactions, &request).await;
    if call.context.connection.is_from_librdkafka() {
        // Disconnect the producer if it becomes silent; see `departures`. The limit applies until EndTxn and not only
        // until the next request, because a producer that hangs still adds partitions.
        *call.context.connection.idle_max.lock() = departures.silence_max();
    }
    call.reply(&AddOffsetsToTxnResponse { throttle_time_ms: call.throttle_ms(), error_code: code(&outcome) })
}

async fn add(
    call: &Call,
    controller: &Controller,
    groups: &GroupCoordinator,
    transactions: &TransactionCoordinator,
    request: &AddOffsetsToTxnRequest,
) -> Result<Producer, ErrorCode> {
    if !may_write(&call.context, &request.transactional_id) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    if !authorize(&call.context, Operation::Read, Resource::Group(&request.group_id)) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    let add = Change::AddPartitions {
        producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
        partitions: [offsets_partition(controller, groups, &request.group_id).await?].into(),
        version: TransactionVersion::V1,
    };
    change(call, transactions, &request.transactional_id, add, FENCED_FROM).await
}
