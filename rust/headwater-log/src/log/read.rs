//! Reading: finds the range of bytes for an offset.
//!
//! A read copies the published offsets and the list of segments, looks up the offset in the index, and returns a file,
//! a position and a length. It only takes the state lock if it checks batches, to copy the leader epochs. One read never
//! crosses a segment boundary.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use headwater_env::DiskFile;
use headwater_record::{AbortedTransaction, BatchHeader, RecordId};

use super::{Inner, Log, Published};
use crate::buffered::Buffered;
use crate::descriptors::FileKind;
use crate::error::{ReadError, StorageError};
use crate::scan::{Found, Walk, check_batch};
use crate::segment::Segment;
use crate::types::{Isolation, Slice};

/// Maximum number of aborted transactions that one read returns (16 MiB).
///
/// A fetch of a few MiB cannot reach this, since each transaction has a marker batch of 78 bytes.
const ABORTED_MAX: usize = 1 << 20;

type SegmentList = arc_swap::Guard<Arc<Vec<Arc<Segment>>>>;

/// The cached position of a visibility bound. Consumers at the end of the log request the same bound repeatedly.
#[derive(Clone, Copy, Debug)]
pub(super) struct BoundPosition {
    offset: i64,
    segment: u64,
    generation: u64,
    position: u64,
}

impl Log {
    /// Returns up to `max_bytes` of batches, starting with the one that contains `offset` and ending at the bound of
    /// `isolation`. The slice is empty if there is nothing to read yet.
    ///
    /// If the first batch is larger than `max_bytes`, it is returned completely with `at_least_one`, and the slice is
    /// empty without it (KIP-74). Batches that compaction has emptied are skipped for consumers, because librdkafka
    /// interprets a response without records as a byte limit that is too low. The call reads a few KiB and may run on
    /// an async thread; the first read of data from an earlier process also checks its CRCs.
    ///
    /// # Errors
    /// [`ReadError::OffsetOutOfRange`] with the bounds, or [`StorageError::Damaged`], which [`Log::damage`] then reports.
    pub fn read(
        &self,
        offset: i64,
        max_bytes: u64,
        at_least_one: bool,
        isolation: Isolation,
    ) -> Result<Slice, ReadError> {
        self.0.check_open()?;
        let generation = self.0.generation();
        let outcome = self.0.read(offset, max_bytes, at_least_one, isolation);
        if let Err(ReadError::Storage(error)) = &outcome {
            self.0.note_damage(error, generation);
        }
        outcome
    }

    /// Identifies the last record before `end` in the batch that ends there, committed or not.
    ///
    /// # Errors
    /// [`StorageError`].
    pub fn record_before(&self, end: i64) -> Result<Option<RecordId>, StorageError> {
        let (slice, _) = match self.read_whole_batches(end - 1, 1, Isolation::LogEnd) {
            Ok(found) => found,
            Err(ReadError::Storage(error)) => return Err(error),
            Err(ReadError::OffsetOutOfRange { .. }) => return Ok(None),
        };
        let mut bytes = Vec::new();
        slice
            .read_into(&mut bytes)
            .map_err(|error| StorageError::Read { path: slice.path.clone(), error: Arc::new(error) })?;
        Ok(RecordId::last_before(&bytes, end))
    }

    /// Like [`Log::read`], but the slice ends with a whole batch, whose header is returned too. Only the last headers are
    /// read, so a caller can divide a log among threads without reading it. There is no header if the slice is empty.
    ///
    /// # Errors
    /// As for [`Log::read`].
    pub fn read_whole_batches(
        &self,
        offset: i64,
        max_bytes: u64,
        isolation: Isolation,
    ) -> Result<(Slice, Option<BatchHeader>), ReadError> {
        let mut slice = self.read(offset, max_bytes, true, isolation)?;
        let start = slice.position;
        let end = slice.position + slice.length;
        let last_from = |position| {
            let file = slice.file.clone();
            let path = PathBuf::new();
            let rest = Slice { file, path, position, length: end - position, aborted: Vec::new(), ..slice };
            rest.batches().last()
        };
        // The index only saves time, so its errors do not matter here.
        let indexed = self.0.indexed_near_end(&slice).unwrap_or(None);
        let near_end = indexed.filter(|at| (start + 1..end).contains(at));
        let last = near_end.and_then(last_from).or_else(|| last_from(start));
        if let Some(last) = &last {
            slice.length = last.position + last.header.size() as u64 - start;
        }
        Ok((slice, last.map(|last| last.header)))
    }
}

impl Inner {
    /// Returns the position of the last but one indexed batch before the end of `slice`. The last one may be cut off.
    fn indexed_near_end(&self, slice: &Slice) -> Result<Option<u64>, StorageError> {
        let segments = self.view.segments.load();
        let segment = Self::floor(&segments, slice.segment_base).map(|index| &segments[index]);
        let Some((segment, file)) = segment.zip(slice.file.as_ref()) else { return Ok(None) };
        // Compaction may have replaced the segment since the slice was read.
        if !Arc::ptr_eq(file, &segment.log_file(&self.context)?) {
            return Ok(None);
        }
        let before = |position| {
            let next = segment.first_indexed_from(&self.context, position)?;
            segment.position_below(&self.context, next.unwrap_or(i64::MAX))
        };
        let last = before(slice.position + slice.length)?;
        before(last).map(Some)
    }

    /// Returns the offsets and the list of segments of one moment, given a list that was loaded before. An older list
    /// could lack the marker of a transaction below the last stable offset.
    pub(super) fn with_offsets(&self, mut segments: SegmentList) -> (SegmentList, Published) {
        loop {
            let published = self.published();
            let latest = self.view.segments.load();
            if Arc::ptr_eq(&segments, &latest) {
                return (segments, published);
            }
            segments = latest;
        }
    }

    fn read(
        &self,
        offset: i64,
        max_bytes: u64,
        at_least_one: bool,
        isolation: Isolation,
    ) -> Result<Slice, ReadError> {
        let (segments, published) = self.with_offsets(self.view.segments.load());
        let progress = published.progress();
        if offset < progress.log_start || offset > progress.log_end {
            let log_start = progress.log_start;
            let log_end = progress.log_end;
            return Err(ReadError::OffsetOutOfRange { offset, log_start, log_end });
        }
        let bound = match isolation {
            Isolation::LogEnd => progress.log_end,
            Isolation::HighWatermark => progress.high_watermark,
            Isolation::LastStable => progress.last_stable,
        };
        let mut start = None;
        for index in Self::floor(&segments, offset).unwrap_or(0)..segments.len() {
            let segment = &segments[index];
            if offset.max(segment.base_offset()) >= bound {
                break;
            }
            let next_base = segments.get(index + 1).map_or(i64::MAX, |next| next.base_offset());
            let limit = self.limit_of(segment, next_base, bound, &published)?;
            // There is no batch at or after the offset in this segment, so try the next one.
            let Some(first) = segment.locate(&self.context, offset, limit)? else { continue };
            let found = match isolation {
                Isolation::LogEnd => Some(first),
                _ => segment.skip_empty(&self.context, first, limit)?,
            };
            // Return an empty batch only if no records follow. It moves the consumer's position to the end.
            start = Some((index, found.unwrap_or(first), limit));
            if found.is_some() {
                break;
            }
        }
        let Some((index, first, limit)) = start else {
            let last = segments.last().ok_or(StorageError::Closed)?;
            return Ok(self.slice(last, last.size(), 0, bound, &published)?);
        };
        let length = length_of(&first, limit, max_bytes, at_least_one);
        let mut slice = self.slice(&segments[index], first.position, length, bound, &published)?;
        if let Some(file) = &slice.file
            && self.config.load().verify_reads
        {
            let end_offset = segments.get(index + 1).map_or(progress.log_end, |next| next.base_offset());
            let bytes = first.position..first.position + length;
            slice.length = self.verify(&segments[index], file, bytes, end_offset)? - first.position;
        }
        if isolation == Isolation::LastStable {
            slice.aborted = self.aborted(&segments, index, offset, &slice)?;
        }
        Ok(slice)
    }

    fn slice(
        &self,
        segment: &Arc<Segment>,
        position: u64,
        length: u64,
        bound: i64,
        published: &Published,
    ) -> Result<Slice, StorageError> {
        let file = if length > 0 { Some(segment.log_file(&self.context)?) } else { None };
        Ok(Slice {
            file,
            path: segment.path(FileKind::Log),
            position,
            length,
            segment_base: segment.base_offset(),
            sealed: segment.base_offset() != published.active_base,
            bound,
            aborted: Vec::new(),
            progress: published.progress(),
        })
    }

    /// Checks the complete batches in `bytes`, unless they are trusted. Returns the end of the valid bytes.
    ///
    /// # Errors
    /// Damage in the first batch, since nothing can be served then.
    fn verify(
        &self,
        segment: &Segment,
        file: &Arc<DiskFile>,
        bytes: Range<u64>,
        end_offset: i64,
    ) -> Result<u64, StorageError> {
        let mut position = bytes.start;
        let length = bytes.end - bytes.start;
        let rechecks =
            self.context.directory.upgrade().is_some_and(|directory| directory.may_recheck(length));
        if !rechecks {
            // Skip the bytes that are trusted.
            while position < bytes.end
                && let Some(until) = segment.checked_ranges().checked_until(position)
            {
                position = until;
            }
        }
        if position >= bytes.end {
            return Ok(bytes.end);
        }
        let from = position;
        let size = segment.size();
        let epochs = self.epochs();
        let file = Buffered::new(Arc::clone(file), bytes.end - from);
        let mut walk = Walk::new(&file, from, size);
        let mut offset = segment.base_offset();
        let mut buffer = Vec::new();
        let mut check = || {
            // The byte limit may cut off the last batch. The reader ignores the part and fetches the batch again.
            while position < bytes.end
                && let Some(found) = walk.next()?.filter(|found| found.end() <= bytes.end)
            {
                check_batch(&file, &found, size, offset..end_offset, Some(&epochs), &mut buffer)?;
                position = found.end();
                offset = found.header.next_offset();
            }
            Ok(())
        };
        let checked = check();
        segment.checked_ranges().add(from, position);
        match checked {
            Ok(()) => Ok(bytes.end),
            Err(error) if position == bytes.start => Err(segment.walk_failed(error)),
            Err(_) => Ok(position),
        }
    }

    /// Returns how many bytes of the segment are visible.
    fn limit_of(
        &self,
        segment: &Segment,
        next_base: i64,
        bound: i64,
        published: &Published,
    ) -> Result<u64, StorageError> {
        let is_active = segment.base_offset() == published.active_base;
        let size = if is_active { published.active_size } else { segment.size() };
        if bound >= next_base || (is_active && bound == published.log_end) {
            return Ok(size);
        }
        let generation = published.generation;
        let is_same = |known: &&BoundPosition| {
            known.offset == bound && known.segment == segment.id() && known.generation == generation
        };
        if let Some(known) = self.view.bounds.lock().iter().flatten().find(is_same) {
            return Ok(known.position);
        }
        let position = segment.locate(&self.context, bound, size)?.map_or(size, |found| found.position);
        let mut bounds = self.view.bounds.lock();
        bounds.swap(0, 1);
        bounds[0] = Some(BoundPosition { offset: bound, segment: segment.id(), generation, position });
        Ok(position)
    }

    /// Returns the aborted transactions that overlap the slice; see [`crate::transaction_index`].
    pub(super) fn aborted(
        &self,
        segments: &[Arc<Segment>],
        from: usize,
        offset: i64,
        slice: &Slice,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        let searched = segments.iter().skip(from);
        let mut aborted = Vec::new();
        if searched.clone().all(|segment| segment.indexes().aborted.len() == 0) {
            return Ok(aborted);
        }
        let segment = &segments[from];
        let next_base = segments.get(from + 1).map_or(i64::MAX, |next| next.base_offset());
        let slice_end = segment.first_indexed_from(&self.context, slice.position + slice.length)?;
        let upper = slice_end.unwrap_or(next_base).min(slice.bound);
        for block in searched.flat_map(|segment| segment.aborted_blocks(&self.context)) {
            for entry in block? {
                if entry.last_offset >= offset && entry.first_offset < upper && aborted.len() < ABORTED_MAX {
                    let producer_id = entry.producer_id;
                    let first_offset = entry.first_offset;
                    aborted.push(AbortedTransaction { producer_id, first_offset });
                }
                if entry.last_stable >= upper {
                    return Ok(aborted);
                }
            }
        }
        Ok(aborted)
    }
}

/// Returns the number of bytes to return, counted from the first batch.
fn length_of(first: &Found, limit: u64, max_bytes: u64, at_least_one: bool) -> u64 {
    let available = limit - first.position;
    let first_size = first.header.size() as u64;
    match max_bytes < first_size {
        true if at_least_one => available.min(first_size),
        true => 0,
        false => available.min(max_bytes),
    }
}
