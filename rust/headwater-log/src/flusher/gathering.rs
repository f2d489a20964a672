//! Delays a round on a slow disk until the writers of the previous round have sent their next batches.
//!
//! Most writers wait for an acknowledgement before they send more. If a round began as soon as the previous one ended,
//! they would just miss it. The writers would form two groups that take turns, and each would wait for two syncs:
//!
//! ```text
//!   at once    │ sync A │ sync B │ sync A │ sync B │
//!   gathered   │ sync A+B │··│ sync A+B │··│ sync A+B │
//! ```
//!
//! So after flushes have covered *n* batches, the next round waits for *n* new ones, for at most the time of one sync.
//! A lone writer never waits, because its own batch is the one that is expected. Writers that do not react to
//! acknowledgements make the wait fail, and the following rounds then begin at once.
//!
//! This only decides when a round begins, so durability does not depend on it. Overlapping rounds would need a disk that
//! runs several syncs at once, and recovery could no longer tell an incomplete write to the journal from damage.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use headwater_env::Env;
use headwater_env::sync::Mutex;
use tokio::time::Instant;

/// Rounds do not wait if syncs are faster than this, because the wait would take longer than the sync that it saves.
const SYNC_TIME_MIN: Duration = Duration::from_millis(1);
/// The longest wait, however slow the disk is.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// How often a wait looks for new batches. The timers of tasks are too coarse for this, so the thread sleeps.
const STEPS: u32 = 16;
/// Writers that have been idle for this many syncs are no longer expected.
const IDLE_SYNCS: u32 = 4;
/// Once no more batches arrive, a round begins if at most one in this many of the expected batches is missing.
const STRAGGLER_RATIO: u64 = 8;
/// The number of rounds that begin at once after repeated failures.
const SUSPENDED_ROUNDS: u32 = 32;

/// The batches that the next round expects.
#[derive(Debug, Default)]
pub(crate) struct Gathering {
    /// The expected batches that have not arrived. It is outside the lock, because every append changes it.
    missing: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    mode: Mode,
    /// The batches that were flushed since the last round began.
    expected: u64,
    flushed_at: Option<Instant>,
}

/// Whether rounds wait. A single late writer does not stop them.
///
/// ```text
///   Active ── a wait fails ──► OnTrial ── a wait fails ──► Suspended
///      ▲                        │   ▲                          │
///      └── a wait succeeds ─────┘   └──── after its rounds ────┘
/// ```
#[derive(Debug, Default, Clone, Copy)]
enum Mode {
    #[default]
    Active,
    OnTrial,
    /// This many more rounds begin at once.
    Suspended {
        rounds: u32,
    },
}

impl Mode {
    fn after_wait(self, has_succeeded: bool) -> Mode {
        match self {
            _ if has_succeeded => Mode::Active,
            Mode::Active => Mode::OnTrial,
            _ => Mode::Suspended { rounds: SUSPENDED_ROUNDS },
        }
    }
}

impl Gathering {
    /// Notes that batches have become durable. Call this before their writers can learn of it.
    pub(crate) fn note_flushed(&self, batches: u64, now: Instant) {
        let mut state = self.state.lock();
        state.expected += batches;
        state.flushed_at = Some(now);
        self.missing.fetch_add(batches, Ordering::Relaxed);
    }

    /// Notes new batches that wait for a flush.
    pub(crate) fn note_appended(&self, batches: u64) {
        let subtract = |missing: u64| (missing > 0).then(|| missing.saturating_sub(batches));
        _ = self.missing.try_update(Ordering::Relaxed, Ordering::Relaxed, subtract);
    }

    /// Returns when the next round should begin. Blocking.
    pub(super) fn wait(&self, env: &Env, sync_time: Duration) {
        self.wait_with(sync_time, || env.now(), |step| env.pause(step));
    }

    fn wait_with(&self, sync_time: Duration, now: impl Fn() -> Instant, pause: impl Fn(Duration)) {
        let (mode, expected) = {
            let state = self.state.lock();
            let is_recent = state.flushed_at.is_some_and(|at| now() < at + sync_time * IDLE_SYNCS);
            let is_worth_waiting = is_recent && sync_time >= SYNC_TIME_MIN;
            let expected = if is_worth_waiting { state.expected } else { 0 };
            (state.mode, expected)
        };
        let next_mode = match mode {
            Mode::Suspended { rounds: ..=1 } => Mode::OnTrial,
            Mode::Suspended { rounds } => Mode::Suspended { rounds: rounds - 1 },
            // No batch is missing, so the mode stays. Only a real wait counts as a success. Otherwise a writer that sends
            // many batches and then one, as a transaction does, would cancel each failure, and waiting would never stop.
            _ if expected == 0 || self.missing.load(Ordering::Relaxed) == 0 => mode,
            _ => {
                let has_succeeded = self.wait_for(expected, sync_time.min(WAIT_MAX), now, pause);
                mode.after_wait(has_succeeded)
            }
        };
        let mut state = self.state.lock();
        *state = State { mode: next_mode, expected: 0, flushed_at: None };
        self.missing.store(0, Ordering::Relaxed);
    }

    /// Returns whether the expected batches have arrived within `limit`, except for stragglers.
    fn wait_for(
        &self,
        expected: u64,
        limit: Duration,
        now: impl Fn() -> Instant,
        pause: impl Fn(Duration),
    ) -> bool {
        let stragglers_max = expected / STRAGGLER_RATIO;
        let deadline = now() + limit;
        let mut missing = self.missing.load(Ordering::Relaxed);
        for _ in 0..STEPS {
            if missing == 0 || now() >= deadline {
                break;
            }
            pause(limit / STEPS);
            let before = missing;
            missing = self.missing.load(Ordering::Relaxed);
            if missing == before && missing <= stragglers_max {
                break;
            }
        }
        missing <= stragglers_max
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use headwater_env::sim::{self, SimEnv};

    use super::*;

    const SYNC_TIME: Duration = Duration::from_millis(16);

    /// Flushes `flushed` batches, and returns for how many steps the next round waits. The first number of `arrivals`
    /// is appended before the wait, and the others in its steps.
    fn steps(env: &SimEnv, gathering: &Gathering, flushed: u64, arrivals: &[u64]) -> usize {
        gathering.note_flushed(flushed, env.now());
        gathering.note_appended(arrivals[0]);
        let steps = Cell::new(0);
        let pause = |_| {
            steps.set(steps.get() + 1);
            gathering.note_appended(arrivals.get(steps.get()).copied().unwrap_or(0));
        };
        gathering.wait_with(SYNC_TIME, || env.now(), pause);
        steps.get()
    }

    #[test]
    fn a_round_waits_until_the_writers_have_returned() {
        sim::run(1, |env| async move {
            let gathering = Gathering::default();
            assert_eq!(steps(&env, &gathering, 1, &[1]), 0, "a lone writer");
            assert_eq!(steps(&env, &gathering, 48, &[1, 0, 0, 43, 4]), 4);
            assert_eq!(steps(&env, &gathering, 48, &[1, 43]), 2, "four stragglers");
            assert_eq!(steps(&env, &gathering, 2, &[0, 5]), 1, "more writers than before");
        });
    }

    #[test]
    fn rounds_begin_at_once_for_a_while_after_two_waits_have_failed() {
        sim::run(1, |env| async move {
            let gathering = Gathering::default();
            let fail = || assert_eq!(steps(&env, &gathering, 48, &[24]), STEPS as usize);
            let succeed = || steps(&env, &gathering, 48, &[24, 24]);
            fail();
            assert_eq!(succeed(), 1);
            fail();
            // After a suspension, one failure is enough for the next.
            for _ in 0..2 {
                assert_eq!(steps(&env, &gathering, 1, &[1]), 0);
                fail();
                (0..SUSPENDED_ROUNDS).for_each(|_| assert_eq!(succeed(), 0));
            }
            assert_eq!(succeed(), 1);
        });
    }

    #[test]
    fn no_round_waits_on_a_fast_disk_or_after_an_idle_time() {
        sim::run(1, |env| async move {
            let gathering = Gathering::default();
            for (sync_time, idle) in
                [(SYNC_TIME_MIN / 2, Duration::ZERO), (SYNC_TIME, SYNC_TIME * IDLE_SYNCS)]
            {
                gathering.note_flushed(48, env.now());
                gathering.wait_with(sync_time, || env.now() + idle, |_| panic!("the round waits"));
            }
        });
    }
}
