//! Reads batches from memory, for tests and for data from other origins.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use headwater_record::{AbortedTransaction, DECOMPRESSED_BYTES_MAX, DecompressBuffer, Uuid, batches};

use super::batches::{RawBatches, Stored};
use super::error::{PartitionError, SourceError, for_each};
use super::source::{Bounds, Topic, TopicSource};
use crate::interrupt::Interrupt;

/// A topic whose partitions each have their batches in one buffer.
#[derive(Clone, Debug)]
pub struct MemorySource {
    topic: Topic,
    /// In the order of [`Topic::partitions`].
    logs: Vec<Bytes>,
    aborted: Vec<AbortedTransaction>,
}

impl MemorySource {
    /// Creates a source for these partitions, sorted by number. The offsets of their batches must be assigned.
    pub fn new(
        topic: impl Into<Arc<str>>,
        partitions: impl IntoIterator<Item = (i32, Bytes)>,
    ) -> MemorySource {
        let (partitions, logs) = partitions.into_iter().unzip();
        MemorySource {
            topic: Topic { name: topic.into(), id: Uuid::ZERO, partitions },
            logs,
            aborted: Vec::new(),
        }
    }

    /// Sets the aborted transactions of each partition.
    #[must_use]
    pub fn with_aborted(self, aborted: Vec<AbortedTransaction>) -> MemorySource {
        MemorySource { aborted, ..self }
    }

    fn log(&self, partition: i32) -> &Bytes {
        &self.logs[self.topic.partitions.partition_point(|number| *number < partition)]
    }
}

impl TopicSource for MemorySource {
    fn topic(&self) -> &Topic {
        &self.topic
    }

    fn bounds(&mut self, partitions: &[i32], _: &dyn Interrupt) -> Result<Vec<Bounds>, PartitionError> {
        for_each(partitions, |partition| {
            let mut headers = batches(self.log(partition)).flatten().map(|batch| *batch.header());
            let Some(first) = headers.next() else {
                return Ok(Bounds { start: 0, end: 0, high_watermark: 0 });
            };
            let end = headers.last().unwrap_or(first).next_offset();
            Ok(Bounds { start: first.base_offset, end, high_watermark: end })
        })
    }

    fn offsets_for_time(
        &mut self,
        partitions: &[i32],
        time_ms: i64,
        _: &dyn Interrupt,
    ) -> Result<Vec<Option<i64>>, PartitionError> {
        let mut buffer = DecompressBuffer::new();
        for_each(partitions, |partition| {
            let mut late = batches(self.log(partition))
                .flatten()
                .filter(|batch| batch.header().max_timestamp >= time_ms);
            Ok(late.find_map(|batch| {
                let records = batch.records(&mut buffer, DECOMPRESSED_BYTES_MAX).ok()?;
                records.flatten().find(|record| record.timestamp >= time_ms).map(|record| record.offset)
            }))
        })
    }

    fn read(
        &mut self,
        partition: i32,
        offsets: Range<i64>,
        _: usize,
        _: &dyn Interrupt,
    ) -> Result<Stored, SourceError> {
        let mut raw =
            RawBatches { aborted: self.aborted.clone(), ..RawBatches::new(self.log(partition).clone()) };
        let earlier = batches(&raw.bytes)
            .map_while(Result::ok)
            .take_while(|batch| batch.header().last_offset() < offsets.start);
        if let length @ 1.. = earlier.map(|batch| batch.bytes().len()).sum() {
            raw.split_off(length);
        }
        Ok(Stored::Loaded(raw))
    }

    fn is_append_only(&self, _: &dyn Interrupt) -> Result<bool, SourceError> {
        Ok(true)
    }
}
