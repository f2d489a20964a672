//! What the metadata stores about one partition of a mirror. The copier's position is absent: it is the end of the log.

use std::ops::Range;

use headwater_error::Explanation;
use serde::{Deserialize, Serialize};

/// The number of source epochs that are kept. A copier only needs the one at the end of the log.
const EPOCHS_MAX: usize = 64;
/// The number of gaps that are kept apart. Beyond it, the oldest two become one.
const GAPS_MAX: usize = 16;
/// The reason of such a merged gap.
const MERGED: &str = "several gaps";
/// The length to which the reason for a stop or a gap is shortened, in bytes.
const REASON_BYTES_MAX: usize = 1024;
/// The number of aborted transactions that the report of one partition lists.
pub const ABORTED_MAX: usize = 100;

/// One partition of a mirror.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorPartition {
    /// The offset at which the copy began.
    pub start: Option<i64>,
    /// The latest leader epochs of the source, each with its first offset, in order.
    pub epochs: Vec<(i32, i64)>,
    /// When the copier last had all records of the source, in ms since 1970.
    pub caught_up_ms: Option<i64>,
    /// The offset below which the source had removed tombstones when the copier last stored its progress.
    pub forgotten: i64,
    /// The last stored report. The partition's leader may have a newer one.
    pub report: Option<Report>,
    /// Why copying has stopped until an operator decides.
    pub stopped: Option<Stopped>,
    /// The losses that an operator has accepted, oldest first.
    pub gaps: Vec<Gap>,
    /// Whether the first of `gaps` stands for several older ones.
    pub has_merged_gaps: bool,
    /// The offset from which the leader still has to delete all records: 0 for a new copy, or the recovery point.
    pub truncation: Option<i64>,
    /// The leader epoch with which the promotion began. All copied batches have lower ones.
    pub promotion_epoch: i32,
    /// What the promotion has written.
    pub promotion: Option<Promotion>,
}

/// Why the copy of a partition has stopped, as mirrors and backups store it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stopped {
    /// Decides whether the next run tries again.
    pub kind: StopKind,
    /// What went wrong.
    pub message: String,
    /// What to do about it.
    pub hint: Option<String>,
}

/// The kinds of [`Stopped`]. Mirrors store the position of a variant, and backups store its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopKind {
    /// The source removed records before they were copied.
    Removed,
    /// The source may have removed tombstones or transaction markers.
    Tombstones,
    /// Records of the source cannot be read.
    Unreadable,
    /// The source has lost records that the copy has.
    Truncated,
    /// The source topic was deleted and created again.
    Recreated,
    /// The source topic was deleted.
    Deleted,
    /// The target rejects the records.
    Rejected,
}

impl Stopped {
    /// Creates a stop with the message and the hint of `reason`.
    pub fn new(kind: StopKind, reason: &Explanation) -> Self {
        Self { kind, message: reason.message().to_owned(), hint: reason.hint().map(str::to_owned) }
    }

    /// Returns the message and the hint.
    pub fn reason(&self) -> Explanation {
        Explanation::new(self.message.clone(), self.hint.clone())
    }
}

/// What a copier has seen at the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The high watermark of the source.
    pub source_end: i64,
    /// When the report arrived, in ms since 1970.
    pub time_ms: i64,
}

/// Offsets at which the copy may lack records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The offsets.
    pub offsets: Range<i64>,
    /// Why they could not be copied.
    pub reason: String,
}

/// What a promotion has written to a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    /// The offset after the copied records.
    pub end: i64,
    /// The offset of the barrier. New records follow it.
    pub barrier: i64,
    /// The number of transactions that were aborted.
    pub aborted_count: usize,
    /// The first [`ABORTED_MAX`] of them.
    pub aborted: Vec<Aborted>,
}

/// A transaction that was open when its partition was promoted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aborted {
    /// The producer's id in the source cluster.
    pub producer_id: i64,
    /// The offset of its first record.
    pub first_offset: i64,
}

/// A change of one partition of a mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartitionChange {
    /// Sets where the copy begins.
    Begin {
        /// The first offset.
        start: i64,
    },
    /// Stores a leader epoch of the source, before its first batch is appended.
    Epoch {
        /// The epoch.
        epoch: i32,
        /// Its first offset. Stored epochs from there on are replaced.
        offset: i64,
    },
    /// Stores what the next copier and the next leader must know.
    Progress {
        /// See [`Report::source_end`].
        source_end: i64,
        /// See [`MirrorPartition::caught_up_ms`]; `None` keeps the stored time.
        caught_up_ms: Option<i64>,
        /// See [`MirrorPartition::forgotten`].
        forgotten: i64,
    },
    /// Stops copying.
    Stop(Stopped),
    /// Ends a stop.
    Resume,
    /// Records a gap and ends the stop.
    AcceptGap(Gap),
    /// Deletes all records and all state, so that the partition is copied again.
    Clear,
}

impl MirrorPartition {
    /// Returns the source's epoch of the last record below `end`.
    pub fn epoch_before(&self, end: i64) -> Option<i32> {
        self.epochs.iter().rev().find(|(_, offset)| *offset < end).map(|(epoch, _)| *epoch)
    }

    /// Returns the first offset from `offset` on that must be copied: it is neither below the start nor in a gap.
    pub fn next_needed(&self, offset: i64) -> i64 {
        let mut next = offset.max(self.start.unwrap_or(0));
        for gap in &self.gaps {
            if gap.offsets.contains(&next) {
                next = gap.offsets.end;
            }
        }
        next
    }

    /// Returns whether a gap may begin at `offset`.
    pub fn has_gap_from(&self, offset: i64) -> bool {
        if self.has_merged_gaps && self.gaps.first().is_some_and(|merged| merged.offsets.contains(&offset)) {
            return true;
        }
        self.gaps.iter().any(|gap| gap.offsets.start == offset)
    }

    /// Applies a change that arrived at `now_ms`.
    ///
    /// # Errors
    /// What is wrong with the change.
    pub fn apply(&mut self, change: &PartitionChange, now_ms: i64) -> Result<(), &'static str> {
        match *change {
            PartitionChange::Begin { start: ..0 } => return Err("the start is negative"),
            PartitionChange::Begin { start } => self.start = Some(start),
            PartitionChange::Epoch { epoch, offset } => {
                self.epochs.retain(|(_, first)| *first < offset);
                if self.epoch_before(offset) != Some(epoch) {
                    self.epochs.push((epoch, offset));
                }
                self.epochs.drain(..self.epochs.len().saturating_sub(EPOCHS_MAX));
            }
            PartitionChange::Progress { source_end, caught_up_ms, forgotten } => {
                if source_end >= 0 {
                    self.report = Some(Report { source_end, time_ms: now_ms });
                }
                self.caught_up_ms = caught_up_ms.or(self.caught_up_ms);
                self.forgotten = forgotten;
            }
            PartitionChange::Stop(ref stop) => {
                self.stopped = Some(Stopped::new(stop.kind, &stop.reason().map_text(&shortened)))
            }
            PartitionChange::Resume => self.stopped = None,
            PartitionChange::AcceptGap(ref gap) => self.accept(gap)?,
            PartitionChange::Clear => *self = MirrorPartition { truncation: Some(0), ..Default::default() },
        }
        Ok(())
    }

    fn accept(&mut self, Gap { offsets, reason }: &Gap) -> Result<(), &'static str> {
        if offsets.start < 0 || offsets.is_empty() {
            return Err("a gap needs at least one offset, and no negative one");
        }
        if !self.gaps.iter().any(|known| known.offsets == *offsets) {
            self.gaps.push(Gap { offsets: offsets.clone(), reason: shortened(reason) });
        }
        if self.gaps.len() > GAPS_MAX {
            let first = self.gaps.remove(0).offsets;
            let second = self.gaps[0].offsets.clone();
            let offsets = first.start.min(second.start)..first.end.max(second.end);
            self.gaps[0] = Gap { offsets, reason: MERGED.into() };
            self.has_merged_gaps = true;
        }
        self.stopped = None;
        Ok(())
    }

    pub(crate) fn bytes_in_memory(&self) -> usize {
        let stop = self.stopped.iter().flat_map(|stop| stop.hint.iter().chain([&stop.message]));
        let reasons = self.gaps.iter().map(|gap| &gap.reason).chain(stop);
        size_of::<Self>()
            + size_of_val(&*self.epochs)
            + reasons.map(|reason| size_of::<Gap>() + reason.len()).sum::<usize>()
            + self.promotion.as_ref().map_or(0, |promotion| size_of_val(&*promotion.aborted))
    }
}

/// Returns a reason as one line of limited length, because it is shown in terminals and logs.
fn shortened(reason: &str) -> String {
    reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(changes: impl IntoIterator<Item = PartitionChange>) -> MirrorPartition {
        let mut partition = MirrorPartition::default();
        changes.into_iter().for_each(|change| partition.apply(&change, 7).unwrap());
        partition
    }

    #[test]
    fn an_epoch_whose_batch_never_arrived_is_replaced() {
        let epochs = [(3, 0), (3, 5), (4, 10), (6, 10)];
        let partition = after(epochs.map(|(epoch, offset)| PartitionChange::Epoch { epoch, offset }));
        assert_eq!(partition.epochs, [(3, 0), (6, 10)]);
        assert_eq!([0, 10, 11].map(|end| partition.epoch_before(end)), [None, Some(3), Some(6)]);
    }

    #[test]
    fn the_state_is_bounded_and_no_gap_is_forgotten() {
        let partition = after((0..1000).flat_map(|epoch| {
            let offset = i64::from(epoch) * 10;
            let gap = Gap { offsets: offset..offset + 5, reason: "€\n".repeat(500) };
            [PartitionChange::Epoch { epoch, offset }, PartitionChange::AcceptGap(gap)]
        }));
        assert!(partition.bytes_in_memory() < 20_000);
        assert!((0..1000).all(|index| partition.next_needed(index * 10) >= index * 10 + 5));
        assert_eq!(partition.next_needed(9985), 9985);
    }
}
