//! Converts keys, values and headers from Python: bytes-like objects, str (as UTF-8) or None.

use std::borrow::Cow;

use headwater_error::{Explain, Explanation};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};

use crate::errors::misuse;

/// Borrows from `bytes` and `str`; copies from `bytearray` and `memoryview`.
pub(crate) fn bytes_like<'a>(value: &'a Bound<'_, PyAny>, what: &str) -> PyResult<Option<Cow<'a, [u8]>>> {
    if let Ok(bytes) = value.cast::<PyBytes>() {
        return Ok(Some(Cow::Borrowed(bytes.as_bytes())));
    }
    if value.is_none() {
        return Ok(None);
    }
    if let Ok(text) = value.cast::<PyString>() {
        return Ok(Some(Cow::Borrowed(text.to_str()?.as_bytes())));
    }
    let py = value.py();
    let is_buffer = ["bytearray", "memoryview"].contains(&value.get_type().name()?.to_str()?);
    if !is_buffer {
        let kind = value.get_type().name()?;
        let hint = matches!(what, "key" | "value").then(|| {
            format!("pass a {what}_serializer to the Producer, such as lambda x: json.dumps(x).encode()")
        });
        let expected = "bytes, bytearray, memoryview, str or None";
        return Err(misuse(py, &Explanation::new(format!("{what} expects {expected}, got {kind}"), hint)));
    }
    let copied = py.get_type::<PyBytes>().call1((value,))?;
    Ok(Some(Cow::Owned(copied.cast::<PyBytes>()?.as_bytes().to_vec())))
}

/// Fails with an error that names the serializer if it did not return bytes.
pub(crate) fn check_serialized(made: &Bound<'_, PyAny>, serializer: &str) -> PyResult<()> {
    if made.is_instance_of::<PyBytes>() || bytes_like(made, "").is_ok() {
        return Ok(());
    }
    let kind = made.get_type().name()?;
    Err(misuse(
        made.py(),
        &format!("{serializer} returned {kind}, expected bytes")
            .with_hint("encode the result, for example with .encode()"),
    ))
}

/// Headers of one record, in order and with duplicates.
pub(crate) type OwnedHeaders = Vec<(String, Option<Vec<u8>>)>;

/// Reads headers from a list of `(name, value)` pairs or a mapping.
pub(crate) fn headers(value: Option<&Bound<'_, PyAny>>) -> PyResult<OwnedHeaders> {
    let Some(value) = value else { return Ok(Vec::new()) };
    let py = value.py();
    let wrong = || misuse(py, "headers expects a list of (str, bytes or None) pairs, or a dict");
    let pairs = if value.hasattr("items")? { value.call_method0("items")? } else { value.clone() };
    let mut headers = OwnedHeaders::new();
    for pair in pairs.try_iter().map_err(|_| wrong())? {
        let (name, value): (String, Bound<'_, PyAny>) = pair?.extract().map_err(|_| wrong())?;
        let value = bytes_like(&value, "a header's value")?.map(Cow::into_owned);
        headers.push((name, value));
    }
    Ok(headers)
}
