//! Stands in for a topic that has been deleted, so that a scan with `lake=` can still read its table.

use std::collections::BTreeMap;
use std::ops::Range;

use headwater_arrow::sources::{Bounds, Stored, Topic, TopicSource};
use headwater_arrow::{Interrupt, OffsetBound, PartitionError, SourceError};
use pyo3::prelude::*;

use crate::tables::selection;

/// A topic without records, whose partitions begin and end where its table ends.
#[derive(Clone)]
pub(crate) struct DeletedTopic {
    topic: Topic,
    ends: BTreeMap<i32, i64>,
}

impl DeletedTopic {
    /// Reads the attribute `table_end` of `DeletedTopicOptions`. Returns `None` for other options.
    pub(crate) fn of(name: &str, options: &Bound<'_, PyAny>) -> PyResult<Option<DeletedTopic>> {
        let Some(given) = options.getattr_opt("table_end")? else { return Ok(None) };
        let checkpoint = selection::bound("table_end", name, &given)?;
        let ends = match checkpoint.offsets {
            Some(OffsetBound::Each(ends)) => ends,
            _ => BTreeMap::new(),
        };
        let id = checkpoint.topic_id.unwrap_or_default();
        let topic = Topic { name: name.into(), id, partitions: ends.keys().copied().collect() };
        Ok(Some(DeletedTopic { topic, ends }))
    }

    fn end(&self, partition: i32) -> i64 {
        self.ends.get(&partition).copied().unwrap_or_default()
    }
}

impl TopicSource for DeletedTopic {
    fn topic(&self) -> &Topic {
        &self.topic
    }

    fn bounds(&mut self, partitions: &[i32], _: &dyn Interrupt) -> Result<Vec<Bounds>, PartitionError> {
        let ends = partitions.iter().map(|partition| self.end(*partition));
        Ok(ends.map(|end| Bounds { start: end, end, high_watermark: end }).collect())
    }

    fn offsets_for_time(
        &mut self,
        partitions: &[i32],
        _: i64,
        _: &dyn Interrupt,
    ) -> Result<Vec<Option<i64>>, PartitionError> {
        Ok(vec![None; partitions.len()])
    }

    fn read(
        &mut self,
        partition: i32,
        offsets: Range<i64>,
        _: usize,
        _: &dyn Interrupt,
    ) -> Result<Stored, SourceError> {
        let end = self.end(partition);
        Err(SourceError::OffsetOutOfRange { offset: offsets.start, start: end, end })
    }
}
