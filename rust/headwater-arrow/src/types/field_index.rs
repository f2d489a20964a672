//! Looks up many fields by name. `Fields::find` compares with each name, which is quadratic for all columns of a table.

use std::collections::HashMap;

use arrow_schema::{FieldRef, Fields};

/// Some fields, by name.
pub(crate) struct FieldIndex<'a>(HashMap<&'a str, (usize, &'a FieldRef)>);

impl<'a> FieldIndex<'a> {
    pub(crate) fn new(fields: &'a Fields) -> FieldIndex<'a> {
        FieldIndex(fields.iter().enumerate().rev().map(|found| (found.1.name().as_str(), found)).collect())
    }

    /// Returns the first field with this name, and its position.
    pub(crate) fn find(&self, name: &str) -> Option<(usize, &'a FieldRef)> {
        self.0.get(name).copied()
    }
}
