//! The implementation of the fuzz targets, and their seeds.
//!
//! ```text
//!  libFuzzer ── bytes ──► fuzz_targets/<name>.rs ──► a check here ──► the decoder
//!                                                      └ panics if the result is wrong
//! ```
//!
//! Checksums would stop mutated bytes before they reach the decoders. A flag in the input therefore selects whether the
//! checksums are corrected first ([`checksums`]). [`Feed`] splits inputs that have several parts (files, keys and
//! values), and [`Pack`] creates them. [`seeds`] generates the seeds with Headwater's encoders; the repository contains
//! none.
//!
//! Deliberately absent: anything that needs real time, threads or a real disk. Files are on the simulated disk.

mod arrow;
mod batches;
mod checksums;
mod coordinators;
pub(crate) mod entry;
mod feed;
mod log_files;
mod messages;
mod metadata;
mod schemas;
pub mod seeds;
mod settings;
#[path = "../../rust/headwater-protocol/tests/it/table.rs"]
mod table;
mod typed;

pub use arrow::arrow_decode;
pub use batches::{compression, record_batch};
pub use coordinators::{group_protocol, group_records, transaction_records};
pub use feed::{Feed, Pack};
pub use log_files::{data_directory, log_recovery};
pub use messages::{protocol_record, protocol_request, protocol_response};
pub use metadata::{metadata_log, metadata_records};
pub use schemas::schemas;
pub use settings::settings;
pub use typed::typed_values;
