//! Recovery points: log ends and group offsets of a source that belong together.
//! `docs/explanations/recovery-points.md` says what they guarantee, and why.

use serde::{Deserialize, Serialize};

use crate::Mirror;

/// One topic's part of a recovery point. All parts of a point have the same time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryPoint {
    /// When it was taken, in ms since 1970.
    pub time_ms: i64,
    /// Whether it splits no transaction. Otherwise, groups may be behind the results that they wrote.
    pub is_exact: bool,
    /// The partitions that the topic had then, by index.
    pub partitions: Vec<PointPartition>,
    /// The groups that had offsets in the topic.
    pub groups: Vec<PointGroup>,
}

/// What all parts of a recovery point have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointSummary {
    /// See [`RecoveryPoint::time_ms`].
    pub time_ms: i64,
    /// See [`RecoveryPoint::is_exact`].
    pub exact: bool,
}

/// A partition at a recovery point.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointPartition {
    /// The offset after its records.
    pub end: i64,
    /// An offset below which no transaction was open.
    pub stable: i64,
}

/// A group at a recovery point.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointGroup {
    /// Its name; `None` for a user who may not describe it.
    pub name: Option<String>,
    /// Whether the offsets are the start offsets of a share group.
    pub is_share: bool,
    /// Whether the copier does not write these offsets, for example because the group has been used in the target.
    pub is_stopped: bool,
    /// The partition, the offset and its metadata.
    pub offsets: Vec<(i32, i64, String)>,
}

impl RecoveryPoint {
    /// Returns what it has in common with the other parts.
    pub fn summary(&self) -> PointSummary {
        PointSummary { time_ms: self.time_ms, exact: self.is_exact }
    }

    /// Returns the partition with this index. One that was added later was empty.
    pub fn partition(&self, index: usize) -> PointPartition {
        self.partitions.get(index).copied().unwrap_or_default()
    }

    /// Returns the groups whose offsets are not copied.
    pub fn stopped_groups(&self) -> impl Iterator<Item = &PointGroup> {
        self.groups.iter().filter(|group| group.is_stopped)
    }

    /// Returns an estimate of its memory.
    pub fn bytes_in_memory(&self) -> usize {
        let group = |group: &PointGroup| {
            let offsets: usize = group.offsets.iter().map(|one| size_of_val(one) + one.2.len()).sum();
            size_of::<PointGroup>() + group.name.as_ref().map_or(0, String::len) + offsets
        };
        size_of_val(&*self.partitions) + self.groups.iter().map(group).sum::<usize>()
    }
}

impl Mirror {
    /// Returns whether the topic was promoted exactly at a recovery point that splits no transaction.
    pub fn is_exact(&self) -> bool {
        let Some(point) = self.recovery_point.as_ref().filter(|point| point.is_exact) else { return false };
        let ends =
            self.partitions.iter().map(|one| one.promotion.as_ref().map_or(0, |promotion| promotion.end));
        ends.enumerate().all(|(index, end)| end == point.partition(index).end)
    }

    /// Returns the offset below which a partition may be compacted. A later record must not replace an earlier one,
    /// because a promotion at the recovery point may discard or abort it.
    pub fn compaction_limit(&self, index: usize) -> i64 {
        match &self.recovery_point {
            Some(point) if self.state.is_copy() => point.partition(index).stable,
            None if self.state.is_copy() && self.is_continuous => 0,
            _ => i64::MAX,
        }
    }
}
