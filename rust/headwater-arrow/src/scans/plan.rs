//! What a scan reads: partitions, offsets, times, keys, columns and batch sizes.

use std::ops::RangeInclusive;
use std::sync::Arc;

use headwater_client::checkpoint::OnDataLoss;

use super::bound::ScanBound;
use super::extent::Extent;
use super::progress::Progress;
use crate::interrupt::{Interrupt, Uninterrupted};
use crate::pool::Pool;
use crate::sources::topic_state::Needs;
use crate::tables::decoder::{BatchLimits, Decoder};
use crate::tables::key_set::KeySet;
use crate::tables::projection::{BytesLayout, Projection};
use crate::tables::selector::Selector;

/// A scan: which records, as which columns, in batches of which size. Cheap to clone.
#[derive(Clone)]
pub struct ScanPlan {
    /// The columns (default: all, `Binary`).
    pub projection: Projection,
    /// Where to start (default: at the first retained record).
    pub start: ScanBound,
    /// Where to end, exclusive (default: after the last record that is visible when the scan begins).
    pub end: ScanBound,
    /// The partitions to read, in this order (default: all).
    pub partitions: Option<Vec<i32>>,
    /// The keys of the records to read (default: all).
    pub keys: Option<KeySet>,
    /// The search and the filter that the records must match (default: none).
    pub selector: Option<Selector>,
    /// How far a record's timestamp can be behind that of an earlier record of its partition, in ms. With it, an end
    /// time ends the read (default: any distance).
    pub grace_ms: Option<i64>,
    /// The losses that only cause a warning (default: none).
    pub on_data_loss: OnDataLoss,
    /// Which records count as lost if compaction has removed them after the checkpoint in `start` (default: none).
    pub needs: Option<Needs>,
    /// The extent of an earlier scan with these bounds, to read the same records again (default: look it up).
    pub extent: Option<Arc<Extent>>,
    /// Size of the Arrow batches (default: 64 Ki rows, 64 MiB).
    pub limits: BatchLimits,
    /// The stored bytes that one thread decodes at a time; fewer if they are compressed (default: 4 MiB).
    pub piece_bytes: usize,
    /// The threads (default: only the calling one).
    pub pool: Pool,
    /// Checked between batches (default: never interrupts).
    pub interrupt: Arc<dyn Interrupt>,
    /// Receives how far the pass has come.
    pub progress: Progress,
}

/// What selects the records of a pass within its offsets.
pub(super) type RecordFilter = (RangeInclusive<i64>, Option<KeySet>, Option<Selector>);

impl Default for ScanPlan {
    fn default() -> ScanPlan {
        ScanPlan {
            projection: Projection::all(BytesLayout::Binary),
            start: ScanBound::default(),
            end: ScanBound::default(),
            partitions: None,
            keys: None,
            selector: None,
            grace_ms: None,
            on_data_loss: OnDataLoss::FAIL,
            needs: None,
            extent: None,
            limits: BatchLimits::default(),
            piece_bytes: 4 << 20,
            pool: Pool::default(),
            interrupt: Arc::new(Uninterrupted),
            progress: Progress::default(),
        }
    }
}

impl ScanPlan {
    /// Returns the timestamps of the records to read, in ms.
    pub fn times(&self) -> RangeInclusive<i64> {
        let last = self.end.time_ms.map_or(i64::MAX, |end| end.saturating_sub(1));
        self.start.time_ms.unwrap_or(i64::MIN)..=last
    }

    pub(super) fn filter(&self) -> RecordFilter {
        (self.times(), self.keys.clone(), self.selector.clone())
    }

    /// Returns whether the keys or the contents of the records decide which of them it reads.
    pub(super) fn is_selective(&self) -> bool {
        self.keys.is_some() || self.selector.is_some()
    }

    /// Returns a decoder for the records of the plan.
    pub(super) fn decoder(&self, projection: Projection, limits: BatchLimits) -> Decoder {
        Decoder::new(projection, limits)
            .with_times(self.times())
            .with_keys(self.keys.clone())
            .with_selector(self.selector.as_ref())
    }

    /// Returns a plan for all records of the topic; `None` if this is one.
    pub fn whole_topic(&self) -> Option<ScanPlan> {
        let whole = self.without_bounds();
        let is_bounded = self.start != whole.start || self.end != whole.end;
        (is_bounded || self.partitions.is_some() || self.is_selective()).then_some(whole)
    }

    /// Returns a plan that reads in the same way, but selects all records.
    pub(super) fn without_bounds(&self) -> ScanPlan {
        ScanPlan {
            interrupt: self.interrupt.clone(),
            pool: self.pool.clone(),
            limits: self.limits,
            piece_bytes: self.piece_bytes,
            ..ScanPlan::default()
        }
    }
}
