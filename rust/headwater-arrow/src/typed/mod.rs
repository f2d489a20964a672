//! Decodes keys and values into typed columns, one Arrow column per field.
//!
//! ```text
//!  "carrier string, delay long" ──┐
//!  an Arrow schema ───────────────┼─> ValueSchema ── chosen fields ──> TypedValues ──> ValueDecoder
//!  the records (infer) ───────────┘                                                     value bytes ─> columns
//!                                                                                                   └> errors
//! ```
//!
//! Each value is read once, from [`json`] text into a [`row`] of [`columns`]. The reader can find the end of any value,
//! so a value that does not match its type only makes its own field null, and fields that are not selected are skipped.
//! [`primitives`] lists what each type accepts. `arrow-json` is not used for reading: it stops at the first invalid
//! value of a batch, and supports neither `NaN` nor unpaired surrogates, which other writers produce.
//!
//! Avro, Protobuf and envelopes fill the same columns through [`formats`].
//!
//! A decoded record can be far larger than its bytes, so each step has a [`limit`].
//!
//! Deliberately absent: writing (see [`crate::send`]).

mod columns;
mod ddl;
pub(crate) mod encoding;
mod filter;
pub(crate) mod formats;
mod infer;
mod iso_times;
mod json;
mod limit;
mod maps;
mod migration;
mod names;
mod nested;
mod numbers;
mod partial;
mod primitives;
mod row;
mod sample;
mod shape;
mod time_zone;
mod type_names;
mod value_decoder;
mod value_schema;
mod warnings;
pub(crate) mod widening;

use std::sync::Arc;

use arrow_schema::Fields;
pub use ddl::DdlError;
pub(crate) use ddl::{map_of, schema as parse_fields};
pub use filter::FieldFilter;
pub use formats::{
    Ambiguity, Cell, DecodedRow, Decoding, Definition, Encoding, Envelope, ExistingColumns, Format, Part,
    Recognized, Recognizer, RowDecoder, RowError, Schemas, SqlTypes, TextDecoder, TextEncoder, has_schema_id,
};
pub use infer::{Coverage, InferError, Inference, Inferred, first_record_type};
pub use iso_times::sql_type_of_text;
pub(crate) use json::compact_json;
pub use limit::DecodeLimit;
pub use migration::Migration;
pub(crate) use names::{
    ALL_FIELDS, KEY_ERROR, KEY_RAW, VALUE_ERROR, VALUE_RAW, column_of_field, distinct_fields, field_of_column,
};
pub(crate) use numbers::Numbers;
pub use partial::PartialSchema;
pub(crate) use shape::Guard;
pub(crate) use type_names::data_type as type_name;
pub(crate) use value_decoder::{Decoded, Undecodable, ValueDecoder};
pub use value_schema::{ValueSchema, ValueSchemaError};
pub use warnings::Warnings;
pub use widening::wider_sql_type;

/// How to handle a value that is not a JSON object, or has fields that do not match their types.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BadRows {
    /// The scan fails with an error that contains topic, partition and offset.
    #[default]
    Fail,
    /// Fields that do not match are null, or all fields if the value is not a JSON object. The column `__value_error`
    /// contains the reason, and `__value_raw` the bytes of the value; both are null for valid rows.
    Column,
}

impl std::str::FromStr for BadRows {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        serde_json::from_value(name.into())
            .map_err(|_| format!(r#"expects "fail" or "column", got {name:?}"#))
    }
}

/// The fields of the values to decode, or the one field of the keys.
#[derive(Clone, Debug)]
pub(crate) struct TypedValues {
    /// The fields, named as in the JSON objects.
    pub(crate) fields: Fields,
    pub(crate) bad_rows: BadRows,
    pub(crate) guard: Option<Guard>,
    /// `None` if the user has chosen the fields.
    pub(crate) lineages: Option<Arc<formats::Lineages>>,
    pub(crate) decoding: Decoding,
    /// Whether the default columns include `__type`.
    pub(crate) has_several_types: bool,
    /// The only record type that inference found, if other records may follow.
    pub(crate) only_type: Option<String>,
}

impl TypedValues {
    pub(crate) fn new(schema: &ValueSchema, bad_rows: BadRows, decoding: Decoding) -> TypedValues {
        TypedValues {
            fields: schema.fields().clone(),
            bad_rows,
            guard: schema.guard.clone(),
            lineages: schema.lineages.clone(),
            decoding,
            has_several_types: false,
            only_type: None,
        }
    }
}
