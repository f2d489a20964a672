//! Writes a Pydantic model as its own JSON, by alias, but with our form of decimals and infinity.
//!
//! Pydantic writes a decimal as text and infinity as null. So we look for both in the model, and replace what stands at
//! their places in its JSON. Only exactly that text or that null is replaced, so a masked value never reappears.
//! `headwater._clients.pydantic_models` says in which fields to look.

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyFloat, PyInt, PyList, PyString, PyType};

use super::kinds::Kind;
use super::{DECIMAL_DIGITS_MAX, DEPTH_MAX, Failure, Writer, decode, model_size};
use crate::convert::size_limit::SizeLimit;
use crate::provided;

/// How the objects of one class are written. `pydantic_models.Model` documents the fields.
#[derive(FromPyObject)]
pub(super) struct Model {
    dump: Py<PyAny>,
    fields: Vec<Field>,
    pub(super) sized_fields: Vec<(Field, Option<Vec<Py<PyType>>>)>,
    has_collections: bool,
    pub(super) has_extra_fields: bool,
    keeps_infinity: bool,
}

#[derive(FromPyObject)]
pub(super) struct Field {
    name: Py<PyString>,
    key: Option<String>,
    is_in_dict: bool,
}

impl Field {
    pub(super) fn value_in<'py>(&self, object: &Bound<'py, PyAny>) -> PyResult<Option<Bound<'py, PyAny>>> {
        if self.is_in_dict {
            object.getattr(intern!(object.py(), "__dict__"))?.cast_into::<PyDict>()?.get_item(&self.name)
        } else {
            object.getattr_opt(&self.name)
        }
    }
}

impl Model {
    /// Returns `None` for the other classes of Pydantic, such as its URLs.
    pub(super) fn of(class: &Bound<'_, PyType>) -> PyResult<Option<Self>> {
        let py = class.py();
        let module = provided::module(py, "pydantic_models")?;
        module.call_method1("describe", (class, wrap_pyfunction!(jsonable, py)?))?.extract()
    }
}

/// Converts a value that Pydantic cannot write, such as a NumPy array.
#[pyfunction]
fn jsonable<'py>(value: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
    let mut writer = Writer::new(SizeLimit::OF_KAFKA.bytes);
    writer.value(value).map_err(|failure| failure.into_error(value.py(), "field", SizeLimit::OF_KAFKA))?;
    decode(value.py(), &writer.out)
}

/// A decimal or an infinity, or those parts of a value that have one.
enum Found<'py> {
    Decimal(Bound<'py, PyAny>),
    Infinity(f64),
    /// The number of all items or members, and some of them by position.
    Items(usize, Vec<(usize, Found<'py>)>),
    /// Some members by key.
    Fields(Vec<(String, Found<'py>)>),
}

type Outcome<'py> = PyResult<Option<Found<'py>>>;

/// A search for decimals and infinities.
#[derive(Default)]
struct Search {
    /// The addresses of the values around the current one. A field that Pydantic leaves out can lead back to them.
    path: Vec<usize>,
    keeps_infinity: bool,
}

impl Search {
    #[inline]
    fn value<'py>(&mut self, value: &Bound<'py, PyAny>) -> Outcome<'py> {
        if let Ok(number) = value.cast_exact::<PyFloat>() {
            return Ok(self.double(number.value()));
        }
        if value.is_exact_instance_of::<PyString>() || value.is_instance_of::<PyInt>() || value.is_none() {
            return Ok(None);
        }
        let address = value.as_ptr().addr();
        if self.path.len() == DEPTH_MAX || self.path.contains(&address) {
            return Ok(None);
        }
        self.path.push(address);
        let found = self.nested(value);
        self.path.pop();
        found
    }

    fn double<'py>(&self, number: f64) -> Option<Found<'py>> {
        (number.is_infinite() && self.keeps_infinity).then_some(Found::Infinity(number))
    }

    fn nested<'py>(&mut self, value: &Bound<'py, PyAny>) -> Outcome<'py> {
        let py = value.py();
        if let Ok(list) = value.cast_exact::<PyList>() {
            return self.items(list.iter().map(Ok));
        }
        if let Ok(dict) = value.cast_exact::<PyDict>() {
            return self.items(dict.values().iter().map(Ok));
        }
        match Kind::of(&value.get_type())? {
            Kind::Decimal => Ok(Some(Found::Decimal(value.clone()))),
            Kind::Double => Ok(self.double(value.extract()?)),
            Kind::Enum => self.value(&value.getattr(intern!(py, "value"))?),
            Kind::Items => self.items(value.try_iter()?),
            Kind::Mapping => self.items(value.call_method0(intern!(py, "values"))?.try_iter()?),
            Kind::Fields(names) => self.items(names.iter().map(|name| value.getattr(name))),
            Kind::Model(model) => self.model(value, &model),
            _ => Ok(None),
        }
    }

    fn items<'py>(&mut self, items: impl Iterator<Item = PyResult<Bound<'py, PyAny>>>) -> Outcome<'py> {
        let mut count = 0;
        let mut found = Vec::new();
        for item in items {
            if let Some(inner) = self.value(&item?)? {
                found.push((count, inner));
            }
            count += 1;
        }
        Ok((!found.is_empty()).then_some(Found::Items(count, found)))
    }

    fn model<'py>(&mut self, object: &Bound<'py, PyAny>, model: &Model) -> Outcome<'py> {
        let outer = std::mem::replace(&mut self.keeps_infinity, model.keeps_infinity);
        let found = self.fields(object, model);
        self.keeps_infinity = outer;
        found
    }

    fn fields<'py>(&mut self, object: &Bound<'py, PyAny>, model: &Model) -> Outcome<'py> {
        let py = object.py();
        let mut found = Vec::new();
        for field in &model.fields {
            let Some(value) = field.value_in(object)? else { continue };
            match (&field.key, self.value(&value)?) {
                (None, root) => return Ok(root),
                (Some(key), Some(inner)) => found.push((key.clone(), inner)),
                (Some(_), None) => {}
            }
        }
        if model.has_extra_fields
            && let Ok(extra) = object.getattr(intern!(py, "__pydantic_extra__"))?.cast_into::<PyDict>()
        {
            for (key, value) in extra.copy()?.iter() {
                if let Some(inner) = self.value(&value)? {
                    found.push((key.to_string(), inner));
                }
            }
        }
        Ok((!found.is_empty()).then_some(Found::Fields(found)))
    }
}

impl Writer {
    pub(super) fn model(&mut self, object: &Bound<'_, PyAny>, model: &Model) -> Result<(), Failure> {
        let py = object.py();
        if model.has_collections && model_size::is_too_large(object, model, self.length_max) {
            return Err(Failure::too_large());
        }
        let dumped = model.dump.bind(py).call1((object,)).map_err(|error| explained(py, error))?;
        let json: &[u8] = dumped.extract().map_err(PyErr::from)?;
        match Search::default().model(object, model)? {
            Some(found) => self.replace(json, &found)?,
            None => {
                self.check_room(json.len())?;
                self.out.extend_from_slice(json);
            }
        }
        Ok(())
    }

    /// Writes one value of a model's JSON, with our form of what was found in it.
    fn replace(&mut self, json: &[u8], found: &Found<'_>) -> Result<(), Failure> {
        match (found, json) {
            (Found::Infinity(number), b"null") => self.double(*number),
            (Found::Decimal(number), [b'"', text @ .., b'"'])
                if number.str()?.to_str()?.as_bytes() == text =>
            {
                let is_plain =
                    text.len() as u64 <= DECIMAL_DIGITS_MAX && !text.iter().any(u8::is_ascii_alphabetic);
                if is_plain { self.out.extend_from_slice(text) } else { self.decimal(number)? }
            }
            (Found::Items(count, items), [b'[' | b'{', ..]) => {
                let members = members(json);
                let mut items = items.iter().filter(|_| members.len() == *count).peekable();
                let mut inner =
                    |index, _: &[u8]| items.next_if(|(at, _)| *at == index).map(|(_, inner)| inner);
                self.replace_members(json, &members, &mut inner)?;
            }
            (Found::Fields(fields), [b'{', ..]) => {
                let mut inner =
                    |_, key: &[u8]| fields.iter().find(|(name, _)| is_key(key, name)).map(|(_, inner)| inner);
                self.replace_members(json, &members(json), &mut inner)?;
            }
            _ => self.out.extend_from_slice(json),
        }
        Ok(())
    }

    /// Writes an array or an object. `found` gets the position and the key of each member.
    fn replace_members<'a, 'py: 'a>(
        &mut self,
        json: &[u8],
        members: &[Member<'_>],
        found: &mut dyn FnMut(usize, &[u8]) -> Option<&'a Found<'py>>,
    ) -> Result<(), Failure> {
        self.out.extend(json.first());
        for (index, Member { key, value }) in members.iter().enumerate() {
            self.separate(index)?;
            if !key.is_empty() {
                self.out.extend_from_slice(key);
                self.out.push(b':');
            }
            match found(index, key) {
                Some(inner) => self.replace(value, inner)?,
                None => self.out.extend_from_slice(value),
            }
        }
        self.out.extend(json.trim_ascii_end().last());
        Ok(())
    }
}

fn explained(py: Python<'_>, error: PyErr) -> Failure {
    let text = error.value(py).to_string();
    if text.contains("invalid utf-8") || text.contains("incomplete utf-8") {
        let hint =
            r#"give the model `model_config = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")`"#;
        return Failure::new(
            "has bytes that are not UTF-8, which is how Pydantic writes them by default",
            hint,
        );
    }
    error.into()
}

/// The JSON of an object's member, or of an array's item, whose key is empty.
struct Member<'a> {
    key: &'a [u8],
    value: &'a [u8],
}

/// Splits an array or an object. A parser would do more work, and reject the bare `NaN` that a model may choose.
fn members(json: &[u8]) -> Vec<Member<'_>> {
    let mut members = Vec::with_capacity(16);
    let mut key: &[u8] = &[];
    let mut start = 1;
    let mut at = 1;
    let mut depth = 0_usize;
    while at < json.len() {
        match json[at] {
            b'"' => {
                at += 1;
                while at < json.len() && json[at] != b'"' {
                    at += if json[at] == b'\\' { 2 } else { 1 };
                }
            }
            b'[' | b'{' => depth += 1,
            b']' | b'}' if depth > 0 => depth -= 1,
            b':' if depth == 0 => (key, start) = (json[start..at].trim_ascii(), at + 1),
            b',' | b']' | b'}' if depth == 0 => {
                members.push(Member { key, value: json[start..at].trim_ascii() });
                start = at + 1;
            }
            _ => {}
        }
        at += 1;
    }
    members
}

fn is_key(json: &[u8], name: &str) -> bool {
    match json {
        [b'"', text @ .., b'"'] if !text.contains(&b'\\') => text == name.as_bytes(),
        _ => serde_json::from_slice::<String>(json).is_ok_and(|text| text == name),
    }
}
