//! Reads the topics of a backup at one manifest, without a broker.

use std::collections::BTreeMap;
use std::ops::Range;

use headwater_bucket::{Backup, LogReader, State, StoredLog};
use headwater_client::{IsolationLevel, Origin};
use tokio::runtime::Handle;

use super::batches::{RawBatches, Stored};
use super::error::{PartitionError, SourceError, for_each};
use super::source::{Bounds, Reading, Topic, TopicSource};
use super::wait::wait;
use crate::interrupt::Interrupt;

/// A topic of a backup.
pub struct BackupSource {
    backup: Backup,
    topic: Topic,
    /// Each partition, and why it may end early.
    logs: BTreeMap<i32, (StoredLog, Option<&'static str>)>,
    origins: Vec<Origin>,
    isolation: IsolationLevel,
    runtime: Handle,
    time_max: Option<i64>,
    /// The reader of the last read. It has fetched ahead.
    reader: Option<LogReader>,
}

impl BackupSource {
    /// Returns the source of `topic`; `None` if `state` has no such topic. Fetches nothing.
    pub fn of_topic(
        backup: &Backup,
        state: &State,
        topic: &str,
        isolation: IsolationLevel,
        runtime: &Handle,
    ) -> Option<BackupSource> {
        let (id, stored) = state.topic(topic)?;
        let entry = |log: StoredLog| {
            let shortfall = state.shortfall(&log);
            (log.partition.partition, (log, shortfall))
        };
        let logs: BTreeMap<_, _> = state.logs(id).into_iter().map(entry).collect();
        Some(BackupSource {
            backup: backup.clone(),
            topic: Topic { name: topic.into(), id, partitions: logs.keys().copied().collect() },
            logs,
            origins: stored.origins.clone(),
            isolation,
            runtime: runtime.clone(),
            time_max: None,
            reader: None,
        })
    }

    fn bounds_of(&self, partition: i32) -> Bounds {
        let state = &self.logs[&partition].0.state;
        let end = match self.isolation {
            IsolationLevel::ReadCommitted => state.stable_end(),
            IsolationLevel::ReadUncommitted => state.end,
        };
        Bounds { start: state.start, end, high_watermark: state.end }
    }
}

impl TopicSource for BackupSource {
    fn topic(&self) -> &Topic {
        &self.topic
    }

    fn bounds(&mut self, partitions: &[i32], _: &dyn Interrupt) -> Result<Vec<Bounds>, PartitionError> {
        for_each(partitions, |partition| Ok(self.bounds_of(partition)))
    }

    fn offsets_for_time(
        &mut self,
        partitions: &[i32],
        time_ms: i64,
        interrupt: &dyn Interrupt,
    ) -> Result<Vec<Option<i64>>, PartitionError> {
        for_each(partitions, |partition| {
            let stored = &self.logs[&partition].0;
            let found = wait(
                &self.runtime,
                interrupt,
                self.backup.reader(stored.clone()).offset_for_timestamp(time_ms),
            )?;
            // The records of a gap directly before it may have reached the time too, so the scan must meet that gap.
            let log = &stored.state;
            Ok(log.gaps.iter().rev().fold(found, |found, gap| {
                if gap.offsets.end == found.unwrap_or(log.end) {
                    Some(gap.offsets.start.max(log.start))
                } else {
                    found
                }
            }))
        })
    }

    fn announce(&mut self, reading: &Reading) {
        self.time_max = reading.time_max;
        self.reader = None;
    }

    fn read(
        &mut self,
        partition: i32,
        offsets: Range<i64>,
        _: usize,
        interrupt: &dyn Interrupt,
    ) -> Result<Stored, SourceError> {
        let offset = offsets.start;
        let Bounds { start, end, .. } = self.bounds_of(partition);
        if offset < start {
            return Err(SourceError::OffsetOutOfRange { offset, start, end });
        }
        let log = &self.logs[&partition].0;
        if let Some(gap) = log.state.gaps.iter().find(|gap| gap.offsets.contains(&offset)) {
            return Err(SourceError::Gap(gap.offsets.clone()));
        }
        if self.reader.as_ref().is_some_and(|reader| reader.log().partition.partition != partition) {
            self.reader = None;
        }
        let reader = self.reader.get_or_insert_with(|| self.backup.reader(log.clone()));
        reader.skip_after(self.time_max.unwrap_or(i64::MAX));
        let read = wait(&self.runtime, interrupt, reader.read(offsets))?;
        let aborted = match self.isolation {
            IsolationLevel::ReadCommitted => read.aborted,
            IsolationLevel::ReadUncommitted => Vec::new(),
        };
        // The writer has verified each batch, and the reader that the bytes are the same.
        let end_offset = Some(read.end_offset);
        Ok(Stored::Loaded(RawBatches { bytes: read.bytes, aborted, file: None, verified: true, end_offset }))
    }

    /// A manifest never changes.
    fn is_append_only(&self, _: &dyn Interrupt) -> Result<bool, SourceError> {
        Ok(true)
    }

    fn origins(&self, _: &dyn Interrupt) -> Result<Vec<Origin>, SourceError> {
        Ok(self.origins.clone())
    }

    fn is_backup(&self) -> bool {
        true
    }

    fn shortfall(&self, partition: i32) -> Option<&'static str> {
        self.logs[&partition].1
    }
}
