//! The schema of a topic's JSON values: the types are supported, and all fields are nullable.

use std::fmt;
use std::sync::Arc;

use arrow_schema::{Field, Fields, Schema};

use crate::formats::debezium::ADDED_FIELDS;
use crate::formats::lineage::Lineages;
use crate::types::ddl::DdlError;
use crate::types::fields::{ValueSchemaError, checked};
use crate::types::guard::Guard;
use crate::types::{ddl, type_names};

/// The fields of JSON values, in order. All are nullable, because any record may lack any field.
///
/// Its `Display` form is a DDL string that [`ValueSchema::parse`] accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueSchema {
    pub(crate) fields: Fields,
    /// Checks records that inference has not seen. Only inferred schemas have one.
    pub(crate) guard: Option<Guard>,
    /// Maps the fields of schema versions to columns. Only inferred schemas have lineages.
    pub(crate) lineages: Option<Arc<Lineages>>,
    /// The paths, in backticks, of the text fields whose type neither a schema nor the user has chosen.
    pub(crate) inferred_texts: Arc<[String]>,
    /// Whether inference has seen a bad record.
    pub(crate) has_seen_bad: bool,
}

impl ValueSchema {
    /// Parses a DDL string: `"carrier string, delay long"`, or `"struct<carrier: string, delay: long>"`.
    ///
    /// # Errors
    /// [`ValueSchemaError`].
    pub fn parse(text: &str) -> Result<ValueSchema, ValueSchemaError> {
        ValueSchema::new(&ddl::schema(text)?)
    }

    /// Creates a field from the name of its type, as in Arrow or Spark SQL.
    ///
    /// # Errors
    /// [`DdlError`].
    pub fn parse_field(name: &str, type_name: &str) -> Result<Field, DdlError> {
        ddl::field(name, type_name)
    }

    /// Creates a schema from Arrow fields, which become nullable.
    ///
    /// # Errors
    /// [`ValueSchemaError`].
    pub fn new(fields: &Fields) -> Result<ValueSchema, ValueSchemaError> {
        let (guard, lineages, inferred_texts, has_seen_bad) = Default::default();
        Ok(ValueSchema { fields: checked(fields)?, guard, lineages, inferred_texts, has_seen_bad })
    }

    /// Returns an inferred schema that leaves out new fields with a warning, instead of making their records bad.
    pub(crate) fn allowing_new_fields(mut self) -> ValueSchema {
        if let Some(guard) = &mut self.guard {
            guard.allows_new_fields = true;
        }
        self
    }

    /// Returns the fields.
    pub fn fields(&self) -> &Fields {
        &self.fields
    }

    /// Returns the fields, without those that a change event adds.
    pub(super) fn own_fields(&self) -> impl Iterator<Item = &Field> {
        self.fields
            .iter()
            .map(|field| &**field)
            .filter(|field| !ADDED_FIELDS.contains(&field.name().as_str()))
    }

    /// Returns their names.
    pub(super) fn own_names(&self) -> impl Iterator<Item = &str> {
        self.own_fields().map(|field| field.name().as_str())
    }

    /// Returns the name and the type name of each field.
    pub fn type_names(&self) -> impl Iterator<Item = (&str, String)> {
        self.fields.iter().map(|field| (field.name().as_str(), type_names::of_field(field)))
    }

    /// Returns the fields as an Arrow schema.
    pub fn to_arrow(&self) -> Schema {
        Schema::new(self.fields.clone())
    }
}

impl fmt::Display for ValueSchema {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&type_names::fields(&self.fields))
    }
}
