//! Converts between Python objects and JSON.
//!
//! Values are spelled as by `send_arrow`, with one exception: a NaN is null, because pandas and NumPy use it for a
//! missing value. The exact classes that JSON has are written directly, and all others by their [`Kind`].

mod kinds;
mod models;
mod times;

use std::collections::HashSet;

use headwater_arrow::send::spelling::{self, OutOfRange};
use headwater_error::{Explain, Explanation};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{IntoPyDict, PyBool, PyBytes, PyDict, PyFloat, PyInt, PyList, PyString};

use self::kinds::Kind;
use crate::errors::misuse;

/// Limits the stack, and ends an object that contains itself.
const DEPTH_MAX: usize = 128;
/// No record can be longer. A few lists that share their items can stand for far more.
const LENGTH_MAX: usize = i32::MAX as usize;
/// Most values fit into this without growing their buffer.
const LENGTH_USUAL: usize = 512;
/// A decimal with a larger exponent than any of Arrow's keeps it, instead of being filled with zeros.
const DECIMAL_DIGITS_MAX: u64 = 76;
/// The most steps of a path that an error shows.
const STEPS_SHOWN: usize = 8;

/// Returns the JSON of a record's value. A missing value is an error, because readers take `null` for a tombstone.
pub(crate) fn encode_value(value: &Bound<'_, PyAny>) -> PyResult<Vec<u8>> {
    let mut writer = Writer::with_capacity(LENGTH_USUAL);
    writer.value(value).map_err(|failure| failure.into_error(value.py(), "value"))?;
    if writer.out == b"null" {
        let hint = "skip it, or send it as a field of a dict; to delete the key, send None";
        let failure = Failure::new("is missing (NaN, NaT or NA), which would delete its key", hint);
        return Err(failure.into_error(value.py(), "value"));
    }
    Ok(writer.out)
}

/// Returns the bytes of a record's key: the text of a scalar, or else JSON. A missing value is no key.
pub(crate) fn encode_key(key: &Bound<'_, PyAny>) -> PyResult<Option<Vec<u8>>> {
    key_text(key, 0).map_err(|failure| failure.into_error(key.py(), "key"))
}

/// Parses JSON, in which a bare `NaN` is null.
pub(crate) fn decode<'py>(py: Python<'py>, text: &[u8]) -> PyResult<Bound<'py, PyAny>> {
    static DECODE: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    let decode = DECODE.get_or_try_init(py, || {
        let words =
            [("NaN", None), ("Infinity", Some(f64::INFINITY)), ("-Infinity", Some(f64::NEG_INFINITY))];
        let options = [("parse_constant", words.into_py_dict(py)?.getattr("get")?)].into_py_dict(py)?;
        let decoder = py.import("json")?.call_method("JSONDecoder", (), Some(&options))?;
        decoder.getattr("decode").map(Bound::unbind)
    })?;
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    decode.bind(py).call1((PyString::from_bytes(py, text)?,))
}

fn key_text(key: &Bound<'_, PyAny>, depth: usize) -> Result<Option<Vec<u8>>, Failure> {
    if let Ok(number) = key.cast::<PyFloat>() {
        let number = number.value();
        return Ok((!number.is_nan()).then(|| spelling::float_key(number).into_bytes()));
    }
    let mut writer = Writer { depth, ..Writer::with_capacity(0) };
    writer.value(key)?;
    Ok(match writer.out.as_slice() {
        b"null" => None,
        quoted @ [b'"', ..] => serde_json::from_slice(quoted).ok().map(String::into_bytes),
        _ => Some(writer.out),
    })
}

/// Why a value cannot be written. It is boxed to keep the results of all calls small.
struct Failure(Box<FailureAt>);

struct FailureAt {
    cause: Cause,
    /// The steps to the value, such as `["a"]` and `[0]`, the innermost first.
    steps: Vec<String>,
}

enum Cause {
    /// The message continues a sentence that starts with the path of the value.
    Rejected(Explanation),
    Raised(PyErr),
}

impl Failure {
    fn new(problem: &str, hint: &str) -> Self {
        Self(Box::new(FailureAt { cause: Cause::Rejected(problem.with_hint(hint)), steps: Vec::new() }))
    }

    #[cold]
    fn inside(mut self, step: String) -> Self {
        self.0.steps.push(step);
        self
    }

    #[cold]
    fn into_error(self, py: Python<'_>, part: &str) -> PyErr {
        let FailureAt { cause, steps } = *self.0;
        let shown: String = steps.iter().rev().take(STEPS_SHOWN).map(String::as_str).collect();
        let more = if steps.len() > STEPS_SHOWN { "…" } else { "" };
        let start = format!("cannot send the {part} as JSON: `{part}{shown}{more}` ");
        match cause {
            Cause::Rejected(problem) => misuse(py, &problem.between(&start, "")),
            Cause::Raised(error) => {
                error.value(py).call_method1("add_note", (format!("{start}raised this error"),)).ok();
                error
            }
        }
    }
}

impl From<PyErr> for Failure {
    fn from(error: PyErr) -> Self {
        Self(Box::new(FailureAt { cause: Cause::Raised(error), steps: Vec::new() }))
    }
}

impl From<OutOfRange> for Failure {
    fn from(_: OutOfRange) -> Self {
        Self::new("is outside the years 1 to 9999", "convert it to a string")
    }
}

struct Writer {
    out: Vec<u8>,
    depth: usize,
}

impl Writer {
    fn with_capacity(capacity: usize) -> Self {
        Self { out: Vec::with_capacity(capacity), depth: 0 }
    }

    #[inline]
    fn value(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        if let Ok(text) = value.cast_exact::<PyString>() {
            spelling::text(&mut self.out, text.to_str()?);
        } else if value.is_exact_instance_of::<PyInt>() {
            self.integer(value)?;
        } else if let Ok(number) = value.cast_exact::<PyFloat>() {
            self.double(number.value());
        } else if let Ok(flag) = value.cast_exact::<PyBool>() {
            self.out.extend_from_slice(if flag.is_true() { b"true" } else { b"false" });
        } else if value.is_none() {
            self.null();
        } else {
            self.nested(value)?;
        }
        Ok(())
    }

    /// Writes a value that can contain others, or that is converted to another one.
    fn nested(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        if self.depth == DEPTH_MAX {
            let problem = format!("is nested more than {DEPTH_MAX} levels deep");
            return Err(Failure::new(&problem, "check whether it contains itself"));
        }
        if self.out.len() > LENGTH_MAX {
            return Err(Failure::new("comes after more than 2 GiB", "send several smaller records"));
        }
        self.depth += 1;
        if let Ok(dict) = value.cast_exact::<PyDict>() {
            self.dict(dict)?;
        } else if let Ok(list) = value.cast_exact::<PyList>() {
            self.array(list.iter().map(Ok))?;
        } else {
            self.by_kind(value)?;
        }
        self.depth -= 1;
        Ok(())
    }

    #[inline(never)]
    fn by_kind(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        let py = value.py();
        match Kind::of(&value.get_type())? {
            Kind::Missing => self.null(),
            Kind::Text => spelling::text(&mut self.out, value.extract()?),
            Kind::Integer => self.integer(value)?,
            Kind::Double => self.double(value.extract()?),
            Kind::Float => self.float(value.extract()?),
            Kind::Bytes => {
                let bytes = py.get_type::<PyBytes>().call1((value,))?;
                spelling::bytes(&mut self.out, bytes.extract().map_err(PyErr::from)?);
            }
            Kind::Decimal => self.decimal(value)?,
            Kind::Uuid => spelling::text(&mut self.out, value.str()?.to_str()?),
            Kind::DateTime => self.datetime(value)?,
            Kind::Date => self.date(value)?,
            Kind::Time => self.time(value)?,
            Kind::TimeDelta => self.timedelta(value)?,
            Kind::PandasTimestamp => self.pandas_timestamp(value)?,
            Kind::PandasTimedelta => self.value(&value.call_method0(intern!(py, "to_timedelta64"))?)?,
            Kind::NumpyTime => self.numpy_time(value, false)?,
            Kind::NumpyScalar => self.value(&value.call_method0(intern!(py, "item"))?)?,
            Kind::NumpyArray => self.numpy_array(value)?,
            Kind::Enum => self.value(&value.getattr(intern!(py, "value"))?)?,
            Kind::Mapping => self.value(&py.get_type::<PyDict>().call1((value,))?)?,
            Kind::Items => self.array(value.try_iter()?)?,
            Kind::Model(model) => self.model(value, &model)?,
            Kind::Fields(names) => self.fields(value, &names)?,
            Kind::Table => {
                let hint =
                    "`send_arrow` sends each row of a table as a record, and `to_dict()` converts one row";
                return Err(unsupported(value, hint));
            }
            Kind::Unsupported => {
                return Err(unsupported(value, "convert it to a dict, a list, a string or a number"));
            }
        }
        Ok(())
    }

    fn null(&mut self) {
        self.out.extend_from_slice(b"null");
    }

    #[inline]
    fn integer(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        match value.extract() {
            Ok(small) => spelling::integer(&mut self.out, small),
            Err(_) => {
                let large = value.py().get_type::<PyInt>().call1((value,))?;
                self.out.extend_from_slice(large.str()?.to_str()?.as_bytes());
            }
        }
        Ok(())
    }

    fn double(&mut self, value: f64) {
        if value.is_nan() { self.null() } else { spelling::double(&mut self.out, value) }
    }

    fn float(&mut self, value: f32) {
        if value.is_nan() { self.null() } else { spelling::float(&mut self.out, value) }
    }

    fn decimal(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        let py = value.py();
        if !value.call_method0(intern!(py, "is_finite"))?.is_truthy()? {
            let is_nan = value.call_method0("is_nan")?.is_truthy()?;
            self.double(if is_nan { f64::NAN } else { value.extract()? });
            return Ok(());
        }
        let exponent: i64 = value.call_method0(intern!(py, "adjusted"))?.extract()?;
        let notation = if exponent.unsigned_abs() <= DECIMAL_DIGITS_MAX { "f" } else { "e" };
        let digits = value.call_method1(intern!(py, "__format__"), (notation,))?;
        self.out.extend_from_slice(digits.extract::<&str>()?.as_bytes());
        Ok(())
    }

    fn numpy_array(&mut self, array: &Bound<'_, PyAny>) -> Result<(), Failure> {
        let py = array.py();
        let code = array.getattr(intern!(py, "dtype"))?.getattr(intern!(py, "char"))?;
        // `tolist` is much faster, but it turns nanoseconds into integers, and adds digits to short floats.
        if !matches!(code.extract()?, "M" | "m" | "e" | "f") {
            return self.value(&array.call_method0(intern!(py, "tolist"))?);
        }
        match array.try_iter() {
            Ok(items) => self.array(items),
            // An array without dimensions holds one value.
            Err(_) => self.value(&array.get_item(())?),
        }
    }

    fn array<'py>(
        &mut self,
        items: impl Iterator<Item = PyResult<Bound<'py, PyAny>>>,
    ) -> Result<(), Failure> {
        self.out.push(b'[');
        for (index, item) in items.enumerate() {
            self.separate(index);
            self.value(&item?).map_err(|failure| failure.inside(format!("[{index}]")))?;
        }
        self.out.push(b']');
        Ok(())
    }

    fn fields(&mut self, object: &Bound<'_, PyAny>, names: &[Py<PyString>]) -> Result<(), Failure> {
        self.out.push(b'{');
        for (index, name) in names.iter().enumerate() {
            let name = name.bind(object.py());
            self.name(index, name.to_str()?);
            self.value(&object.getattr(name)?).map_err(|failure| failure.inside(format!(".{name}")))?;
        }
        self.out.push(b'}');
        Ok(())
    }

    fn dict(&mut self, dict: &Bound<'_, PyDict>) -> Result<(), Failure> {
        let length = dict.len();
        let mut converted = None;
        self.out.push(b'{');
        // Other threads can run while a value is written, and the iterator panics if it continues after a change.
        for (index, (key, value)) in dict.iter().take(length).enumerate() {
            match key.cast_exact::<PyString>() {
                Ok(name) => self.name(index, name.to_str()?),
                Err(_) => {
                    let name = self.converted_name(dict, &key, converted.get_or_insert_default())?;
                    self.name(index, &name);
                }
            }
            self.value(&value).map_err(|failure| failure.inside(format!("[{key:?}]")))?;
            if dict.len() != length {
                return Err(Failure::new("changed while it was written", "send a copy"));
            }
        }
        self.out.push(b'}');
        Ok(())
    }

    /// Returns the text for a key that is not exactly a `str`. `earlier` has the other such texts of its dict.
    #[inline(never)]
    fn converted_name(
        &self,
        dict: &Bound<'_, PyDict>,
        key: &Bound<'_, PyAny>,
        earlier: &mut HashSet<String>,
    ) -> Result<String, Failure> {
        let text = key_text(key, self.depth).map_err(|failure| failure.inside(".keys()".into()))?;
        let name = String::from_utf8_lossy(text.as_deref().unwrap_or(b"null")).into_owned();
        let is_also_a_key = !key.eq(&name).unwrap_or(false) && dict.contains(&name)?;
        if is_also_a_key || !earlier.insert(name.clone()) {
            let problem = format!("has two keys that both become {name:?}");
            return Err(Failure::new(&problem, "give all its keys the same type"));
        }
        Ok(name)
    }

    #[inline]
    fn name(&mut self, index: usize, name: &str) {
        self.separate(index);
        spelling::text(&mut self.out, name);
        self.out.push(b':');
    }

    #[inline]
    fn separate(&mut self, index: usize) {
        if index > 0 {
            self.out.push(b',');
        }
    }
}

fn unsupported(value: &Bound<'_, PyAny>, hint: &str) -> Failure {
    match value.get_type().name() {
        Ok(class) => Failure::new(&format!("has the type `{class}`"), hint),
        Err(error) => error.into(),
    }
}
