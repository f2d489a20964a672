//! Data loss, for the readers that are written in Python.

use headwater_arrow::accept;
use pyo3::prelude::*;
use pyo3::types::PyFrozenSet;

use crate::errors::{IntoPyErr, choice};
use crate::warnings::warn_as_own;

/// One loss of a reader.
#[pyclass(frozen, module = "headwater._headwater")]
pub(crate) struct Loss(pub(crate) headwater_arrow::Loss);

#[pymethods]
impl Loss {
    #[new]
    #[pyo3(signature = (kind, message, partition=None))]
    fn new(py: Python<'_>, kind: &str, message: String, partition: Option<i32>) -> PyResult<Loss> {
        let loss = headwater_arrow::Loss::new(choice(py, "kind", kind)?, message);
        Ok(Loss(headwater_arrow::Loss { partition, ..loss }))
    }

    #[getter]
    fn kind(&self) -> &'static str {
        self.0.kind.name()
    }

    #[getter]
    fn message(&self) -> &str {
        &self.0.message
    }

    #[getter]
    fn partition(&self) -> Option<i32> {
        self.0.partition
    }

    #[getter]
    fn deleted(&self) -> Option<(i32, i64, i64)> {
        self.0.deleted.as_ref().map(|(partition, offsets)| (*partition, offsets.start, offsets.end))
    }
}

/// Returns the warning about the losses, or raises if `on_data_loss` does not accept one.
#[pyfunction]
pub(crate) fn accept_losses(
    py: Python<'_>,
    losses: Vec<Py<Loss>>,
    on_data_loss: &str,
) -> PyResult<Option<String>> {
    let losses = Vec::from_iter(losses.into_iter().map(|loss| loss.get().0.clone()));
    accept(&losses, choice(py, "on_data_loss", on_data_loss)?).map_err(|error| error.into_py_err(py))
}

/// Issues a `DataLossWarning` for each loss.
pub(crate) fn warn(py: Python<'_>, losses: &[headwater_arrow::Loss]) -> PyResult<()> {
    for loss in losses {
        warn_as_own(py, "DataLossWarning", &loss.message)?;
    }
    Ok(())
}

/// Sets `kinds` of a `DataLossError`.
pub(crate) fn with_kinds(py: Python<'_>, error: PyErr, losses: &[headwater_arrow::Loss]) -> PyErr {
    let kinds = PyFrozenSet::new(py, losses.iter().map(|loss| loss.kind.name()));
    match kinds.and_then(|kinds| error.value(py).setattr("kinds", kinds)) {
        Ok(()) => error,
        Err(failed) => failed,
    }
}
