//! Where batches come from: the logs of a broker in this process or of a stopped one, a backup, or any Kafka cluster.
//!
//! A source returns bytes as they are stored. It neither checks nor decompresses them, because a pool does that.

mod backup;
mod batches;
mod cluster;
pub(crate) mod error;
mod log;
mod memory;
mod read_only;
mod source;
pub(crate) mod topic_state;
mod wait;

pub use backup::BackupSource;
pub use batches::{LogBatches, RawBatches, Stored};
pub use cluster::{ClusterSnapshot, ClusterSources, SCAN_SETTINGS, TopicSnapshot};
pub use headwater_record::AbortedTransaction;
pub use log::LogSource;
pub use memory::MemorySource;
pub use read_only::{ReadOnlySources, StoppedDirError};
pub use source::{Bounds, Reading, Source, Topic, TopicSource};
pub use topic_state::Cluster;
