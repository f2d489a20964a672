//! Reads the arguments that select the records of a scan or an export: `start`, `end`, `partitions`, `on_data_loss`.

use std::collections::BTreeMap;

use headwater_arrow::{BoundError, BytesLayout, Extent, OnDataLoss, ScanBound, ScanPlan};
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyList, PyTuple};

use crate::convert::offset_spec::position_text;
use crate::convert::tuples::{make, read_offset, read_partition};
use crate::errors::{IntoPyErr, choice, invalid_argument, misuse};
use crate::signals::python_interrupt;
use crate::tables::sources::{self, ReadConfig};
use crate::tables::values::warn;
use crate::wait::without_gil;

/// Returns the plan of a scan of `topic` that signals can interrupt.
pub(crate) fn plan(
    py: Python<'_>,
    topic: &str,
    start: Option<&Bound<'_, PyAny>>,
    end: Option<&Bound<'_, PyAny>>,
    partitions: Option<Vec<i32>>,
    on_data_loss: &str,
) -> PyResult<ScanPlan> {
    let read = |what, given: Option<_>| given.map(|given| bound(what, topic, given)).transpose();
    Ok(ScanPlan {
        start: read("start", start)?.unwrap_or_default(),
        end: read("end", end)?.unwrap_or_default(),
        partitions,
        on_data_loss: choice(py, "on_data_loss", on_data_loss)?,
        interrupt: python_interrupt(),
        ..ScanPlan::default()
    })
}

/// Returns the first offset that a scan with this `start` reads in each partition.
#[pyfunction]
#[pyo3(signature = (topic, target, start, *, partitions=None, on_data_loss="fail", isolation_level=None, config=None))]
pub(crate) fn offsets_at<'py>(
    topic: &str,
    target: &Bound<'py, PyAny>,
    start: Option<&Bound<'_, PyAny>>,
    partitions: Option<Vec<i32>>,
    on_data_loss: &str,
    isolation_level: Option<&str>,
    config: Option<&Bound<'_, PyAny>>,
) -> PyResult<Bound<'py, PyAny>> {
    let py = target.py();
    let plan = plan(py, topic, start, None, partitions, on_data_loss)?;
    let config = ReadConfig::read(target, config, isolation_level)?;
    let mut sources = sources::open(target, topic, BytesLayout::Binary, &config, &plan.interrupt)?;
    let extent =
        without_gil(py, || Extent::of(&plan, &mut sources)).map_err(|error| error.into_py_err(py))?;
    if plan.on_data_loss == OnDataLoss::Warn {
        warn(py, &extent.warnings)?;
    }
    with_topic_id(py, extent.partitions.iter().map(|at| (at.partition, at.range.start)).collect(), &extent)
}

/// Creates `headwater.Offsets` for the topic of `extent`.
pub(crate) fn with_topic_id<'py>(
    py: Python<'py>,
    offsets: BTreeMap<i32, i64>,
    extent: &Extent,
) -> PyResult<Bound<'py, PyAny>> {
    make(py, "Offsets", (offsets, (!extent.topic_id.is_zero()).then(|| extent.topic_id.to_string())))
}

/// Reads an offset, `{partition: offset}`, a time, the text of a position, or a pair of offsets and a time.
pub(crate) fn bound(what: &str, topic: &str, given: &Bound<'_, PyAny>) -> PyResult<ScanBound> {
    let py = given.py();
    let invalid = |error: BoundError| invalid_argument(py, what, &format!("cannot be {given:?}: {error}"));
    if given.is_exact_instance_of::<PyTuple>() || given.is_exact_instance_of::<PyList>() {
        let mut parts = given.extract::<Vec<Option<Bound<'_, PyAny>>>>()?.into_iter().flatten();
        return parts.try_fold(ScanBound::default(), |all, part| {
            all.and(bound(what, topic, &part)?).map_err(invalid)
        });
    }
    if !given.is_instance_of::<PyBool>()
        && let Ok(offset) = given.extract()
    {
        return Ok(ScanBound::offset(offset));
    }
    if given.hasattr("items")? {
        let id: Option<String> = given.getattr_opt("topic_id")?.map_or(Ok(None), |id| id.extract())?;
        let topic_id = id
            .map(|id| id.parse())
            .transpose()
            .map_err(|_| invalid_argument(py, what, "has an invalid `topic_id`"))?;
        return Ok(ScanBound {
            topic_id,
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
