//! The arguments of `Producer.produce_many`, which have one item for each record.

use headwater_error::Explain;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyIterator, PyString};

use crate::errors::misuse;

/// Rejects arguments that are iterable, but whose items are not what the caller means.
pub(super) fn check_sequences(py: Python<'_>, values: &Py<PyAny>, keys: Option<&Py<PyAny>>) -> PyResult<()> {
    // Each character of a string, or each key of a dict, would become an item.
    for (name, given) in [("values", Some(values)), ("keys", keys)] {
        let Some(given) = given.map(|given| given.bind(py)) else { continue };
        if given.is_instance_of::<PyString>() || given.is_instance_of::<PyDict>() {
            let kind = given.get_type().name()?;
            let message = format!("`{name}` expects one item for each record, got a {kind}");
            return Err(misuse(py, &message.with_hint("pass a list, or send one record with `produce`")));
        }
    }
    // Each column would become a record.
    if values.bind(py).get_type().hasattr("columns")? {
        let message = "`values` expects one item for each record, got a table";
        return Err(misuse(py, &message.with_hint("`send_arrow` sends each row as a record")));
    }
    Ok(())
}

/// Returns the next item of an optional sequence that runs parallel to the values.
pub(super) fn next_of<'py>(
    py: Python<'py>,
    items: Option<&mut Bound<'py, PyIterator>>,
    what: &str,
    at: usize,
) -> PyResult<Option<Bound<'py, PyAny>>> {
    let Some(items) = items else { return Ok(None) };
    match items.next() {
        Some(item) => item.map(Some),
        None => {
            Err(misuse(py, &format!("{what} has {at} items, values has more ({at} records were produced)")))
        }
    }
}
