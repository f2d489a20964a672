//! Asks the transaction coordinator to confirm that partitions are part of a transaction.

use headwater_coordinator::Producer;
use headwater_log::Confirmation;
use headwater_protocol::ErrorCode;
use headwater_record::{BatchHeader, TopicPartition};

use super::Parts;
use super::response::Rejection;
use crate::coordinator::TransactionCoordinator;
use crate::handlers::transactions::{self, ConfirmRequest};
use crate::partition::Partition;
use crate::request::call::Call;

/// From this version on a partition joins a transaction with its first batch (KIP-890).
const JOINS_FROM: i16 = 12;
/// From this version on clients understand TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;

/// Returns the producer of a transactional batch; `None` for other batches.
pub(super) fn producer_of(batch: &[u8]) -> Option<Producer> {
    let header = BatchHeader::parse(batch).ok().filter(BatchHeader::is_transactional)?;
    Some(Producer { id: header.producer_id, epoch: header.producer_epoch })
}

/// Adds the partitions of `batches` to a transaction. Returns the answers with the indexes of their batches. The other
/// batches are already part of the transaction, or are confirmed one by one.
pub(super) async fn join(
    call: &Call,
    transactions: &TransactionCoordinator,
    transactional_id: &str,
    batches: Vec<(&Partition, &[u8])>,
) -> Vec<(usize, Result<Confirmation, Rejection>)> {
    if call.version() < JOINS_FROM {
        return Vec::new();
    }
    let mut joining = Vec::new();
    for (index, (partition, records)) in batches.into_iter().enumerate() {
        let Some(producer) = producer_of(records) else { continue };
        let log = partition.log();
        if !log.is_in_transaction(producer.id, producer.epoch) {
            joining.push((index, producer, partition.id(), log.confirmation(producer.id)));
        }
    }
    let Some((_, producer, ..)) = joining.first().copied() else { return Vec::new() };
    joining.retain(|(_, other, ..)| *other == producer);
    let partitions = joining.iter().map(|(_, _, partition, _)| (*partition).clone()).collect();
    // Hold back the connection's next request: it must not overtake these batches.
    let _hold = call.order.hold();
    let joined = transactions::join(transactions, transactional_id.into(), producer, partitions).await;
    let answer = |confirmation| joined.map(|()| confirmation).map_err(unconfirmed);
    joining.into_iter().map(|(index, .., confirmation)| (index, answer(confirmation))).collect()
}

/// Confirms that one partition is part of the transaction.
pub(super) async fn confirm(
    call: &Call,
    parts: &Parts<'_>,
    transactional_id: &str,
    producer: Producer,
    partition: &TopicPartition,
) -> Result<Confirmation, Rejection> {
    let to_confirm = ConfirmRequest {
        transactional_id,
        producer,
        joins: call.version() >= JOINS_FROM,
        knows_abortable: call.version() >= ABORTABLE_FROM,
    };
    let transaction = transactions::confirm(parts.transactions, parts.partitions, &to_confirm, partition)
        .await
        .map_err(unconfirmed)?;
    Ok(Confirmation(transaction.confirmation))
}

/// Returns the error for a batch whose transaction was not confirmed.
fn unconfirmed(code: ErrorCode) -> Rejection {
    match code {
        // Producers do not expect these coordinator errors in a Produce response. NOT_ENOUGH_REPLICAS makes them
        // retry.
        ErrorCode::ConcurrentTransactions
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => {
            let message = format!("the transaction could not be confirmed: {}", code.message());
            Rejection::new(ErrorCode::NotEnoughReplicas, message)
        }
        code => code.into(),
    }
}
