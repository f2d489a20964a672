//! Decides which clock to believe, as a pure state machine.
//!
//! Replication, elections and sessions use monotonic time. Retention and expiry need the wall clock, and one wrong
//! clock must not make them delete anything. The first rule that applies gives the time:
//!
//! 1. A majority of the nodes that answer agrees, and has at least two members.
//! 2. A clock agrees with the time that was last believed, plus the monotonic time since then.
//! 3. A node without others uses its own clock. If that goes back, the time may still be the earlier reading plus the
//!    monotonic time, until the jump has lasted as long as it was large, or for a day.
//! 4. The time is somewhere between all these clocks.
//!
//! Even a clock on which all nodes agree can jump, so expiry also waits for the [`SeenTime`].
//!
//! Clocks are compared by their offsets from this node's monotonic clock; see [`ClockEstimate`].

use headwater_env::{CLOCK_TOLERANCE_MS, ClockEstimate};

use super::seen_time::{DAY_MS, SeenTime, is_ahead};

/// The clocks at one moment.
pub(super) struct Readings<'a> {
    pub(super) uptime_ms: i64,
    pub(super) own: i64,
    /// The clocks of the nodes that have answered.
    pub(super) others: &'a [i64],
    /// See [`SeenTime::advance`].
    pub(super) witnesses: &'a [i64],
    /// Whether this node is the only voter, so that it may have to work without any other node.
    pub(super) is_only_voter: bool,
}

/// What is wrong with the time. Differences are in milliseconds, and positive if this node is ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClockFault {
    /// This node's clock is wrong, and it uses that of the others.
    Wrong(i64),
    /// The clock has jumped, and no other node can tell whether it was wrong before or is wrong now.
    Jumped(i64),
    /// The clock is ahead of the time that the node has seen to pass.
    Unconfirmed(i64),
    /// The clocks of the nodes differ, and none has a majority.
    Disputed(i64),
}

#[derive(Debug, Default)]
pub(super) struct ClockCheck {
    /// The seen time when a clock was last believed, and the uptime at that moment.
    believed: Option<(i64, i64)>,
    /// The offset of that clock.
    right: Option<i64>,
    pub(super) seen: SeenTime,
}

impl ClockCheck {
    pub(super) fn new(seen: SeenTime) -> Self {
        Self { believed: None, right: None, seen }
    }

    pub(super) fn compare(&mut self, readings: &Readings<'_>) -> (ClockEstimate, Option<ClockFault>) {
        let own = readings.own;
        let clocks = [&[own], readings.others].concat();
        if self.believed.is_none() && readings.is_only_voter && readings.others.is_empty() {
            // The clock has jumped back since the last run.
            let later = self.seen.offset().filter(|seen| is_ahead(*seen, own));
            self.believed = later.map(|seen| (seen, readings.uptime_ms));
        }
        if let Some(right) = self.right_clock(readings, &clocks) {
            let seen = self.seen.advance(readings.uptime_ms, right, readings.witnesses);
            self.believed = Some((seen, readings.uptime_ms));
            self.right = Some(right);
            let unconfirmed = (seen != right).then(|| ClockFault::Unconfirmed(right.saturating_sub(seen)));
            return match right == own {
                true => (ClockEstimate::Between(seen, own), unconfirmed),
                false => (
                    ClockEstimate::Corrected(seen, right),
                    Some(ClockFault::Wrong(own.saturating_sub(right))),
                ),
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
        (ClockEstimate::Between(earliest.min(self.seen.offset().unwrap_or(earliest)), latest), Some(fault))
    }

    /// Prefers this node's clock, which is the first one.
    fn right_clock(&self, readings: &Readings<'_>, clocks: &[i64]) -> Option<i64> {
        let agreeing =
            |with: i64| clocks.iter().copied().filter(move |one| one.abs_diff(with) <= CLOCK_TOLERANCE_MS);
        let has_majority = |one: &i64| agreeing(*one).count() > (clocks.len() / 2).max(1);
        let has_lasted = |(before, at_ms): (i64, i64)| {
            let is_confirmed = readings.witnesses.contains(&readings.own);
            !is_ahead(before, readings.own)
                || is_confirmed
                || readings.uptime_ms - at_ms >= before.saturating_sub(readings.own).min(DAY_MS)
        };
        let is_alone = readings.is_only_voter && readings.others.is_empty();
        let majority = clocks.iter().copied().find(has_majority);
        majority
            .or_else(|| agreeing(self.believed?.0).next())
            .or_else(|| agreeing(self.right?).next())
            .or_else(|| (is_alone && self.believed.is_none_or(has_lasted)).then_some(readings.own))
    }
}

#[cfg(test)]
mod tests {
    use ClockEstimate::{Between, Corrected, Unknown};
    use ClockFault::{Disputed, Jumped, Unconfirmed, Wrong};

    use super::*;

    const DAY: i64 = 86_400_000;

    fn among(own: i64, others: &[i64]) -> Readings<'_> {
        Readings { uptime_ms: 0, own, others, witnesses: &[], is_only_voter: false }
    }

    #[test]
    fn a_starting_node_needs_a_majority() {
        let first = |own, others| ClockCheck::default().compare(&among(own, others));
        assert_eq!(first(5, &[0, DAY]), (Between(5, 5), None));
        assert_eq!(first(DAY, &[0, 5]), (Corrected(0, 0), Some(Wrong(DAY))));
        assert_eq!(first(DAY, &[0]), (Between(0, DAY), Some(Disputed(DAY))));
        assert_eq!(first(DAY, &[]), (Unknown, None));
        assert_eq!(first(0, &[i64::MIN, i64::MAX]), (Between(i64::MIN, i64::MAX), Some(Disputed(i64::MAX))));
    }

    #[test]
    fn the_monotonic_clock_decides_between_two_nodes() {
        let mut check = ClockCheck::default();
        check.compare(&among(0, &[0]));
        assert_eq!(check.compare(&among(0, &[DAY])), (Between(0, 0), None));
        assert_eq!(check.compare(&among(-DAY, &[0])), (Corrected(0, 0), Some(Wrong(-DAY))));
        assert_eq!(check.compare(&among(DAY, &[DAY])), (Between(0, DAY), Some(Unconfirmed(DAY))));
    }

    #[test]
    fn a_single_node_notices_a_jump_back_between_two_runs() {
        let alone = |own| Readings { is_only_voter: true, ..among(own, &[]) };
        let mut first = ClockCheck::default();
        first.compare(&alone(0));
        let mut second = ClockCheck::new(SeenTime::restore(first.seen.to_store(), 0));
        assert_eq!(second.compare(&alone(-60 * DAY)), (Between(-60 * DAY, 0), Some(Jumped(-60 * DAY))));
        assert_eq!(second.compare(&alone(5)), (Between(5, 5), None));
    }

    #[test]
    fn a_single_node_accepts_a_jump_back_after_a_day() {
        let mut check = ClockCheck::default();
        let mut at =
            |uptime_ms, own| check.compare(&Readings { uptime_ms, is_only_voter: true, ..among(own, &[]) });
        assert_eq!(at(0, 0), (Between(0, 0), None));
        assert_eq!(at(0, 9 * DAY), (Between(0, 9 * DAY), Some(Unconfirmed(9 * DAY))));
        assert_eq!(at(0, 0), (Between(0, 0), None));
        assert_eq!(at(DAY - 1, -9 * DAY), (Between(-9 * DAY, 0), Some(Jumped(-9 * DAY))));
        assert_eq!(at(DAY, -9 * DAY), (Between(-9 * DAY, -9 * DAY), None));
    }
}
