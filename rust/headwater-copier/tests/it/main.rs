//! Copies between simulated clusters and buckets.

mod backup;
mod mirror;
mod origins;
mod recovery;
mod support;
