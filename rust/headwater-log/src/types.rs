//! Parameters and results of the operations on a log.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use headwater_env::DiskFile;
use headwater_record::AbortedTransaction;

use crate::error::Damage;

/// The origin of an append, which decides what is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A producer: sequence numbers are checked, and control batches are rejected.
    Client,
    /// A producer in a transaction. It can continue a transaction that is open in this log, but only start one after
    /// the transaction coordinator has confirmed that the partition is part of it (KIP-890). Otherwise a delayed batch
    /// could open a transaction that never ends.
    ClientInTransaction(Option<Confirmation>),
    /// A coordinator that writes as part of a producer's transaction, which must be confirmed in the same way.
    CoordinatorInTransaction(Confirmation),
    /// A group or transaction coordinator of this broker: markers are allowed, and sequence numbers are not checked.
    Coordinator,
    /// A transaction coordinator that ends a transaction of version 2 (KIP-890). The marker must have a higher epoch
    /// than the open transaction. Otherwise it belongs to an earlier one and was delayed (KIP-1228).
    MarkerV2,
}

impl Origin {
    /// Returns whether the batches come from a producer.
    pub fn is_client(self) -> bool {
        matches!(self, Origin::Client | Origin::ClientInTransaction(_))
    }
}

/// A token from [`Log::confirmation`](crate::Log::confirmation), passed back once the transaction coordinator has
/// confirmed the transaction. It becomes invalid when a marker of the producer is appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmation(
    /// The number of the producer's markers in the log at that time.
    pub u32,
);

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first record.
    pub first_offset: i64,
    /// Offset of the last record.
    pub last_offset: i64,
    /// Largest timestamp of the batches, in ms; -1 if they have none.
    pub max_timestamp: i64,
    /// With LogAppendTime, the timestamp that the batches received, in ms.
    pub log_append_time: Option<i64>,
    /// Log start offset at the time of the append.
    pub log_start: i64,
    /// Whether the batch was already in the log. Nothing was written then, and the offsets are the original ones.
    pub duplicate: bool,
    /// Whether the leader did not know the batch's producer before.
    pub is_new_producer: bool,
}

/// The upper bound of the records that a reader can see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Up to the log end, for followers.
    LogEnd,
    /// Up to the high watermark, for consumers.
    HighWatermark,
    /// Up to the last stable offset, with the list of aborted transactions, for `read_committed` consumers.
    LastStable,
}

/// The offsets of a log at one moment. Always `log_start <= last_stable <= high_watermark <= log_end` and
/// `flushed <= log_end`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// First readable offset.
    pub log_start: i64,
    /// Offset after the last appended record.
    pub log_end: i64,
    /// Everything below is on stable storage on this node.
    pub flushed: i64,
    /// Everything below is committed.
    pub high_watermark: i64,
    /// Everything below is committed and not part of an open transaction.
    pub last_stable: i64,
}

/// A range of bytes of one segment. It consists of complete batches, except that the byte limit may cut off the last
/// one.
///
/// The slice keeps the file open, even if retention deletes it meanwhile. Bytes below the log end only change when the
/// log is truncated. A read may then be too short, and its result must be discarded.
pub struct Slice {
    /// The segment's file; `None` if there is nothing to read.
    pub file: Option<Arc<DiskFile>>,
    /// Its path when it was opened, for error messages.
    pub path: PathBuf,
    /// Position of the first byte.
    pub position: u64,
    /// Number of bytes; 0 if there is nothing to read yet.
    pub length: u64,
    /// Base offset of the segment.
    pub segment_base: i64,
    /// Whether the segment is sealed. Its bytes do not change then, and may be mapped into memory while the slice
    /// exists.
    pub sealed: bool,
    /// The upper bound of visible offsets for the requested isolation. It never lies inside a batch.
    pub bound: i64,
    /// With [`Isolation::LastStable`]: the aborted transactions that overlap these bytes.
    pub aborted: Vec<AbortedTransaction>,
    /// The log's offsets at the time of the read.
    pub progress: Progress,
}

impl Slice {
    /// Returns whether the slice has no bytes.
    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Reads the whole slice into `buffer`, replacing its content.
    ///
    /// # Errors
    /// Errors of the disk; `UnexpectedEof` if the log was truncated meanwhile.
    pub fn read_into(&self, buffer: &mut Vec<u8>) -> io::Result<()> {
        // The length was computed from the segment's size, not read from untrusted data.
        buffer.clear();
        buffer.resize(usize::try_from(self.length).map_err(io::Error::other)?, 0);
        self.read_start(buffer)
    }

    /// Fills `buffer` with the first bytes of the slice.
    ///
    /// # Errors
    /// Errors of the disk; `UnexpectedEof` if the file has too few bytes.
    pub fn read_start(&self, buffer: &mut [u8]) -> io::Result<()> {
        match &self.file {
            Some(file) => file.read_exact_at(buffer, self.position),
            None if buffer.is_empty() => Ok(()),
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

impl std::fmt::Debug for Slice {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Slice")
            .field("path", &self.path)
            .field("position", &self.position)
            .field("length", &self.length)
            .field("bound", &self.bound)
            .field("aborted", &self.aborted)
            .finish_non_exhaustive()
    }
}

/// A record found by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    /// The record's timestamp, in ms.
    pub timestamp: i64,
    /// Its offset.
    pub offset: i64,
    /// Leader epoch of its batch, -1 if unknown.
    pub leader_epoch: i32,
}

/// The start offset of a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    /// The leader epoch.
    pub epoch: i32,
    /// The offset of its first record.
    pub start_offset: i64,
}

/// The end offset of a leader epoch (KIP-101, KIP-279).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch that is not above the requested one; -1 if there is none.
    pub epoch: i32,
    /// The end offset of this epoch; -1 if there is none.
    pub end_offset: i64,
}

/// The state of a producer, as DescribeProducers returns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerView {
    /// The producer.
    pub producer_id: i64,
    /// Its newest epoch.
    pub producer_epoch: i16,
    /// Its last sequence number, -1 if none.
    pub last_sequence: i32,
    /// Timestamp of its last batch, in ms.
    pub last_timestamp: i64,
    /// Epoch of the coordinator that wrote its last marker, -1 if none.
    pub coordinator_epoch: i32,
    /// First offset of its open transaction, -1 if none.
    pub current_transaction_first_offset: i64,
}

/// An incomplete tail that recovery truncated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// Position of the first invalid batch, and what was wrong with it.
    pub at: Damage,
    /// Bytes removed, including those of later segments.
    pub bytes: u64,
    /// Number of later segments that were removed completely.
    pub segments: usize,
}

/// What recovery found and repaired when a log was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Bytes whose CRC was checked.
    pub scanned_bytes: u64,
    /// Base offsets of the segments whose indexes were rebuilt.
    pub rebuilt_indexes: Vec<i64>,
    /// The truncated tail, if there was one.
    pub cut: Option<Cut>,
    /// Whether records may be missing at the end that were on stable storage. Such a replica must not be elected. This
    /// is reported by every open until [`Log::accept_as_complete`](crate::Log::accept_as_complete).
    pub is_incomplete: bool,
    /// Harmless irregularities, such as a gap below the recovery point or an unreadable snapshot.
    pub warnings: Vec<String>,
}

/// The result of a retention pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retired {
    /// Number of deleted segments.
    pub segments: usize,
    /// Number of deleted bytes.
    pub bytes: u64,
}

/// Receives notifications when the offsets of a log change.
///
/// The methods are called on the thread that changed the offsets. Calls may be late, repeated, or combined, so read the
/// current values from the log. An implementation must not block. It must not flush, truncate or compact the log either,
/// because the calling thread may be in the middle of a flush.
pub trait LogListener: Send + Sync + 'static {
    /// Records were appended, or the log was truncated.
    fn log_end_changed(&self);
    /// More of the log is on stable storage, or a flush has failed because the disk was full.
    fn flushed_changed(&self);
    /// The directory went offline: nothing more will be flushed.
    fn failed(&self);
}
