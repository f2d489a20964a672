//! Keys and values that have a schema: Avro, Protobuf, JSON Schema, and the JSON of Kafka Connect.
//!
//! ```text
//!  bytes ─> Reader ─ schema id, given schema, or Connect's envelope ─> Writer (compiled once)
//!                                                                       ├─> Shape: merged by inference
//!                                                                       └─> Datum or JSON: a row, or text
//! ```
//!
//! Each record is decoded with the schema that wrote it, and its fields find their columns by name. `arrow-avro` is not
//! used: it rejects recursive schemas, loses a batch to one bad record, and trusts the lengths of arrays.

mod avro;
mod cell;
mod connect;
mod datum;
mod debezium;
mod json_schema;
mod logical;
mod model;
mod options;
mod protobuf;
mod reader;
mod record_type;
mod rows;
mod schemas;
mod text;
mod writer;

pub use cell::Cell;
pub(super) use datum::{Datum, Names};
pub(crate) use logical::Scalar;
pub use options::{Decoding, Definition, Encoding, Envelope, Format, Part};
pub(super) use reader::{Reader, framing_hint};
pub use rows::{DecodedRow, RowDecoder, SqlTypes};
pub use schemas::Schemas;
pub use text::TextDecoder;
pub(super) use writer::{Content, Writer};
