//! The time that this node has seen to pass, as a pure state machine. Nothing expires by a later time.
//!
//! ```text
//!   clock   ──────────┐ jump ┌──────────────────────────────
//!   seen    ──────────┴──────┴───── waits a day ──┐ follows ─
//! ```
//!
//! A clock that jumps forward looks the same whether it was wrong before, is wrong now, or the machine was off. So the
//! jump only counts once the clock has kept it for as long as it was large, at most for a day. A laptop is rarely on
//! for that long, so the wait also passes while the machine is asleep or off, and ends at the latest at the first start
//! a day later.
//!
//! Times are offsets from the monotonic clock; see [`headwater_env::ClockEstimate`].

use headwater_env::CLOCK_TOLERANCE_MS;
use serde::{Deserialize, Serialize};

/// The longest wait.
pub(super) const DAY_MS: i64 = 24 * 3_600_000;
/// A larger jump is more likely a wrong clock than a pause. A node that is used once a week stays below it.
pub(super) const LARGE_JUMP_MS: i64 = 10 * DAY_MS;

/// The state of [`SeenTime`]. In a file, the offsets are times since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Times {
    seen: i64,
    /// The clock at the last comparison.
    clock: i64,
    /// The oldest jump that does not count yet.
    jump: Option<Jump>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Jump {
    /// The clock after the jump.
    to: i64,
    /// How much longer the clock must keep it.
    wait_ms: i64,
    /// The size of the jump that began to count when this one was found; 0 if there was none.
    previous_ms: i64,
}

impl Times {
    fn shifted(self, by_ms: i64) -> Times {
        let jump = self.jump.map(|jump| Jump { to: jump.to.saturating_add(by_ms), ..jump });
        Times { seen: self.seen.saturating_add(by_ms), clock: self.clock.saturating_add(by_ms), jump }
    }
}

#[derive(Debug, Default)]
pub(super) struct SeenTime {
    /// `None` until a node without an earlier run has compared its clock.
    times: Option<Times>,
    /// The uptime at the last comparison of this run.
    compared_ms: Option<i64>,
}

impl SeenTime {
    /// Continues from what [`SeenTime::to_store`] has returned in an earlier run.
    pub(super) fn restore(stored: Option<Times>, uptime_ms: i64) -> Self {
        Self { times: stored.map(|times| times.shifted(-uptime_ms)), compared_ms: None }
    }

    /// Returns the state for the next run, once this run has changed it.
    pub(super) fn to_store(&self) -> Option<Times> {
        Some(self.times?.shifted(self.compared_ms?))
    }

    pub(super) fn offset(&self) -> Option<i64> {
        self.times.map(|times| times.seen)
    }

    /// Returns how far the clock can be ahead without anything being wrong: by a night, or by pauses like the last one
    /// that has proved right. A node that is started every two weeks always waits for its last pause.
    pub(super) fn usual_lag_ms(&self) -> i64 {
        let previous_ms = self.times.and_then(|times| times.jump).map_or(0, |jump| jump.previous_ms);
        previous_ms.saturating_mul(2).saturating_add(DAY_MS)
    }

    /// Follows `clock`, on which the nodes agree, and returns the seen time. `witnesses` are the times that other nodes
    /// have seen, or that an operator has confirmed.
    pub(super) fn advance(&mut self, uptime_ms: i64, clock: i64, witnesses: &[i64]) -> i64 {
        let mut times = match self.times {
            Some(times) => times,
            // A new node must not make the others believe a jump.
            None => Times { seen: witnesses.iter().copied().min().unwrap_or(clock), clock, jump: None },
        };
        let step_ms = clock.saturating_sub(times.clock).max(0);
        let passed_ms = match self.compared_ms {
            // The node was off.
            None => step_ms,
            // A clock that jumps this far while the node runs may well jump again.
            Some(then_ms) if clock.saturating_sub(times.seen) > LARGE_JUMP_MS => uptime_ms - then_ms,
            // The monotonic clock of a virtual machine stands still while its host sleeps.
            Some(then_ms) => (uptime_ms - then_ms).saturating_add(step_ms),
        };
        let before = times.seen;
        times.jump = times.jump.filter(|jump| !is_ahead(jump.to, clock));
        if let Some(jump) = &mut times.jump {
            jump.wait_ms = jump.wait_ms.saturating_sub(passed_ms);
            if jump.wait_ms <= 0 {
                times.seen = times.seen.max(jump.to);
            }
        }
        let previous_ms = times.seen.saturating_sub(before);
        times.seen = witnesses.iter().copied().fold(times.seen, i64::max);
        if !is_ahead(clock, times.seen) {
            times.seen = clock;
            times.jump = None;
        } else if times.jump.is_none_or(|jump| !is_ahead(jump.to, times.seen)) {
            let wait_ms = clock.saturating_sub(times.seen).min(DAY_MS);
            times.jump = Some(Jump { to: clock, wait_ms, previous_ms });
        }
        self.times = Some(Times { clock, ..times });
        self.compared_ms = Some(uptime_ms);
        times.seen
    }
}

pub(super) fn is_ahead(one: i64, other: i64) -> bool {
    one.saturating_sub(other) > CLOCK_TOLERANCE_MS.cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = DAY_MS / 24;
    const MONTH_MS: i64 = 30 * DAY_MS;
    const WEEK_MS: i64 = 7 * DAY_MS;

    /// Starts a node at each of these times, stops it at once, and returns the times that it has seen.
    fn starts(times: &[i64]) -> Vec<i64> {
        let mut stored = None;
        let start = |time_ms: &i64| {
            let mut seen = SeenTime::restore(stored, 5);
            let offset = seen.advance(5, time_ms - 5, &[]);
            stored = seen.to_store();
            offset + 5
        };
        times.iter().map(start).collect()
    }

    #[test]
    fn a_jump_counts_after_a_day_unless_the_clock_returns() {
        let mut seen = SeenTime::default();
        let readings = [(0, 0), (1, MONTH_MS), (DAY_MS, MONTH_MS), (DAY_MS, 0), (DAY_MS, MONTH_MS)];
        assert_eq!(readings.map(|(uptime_ms, clock)| seen.advance(uptime_ms, clock, &[])), [0; 5]);
        assert_eq!(seen.advance(DAY_MS + 1, 2 * MONTH_MS, &[]), 0, "a second jump confirms nothing");
        assert_eq!(seen.advance(2 * DAY_MS, 2 * MONTH_MS, &[]), MONTH_MS);
        assert_eq!(seen.advance(3 * DAY_MS, 2 * MONTH_MS, &[]), 2 * MONTH_MS);
    }

    #[test]
    fn a_second_step_does_not_confirm_a_large_jump() {
        let mut seen = SeenTime::default();
        assert_eq!([0, MONTH_MS, MONTH_MS + DAY_MS].map(|clock| seen.advance(0, clock, &[])), [0; 3]);
    }

    #[test]
    fn a_machine_that_is_paused_every_night_is_one_night_behind() {
        let mut seen = SeenTime::default();
        let night_ms = 10 * HOUR_MS;
        assert_eq!(
            [0, 1, 2, 3].map(|night| seen.advance(night, night * night_ms, &[]) / night_ms),
            [0, 0, 1, 2]
        );
    }

    #[test]
    fn a_start_long_after_the_last_run_is_a_jump() {
        assert_eq!(starts(&[0, 20_000, HOUR_MS]), [0, 20_000, 20_000]);
        assert_eq!(starts(&[0, MONTH_MS, MONTH_MS + HOUR_MS, MONTH_MS + 2 * HOUR_MS, 9]), [0, 0, 0, 0, 9]);
    }

    #[test]
    fn every_wait_ends() {
        for pause_ms in [40_000, HOUR_MS, DAY_MS, WEEK_MS, 2 * WEEK_MS, 12 * MONTH_MS] {
            let times = [0, 1, 2, 3, 4].map(|start| start * pause_ms);
            assert_eq!(starts(&times)[1..], times[..4], "one start behind");
        }
    }

    #[test]
    fn a_pause_is_usual_once_a_similar_one_has_proved_right() {
        let mut stored = None;
        let mut is_usual = |time_ms: i64| {
            let mut seen = SeenTime::restore(stored, 0);
            let lag_ms = time_ms - seen.advance(0, time_ms, &[]);
            stored = seen.to_store();
            lag_ms <= seen.usual_lag_ms()
        };
        assert_eq!([0, 2, 4, 7, 60].map(|week| is_usual(week * WEEK_MS)), [true, false, true, true, false]);
    }

    #[test]
    fn a_time_from_the_future_is_forgotten() {
        assert_eq!(starts(&[MONTH_MS, 0, MONTH_MS]), [MONTH_MS, 0, 0]);
    }

    #[test]
    fn nodes_share_what_they_have_seen() {
        let mut returning = SeenTime::default();
        returning.advance(0, 0, &[]);
        assert_eq!(returning.advance(0, WEEK_MS, &[0, WEEK_MS]), WEEK_MS);
        assert_eq!(SeenTime::default().advance(0, MONTH_MS, &[0, 0]), 0, "a new node");
    }
}
