//! `RecordQueues`, which interleaves the partitions that a sink has polled.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use headwater_client::RecordFormat;
use pyo3::prelude::*;
use pyo3::types::PyList;

use crate::consumer::record::Record;

/// A queue of records for each partition; see the stub.
#[pyclass(module = "headwater._headwater")]
#[derive(Default)]
pub(crate) struct RecordQueues {
    queues: BTreeMap<i32, VecDeque<Py<Record>>>,
    /// The timestamp of the first record of each queue that has one, and its partition.
    heads: BinaryHeap<Reverse<(i64, i32)>>,
    goals: BTreeMap<i32, i64>,
}

#[pymethods]
impl RecordQueues {
    #[new]
    fn new() -> Self {
        Self::default()
    }

    fn stop_at(&mut self, goals: BTreeMap<i32, i64>) {
        self.goals = goals;
    }

    fn add(&mut self, records: Vec<Py<Record>>) {
        for record in records {
            let partition = Record::partition(&record).partition;
            let queue = self.queues.entry(partition).or_default();
            if queue.is_empty() {
                self.heads.push(Reverse((record.get().timestamp, partition)));
            }
            queue.push_back(record);
        }
    }

    fn first_offset(&self, partition: i32) -> Option<i64> {
        self.queues.get(&partition)?.front().map(|record| record.get().offset)
    }

    fn take(
        &mut self,
        batch: &Bound<'_, PyList>,
        count_max: usize,
        bytes_max: usize,
    ) -> PyResult<(Option<i32>, usize)> {
        let mut bytes = 0;
        while let Some(Reverse((_, partition))) = self.heads.pop()
            && let Some(queue) = self.queues.get_mut(&partition)
            && let Some(record) = queue.pop_front()
        {
            let offset = record.get().offset;
            bytes += record.get().raw_size();
            batch.append(record)?;
            let Some(next) = queue.front().map(Py::get) else { return Ok((Some(partition), bytes)) };
            self.heads.push(Reverse((next.timestamp, partition)));
            let has_reached_goal =
                self.goals.get(&partition).is_some_and(|&goal| offset < goal && goal <= next.offset);
            if has_reached_goal || batch.len() >= count_max || bytes >= bytes_max {
                return Ok((Some(partition), bytes));
            }
        }
        Ok((None, bytes))
    }
}
