//! Passes arguments that do not fit a call to `headwater._arguments.mistakes`, which says what to write instead.
//!
//! PyO3 would raise a bare `TypeError` for them. So the calls that people try first also take `*extra` and `**unknown`,
//! which their signatures in the stub do not show.

use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyTuple, PyType};

use crate::provided;

/// Fails if there are `extra` or `unknown` arguments. `function` takes `positional` arguments, including `self`.
pub(crate) fn check_arguments(
    function: &Bound<'_, PyAny>,
    positional: usize,
    extra: &Bound<'_, PyTuple>,
    unknown: Option<&Bound<'_, PyDict>>,
) -> PyResult<()> {
    let names = Vec::from_iter(unknown.into_iter().flatten().map(|(name, _)| name.to_string()));
    if extra.is_empty() && names.is_empty() {
        return Ok(());
    }
    let arguments = (function.as_unbound(), positional + extra.len(), names);
    Err(PyErr::from_value(
        provided::module(function.py(), "mistakes")?.call_method1("wrong_arguments", arguments)?,
    ))
}

/// Checks the arguments with which a `client` is created, and returns its `cluster`.
pub(crate) fn check_client<'a, 'py>(
    client: &Bound<'_, PyType>,
    cluster: Option<&'a Bound<'py, PyAny>>,
    topics: Option<&Bound<'_, PyAny>>,
    extra: &Bound<'_, PyTuple>,
    settings: Option<&Bound<'_, PyDict>>,
) -> PyResult<&'a Bound<'py, PyAny>> {
    let arguments = (
        client.as_unbound(),
        cluster.map(Bound::as_unbound),
        topics.map(Bound::as_unbound),
        extra.as_unbound(),
        settings.map(Bound::as_unbound),
    );
    provided::module(client.py(), "mistakes")?.call_method1("check_client", arguments)?;
    // `check_client` has already rejected this.
    cluster.ok_or_else(|| PyTypeError::new_err("the argument `cluster` is missing"))
}
