//! The rule by which records change a table, for columns of any Arrow library. The stub documents the functions.

use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::ArrowError;
use headwater_arrow::changes::{self, KeyColumns};
use pyo3::prelude::*;

use crate::errors::misuse;
use crate::tables::export::TableRows;
use crate::wait::without_gil;

/// Computes named columns from some rows, without the GIL. Returns `None` if there are no columns.
fn compute(
    rows: &Bound<'_, PyAny>,
    work: impl FnOnce(&RecordBatch) -> Result<Vec<(String, ArrayRef)>, ArrowError> + Send,
) -> PyResult<Option<TableRows>> {
    let py = rows.py();
    let TableRows(rows) = TableRows::new(rows)?;
    let batch = without_gil(py, || {
        let columns = work(&rows)?;
        if columns.is_empty() {
            return Ok(None);
        }
        RecordBatch::try_from_iter(columns).map(Some)
    });
    batch.map(|batch| batch.map(TableRows)).map_err(|error| match error {
        ArrowError::InvalidArgumentError(reason) => misuse(py, &reason),
        other => misuse(py, &other.to_string()),
    })
}

#[pyfunction]
#[pyo3(signature = (keys, *, has_schemas))]
pub(crate) fn canonical_keys(keys: &Bound<'_, PyAny>, has_schemas: bool) -> PyResult<Option<TableRows>> {
    compute(keys, |keys| {
        keys.columns()
            .iter()
            .map(|keys| Ok(("key".to_owned(), changes::canonical_keys(keys, has_schemas)?)))
            .collect()
    })
}

#[pyfunction]
#[pyo3(signature = (keys, *, has_schemas))]
pub(crate) fn key_frames(keys: &Bound<'_, PyAny>, has_schemas: bool) -> PyResult<Option<TableRows>> {
    compute(keys, |keys| {
        keys.columns()
            .iter()
            .map(|keys| Ok(("frame".to_owned(), changes::key_frames(keys, has_schemas)?)))
            .collect()
    })
}

#[pyfunction]
#[pyo3(signature = (keys, names, *, is_exact, is_text))]
pub(crate) fn key_columns(
    keys: &Bound<'_, PyAny>,
    names: Vec<String>,
    is_exact: bool,
    is_text: bool,
) -> PyResult<Option<TableRows>> {
    compute(keys, |keys| {
        let Some(keys) = keys.columns().first() else { return Ok(Vec::new()) };
        let columns = KeyColumns { names: &names, is_exact, is_text }.read(keys)?;
        Ok(names.iter().cloned().zip(columns).collect())
    })
}

#[pyfunction]
pub(crate) fn key_partitions(keys: &Bound<'_, PyAny>, count: usize) -> PyResult<Option<TableRows>> {
    compute(keys, |keys| {
        keys.columns()
            .iter()
            .map(|keys| Ok(("partition".to_owned(), changes::key_partitions(keys, count)?)))
            .collect()
    })
}

#[pyfunction]
pub(crate) fn last_rows(rows: &Bound<'_, PyAny>) -> PyResult<Option<TableRows>> {
    compute(rows, |rows| {
        let [keys, partitions, ranks @ ..] = rows.columns() else { return Ok(Vec::new()) };
        let names = rows.schema_ref().fields().iter().skip(2).map(|field| field.name().clone());
        Ok(names.zip(changes::last_rows(keys, partitions, ranks)?).collect())
    })
}

#[pyfunction]
pub(crate) fn unchanged_fields(rows: &Bound<'_, PyAny>) -> PyResult<Option<TableRows>> {
    compute(rows, |rows| {
        let mut found = Vec::new();
        for (field, column) in rows.schema().fields().iter().zip(rows.columns()) {
            if let Some(flags) = changes::unchanged(column)? {
                found.push((field.name().clone(), Arc::new(flags) as _));
            }
        }
        Ok(found)
    })
}
