//! Preallocation: extends the active segment of a busy log with zeros, which the next appends overwrite.
//!
//! The file system then allocates memory and disk space once per block of zeros instead of once per batch. `fallocate`
//! does not have this effect, because it does not fill the page cache.
//!
//! Other programs expect a segment to end with a batch, so the zeros are trimmed when the log is no longer busy, when
//! the segment is sealed, and when the log is closed. After a crash, recovery removes them like any incomplete tail.

use std::io;
use std::ops::Range;
use std::time::Duration;

use headwater_env::{DiskFile, is_held};
use tokio::time::Instant;

use super::{Log, State};
use crate::context::Context;
use crate::descriptors::FileKind;
use crate::error::StorageError;

/// The largest block. Blocks of 512 KiB were not faster.
static ZEROS: [u8; 128 << 10] = [0; _];
/// Small segments use smaller blocks, so that they have at least this many.
const BLOCKS_MIN: u64 = 8;
/// A log is busy if it fills a block within this time: 1.3 MB/s with the largest block.
const FILL_TIME_MAX: Duration = Duration::from_millis(100);
/// The time from a preallocation to the next call of [`Log::trim_if_idle`].
pub(crate) const TRIM_DELAY: Duration = Duration::from_millis(500);

/// The preallocation of a log's active segment.
#[derive(Debug, Default)]
pub(super) struct Preallocation {
    /// When an append last entered a new block.
    entered_at: Option<Instant>,
    /// The file has no preallocated zeros beyond this position.
    end: u64,
}

impl Preallocation {
    /// Removes everything after the first `size` bytes from the file of the active segment.
    ///
    /// Windows cannot shorten a file that another program has mapped, and the caller cannot wait for that program. The
    /// tail is then overwritten with zeros, which are trimmed later like preallocated ones.
    pub(super) fn erase_tail(&mut self, context: &Context, file: &DiskFile, size: u64) -> io::Result<()> {
        match file.set_len(size) {
            Err(error) if is_held(&error) => {}
            outcome => return outcome,
        }
        let end = file.len()?;
        for start in (size..end).step_by(ZEROS.len()) {
            let length = (end - start).min(ZEROS.len() as u64) as usize;
            file.write_all_at(&ZEROS[..length], start)?;
        }
        self.end = end;
        if let Some(directory) = context.directory.upgrade() {
            directory.preallocated.notify_one();
        }
        Ok(())
    }
}

impl State {
    fn is_busy(&self, now: Instant) -> bool {
        self.preallocation.entered_at.is_some_and(|at| now < at + FILL_TIME_MAX)
    }

    fn has_zeros(&self) -> bool {
        self.preallocation.end > self.active.size()
    }
}

impl Log {
    /// Writes a block of zeros if the log is busy and a small append is about to start that block.
    pub(super) fn preallocate(&self, state: &mut State, append: Range<u64>) -> Result<(), StorageError> {
        let context = &self.0.context;
        let config = self.0.config.load();
        let segment_bytes = u64::from(config.segment_bytes);
        let block_bytes = (segment_bytes / BLOCKS_MIN).clamp(1, ZEROS.len() as u64);
        let block_start = append.start.next_multiple_of(block_bytes);
        let is_small = append.end - append.start <= block_bytes / 2;
        // Some file systems write all dirty pages when a file is truncated. So skip logs that are not flushed, which
        // have many. Also skip the last block of a segment, so that a roll rarely has to trim.
        let is_cheap_to_trim = config.flush && block_start + 2 * block_bytes <= segment_bytes;
        if block_start >= append.end || !is_small || !is_cheap_to_trim {
            return Ok(());
        }
        let now = context.env.now();
        let is_busy = state.is_busy(now);
        state.preallocation.entered_at = Some(now);
        if !is_busy {
            return Ok(());
        }
        // A log without a directory has no task that would trim it.
        let Some(directory) = context.directory.upgrade() else { return Ok(()) };
        directory.preallocated.notify_one();
        state.preallocation.end = state.preallocation.end.max(block_start + block_bytes);
        let file = state.active.writable_file(context)?;
        let written = file.write_all_at(&ZEROS[..block_bytes as usize], block_start);
        drop(file);
        let failed = |error| context.write_failed(&state.active.path(FileKind::Log), "write", error);
        match written.map_err(failed) {
            // There is no room for the zeros. Remove them and continue, because the batch alone may still fit.
            Err(StorageError::Temporary { .. }) => self.trim(state),
            outcome => outcome,
        }
    }

    /// Removes the zeros after the last batch. This is durable after the next sync of the segment.
    pub(super) fn trim(&self, state: &mut State) -> Result<(), StorageError> {
        if state.has_zeros() {
            let context = &self.0.context;
            let active = &state.active;
            let trimmed = active.writable_file(context)?.set_len(active.size());
            trimmed.map_err(|error| context.write_failed(&active.path(FileKind::Log), "truncate", error))?;
        }
        state.preallocation.end = 0;
        Ok(())
    }

    /// Removes the zeros unless the log is busy. Returns whether zeros remain. Blocking.
    pub(crate) fn trim_if_idle(&self) -> bool {
        let has_zeros = |state: &State| state.has_zeros() && self.0.check_open().is_ok();
        let is_due = |state: &State| has_zeros(state) && !state.is_busy(self.0.context.env.now());
        let was_due = is_due(&self.0.state());
        // Write most dirty pages before taking the lock, so that a new append does not wait for them.
        let is_written = was_due && self.write_back().is_ok();
        let mut state = self.0.state();
        if is_written
            && is_due(&state)
            && let Err(error) = self.trim(&mut state)
        {
            tracing::debug!(%error, "failed to trim a preallocated segment");
        }
        has_zeros(&state)
    }
}
