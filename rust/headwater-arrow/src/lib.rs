//! Reads topics as Arrow record batches, writes them as files, and sends Arrow data to topics.
//!
//! A record moves through the modules in one direction, and each module only uses those before it:
//!
//! ```text
//!  sources ─────► formats ─────► tables ─────► scans ─────► exports
//!  stored         JSON, Avro,    Arrow         a topic on   Parquet and
//!  batches        Protobuf       columns       all cores    downloads
//! ```
//!
//! `values` and `types` are the vocabulary of all of them: single values, and the types of fields. `send` is the way
//! back, from Arrow batches to records. Scans, exports and `send` share the threads of a [`Pool`]. `ordering` decides
//! which change of a key is the latest, and uses no other module. `files` turns the rows of a user's files into records.
//!
//! All calls block, so make them outside the async runtime. An [`Interrupt`] is checked between batches.
//!
//! Deliberately absent: Python bindings (the readers fit `FFI_ArrowArrayStream` as they are) and access control for
//! topics.

pub mod exports;
pub mod files;
mod formats;
mod interrupt;
pub mod ordering;
mod pool;
mod scans;
pub mod send;
pub mod sources;
mod tables;
mod types;
mod values;

pub use exports::download::formulas::escape_formulas;
pub use exports::download::{BytesAsText, Download, DownloadError, FileFormat};
pub use formats::cell::Cell;
pub use formats::changes;
pub use formats::decoding::Decoding;
pub use formats::encode::TextEncoder;
pub use formats::framing::{Framing, SchemaHeader, has_schema_id};
pub use formats::lineage::ExistingColumns;
pub use formats::options::{Definition, Encoding, Envelope, Format, Part, ReadAs};
pub use formats::recognize::{Ambiguity, Choices, Recognized, Recognizer};
pub use formats::rows::{DecodedRow, RowDecoder, RowError, SqlTypes};
pub use formats::schemas::{RegistryFailure, Schemas};
pub use formats::text::TextDecoder;
pub use headwater_client::checkpoint::{Loss, LossKind, OnDataLoss};
pub use interrupt::{CancelFlag, Deadline, Interrupt, Interruption, Uninterrupted};
pub use pool::Pool;
pub use scans::bound::{BoundError, OffsetBound, ScanBound};
pub use scans::error::ScanError;
pub use scans::extent::{Extent, PartitionExtent, accept};
pub use scans::host::{Host, Metadata};
pub use scans::inference::{CachePolicy, InferenceScan};
pub use scans::inference_cache::{InferenceCache, SourceId};
pub use scans::peek::{first_record_type, sample_poll, sample_topic};
pub use scans::plan::ScanPlan;
pub use scans::progress::{Activity, Progress};
pub use scans::read_cache::ReadCache;
pub use scans::records::{Records, Subset};
pub use scans::scan::Scan;
pub use scans::table::Table;
pub use send::import::{ImportedStream, import_array, one_batch};
pub use send::json::json_texts;
pub use sources::error::{FilePosition, PartitionError, SourceError};
pub use sources::topic_state::Needs;
pub use tables::BadRows;
pub use tables::arguments::{PartArguments, TableArguments};
pub use tables::decoder::{BatchLimits, Decoder, Filled};
pub use tables::error::DecodeError;
pub use tables::inferred::{Coverage, Inferred};
pub use tables::key_set::KeySet;
pub use tables::options::{FieldSource, TableOptions};
pub use tables::poll::{RawRange, Unread, decode_fetched};
pub use tables::projection::{BytesLayout, Column, Projection, ProjectionError};
pub use tables::requested_types::{as_requested, cast_batch};
pub use tables::selector::{Search, SearchIn, Selector};
pub use tables::survey::{RecordOptions, Survey};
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
pub use values::variant::{variants_from_json, variants_to_json};
