//! Opening a log, part one: reads the partition's folder and finds out what must be repaired or flushed.
//!
//! ```text
//!   segments:  0 ───────── 100 ───────── 200 ─────── 300 ──── end
//!              └─ below the recovery point ─┘      └ above it: every CRC is checked, and the log
//!                only the batches after the last     is truncated at the first invalid byte
//!                index entry are checked
//! ```
//!
//! Nothing is written here, so this also serves read-only opens; [`super::repair`] writes the repairs. Damage below the
//! recovery point is reported as an error and never truncated.
//!
//! After an unclean shutdown, files above the recovery point may only be in the page cache. They are left to the first
//! flush, as if the last process were still running. A log without such files needs no fsync, so that a directory with
//! thousands of idle logs opens quickly.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use headwater_record::BatchView;

use super::append::marker_of;
use super::preallocate::Preallocation;
use super::recover::{OpenedSegment, Recovery};
use crate::checkpoint::read_text;
use crate::config::{LogConfig, OpenHints};
use crate::context::{Context, read_failed};
use crate::descriptors::FileKind;
use crate::epoch_cache::{self, EpochCache};
use crate::error::{Damage, OpenError, StorageError};
use crate::file_names::{parse_name, snapshot_path};
use crate::folder::{INCOMPLETE_FILE, is_temporary_file};
use crate::producer_state::{Producers, SNAPSHOT_SIZE_MAX, is_barrier};
use crate::scan::{Walk, read_batch};
use crate::segment::Segment;
use crate::segment_range::{SegmentRange, missing_segment};
use crate::types::{Cut, RecoveryReport};

/// How many bytes before a snapshot's offset are searched in one step for older batches of the producers.
const RECALL_BYTES: u64 = 1 << 20;
/// The search stops after this many steps or batches. Producers only retry their newest batches.
const RECALL_STEPS_MAX: usize = 16;
const RECALL_BATCHES_MAX: usize = 256;

/// The state of a log as found on disk.
pub(crate) struct LoadedLog {
    pub(crate) folder: Arc<Path>,
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) active: Arc<Segment>,
    pub(crate) log_start: i64,
    pub(crate) log_end: i64,
    /// Everything below is on stable storage.
    pub(crate) flushed: i64,
    pub(crate) producers: Producers,
    pub(crate) epochs: EpochCache,
    /// Offset of the snapshot that was used; -1 if there was none.
    pub(crate) snapshot_offset: i64,
    pub(crate) range: Option<SegmentRange>,
    pub(crate) report: RecoveryReport,
    pub(crate) repairs: Repairs,
    pub(crate) unflushed: Unflushed,
    pub(super) preallocation: Preallocation,
}

/// The changes to make on disk before anything can be appended.
pub(crate) struct Repairs {
    /// Segments to remove, oldest first.
    pub(crate) drop_segments: Vec<i64>,
    /// The active segment, if its incomplete tail must be removed.
    pub(crate) torn: Option<Arc<Segment>>,
    /// Sealed segments whose indexes must be written.
    pub(crate) reindexed: Vec<Arc<Segment>>,
    /// Left-over files of deletions and crashes.
    pub(crate) leftovers: Vec<PathBuf>,
    /// Whether the files of the first segment must be created.
    pub(crate) create: bool,
    /// Snapshots above this offset are deleted: a crash may have replaced the batches that they describe.
    pub(crate) distrusted_above: i64,
}

/// The work that is left to the next flush.
pub(crate) struct Unflushed {
    /// Segments that may only be in the page cache, oldest first.
    pub(crate) segments: Vec<Arc<Segment>>,
    /// Snapshots to write: offset and content.
    pub(crate) snapshots: Vec<(i64, Arc<[u8]>)>,
    /// Whether `leader-epoch-checkpoint` must be written.
    pub(crate) epochs: bool,
    /// Whether that file exists.
    pub(crate) has_epoch_file: bool,
    /// Whether files may have been created or removed in the folder since it was last synced.
    pub(crate) dir_needs_sync: bool,
}

/// The files in a partition's folder.
#[derive(Debug, Default)]
struct Listing {
    logs: BTreeSet<i64>,
    aborted: BTreeSet<i64>,
    snapshots: BTreeSet<i64>,
    indexes: Vec<(i64, String)>,
    leftovers: Vec<String>,
    range: Option<SegmentRange>,
    is_incomplete: bool,
}

fn list(context: &Context, folder: &Path) -> Result<Listing, OpenError> {
    let entries = context.env.disk().read_dir(folder).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => OpenError::Missing { folder: folder.to_owned() },
        _ => read_failed(folder, error).into(),
    })?;
    let range = SegmentRange::find(entries.iter().map(|entry| entry.name.as_str()));
    let is_incomplete = entries.iter().any(|entry| entry.name == INCOMPLETE_FILE);
    let mut listing = Listing { range, is_incomplete, ..Listing::default() };
    for entry in entries.into_iter().filter(|entry| !entry.is_dir) {
        let name = entry.name;
        let is_other_range = SegmentRange::parse(&name).is_some_and(|other| Some(other) != range);
        if is_other_range || is_temporary_file(&name) {
            listing.leftovers.push(name);
            continue;
        }
        match parse_name(&name) {
            Some((offset, ".log")) => _ = listing.logs.insert(offset),
            Some((offset, ".snapshot")) => _ = listing.snapshots.insert(offset),
            Some((offset, ".index" | ".timeindex")) => listing.indexes.push((offset, name)),
            Some((offset, ".txnindex" | ".aborts-crc")) => {
                listing.aborted.insert(offset);
                listing.indexes.push((offset, name));
            }
            _ => {}
        }
    }
    Ok(listing)
}

/// Reads the partition's folder.
pub(crate) fn load(
    context: &Context,
    folder: &Path,
    config: &LogConfig,
    hints: OpenHints,
) -> Result<LoadedLog, OpenError> {
    let folder: Arc<Path> = Arc::from(folder);
    let listing = list(context, &folder)?;
    let mut bases: Vec<i64> = listing.logs.iter().copied().collect();
    let range = listing.range.or_else(|| SegmentRange::implied(&bases, hints));
    let hints = range.map_or(hints, |range| range.update(hints));
    let mut repairs = Repairs {
        drop_segments: Vec::new(),
        torn: None,
        reindexed: Vec::new(),
        leftovers: Vec::new(),
        create: false,
        distrusted_above: -1,
    };
    let mut report = RecoveryReport { is_incomplete: listing.is_incomplete, ..RecoveryReport::default() };
    // Segments below the log start are removed by the next retention pass, not here.
    let indexed_to = indexed_to(context, &folder, &listing, hints)?;
    let recovery =
        Recovery { context, folder: &folder, config, hints, indexed_to, aborted: &listing.aborted };
    let mut opened = open_segments(&recovery, &bases, &mut repairs, &mut report)?;
    check_no_segment_missing(&folder, range, &bases, &opened, hints.log_start)?;
    drop_remnants(&mut opened, hints.log_start, &mut repairs);
    let first_base = opened.first().map_or(0, |first| first.segment.base_offset());
    let log_end = opened.last().map(|last| last.end_offset);
    let (log_start, log_end) = match log_end {
        Some(log_end) if log_end >= hints.log_start => (hints.log_start.max(first_base), log_end),
        _ => {
            // No records at or above the log start: a crash interrupted `restart_at`. If the recovery point is above
            // the log start, files are missing instead.
            check_nothing_lost(&folder, hints)?;
            repairs.drop_segments.append(&mut bases);
            repairs.torn = None;
            repairs.reindexed.clear();
            opened.clear();
            (hints.log_start, hints.log_start)
        }
    };
    check_reaches_recovery_point(&opened, log_end, hints)?;
    let mut segments: Vec<_> = opened.iter().map(|opened| Arc::clone(&opened.segment)).collect();
    if segments.is_empty() {
        if context.read_only {
            return Err(OpenError::Missing { folder: folder.to_path_buf() });
        }
        let indexes = crate::segment::Indexes::empty(context.env.wall_ms());
        segments.push(Arc::new(Segment::new(context, &folder, log_start, 0, 0, None, indexes)));
        repairs.create = true;
    }
    let active = Arc::clone(segments.last().ok_or(StorageError::Closed)?);
    let unsynced =
        opened.iter().filter(|opened| opened.is_unsynced && !Arc::ptr_eq(&opened.segment, &active));
    let unflushed = Unflushed {
        segments: unsynced.map(|opened| Arc::clone(&opened.segment)).collect(),
        snapshots: Vec::new(),
        epochs: false,
        has_epoch_file: false,
        dir_needs_sync: !hints.clean_shutdown,
    };
    let mut loaded = LoadedLog {
        epochs: EpochCache::default(),
        producers: Producers::default(),
        snapshot_offset: -1,
        range: listing.range,
        folder,
        segments,
        active,
        log_start,
        log_end,
        flushed: if hints.clean_shutdown { log_end } else { log_end.min(hints.recovery_point) },
        report,
        repairs,
        unflushed,
        preallocation: Preallocation::default(),
    };
    let rebuild_from =
        opened.iter().find(|opened| opened.aborted_lost).map(|opened| opened.segment.base_offset());
    load_state(context, config, hints, &listing, rebuild_from, &mut loaded)?;
    collect_leftovers(&listing, &mut loaded);
    Ok(loaded)
}

/// Returns the offset below which index entries are known to be on stable storage.
fn indexed_to(
    context: &Context,
    folder: &Path,
    listing: &Listing,
    hints: OpenHints,
) -> Result<i64, StorageError> {
    if hints.clean_shutdown {
        return Ok(i64::MAX);
    }
    for offset in listing.snapshots.range(..=hints.recovery_point).rev() {
        if read_snapshot(context, folder, *offset)?.is_some() {
            return Ok(*offset);
        }
    }
    Ok(0)
}

fn open_segments(
    recovery: &Recovery<'_>,
    bases: &[i64],
    repairs: &mut Repairs,
    report: &mut RecoveryReport,
) -> Result<Vec<OpenedSegment>, StorageError> {
    let mut opened: Vec<OpenedSegment> = Vec::with_capacity(bases.len());
    let mut last_epoch = -1;
    for (index, base) in bases.iter().enumerate() {
        let next_base = bases.get(index + 1).copied();
        // A recovery point beyond the end of the segment proves that its indexes were synced. At exactly the end, the
        // flush may have happened before the roll that wrote them.
        let one = if next_base.is_some_and(|next| next < recovery.recovery_point()) {
            recovery.open_sealed(*base, next_base, report)?
        } else {
            recovery.open_tail(*base, &mut last_epoch, report)?
        };
        if one.is_reindexed {
            repairs.reindexed.push(Arc::clone(&one.segment));
        }
        if one.cut.is_some() {
            repairs.torn = Some(Arc::clone(&one.segment));
        }
        let end_offset = one.end_offset;
        let is_unsynced = one.is_unsynced;
        let cut = one.cut.clone();
        opened.push(one);
        let Some(next_base) = next_base else {
            report.cut = cut.map(|(at, bytes)| Cut { at, bytes, segments: 0 });
            break;
        };
        // Apache Kafka's compaction may remove the last batches of a segment.
        let gaps_to = recovery.recovery_point().max(recovery.hints.cleaned);
        let border_fits = end_offset == next_base || next_base <= gaps_to;
        if cut.is_some() || (is_unsynced && !border_fits) {
            // The end of this segment is lost, so later segments no longer follow it and are dropped.
            let dropped = &bases[index + 1..];
            report.cut = Some(recovery.cut_with_later(&opened[index], cut, dropped));
            repairs.drop_segments.extend_from_slice(dropped);
            break;
        }
    }
    Ok(opened)
}

/// Drops segments that an interrupted retention pass left behind: those before a gap below the log start.
fn drop_remnants(opened: &mut Vec<OpenedSegment>, log_start: i64, repairs: &mut Repairs) {
    let is_hole = |pair: &[OpenedSegment]| {
        let next_base = pair[1].segment.base_offset();
        pair[0].end_offset != next_base && next_base <= log_start
    };
    if let Some(index) = opened.windows(2).rposition(is_hole) {
        for remnant in opened.drain(..=index) {
            repairs.reindexed.retain(|segment| !Arc::ptr_eq(segment, &remnant.segment));
            repairs.drop_segments.push(remnant.segment.base_offset());
        }
    }
}

fn check_no_segment_missing(
    folder: &Path,
    range: Option<SegmentRange>,
    bases: &[i64],
    opened: &[OpenedSegment],
    log_start: i64,
) -> Result<(), StorageError> {
    let Some(range) = range else { return Ok(()) };
    let ends = opened.iter().map(|opened| opened.end_offset).zip(bases.iter().skip(1));
    let gaps = ends.filter(|(end, next)| range.is_gap(*end, **next, log_start)).map(|(end, _)| end);
    match range.missing_ends(bases, log_start).chain(gaps).next() {
        Some(base) => Err(missing_segment(folder, base).into()),
        None => Ok(()),
    }
}

fn check_nothing_lost(folder: &Path, hints: OpenHints) -> Result<(), StorageError> {
    if hints.recovery_point > hints.log_start {
        let reason = format!(
            "no records at or above the log start {}, but everything below {} was on stable storage",
            hints.log_start, hints.recovery_point
        );
        return Err(Damage { file: folder.to_owned(), position: 0, reason }.into());
    }
    Ok(())
}

fn check_reaches_recovery_point(
    opened: &[OpenedSegment],
    log_end: i64,
    hints: OpenHints,
) -> Result<(), StorageError> {
    match opened.last() {
        Some(last) if log_end < hints.recovery_point => {
            let reason = format!(
                "the log ends at offset {log_end}, but everything below {} was on stable storage",
                hints.recovery_point
            );
            Err(Damage { file: last.segment.path(FileKind::Log), position: last.segment.size(), reason }
                .into())
        }
        _ => Ok(()),
    }
}

/// Loads leader epochs and producer state: from the newest valid snapshot and all batches after it.
fn load_state(
    context: &Context,
    config: &LogConfig,
    hints: OpenHints,
    listing: &Listing,
    rebuild_from: Option<i64>,
    loaded: &mut LoadedLog,
) -> Result<(), OpenError> {
    let path = loaded.folder.join(epoch_cache::FILE_NAME);
    let text = read_text(context.env.disk(), &path).map_err(|error| read_failed(&path, error))?;
    let epochs = text.as_deref().map(|text| match EpochCache::decode(text) {
        // Only logs of Apache Kafka have neither a range nor a checksum.
        Ok(epochs) if listing.range.is_some() && epochs.encode() != text => Err("no checksum".to_owned()),
        decoded => decoded.map_err(|error| error.to_string()),
    });
    let known_epochs = matches!(epochs, Some(Ok(_)));
    if let Some(Err(error)) = &epochs {
        loaded.report.warnings.push(format!("{}: {error}; rebuilt from the log", path.display()));
    }
    loaded.epochs = epochs.and_then(Result::ok).unwrap_or_default();
    loaded.epochs.truncate_from_end(if loaded.repairs.create { 0 } else { loaded.log_end });

    let trusted =
        if hints.clean_shutdown { loaded.log_end } else { loaded.log_end.min(hints.recovery_point) };
    // Nothing below the first segment can have been replaced, so its snapshot is always valid.
    let trusted = trusted.max(loaded.segments.first().map_or(0, |first| first.base_offset()));
    loaded.repairs.distrusted_above = trusted;
    let limit = rebuild_from.map_or(trusted, |base| base.min(trusted)).min(loaded.log_end);
    // A new log has none of the batches that old snapshots describe.
    let limit = if loaded.repairs.create { -1 } else { limit };
    for offset in listing.snapshots.range(..=limit).rev() {
        if let Some(producers) = read_snapshot(context, &loaded.folder, *offset)? {
            loaded.producers = producers;
            loaded.snapshot_offset = *offset;
            break;
        }
        let path = snapshot_path(&loaded.folder, *offset);
        let warning = format!("{}: invalid producer snapshot, using an older one", path.display());
        loaded.report.warnings.push(warning);
        loaded.repairs.leftovers.push(path);
    }
    let now = context.env.time_range();
    let snapshot_offset = loaded.snapshot_offset;
    let active_base = loaded.active.base_offset();
    loaded.producers.set_now(now.latest_ms);
    loaded.producers.remove_expired_in_snapshot(now, config.producer_id_expiration_ms, active_base);
    if let Err(error) =
        restore_recent_batches(context, &loaded.segments, snapshot_offset, &mut loaded.producers)
    {
        loaded.report.warnings.push(format!("cannot detect repeats of older producer batches: {error}"));
    }
    replay_tail(context, loaded, if known_epochs { snapshot_offset } else { -1 })?;
    loaded.epochs.truncate_from_start(loaded.log_start);
    loaded.unflushed.has_epoch_file = text.is_some();
    loaded.unflushed.epochs =
        text.map_or(loaded.epochs.latest().is_some(), |text| text != loaded.epochs.encode());
    Ok(())
}

/// Replays every batch from `from` on, and rebuilds the snapshots at segment boundaries that could not be trusted. They
/// are needed later: truncation starts from one of them, and retention keeps only that of the first segment.
fn replay_tail(context: &Context, loaded: &mut LoadedLog, from: i64) -> Result<(), StorageError> {
    let snapshot_offset = loaded.snapshot_offset;
    let first = super::Inner::floor(&loaded.segments, from).unwrap_or(0);
    for segment in loaded.segments.iter().skip(first) {
        // At offset 0, there are no producers yet.
        if segment.base_offset() > snapshot_offset.max(0) {
            loaded.unflushed.snapshots.push((segment.base_offset(), loaded.producers.to_snapshot().into()));
        }
        replay(context, std::slice::from_ref(segment), from, loaded.log_end, |segment, header, view| {
            if header.partition_leader_epoch > loaded.epochs.latest().unwrap_or(-1) {
                loaded.epochs.assign(header.partition_leader_epoch, header.base_offset);
            }
            if header.base_offset >= snapshot_offset {
                let marker = view.and_then(|view| marker_of(&view).ok().flatten());
                let mut indexes = segment.indexes_mut();
                loaded.producers.replay(header, marker, |entry| {
                    if indexes.aborted.last().is_none_or(|last| last.last_offset < entry.last_offset) {
                        indexes.aborted.push(entry);
                    }
                });
            }
        })?;
    }
    Ok(())
}

/// Reads the producer snapshot at `offset`. Returns `None` if it is damaged or too large, so that more of the log is
/// replayed.
pub(super) fn read_snapshot(
    context: &Context,
    folder: &Path,
    offset: i64,
) -> Result<Option<Producers>, StorageError> {
    let path = snapshot_path(folder, offset);
    let ignored = |error: &dyn std::fmt::Display| {
        tracing::warn!(path = %path.display(), %error, "ignoring unusable producer snapshot");
        None
    };
    match headwater_env::crashsafe::read_file(context.env.disk(), &path, SNAPSHOT_SIZE_MAX) {
        Ok(bytes) => match Producers::from_snapshot(&bytes) {
            Ok(producers) => Ok(Some(producers)),
            Err(error) => Ok(ignored(&error)),
        },
        Err(error) if error.kind() == std::io::ErrorKind::FileTooLarge => Ok(ignored(&error)),
        Err(error) => Err(read_failed(&path, error)),
    }
}

/// Calls `visit` for every batch in `from..to`. Control batches are passed with their content.
pub(super) fn replay(
    context: &Context,
    segments: &[Arc<Segment>],
    from: i64,
    to: i64,
    mut visit: impl FnMut(&Segment, &headwater_record::BatchHeader, Option<BatchView<'_>>),
) -> Result<(), StorageError> {
    let first = super::Inner::floor(segments, from).unwrap_or(0);
    let mut buffer = Vec::new();
    for segment in segments.iter().skip(first) {
        let size = segment.size();
        if size == 0 || segment.base_offset() >= to {
            continue;
        }
        let Some(start) = segment.locate(context, from, size)? else { continue };
        let file = segment.log_file(context)?;
        let mut walk = Walk::new(&*file, start.position, size);
        while let Some(found) = walk.next().map_err(|error| segment.walk_failed(error))? {
            if found.header.base_offset >= to {
                return Ok(());
            }
            let mut view = None;
            if found.header.is_control() {
                read_batch(&*file, &found, &mut buffer)
                    .map_err(|error| read_failed(&segment.path(FileKind::Log), error))?;
                view = BatchView::new(&buffer).ok();
            }
            visit(segment, &found.header, view);
        }
    }
    Ok(())
}

/// Restores the older batches of each producer from the log. A snapshot has only the last one, but a producer with
/// several requests in flight may also repeat earlier ones. Call this before newer batches are replayed.
pub(super) fn restore_recent_batches(
    context: &Context,
    segments: &[Arc<Segment>],
    snapshot_offset: i64,
    producers: &mut Producers,
) -> Result<(), StorageError> {
    let mut before = snapshot_offset;
    let mut batches = 0;
    for _ in 0..RECALL_STEPS_MAX {
        if batches >= RECALL_BATCHES_MAX || !producers.lacks_older_batches() {
            break;
        }
        let headers = headers_before(context, segments, before)?;
        let Some(oldest) = headers.first() else { break };
        before = oldest.base_offset;
        batches += headers.len();
        for header in headers.iter().rev() {
            if is_barrier(header) {
                // Earlier batches with the same ids are those of other producers.
                return Ok(());
            }
            producers.restore_older_batch(header);
        }
    }
    Ok(())
}

/// Returns the headers of the last batches below `offset`: those in about [`RECALL_BYTES`] of one segment.
fn headers_before(
    context: &Context,
    segments: &[Arc<Segment>],
    offset: i64,
) -> Result<Vec<headwater_record::BatchHeader>, StorageError> {
    let Some(index) = super::Inner::floor(segments, offset - 1) else { return Ok(Vec::new()) };
    let segment = &segments[index];
    let end = segment.locate(context, offset, segment.size())?.map_or(segment.size(), |found| found.position);
    let from = match segment.first_indexed_from(context, end.saturating_sub(RECALL_BYTES))? {
        // Read at least one batch, even if it is larger than `RECALL_BYTES`.
        Some(indexed) if end > RECALL_BYTES => indexed.min(offset - 1),
        _ => segment.base_offset(),
    };
    let Some(start) = segment.locate(context, from, end)? else { return Ok(Vec::new()) };
    let file = segment.log_file(context)?;
    let mut walk = Walk::new(&*file, start.position, end);
    let mut headers = Vec::new();
    while let Some(found) = walk.next().map_err(|error| segment.walk_failed(error))? {
        headers.push(found.header);
    }
    Ok(headers)
}

/// Collects files to delete: indexes without a log, outdated snapshots, and temporary files.
fn collect_leftovers(listing: &Listing, loaded: &mut LoadedLog) {
    let folder = &loaded.folder;
    let leftovers = &mut loaded.repairs.leftovers;
    leftovers.extend(listing.leftovers.iter().map(|name| folder.join(name)));
    let orphans = listing.indexes.iter().filter(|(base, _)| !listing.logs.contains(base));
    leftovers.extend(orphans.map(|(_, name)| folder.join(name)));
    for offset in &listing.snapshots {
        let at_boundary =
            loaded.segments.binary_search_by_key(offset, |segment| segment.base_offset()).is_ok();
        let useful = *offset == loaded.snapshot_offset || (at_boundary && !loaded.repairs.create);
        if *offset > loaded.repairs.distrusted_above || !useful {
            leftovers.push(snapshot_path(folder, *offset));
        }
    }
}
