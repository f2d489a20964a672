//! Parses JSON into the objects that Python's `json` returns, except that a bare `NaN` is `None`.

use jiter::{PythonParse, StringCacheMode};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{IntoPyDict, PyString};

/// Parses JSON, with or without a byte order mark.
pub(crate) fn decode<'py>(py: Python<'py>, text: &[u8]) -> PyResult<Bound<'py, PyAny>> {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    // Keys repeat from record to record. Most values do not, and would only push them out of the cache.
    let parser = PythonParse { cache_mode: StringCacheMode::Keys, ..PythonParse::default() };
    parser.python_parse(py, text).or_else(|_| decode_rejected(py, text))
}

/// Lets `json` decide on what jiter rejects. It words the errors, and also reads `NaN`, the infinities, unpaired
/// surrogates, integers beyond 128 bits, and more than 200 levels.
#[cold]
fn decode_rejected<'py>(py: Python<'py>, text: &[u8]) -> PyResult<Bound<'py, PyAny>> {
    static DECODE: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    let decode = DECODE.get_or_try_init(py, || {
        let words =
            [("NaN", None), ("Infinity", Some(f64::INFINITY)), ("-Infinity", Some(f64::NEG_INFINITY))];
        let options = [("parse_constant", words.into_py_dict(py)?.getattr("get")?)].into_py_dict(py)?;
        let decoder = py.import("json")?.call_method("JSONDecoder", (), Some(&options))?;
        decoder.getattr("decode").map(Bound::unbind)
    })?;
    decode.bind(py).call1((PyString::from_bytes(py, text)?,))
}
