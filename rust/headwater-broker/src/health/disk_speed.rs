//! Decides whether this node's disk holds up the cluster, as a pure state machine.
//!
//! All nodes time the same small write, so that the results can be compared whatever their load. A node is *demoted* if
//! its best recent time is far worse than the worst recent times of a majority of the nodes, or if that was true of half
//! of its last ten times. So one slow write demotes no node, and neither does a cluster that is slow everywhere.

use std::collections::VecDeque;
use std::time::Duration;

use headwater_env::time::Backoff;
use tokio::time::Instant;

/// The number of times that are compared. There is one per second.
const COMPARED: usize = 4;
/// A node is not demoted for shorter flushes, however fast the others are.
const FAST_ENOUGH: Duration = Duration::from_millis(100);
/// How many times slower than the others a node must be to be demoted.
const FACTOR: u32 = 5;
/// A disk is reported as slow, whatever the others do, if most of the last [`KEPT`] flushes take longer than this.
const SLOW: Duration = Duration::from_millis(250);
const KEPT: usize = 10;
/// How long a disk must be fast before its node returns. This grows with each demotion, so that it does not flap.
const PROBATIONS: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(10 * 60));
/// After this time without a demotion, earlier ones no longer count.
const FORGIVEN_AFTER: Duration = Duration::from_secs(60 * 60);

#[derive(Debug)]
pub(super) struct DiskSpeed {
    /// The latest flush times, newest first.
    times: VecDeque<Duration>,
    /// Whether the newest time was an outlier in each of the latest comparisons.
    outliers: VecDeque<bool>,
    /// When the latest demotion ends or has ended.
    returns_at: Option<Instant>,
    probation: Duration,
    probations: Backoff,
    pub(super) is_demoted: bool,
}

impl Default for DiskSpeed {
    fn default() -> Self {
        let times = VecDeque::new();
        let probation = Duration::ZERO;
        Self {
            times,
            outliers: VecDeque::new(),
            returns_at: None,
            probation,
            probations: PROBATIONS,
            is_demoted: false,
        }
    }
}

impl DiskSpeed {
    /// Adds how long a flush has taken, or has been running.
    pub(super) fn record(&mut self, time: Duration) {
        self.times.truncate(KEPT - 1);
        self.times.push_front(time);
    }

    /// Returns the longest recent flush time, once there are enough.
    pub(super) fn worst(&self) -> Option<Duration> {
        self.latest(COMPARED).max()
    }

    /// Returns whether any recent flush was slow.
    pub(super) fn is_suspect(&self) -> bool {
        self.times.iter().any(|time| *time > SLOW)
    }

    /// Returns whether flushes have been slow for some time.
    pub(super) fn is_slow(&self) -> bool {
        self.latest(KEPT).filter(|time| *time > SLOW).count() > KEPT / 2
    }

    /// Compares this disk with the [`worst`](Self::worst) times of the other nodes that have answered.
    pub(super) fn compare(&mut self, others: &[Duration], now: Instant) {
        let nodes = others.len() + 1;
        let is_outlier = |time: Duration| {
            time > FAST_ENOUGH && others.iter().filter(|other| **other < time / FACTOR).count() > nodes / 2
        };
        self.outliers.truncate(KEPT - 1);
        self.outliers.push_front(self.times.front().copied().is_some_and(is_outlier));
        let is_often_slow = self.outliers.iter().filter(|was| **was).count() >= KEPT / 2;
        if self.is_demoted {
            // Half as much evidence keeps a node demoted, or a disk near the limit would come and go.
            if self.latest(COMPARED).filter(|time| is_outlier(*time * 2)).count() >= COMPARED / 2 {
                self.returns_at = Some(now + self.probation);
            }
        } else if is_often_slow || self.latest(COMPARED).min().is_some_and(is_outlier) {
            if self.returns_at.is_some_and(|at| now - at > FORGIVEN_AFTER) {
                self.probations.reset();
            }
            self.probation = self.probations.next_pause();
            self.returns_at = Some(now + self.probation);
        }
        self.is_demoted = self.returns_at.is_some_and(|at| now < at);
    }

    /// Returns the latest `count` times, or none if there are fewer.
    fn latest(&self, count: usize) -> impl Iterator<Item = Duration> {
        self.times.iter().copied().take(if self.times.len() < count { 0 } else { count })
    }
}

#[cfg(test)]
mod tests {
    use headwater_env::Env;

    use super::*;

    /// Returns how often a node is demoted in an hour, given its flush time in each second.
    fn demotions(own_ms: impl Fn(u64) -> u64, others_ms: &[u64]) -> usize {
        let others: Vec<_> = others_ms.iter().copied().map(Duration::from_millis).collect();
        let mut speed = DiskSpeed::default();
        let start = Env::real().now();
        let is_demoted_in = |second: &u64| {
            let was_demoted = speed.is_demoted;
            speed.record(Duration::from_millis(own_ms(*second)));
            speed.compare(&others, start + Duration::from_secs(*second));
            speed.is_demoted && !was_demoted
        };
        (0..3600).filter(is_demoted_in).count()
    }

    #[test]
    fn only_a_lasting_outlier_is_demoted() {
        assert_eq!(demotions(|_| 2000, &[5, 5]), 1);
        assert_eq!(demotions(|_| 2000, &[5, 5, 5, 2000]), 1);
        assert_eq!(demotions(|_| 2000, &[5, 1000]), 0);
        assert_eq!(demotions(|_| 2000, &[5]), 0);
        assert_eq!(demotions(|_| 50, &[1, 1]), 0);
        assert_eq!(demotions(|second| if second % 10 < 3 { 2000 } else { 5 }, &[5, 5]), 0);
    }

    #[test]
    fn a_disk_that_is_slow_most_of_the_time_is_demoted_and_reported() {
        let flush_ms = |second: u64| if second.is_multiple_of(3) { 5 } else { 2000 };
        assert_eq!((demotions(flush_ms, &[5, 5]), demotions(flush_ms, &[2000, 2000])), (1, 0));
        let mut speed = DiskSpeed::default();
        (0..10).for_each(|second| speed.record(Duration::from_millis(flush_ms(second))));
        assert!(speed.is_slow());
    }

    #[test]
    fn an_unsteady_disk_does_not_flap() {
        assert_eq!(demotions(|second| if second % 60 < 10 { 110 } else { 90 }, &[5, 5]), 1);
        assert_eq!(demotions(|second| if second % 60 < 10 { 2000 } else { 5 }, &[5, 5]), 4);
    }
}
