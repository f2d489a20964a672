//! The schema of a topic's JSON values: the types are supported, and all fields are nullable.

use std::fmt;
use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Fields, Schema};
use headwater_error::{Explain, Explanation};

use super::formats::Lineages;
use super::partial::is_rest;
use super::{DdlError, Guard, ddl, encoding, primitives, type_names};

/// The maximum nesting depth of lists, structs and maps.
pub(super) const DEPTH_MAX: usize = 64;

/// The fields of JSON values, in order. All are nullable, because any record may lack any field.
///
/// Its `Display` form is a DDL string that [`ValueSchema::parse`] accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueSchema {
    pub(super) fields: Fields,
    /// Only for inferred fields.
    pub(crate) guard: Option<Guard>,
    /// Only for inferred fields.
    pub(super) lineages: Option<Arc<Lineages>>,
    /// Whether inference has seen a bad record.
    pub(crate) has_seen_bad: bool,
}

/// Why a schema is not valid for JSON values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueSchemaError {
    /// The text is not a list of names and types.
    #[error(transparent)]
    Ddl(#[from] DdlError),
    /// The schema has no fields.
    #[error("{}", self.explain())]
    Empty,
    /// The list of fields ends with `...`, but nothing can be inferred there.
    #[error("{}", self.explain())]
    Rest,
    /// A field name is used twice.
    #[error("the value schema names field `{name}` twice")]
    Twice {
        /// The name.
        name: String,
    },
    /// The type cannot be read from JSON.
    #[error("{}", self.explain())]
    Type {
        /// The path of the field.
        name: String,
        /// Its type.
        data_type: String,
    },
    /// The types are nested too deeply.
    #[error("field `{name}` is nested deeper than {DEPTH_MAX} levels")]
    Depth {
        /// The outermost field.
        name: String,
    },
}

impl Explain for ValueSchemaError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Ddl(error) => error.explain(),
            Self::Empty => "the value schema has no fields"
                .with_hint("expected at least one, as in \"carrier string, delay long\""),
            Self::Rest => "`...` is not allowed here".with_hint(
                "it can end the schema of values, and then also its structs, as in \"a struct<b long, ...>, ...\"",
            ),
            Self::Type { name, data_type } => {
                format!("field `{name}` has type {data_type}, which cannot be read from JSON")
                    .with_hint(primitives::EXPECTED)
            }
            _ => self.to_string().into(),
        }
    }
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
        if fields.is_empty() {
            return Err(ValueSchemaError::Empty);
        }
        Ok(ValueSchema {
            fields: nullable_fields(fields, "", 0)?,
            guard: None,
            lineages: None,
            has_seen_bad: false,
        })
    }

    /// Returns an inferred schema that leaves out new fields with a warning, instead of making their records bad.
    pub(crate) fn allowing_new_fields(mut self) -> ValueSchema {
        self.guard.iter_mut().for_each(|guard| guard.allows_new_fields = true);
        self
    }

    /// Returns the fields.
    pub fn fields(&self) -> &Fields {
        &self.fields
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

fn nullable_fields(fields: &Fields, around: &str, depth: usize) -> Result<Fields, ValueSchemaError> {
    let mut names = std::collections::HashSet::new();
    fields
        .iter()
        .map(|field| {
            let name = path(around, field.name());
            if is_rest(field) {
                return Err(ValueSchemaError::Rest);
            }
            if !names.insert(field.name()) {
                return Err(ValueSchemaError::Twice { name });
            }
            nullable(field, &name, depth)
        })
        .collect()
}

fn path(around: &str, name: &str) -> String {
    if around.is_empty() { name.to_owned() } else { format!("{around}.{name}") }
}

/// Returns the field with all nested fields nullable, except map keys.
fn nullable(field: &Field, name: &str, depth: usize) -> Result<FieldRef, ValueSchemaError> {
    if depth > DEPTH_MAX {
        return Err(ValueSchemaError::Depth { name: name.to_owned() });
    }
    let rejected =
        || ValueSchemaError::Type { name: name.to_owned(), data_type: field.data_type().to_string() };
    let data_type = match field.data_type() {
        DataType::List(item) => DataType::List(nullable(item, &path(name, "element"), depth + 1)?),
        DataType::LargeList(item) => DataType::LargeList(nullable(item, &path(name, "element"), depth + 1)?),
        DataType::Struct(fields) if !fields.is_empty() => {
            DataType::Struct(nullable_fields(fields, name, depth + 1)?)
        }
        DataType::Map(entries, false) => {
            let DataType::Struct(pair) = entries.data_type() else { return Err(rejected()) };
            let [key, value] = &pair[..] else { return Err(rejected()) };
            if !matches!(key.data_type(), DataType::Utf8 | DataType::LargeUtf8) {
                return Err(rejected());
            }
            let key = key.as_ref().clone().with_nullable(false);
            let pair = vec![Arc::new(key), nullable(value, &path(name, "value"), depth + 1)?];
            let entries = Field::new(entries.name(), DataType::Struct(pair.into()), false);
            DataType::Map(Arc::new(entries), false)
        }
        other if primitives::reads(other) => other.clone(),
        _ => return Err(rejected()),
    };
    let field = Field::new(field.name(), data_type, true).with_metadata(field.metadata().clone());
    Ok(Arc::new(encoding::with_unit(field)))
}
