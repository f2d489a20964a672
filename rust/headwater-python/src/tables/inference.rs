//! The results of inference, which a `Plan` returns. The stub documents them.

use std::sync::Arc;

use headwater_arrow::{Inferred, Part};
use pyo3::prelude::*;
use pyo3::types::PyType;

use crate::errors::misuse;

/// The fields and the record types that a plan has inferred.
#[pyclass(frozen, eq, module = "headwater._headwater")]
#[derive(PartialEq)]
pub(crate) struct Inference(pub(super) Arc<Inferred>);

#[pymethods]
impl Inference {
    #[new]
    fn new(py: Python<'_>, text: &str) -> PyResult<Inference> {
        let inference = Inferred::from_json(text).map(|inferred| Inference(inferred.into()));
        inference.ok_or_else(|| misuse(py, "the stored schema is damaged, or of a newer version"))
    }

    #[getter]
    fn records(&self) -> u64 {
        self.0.records
    }

    #[getter]
    fn bad_records(&self) -> u64 {
        self.0.bad
    }

    #[getter]
    fn record_types(&self) -> Vec<&String> {
        self.0.record_types.iter().collect()
    }

    #[getter]
    fn has_schemas(&self) -> bool {
        self.0.has_schemas()
    }

    #[getter]
    fn declared_parts(&self) -> Vec<&'static str> {
        let parts = [Part::Value, Part::Key].into_iter();
        parts.filter(|part| self.0.is_declared(*part)).map(Part::name).collect()
    }

    #[getter]
    fn chosen_fields(&self) -> Vec<String> {
        self.0.chosen_fields()
    }

    #[getter]
    fn has_data_keys(&self) -> bool {
        self.0.has_data_keys()
    }

    #[getter]
    fn misfits(&self) -> Vec<&String> {
        self.0.misfits.iter().collect()
    }

    fn without_counts(&self) -> Inference {
        Inference(self.0.without_counts().into())
    }

    fn only_of(&self, columns: Vec<String>) -> Inference {
        Inference(self.0.only_of(&columns).into())
    }

    fn without(&self, paths: Vec<Vec<String>>) -> Inference {
        Inference(self.0.without(&paths).into())
    }

    fn to_text(&self) -> String {
        self.0.to_json()
    }

    fn __reduce__<'py>(&self, py: Python<'py>) -> (Bound<'py, PyType>, (String,)) {
        (py.get_type::<Inference>(), (self.to_text(),))
    }
}

#[pyfunction]
pub(crate) fn sql_type_of_text(text: &str) -> &'static str {
    headwater_arrow::sql_type_of_text(text)
}

#[pyfunction]
pub(crate) fn wider_sql_type(column: &str, new: &str) -> Option<String> {
    headwater_arrow::wider_sql_type(column, new).map(str::to_owned)
}
