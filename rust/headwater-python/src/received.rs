//! Which records of a [`Consumer`] the program has received and processed, and seeking back to the others.
//!
//! ```text
//!  records of the last poll   0 ······ processed ······ returned ······ read ahead
//!                                      by the last call          not returned yet
//! ```
//!
//! Commits and positions only count returned records. After an exception, those of the last call do not count either.

use std::collections::{BTreeMap, HashMap};

use headwater_client::{ClientError, FetchedPartition, OffsetAndMetadata};
use headwater_record::TopicPartition;
use pyo3::prelude::*;

use crate::consumer::Consumer;
use crate::errors::{IntoPyErr, misuse};
use crate::record::Record;
use crate::tuples::read_partitions;
use crate::wait::wait;

/// The first offset of some records, per partition.
pub(crate) type FirstOffsets = HashMap<TopicPartition, i64>;

/// The records that the last poll read ahead for an iteration.
#[derive(Default)]
pub(crate) struct Ahead {
    pub(crate) records: Vec<Py<Record>>,
    processed: usize,
    returned: usize,
}

impl Ahead {
    pub(crate) fn new(records: Vec<Py<Record>>) -> Self {
        Self { records, processed: 0, returned: 0 }
    }

    pub(crate) fn next(&mut self, py: Python<'_>) -> Option<Py<Record>> {
        let record = self.unread().first()?.clone_ref(py);
        self.processed = self.returned;
        self.returned += 1;
        Some(record)
    }

    /// Returns at most `count` records.
    pub(crate) fn take(&mut self, py: Python<'_>, count: usize) -> Vec<Py<Record>> {
        let taken: Vec<_> = self.unread().iter().take(count).map(|record| record.clone_ref(py)).collect();
        self.processed = self.returned;
        self.returned += taken.len();
        taken
    }

    pub(crate) fn unread(&self) -> &[Py<Record>] {
        &self.records[self.returned..]
    }
}

impl Consumer {
    /// Waits until the partitions of a consumer without a group are known, which otherwise happens in the background.
    pub(crate) fn find_partitions(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<()> {
        self.check_open(py)?;
        wait(py, self.within(py, timeout)?.partitions_found())
    }

    /// Seeks in these partitions, by default in all assigned ones.
    pub(crate) fn seek_to(
        &self,
        py: Python<'_>,
        partitions: Option<&Bound<'_, PyAny>>,
        seek: impl FnOnce(&[TopicPartition]) -> Result<(), ClientError>,
    ) -> PyResult<()> {
        self.find_partitions(py, None)?;
        self.rewind_ahead(py)?;
        let chosen = match partitions {
            Some(partitions) => read_partitions(partitions)?,
            None => self.inner.assignment(),
        };
        if !chosen.is_empty() {
            seek(&chosen).map_err(|error| error.into_py_err(py))?;
            self.state().last_returned.retain(|partition, _| !chosen.contains(partition));
            return Ok(());
        }
        // All records of a topic that does not exist yet will be new.
        let waits_for_topics = !self.has_group() && !self.inner.subscription().is_empty();
        if partitions.is_some() || waits_for_topics {
            return Ok(());
        }
        let message = "no partitions are assigned to this consumer: poll until its group assigns some, or call assign()";
        Err(misuse(py, message))
    }

    /// Seeks back to records that were not returned, so that a later commit does not skip them. Ignores partitions that
    /// have been revoked in the meantime, or that have moved to an earlier position, because their topic was recreated.
    pub(crate) fn rewind(&self, py: Python<'_>, to: &FirstOffsets) -> PyResult<()> {
        let positions = self.inner.positions();
        let is_back = |partition: &TopicPartition, offset: i64| {
            positions.get(partition).is_some_and(|position| offset < position.offset)
        };
        let mut to = to.iter().filter(|(partition, offset)| is_back(partition, **offset));
        to.try_for_each(|(partition, offset)| {
            self.inner.seek(partition, *offset).map_err(|error| error.into_py_err(py))
        })
    }

    /// Returns where the records begin that were read ahead and not returned yet.
    pub(crate) fn unread(&self, py: Python<'_>) -> FirstOffsets {
        first_offsets(py, self.state().ahead.unread())
    }

    /// Drops the records that were read ahead and seeks back, so that they are fetched again.
    pub(crate) fn rewind_ahead(&self, py: Python<'_>) -> PyResult<()> {
        let (dropped, failed) = {
            let mut state = self.state();
            let ahead = std::mem::take(&mut state.ahead);
            if !ahead.records.is_empty() {
                state.last_returned = first_offsets(py, &ahead.records[ahead.processed..ahead.returned]);
            }
            (ahead, state.failed.take())
        };
        let unread = first_offsets(py, dropped.unread());
        // Not under the lock, because dropping Python objects can run other code.
        drop((dropped, failed));
        self.rewind(py, &unread)
    }

    /// Seeks back to the records of the last call, which may be unprocessed. Those that the program has committed itself
    /// count as processed.
    pub(crate) fn rewind_last_returned(&self, py: Python<'_>) -> PyResult<()> {
        self.rewind_ahead(py)?;
        let positions = self.inner.positions();
        let unprocessed = {
            let mut state = self.state();
            let mut unprocessed = std::mem::take(&mut state.last_returned);
            for (partition, offset) in &mut unprocessed {
                // After a seek back, the commit was about earlier reads of these records.
                let is_current =
                    |committed: &&i64| positions.get(partition).is_some_and(|at| **committed <= at.offset);
                let committed = state.committed.get(partition).filter(is_current);
                *offset = committed.map_or(*offset, |committed| (*offset).max(*committed));
            }
            unprocessed
        };
        self.rewind(py, &unprocessed)
    }

    /// Returns the positions after the records that the program has received.
    ///
    /// The leader epoch of a position belongs to the last record before it. That record is only known for the partition of
    /// the last returned record, so the other partitions get no epoch.
    pub(crate) fn returned_positions(&self, py: Python<'_>) -> BTreeMap<TopicPartition, OffsetAndMetadata> {
        let mut positions = self.inner.positions();
        let last = {
            let ahead = &self.state().ahead;
            let last = ahead.returned.checked_sub(1).map(|last| ahead.records[last].get());
            last.map(|record| (record.place(py).0, record.leader_epoch()))
        };
        for (partition, offset) in self.unread(py) {
            if let Some(position) = positions.get_mut(&partition).filter(|position| offset < position.offset)
            {
                let leader_epoch =
                    last.as_ref().filter(|(of, _)| *of == partition).and_then(|(_, epoch)| *epoch);
                *position = OffsetAndMetadata { leader_epoch, ..offset.into() };
            }
        }
        positions
    }
}

fn first_offsets(py: Python<'_>, records: &[Py<Record>]) -> FirstOffsets {
    let mut first = HashMap::new();
    for batch in records.chunk_by(|one, next| one.get().shares_batch(next.get())) {
        let (partition, offset) = batch[0].get().place(py);
        first.entry(partition).or_insert(offset);
    }
    first
}

/// Returns the first offset of each partition of one poll. A partition may have several pieces, in order.
pub(crate) fn starts(fetched: &[FetchedPartition]) -> FirstOffsets {
    let mut starts = HashMap::new();
    for piece in fetched {
        let partition = TopicPartition { topic: piece.topic.clone(), partition: piece.partition };
        starts.entry(partition).or_insert(piece.start_offset);
    }
    starts
}
