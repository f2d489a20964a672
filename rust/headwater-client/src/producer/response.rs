//! Decides what to do with a batch after the broker's response (KIP-98, KIP-360); the sender carries it out.

use headwater_protocol::ErrorCode;
use headwater_protocol::messages::produce::PartitionProduceResponse;

use super::delivery::Delivered;
use super::sealed_batches::{PartitionState, Sealed};
use crate::error::ClientError;

/// What to do with a batch.
#[derive(Debug)]
pub(crate) enum Action {
    Delivered(Delivered),
    /// Rejected as too large: send its records in smaller batches.
    Split,
    /// Send it again; `bump`: under a new epoch, from sequence 0.
    Retry {
        error: ClientError,
        stale_metadata: bool,
        bump: bool,
    },
    /// Report the failure.
    Failed(ClientError),
    /// Report the failure and request a new producer id.
    NewIdentity(ClientError),
}

pub(crate) fn evaluate(
    partition: &PartitionState,
    batch: &Sealed,
    result: Option<&PartitionProduceResponse>,
) -> Action {
    let subject = || format!("{}-{}", partition.queue.topic, partition.queue.partition);
    let Some(result) = result else {
        let reason = format!("no result for {}", subject());
        let error = ClientError::Malformed { node: "the leader".into(), api: "Produce", reason };
        return Action::Failed(error);
    };
    let code = ErrorCode::from_wire(result.error_code);
    let message = result.record_errors.first().and_then(|record| record.batch_index_error_message.as_deref());
    let message = message.or(result.error_message.as_deref()).map(str::to_owned);
    let rejected = || ClientError::Rejected { code, subject: subject(), message: message.clone() };
    let again = |bump: bool| Action::Retry { error: rejected(), stale_metadata: false, bump };
    match code {
        // A duplicate is in the log already: the response to an earlier attempt was lost.
        ErrorCode::None | ErrorCode::DuplicateSequenceNumber => Action::Delivered(Delivered {
            base_offset: result.base_offset,
            log_append_time: Some(result.log_append_time_ms).filter(|time| *time >= 0),
        }),
        ErrorCode::MessageTooLarge if batch.records > 1 => Action::Split,
        // Sealed before the last bump: the retry uses the new epoch and sequence number.
        ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId
            if partition.bump || !partition.is_current(batch) =>
        {
            again(false)
        }
        ErrorCode::UnknownProducerId => again(true),
        // An earlier batch must be retried first.
        ErrorCode::OutOfOrderSequenceNumber if !partition.is_oldest(batch) => again(false),
        // An earlier batch failed without reaching the log, so this one is not in the log either.
        ErrorCode::OutOfOrderSequenceNumber if partition.unresolved => again(true),
        // The broker has lost acknowledged records: never hide that.
        ErrorCode::OutOfOrderSequenceNumber => Action::Failed(rejected()),
        ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced | ErrorCode::InvalidProducerIdMapping => {
            Action::NewIdentity(rejected())
        }
        code if code.is_retriable() => {
            Action::Retry { error: rejected(), stale_metadata: leader_moved(code), bump: false }
        }
        _ => Action::Failed(rejected()),
    }
}

fn leader_moved(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::ReplicaNotAvailable
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::KafkaStorageError
            | ErrorCode::NetworkException
    )
}
