//! Classifies the errors of a transactional producer in the same way as Kafka's own client (KIP-98, KIP-360, KIP-890).

use headwater_protocol::ErrorCode;

use crate::error::ClientError;

/// The operation that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Requesting a producer id and epoch.
    Identity,
    /// Producing a batch.
    Batch,
    /// Adding partitions or offsets to the transaction with this number.
    Addition(u64),
    Commit,
    Abort,
}

/// Returns whether an error that is not retriable makes the producer unusable. Otherwise the transaction can be
/// aborted, and the producer can begin the next one.
pub(super) fn is_fatal(operation: Operation, error: &ClientError) -> bool {
    use ErrorCode as Code;
    let code = error.code();
    match operation {
        Operation::Identity | Operation::Abort => true,
        // INVALID_TXN_STATE: a coordinator that aborted the transaction after its timeout does not always report that
        // it has fenced the producer (KAFKA-20785).
        Operation::Commit => {
            let passing = [Code::TransactionAbortable, Code::UnknownProducerId, Code::InvalidTxnState];
            !code.is_some_and(|code| passing.contains(&code))
        }
        Operation::Batch | Operation::Addition(_) => match code {
            Some(
                Code::ProducerFenced
                | Code::InvalidProducerIdMapping
                | Code::TransactionalIdAuthorizationFailed
                | Code::ClusterAuthorizationFailed
                | Code::UnsupportedVersion
                | Code::UnsupportedForMessageFormat,
            ) => true,
            // The partition leader may have missed that the transaction began, or that it was aborted after its
            // timeout.
            Some(Code::InvalidTxnState) => operation != Operation::Batch,
            _ => false,
        },
    }
}

/// Returns whether initialization may succeed later, for example after permissions have changed.
pub(super) fn may_succeed_later(error: &ClientError) -> bool {
    let codes = [
        ErrorCode::TransactionalIdAuthorizationFailed,
        ErrorCode::ClusterAuthorizationFailed,
        ErrorCode::TransactionAbortable,
    ];
    codes.iter().any(|code| error.is(*code))
}
