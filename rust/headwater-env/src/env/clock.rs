//! A wall clock that can be wrong.
//!
//! A broker deletes records and offsets by their age, so it must not simply believe its machine. It compares the
//! machine's clock with others, and tells its [`Env`] the result as a [`ClockEstimate`]. The estimate advances with the
//! monotonic clock, so it also covers a jump that happens between two comparisons.

use std::sync::Arc;

use super::{Env, EnvKind};
use crate::dispatch;
use crate::sync::RwLock;

/// Two clocks agree if they differ by at most this many milliseconds.
pub const CLOCK_TOLERANCE_MS: u64 = 30_000;

/// The bounds of the true time, in milliseconds since the Unix epoch. They are equal unless clocks disagree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeRange {
    /// Use this to decide whether something has expired.
    pub earliest_ms: i64,
    /// Use this for the time from which something will expire.
    pub latest_ms: i64,
}

impl From<i64> for TimeRange {
    fn from(now_ms: i64) -> Self {
        Self { earliest_ms: now_ms, latest_ms: now_ms }
    }
}

/// What is known about the true time. Each value is an offset: a wall-clock time minus [`Env::uptime_ms`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockEstimate {
    /// Nothing is known yet.
    Unknown,
    /// The true time is between these two offsets. The machine's clock was also between them when it was compared.
    Between(i64, i64),
    /// The machine's clock is wrong. The true time is between these two, and the second replaces that clock.
    Corrected(i64, i64),
}

/// The estimate that the clones of an [`Env`] share. Without one, the machine's clock is trusted.
pub(crate) type SharedEstimate = Option<Arc<RwLock<ClockEstimate>>>;

impl Env {
    /// Returns an environment whose time follows [`Env::set_clock_estimate`], and is unknown until then.
    pub fn with_checked_clock(&self) -> Self {
        let estimate = Arc::new(RwLock::new(ClockEstimate::Unknown));
        Self { kind: self.kind.clone(), estimate: Some(estimate), pauses: self.pauses.clone() }
    }

    /// Sets the estimate of an environment from [`Env::with_checked_clock`], and of its clones.
    pub fn set_clock_estimate(&self, estimate: ClockEstimate) {
        if let Some(shared) = &self.estimate {
            *shared.write() = estimate;
        }
    }

    /// Returns the wall-clock time in milliseconds since the Unix epoch. It may jump in both directions, so use
    /// [`Env::time_range`] to expire anything that is stored.
    pub fn wall_ms(&self) -> i64 {
        match self.clock_estimate() {
            Some(ClockEstimate::Corrected(_, offset)) => self.uptime_ms().saturating_add(offset),
            _ => self.machine_wall_ms(),
        }
    }

    /// Returns the bounds of the true time.
    pub fn time_range(&self) -> TimeRange {
        let machine_ms = self.machine_wall_ms();
        let bound = |offset: i64| match self.uptime_ms().saturating_add(offset) {
            time_ms if time_ms.abs_diff(machine_ms) <= CLOCK_TOLERANCE_MS => machine_ms,
            time_ms => time_ms,
        };
        match self.clock_estimate() {
            None => machine_ms.into(),
            Some(ClockEstimate::Unknown) => {
                TimeRange { earliest_ms: machine_ms.min(0), latest_ms: machine_ms }
            }
            Some(ClockEstimate::Corrected(earliest, latest)) => {
                TimeRange { earliest_ms: bound(earliest), latest_ms: bound(latest) }
            }
            Some(ClockEstimate::Between(earliest, latest)) => TimeRange {
                earliest_ms: bound(earliest).min(machine_ms),
                latest_ms: bound(latest).max(machine_ms),
            },
        }
    }

    /// Returns what the machine's clock shows, even if it is known to be wrong.
    pub fn machine_wall_ms(&self) -> i64 {
        dispatch!(EnvKind, self.wall_ms())
    }

    /// Returns a monotonic time in milliseconds. Unlike [`Env::now`], it continues while the machine sleeps.
    pub fn uptime_ms(&self) -> i64 {
        dispatch!(EnvKind, self.uptime_ms())
    }

    fn clock_estimate(&self) -> Option<ClockEstimate> {
        self.estimate.as_ref().map(|shared| *shared.read())
    }
}
