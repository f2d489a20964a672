//! The rules for the locks that one session holds, as a state machine without I/O.
//!
//! The session passes each event to [`HeldLocks`] together with the time, and carries out what it gets back. The machine
//! reads no clock and sends nothing. It only shares a [`LockState`] with the application, from which it takes the
//! decision about a record, and to which it gives the outcome.
//!
//! | Event | Method | What the session does next |
//! |---|---|---|
//! | A fetch has acquired offsets | `insert` | |
//! | The application has decided, or `due_at` has come | `due` | Sends the acknowledgements |
//! | The broker has answered them | `apply_result` | See [`FollowUp`] |
//! | The session has failed | `lose_session` | Refreshes the metadata |
//! | `move_at` has come | `route` | Passes each lock to the session with its leader |
//! | Another session has passed on a lock | `adopt` | |
//! | The consumer closes | `release_all` | Acknowledges until no lock is left |
//!
//! Headwater stores which member holds a record. So when the leader changes or restarts, the lock moves to the session
//! with the new leader, and the application can continue to process the record. The consumer tries to reach the new
//! leader until the lock would have expired.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::ErrorCode;
use tokio::time::Instant;

use super::PartitionId;
use super::last_delivery::Task;
use super::lock::{LockState, RELEASE, RENEW, WITHDRAW};
use crate::error::ClientError;

const RENEWALS_PER_LOCK: u32 = 3;
/// Keeps a faulty broker from causing a busy loop of renewals.
const LOCK_DURATION_MIN: Duration = Duration::from_millis(100);
/// The longest wait of a fetch while records are held, because their acknowledgements queue behind it.
const WAIT_WITH_LOCKS_MAX: Duration = Duration::from_millis(50);
/// How often a lock tries to reach its leader.
const MOVE_INTERVAL: Duration = Duration::from_millis(200);

/// A partition, and the first offset of a lock.
pub(super) type Key = (PartitionId, i64);

/// The content of one acknowledge request. The entries of a partition are sorted by offset.
pub(super) type Entries = BTreeMap<PartitionId, Vec<Entry>>;

/// One lock in an acknowledge request.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub(super) first_offset: i64,
    pub(super) last_offset: i64,
    /// The acknowledge type.
    pub(super) kind: i8,
}

/// A moment on two clocks. Timers use `instant`. Locks expire by `uptime_ms`, which also counts while the
/// computer sleeps.
#[derive(Clone, Copy)]
pub(super) struct Time {
    pub(super) instant: Instant,
    pub(super) uptime_ms: i64,
}

/// The times of a lock that a request acquires or renews. They count from when the request was sent, because the
/// response may be read much later, for example by a process that was suspended.
#[derive(Clone, Copy)]
pub(super) struct Lease {
    pub(super) renew_at: Instant,
    pub(super) expires_at_ms: i64,
}

/// What the session should acknowledge now.
#[derive(Default)]
pub(super) struct Due {
    pub(super) entries: Entries,
    /// Whether more locks are due, which need another request.
    pub(super) has_more: bool,
}

/// What the session must do after the result of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FollowUp {
    Nothing,
    /// The locks must be acknowledged again, one by one.
    AcknowledgeAgain,
    /// Locks wait for the new leader of the partition.
    RefreshMetadata,
}

/// What the metadata says about the leader of a partition.
#[derive(Clone, Copy)]
pub(super) enum Leader {
    Broker(i32),
    Unknown,
    /// No subscribed topic has this id any more.
    TopicGone,
}

/// When a release is sent to the broker. If the group has no back-off, the consumer delays the release instead.
///
/// `After` becomes `At` when the application releases the record. Closing the consumer turns both into `AtOnce`.
#[derive(Clone, Copy)]
pub(super) enum Release {
    AtOnce,
    After(Duration),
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

/// What becomes of a lock after the broker has answered for it.
enum Verdict<'a> {
    Stays,
    /// It ends with the broker's result.
    Ends,
    /// It ends as lost, although the broker has confirmed it.
    ConfirmedTooLate,
    /// It looks for the leader of its partition, because of this error.
    Departs(&'a ClientError),
}

impl Held {
    /// Returns the acknowledge type to send now, if any. Starts the delay of a release.
    fn due(&mut self, now: Time) -> Option<i8> {
        let decision = self.lock.decision.get().copied();
        // Only Headwater can take a record back without counting the delivery.
        if decision == Some(WITHDRAW) && self.place == Place::Fixed {
            return Some(RELEASE);
        }
        if decision == Some(RELEASE)
            && let Release::After(delay) = self.release
            && !self.has_expired(now)
        {
            // The application does not wait for the delay. The session keeps renewing the lock until it is over.
            self.release = Release::At(now.instant + delay);
            self.end(Ok(()));
        }
        let is_delayed = matches!(self.release, Release::At(at) if now.instant < at);
        if decision.is_some() && !is_delayed {
            decision
        } else if self.renew_at <= now.instant {
            Some(RENEW)
        } else {
            None
        }
    }

    /// Returns when something is due without a decision of the application.
    fn due_at(&self) -> Instant {
        match self.release {
            Release::At(at) => at.min(self.renew_at),
            Release::AtOnce | Release::After(_) => self.renew_at,
        }
    }

    /// Applies the broker's answer to an acknowledgement of the type `kind`.
    fn apply_result<'a>(
        &mut self,
        kind: i8,
        result: &'a Result<(), ClientError>,
        lease: Lease,
        now: Time,
    ) -> Verdict<'a> {
        match result {
            // Apache Kafka confirms anything for a record that another member has finished. So its confirmation only
            // counts while the lock lasts.
            Ok(()) if self.place == Place::Fixed && self.has_expired(now) => Verdict::ConfirmedTooLate,
            Ok(()) if kind == RENEW => {
                self.lock.extend(lease.expires_at_ms);
                self.renew_at = lease.renew_at;
                if self.place == Place::Moving {
                    self.place = Place::Movable;
                }
                Verdict::Stays
            }
            Err(error) if has_moved(error) || self.place == Place::Moving => Verdict::Departs(error),
            // A lock can outlast a failed renewal, for example if the group does not allow renewals.
            Err(_) if kind == RENEW && !self.has_expired(now) => {
                self.renew_at = lease.renew_at;
                Verdict::Stays
            }
            Ok(()) | Err(_) => Verdict::Ends,
        }
    }

    fn has_expired(&self, now: Time) -> bool {
        self.lock.has_expired_at(now.uptime_ms)
    }

    /// Tells the application the outcome.
    fn end(&mut self, outcome: Result<(), ClientError>) {
        // End the task first. The outcome wakes the application, whose next poll must not count as busy.
        self.task = None;
        self.lock.end(outcome);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.end(Err(ClientError::Closed));
    }
}

/// A lock that has left its session, and waits for the leader of its partition.
struct Departure {
    key: Key,
    held: Held,
    /// The error with which the lock ends if it finds no leader.
    reason: ClientError,
}

/// The locks of one session.
pub(super) struct HeldLocks {
    /// Names the group in errors.
    subject: String,
    /// How long the broker grants a lock.
    duration: Duration,
    held: BTreeMap<Key, Held>,
    departures: Vec<Departure>,
    /// Set exactly if there are departures.
    move_at: Option<Instant>,
}

impl HeldLocks {
    pub(super) fn new(subject: String) -> Self {
        Self {
            subject,
            duration: LOCK_DURATION_MIN,
            held: BTreeMap::new(),
            departures: Vec::new(),
            move_at: None,
        }
    }

    /// Returns whether no lock is left to acknowledge. Departures do not count.
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Returns when to call [`due`](Self::due), unless the application decides about a record earlier.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.held.values().map(Held::due_at).min()
    }

    /// Returns when to call [`route`](Self::route).
    pub(super) fn move_at(&self) -> Option<Instant> {
        debug_assert_eq!(self.move_at.is_some(), !self.departures.is_empty());
        self.move_at
    }

    /// Takes the lock duration from a response. Zero means that the response has none.
    pub(super) fn set_duration(&mut self, duration_ms: i32) {
        if duration_ms > 0 {
            self.duration = Duration::from_millis(duration_ms as u64).max(LOCK_DURATION_MIN);
        }
    }

    /// Returns the lease that a request gets if it was sent at `sent_at`.
    pub(super) fn lease(&self, sent_at: Time) -> Lease {
        Lease {
            renew_at: sent_at.instant + self.renewal_interval(),
            expires_at_ms: sent_at.uptime_ms + self.duration.as_millis() as i64,
        }
    }

    /// Returns how long a fetch may wait for records.
    pub(super) fn fetch_wait_max(&self) -> Duration {
        // The wait counts toward the lease of the new records, so it must leave time for a renewal.
        if self.held.is_empty() { self.renewal_interval() } else { WAIT_WITH_LOCKS_MAX }
    }

    /// Keeps a lock that a fetch has acquired. An earlier lock of the same record is lost.
    pub(super) fn insert(&mut self, key: Key, held: Held) {
        if let Some(mut earlier) = self.held.insert(key, held) {
            earlier.end(Err(self.lost("the record was delivered again")));
        }
    }

    /// Keeps a lock from an earlier session, unless this one has acquired the record since.
    pub(super) fn adopt(&mut self, key: Key, held: Held) {
        debug_assert!(held.place == Place::Moving, "only a departure changes its session");
        if let Some(newer) = self.held.insert(key, held) {
            self.insert(key, newer);
        }
    }

    /// Returns the decisions of the application and the renewals that belong into the next request.
    pub(super) fn due(&mut self, now: Time) -> Due {
        let mut due = Due::default();
        // The partition whose entry must stay alone. One variable is enough, because the locks are sorted by partition.
        let mut reserved = None;
        for (&(id, first_offset), held) in &mut self.held {
            let Some(kind) = held.due(now) else { continue };
            if reserved == Some(id) || (held.goes_alone && due.entries.contains_key(&id)) {
                due.has_more = true;
                continue;
            }
            if held.goes_alone {
                reserved = Some(id);
            }
            due.entries.entry(id).or_default().push(Entry {
                first_offset,
                last_offset: held.last_offset,
                kind,
            });
        }
        due
    }

    /// Applies the result of one partition to the locks that were sent for it.
    pub(super) fn apply_result(
        &mut self,
        id: PartitionId,
        sent: &[Entry],
        result: &Result<(), ClientError>,
        lease: Lease,
        now: Time,
    ) -> FollowUp {
        // The broker does not say which of several locks it no longer has.
        let is_ambiguous =
            sent.len() > 1 && matches!(result, Err(error) if error.is(ErrorCode::InvalidRecordState));
        let departures_before = self.departures.len();
        for entry in sent {
            let key = (id, entry.first_offset);
            let Some(held) = self.held.get_mut(&key) else { continue };
            held.goes_alone = is_ambiguous;
            if is_ambiguous {
                continue;
            }
            match held.apply_result(entry.kind, result, lease, now) {
                Verdict::Stays => {}
                Verdict::Ends => self.end(key, result.clone()),
                Verdict::ConfirmedTooLate => {
                    self.end(key, Err(self.lost("the broker's confirmation came too late")));
                }
                Verdict::Departs(error) => {
                    if let Some(held) = self.held.remove(&key) {
                        self.depart(key, held, error.clone(), now);
                    }
                }
            }
        }
        if is_ambiguous {
            FollowUp::AcknowledgeAgain
        } else if self.departures.len() > departures_before {
            FollowUp::RefreshMetadata
        } else {
            FollowUp::Nothing
        }
    }

    /// Lets all locks depart, because the session has ended with `error`.
    pub(super) fn lose_session(&mut self, error: &ClientError, now: Time) {
        for (key, held) in std::mem::take(&mut self.held) {
            self.depart(key, held, error.clone(), now);
        }
    }

    /// Returns each departure whose leader is known, with that leader. It may be the broker that the lock has left.
    /// The others wait for the next call, or end.
    pub(super) fn route(
        &mut self,
        leader_of: &dyn Fn(PartitionId) -> Leader,
        now: Time,
    ) -> Vec<(i32, Key, Held)> {
        self.move_at = None;
        let mut routed = Vec::new();
        for Departure { key, mut held, reason } in std::mem::take(&mut self.departures) {
            let (partition, _) = key;
            match leader_of(partition) {
                Leader::Broker(node) => routed.push((node, key, held)),
                Leader::Unknown => self.depart(key, held, reason, now),
                Leader::TopicGone => held.end(Err(reason)),
            }
        }
        routed
    }

    /// Makes all locks due at once, and releases those about which the application has not decided.
    pub(super) fn release_all(&mut self) {
        for held in self.held.values_mut() {
            held.release = Release::AtOnce;
            held.lock.decision.get_or_init(|| RELEASE);
        }
    }

    /// Keeps a lock for the next leader, or ends it with `reason` if it cannot move.
    fn depart(&mut self, key: Key, mut held: Held, reason: ClientError, now: Time) {
        if held.place == Place::Fixed || !reason.retriable() || held.has_expired(now) {
            held.end(Err(reason));
            return;
        }
        held.place = Place::Moving;
        // The next session renews the lock at once, which shows whether the new leader knows it.
        held.renew_at = now.instant;
        self.departures.push(Departure { key, held, reason });
        self.move_at.get_or_insert(now.instant + MOVE_INTERVAL);
    }

    fn end(&mut self, key: Key, outcome: Result<(), ClientError>) {
        if let Some(mut held) = self.held.remove(&key) {
            held.end(outcome);
        }
    }

    fn renewal_interval(&self) -> Duration {
        self.duration / RENEWALS_PER_LOCK
    }

    fn lost(&self, reason: &str) -> ClientError {
        ClientError::Rejected {
            code: ErrorCode::InvalidRecordState,
            subject: self.subject.clone(),
            message: Some(reason.into()),
        }
    }
}

/// Returns whether an error means that the broker no longer leads the partition.
fn has_moved(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::NotLeaderOrFollower
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::UnknownTopicOrPartition
        )
    )
}
