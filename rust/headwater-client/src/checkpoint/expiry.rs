//! Decides whether a start time names records that have been deleted.
//!
//! Deleted records leave no timestamps behind. So a partition counts as expired if nothing shows that it is complete:
//! it has lost its beginning, and the start precedes both its retention and its oldest record.

use std::ops::Range;

use super::{Loss, LossKind};

/// Which records the settings of a topic keep.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// No record with this timestamp or a later one has expired by its age, in ms.
    pub(crate) since_ms: i64,
    /// Whether records are also deleted when a partition is too large.
    pub(crate) limits_size: bool,
}

impl Retention {
    /// Any record may have expired.
    pub const UNKNOWN: Retention = Retention { since_ms: i64::MAX, limits_size: false };
    pub(crate) const FOREVER: Retention = Retention { since_ms: i64::MIN, limits_size: false };
}

/// The partitions that may lack records from a start time on. Each step rules some out.
#[derive(Debug)]
pub struct Expiry {
    start_ms: i64,
    /// The partitions and the offsets that they hold. Never empty.
    logs: Vec<(i32, Range<i64>)>,
}

impl Expiry {
    /// Begins the check of a start time against the offsets that the partitions hold; `None` if nothing can be missing.
    pub fn begin(start_ms: i64, logs: impl Iterator<Item = (i32, Range<i64>)>) -> Option<Expiry> {
        let logs = Vec::from_iter(logs.filter(|(_, log)| log.start > 0));
        (!logs.is_empty()).then_some(Expiry { start_ms, logs })
    }

    /// Returns the partitions that are not ruled out. There is at least one.
    pub fn partitions(&self) -> Vec<i32> {
        self.logs.iter().map(|(partition, _)| *partition).collect()
    }

    /// Keeps the partitions whose retention does not reach back to the start; `None` if there are none.
    pub fn outside(mut self, retention: Retention) -> Option<Expiry> {
        if self.start_ms >= retention.since_ms {
            // A limit on the size deletes records of any age, but leaves the newest.
            self.logs.retain(|(_, log)| retention.limits_size && !log.is_empty());
        }
        (!self.logs.is_empty()).then_some(self)
    }

    /// Returns the times to look up. They lead to the same offset if the oldest record is newer than the start.
    pub fn times_ms(&self) -> [i64; 2] {
        [0, self.start_ms.saturating_add(1).max(0)]
    }

    /// Returns the loss of each partition for which both [`Expiry::times_ms`] have led to the same result.
    pub fn losses(&self, topic: &str, is_same: impl Fn(i32) -> bool) -> Vec<Loss> {
        let start = jiff::Timestamp::from_millisecond(self.start_ms)
            .map_or_else(|_| format!("@{}", self.start_ms), |time| time.to_string());
        let loss = |(partition, log): &(i32, Range<i64>)| {
            let fate = format!("deleted, and may have had records from {start} on");
            Loss::of_offsets(LossKind::Deleted, topic, *partition, &(0..log.start), &fate)
        };
        self.logs.iter().filter(|(partition, _)| is_same(*partition)).map(loss).collect()
    }
}
