//! Converts between JSON text and Spark's variants. The stub documents the functions.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{ArrayRef, RecordBatch};
use pyo3::prelude::*;

use crate::errors::misuse;
use crate::tables::capsule::arrow_error;
use crate::tables::export::TableRows;
use crate::wait::without_gil;

fn rows_of(columns: Vec<(&str, ArrayRef)>) -> PyResult<TableRows> {
    RecordBatch::try_from_iter(columns).map(TableRows).map_err(|error| arrow_error(&error))
}

#[pyfunction]
pub(crate) fn variants_from_json(rows: &Bound<'_, PyAny>) -> PyResult<TableRows> {
    let py = rows.py();
    let TableRows(rows) = TableRows::new(rows)?;
    let texts = rows.column_by_name("json").and_then(|column| column.as_string_opt());
    let texts = texts.ok_or_else(|| misuse(py, "expected the string column `json`"))?;
    let converted = without_gil(py, || headwater_arrow::variants_from_json(texts));
    let (values, metadata) = converted.map_err(|reason| misuse(py, &reason))?;
    rows_of(vec![("value", Arc::new(values)), ("metadata", Arc::new(metadata))])
}

#[pyfunction]
pub(crate) fn variants_to_json(rows: &Bound<'_, PyAny>) -> PyResult<TableRows> {
    let py = rows.py();
    let TableRows(rows) = TableRows::new(rows)?;
    let column = |name: &str| {
        let found = rows.column_by_name(name).and_then(|column| column.as_binary_opt());
        found.ok_or_else(|| misuse(py, &format!("expected the binary column `{name}`")))
    };
    let values = column("value")?;
    let metadata = column("metadata")?;
    let texts = without_gil(py, || headwater_arrow::variants_to_json(values, metadata));
    rows_of(vec![("json", Arc::new(texts.map_err(|reason| misuse(py, &reason))?))])
}
