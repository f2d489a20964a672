//! The console's conditions on fields, for the rows of an exported table. The stub documents the methods.

use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;

use crate::errors::invalid_argument;

/// Conditions that must all hold.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct FieldFilter(headwater_arrow::FieldFilter);

#[pymethods]
impl FieldFilter {
    #[new]
    fn new(py: Python<'_>, text: &str) -> PyResult<Self> {
        let parsed = text.parse::<headwater_arrow::FieldFilter>();
        parsed.map(Self).map_err(|problem| invalid_argument(py, "filter", &problem))
    }

    #[getter]
    fn conditions(&self) -> Vec<(Vec<String>, &'static str, String, bool)> {
        self.0.conditions()
    }

    #[getter]
    fn required_paths(&self) -> Vec<Vec<String>> {
        self.0.required_paths()
    }

    fn matches(&self, keys: Vec<Option<PyBackedBytes>>, values: Vec<Option<PyBackedBytes>>) -> Vec<bool> {
        keys.iter()
            .zip(&values)
            .map(|(key, value)| self.0.matches(key.as_deref(), value.as_deref()))
            .collect()
    }
}
