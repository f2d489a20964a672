//! Fetch sessions (KIP-227): after a first full fetch, requests and responses only contain partitions that changed.

use std::collections::BTreeMap;

use headwater_protocol::Str;
use headwater_protocol::messages::fetch::{FetchPartition, FetchTopic, ForgottenTopic};
use headwater_record::TopicPartition;

use super::fetcher::FetchParameters;

/// The client side of the fetch session with one broker.
#[derive(Debug, Default)]
pub(super) struct Session {
    id: i32,
    /// 0: the next request is a full one.
    epoch: i32,
    /// The fetch parameters that the broker has stored, by partition.
    sent: BTreeMap<TopicPartition, FetchParameters>,
}

/// The fields of a request that depend on the session.
pub(super) struct SessionRequest {
    pub(super) session_id: i32,
    pub(super) session_epoch: i32,
    pub(super) topics: Vec<FetchTopic>,
    pub(super) forgotten: Vec<ForgottenTopic>,
}

impl Session {
    /// Builds the next request for these partitions.
    pub(super) fn next_request(
        &mut self,
        fetches: &BTreeMap<TopicPartition, FetchParameters>,
    ) -> SessionRequest {
        let full = self.epoch == 0;
        let mut topics: Vec<FetchTopic> = Vec::new();
        for (partition, fetches) in fetches {
            if !full && self.sent.get(partition) == Some(fetches) {
                continue;
            }
            let entry = FetchPartition {
                partition: partition.partition,
                current_leader_epoch: fetches.leader_epoch,
                fetch_offset: fetches.offset,
                last_fetched_epoch: fetches.last_epoch,
                partition_max_bytes: fetches.max_bytes,
                ..Default::default()
            };
            match topics.last_mut() {
                Some(topic) if *topic.topic == *partition.topic => topic.partitions.push(entry),
                _ => topics.push(FetchTopic {
                    topic: Str::from(&*partition.topic),
                    partitions: vec![entry],
                    ..Default::default()
                }),
            }
        }
        let mut forgotten: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        if !full {
            for partition in self.sent.keys().filter(|partition| !fetches.contains_key(partition)) {
                forgotten.entry(&partition.topic).or_default().push(partition.partition);
            }
        }
        let forgotten = forgotten.into_iter().map(|(topic, partitions)| ForgottenTopic {
            topic: topic.into(),
            partitions,
            ..Default::default()
        });
        let request = SessionRequest {
            session_id: self.id,
            session_epoch: self.epoch,
            topics,
            forgotten: forgotten.collect(),
        };
        self.sent = fetches.iter().map(|(partition, fetches)| (partition.clone(), *fetches)).collect();
        request
    }

    /// Handles a successful response; the broker may have opened a session or not.
    pub(super) fn answered(&mut self, session_id: i32) {
        if self.epoch == 0 {
            self.id = session_id;
            self.epoch = if session_id == 0 { 0 } else { 1 };
        } else {
            // The epoch wraps to 1, because 0 would open a new session.
            self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        }
    }

    /// Resets the session after an error: the next request is a full one, which also closes the old session.
    pub(super) fn reset(&mut self) {
        self.epoch = 0;
        self.sent.clear();
    }

    /// Forgets the session because the broker no longer has it.
    pub(super) fn unknown(&mut self) {
        self.id = 0;
        self.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fetches_at(list: &[(i32, i64)]) -> BTreeMap<TopicPartition, FetchParameters> {
        let entry = |(partition, offset): &(i32, i64)| {
            let fetches = FetchParameters { offset: *offset, last_epoch: -1, leader_epoch: 0, max_bytes: 9 };
            (TopicPartition::new("t", *partition), fetches)
        };
        list.iter().map(entry).collect()
    }

    fn partitions(request: &SessionRequest) -> Vec<i32> {
        request.topics.iter().flat_map(|topic| topic.partitions.iter().map(|entry| entry.partition)).collect()
    }

    #[test]
    fn only_changes_are_sent() {
        let mut session = Session::default();
        let request = session.next_request(&fetches_at(&[(0, 0), (1, 0)]));
        assert_eq!((request.session_id, request.session_epoch, partitions(&request)), (0, 0, vec![0, 1]));
        session.answered(77);
        let request = session.next_request(&fetches_at(&[(0, 0), (1, 5)]));
        assert_eq!((request.session_id, request.session_epoch, partitions(&request)), (77, 1, vec![1]));
        session.answered(77);
        let request = session.next_request(&fetches_at(&[(1, 5), (2, 0)]));
        assert_eq!((request.session_epoch, partitions(&request)), (2, vec![2]));
        assert_eq!(request.forgotten[0].partitions, [0]);
        session.reset();
        let request = session.next_request(&fetches_at(&[(1, 5)]));
        assert_eq!((request.session_id, request.session_epoch, partitions(&request)), (77, 0, vec![1]));
        assert!(request.forgotten.is_empty());
        session.unknown();
        assert_eq!(session.next_request(&fetches_at(&[(1, 5)])).session_id, 0);
    }

    #[test]
    fn a_broker_without_sessions_gets_full_requests() {
        let mut session = Session::default();
        session.next_request(&fetches_at(&[(0, 0)]));
        session.answered(0);
        let request = session.next_request(&fetches_at(&[(0, 0)]));
        assert_eq!((request.session_epoch, partitions(&request)), (0, vec![0]));
    }
}
