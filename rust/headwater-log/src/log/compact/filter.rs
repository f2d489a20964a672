//! Filtering a segment: decides which records compaction keeps, and writes them to a new file.

use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use headwater_env::DiskFile;
use headwater_record::{
    BatchHeader, BatchView, DecompressBuffer, Filtered, RecordView, filter_records, without_records,
};

use super::files::CleanedFiles;
use super::keys::OffsetMap;
use super::{Failure, Scope, for_each_batch};
use crate::context::Context;
use crate::descriptors::FileKind;
use crate::error::StorageError;
use crate::log::{Log, marker_of};
use crate::scan::Walk;
use crate::segment::{Indexes, Segment};

/// Size of the write buffer in bytes.
const WRITE_SIZE: usize = 256 << 10;

/// Filters the batches of a log in order, from the log start.
pub(super) struct SegmentFilter<'a> {
    scope: &'a Scope,
    newest: &'a OffsetMap,
    now_ms: i64,
    /// Tombstones and markers that are compacted for the first time are kept until this time.
    horizon_ms: i64,
    /// Every replica has the batches below this offset.
    replicated: i64,
    /// The offset after the last batch that has lost a tombstone or its marker.
    forgotten: Cell<i64>,
    /// Base offsets of the last batch and the last marker of each active producer. They are kept, because producer
    /// state must be recoverable from the log alone.
    last_of_producers: HashSet<i64>,
    /// Producers whose current transaction still has a batch in the log, so its marker must be kept.
    in_transaction: HashSet<i64>,
    /// The leader epoch of the previous batch.
    leader_epoch: Option<i32>,
}

impl<'a> SegmentFilter<'a> {
    pub(super) fn new(
        log: &Log,
        scope: &'a Scope,
        newest: &'a OffsetMap,
        now_ms: i64,
    ) -> Result<Self, StorageError> {
        Ok(SegmentFilter {
            scope,
            newest,
            now_ms,
            horizon_ms: now_ms.saturating_add(log.config().delete_retention_ms),
            replicated: log.replicated_offset(),
            forgotten: Cell::new(0),
            last_of_producers: last_of_producers(log, &scope.segments)?,
            in_transaction: HashSet::new(),
            leader_epoch: None,
        })
    }

    /// Returns the offset below which tombstones or markers were removed so far; 0 if none were.
    pub(super) fn forgotten(&self) -> i64 {
        self.forgotten.get()
    }

    /// Writes a filtered copy of the segment to temporary files. Returns `None` if no record can be removed.
    pub(super) fn filter_segment<'s>(
        &mut self,
        log: &'s Log,
        segment: &'s Segment,
    ) -> Result<Option<FilteredSegment<'s>>, StorageError> {
        let context = &log.0.context;
        let mut target = Target::new(segment, context, log.config().index_interval_bytes);
        for_each_batch(log, segment, segment.base_offset(), |found, view, buffer| {
            let is_last = found.end() == segment.size();
            match self.filter_batch(view, buffer, is_last)? {
                Filtered::Whole => target.add(view.bytes())?,
                Filtered::Part(batch) => {
                    // A batch that was already empty does not change.
                    if batch != view.bytes() {
                        target.begin(found.position)?;
                    }
                    target.add(&batch)?;
                }
                Filtered::Nothing => target.begin(found.position)?,
            }
            Ok(true)
        })?;
        target.finish()
    }

    fn filter_batch(
        &mut self,
        view: &BatchView<'_>,
        buffer: &mut DecompressBuffer,
        is_last: bool,
    ) -> Result<Filtered, Failure> {
        let header = view.header();
        // Batches beyond the known keys are left to the next pass. Their delete horizon is not set yet either, because
        // the records that their tombstones delete are still in the log.
        if header.base_offset >= self.newest.mapped_to() {
            return Ok(Filtered::Whole);
        }
        let epoch = header.partition_leader_epoch;
        let begins_epoch = self.leader_epoch.replace(epoch) != Some(epoch);
        // The last batch stays, so that the segment still ends where the next one begins. The first batch of each
        // leader epoch stays, so that a new replica learns from the copied log where the epochs begin.
        let keeps_header = is_last || begins_epoch || self.last_of_producers.contains(&header.base_offset);
        if header.is_control() {
            return self.filter_marker(view, buffer, keeps_header);
        }
        let filtered = match self.scope.aborted.contains(header) {
            true => Filtered::Nothing,
            false => {
                let keep = |record: &RecordView<'_>| self.keeps(header, record);
                filter_records(view, buffer, self.scope.decompressed_size_max, self.horizon_ms, keep)?
            }
        };
        let filtered = match filtered {
            Filtered::Nothing if keeps_header => Filtered::Part(without_records(header)),
            filtered => filtered,
        };
        if header.is_transactional() && filtered != Filtered::Nothing {
            self.in_transaction.insert(header.producer_id);
        }
        Ok(filtered)
    }

    fn filter_marker(
        &mut self,
        view: &BatchView<'_>,
        buffer: &mut DecompressBuffer,
        keeps_header: bool,
    ) -> Result<Filtered, Failure> {
        let header = view.header();
        let ends_something = self.in_transaction.remove(&header.producer_id);
        let is_commit = marker_of(view)?.is_some_and(|marker| marker.commit);
        if !is_commit || ends_something || keeps_header {
            return Ok(Filtered::Whole);
        }
        if self.forgets(header) {
            return Ok(Filtered::Nothing);
        }
        Ok(filter_records(view, buffer, self.scope.decompressed_size_max, self.horizon_ms, |_| true)?)
    }

    fn keeps(&self, header: &BatchHeader, record: &RecordView<'_>) -> bool {
        // As in Kafka, records without a key are removed from compacted topics.
        let Some(key) = record.key else { return false };
        let is_forgotten = record.value.is_none() && self.forgets(header);
        !is_forgotten && !self.newest.replaces(key, record.offset)
    }

    /// Decides whether the batch's tombstones or marker are removed: if every replica has the batch, and its delete
    /// horizon has passed.
    fn forgets(&self, header: &BatchHeader) -> bool {
        let is_due = header.delete_horizon_ms().is_some_and(|horizon_ms| self.now_ms >= horizon_ms);
        let forgets = is_due && header.next_offset() <= self.replicated;
        if forgets {
            self.forgotten.set(header.next_offset());
        }
        forgets
    }
}

fn last_of_producers(log: &Log, segments: &[Arc<Segment>]) -> Result<HashSet<i64>, StorageError> {
    let remembered: HashSet<i64> = log.producers().iter().map(|producer| producer.producer_id).collect();
    // Key: producer id, and whether the batch is a marker.
    let mut last: HashMap<(i64, bool), i64> = HashMap::new();
    for segment in segments {
        let file = segment.log_file(&log.0.context)?;
        let mut walk = Walk::new(&*file, 0, segment.size());
        while let Some(found) = walk.next().map_err(|error| segment.walk_failed(error))? {
            log.check_not_closing()?;
            let header = &found.header;
            if remembered.contains(&header.producer_id) {
                last.insert((header.producer_id, header.is_control()), header.base_offset);
            }
        }
    }
    Ok(last.into_values().collect())
}

/// The filtered copy of a segment. It has no file until the first difference from the old segment.
struct Target<'a> {
    segment: &'a Segment,
    context: &'a Context,
    interval: u32,
    indexes: Indexes,
    file: Option<(CleanedFiles<'a>, DiskFile)>,
    size: u64,
    pending: Vec<u8>,
}

/// A filtered segment, written and synced under a temporary name.
pub(super) struct FilteredSegment<'a> {
    pub(super) files: CleanedFiles<'a>,
    pub(super) size: u64,
    pub(super) indexes: Indexes,
}

impl FilteredSegment<'_> {
    pub(super) fn size(&self) -> u64 {
        self.size
    }
}

impl<'a> Target<'a> {
    fn new(segment: &'a Segment, context: &'a Context, interval: u32) -> Self {
        let indexes = Indexes::empty(context.env.wall_ms());
        Target { segment, context, interval, indexes, file: None, size: 0, pending: Vec::new() }
    }

    /// Creates the file at the first difference, and copies the old segment up to `position` into it.
    fn begin(&mut self, position: u64) -> Result<(), StorageError> {
        if self.file.is_some() {
            return Ok(());
        }
        let files = CleanedFiles::of(self.segment, self.context);
        let file = files.create(FileKind::Log)?;
        self.file = Some((files, file));
        let old = self.segment.log_file(self.context)?;
        let mut copied = 0;
        let mut buffer = Vec::new();
        while copied < position {
            buffer.resize((position - copied).min(WRITE_SIZE as u64) as usize, 0);
            let read = old.read_exact_at(&mut buffer, copied);
            read.map_err(|error| crate::context::read_failed(&self.segment.path(FileKind::Log), error))?;
            self.write(&buffer, copied)?;
            copied += buffer.len() as u64;
        }
        Ok(())
    }

    fn add(&mut self, batch: &[u8]) -> Result<(), StorageError> {
        // The header is always valid here: the batch was read from the log or has just been built.
        if let Ok(header) = BatchHeader::parse(batch) {
            self.indexes.add_batch(self.segment.base_offset(), self.size, &header, self.interval);
        }
        self.size += batch.len() as u64;
        if self.file.is_some() {
            self.pending.extend_from_slice(batch);
            if self.pending.len() >= WRITE_SIZE {
                self.write_pending()?;
            }
        }
        Ok(())
    }

    fn write_pending(&mut self) -> Result<(), StorageError> {
        let pending = std::mem::take(&mut self.pending);
        self.write(&pending, self.size - pending.len() as u64)?;
        self.pending = pending;
        self.pending.clear();
        Ok(())
    }

    fn write(&self, bytes: &[u8], position: u64) -> Result<(), StorageError> {
        let Some((files, file)) = &self.file else { return Ok(()) };
        file.write_all_at(bytes, position).map_err(|error| files.failed(FileKind::Log, error))
    }

    fn finish(mut self) -> Result<Option<FilteredSegment<'a>>, StorageError> {
        self.write_pending()?;
        self.indexes.add_time_entry(self.segment.base_offset());
        let Some((files, file)) = self.file else { return Ok(None) };
        file.sync().map_err(|error| files.failed(FileKind::Log, error))?;
        Ok(Some(FilteredSegment { files, size: self.size, indexes: self.indexes }))
    }
}
