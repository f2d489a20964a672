//! Says how the objects of a Python class become JSON.
//!
//! No library is imported to find that out: if an object of its classes exists, the library is already loaded.

use std::sync::Arc;

use headwater_env::sync::Mutex;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyString, PyTuple, PyType};

use super::models::Model;

/// The most classes that are remembered. Some programs create a class for each query or each row.
const CLASSES_MAX: usize = 64;

/// The kinds of recent classes. No Python code runs under this lock.
static RECENT: Mutex<Vec<(Py<PyType>, Kind)>> = Mutex::new(Vec::new());

/// A family of classes whose objects are written in the same way.
#[derive(Clone)]
pub(super) enum Kind {
    Missing,
    Text,
    Integer,
    Double,
    Float,
    Bytes,
    Decimal,
    Uuid,
    DateTime,
    ExactDateTime,
    Date,
    Time,
    TimeDelta,
    PandasTimestamp,
    PandasTimedelta,
    NumpyTime,
    NumpyScalar,
    NumpyArray,
    ExactNumpyArray,
    Enum,
    Mapping,
    Items,
    /// A model or a dataclass of Pydantic.
    Model(Arc<Model>),
    /// A dataclass or a named tuple, with the names of its fields.
    Fields(Arc<[Py<PyString>]>),
    /// A `DataFrame` or a `Series`, for which an error has a better hint than for other unsupported classes.
    Table,
    Unsupported,
}

/// Base classes by module and name. The first match counts, so a class comes before those that it derives from.
const BASES: &[(&str, &str, Kind)] = &[
    ("enum", "Enum", Kind::Enum),
    ("builtins", "str", Kind::Text),
    ("builtins", "int", Kind::Integer),
    ("builtins", "float", Kind::Double),
    ("builtins", "bytes", Kind::Bytes),
    ("builtins", "bytearray", Kind::Bytes),
    ("builtins", "memoryview", Kind::Bytes),
    ("builtins", "list", Kind::Items),
    ("builtins", "tuple", Kind::Items),
    ("builtins", "set", Kind::Items),
    ("builtins", "frozenset", Kind::Items),
    ("collections", "deque", Kind::Items),
    ("collections.abc", "Mapping", Kind::Mapping),
    ("pandas.api.typing", "NAType", Kind::Missing),
    ("pandas.api.typing", "NaTType", Kind::Missing),
    ("pandas", "Timestamp", Kind::PandasTimestamp),
    ("pandas", "Timedelta", Kind::PandasTimedelta),
    ("pandas", "DataFrame", Kind::Table),
    ("pandas", "Series", Kind::Table),
    ("polars", "DataFrame", Kind::Table),
    ("pyarrow", "Table", Kind::Table),
    ("datetime", "datetime", Kind::DateTime),
    ("datetime", "date", Kind::Date),
    ("datetime", "time", Kind::Time),
    ("datetime", "timedelta", Kind::TimeDelta),
    ("decimal", "Decimal", Kind::Decimal),
    ("uuid", "UUID", Kind::Uuid),
    ("numpy", "datetime64", Kind::NumpyTime),
    ("numpy", "timedelta64", Kind::NumpyTime),
    ("numpy", "integer", Kind::Integer),
    ("numpy", "float16", Kind::Float),
    ("numpy", "float32", Kind::Float),
    ("numpy", "floating", Kind::Double),
    ("numpy", "bool_", Kind::NumpyScalar),
    ("numpy", "ndarray", Kind::NumpyArray),
];

impl Kind {
    pub(super) fn of(class: &Bound<'_, PyType>) -> PyResult<Self> {
        if let Some((_, kind)) = RECENT.lock().iter().find(|(known, _)| known.is(class)) {
            return Ok(kind.clone());
        }
        let kind = Self::find(class)?;
        let mut recent = RECENT.lock();
        let oldest = if recent.len() == CLASSES_MAX { Some(recent.remove(0)) } else { None };
        recent.push((class.clone().unbind(), kind.clone()));
        drop(recent);
        // Released after the lock, because releasing a class can run Python code.
        drop(oldest);
        Ok(kind)
    }

    fn find(class: &Bound<'_, PyType>) -> PyResult<Self> {
        let py = class.py();
        if class.hasattr("__pydantic_serializer__")?
            && let Some(model) = Model::of(class)?
        {
            return Ok(Self::Model(Arc::new(model)));
        }
        if class.hasattr("__dataclass_fields__")? {
            let fields = py.import("dataclasses")?.call_method1("fields", (class,))?;
            let names = fields.try_iter()?.map(|field| Ok(field?.getattr("name")?.extract()?));
            return names.collect::<PyResult<_>>().map(Self::Fields);
        }
        if class.is_subclass_of::<PyTuple>()? && class.hasattr("_fields")? {
            let names: Vec<Py<PyString>> = class.getattr("_fields")?.extract()?;
            return Ok(Self::Fields(names.into()));
        }
        let modules = py.import("sys")?.getattr("modules")?.cast_into::<PyDict>()?;
        for (module, name, kind) in BASES {
            if let Some(module) = modules.get_item(module)?
                && let Some(base) = module.getattr_opt(name)?
                && class.is_subclass(&base)?
            {
                return Ok(match kind {
                    Self::DateTime if class.is(&base) => Self::ExactDateTime,
                    Self::NumpyArray if class.is(&base) => Self::ExactNumpyArray,
                    _ => kind.clone(),
                });
            }
        }
        Ok(Self::Unsupported)
    }
}
