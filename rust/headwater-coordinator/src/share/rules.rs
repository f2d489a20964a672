//! The settings of a group that apply to its records, and what follows from them.

/// Each back-off is this many times as long as the one before.
const BACKOFF_FACTOR: i64 = 4;
/// A member is failing once it has released this many records without accepting one.
const FAILING_FROM: i64 = 3;

/// The settings of the group that apply to its records.
#[derive(Debug, Clone, Copy)]
pub struct Rules {
    /// `share.record.lock.duration.ms`.
    pub lock_ms: i64,
    /// `share.delivery.count.limit`.
    pub deliveries_max: i16,
    /// `share.partition.max.record.locks`: with this many unfinished records, no new ones are acquired. Those that wait
    /// for a retry do not count.
    pub unfinished_max: i64,
    /// Whether the group has a dead-letter topic.
    pub has_dead_letters: bool,
    /// `headwater.retry.backoff.ms`.
    pub backoff_ms: i64,
    /// `headwater.retry.backoff.max.ms`.
    pub backoff_ms_max: i64,
}

impl Rules {
    /// Returns how long a record waits after this many failed deliveries.
    pub(super) fn backoff_after(&self, failures: i16) -> i64 {
        let factor = BACKOFF_FACTOR.saturating_pow((failures - 1).max(0) as u32);
        self.backoff_ms.saturating_mul(factor).min(self.backoff_ms_max.max(self.backoff_ms))
    }

    /// Returns whether a member is failing, if it has released this many records since it last accepted one.
    pub fn is_failing(&self, releases: i64) -> bool {
        self.backoff_ms > 0 && releases >= FAILING_FROM
    }

    /// Returns how many failed deliveries a record may have and still go to a failing member. This limit applies while
    /// the group has another member that is not failing.
    ///
    /// A broken worker is always free, so it would get every retry, however long the back-off. It therefore gets a
    /// retry only after a pause, to show that it has recovered, and never a last delivery.
    pub fn failures_max_while_failing(&self, since_release_ms: i64) -> i16 {
        if since_release_ms < self.pause_ms() { 0 } else { self.failures_max_before_last_delivery() }
    }

    /// Returns the most failed deliveries after which a record can still fail once more.
    pub fn failures_max_before_last_delivery(&self) -> i16 {
        self.deliveries_max - 2
    }

    /// Returns whether a member that has joined this long before another one is senior to it. Workers that start
    /// together are equals, so that they can share the last deliveries.
    pub fn is_senior(&self, earlier_ms: i64) -> bool {
        earlier_ms > self.pause_ms()
    }

    fn pause_ms(&self) -> i64 {
        self.backoff_after(2)
    }
}
