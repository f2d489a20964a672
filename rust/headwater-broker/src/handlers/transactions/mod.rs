//! The APIs of transactions, one file each. The handlers only convert between Kafka's messages and the requests and
//! replies of `headwater-coordinator`, which contains the transaction logic.

pub(super) mod add_offsets_to_txn;
pub(super) mod add_partitions_to_txn;
mod confirm;
pub(super) mod describe_transactions;
pub(super) mod end_txn;
pub(super) mod init_producer_id;
pub(super) mod list_transactions;
pub(super) mod txn_offset_commit;
pub(super) mod write_txn_markers;

pub(super) use confirm::{ConfirmRequest, confirm, join};
use headwater_coordinator::Producer;
use headwater_coordinator::transactions::Change;
use headwater_protocol::{ErrorCode, Str};

use super::groups::{name, text};
use crate::coordinator::TransactionCoordinator;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;
use crate::request::context::RequestContext;

/// Changes the state of a transactional id at its coordinator. Clients understand PRODUCER_FENCED from version
/// `fenced_from` on.
async fn change(
    call: &Call,
    transactions: &TransactionCoordinator,
    transactional_id: &Str,
    change: Change,
    fenced_from: i16,
) -> Result<Producer, ErrorCode> {
    if !may_write(&call.context, transactional_id) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    if transactional_id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let changed = transactions.change(Some(call.user()), &name(transactional_id), change, &call.order).await;
    changed.map_err(|code| match code {
        ErrorCode::ProducerFenced if call.version() < fenced_from => ErrorCode::InvalidProducerEpoch,
        code => code,
    })
}

/// Whether the client may write in transactions with this id.
pub(super) fn may_write(context: &RequestContext, transactional_id: &str) -> bool {
    authorize(context, Operation::Write, Resource::TransactionalId(transactional_id))
}

/// Returns the error code of an outcome; 0 for success.
fn code<T>(outcome: &Result<T, ErrorCode>) -> i16 {
    outcome.as_ref().map_or_else(|code| code.code(), |_| ErrorCode::None.code())
}
