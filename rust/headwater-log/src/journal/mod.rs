//! The journal of a data directory: makes new records of all partitions durable with a single fsync.
//!
//! ```text
//!   flush  ──► new bytes of every log ──► one write and one fsync ──► flushed offsets advance
//!   full   ──► the next file begins; the segments of the old one are synced, then it is reused
//!   start  ──► segments that lack bytes after a power failure get them back ([`restore`])
//!   close  ──► every segment is synced, and the journal is removed
//! ```
//!
//! Without the journal, each round of flushes needs an fsync per partition, and file systems commit their own journal
//! for each. tools/docs/contributing/performance-notes.md has the measured gain. Writes use direct I/O
//! where possible, and are padded to whole blocks for it.
//!
//! Only recovery reads the journal. An entry is needed until its bytes are synced in the segment's file, that is, until
//! the log's recovery point passes it. Before a segment changes in any other way than by appending, its entries must be
//! discarded ([`Journal::discard`]), because restoring them would undo the change.

mod entry;
mod restore;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use headwater_env::sync::{Mutex, MutexGuard};
use headwater_env::{Disk, DiskFile, OpenMode, is_full};
use headwater_record::TopicPartition;
pub(crate) use restore::{Restore, SegmentPatch, restore_for_reading};

use crate::aligned_buffer::AlignedBuffer;
use crate::context::{Context, Counters};
use crate::error::StorageError;
use crate::log::{Inner, Log, Tail};

/// Maximum number of journal files. While the segments of the older ones are not synced, flushes bypass the journal.
const FILES_MAX: usize = 3;
/// Blocks that are allocated at once for small writes.
const PREALLOCATED_BLOCKS: usize = 64;

const PREFIX: &str = "headwater-";
const SUFFIX: &str = ".journal";

/// The journal of one data directory.
pub(crate) struct Journal {
    context: Context,
    directory: PathBuf,
    /// Size at which the next file begins, in bytes.
    file_bytes: u64,
    files: Mutex<Files>,
}

struct Files {
    /// Oldest first. Entries are added to the last one.
    files: VecDeque<JournalFile>,
    next_number: u64,
    buffer: AlignedBuffer,
}

struct JournalFile {
    number: u64,
    file: DiskFile,
    /// Each write is padded to a multiple of this.
    block_bytes: usize,
    /// Bytes of entries.
    length: u64,
    /// Bytes that can be written without allocating disk space.
    allocated: u64,
    /// Whether the file's name is durable.
    is_named: bool,
    /// Whether a write has failed, so that an incomplete entry may follow.
    is_torn: bool,
    logs: BTreeMap<TopicPartition, JournaledLog>,
}

/// The entries of one log in a journal file.
struct JournaledLog {
    log: Weak<Inner>,
    /// Offset after the last record.
    end: i64,
    /// Base offset of the oldest segment.
    oldest_base: i64,
}

impl JournaledLog {
    /// Returns the log if its files are not synced up to the last entry. A log that no longer exists needs no entries.
    fn unsynced(&self) -> Option<Log> {
        self.log.upgrade().map(Log).filter(|log| log.recovery_point() < self.end)
    }
}

impl JournalFile {
    /// Returns whether no entry is needed, so that the file can be reused.
    fn is_free(&self) -> bool {
        self.logs.values().all(|covered| covered.unsynced().is_none())
    }

    /// Appends zeros after a small write up to `end` has made the file longer. The fsyncs of the next writes are then
    /// faster, because they need not change the file's metadata.
    fn preallocate(&mut self, end: u64) -> io::Result<()> {
        let step = PREALLOCATED_BLOCKS * self.block_bytes;
        if end <= self.allocated || end - self.length > step as u64 / 8 {
            self.allocated = self.allocated.max(end);
            return Ok(());
        }
        let mut zeros = AlignedBuffer::default();
        zeros.grow(step).fill(0);
        self.allocated = end + step as u64;
        match self.file.write_all_at(&zeros, end) {
            // The entries are complete, and any number of zeros may follow them.
            Err(error) if is_full(&error) => Ok(()),
            outcome => outcome,
        }
    }
}

/// The result of [`Journal::write`].
pub(crate) enum JournalWrite {
    /// The bytes are durable. If a journal file became full, `to_sync` lists the logs to sync before it can be reused.
    Durable { to_sync: Vec<Log> },
    /// Nothing was written, because no file can be reused yet or disk space is low. Sync the files of the logs instead.
    Busy,
}

impl Journal {
    pub(crate) fn new(context: Context, directory: &Path, file_bytes: u64) -> Journal {
        // A file can contain stale bytes, which include the records of clients. Recovery would apply a record that looks
        // like an entry with the file's number, so a client must not be able to guess that number. The numbers of two
        // runs need no order, because each start removes the journal.
        let next_number = context.env.random_u64() >> 1;
        let files = Files { files: VecDeque::new(), next_number, buffer: AlignedBuffer::default() };
        Journal { context, directory: directory.to_owned(), file_bytes, files: Mutex::new(files) }
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock()
    }

    /// Makes the bytes durable. The caller holds the flush locks of their logs.
    ///
    /// # Errors
    /// [`StorageError`]. The caller can sync the files of the logs instead, unless the directory is offline.
    pub(crate) fn write(&self, tails: &[Tail]) -> Result<JournalWrite, StorageError> {
        let mut guard = self.files();
        let Files { files, next_number, buffer } = &mut *guard;
        let size: u64 = tails.iter().map(|tail| tail.range.end - tail.range.start).sum();
        let mut full = Vec::new();
        if files.back().is_none_or(|last| last.length + size > self.file_bytes) {
            if files.len() >= FILES_MAX && !files.front().is_some_and(JournalFile::is_free) {
                return Ok(JournalWrite::Busy);
            }
            full = unsynced_logs(files);
            self.begin_file(files, next_number)?;
        }
        let Some(current) = files.back_mut() else { return Ok(JournalWrite::Busy) };
        if current.length + size >= current.allocated && !self.may_grow() {
            return Ok(JournalWrite::Busy);
        }
        buffer.clear();
        for Tail { log, segment, range, end, .. } in tails {
            let file = segment.writable_file(&self.context)?;
            let partition = log.identity().topic_partition();
            let folder = partition.to_string();
            let base_offset = segment.base_offset();
            let start = entry::begin_write(buffer, current.number, &folder, base_offset, range.start);
            file.read_exact_at(buffer.grow((range.end - range.start) as usize), range.start)
                .map_err(|error| crate::context::read_failed(log.folder(), error))?;
            entry::finish(buffer, start);
            // Noted before the write, because a failed write can leave complete entries.
            let new = || JournaledLog { log: Arc::downgrade(&log.0), end: *end, oldest_base: base_offset };
            let journaled = current.logs.entry(partition).or_insert_with(new);
            journaled.end = *end;
        }
        let written = self.append(current, buffer);
        buffer.clear();
        written.map(|()| JournalWrite::Durable { to_sync: full })
    }

    /// Returns whether the disk has room for a whole journal. Its files never shrink, and each commit adds a block, so
    /// on a nearly full disk they would take the space of the records and then the reserve.
    fn may_grow(&self) -> bool {
        let Some(reserve) = &self.context.reserve else { return true };
        reserve.space().left_bytes / FILES_MAX as u64 >= self.file_bytes
    }

    /// Durably makes the entries of segments below `below` obsolete. Call this before such a segment is truncated,
    /// replaced, or created again, with the log's flush lock held.
    pub(crate) fn discard(&self, partition: &TopicPartition, below: i64) -> Result<(), StorageError> {
        let mut guard = self.files();
        let Files { files, buffer, .. } = &mut *guard;
        let has_some =
            |file: &JournalFile| file.logs.get(partition).is_some_and(|covered| covered.oldest_base < below);
        if !files.iter().any(has_some) {
            return Ok(());
        }
        let Some(current) = files.back_mut() else { return Ok(()) };
        buffer.clear();
        entry::push_discard(buffer, current.number, &partition.to_string(), below);
        self.append(current, buffer)?;
        for file in files {
            if below == i64::MAX {
                file.logs.remove(partition);
            } else if let Some(covered) = file.logs.get_mut(partition) {
                covered.oldest_base = covered.oldest_base.max(below);
            }
        }
        Ok(())
    }

    /// Begins the next file. Reuses the oldest one if its entries are not needed, because writing to allocated space is
    /// faster.
    fn begin_file(
        &self,
        files: &mut VecDeque<JournalFile>,
        next_number: &mut u64,
    ) -> Result<(), StorageError> {
        let disk = self.context.env.disk();
        let number = *next_number;
        let path = file_path(&self.directory, number);
        let (file, allocated) = if files.front().is_some_and(JournalFile::is_free)
            && let Some(oldest) = files.pop_front()
        {
            let before = file_path(&self.directory, oldest.number);
            if let Err(error) = disk.rename(&before, &path) {
                files.push_front(oldest);
                return Err(self.context.write_failed(&before, "rename", error));
            }
            (oldest.file, oldest.allocated)
        } else {
            let file = disk.open(&path, OpenMode::CreateNew);
            (file.map_err(|error| self.context.write_failed(&path, "create", error))?, 0)
        };
        *next_number += 1;
        let block_bytes = file.enable_direct_io();
        let logs = BTreeMap::new();
        files.push_back(JournalFile {
            number,
            file,
            block_bytes,
            length: 0,
            allocated,
            is_named: false,
            is_torn: false,
            logs,
        });
        debug_assert!(files.len() <= FILES_MAX, "the journal has too many files");
        Ok(())
    }

    fn append(&self, current: &mut JournalFile, bytes: &mut AlignedBuffer) -> Result<(), StorageError> {
        debug_assert!(current.length.is_multiple_of(current.block_bytes as u64), "a write was not padded");
        // Another write may have failed to sync while this one waited for the lock.
        self.context.health.check()?;
        entry::pad(bytes, current.number, current.block_bytes);
        let number = current.number;
        let path = || file_path(&self.directory, number);
        if !current.is_named {
            self.context.try_sync_dir(&self.directory)?;
            current.is_named = true;
        }
        if current.is_torn {
            let cut = current.file.set_len(current.length);
            cut.map_err(|error| self.context.write_failed(&path(), "truncate", error))?;
            current.allocated = current.length;
        }
        let written = current.file.write_all_at(bytes, current.length);
        current.is_torn = written.is_err();
        written.map_err(|error| self.context.write_failed(&path(), "write", error))?;
        let end = current.length + bytes.len() as u64;
        current.preallocate(end).map_err(|error| self.context.write_failed(&path(), "write", error))?;
        current.file.sync().map_err(|error| self.context.fsync_failed(&path(), error))?;
        current.length = end;
        Counters::add(&self.context.counters.fsyncs, 1);
        Ok(())
    }

    /// Durably removes the journal. Every segment must be synced.
    pub(crate) fn remove(&self) -> Result<(), StorageError> {
        self.files().files.clear();
        let disk = self.context.env.disk();
        let numbers = numbers(disk, &self.directory)
            .map_err(|error| crate::context::read_failed(&self.directory, error))?;
        for number in &numbers {
            let path = file_path(&self.directory, *number);
            disk.remove_file(&path).map_err(|error| self.context.write_failed(&path, "remove", error))?;
            // One by one: a later file can make entries of an earlier one obsolete.
            self.context.try_sync_dir(&self.directory)?;
        }
        Ok(())
    }
}

fn unsynced_logs(files: &VecDeque<JournalFile>) -> Vec<Log> {
    let mut unsynced = BTreeMap::new();
    for (partition, covered) in files.iter().flat_map(|file| &file.logs) {
        if let Some(log) = covered.unsynced() {
            unsynced.insert(partition, log);
        }
    }
    unsynced.into_values().collect()
}

fn file_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{PREFIX}{number}{SUFFIX}"))
}

/// Returns the numbers of the journal files in a directory, oldest first.
fn numbers(disk: &Disk, directory: &Path) -> io::Result<Vec<u64>> {
    let number = |name: &str| {
        let number: u64 = name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.parse().ok()?;
        // Another spelling of the number, such as `007`, is not a file of the journal.
        file_path(directory, number).ends_with(name).then_some(number)
    };
    let entries = disk.read_dir(directory)?;
    let mut numbers: Vec<u64> = entries.iter().filter_map(|entry| number(&entry.name)).collect();
    numbers.sort_unstable();
    Ok(numbers)
}
