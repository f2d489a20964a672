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
//! Every target also fails if it holds too much memory ([`run`]). Those for values and schemas repeat a part of their
//! input, as compression lets a producer do.
//!
//! Deliberately absent: anything that needs real time, threads or a real disk. Files are on the simulated disk.

#[path = "../../../rust/headwater-arrow/tests/it/allocation.rs"]
mod allocation;
mod arrow;
mod batches;
mod checksums;
mod coordinators;
#[path = "../../../rust/headwater-arrow/tests/it/crafted.rs"]
mod crafted;
#[path = "../../../rust/headwater-arrow/tests/it/engines.rs"]
mod engines;
pub(crate) mod entry;
mod feed;
#[path = "../../../rust/headwater-bucket/tests/it/forged.rs"]
mod forged;
mod log_files;
#[path = "../../../rust/headwater-bucket/tests/it/logs.rs"]
mod logs;
mod messages;
mod metadata;
#[path = "../../../rust/headwater-arrow/tests/it/routes.rs"]
mod routes;
mod schemas;
pub mod seeds;
mod settings;
#[path = "../../../rust/headwater-protocol/tests/it/table.rs"]
mod table;
mod typed;

pub use arrow::arrow_decode;
pub use batches::{compression, record_batch};
pub use coordinators::{group_protocol, group_records, transaction_records};
pub use feed::{Feed, Pack};
pub use log_files::{data_directory, log_recovery};
pub use messages::{protocol_record, protocol_request, protocol_response};
pub use metadata::{metadata_log, metadata_records};
pub use schemas::{repeated_schemas, schemas};
pub use settings::settings;
pub use typed::{binary_routes, fast_path, rest_record, typed_values};

/// The memory that any input may take. An LZ4 frame can ask for buffers of 16 MiB.
const MEMORY_BYTES_BASE: usize = 24 << 20;
/// The further memory for each byte of the input.
const MEMORY_BYTES_PER_BYTE: usize = 256;

/// Reads a backup with a forged manifest, index and data.
pub fn backup(input: &[u8]) {
    forged::read(&[input]);
}

/// Runs a target, and panics if it holds more memory than its input justifies.
pub fn run(target: fn(&[u8]), input: &[u8]) {
    allocation::within("the input", MEMORY_BYTES_BASE + MEMORY_BYTES_PER_BYTE * input.len(), || {
        target(input)
    });
}
