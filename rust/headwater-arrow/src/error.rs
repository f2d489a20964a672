//! The errors of a scan. Errors of a partition contain its name.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use arrow_schema::ArrowError;
use headwater_client::checkpoint::NotReached;
use headwater_client::{ClientError, TooLarge};
use headwater_error::{Explain, Explanation};
use headwater_log::{OpenError, StorageError};
use headwater_record::BatchError;

use crate::extent::listed;
use crate::source::PartitionSource;
use crate::{Interruption, Loss, OnDataLoss};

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

/// Why bytes could not be decoded. No records of a damaged batch are returned.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The batch is damaged: repair the log, or scan around it.
    #[error("{topic}-{partition}: the batch at offset {offset} is damaged{}: {source}", place(.file))]
    Corrupt {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: i32,
        /// Base offset of the batch; if that cannot be read, the next expected offset.
        offset: i64,
        /// Its position, if it was read from a file.
        file: Option<FilePosition>,
        /// What is wrong with it.
        source: BatchError,
    },
    /// Raise the limit, or scan around the records. They cannot be bad rows, because those keep their bytes.
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
    /// A value does not fit its schema: fix the schema, or request the `__value_error` column.
    #[error("{}", self.explain())]
    BadValue {
        /// The key or the value.
        part: crate::Part,
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: i32,
        /// The record's offset.
        offset: i64,
        /// What is wrong with it.
        reason: Explanation,
    },
    /// The schema registry has failed, so it is unknown whether the records are valid: try again.
    #[error("{0}")]
    Registry(Explanation),
    /// The columns could not be assembled. This is a bug in this crate.
    #[error(transparent)]
    Arrow(#[from] ArrowError),
}

impl Explain for DecodeError {
    fn explain(&self) -> Explanation {
        match self {
            Self::TooLarge(error) => error.explain(),
            Self::BadValue { part, topic, partition, offset, reason } => {
                reason.context(&format!("{topic}-{partition}: the {} at offset {offset} is bad", part.name()))
            }
            Self::Registry(error) => error.explain(),
            _ => self.to_string().into(),
        }
    }
}

fn place(file: &Option<FilePosition>) -> String {
    file.as_ref().map(|file| format!(" ({file})")).unwrap_or_default()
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
            _ => self.to_string().into(),
        }
    }
}

/// Why a scan ended early. Arrow readers get it as `ArrowError::ExternalError`.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    /// A batch could not be decoded.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A partition could not be read.
    #[error("{}", self.explain())]
    Source {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: i32,
        /// Why.
        source: SourceError,
    },
    /// A backup could not be read. Its errors name the partition themselves.
    #[error(transparent)]
    Backup(headwater_bucket::Error),
    /// The topic lacks records that the scan needs: change its bounds, or accept the loss.
    #[error("{}", listed(losses, ", "))]
    DataLoss {
        /// What is missing.
        losses: Vec<Loss>,
        /// The narrowest option that accepts it.
        accepted_by: OnDataLoss,
    },
    /// A mirror or a backup has not reached the bounds.
    #[error(transparent)]
    NotReached(#[from] NotReached),
    /// The topic is no longer the one whose extent the plan has.
    #[error("topic {topic} was recreated after the scan began")]
    Recreated {
        /// The topic.
        topic: Arc<str>,
    },
    /// The start of the plan lies after its end.
    #[error("the start is after the end")]
    Reversed,
    /// The error of an [`OpenSources`](crate::source::OpenSources), which its author can downcast.
    #[error(transparent)]
    Open(Box<dyn std::error::Error + Send + Sync>),
    /// The plan names partitions that the topic does not have.
    #[error("topic {topic} does not have the requested partitions {partitions:?}")]
    UnknownPartitions {
        /// The topic.
        topic: Arc<str>,
        /// Their numbers.
        partitions: Vec<i32>,
    },
    /// The scan was interrupted.
    #[error(transparent)]
    Interrupted(#[from] Interruption),
}

impl Explain for ScanError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Decode(error) => error.explain(),
            Self::Source { topic, partition, source } => source.context(&format!("{topic}-{partition}")),
            Self::Backup(error) => error.explain(),
            _ => self.to_string().into(),
        }
    }
}

impl ScanError {
    /// Adds the name of the partition to the error of its source.
    pub fn source(of: &dyn PartitionSource, source: SourceError) -> ScanError {
        match source {
            SourceError::Interrupted(reason) => ScanError::Interrupted(reason),
            SourceError::Backup(error) => ScanError::Backup(error),
            source => ScanError::Source { topic: of.topic().clone(), partition: of.partition(), source },
        }
    }
}

impl From<ScanError> for ArrowError {
    fn from(error: ScanError) -> ArrowError {
        match error {
            ScanError::Decode(DecodeError::Arrow(error)) => error,
            other => ArrowError::ExternalError(Box::new(other)),
        }
    }
}
