//! Reads topics as Arrow record batches, exports retained segments to Parquet, and sends Arrow data to topics.
//!
//! ```text
//!  PartitionSource ── raw batches ──> Decoder ── columns ──> RecordBatch ──> Scan (RecordBatchReader) ──> export
//!   a Log in this process                                                     └─> FFI_ArrowArrayStream
//!   a stopped broker's directory
//!   a backup
//!   a consumer over the network
//!
//!  the bounds of a `ScanPlan` become an `Extent`: the offsets to read in each partition
//!  with a `ValueSchema`, JSON values are decoded into typed columns: see `typed`
//!
//!  RecordBatchReader ── columns by role ──> send ── borrowed records ──> RecordSink (a producer)
//! ```
//!
//! The input is whole Kafka batches, the output is columns; nothing is allocated per record. All calls block and run on
//! the thread that requests the next batch, so call them outside the async runtime. An [`Interrupt`] is checked between
//! batches.
//!
//! Deliberately absent: Python bindings (the readers fit `FFI_ArrowArrayStream` as they are) and access control for
//! topics.

pub mod exports;
mod formats;
mod interrupt;
mod scans;
pub mod send;
pub mod sources;
mod tables;
mod types;
mod values;

pub use exports::download::{BytesAsText, Download, DownloadError, FileFormat};
pub use formats::cell::Cell;
pub use formats::encode::TextEncoder;
pub use formats::lineage::ExistingColumns;
pub use formats::options::{Decoding, Definition, Encoding, Envelope, Format, Part};
pub use formats::reader::has_schema_id;
pub use formats::recognize::{Ambiguity, Recognized, Recognizer};
pub use formats::rows::{DecodedRow, RowDecoder, RowError, SqlTypes};
pub use formats::schemas::Schemas;
pub use formats::text::TextDecoder;
pub use headwater_client::checkpoint::{Loss, LossKind, OnDataLoss};
pub use interrupt::{CancelFlag, Deadline, Interrupt, Interruption, Uninterrupted};
pub use scans::bound::{BoundError, OffsetBound, ScanBound};
pub use scans::error::ScanError;
pub use scans::extent::{Extent, PartitionExtent, accept};
pub use scans::inference::{InferError, first_record_type};
pub use scans::plan::ScanPlan;
pub use scans::scan::Scan;
pub use send::import::{ImportedStream, import_array};
pub use sources::error::{FilePosition, SourceError};
pub use sources::topic_state::Needs;
pub use tables::BadRows;
pub use tables::decoder::{BatchLimits, Decoder, Filled};
pub use tables::error::DecodeError;
pub use tables::inference::{Coverage, Inference, Inferred};
pub use tables::options::{FieldSource, TableOptions};
pub use tables::poll::{RawRange, Unread, decode_fetched};
pub use tables::projection::{BytesLayout, Column, Projection, ProjectionError};
pub use tables::requested_types::{as_requested, cast_batch};
pub use tables::value_schema::ValueSchema;
pub use types::ddl::DdlError;
pub use types::fields::ValueSchemaError;
pub use types::partial::PartialSchema;
pub use types::warnings::Warnings;
pub use types::widening::wider_sql_type;
pub use values::filter::FieldFilter;
pub use values::iso_times::sql_type_of_text;
pub use values::limit::DecodeLimit;
pub use values::times::{parse_duration, parse_time};
