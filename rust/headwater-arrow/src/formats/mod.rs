//! Keys and values that have a schema: Avro, Protobuf, JSON Schema, and the JSON of Kafka Connect.
//!
//! ```text
//!  bytes ─> Reader ─ schema id, given schema, or Connect's envelope ─> Writer (compiled once)
//!                                                                       ├─> Shape: merged by inference
//!                                                                       ├─> Route: straight into columns
//!                                                                       └─> Datum or JSON: columns, cells or text
//! ```
//!
//! Each record is decoded with the schema that wrote it. The [`Resolver`] then gives its fields the names of their
//! columns, and adds the defaults of other versions. Avro and Protobuf each have one decoder, which fills any [`slot`].
//! `arrow-avro` is not used: it rejects recursive schemas, loses a batch to one bad record, and trusts the lengths of
//! arrays.

pub(crate) mod avro;
pub(crate) mod avro_values;
pub(crate) mod cell;
pub mod changes;
pub(crate) mod connect;
pub(crate) mod container;
pub(crate) mod conversion;
pub(crate) mod csv;
pub(crate) mod debezium;
pub(crate) mod encode;
pub(crate) mod fingerprint;
pub(crate) mod framing;
pub(crate) mod json_schema;
pub(crate) mod lineage;
pub(crate) mod logical;
pub(crate) mod model;
pub(crate) mod options;
pub(crate) mod primitive;
pub(crate) mod protobuf;
pub(crate) mod reader;
pub(crate) mod recognize;
pub(crate) mod record_type;
pub(crate) mod resolver;
pub(crate) mod route;
pub(crate) mod rows;
pub(crate) mod schemas;
pub(crate) mod slot;
pub(crate) mod sql_types;
pub(crate) mod text;
pub(crate) mod writer;
