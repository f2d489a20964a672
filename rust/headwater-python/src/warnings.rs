//! Issues Python warnings through Python's `user_warnings`, which finds the user's line.

use std::ffi::CString;

use pyo3::exceptions::{PyException, PyRuntimeWarning};
use pyo3::prelude::*;
use pyo3::types::PyType;

use crate::provided;

/// Issues a `RuntimeWarning`.
pub(crate) fn warn(py: Python<'_>, message: &str) -> PyResult<()> {
    warn_as(&py.get_type::<PyRuntimeWarning>(), message)
}

/// Issues a warning of a class in `headwater.errors`.
pub(crate) fn warn_as_own(py: Python<'_>, class: &str, message: &str) -> PyResult<()> {
    let category = provided::module(py, "errors")?.getattr(class)?;
    warn_as(category.cast()?, message)
}

/// Issues a warning of this category.
pub(crate) fn warn_as(category: &Bound<'_, PyType>, message: &str) -> PyResult<()> {
    let py = category.py();
    match provided::module(py, "user_warnings") {
        Ok(module) => module.call_method1("warn", (message, category)).map(drop),
        #[expect(clippy::disallowed_methods, reason = "an interpreter that shuts down imports nothing")]
        Err(error) if error.is_instance_of::<PyException>(py) => {
            PyErr::warn(py, category.as_any(), &CString::new(message)?, 1)
        }
        Err(interruption) => Err(interruption),
    }
}
