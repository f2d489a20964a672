//! Reads the logs of a broker in this process.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use headwater_client::IsolationLevel;
use headwater_log::{Isolation as LogIsolation, Log};
use headwater_record::Uuid;

use super::batches::{SegmentReader, Stored};
use super::error::{PartitionError, SourceError, for_each};
use super::source::{Bounds, Reading, Topic, TopicSource};
use super::topic_state::Cluster;
use crate::interrupt::Interrupt;

/// A source that reads logs in this process.
pub struct LogSource {
    topic: Topic,
    logs: BTreeMap<i32, Log>,
    isolation: IsolationLevel,
    reader: SegmentReader,
    cluster: Option<Cluster>,
}

impl LogSource {
    /// Creates a source for the logs of a topic's partitions.
    pub fn new(
        topic: impl Into<Arc<str>>,
        logs: impl IntoIterator<Item = (i32, Log)>,
        isolation: IsolationLevel,
    ) -> LogSource {
        let logs = BTreeMap::from_iter(logs);
        let id = logs.values().next().map_or(Uuid::ZERO, |log| log.identity().topic_id);
        let topic = Topic { name: topic.into(), id, partitions: logs.keys().copied().collect() };
        LogSource { topic, logs, isolation, reader: SegmentReader::default(), cluster: None }
    }

    /// Adds the cluster of the logs, which knows the origins and the settings of the topic.
    #[must_use]
    pub fn in_cluster(self, cluster: Cluster) -> LogSource {
        LogSource { cluster: Some(cluster), ..self }
    }
}

impl TopicSource for LogSource {
    fn topic(&self) -> &Topic {
        &self.topic
    }

    fn bounds(&mut self, partitions: &[i32], _: &dyn Interrupt) -> Result<Vec<Bounds>, PartitionError> {
        for_each(partitions, |partition| Ok(bounds_of(self.logs[&partition].progress(), self.isolation)))
    }

    fn offsets_for_time(
        &mut self,
        partitions: &[i32],
        time_ms: i64,
        interrupt: &dyn Interrupt,
    ) -> Result<Vec<Option<i64>>, PartitionError> {
        for_each(partitions, |partition| {
            interrupt.check()?;
            Ok(self.logs[&partition].offset_for_timestamp(time_ms)?.map(|found| found.offset))
        })
    }

    fn announce(&mut self, reading: &Reading) {
        self.reader.maps_files = reading.maps_files;
    }

    fn read(
        &mut self,
        partition: i32,
        offsets: Range<i64>,
        bytes_max: usize,
        _: &dyn Interrupt,
    ) -> Result<Stored, SourceError> {
        let log = &self.logs[&partition];
        let isolation = log_isolation(self.isolation);
        self.reader.read(log.read_whole_batches(offsets.start, bytes_max as u64, isolation)?)
    }

    fn cluster(&self) -> Option<Cluster> {
        self.cluster.clone()
    }

    fn is_append_only(&self, _: &dyn Interrupt) -> Result<bool, SourceError> {
        Ok(self.logs.values().all(|log| !log.config().cleanup_policy.compact))
    }
}

pub(super) fn log_isolation(level: IsolationLevel) -> LogIsolation {
    match level {
        IsolationLevel::ReadUncommitted => LogIsolation::HighWatermark,
        IsolationLevel::ReadCommitted => LogIsolation::LastStable,
    }
}

pub(super) fn bounds_of(progress: headwater_log::Progress, isolation: IsolationLevel) -> Bounds {
    let end = match isolation {
        IsolationLevel::ReadUncommitted => progress.high_watermark,
        IsolationLevel::ReadCommitted => progress.last_stable,
    };
    let start = progress.log_start;
    Bounds { start, end: end.max(start), high_watermark: progress.high_watermark.max(start) }
}
