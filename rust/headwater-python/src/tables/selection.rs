//! Converts the arguments `start` and `end`.

use std::collections::BTreeMap;

use headwater_arrow::{BoundError, OffsetBound, ScanBound};
use headwater_client::checkpoint::LastRecords;
use headwater_record::Uuid;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyList, PyTuple};

use crate::convert::offset_spec::position_text;
use crate::convert::tuples::{make, read_offset, read_partition};
use crate::errors::{invalid_argument, misuse};

/// Creates `headwater.types.Offsets`. `topic_id` is zero if it is unknown.
pub(crate) fn checkpoint(
    py: Python<'_>,
    offsets: BTreeMap<i32, i64>,
    topic_id: Uuid,
    last_records: &LastRecords,
) -> PyResult<Py<PyAny>> {
    let last_records = BTreeMap::from_iter(last_records.iter().map(|(at, batch)| (*at, batch.to_string())));
    let topic_id = (!topic_id.is_zero()).then(|| topic_id.to_string());
    Ok(make(py, "Offsets", (offsets, topic_id, last_records))?.unbind())
}

/// Returns the limit on the offsets in the form of an argument.
pub(crate) fn offset_limit(py: Python<'_>, bound: &ScanBound) -> PyResult<Py<PyAny>> {
    match &bound.offsets {
        None => Ok(py.None()),
        Some(OffsetBound::Earliest) => "earliest".into_py_any(py),
        Some(OffsetBound::BeforeEnd(0)) => "latest".into_py_any(py),
        Some(OffsetBound::BeforeEnd(count)) => 0_i64.saturating_sub_unsigned(*count).into_py_any(py),
        Some(OffsetBound::All(offset)) => offset.into_py_any(py),
        Some(OffsetBound::Each(offsets)) => {
            checkpoint(py, offsets.clone(), bound.topic_id.unwrap_or_default(), &bound.last_records)
        }
    }
}

/// Reads an offset, `{partition: offset}`, a time, the text of a position, or a pair of offsets and a time.
pub(crate) fn bound(what: &str, topic: &str, given: &Bound<'_, PyAny>) -> PyResult<ScanBound> {
    let py = given.py();
    let invalid = |error: BoundError| invalid_argument(py, what, &format!("cannot be {given:?}: {error}"));
    if given.is_exact_instance_of::<PyTuple>() || given.is_exact_instance_of::<PyList>() {
        let mut all = ScanBound::default();
        for part in given.extract::<Vec<Option<Bound<'_, PyAny>>>>()?.into_iter().flatten() {
            all = all.and(bound(what, topic, &part)?).map_err(invalid)?;
        }
        return Ok(all);
    }
    if !given.is_instance_of::<PyBool>()
        && let Ok(offset) = given.extract()
    {
        return Ok(ScanBound::offset(offset));
    }
    if given.hasattr("items")? {
        let id: Option<String> = match given.getattr_opt("topic_id")? {
            Some(id) => id.extract()?,
            None => None,
        };
        let topic_id = match id {
            Some(id) => {
                Some(id.parse().map_err(|_| invalid_argument(py, what, "has an invalid `topic_id`"))?)
            }
            None => None,
        };
        let texts: BTreeMap<i32, String> = match given.getattr_opt("last_records")? {
            Some(texts) => texts.extract()?,
            None => BTreeMap::new(),
        };
        let last_records = texts.into_iter().map(|(partition, text)| Some((partition, text.parse().ok()?)));
        let last_records = last_records.collect::<Option<_>>();
        return Ok(ScanBound {
            topic_id,
            last_records: last_records
                .ok_or_else(|| invalid_argument(py, what, "has invalid `last_records`"))?,
            ..ScanBound::offsets(offsets(what, topic, given)?).map_err(invalid)?
        });
    }
    if let Some(text) = position_text(what, given)? {
        return text.parse().map_err(invalid);
    }
    let expected = r#"an offset (int), "earliest", "latest", {partition: offset}, a datetime or a date"#;
    Err(invalid_argument(py, what, &format!("expects {expected}, got {}", given.get_type().name()?)))
}

/// Reads offsets by partition, also as they come back from JSON or from a consumer.
fn offsets(what: &str, topic: &str, given: &Bound<'_, PyAny>) -> PyResult<BTreeMap<i32, i64>> {
    let mut offsets = BTreeMap::new();
    for item in given.call_method0("items")?.try_iter()? {
        let (key, value): (Bound<'_, PyAny>, Bound<'_, PyAny>) = item?.extract()?;
        let from_text = || key.extract::<String>().ok()?.parse().ok();
        let of_topic = || read_partition(&key).ok().filter(|named| &*named.topic == topic);
        let Some(partition) = key.extract().ok().or_else(from_text).or_else(|| Some(of_topic()?.partition))
        else {
            return Err(misuse(
                given.py(),
                &format!("{what} expects partitions of {topic} as keys, got {key:?}"),
            ));
        };
        offsets.insert(partition, read_offset(&value)?.offset);
    }
    Ok(offsets)
}
