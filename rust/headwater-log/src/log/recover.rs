//! Opening one segment.
//!
//! Data below the recovery point was synced, so only the indexes and the last batches are checked. Above it, the CRC of
//! every batch is checked. Index entries that may not have been synced are discarded and rebuilt.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use headwater_env::{DiskFile, OpenMode, crashsafe};

use crate::config::{LogConfig, OpenHints};
use crate::context::{Context, read_failed};
use crate::descriptors::FileKind;
use crate::error::{Damage, StorageError};
use crate::file_names::file_path;
use crate::offset_index::OffsetEntry;
use crate::scan::{Found, Walk, WalkError, verify_crc};
use crate::segment::{Indexes, Segment};
use crate::sparse_index::{IndexEntry, SparseIndex, read_entries};
use crate::time_index::TimeEntry;
use crate::transaction_index::{AbortedEntry, checksums};
use crate::types::{Cut, RecoveryReport};

/// If more bytes than this follow the last index entry, the index is considered incomplete, unless the interval is
/// larger.
const UNINDEXED_BYTES_MAX: u64 = 1 << 20;

/// The input for opening the segments of a log.
pub(super) struct Recovery<'a> {
    pub(super) context: &'a Context,
    pub(super) folder: &'a Arc<Path>,
    pub(super) config: &'a LogConfig,
    pub(super) hints: OpenHints,
    /// Index entries of the segment with the recovery point are only trusted below this offset. It is the offset of a
    /// snapshot, which is written after the index entries below it were synced.
    pub(super) indexed_to: i64,
    /// Segments that have a transaction index or its checksums.
    pub(super) aborted: &'a BTreeSet<i64>,
}

/// An opened segment and its condition.
pub(super) struct OpenedSegment {
    pub(super) segment: Arc<Segment>,
    /// Offset after its last record.
    pub(super) end_offset: i64,
    /// Whether its files may not be on stable storage.
    pub(super) is_unsynced: bool,
    /// Whether the index files of a sealed segment were lost.
    pub(super) is_reindexed: bool,
    /// Whether its transaction index is lost and must be rebuilt.
    pub(super) aborted_lost: bool,
    /// The start and the length of an incomplete tail.
    pub(super) cut: Option<(Damage, u64)>,
}

/// The result of scanning the end of a segment.
struct Scan {
    end_offset: i64,
    /// Position of the first batch whose CRC was checked.
    checked_from: Option<u64>,
    /// Position of the first invalid batch, and the reason.
    bad: Option<(u64, String)>,
}

impl Recovery<'_> {
    /// Returns the offset below which nothing is scanned.
    pub(super) fn recovery_point(&self) -> i64 {
        if self.hints.clean_shutdown { i64::MAX } else { self.hints.recovery_point }
    }

    fn open_log(&self, base: i64) -> Result<(DiskFile, u64), StorageError> {
        let path = file_path(self.folder, base, FileKind::Log);
        let failed = |error| read_failed(&path, error);
        let file = self.context.descriptors.open(&self.context.env, &path, OpenMode::Read).map_err(failed)?;
        let length = file.len().map_err(failed)?;
        if length > u64::from(u32::MAX) {
            let reason = format!("{length} bytes exceed the maximum segment size");
            return Err(Damage { file: path, position: u64::from(u32::MAX), reason }.into());
        }
        Ok((file, length))
    }

    fn damage(&self, base: i64, error: WalkError) -> StorageError {
        let file = file_path(self.folder, base, FileKind::Log);
        match error {
            WalkError::Read(error) => read_failed(&file, error),
            WalkError::Bad { position, reason } => Damage { file, position, reason }.into(),
        }
    }

    /// Opens a segment that is completely below the recovery point.
    pub(super) fn open_sealed(
        &self,
        base: i64,
        next_base: Option<i64>,
        report: &mut RecoveryReport,
    ) -> Result<OpenedSegment, StorageError> {
        let (log, length) = self.open_log(base)?;
        let outline = self.outline(base, &log, length)?;
        let (mut indexes, end_offset, is_lost) = match outline {
            Some((indexes, end_offset)) => (indexes, end_offset, false),
            None => {
                report.rebuilt_indexes.push(base);
                let mut indexes = Indexes::lost(self.context.env.wall_ms());
                let end_offset = self.walk(base, &mut indexes, Walk::new(&log, 0, length))?;
                indexes.add_time_entry(base);
                (indexes, end_offset, true)
            }
        };
        let aborted_lost = self.open_aborted(base, &mut indexes, true)?;
        if aborted_lost {
            let file = file_path(self.folder, base, FileKind::TransactionIndex);
            report.warnings.push(format!("{}: missing or damaged; rebuilt from the log", file.display()));
        } else {
            indexes.seal_aborted();
        }
        if let Some(next) = next_base.filter(|next| *next != end_offset) {
            let file = file_path(self.folder, base, FileKind::Log);
            if end_offset > next {
                let reason =
                    format!("offset {} overlaps the next segment, which begins at {next}", end_offset - 1);
                return Err(Damage { file, position: length, reason }.into());
            }
            report.warnings.push(format!("{}: no records in {end_offset}..{next}", file.display()));
        }
        let segment = Segment::new(self.context, self.folder, base, length, length, None, indexes);
        Ok(OpenedSegment {
            segment: Arc::new(segment),
            end_offset,
            is_unsynced: false,
            is_reindexed: is_lost || aborted_lost,
            aborted_lost,
            cut: None,
        })
    }

    /// Returns the indexes from their files and the end offset, or `None` if the files do not match the log.
    fn outline(
        &self,
        base: i64,
        log: &DiskFile,
        length: u64,
    ) -> Result<Option<(Indexes, i64)>, StorageError> {
        let Some((offset_count, last_offset)) =
            self.last_entry::<OffsetEntry>(base, FileKind::OffsetIndex)?
        else {
            return Ok(None);
        };
        let Some((time_count, last_time)) = self.last_entry::<TimeEntry>(base, FileKind::TimeIndex)? else {
            return Ok(None);
        };
        let mut indexes = Indexes::empty(self.context.env.wall_ms());
        let position = last_offset.map_or(0, |entry| u64::from(entry.position));
        if !entry_fits(log, base, length, last_offset) {
            return Ok(None);
        }
        let walk = Walk::new(log, position, length);
        let end_offset = self.walk(base, &mut indexes, walk)?;
        let unindexed = length - position;
        let interval = u64::from(self.config.index_interval_bytes);
        if unindexed > UNINDEXED_BYTES_MAX.max(8 * interval) && indexes.offsets.len() > 0 {
            return Ok(None);
        }
        let time_fits = match last_time {
            Some(entry) => {
                base + i64::from(entry.relative_offset) < end_offset
                    && entry.timestamp >= indexes.max_timestamp
            }
            None => indexes.max_timestamp < 0,
        };
        if !time_fits {
            return Ok(None);
        }
        indexes.max_timestamp = last_time.map_or(-1, |entry| entry.timestamp);
        indexes.max_timestamp_offset = last_time.map_or(-1, |entry| base + i64::from(entry.relative_offset));
        indexes.offsets = SparseIndex::sealed(offset_count, last_offset);
        indexes.times = SparseIndex::sealed(time_count, last_time);
        Ok(Some((indexes, end_offset)))
    }

    /// Returns the number of index entries and the last one; `None` if the file is missing or has an invalid size.
    fn last_entry<T: IndexEntry>(
        &self,
        base: i64,
        kind: FileKind,
    ) -> Result<Option<(usize, Option<T>)>, StorageError> {
        let path = file_path(self.folder, base, kind);
        let read = || -> io::Result<Option<(usize, Option<T>)>> {
            let file = self.context.env.disk().open(&path, OpenMode::Read)?;
            let length = file.len()?;
            let count = usize::try_from(length).unwrap_or(usize::MAX) / T::SIZE;
            if !length.is_multiple_of(T::SIZE as u64) || length > crate::sparse_index::INDEX_FILE_SIZE_MAX {
                return Ok(None);
            }
            if count == 0 {
                return Ok(Some((0, None)));
            }
            let mut bytes = vec![0; T::SIZE];
            file.read_exact_at(&mut bytes, length - T::SIZE as u64)?;
            Ok(T::decode(&bytes).map(|entry| (count, Some(entry))))
        };
        match read() {
            Ok(found) => Ok(found),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(read_failed(&path, error)),
        }
    }

    /// Reads to the end of the log, which must be the end of a batch, and returns the offset after it.
    fn walk(
        &self,
        base: i64,
        indexes: &mut Indexes,
        mut walk: Walk<'_, DiskFile>,
    ) -> Result<i64, StorageError> {
        let mut end_offset = base;
        while let Some(found) = walk.next().map_err(|error| self.damage(base, error))? {
            check_order(base, end_offset, &found).map_err(|error| self.damage(base, error))?;
            end_offset = found.header.next_offset();
            indexes.add_batch(base, found.position, &found.header, self.config.index_interval_bytes);
        }
        Ok(end_offset)
    }

    /// Opens the last segment, or one that reaches above the recovery point.
    pub(super) fn open_tail(
        &self,
        base: i64,
        last_epoch: &mut i32,
        report: &mut RecoveryReport,
    ) -> Result<OpenedSegment, StorageError> {
        let (log, length) = self.open_log(base)?;
        let (mut indexes, position) = self.trusted_entries(base, &log, length, report)?;
        let walk = Walk::new(&log, position, length);
        let scan = self.scan(base, &log, walk, &mut indexes, last_epoch)?;
        let mut size = length;
        let mut cut = None;
        if let Some((position, reason)) = scan.bad {
            let damage = Damage { file: file_path(self.folder, base, FileKind::Log), position, reason };
            if scan.end_offset < self.recovery_point() {
                return Err(damage.into());
            }
            size = position;
            cut = Some((damage, length - position));
        }
        // The first batch may be part of the tail that was cut, or lie before the scan.
        let first = Walk::new(&log, 0, size).next().ok().flatten();
        indexes.first_timestamp = first.map(|first| first.header.max_timestamp);
        let aborted_lost = self.open_aborted(base, &mut indexes, self.hints.clean_shutdown)?;
        let segment = Segment::new(self.context, self.folder, base, size, size, None, indexes);
        if let Some(from) = scan.checked_from {
            segment.checked_ranges().add(from, size);
            report.scanned_bytes += size - from;
        }
        Ok(OpenedSegment {
            segment: Arc::new(segment),
            end_offset: scan.end_offset,
            is_unsynced: !self.hints.clean_shutdown,
            is_reindexed: false,
            aborted_lost,
            cut,
        })
    }

    /// Reads to the end or the first invalid batch, and checks the CRCs above the recovery point.
    fn scan(
        &self,
        base: i64,
        log: &DiskFile,
        mut walk: Walk<'_, DiskFile>,
        indexes: &mut Indexes,
        last_epoch: &mut i32,
    ) -> Result<Scan, StorageError> {
        let mut scan = Scan { end_offset: base, checked_from: None, bad: None };
        let mut buffer = Vec::new();
        // The first batch is the one of the last index entry, so it is already in the index.
        let mut indexed = indexes.offsets.last().is_some();
        loop {
            let step = walk.next().and_then(|found| {
                let Some(found) = found else { return Ok(None) };
                check_order(base, scan.end_offset, &found)?;
                if !indexed {
                    self.check_clean_end(scan.end_offset, &found)?;
                }
                if found.header.next_offset() > self.recovery_point() {
                    check_epoch(*last_epoch, &found)?;
                    verify_crc(log, &found, &mut buffer)?;
                    scan.checked_from.get_or_insert(found.position);
                }
                Ok(Some(found))
            });
            match step {
                Ok(None) => return Ok(scan),
                Ok(Some(found)) => {
                    scan.end_offset = found.header.next_offset();
                    *last_epoch = found.header.partition_leader_epoch;
                    if std::mem::take(&mut indexed) {
                        indexes.bytes_since_entry = found.header.size() as u64;
                    } else {
                        indexes.add_batch(
                            base,
                            found.position,
                            &found.header,
                            self.config.index_interval_bytes,
                        );
                    }
                }
                Err(WalkError::Bad { position, reason }) => {
                    scan.bad = Some((position, reason));
                    return Ok(scan);
                }
                Err(error) => return Err(self.damage(base, error)),
            }
        }
    }

    /// Rejects a batch that crosses the log end of a clean shutdown. The CRC does not cover the base offset, and the last
    /// batch has no successor that it would overlap, so only this check can reveal the damage.
    fn check_clean_end(&self, end_offset: i64, found: &Found) -> Result<(), WalkError> {
        let log_end = self.hints.recovery_point;
        let end = found.header.next_offset();
        if self.hints.clean_shutdown && end_offset < log_end && end > log_end {
            let reason = format!("a batch ends at offset {end}, but the log ended at {log_end}");
            return Err(WalkError::Bad { position: found.position, reason });
        }
        Ok(())
    }

    /// Returns the entries of both sparse indexes that were synced, and the position from which the log must be read.
    /// The last of them must point to its batch.
    fn trusted_entries(
        &self,
        base: i64,
        log: &DiskFile,
        length: u64,
        report: &mut RecoveryReport,
    ) -> Result<(Indexes, u64), StorageError> {
        let below = |relative: u32| base + i64::from(relative) < self.indexed_to;
        let (offsets, offsets_whole) = self.entries::<OffsetEntry>(base, FileKind::OffsetIndex)?;
        let (times, times_whole) = self.entries::<TimeEntry>(base, FileKind::TimeIndex)?;
        let offset_count = offsets.len();
        let time_count = times.len();
        let mut offsets = ascending(offsets, |entry| {
            (below(entry.relative_offset) && u64::from(entry.position) < length).then_some(entry.position)
        });
        let mut times = ascending(times, |entry| below(entry.relative_offset).then_some(entry.timestamp));
        // Incomplete entries after the synced ones can look valid, so compare them with the log.
        while !entry_fits(log, base, length, offsets.last().copied()) {
            offsets.pop();
        }
        while times.last().is_some_and(|entry| !time_fits(log, base, length, &offsets, *entry)) {
            times.pop();
        }
        let mut indexes = Indexes::lost(self.context.env.wall_ms());
        let all_offsets = offsets.len() == offset_count;
        let all_times = times.len() == time_count;
        let times_lost = times.is_empty() && !offsets.is_empty();
        if times_lost || (self.hints.clean_shutdown && !(all_offsets && all_times)) {
            report.rebuilt_indexes.push(base);
            return Ok((indexes, 0));
        }
        let position = offsets.last().map_or(0, |entry| u64::from(entry.position));
        // Without an offset entry the whole segment is read, which finds every timestamp again.
        if !offsets.is_empty()
            && let Some(last) = times.last()
        {
            indexes.max_timestamp = last.timestamp;
            indexes.max_timestamp_offset = base + i64::from(last.relative_offset);
        }
        indexes.offsets = SparseIndex::recovered(offsets, offsets_whole && all_offsets);
        indexes.times = SparseIndex::recovered(times, times_whole && all_times);
        Ok((indexes, position))
    }

    /// Returns all entries of an index file, and whether the file had only valid entries. A missing file has none.
    fn entries<T: IndexEntry>(&self, base: i64, kind: FileKind) -> Result<(Vec<T>, bool), StorageError> {
        let path = file_path(self.folder, base, kind);
        let file = self.context.env.disk().open(&path, OpenMode::Read);
        match file.and_then(|file| read_entries(&file)) {
            Ok(entries) => Ok(entries),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok((Vec::new(), false)),
            Err(error) => Err(read_failed(&path, error)),
        }
    }

    /// Loads the transaction index, if there is one. Returns whether it is lost and must be rebuilt from the log.
    fn open_aborted(&self, base: i64, indexes: &mut Indexes, synced: bool) -> Result<bool, StorageError> {
        if !self.aborted.contains(&base) {
            return Ok(false);
        }
        let (entries, whole) = self.entries::<AbortedEntry>(base, FileKind::TransactionIndex)?;
        let count = entries.len();
        let kept = ascending(entries, |entry| Some(entry.last_offset));
        // An incomplete entry can look valid, so an index that may not have been synced is discarded completely.
        let lost = !whole || !synced || kept.len() != count || !self.matches_checksums(base, &kept)?;
        indexes.aborted = SparseIndex::recovered(if lost { Vec::new() } else { kept }, !lost);
        Ok(lost)
    }

    /// Returns whether the entries of a transaction index have the stored checksums. Logs of Apache Kafka have none.
    fn matches_checksums(&self, base: i64, entries: &[AbortedEntry]) -> Result<bool, StorageError> {
        let path = file_path(self.folder, base, FileKind::TransactionChecksums);
        let expected = checksums(entries);
        match crashsafe::read_file(self.context.env.disk(), &path, expected.as_flattened().len()) {
            Ok(stored) => Ok(stored == expected.as_flattened()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Ok(false),
            Err(error) => Err(read_failed(&path, error)),
        }
    }

    /// Describes the truncation of a segment's tail together with all later segments.
    pub(super) fn cut_with_later(
        &self,
        opened: &OpenedSegment,
        cut: Option<(Damage, u64)>,
        dropped: &[i64],
    ) -> Cut {
        let (at, bytes) = cut.unwrap_or_else(|| {
            let reason = format!(
                "the segment ends at offset {}, but the next one begins at another offset",
                opened.end_offset
            );
            (Damage { file: opened.segment.path(FileKind::Log), position: opened.segment.size(), reason }, 0)
        });
        let later: u64 =
            dropped.iter().filter_map(|base| self.open_log(*base).ok()).map(|(_, length)| length).sum();
        Cut { at, bytes: bytes + later, segments: dropped.len() }
    }
}

/// Returns whether the entry points to a batch with its offset. `true` if there is no entry.
fn entry_fits(log: &DiskFile, base: i64, length: u64, entry: Option<OffsetEntry>) -> bool {
    let Some(entry) = entry else { return true };
    let expected = base + i64::from(entry.relative_offset);
    matches!(
        Walk::new(log, u64::from(entry.position), length).next(),
        Ok(Some(found)) if found.header.last_offset() == expected
    )
}

/// Returns whether the entry points to a batch with its timestamp.
fn time_fits(log: &DiskFile, base: i64, length: u64, offsets: &[OffsetEntry], entry: TimeEntry) -> bool {
    let above = offsets.partition_point(|offset| offset.relative_offset <= entry.relative_offset);
    let position = above.checked_sub(1).map_or(0, |index| u64::from(offsets[index].position));
    let expected = base + i64::from(entry.relative_offset);
    let mut walk = Walk::new(log, position, length);
    while let Ok(Some(found)) = walk.next() {
        if found.header.last_offset() >= expected {
            return found.header.last_offset() == expected && found.header.max_timestamp == entry.timestamp;
        }
    }
    false
}

/// Returns the longest prefix whose keys increase and are not `None`.
fn ascending<T, K: Ord>(mut entries: Vec<T>, key: impl Fn(&T) -> Option<K>) -> Vec<T> {
    let mut before = None;
    let mut kept = 0;
    for entry in &entries {
        let current = key(entry);
        if current.is_none() || current <= before {
            break;
        }
        before = current;
        kept += 1;
    }
    entries.truncate(kept);
    entries
}

fn check_order(base: i64, end_offset: i64, found: &Found) -> Result<(), WalkError> {
    let header = &found.header;
    let bad = |reason| Err(WalkError::Bad { position: found.position, reason });
    if header.base_offset < end_offset {
        return bad(format!("offset {} after {}", header.base_offset, end_offset - 1));
    }
    if header.last_offset() - base > i64::from(i32::MAX) {
        return bad(format!("offset {} is too far from the segment's base {base}", header.last_offset()));
    }
    Ok(())
}

fn check_epoch(last_epoch: i32, found: &Found) -> Result<(), WalkError> {
    let epoch = found.header.partition_leader_epoch;
    if epoch < last_epoch {
        let reason = format!("leader epoch {epoch} after {last_epoch}");
        return Err(WalkError::Bad { position: found.position, reason });
    }
    Ok(())
}
