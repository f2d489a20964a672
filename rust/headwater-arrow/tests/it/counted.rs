//! A source that shows how many times a scan reads its records.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use headwater_arrow::sources::{Bounds, Source, Stored, Topic, TopicSource};
use headwater_arrow::{Interrupt, PartitionError, SourceError};

/// Counts the records that are asked of a source.
pub(crate) struct Counted(pub(crate) Source, pub(crate) Arc<AtomicUsize>);

impl TopicSource for Counted {
    fn topic(&self) -> &Topic {
        self.0.topic()
    }

    fn bounds(&mut self, partitions: &[i32], stop: &dyn Interrupt) -> Result<Vec<Bounds>, PartitionError> {
        self.0.bounds(partitions, stop)
    }

    fn offsets_for_time(
        &mut self,
        partitions: &[i32],
        time_ms: i64,
        stop: &dyn Interrupt,
    ) -> Result<Vec<Option<i64>>, PartitionError> {
        self.0.offsets_for_time(partitions, time_ms, stop)
    }

    fn is_append_only(&self, _: &dyn Interrupt) -> Result<bool, SourceError> {
        Ok(true)
    }

    fn read(
        &mut self,
        at: i32,
        offsets: Range<i64>,
        bytes: usize,
        stop: &dyn Interrupt,
    ) -> Result<Stored, SourceError> {
        self.1.fetch_add(offsets.clone().count(), Ordering::Relaxed);
        self.0.read(at, offsets, bytes, stop)
    }
}
