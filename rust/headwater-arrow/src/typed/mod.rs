//! Decodes JSON objects into typed columns, one Arrow column per field.
//!
//! ```text
//!  "carrier string, delay long" ──┐
//!  an Arrow schema ───────────────┼─> ValueSchema ── chosen fields ──> TypedValues ──> ValueDecoder
//!  the records (infer) ───────────┘                                                     value bytes ─> columns
//!                                                                                                   └> value_error, value_raw
//! ```
//!
//! Each value is read once, from [`json`] text into a [`row`] of [`columns`]. The reader can find the end of any value,
//! so a value that does not match its type only makes its own field null, and fields that are not selected are skipped.
//! [`primitives`] lists what each type accepts. `arrow-json` is not used for reading: it stops at the first invalid
//! value of a batch, and supports neither `NaN` nor unpaired surrogates, which other writers produce.
//!
//! Deliberately absent: schema registries, Avro, Protobuf, and writing (see [`crate::send`]).

mod columns;
mod ddl;
mod decode;
mod encoding;
mod infer;
mod json;
mod names;
mod nested;
mod numbers;
mod primitives;
mod row;
mod schema;
mod shape;
mod time_zone;
mod type_names;

use arrow_schema::Fields;
pub use ddl::DdlError;
pub(crate) use decode::{BadValue, Decoded, ValueDecoder};
pub use infer::{Coverage, InferError, Inferred};
pub(crate) use names::{VALUE_ERROR, VALUE_RAW, output_names, output_type};
pub use schema::{ValueSchema, ValueSchemaError};
pub(crate) use shape::{Guard, Objects, Shape};

/// How to handle a value that is not a JSON object, or has fields that do not match their types.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BadRows {
    /// The scan fails with an error that contains topic, partition and offset.
    #[default]
    Fail,
    /// Fields that do not match are null, or all fields if the value is not a JSON object. The column `value_error`
    /// contains the reason, and `value_raw` the bytes of the value; both are null for valid rows.
    Column,
}

/// The fields of the values to decode.
#[derive(Clone, Debug)]
pub(crate) struct TypedValues {
    /// The fields, named as in the JSON objects.
    pub(crate) fields: Fields,
    pub(crate) bad_rows: BadRows,
    pub(crate) guard: Option<Guard>,
}
