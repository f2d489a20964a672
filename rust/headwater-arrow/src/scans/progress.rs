//! Counts how far a pass has come. Showing that is up to the [`super::host::Host`].

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// What a pass does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// Reads some records. It does not know beforehand how many.
    Searching,
    /// Infers the types of all its records.
    Inferring,
    /// Returns rows.
    Reading,
}

/// The counters of a pass. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Counters>);

#[derive(Debug, Default)]
struct Counters {
    offsets: AtomicU64,
    offsets_read: AtomicU64,
    bytes_read: AtomicU64,
}

impl Progress {
    /// Returns the number of offsets that the pass covers.
    pub fn offsets(&self) -> u64 {
        self.0.offsets.load(Relaxed)
    }

    /// Returns how many of them it has read.
    pub fn offsets_read(&self) -> u64 {
        self.0.offsets_read.load(Relaxed)
    }

    /// Returns the size of the stored batches that it has read.
    pub fn bytes_read(&self) -> u64 {
        self.0.bytes_read.load(Relaxed)
    }

    pub(super) fn expect(&self, offsets: u64) {
        self.0.offsets.fetch_add(offsets, Relaxed);
    }

    pub(super) fn advance(&self, offsets: u64, bytes: usize) {
        self.0.offsets_read.fetch_add(offsets, Relaxed);
        self.0.bytes_read.fetch_add(bytes as u64, Relaxed);
    }
}
