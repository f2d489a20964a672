//! Writing a new segment to temporary files, before it replaces the old ones.
//!
//! If they cannot be written, compaction stops and the old files stay in use. Left-overs are removed immediately,
//! because on a nearly full disk they would take the space that appends need.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use headwater_env::{DiskFile, OpenMode, is_temporary};
use headwater_record::BatchHeader;

use crate::context::read_failed;
use crate::descriptors::FileKind;
use crate::error::StorageError;
use crate::file_names::cleaned_path;
use crate::log::Log;
use crate::pacing::completed_pieces;
use crate::replacement::{Replacement, ignore_missing};
use crate::reserve::Writer;
use crate::segment::{Indexes, Segment};
use crate::transaction_index::AbortedEntry;

/// Size of the write buffer in bytes.
const WRITE_SIZE: usize = 256 << 10;

/// A segment that is written and synced under temporary names.
pub(super) struct NewSegment<'a> {
    /// The adjacent segments that it replaces; at least one.
    pub(super) old: &'a [Arc<Segment>],
    pub(super) files: CleanedFiles<'a>,
    pub(super) size: u64,
    pub(super) indexes: Indexes,
}

impl NewSegment<'_> {
    pub(super) fn removed_bytes(&self) -> u64 {
        super::size_of_all(self.old).saturating_sub(self.size)
    }
}

/// Writes a [`NewSegment`]. It has no file until the first difference from the first old segment.
pub(super) struct SegmentWriter<'a> {
    log: &'a Log,
    old: &'a [Arc<Segment>],
    interval: u32,
    indexes: Indexes,
    file: Option<(CleanedFiles<'a>, DiskFile)>,
    size: u64,
    pending: Vec<u8>,
}

impl<'a> SegmentWriter<'a> {
    pub(super) fn new(log: &'a Log, old: &'a [Arc<Segment>]) -> Self {
        let opened_ms = old.iter().map(|segment| segment.indexes().opened_ms).max().unwrap_or_default();
        let interval = log.config().index_interval_bytes;
        let indexes = Indexes::empty(opened_ms);
        SegmentWriter { log, old, interval, indexes, file: None, size: 0, pending: Vec::new() }
    }

    /// Creates the file at the first difference, and copies the batches that were added so far into it.
    pub(super) fn begin(&mut self) -> Result<(), StorageError> {
        if self.file.is_some() {
            return Ok(());
        }
        let first = &self.old[0];
        let files = CleanedFiles::new(self.log, first.base_offset())?;
        let file = files.create(FileKind::Log)?;
        self.file = Some((files, file));
        let old = first.log_file(&self.log.0.context)?;
        let mut buffer = Vec::new();
        for start in (0..self.size).step_by(WRITE_SIZE) {
            buffer.resize((self.size - start).min(WRITE_SIZE as u64) as usize, 0);
            let read = old.read_exact_at(&mut buffer, start);
            read.map_err(|error| read_failed(&first.path(FileKind::Log), error))?;
            self.write(&buffer, start)?;
        }
        Ok(())
    }

    pub(super) fn add(&mut self, batch: &[u8]) -> Result<(), StorageError> {
        // The header is always valid here: the batch was read from the log or has just been built.
        if let Ok(header) = BatchHeader::parse(batch) {
            self.indexes.add_batch(self.old[0].base_offset(), self.size, &header, self.interval);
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
        self.write(&self.pending, self.size - self.pending.len() as u64)?;
        self.pending.clear();
        Ok(())
    }

    fn write(&self, bytes: &[u8], position: u64) -> Result<(), StorageError> {
        let Some((files, file)) = &self.file else { return Ok(()) };
        self.log.claim_space(Writer::Internal, bytes.len())?;
        file.write_all_at(bytes, position).map_err(|error| files.failed(FileKind::Log, error))?;
        // Write complete pieces to the disk now. Otherwise the final sync would write the whole segment at once.
        let pieces = completed_pieces(&(position..position + bytes.len() as u64));
        if !pieces.is_empty()
            && let Some(pacer) = self.log.0.context.pacer()
            && pacer.is_pacing()
        {
            pacer.write_back(file, pieces).map_err(|error| files.failed(FileKind::Log, error))?;
        }
        Ok(())
    }

    /// Writes the indexes, with the aborted transactions whose marker was added, and syncs everything. Returns `None` if
    /// there was no difference.
    pub(super) fn finish(
        mut self,
        has_marker: impl Fn(&AbortedEntry) -> bool,
    ) -> Result<Option<NewSegment<'a>>, StorageError> {
        self.write_pending()?;
        let SegmentWriter { log, old, mut indexes, file, size, .. } = self;
        let Some((files, file)) = file else { return Ok(None) };
        file.sync().map_err(|error| files.failed(FileKind::Log, error))?;
        indexes.add_time_entry(files.base);
        files.write(FileKind::OffsetIndex, |file| indexes.offsets.write_pending(file))?;
        files.write(FileKind::TimeIndex, |file| indexes.times.write_pending(file))?;
        // If an old segment has a transaction index, write one even if it is empty, because it must replace the old one.
        if old.iter().any(|segment| segment.indexes().aborted.len() > 0) {
            for block in old.iter().flat_map(|segment| segment.aborted_blocks(&log.0.context)) {
                for entry in block?.into_iter().filter(&has_marker) {
                    indexes.aborted.push(entry);
                }
            }
            let checksums = indexes.aborted_checksums();
            files.write(FileKind::TransactionIndex, |file| indexes.aborted.write_pending(file))?;
            files.write(FileKind::TransactionChecksums, |file| {
                file.write_all_at(checksums.as_flattened(), 0)
            })?;
        }
        files.sync_folder()?;
        Ok(Some(NewSegment { old, files, size, indexes }))
    }
}

/// The temporary files of a segment. Dropping this removes them, unless they may be committed.
pub(super) struct CleanedFiles<'a> {
    log: &'a Log,
    base: i64,
    may_be_committed: bool,
}

impl<'a> CleanedFiles<'a> {
    /// Makes sure that the new files cannot be mixed with those of an earlier attempt. That one may have left files
    /// behind, or its process was killed before its last rename was durable.
    fn new(log: &'a Log, base: i64) -> Result<Self, StorageError> {
        log.0.check_open()?;
        let files = CleanedFiles { log, base, may_be_committed: false };
        for kind in FileKind::ALL {
            files.remove(kind)?;
        }
        files.sync_folder()?;
        Ok(files)
    }

    /// Commits the replacement. After a temporary error, nothing has changed; others take the directory offline.
    pub(super) fn commit(mut self, replacement: Replacement) -> Result<(), StorageError> {
        let context = &self.log.0.context;
        let path = self.path(FileKind::Log);
        let renamed = context.env.disk().rename(&path, &replacement.path(self.log.folder()));
        self.may_be_committed = !renamed.as_ref().is_err_and(is_temporary);
        renamed.map_err(|error| context.write_failed(&path, "rename", error))
    }

    fn path(&self, kind: FileKind) -> PathBuf {
        cleaned_path(self.log.folder(), self.base, kind)
    }

    fn create(&self, kind: FileKind) -> Result<DiskFile, StorageError> {
        let created = self.log.0.context.env.disk().open(&self.path(kind), OpenMode::Truncate);
        created.map_err(|error| self.failed(kind, error))
    }

    fn write(
        &self,
        kind: FileKind,
        fill: impl FnOnce(&DiskFile) -> io::Result<()>,
    ) -> Result<(), StorageError> {
        let file = self.create(kind)?;
        fill(&file).and_then(|()| file.sync()).map_err(|error| self.failed(kind, error))
    }

    fn remove(&self, kind: FileKind) -> Result<(), StorageError> {
        let removed = self.log.0.context.env.disk().remove_file(&self.path(kind));
        ignore_missing(removed).map_err(|error| self.failed(kind, error))
    }

    /// The log may be deleted meanwhile, so a folder that cannot be opened must not take the directory offline.
    fn sync_folder(&self) -> Result<(), StorageError> {
        let sync = self.log.0.context.open_folder(self.log.folder())?;
        sync()
    }

    fn failed(&self, kind: FileKind, error: io::Error) -> StorageError {
        let path = self.path(kind);
        let is_temporary = is_temporary(&error);
        let error = Arc::new(error);
        if is_temporary {
            StorageError::Temporary { path, error }
        } else {
            StorageError::Write { path, error }
        }
    }
}

impl Drop for CleanedFiles<'_> {
    fn drop(&mut self) {
        if !self.may_be_committed {
            for kind in FileKind::ALL {
                // The next open removes what cannot be removed here.
                self.remove(kind).ok();
            }
        }
    }
}
