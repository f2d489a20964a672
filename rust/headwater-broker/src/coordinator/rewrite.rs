//! Keeps coordinator logs short with a minimal form of compaction.
//!
//! When the log has many more records than live keys, the coordinator appends the live state again, piece by piece
//! between requests, and then moves the log start offset up to the oldest record that is still needed. So the time to
//! load a coordinator depends on its live state and not on its history.
//!
//! Why no state is lost:
//!
//! * A rewritten record repeats the current value of its key. A rewrite that stops halfway (crash, failed append)
//!   has changed nothing.
//! * Each piece is a snapshot of the current state and is appended at once by the only writer. Earlier commits are
//!   included, later ones follow in the log.
//! * The new log start is [`Shard::oldest_needed`], the lowest offset of any record that the current state depends
//!   on. Keys that the rewrite skips (because of an open transaction) hold it back.
//! * The log is trimmed only after everything replayed so far is committed. So a failover cannot lose a rewritten
//!   record, or a deletion, whose original is already gone.

use headwater_coordinator::Shard;

/// Records per live key, beyond the configured minimum, that start a rewrite. There are at least three new records for
/// each one rewritten.
const RECORDS_PER_KEY: i64 = 4;
/// The approximate size of one piece: large enough to be worth an fsync, small enough not to delay requests.
pub(super) const PIECE_BYTES: usize = 256 << 10;

/// The state of the rewrite.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rewrite {
    /// Idle until the log end offset reaches this value.
    NotBefore(i64),
    /// In progress.
    Running,
}

impl Rewrite {
    /// Whether the log has grown enough to start a rewrite.
    pub(super) fn is_due<S: Shard>(self, shard: &S, start: i64, end: i64, records_min: i64) -> bool {
        let Rewrite::NotBefore(not_before) = self else { return false };
        // Cheap checks first: this runs after every append.
        end >= not_before && end - start > records_min && end - start - records_min > records_allowed(shard)
    }

    /// Returns the state after a rewrite has finished or failed.
    pub(super) fn idle_after(end: i64, records_min: i64) -> Rewrite {
        // If something holds the log start back, another rewrite right away would not help.
        Rewrite::NotBefore(end.saturating_add(records_min))
    }
}

fn records_allowed<S: Shard>(shard: &S) -> i64 {
    let live = i64::try_from(shard.live_records()).unwrap_or(i64::MAX);
    live.saturating_mul(RECORDS_PER_KEY)
}
