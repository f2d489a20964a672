//! Keys and values that have a schema: Avro, Protobuf, JSON Schema, and the JSON of Kafka Connect.
//!
//! ```text
//!  bytes ─> Reader ─ schema id, given schema, or Connect's envelope ─> Writer (compiled once)
//!                                                                       ├─> Shape: merged by inference
//!                                                                       └─> Datum or JSON: columns, cells or text
//! ```
//!
//! Each record is decoded with the schema that wrote it. The [`Resolver`] then gives its fields the names of their
//! columns, and adds the defaults of other versions. `arrow-avro` is not used: it rejects recursive schemas, loses a
//! batch to one bad record, and trusts the lengths of arrays.

mod avro;
pub(crate) mod avro_values;
mod cell;
mod connect;
mod conversion;
mod datum;
mod debezium;
mod encode;
mod json_schema;
mod lineage;
mod logical;
mod model;
mod options;
mod primitive;
mod protobuf;
mod reader;
mod recognize;
mod record_type;
mod resolver;
mod rows;
mod schemas;
mod sql_types;
mod text;
mod writer;

pub(crate) use avro::{branch_names, logical as avro_logical};
pub use cell::Cell;
pub(super) use conversion::Constant;
pub(super) use datum::{Datum, Names};
pub use encode::TextEncoder;
pub use lineage::ExistingColumns;
pub(super) use lineage::{Family, Lineage, Lineages, Place};
pub(crate) use logical::{Logical, Scalar};
pub use options::{Decoding, Definition, Encoding, Envelope, Format, Part};
pub use reader::has_schema_id;
pub(super) use reader::{Reader, framing_hint};
pub use recognize::{Ambiguity, Recognized, Recognizer};
pub(super) use resolver::Resolver;
pub use rows::{DecodedRow, RowDecoder, RowError, SqlTypes};
pub use schemas::Schemas;
pub(crate) use schemas::Version;
pub use text::TextDecoder;
pub(super) use writer::{Content, Writer};
