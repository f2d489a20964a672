//! Converts keys, values and headers from Python. Bytes are sent unchanged, and a str as UTF-8.

use std::borrow::Cow;

use headwater_error::Explain;
use pyo3::prelude::*;
use pyo3::types::{PyByteArray, PyBytes, PyMemoryView, PyString};

use crate::convert::json;
use crate::convert::size_limit::SizeLimit;
use crate::errors::misuse;

/// Borrows from `bytes` and `str`, and copies from `bytearray` and `memoryview`. `None` for all other objects.
#[inline]
pub(crate) fn bytes_like<'a>(
    value: &'a Bound<'_, PyAny>,
    limit: SizeLimit<'_>,
) -> PyResult<Option<Cow<'a, [u8]>>> {
    if let Ok(bytes) = value.cast::<PyBytes>() {
        return Ok(Some(Cow::Borrowed(bytes.as_bytes())));
    }
    if let Ok(text) = value.cast::<PyString>() {
        return Ok(Some(Cow::Borrowed(text.to_str()?.as_bytes())));
    }
    if !value.is_instance_of::<PyByteArray>() && !value.is_instance_of::<PyMemoryView>() {
        return Ok(None);
    }
    limit.check(value.py(), byte_count(value)?)?;
    let copied = value.py().get_type::<PyBytes>().call1((value,))?;
    Ok(Some(Cow::Owned(copied.cast::<PyBytes>()?.as_bytes().to_vec())))
}

/// Returns the size of `bytes`, a `bytearray` or a `memoryview`.
pub(super) fn byte_count(value: &Bound<'_, PyAny>) -> PyResult<usize> {
    if value.is_instance_of::<PyMemoryView>() { value.getattr("nbytes")?.extract() } else { value.len() }
}

/// Returns the bytes of a record's key. Scalars become text, and other objects JSON.
#[inline]
pub(crate) fn key_bytes<'a>(
    key: &'a Bound<'_, PyAny>,
    limit: SizeLimit<'_>,
) -> PyResult<Option<Cow<'a, [u8]>>> {
    match bytes_like(key, limit)? {
        None if !key.is_none() => Ok(json::encode_key(key, limit)?.map(Cow::Owned)),
        bytes => Ok(bytes),
    }
}

/// Returns the bytes of a record's value. Other objects become JSON, and only None is a tombstone.
#[inline]
pub(crate) fn value_bytes<'a>(
    value: &'a Bound<'_, PyAny>,
    limit: SizeLimit<'_>,
) -> PyResult<Option<Cow<'a, [u8]>>> {
    match bytes_like(value, limit)? {
        None if !value.is_none() => Ok(Some(Cow::Owned(json::encode_value(value, limit)?))),
        bytes => Ok(bytes),
    }
}

/// Fails with an error that names the serializer if it did not return bytes.
pub(crate) fn check_serialized(
    made: &Bound<'_, PyAny>,
    serializer: &str,
    limit: SizeLimit<'_>,
) -> PyResult<()> {
    if made.is_none() || bytes_like(made, limit)?.is_some() {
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
pub(crate) fn headers(value: Option<&Bound<'_, PyAny>>, limit: SizeLimit<'_>) -> PyResult<OwnedHeaders> {
    let Some(value) = value else { return Ok(Vec::new()) };
    let py = value.py();
    let wrong = || misuse(py, "headers expects a list of (str, bytes or None) pairs, or a dict");
    let pairs = if value.hasattr("items")? { value.call_method0("items")? } else { value.clone() };
    let mut headers = OwnedHeaders::new();
    let mut length = 0;
    for pair in pairs.try_iter().map_err(|_| wrong())? {
        let (name, value): (String, Bound<'_, PyAny>) = pair?.extract().map_err(|_| wrong())?;
        let bytes = bytes_like(&value, limit)?;
        if bytes.is_none() && !value.is_none() {
            let class = value.get_type().name()?;
            let expected = "bytes, bytearray, memoryview, str or None";
            return Err(misuse(py, &format!("a header's value expects {expected}, got {class}")));
        }
        // Even an empty header takes two bytes.
        length += 2 + name.len() + bytes.as_deref().map_or(0, <[u8]>::len);
        limit.check(py, length)?;
        headers.push((name, bytes.map(Cow::into_owned)));
    }
    Ok(headers)
}
