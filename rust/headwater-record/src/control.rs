//! Control records, which brokers write into the log.
//!
//! Key: version i16, type i16. Value of a transaction marker: version i16, coordinator epoch i32. The other types
//! belong to KRaft; their values are not decoded here.

use bytes::Bytes;

pub use crate::error::ControlError;
use crate::{BatchBuilder, BuildError, Compression, RecordView};

/// The producer id of a barrier: an abort marker after which all earlier producers of the log are forgotten. Headwater
/// writes it after the records that it has copied from another cluster. No producer may use this id.
pub const BARRIER_PRODUCER_ID: i64 = i64::MAX;

/// The type of a control record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlType {
    /// The transaction was aborted.
    Abort,
    /// The transaction was committed.
    Commit,
    /// A raft leader began its term.
    LeaderChange,
    /// Header of a raft snapshot.
    SnapshotHeader,
    /// Footer of a raft snapshot.
    SnapshotFooter,
    /// Version of the raft protocol.
    KraftVersion,
    /// The raft voters.
    KraftVoters,
    /// An unknown type. Readers must skip it.
    Unknown(i16),
}

impl ControlType {
    /// Returns the type's number in the key.
    pub const fn code(self) -> i16 {
        match self {
            ControlType::Abort => 0,
            ControlType::Commit => 1,
            ControlType::LeaderChange => 2,
            ControlType::SnapshotHeader => 3,
            ControlType::SnapshotFooter => 4,
            ControlType::KraftVersion => 5,
            ControlType::KraftVoters => 6,
            ControlType::Unknown(code) => code,
        }
    }

    /// Returns the type with this number.
    pub const fn from_code(code: i16) -> ControlType {
        match code {
            0 => ControlType::Abort,
            1 => ControlType::Commit,
            2 => ControlType::LeaderChange,
            3 => ControlType::SnapshotHeader,
            4 => ControlType::SnapshotFooter,
            5 => ControlType::KraftVersion,
            6 => ControlType::KraftVoters,
            other => ControlType::Unknown(other),
        }
    }

    /// Reads the key of a control record.
    ///
    /// # Errors
    /// [`ControlError`] if the key is shorter than four bytes or its version is negative.
    pub fn from_key(key: &[u8]) -> Result<ControlType, ControlError> {
        let &[v0, v1, t0, t1, ..] = key else { return Err(ControlError::Key { length: key.len() }) };
        match i16::from_be_bytes([v0, v1]) {
            version @ ..0 => Err(ControlError::Version { version }),
            _ => Ok(ControlType::from_code(i16::from_be_bytes([t0, t1]))),
        }
    }

    /// Returns the key of a control record of this type, in version 0.
    pub fn to_key(self) -> [u8; 4] {
        let [t0, t1] = self.code().to_be_bytes();
        [0, 0, t0, t1]
    }
}

/// A marker that ends a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndTransactionMarker {
    /// Whether the transaction was committed; otherwise it was aborted.
    pub commit: bool,
    /// Epoch of the transaction coordinator that wrote the marker.
    pub coordinator_epoch: i32,
}

impl EndTransactionMarker {
    /// Reads the marker from a record of a control batch; `None` for control records of other types.
    ///
    /// # Errors
    /// [`ControlError`] if the key or the value is too short or has a negative version.
    pub fn decode(record: &RecordView<'_>) -> Result<Option<EndTransactionMarker>, ControlError> {
        let commit = match ControlType::from_key(record.key.unwrap_or_default())? {
            ControlType::Commit => true,
            ControlType::Abort => false,
            _ => return Ok(None),
        };
        let value = record.value.unwrap_or_default();
        let &[v0, v1, e0, e1, e2, e3, ..] = value else {
            return Err(ControlError::Value { length: value.len() });
        };
        match i16::from_be_bytes([v0, v1]) {
            version @ ..0 => Err(ControlError::Version { version }),
            _ => Ok(Some(EndTransactionMarker {
                commit,
                coordinator_epoch: i32::from_be_bytes([e0, e1, e2, e3]),
            })),
        }
    }

    /// Returns key and value of the record.
    pub fn encode(&self) -> ([u8; 4], [u8; 6]) {
        let kind = if self.commit { ControlType::Commit } else { ControlType::Abort };
        let [e0, e1, e2, e3] = self.coordinator_epoch.to_be_bytes();
        (kind.to_key(), [0, 0, e0, e1, e2, e3])
    }

    /// Returns a batch with this marker. The broker still has to assign the base offset.
    ///
    /// # Errors
    /// None in practice, because one small record always fits.
    pub fn to_batch(
        &self,
        timestamp_ms: i64,
        producer_id: i64,
        producer_epoch: i16,
    ) -> Result<Bytes, BuildError> {
        let (key, value) = self.encode();
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_producer(producer_id, producer_epoch, crate::NO_SEQUENCE);
        builder.set_transactional(true);
        builder.set_control(true);
        builder.append(timestamp_ms, Some(&key), Some(&value), &[])?;
        builder.finish()
    }
}
