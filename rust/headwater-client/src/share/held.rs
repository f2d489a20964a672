//! The locks that a session holds, and how they move to the next leader of their partition.
//!
//! Headwater stores which member holds a record. So when the leader changes or restarts, the lock moves to the session
//! with the new leader, and the application can continue to process the record. The consumer tries to reach the new
//! leader until the lock would have expired.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::last_delivery::Task;
use super::lock::LockState;
use super::{Acknowledgement, PartitionId, Shared, session};
use crate::error::ClientError;

pub(super) const GAP: i8 = 0;
pub(super) const RELEASE: i8 = Acknowledgement::Release as i8;
pub(super) const RENEW: i8 = 4;
/// A release that does not use up a delivery. Only Headwater has this type.
pub(super) const WITHDRAW: i8 = 92;
/// How often a lock tries to reach its leader.
const MOVE_INTERVAL: Duration = Duration::from_millis(200);

/// A partition, and the first offset of a lock.
pub(super) type Key = (PartitionId, i64);

/// An acquired record, or a range of acquired offsets without readable records.
pub(super) struct Held {
    pub(super) lock: Arc<LockState>,
    pub(super) last_offset: i64,
    pub(super) renew_at: Instant,
    /// Whether to acknowledge this lock separately. One expired lock fails all acknowledgements of its partition in a
    /// request, so they are then repeated one by one.
    pub(super) goes_alone: bool,
    pub(super) task: Option<Task>,
    pub(super) release: Release,
    pub(super) place: Place,
}

/// When a release is sent to the broker. If the group has no back-off, the consumer delays the release instead.
#[derive(Clone, Copy)]
pub(super) enum Release {
    AtOnce,
    After(Duration),
    /// The application has released the record.
    At(Instant),
}

/// Whether a lock can follow its partition: `Movable` → `Moving` → `Movable`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// It ends with its session, as in Apache Kafka.
    Fixed,
    Movable,
    /// No leader has confirmed it since it left its session.
    Moving,
}

impl Held {
    /// Returns the acknowledge type to send now, if any.
    pub(super) fn due(&mut self, now: Instant) -> Option<i8> {
        let decision = self.lock.decision.get().copied();
        if decision == Some(WITHDRAW) && self.place == Place::Fixed {
            return Some(RELEASE);
        }
        if let (Some(RELEASE), Release::After(delay)) = (decision, self.release)
            && !self.lock.has_expired()
        {
            self.release = Release::At(now + delay);
            self.end(Ok(()));
        }
        let is_delayed = matches!(self.release, Release::At(at) if now < at);
        decision.filter(|_| !is_delayed).or((self.renew_at <= now).then_some(RENEW))
    }

    /// Returns when something is due without a decision of the application.
    pub(super) fn due_at(&self) -> Instant {
        if let Release::At(at) = self.release { at.min(self.renew_at) } else { self.renew_at }
    }

    /// Tells the application the outcome.
    pub(super) fn end(&mut self, outcome: Result<(), ClientError>) {
        // First, so that the next poll does not count as busy.
        self.task = None;
        self.lock.end(outcome);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.end(Err(ClientError::Closed));
    }
}

/// The locks that are leaving a session, each with the reason.
#[derive(Default)]
pub(super) struct Departures {
    locks: Vec<(Key, Held, ClientError)>,
    /// When to call [`send`](Self::send).
    pub(super) due_at: Option<Instant>,
}

impl Departures {
    /// Keeps a lock for the next leader, or ends it with `error` if it cannot move.
    pub(super) fn add(&mut self, shared: &Shared, key: Key, mut held: Held, error: ClientError) {
        let now = shared.client.env().now();
        if held.place == Place::Fixed || !error.retriable() || held.lock.has_expired() {
            return held.end(Err(error));
        }
        held.place = Place::Moving;
        held.renew_at = now;
        self.locks.push((key, held, error));
        self.due_at.get_or_insert(now + MOVE_INTERVAL);
        shared.client.request_refresh();
    }

    /// Passes each lock to the session with its leader, which may be the one that it has left.
    pub(super) fn send(&mut self, shared: &Arc<Shared>) {
        let image = shared.client.metadata();
        for (key @ ((topic_id, index), _), mut held, error) in std::mem::take(self).locks {
            let name =
                shared.topics.iter().find(|name| image.topic(name).is_some_and(|topic| topic.id == topic_id));
            match name.map(|name| image.leader(name, index)) {
                None => held.end(Err(error)),
                Some(None) => self.add(shared, key, held, error),
                Some(Some(leader)) => _ = session::with(shared, leader).arrivals.send((key, held)),
            }
        }
    }
}
