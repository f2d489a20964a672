//! Why a copy fails, or stops in one partition.

use std::fmt;
use std::ops::Range;

use headwater_client::ClientError;
use headwater_client::mirror::{StopKind, Stopped};
use headwater_error::{Explain, Explanation};
use headwater_record::TopicPartition;

/// The result of a call of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a job has failed. The documentation of each variant starts with what the caller can do.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// Check the inner error: a request to the source cluster has failed.
    #[error("{}", self.explain())]
    Source(ClientError),
    /// Check the inner error: a request to the target cluster has failed.
    #[error("{}", self.explain())]
    Target(ClientError),
    /// Check the inner error: a schema registry has failed, or has rejected a schema.
    #[error(transparent)]
    Registry(#[from] headwater_registry::Error),
    /// Check the inner error: a bucket has failed, or its backup cannot be used.
    #[error(transparent)]
    Bucket(#[from] headwater_bucket::Error),
    /// Accept the gap or copy again: a partition cannot be copied exactly.
    #[error("{0}")]
    Stopped(Stop),
    /// Accept the gaps or copy again: some partitions have stopped, and the job has copied all others.
    #[error("{0}")]
    Incomplete(Explanation),
    /// Do not restart automatically: the state of the source or the target does not allow the job.
    #[error("{0}")]
    Conflict(Explanation),
    /// Check the name: the source or the backup has no such topic.
    #[error("{0}")]
    UnknownTopic(Explanation),
    /// Fix the options.
    #[error("{0}")]
    Invalid(Explanation),
    /// Run the job again to continue: it was asked to stop before its end.
    #[error("{}", self.explain())]
    Interrupted,
}

impl Explain for Error {
    fn explain(&self) -> Explanation {
        match self {
            Self::Source(error) => error.context("source"),
            Self::Target(error) => error.context("target"),
            Self::Registry(error) => error.explain(),
            Self::Bucket(error) => error.explain(),
            Self::Stopped(error) => error.explain(),
            Self::Incomplete(reason)
            | Self::Conflict(reason)
            | Self::UnknownTopic(reason)
            | Self::Invalid(reason) => reason.clone(),
            Self::Interrupted => "stopped before the end".with_hint("run it again to continue"),
        }
    }
}

impl Error {
    /// Returns whether waiting may fix the error.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Source(error) | Self::Target(error) => error.retriable(),
            Self::Registry(error) => error.status() >= 500 || error.status() == 429,
            Self::Bucket(error) => matches!(error, headwater_bucket::Error::Unavailable(_)),
            _ => false,
        }
    }

    pub(crate) fn stopped(partition: &TopicPartition, offsets: Range<i64>, cause: Cause) -> Self {
        Self::Stopped(Stop { partition: partition.clone(), offsets, cause })
    }
}

/// Offsets of a source partition that cannot be copied exactly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    /// The partition, with its name in the source.
    pub partition: TopicPartition,
    /// The affected offsets. The range is empty if only their start is known.
    pub offsets: Range<i64>,
    /// What has happened to them.
    pub cause: Cause,
}

/// What has happened to the offsets of a [`Stop`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The source deleted them before they were copied.
    Removed,
    /// Compaction may have removed tombstones or transaction markers before they were copied.
    Tombstones,
    /// They are damaged or in an old format; the text says which.
    Unreadable(String),
    /// They were copied, but the source no longer has them or has other records there.
    Truncated,
    /// The source has other records there, and possibly before them too.
    Replaced,
    /// Another partition was rolled back, and compaction has removed the batch that would tell about this one.
    Doubtful,
    /// Another topic now has the name.
    Recreated,
    /// The topic no longer exists.
    Deleted,
}

impl Stop {
    /// Returns whether a copy can continue if the user accepts the loss.
    pub fn is_gap(&self) -> bool {
        matches!(self.cause, Cause::Removed | Cause::Tombstones | Cause::Unreadable(_))
            && !self.offsets.is_empty()
    }

    /// Returns the form that mirrors and backups store.
    pub(crate) fn stored(&self, hint: &str) -> Stopped {
        let kind = match self.cause {
            Cause::Removed => StopKind::Removed,
            Cause::Tombstones => StopKind::Tombstones,
            Cause::Unreadable(_) => StopKind::Unreadable,
            Cause::Truncated | Cause::Replaced | Cause::Doubtful => StopKind::Truncated,
            Cause::Recreated => StopKind::Recreated,
            Cause::Deleted => StopKind::Deleted,
        };
        Stopped::new(kind, &self.with_hint(hint))
    }
}

impl Explain for Stop {}

/// Explains a stored stop, and names the two options with which the copy can continue.
pub(crate) fn stop_reason(stop: &Stopped) -> Explanation {
    stop.reason().mentions("recopy", None).mentions("on-data-loss", Some("warn"))
}

/// Explains why recovery points leave out a topic.
pub(crate) fn offline_reason(topic: &str) -> Explanation {
    format!("`{topic}` has a partition without a leader in the source, so recovery points continue without this topic")
        .with_hint("start the node that has its replica, or delete the topic")
}

/// Says what has happened. The remedy depends on the job.
impl fmt::Display for Stop {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offsets = offsets_text(&self.offsets);
        write!(to, "{}: ", self.partition)?;
        match &self.cause {
            Cause::Removed => write!(to, "the source removed {offsets} before the copy got there"),
            Cause::Tombstones => write!(
                to,
                "the source may have removed tombstones or transaction markers in {offsets}, because the copy was \
                 behind for longer than `delete.retention.ms`"
            ),
            Cause::Unreadable(reason) => write!(to, "cannot read {offsets}: {reason}"),
            Cause::Truncated => {
                write!(to, "the source was truncated, and differs from the copy at {offsets}")
            }
            Cause::Doubtful => {
                write!(
                    to,
                    "the source was rolled back in another partition, and has compacted {offsets}, so the copy may differ"
                )
            }
            Cause::Replaced => {
                write!(
                    to,
                    "the source was rolled back, and differs from the copy at {offsets}, and possibly before"
                )
            }
            Cause::Recreated => write!(to, "the source topic was recreated when the copy was at {offsets}"),
            Cause::Deleted => write!(to, "the source topic was deleted when the copy was at {offsets}"),
        }
    }
}

/// Returns `offset 5` or `offsets 5 to 9`.
pub(crate) fn offsets_text(offsets: &Range<i64>) -> String {
    match offsets.end.saturating_sub(1) {
        last if last > offsets.start => format!("offsets {} to {last}", offsets.start),
        _ => format!("offset {}", offsets.start),
    }
}
