//! Keeps spreadsheets from running the text in the CSV of `headwater sql`.

use pyo3::prelude::*;

#[pyfunction]
pub(crate) fn escape_formulas(csv: &[u8]) -> Vec<u8> {
    headwater_arrow::escape_formulas(csv)
}
