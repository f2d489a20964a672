//! Tests the rules of locks with given times and answers, without a broker.

use futures_util::FutureExt;
use headwater_env::Env;
use headwater_record::Uuid;

use super::*;
use crate::share::last_delivery::Tasks;
use crate::share::{Acknowledgement, RecordLock};

const ACCEPT: i8 = Acknowledgement::Accept as i8;
const PARTITION: PartitionId = (Uuid::ZERO, 0);
const LOCK_MS: i64 = 3000;

/// The locks of one partition. All times are milliseconds since the start of the test.
struct Fixture {
    locks: HeldLocks,
    env: Env,
    start: Instant,
    tasks: Arc<Tasks>,
}

impl Fixture {
    fn new() -> Self {
        let env = Env::real();
        let mut locks = HeldLocks::new("share group g".into());
        locks.set_duration(LOCK_MS as i32);
        Self { locks, start: env.now(), env, tasks: Arc::default() }
    }

    fn at(&self, ms: i64) -> Time {
        Time { instant: self.start + Duration::from_millis(ms as u64), uptime_ms: ms }
    }

    /// Acquires a record at time 0.
    fn acquire(&mut self, offset: i64, place: Place, release: Release) -> RecordLock {
        let Lease { renew_at, expires_at_ms } = self.locks.lease(self.at(0));
        let lock = Arc::new(LockState::new(self.env.clone(), expires_at_ms, Arc::default()));
        let task = Some(self.tasks.start(false));
        let held = Held {
            lock: Arc::clone(&lock),
            last_offset: offset,
            renew_at,
            goes_alone: false,
            task,
            release,
            place,
        };
        self.locks.insert((PARTITION, offset), held);
        RecordLock(lock)
    }

    fn entries(&mut self, ms: i64) -> Vec<Entry> {
        self.locks.due(self.at(ms)).entries.remove(&PARTITION).unwrap_or_default()
    }

    /// Returns the offset and the acknowledge type of each lock that is due.
    fn due(&mut self, ms: i64) -> Vec<(i64, i8)> {
        self.entries(ms).iter().map(|entry| (entry.first_offset, entry.kind)).collect()
    }

    /// Sends what is due, and gets `code` as the answer at the same time.
    fn exchange(&mut self, ms: i64, code: ErrorCode) -> FollowUp {
        let sent = self.entries(ms);
        assert!(!sent.is_empty(), "nothing is due at {ms} ms");
        let result = if code == ErrorCode::None { Ok(()) } else { Err(rejected(code)) };
        let now = self.at(ms);
        self.locks.apply_result(PARTITION, &sent, &result, self.locks.lease(now), now)
    }

    /// Routes the departures, and adopts those that have a leader. Returns these leaders.
    fn route(&mut self, ms: i64, leader: Leader) -> Vec<i32> {
        let mut nodes = Vec::new();
        for (node, key, held) in self.locks.route(&|_| leader, self.at(ms)) {
            self.locks.adopt(key, held);
            nodes.push(node);
        }
        nodes
    }
}

fn rejected(code: ErrorCode) -> ClientError {
    ClientError::Rejected { code, subject: "test".into(), message: None }
}

/// Returns the code with which a lock has ended, if it has.
fn outcome(lock: &RecordLock) -> Option<ErrorCode> {
    match lock.confirmed().now_or_never()? {
        Ok(()) => Some(ErrorCode::None),
        Err(error) => Some(error.code().unwrap()),
    }
}

#[tokio::test]
async fn a_decision_is_due_at_once_and_its_confirmation_ends_the_lock() {
    let mut fixture = Fixture::new();
    let lock = fixture.acquire(7, Place::Movable, Release::AtOnce);
    assert_eq!(fixture.due(0), []);

    lock.acknowledge(Acknowledgement::Accept);
    assert_eq!(fixture.due(0), [(7, ACCEPT)]);
    assert_eq!(outcome(&lock), None);
    assert!(fixture.tasks.is_busy());

    assert_eq!(fixture.exchange(0, ErrorCode::None), FollowUp::Nothing);
    assert_eq!(outcome(&lock), Some(ErrorCode::None));
    assert!(fixture.locks.is_empty());
    assert!(!fixture.tasks.is_busy());
}

#[tokio::test]
async fn a_lock_is_renewed_after_a_third_of_its_duration() {
    let mut fixture = Fixture::new();
    let lock = fixture.acquire(7, Place::Fixed, Release::AtOnce);
    assert_eq!(fixture.due(999), []);
    assert_eq!(fixture.due(1000), [(7, RENEW)]);

    fixture.exchange(1000, ErrorCode::None);
    assert_eq!(fixture.locks.due_at(), Some(fixture.at(2000).instant));
    assert!(!lock.0.has_expired_at(1000 + LOCK_MS - 1));
    assert!(lock.0.has_expired_at(1000 + LOCK_MS));
}

#[tokio::test]
async fn a_lock_outlasts_failed_renewals_until_it_expires() {
    let mut fixture = Fixture::new();
    let lock = fixture.acquire(7, Place::Movable, Release::AtOnce);
    fixture.exchange(1000, ErrorCode::InvalidRequest);
    assert_eq!(outcome(&lock), None);
    assert_eq!(fixture.due(1999), []);

    fixture.exchange(LOCK_MS, ErrorCode::InvalidRequest);
    assert_eq!(outcome(&lock), Some(ErrorCode::InvalidRequest));
}

#[tokio::test]
async fn only_headwater_can_confirm_an_expired_lock() {
    for (place, expected) in
        [(Place::Fixed, ErrorCode::InvalidRecordState), (Place::Movable, ErrorCode::None)]
    {
        let mut fixture = Fixture::new();
        let lock = fixture.acquire(7, place, Release::AtOnce);
        lock.acknowledge(Acknowledgement::Accept);
        fixture.exchange(LOCK_MS, ErrorCode::None);
        assert_eq!(outcome(&lock), Some(expected));
    }
}

#[tokio::test]
async fn one_lost_lock_does_not_fail_the_others_of_its_request() {
    let mut fixture = Fixture::new();
    let lost = fixture.acquire(1, Place::Movable, Release::AtOnce);
    let valid = fixture.acquire(2, Place::Movable, Release::AtOnce);
    lost.acknowledge(Acknowledgement::Accept);
    valid.acknowledge(Acknowledgement::Accept);
    assert_eq!(fixture.exchange(0, ErrorCode::InvalidRecordState), FollowUp::AcknowledgeAgain);

    assert_eq!(fixture.due(0), [(1, ACCEPT)]);
    assert!(fixture.locks.due(fixture.at(0)).has_more);
    assert_eq!(fixture.exchange(0, ErrorCode::InvalidRecordState), FollowUp::Nothing);
    fixture.exchange(0, ErrorCode::None);
    assert_eq!(outcome(&lost), Some(ErrorCode::InvalidRecordState));
    assert_eq!(outcome(&valid), Some(ErrorCode::None));
}

#[tokio::test]
async fn a_delayed_release_is_confirmed_at_once_and_renewed_until_it_is_sent() {
    let mut fixture = Fixture::new();
    let lock = fixture.acquire(7, Place::Fixed, Release::After(Duration::from_millis(1500)));
    lock.acknowledge(Acknowledgement::Release);
    assert_eq!(fixture.due(0), []);
    assert_eq!(outcome(&lock), Some(ErrorCode::None));

    assert_eq!(fixture.due(1000), [(7, RENEW)]);
    fixture.exchange(1000, ErrorCode::None);
    assert_eq!(fixture.locks.due_at(), Some(fixture.at(1500).instant));
    assert_eq!(fixture.due(1500), [(7, RELEASE)]);
}

#[tokio::test]
async fn a_withdrawal_is_a_release_for_apache_kafka() {
    let mut fixture = Fixture::new();
    fixture.acquire(1, Place::Fixed, Release::After(Duration::from_secs(1))).withdraw();
    fixture.acquire(2, Place::Movable, Release::AtOnce).withdraw();
    assert_eq!(fixture.due(0), [(1, RELEASE), (2, WITHDRAW)]);
}

#[tokio::test]
async fn a_lock_follows_its_partition_to_the_next_leader() {
    let mut fixture = Fixture::new();
    let lock = fixture.acquire(7, Place::Movable, Release::AtOnce);
    assert_eq!(fixture.exchange(1000, ErrorCode::NotLeaderOrFollower), FollowUp::RefreshMetadata);
    assert_eq!(fixture.locks.move_at(), Some(fixture.at(1200).instant));

    assert!(fixture.route(1200, Leader::Unknown).is_empty());
    assert_eq!(fixture.route(1400, Leader::Broker(2)), [2]);
    assert_eq!(fixture.locks.move_at(), None);

    // Until a leader has confirmed the lock, any temporary error makes it look again.
    assert_eq!(fixture.exchange(1400, ErrorCode::RequestTimedOut), FollowUp::RefreshMetadata);
    assert_eq!(fixture.route(1600, Leader::Broker(3)), [3]);
    fixture.exchange(1600, ErrorCode::None);
    assert_eq!(fixture.exchange(2600, ErrorCode::RequestTimedOut), FollowUp::Nothing);
    assert_eq!(outcome(&lock), None);
}

#[tokio::test]
async fn a_lock_ends_with_its_session_if_it_cannot_move() {
    let cases = [
        (Place::Fixed, ErrorCode::RequestTimedOut, 0),
        (Place::Movable, ErrorCode::GroupAuthorizationFailed, 0),
        (Place::Movable, ErrorCode::RequestTimedOut, LOCK_MS),
    ];
    for (place, code, ms) in cases {
        let mut fixture = Fixture::new();
        let lock = fixture.acquire(7, place, Release::AtOnce);
        fixture.locks.lose_session(&rejected(code), fixture.at(ms));
        assert_eq!(outcome(&lock), Some(code));
        assert_eq!(fixture.locks.move_at(), None);
    }
}

#[tokio::test]
async fn a_departure_ends_when_it_expires_or_its_topic_is_gone() {
    for (ms, leader) in [(LOCK_MS, Leader::Unknown), (200, Leader::TopicGone)] {
        let mut fixture = Fixture::new();
        let lock = fixture.acquire(7, Place::Movable, Release::AtOnce);
        fixture.locks.lose_session(&rejected(ErrorCode::RequestTimedOut), fixture.at(0));
        assert_eq!(outcome(&lock), None);

        fixture.route(ms, leader);
        assert_eq!(outcome(&lock), Some(ErrorCode::RequestTimedOut));
    }
}

#[tokio::test]
async fn the_newest_delivery_of_a_record_keeps_the_lock() {
    let mut fixture = Fixture::new();
    let moving = fixture.acquire(7, Place::Movable, Release::AtOnce);
    fixture.locks.lose_session(&rejected(ErrorCode::RequestTimedOut), fixture.at(0));
    let replaced = fixture.acquire(7, Place::Movable, Release::AtOnce);
    let newest = fixture.acquire(7, Place::Movable, Release::AtOnce);
    fixture.route(200, Leader::Broker(1));

    assert_eq!(outcome(&moving), Some(ErrorCode::InvalidRecordState));
    assert_eq!(outcome(&replaced), Some(ErrorCode::InvalidRecordState));
    assert_eq!(outcome(&newest), None);
}

#[tokio::test]
async fn closing_keeps_decisions_and_releases_the_rest_without_delay() {
    let mut fixture = Fixture::new();
    let delay = Release::After(Duration::from_secs(60));
    fixture.acquire(1, Place::Fixed, delay).acknowledge(Acknowledgement::Accept);
    let _undecided = fixture.acquire(2, Place::Fixed, delay);
    fixture.locks.release_all();
    assert_eq!(fixture.due(0), [(1, ACCEPT), (2, RELEASE)]);
}

#[tokio::test]
async fn a_fetch_leaves_time_for_renewals_and_acknowledgements() {
    let mut fixture = Fixture::new();
    fixture.locks.set_duration(0);
    assert_eq!(fixture.locks.fetch_wait_max(), Duration::from_secs(1));
    fixture.locks.set_duration(1);
    assert_eq!(fixture.locks.fetch_wait_max(), LOCK_DURATION_MIN / RENEWALS_PER_LOCK);

    let _lock = fixture.acquire(7, Place::Movable, Release::AtOnce);
    assert_eq!(fixture.locks.fetch_wait_max(), WAIT_WITH_LOCKS_MAX);
}
