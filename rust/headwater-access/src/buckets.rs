//! Token buckets: how much of their quotas the clients of one node have used.
//!
//! A bucket fills at the rate of its quota, up to a burst. A request may take more than the bucket holds. The time until
//! that debt is paid is the throttle time. Full buckets are forgotten, so only active clients use memory.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use crate::{Account, Quota};

/// Full buckets are removed when there are this many, or twice as many as after the last removal.
const SWEEP_AT_MIN: usize = 1024;
/// With this many buckets, further client ids of a user share one. Clients can choose any number of ids.
const BUCKETS_MAX: usize = 100_000;
/// The longest throttle time that Kafka's protocol can express.
const THROTTLE_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// The buckets of all accounts.
#[derive(Debug, Default)]
pub struct Buckets {
    /// Keyed by the hash of the account, so that long client ids do not use more memory.
    buckets: HashMap<u64, Bucket>,
    hasher: RandomState,
    sweep_at: usize,
}

#[derive(Debug, Clone, Copy)]
struct Bucket {
    /// What was missing from a full bucket at `at`.
    used: f64,
    at: Instant,
    per_second: f64,
}

impl Bucket {
    fn used_at(&self, now: Instant) -> f64 {
        (self.used - now.saturating_duration_since(self.at).as_secs_f64() * self.per_second).max(0.0)
    }
}

impl Buckets {
    /// Takes `amount` from a bucket that holds the quota of `burst`, and returns the throttle time, which is zero
    /// without a debt. An amount of 0 only queries the throttle time, and a negative amount is a refund.
    pub fn charge(&mut self, quota: Quota<'_>, amount: f64, burst: Duration, now: Instant) -> Duration {
        if self.buckets.len() >= self.sweep_at {
            self.buckets.retain(|_, bucket| bucket.used_at(now) > 0.0);
            self.sweep_at = (2 * self.buckets.len()).max(SWEEP_AT_MIN);
        }
        let mut key = self.hasher.hash_one(quota.account);
        let per_second = quota.per_second;
        if let Account::Client(kind, user, Some(_)) = quota.account
            && self.buckets.len() >= BUCKETS_MAX
            && !self.buckets.contains_key(&key)
        {
            key = self.hasher.hash_one((kind, user));
            // The map no longer grows, so bring the next removal closer instead.
            self.sweep_at -= 1;
        }
        let used = (self.buckets.get(&key).map_or(0.0, |bucket| bucket.used_at(now)) + amount).max(0.0);
        self.buckets.insert(key, Bucket { used, at: now, per_second });
        let until_full = Duration::try_from_secs_f64(used / per_second).unwrap_or(Duration::MAX);
        until_full.saturating_sub(burst).min(THROTTLE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::QuotaKind;

    const SECOND: Duration = Duration::from_secs(1);

    fn quota(client_id: &str, per_second: f64) -> Quota<'_> {
        Quota { per_second, account: Account::Client(QuotaKind::Fetch, None, Some(client_id)) }
    }

    #[expect(clippy::disallowed_methods, reason = "the tests only need some instant to count from")]
    fn start() -> (Buckets, Instant) {
        (Buckets::default(), Instant::now())
    }

    #[test]
    fn a_debt_is_paid_at_the_rate_of_the_quota() {
        let (mut buckets, now) = start();
        let mut charge =
            |id, amount, seconds| buckets.charge(quota(id, 100.0), amount, SECOND, now + SECOND * seconds);
        assert_eq!(charge("a", 100.0, 0), Duration::ZERO);
        assert_eq!(charge("a", 300.0, 0), 3 * SECOND);
        assert_eq!(charge("b", 100.0, 0), Duration::ZERO, "another account");
        assert_eq!(charge("a", 0.0, 2), SECOND);
        assert_eq!(charge("a", 200.0, 1000), SECOND, "no more than the burst is saved");
    }

    #[test]
    fn a_higher_quota_shortens_a_debt() {
        let (mut buckets, now) = start();
        assert_eq!(buckets.charge(quota("a", 1e-300), 3000.0, SECOND, now), THROTTLE_MAX);
        assert_eq!(buckets.charge(quota("a", 1000.0), 0.0, SECOND, now), 2 * SECOND);
    }

    #[test]
    fn only_full_buckets_are_forgotten() {
        let (mut buckets, now) = start();
        buckets.charge(quota("in debt", 1.0), 20_001.0, SECOND, now);
        for second in 0..10_000 {
            buckets.charge(quota(&second.to_string(), 1.0), 1.0, SECOND, now + SECOND * second);
        }
        assert!(buckets.buckets.len() <= SWEEP_AT_MIN);
        assert_eq!(
            buckets.charge(quota("in debt", 1.0), 0.0, SECOND, now + SECOND * 10_000),
            SECOND * 10_000
        );
    }
}
