//! What a copy needs from its source, which is a cluster or a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use headwater_client::mirror::PointTopics;
use headwater_client::{Admin, OffsetAndMetadata, Origin};
use headwater_error::{Explain, Explanation};
use headwater_record::{RecordId, TopicPartition, Uuid};
use headwater_registry::Registry;

use crate::error::Result;
use crate::selection::Selection;

/// Kafka's default of `delete.retention.ms`.
const DELETE_RETENTION_MS: i64 = 86_400_000;

pub(crate) type Answer<'a, T> = BoxFuture<'a, Result<T>>;
/// One result per partition.
pub(crate) type Each<T> = BTreeMap<TopicPartition, Result<T>>;
pub(crate) type Settings = BTreeMap<String, String>;
pub(crate) type GroupOffsets = BTreeMap<TopicPartition, OffsetAndMetadata>;
/// By topic id, so that a recreated topic is not mistaken for its predecessor.
pub(crate) type Origins = BTreeMap<Uuid, Vec<Origin>>;

/// A source of topics. It reports what it may not read as warnings of its job.
pub(crate) trait Source: Send + Sync {
    fn cluster_id(&self) -> Answer<'_, String>;

    /// Returns the selected topics that exist, without internal ones.
    fn topics<'a>(&'a self, selection: &'a Selection) -> Answer<'a, Vec<SourceTopic>>;

    /// Returns the origins of those topics that are copies themselves.
    fn origins<'a>(&'a self, topics: &'a [&'a str]) -> Answer<'a, Origins>;

    /// Returns the log start and the high watermark of each partition.
    fn ranges<'a>(&'a self, partitions: &'a [TopicPartition]) -> Answer<'a, Each<Range<i64>>>;

    /// Returns the offset of the first record at or after a time, if there is one.
    fn offsets_at<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
        time_ms: i64,
    ) -> Answer<'a, Each<Option<i64>>>;

    /// Returns the number of the queue through which a partition is read, such as the node id of its leader. Each queue
    /// has one `read` in flight.
    fn queue(&self, partition: &TopicPartition) -> i32;

    /// Returns how many appends may be in flight, each for its own queues.
    fn lanes(&self) -> i32 {
        1
    }

    /// Reads batches. Partitions that are absent from the result come first in the next request.
    fn read<'a>(&'a self, request: &'a ReadRequest) -> Answer<'a, Each<Fetched>>;

    /// Returns a recovery point of the selected topics and groups; `None` while it waits for open transactions.
    fn recovery_point<'a>(
        &'a self,
        topics: &'a Selection,
        groups: &'a Selection,
    ) -> Answer<'a, Option<PointTopics>>;

    /// Returns the topics that recovery points leave out, because they have a partition without a leader.
    fn offline_topics(&self) -> BTreeSet<String> {
        BTreeSet::new()
    }

    fn registry(&self) -> Registry;

    /// Returns the client of a source that is a running cluster.
    fn admin(&self) -> Option<&Admin> {
        None
    }
}

/// Returns the warning for a setting that names the groups for which retention waits.
pub(crate) fn left_out(setting: &str, groups: &str) -> Explanation {
    format!("`{setting}={groups}` is not copied, so retention in the target does not wait for these groups")
        .with_hint("set it in the target once they read there")
}

#[derive(Default)]
pub(crate) struct SourceGroup {
    /// Whether the offsets are the start offsets of a share group.
    pub(crate) is_share: bool,
    pub(crate) offsets: GroupOffsets,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SourceTopic {
    pub(crate) name: String,
    /// Zero if the source has no topic ids.
    pub(crate) id: Uuid,
    pub(crate) partitions: i32,
    pub(crate) replication_factor: i16,
    /// The settings that a backup stores. A copy gets all but `retention.groups`.
    pub(crate) settings: Settings,
}

impl SourceTopic {
    pub(crate) fn partition_names(&self) -> impl Iterator<Item = TopicPartition> {
        (0..self.partitions).map(|index| TopicPartition::new(self.name.as_str(), index))
    }

    pub(crate) fn delete_retention_ms(&self) -> i64 {
        self.settings
            .get("delete.retention.ms")
            .and_then(|text| text.parse().ok())
            .unwrap_or(DELETE_RETENTION_MS)
    }
}

/// Where the copy of a partition continues, and what is needed to notice that the source has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) topic_id: Uuid,
    pub(crate) offset: i64,
    /// Reading ends with the batch that reaches this offset; `i64::MAX` for never.
    pub(crate) end: i64,
    /// The source's leader epoch of the batch that ends at `offset`.
    pub(crate) epoch: Option<i32>,
    /// The last record that was copied. A source with another one there has been rolled back.
    pub(crate) last_record: Option<RecordId>,
    /// Whether nothing is copied yet, so that nothing can be lost.
    pub(crate) is_new: bool,
    /// When the copy last had all records of the source. If it has never caught up, when it began.
    pub(crate) caught_up_ms: i64,
    /// [`Fetched::forgotten`] when the copy began.
    pub(crate) forgotten: i64,
    pub(crate) delete_retention_ms: i64,
}

impl Position {
    /// Returns the position of a copy that begins at `offset`.
    pub(crate) fn new(topic: &SourceTopic, offset: i64) -> Self {
        Self {
            topic_id: topic.id,
            offset,
            end: i64::MAX,
            epoch: None,
            last_record: None,
            is_new: true,
            caught_up_ms: 0,
            forgotten: 0,
            delete_retention_ms: topic.delete_retention_ms(),
        }
    }
}

pub(crate) struct ReadRequest {
    pub(crate) queue: i32,
    /// In the order in which they should be served.
    pub(crate) positions: Vec<(TopicPartition, Position)>,
    /// How long to wait if no partition has new records.
    pub(crate) wait: Duration,
    /// The size of the result, which one batch may exceed.
    pub(crate) bytes_max: usize,
}

#[derive(Default)]
pub(crate) struct Fetched {
    /// Unverified batches. The last one may be incomplete.
    pub(crate) bytes: Bytes,
    /// The log start and the high watermark.
    pub(crate) log: Range<i64>,
    /// Whether it is certain that there is no batch between the requested offset and the high watermark.
    pub(crate) is_exhausted: bool,
    /// Compaction has removed no tombstone or marker at or above this offset. `None` if the source does not tell.
    pub(crate) forgotten: Option<i64>,
}
