//! The errors of sources.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;

use headwater_client::ClientError;
use headwater_error::{Explain, Explanation};
use headwater_log::{OpenError, ReadError, StorageError};

use crate::interrupt::Interruption;

/// A position in a segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilePosition {
    /// The file.
    pub path: PathBuf,
    /// The offset in bytes from the start of the file.
    pub position: u64,
}

impl fmt::Display for FilePosition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} at byte {}", self.path.display(), self.position)
    }
}

/// Why a source could not be read.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The records were deleted, by retention or on request, before they were read: restart from the current bounds.
    #[error("offset {offset} is outside [{start}, {end}]")]
    OffsetOutOfRange {
        /// The requested offset.
        offset: i64,
        /// The first offset that can be read.
        start: i64,
        /// The offset after the last record.
        end: i64,
    },
    /// Records within the bounds are missing: the log was truncated meanwhile, or is damaged.
    #[error("records are missing from offset {offset} up to the end of the partition at {end}")]
    Missing {
        /// The first offset that is missing.
        offset: i64,
        /// The end of the partition according to its bounds.
        end: i64,
    },
    /// The topic has another id than when the source was opened.
    #[error("the topic was recreated")]
    Recreated,
    /// A backup has never had these records: accept the loss, and continue after them.
    #[error("offsets {} to {} were deleted before they were backed up", .0.start, .0.end - 1)]
    Gap(Range<i64>),
    /// A backup is damaged, or its store does not answer.
    #[error(transparent)]
    Backup(#[from] headwater_bucket::Error),
    /// A local log cannot be read.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A stopped broker's log cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The cluster does not respond, or returned an error.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The scan was interrupted while it waited.
    #[error(transparent)]
    Interrupted(#[from] Interruption),
}

impl Explain for SourceError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Backup(error) => error.explain(),
            Self::Client(error) => error.explain(),
            Self::Storage(StorageError::Damaged(_)) => self
                .to_string()
                .with_hint("stop the broker and run `headwater repair` on its directory to skip the damage"),
            _ => self.to_string().into(),
        }
    }
}

impl From<ReadError> for SourceError {
    fn from(error: ReadError) -> SourceError {
        match error {
            ReadError::OffsetOutOfRange { offset, log_start, log_end } => {
                SourceError::OffsetOutOfRange { offset, start: log_start, end: log_end }
            }
            ReadError::Storage(error) => SourceError::Storage(error),
        }
    }
}

/// The error of a call about several partitions, with the first partition that it affects.
pub type PartitionError = (i32, SourceError);

/// Answers a call about several partitions one by one.
pub(super) fn for_each<T>(
    partitions: &[i32],
    mut answer: impl FnMut(i32) -> Result<T, SourceError>,
) -> Result<Vec<T>, PartitionError> {
    partitions.iter().map(|partition| answer(*partition).map_err(|error| (*partition, error))).collect()
}
