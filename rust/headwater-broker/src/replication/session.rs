//! The follower's side of a fetch session (KIP-227): decides which partitions the next request contains.
//!
//! ```text
//!          all partitions, epoch 0             changed and forgotten partitions, epochs 1, 2, ...
//!   New ──────────────────────────────▶ Open ──────────────────────────────▶ Open
//!    ▲                                   │
//!    └── an error, or no response ◀──────┘
//! ```
//!
//! The leader remembers the partitions of the session and only returns those that changed. After an error or a lost
//! response, the two sides may disagree about the session, so the next request starts a new one. The same happens if
//! the leader has no room for a session. There is no I/O here.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use headwater_protocol::ErrorCode;
use headwater_protocol::messages::fetch::{FetchPartition, FetchResponse, FetchTopic, ForgottenTopic};
use headwater_record::Uuid;

use crate::partition::Position;

/// A partition, by topic id and index.
pub(super) type Key = (Uuid, i32);

/// What the leader needs to know to send the next records of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FetchParameters {
    pub(super) position: Position,
    /// The start of the follower's log.
    pub(super) log_start: i64,
    /// The most bytes to send; 0 while the disk is full.
    pub(super) bytes_max: i32,
}

/// The session with one leader.
#[derive(Debug, Default)]
pub(super) struct FetchSession {
    /// 0 if the leader has no session.
    id: i32,
    /// The number of the next request. 0 starts a new session.
    epoch: i32,
    partitions: BTreeMap<Key, FetchParameters>,
    /// Partitions that were added or have changed since the last request.
    changed: BTreeSet<Key>,
    /// Partitions that were removed since the last request.
    forgotten: BTreeSet<Key>,
    /// The first partition that received records in the last response that contained any. A new session starts after
    /// it: only the first partition with records may exceed the limits, so each must be the first at some time. Within
    /// a session, the leader changes the order.
    served: Option<Key>,
}

/// The fields of a request that depend on the session.
#[derive(Debug, PartialEq)]
pub(super) struct SessionRequest {
    pub(super) session_id: i32,
    pub(super) session_epoch: i32,
    pub(super) topics: Vec<FetchTopic>,
    pub(super) forgotten: Vec<ForgottenTopic>,
}

impl FetchSession {
    /// Sets from where to fetch a partition, or `None` to leave it out.
    pub(super) fn set(&mut self, key: Key, parameters: Option<FetchParameters>) {
        match parameters {
            Some(parameters) => {
                if self.partitions.insert(key, parameters) != Some(parameters) {
                    self.changed.insert(key);
                    self.forgotten.remove(&key);
                }
            }
            None => {
                if self.partitions.remove(&key).is_some() {
                    self.changed.remove(&key);
                    self.forgotten.insert(key);
                }
            }
        }
    }

    /// Leaves out all partitions for which `is_followed` returns `false`.
    pub(super) fn retain(&mut self, is_followed: impl Fn(&Key) -> bool) {
        let others: Vec<Key> = self.partitions.keys().filter(|key| !is_followed(key)).copied().collect();
        for key in others {
            self.set(key, None);
        }
    }

    /// Returns from where a partition is fetched.
    pub(super) fn get(&self, key: &Key) -> Option<&FetchParameters> {
        self.partitions.get(key)
    }

    /// Returns whether there is nothing to fetch.
    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Builds the next request. `directory_id` identifies the disk of this broker.
    pub(super) fn next_request(&mut self, directory_id: Uuid) -> SessionRequest {
        debug_assert!(self.epoch == 0 || self.id != 0, "an incremental request needs a session");
        debug_assert!(self.changed.iter().all(|key| self.partitions.contains_key(key)));
        debug_assert!(self.forgotten.iter().all(|key| !self.partitions.contains_key(key)));
        let changed = std::mem::take(&mut self.changed);
        let forgotten = std::mem::take(&mut self.forgotten);
        let (topics, forgotten) = match self.epoch {
            0 => (topics(starting_after(self.served, &self.partitions), directory_id), Vec::new()),
            _ => {
                let changed = changed.iter().filter_map(|key| self.partitions.get_key_value(key));
                (topics(changed, directory_id), forgotten_topics(&forgotten))
            }
        };
        SessionRequest { session_id: self.id, session_epoch: self.epoch, topics, forgotten }
    }

    /// Applies the leader's response to the last request.
    pub(super) fn answered(&mut self, response: &FetchResponse) {
        let is_expected = self.epoch == 0 || response.session_id == self.id;
        match ErrorCode::from_wire(response.error_code) {
            ErrorCode::None if response.session_id != 0 && is_expected => {
                self.id = response.session_id;
                // The epoch wraps to 1, because 0 would start a new session.
                self.epoch = self.epoch.checked_add(1).unwrap_or(1);
            }
            ErrorCode::None | ErrorCode::FetchSessionIdNotFound => {
                self.id = 0;
                self.epoch = 0;
            }
            _ => self.restart(),
        }
        self.served = first_with_records(response).or(self.served);
    }

    /// Starts a new session with the next request, which also closes the current one. Call this if there was no
    /// response.
    pub(super) fn restart(&mut self) {
        self.epoch = 0;
    }
}

fn topics<'a>(
    partitions: impl Iterator<Item = (&'a Key, &'a FetchParameters)>,
    directory_id: Uuid,
) -> Vec<FetchTopic> {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for ((topic_id, partition), FetchParameters { position, log_start, bytes_max }) in partitions {
        let partition = FetchPartition {
            partition: *partition,
            current_leader_epoch: position.epoch,
            fetch_offset: position.offset,
            last_fetched_epoch: position.last_epoch,
            log_start_offset: *log_start,
            // A non-zero directory id tells the leader that everything below the fetch offset is flushed.
            replica_directory_id: if position.is_flushed { directory_id } else { Uuid::ZERO },
            partition_max_bytes: *bytes_max,
            high_watermark: position.high_watermark.unwrap_or(i64::MAX),
        };
        match topics.last_mut().filter(|last| last.topic_id == *topic_id) {
            Some(last) => last.partitions.push(partition),
            None => topics.push(FetchTopic {
                topic_id: *topic_id,
                partitions: vec![partition],
                ..FetchTopic::default()
            }),
        }
    }
    topics
}

fn forgotten_topics(partitions: &BTreeSet<Key>) -> Vec<ForgottenTopic> {
    let mut topics: Vec<ForgottenTopic> = Vec::new();
    for (topic_id, partition) in partitions {
        match topics.last_mut().filter(|last| last.topic_id == *topic_id) {
            Some(last) => last.partitions.push(*partition),
            None => topics.push(ForgottenTopic {
                topic_id: *topic_id,
                partitions: vec![*partition],
                ..ForgottenTopic::default()
            }),
        }
    }
    topics
}

/// Returns all partitions, starting with the next one after `served`.
fn starting_after<T>(served: Option<Key>, partitions: &BTreeMap<Key, T>) -> impl Iterator<Item = (&Key, &T)> {
    let after = partitions.range((served.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
    after.chain(served.into_iter().flat_map(|served| partitions.range(..=served)))
}

/// Returns the first partition in a response that has records.
fn first_with_records(response: &FetchResponse) -> Option<Key> {
    for topic in &response.responses {
        for data in &topic.partitions {
            if data.records.as_ref().is_some_and(|records| !records.is_empty()) {
                return Some((topic.topic_id, data.partition_index));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use headwater_protocol::messages::fetch::{FetchableTopicResponse, PartitionData};

    use super::*;

    const DISK: Uuid = Uuid::from_bytes([1; 16]);

    fn at(offset: i64) -> Option<FetchParameters> {
        let position = Position {
            epoch: 1,
            offset,
            is_flushed: true,
            can_write: true,
            last_epoch: 1,
            high_watermark: None,
        };
        Some(FetchParameters { position, log_start: 0, bytes_max: 100 })
    }

    fn response(error: ErrorCode, session_id: i32) -> FetchResponse {
        FetchResponse { error_code: error.code(), session_id, ..FetchResponse::default() }
    }

    /// The session id and epoch of the next request, the partitions with their offsets, and the forgotten partitions.
    type Sent = ((i32, i32), Vec<(i32, i64)>, Vec<i32>);

    fn send(session: &mut FetchSession) -> Sent {
        let request = session.next_request(DISK);
        let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
        let partitions = partitions.map(|partition| (partition.partition, partition.fetch_offset)).collect();
        let forgotten = request.forgotten.iter().flat_map(|topic| topic.partitions.clone()).collect();
        ((request.session_id, request.session_epoch), partitions, forgotten)
    }

    /// Returns an established session with partitions 0 to 2.
    fn open() -> FetchSession {
        let mut session = FetchSession::default();
        (0..3).for_each(|index| session.set((Uuid::ZERO, index), at(5)));
        assert_eq!(send(&mut session), ((0, 0), vec![(0, 5), (1, 5), (2, 5)], vec![]));
        session.answered(&response(ErrorCode::None, 7));
        session
    }

    #[test]
    fn only_changes_are_sent() {
        let mut session = open();
        assert_eq!(send(&mut session), ((7, 1), vec![], vec![]));
        session.answered(&response(ErrorCode::None, 7));
        session.set((Uuid::ZERO, 0), at(5));
        session.set((Uuid::ZERO, 1), at(6));
        session.set((Uuid::ZERO, 2), None);
        session.set((Uuid::ZERO, 3), at(0));
        assert_eq!(send(&mut session), ((7, 2), vec![(1, 6), (3, 0)], vec![2]));
        session.answered(&response(ErrorCode::None, 7));
        session.retain(|(_, index)| *index == 0);
        assert_eq!(send(&mut session), ((7, 3), vec![], vec![1, 3]));
    }

    #[test]
    fn a_flush_is_sent_like_a_new_offset() {
        let mut session = open();
        let mut parameters = at(5).unwrap();
        for (is_flushed, directory) in [(false, Uuid::ZERO), (true, DISK)] {
            parameters.position.is_flushed = is_flushed;
            session.set((Uuid::ZERO, 1), Some(parameters));
            let request = session.next_request(DISK);
            assert_eq!(request.topics[0].partitions[0].replica_directory_id, directory);
            session.answered(&response(ErrorCode::None, 7));
        }
    }

    #[test]
    fn a_partition_that_is_paused_only_briefly_is_not_forgotten() {
        let mut session = open();
        session.set((Uuid::ZERO, 1), None);
        session.set((Uuid::ZERO, 1), at(5));
        assert_eq!(send(&mut session), ((7, 1), vec![(1, 5)], vec![]));
    }

    #[test]
    fn any_failure_starts_a_new_session() {
        let all = vec![(0, 5), (1, 5), (2, 5)];
        let failures = [
            // The leader has restarted, or has evicted the session.
            (Some(response(ErrorCode::FetchSessionIdNotFound, 0)), 0),
            // The leader has closed the session.
            (Some(response(ErrorCode::None, 0)), 0),
            // An earlier request was lost. The old session is closed.
            (Some(response(ErrorCode::InvalidFetchSessionEpoch, 0)), 7),
            (Some(response(ErrorCode::FetchSessionTopicIdError, 0)), 7),
            (None, 7),
        ];
        for (failure, old_id) in failures {
            let mut session = open();
            session.set((Uuid::ZERO, 1), at(5));
            send(&mut session);
            match &failure {
                Some(response) => session.answered(response),
                None => session.restart(),
            }
            assert_eq!(send(&mut session), ((old_id, 0), all.clone(), vec![]), "{failure:?}");
            session.answered(&response(ErrorCode::None, 8));
            assert_eq!(send(&mut session), ((8, 1), vec![], vec![]));
        }
    }

    /// The leader has no room for a session. All partitions always have new records, but those of partition 1 are so
    /// large that they are only sent if it is the first one.
    #[test]
    fn without_a_session_a_partition_with_large_batches_is_served_in_turn() {
        let mut session = FetchSession::default();
        (0..3).for_each(|index| session.set((Uuid::ZERO, index), at(5)));
        let mut first = Vec::new();
        for _ in 0..6 {
            let ((_, epoch), order, _) = send(&mut session);
            assert_eq!((epoch, order.len()), (0, 3));
            first.push(order[0].0);
            let answer = |(index, _): &(i32, i64)| PartitionData {
                partition_index: *index,
                records: (*index != 1 || order[0].0 == 1).then(|| Bytes::from_static(b"records")),
                ..PartitionData::default()
            };
            let partitions = order.iter().map(answer).collect();
            let topic = FetchableTopicResponse { partitions, ..FetchableTopicResponse::default() };
            session.answered(&FetchResponse { responses: vec![topic], ..FetchResponse::default() });
        }
        assert_eq!(first, [0, 1, 2, 0, 1, 2]);
    }
}
