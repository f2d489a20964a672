//! The Python extension module: thin classes over the Rust crates.
//!
//! ```text
//!  Python thread ── one call per batch ──► headwater-client / -broker / -arrow
//!     wait.rs  the only place that releases the GIL, handles Ctrl-C and converts errors
//!     runtime.rs  one tokio runtime per process, created lazily, fork-aware
//! ```
//!
//! Runtime threads never touch Python: callbacks run on the thread that polls, and token callbacks on a thread for
//! blocking work. The classes are documented in the stub `python/headwater/_headwater.pyi`. Deliberately absent:
//! logic that a Rust caller could use too.

mod access;
mod admin;
mod broker;
mod bytes_like;
mod capsule;
mod cli;
mod client_settings;
mod config;
mod console;
mod consumer;
mod delivery;
mod display;
mod embedded;
mod errors;
mod export;
mod hints;
mod inspect;
mod lake;
mod listener;
mod offset_spec;
mod open_producers;
mod poll_arrow;
mod poll_warning;
mod producer;
mod progress;
mod record;
mod runtime;
mod scan;
mod schema_registry;
mod secure;
mod selection;
mod send_arrow;
mod serializer;
mod settings;
mod signals;
mod sources;
mod table_file;
mod target;
mod temporary;
mod tuples;
mod values;
mod wait;

use pyo3::prelude::*;

/// The extension module.
#[pymodule(gil_used = true)]
mod _headwater {
    #[pymodule_export]
    use super::admin::Admin;
    #[pymodule_export]
    use super::broker::Broker;
    #[pymodule_export]
    use super::cli::run_cli;
    #[pymodule_export]
    use super::client_settings::connection_settings;
    #[pymodule_export]
    use super::console::ConsoleServer;
    #[pymodule_export]
    use super::consumer::Consumer;
    #[pymodule_export]
    use super::delivery::{Delivery, DeliveryNotifier, RecordMetadata};
    #[pymodule_export]
    use super::errors::error_codes;
    #[pymodule_export]
    use super::inspect::{partition_bounds, read_records};
    #[pymodule_export]
    use super::open_producers::{deliver_at_exit, deliver_on_sigterm};
    #[pymodule_export]
    use super::poll_arrow::ArrowBatch;
    #[pymodule_export]
    use super::producer::{Producer, murmur2};
    #[pymodule_export]
    use super::record::Record;
    #[pymodule_export]
    use super::scan::{Scan, infer_schema, scan};
    #[pymodule_export]
    use super::secure::{prepare_secrets, write_client_file};
    #[pymodule_export]
    use super::table_file::{TableFile, exchange_paths};
    #[pymodule_export]
    use super::values::InferredSchema;
    use super::*;

    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        super::runtime::watch_forks()?;
        module.add("__version__", env!("CARGO_PKG_VERSION"))?;
        Ok(())
    }
}
