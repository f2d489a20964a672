//! Hands the arguments of a scan to `headwater.lake`, which is written in Python.

use headwater_arrow::{OffsetBound, ScanBound};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::convert::tuples::make;
use crate::tables::values::TableArguments;

/// Returns the arguments that choose partitions and columns, by their names in `scan`.
pub(crate) fn scan_options<'py>(
    py: Python<'py>,
    table: &TableArguments<'_, '_>,
    partitions: Option<&[i32]>,
    isolation_level: Option<&str>,
) -> PyResult<Bound<'py, PyDict>> {
    let TableArguments { columns, value, key, envelope, schema_registry, bad_rows, sample } = table;
    let options = PyDict::new(py);
    options.set_item("partitions", partitions)?;
    options.set_item("isolation_level", isolation_level)?;
    options.set_item("columns", columns.as_deref())?;
    options.set_item("value_format", value.0)?;
    options.set_item("value_schema", value.1.map(Bound::as_unbound))?;
    options.set_item("key_format", key.0)?;
    options.set_item("key_schema", key.1.map(Bound::as_unbound))?;
    options.set_item("envelope", *envelope)?;
    options.set_item("schema_registry", schema_registry.map(Bound::as_unbound))?;
    options.set_item("bad_rows", *bad_rows)?;
    options.set_item("sample", *sample)?;
    Ok(options)
}

/// Returns the offsets of a bound (`None`, one for all partitions, `Offsets`, or `(5,)` for `-5`) and its time in ms.
pub(crate) fn bound(py: Python<'_>, bound: &ScanBound) -> PyResult<(Py<PyAny>, Option<i64>)> {
    let offsets = match &bound.offsets {
        None => py.None(),
        Some(OffsetBound::All(offset)) => offset.into_py_any(py)?,
        Some(OffsetBound::Each(offsets)) => {
            make(py, "Offsets", (offsets, bound.topic_id.map(|id| id.to_string())))?.unbind()
        }
        Some(OffsetBound::Earliest) => 0.into_py_any(py)?,
        Some(OffsetBound::BeforeEnd(count)) => (count,).into_py_any(py)?,
    };
    Ok((offsets, bound.time_ms))
}
