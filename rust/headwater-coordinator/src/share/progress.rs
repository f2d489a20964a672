//! The durable state of one partition in a share group. Locks are not part of it.
//!
//! These types are stored and sent with postcard, so their fields and variants must keep their order.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The most unfinished records of a partition, even if an acquisition is rounded up to the end of a huge batch. It keeps
/// the stored state below 500 KiB.
pub const UNFINISHED_MAX: i64 = 20_000;

/// Why a record is archived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// A member has rejected it.
    Rejected,
    /// Its last delivery has failed.
    DeliveryLimit,
}

/// Consecutive records that were acquired, but are neither accepted nor archived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unfinished {
    /// Their offsets.
    pub offsets: Range<i64>,
    /// How many deliveries of each have failed.
    pub failures: i16,
    /// Set if they only wait for their dead letters.
    pub archiving: Option<Cause>,
}

/// How far a share group has come in a partition. All records below `next_offset` are finished, except `unfinished`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The first offset that was never acquired.
    pub next_offset: i64,
    /// The leader epoch of the record before it, or -1. It shows a later leader whether the log was truncated.
    pub last_epoch: i32,
    /// In ascending order.
    pub unfinished: Vec<Unfinished>,
}

impl Progress {
    /// Returns the progress of a group that starts at `offset`.
    pub fn at(offset: i64) -> Self {
        Progress { next_offset: offset, last_epoch: -1, unfinished: Vec::new() }
    }

    /// Returns the offset of the oldest record that is not finished.
    pub fn start_offset(&self) -> i64 {
        self.unfinished.first().map_or(self.next_offset, |first| first.offsets.start)
    }

    /// Returns the number of unfinished records.
    pub fn unfinished_count(&self) -> i64 {
        self.unfinished.iter().map(|range| range.offsets.end - range.offsets.start).sum()
    }

    /// Forgets all records from `end` on, because the log has other records at these offsets now.
    pub fn truncate(&mut self, end: i64) {
        self.next_offset = self.next_offset.min(end);
        self.unfinished.retain_mut(|range| {
            range.offsets.end = range.offsets.end.min(end);
            !range.offsets.is_empty()
        });
    }

    /// Returns whether the ranges are in order and within their limits. Check this after decoding.
    pub fn is_valid(&self) -> bool {
        let mut end = 0;
        let is_ordered = self.unfinished.iter().all(|Unfinished { offsets, failures, .. }| {
            std::mem::replace(&mut end, offsets.end) <= offsets.start && !offsets.is_empty() && *failures >= 0
        });
        is_ordered && end <= self.next_offset && self.unfinished_count() <= UNFINISHED_MAX
    }
}
