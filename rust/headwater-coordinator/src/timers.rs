//! Timers with at most one deadline per key.

use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;

/// A set of deadlines, at most one per key. Times are milliseconds since the Unix epoch.
///
/// `by_time` and `by_key` always hold the same pairs.
#[derive(Debug, Clone)]
pub struct TimerQueue<K> {
    by_time: BTreeSet<(i64, K)>,
    by_key: HashMap<K, i64>,
}

impl<K> Default for TimerQueue<K> {
    fn default() -> Self {
        TimerQueue { by_time: BTreeSet::new(), by_key: HashMap::new() }
    }
}

impl<K: Clone + Ord + Hash> TimerQueue<K> {
    /// Sets the deadline of `key`, replacing an earlier one.
    pub fn schedule(&mut self, key: K, deadline_ms: i64) {
        if let Some(previous) = self.by_key.insert(key.clone(), deadline_ms) {
            self.by_time.remove(&(previous, key.clone()));
        }
        self.by_time.insert((deadline_ms, key));
        debug_assert_eq!(self.by_time.len(), self.by_key.len());
    }

    /// Sets the deadline of `key`, unless it has one.
    pub fn schedule_if_absent(&mut self, key: K, deadline_ms: i64) {
        if !self.by_key.contains_key(&key) {
            self.schedule(key, deadline_ms);
        }
    }

    /// Removes the deadline of `key`. Returns whether there was one.
    pub fn cancel(&mut self, key: &K) -> bool {
        match self.by_key.remove(key) {
            Some(deadline) => self.by_time.remove(&(deadline, key.clone())),
            None => false,
        }
    }

    /// Returns the earliest deadline.
    pub fn next_deadline(&self) -> Option<i64> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }

    /// Removes and returns the earliest timer if its deadline is not after `now_ms`.
    pub fn pop_due(&mut self, now_ms: i64) -> Option<K> {
        if self.next_deadline()? > now_ms {
            return None;
        }
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        debug_assert_eq!(self.by_time.len(), self.by_key.len());
        Some(key)
    }

    /// Returns the deadline of `key`.
    pub fn deadline(&self, key: &K) -> Option<i64> {
        self.by_key.get(key).copied()
    }

    /// Moves every deadline by `by_ms`.
    pub fn shift(&mut self, by_ms: i64) {
        let moved = |deadline: i64| deadline.saturating_add(by_ms);
        let by_time = std::mem::take(&mut self.by_time);
        self.by_time = by_time.into_iter().map(|(deadline, key)| (moved(deadline), key)).collect();
        for deadline in self.by_key.values_mut() {
            *deadline = moved(*deadline);
        }
    }

    /// Like [`shift`](Self::shift), but never postpones the timer `check`. That timer looks for expired state, which ages
    /// with the wall clock, even if the clock jumps.
    pub fn shift_except(&mut self, by_ms: i64, check: K) {
        let deadline = self.deadline(&check);
        self.shift(by_ms);
        if by_ms > 0
            && let Some(deadline) = deadline
        {
            self.schedule(check, deadline);
        }
    }

    /// Returns the number of timers.
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Returns whether no timer is set.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Returns all keys, in no particular order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.by_key.keys()
    }

    /// Removes all timers.
    pub fn clear(&mut self) {
        self.by_time.clear();
        self.by_key.clear();
    }
}
