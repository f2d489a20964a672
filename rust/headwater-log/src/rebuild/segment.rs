//! Writing the new file of a damaged segment, and putting it in place.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use headwater_env::{Disk, DiskFile, OpenMode, crashsafe};
use headwater_record::{
    BATCH_OVERHEAD, BatchHeader, BatchView, CURRENT_MAGIC, LOG_OVERHEAD, NO_PRODUCER_EPOCH, NO_PRODUCER_ID,
    NO_SEQUENCE, NO_TIMESTAMP, batches, without_records,
};

use super::LogFiles;
use super::scanner::{Hole, Piece, Scanner};
use crate::context::read_failed;
use crate::descriptors::FileKind;
use crate::epoch_cache::EpochCache;
use crate::error::StorageError;
use crate::file_names::{REBUILT_SUFFIX, file_path, with_suffix};
use crate::log::mark_incomplete;

/// Bytes that are copied from the old file at once.
const CHUNK_BYTES: u64 = 256 << 10;
/// The largest hole that is read into memory to restore its batch.
const RESTORED_BYTES_MAX: u64 = 64 << 20;
/// The largest batch in which every bit is tried. This covers transaction markers, which must not be skipped.
const CORRECTED_BYTES_MAX: usize = 96;

/// The repair of one segment. Its holes are filled in order; without holes, only the indexes are rebuilt.
pub struct SegmentRebuild {
    disk: Disk,
    folder: Arc<Path>,
    base: i64,
    log_start: i64,
    epochs: Arc<EpochCache>,
    pub(crate) generation: Option<u64>,
    old: Scanner,
    holes: Vec<Hole>,
    may_lose_tail: bool,
    rebuilds_aborted: bool,
    /// The number of filled holes, and the offset up to which the next one is filled.
    filled: usize,
    filled_to: i64,
    /// How far the old file was copied.
    copied: u64,
    new: Option<DiskFile>,
    size: u64,
}

impl SegmentRebuild {
    pub(super) fn inspect(
        files: &LogFiles,
        base: i64,
        is_aborted_damaged: bool,
    ) -> Result<Self, StorageError> {
        let failed = |error| read_failed(&file_path(&files.folder, base, FileKind::Log), error);
        let mut old = Scanner::open(files, base).map_err(failed)?;
        let mut holes = Vec::new();
        while let Some(piece) = old.next().map_err(failed)? {
            if let Piece::Hole(hole) = piece {
                holes.push(hole);
            }
        }
        if old.is_missing() && holes.is_empty() {
            holes.push(old.skip_to(0, base, "the segment is missing".to_owned()));
        } else if old.is_end_known() && old.position < old.length {
            holes.push(old.skip_to(old.length, old.offset, "bytes after the last batch".to_owned()));
        }
        let lacks_end = holes.last().is_some_and(|hole| hole.damage.position + hole.length == old.length);
        Ok(SegmentRebuild {
            disk: files.context.env.disk().clone(),
            folder: Arc::clone(&files.folder),
            base,
            log_start: files.offsets.start,
            epochs: Arc::clone(&files.epochs),
            generation: files.generation,
            may_lose_tail: !old.is_end_known() && (lacks_end || old.position < old.length),
            // The new file may take the place of later segments, whose transaction indexes it does not have.
            rebuilds_aborted: is_aborted_damaged || lacks_end,
            old,
            holes,
            filled: 0,
            filled_to: base,
            copied: 0,
            new: None,
            size: 0,
        })
    }

    /// Returns the damaged and missing parts of the segment.
    pub fn holes(&self) -> &[Hole] {
        &self.holes
    }

    /// Returns whether an unknown number of records may be missing after the last hole. This can only happen to the
    /// newest segment after an unclean shutdown.
    pub fn may_lose_tail(&self) -> bool {
        self.may_lose_tail
    }

    /// Returns the offsets that are needed next; `None` once all holes are filled.
    pub fn missing(&self) -> Option<Range<i64>> {
        self.holes[self.filled..].iter().map(|hole| self.rest_of(hole)).find(|offsets| !offsets.is_empty())
    }

    fn rest_of(&self, hole: &Hole) -> Range<i64> {
        hole.offsets.start.max(self.filled_to).max(self.log_start)..hole.offsets.end
    }

    /// Adds the batches that another replica has from the start of [`missing`](Self::missing) to `next_offset`. Returns
    /// `false` if they do not belong into this log. Blocking.
    ///
    /// # Errors
    /// [`StorageError::Write`].
    pub fn fill(&mut self, bytes: &[u8], next_offset: i64) -> Result<bool, StorageError> {
        let Some(missing) = self.missing() else { return Ok(false) };
        self.copy_intact(missing.start)?;
        let mut end = self.holes[self.filled].offsets.start.max(self.filled_to);
        let mut length = 0;
        for batch in batches(bytes) {
            let Ok(batch) = batch else { return Ok(false) };
            if batch.verify_crc().is_err() {
                return Ok(false);
            }
            let header = batch.header();
            // An offset and a leader epoch identify a record, so the other replica need not be in sync.
            let is_ours = self.epochs.epoch_at(header.last_offset()) == Some(header.partition_leader_epoch);
            if !is_ours || header.base_offset < end || header.next_offset() <= header.base_offset {
                return Ok(false);
            }
            end = header.next_offset();
            length += header.size();
        }
        if length != bytes.len()
            || end > next_offset
            || next_offset <= missing.start
            || next_offset > missing.end
        {
            return Ok(false);
        }
        self.write(bytes)?;
        // Compaction has removed the rest on the other replica.
        self.write_empty(end.max(missing.start)..next_offset)?;
        Ok(true)
    }

    /// Returns whether a hole can be filled without another replica and without a loss. Blocking.
    pub fn can_restore(&self, hole: &Hole) -> bool {
        self.rest_of(hole).is_empty() || self.restored(hole).is_some()
    }

    /// Fills all holes without another replica. Records that cannot be restored are lost. Blocking.
    pub(crate) fn skip_holes(&mut self) -> Result<(), StorageError> {
        while let Some(missing) = self.missing() {
            self.copy_intact(missing.start)?;
            match self.restored(&self.holes[self.filled]) {
                Some(batch) => {
                    self.write(&batch)?;
                    self.filled_to = missing.end;
                }
                None => self.write_empty(missing)?,
            }
        }
        Ok(())
    }

    /// Returns the batch of a hole if only the fields outside its CRC are damaged, or one bit of a small batch.
    fn restored(&self, hole: &Hole) -> Option<Vec<u8>> {
        if !(BATCH_OVERHEAD as u64..RESTORED_BYTES_MAX).contains(&hole.length) {
            return None;
        }
        let mut batch = self.old.read(hole.damage.position..hole.damage.position + hole.length).ok()?;
        let batch_length = (batch.len() - LOG_OVERHEAD) as i32;
        let epoch = self.epochs.epoch_at(hole.offsets.end - 1)?;
        let unprotected: [&[u8]; 4] = [
            &hole.offsets.start.to_be_bytes(),
            &batch_length.to_be_bytes(),
            &epoch.to_be_bytes(),
            &CURRENT_MAGIC.to_be_bytes(),
        ];
        let unprotected = unprotected.concat();
        batch[..unprotected.len()].copy_from_slice(&unprotected);
        let is_intact = |batch: &[u8]| {
            BatchView::new(batch).is_ok_and(|view| {
                view.verify_crc().is_ok() && view.header().next_offset() == hole.offsets.end
            })
        };
        if is_intact(&batch) {
            return Some(batch);
        }
        if batch.len() > CORRECTED_BYTES_MAX {
            return None;
        }
        for bit in unprotected.len() * 8..batch.len() * 8 {
            let mut flipped = batch.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            if is_intact(&flipped) {
                return Some(flipped);
            }
        }
        None
    }

    /// Copies the intact batches below `offset` from the old file.
    fn copy_intact(&mut self, offset: i64) -> Result<(), StorageError> {
        loop {
            let hole = self.holes.get(self.filled);
            let until = hole.map_or(self.old.position, |hole| hole.damage.position);
            let after = hole.filter(|hole| hole.offsets.end <= offset).map(|hole| until + hole.length);
            while self.copied < until {
                let chunk = self.copied..until.min(self.copied + CHUNK_BYTES);
                let bytes =
                    self.old.read(chunk.clone()).map_err(|error| read_failed(&self.old.path, error))?;
                self.write(&bytes)?;
                self.copied = chunk.end;
            }
            let Some(after) = after else { return Ok(()) };
            self.copied = after;
            self.filled += 1;
        }
    }

    /// Covers `offsets` with batches that have no records, one per leader epoch.
    fn write_empty(&mut self, offsets: Range<i64>) -> Result<(), StorageError> {
        let mut base_offset = offsets.start;
        while base_offset < offsets.end {
            let next_epoch = self.epochs.entries().iter().find(|entry| entry.start_offset > base_offset);
            let end = next_epoch.map_or(offsets.end, |entry| entry.start_offset.min(offsets.end));
            self.write(&without_records(&BatchHeader {
                base_offset,
                batch_length: 0,
                partition_leader_epoch: self.epochs.epoch_at(base_offset).unwrap_or(-1),
                magic: CURRENT_MAGIC,
                crc: 0,
                attributes: 0,
                last_offset_delta: i32::try_from(end - 1 - base_offset).unwrap_or(i32::MAX),
                base_timestamp: NO_TIMESTAMP,
                max_timestamp: NO_TIMESTAMP,
                producer_id: NO_PRODUCER_ID,
                producer_epoch: NO_PRODUCER_EPOCH,
                base_sequence: NO_SEQUENCE,
                record_count: 0,
            }))?;
            base_offset = end;
        }
        self.filled_to = offsets.end;
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        let path = self.new_path();
        let mut write = || {
            if self.size + bytes.len() as u64 > u64::from(u32::MAX) {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            let file = match &mut self.new {
                Some(file) => file,
                none => none.insert(self.disk.open(&path, OpenMode::Truncate)?),
            };
            file.write_all_at(bytes, self.size)
        };
        write().map_err(|error| write_failed(&path, error))?;
        self.size += bytes.len() as u64;
        Ok(())
    }

    /// Completes and syncs the new file, once nothing is [`missing`](Self::missing). Blocking.
    ///
    /// # Errors
    /// [`StorageError`].
    pub fn finish(&mut self) -> Result<(), StorageError> {
        if self.holes.is_empty() || self.missing().is_some() {
            return Ok(());
        }
        self.copy_intact(i64::MAX)?;
        self.write(&[])?;
        if let Some(file) = &self.new {
            file.sync().map_err(|error| write_failed(&self.new_path(), error))?;
        }
        Ok(())
    }

    /// Replaces the old file with the finished new one, and removes its indexes. The log must be closed, and the
    /// journal must have no entries for it.
    pub(crate) fn install(mut self) -> Result<(), StorageError> {
        // Windows cannot replace an open file.
        self.old.close();
        let path = |kind| file_path(&self.folder, self.base, kind);
        let install = || {
            if self.may_lose_tail {
                mark_incomplete(&self.disk, &self.folder)?;
            }
            if self.rebuilds_aborted {
                // Write an invalid transaction index, so that recovery rebuilds it. Removing the file is not enough,
                // because a missing index can mean that nothing was aborted.
                crashsafe::write_file(&self.disk, &path(FileKind::TransactionIndex), &[0])?;
            }
            crashsafe::remove_file_durably(&self.disk, &path(FileKind::OffsetIndex))?;
            crashsafe::remove_file_durably(&self.disk, &path(FileKind::TimeIndex))?;
            match self.holes.is_empty() || self.filled < self.holes.len() {
                true => Ok(()),
                false => crashsafe::rename(&self.disk, &self.new_path(), &self.old.path),
            }
        };
        install().map_err(|error| write_failed(&self.old.path, error))
    }

    /// Returns the temporary path of the new file. The next open removes a left-over one.
    fn new_path(&self) -> PathBuf {
        with_suffix(self.old.path.with_extension(""), REBUILT_SUFFIX)
    }
}

impl Drop for SegmentRebuild {
    fn drop(&mut self) {
        if self.new.is_some() {
            self.disk.remove_file(&self.new_path()).ok();
        }
    }
}

fn write_failed(path: &Path, error: io::Error) -> StorageError {
    StorageError::Write { path: path.to_owned(), error: Arc::new(error) }
}
