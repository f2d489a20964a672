//! Requests that wait for an offset of a partition, ordered by that offset.
//!
//! A producer with `acks=all` waits until the high watermark reaches the end of its batch. A long poll waits until it
//! passes the fetch offset. Since the map is ordered, an advancing watermark only touches the requests that it
//! completes.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_env::sync::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// The waiters of one partition.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    next_id: u64,
    by_target: BTreeMap<Key, Arc<Notify>>,
}

/// Identifies a waiter. Keys sort by target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    target: i64,
    id: u64,
}

/// The registration of a waiter, removed on drop.
#[derive(Debug)]
pub(crate) struct Waiting {
    waiters: Arc<Waiters>,
    key: Key,
}

impl Waiters {
    /// Notifies `notify` once the offset `target` is reached. Call this before checking the offset; otherwise a change
    /// between the check and the call is missed.
    pub(crate) fn enter(self: &Arc<Self>, target: i64, notify: Arc<Notify>) -> Waiting {
        let key = {
            let mut inner = self.lock();
            let key = Key { target, id: inner.next_id };
            inner.next_id += 1;
            inner.by_target.insert(key, notify);
            key
        };
        Waiting { waiters: self.clone(), key }
    }

    /// Notifies all waiters whose target is at most `reached`.
    pub(crate) fn reached(&self, reached: i64) {
        let due = {
            let mut inner = self.lock();
            match inner.by_target.first_key_value() {
                Some((first, _)) if first.target <= reached => {}
                _ => return,
            }
            let later = inner.by_target.split_off(&Key { target: reached, id: u64::MAX });
            std::mem::replace(&mut inner.by_target, later)
        };
        for notify in due.values() {
            notify.notify_one();
        }
    }

    /// Notifies all waiters, because their offsets will never be reached.
    pub(crate) fn notify_all(&self) {
        let all = std::mem::take(&mut self.lock().by_target);
        for notify in all.values() {
            notify.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.waiters.lock().by_target.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_notified(notify: &Notify) -> bool {
        let mut waiting = Box::pin(notify.notified());
        waiting.as_mut().enable()
    }

    #[test]
    fn only_those_whose_target_is_reached_are_notified() {
        let waiters = Arc::new(Waiters::default());
        let notifies: Vec<_> = (0..3).map(|_| Arc::new(Notify::new())).collect();
        let registrations: Vec<_> = [5, 7, 7]
            .iter()
            .zip(&notifies)
            .map(|(target, notify)| waiters.enter(*target, notify.clone()))
            .collect();
        waiters.reached(4);
        assert!(notifies.iter().all(|notify| !is_notified(notify)));
        waiters.reached(6);
        assert_eq!(
            notifies.iter().map(|notify| is_notified(notify)).collect::<Vec<_>>(),
            [true, false, false]
        );
        waiters.notify_all();
        assert!(is_notified(&notifies[1]) && is_notified(&notifies[2]));
        drop(registrations);
    }

    #[test]
    fn a_dropped_waiter_is_removed() {
        let waiters = Arc::new(Waiters::default());
        drop(waiters.enter(i64::MAX, Arc::new(Notify::new())));
        assert!(waiters.lock().by_target.is_empty());
        let _kept = waiters.enter(i64::MAX, Arc::new(Notify::new()));
        waiters.reached(i64::MAX);
        assert!(waiters.lock().by_target.is_empty(), "the largest offset can be reached too");
    }
}
