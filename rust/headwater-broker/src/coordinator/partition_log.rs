//! Implements the log of a coordinator on a partition.

use std::sync::Arc;

use bytes::BytesMut;
use headwater_coordinator::Rejection;
use headwater_log::{AppendError, Isolation, Origin, StorageError};

use super::log::{CoordinatorLog, LogFailure, LogGone};
use crate::partition::{Acks, Partition, WriteError};

/// A partition during one leader epoch of this broker. In a later epoch the log may contain other records, and
/// another task coordinates it.
#[derive(Clone)]
pub(super) struct LedLog {
    pub(super) partition: Arc<Partition>,
    pub(super) epoch: i32,
}

impl CoordinatorLog for LedLog {
    fn start(&self) -> i64 {
        self.partition.log().log_start()
    }

    fn end(&self) -> i64 {
        self.partition.log().log_end()
    }

    fn high_watermark(&self) -> i64 {
        self.partition.log().high_watermark()
    }

    fn batch_bytes_max(&self) -> usize {
        self.partition.settings().max_message_bytes
    }

    fn append(&self, batch: BytesMut, origin: Origin, now_ms: i64) -> Result<i64, Rejection> {
        // Acknowledged changes must survive the loss of this broker, so wait for all in-sync replicas.
        let appended = self.partition.append_in(self.epoch, batch, origin, Acks::All, now_ms);
        appended.map(|appended| appended.first_offset).map_err(|error| rejection(&error))
    }

    async fn committed(&self, offset: i64) -> Result<(), LogGone> {
        self.partition.committed(self.epoch, offset).await.map_err(|_| LogGone)
    }

    fn read(&self, offset: i64, bytes_max: usize, buffer: &mut Vec<u8>) -> Result<(), LogFailure> {
        let slice = self
            .partition
            .read(offset, bytes_max as u64, true, Isolation::LogEnd)
            .map_err(|error| LogFailure(error.to_string()))?;
        slice.read_into(buffer).map_err(|error| LogFailure(format!("{}: {error}", slice.path.display())))
    }

    fn delete_before(&self, offset: i64) -> Result<(), LogFailure> {
        self.partition
            .log()
            .delete_records_before(offset)
            .map(drop)
            .map_err(|error| LogFailure(error.to_string()))
    }
}

fn rejection(error: &WriteError) -> Rejection {
    match error {
        WriteError::NotLeader => Rejection::NotCoordinator,
        WriteError::NotEnoughReplicas { .. } => Rejection::NotEnoughReplicas,
        WriteError::Append(AppendError::FencedLeaderEpoch { .. }) => Rejection::NotCoordinator,
        WriteError::Append(AppendError::Storage(StorageError::Closed)) => Rejection::NotCoordinator,
        WriteError::Append(AppendError::TooLarge { .. }) => Rejection::TooLarge,
        WriteError::Append(
            AppendError::InvalidProducerEpoch { .. } | AppendError::TransactionCoordinatorFenced { .. },
        ) => Rejection::ProducerFenced,
        // The transaction ended after it was confirmed. The producer retries and then gets the final error.
        WriteError::Append(AppendError::UnconfirmedTransaction { .. }) => Rejection::NotAvailable,
        WriteError::Append(_) => Rejection::Storage,
    }
}
