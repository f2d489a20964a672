//! Refuses a Pydantic model that is far too large for a record. Pydantic writes all its JSON before anyone can count it,
//! and a model whose values share their parts can stand for terabytes.

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyFloat, PyInt};

use super::kinds::Kind;
use super::models::Model;
use super::{DEPTH_MAX, Failure};
use crate::convert::bytes_like::byte_count;

/// A model of up to this size is always written. The estimate can be too large, because it also counts the fields of a
/// subclass, which Pydantic leaves out.
const BYTES_MIN: usize = 32 << 20;

/// Fails if the JSON of a model would have far more than `bytes_max` bytes.
pub(super) fn check(object: &Bound<'_, PyAny>, model: &Model, bytes_max: usize) -> Result<(), Failure> {
    Room { bytes: bytes_max.max(BYTES_MIN), path: vec![object.as_ptr().addr()] }.model(object, model)
}

struct Room {
    bytes: usize,
    /// The addresses of the values around the current one.
    path: Vec<usize>,
}

impl Room {
    fn take(&mut self, bytes: usize) -> Result<(), Failure> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or_else(Failure::too_large)?;
        Ok(())
    }

    fn value(&mut self, value: &Bound<'_, PyAny>) -> Result<(), Failure> {
        // With the comma.
        self.take(2)?;
        if value.is_exact_instance_of::<PyFloat>() || value.is_instance_of::<PyInt>() {
            return Ok(());
        }
        // Pydantic reports a value that contains itself, unless it leaves that field out.
        let address = value.as_ptr().addr();
        if self.path.len() == DEPTH_MAX || self.path.contains(&address) {
            return Ok(());
        }
        self.path.push(address);
        match Kind::of(&value.get_type())? {
            Kind::Text => self.take(value.len()?)?,
            Kind::Bytes => self.take(byte_count(value)?)?,
            Kind::Items => value.try_iter()?.try_for_each(|item| self.value(&item?))?,
            Kind::Mapping => self.entries(value)?,
            Kind::Fields(names) => names.iter().try_for_each(|name| self.value(&value.getattr(name)?))?,
            Kind::Model(model) => self.model(value, &model)?,
            Kind::NumpyArray | Kind::ExactNumpyArray => self.take(value.getattr("size")?.extract()?)?,
            _ => {}
        }
        self.path.pop();
        Ok(())
    }

    fn entries(&mut self, mapping: &Bound<'_, PyAny>) -> Result<(), Failure> {
        let Ok(dict) = mapping.cast::<PyDict>() else { return Ok(()) };
        dict.copy()?.iter().try_for_each(|(key, value)| self.value(&key).and_then(|()| self.value(&value)))
    }

    fn model(&mut self, object: &Bound<'_, PyAny>, model: &Model) -> Result<(), Failure> {
        for field in &model.sized_fields {
            if let Some(value) = field.value_in(object)? {
                self.value(&value)?;
            }
        }
        if model.has_extra_fields {
            self.entries(&object.getattr(intern!(object.py(), "__pydantic_extra__"))?)?;
        }
        Ok(())
    }
}
