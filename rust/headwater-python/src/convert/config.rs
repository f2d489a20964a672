//! Converts keyword arguments to Kafka settings: names with underscores, values as str, number, bool, path or list.

use std::collections::BTreeMap;

use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDict, PyFloat, PyInt, PyList, PyString, PyTuple};

use crate::errors::misuse;

/// Returns settings as pairs of strings. Skips `None`, which keeps the default.
pub(crate) fn pairs(settings: Option<&Bound<'_, PyDict>>) -> PyResult<Vec<(String, String)>> {
    let mut pairs = Vec::new();
    for (key, value) in settings.into_iter().flatten() {
        let key: String = key
            .extract()
            .map_err(|_| misuse(key.py(), &format!("the name of a setting must be a str, got {key}")))?;
        if !value.is_none() {
            let text = text(&key, &value)?;
            pairs.push((key, text));
        }
    }
    Ok(pairs)
}

/// Converts one value to the text form of Kafka's settings.
pub(crate) fn text(key: &str, value: &Bound<'_, PyAny>) -> PyResult<String> {
    if value.is_instance_of::<PyBool>() {
        return Ok(if value.extract()? { "true".into() } else { "false".into() });
    }
    if value.is_instance_of::<PyString>()
        || value.is_instance_of::<PyInt>()
        || value.is_instance_of::<PyFloat>()
    {
        return Ok(value.str()?.to_string());
    }
    if value.hasattr("__fspath__")? {
        return value.call_method0("__fspath__")?.extract();
    }
    if value.is_instance_of::<PyList>() || value.is_instance_of::<PyTuple>() {
        let parts = value.try_iter()?.map(|part| text(key, &part?)).collect::<PyResult<Vec<_>>>()?;
        return Ok(parts.join(","));
    }
    let kind = value.get_type().name()?;
    Err(misuse(value.py(), &format!("{key} expects a str, number, bool or list of these, got {kind}")))
}

/// Returns settings of a topic or broker as a map of strings.
pub(crate) fn text_map(settings: Option<&Bound<'_, PyDict>>) -> PyResult<BTreeMap<String, String>> {
    Ok(pairs(settings)?.into_iter().collect())
}

/// Removes an argument that is not a Kafka setting from the keyword arguments and returns it.
pub(crate) fn take<'py>(
    settings: Option<&Bound<'py, PyDict>>,
    key: &str,
) -> PyResult<Option<Bound<'py, PyAny>>> {
    let Some(settings) = settings else { return Ok(None) };
    let found = settings.get_item(key)?;
    if found.is_some() {
        settings.del_item(key)?;
    }
    Ok(found.filter(|value| !value.is_none()))
}

/// Like [`take`], for a name that may have dots or underscores.
pub(crate) fn take_dotted<'py>(
    settings: Option<&Bound<'py, PyDict>>,
    name: &str,
) -> PyResult<Option<Bound<'py, PyAny>>> {
    // Remove both spellings, even if the first is present.
    let dotted = take(settings, name)?;
    let with_underscores = take(settings, &name.replace('.', "_"))?;
    Ok(dotted.or(with_underscores))
}

/// Removes and returns a serializer or deserializer: any callable of one argument.
pub(crate) fn take_callable(settings: Option<&Bound<'_, PyDict>>, key: &str) -> PyResult<Option<Py<PyAny>>> {
    let Some(found) = take(settings, key)? else { return Ok(None) };
    if !found.is_callable() {
        let kind = found.get_type().name()?.to_string();
        return Err(misuse(found.py(), &format!("{key} expects a callable of one argument, got {kind}")));
    }
    Ok(Some(found.unbind()))
}
