//! Maps internal errors to Kafka error codes.

use headwater_log::{AppendError, DeleteRecordsError, ReadError, StorageError};
use headwater_protocol::ErrorCode;
use headwater_record::{BatchError, ProduceError};

use crate::partition::{LocalPartitions, Unavailable, WriteError};

/// Returns the code for a partition that cannot be used.
pub(crate) fn unavailable(error: Unavailable) -> ErrorCode {
    match error {
        Unavailable::Unknown => ErrorCode::UnknownTopicOrPartition,
        Unavailable::UnknownId => ErrorCode::UnknownTopicId,
        Unavailable::NotLeader => ErrorCode::NotLeaderOrFollower,
        Unavailable::Offline => ErrorCode::KafkaStorageError,
    }
}

/// Returns the code for a storage error.
pub(crate) fn storage(error: &StorageError) -> ErrorCode {
    match error {
        StorageError::Closed => ErrorCode::NotLeaderOrFollower,
        StorageError::Temporary { .. }
        | StorageError::Offline(_)
        | StorageError::Damaged(_)
        | StorageError::Write { .. }
        | StorageError::Read { .. } => ErrorCode::KafkaStorageError,
    }
}

/// Returns the code for a batch that failed validation, before any append.
pub(crate) fn produce(error: &ProduceError) -> ErrorCode {
    match error {
        // Too large after decompression. This code makes the producer split the batch and retry.
        error if error.is_decompressed_too_large() => ErrorCode::MessageTooLarge,
        ProduceError::Corrupt(_) => ErrorCode::CorruptMessage,
        ProduceError::TooLarge { .. } => ErrorCode::MessageTooLarge,
        ProduceError::UnsupportedMagic { .. }
        | ProduceError::InvalidBatch(_)
        | ProduceError::InvalidRecords(_) => ErrorCode::InvalidRecord,
        ProduceError::InvalidTimestamps(_) => ErrorCode::InvalidTimestamp,
    }
}

/// Returns the code for a failed append.
pub(crate) fn write(error: &WriteError) -> ErrorCode {
    match error {
        WriteError::NotLeader => ErrorCode::NotLeaderOrFollower,
        WriteError::NotEnoughReplicas { .. } => ErrorCode::NotEnoughReplicas,
        WriteError::Append(error) => append(error),
    }
}

fn append(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::Malformed(BatchError::UnsupportedMagic { .. }) => ErrorCode::UnsupportedForMessageFormat,
        AppendError::Malformed(_) => ErrorCode::CorruptMessage,
        AppendError::Invalid { .. } => ErrorCode::InvalidRecord,
        AppendError::TooManyProducers => ErrorCode::PolicyViolation,
        AppendError::TooLarge { .. } => ErrorCode::RecordListTooLarge,
        AppendError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        AppendError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
        AppendError::InvalidTransactionState { .. } | AppendError::UnconfirmedTransaction { .. } => {
            ErrorCode::InvalidTxnState
        }
        AppendError::TransactionCoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
        AppendError::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
        // Only appends on followers fail this way, and they have no client.
        AppendError::BelowLogEnd { .. } => ErrorCode::UnknownServerError,
        AppendError::Storage(error) => storage(error),
    }
}

/// Returns the code for a failed read.
pub(crate) fn read(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        ReadError::Storage(error) => storage(error),
    }
}

/// Returns the code for a reader whose request has failed with `code`. Clients retry a storage error silently, so they
/// get CORRUPT_MESSAGE instead once it is known that the damage cannot be repaired.
pub(crate) fn for_reader(
    code: ErrorCode,
    partitions: &LocalPartitions,
    topic: &str,
    index: i32,
) -> ErrorCode {
    let is_final = code == ErrorCode::KafkaStorageError && partitions.leads_beyond_repair(topic, index);
    if is_final { ErrorCode::CorruptMessage } else { code }
}

/// Returns the code for a failed deletion of records.
pub(crate) fn delete_records(error: &DeleteRecordsError) -> ErrorCode {
    match error {
        DeleteRecordsError::AboveHighWatermark { .. } => ErrorCode::OffsetOutOfRange,
        DeleteRecordsError::Storage(error) => storage(error),
    }
}
