//! Kafka's record batches (format 2), and the id types that all other crates use.
//!
//! ```text
//! batch  = header (61 bytes: 12 of offset and length, 49 covered by the length) + records
//!          └ the CRC-32C covers everything from `attributes` on, so a broker can write
//!            base offset and leader epoch without computing it again
//! record = varint body length, attributes, Δtimestamp, Δoffset, key, value, headers
//! ```
//!
//! Reading does not copy: [`batches`] iterates over a buffer, [`BatchView`] is one batch, and [`RecordIter`] iterates
//! over its records. [`BatchBuilder`] writes batches. [`validate_for_produce`] makes the same checks as Kafka before a
//! producer's batch is appended. Invalid data never causes a panic or a large allocation.
//!
//! Deliberately absent: I/O, requests and responses, clocks, and message sets of formats 0 and 1, which are rejected
//! with [`BatchError::UnsupportedMagic`] as in Kafka 4.

mod aborted;
mod attributes;
mod batch;
mod builder;
pub mod compression;
pub mod control;
mod crc;
mod error;
mod filter;
mod header;
mod indexed;
pub mod patch;
mod recompress;
mod record;
mod record_id;
mod recycle;
mod scan;
mod topic_partition;
mod uuid;
mod validation;
pub mod varint;

pub use aborted::{AbortedFilter, AbortedTransaction};
pub use attributes::{Compression, TimestampType, UnknownCompression};
pub use batch::{BatchIter, BatchView, batches};
pub use builder::{BatchBuilder, BuildError, RecordHeader};
pub use compression::{CompressError, DECOMPRESSED_BYTES_MAX, DecompressBuffer, DecompressError};
pub use crc::{Crc32c, crc32, crc32c};
pub use error::{BatchError, RecordDefect};
pub use filter::{FilterError, Filtered, filter_records, records_from, without_records};
pub use header::{
    BATCH_OVERHEAD, BatchHeader, CURRENT_MAGIC, LOG_OVERHEAD, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE,
    NO_TIMESTAMP,
};
pub use indexed::IndexedBatch;
pub use recompress::{RecompressError, recompress};
pub use record::{HeaderView, HeadersIter, HeadersView, RecordIter, RecordPosition, RecordView};
pub use record_id::{RecordId, Trace};
pub use recycle::Recycler;
pub use topic_partition::TopicPartition;
pub use uuid::{ParseUuidError, Uuid};
pub use validation::{
    BatchDefect, ProduceError, ProduceRules, RECORD_ERRORS_MAX, RecordError, RecordErrorReason, RecordErrors,
    ValidBatch, validate_for_produce,
};
