//! InitProducerId: assigns a producer id to an idempotent producer, or an id and an epoch to a transactional one. The
//! new epoch fences older producers with the same transactional id and aborts their open transaction.
//!
//! Deliberately absent: two-phase commit (KIP-939, version 6).

use headwater_coordinator::Producer;
use headwater_coordinator::transactions::Change;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};

use super::{change, code};
use crate::cluster::producer_ids::ProducerIds;
use crate::coordinator::TransactionCoordinator;
use crate::handlers::HandlerResult;
use crate::request::authorize::{Operation, Resource, authorize, may_write_any_topic};
use crate::request::call::Call;

const FENCED_FROM: i16 = 4;

/// Handles an InitProducerId request.
pub(crate) async fn handle(
    call: Call,
    request: InitProducerIdRequest,
    producer_ids: &ProducerIds,
    transactions: &TransactionCoordinator,
) -> HandlerResult {
    let outcome = match &request.transactional_id {
        None if !may_write_idempotently(&call) => Err(ErrorCode::ClusterAuthorizationFailed),
        // Idempotent producers always get a new id, even if the request contains one.
        None => producer_ids.next().await.map(|id| Producer { id, epoch: 0 }),
        Some(transactional_id) => match known(&request) {
            Ok(known) => {
                let init = Change::Init { timeout_ms: request.transaction_timeout_ms, known };
                change(&call, transactions, transactional_id, init, FENCED_FROM).await
            }
            Err(code) => Err(code),
        },
    };
    let producer = outcome.unwrap_or(Producer { id: -1, epoch: -1 });
    call.reply(&InitProducerIdResponse {
        throttle_time_ms: call.throttle_ms(),
        error_code: code(&outcome),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        ..InitProducerIdResponse::default()
    })
}

/// Any client that may write to a topic may do so idempotently (KIP-679).
fn may_write_idempotently(call: &Call) -> bool {
    may_write_any_topic(&call.context)
        || authorize(&call.context, Operation::IdempotentWrite, Resource::Cluster)
}

/// Returns the producer's current id and epoch, if the request contains them.
fn known(request: &InitProducerIdRequest) -> Result<Option<Producer>, ErrorCode> {
    match (request.producer_id, request.producer_epoch) {
        (-1, -1) => Ok(None),
        (id @ 0.., epoch @ 0..) => Ok(Some(Producer { id, epoch })),
        _ => Err(ErrorCode::InvalidRequest),
    }
}
