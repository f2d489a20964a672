//! The errors of a scan. Errors of a partition contain its name.

use std::sync::Arc;

use arrow_schema::ArrowError;
use headwater_client::checkpoint::{Loss, NotReached, OnDataLoss};
use headwater_error::{Explain, Explanation};

use crate::formats::recognize::Ambiguity;
use crate::interrupt::Interruption;
use crate::sources::error::{PartitionError, SourceError};
use crate::tables::error::DecodeError;
use crate::tables::projection::ProjectionError;
use crate::types::warnings::listed;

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
    /// The topic was deleted and created again after the plan fixed its offsets.
    #[error("topic {topic} was recreated after the scan began")]
    Recreated {
        /// The topic.
        topic: Arc<str>,
    },
    /// The start of the plan lies after its end.
    #[error("the start is after the end")]
    Reversed,
    /// The plan names partitions that the topic does not have.
    #[error("topic {topic} does not have the requested partitions {partitions:?}")]
    UnknownPartitions {
        /// The topic.
        topic: Arc<str>,
        /// Their numbers.
        partitions: Vec<i32>,
    },
    /// The values do not show their format or their envelope, so the options must name it.
    #[error("{}", self.explain())]
    Ambiguous {
        /// The topic.
        topic: Arc<str>,
        /// Why.
        ambiguity: Ambiguity,
    },
    /// The text of a pinned table is damaged, or comes from another version.
    #[error("the pickled scan is damaged")]
    DamagedPin,
    /// A call to the [`crate::Host`] has failed.
    #[error(transparent)]
    Host(Box<dyn std::error::Error + Send + Sync>),
    /// The columns of a table are invalid.
    #[error(transparent)]
    Columns(#[from] ProjectionError),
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
            Self::Columns(error) => error.explain(),
            Self::Ambiguous { topic, ambiguity } => ambiguity.explain(topic),
            _ => self.to_string().into(),
        }
    }
}

impl ScanError {
    /// Adds the name of the topic to the error of its source.
    pub fn source(topic: &Arc<str>, (partition, source): PartitionError) -> ScanError {
        match source {
            SourceError::Interrupted(reason) => ScanError::Interrupted(reason),
            SourceError::Backup(error) => ScanError::Backup(error),
            SourceError::Recreated => ScanError::Recreated { topic: topic.clone() },
            source => ScanError::Source { topic: topic.clone(), partition, source },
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
