//! Converts between Python objects and JSON.
//!
//! Values are spelled as by `send_arrow`, with one exception: a NaN is null, because pandas and NumPy use it for a
//! missing value. The exact classes that JSON has are written directly, and all others by their [`Kind`].

mod arrays;
mod decode;
mod kinds;
mod model_size;
mod models;
mod times;

use std::collections::HashSet;
use std::ptr;

use headwater_arrow::send::spelling::{self, OutOfRange};
use headwater_error::{Explain, Explanation};
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyInt, PyList, PyString};
use pyo3::{Borrowed, PyTypeInfo, ffi, intern};

pub(crate) use self::decode::decode;
use self::kinds::Kind;
use crate::convert::bytes_like::byte_count;
use crate::convert::size_limit::SizeLimit;
use crate::errors::misuse;

/// Limits the stack, and ends an object that contains itself.
const DEPTH_MAX: usize = 128;
/// Most values fit into this without growing their buffer.
const LENGTH_USUAL: usize = 1024;
/// A decimal with a larger exponent than any of Arrow's keeps it, instead of being filled with zeros.
const DECIMAL_DIGITS_MAX: u64 = 76;
/// The most steps of a path that an error shows.
const STEPS_SHOWN: usize = 8;

/// Returns the JSON of a record's value. A missing value is an error, because readers take `null` for a tombstone.
pub(crate) fn encode_value(value: &Bound<'_, PyAny>, limit: SizeLimit<'_>) -> PyResult<Vec<u8>> {
    let mut writer = Writer { out: Vec::with_capacity(LENGTH_USUAL), ..Writer::new(limit.bytes) };
    writer.value(value).map_err(|failure| failure.into_error(value.py(), "value", limit))?;
    if writer.out == b"null" {
        let hint = "skip it, or send it as a field of a dict; to delete the key, send None";
        let failure = Failure::new("is missing (NaN, NaT or NA), which would delete its key", hint);
        return Err(failure.into_error(value.py(), "value", limit));
    }
    Ok(writer.out)
}

/// Returns the bytes of a record's key: the text of a scalar, or else JSON. A missing value is no key.
pub(crate) fn encode_key(key: &Bound<'_, PyAny>, limit: SizeLimit<'_>) -> PyResult<Option<Vec<u8>>> {
    key_text(key, Writer::new(limit.bytes)).map_err(|failure| failure.into_error(key.py(), "key", limit))
}

fn key_text(key: &Bound<'_, PyAny>, mut writer: Writer) -> Result<Option<Vec<u8>>, Failure> {
    if let Ok(number) = key.cast::<PyFloat>() {
        let number = number.value();
        return Ok((!number.is_nan()).then(|| spelling::float_key(number).into_bytes()));
    }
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
    TooLarge,
}

impl Failure {
    fn new(problem: &str, hint: &str) -> Self {
        Self(Box::new(FailureAt { cause: Cause::Rejected(problem.with_hint(hint)), steps: Vec::new() }))
    }

    #[cold]
    fn too_large() -> Self {
        Self(Box::new(FailureAt { cause: Cause::TooLarge, steps: Vec::new() }))
    }

    #[cold]
    fn inside(mut self, step: String) -> Self {
        self.0.steps.push(step);
        self
    }

    #[cold]
    fn into_error(self, py: Python<'_>, part: &str, limit: SizeLimit<'_>) -> PyErr {
        let FailureAt { cause, steps } = *self.0;
        let shown: String = steps.iter().rev().take(STEPS_SHOWN).map(String::as_str).collect();
        let more = if steps.len() > STEPS_SHOWN { "…" } else { "" };
        let start = format!("cannot send the {part} as JSON: `{part}{shown}{more}` ");
        match cause {
            Cause::TooLarge => limit.exceeded(py),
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
    length_max: usize,
}

impl Writer {
    fn new(length_max: usize) -> Self {
        Self { out: Vec::new(), depth: 0, length_max }
    }

    /// Fails if `length` more bytes are too many.
    #[inline]
    fn check_room(&self, length: usize) -> Result<(), Failure> {
        if self.out.len().saturating_add(length) > self.length_max {
            Err(Failure::too_large())
        } else {
            Ok(())
        }
    }

    #[inline]
    fn value(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        if self.scalar(value)? { Ok(()) } else { self.nested(value) }
    }

    /// Writes the usual strings, numbers and constants, and returns false for anything else. Only a failure can run
    /// Python code.
    #[inline(always)]
    fn scalar(&mut self, value: &Bound<'_, PyAny>) -> Result<bool, Failure> {
        if let Some(text) = exact::<PyString>(value) {
            self.text(text.to_str()?)?;
        } else if value.is_exact_instance_of::<PyInt>() {
            let mut overflow = 0;
            // SAFETY: the object is a live `int`, for which the call cannot fail.
            let small = unsafe { ffi::PyLong_AsLongLongAndOverflow(value.as_ptr(), &raw mut overflow) };
            if overflow != 0 {
                return Ok(false);
            }
            spelling::integer(&mut self.out, small);
        } else if let Some(number) = exact::<PyFloat>(value) {
            self.double(number.value());
        } else if let Some(flag) = exact::<PyBool>(value) {
            self.flag(flag.is_true());
        } else if value.is_none() {
            self.null();
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Writes a value that can contain others, or that is converted to another one.
    fn nested(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        if self.depth == DEPTH_MAX {
            let problem = format!("is nested more than {DEPTH_MAX} levels deep");
            return Err(Failure::new(&problem, "check whether it contains itself"));
        }
        self.depth += 1;
        if let Some(dict) = exact::<PyDict>(value) {
            self.dict(dict)?;
        } else if let Some(list) = exact::<PyList>(value) {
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
            Kind::Text => self.text(value.extract()?)?,
            Kind::Integer => self.integer(value)?,
            Kind::Double => self.double(value.extract()?),
            Kind::Float => self.float(value.extract()?),
            Kind::Bytes => {
                self.check_room(byte_count(value)?)?;
                let bytes = py.get_type::<PyBytes>().call1((value,))?;
                spelling::bytes(&mut self.out, bytes.extract().map_err(PyErr::from)?);
            }
            Kind::Decimal => self.decimal(value)?,
            Kind::Uuid => spelling::text(&mut self.out, value.str()?.to_str()?),
            Kind::DateTime => self.datetime(value)?,
            Kind::ExactDateTime => self.exact_datetime(value)?,
            Kind::Date => self.date(value)?,
            Kind::Time => self.time(value)?,
            Kind::TimeDelta => self.timedelta(value)?,
            Kind::PandasTimestamp => self.pandas_timestamp(value)?,
            Kind::PandasTimedelta => self.value(&value.call_method0(intern!(py, "to_timedelta64"))?)?,
            Kind::NumpyTime => self.numpy_time(value, false)?,
            Kind::NumpyScalar => self.value(&value.call_method0(intern!(py, "item"))?)?,
            Kind::NumpyArray => self.numpy_array(value)?,
            Kind::ExactNumpyArray => self.exact_numpy_array(value)?,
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
    fn flag(&mut self, is_true: bool) {
        if is_true { self.out.extend_from_slice(b"true") } else { self.out.extend_from_slice(b"false") }
    }

    #[inline]
    fn text(&mut self, text: &str) -> Result<(), Failure> {
        self.check_room(text.len())?;
        spelling::text(&mut self.out, text);
        Ok(())
    }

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

    fn array<'py>(
        &mut self,
        items: impl Iterator<Item = PyResult<Bound<'py, PyAny>>>,
    ) -> Result<(), Failure> {
        self.out.push(b'[');
        for (index, item) in items.enumerate() {
            self.separate(index)?;
            self.value(&item?).map_err(|failure| failure.inside(format!("[{index}]")))?;
        }
        self.out.push(b']');
        Ok(())
    }

    fn fields(&mut self, object: &Bound<'_, PyAny>, names: &[Py<PyString>]) -> Result<(), Failure> {
        self.out.push(b'{');
        for (index, name) in names.iter().enumerate() {
            let name = name.bind(object.py());
            self.name(index, name.to_str()?)?;
            self.value(&object.getattr(name)?).map_err(|failure| failure.inside(format!(".{name}")))?;
        }
        self.out.push(b'}');
        Ok(())
    }

    /// Borrows keys and scalars from the dict: in Python's stable interface, each change of a reference count is a call.
    fn dict(&mut self, dict: &Bound<'_, PyDict>) -> Result<(), Failure> {
        let py = dict.py();
        let changed = || Failure::new("changed while it was written", "send a copy");
        let length = dict.len();
        let mut converted = None;
        let mut position = 0;
        self.out.push(b'{');
        for index in 0..length {
            let mut key = ptr::null_mut();
            let mut value = ptr::null_mut();
            // SAFETY: the call checks the position against the current entries of the dict.
            if unsafe { ffi::PyDict_Next(dict.as_ptr(), &raw mut position, &raw mut key, &raw mut value) }
                == 0
            {
                return Err(changed());
            }
            // SAFETY: the dict keeps both alive until Python code runs. After that, only owned references are used.
            let [key, value] = [key, value].map(|object| unsafe { Borrowed::<PyAny>::from_ptr(py, object) });
            let has_name = key.is_exact_instance_of::<PyString>();
            if let Some(name) = exact::<PyString>(&key) {
                self.name(index, name.to_str()?)?;
                if self.scalar(&value).map_err(|failure| inside_entry(failure, dict, index))? {
                    continue;
                }
            }
            let [key, value] = [key, value].map(Borrowed::to_owned);
            if !has_name {
                let name = self.converted_name(dict, &key, converted.get_or_insert_default())?;
                self.name(index, &name)?;
            }
            self.value(&value).map_err(|failure| failure.inside(format!("[{key:?}]")))?;
            // Other threads can run while such a value is written.
            if dict.len() != length {
                return Err(changed());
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
        let writer = Self { depth: self.depth, ..Self::new(self.length_max) };
        let text = key_text(key, writer).map_err(|failure| failure.inside(".keys()".into()))?;
        let name = String::from_utf8_lossy(text.as_deref().unwrap_or(b"null")).into_owned();
        let is_also_a_key = !key.eq(&name).unwrap_or(false) && dict.contains(&name)?;
        if is_also_a_key || !earlier.insert(name.clone()) {
            let problem = format!("has two keys that both become {name:?}");
            return Err(Failure::new(&problem, "give all its keys the same type"));
        }
        Ok(name)
    }

    #[inline]
    fn name(&mut self, index: usize, name: &str) -> Result<(), Failure> {
        self.separate(index)?;
        self.text(name)?;
        self.out.push(b':');
        Ok(())
    }

    /// Starts an item or a member.
    #[inline]
    fn separate(&mut self, index: usize) -> Result<(), Failure> {
        if index > 0 {
            self.out.push(b',');
        }
        self.check_room(0)
    }
}

/// Like `cast_exact`, but creates no error, which would take longer than writing most values.
#[inline(always)]
fn exact<'a, 'py, T: PyTypeInfo>(value: &'a Bound<'py, PyAny>) -> Option<&'a Bound<'py, T>> {
    // SAFETY: the type is checked first.
    value.is_exact_instance_of::<T>().then(|| unsafe { value.cast_unchecked() })
}

#[cold]
fn inside_entry(failure: Failure, dict: &Bound<'_, PyDict>, index: usize) -> Failure {
    match dict.keys().get_item(index) {
        Ok(key) => failure.inside(format!("[{key:?}]")),
        Err(_) => failure,
    }
}

fn unsupported(value: &Bound<'_, PyAny>, hint: &str) -> Failure {
    match value.get_type().name() {
        Ok(class) => Failure::new(&format!("has the type `{class}`"), hint),
        Err(error) => error.into(),
    }
}
