//! Decides whether a start time names records that have been deleted.
//!
//! Deleted records leave no timestamps behind. So a partition counts as expired if nothing shows that it is complete:
//! it has lost its beginning, and the start precedes both its retention and its oldest record.

use std::collections::BTreeSet;
use std::ops::Range;

use headwater_client::checkpoint::{Loss, LossKind};

use super::bound::ScanBound;
use crate::interrupt::Interrupt;
use crate::sources::error::PartitionError;
use crate::sources::topic_state::Retention;
use crate::sources::{Bounds, TopicSource};

/// The partitions that may lack records from a start time on. Each step rules some out.
#[derive(Debug)]
pub struct Expiry {
    start_ms: i64,
    /// The partitions and the offsets that they hold. Never empty.
    logs: Vec<(i32, Range<i64>)>,
}

impl ScanBound {
    /// Begins the check of this start against the offsets that the partitions hold; `None` if nothing can be missing.
    ///
    /// A start that also has offsets needs none, because the offsets say what the reader expects.
    pub fn expiry(&self, logs: impl Iterator<Item = (i32, Range<i64>)>) -> Option<Expiry> {
        let start_ms = self.time_ms.filter(|_| self.offsets.is_none())?;
        let logs = Vec::from_iter(logs.filter(|(_, log)| log.start > 0));
        (!logs.is_empty()).then_some(Expiry { start_ms, logs })
    }
}

impl Expiry {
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

/// Returns what a read from `start` has lost in the partitions `found`. Blocking.
pub(super) fn losses(
    start: &ScanBound,
    source: &mut dyn TopicSource,
    found: &[(i32, Bounds)],
    interrupt: &dyn Interrupt,
) -> Result<Vec<Loss>, PartitionError> {
    let logs = found.iter().map(|(partition, bounds)| (*partition, bounds.start..bounds.high_watermark));
    let Some(expiry) = start.expiry(logs) else { return Ok(Vec::new()) };
    let topic = source.topic().name.clone();
    let retention = source.cluster().map(|cluster| cluster.wait_for_retention(&topic, interrupt)).transpose();
    let retention = retention.map_err(|error| (expiry.logs[0].0, error))?.unwrap_or(Retention::UNKNOWN);
    let Some(expiry) = expiry.outside(retention) else { return Ok(Vec::new()) };

    let partitions = Vec::from_iter(expiry.logs.iter().map(|(partition, _)| *partition));
    let [any_ms, later_ms] = expiry.times_ms();
    let oldest = source.offsets_for_time(&partitions, any_ms, interrupt)?;
    let later = source.offsets_for_time(&partitions, later_ms, interrupt)?;
    let pairs = partitions.into_iter().zip(oldest.into_iter().zip(later));
    let same = BTreeSet::from_iter(pairs.filter(|(_, (oldest, later))| oldest == later).map(|(at, _)| at));
    Ok(expiry.losses(&topic, |partition| same.contains(&partition)))
}
