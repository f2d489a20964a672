//! Scans.

pub(crate) mod bound;
pub(crate) mod error;
pub(crate) mod extent;
pub(crate) mod inference;
pub(crate) mod partition;
pub(crate) mod plan;
pub(crate) mod scan;
pub(crate) mod stored_schemas;
