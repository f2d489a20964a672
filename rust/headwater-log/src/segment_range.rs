//! Records which segments a log must have, so that a lost file is not mistaken for retention or compaction.
//!
//! The range is the name of an empty file, `headwater-<first>-<last>.segments`. A rename changes it atomically, and
//! also works on a full disk. It promises that the segments with these two base offsets exist, that each segment
//! between them ends where the next one begins, and that everything below `last` is on stable storage.
//!
//! The range grows after a flush has synced a new segment. That rename needs no fsync, because the old name is still
//! true. The range shrinks durably before a segment is removed. Logs of Apache Kafka have no such file, and may have
//! gaps. If Headwater wrote the log and the file is missing, the checkpoints are used to detect lost segments.

use std::path::{Path, PathBuf};

use crate::config::OpenHints;
use crate::descriptors::FileKind;
use crate::error::Damage;
use crate::file_names::file_path;

/// Largest offset range of one follower append, so that it always fits into the relative offsets of a segment. Only a
/// larger jump of offsets leaves a gap between two segments.
pub(crate) const FOLLOWER_SPAN_MAX: i64 = (i32::MAX / 2) as i64;

/// The base offsets of the oldest and the newest segment that must exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentRange {
    pub(crate) first: i64,
    pub(crate) last: i64,
}

impl SegmentRange {
    /// Returns the range of a file with this name.
    pub(crate) fn parse(name: &str) -> Option<SegmentRange> {
        let (first, last) = name.strip_prefix("headwater-")?.strip_suffix(".segments")?.split_once('-')?;
        let range = SegmentRange { first: first.parse().ok()?, last: last.parse().ok()? };
        (range.first <= range.last && range.name() == name).then_some(range)
    }

    /// Returns the range of a folder with these files. If a crash has left several, the smallest range is true.
    pub(crate) fn find<'a>(names: impl Iterator<Item = &'a str>) -> Option<SegmentRange> {
        names.filter_map(SegmentRange::parse).max_by_key(|range| (range.first, -range.last))
    }

    /// Returns the range that the checkpoints imply for a folder with the segments `bases` whose own file is missing.
    pub(crate) fn implied(bases: &[i64], hints: OpenHints) -> Option<SegmentRange> {
        let last = *bases.iter().filter(|base| **base <= hints.recovery_point).max()?;
        if !hints.is_start_exact || hints.log_start >= last {
            return None;
        }
        Some(SegmentRange { first: hints.log_start, last })
    }

    pub(crate) fn path(self, folder: &Path) -> PathBuf {
        folder.join(self.name())
    }

    fn name(self) -> String {
        format!("headwater-{}-{}.segments", self.first, self.last)
    }

    /// Adds what the range proves to the checkpoints, which may be older.
    pub(crate) fn update(self, hints: OpenHints) -> OpenHints {
        let log_start = hints.log_start.max(self.first);
        let recovery_point = hints.recovery_point.max(self.last);
        OpenHints { log_start, recovery_point, ..hints }
    }

    /// Returns the base offsets of the oldest and the newest segment, if they are needed and not among `bases`.
    pub(crate) fn missing_ends(self, bases: &[i64], log_start: i64) -> impl Iterator<Item = i64> {
        let lacks_first = self.first < self.last && bases.first().is_none_or(|first| *first > log_start);
        let lacks_last = !bases.contains(&self.last);
        let first = lacks_first.then_some(self.first);
        let last = lacks_last.then_some(self.last);
        [first, last].into_iter().flatten()
    }

    /// Returns whether records are missing between a segment that ends at `end_offset` and the next one.
    pub(crate) fn is_gap(self, end_offset: i64, next_base: i64, log_start: i64) -> bool {
        (1..=FOLLOWER_SPAN_MAX).contains(&(next_base - end_offset))
            && next_base > log_start
            && next_base <= self.last
    }
}

/// Describes a missing segment.
pub(crate) fn missing_segment(folder: &Path, base: i64) -> Damage {
    let reason = format!("the segment with the records from offset {base} on is missing");
    Damage { file: file_path(folder, base, FileKind::Log), position: 0, reason }
}
