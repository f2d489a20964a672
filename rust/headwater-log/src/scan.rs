//! Iterating over the batch headers of a segment's file, and checking CRCs.
//!
//! A walk reads through a window of 4 KiB, which is the default distance of two index entries. Small batches share one
//! read, and large ones need one each. A walk does not allocate; a CRC check uses a bounded buffer.

use std::io;
use std::ops::Range;

use headwater_record::{BATCH_OVERHEAD, BatchHeader, Crc32c};

use crate::buffered::Source;
use crate::epoch_cache::EpochCache;

/// Bytes read at once while walking headers.
const WINDOW_SIZE: usize = 4096;
/// Bytes read at once while checking CRCs.
const CHUNK_SIZE: usize = 128 << 10;
/// Where the checksummed bytes of a batch begin: at its attributes.
const CRC_COVERS_FROM: u64 = 21;

const _: () = assert!(WINDOW_SIZE >= BATCH_OVERHEAD && CHUNK_SIZE >= BATCH_OVERHEAD);

/// A batch found by a walk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Found {
    /// Position of the batch in the file.
    pub(crate) position: u64,
    pub(crate) header: BatchHeader,
}

impl Found {
    /// Returns the position after the batch.
    pub(crate) fn end(&self) -> u64 {
        self.position + self.header.size() as u64
    }
}

/// Why a walk stopped early.
#[derive(Debug)]
pub(crate) enum WalkError {
    /// The file cannot be read.
    Read(io::Error),
    /// There is no valid batch at this position.
    Bad { position: u64, reason: String },
}

/// Iterates over the batches of a file up to `end`.
pub(crate) struct Walk<'f, F> {
    file: &'f F,
    position: u64,
    end: u64,
    /// The offset after the previous batch.
    offset: i64,
    window: [u8; WINDOW_SIZE],
    window_start: u64,
    window_length: usize,
}

impl<'f, F: Source> Walk<'f, F> {
    /// Creates a walk over `position..end`, where `position` is the first byte of a batch.
    pub(crate) fn new(file: &'f F, position: u64, end: u64) -> Walk<'f, F> {
        Walk {
            file,
            position,
            end,
            offset: 0,
            window: [0; WINDOW_SIZE],
            window_start: position,
            window_length: 0,
        }
    }

    /// Rejects a first batch that begins below `offset`.
    pub(crate) fn starting_at(self, offset: i64) -> Walk<'f, F> {
        Walk { offset, ..self }
    }

    /// Returns the next batch; `None` exactly at the end.
    pub(crate) fn next(&mut self) -> Result<Option<Found>, WalkError> {
        let position = self.position;
        if position >= self.end {
            return Ok(None);
        }
        let bad = |reason: String| WalkError::Bad { position, reason };
        let remaining = self.end - position;
        let needed = remaining.min(BATCH_OVERHEAD as u64) as usize;
        self.fill(needed).map_err(WalkError::Read)?;
        let at = (position - self.window_start) as usize;
        let bytes = self.window.get(at..self.window_length).unwrap_or_default();
        if bytes.iter().take(needed).all(|byte| *byte == 0) && !bytes.is_empty() {
            return Err(bad("zeros instead of a batch".to_owned()));
        }
        let header = BatchHeader::parse(bytes).map_err(|error| bad(error.to_string()))?;
        if header.size() as u64 > remaining {
            return Err(bad(format!("a batch of {} bytes, but only {remaining} are left", header.size())));
        }
        if header.base_offset < 0
            || header.last_offset_delta < 0
            || header.next_offset() <= header.base_offset
        {
            return Err(bad(format!(
                "invalid offsets: base {}, last delta {}",
                header.base_offset, header.last_offset_delta
            )));
        }
        if header.base_offset < self.offset {
            return Err(bad(format!("offset {} after {}", header.base_offset, self.offset - 1)));
        }
        self.position += header.size() as u64;
        self.offset = header.next_offset();
        Ok(Some(Found { position, header }))
    }

    /// Fills the window with at least `needed` bytes from the current position, if the file has them.
    fn fill(&mut self, needed: usize) -> io::Result<()> {
        let window_end = self.window_start + self.window_length as u64;
        if self.position >= self.window_start && self.position + needed as u64 <= window_end {
            return Ok(());
        }
        self.window_start = self.position;
        self.window_length = 0;
        let size = (self.end - self.position).min(WINDOW_SIZE as u64) as usize;
        while self.window_length < size {
            let from = self.position + self.window_length as u64;
            match self.file.fill(&mut self.window[self.window_length..size], from)? {
                0 => break,
                count => self.window_length += count,
            }
        }
        Ok(())
    }
}

/// Checks the CRC of a batch, and the fields that the CRC does not cover. `offsets` reaches from the end of the previous
/// batch to the end of the segment, whose file has `size` bytes.
pub(crate) fn check_batch<F: Source>(
    file: &F,
    found: &Found,
    size: u64,
    offsets: Range<i64>,
    epochs: Option<&EpochCache>,
    buffer: &mut Vec<u8>,
) -> Result<(), WalkError> {
    verify_crc(file, found, buffer)?;
    let base = found.header.base_offset;
    let end = found.header.next_offset();
    let bad = |reason| Err(WalkError::Bad { position: found.position, reason });
    // A gap before the batch proves nothing, because compaction leaves gaps. But if the base offset is too high, the
    // batch overlaps the next one.
    let mut end_max = offsets.end;
    if base > offsets.start
        && let Ok(Some(next)) = Walk::new(file, found.end(), size).next()
    {
        end_max = end_max.min(next.header.base_offset);
    }
    if base < offsets.start || end > end_max {
        return bad(format!("the offsets {base}..{end} overlap those of another batch"));
    }
    let epoch = found.header.partition_leader_epoch;
    match epochs.and_then(|epochs| epochs.epoch_at(end - 1)) {
        Some(expected) if epoch != expected && epoch != -1 => {
            bad(format!("leader epoch {epoch} at offset {base}, but the epoch checkpoint has {expected}"))
        }
        _ => Ok(()),
    }
}

/// Checks the CRC of a batch. The buffer can be reused between calls.
pub(crate) fn verify_crc<F: Source>(file: &F, found: &Found, buffer: &mut Vec<u8>) -> Result<(), WalkError> {
    let mut digest = Crc32c::default();
    let mut position = found.position + CRC_COVERS_FROM;
    // Most batches are much smaller than a chunk, and recovery begins each log with an empty buffer.
    buffer.resize(buffer.len().max(found.header.size().min(CHUNK_SIZE)), 0);
    while position < found.end() {
        let size = (found.end() - position).min(CHUNK_SIZE as u64) as usize;
        let chunk = &mut buffer[..size];
        file.fill_exact(chunk, position).map_err(WalkError::Read)?;
        digest.update(chunk);
        position += size as u64;
    }
    let computed = digest.value();
    if computed != found.header.crc {
        let reason = format!(
            "CRC mismatch in the batch at offset {}: computed {computed:#010x}, stored {:#010x}",
            found.header.base_offset, found.header.crc
        );
        return Err(WalkError::Bad { position: found.position, reason });
    }
    Ok(())
}

/// Reads one complete batch into `buffer`, replacing its content.
pub(crate) fn read_batch<F: Source>(file: &F, found: &Found, buffer: &mut Vec<u8>) -> io::Result<()> {
    // The walk has compared the size with the file, so a forged length cannot cause a large allocation.
    buffer.clear();
    buffer.resize(found.header.size(), 0);
    file.fill_exact(buffer, found.position)
}
