//! Well-formed requests in random versions, with parameters that are mostly plausible and sometimes extreme.
//!
//! Any response is fine. What counts is that there is one, that nothing panics, and that the cluster recovers. The
//! requests only name their own topics, groups and transactional ids. Deliberately absent: requests that only nodes
//! should send, and settings that give up durability.

mod groups;
mod records;
mod topics;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use headwater_env::TaskHandle;
use headwater_protocol::messages::api_versions::ApiVersionsRequest;
use headwater_protocol::{Request, Str, Uuid};
use headwater_record::TopicPartition;

use super::Client;
use super::connection::{Connection, Target};
use crate::{one_in, pick};

/// The name of the group and the transactional id. All senders share them, and so disturb each other.
const NAME: &str = "arbitrary";
const TOPIC: &str = "temporary-arbitrary";

#[derive(Debug, Clone, Copy)]
enum Subject {
    Groups,
    Records,
    Transactions,
    Topics,
}

/// A client that remembers enough of the responses to get past the first checks of a broker.
struct Sender {
    client: Client,
    connections: BTreeMap<Target, Connection>,
    /// The supported versions by API key.
    versions: BTreeMap<i16, RangeInclusive<i16>>,
    topic_id: Uuid,
    member: groups::Member,
    producer: records::Producer,
}

/// Starts three senders. Often they have the same subject, so that a group has several members.
pub(super) fn start(client: &Client) -> Vec<TaskHandle<()>> {
    let any =
        || pick(&client.env, &[Subject::Groups, Subject::Records, Subject::Transactions, Subject::Topics]);
    let shared = any();
    let start = |subject| {
        let sender = Sender {
            client: client.clone(),
            connections: BTreeMap::new(),
            versions: BTreeMap::new(),
            topic_id: Uuid::ZERO,
            member: groups::Member::new(&client.env),
            producer: records::Producer::default(),
        };
        client.env.spawn("sender of arbitrary requests", sender.run(subject))
    };
    vec![start(shared), start(shared), start(any())]
}

impl Sender {
    async fn run(mut self, subject: Subject) {
        let pause_ms = self.pick(&[100, 500]);
        loop {
            let is_last = self.client.pause(pause_ms).await;
            let answered = match subject {
                _ if self.versions.is_empty() => self.learn_versions().await,
                _ if self.topic_id == Uuid::ZERO || self.one_in(20) => self.find_topic().await,
                Subject::Groups => self.use_group().await,
                Subject::Records => self.use_partition().await,
                Subject::Transactions => self.use_transaction().await,
                Subject::Topics => self.administer().await,
            };
            if is_last && answered.is_some() {
                return;
            }
        }
    }

    async fn learn_versions(&mut self) -> Option<()> {
        let mut connection = self.client.connect(&Target::Any).await?;
        let apis = connection.call(&ApiVersionsRequest::default(), 0).await?.api_keys;
        self.versions = apis.iter().map(|api| (api.api_key, api.min_version..=api.max_version)).collect();
        Some(())
    }

    /// Sends a request in a random version that can express it, and waits for the response.
    async fn call<R: Request>(&mut self, target: Target, request: R) -> Option<R::Response> {
        let versions = self.versions[&(R::API_KEY as i16)].clone();
        let versions: Vec<i16> = versions.filter(|version| request.to_bytes(*version).is_ok()).collect();
        assert!(!versions.is_empty(), "no version can express {request:?}");
        let version = self.pick(&versions);
        // A new connection finds a target that has moved.
        let mut connection = match self.connections.remove(&target).filter(|_| !self.one_in(8)) {
            Some(connection) => connection,
            None => self.client.connect(&target).await?,
        };
        tracing::debug!(version, ?request);
        let response = connection.call(&request, version).await?;
        tracing::debug!(?response);
        self.connections.insert(target, connection);
        Some(response)
    }

    fn one_in(&self, count: u64) -> bool {
        one_in(&self.client.env, count)
    }

    fn pick<T: Copy>(&self, choices: &[T]) -> T {
        pick(&self.client.env, choices)
    }

    /// Returns `usual`, or sometimes one of `odd`.
    fn mostly<T: Copy>(&self, usual: T, odd: &[T]) -> T {
        if self.one_in(8) { self.pick(odd) } else { usual }
    }

    fn short(&self, usual: i16) -> i16 {
        self.mostly(usual, &[i16::MIN, -1, 0, usual.wrapping_sub(1), usual.wrapping_add(1), i16::MAX])
    }

    fn int(&self, usual: i32) -> i32 {
        self.mostly(usual, &[i32::MIN, -2, -1, 0, 1, usual.wrapping_add(1), i32::MAX])
    }

    fn long(&self, usual: i64) -> i64 {
        self.mostly(usual, &[i64::MIN, -2, -1, 0, 1, usual.wrapping_add(1), i64::MAX - 1, i64::MAX])
    }

    /// Returns a timeout. They are extreme more often than other numbers, because few values are rejected.
    fn millis(&self) -> i32 {
        self.pick(&[i32::MIN, -1, 0, 0, 1, 300, 3000, 3000, i32::MAX])
    }

    fn name(&self, usual: &str) -> Str {
        if self.one_in(20) {
            self.pick(&["", ".", "\0 é/", &"x".repeat(30_000)]).into()
        } else {
            usual.into()
        }
    }

    /// Returns a list that usually has one item, but may be empty or repeat it.
    fn list<T: Clone>(&self, item: T) -> Vec<T> {
        vec![item; self.mostly(1, &[0, 2, 20])]
    }

    fn partition(&self) -> TopicPartition {
        TopicPartition::new(TOPIC, self.int(0))
    }

    fn leader(&self) -> Target {
        Target::Leader(TopicPartition::new(TOPIC, 0))
    }
}
