//! Writes the values of a database exactly as Python's `repr` and `json` do, because stored keys and hashes depend on
//! that. Python itself writes all but the common values.

use headwater_arrow::send::spelling;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyFloat, PyInt, PyList, PyString};

/// A float with 15 digits and a point has only one shortest spelling. Libraries may round longer ones differently.
const FLOAT_LENGTH_MAX: usize = 16;

/// Appends a common number, which `repr` and `json` spell alike. Returns false for other values.
fn number(out: &mut Vec<u8>, value: &Bound<'_, PyAny>) -> bool {
    if value.is_exact_instance_of::<PyInt>() {
        return value.extract().map(|integer| spelling::integer(out, integer)).is_ok();
    }
    // Python has no exponent in this range.
    if value.is_exact_instance_of::<PyFloat>()
        && let Ok(float) = value.extract::<f64>()
        && (float == 0.0 || (1e-4..1e15).contains(&float.abs()))
    {
        let start = out.len();
        if serde_json::to_writer(&mut *out, &float).is_ok() && out.len() - start <= FLOAT_LENGTH_MAX {
            return true;
        }
        out.truncate(start);
    }
    false
}

fn text_of<'a>(value: &'a Bound<'_, PyAny>) -> Option<&'a str> {
    value.is_exact_instance_of::<PyString>().then(|| value.cast::<PyString>().ok()?.to_str().ok()).flatten()
}

pub(super) fn repr(out: &mut Vec<u8>, value: &Bound<'_, PyAny>) -> PyResult<()> {
    let is_plain = |byte| matches!(byte, b' '..=b'~') && byte != b'\'' && byte != b'\\';
    if let Some(text) = text_of(value).filter(|text| text.bytes().all(is_plain)) {
        out.push(b'\'');
        out.extend_from_slice(text.as_bytes());
        out.push(b'\'');
    } else if !number(out, value) {
        out.extend_from_slice(value.repr()?.to_str()?.as_bytes());
    }
    Ok(())
}

pub(super) fn tuple_repr(out: &mut Vec<u8>, values: &[Bound<'_, PyAny>]) -> PyResult<()> {
    out.push(b'(');
    for (index, value) in values.iter().enumerate() {
        if index > 0 {
            out.extend_from_slice(b", ");
        }
        repr(out, value)?;
    }
    out.extend_from_slice(if values.len() == 1 { b",)" } else { b")" });
    Ok(())
}

fn json(out: &mut Vec<u8>, value: &Bound<'_, PyAny>, dumps: &Bound<'_, PyAny>) -> PyResult<()> {
    if let Some(text) = text_of(value) {
        spelling::text(out, text);
    } else if value.is_none() {
        out.extend_from_slice(b"null");
    } else if value.is_exact_instance_of::<PyBool>() {
        out.extend_from_slice(if value.is_truthy()? { b"true" } else { b"false" });
    } else if value.is_exact_instance_of::<PyFloat>() && value.extract::<f64>()?.is_finite() {
        repr(out, value)?;
    } else if !number(out, value) {
        out.extend_from_slice(dumps.call1((value,))?.cast::<PyString>()?.to_str()?.as_bytes());
    }
    Ok(())
}

#[pyfunction]
pub(crate) fn json_objects<'py>(
    columns: Vec<(String, Bound<'py, PyList>)>,
    dumps: &Bound<'py, PyAny>,
) -> PyResult<Vec<Bound<'py, PyString>>> {
    let count = columns.first().map_or(0, |(_, values)| values.len());
    let mut objects = Vec::with_capacity(count);
    let mut out = Vec::new();
    for row in 0..count {
        out.clear();
        for (name, values) in &columns {
            out.push(if out.is_empty() { b'{' } else { b',' });
            spelling::text(&mut out, name);
            out.push(b':');
            json(&mut out, &values.get_item(row)?, dumps)?;
        }
        out.push(b'}');
        objects.push(PyString::from_bytes(dumps.py(), &out)?);
    }
    Ok(objects)
}
