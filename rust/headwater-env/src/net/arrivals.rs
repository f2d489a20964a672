//! Tells a slow connection from one that is stuck.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts how often data has arrived on a connection, even if it was only a part of a frame. Clones share the count.
#[derive(Debug, Clone, Default)]
pub struct Arrivals(Arc<AtomicU64>);

impl Arrivals {
    /// Records that data has arrived.
    pub fn note(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns a number that changes when data arrives.
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
