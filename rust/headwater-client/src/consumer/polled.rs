//! Limits and results of a poll.

use headwater_record::TopicPartition;

use super::fetched::FetchedPartition;
use crate::config::ConsumerConfig;

/// How much one poll may return.
#[derive(Debug, Clone, Copy)]
pub struct PollLimits {
    /// Records, over all partitions.
    pub records: usize,
    /// Bytes of batches, over all partitions; the first batch is returned even if it is larger.
    pub bytes: usize,
}

impl PollLimits {
    /// Returns the limits of `max.poll.records`, without a limit on bytes.
    pub fn of(config: &ConsumerConfig) -> Self {
        Self { records: config.max_poll_records, bytes: usize::MAX }
    }

    /// Limits only the bytes, for readers that process whole batches.
    pub fn bytes(bytes: usize) -> Self {
        Self { records: usize::MAX, bytes }
    }
}

/// The result of one poll: records, events or a loss, never two of them.
#[derive(Debug, Default)]
pub struct Polled {
    /// Records; a partition may appear more than once, in order.
    pub partitions: Vec<FetchedPartition>,
    /// Changes of the assignment, oldest first. The rebalance continues when they are handled; the next poll, or
    /// [`acknowledge`](super::Consumer::acknowledge), confirms this for all of them.
    pub events: Vec<RebalanceEvent>,
    /// Tells the user how many records were deleted unread. Their partitions continue at the oldest record.
    pub loss: Option<String>,
}

impl Polled {
    /// Returns whether the poll has found nothing.
    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty() && self.events.is_empty() && self.loss.is_none()
    }
}

/// What happened to the assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RebalanceKind {
    /// These partitions were added.
    Assigned,
    /// These partitions are being revoked; committing their offsets still works.
    Revoked,
    /// These partitions are lost and may already belong to another member; committing their offsets fails.
    Lost,
}

/// A change of the assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebalanceEvent {
    /// What happened.
    pub kind: RebalanceKind,
    /// The affected partitions, sorted; may be empty.
    pub partitions: Vec<TopicPartition>,
}
