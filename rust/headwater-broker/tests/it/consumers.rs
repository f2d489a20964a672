//! Consumers of `headwater-client` in virtual time: topics that are recreated or added, and members that leave during a
//! rebalance.

use std::time::Duration;

use headwater_broker::BrokerHandle;
use headwater_client::{
    Admin, AdminConfig, Bootstrap, ClientError, Consumer, ConsumerConfig, PollLimits, RebalanceKind,
};
use headwater_env::sim::{self, SimEnv};
use headwater_record::TopicPartition;

use crate::client::Client;
use crate::support::*;

const TIMEOUT: Duration = Duration::from_secs(20);
const ALL: PollLimits = PollLimits { records: usize::MAX, bytes: usize::MAX };
/// Longer than a heartbeat interval and a metadata refresh.
const QUIET_TIME: Duration = Duration::from_secs(5);

struct Cluster {
    env: SimEnv,
    broker: BrokerHandle,
    client: Client,
}

impl Cluster {
    async fn start(env: SimEnv) -> Cluster {
        let broker = start_simulated(&env, &[("offsets.topic.num.partitions", "1")]).await;
        let client = Client::memory(&broker).await;
        Cluster { env, broker, client }
    }

    fn bootstrap(&self) -> Bootstrap {
        Bootstrap::Memory(self.broker.memory_network().unwrap())
    }

    fn consumer(&self, settings: &[(&str, &str)]) -> Consumer {
        let config = ConsumerConfig::from_pairs(settings.iter().copied()).unwrap();
        Consumer::new(self.env.clone().into(), self.bootstrap(), config).unwrap()
    }

    async fn fill(&mut self, topic: &str, values: &[&str]) {
        create_topic(&mut self.client, topic, 1, &[]).await;
        produce_ok(&mut self.client, topic, 0, batch(values)).await;
    }

    async fn delete(&self, topic: &str) {
        let env = self.env.clone();
        let admin = Admin::new(env.into(), self.bootstrap(), AdminConfig::default()).unwrap();
        admin.delete_topics(&[topic]).await.unwrap()[topic].as_ref().unwrap();
    }
}

/// Polls until there are `count` records, and returns their values.
pub(crate) async fn read(consumer: &Consumer, count: usize) -> Vec<String> {
    let mut values = Vec::new();
    while values.len() < count {
        let polled = consumer.poll(ALL, TIMEOUT).await.unwrap();
        assert!(!polled.is_empty(), "only {values:?}");
        for fetched in &polled.partitions {
            let mut records = fetched.records();
            while let Some(record) = records.next_record().unwrap() {
                values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
            }
        }
    }
    values
}

#[test]
fn a_recreated_topic_is_read_from_its_beginning() {
    for in_group in [true, false] {
        sim::run(1, |env| async move {
            let mut cluster = Cluster::start(env).await;
            cluster.fill("t", &["1", "2", "3"]).await;
            let group = if in_group { vec![("group.id", "g")] } else { Vec::new() };
            let consumer = cluster.consumer(&[&group[..], &[("auto.offset.reset", "earliest")]].concat());
            match in_group {
                true => consumer.subscribe(&["t"]).unwrap(),
                false => consumer.assign_topics(&["t"]).unwrap(),
            }
            assert_eq!(read(&consumer, 3).await, ["1", "2", "3"]);
            tokio::time::sleep(QUIET_TIME).await;

            cluster.delete("t").await;
            tokio::time::sleep(QUIET_TIME).await;
            let partition = TopicPartition::new("t", 0);
            assert_eq!(
                consumer.assignment(),
                std::slice::from_ref(&partition),
                "metadata may be wrong for a while"
            );
            cluster.fill("t", &["4", "5", "6", "7"]).await;
            assert_eq!(read(&consumer, 4).await, ["4", "5", "6", "7"]);

            tokio::time::sleep(QUIET_TIME).await;
            cluster.delete("t").await;
            cluster.fill("t", &["8", "9", "10", "11", "12"]).await;
            assert_eq!(read(&consumer, 5).await, ["8", "9", "10", "11", "12"]);
        });
    }
}

#[test]
fn an_added_topic_starts_where_the_reset_policy_says() {
    sim::run(2, |env| async move {
        let mut cluster = Cluster::start(env).await;
        cluster.fill("a", &["old"]).await;
        cluster.fill("b", &["old"]).await;
        let consumer = cluster.consumer(&[("auto.offset.reset", "latest")]);
        for topics in [&["a"][..], &["a", "b"]] {
            consumer.assign_topics(topics).unwrap();
            assert!(consumer.poll(ALL, QUIET_TIME).await.unwrap().is_empty());
        }
        produce_ok(&mut cluster.client, "b", 0, batch(&["new"])).await;
        assert_eq!(read(&consumer, 1).await, ["new"]);
    });
}

#[test]
fn closing_during_a_rebalance_commits_all_returned_records() {
    sim::run(3, |env| async move {
        let mut cluster = Cluster::start(env).await;
        cluster.fill("t", &["1", "2", "3"]).await;
        let member = || {
            let consumer = cluster.consumer(&[("group.id", "g"), ("auto.offset.reset", "earliest")]);
            consumer.subscribe(&["t"]).unwrap();
            consumer
        };
        let first = member();
        assert_eq!(read(&first, 3).await, ["1", "2", "3"]);
        let second = member();
        // The first member notices the rebalance while it processes the records.
        assert!(second.poll(ALL, QUIET_TIME).await.unwrap().is_empty());
        first.close(TIMEOUT).await.unwrap();
        produce_ok(&mut cluster.client, "t", 0, batch(&["4"])).await;
        assert_eq!(read(&second, 1).await, ["4"]);
    });
}

#[test]
fn a_member_that_stops_polling_leaves_and_can_rejoin() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::start(env).await;
        create_topic(&mut cluster.client, "t", 1, &[]).await;
        let consumer = cluster.consumer(&[("group.id", "g"), ("max.poll.interval.ms", "10000")]);
        consumer.subscribe(&["t"]).unwrap();
        poll_until_assigned(&consumer, "t").await;
        tokio::time::sleep(Duration::from_secs(15)).await;
        assert!(consumer.group_membership().is_none());
        assert_eq!(consumer.poll(ALL, TIMEOUT).await.unwrap().events[0].kind, RebalanceKind::Lost);
        let error = consumer.poll(ALL, TIMEOUT).await.unwrap_err();
        assert!(matches!(error, ClientError::PolledTooLate(_)), "{error}");
        poll_until_assigned(&consumer, "t").await;
    });
}

#[test]
fn a_pending_revocation_does_not_delay_a_change_of_the_subscription() {
    for unsubscribes in [true, false] {
        sim::run(1, |env| async move {
            let mut cluster = Cluster::start(env).await;
            create_topic(&mut cluster.client, "t", 1, &[]).await;
            create_topic(&mut cluster.client, "other", 1, &[]).await;
            let settings = [("group.id", "g"), ("partition.assignment.strategy", "range")];
            let first = cluster.consumer(&settings);
            let second = cluster.consumer(&settings);
            first.subscribe(&["t"]).unwrap();
            poll_until_assigned(&first, "t").await;
            second.subscribe(&["t"]).unwrap();
            // The first member learns of the rebalance, and waits for a poll to give up its partition.
            second.poll(ALL, Duration::from_secs(10)).await.unwrap();
            assert!(second.group_membership().is_none());
            second.close(TIMEOUT).await.unwrap();
            if unsubscribes {
                tokio::time::timeout(Duration::from_secs(1), first.unsubscribe()).await.unwrap().unwrap();
                assert!(first.group_membership().is_none() && first.assignment().is_empty());
            } else {
                first.subscribe(&["other"]).unwrap();
                poll_until_assigned(&first, "other").await;
            }
        });
    }
}

/// Polls until the consumer has only the first partition of `topic`.
async fn poll_until_assigned(consumer: &Consumer, topic: &str) {
    let polling = async {
        while consumer.assignment() != [TopicPartition::new(topic, 0)] {
            consumer.poll(ALL, Duration::from_millis(100)).await.unwrap();
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.expect("the partition is assigned");
}
