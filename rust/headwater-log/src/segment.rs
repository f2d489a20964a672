//! One segment: a `.log` file, its indexes, and the state to maintain them.
//!
//! The active segment keeps its file open and its indexes in memory. A sealed and synced segment keeps neither; its
//! files are opened through the directory's descriptor cache.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use headwater_env::crashsafe::{self, TEMPORARY_SUFFIX};
use headwater_env::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use headwater_env::{CLOCK_TOLERANCE_MS, Disk, DiskFile, OpenMode, TimeRange};
use headwater_record::{BatchHeader, NO_TIMESTAMP};

use crate::checked_ranges::CheckedRanges;
use crate::config::LogConfig;
use crate::context::{Context, Counters, open_failed, read_failed};
use crate::descriptors::FileKind;
use crate::error::{Damage, StorageError};
use crate::file_names::{file_path, with_suffix};
use crate::offset_index::OffsetEntry;
use crate::scan::{Found, Walk, WalkError, verify_crc};
use crate::sparse_index::{INDEX_FILE_SIZE_MAX, IndexEntry, SparseIndex};
use crate::time_index::TimeEntry;
use crate::transaction_index::{AbortedEntry, BLOCK_ENTRIES, Checksum, checksums};

/// Largest relative offset an index entry may hold; Kafka reads it as a signed number.
pub(crate) const RELATIVE_OFFSET_MAX: i64 = i32::MAX as i64;

/// Bytes that are copied at once from a removed file.
const RESTORED_BYTES: usize = 1 << 20;

/// Keys of the descriptor cache. Process-wide, so that segments of different logs never share one.
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// One segment of a log.
pub(crate) struct Segment {
    id: u64,
    base_offset: i64,
    folder: Arc<Path>,
    /// Bytes of complete batches. The file is longer during an append, with preallocated zeros, or after a read-only
    /// open with a torn tail.
    size: AtomicU64,
    /// Bytes on stable storage, in the file or in the journal. Only maintained while the segment is active.
    durable: AtomicU64,
    /// Bytes that were synced or written back. Only a hint for background writes.
    written: AtomicU64,
    /// The uptime at which this process has last written the segment, or else opened it.
    changed_at_ms: AtomicI64,
    /// The open file while the segment is active or not yet synced, unless descriptors are scarce.
    pinned: Mutex<Option<Arc<DiskFile>>>,
    /// Whether the files were closed permanently, so that readers must not leave them in the descriptor cache.
    is_released: AtomicBool,
    indexes: RwLock<Indexes>,
    checked_ranges: Mutex<CheckedRanges>,
}

/// The three indexes and the state to maintain them.
#[derive(Debug)]
pub(crate) struct Indexes {
    pub(crate) offsets: SparseIndex<OffsetEntry>,
    pub(crate) times: SparseIndex<TimeEntry>,
    pub(crate) aborted: SparseIndex<AbortedEntry>,
    /// The checksums of `aborted`, once its entries are only in the file.
    sealed_checksums: Vec<Checksum>,
    /// Largest timestamp of all batches, in ms, and the last offset of the first batch with this timestamp.
    pub(crate) max_timestamp: i64,
    pub(crate) max_timestamp_offset: i64,
    /// Largest timestamp of the first batch. The segment's age is measured from it.
    pub(crate) first_timestamp: Option<i64>,
    /// Bytes appended since the last offset entry.
    pub(crate) bytes_since_entry: u64,
    /// When this process opened or created the segment, in ms. Used if there are no timestamps.
    pub(crate) opened_ms: i64,
}

impl Indexes {
    /// Creates the indexes of an empty segment.
    pub(crate) fn empty(opened_ms: i64) -> Indexes {
        Indexes {
            offsets: SparseIndex::active(Vec::new(), 0),
            times: SparseIndex::active(Vec::new(), 0),
            aborted: SparseIndex::active(Vec::new(), 0),
            sealed_checksums: Vec::new(),
            max_timestamp: NO_TIMESTAMP,
            max_timestamp_offset: -1,
            first_timestamp: None,
            bytes_since_entry: 0,
            opened_ms,
        }
    }

    /// Creates the indexes of a segment whose index files are missing or damaged, to be rebuilt from the log.
    pub(crate) fn lost(opened_ms: i64) -> Indexes {
        Indexes {
            offsets: SparseIndex::recovered(Vec::new(), false),
            times: SparseIndex::recovered(Vec::new(), false),
            ..Indexes::empty(opened_ms)
        }
    }

    /// Adds a batch that begins at `position`.
    pub(crate) fn add_batch(&mut self, base_offset: i64, position: u64, header: &BatchHeader, interval: u32) {
        if self.first_timestamp.is_none() {
            self.first_timestamp = Some(header.max_timestamp);
        }
        // A batch that compaction has emptied has no records to find by time.
        if header.max_timestamp > self.max_timestamp && header.record_count != 0 {
            self.max_timestamp = header.max_timestamp;
            self.max_timestamp_offset = header.last_offset();
        }
        if self.bytes_since_entry > u64::from(interval) {
            // Neither cast overflows, because the caller rolls the segment before.
            let relative_offset = (header.last_offset() - base_offset) as u32;
            self.offsets.push(OffsetEntry { relative_offset, position: position as u32 });
            self.add_time_entry(base_offset);
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += header.size() as u64;
    }

    /// Adds the largest timestamp to the time index if it is missing: at every offset entry, at a roll and at a clean
    /// close.
    pub(crate) fn add_time_entry(&mut self, base_offset: i64) {
        let last = self.times.last().map_or(NO_TIMESTAMP, |entry| entry.timestamp);
        if self.max_timestamp > last {
            let relative_offset = (self.max_timestamp_offset - base_offset) as u32;
            self.times.push(TimeEntry { timestamp: self.max_timestamp, relative_offset });
        }
    }

    /// Returns whether an index differs from its file.
    pub(crate) fn has_pending(&self) -> bool {
        self.offsets.has_pending() || self.times.has_pending() || self.aborted.has_pending()
    }

    /// Has the index files written again from their start.
    fn distrust_files(&mut self) {
        self.offsets.distrust_file();
        self.times.distrust_file();
        self.aborted.distrust_file();
    }

    pub(crate) fn aborted_checksums(&self) -> Vec<Checksum> {
        self.aborted.in_memory().map_or_else(|| self.sealed_checksums.clone(), checksums)
    }

    /// Drops the aborted transactions from memory if their file is complete.
    pub(crate) fn seal_aborted(&mut self) {
        self.sealed_checksums = self.aborted_checksums();
        self.aborted.seal();
    }

    /// Returns the time from which retention counts the age of the segment.
    pub(crate) fn newest_ms(&self) -> i64 {
        if self.max_timestamp >= 0 { self.max_timestamp } else { self.opened_ms }
    }

    /// Returns whether an index file has reached its maximum size.
    fn is_full(&self, config: &LogConfig) -> bool {
        let bytes_max = u64::from(config.segment_index_bytes).min(INDEX_FILE_SIZE_MAX) as usize;
        let entries_max = |size: usize| bytes_max / size;
        self.offsets.len() >= entries_max(OffsetEntry::SIZE)
            || self.times.len() + 1 >= entries_max(TimeEntry::SIZE)
    }
}

impl PendingAppend {
    /// Returns whether this append would keep records from being deleted that have expired long before it.
    fn is_fresh_after_expired(&self, config: &LogConfig, newest_ms: i64) -> bool {
        // The minimum keeps a very short retention from giving each batch its own segment.
        let retention_ms = config.retention_ms.max(CLOCK_TOLERANCE_MS.cast_signed());
        let oldest_kept_ms = self.now_ms.saturating_sub(retention_ms);
        config.deletes_by_time()
            && (0..oldest_kept_ms).contains(&newest_ms)
            && self.max_timestamp >= oldest_kept_ms
    }
}

impl Segment {
    /// Creates a segment. Bytes from `own_from` on were written by this process and need no CRC check.
    pub(crate) fn new(
        context: &Context,
        folder: &Arc<Path>,
        base_offset: i64,
        size: u64,
        own_from: u64,
        pinned: Option<Arc<DiskFile>>,
        indexes: Indexes,
    ) -> Segment {
        Segment {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            base_offset,
            folder: Arc::clone(folder),
            size: AtomicU64::new(size),
            durable: AtomicU64::new(0),
            written: AtomicU64::new(0),
            changed_at_ms: AtomicI64::new(context.env.uptime_ms()),
            pinned: Mutex::new(pinned),
            is_released: AtomicBool::new(false),
            indexes: RwLock::new(indexes),
            checked_ranges: Mutex::new(CheckedRanges::new(own_from)),
        }
    }

    /// Creates the files of a new segment. The caller must sync the folder to make them durable.
    pub(crate) fn create(
        context: &Context,
        folder: &Arc<Path>,
        base_offset: i64,
    ) -> Result<Segment, StorageError> {
        let segment = Segment::create_as(context, folder, base_offset, "")?;
        segment.unpin_if_scarce();
        Ok(segment)
    }

    /// Like `create`, but the files have temporary names until [`Segment::move_into_place`], which needs neither space
    /// nor file descriptors.
    pub(crate) fn create_temporary(
        context: &Context,
        folder: &Arc<Path>,
        base_offset: i64,
    ) -> Result<Segment, StorageError> {
        Segment::create_as(context, folder, base_offset, TEMPORARY_SUFFIX)
    }

    fn create_as(
        context: &Context,
        folder: &Arc<Path>,
        base_offset: i64,
        suffix: &str,
    ) -> Result<Segment, StorageError> {
        let create = |kind| {
            let path = with_suffix(file_path(folder, base_offset, kind), suffix);
            let file = context.descriptors.open(&context.env, &path, OpenMode::Truncate);
            file.map_err(|error| context.write_failed(&path, "create", error))
        };
        // The log is created last. Recovery removes index files without a log.
        create(FileKind::OffsetIndex)?;
        create(FileKind::TimeIndex)?;
        let file = Arc::new(create(FileKind::Log)?);
        let indexes = Indexes::empty(context.env.wall_ms());
        Ok(Segment::new(context, folder, base_offset, 0, 0, Some(file), indexes))
    }

    /// Returns the paths that [`Segment::move_into_place`] renames.
    pub(crate) fn temporary_paths(&self) -> impl Iterator<Item = PathBuf> {
        FileKind::ALL.into_iter().map(|kind| with_suffix(self.path(kind), TEMPORARY_SUFFIX))
    }

    /// Gives the files of a segment from [`Segment::create_temporary`] their names. After a failure, the data directory
    /// is offline.
    pub(crate) fn move_into_place(&self, context: &Context) -> Result<(), StorageError> {
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::Log] {
            let from = with_suffix(self.path(kind), TEMPORARY_SUFFIX);
            let to = self.path(kind);
            let renamed = context.env.disk().rename(&from, &to);
            renamed.map_err(|error| context.health.fail(&from, "rename", error))?;
        }
        Ok(())
    }

    pub(crate) fn base_offset(&self) -> i64 {
        self.base_offset
    }

    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    pub(crate) fn set_size(&self, size: u64) {
        self.size.store(size, Ordering::Release);
    }

    pub(crate) fn durable(&self) -> u64 {
        self.durable.load(Ordering::Acquire)
    }

    pub(crate) fn set_durable(&self, bytes: u64) {
        self.durable.store(bytes, Ordering::Release);
    }

    /// Returns the positions that may only be in the page cache.
    pub(crate) fn unwritten(&self) -> Range<u64> {
        self.written.load(Ordering::Relaxed)..self.size()
    }

    pub(crate) fn note_written(&self, end: u64) {
        self.written.fetch_max(end, Ordering::Relaxed);
    }

    pub(crate) fn path(&self, kind: FileKind) -> PathBuf {
        file_path(&self.folder, self.base_offset, kind)
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn indexes(&self) -> RwLockReadGuard<'_, Indexes> {
        self.indexes.read()
    }

    pub(crate) fn indexes_mut(&self) -> RwLockWriteGuard<'_, Indexes> {
        self.indexes.write()
    }

    pub(crate) fn checked_ranges(&self) -> MutexGuard<'_, CheckedRanges> {
        self.checked_ranges.lock()
    }

    /// Returns the log file: the pinned one, or one from the cache.
    pub(crate) fn log_file(&self, context: &Context) -> Result<Arc<DiskFile>, StorageError> {
        if let Some(file) = self.pinned_file() {
            return Ok(file);
        }
        let opened = self.sealed_file(context, FileKind::Log);
        let Some(pinned) = self.pinned_file() else { return opened };
        // Compaction may have replaced or removed the file just before it was opened here. It pins the old file first,
        // so use that one.
        context.descriptors.forget(self.id);
        Ok(pinned)
    }

    pub(crate) fn pinned_file(&self) -> Option<Arc<DiskFile>> {
        self.pinned.lock().clone()
    }

    fn sealed_file(&self, context: &Context, kind: FileKind) -> Result<Arc<DiskFile>, StorageError> {
        let file = context
            .descriptors
            .get(&context.env, self.id, kind, || self.path(kind))
            .map_err(|error| read_failed(&self.path(kind), error))?;
        if self.is_released.load(Ordering::Acquire) {
            context.descriptors.forget(self.id);
        }
        Ok(file)
    }

    /// Opens the log file for writing. It stays open unless descriptors are scarce.
    pub(crate) fn writable_file(&self, context: &Context) -> Result<Arc<DiskFile>, StorageError> {
        self.open_for_writing(context, |file| !file.is_scarce())
    }

    /// Opens the log file for writing and keeps it open, for a change that must not fail halfway.
    pub(crate) fn pin(&self, context: &Context) -> Result<Arc<DiskFile>, StorageError> {
        self.open_for_writing(context, |_| true)
    }

    /// Closes the log file if descriptors are scarce. It is then opened for each use.
    pub(crate) fn unpin_if_scarce(&self) {
        self.pinned.lock().take_if(|file| file.is_scarce());
    }

    fn open_for_writing(
        &self,
        context: &Context,
        keep: impl FnOnce(&DiskFile) -> bool,
    ) -> Result<Arc<DiskFile>, StorageError> {
        let mut pinned = self.pinned.lock();
        if let Some(file) = &*pinned {
            return Ok(Arc::clone(file));
        }
        let path = self.path(FileKind::Log);
        let file = context.descriptors.open(&context.env, &path, OpenMode::ReadWrite);
        let file = Arc::new(file.map_err(|error| open_failed(&path, error))?);
        if keep(&file) {
            *pinned = Some(Arc::clone(&file));
            // Recovery and readers may have opened the file before.
            context.descriptors.forget(self.id);
        }
        Ok(file)
    }

    /// Closes the pinned file and drops the indexes from memory if their files are complete.
    pub(crate) fn unpin(&self) {
        *self.pinned.lock() = None;
        let mut indexes = self.indexes_mut();
        indexes.offsets.seal();
        indexes.times.seal();
        indexes.seal_aborted();
    }

    /// Returns the open log file if another program has removed or replaced it. A program that synchronizes folders does
    /// that when it renames its copy over the original.
    pub(crate) fn removed_file(&self) -> Option<Arc<DiskFile>> {
        self.pinned_file().filter(|file| !file.is_at(&self.path(FileKind::Log)))
    }

    /// Durably writes the [removed file](Segment::removed_file) again, so that its records are not lost when it is
    /// closed. A replacement is kept under another name. Nothing may be appended meanwhile.
    pub(crate) fn restore_if_removed(&self, context: &Context) -> Result<(), StorageError> {
        let Some(removed) = self.removed_file() else { return Ok(()) };
        let disk = context.env.disk();
        let path = self.path(FileKind::Log);
        let exists = |path: &Path| disk.exists(path).map_err(|error| read_failed(path, error));
        context.check_in_place()?;
        if !exists(&self.folder)? {
            let error = io::Error::other("the folder was deleted or moved while it was in use");
            return Err(context.health.fail(&self.folder, "use", error));
        }
        let sync_folder = context.open_folder(&self.folder)?;
        let is_replaced = exists(&path)?;
        let temporary = with_suffix(path.clone(), TEMPORARY_SUFFIX);
        let kept = with_suffix(path.clone(), &format!(".replaced-{:016x}", context.env.random_u64()));
        let restore = || {
            if is_replaced {
                // Copy the replacement instead of renaming it, so that a power failure never leaves the path empty.
                let replacement = disk.open(&path, OpenMode::Read)?;
                copy_start(disk, &replacement, replacement.len()?, &temporary)?;
                crashsafe::rename(disk, &temporary, &kept)?;
            }
            let file = copy_start(disk, &removed, self.size(), &temporary)?;
            disk.rename(&temporary, &path).map(|()| file)
        };
        let file = restore().map_err(|error| {
            // The replacement is still at its path, so the next attempt copies it again.
            disk.remove_file(&temporary).ok();
            disk.remove_file(&kept).ok();
            context.write_failed(&path, "restore", error)
        })?;
        *self.pinned.lock() = Some(Arc::new(file));
        self.indexes_mut().distrust_files();
        tracing::warn!(path = %path.display(), "restored a segment that was removed or replaced while it was open");
        sync_folder()
    }

    /// Closes all files, because the segment is being deleted or closed.
    pub(crate) fn release(&self, context: &Context) {
        self.is_released.store(true, Ordering::Release);
        *self.pinned.lock() = None;
        context.descriptors.forget(self.id);
    }

    pub(crate) fn is_released(&self) -> bool {
        self.is_released.load(Ordering::Acquire)
    }

    /// Notes that records were appended now.
    pub(crate) fn note_append(&self, context: &Context) {
        self.changed_at_ms.store(context.env.uptime_ms(), Ordering::Relaxed);
    }

    /// Returns for how long this process has seen the segment unchanged. Its records are at least that old.
    pub(crate) fn unchanged_ms(&self, context: &Context) -> i64 {
        context.env.uptime_ms() - self.changed_at_ms.load(Ordering::Relaxed)
    }

    /// Returns the age that a record of this segment with `timestamp_ms` has for certain.
    ///
    /// After a jump of the clock, or a night in which the machine was off, `now.earliest_ms` is behind even the newest
    /// timestamps. The monotonic clock then still shows how old they are.
    pub(crate) fn age_ms(&self, context: &Context, timestamp_ms: i64, now: TimeRange) -> i64 {
        let at_least = now.earliest_ms.saturating_sub(timestamp_ms);
        let at_most = now.latest_ms.saturating_sub(timestamp_ms);
        self.unchanged_ms(context).min(at_most).max(at_least)
    }

    /// Returns whether a batch with this last offset fits into the relative offsets of this segment.
    pub(crate) fn can_hold(&self, last_offset: i64) -> bool {
        last_offset - self.base_offset <= RELATIVE_OFFSET_MAX
    }

    /// Returns whether an append has to go to a new segment.
    pub(crate) fn must_roll(&self, config: &LogConfig, append: &PendingAppend) -> bool {
        let size = self.size();
        if size == 0 {
            return false;
        }
        let indexes = self.indexes();
        // As in Kafka, age is measured by batch timestamps if there are any, so that a replayed log rolls at the same
        // places.
        let newest_ms = append.now_ms.max(append.max_timestamp);
        let accepted_ms_max = newest_ms.saturating_add(config.timestamp_after_ms_max);
        let age_ms = match indexes.first_timestamp {
            // A clock was ahead when the segment began. Roll now, because the segment would never get old.
            Some(first) if first > accepted_ms_max => i64::MAX,
            Some(first) if first >= 0 => append.max_timestamp.saturating_sub(first),
            _ => append.now_ms.saturating_sub(indexes.opened_ms),
        };
        size + append.size > u64::from(config.segment_bytes)
            || age_ms > config.segment_ms - self.jitter_ms(config)
            || append.is_fresh_after_expired(config, indexes.max_timestamp)
            || indexes.is_full(config)
            || !self.can_hold(append.last_offset)
    }

    /// Returns how much earlier than `segment.ms` this segment rolls. It is a hash, so it survives a restart.
    fn jitter_ms(&self, config: &LogConfig) -> i64 {
        let Ok(range @ 1..) = u64::try_from(config.segment_jitter_ms.min(config.segment_ms)) else {
            return 0;
        };
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((&self.folder, self.base_offset));
        (hash % range).cast_signed()
    }

    /// Finds the first batch whose last offset is at or above `offset`, within the first `limit` bytes.
    pub(crate) fn locate(
        &self,
        context: &Context,
        offset: i64,
        limit: u64,
    ) -> Result<Option<Found>, StorageError> {
        let relative = offset.saturating_sub(self.base_offset).clamp(0, RELATIVE_OFFSET_MAX) as u32;
        let entry = self.floor_offset(context, relative)?;
        let file = self.log_file(context)?;
        if let Some(entry) = entry {
            let position = u64::from(entry.position);
            let expected = self.base_offset + i64::from(entry.relative_offset);
            let mut walk = Walk::new(&*file, position, limit);
            // If the index is wrong, scan the log from the beginning.
            if let Ok(Some(found)) = walk.next()
                && found.header.last_offset() == expected
            {
                return self.walk_to(&file, walk, Some(found), offset);
            }
            tracing::debug!(segment = %self.path(FileKind::OffsetIndex).display(), position, "index entry does not point to a batch");
        }
        self.walk_to(&file, Walk::new(&*file, 0, limit).starting_at(self.base_offset), None, offset)
    }

    /// Finds the first batch with records at or after `first`, within the first `limit` bytes.
    pub(crate) fn skip_empty(
        &self,
        context: &Context,
        first: Found,
        limit: u64,
    ) -> Result<Option<Found>, StorageError> {
        if first.header.record_count != 0 {
            return Ok(Some(first));
        }
        let file = self.log_file(context)?;
        let mut walk = Walk::new(&*file, first.position, limit);
        while let Some(found) = walk.next().map_err(|error| self.walk_failed(error))? {
            if found.header.record_count != 0 {
                return Ok(Some(found));
            }
            // Report damage in a skipped batch instead of passing over it.
            verify_crc(&*file, &found, &mut Vec::new()).map_err(|error| self.walk_failed(error))?;
        }
        Ok(None)
    }

    fn walk_to(
        &self,
        file: &DiskFile,
        mut walk: Walk<'_, DiskFile>,
        mut found: Option<Found>,
        offset: i64,
    ) -> Result<Option<Found>, StorageError> {
        while found.is_none_or(|found| found.header.last_offset() < offset) {
            let next = walk.next().map_err(|error| self.walk_failed(error))?;
            let Some(next) = next else { return Ok(None) };
            if next.header.base_offset > offset
                && let Some(skipped) = found
            {
                // The offset lies in a gap. Check the CRC of the batch before it, so that a damaged header is not
                // mistaken for compaction.
                verify_crc(file, &skipped, &mut Vec::new()).map_err(|error| self.walk_failed(error))?;
            }
            found = Some(next);
        }
        Ok(found)
    }

    /// Converts an error of a walk over the log file.
    pub(crate) fn walk_failed(&self, error: WalkError) -> StorageError {
        let file = self.path(FileKind::Log);
        match error {
            WalkError::Read(error) => read_failed(&file, error),
            WalkError::Bad { position, reason } => StorageError::Damaged(Damage { file, position, reason }),
        }
    }

    /// Returns the position of the last indexed batch below `offset`; 0 if there is none.
    pub(crate) fn position_below(&self, context: &Context, offset: i64) -> Result<u64, StorageError> {
        let below = offset - 1 - self.base_offset;
        if below < 0 {
            return Ok(0);
        }
        let entry = self.floor_offset(context, below.min(RELATIVE_OFFSET_MAX) as u32)?;
        Ok(entry.map_or(0, |entry| u64::from(entry.position)))
    }

    /// Returns the last offset entry that is not above `relative`.
    fn floor_offset(&self, context: &Context, relative: u32) -> Result<Option<OffsetEntry>, StorageError> {
        let indexes = self.indexes();
        if let Some(found) = indexes.offsets.floor_in_memory(relative) {
            return Ok(found);
        }
        if indexes.offsets.len() == 0 {
            return Ok(None);
        }
        let file = self.sealed_file(context, FileKind::OffsetIndex)?;
        let path = || self.path(FileKind::OffsetIndex);
        indexes.offsets.floor_in_file(&file, relative).map_err(|error| read_failed(&path(), error))
    }

    /// Returns the last offset of the first indexed batch that begins at or after `position`.
    pub(crate) fn first_indexed_from(
        &self,
        context: &Context,
        position: u64,
    ) -> Result<Option<i64>, StorageError> {
        let indexes = self.indexes();
        let at_or_after = |entry: &OffsetEntry| u64::from(entry.position) >= position;
        let found = if let Some(entries) = indexes.offsets.in_memory() {
            let index = entries.partition_point(|entry| !at_or_after(entry));
            entries.get(index).copied()
        } else if indexes.offsets.last().is_some_and(|last| at_or_after(&last)) {
            let file = self.sealed_file(context, FileKind::OffsetIndex)?;
            let path = || self.path(FileKind::OffsetIndex);
            indexes.offsets.first_in_file(&file, at_or_after).map_err(|error| read_failed(&path(), error))?
        } else {
            None
        };
        Ok(found.map(|entry| self.base_offset + i64::from(entry.relative_offset)))
    }

    /// Returns the last time entry that is not above `timestamp`.
    pub(crate) fn floor_time(
        &self,
        context: &Context,
        timestamp: i64,
    ) -> Result<Option<TimeEntry>, StorageError> {
        let indexes = self.indexes();
        if let Some(found) = indexes.times.floor_in_memory(timestamp) {
            return Ok(found);
        }
        if indexes.times.len() == 0 {
            return Ok(None);
        }
        let file = self.sealed_file(context, FileKind::TimeIndex)?;
        let path = || self.path(FileKind::TimeIndex);
        indexes.times.floor_in_file(&file, timestamp).map_err(|error| read_failed(&path(), error))
    }

    /// Returns the entries of the transaction index in blocks. Stop at the first error.
    pub(crate) fn aborted_blocks(
        &self,
        context: &Context,
    ) -> impl Iterator<Item = Result<Vec<AbortedEntry>, StorageError>> {
        let blocks = (0..).map(|number| self.aborted_block(context, number));
        blocks.take_while(|block| !block.as_ref().is_ok_and(Vec::is_empty))
    }

    fn aborted_block(&self, context: &Context, number: usize) -> Result<Vec<AbortedEntry>, StorageError> {
        let indexes = self.indexes();
        let from = number * BLOCK_ENTRIES;
        let to = (from + BLOCK_ENTRIES).min(indexes.aborted.len());
        if from >= to {
            return Ok(Vec::new());
        }
        if let Some(entries) = indexes.aborted.in_memory() {
            return Ok(entries.get(from..to).unwrap_or_default().to_vec());
        }
        let file = self.sealed_file(context, FileKind::TransactionIndex)?;
        let path = || self.path(FileKind::TransactionIndex);
        let block =
            indexes.aborted.read_range(&file, from, to).map_err(|error| read_failed(&path(), error))?;
        if checksums(&block).first() != indexes.sealed_checksums.get(number) {
            let position = (from * AbortedEntry::SIZE) as u64;
            let reason = "CRC mismatch".to_owned();
            return Err(Damage { file: path(), position, reason }.into());
        }
        Ok(block)
    }

    /// Updates the index files. With `finish`, first adds the largest timestamp to the time index.
    pub(crate) fn write_indexes(&self, context: &Context, finish: bool) -> Result<(), StorageError> {
        let mut indexes = self.indexes_mut();
        if finish {
            indexes.add_time_entry(self.base_offset);
        }
        let Indexes { offsets, times, aborted, .. } = &mut *indexes;
        self.write_index(context, FileKind::OffsetIndex, offsets)?;
        self.write_index(context, FileKind::TimeIndex, times)?;
        self.write_index(context, FileKind::TransactionIndex, aborted)
    }

    fn write_index<T: IndexEntry>(
        &self,
        context: &Context,
        kind: FileKind,
        index: &mut SparseIndex<T>,
    ) -> Result<(), StorageError> {
        if !index.has_pending() {
            return Ok(());
        }
        let path = self.path(kind);
        let file = context.env.disk().open(&path, OpenMode::Create);
        file.and_then(|file| index.write_pending(&file))
            .map_err(|error| context.write_failed(&path, "write", error))
    }

    /// Syncs the index files.
    pub(crate) fn sync_indexes(&self, context: &Context) -> Result<(), StorageError> {
        self.sync_file(context, FileKind::OffsetIndex)?;
        self.sync_file(context, FileKind::TimeIndex)?;
        self.sync_aborted(context)
    }

    /// Syncs the transaction index, if there is one, and writes its checksums. Unlike the sparse indexes it cannot be
    /// rebuilt from the segment alone, so it must be complete up to the recovery point.
    fn sync_aborted(&self, context: &Context) -> Result<(), StorageError> {
        let disk = context.env.disk();
        let checksums = self.indexes().aborted_checksums();
        // A truncation may have removed all entries, so an empty index can have a file.
        let path = self.path(FileKind::TransactionIndex);
        if checksums.is_empty() && !disk.exists(&path).map_err(|error| read_failed(&path, error))? {
            return Ok(());
        }
        self.sync_file(context, FileKind::TransactionIndex)?;
        let path = self.path(FileKind::TransactionChecksums);
        let file = disk.open(&path, OpenMode::Truncate);
        file.and_then(|file| file.write_all_at(checksums.as_flattened(), 0))
            .map_err(|error| context.write_failed(&path, "write", error))?;
        self.sync_file(context, FileKind::TransactionChecksums)
    }

    /// Updates and syncs the file of the transaction index. Returns whether this may have created the file.
    pub(crate) fn flush_aborted(&self, context: &Context) -> Result<bool, StorageError> {
        let mut indexes = self.indexes_mut();
        if !indexes.aborted.has_pending() {
            return Ok(false);
        }
        self.write_index(context, FileKind::TransactionIndex, &mut indexes.aborted)?;
        drop(indexes);
        self.sync_file(context, FileKind::TransactionIndex)?;
        Ok(true)
    }

    fn sync_file(&self, context: &Context, kind: FileKind) -> Result<(), StorageError> {
        let path = self.path(kind);
        // Create the file if it is missing. A removed index only damages one log, whereas an error here would take the
        // whole directory offline.
        let file = context.env.disk().open(&path, OpenMode::Create);
        file.and_then(|file| file.sync()).map_err(|error| context.sync_failed(&path, error))?;
        Counters::add(&context.counters.fsyncs, 1);
        Ok(())
    }

    /// Syncs the log file. Calls must not overlap, because only one of them would report an error.
    pub(crate) fn sync_log(&self, context: &Context) -> Result<(), StorageError> {
        let file = self.writable_file(context)?;
        let size = self.size();
        file.sync().map_err(|error| context.fsync_failed(&self.path(FileKind::Log), error))?;
        self.written.store(size, Ordering::Relaxed);
        Counters::add(&context.counters.fsyncs, 1);
        Ok(())
    }
}

/// Writes the first `size` bytes of `source` to the file at `target`, and syncs it.
fn copy_start(disk: &Disk, source: &DiskFile, size: u64, target: &Path) -> io::Result<DiskFile> {
    let file = disk.open(target, OpenMode::Truncate)?;
    let mut bytes = Vec::new();
    for start in (0..size).step_by(RESTORED_BYTES) {
        bytes.resize((size - start).min(RESTORED_BYTES as u64) as usize, 0);
        source.read_exact_at(&mut bytes, start)?;
        file.write_all_at(&bytes, start)?;
    }
    file.sync()?;
    Ok(file)
}

/// The properties of an append that decide whether the segment rolls first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingAppend {
    /// Bytes.
    pub(crate) size: u64,
    /// Largest timestamp, in ms.
    pub(crate) max_timestamp: i64,
    pub(crate) last_offset: i64,
    pub(crate) now_ms: i64,
}
