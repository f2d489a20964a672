//! The errors of buckets and backups.

use std::ops::Range;

use headwater_error::{Explain, Explanation};
use headwater_record::TopicPartition;

/// The result of a call of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a bucket or a backup cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The store did not answer, so a write may still take effect: try again.
    #[error("{0}")]
    Unavailable(Explanation),
    /// The store has refused, or is unsuitable.
    #[error("{0}")]
    Failed(Explanation),
    /// The store is full.
    #[error("{0}")]
    Full(Explanation),
    /// The location, the requested state or the given batches are wrong.
    #[error("{0}")]
    Invalid(Explanation),
    /// There is no such object.
    #[error("the object `{key}` is missing")]
    Missing {
        /// Its key.
        key: String,
    },
    /// The key is taken, possibly by an earlier attempt of the caller.
    #[error("the object `{key}` already exists")]
    Exists {
        /// The key.
        key: String,
    },
    /// An object differs from what was written.
    #[error("the object `{key}` is damaged: {reason}")]
    Damaged {
        /// Its key.
        key: String,
        /// What is wrong with it.
        reason: String,
    },
    /// Another writer has started: stop writing.
    #[error("{}", self.explain())]
    Superseded {
        /// The directory or URL.
        location: String,
    },
    /// These records cannot be read, but later ones may be intact.
    #[error("{}", self.explain())]
    Records {
        /// Their partition.
        partition: TopicPartition,
        /// Their offsets.
        offsets: Range<i64>,
        /// [`Error::Missing`] or [`Error::Damaged`].
        cause: Box<Error>,
    },
    /// The index has no object for these records.
    #[error("{partition}: offsets {} to {} are not in the backup", offsets.start, offsets.end.saturating_sub(1))]
    Gap {
        /// Their partition.
        partition: TopicPartition,
        /// Their offsets.
        offsets: Range<i64>,
    },
}

impl Explain for Error {
    fn explain(&self) -> Explanation {
        match self {
            Self::Unavailable(reason) | Self::Failed(reason) | Self::Full(reason) | Self::Invalid(reason) => {
                reason.clone()
            }
            Self::Superseded { location } => {
                format!("another process has taken over the backup in `{location}`")
                    .with_hint("run only one backup for each location")
            }
            Self::Records { partition, offsets, cause } => cause.context(&format!(
                "{partition}: cannot read offsets {} to {}",
                offsets.start,
                offsets.end.saturating_sub(1)
            )),
            _ => self.to_string().into(),
        }
    }
}

impl Error {
    /// Returns whether a part of the backup is lost, while the store works.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Damaged { .. } | Self::Records { .. } | Self::Gap { .. })
    }

    pub(crate) fn damaged(key: &str, reason: impl ToString) -> Error {
        Error::Damaged { key: key.to_owned(), reason: reason.to_string() }
    }
}
