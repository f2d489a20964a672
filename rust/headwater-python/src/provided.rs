//! The Python code that these bindings call, such as the classes of errors and the output of notebooks.
//!
//! The bindings know none of the package's modules. On import, the package hands over a function that returns the
//! module for a role; `python/headwater/_provided.py` lists them.

use pyo3::exceptions::PyImportError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;

static LOAD: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

#[pyfunction]
pub(crate) fn provide(py: Python<'_>, load: Py<PyAny>) {
    // A package that is imported again provides the same modules.
    _ = LOAD.set(py, load);
}

/// Returns the module that has this role.
pub(crate) fn module<'py>(py: Python<'py>, role: &str) -> PyResult<Bound<'py, PyAny>> {
    let load =
        LOAD.get(py).ok_or_else(|| PyImportError::new_err("the package `headwater` is not imported"))?;
    load.bind(py).call1((role,))
}

/// Returns an attribute of such a module, and keeps it in `cell`. This is for hot paths.
pub(crate) fn cached<'py>(
    py: Python<'py>,
    cell: &PyOnceLock<Py<PyAny>>,
    role: &str,
    name: &str,
) -> PyResult<Bound<'py, PyAny>> {
    let found = cell.get_or_try_init(py, || module(py, role)?.getattr(name).map(Bound::unbind))?;
    Ok(found.bind(py).clone())
}
