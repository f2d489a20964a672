//! The Python extension module: thin classes over the Rust crates.
//!
//! ```text
//!  Python thread ── one call per batch ──► headwater-client / -broker / -arrow
//!     call.rs  runs a method of a client in either style: blocking, or for asyncio
//!     wait.rs  the only place that releases the GIL, handles Ctrl-C and converts errors
//!     runtime.rs  one tokio runtime per process, created lazily, fork-aware
//!     provided.rs  the only way back into the Python package
//! ```
//!
//! Runtime threads never touch Python: callbacks run on the thread that polls, and token callbacks on a thread for
//! blocking work. The classes are documented in the stub `python/headwater/_headwater.pyi`, from which `from_stub` copies their help. Deliberately absent:
//! logic that a Rust caller could use too.

mod admin;
mod backups;
mod broker;
mod call;
mod cli;
mod connectors;
mod consumer;
mod convert;
mod copies;
mod display;
mod dropped;
mod errors;
mod hints;
mod mistakes;
mod outage;
mod platform;
mod producer;
mod provided;
mod runtime;
mod signals;
mod tables;
mod wait;
mod warnings;

use pyo3::prelude::*;

/// The extension module.
#[pymodule(gil_used = true)]
mod _headwater {
    #[pymodule_export]
    use super::admin::Admin;
    #[pymodule_export]
    use super::backups::{start_backup, start_backup_check, start_backup_description, start_restore};
    #[pymodule_export]
    use super::broker::Broker;
    #[pymodule_export]
    use super::broker::console::ConsoleServer;
    #[pymodule_export]
    use super::broker::secure::{prepare_secrets, write_client_file};
    #[pymodule_export]
    use super::call::{Operation, Wakeups};
    #[pymodule_export]
    use super::cli::run_cli;
    #[pymodule_export]
    use super::connectors::columns::{column_of_fields, next_columns};
    #[pymodule_export]
    use super::connectors::fingerprints::{sha256_prefixes, sqlite_fingerprints};
    #[pymodule_export]
    use super::connectors::places::last_places;
    #[pymodule_export]
    use super::connectors::queues::RecordQueues;
    #[pymodule_export]
    use super::connectors::spelling::json_objects;
    #[pymodule_export]
    use super::consumer::Consumer;
    #[pymodule_export]
    use super::consumer::poll_arrow::ArrowBatch;
    #[pymodule_export]
    use super::consumer::record::Record;
    #[pymodule_export]
    use super::consumer::rows::RowDecoder;
    #[pymodule_export]
    use super::consumer::share::ShareConsumer;
    #[pymodule_export]
    use super::convert::client_settings::{connection_settings, consumer_settings};
    #[pymodule_export]
    use super::convert::duration::duration_seconds;
    #[pymodule_export]
    use super::copies::{CopyJob, mirror_status, start_copy, start_promotion, unlock_topics};
    #[pymodule_export]
    use super::platform::{
        FileLock, FolderLock, exchange_paths, is_held_code, is_linux, local_time_zone, sync_path,
        volume_kind, write_file,
    };
    #[pymodule_export]
    use super::producer::Producer;
    #[pymodule_export]
    use super::producer::delivery::{Delivery, RecordMetadata};
    #[pymodule_export]
    use super::producer::exit_status::{exit_status, forget_losses, report_loss};
    #[pymodule_export]
    use super::producer::open_producers::{deliver_at_exit, deliver_on_sigterm};
    #[pymodule_export]
    use super::provided::provide;
    #[pymodule_export]
    use super::signals::set_stop_check;
    #[pymodule_export]
    use super::tables::changes::{
        canonical_keys, key_columns, key_frames, key_partitions, last_rows, unchanged_fields,
    };
    #[pymodule_export]
    use super::tables::cluster_snapshot::ClusterSnapshot;
    #[pymodule_export]
    use super::tables::connections::Connections;
    #[pymodule_export]
    use super::tables::engine::forget_inferences;
    #[pymodule_export]
    use super::tables::export::{
        Migration, Retyping, RowGroups, TableColumns, TableFile, TableReader, TableRows, manifest_file,
        manifest_text,
    };
    #[pymodule_export]
    use super::tables::export_plan::ExportPlan;
    #[pymodule_export]
    use super::tables::field_filter::FieldFilter;
    #[pymodule_export]
    use super::tables::files::{CsvTypes, FileRecords, ParquetRows, RecordFields, TextSplitter};
    #[pymodule_export]
    use super::tables::formulas::escape_formulas;
    #[pymodule_export]
    use super::tables::inference::{Inference, sql_type_of_text, wider_sql_type};
    #[pymodule_export]
    use super::tables::inspect::{
        has_registry_url, partition_bounds, read_records, replica_end_offset, topic_names,
    };
    #[pymodule_export]
    use super::tables::loss::{Loss, accept_losses};
    #[pymodule_export]
    use super::tables::ordering::{PlainColumn, order_changes, survive_truncations};
    #[pymodule_export]
    use super::tables::originals::{
        KeyOrder, SchemaComparison, bytes_by_partition, merge_records, selected_records, span_of_records,
    };
    #[pymodule_export]
    use super::tables::own_records::{never_wait_for_own_records, wait_for_own_records};
    #[pymodule_export]
    use super::tables::plan::{Formats, Plan};
    #[pymodule_export]
    use super::tables::preview::first_rows;
    #[pymodule_export]
    use super::tables::readers::{ReaderGroup, selected_topics, topic_ends};
    #[pymodule_export]
    use super::tables::remote::{BucketClient, is_bucket_url};
    #[pymodule_export]
    use super::tables::schema_registry::SchemaCache;
    #[pymodule_export]
    use super::tables::snapshot::{BackupSnapshot, is_backup, pinned};
    #[pymodule_export]
    use super::tables::values::InferredSchema;
    #[pymodule_export]
    use super::tables::variants::{variants_from_json, variants_to_json};
    use super::*;

    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        super::runtime::watch_forks()?;
        headwater_registry::set_glue_client(super::tables::glue::schema_version);
        headwater_client::CloudLogin::provide(super::convert::tokens::of_cloud);
        headwater_client::KerberosLogin::provide(super::convert::kerberos::exchanges);
        headwater_bucket::provide_libraries(&super::convert::tokens::BucketLogins);
        module.add("__version__", env!("CARGO_PKG_VERSION"))?;
        Ok(())
    }
}
