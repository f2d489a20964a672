//! HTML output in notebooks, rendered by `headwater._display.html`.

use pyo3::prelude::*;

use crate::provided;

/// Renders an object with a function of `headwater._display.html`.
pub(crate) fn html<'py>(object: &Bound<'py, PyAny>, function: &str) -> PyResult<Bound<'py, PyAny>> {
    provided::module(object.py(), "html")?.call_method1(function, (object,))
}
