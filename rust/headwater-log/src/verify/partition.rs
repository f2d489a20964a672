//! Checks one partition: segment boundaries, snapshots, leader epochs and metadata.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use headwater_env::{Disk, crashsafe};

use super::VerifyReport;
use super::segment::{Expectations, SegmentCheck};
use crate::checkpoint::read_text;
use crate::config::OpenHints;
use crate::descriptors::FileKind;
use crate::epoch_cache::{self, EpochCache};
use crate::file_names::{file_path, parse_name, snapshot_path};
use crate::folder::{FolderMetadata, METADATA_FILE};
use crate::producer_state::{Producers, SNAPSHOT_SIZE_MAX};
use crate::replacement::finish_interrupted;
use crate::segment_range::{SegmentRange, missing_segment};

pub(super) fn verify(
    disk: &Disk,
    folder: &Path,
    hints: OpenHints,
    report: &mut VerifyReport,
) -> io::Result<()> {
    finish_interrupted(disk, folder)?;
    report.partitions += 1;
    metadata(disk, folder, report)?;
    let mut bases = BTreeSet::new();
    let mut snapshots = BTreeSet::new();
    let mut names = BTreeSet::new();
    for entry in disk.read_dir(folder)?.into_iter().filter(|entry| !entry.is_dir) {
        match parse_name(&entry.name) {
            Some((base, ".log")) => _ = bases.insert(base),
            Some((offset, ".snapshot")) => _ = snapshots.insert(offset),
            _ => {}
        }
        names.insert(entry.name);
    }
    for name in &names {
        if let Some((base, ".index" | ".timeindex" | ".txnindex")) = parse_name(name)
            && !bases.contains(&base)
        {
            report.note(&folder.join(name), None, "index file without a log file");
        }
    }
    let range = SegmentRange::find(names.iter().map(String::as_str));
    let bases: Vec<i64> = bases.into_iter().collect();
    let range = range.or_else(|| SegmentRange::implied(&bases, hints));
    let hints = range.map_or(hints, |range| range.update(hints));
    for base in range.iter().flat_map(|range| range.missing_ends(&bases, hints.log_start)) {
        report_missing(folder, base, report);
    }
    let epochs = epochs(disk, folder, report)?;
    let mut snapshot_at_start = None;
    for offset in &snapshots {
        let loaded = snapshot(disk, folder, *offset, report)?;
        if Some(offset) == bases.first() {
            snapshot_at_start = loaded;
        }
    }
    // Without the producer state at the first segment, transactions that began before it are unknown.
    let knows_producers = bases.first() == Some(&0) || snapshot_at_start.is_some();
    let mut expectations = Expectations {
        hints,
        epochs,
        producers: snapshot_at_start.unwrap_or_default(),
        knows_producers,
        first_base: bases.first().copied().unwrap_or_default(),
        last_epoch: -1,
        is_last: false,
    };
    let mut end = None;
    for (index, base) in bases.iter().enumerate() {
        match end {
            Some(end) if range.is_some_and(|range| range.is_gap(end, *base, hints.log_start)) => {
                report_missing(folder, end, report);
            }
            Some(end) => check_boundary(folder, end, *base, hints, report),
            None => {}
        }
        report.segments += 1;
        expectations.is_last = index + 1 == bases.len();
        let mut check = SegmentCheck::open(disk, folder, *base, None, report)?;
        check.step(u64::MAX, &mut expectations, report)?;
        check.finish(disk, &expectations, report)?;
        end = match bases.get(index + 1) {
            // It is unknown where a damaged segment ends, so assume that no records are missing after it.
            Some(next_base) if check.is_cut() => Some(*next_base),
            _ => Some(check.end_offset()),
        };
    }
    let log_end = end.unwrap_or(hints.log_start);
    ends(folder, log_end, hints, report);
    for offset in snapshots.iter().filter(|offset| **offset > log_end) {
        report.note(&snapshot_path(folder, *offset), None, format!("beyond the log end {log_end}"));
    }
    Ok(())
}

fn report_missing(folder: &Path, base: i64, report: &mut VerifyReport) {
    let damage = missing_segment(folder, base);
    report.error(&damage.file, None, damage.reason);
}

fn check_boundary(folder: &Path, end_offset: i64, base: i64, hints: OpenHints, report: &mut VerifyReport) {
    let path = file_path(folder, base, FileKind::Log);
    if end_offset > base {
        report.error(
            &path,
            Some(0),
            format!("overlaps the previous segment, which ends at offset {end_offset}"),
        );
    } else if end_offset < base {
        let what = format!("no records in {end_offset}..{base}");
        if hints.clean_shutdown || base <= hints.recovery_point {
            // The compaction of Apache Kafka leaves such gaps, so they do not prove data loss.
            report.note(&path, None, what);
        } else {
            report.note(&path, None, format!("{what}; the next start truncates the log here"));
        }
    }
}

fn ends(folder: &Path, log_end: i64, hints: OpenHints, report: &mut VerifyReport) {
    if log_end < hints.recovery_point {
        let what =
            format!("ends at offset {log_end}, but everything below {} was flushed", hints.recovery_point);
        report.error(folder, None, what);
    }
    if log_end < hints.high_watermark {
        let what = format!("ends at offset {log_end}, but the high watermark was {}", hints.high_watermark);
        report.note(folder, None, what);
    }
}

fn metadata(disk: &Disk, folder: &Path, report: &mut VerifyReport) -> io::Result<()> {
    let path = folder.join(METADATA_FILE);
    match read_text(disk, &path)? {
        Some(text) if FolderMetadata::parse(&text).is_none() => {
            report.error(&path, None, "invalid partition metadata, expected version 0");
        }
        Some(_) => {}
        None => report.note(&path, None, "missing"),
    }
    Ok(())
}

fn epochs(disk: &Disk, folder: &Path, report: &mut VerifyReport) -> io::Result<Option<EpochCache>> {
    let path = folder.join(epoch_cache::FILE_NAME);
    match read_text(disk, &path)?.as_deref().map(EpochCache::decode) {
        Some(Ok(epochs)) => return Ok(Some(epochs)),
        Some(Err(error)) => report.error(&path, None, error.to_string()),
        // A new log has none, and a start rebuilds it.
        None => {}
    }
    Ok(None)
}

fn snapshot(
    disk: &Disk,
    folder: &Path,
    offset: i64,
    report: &mut VerifyReport,
) -> io::Result<Option<Producers>> {
    let path = snapshot_path(folder, offset);
    let bytes = crashsafe::read_file(disk, &path, SNAPSHOT_SIZE_MAX)?;
    match Producers::from_snapshot(&bytes) {
        Ok(producers) => Ok(Some(producers)),
        // An older snapshot or the log can replace it, so nothing is lost.
        Err(error) => {
            report.note(&path, None, error.to_string());
            Ok(None)
        }
    }
}
