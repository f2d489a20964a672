//! Buckets, and the format of the backups in them.
//! `tools/docs/contributing/backup-format.md` describes the bytes.
//!
//! ```text
//!  batches ─► ObjectBuilder ─► Writer::upload ─► Object ──────────► Writer::commit ─┐
//!                                                                                   ▼
//!                                          Bucket: a directory, a cloud, or a simulation
//!                                                                                   │
//!  verified batches ◄─ LogReader ◄─ StoredLog ◄─ State ◄─ Backup::state ◄───────────┘
//! ```
//!
//! Objects never change, and the only coordination between writers is that a key can be created once.
//!
//! Deliberately absent: clusters and clients, and the decisions of what to copy and what to keep.

mod audit;
mod backup;
mod bucket;
mod catalog;
mod error;
mod index;
mod manifest;
mod merge;
mod object;
mod reader;
mod state;
mod writer;

pub use audit::{Audit, Damage};
pub use backup::{At, Backup, IDENTITY_KEY, RETRY_FOR};
pub use bucket::files::{Download, Part};
pub use bucket::remote::{RemoteBucket, is_remote};
pub use bucket::simulated::{Faults, SimulatedBucket};
pub use bucket::vendor::{TokenSource, VendorLibraries, provide_libraries};
pub use bucket::{Answer, Bucket, Entry, bucket_at};
pub use catalog::{Acl, Cluster, Quotas};
pub use error::{Error, Result};
pub use index::{Aborted, LogId};
pub use merge::READER_DELAY;
pub use object::{OBJECT_BYTES, Object, ObjectBuilder};
pub use reader::{Batches, LogReader};
pub use state::{Gap, Partition, Replaced, Round, State, StoredLog, Topic, TopicPoint};
pub use writer::Writer;
