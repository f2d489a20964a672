//! Why a batch, one of its records, or a control record cannot be read.

use crate::DecompressError;
use crate::varint::VarintError;

/// Why a batch could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The batch is incomplete: read more data, or ignore the rest.
    #[error("incomplete batch: expected {needed} bytes, got {available}")]
    Incomplete {
        /// Size of the batch, or of its header if that is incomplete.
        needed: usize,
        /// Number of available bytes.
        available: usize,
    },
    /// Not format 2. Brokers reject this with UNSUPPORTED_FOR_MESSAGE_FORMAT or INVALID_RECORD, as Kafka 4 does.
    #[error("unsupported record format {magic}, expected 2")]
    UnsupportedMagic {
        /// The format found.
        magic: i8,
    },
    /// The length is invalid, so the data is corrupt.
    #[error("invalid batch length {batch_length}")]
    BatchLength {
        /// The length found.
        batch_length: i32,
    },
    /// The checksum does not match, so the data is corrupt.
    #[error("CRC mismatch: computed {computed:#010x}, stored {stored:#010x}")]
    Crc {
        /// CRC in the header.
        stored: u32,
        /// CRC of the bytes.
        computed: u32,
    },
    /// The attributes contain an unknown codec.
    #[error("unknown compression codec {codec}")]
    UnknownCodec {
        /// Its number.
        codec: u8,
    },
    /// The record count is negative or too large for the data.
    #[error("invalid record count {record_count}")]
    RecordCount {
        /// The count found.
        record_count: i32,
    },
    /// A record is invalid although the checksum matches, so the client that wrote it has a bug.
    #[error("record {index}: {defect}")]
    Record {
        /// Index in the batch, from 0.
        index: u32,
        /// What is wrong.
        defect: RecordDefect,
    },
    /// The records cannot be decompressed.
    #[error(transparent)]
    Decompress(#[from] DecompressError),
    /// A control record is unreadable.
    #[error(transparent)]
    Control(#[from] ControlError),
}

/// Why a record is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordDefect {
    /// A number is incomplete or too long.
    #[error(transparent)]
    Varint(#[from] VarintError),
    /// A length is negative, or a field or record is longer than the data.
    #[error("a length does not match the data")]
    Length,
    /// The number of headers is negative or too large.
    #[error("invalid number of headers")]
    HeaderCount,
    /// A header has no key.
    #[error("a header has no key")]
    HeaderKey,
    /// There is data after the last record.
    #[error("unexpected data after the last record")]
    TrailingBytes,
    /// There are fewer records than the header declares.
    #[error("the batch has fewer records than its header declares")]
    Missing,
}

/// Why a control record could not be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// The key is too short.
    #[error("invalid control record key: expected 4 bytes, got {length}")]
    Key {
        /// Its length.
        length: usize,
    },
    /// The value is too short.
    #[error("invalid transaction marker: expected 6 bytes, got {length}")]
    Value {
        /// Its length.
        length: usize,
    },
    /// The version is negative.
    #[error("invalid control record version {version}")]
    Version {
        /// The version.
        version: i16,
    },
}
