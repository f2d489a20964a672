//! The fields that a user can choose: their types are supported, and all are nullable.

use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Fields, Schema, TimeUnit};
use base64::prelude::{BASE64_STANDARD, Engine};
use headwater_error::{Explain, Explanation};

use super::ddl::{DEPTH_MAX, DdlError, is_rest};
use crate::values::encoding;
use crate::values::time_zone::Zone;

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
                    .with_hint(EXPECTED)
            }
            _ => self.to_string().into(),
        }
    }
}

/// The supported types, for error messages.
const EXPECTED: &str = "expected boolean, integers, floats, decimal, string, binary, date, timestamp \
                                   (in a known time zone or none), or a list, struct or map (with string keys) of these";

/// Returns whether a type without nested fields is supported.
fn reads(data_type: &DataType) -> bool {
    match data_type {
        DataType::Boolean
        | DataType::Int8
        | DataType::Int16
        | DataType::Int32
        | DataType::Int64
        | DataType::UInt8
        | DataType::UInt16
        | DataType::UInt32
        | DataType::UInt64
        | DataType::Float32
        | DataType::Float64
        | DataType::Utf8
        | DataType::LargeUtf8
        | DataType::Utf8View
        | DataType::Binary
        | DataType::LargeBinary
        | DataType::BinaryView
        | DataType::Date32
        | DataType::Time32(TimeUnit::Second | TimeUnit::Millisecond)
        | DataType::Time64(TimeUnit::Microsecond | TimeUnit::Nanosecond)
        | DataType::Duration(_)
        | DataType::Timestamp(_, None) => true,
        DataType::Timestamp(_, Some(zone)) => Zone::parse(Some(zone)).is_ok(),
        DataType::Decimal32(_, scale)
        | DataType::Decimal64(_, scale)
        | DataType::Decimal128(_, scale)
        | DataType::Decimal256(_, scale) => *scale >= 0,
        _ => false,
    }
}

/// Checks fields, and makes them and all nested ones nullable.
pub(crate) fn checked(fields: &Fields) -> Result<Fields, ValueSchemaError> {
    if fields.is_empty() { Err(ValueSchemaError::Empty) } else { nullable_fields(fields, "", 0) }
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
        other if reads(other) => other.clone(),
        _ => return Err(rejected()),
    };
    let field = Field::new(field.name(), data_type, true).with_metadata(field.metadata().clone());
    Ok(Arc::new(encoding::with_unit(field)))
}

/// Returns the form in which files store a schema.
pub(crate) fn to_text(schema: &Schema) -> String {
    parquet::arrow::encode_arrow_schema(schema)
}

/// Reads the result of [`to_text`]; `None` if the text is something else.
pub(crate) fn from_text(text: &str) -> Option<Schema> {
    let bytes = BASE64_STANDARD.decode(text).ok()?;
    // Arrow panics at a type that does not exist, such as an integer of 7 bits.
    std::panic::catch_unwind(|| arrow_ipc::convert::try_schema_from_ipc_buffer(&bytes).ok()).ok()?
}
