//! Reads the topics of a backup at one manifest, without a broker.

use std::ops::Range;
use std::sync::Arc;

use headwater_bucket::{Backup, LogReader, State, StoredLog};
use headwater_client::{IsolationLevel, Origin};
use headwater_record::Uuid;
use tokio::runtime::Handle;

use super::error::SourceError;
use super::{Bounds, PartitionSource, RawBatches, Sources, wait};
use crate::interrupt::Interrupt;

/// A partition of a backup. It blocks: call it from threads outside the runtime.
pub struct BackupSource {
    reader: LogReader,
    topic_id: Uuid,
    origins: Arc<[Origin]>,
    isolation: IsolationLevel,
    runtime: Handle,
    shortfall: Option<&'static str>,
    /// Nothing is fetched ahead beyond this offset.
    announced_end: i64,
}

impl BackupSource {
    /// Returns the partitions of `topic`, sorted by number; `None` if `state` has no such topic. Fetches nothing.
    pub fn of_topic(
        backup: &Backup,
        state: &State,
        topic: &str,
        isolation: IsolationLevel,
        runtime: &Handle,
    ) -> Option<Sources> {
        let (topic_id, stored) = state.topic(topic)?;
        let origins = Arc::<[Origin]>::from(stored.origins.clone());
        let source = |log: StoredLog| -> Box<dyn PartitionSource> {
            let shortfall = state.shortfall(&log);
            let (reader, runtime) = (backup.reader(log), runtime.clone());
            Box::new(BackupSource {
                reader,
                topic_id,
                origins: origins.clone(),
                isolation,
                runtime,
                shortfall,
                announced_end: 0,
            })
        };
        Some(state.logs(topic_id).into_iter().map(source).collect())
    }
}

impl PartitionSource for BackupSource {
    fn topic(&self) -> &Arc<str> {
        &self.reader.log().partition.topic
    }

    fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    fn partition(&self) -> i32 {
        self.reader.log().partition.partition
    }

    fn bounds(&mut self, _: &dyn Interrupt) -> Result<Bounds, SourceError> {
        let state = &self.reader.log().state;
        let end = match self.isolation {
            IsolationLevel::ReadCommitted => state.stable_end(),
            IsolationLevel::ReadUncommitted => state.end,
        };
        Ok(Bounds { start: state.start, end, high_watermark: state.end })
    }

    fn is_backup(&self) -> bool {
        true
    }

    fn origins(&self, _: &dyn Interrupt) -> Result<Vec<Origin>, SourceError> {
        Ok(self.origins.to_vec())
    }

    fn shortfall(&self) -> Option<&'static str> {
        self.shortfall
    }

    fn offset_for_timestamp(
        &mut self,
        timestamp: i64,
        interrupt: &dyn Interrupt,
    ) -> Result<Option<i64>, SourceError> {
        let found = wait(&self.runtime, interrupt, self.reader.offset_for_timestamp(timestamp))?;
        // The records of a gap directly before it may have reached the time too, so the scan must meet that gap.
        let log = &self.reader.log().state;
        Ok(log.gaps.iter().rev().fold(found, |found, gap| {
            if gap.offsets.end == found.unwrap_or(log.end) {
                Some(gap.offsets.start.max(log.start))
            } else {
                found
            }
        }))
    }

    fn announce(&mut self, range: Range<i64>) {
        self.announced_end = range.end;
    }

    fn skip_after(&mut self, timestamp: i64) {
        self.reader.skip_after(timestamp);
    }

    fn read(&mut self, offset: i64, _: usize, interrupt: &dyn Interrupt) -> Result<RawBatches, SourceError> {
        let Bounds { start, end, .. } = self.bounds(interrupt)?;
        if offset < start {
            return Err(SourceError::OffsetOutOfRange { offset, start, end });
        }
        if let Some(gap) = self.reader.log().state.gaps.iter().find(|gap| gap.offsets.contains(&offset)) {
            return Err(SourceError::Gap(gap.offsets.clone()));
        }
        let read = wait(&self.runtime, interrupt, self.reader.read(offset..self.announced_end))?;
        let aborted = match self.isolation {
            IsolationLevel::ReadCommitted => read.aborted,
            IsolationLevel::ReadUncommitted => Vec::new(),
        };
        // The writer has verified each batch, and the reader that the bytes are the same.
        Ok(RawBatches {
            bytes: read.bytes,
            aborted,
            file: None,
            verified: true,
            end_offset: Some(read.end_offset),
        })
    }
}
