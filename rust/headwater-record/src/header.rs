//! The header of a batch: 61 bytes before the records.
//!
//! ```text
//!  0 base offset i64         17 crc u32               27 base timestamp i64   51 producer epoch i16
//!  8 batch length i32        21 attributes i16        35 max timestamp i64    53 base sequence i32
//! 12 leader epoch i32        23 last offset delta i32 43 producer id i64      57 record count i32
//! 16 magic i8
//! ```
//!
//! Parsing only checks sizes and the magic byte. Whether the records match the header is checked when they are read.

use crate::attributes::{CONTROL_BIT, DELETE_HORIZON_BIT, TRANSACTIONAL_BIT};
use crate::error::BatchError;
use crate::{Compression, TimestampType};

/// Size of base offset and batch length, which are not included in the batch length.
pub const LOG_OVERHEAD: usize = 12;
/// Size of a batch without records.
pub const BATCH_OVERHEAD: usize = 61;
/// The only supported record format.
pub const CURRENT_MAGIC: i8 = 2;
/// Producer id of a batch without one.
pub const NO_PRODUCER_ID: i64 = -1;
/// Producer epoch of a batch without a producer id.
pub const NO_PRODUCER_EPOCH: i16 = -1;
/// Base sequence of a batch without a producer id, and of control batches.
pub const NO_SEQUENCE: i32 = -1;
/// Timestamp of a record without one.
pub const NO_TIMESTAMP: i64 = -1;

pub(crate) const BATCH_LENGTH_AT: usize = 8;
pub(crate) const LEADER_EPOCH_AT: usize = 12;
pub(crate) const MAGIC_AT: usize = 16;
pub(crate) const CRC_AT: usize = 17;
pub(crate) const ATTRIBUTES_AT: usize = 21;
pub(crate) const LAST_OFFSET_DELTA_AT: usize = 23;
pub(crate) const BASE_TIMESTAMP_AT: usize = 27;
pub(crate) const MAX_TIMESTAMP_AT: usize = 35;
pub(crate) const PRODUCER_ID_AT: usize = 43;
pub(crate) const PRODUCER_EPOCH_AT: usize = 51;
pub(crate) const BASE_SEQUENCE_AT: usize = 53;
pub(crate) const RECORD_COUNT_AT: usize = 57;

const _: () = assert!(RECORD_COUNT_AT + 4 == BATCH_OVERHEAD, "the fields fill the header");

/// The header of a batch, with the values as encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// Offset of the first record. Compaction may have removed that record.
    pub base_offset: i64,
    /// Number of bytes after this field: the size of the batch minus [`LOG_OVERHEAD`].
    pub batch_length: i32,
    /// Epoch of the leader that appended the batch; -1 in produce requests.
    pub partition_leader_epoch: i32,
    /// Format, always [`CURRENT_MAGIC`].
    pub magic: i8,
    /// CRC-32C of everything from `attributes` to the end.
    pub crc: u32,
    /// Codec, timestamp type and flags.
    pub attributes: i16,
    /// Last offset minus `base_offset`. Compaction keeps it even if it removes the last record.
    pub last_offset_delta: i32,
    /// Base of the record timestamps, in ms. With the delete horizon flag, it is also the delete horizon.
    pub base_timestamp: i64,
    /// Largest record timestamp, in ms. With LogAppendTime, the timestamp of all records.
    pub max_timestamp: i64,
    /// Producer id, or [`NO_PRODUCER_ID`].
    pub producer_id: i64,
    /// Producer epoch, or [`NO_PRODUCER_EPOCH`].
    pub producer_epoch: i16,
    /// Sequence number of the first record, or [`NO_SEQUENCE`].
    pub base_sequence: i32,
    /// Declared number of records, not yet checked against the data.
    pub record_count: i32,
}

impl BatchHeader {
    /// Reads the header at the start of `bytes`, which may be shorter than the whole batch.
    ///
    /// # Errors
    /// [`BatchError::Incomplete`] below 61 bytes, [`BatchError::UnsupportedMagic`] for other formats (which needs only
    /// 17 bytes), and [`BatchError::BatchLength`] for an invalid length.
    pub fn parse(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
        let Some(fixed) = bytes.first_chunk::<BATCH_OVERHEAD>() else {
            return match bytes.get(MAGIC_AT) {
                // Messages of formats 0 and 1 can be shorter than this header, so check the format first.
                Some(&magic) if magic as i8 != CURRENT_MAGIC => {
                    Err(BatchError::UnsupportedMagic { magic: magic as i8 })
                }
                _ => Err(BatchError::Incomplete { needed: BATCH_OVERHEAD, available: bytes.len() }),
            };
        };
        let header = BatchHeader {
            base_offset: i64::from_be_bytes(field(fixed, 0)),
            batch_length: i32::from_be_bytes(field(fixed, BATCH_LENGTH_AT)),
            partition_leader_epoch: i32::from_be_bytes(field(fixed, LEADER_EPOCH_AT)),
            magic: fixed[MAGIC_AT] as i8,
            crc: u32::from_be_bytes(field(fixed, CRC_AT)),
            attributes: i16::from_be_bytes(field(fixed, ATTRIBUTES_AT)),
            last_offset_delta: i32::from_be_bytes(field(fixed, LAST_OFFSET_DELTA_AT)),
            base_timestamp: i64::from_be_bytes(field(fixed, BASE_TIMESTAMP_AT)),
            max_timestamp: i64::from_be_bytes(field(fixed, MAX_TIMESTAMP_AT)),
            producer_id: i64::from_be_bytes(field(fixed, PRODUCER_ID_AT)),
            producer_epoch: i16::from_be_bytes(field(fixed, PRODUCER_EPOCH_AT)),
            base_sequence: i32::from_be_bytes(field(fixed, BASE_SEQUENCE_AT)),
            record_count: i32::from_be_bytes(field(fixed, RECORD_COUNT_AT)),
        };
        if header.magic != CURRENT_MAGIC {
            return Err(BatchError::UnsupportedMagic { magic: header.magic });
        }
        if header.batch_length < (BATCH_OVERHEAD - LOG_OVERHEAD) as i32 {
            return Err(BatchError::BatchLength { batch_length: header.batch_length });
        }
        Ok(header)
    }

    /// Encodes the header.
    pub fn to_bytes(&self) -> [u8; BATCH_OVERHEAD] {
        let mut bytes = [0; BATCH_OVERHEAD];
        put(&mut bytes, 0, self.base_offset.to_be_bytes());
        put(&mut bytes, BATCH_LENGTH_AT, self.batch_length.to_be_bytes());
        put(&mut bytes, LEADER_EPOCH_AT, self.partition_leader_epoch.to_be_bytes());
        bytes[MAGIC_AT] = self.magic as u8;
        put(&mut bytes, CRC_AT, self.crc.to_be_bytes());
        put(&mut bytes, ATTRIBUTES_AT, self.attributes.to_be_bytes());
        put(&mut bytes, LAST_OFFSET_DELTA_AT, self.last_offset_delta.to_be_bytes());
        put(&mut bytes, BASE_TIMESTAMP_AT, self.base_timestamp.to_be_bytes());
        put(&mut bytes, MAX_TIMESTAMP_AT, self.max_timestamp.to_be_bytes());
        put(&mut bytes, PRODUCER_ID_AT, self.producer_id.to_be_bytes());
        put(&mut bytes, PRODUCER_EPOCH_AT, self.producer_epoch.to_be_bytes());
        put(&mut bytes, BASE_SEQUENCE_AT, self.base_sequence.to_be_bytes());
        put(&mut bytes, RECORD_COUNT_AT, self.record_count.to_be_bytes());
        bytes
    }

    /// Returns the size of the whole batch in bytes.
    #[inline]
    pub fn size(&self) -> usize {
        // `parse` rejects negative lengths. For other headers, use the smallest size instead of overflowing.
        usize::try_from(self.batch_length).unwrap_or_default().max(BATCH_OVERHEAD - LOG_OVERHEAD)
            + LOG_OVERHEAD
    }

    /// Returns the offset of the last record.
    #[inline]
    pub fn last_offset(&self) -> i64 {
        self.base_offset.wrapping_add(i64::from(self.last_offset_delta))
    }

    /// Returns the offset after the last record, where a reader continues.
    #[inline]
    pub fn next_offset(&self) -> i64 {
        self.last_offset().wrapping_add(1)
    }

    /// Returns the leader epoch; `None` if no leader has appended the batch yet.
    #[inline]
    pub fn leader_epoch(&self) -> Option<i32> {
        Some(self.partition_leader_epoch).filter(|epoch| *epoch >= 0)
    }

    /// Returns the codec.
    ///
    /// # Errors
    /// [`BatchError::UnknownCodec`] for the numbers 5 to 7.
    #[inline]
    pub fn compression(&self) -> Result<Compression, BatchError> {
        Compression::from_attributes(self.attributes).ok_or(BatchError::UnknownCodec {
            codec: (self.attributes & crate::attributes::CODEC_MASK) as u8,
        })
    }

    /// Returns the timestamp type.
    #[inline]
    pub fn timestamp_type(&self) -> TimestampType {
        TimestampType::from_attributes(self.attributes)
    }

    /// Returns whether the batch contains control records of a broker instead of a producer's records.
    #[inline]
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL_BIT != 0
    }

    /// Returns whether the batch belongs to a transaction.
    #[inline]
    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL_BIT != 0
    }

    /// Returns whether the batch was written by an idempotent or transactional producer.
    #[inline]
    pub fn has_producer_id(&self) -> bool {
        self.producer_id > NO_PRODUCER_ID
    }

    /// Returns the sequence number of the last record, or [`NO_SEQUENCE`]. Sequence numbers wrap to 0 after `i32::MAX`.
    pub fn last_sequence(&self) -> i32 {
        if self.base_sequence == NO_SEQUENCE {
            return NO_SEQUENCE;
        }
        let next = i64::from(self.base_sequence) + i64::from(self.last_offset_delta);
        (next % (i64::from(i32::MAX) + 1)) as i32
    }

    /// Returns the time from which compaction may remove the batch's tombstones or markers, in ms, if it is set.
    #[inline]
    pub fn delete_horizon_ms(&self) -> Option<i64> {
        (self.attributes & DELETE_HORIZON_BIT != 0).then_some(self.base_timestamp)
    }
}

#[inline]
fn field<const N: usize>(bytes: &[u8; BATCH_OVERHEAD], at: usize) -> [u8; N] {
    let mut value = [0; N];
    value.copy_from_slice(&bytes[at..at + N]);
    value
}

#[inline]
fn put<const N: usize>(bytes: &mut [u8; BATCH_OVERHEAD], at: usize, value: [u8; N]) {
    bytes[at..at + N].copy_from_slice(&value);
}
