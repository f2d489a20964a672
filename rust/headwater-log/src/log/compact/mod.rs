//! Compaction: removes records that a newer record with the same key replaces.
//!
//! ```text
//!   log start ──── already compacted ──── new records, keys read ──── next pass ──── active segment
//!                                         └ newest offset of each key ┘
//!   └───────────── each segment filtered, and replaced if it shrank ──┘
//! ```
//!
//! A pass first reads the keys of records that arrived since the last pass ([`keys`]). Then it filters all segments
//! from the log start ([`filter`]). It drops replaced records, records of aborted transactions, and tombstones and
//! markers that are older than `delete.retention.ms` and that every replica has. Offsets never change. Finally, it
//! merges small segments ([`merge`]), even if there were too few new records to filter. Each new segment replaces the
//! old ones atomically ([`replace`]), so a crash leaves either the old or the new version.
//!
//! Readers continue where they were. The leader tells its followers up to which offset every replica has the records.

mod files;
mod filter;
mod keys;
mod merge;
mod replace;

use std::collections::{BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use filter::SegmentFilter;
use headwater_env::TimeRange;
use headwater_record::{BatchError, BatchHeader, BatchView, DecompressBuffer, FilterError};
use keys::OffsetMap;
pub(super) use replace::Committed;

use super::Log;
use crate::context::read_failed;
use crate::descriptors::FileKind;
use crate::error::{Damage, StorageError};
use crate::scan::{Found, Walk, check_batch, read_batch};
use crate::segment::Segment;

/// The result of a compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compacted {
    /// Number of segments from which records were removed.
    pub segments: usize,
    /// Number of segments that were merged into earlier ones.
    pub merged: usize,
    /// Number of bytes removed.
    pub bytes: u64,
}

/// The segments of a log at one moment, and how many of them compaction may change.
struct Eligible {
    all: Arc<Vec<Arc<Segment>>>,
    /// This many are sealed, synced, below the last stable offset, and older than `min.compaction.lag.ms`.
    count: usize,
    log_start: i64,
    generation: u64,
}

impl Eligible {
    fn segments(&self) -> &[Arc<Segment>] {
        &self.all[..self.count]
    }

    /// Returns the segments. Drop each one as soon as it is replaced, which frees its file descriptor and disk space.
    fn into_segments(self) -> Vec<Arc<Segment>> {
        self.segments().to_vec()
    }
}

/// The input of filtering, fixed when it begins.
struct Scope {
    /// The offsets of the producer snapshots.
    snapshots: BTreeSet<i64>,
    dirty_from: i64,
    aborted: Aborted,
    decompressed_size_max: usize,
    /// Changes when the log is truncated, which invalidates this scope.
    generation: u64,
}

/// The aborted transactions of each producer, from the first offset to the marker, in order.
#[derive(Debug, Default)]
struct Aborted(HashMap<i64, Vec<RangeInclusive<i64>>>);

impl Aborted {
    fn contains(&self, header: &BatchHeader) -> bool {
        if !header.is_transactional() {
            return false;
        }
        let Some(ranges) = self.0.get(&header.producer_id) else { return false };
        let next = ranges.partition_point(|range| *range.end() < header.base_offset);
        ranges.get(next).is_some_and(|range| range.contains(&header.base_offset))
    }
}

impl Log {
    /// If the cleanup policy has `compact`, compacts the log when enough records are new, and merges small segments.
    /// One pass handles about `keys_max` keys; the next pass continues from there. Blocks for as long as it takes to
    /// read the log, but does not block appends and reads. Flushes only wait while files are renamed and removed.
    ///
    /// # Errors
    /// [`StorageError`]. A log with known [damage](Log::damage) is not compacted.
    pub fn compact(&self, now: impl Into<TimeRange>, keys_max: usize) -> Result<Compacted, StorageError> {
        let _compaction_guard = self.0.compaction.lock.lock();
        self.check_not_closing()?;
        if !self.config().cleanup_policy.compact || !self.damage().is_empty() {
            return Ok(Compacted::default());
        }
        let generation = self.0.generation();
        let compacted = self.compact_locked(now.into(), keys_max);
        if let Err(error) = &compacted {
            // If the log was deleted meanwhile, its missing files are not an error.
            self.check_not_closing()?;
            self.0.note_damage(error, generation);
        }
        compacted
    }

    /// Sets the offset below which every replica has all records; 0 when the log is opened. Compaction keeps the
    /// tombstones and markers from there on. A replica that missed one would keep the deleted key, or see the
    /// transaction as open, forever.
    pub fn set_replicated_offset(&self, offset: i64) {
        self.0.compaction.replicated.store(offset, Ordering::Relaxed);
    }

    /// Makes compaction ignore the records from `offset` on, so that they replace no earlier ones. A log has no limit
    /// when it is opened.
    pub fn set_compaction_limit(&self, offset: i64) {
        self.0.compaction.limit.store(offset, Ordering::Relaxed);
    }

    /// Returns the disk space that compaction may need for the copy of one segment.
    pub(crate) fn space_to_compact(&self) -> u64 {
        if !self.config().cleanup_policy.compact {
            return 0;
        }
        self.0.view.segments.load().iter().map(|segment| segment.size()).max().unwrap_or(0)
    }

    /// Returns the last value of [`Log::set_replicated_offset`].
    pub fn replicated_offset(&self) -> i64 {
        self.0.compaction.replicated.load(Ordering::Relaxed)
    }

    /// Returns the offset below which tombstones or markers may be missing; 0 if none are. A copy of the log that ends
    /// below it cannot be continued from this one.
    pub fn forgotten(&self) -> i64 {
        self.0.compaction.forgotten.load(Ordering::Relaxed)
    }

    /// Raises [`Log::forgotten`], at most to the log end, for records that were copied from a log with this value.
    pub fn inherit_forgotten(&self, offset: i64) {
        self.0.compaction.forgotten.fetch_max(offset.min(self.log_end()), Ordering::Relaxed);
    }

    /// Returns an error if compaction should stop: the log is closed or deleted, or its directory is closing.
    fn check_not_closing(&self) -> Result<(), StorageError> {
        self.0.check_open()?;
        let directory = self.0.context.directory.upgrade();
        if directory.is_some_and(|directory| directory.is_closing()) {
            Err(StorageError::Closed)
        } else {
            Ok(())
        }
    }

    fn compact_locked(&self, now: TimeRange, keys_max: usize) -> Result<Compacted, StorageError> {
        let flush_guard = self.0.lock_flushing();
        self.finish_replacement()?;
        drop(flush_guard);
        let mut compacted = self.filter_segments(now, keys_max)?;
        // Each round removes a segment. The limit ends the pass even if new ones keep arriving.
        for _ in 0..self.segment_count() {
            if !self.merge_segments(now, &mut compacted)? {
                break;
            }
        }
        Ok(compacted)
    }

    fn filter_segments(&self, now: TimeRange, keys_max: usize) -> Result<Compacted, StorageError> {
        let eligible = self.eligible(now);
        let Some(scope) = self.compactable(&eligible, now)? else {
            return Ok(Compacted::default());
        };
        let segments = eligible.into_segments();
        let newest = OffsetMap::read(self, &segments, &scope, keys_max)?;
        let mut filter = SegmentFilter::new(self, &segments, &scope, &newest, now)?;
        let mut compacted = Compacted::default();
        let mut persisted = 0;
        let is_known = |segment: &Arc<Segment>| segment.base_offset() < newest.mapped_to();
        for segment in segments.into_iter().take_while(is_known) {
            let Some(filtered) = filter.filter_segment(self, &segment)? else { continue };
            let removed_bytes = filtered.removed_bytes();
            if filter.forgotten() > persisted {
                // Durably record up to which offset tombstones and markers are removed, before removing them.
                self.inherit_forgotten(filter.forgotten());
                self.0.context.persist_offsets()?;
                persisted = filter.forgotten();
            }
            if !self.replace(filtered, &scope.snapshots, scope.generation)? {
                // The log was truncated or the segment deleted meanwhile. The next pass handles the rest.
                return Ok(compacted);
            }
            compacted.segments += 1;
            compacted.bytes += removed_bytes;
        }
        let _flush_guard = self.0.lock_flushing();
        if self.0.published().generation == scope.generation {
            self.0.compaction.cleaned.fetch_max(newest.mapped_to(), Ordering::Relaxed);
            self.0.context.persist_offsets()?;
        }
        Ok(compacted)
    }

    fn eligible(&self, now: TimeRange) -> Eligible {
        let lag_ms = self.config().min_compaction_lag_ms;
        // The recorded range promises that its last segment exists under its name, so that one must not be merged.
        let promised = self.0.integrity.range.lock().map(|range| range.last);
        let state = self.0.state();
        let all = self.0.view.segments.load_full();
        let published = self.0.published();
        // After a crash, the next flush may also write files of segments below the recovery point. Leave those alone.
        let unsynced = state.unsynced.first().map(|segment| segment.base_offset());
        let unwritten = state.unsynced_snapshots.first().map(|(offset, _)| *offset);
        let is_stable_known =
            published.high_watermark >= self.0.compaction.reloaded_to.load(Ordering::Relaxed);
        drop(state);
        let limit = self.0.compaction.limit.load(Ordering::Relaxed);
        let decided = published.progress().last_stable.min(published.synced).min(limit);
        let end = [promised, unsynced, unwritten].into_iter().flatten().fold(decided, i64::min);
        let age_ms =
            |segment: &Segment| segment.age_ms(&self.0.context, segment.indexes().max_timestamp, now);
        let is_eligible = |pair: &&[Arc<Segment>]| {
            pair[1].base_offset() <= end && (lag_ms == 0 || age_ms(&pair[0]) >= lag_ms)
        };
        let count = if is_stable_known { all.windows(2).take_while(is_eligible).count() } else { 0 };
        Eligible { all, count, log_start: published.log_start, generation: published.generation }
    }

    /// Returns what to filter, if there is enough.
    fn compactable(&self, eligible: &Eligible, now: TimeRange) -> Result<Option<Scope>, StorageError> {
        let config = self.config();
        let dirty_from = self.cleaned().max(eligible.log_start);
        let is_clean = |index: &usize| eligible.all[index + 1].base_offset() <= dirty_from;
        let clean_count = (0..eligible.count).take_while(is_clean).count();
        let dirty = &eligible.segments()[clean_count..];
        let Some(oldest) = dirty.first() else { return Ok(None) };
        let ratio = size_of_all(dirty) as f64 / size_of_all(eligible.segments()).max(1) as f64;
        if ratio < config.min_cleanable_dirty_ratio
            && !self.is_overdue(oldest, now, config.max_compaction_lag_ms)?
        {
            return Ok(None);
        }
        let aborted = self.aborted(&eligible.all)?;
        Ok(Some(Scope {
            snapshots: self.snapshots()?,
            dirty_from,
            aborted,
            decompressed_size_max: config.decompressed_size_max,
            generation: eligible.generation,
        }))
    }

    /// Returns whether the segment's first batch is older than `max.compaction.lag.ms`.
    fn is_overdue(&self, segment: &Segment, now: TimeRange, lag_max_ms: i64) -> Result<bool, StorageError> {
        if lag_max_ms == i64::MAX {
            return Ok(false);
        }
        let file = segment.log_file(&self.0.context)?;
        let first =
            Walk::new(&*file, 0, segment.size()).next().map_err(|error| segment.walk_failed(error))?;
        let Some(first) = first else { return Ok(false) };
        Ok(segment.age_ms(&self.0.context, first.header.max_timestamp, now) > lag_max_ms)
    }

    /// Returns the aborted transactions of all segments, because the marker of a transaction may be in a later segment.
    fn aborted(&self, segments: &[Arc<Segment>]) -> Result<Aborted, StorageError> {
        let mut aborted = Aborted::default();
        for block in segments.iter().flat_map(|segment| segment.aborted_blocks(&self.0.context)) {
            for entry in block? {
                aborted.0.entry(entry.producer_id).or_default().push(entry.first_offset..=entry.last_offset);
            }
        }
        Ok(aborted)
    }
}

fn size_of_all(segments: &[Arc<Segment>]) -> u64 {
    segments.iter().map(|segment| segment.size()).sum()
}

/// Calls `visit` for every batch of a segment that reaches `from` or beyond, after checking its CRC. Stops when `visit`
/// returns `false`.
fn for_each_batch(
    log: &Log,
    segment: &Segment,
    from: i64,
    mut visit: impl FnMut(&Found, &BatchView<'_>, &mut DecompressBuffer) -> Result<bool, Failure>,
) -> Result<(), StorageError> {
    let context = &log.0.context;
    let path = || segment.path(FileKind::Log);
    let Some(start) = segment.locate(context, from, segment.size())? else { return Ok(()) };
    let file = segment.log_file(context)?;
    let mut walk = Walk::new(&*file, start.position, segment.size());
    let mut bytes = Vec::new();
    let mut buffer = DecompressBuffer::new();
    let next_base = log.0.bases().into_iter().find(|base| *base > segment.base_offset());
    let mut offsets = segment.base_offset()..next_base.unwrap_or(i64::MAX);
    let epochs = log.0.epochs();
    while let Some(found) = walk.next().map_err(|error| segment.walk_failed(error))? {
        log.check_not_closing()?;
        check_batch(&*file, &found, segment.size(), offsets.clone(), Some(&epochs), &mut bytes)
            .map_err(|error| segment.walk_failed(error))?;
        offsets.start = found.header.next_offset();
        read_batch(&*file, &found, &mut bytes).map_err(|error| read_failed(&path(), error))?;
        let damaged = |reason| Damage { file: path(), position: found.position, reason };
        let view = BatchView::new(&bytes).map_err(|error| damaged(error.to_string()))?;
        match visit(&found, &view, &mut buffer) {
            Ok(true) => {}
            Ok(false) => break,
            Err(Failure::Storage(error)) => return Err(error),
            Err(Failure::Invalid(reason)) => {
                let reason = format!("the batch at offset {} is invalid: {reason}", found.header.base_offset);
                return Err(read_failed(&path(), std::io::Error::other(reason)));
            }
        }
    }
    Ok(())
}

/// Why a batch could not be processed.
enum Failure {
    Storage(StorageError),
    /// The batch has invalid content but a correct checksum, so it was already invalid when it was appended. This is
    /// not damage, because all replicas have the same bytes.
    Invalid(String),
}

impl From<StorageError> for Failure {
    fn from(error: StorageError) -> Failure {
        Failure::Storage(error)
    }
}

impl From<BatchError> for Failure {
    fn from(error: BatchError) -> Failure {
        Failure::Invalid(error.to_string())
    }
}

impl From<FilterError> for Failure {
    fn from(error: FilterError) -> Failure {
        Failure::Invalid(error.to_string())
    }
}
