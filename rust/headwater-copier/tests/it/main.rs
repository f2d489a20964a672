//! Copies between simulated clusters and buckets.

mod backup;
mod mirror;
mod origins;
mod support;
