//! Turns batches into tables: a column for each part of a record, and typed columns for its decoded key and value.
//!
//! ```text
//!  "carrier string, delay long" ─┐
//!  an Arrow schema ──────────────┼─► ValueSchema ─► Projection ─► Decoder ─► record columns ─► ValueDecoder ─► fields
//!  Prefilter ─► Inferrer ────────┘
//! ```
//!
//! Each value is read once, from JSON text into the columns of its [`fields`]. The reader can find the end of any value,
//! so a value that does not match its type only makes its own field null, and fields that are not selected are skipped.
//! `arrow-json` is not used for reading: it stops at the first invalid value of a batch, and does not support `NaN`,
//! which other writers produce. Avro, Protobuf and envelopes fill the same columns.
//!
//! Deliberately absent: where the batches come from, and threads. Polls and scans both use this module.

pub(crate) mod arguments;
pub(crate) mod decoder;
pub(crate) mod error;
pub(crate) mod fields;
pub(crate) mod inferred;
pub(crate) mod inferrer;
pub(crate) mod key_set;
pub(crate) mod names;
pub(crate) mod options;
pub(crate) mod poll;
pub(crate) mod prefilter;
pub(crate) mod projection;
pub(crate) mod records;
pub(crate) mod requested_types;
pub(crate) mod schema_rows;
pub(crate) mod selection;
pub(crate) mod selector;
mod stored;
pub(crate) mod survey;
pub(crate) mod value_decoder;
pub(crate) mod value_schema;

use std::sync::Arc;

use arrow_schema::Fields;
use value_schema::ValueSchema;

use crate::formats::decoding::Decoding;
use crate::formats::lineage::Lineages;
use crate::types::guard::Guard;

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
    /// The lineages that inference has built; `None` if the user has chosen the fields.
    pub(crate) lineages: Option<Arc<Lineages>>,
    /// See [`ValueSchema::inferred_texts`].
    pub(crate) inferred_texts: Arc<[String]>,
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
            inferred_texts: Arc::clone(&schema.inferred_texts),
            decoding,
            has_several_types: false,
            only_type: None,
        }
    }
}
