//! Passes over the records of a topic: to infer their schema, and to return them as batches.
//!
//! ```text
//!  ScanPlan ─► Extent ─► Pieces ─► Pipeline ─► pool ─► results, in order ─► InferenceScan or Scan
//!   bounds     offsets     ▲                                                     │
//!                          └─────────────────── ReadCache ◄──────────────────────┘
//! ```
//!
//! A [`table::Table`] runs the passes of one reader, each when it is first needed. [`pipeline`] explains why the results do
//! not depend on the number of threads.

pub(crate) mod bound;
pub(crate) mod compaction;
pub(crate) mod error;
pub(crate) mod expiry;
pub(crate) mod extent;
pub(crate) mod filter_check;
mod history;
pub(crate) mod host;
pub(crate) mod inference;
pub(crate) mod inference_cache;
pub(crate) mod peek;
pub(crate) mod pieces;
mod pinned;
pub(crate) mod pipeline;
pub(crate) mod plan;
pub(crate) mod planner;
pub(crate) mod progress;
pub(crate) mod read_cache;
pub(crate) mod records;
mod sample;
pub(crate) mod scan;
pub(crate) mod stored_schemas;
pub(crate) mod table;
mod time_search;
