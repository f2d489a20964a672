//! [`Published`]: the offsets of a log that readers see. They share one lock, so that a copy is always consistent.
//!
//! ```text
//!   log_start <= high_watermark <= log_end        what consumers may read
//!   synced    <= flushed        <= log_end        what survives a power failure
//! ```
//!
//! The two rows are independent, because some topics commit records before they are flushed. The second one no longer
//! holds once a log is abandoned, which sets `synced` to the log end.

use crate::types::Progress;

/// The offsets of a log at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Published {
    pub(super) log_start: i64,
    pub(super) log_end: i64,
    /// Everything below is on stable storage, in the log's files or in the journal.
    pub(super) flushed: i64,
    /// The recovery point: everything below is on stable storage in the log's files.
    pub(super) synced: i64,
    pub(super) high_watermark: i64,
    /// The first offset of a transaction that is open, or whose marker is not below the high watermark.
    pub(super) first_unstable: Option<i64>,
    /// The base offset of the active segment, and its size in bytes up to the log end.
    pub(super) active_base: i64,
    pub(super) active_size: u64,
    /// Incremented by every truncation, which invalidates cached positions.
    pub(super) generation: u64,
}

impl Published {
    pub(super) fn progress(&self) -> Progress {
        let last_stable =
            self.first_unstable.map_or(self.high_watermark, |first| first.min(self.high_watermark));
        Progress {
            log_start: self.log_start,
            log_end: self.log_end,
            flushed: self.flushed,
            high_watermark: self.high_watermark,
            last_stable: last_stable.max(self.log_start),
        }
    }

    /// Moves the log start to `offset`, unless it is already higher. Only committed records may be deleted.
    pub(super) fn raise_log_start(&mut self, offset: i64) {
        debug_assert!(offset <= self.high_watermark, "deleting up to {offset} in {self:?}");
        self.log_start = self.log_start.max(offset);
    }

    /// Checks the order of the offsets in debug builds. [`Published::raise_log_start`] checks the log start.
    pub(super) fn validate(&self) {
        debug_assert!(self.high_watermark <= self.log_end, "{self:?}");
        debug_assert!(self.synced <= self.flushed, "{self:?}");
        debug_assert!(self.flushed <= self.log_end, "{self:?}");
    }
}
