//! Turns the rows of SQL sinks and sources into columns.

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyIterator, PyList, PySet, PyString, PyTuple};

#[pyfunction]
pub(crate) fn column_of_fields<'py>(
    rows: &Bound<'py, PyList>,
    name: &Bound<'py, PyString>,
) -> PyResult<(Bound<'py, PyList>, Bound<'py, PySet>)> {
    let py = rows.py();
    let mut values = Vec::with_capacity(rows.len());
    let classes = PySet::empty(py)?;
    let mut last_class = std::ptr::null_mut();
    for row in rows {
        let value = row.cast::<PyDict>()?.get_item(name)?.unwrap_or_else(|| py.None().into_bound(py));
        if value.get_type_ptr() != last_class {
            last_class = value.get_type_ptr();
            classes.add(value.get_type())?;
        }
        values.push(value);
    }
    Ok((PyList::new(py, values)?, classes))
}

#[pyfunction]
pub(crate) fn next_columns<'py>(
    rows: Bound<'py, PyIterator>,
    count_max: usize,
    length_max: usize,
) -> PyResult<Vec<Vec<Bound<'py, PyAny>>>> {
    let mut columns: Vec<Vec<_>> = Vec::new();
    let mut length = 0;
    for row in rows.take(count_max) {
        let row = row?.cast_into::<PyTuple>()?;
        columns.resize_with(row.len(), Vec::new);
        for (column, value) in columns.iter_mut().zip(row) {
            if value.is_exact_instance_of::<PyString>() || value.is_exact_instance_of::<PyBytes>() {
                length += value.len()?;
            }
            column.push(value);
        }
        if length > length_max {
            break;
        }
    }
    Ok(columns)
}
