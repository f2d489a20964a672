//! Warns if the clock of this node differs from that of the leader of the metadata quorum.
//!
//! Nothing in the cluster depends on equal clocks: replication, elections and sessions use monotonic time. But the
//! leader of a partition sets or checks the timestamps of records, so searches by time and retention would be wrong.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The largest difference without a warning.
const DIFFERENCE_MAX: Duration = Duration::from_secs(30);

/// Remembers the last result, so that each change is logged once.
#[derive(Debug, Default)]
pub(crate) struct ClockCheck {
    differs: bool,
}

impl ClockCheck {
    /// Compares the leader's time with this node's clock between the request and the response. Times are in
    /// milliseconds since the Unix epoch.
    pub(crate) fn compare(&mut self, leader: i32, leader_ms: i64, own_ms: &RangeInclusive<i64>) {
        let difference = difference(leader_ms, own_ms);
        let differs = difference > DIFFERENCE_MAX;
        if differs && !self.differs {
            let direction = if leader_ms < *own_ms.start() { "ahead" } else { "behind" };
            tracing::warn!(
                leader,
                difference_s = difference.as_secs(),
                %direction,
                "the clock of this node differs from the quorum leader's: synchronize the clocks of all nodes, \
                 for example with NTP, because timestamps, searches by time and retention depend on them"
            );
        } else if !differs && self.differs {
            tracing::info!(leader, "the clock of this node matches the quorum leader's again");
        }
        self.differs = differs;
    }
}

/// Returns a lower bound on the clock difference. The leader read its clock at an unknown time during the call.
fn difference(leader_ms: i64, own_ms: &RangeInclusive<i64>) -> Duration {
    let behind = leader_ms.saturating_sub(*own_ms.end());
    let ahead = own_ms.start().saturating_sub(leader_ms);
    Duration::from_millis(behind.max(ahead).max(0).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_response_is_not_a_difference() {
        assert_eq!(difference(1_500, &(1_000..=90_000)), Duration::ZERO);
        assert_eq!(difference(500, &(1_000..=90_000)), Duration::from_millis(500));
        assert_eq!(difference(91_000, &(1_000..=90_000)), Duration::from_secs(1));
    }

    #[test]
    fn invalid_times_do_not_overflow() {
        assert_eq!(difference(i64::MIN, &(0..=i64::MAX)).as_millis(), i64::MAX.unsigned_abs().into());
        assert_eq!(difference(i64::MAX, &(i64::MIN..=-1)).as_millis(), i64::MAX.unsigned_abs().into());
    }
}
