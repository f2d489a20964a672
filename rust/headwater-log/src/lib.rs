//! The log of one partition in Kafka's own file formats, and the data directory that holds many logs.
//!
//! ```text
//! data directory                     <topic>-<partition>/
//!   meta.properties .lock              00000000000000000000.log        record batches
//!   .kafka_cleanshutdown               00000000000000000000.index      offset -> position, sparse
//!   recovery-point-offset-checkpoint   00000000000000000000.timeindex  timestamp -> offset, sparse
//!   log-start-offset-checkpoint        00000000000000000000.txnindex   aborted transactions
//!   replication-offset-checkpoint      00000000000000004711.snapshot   producer state
//!   cleaner-offset-checkpoint          leader-epoch-checkpoint  partition.metadata
//!   headwater-<number>.journal         headwater-<first>-<last>.segments  which segments must exist
//!   headwater-forgotten-offset-checkpoint
//!   headwater-spare-space              00000000000000000000.aborts-crc  checksums of the .txnindex
//!   headwater-unlimited-retention
//! ```
//!
//! Both may also contain other files and folders, which are never changed.
//!
//! - [`Log`] appends, reads, truncates, recovers, deletes and compacts the records of one partition.
//! - [`LogDir`] opens, creates and deletes logs, writes checkpoints, and flushes new records of all logs together.
//! - [`ReadOnlyDir`] reads the directory of a stopped broker without writing to it.
//! - [`SegmentRebuild`] repairs a damaged segment with the batches of another replica.
//! - [`verify`] checks the files of a stopped broker.
//!
//! Deliberately absent: requests and error codes, replication (the caller sets the high watermark), and validation of
//! a producer's records (see `headwater-record`).

mod aligned_buffer;
mod buffered;
mod checked_ranges;
mod checkpoint;
mod config;
mod context;
mod descriptors;
mod end_offset;
mod epoch_cache;
mod error;
mod file_names;
mod flusher;
mod folder;
#[cfg(feature = "sim")]
pub mod invariants;
mod journal;
mod log;
mod log_dir;
mod offset_index;
mod pacing;
mod producer_state;
mod rebuild;
mod replacement;
mod reserve;
mod scan;
mod segment;
mod segment_range;
mod slice_batches;
mod sparse_index;
mod time_index;
mod transaction_index;
mod types;
pub mod verify;

pub use config::{CleanupPolicy, LogConfig, LogIdentity, OpenHints};
pub use end_offset::read_end_offset;
pub use error::{
    AppendError, Damage, DeleteRecordsError, DirectoryFailure, OpenError, ReadError, StorageError,
};
pub use headwater_record::AbortedTransaction;
pub use log::{CheckedCopy, Compacted, CopyEnd, Expiring, Log};
pub use log_dir::{
    FlushCounters, FoundLog, LIVENESS_MARK, LOCK_FILE, LoadFailure, LoadedLogs, LogDir, LogDirOptions,
    OpenDirError, Placement, ReadOnlyDir, ReadOnlyLog, compaction_keys_in, find_logs, lock_to_keep,
};
pub use rebuild::{CopiedBatches, Hole, LogFiles, SegmentRebuild};
pub use reserve::{Space, Writer};
pub use slice_batches::SliceBatch;
pub use types::{
    Appended, Confirmation, Cut, EpochEnd, EpochStart, Isolation, LogListener, Origin, ProducerView,
    Progress, RecoveryReport, Retired, Slice, TimestampOffset,
};
