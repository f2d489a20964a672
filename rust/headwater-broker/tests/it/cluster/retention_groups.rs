//! Retention that waits for the groups in `retention.groups`, on three nodes.

use std::pin::Pin;

use headwater_client::OffsetAndMetadata;
use headwater_client::admin::{
    ConfigChange, ConfigResource, NewTopic, RETENTION_GROUPS, ReaderGroup, RetentionHold, StoredOffsets,
};
use headwater_env::Env;
use headwater_log::Log;
use headwater_record::Uuid;

use super::clients::{Clients, all_ok, write};
use super::*;

const SETTINGS: &[(&str, &str)] = &[
    ("log.retention.check.interval.ms", "1000"),
    ("log.retention.ms", "5000"),
    ("log.roll.ms", "500"),
    ("offsets.retention.check.interval.ms", "1000"),
    ("offsets.retention.minutes", "1"),
    ("offsets.topic.num.partitions", "3"),
];
/// Longer than the retention and its checks.
const EXPIRY: Duration = Duration::from_secs(15);

/// A topic with one partition, which waits for the group `lake`.
struct Fixture {
    env: Env,
    cluster: Cluster,
    clients: Clients,
}

/// One type for all scenarios, so that the simulation is compiled once.
fn run(scenario: fn(Fixture) -> Pin<Box<dyn Future<Output = ()>>>) {
    sim::run(1, move |env| async move {
        let cluster = Cluster::with(&env, 3, SETTINGS).await;
        let fixture = Fixture { clients: Clients::of(&env, &cluster), cluster, env: env.into() };
        fixture.create_topic().await;
        scenario(fixture).await;
    });
}

fn partition() -> TopicPartition {
    TopicPartition::new(TOPIC, 0)
}

impl Fixture {
    async fn create_topic(&self) {
        let configs = [(RETENTION_GROUPS.to_owned(), "lake".to_owned())].into();
        let topic = NewTopic { name: TOPIC.to_owned(), configs, ..NewTopic::default() };
        all_ok(self.clients.admin().create_topics(&[topic], false).await);
    }

    /// Writes records, each to its own segment.
    async fn write(&self, count: usize) {
        let producer = self.clients.producer(&[]);
        for _ in 0..count {
            write(&producer, TOPIC, "key", Some(b"value")).await.unwrap();
            sleep(Duration::from_millis(600)).await;
        }
    }

    async fn commit(&self, group: &str, offset: impl Into<OffsetAndMetadata>) {
        let offsets = BTreeMap::from([(partition(), offset.into())]);
        all_ok(self.clients.admin().alter_group_offsets(group, &offsets).await);
    }

    /// Commits like an export or a backup that has just started.
    async fn commit_as_reader(&self, offset: i64) {
        let group = ReaderGroup::new(&self.env, &self.clients.admin(), "lake");
        let stored = StoredOffsets { topic_id: Uuid::default(), offsets: [(0, offset)].into() };
        let warning = group.commit(&[(TOPIC.to_owned(), stored)].into(), true).await;
        assert!(warning.is_none(), "{warning:?}");
    }

    async fn alter(&self, change: ConfigChange) {
        let changes = BTreeMap::from([(ConfigResource::Topic(TOPIC.into()), vec![change])]);
        all_ok(self.clients.admin().alter_configs(&changes, false).await);
    }

    /// Returns the logs of the running nodes.
    fn logs(&self) -> Vec<Log> {
        let brokers = self.cluster.machines.iter().filter_map(|machine| machine.broker.as_ref());
        let logs = brokers.flat_map(BrokerHandle::replicas).map(|replica| replica.log);
        logs.filter(|log| &*log.identity().topic == TOPIC).collect()
    }

    /// Lets all records expire, and returns the offset at which all replicas then start.
    async fn start_after_expiry(&self) -> i64 {
        sleep(EXPIRY).await;
        let starts = Vec::from_iter(self.logs().iter().map(Log::log_start));
        assert!(starts.len() > 1 && starts.iter().all(|start| *start == starts[0]), "{starts:?}");
        starts[0]
    }

    /// Returns what each group holds on a node.
    async fn holds(&self, machine: usize) -> Vec<RetentionHold> {
        let node_id = self.cluster.broker(machine).node_id();
        let directories = self.clients.admin().describe_log_dirs(node_id, None).await.unwrap();
        RetentionHold::of_topics(&directories, |_| true)
    }
}

#[test]
fn records_expire_on_all_replicas_once_the_slowest_group_has_passed_them() {
    run(|it| {
        Box::pin(async move {
            it.alter(ConfigChange::Append(RETENTION_GROUPS.into(), "backup".into())).await;
            it.write(6).await;
            assert_eq!(it.start_after_expiry().await, 0, "there is no coordinator");
            it.commit("lake", 6).await;
            assert_eq!(it.start_after_expiry().await, 0, "`backup` has no offset");
            it.commit("backup", 2).await;
            assert_eq!(it.start_after_expiry().await, 2);
            let held = [RetentionHold { group: "backup".into(), bytes: it.logs()[0].size() }];
            for machine in 0..3 {
                assert_eq!(it.holds(machine).await, held);
            }
            it.commit("backup", 6).await;
            assert_eq!(it.start_after_expiry().await, 6);
            assert!(it.logs().iter().all(|log| log.size() == 0));
            assert!(it.holds(0).await.is_empty());
        })
    });
}

#[test]
fn a_group_that_goes_back_holds_records_again() {
    run(|it| {
        Box::pin(async move {
            it.write(1).await;
            assert_eq!(it.start_after_expiry().await, 0);
            it.write(3).await;
            it.commit("lake", 4).await;
            sleep(Duration::from_secs(2)).await;
            assert_eq!(
                it.logs()[it.cluster.wait_for_leader(0).await].log_start(),
                1,
                "the others are too young"
            );
            it.commit("lake", 2).await;
            assert_eq!(it.start_after_expiry().await, 2);
        })
    });
}

#[test]
fn offsets_that_do_not_belong_to_the_log_release_nothing() {
    run(|mut it| {
        Box::pin(async move {
            it.write(2).await;
            it.commit("lake", 3).await;
            assert_eq!(it.start_after_expiry().await, 0, "the offset is beyond the end");
            it.commit("lake", 0).await;

            let leader = it.cluster.wait_for_leader(0).await;
            let leader_epoch = it.logs()[leader].leader_epoch();
            it.cluster.kill(leader).await;
            it.write(2).await;
            it.commit("lake", OffsetAndMetadata { leader_epoch, ..3.into() }).await;
            assert_eq!(it.start_after_expiry().await, 0, "that epoch has ended earlier");
            it.commit("lake", OffsetAndMetadata { leader_epoch, ..2.into() }).await;
            assert_eq!(it.start_after_expiry().await, 2);

            it.cluster.start(&[leader]).await;
            all_ok(it.clients.admin().delete_topics(&[TOPIC]).await);
            it.create_topic().await;
            it.write(3).await;
            assert_eq!(it.start_after_expiry().await, 0, "the offset is that of the deleted topic");
        })
    });
}

#[test]
fn a_reader_releases_nothing_if_its_offset_was_reached_by_a_later_leader() {
    run(|mut it| {
        Box::pin(async move {
            it.write(2).await;
            // The reader has read a third record, which the next leader lacks.
            it.commit_as_reader(3).await;
            let leader = it.cluster.wait_for_leader(0).await;
            it.cluster.kill(leader).await;
            it.write(2).await;
            it.commit_as_reader(3).await;
            assert_eq!(it.start_after_expiry().await, 0);
            it.commit_as_reader(4).await;
            assert_eq!(it.start_after_expiry().await, 4);
        })
    });
}

#[test]
fn only_the_offsets_of_named_groups_never_expire() {
    run(|it| {
        Box::pin(async move {
            it.write(2).await;
            it.commit("lake", 1).await;
            it.commit("other", 1).await;
            let has_offset = async |group: &str| {
                let offsets = it.clients.admin().list_group_offsets(group, None).await.unwrap();
                offsets.values().any(Option::is_some)
            };
            sleep(Duration::from_secs(70)).await;
            assert!(has_offset("lake").await && !has_offset("other").await);
            it.alter(ConfigChange::Subtract(RETENTION_GROUPS.into(), "lake".into())).await;
            assert_eq!(it.start_after_expiry().await, 2);
            assert!(!has_offset("lake").await && it.holds(0).await.is_empty());
        })
    });
}

#[test]
fn the_size_limit_and_delete_records_do_not_wait() {
    run(|it| {
        Box::pin(async move {
            it.write(4).await;
            all_ok(it.clients.admin().delete_records(&BTreeMap::from([(partition(), 1)])).await);
            assert_eq!(it.start_after_expiry().await, 1);
            it.alter(ConfigChange::Set("retention.bytes".into(), "1".into())).await;
            assert_eq!(it.start_after_expiry().await, 3);
        })
    });
}

#[test]
fn a_share_group_holds_the_records_from_its_start_offset() {
    run(|it| {
        Box::pin(async move {
            it.write(3).await;
            let offsets = BTreeMap::from([(partition(), 2.into())]);
            all_ok(it.clients.admin().alter_share_group_offsets("lake", &offsets).await);
            assert_eq!(it.start_after_expiry().await, 2);
        })
    });
}

#[test]
fn a_hung_coordinator_does_not_delay_the_topics_of_other_groups() {
    const SETTINGS: &[(&str, &str)] = &[
        // The paused node stays the coordinator of its groups.
        ("broker.session.timeout.ms", "3600000"),
        ("log.retention.check.interval.ms", "1000"),
        ("log.retention.ms", "5000"),
        ("offsets.topic.num.partitions", "3"),
    ];
    sim::run(1, |env| async move {
        let cluster = Cluster::with(&env, 3, SETTINGS).await;
        let clients = Clients::of(&env, &cluster);
        let hung = cluster.group_at(2).await;
        let healthy = cluster.group_at(0).await;
        let topic = |name: String, group: &str| NewTopic {
            name,
            assignment: [(0, vec![cluster.broker(0).node_id()])].into(),
            configs: [(RETENTION_GROUPS.to_owned(), group.to_owned())].into(),
            ..NewTopic::default()
        };
        let mut topics = Vec::from_iter((0..40).map(|number| topic(format!("held-{number}"), &hung)));
        topics.push(topic(TOPIC.to_owned(), &healthy));
        all_ok(clients.admin().create_topics(&topics, false).await);
        let producer = clients.producer(&[]);
        for topic in &topics {
            write(&producer, &topic.name, "key", Some(b"value")).await.unwrap();
        }
        let offsets = BTreeMap::from([(partition(), 1.into())]);
        all_ok(clients.admin().alter_group_offsets(&healthy, &offsets).await);
        let start = |topic| cluster.broker(0).local_log(topic, 0).unwrap().log_start();
        assert_eq!(start(TOPIC), 0, "it has not expired yet");

        cluster.machines[2].env.pause();
        sleep(EXPIRY).await;
        assert_eq!((start(TOPIC), start("held-0")), (1, 0));
    });
}
