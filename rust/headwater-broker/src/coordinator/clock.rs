//! A wall clock for coordinators that detects jumps.
//!
//! Commit timestamps and expiry use wall-clock time, because they outlive the process. Session timeouts must not:
//! setting the clock, waking a laptop from sleep, or resuming a stopped process would expire every session. So each
//! reading is compared with the time for which this process has run, and a jump shifts the deadlines.

use headwater_env::{Env, TimeRange};
use tokio::time::Instant;

/// Smaller differences are gradual clock corrections, not jumps.
const DRIFT_MS_MAX: i64 = 1_000;

/// A wall clock that detects jumps.
pub(super) struct Clock {
    env: Env,
    seen_ms: i64,
    seen_at: Instant,
}

/// One reading of the clock.
pub(super) struct Reading {
    /// Milliseconds since the Unix epoch.
    pub(super) now_ms: i64,
    /// How far that may be ahead of the true time; usually 0.
    pub(super) error_ms: i64,
    /// How far the clock jumped since the last reading, in milliseconds; usually 0.
    pub(super) jump_ms: i64,
}

impl Clock {
    pub(super) fn new(env: Env) -> Self {
        let seen_ms = env.time_range().latest_ms;
        let seen_at = env.awake_now();
        Clock { env, seen_ms, seen_at }
    }

    pub(super) fn read(&mut self) -> Reading {
        let TimeRange { earliest_ms, latest_ms: now_ms } = self.env.time_range();
        let now = self.env.awake_now();
        let passed = now.saturating_duration_since(self.seen_at).as_millis();
        let expected_ms = self.seen_ms.saturating_add(i64::try_from(passed).unwrap_or(i64::MAX));
        let jump_ms = now_ms.saturating_sub(expected_ms);
        self.seen_ms = now_ms;
        self.seen_at = now;
        Reading {
            now_ms,
            error_ms: now_ms.saturating_sub(earliest_ms),
            jump_ms: if jump_ms.abs() > DRIFT_MS_MAX { jump_ms } else { 0 },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use headwater_env::sim;

    use super::*;

    #[test]
    fn only_jumps_are_reported() {
        sim::run(1, |env| async move {
            let mut clock = Clock::new(env.clone().into());
            tokio::time::sleep(Duration::from_secs(3_600)).await;
            assert_eq!(clock.read().jump_ms, 0);
            env.set_wall_skew_ms(600);
            assert_eq!(clock.read().jump_ms, 0, "a gradual correction");
            env.set_wall_skew_ms(-100_000);
            assert_eq!(clock.read().jump_ms, -100_600);
            assert_eq!(clock.read().jump_ms, 0, "reported once");
        });
    }
}
