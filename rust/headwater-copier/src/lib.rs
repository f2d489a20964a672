//! Copies topics with their offsets, timestamps and transactions.
//!
//! ```text
//!  Source (a cluster or a backup) ─► Reader: prefetches and verifies raw batches ─► copy: appends them to a mirror
//!       └─ settings, schemas, group offsets ──────────────────────────────────────► copy: a round every few seconds
//! ```
//!
//! The copier is a client of both sides, so the credentials of one never reach the other. It has no files: its position
//! is the end of the target's log, and the rest is in the target's metadata. It can therefore be killed at any moment.
//!
//! Deliberately absent: decompressing, filtering or changing records, and writing to Apache Kafka, which cannot keep
//! offsets.

mod backup;
mod cluster;
mod copy;
mod error;
mod job;
mod options;
mod promotion;
mod reader;
mod restore;
mod schemas;
mod selection;
mod source;
mod status;
mod together;

pub use backup::administration::Administration;
pub use backup::{
    BackupCheck, BackupDescription, BackupOptions, StoredPartition, StoredTopic, backup, check_backup,
    describe_backup,
};
pub use copy::copy;
pub use error::{Cause, Error, Result, Stop};
pub use job::{BackupStatus, Job, Progress};
pub use options::{Beyond, Bound, Options};
pub use promotion::{PromotionPlan, promote, unlock};
pub use restore::{RestoreReport, RestoredPoint, restore};
pub use selection::Selection;
pub use status::{Report, status};
