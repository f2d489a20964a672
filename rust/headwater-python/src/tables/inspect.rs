//! Reads offset bounds and a few records of a topic, for `Topic` and `Cluster.status`.
//!
//! Uses the sources of scans, so it also reads embedded brokers and the directories of stopped ones. Joins no group and
//! commits nothing.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use headwater_arrow::sources::{PartitionSource, RawBatches};
use headwater_arrow::{BytesLayout, Interrupt, ScanError, SourceError};
use headwater_client::{ClientError, FetchedPartition};
use headwater_env::Disk;
use headwater_record::{BatchError, batches};
use pyo3::prelude::*;
use pyo3::types::PyString;

use crate::consumer::record::{Deserializers, Record, decode};
use crate::errors::IntoPyErr;
use crate::signals::python_interrupt;
use crate::tables::sources::{self, ReadConfig};
use crate::wait::without_gil;

/// Bytes per read. Small, because only a few records are needed; a read always returns at least one whole batch.
const READ_BYTES: usize = 64 << 10;

/// Returns `(partition, first offset, offset after the last record)` for every partition, ordered by number.
#[pyfunction]
pub(crate) fn partition_bounds(
    topic: &str,
    cluster: &Bound<'_, PyAny>,
    config: Option<&Bound<'_, PyAny>>,
) -> PyResult<Vec<(i32, i64, i64)>> {
    let py = cluster.py();
    let interrupt = python_interrupt();
    let sources = sources::open(
        cluster,
        topic,
        BytesLayout::Binary,
        &ReadConfig::read(cluster, config, Some("read_uncommitted"))?,
        &interrupt,
    )?;
    let bounds = without_gil(py, || {
        let read_bounds = |mut source: Box<dyn PartitionSource>| {
            let bounds = source.bounds(&*interrupt)?;
            Ok((source.partition(), bounds.start, bounds.end))
        };
        sources.into_iter().map(read_bounds).collect::<Result<Vec<_>, SourceError>>()
    });
    bounds.map_err(|error| error.into_py_err(py))
}

/// Returns the offset after the last record in the folder of a replica; `None` if it has no log.
#[pyfunction]
pub(crate) fn replica_end_offset(py: Python<'_>, folder: PathBuf) -> Option<i64> {
    without_gil(py, || headwater_log::read_end_offset(&Disk::REAL, &folder).ok())
}

/// Returns the first `limit` committed records between two offsets of each partition, in order. Leaves out
/// those that are deleted meanwhile.
#[pyfunction]
pub(crate) fn read_records(
    topic: &str,
    cluster: &Bound<'_, PyAny>,
    ranges: BTreeMap<i32, (i64, i64)>,
    limit: usize,
    config: Option<&Bound<'_, PyAny>>,
) -> PyResult<BTreeMap<i32, Vec<Py<Record>>>> {
    let interrupt = python_interrupt();
    let (py, config) = (cluster.py(), ReadConfig::read(cluster, config, None)?);
    let sources = sources::open(cluster, topic, BytesLayout::Binary, &config, &interrupt)?;
    let mut found = BTreeMap::new();
    for mut source in sources {
        if let Some((start, end)) = ranges.get(&source.partition()) {
            let bounds =
                without_gil(py, || source.bounds(&*interrupt)).map_err(|error| error.into_py_err(py))?;
            let records = read(py, &mut *source, *start, bounds.end.min(*end), limit, &config, &*interrupt)?;
            found.insert(source.partition(), records);
        }
    }
    Ok(found)
}

fn read(
    py: Python<'_>,
    source: &mut dyn PartitionSource,
    start: i64,
    end: i64,
    limit: usize,
    config: &ReadConfig,
    interrupt: &dyn Interrupt,
) -> PyResult<Vec<Py<Record>>> {
    let (topic, partition) = (Arc::clone(source.topic()), source.partition());
    let name = PyString::new(py, &topic).unbind();
    let mut records = Vec::new();
    let mut next = start;
    while next < end && records.len() < limit {
        let raw = without_gil(py, || source.read(next, READ_BYTES, interrupt));
        if let Err(
            SourceError::Gap(Range { end: first, .. }) | SourceError::OffsetOutOfRange { start: first, .. },
        ) = raw
            && first > next
        {
            next = first;
            continue;
        }
        let raw = raw.map_err(|error| ScanError::source(source, error).into_py_err(py))?;
        let (whole, after) = check(&raw, next).map_err(|(offset, reason)| {
            let reason = reason.to_string();
            ClientError::CorruptBatch { topic: Arc::clone(&topic), partition, offset, reason }.into_py_err(py)
        })?;
        // A range of this many offsets contains at most this many records.
        let room = i64::try_from(limit - records.len()).unwrap_or(i64::MAX);
        let until = after.min(end).min(next.saturating_add(room));
        let bytes = raw.bytes.slice(..whole);
        let mut fetched = FetchedPartition::from_batches(Arc::clone(&topic), partition, bytes, next, until);
        fetched.aborted = raw.aborted;
        fetched.decoded_bytes_max = config.limit().0;
        // Like a table, the result has all requested records.
        let mut bytes_left = usize::MAX;
        decode(py, &fetched, &name, &Deserializers::default(), None, &mut records, &mut bytes_left)?;
        next = until;
    }
    Ok(records)
}

/// Returns the length of the whole batches and the offset after them, or the offset of a damaged batch.
fn check(raw: &RawBatches, from: i64) -> Result<(usize, i64), (i64, BatchError)> {
    let mut after = raw.end_offset.unwrap_or(from);
    let mut walk = batches(&raw.bytes);
    for view in walk.by_ref() {
        let view = view.map_err(|error| (after.max(from), error))?;
        if !raw.verified {
            view.verify_crc().map_err(|error| (view.header().base_offset, error))?;
        }
        after = after.max(view.header().last_offset() + 1);
    }
    if after > from {
        return Ok((walk.position(), after));
    }
    let available = raw.bytes.len();
    Err((from, BatchError::Incomplete { needed: available + 1, available }))
}
