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

mod batch_decoder;
mod bound;
mod columns;
mod download;
mod error;
pub mod export;
mod extent;
mod import;
mod interrupt;
mod partition;
mod plan;
mod poll;
mod projection;
mod requested_types;
mod retype;
mod scan;
pub mod send;
pub mod source;
mod table;
mod times;
mod topic_state;
mod typed;

pub use batch_decoder::{BatchLimits, Decoder, Filled};
pub use bound::{BoundError, OffsetBound, ScanBound};
pub use download::{BytesAsText, Download, DownloadError, FileFormat};
pub use error::{DecodeError, FilePosition, ScanError, SourceError};
pub use extent::{Extent, PartitionExtent, accept};
pub use headwater_client::checkpoint::{Loss, LossKind, OnDataLoss};
pub use import::{ImportedStream, import_array};
pub use interrupt::{CancelFlag, Deadline, Interrupt, Interruption, Uninterrupted};
pub use plan::{Needs, ScanPlan};
pub use poll::{RawRange, Unread, decode_fetched};
pub use projection::{BytesLayout, Column, Projection, ProjectionError};
pub use requested_types::{as_requested, cast_batch};
pub use scan::Scan;
pub use table::{FieldSource, TableOptions};
pub use times::{parse_duration, parse_time};
pub use typed::{
    Ambiguity, BadRows, Cell, Coverage, DdlError, DecodeLimit, DecodedRow, Decoding, Definition, Encoding,
    Envelope, ExistingColumns, FieldFilter, Format, InferError, Inference, Inferred, Part, PartialSchema,
    Recognized, Recognizer, RowDecoder, RowError, Schemas, SqlTypes, TextDecoder, TextEncoder, ValueSchema,
    ValueSchemaError, Warnings, first_record_type, has_schema_id, sql_type_of_text, wider_sql_type,
};
