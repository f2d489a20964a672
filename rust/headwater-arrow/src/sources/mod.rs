//! Sources of raw batches, one per partition.

mod backup;
mod cluster;
pub(crate) mod error;
mod log;
mod memory;
mod read_only;
pub(crate) mod topic_state;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub use backup::BackupSource;
use bytes::Bytes;
pub use cluster::{ClusterSources, SCAN_SETTINGS};
use error::{FilePosition, SourceError};
use headwater_client::{FetchedPartition, Origin};
pub use headwater_record::AbortedTransaction;
use headwater_record::Uuid;
pub use log::{LogSource, SegmentReader};
pub use memory::MemorySource;
pub use read_only::{ReadOnlySources, StoppedDirError};
use tokio::runtime::Handle;
pub use topic_state::Cluster;

use crate::interrupt::Interrupt;
use crate::scans::error::ScanError;

/// The interval at which a waiting source checks the interrupt.
const WAIT_SLICE: Duration = Duration::from_millis(100);

/// The partitions of one topic. They serve one pass over the records.
pub type Sources = Vec<Box<dyn PartitionSource>>;

/// Opens the sources of a topic for another pass. It is only called after those of the previous pass are dropped.
pub type OpenSources<'a> = &'a dyn Fn() -> Result<Sources, ScanError>;

/// The range of offsets that can be read in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The first retained offset.
    pub start: i64,
    /// The offset after the last visible record: the high watermark or the last stable offset.
    pub end: i64,
    /// The offset after the last record. It lies after `end` only if an open transaction hides records.
    pub high_watermark: i64,
}

/// Consecutive batches as in the log; the last one may be incomplete.
#[derive(Clone, Debug, Default)]
pub struct RawBatches {
    /// The bytes, starting with a batch. May be a mapped file, which stays mapped as long as they are in use.
    pub bytes: Bytes,
    /// Aborted transactions with records in these batches.
    pub aborted: Vec<AbortedTransaction>,
    /// The position of the bytes, if they were read from a file.
    pub file: Option<FilePosition>,
    /// Whether the CRCs have been checked already, or checking is disabled.
    pub verified: bool,
    /// The offset after these batches, if the source knows it. It may be after skipped batches that are not included,
    /// and then `bytes` may be empty.
    pub end_offset: Option<i64>,
}

impl RawBatches {
    /// Creates batches whose CRCs are not verified yet.
    pub fn new(bytes: Bytes) -> RawBatches {
        RawBatches { bytes, ..RawBatches::default() }
    }

    /// Converts the result of a consumer's fetch.
    pub fn fetched(fetched: FetchedPartition) -> RawBatches {
        RawBatches {
            bytes: fetched.bytes,
            aborted: fetched.aborted,
            file: None,
            verified: !fetched.checksums_due,
            end_offset: Some(fetched.end_offset),
        }
    }
}

/// A partition to read. All methods block.
pub trait PartitionSource: Send {
    /// The topic.
    fn topic(&self) -> &Arc<str>;

    /// The id of the topic, which changes if it is recreated; zero if it is unknown.
    fn topic_id(&self) -> Uuid {
        Uuid::ZERO
    }

    /// The partition.
    fn partition(&self) -> i32;

    /// Announces a call to [`PartitionSource::bounds`], so that a source can look up the bounds of several partitions
    /// at once.
    fn expect_bounds(&mut self) {}

    /// Returns the range of offsets that can be read now.
    ///
    /// # Errors
    /// [`SourceError`].
    fn bounds(&mut self, interrupt: &dyn Interrupt) -> Result<Bounds, SourceError>;

    /// Returns the running cluster that has the partition.
    fn cluster(&self) -> Option<Cluster> {
        None
    }

    /// Returns whether the partition is in a backup.
    fn is_backup(&self) -> bool {
        false
    }

    /// Returns the topics that this topic is a copy of.
    ///
    /// # Errors
    /// [`SourceError`].
    fn origins(&self, interrupt: &dyn Interrupt) -> Result<Vec<Origin>, SourceError> {
        self.cluster().map_or(Ok(Vec::new()), |cluster| cluster.origins(self.topic(), interrupt))
    }

    /// Returns why the source may end earlier than the partition that it was copied from.
    fn shortfall(&self) -> Option<&'static str> {
        None
    }

    /// Returns the first offset whose record has a timestamp (in ms) of at least `timestamp`; `None` if there is none.
    ///
    /// # Errors
    /// [`SourceError`].
    fn offset_for_timestamp(
        &mut self,
        timestamp: i64,
        interrupt: &dyn Interrupt,
    ) -> Result<Option<i64>, SourceError>;

    /// Announces that `range` will be read in order, after all ranges announced before, so that a source can read
    /// ahead.
    fn announce(&mut self, range: Range<i64>) {
        let _ = range;
    }

    /// Allows later reads to leave out the records with a timestamp above this one, in ms.
    fn skip_after(&mut self, timestamp: i64) {
        let _ = timestamp;
    }

    /// Reads batches, starting with the one that contains `offset` or the next one after a gap: about `bytes_max`
    /// bytes, but at least one whole batch. `offset` is always below the end returned by [`PartitionSource::bounds`].
    ///
    /// # Errors
    /// [`SourceError`].
    fn read(
        &mut self,
        offset: i64,
        bytes_max: usize,
        interrupt: &dyn Interrupt,
    ) -> Result<RawBatches, SourceError>;
}

/// Waits for `work` and checks `interrupt` meanwhile.
pub(crate) fn wait<T>(
    runtime: &Handle,
    interrupt: &dyn Interrupt,
    work: impl Future<Output = Result<T, impl Into<SourceError>>>,
) -> Result<T, SourceError> {
    runtime.block_on(async {
        let mut work = std::pin::pin!(work);
        loop {
            interrupt.check()?;
            if let Ok(done) = tokio::time::timeout(WAIT_SLICE, &mut work).await {
                return done.map_err(Into::into);
            }
        }
    })
}
