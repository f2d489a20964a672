//! The first rows of Arrow data, for a notebook that may not have pyarrow.

use arrow_array::ArrayRef;
use arrow_array::cast::AsArray;
use arrow_schema::FieldRef;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::tables::capsule;

/// Returns the first rows of a table by column: bytes as they are, and other values as JSON text.
#[pyfunction]
pub(crate) fn first_rows(data: &Bound<'_, PyAny>, count: usize) -> PyResult<Vec<(String, Vec<Py<PyAny>>)>> {
    let py = data.py();
    let mut reader = capsule::reader(data)?;
    let mut left = count;
    let fields = reader.schema().fields().clone();
    let mut columns = Vec::from_iter(fields.iter().map(|field| (field.name().clone(), Vec::new())));
    while left > 0
        && let Some(batch) = reader.next()
    {
        let batch = batch.map_err(|error| capsule::arrow_error(&error))?;
        let rows = batch.slice(0, left.min(batch.num_rows()));
        left -= rows.num_rows();
        for ((field, array), (_, values)) in fields.iter().zip(rows.columns()).zip(&mut columns) {
            values.extend(cells(py, field, array)?);
        }
    }
    Ok(columns)
}

fn cells(py: Python<'_>, field: &FieldRef, array: &ArrayRef) -> PyResult<Vec<Py<PyAny>>> {
    if let Some(bytes) = array.as_binary_opt::<i32>() {
        return bytes.iter().map(|value| value.into_py_any(py)).collect();
    }
    let texts = headwater_arrow::json_texts(field, array).map_err(|error| capsule::arrow_error(&error))?;
    texts.into_iter().map(|text| text.into_py_any(py)).collect()
}
