//! Converts between Rust types and the types of `headwater._clients.types`.

use std::collections::BTreeMap;

use headwater_client::{GroupMetadata, OffsetAndMetadata, OffsetAndTimestamp};
use headwater_error::Explain;
use headwater_record::TopicPartition;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyDict, PyList, PyString, PyTuple};

use crate::consumer::record::Record;
use crate::errors::misuse;
use crate::provided;

static TOPIC_PARTITION: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
static OFFSET_AND_METADATA: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
static OFFSET_AND_TIMESTAMP: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
static MEMBERSHIP: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
static RECORDS: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

/// Creates `TopicPartition(topic, partition)`.
pub(crate) fn topic_partition<'py>(py: Python<'py>, of: &TopicPartition) -> PyResult<Bound<'py, PyAny>> {
    provided::cached(py, &TOPIC_PARTITION, "types", "TopicPartition")?.call1((&*of.topic, of.partition))
}

/// Creates `OffsetAndMetadata(offset, metadata, leader_epoch)`.
pub(crate) fn offset_and_metadata<'py>(
    py: Python<'py>,
    of: &OffsetAndMetadata,
) -> PyResult<Bound<'py, PyAny>> {
    let class = provided::cached(py, &OFFSET_AND_METADATA, "types", "OffsetAndMetadata")?;
    class.call1((of.offset, &of.metadata, of.leader_epoch))
}

/// Creates `OffsetAndTimestamp(offset, timestamp, leader_epoch)`.
pub(crate) fn offset_and_timestamp<'py>(
    py: Python<'py>,
    of: &OffsetAndTimestamp,
) -> PyResult<Bound<'py, PyAny>> {
    provided::cached(py, &OFFSET_AND_TIMESTAMP, "types", "OffsetAndTimestamp")?.call1((
        of.offset,
        of.timestamp,
        of.leader_epoch,
    ))
}

/// Creates `GroupMembership(member_id, generation)`.
pub(crate) fn membership(py: Python<'_>, of: (String, i32)) -> PyResult<Bound<'_, PyAny>> {
    provided::cached(py, &MEMBERSHIP, "types", "GroupMembership")?.call1(of)
}

/// Creates `GroupMetadata(group, generation, member_id, instance_id, topic_ids)`.
pub(crate) fn group_metadata(py: Python<'_>, of: GroupMetadata) -> PyResult<Bound<'_, PyAny>> {
    let ids = of.topic_ids.iter().map(|(name, id)| (&*name.topic, name.partition, id.to_string()));
    let topic_ids = PyTuple::new(py, ids)?;
    make(py, "GroupMetadata", (of.group_id, of.generation, of.member_id, of.instance_id, topic_ids))
}

#[derive(FromPyObject)]
struct GroupMetadataFields {
    group: String,
    generation: i32,
    member_id: String,
    instance_id: Option<String>,
    topic_ids: Vec<(String, i32, String)>,
}

/// Reads a `GroupMetadata`.
pub(crate) fn read_group_metadata(value: &Bound<'_, PyAny>) -> PyResult<GroupMetadata> {
    let invalid = || {
        misuse(value.py(), &format!("expected a Consumer with a group, or its group_metadata, got {value}"))
    };
    let GroupMetadataFields { group: group_id, generation, member_id, instance_id, topic_ids: ids } =
        value.extract().map_err(|_| invalid())?;
    let mut topic_ids = BTreeMap::new();
    for (topic, partition, id) in ids {
        topic_ids.insert(TopicPartition::new(topic, partition), id.parse().map_err(|_| invalid())?);
    }
    Ok(GroupMetadata { group_id, generation, member_id, instance_id, topic_ids })
}

/// Creates a `Records` list, which notebooks show as a table.
pub(crate) fn records(py: Python<'_>, records: Vec<Py<Record>>) -> PyResult<Bound<'_, PyAny>> {
    provided::cached(py, &RECORDS, "types", "Records")?.call1((PyList::new(py, records)?,))
}

/// Creates an object of `headwater._clients.types` by class name. Too slow for hot paths: it looks the class up.
pub(crate) fn make<'py>(
    py: Python<'py>,
    class: &str,
    fields: impl pyo3::call::PyCallArgs<'py>,
) -> PyResult<Bound<'py, PyAny>> {
    provided::module(py, "types")?.getattr(class)?.call1(fields)
}

/// Reads a `(topic, partition)` tuple.
pub(crate) fn read_partition(value: &Bound<'_, PyAny>) -> PyResult<TopicPartition> {
    let (topic, partition): (String, i32) = value.extract().map_err(|_| {
        misuse(value.py(), &format!("expected a TopicPartition or (topic, partition), got {value}"))
    })?;
    Ok(TopicPartition { topic: topic.into(), partition })
}

/// Reads one `(topic, partition)` tuple, or an iterable of them.
pub(crate) fn read_partitions(values: &Bound<'_, PyAny>) -> PyResult<Vec<TopicPartition>> {
    if let Ok((topic, partition)) = values.extract::<(String, i32)>() {
        return Ok(vec![TopicPartition::new(topic, partition)]);
    }
    if values.is_instance_of::<PyString>() {
        let message = format!("expected partitions, got the name {values:?}");
        let hint = format!("list them with their numbers, as in `[({values:?}, 0), ({values:?}, 1)]`");
        return Err(misuse(values.py(), &message.with_hint(&hint)));
    }
    values.try_iter()?.map(|value| read_partition(&value?)).collect()
}

/// Reads a dict `{partition: offset or OffsetAndMetadata}`.
pub(crate) fn read_offsets(
    values: &Bound<'_, PyDict>,
) -> PyResult<BTreeMap<TopicPartition, OffsetAndMetadata>> {
    values.iter().map(|(key, value)| Ok((read_partition(&key)?, read_offset(&value)?))).collect()
}

/// Reads an offset or an `OffsetAndMetadata`.
pub(crate) fn read_offset(value: &Bound<'_, PyAny>) -> PyResult<OffsetAndMetadata> {
    if let Ok(offset) = value.extract::<i64>() {
        return Ok(OffsetAndMetadata { offset, leader_epoch: None, metadata: String::new() });
    }
    let (offset, metadata, leader_epoch) = value.extract().map_err(|_| {
        misuse(value.py(), &format!("expected an offset (int) or an OffsetAndMetadata, got {value}"))
    })?;
    Ok(OffsetAndMetadata { offset, leader_epoch, metadata })
}

/// Creates a dict with partitions as keys.
pub(crate) fn by_partition<'py, V>(
    py: Python<'py>,
    items: impl IntoIterator<Item = (TopicPartition, V)>,
    make: impl Fn(V) -> PyResult<Bound<'py, PyAny>>,
) -> PyResult<Bound<'py, PyDict>> {
    let dict = PyDict::new(py);
    for (partition, value) in items {
        dict.set_item(topic_partition(py, &partition)?, make(value)?)?;
    }
    Ok(dict)
}
