//! Topics as tables: scans, exports and their arguments.

pub(crate) mod capsule;
pub(crate) mod changes;
pub(crate) mod cluster_snapshot;
pub(crate) mod connections;
pub(crate) mod deleted_topic;
pub(crate) mod engine;
pub(crate) mod export;
pub(crate) mod export_plan;
pub(crate) mod glue;
pub(crate) mod host;
pub(crate) mod inference;
pub(crate) mod inspect;
pub(crate) mod loss;
pub(crate) mod ordering;
pub(crate) mod plan;
pub(crate) mod preview;
pub(crate) mod read_options;
pub(crate) mod readers;
pub(crate) mod remote;
pub(crate) mod scan;
pub(crate) mod schema_registry;
pub(crate) mod selection;
pub(crate) mod snapshot;
pub(crate) mod sources;
pub(crate) mod values;
pub(crate) mod variants;
