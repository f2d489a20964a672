//! Refuses a Pydantic model that is far too large for a record. Pydantic writes all its JSON before anyone can count it,
//! and a model whose values share their parts can stand for terabytes.
//!
//! The count leaves out whatever Pydantic may leave out or shorten, because it must not refuse a model that fits.

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyFloat, PyInt, PyType};

use super::DEPTH_MAX;
use super::kinds::Kind;
use super::models::Model;
use crate::convert::bytes_like::byte_count;

/// A model of up to this size is always written, and then counted exactly.
const BYTES_MIN: usize = 32 << 20;

/// Returns whether the JSON of a model would have far more than `bytes_max` bytes.
pub(super) fn is_too_large(object: &Bound<'_, PyAny>, model: &Model, bytes_max: usize) -> bool {
    let mut room = Room { bytes: bytes_max.max(BYTES_MIN), path: vec![object.as_ptr().addr()] };
    matches!(room.model(object, model), Err(Stop::TooLarge))
}

enum Stop {
    TooLarge,
    /// A value contains itself, or cannot be read. Pydantic reports that, unless it leaves the value out.
    Unknown,
}

impl From<PyErr> for Stop {
    fn from(_: PyErr) -> Self {
        Self::Unknown
    }
}

/// The classes whose fields count in one field of a model; `None` for all. Pydantic leaves out those of a subclass.
type Classes<'a> = Option<&'a [Py<PyType>]>;

struct Room {
    bytes: usize,
    /// The addresses of the values around the current one.
    path: Vec<usize>,
}

impl Room {
    fn take(&mut self, bytes: usize) -> Result<(), Stop> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or(Stop::TooLarge)?;
        Ok(())
    }

    fn value(&mut self, value: &Bound<'_, PyAny>, classes: Classes<'_>) -> Result<(), Stop> {
        // With the comma.
        self.take(2)?;
        if value.is_exact_instance_of::<PyFloat>() || value.is_instance_of::<PyInt>() {
            return Ok(());
        }
        let address = value.as_ptr().addr();
        if self.path.len() == DEPTH_MAX || self.path.contains(&address) {
            return Err(Stop::Unknown);
        }
        self.path.push(address);
        let class = value.get_type();
        let is_declared = classes.is_none_or(|classes| classes.iter().any(|declared| declared.is(&class)));
        match Kind::of(&class)? {
            Kind::Text => self.take(value.len()?)?,
            Kind::Bytes => self.take(byte_count(value)?)?,
            Kind::Items => value.try_iter()?.try_for_each(|item| self.value(&item?, classes))?,
            Kind::Mapping => self.entries(value, classes)?,
            Kind::Fields(names) if is_declared => {
                names.iter().try_for_each(|name| self.value(&value.getattr(name)?, classes))?
            }
            Kind::Model(model) if is_declared => self.model(value, &model)?,
            Kind::NumpyArray | Kind::ExactNumpyArray => self.take(value.getattr("size")?.extract()?)?,
            _ => {}
        }
        self.path.pop();
        Ok(())
    }

    fn entries(&mut self, mapping: &Bound<'_, PyAny>, classes: Classes<'_>) -> Result<(), Stop> {
        let Ok(dict) = mapping.cast::<PyDict>() else { return Ok(()) };
        for (key, value) in dict.copy()? {
            self.value(&key, classes)?;
            self.value(&value, classes)?;
        }
        Ok(())
    }

    fn model(&mut self, object: &Bound<'_, PyAny>, model: &Model) -> Result<(), Stop> {
        for (field, classes) in &model.sized_fields {
            if let Some(value) = field.value_in(object)? {
                self.value(&value, classes.as_deref())?;
            }
        }
        if model.has_extra_fields {
            self.entries(&object.getattr(intern!(object.py(), "__pydantic_extra__"))?, Some(&[]))?;
        }
        Ok(())
    }
}
