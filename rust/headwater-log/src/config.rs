//! The configuration of a log: which partition it holds, and how it rolls segments, deletes records and flushes.
//!
//! Names and defaults are those of Kafka's topic configuration. The broker resolves broker-level and topic-level
//! settings into one value before it opens a log.

use std::sync::Arc;

use headwater_record::{TimestampType, TopicPartition, Uuid};

/// Which partition a log holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogIdentity {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Id of the topic, written to `partition.metadata`. [`Uuid::ZERO`] means unknown: not written and not compared.
    pub topic_id: Uuid,
    /// Index of the partition.
    pub partition: i32,
}

impl LogIdentity {
    /// Creates the identity of a partition.
    pub fn new(topic: impl Into<Arc<str>>, topic_id: Uuid, partition: i32) -> LogIdentity {
        LogIdentity { topic: topic.into(), topic_id, partition }
    }

    /// The name without the id.
    pub fn topic_partition(&self) -> TopicPartition {
        TopicPartition::new(Arc::clone(&self.topic), self.partition)
    }
}

/// `cleanup.policy`: how old records are removed. With both flags off, nothing is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Deletes whole segments by age and log size.
    pub delete: bool,
    /// Keeps at least the newest record of each key and removes older ones.
    pub compact: bool,
}

impl CleanupPolicy {
    /// `delete`, Kafka's default.
    pub const DELETE: CleanupPolicy = CleanupPolicy { delete: true, compact: false };
    /// `compact`: never deleted by time or size.
    pub const COMPACT: CleanupPolicy = CleanupPolicy { delete: false, compact: true };
    /// `compact,delete`.
    pub const COMPACT_DELETE: CleanupPolicy = CleanupPolicy { delete: true, compact: true };
}

/// The resolved settings of one log. [`LogConfig::default`] has Kafka's defaults.
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    /// `segment.bytes`: a segment never grows beyond this, in bytes. Default 1 GiB, at most `i32::MAX`.
    pub segment_bytes: u32,
    /// `segment.ms`: a batch that is this much newer than the first batch of the segment starts a new segment. Default
    /// 7 days.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: each segment subtracts its own part of this from `segment_ms`. Default 0.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`: the segment rolls when an index file reaches this size. Default 10 MiB.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: bytes of batches between two index entries. Default 4096.
    pub index_interval_bytes: u32,
    /// `cleanup.policy`. Default delete.
    pub cleanup_policy: CleanupPolicy,
    /// `retention.ms`: segments whose newest record is older are deleted. -1 disables this. Default 7 days.
    pub retention_ms: i64,
    /// Whether `retention.groups` names a group. Only [`LogDir::release`](crate::LogDir::release) then deletes records
    /// by time. Default false.
    pub waits_for_groups: bool,
    /// `retention.bytes`: the oldest segments are deleted as long as at least this many bytes would remain. -1 (the
    /// default) disables this.
    pub retention_bytes: i64,
    /// `min.cleanable.dirty.ratio`: compaction starts when this share of the log has not been compacted yet. Default
    /// 0.5.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: segments with newer records are not compacted yet. Default 0.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: a record older than this triggers compaction regardless of the ratio. Default: never.
    pub max_compaction_lag_ms: i64,
    /// `delete.retention.ms`: how long tombstones and transaction markers are kept after their first compaction.
    /// Default 1 day.
    pub delete_retention_ms: i64,
    /// `message.timestamp.after.max.ms`: a timestamp that is further ahead is from a wrong clock, and does not delay
    /// retention. No limit by default.
    pub timestamp_after_ms_max: i64,
    /// `message.timestamp.type`. With LogAppendTime the leader sets the timestamp of every batch. Default CreateTime.
    pub timestamp_type: TimestampType,
    /// `producer.id.expiration.ms`: state of producers whose last batch is older is removed. Default 1 day.
    pub producer_id_expiration_ms: i64,
    /// `headwater.flush`: whether every append is flushed to stable storage soon. `false` stands for the value `none`:
    /// the operating system decides when to write, as in Kafka. Default true.
    pub flush: bool,
    /// `flush.messages`: without `flush`, a flush starts once this many records are not flushed. Default: never.
    pub flush_messages: i64,
    /// `flush.ms`: without `flush`, a flush starts at most this long after an append. Default: never.
    pub flush_ms: i64,
    /// `headwater.verify.reads`: whether the CRC of data written by an earlier process is checked on the first read, so
    /// that bit rot is reported instead of served. Default true.
    pub verify_reads: bool,
    /// The size in bytes up to which compaction and searches decompress a batch. Default 1 GiB.
    pub decompressed_size_max: usize,
}

impl LogConfig {
    /// Returns whether the active segment is ever flushed, and not only sealed ones.
    pub(crate) fn flushes_active_segment(&self) -> bool {
        self.flush || self.flush_messages < i64::MAX || self.flush_ms < i64::MAX
    }
}

impl LogConfig {
    /// Returns whether records are deleted when they are older than `retention.ms`.
    pub(crate) fn deletes_by_time(&self) -> bool {
        self.cleanup_policy.delete && self.retention_ms >= 0
    }
}

impl Default for LogConfig {
    fn default() -> LogConfig {
        const DAY_MS: i64 = 24 * 60 * 60 * 1000;
        LogConfig {
            segment_bytes: 1 << 30,
            segment_ms: 7 * DAY_MS,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            cleanup_policy: CleanupPolicy::DELETE,
            retention_ms: 7 * DAY_MS,
            waits_for_groups: false,
            retention_bytes: -1,
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            delete_retention_ms: DAY_MS,
            timestamp_after_ms_max: i64::MAX,
            timestamp_type: TimestampType::CreateTime,
            producer_id_expiration_ms: DAY_MS,
            flush: true,
            flush_messages: i64::MAX,
            flush_ms: i64::MAX,
            verify_reads: true,
            decompressed_size_max: 1 << 30,
        }
    }
}

/// What the data directory's checkpoints contain about a log when it is opened. The default stands for a log without
/// checkpoints, which is scanned completely.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenHints {
    /// Everything below this offset was intact and on stable storage. After an unclean shutdown the scan starts here.
    pub recovery_point: i64,
    /// Log start offset, if it is above the first segment's base offset.
    pub log_start: i64,
    /// Whether `log_start` is also set if it is the first segment's base offset. Apache Kafka omits it then.
    pub is_start_exact: bool,
    /// High watermark at the last checkpoint; clamped to the bounds of the log.
    pub high_watermark: i64,
    /// The log has been compacted below this offset.
    pub cleaned: i64,
    /// See [`Log::forgotten`](crate::Log::forgotten).
    pub forgotten: i64,
    /// Whether the last process closed the directory cleanly. If so, nothing is scanned.
    pub clean_shutdown: bool,
}
