//! Buckets, and the format of the backups in them. `docs/reference/backup-format.md` describes the bytes.
//!
//! ```text
//!  batches ─► ObjectBuilder ─► Writer::upload ─► Object ─► State ─► Writer::commit ─┐
//!                                                                                   ▼
//!                                          Bucket: a directory, S3, or a simulation
//!                                                                                   │
//!  verified batches ◄─ LogReader ◄─ StoredLog ◄─ State ◄─ Backup::state ◄───────────┘
//! ```
//!
//! Objects never change, and the only coordination between writers is that a key can be created once.
//!
//! Deliberately absent: clusters and clients, and the decisions of what to copy and what to keep.

mod backup;
mod bucket;
mod error;
mod manifest;
mod notes;
mod object;
mod reader;
mod state;
mod writer;

pub use backup::{At, Backup, IDENTITY_KEY, RETRY_FOR};
pub use bucket::files::{Download, Part};
pub use bucket::s3::S3;
pub use bucket::simulated::{Faults, SimulatedBucket};
pub use bucket::{Answer, Bucket, Entry, bucket_at};
pub use error::{Error, Result};
pub use notes::Note;
pub use object::{OBJECT_BYTES, Object, ObjectBuilder, Span};
pub use reader::{Batches, LogReader};
pub use state::{Aborted, Gap, Partition, State, StoredLog, Topic};
pub use writer::Writer;
