//! Transaction markers: control records that end a transaction in one partition.

use bytes::BytesMut;
use headwater_coordinator::transactions::TransactionVersion;
use headwater_coordinator::{EndTransaction, Producer};
use headwater_log::Origin;
use headwater_record::BuildError;
use headwater_record::control::EndTransactionMarker;

/// The marker that ends a producer's transaction in each of its partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Marker {
    /// The producer. An epoch higher than that of the transaction's records also fences late writes.
    pub(crate) producer: Producer,
    /// The protocol version of the transaction; decides how the log recognizes a delayed marker.
    pub(crate) version: TransactionVersion,
    /// Commit, or abort.
    pub(crate) end: EndTransaction,
    /// The epoch of the coordinator that ended the transaction.
    pub(crate) coordinator_epoch: i32,
}

impl Marker {
    /// Returns the origin with which the marker is appended.
    pub(super) fn origin(self) -> Origin {
        match self.version {
            TransactionVersion::V1 => Origin::Coordinator,
            TransactionVersion::V2 => Origin::MarkerV2,
        }
    }

    /// Encodes the marker as a control batch.
    pub(super) fn to_batch(self, now_ms: i64) -> Result<BytesMut, BuildError> {
        let commit = self.end == EndTransaction::Commit;
        let marker = EndTransactionMarker { commit, coordinator_epoch: self.coordinator_epoch };
        marker.to_batch(now_ms, self.producer.id, self.producer.epoch).map(BytesMut::from)
    }
}
