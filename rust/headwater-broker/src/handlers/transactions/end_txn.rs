//! EndTxn: commits or aborts a transaction. Responds when the markers are committed, so that consumers see the records.
//! If that takes longer than a second, the response is CONCURRENT_TRANSACTIONS, and the producer retries.

use headwater_coordinator::Producer;
use headwater_coordinator::transactions::{Change, TransactionVersion};
use headwater_protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};

use super::{change, code};
use crate::coordinator::TransactionCoordinator;
use crate::handlers::HandlerResult;
use crate::request::call::Call;

const FENCED_FROM: i16 = 2;
/// From this version on a producer gets a new epoch for its next transaction (KIP-890).
const NEW_EPOCH_FROM: i16 = 5;

/// Handles an EndTxn request.
pub(crate) async fn handle(
    call: Call,
    request: EndTxnRequest,
    transactions: &TransactionCoordinator,
) -> HandlerResult {
    // Remove the short idle limit that AddOffsetsToTxn may have set.
    *call.context.connection.idle_max.lock() = None;
    let end = Change::End {
        producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
        commit: request.committed,
        version: if call.version() >= NEW_EPOCH_FROM {
            TransactionVersion::V2
        } else {
            TransactionVersion::V1
        },
    };
    let outcome = change(&call, transactions, &request.transactional_id, end, FENCED_FROM).await;
    let producer = outcome.unwrap_or(Producer { id: -1, epoch: -1 });
    call.reply(&EndTxnResponse {
        throttle_time_ms: call.throttle_ms(),
        error_code: code(&outcome),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
    })
}
