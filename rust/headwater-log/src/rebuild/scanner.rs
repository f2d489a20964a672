//! Splits the file of a segment into intact batches and holes.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use headwater_record::{BATCH_OVERHEAD, BatchHeader};

use super::LogFiles;
use crate::buffered::{Buffered, Source};
use crate::descriptors::FileKind;
use crate::epoch_cache::EpochCache;
use crate::error::{Damage, is_damage};
use crate::file_names::file_path;
use crate::scan::{Found, Walk, WalkError, check_batch, verify_crc};
use crate::segment_range::FOLLOWER_SPAN_MAX;

/// Bytes that are searched at once for the next intact batch.
const SEARCH_BYTES: usize = 64 << 10;

/// A damaged or missing part of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hole {
    /// The offsets between the intact batches around it.
    pub offsets: Range<i64>,
    /// Where it begins, and what is wrong there.
    pub damage: Damage,
    /// Its length in the file, in bytes.
    pub length: u64,
}

pub(super) enum Piece {
    Batch(Found),
    Hole(Hole),
}

pub(super) struct Scanner {
    pub(super) path: PathBuf,
    /// `None` if the file is missing.
    file: Option<Buffered>,
    pub(super) length: u64,
    pub(super) position: u64,
    /// The offset after the last piece.
    pub(super) offset: i64,
    /// The segment must reach `required_end`, and cannot exceed `possible_end`. The two differ above the recovery point.
    required_end: i64,
    possible_end: i64,
    epochs: Arc<EpochCache>,
    buffer: Vec<u8>,
}

impl Scanner {
    pub(super) fn close(&mut self) {
        self.file = None;
    }

    pub(super) fn open(files: &LogFiles, base: i64) -> io::Result<Scanner> {
        let path = file_path(&files.folder, base, FileKind::Log);
        let (file, length) = match Buffered::open(files.context.env.disk(), &path) {
            Ok((file, length)) => (Some(file), length),
            Err(error) if is_damage(&error) => (None, 0),
            Err(error) => return Err(error),
        };
        let next_base = files.bases.range(base + 1..).next().copied().unwrap_or(i64::MAX);
        let required_end = next_base.min(files.offsets.end);
        Ok(Scanner {
            path,
            file,
            length,
            position: 0,
            offset: base,
            required_end,
            possible_end: if files.is_end_known { required_end } else { next_base },
            epochs: Arc::clone(&files.epochs),
            buffer: Vec::new(),
        })
    }

    pub(super) fn is_missing(&self) -> bool {
        self.file.is_none()
    }

    /// Returns whether it is known where the segment ends.
    pub(super) fn is_end_known(&self) -> bool {
        self.required_end == self.possible_end
    }

    /// Continues after the batch at `position`, if it ends at `offset`.
    pub(super) fn resume(&mut self, position: u64, offset: i64) {
        if let Ok(Some(found)) = self.batch_at(position, self.offset, true)
            && found.header.next_offset() == offset
        {
            self.position = found.end();
            self.offset = offset;
        }
    }

    pub(super) fn read(&self, bytes: Range<u64>) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; (bytes.end - bytes.start) as usize];
        if let Some(file) = &self.file {
            file.fill_exact(&mut buffer, bytes.start)?;
        }
        Ok(buffer)
    }

    /// Returns the next piece. An invalid tail above the recovery point is not a hole, because a crash can leave one.
    pub(super) fn next(&mut self) -> io::Result<Option<Piece>> {
        if self.offset >= self.possible_end {
            return Ok(None);
        }
        let reason = match self.batch_at(self.position, self.offset, true) {
            Ok(Some(found)) => {
                self.position = found.end();
                self.offset = found.header.next_offset();
                return Ok(Some(Piece::Batch(found)));
            }
            _ if self.offset >= self.required_end => return Ok(None),
            Ok(None) if self.is_missing() => "the segment is missing".to_owned(),
            Ok(None) if self.required_end - self.offset > FOLLOWER_SPAN_MAX => return Ok(None),
            Ok(None) => "the records that follow are missing".to_owned(),
            Err(WalkError::Bad { reason, .. }) => reason,
            Err(WalkError::Read(error)) if is_damage(&error) => error.to_string(),
            Err(WalkError::Read(error)) => return Err(error),
        };
        let next = self.after_damaged_batch().or_else(|| self.search());
        let (position, offset) =
            next.map_or((self.length, self.required_end), |next| (next.position, next.header.base_offset));
        Ok(Some(Piece::Hole(self.skip_to(position, offset, reason))))
    }

    /// Returns the hole up to this position and offset, and continues there.
    pub(super) fn skip_to(&mut self, position: u64, offset: i64, reason: String) -> Hole {
        let damage = Damage { file: self.path.clone(), position: self.position, reason };
        let hole = Hole { offsets: self.offset..offset, damage, length: position - self.position };
        self.position = position;
        self.offset = offset;
        hole
    }

    /// Returns the batch at `position` if it is intact and begins at `offset` or later; `None` at the end of the file.
    fn batch_at(
        &mut self,
        position: u64,
        offset: i64,
        checks_epoch: bool,
    ) -> Result<Option<Found>, WalkError> {
        let Some(file) = &self.file else { return Ok(None) };
        let Some(found) = Walk::new(file, position, self.length).next()? else { return Ok(None) };
        // Above the recovery point, the checkpoint of the epochs may be outdated.
        let epochs = (checks_epoch && found.header.base_offset < self.required_end).then_some(&*self.epochs);
        check_batch(file, &found, self.length, offset..self.possible_end, epochs, &mut self.buffer)?;
        Ok(Some(found))
    }

    /// Returns the batch after the damaged one, if the length of the damaged one is right.
    fn after_damaged_batch(&mut self) -> Option<Found> {
        let file = self.file.as_ref()?;
        let damaged = Walk::new(file, self.position, self.length).next().ok()??;
        let next = Walk::new(file, damaged.end(), self.length).next().ok()??;
        // If two batches overlap, either base offset can be the wrong one, unless the first fits exactly before the
        // second.
        let fits = next.header.base_offset == self.offset + i64::from(damaged.header.last_offset_delta) + 1;
        let overlaps = next.header.base_offset < damaged.header.next_offset();
        if overlaps && !fits && verify_crc(file, &damaged, &mut self.buffer).is_ok() {
            let after_both = self.batch_at(next.end(), self.offset + 1, false);
            let at_end = Found {
                position: self.length,
                header: BatchHeader { base_offset: self.required_end, ..next.header },
            };
            return after_both.ok().map(|found| found.unwrap_or(at_end));
        }
        self.batch_at(next.position, self.offset + 1, false).ok().flatten()
    }

    /// Tries every position for an intact batch.
    fn search(&mut self) -> Option<Found> {
        for start in (self.position + 1..self.length).step_by(SEARCH_BYTES) {
            let end = self.length.min(start + (SEARCH_BYTES + BATCH_OVERHEAD) as u64);
            let Ok(bytes) = self.read(start..end) else { continue };
            for (position, bytes) in (start..).zip(bytes.windows(BATCH_OVERHEAD)) {
                if BatchHeader::parse(bytes).is_ok_and(|header| header.base_offset > self.offset)
                    && let Ok(Some(found)) = self.batch_at(position, self.offset + 1, true)
                {
                    return Some(found);
                }
            }
        }
        None
    }
}
