//! The durable state of one partition in a share group.
//!
//! These types are stored and sent with postcard, so their fields and variants must keep their order.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::shard::Partition;

/// The most unfinished records of a partition, even if an acquisition is rounded up to the end of a huge batch. It keeps
/// the stored state below 600 KiB.
pub const UNFINISHED_MAX: i64 = 20_000;
/// The most entries of [`Progress::redriven`]. There is one, unless the dead-letter topic has changed.
pub(super) const REDRIVE_SOURCES_MAX: usize = 4;

/// Why a record is archived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// A member has rejected it.
    Rejected,
    /// Its last delivery has failed.
    DeliveryLimit,
}

/// What an unfinished record waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pending {
    /// A fetch.
    Delivery,
    /// The end of its back-off, in milliseconds since 1970.
    Backoff(i64),
    /// The acknowledgement of this [member](super::Holder::member).
    Member(u32),
    /// Its dead letter.
    Letter(Cause),
}

/// The numbers of records that were finished without being accepted, since the offsets were last reset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenUp {
    /// With a dead letter, and not sent back.
    pub dead_letters: u64,
    /// Rejected or out of deliveries, without a dead letter.
    pub dropped: u64,
    /// Removed by retention or compaction.
    pub removed: u64,
    /// When one of these numbers last rose, in milliseconds since 1970.
    pub last_at_ms: i64,
}

impl GivenUp {
    pub(super) fn add_removed(&mut self, now_ms: i64, count: u64) {
        if count > 0 {
            self.removed = self.removed.saturating_add(count);
            self.last_at_ms = now_ms;
        }
    }
}

/// Consecutive records that were acquired, but are neither accepted nor archived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unfinished {
    /// Their offsets.
    pub offsets: Range<i64>,
    /// How many deliveries of each have failed.
    pub failures: i16,
    /// Whether the last one has ended with a lost session or an expired lock.
    pub has_crashed: bool,
    /// What they wait for.
    pub pending: Pending,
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
    /// The records that the group has given up.
    pub given_up: GivenUp,
    /// The offset of the last letter that a redrive has handled, by partition of the dead-letter topic.
    pub redriven: Vec<(Partition, i64)>,
}

impl Progress {
    /// Returns the progress of a group that starts at `offset`.
    pub fn at(offset: i64) -> Self {
        Progress {
            next_offset: offset,
            last_epoch: -1,
            unfinished: Vec::new(),
            given_up: GivenUp::default(),
            redriven: Vec::new(),
        }
    }

    /// Returns the offset of the oldest record that is not finished.
    pub fn start_offset(&self) -> i64 {
        self.unfinished.first().map_or(self.next_offset, |first| first.offsets.start)
    }

    /// Returns the number of unfinished records.
    pub fn unfinished_count(&self) -> i64 {
        self.unfinished.iter().map(|range| range.offsets.end - range.offsets.start).sum()
    }

    /// Returns the number of these offsets that are unfinished or were never acquired (KIP-1226).
    pub fn lag(&self, within: Range<i64>) -> i64 {
        let open = self.unfinished.iter().map(|range| range.offsets.clone());
        let open = open.chain(std::iter::once(self.next_offset..i64::MAX));
        open.map(|open| open.end.min(within.end).saturating_sub(open.start.max(within.start)).max(0)).sum()
    }

    /// Returns what the group has given up, including the removed records that no fetch has come across yet.
    pub fn given_up_at(&self, now_ms: i64, log_start: i64) -> GivenUp {
        let mut given_up = self.given_up;
        given_up.add_removed(now_ms, self.lag(0..log_start) as u64);
        given_up
    }

    /// Forgets all records from `end` on, because the log has other records at these offsets now.
    pub fn truncate(&mut self, end: i64) {
        self.next_offset = self.next_offset.min(end);
        for range in &mut self.unfinished {
            range.offsets.end = range.offsets.end.min(end);
        }
        self.unfinished.retain(|range| !range.offsets.is_empty());
    }

    /// Returns whether the ranges are in order and within their limits. Check this after decoding.
    pub fn is_valid(&self) -> bool {
        let mut end = 0;
        for Unfinished { offsets, failures, .. } in &self.unfinished {
            if offsets.start < end || offsets.is_empty() || *failures < 0 {
                return false;
            }
            end = offsets.end;
        }
        end <= self.next_offset && self.unfinished_count() <= UNFINISHED_MAX
    }
}
