//! Merging small adjacent segments, so that the number of files depends on the size of a log and not on its age.
//!
//! A merge copies batches without decompressing them, and reads no other segments. It drops only the empty batches that
//! compaction has left and that are no longer needed.
//!
//! As in Kafka, a group must fit into one segment. Unlike in Kafka, a large segment waits until a merge at least
//! doubles it, so that each byte is copied only a few times. And if records expire, only segments of about the same age
//! are merged. Otherwise new records would keep the old ones in their segment alive forever.

use std::ops::Range;
use std::sync::Arc;

use headwater_env::TimeRange;
use headwater_record::BATCH_OVERHEAD;

use super::files::{NewSegment, SegmentWriter};
use super::filter::NeededHeaders;
use super::{Compacted, for_each_batch};
use crate::config::LogConfig;
use crate::error::StorageError;
use crate::log::Log;
use crate::segment::{RELATIVE_OFFSET_MAX, Segment};
use crate::sparse_index::{INDEX_FILE_SIZE_MAX, IndexEntry};
use crate::time_index::TimeEntry;

/// The most segments in one merge. Each needs a file descriptor, and flushes wait while their files are removed.
const GROUP_SEGMENTS_MAX: usize = 16;
/// Segments up to this size are merged however little they grow. Copying them costs less than the fsyncs.
const SMALL_BYTES_MAX: u64 = 256 << 10;
/// `retention.ms` is divided into this many periods. A merge delays the deletion of a record by at most one.
const RETENTION_PERIODS: i64 = 10;

/// The properties of a segment that decide with which others it is merged.
#[derive(Clone, Debug)]
struct Candidate {
    offsets: Range<i64>,
    size: u64,
    newest_ms: i64,
    /// Whether it was compacted completely. A merge with newer records would distort the dirty ratio.
    is_clean: bool,
}

impl Log {
    /// Merges each group of segments, and counts that in `compacted`. Returns whether another round may find more.
    pub(super) fn merge_segments(
        &self,
        now: TimeRange,
        compacted: &mut Compacted,
    ) -> Result<bool, StorageError> {
        let eligible = self.eligible(now);
        // Segments with deleted records must not grow, so that they are removed when the log start passes their end.
        let first = eligible.segments().partition_point(|segment| segment.base_offset() < eligible.log_start);
        let segments = &eligible.all[first..=eligible.count];
        let candidate = |pair: &[Arc<Segment>]| Candidate {
            offsets: pair[0].base_offset()..pair[1].base_offset(),
            size: pair[0].size(),
            newest_ms: pair[0].indexes().newest_ms(),
            is_clean: pair[1].base_offset() <= self.cleaned(),
        };
        let candidates: Vec<_> = segments.windows(2).map(candidate).collect();
        let groups = groups(&candidates, &self.config());
        if groups.is_empty() {
            return Ok(false);
        }
        let snapshots = self.snapshots()?;
        let generation = eligible.generation;
        let groups: Vec<_> = groups.into_iter().map(|group| segments[group].to_vec()).collect();
        // A replaced segment keeps its file descriptor and disk space until it is dropped.
        drop(eligible);
        for group in groups {
            let Some(merged) = self.write_merged(&group)? else { return Ok(false) };
            let removed_bytes = merged.removed_bytes();
            if !self.replace(merged, &snapshots, generation)? {
                return Ok(false);
            }
            compacted.merged += group.len() - 1;
            compacted.bytes += removed_bytes;
        }
        Ok(true)
    }

    fn write_merged<'a>(&'a self, group: &'a [Arc<Segment>]) -> Result<Option<NewSegment<'a>>, StorageError> {
        let mut needed = NeededHeaders::new(self, group)?;
        let cleaned = self.cleaned();
        let mut writer = SegmentWriter::new(self, group);
        writer.begin()?;
        for (index, segment) in group.iter().enumerate() {
            for_each_batch(self, segment, segment.base_offset(), |found, view, _| {
                let header = view.header();
                let is_last = index + 1 == group.len() && found.end() == segment.size();
                // From `cleaned` on, all replicas must have the same batches.
                if needed.includes(header, is_last)
                    || header.record_count != 0
                    || header.base_offset >= cleaned
                {
                    writer.add(view.bytes())?;
                }
                Ok(true)
            })?;
        }
        writer.finish(|_| true)
    }
}

/// Returns the ranges of `candidates` to merge, in order. Each has at least two segments.
fn groups(candidates: &[Candidate], config: &LogConfig) -> Vec<Range<usize>> {
    let mut groups = Vec::new();
    let mut start = 0;
    while start < candidates.len() {
        let length = group_length(&candidates[start..], config);
        if length > 1 {
            groups.push(start..start + length);
        }
        start += length;
    }
    groups
}

/// Returns the length of the longest group that begins with the first candidate; 1 if that stays as it is.
fn group_length(candidates: &[Candidate], config: &LogConfig) -> usize {
    let expires = config.cleanup_policy.delete && config.retention_ms >= 0;
    let period =
        |one: &Candidate| expires.then(|| one.newest_ms / (config.retention_ms / RETENTION_PERIODS).max(1));
    let first = &candidates[0];
    let mut length = 1;
    let mut size = 0;
    let mut largest = 0;
    for (index, next) in candidates.iter().enumerate().take(GROUP_SEGMENTS_MAX) {
        size += next.size;
        largest = largest.max(next.size);
        let fits =
            size <= size_max(config) && next.offsets.end - 1 - first.offsets.start <= RELATIVE_OFFSET_MAX;
        if !fits || next.is_clean != first.is_clean || period(next) != period(first) {
            break;
        }
        if largest <= SMALL_BYTES_MAX || 2 * largest <= size {
            length = index + 1;
        }
    }
    length
}

/// Returns the size up to which a segment stays within `segment.bytes` and `segment.index.bytes`.
fn size_max(config: &LogConfig) -> u64 {
    // The time index has the larger entries, and one more at its end.
    let entries = u64::from(config.segment_index_bytes).min(INDEX_FILE_SIZE_MAX) / TimeEntry::SIZE as u64;
    let bytes_per_entry = u64::from(config.index_interval_bytes).max(BATCH_OVERHEAD as u64);
    u64::from(config.segment_bytes).min(entries.max(1) * bytes_per_entry)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::CleanupPolicy;

    fn config() -> LogConfig {
        LogConfig { cleanup_policy: CleanupPolicy::COMPACT, retention_ms: 20, ..LogConfig::default() }
    }

    /// Returns clean segments of one offset each, one millisecond apart.
    fn sized(sizes: &[u64]) -> Vec<Candidate> {
        let candidate = |(at, size): (i64, &u64)| Candidate {
            offsets: at..at + 1,
            size: *size,
            newest_ms: at,
            is_clean: true,
        };
        (0..).zip(sizes).map(candidate).collect()
    }

    #[test]
    fn each_limit_ends_a_group() {
        assert_eq!(groups(&sized(&[1; 20]), &config()), [0..16, 16..20]);
        let four = sized(&[4096; 4]);
        for config in [
            LogConfig { segment_bytes: 8192, ..config() },
            LogConfig { segment_index_bytes: 24, ..config() },
            LogConfig { cleanup_policy: CleanupPolicy::COMPACT_DELETE, ..config() },
        ] {
            assert_eq!(groups(&four, &config), [0..2, 2..4], "{config:?}");
        }
        let mut dirty = four.clone();
        dirty[2..].iter_mut().for_each(|one| one.is_clean = false);
        assert_eq!(groups(&dirty, &config()), [0..2, 2..4]);
        let mut wide = four;
        for (at, one) in (0..).zip(&mut wide) {
            one.offsets = at << 30..(at + 1) << 30;
        }
        assert_eq!(groups(&wide, &config()), [0..2, 2..4]);
    }

    #[test]
    fn a_growing_log_has_few_segments_and_copies_each_byte_a_few_times() {
        let patterns: [fn(u64) -> u64; 3] =
            [|_| 200_000, |roll| 400_000 - 50 * roll, |roll| roll * 7919 % 400 * 1000];
        for size_of in patterns {
            let mut sizes = Vec::new();
            let mut copied = 0;
            for roll in 0..4000 {
                sizes.push(size_of(roll));
                while let Some(group) = groups(&sized(&sizes), &config()).pop() {
                    let size: u64 = sizes[group.clone()].iter().sum();
                    sizes.splice(group, [size]);
                    copied += size;
                }
                assert!(sizes.len() <= 16, "{sizes:?}");
            }
            assert!(copied <= 13 * sizes.iter().sum::<u64>(), "{copied} bytes for {sizes:?}");
        }
    }
}
