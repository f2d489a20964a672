//! Keeps the order of the sends of asyncio tasks: while one waits, later ones to the same topic wait behind it.
//!
//! Each task appends its record itself, so a cancelled call has sent nothing. A fair mutex would do the same, but only
//! let one task pass per iteration of the event loop.
//!
//! Tasks that send in loops would keep the queue from ever emptying: each next call lands behind that of another task,
//! and every record costs an iteration. So such a task steps aside after its append, until the queue is empty.

use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_util::future::join_all;
use headwater_env::sync::Mutex;
use tokio::sync::Notify;

/// How many calls are woken together. They run in order, so each is usually the first when it runs.
const WOKEN_MAX: usize = 64;

/// The longest time that a task steps aside. The calls in the queue may be waiting for the broker.
const STEP_ASIDE_MAX: Duration = Duration::from_millis(50);

/// The waiting calls of one producer.
#[derive(Default)]
pub(super) struct SendQueue {
    topics: Mutex<HashMap<String, BTreeMap<u64, Option<Waker>>>>,
    length: AtomicUsize,
    /// Notified when the last call for a topic has left.
    emptied: Notify,
}

/// A place in the queue of a topic, until it is dropped.
pub(super) struct Place {
    queue: Arc<SendQueue>,
    topic: String,
    number: u64,
}

impl SendQueue {
    pub(super) fn has_calls_for(&self, topic: &str) -> bool {
        self.length.load(Ordering::Relaxed) > 0 && self.topics.lock().contains_key(topic)
    }

    pub(super) fn join(self: &Arc<Self>, topic: &str) -> Place {
        let mut topics = self.topics.lock();
        let calls = topics.entry(topic.to_owned()).or_default();
        let number = calls.last_key_value().map_or(0, |(last, _)| last + 1);
        calls.insert(number, None);
        self.length.fetch_add(1, Ordering::Relaxed);
        Place { queue: Arc::clone(self), topic: topic.to_owned(), number }
    }

    /// Waits until a queue becomes empty, unless that of `topic` already is, but at most [`STEP_ASIDE_MAX`].
    pub(super) async fn emptied(&self, topic: &str) {
        let emptied = self.emptied.notified();
        if self.has_calls_for(topic) {
            tokio::time::timeout(STEP_ASIDE_MAX, emptied).await.ok();
        }
    }

    /// Waits for the calls that are in the queue now.
    pub(super) async fn earlier_calls(self: &Arc<Self>) {
        let topics: Vec<String> = self.topics.lock().keys().cloned().collect();
        let places: Vec<Place> = topics.iter().map(|topic| self.join(topic)).collect();
        join_all(places.into_iter().map(Place::first).map(|first| async { drop(first.await) })).await;
    }
}

impl Place {
    /// Waits until all earlier calls have left.
    pub(super) async fn first(self) -> Self {
        poll_fn(|context| match self.queue.topics.lock().get_mut(&self.topic) {
            Some(calls) if calls.keys().next() != Some(&self.number) => {
                calls.insert(self.number, Some(context.waker().clone()));
                Poll::Pending
            }
            _ => Poll::Ready(()),
        })
        .await;
        self
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut topics = self.queue.topics.lock();
        let Some(calls) = topics.get_mut(&self.topic) else { return };
        let was_first = calls.keys().next() == Some(&self.number);
        calls.remove(&self.number);
        self.queue.length.fetch_sub(1, Ordering::Relaxed);
        if calls.is_empty() {
            topics.remove(&self.topic);
            self.queue.emptied.notify_waiters();
        } else if was_first {
            for slot in calls.values_mut().take(WOKEN_MAX) {
                if let Some(waker) = slot.take() {
                    waker.wake();
                }
            }
        }
    }
}
