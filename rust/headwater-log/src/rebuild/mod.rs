//! Rebuilding damaged segments from their intact batches and the batches of other replicas.
//!
//! ```text
//!   old file   ███████░░░░█████████     █ intact   ░ hole
//!   elsewhere         ▓▓▓▓              ▓ the same offsets from another replica, or empty batches to skip them
//!   new file   ███████▓▓▓▓█████████ ──► replaces the old one in a single rename, while the log is closed
//! ```
//!
//! No intact record is removed, so replicas that are damaged at different places can repair each other, and a crash
//! leaves either the old file or the new one. Everything here reads the files directly and uses no index, so it also
//! works for a log that cannot be opened. Opening the log afterwards rebuilds the indexes.

mod scanner;
mod segment;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

pub use scanner::Hole;
use scanner::{Piece, Scanner};
pub use segment::SegmentRebuild;

use crate::checkpoint::read_text;
use crate::config::OpenHints;
use crate::context::{Context, read_failed};
use crate::descriptors::FileKind;
use crate::epoch_cache::{self, EpochCache};
use crate::error::{Damage, StorageError};
use crate::file_names::{base_of, file_path, parse_name};
use crate::log::Log;
use crate::replacement::finish_interrupted;
use crate::segment_range::SegmentRange;

/// [`LogFiles::copy`] stops after this many bytes.
const COPIED_BYTES_MAX: usize = 4 << 20;

/// The files of a log, and the offsets that they must contain.
pub struct LogFiles {
    context: Context,
    folder: Arc<Path>,
    /// The base offsets of the segments that should exist.
    bases: BTreeSet<i64>,
    offsets: Range<i64>,
    /// Whether the log ends at `offsets.end`. After an unclean shutdown, it is unknown how many records follow.
    is_end_known: bool,
    epochs: Arc<EpochCache>,
    /// The generation of an open log.
    generation: Option<u64>,
}

/// Intact batches of a log, for the repair of another replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopiedBatches {
    /// The batches.
    pub bytes: Vec<u8>,
    /// They include all records from the requested offset to this one.
    pub next_offset: i64,
    /// Saves the next call a search from the start of the segment.
    pub cursor: u64,
}

impl LogFiles {
    pub(crate) fn of_open(log: &Log) -> LogFiles {
        let generation = Some(log.0.generation());
        // Read the log end first, so that the segments and epochs that are read next cover all offsets below it.
        let end = log.log_end();
        let bases = log.0.bases().into_iter().collect();
        let epochs = Arc::new(log.0.epochs());
        let context = log.0.context.clone();
        let folder = Arc::clone(&log.0.folder);
        LogFiles {
            context,
            folder,
            bases,
            offsets: log.log_start()..end,
            is_end_known: true,
            epochs,
            generation,
        }
    }

    pub(crate) fn of_closed(context: Context, folder: &Path, hints: OpenHints) -> Result<Self, StorageError> {
        let disk = context.env.disk();
        finish_interrupted(disk, folder).map_err(|error| read_failed(folder, error))?;
        let entries = disk.read_dir(folder).map_err(|error| read_failed(folder, error))?;
        let names = || entries.iter().map(|entry| entry.name.as_str());
        let logs = names().filter_map(parse_name).filter(|(_, suffix)| *suffix == FileKind::Log.suffix());
        let mut bases: Vec<i64> = logs.map(|(base, _)| base).collect();
        let range = SegmentRange::find(names()).or_else(|| SegmentRange::implied(&bases, hints));
        let hints = range.map_or(hints, |range| range.update(hints));
        match range {
            Some(range) => bases.extend(range.missing_ends(&bases, hints.log_start).collect::<Vec<_>>()),
            None if bases.is_empty() && hints.recovery_point > hints.log_start => bases.push(hints.log_start),
            None => {}
        }
        let epochs = read_text(disk, &folder.join(epoch_cache::FILE_NAME)).ok().flatten();
        Ok(LogFiles {
            folder: Arc::from(folder),
            bases: bases.into_iter().collect(),
            offsets: hints.log_start..hints.recovery_point.max(hints.log_start),
            // Without a recovery point, the checkpoint itself is lost.
            is_end_known: hints.clean_shutdown && hints.recovery_point > range.map_or(0, |range| range.last),
            epochs: Arc::new(epochs.and_then(|text| EpochCache::decode(&text).ok()).unwrap_or_default()),
            generation: None,
            context,
        })
    }

    /// Returns the offsets that the log must contain.
    pub fn offsets(&self) -> Range<i64> {
        self.offsets.clone()
    }

    /// Reads the segments with this `damage` and finds their holes. Blocking.
    pub(crate) fn inspect(mut self, damage: &[Damage]) -> Result<Vec<SegmentRebuild>, StorageError> {
        let suspects: BTreeSet<i64> = damage.iter().filter_map(|damage| base_of(&damage.file)).collect();
        if suspects.is_empty() {
            return self.inspect_all();
        }
        self.bases.extend(&suspects);
        let mut rebuilds = Vec::new();
        for base in suspects {
            let aborted = file_path(&self.folder, base, FileKind::TransactionIndex);
            let is_aborted_damaged = damage.iter().any(|damage| damage.file == aborted);
            rebuilds.push(SegmentRebuild::inspect(&self, base, is_aborted_damaged)?);
        }
        Ok(rebuilds)
    }

    /// Reads all segments, and returns those with holes. Blocking.
    pub(crate) fn inspect_all(&self) -> Result<Vec<SegmentRebuild>, StorageError> {
        let mut damaged = Vec::new();
        for base in &self.bases {
            let rebuild = SegmentRebuild::inspect(self, *base, false)?;
            if !rebuild.holes().is_empty() {
                damaged.push(rebuild);
            }
        }
        Ok(damaged)
    }

    /// Returns the first few megabytes of batches with these offsets, up to the first damaged one. `cursor` comes from
    /// the previous call, or is 0. Blocking.
    ///
    /// # Errors
    /// [`StorageError::Read`].
    pub fn copy(&self, offsets: Range<i64>, cursor: u64) -> Result<CopiedBatches, StorageError> {
        let mut copied = CopiedBatches { next_offset: offsets.start, ..CopiedBatches::default() };
        if offsets.start < self.offsets.start {
            return Ok(copied);
        }
        let Some(base) = self.bases.range(..=offsets.start).next_back() else { return Ok(copied) };
        let mut copy = || -> io::Result<()> {
            let mut scanner = Scanner::open(self, *base)?;
            scanner.resume(cursor, offsets.start);
            while copied.bytes.len() < COPIED_BYTES_MAX && copied.next_offset < offsets.end {
                match scanner.next()? {
                    Some(Piece::Batch(found)) if found.header.next_offset() <= offsets.start => {}
                    Some(Piece::Batch(found)) if found.header.base_offset >= offsets.end => {
                        copied.next_offset = offsets.end;
                    }
                    Some(Piece::Batch(found)) => {
                        copied.bytes.extend(scanner.read(found.position..found.end())?);
                        copied.next_offset = found.header.next_offset();
                        copied.cursor = found.position;
                    }
                    Some(Piece::Hole(hole)) if hole.offsets.end <= offsets.start => {}
                    Some(Piece::Hole(_)) | None => break,
                }
            }
            Ok(())
        };
        copy().map_err(|error| read_failed(&file_path(&self.folder, *base, FileKind::Log), error))?;
        Ok(copied)
    }
}
