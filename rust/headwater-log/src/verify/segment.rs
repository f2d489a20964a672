//! Checks one segment: every batch, and every entry of its three indexes.
//!
//! The indexes (a few MiB) are loaded completely and compared while the log is streamed, so memory use is bounded.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use headwater_env::{Disk, OpenMode};
use headwater_record::BatchView;

use super::VerifyReport;
use crate::buffered::{Buffered, Source};
use crate::config::OpenHints;
use crate::descriptors::FileKind;
use crate::epoch_cache::EpochCache;
use crate::file_names::file_path;
use crate::log::marker_of;
use crate::offset_index::OffsetEntry;
use crate::producer_state::Producers;
use crate::scan::{Found, Walk, WalkError, read_batch, verify_crc};
use crate::sparse_index::{IndexEntry, read_entries};
use crate::time_index::TimeEntry;
use crate::transaction_index::AbortedEntry;

/// State from earlier segments and other files that this segment must match.
pub(crate) struct Expectations {
    pub(crate) hints: OpenHints,
    pub(crate) epochs: Option<EpochCache>,
    pub(crate) producers: Producers,
    pub(crate) knows_producers: bool,
    /// Base offset of the first segment.
    pub(crate) first_base: i64,
    pub(crate) last_epoch: i32,
    pub(crate) is_last: bool,
}

/// The indexes of one segment, each with how far it has been compared.
#[derive(Default)]
struct Indexes {
    offsets: Vec<OffsetEntry>,
    offsets_seen: usize,
    times: Vec<TimeEntry>,
    times_seen: usize,
    max_timestamp: i64,
}

/// The check of one segment, which can proceed in steps.
pub(crate) struct SegmentCheck {
    folder: PathBuf,
    base: i64,
    log: Buffered,
    length: u64,
    position: u64,
    end_offset: i64,
    checks_indexes: bool,
    indexes: Indexes,
    aborted: Aborted,
}

impl SegmentCheck {
    /// Opens the files of a segment. With `size`, only that many bytes of batches are checked, and no indexes.
    pub(crate) fn open(
        disk: &Disk,
        folder: &Path,
        base: i64,
        size: Option<u64>,
        report: &mut VerifyReport,
    ) -> io::Result<SegmentCheck> {
        let (log, length) = Buffered::open(disk, &file_path(folder, base, FileKind::Log))?;
        let mut indexes = Indexes { max_timestamp: -1, ..Indexes::default() };
        if size.is_none() {
            indexes.offsets = index(disk, &file_path(folder, base, FileKind::OffsetIndex), true, report)?;
            indexes.times = index(disk, &file_path(folder, base, FileKind::TimeIndex), true, report)?;
        }
        Ok(SegmentCheck {
            folder: folder.to_owned(),
            base,
            log,
            length: size.unwrap_or(length),
            position: 0,
            end_offset: base,
            checks_indexes: size.is_none(),
            indexes,
            aborted: Aborted::default(),
        })
    }

    /// Returns the position after the last valid batch.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Returns the offset after the last valid batch.
    pub(crate) fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// Returns whether the last step has stopped before the end of the file.
    pub(crate) fn is_cut(&self) -> bool {
        self.position < self.length
    }

    /// Checks batches until it has read `bytes_max`. Returns whether it has reached the end or an invalid batch.
    pub(crate) fn step(
        &mut self,
        bytes_max: u64,
        expectations: &mut Expectations,
        report: &mut VerifyReport,
    ) -> io::Result<bool> {
        let path = file_path(&self.folder, self.base, FileKind::Log);
        let until = self.position.saturating_add(bytes_max);
        let mut buffer = Vec::new();
        let mut walk = Walk::new(&self.log, self.position, self.length).starting_at(self.end_offset);
        while self.position < until {
            let step = walk.next().and_then(|found| {
                if let Some(found) = &found {
                    in_order(self.base, expectations, found)?;
                    verify_crc(&self.log, found, &mut buffer)?;
                }
                Ok(found)
            });
            let found = match step {
                Ok(Some(found)) => found,
                Ok(None) => return Ok(true),
                Err(WalkError::Read(error)) => return Err(error),
                Err(WalkError::Bad { position, reason }) => {
                    // A crash can leave incomplete writes after the recovery point, and recovery truncates them, so this
                    // is only a note. Before that point, or after a clean shutdown, the data must be intact.
                    let hints = expectations.hints;
                    if !hints.clean_shutdown && self.end_offset >= hints.recovery_point {
                        report.note(
                            &path,
                            Some(position),
                            format!("{reason}; the next start truncates the log here"),
                        );
                    } else {
                        report.error(&path, Some(position), reason);
                    }
                    return Ok(true);
                }
            };
            report.batches += 1;
            report.records += u64::try_from(found.header.record_count).unwrap_or_default();
            report.bytes += found.header.size() as u64;
            self.position = found.end();
            self.end_offset = found.header.next_offset();
            expectations.last_epoch = found.header.partition_leader_epoch;
            epoch_fits(&path, expectations, &found, report);
            if self.checks_indexes {
                self.indexes.compare(&self.folder, self.base, &found, report);
                self.aborted.add(&self.log, &found, &mut expectations.producers)?;
            }
        }
        Ok(!self.is_cut())
    }

    /// Checks what remains of the indexes after the last batch.
    pub(crate) fn finish(
        &self,
        disk: &Disk,
        expectations: &Expectations,
        report: &mut VerifyReport,
    ) -> io::Result<()> {
        if !self.checks_indexes {
            return Ok(());
        }
        self.indexes.finish(&self.folder, self.base, self.end_offset, expectations, report);
        compare_aborted(disk, &self.folder, self.base, &self.aborted, expectations, report)
    }
}

/// Reads an index; a missing one is a finding if it is `expected`.
fn index<T: IndexEntry>(
    disk: &Disk,
    path: &Path,
    expected: bool,
    report: &mut VerifyReport,
) -> io::Result<Vec<T>> {
    let file = match disk.open(path, OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            if expected {
                report.note(path, None, "missing; the next start rebuilds it");
            }
            return Ok(Vec::new());
        }
        other => other?,
    };
    let (entries, whole) = read_entries::<T>(&file)?;
    if !whole {
        let position = (entries.len() * T::SIZE) as u64;
        report.error(path, Some(position), "invalid index entry");
    }
    Ok(entries)
}

fn in_order(base: i64, expectations: &Expectations, found: &Found) -> Result<(), WalkError> {
    let header = &found.header;
    let bad = |reason| Err(WalkError::Bad { position: found.position, reason });
    if header.last_offset() - base > i64::from(i32::MAX) {
        return bad(format!("offset {} is too far from the segment's base {base}", header.last_offset()));
    }
    if header.partition_leader_epoch < expectations.last_epoch {
        return bad(format!(
            "leader epoch {} after {}",
            header.partition_leader_epoch, expectations.last_epoch
        ));
    }
    Ok(())
}

fn epoch_fits(path: &Path, expectations: &Expectations, found: &Found, report: &mut VerifyReport) {
    let Some(epochs) = &expectations.epochs else { return };
    let header = &found.header;
    // The epoch that spans the log start begins there, even when that is inside a batch.
    let offset = header.base_offset.max(expectations.hints.log_start);
    let known = epochs.epoch_at(offset);
    let flushed = expectations.hints.clean_shutdown || header.base_offset < expectations.hints.recovery_point;
    // Records below the log start are about to be deleted, and the epoch checkpoint no longer covers them.
    let visible = header.last_offset() >= expectations.hints.log_start;
    if flushed
        && visible
        && header.partition_leader_epoch != -1
        && let Some(known) = known.filter(|known| *known != header.partition_leader_epoch)
    {
        let what = format!(
            "leader epoch {} at offset {}, but the epoch checkpoint has {known}",
            header.partition_leader_epoch, header.base_offset
        );
        report.error(path, Some(found.position), what);
    }
}

impl Indexes {
    /// Compares the entries that should point at this batch.
    fn compare(&mut self, folder: &Path, base: i64, found: &Found, report: &mut VerifyReport) {
        let header = &found.header;
        while let Some(entry) = self.offsets.get(self.offsets_seen)
            && u64::from(entry.position) <= found.position
        {
            let points_here = u64::from(entry.position) == found.position;
            if !points_here || base + i64::from(entry.relative_offset) != header.last_offset() {
                let what = format!("entry {entry:?} does not point at a batch with that last offset");
                report.error(
                    &file_path(folder, base, FileKind::OffsetIndex),
                    Some(self.offset_position()),
                    what,
                );
            }
            self.offsets_seen += 1;
        }
        while let Some(entry) = self.times.get(self.times_seen)
            && base + i64::from(entry.relative_offset) <= header.last_offset()
        {
            let points_here = base + i64::from(entry.relative_offset) == header.last_offset();
            let is_news = entry.timestamp > self.max_timestamp;
            if !points_here || !is_news || entry.timestamp != header.max_timestamp {
                let what = format!("entry {entry:?} is not the first batch with that timestamp");
                report.error(&file_path(folder, base, FileKind::TimeIndex), Some(self.time_position()), what);
            }
            self.times_seen += 1;
        }
        if header.record_count != 0 {
            self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
        }
    }

    /// Checks the remaining index entries at the end of the log.
    fn finish(
        &self,
        folder: &Path,
        base: i64,
        end_offset: i64,
        expectations: &Expectations,
        report: &mut VerifyReport,
    ) {
        let hints = expectations.hints;
        // After an unclean shutdown, entries above the recovery point are rebuilt.
        let is_synced = hints.clean_shutdown || (!expectations.is_last && end_offset < hints.recovery_point);
        let time_index = file_path(folder, base, FileKind::TimeIndex);
        let is_reported_missing =
            self.times.is_empty() && report.findings.iter().any(|one| one.file == time_index);
        let mut add = |kind, position, what: String| {
            let path = file_path(folder, base, kind);
            if is_synced { report.error(&path, position, what) } else { report.note(&path, position, what) }
        };
        if self.offsets_seen < self.offsets.len() {
            add(
                FileKind::OffsetIndex,
                Some(self.offset_position()),
                "entries beyond the end of the log".to_owned(),
            );
        }
        if self.times_seen < self.times.len() {
            add(
                FileKind::TimeIndex,
                Some(self.time_position()),
                "entries beyond the end of the log".to_owned(),
            );
        }
        let last = self.times.last().map_or(-1, |entry| entry.timestamp);
        if is_synced && !is_reported_missing && last != self.max_timestamp {
            let what = format!(
                "ends with timestamp {last}, but the largest in the segment is {}",
                self.max_timestamp
            );
            add(FileKind::TimeIndex, None, what);
        }
    }

    fn offset_position(&self) -> u64 {
        (self.offsets_seen * OffsetEntry::SIZE) as u64
    }

    fn time_position(&self) -> u64 {
        (self.times_seen * TimeEntry::SIZE) as u64
    }
}

/// The expected content of the transaction index.
#[derive(Default)]
struct Aborted {
    /// Compaction keeps an entry for as long as its marker, even if it removes the records.
    markers: BTreeSet<AbortMarker>,
    /// Entries of aborted transactions that still have records.
    entries: Vec<AbortedEntry>,
}

impl Aborted {
    fn add(&mut self, log: &impl Source, found: &Found, producers: &mut Producers) -> io::Result<()> {
        let mut bytes = Vec::new();
        if found.header.is_control() {
            read_batch(log, found, &mut bytes)?;
        }
        let marker = BatchView::new(&bytes).ok().and_then(|view| marker_of(&view).ok().flatten());
        if marker.is_some_and(|marker| !marker.commit) {
            let producer_id = found.header.producer_id;
            let offset = found.header.last_offset();
            self.markers.insert(AbortMarker { producer_id, offset });
        }
        producers.replay(&found.header, marker, |entry| self.entries.push(entry));
        Ok(())
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct AbortMarker {
    producer_id: i64,
    offset: i64,
}

fn compare_aborted(
    disk: &Disk,
    folder: &Path,
    base: i64,
    expected: &Aborted,
    expectations: &Expectations,
    report: &mut VerifyReport,
) -> io::Result<()> {
    let path = file_path(folder, base, FileKind::TransactionIndex);
    let found = index::<AbortedEntry>(disk, &path, false, report)?;
    let hints = expectations.hints;
    let is_synced = |entry: &AbortedEntry| hints.clean_shutdown || entry.last_offset < hints.recovery_point;
    for (number, entry) in found.iter().enumerate() {
        let position = Some((number * AbortedEntry::SIZE) as u64);
        let known = expected
            .markers
            .contains(&AbortMarker { producer_id: entry.producer_id, offset: entry.last_offset });
        if !known && is_synced(entry) && expectations.knows_producers {
            report.error(&path, position, format!("{entry:?} matches no abort marker"));
        }
    }
    // After a crash, a segment below the log start may have lost its indexes.
    let visible = |entry: &AbortedEntry| entry.last_offset >= hints.log_start;
    let first_offsets: BTreeMap<_, _> =
        found.iter().map(|entry| ((entry.producer_id, entry.last_offset), entry.first_offset)).collect();
    let is_covered = |entry: &AbortedEntry| {
        // Compaction may have removed the marker that ended an older transaction of the producer.
        let is_older = entry.first_offset < expectations.first_base;
        first_offsets
            .get(&(entry.producer_id, entry.last_offset))
            .is_some_and(|first| is_older || *first <= entry.first_offset)
    };
    for entry in
        expected.entries.iter().filter(|entry| is_synced(entry) && visible(entry) && !is_covered(entry))
    {
        report.error(&path, None, format!("missing entry {entry:?}"));
    }
    Ok(())
}
