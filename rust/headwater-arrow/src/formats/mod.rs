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
//!
//! The modules below are in six groups, from the bytes up to the callers. A module only uses its own group and earlier
//! ones, and no modules import each other. `cargo xtask layers` rejects a cycle.

// What all formats share.
pub(crate) mod framing;
pub(crate) mod logical;
pub(crate) mod model;
pub(crate) mod options;
pub(crate) mod slot;

// The single formats.
pub(crate) mod avro;
pub(crate) mod avro_values;
pub(crate) mod connect;
mod connect_schema;
pub(crate) mod container;
pub(crate) mod csv;
pub(crate) mod debezium;
pub(crate) mod fingerprint;
pub(crate) mod json_schema;
pub(crate) mod protobuf;

// One schema of any format, and its decoded values.
pub(crate) mod cell;
pub(crate) mod primitive;
pub(crate) mod record_type;
pub(crate) mod writer;

// The columns that the versions of a schema share.
pub(crate) mod conversion;
pub(crate) mod lineage;
pub(crate) mod route;
pub(crate) mod sql_types;

// Finding the schema and the columns of each record.
pub(crate) mod decoding;
pub(crate) mod reader;
pub(crate) mod resolver;
pub(crate) mod schemas;

// What other modules and crates build on these.
pub mod changes;
pub(crate) mod encode;
pub(crate) mod recognize;
pub(crate) mod rows;
pub(crate) mod text;
