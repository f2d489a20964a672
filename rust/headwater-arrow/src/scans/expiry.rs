//! Looks up what [`Expiry`] needs to decide whether the start time of a scan names records that have been deleted.

use std::collections::BTreeSet;
use std::ops::Range;

use headwater_client::checkpoint::{Expiry, Loss, Retention};

use super::bound::ScanBound;
use crate::interrupt::Interrupt;
use crate::sources::error::PartitionError;
use crate::sources::{Bounds, TopicSource};

impl ScanBound {
    /// Begins the check of this start against the offsets that the partitions hold; `None` if nothing can be missing.
    ///
    /// A start that also has offsets needs none, because the offsets say what the reader expects.
    pub fn expiry(&self, logs: impl Iterator<Item = (i32, Range<i64>)>) -> Option<Expiry> {
        Expiry::begin(self.time_ms.filter(|_| self.offsets.is_none())?, logs)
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
    let retention = retention.map_err(|error| (expiry.partitions()[0], error))?.unwrap_or(Retention::UNKNOWN);
    let Some(expiry) = expiry.outside(retention) else { return Ok(Vec::new()) };

    let partitions = expiry.partitions();
    let [any_ms, later_ms] = expiry.times_ms();
    let oldest = source.offsets_for_time(&partitions, any_ms, interrupt)?;
    let later = source.offsets_for_time(&partitions, later_ms, interrupt)?;
    let pairs = partitions.into_iter().zip(oldest.into_iter().zip(later));
    let same = BTreeSet::from_iter(pairs.filter(|(_, (oldest, later))| oldest == later).map(|(at, _)| at));
    Ok(expiry.losses(&topic, |partition| same.contains(&partition)))
}
