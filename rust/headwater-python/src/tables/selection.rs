//! Reads the arguments that select the records of a scan or an export: `start`, `end`, `partitions`, `on_data_loss`.

use std::collections::BTreeMap;

use headwater_arrow::{BoundError, OnDataLoss, ScanBound, ScanPlan};
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyString, PyTuple};

use crate::convert::offset_spec::read_time;
use crate::convert::tuples::{read_offset, read_partition};
use crate::errors::misuse;
use crate::signals::python_interrupt;

/// Returns the plan of a scan of `topic` that signals can interrupt.
pub(crate) fn plan(
    py: Python<'_>,
    topic: &str,
    start: Option<&Bound<'_, PyAny>>,
    end: Option<&Bound<'_, PyAny>>,
    partitions: Option<Vec<i32>>,
    on_data_loss: &str,
) -> PyResult<ScanPlan> {
    let on_data_loss = match on_data_loss {
        "fail" => OnDataLoss::Fail,
        "warn" => OnDataLoss::Warn,
        other => {
            return Err(misuse(py, &format!("on_data_loss expects \"fail\" or \"warn\", got {other:?}")));
        }
    };
    let read = |what, given: Option<_>| given.map(|given| bound(what, topic, given)).transpose();
    Ok(ScanPlan {
        start: read("start", start)?.unwrap_or_default(),
        end: read("end", end)?.unwrap_or_default(),
        partitions,
        on_data_loss,
        interrupt: python_interrupt(),
        ..ScanPlan::default()
    })
}

/// Reads an offset, `{partition: offset}`, a time, the text of one of them, or a tuple of offsets and a time.
fn bound(what: &str, topic: &str, given: &Bound<'_, PyAny>) -> PyResult<ScanBound> {
    let py = given.py();
    let invalid = |error: BoundError| misuse(py, &format!("invalid {what} {given:?}: {error}"));
    if let Ok(text) = given.cast::<PyString>() {
        return text.to_str()?.parse().map_err(invalid);
    }
    if let Ok(both) = given.cast_exact::<PyTuple>() {
        let mut parts = both.iter().filter(|part| !part.is_none());
        return parts.try_fold(ScanBound::default(), |all, part| {
            all.and(bound(what, topic, &part)?).map_err(invalid)
        });
    }
    if !given.is_instance_of::<PyBool>()
        && let Ok(offset) = given.extract()
    {
        return ScanBound::offset(offset).map_err(invalid);
    }
    if given.hasattr("items")? {
        return ScanBound::offsets(offsets(what, topic, given)?).map_err(invalid);
    }
    // Through text, because a float would lose the last digits. `read_time` rejects a datetime without a time zone.
    if read_time(what, given)?.is_some() || given.is_instance(&py.import("datetime")?.getattr("date")?)? {
        return bound(what, topic, &given.call_method0("isoformat")?);
    }
    let kind = given.get_type().name()?;
    let expected = "expects an offset (int), {partition: offset}, a datetime or a date";
    Err(misuse(py, &format!("{what} {expected}, got {kind}")))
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
