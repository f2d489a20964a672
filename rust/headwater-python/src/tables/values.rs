//! Reads the schemas among the options of a table, and shows inferred schemas.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow_schema::Field;
use headwater_arrow::{
    Coverage, Definition, FieldSource, Format, Inferred, Part, PartArguments, PartialSchema, ProjectionError,
    ReadAs, ValueSchema, ValueSchemaError,
};
use headwater_error::Explain;
use headwater_macros::from_stub;
use pyo3::prelude::*;
use pyo3::types::{PyCapsule, PyString, PyType};

use crate::display::html;
use crate::errors::{IntoPyErr, misuse};
use crate::provided;
use crate::runtime::env;
use crate::tables::capsule;

/// Reads a format and a schema: an `.avsc` or `.proto`, the types that `read_types` reads, or a pair of both.
pub(super) fn part<'py, T>(
    py: Python<'py>,
    part: Part,
    format: Option<ReadAs>,
    schema: Option<Bound<'py, PyAny>>,
    read_types: fn(&Bound<'_, PyAny>) -> PyResult<T>,
) -> PyResult<PartArguments<T>> {
    let name = part.name();
    let Some(schema) = schema else { return Ok(PartArguments { format, ..PartArguments::default() }) };
    let (mut source, types) = schema.extract().unwrap_or_else(|_| (schema.clone(), None));
    if source.get_item("type").is_ok_and(|kind| kind.eq("record").unwrap_or(false)) {
        source = py.import("json")?.call_method1("dumps", (source,))?;
    }
    let language = format.and_then(ReadAs::format).unwrap_or(Format::Auto);
    let definition = match source.extract::<std::path::PathBuf>() {
        Ok(text) => Definition::read(env()?.disk(), language, &text.to_string_lossy()).map_err(|reason| {
            misuse(py, &reason.context(&format!("`{name}_schema`")).mentions(&format!("{name}_schema"), None))
        })?,
        Err(_) => None,
    };
    let types: Option<Bound<'py, PyAny>> = if definition.is_some() { types } else { Some(schema) };
    Ok(PartArguments { format, definition, types: types.as_ref().map(read_types).transpose()? })
}

pub(super) fn key_type(given: &Bound<'_, PyAny>) -> PyResult<ValueSchema> {
    if let Ok(known) = given.cast::<InferredSchema>() {
        return known.get().for_keys(given.py());
    }
    ValueSchema::new(&vec![field("key", given)?].into()).map_err(|error| error.into_py_err(given.py()))
}

/// Writes a line to Python's stderr. Notebooks do not show the stderr of the process.
pub(crate) fn print_note(py: Python<'_>, note: &str) -> PyResult<()> {
    provided::module(py, "notebook")?.call_method1("note_once", (note,)).map(drop)
}

/// Says how a topic is read: in the format that was recognized, if any, and with these inferred fields, if any.
pub(crate) fn note_topic(
    py: Python<'_>,
    topic: &str,
    format: Option<&str>,
    fields: Option<&ValueSchema>,
) -> PyResult<()> {
    let arguments = (topic, format, fields.map(ValueSchema::to_string));
    provided::module(py, "notebook")?.call_method1("note_topic", arguments).map(drop)
}

/// Issues a `RuntimeWarning` for each sentence, unless the read only serves a picture in a notebook.
pub(crate) fn warn(py: Python<'_>, warnings: &[String]) -> PyResult<()> {
    if warnings.is_empty() || provided::module(py, "notebook")?.call_method0("is_quiet")?.is_truthy()? {
        return Ok(());
    }
    for text in warnings {
        crate::warnings::warn(py, text)?;
    }
    Ok(())
}

/// Reads a schema: a DDL string, a mapping of names to types, or any object with an Arrow schema.
pub(super) fn value_schema(given: &Bound<'_, PyAny>) -> PyResult<FieldSource> {
    let py = given.py();
    let schema = if let Ok(known) = given.cast::<InferredSchema>() {
        Ok(known.get().source())
    } else if let Ok(text) = given.cast::<PyString>() {
        FieldSource::parse(text.to_str()?)
    } else if given.hasattr("__arrow_c_schema__")? {
        FieldSource::new(&capsule::schema_of(given)?.fields)
    } else if given.hasattr("items")? {
        let mut fields = Vec::new();
        for item in given.call_method0("items")?.try_iter()? {
            let (name, data_type): (Bound<'_, PyAny>, Bound<'_, PyAny>) = item?.extract()?;
            if name.is(py.Ellipsis()) {
                fields.push(PartialSchema::rest());
                continue;
            }
            let Ok(name) = name.extract::<String>() else {
                return Err(misuse(py, &format!("value_schema expects names as str, got {name}")));
            };
            fields.push(field(&name, &data_type)?);
        }
        FieldSource::new(&fields.into())
    } else {
        let kind = given.get_type().name()?;
        let expected =
            "expects a str (\"carrier string, delay long\"), a mapping of names to types, or an Arrow schema";
        return Err(misuse(py, &format!("value_schema {expected}, got {kind}")));
    };
    schema.map_err(|error| error.into_py_err(py))
}

fn field(name: &str, given: &Bound<'_, PyAny>) -> PyResult<Field> {
    let py = given.py();
    if let Ok(text) = given.cast::<PyString>() {
        let read = ValueSchema::parse_field(name, text.to_str()?);
        return read.map_err(|error| misuse(py, &error.context(&format!("value_schema, field {name:?}"))));
    }
    if given.hasattr("__arrow_c_schema__")? {
        return Ok(Field::new(name, capsule::data_type_of(given)?, true));
    }
    let kind = given.get_type().name()?;
    Err(misuse(py, &format!("value_schema, field {name:?}: expects the name of a type as str, got {kind}")))
}

/// The schema of values. Can be passed as `value_schema` or to anything that reads Arrow schemas.
#[from_stub]
#[pyclass(frozen, module = "headwater.types", eq)]
pub(crate) struct InferredSchema {
    schema: ValueSchema,
    /// `None` if the user has chosen the schema.
    inferred: Option<Arc<Inferred>>,
}

impl PartialEq for InferredSchema {
    fn eq(&self, other: &Self) -> bool {
        self.schema.fields() == other.schema.fields()
    }
}

impl From<Arc<Inferred>> for InferredSchema {
    fn from(inferred: Arc<Inferred>) -> Self {
        Self { schema: inferred.schema(Coverage::All), inferred: Some(inferred) }
    }
}

impl From<ValueSchema> for InferredSchema {
    fn from(schema: ValueSchema) -> Self {
        Self { schema, inferred: None }
    }
}

impl InferredSchema {
    /// Returns the schema for the argument `key_schema`.
    fn for_keys(&self, py: Python<'_>) -> PyResult<ValueSchema> {
        match &self.inferred {
            Some(inferred) => Ok(inferred.of_keys().schema(Coverage::Sample)),
            None if self.names() == ["key"] => Ok(self.schema.clone()),
            None => Err(misuse(
                py,
                &"key_schema got a schema of values".with_hint("pass `Scan.key_schema` or a type"),
            )),
        }
    }

    fn source(&self) -> FieldSource {
        match &self.inferred {
            Some(inferred) => FieldSource::Inferred(Arc::clone(inferred)),
            None => FieldSource::Chosen(self.schema.clone()),
        }
    }
}

#[from_stub]
#[pymethods]
impl InferredSchema {
    /// The number of records that it was inferred from.
    #[getter]
    fn records(&self) -> u64 {
        self.inferred.as_ref().map_or(0, |inferred| inferred.records)
    }

    /// The number of these that cannot be decoded.
    #[getter]
    fn bad_records(&self) -> u64 {
        self.inferred.as_ref().map_or(0, |inferred| inferred.bad)
    }

    /// Whether any of these was a tombstone.
    #[getter]
    fn has_tombstones(&self) -> bool {
        self.inferred.as_ref().is_some_and(|inferred| inferred.has_tombstones)
    }

    /// The full names of the record types.
    #[getter]
    fn record_types(&self) -> Vec<&String> {
        self.inferred.iter().flat_map(|inferred| &inferred.record_types).collect()
    }

    /// The names of the fields.
    #[getter]
    fn names(&self) -> Vec<&str> {
        self.schema.fields().iter().map(|field| field.name().as_str()).collect()
    }

    fn _sorted(&self) -> Self {
        match &self.inferred {
            Some(inferred) => Arc::new(inferred.sorted()).into(),
            None => self.schema.clone().into(),
        }
    }

    fn _in_zone(&self, zone: &str) -> Self {
        match &self.inferred {
            Some(inferred) => Arc::new(inferred.in_zone(zone)).into(),
            None => self.schema.clone().into(),
        }
    }

    fn __arrow_c_schema__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyCapsule>> {
        capsule::schema(py, &self.schema.to_arrow())
    }

    fn __reduce__<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyAny>, (String,))> {
        let text = match &self.inferred {
            Some(inferred) => inferred.to_json(),
            None => self.schema.to_string(),
        };
        Ok((py.get_type::<Self>().getattr("_restore")?, (text,)))
    }

    #[classmethod]
    fn _restore(class: &Bound<'_, PyType>, text: &str) -> PyResult<Self> {
        match Inferred::from_json(text) {
            Some(inferred) => Ok(Arc::new(inferred).into()),
            None => Self::_parse(class, text),
        }
    }

    #[classmethod]
    fn _parse(class: &Bound<'_, PyType>, text: &str) -> PyResult<Self> {
        ValueSchema::parse(text).map(Self::from).map_err(|error| error.into_py_err(class.py()))
    }

    fn __str__(&self) -> String {
        self.schema.to_string()
    }

    fn __repr__(&self) -> String {
        format!("InferredSchema({:?})", self.schema.to_string())
    }

    fn __hash__(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.schema.to_string().hash(&mut hasher);
        hasher.finish()
    }

    fn _repr_html_<'py>(slf: &Bound<'py, Self>) -> PyResult<Bound<'py, PyAny>> {
        let fields: Vec<_> = slf.get().schema.type_names().collect();
        html(&fields.into_pyobject(slf.py())?, "schema")
    }
}

impl IntoPyErr for ProjectionError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        misuse(py, &self)
    }
}

impl IntoPyErr for ValueSchemaError {
    fn into_py_err(self, py: Python<'_>) -> PyErr {
        misuse(py, &self)
    }
}
