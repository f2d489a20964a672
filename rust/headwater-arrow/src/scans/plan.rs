//! What a scan reads: partitions, offsets, times, columns and batch sizes.

use std::ops::RangeInclusive;
use std::sync::Arc;

use headwater_client::checkpoint::OnDataLoss;

use super::bound::ScanBound;
use super::extent::Extent;
use crate::interrupt::{Interrupt, Uninterrupted};
use crate::sources::topic_state::Needs;
use crate::tables::decoder::BatchLimits;
use crate::tables::projection::{BytesLayout, Projection};

/// A scan: which records, as which columns, in batches of which size. Cheap to clone.
#[derive(Clone)]
pub struct ScanPlan {
    /// The columns (default: all, `Binary`).
    pub projection: Projection,
    /// Where to start (default: at the first retained record).
    pub start: ScanBound,
    /// Where to end, exclusive (default: after the last record that is visible when the scan begins).
    pub end: ScanBound,
    /// The partitions to read, in this order (default: all sources).
    pub partitions: Option<Vec<i32>>,
    /// The losses that only cause a warning (default: none).
    pub on_data_loss: OnDataLoss,
    /// What to look for if the topic is compacted and `start` has a topic id (default: nothing).
    pub needs: Option<Needs>,
    /// The extent of an earlier scan with these bounds, to read the same records again (default: look it up).
    pub extent: Option<Arc<Extent>>,
    /// Size of the Arrow batches (default: 64 Ki rows, 64 MiB).
    pub limits: BatchLimits,
    /// Bytes to read at once. 0, the default, chooses by layout: 1 MiB for `Binary`, which copies, and 8 MiB for
    /// `View`, which points into the read bytes.
    pub read_size: usize,
    /// Checked between batches (default: never interrupts).
    pub interrupt: Arc<dyn Interrupt>,
}

impl Default for ScanPlan {
    fn default() -> ScanPlan {
        ScanPlan {
            projection: Projection::all(BytesLayout::Binary),
            start: ScanBound::default(),
            end: ScanBound::default(),
            partitions: None,
            on_data_loss: OnDataLoss::FAIL,
            needs: None,
            extent: None,
            limits: BatchLimits::default(),
            read_size: 0,
            interrupt: Arc::new(Uninterrupted),
        }
    }
}

impl ScanPlan {
    pub(crate) fn read_size(&self) -> usize {
        match (self.read_size, self.projection.layout()) {
            (0, BytesLayout::Binary) => 1 << 20,
            (0, BytesLayout::View) => 8 << 20,
            (size, _) => size,
        }
    }

    /// Returns the timestamps of the records to read, in ms.
    pub fn times(&self) -> RangeInclusive<i64> {
        let last = self.end.time_ms.map_or(i64::MAX, |end| end.saturating_sub(1));
        self.start.time_ms.unwrap_or(i64::MIN)..=last
    }

    /// Returns a plan for all records of the topic; `None` if this is one.
    pub fn whole_topic(&self) -> Option<ScanPlan> {
        let whole =
            ScanPlan { interrupt: self.interrupt.clone(), limits: self.limits, ..ScanPlan::default() };
        (self.start != whole.start || self.end != whole.end || self.partitions.is_some()).then_some(whole)
    }
}
