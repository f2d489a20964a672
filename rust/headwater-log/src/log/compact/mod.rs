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
//! markers that are older than `delete.retention.ms` and that every replica has. Offsets never change. The new file
//! replaces the old one in a single rename ([`replace`]), so a crash leaves either the old or the new version.
//!
//! Readers continue where they were. The leader tells its followers up to which offset every replica has the records.
//!
//! Deliberately absent: merging small segments, and removing abort markers, because their entries in the transaction
//! index would have to be removed in the same atomic step.

mod files;
mod filter;
mod keys;
mod replace;

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use filter::SegmentFilter;
use headwater_record::{BatchError, BatchHeader, BatchView, DecompressBuffer, FilterError};
use keys::OffsetMap;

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
    /// Number of bytes removed.
    pub bytes: u64,
}

/// The input of a pass, fixed when it begins.
struct Scope {
    /// Segments that are sealed, flushed and below the last stable offset, oldest first.
    segments: Vec<Arc<Segment>>,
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
        let ranges = self.0.get(&header.producer_id).filter(|_| header.is_transactional());
        ranges.is_some_and(|ranges| {
            let next = ranges.partition_point(|range| *range.end() < header.base_offset);
            ranges.get(next).is_some_and(|range| range.contains(&header.base_offset))
        })
    }
}

impl Log {
    /// Compacts the log if its cleanup policy has `compact` and enough records are new. One pass handles about
    /// `keys_max` keys; the next pass continues from there. Blocks for as long as it takes to read the log, but does
    /// not block appends, reads and flushes.
    ///
    /// # Errors
    /// [`StorageError`]. A log with known [damage](Log::damage) is not compacted.
    pub fn compact(&self, now_ms: i64, keys_max: usize) -> Result<Compacted, StorageError> {
        let _compaction_guard = self.0.compacting.lock();
        self.check_not_closing()?;
        if !self.damage().is_empty() {
            return Ok(Compacted::default());
        }
        let generation = self.0.generation();
        let compacted = self.compact_locked(now_ms, keys_max);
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
        self.0.replicated.store(offset, Ordering::Relaxed);
    }

    /// Returns the last value of [`Log::set_replicated_offset`].
    pub fn replicated_offset(&self) -> i64 {
        self.0.replicated.load(Ordering::Relaxed)
    }

    /// Returns the offset below which tombstones or markers may be missing; 0 if none are. A copy of the log that ends
    /// below it cannot be continued from this one.
    pub fn forgotten(&self) -> i64 {
        self.0.forgotten.load(Ordering::Relaxed)
    }

    /// Raises [`Log::forgotten`], at most to the log end, for records that were copied from a log with this value.
    pub fn inherit_forgotten(&self, offset: i64) {
        self.0.forgotten.fetch_max(offset.min(self.log_end()), Ordering::Relaxed);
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

    fn compact_locked(&self, now_ms: i64, keys_max: usize) -> Result<Compacted, StorageError> {
        let Some(scope) = self.compactable(now_ms)? else { return Ok(Compacted::default()) };
        let newest = OffsetMap::read(self, &scope, keys_max)?;
        let mut filter = SegmentFilter::new(self, &scope, &newest, now_ms)?;
        let (mut compacted, mut persisted) = (Compacted::default(), 0);
        let is_known = |segment: &&Arc<Segment>| segment.base_offset() < newest.mapped_to();
        for segment in scope.segments.iter().take_while(is_known) {
            let Some(filtered) = filter.filter_segment(self, segment)? else { continue };
            let size = filtered.size();
            if filter.forgotten() > persisted {
                // Durably record up to which offset tombstones and markers are removed, before removing them.
                self.inherit_forgotten(filter.forgotten());
                self.0.context.persist_offsets()?;
                persisted = filter.forgotten();
            }
            if !self.replace(segment, filtered, scope.generation)? {
                // The log was truncated or the segment deleted meanwhile. The next pass handles the rest.
                return Ok(compacted);
            }
            compacted.segments += 1;
            compacted.bytes += segment.size().saturating_sub(size);
        }
        let _flush_guard = self.0.lock_flushing();
        if self.0.published().generation == scope.generation {
            self.0.cleaned.fetch_max(newest.mapped_to(), Ordering::Relaxed);
            self.0.context.persist_offsets()?;
        }
        Ok(compacted)
    }

    /// Returns what to compact, if there is enough.
    fn compactable(&self, now_ms: i64) -> Result<Option<Scope>, StorageError> {
        let config = self.0.config.load();
        if !config.cleanup_policy.compact {
            return Ok(None);
        }
        let published = self.0.published();
        if published.high_watermark < self.0.reloaded_to.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let decided = published.progress().last_stable.min(published.synced);
        let all = self.0.segments.load();
        let next_base = |index: usize| all.get(index + 1).map(|next| next.base_offset());
        let is_compactable = |index: &usize| {
            let newest = all[*index].indexes().max_timestamp;
            next_base(*index).is_some_and(|next| next <= decided)
                && (config.min_compaction_lag_ms == 0
                    || now_ms.saturating_sub(newest) >= config.min_compaction_lag_ms)
        };
        let count = (0..all.len()).take_while(is_compactable).count();
        let dirty_from = self.0.cleaned.load(Ordering::Relaxed).max(published.log_start);
        let is_clean = |index: &usize| next_base(*index).is_some_and(|next| next <= dirty_from);
        let (clean, dirty) = all[..count].split_at((0..count).take_while(is_clean).count());
        let size = |segments: &[Arc<Segment>]| segments.iter().map(|one| one.size()).sum::<u64>();
        let Some(oldest) = dirty.first() else { return Ok(None) };
        let ratio = size(dirty) as f64 / (size(dirty) + size(clean)).max(1) as f64;
        if ratio < config.min_cleanable_dirty_ratio
            && !self.is_overdue(oldest, now_ms, config.max_compaction_lag_ms)?
        {
            return Ok(None);
        }
        let aborted = self.aborted(&all)?;
        Ok(Some(Scope {
            segments: all[..count].to_vec(),
            dirty_from,
            aborted,
            decompressed_size_max: config.decompressed_size_max,
            generation: published.generation,
        }))
    }

    /// Returns whether the segment's first batch is older than `max.compaction.lag.ms`.
    fn is_overdue(&self, segment: &Segment, now_ms: i64, lag_max_ms: i64) -> Result<bool, StorageError> {
        if lag_max_ms == i64::MAX {
            return Ok(false);
        }
        let file = segment.log_file(&self.0.context)?;
        let first =
            Walk::new(&*file, 0, segment.size()).next().map_err(|error| segment.walk_failed(error))?;
        Ok(first.is_some_and(|first| now_ms.saturating_sub(first.header.max_timestamp) > lag_max_ms))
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
    let (mut bytes, mut buffer) = (Vec::new(), DecompressBuffer::new());
    let next_base = log.0.bases().into_iter().find(|base| *base > segment.base_offset());
    let (mut offsets, epochs) = (segment.base_offset()..next_base.unwrap_or(i64::MAX), log.0.epochs());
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
    /// Its checksum is correct, so it was copied like this. That is no damage: all replicas have the same bytes.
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
