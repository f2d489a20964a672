//! Reads offset bounds and a few records of a topic, for `Topic` and `Cluster.status`.
//!
//! Uses the sources of scans, so it also reads embedded brokers and the directories of stopped ones. Joins no group and
//! commits nothing.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use headwater_arrow::sources::{RawBatches, ReadOnlySources, Reading, TopicSource};
use headwater_arrow::{Interrupt, Metadata, ScanError, SourceError};
use headwater_client::{ClientError, FetchedPartition};
use headwater_env::Disk;
use headwater_record::{BatchError, batches};
use pyo3::prelude::*;
use pyo3::types::PyString;

use crate::consumer::record::{Deserializers, Record, decode};
use crate::errors::IntoPyErr;
use crate::runtime::env;
use crate::signals::python_interrupt;
use crate::tables::own_records;
use crate::tables::sources::{Origin, directory};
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
    let origin = Origin::read(cluster, config, Some("read_uncommitted"))?;
    own_records::wait_for_topic(py, &origin, topic)?;
    let mut source = origin.open(py, topic, Metadata::Current)?;
    let partitions = source.topic().partitions.clone();
    let bounds = without_gil(py, || source.bounds(&partitions, &*interrupt))
        .map_err(|(_, error)| error.into_py_err(py))?;
    Ok(partitions
        .into_iter()
        .zip(bounds)
        .map(|(partition, bounds)| (partition, bounds.start, bounds.end))
        .collect())
}

/// Returns the names of the topics of a running cluster or a stopped broker, without internal ones.
#[pyfunction]
#[pyo3(signature = (cluster, config, isolation_level=None))]
pub(crate) fn topic_names(
    cluster: &Bound<'_, PyAny>,
    config: Option<&Bound<'_, PyAny>>,
    isolation_level: Option<&str>,
) -> PyResult<Vec<String>> {
    let py = cluster.py();
    let origin = Origin::read(cluster, config, isolation_level)?;
    if let Some(directory) = directory(cluster)? {
        let env = env()?;
        let topics = without_gil(py, || ReadOnlySources::open(env, &directory)?.topics());
        let topics = topics.map_err(|error| error.into_py_err(py))?;
        return Ok(topics.iter().filter(|topic| !topic.starts_with("__")).map(ToString::to_string).collect());
    }
    let topics = origin.connected(py, |connection| {
        connection.style.block(py, connection.cluster.admin.list_topics(false))
    })?;
    Ok(topics.into_iter().map(|topic| topic.name).collect())
}

/// Returns whether the client settings, or a file that they name, have `schema.registry.url`.
#[pyfunction]
pub(crate) fn has_registry_url(
    cluster: &Bound<'_, PyAny>,
    config: Option<&Bound<'_, PyAny>>,
) -> PyResult<bool> {
    Ok(Origin::read(cluster, config, None)?.has_registry_url())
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
    let py = cluster.py();
    let interrupt = python_interrupt();
    let origin = Origin::read(cluster, config, None)?;
    let mut source = origin.open(py, topic, Metadata::Current)?;
    let partitions =
        Vec::from_iter(source.topic().partitions.iter().copied().filter(|at| ranges.contains_key(at)));
    let bounds = without_gil(py, || source.bounds(&partitions, &*interrupt))
        .map_err(|(_, error)| error.into_py_err(py))?;
    let visible = partitions
        .into_iter()
        .zip(bounds)
        .map(|(at, bounds)| (at, ranges[&at].0..ranges[&at].1.min(bounds.end)));
    let visible = Vec::from_iter(visible);
    let room = i64::try_from(limit).unwrap_or(i64::MAX);
    let firsts =
        visible.iter().map(|(at, all)| (*at, all.start..all.end.min(all.start.saturating_add(room))));
    source.announce(&Reading { ranges: firsts.collect(), ..Reading::default() });
    let mut records = BTreeMap::new();
    for (at, offsets) in visible {
        records.insert(at, read(py, &mut *source, (at, offsets), limit, &origin, &*interrupt)?);
    }
    Ok(records)
}

fn read(
    py: Python<'_>,
    source: &mut dyn TopicSource,
    (partition, Range { start, end }): (i32, Range<i64>),
    limit: usize,
    origin: &Origin,
    interrupt: &dyn Interrupt,
) -> PyResult<Vec<Py<Record>>> {
    let topic = Arc::clone(&source.topic().name);
    let name = PyString::new(py, &topic).unbind();
    let mut records = Vec::new();
    let mut next = start;
    while next < end && records.len() < limit {
        // A range of this many offsets contains at most this many records.
        let room = i64::try_from(limit - records.len()).unwrap_or(i64::MAX);
        let wanted = next..end.min(next.saturating_add(room));
        let raw = without_gil(py, || source.read(partition, wanted.clone(), READ_BYTES, interrupt)?.load());
        if let Err(
            SourceError::Gap(Range { end: first, .. }) | SourceError::OffsetOutOfRange { start: first, .. },
        ) = raw
            && first > next
        {
            next = first;
            continue;
        }
        let raw = raw.map_err(|error| ScanError::source(&topic, (partition, error)).into_py_err(py))?;
        let (whole, after) = check(&raw, next).map_err(|(offset, reason)| {
            let reason = reason.to_string();
            ClientError::CorruptBatch { topic: Arc::clone(&topic), partition, offset, reason }.into_py_err(py)
        })?;
        let until = after.min(wanted.end);
        let bytes = raw.bytes.slice(..whole);
        let mut fetched = FetchedPartition::from_batches(Arc::clone(&topic), partition, bytes, next, until);
        fetched.aborted = raw.aborted;
        fetched.decoded_bytes_max = origin.limit().0;
        // No limit of bytes applies, because the result must have all requested records, as a table does.
        let mut bytes_left = usize::MAX;
        decode(py, &fetched, &name, &Deserializers::default(), &mut records, &mut bytes_left)?;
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
