//! HTML output in notebooks, rendered by `headwater._display.html`.

use pyo3::prelude::*;

/// Renders an object with a function of `headwater._display.html`.
pub(crate) fn html<'py>(object: &Bound<'py, PyAny>, function: &str) -> PyResult<Bound<'py, PyAny>> {
    object.py().import("headwater._display.html")?.call_method1(function, (object,))
}
