//! Decides which clock to believe, as a pure state machine.
//!
//! Replication, elections and sessions use monotonic time. Retention and expiry need the wall clock, and one wrong
//! clock must not make them delete anything. The first rule that applies gives the time:
//!
//! 1. A majority of the nodes that answer agrees, and has at least two members.
//! 2. A clock agrees with the time that was last believed, plus the monotonic time since then.
//! 3. The time is somewhere between all these clocks. A node without others accepts a jump once it has lasted as long
//!    as it was large, because it may have been a correction.
//!
//! Clocks are compared by their offsets from this node's monotonic clock; see [`ClockEstimate`].

use headwater_env::{CLOCK_TOLERANCE_MS, ClockEstimate};

/// The clocks at one moment.
pub(super) struct Readings<'a> {
    pub(super) uptime_ms: i64,
    pub(super) own: i64,
    /// The clocks of the nodes that have answered.
    pub(super) others: &'a [i64],
    /// Whether this node is the only voter, so that it may have to work without any other node.
    pub(super) is_only_voter: bool,
}

/// What is wrong with the time. Differences are in milliseconds, and positive if this node is ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClockFault {
    /// This node's clock is wrong, and it uses that of the others.
    Wrong(i64),
    /// This node's clock has jumped, and no other node can tell whether it was wrong before or is wrong now.
    Jumped(i64),
    /// The clocks of the nodes differ, and none has a majority.
    Disputed(i64),
}

#[derive(Debug, Default)]
pub(super) struct ClockCheck {
    /// The offset that was last believed, and the uptime at that moment.
    believed: Option<(i64, i64)>,
}

impl ClockCheck {
    pub(super) fn compare(&mut self, readings: &Readings<'_>) -> (ClockEstimate, Option<ClockFault>) {
        let own = readings.own;
        let clocks = [&[own], readings.others].concat();
        if let Some(right) = self.right_clock(readings, &clocks) {
            self.believed = Some((right, readings.uptime_ms));
            return match right == own {
                true => (ClockEstimate::Between(own, own), None),
                false => {
                    (ClockEstimate::Corrected(right), Some(ClockFault::Wrong(own.saturating_sub(right))))
                }
            };
        }
        let before = self.believed.map(|(offset, _)| offset);
        let (earliest, latest) =
            clocks.into_iter().chain(before).fold((own, own), |(min, max), one| (min.min(one), max.max(one)));
        let fault = match (before, readings.others) {
            (None, []) => return (ClockEstimate::Unknown, None),
            (Some(before), []) => ClockFault::Jumped(own.saturating_sub(before)),
            _ => ClockFault::Disputed(latest.saturating_sub(earliest)),
        };
        (ClockEstimate::Between(earliest, latest), Some(fault))
    }

    /// Prefers this node's clock, which is the first one.
    fn right_clock(&self, readings: &Readings<'_>, clocks: &[i64]) -> Option<i64> {
        let agreeing =
            |with: i64| clocks.iter().copied().filter(move |one| one.abs_diff(with) <= CLOCK_TOLERANCE_MS);
        let has_majority = |one: &i64| agreeing(*one).count() > (clocks.len() / 2).max(1);
        let has_lasted =
            |(before, at_ms): (i64, i64)| readings.uptime_ms.abs_diff(at_ms) >= readings.own.abs_diff(before);
        let is_alone = readings.is_only_voter && readings.others.is_empty();
        let majority = clocks.iter().copied().find(has_majority);
        majority
            .or_else(|| agreeing(self.believed?.0).next())
            .or_else(|| (is_alone && self.believed.is_none_or(has_lasted)).then_some(readings.own))
    }
}

#[cfg(test)]
mod tests {
    use ClockEstimate::{Between, Corrected, Unknown};
    use ClockFault::{Disputed, Jumped, Wrong};

    use super::*;

    const DAY: i64 = 86_400_000;

    fn among(own: i64, others: &[i64]) -> Readings<'_> {
        Readings { uptime_ms: 0, own, others, is_only_voter: false }
    }

    #[test]
    fn a_starting_node_needs_a_majority() {
        let first = |own, others| ClockCheck::default().compare(&among(own, others));
        assert_eq!(first(5, &[0, DAY]), (Between(5, 5), None));
        assert_eq!(first(DAY, &[0, 5]), (Corrected(0), Some(Wrong(DAY))));
        assert_eq!(first(DAY, &[0]), (Between(0, DAY), Some(Disputed(DAY))));
        assert_eq!(first(DAY, &[]), (Unknown, None));
        assert_eq!(first(0, &[i64::MIN, i64::MAX]), (Between(i64::MIN, i64::MAX), Some(Disputed(i64::MAX))));
    }

    #[test]
    fn the_monotonic_clock_decides_between_two_nodes() {
        let mut check = ClockCheck::default();
        check.compare(&among(0, &[0]));
        assert_eq!(check.compare(&among(0, &[DAY])), (Between(0, 0), None));
        assert_eq!(check.compare(&among(-DAY, &[0])), (Corrected(0), Some(Wrong(-DAY))));
        assert_eq!(check.compare(&among(DAY, &[DAY])), (Between(DAY, DAY), None));
    }

    #[test]
    fn a_single_node_accepts_a_jump_that_has_lasted_as_long_as_it_was_large() {
        let mut check = ClockCheck::default();
        let mut at =
            |uptime_ms, own| check.compare(&Readings { uptime_ms, own, others: &[], is_only_voter: true });
        assert_eq!(at(0, 0), (Between(0, 0), None));
        assert_eq!(at(DAY - 1, DAY), (Between(0, DAY), Some(Jumped(DAY))));
        assert_eq!(at(DAY, DAY), (Between(DAY, DAY), None));
    }
}
