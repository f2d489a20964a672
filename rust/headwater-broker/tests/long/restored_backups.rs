//! Data directories that have gone back in time.

use std::path::Path;

use headwater_broker::StartError;
use headwater_env::{TaskHandle, crashsafe};
use headwater_protocol::messages::elect_leaders::ElectLeadersRequest;
use headwater_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

use super::*;
use crate::backup::Backup;

const ACCEPT_LOSS: &[(&str, &str)] = &[("headwater.accept.data.loss", "true")];
/// Longer than the interval at which high watermarks are saved.
const SAVED: Duration = Duration::from_secs(6);

type Starting = TaskHandle<Result<BrokerHandle, StartError>>;

/// The state of a node while its backup is taken.
#[derive(Debug, Clone, Copy)]
enum While {
    Stopped,
    Running,
}

impl Cluster {
    fn begin_start(&self, index: usize) -> Starting {
        let env = &self.machines[index].env;
        env.spawn(
            "starts a broker",
            Broker::start(env.clone().into(), self.config(index), Some(MemoryNetwork::new())),
        )
    }

    async fn finish_start(&mut self, index: usize, starting: Starting) -> Result<(), String> {
        let started = timeout(Duration::from_secs(120), starting).await.expect("the start ends").unwrap();
        self.machines[index].broker = Some(started.map_err(|error| error.to_string())?);
        Ok(())
    }

    /// Returns the error with which a broker does not start.
    async fn fail_to_start(&mut self, index: usize) -> String {
        let error = self.finish_start(index, self.begin_start(index)).await.unwrap_err();
        self.kill(index).await;
        error
    }

    async fn back_up(&mut self, index: usize, folder: &str, state: While) -> Backup {
        if let While::Stopped = state {
            self.shut_down(index).await;
        }
        let backup = Backup::take(&self.machines[index].env, folder).unwrap();
        if let While::Stopped = state {
            self.start(&[index]).await;
            self.wait_until_in_sync().await;
        }
        backup
    }

    async fn kill_all(&mut self) {
        for index in 0..self.machines.len() {
            self.kill(index).await;
        }
    }

    fn running(&self) -> impl Iterator<Item = &BrokerHandle> {
        self.machines.iter().filter_map(|machine| machine.broker.as_ref())
    }

    /// Writes one record to each partition, `count` times.
    async fn write(&self, env: &SimEnv, count: usize) {
        let producer = self.producer(&env.new_machine());
        let topic = producer.topic(TOPIC).unwrap();
        for partition in (0..count).flat_map(|_| 0..PARTITIONS) {
            let record =
                ProduceRecord { value: Some(b"a"), partition: Some(partition), ..Default::default() };
            producer.send(&topic, &record).await.unwrap().wait().await.unwrap();
        }
    }

    async fn wait_until_in_sync(&self) {
        let is_in_sync = |broker: &BrokerHandle| {
            let image = broker.metadata();
            let mut partitions = image.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.all(|partition| partition.isr.len() == partition.replicas.len())
        };
        let are_in_sync = async || self.running().all(is_in_sync);
        until_within(Duration::from_secs(20), "all replicas join the ISR", are_in_sync).await;
    }

    /// Returns the end of a machine's replica of partition 0.
    fn log_end(&self, index: usize) -> i64 {
        let mut logs = self.broker(index).replicas().into_iter().map(|replica| replica.log);
        logs.find(|log| log.identity().topic_partition() == TopicPartition::new(TOPIC, 0)).unwrap().log_end()
    }

    /// Checks that every replica of every partition has `count` records.
    async fn expect_records(self, count: usize) {
        self.wait_until_in_sync().await;
        let found = self.stop_and_compare().await;
        assert_eq!(found.values().map(Vec::len).collect::<Vec<_>>(), [count; PARTITIONS as usize]);
    }

    /// Creates the topic `other`, with its only replica on this machine.
    async fn create_other_topic(&self, index: usize) {
        let mut request = topic_request("other", -1, &[]);
        request.topics[0].replication_factor = -1;
        request.topics[0].assignments.resize_with(1, Default::default);
        request.topics[0].assignments[0].broker_ids = self.node_ids([index]);
        let response = Client::memory(self.broker(index)).await.call(&request, 7).await;
        assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
    }

    /// Creates the topic with replicas on these machines only.
    async fn create_topic_on<const N: usize>(&self, indexes: [usize; N]) {
        let mut request = topic_request(TOPIC, -1, &[]);
        request.topics[0].replication_factor = -1;
        request.topics[0].assignments.resize_with(PARTITIONS as usize, Default::default);
        for (index, assignment) in (0..).zip(&mut request.topics[0].assignments) {
            assignment.partition_index = index;
            assignment.broker_ids = self.node_ids(indexes);
        }
        let response = Client::memory(self.broker(0)).await.call(&request, 7).await;
        assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
    }
}

/// Returns a cluster with 10 records in each partition, and a backup of one machine with 5 of them.
async fn with_backup(env: &SimEnv, index: usize, folder: &str, state: While) -> (Cluster, Backup) {
    let mut cluster = Cluster::found(env).await;
    cluster.create_topic().await;
    cluster.write(env, 5).await;
    let backup = cluster.back_up(index, folder, state).await;
    cluster.write(env, 5).await;
    (cluster, backup)
}

#[test]
fn a_restored_node_catches_up_while_the_others_run() {
    for folder in ["/data", "/data/__cluster_metadata", "/data/t-0"] {
        for (index, state) in [(0, While::Running), (2, While::Stopped)] {
            sim::run(1, |env| async move {
                let (mut cluster, backup) = with_backup(&env, index, folder, state).await;
                let mut request = topic_request("other", 1, &[]);
                request.topics[0].replication_factor = 3;
                Client::memory(cluster.broker(index)).await.call(&request, 7).await;
                cluster.shut_down(index).await;
                backup.restore(&cluster.machines[index].env);
                cluster.start(&[index]).await;
                assert_eq!(cluster.broker(index).partition_count("other"), Some(1));
                cluster.expect_records(10).await;
            });
        }
    }
}

#[test]
fn a_restored_node_that_returns_first_after_an_outage_does_not_lead() {
    for (seed, state) in (0..6).zip([While::Stopped, While::Running].into_iter().cycle()) {
        sim::run(seed, |env| async move {
            let index = seed as usize % 3;
            let (mut cluster, backup) = with_backup(&env, index, "/data", state).await;
            cluster.kill_all().await;
            backup.restore(&cluster.machines[index].env);
            let mut starting = Vec::new();
            for index in (index..index + 3).map(|index| index % 3) {
                starting.push((index, cluster.begin_start(index)));
                sleep(Duration::from_secs(10)).await;
            }
            for (index, starting) in starting {
                cluster.finish_start(index, starting).await.unwrap();
            }
            cluster.expect_records(10).await;
        });
    }
}

#[test]
fn failed_starts_do_not_hide_that_a_directory_was_restored() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        cluster.create_topic_on([2]).await;
        let backup = cluster.back_up(2, "/data", While::Stopped).await;
        cluster.write(&env, 5).await;
        cluster.kill(2).await;
        backup.restore(&cluster.machines[2].env);
        for _ in 0..3 {
            let error = cluster.fail_to_start(2).await;
            assert!(error.contains("had the only complete copy of `t-0`"), "{error}");
        }
        cluster.settings = ACCEPT_LOSS;
        cluster.start(&[2]).await;
        assert_eq!(produce_soon(&cluster.producer(&env.new_machine()), 0).await, 0);
    });
}

#[test]
fn a_crash_during_the_start_is_not_taken_for_a_restore() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        cluster.create_topic_on([2]).await;
        for operation in 1..40 {
            cluster.cut_power(2).await;
            cluster.machines[2].env.disk().crash_at_op(operation);
            drop(timeout(Duration::from_secs(3), cluster.begin_start(2)).await);
            cluster.cut_power(2).await;
            cluster.start(&[2]).await;
        }
    });
}

/// Only machines 0 and 1 have the topic `other`, and machine 0 forgets it. Returns the starts of machines 0 and 2.
async fn without_the_newest_metadata(env: &SimEnv) -> (Cluster, [Starting; 2]) {
    let (mut cluster, backup) = with_backup(env, 0, "/data", While::Stopped).await;
    cluster.shut_down(2).await;
    cluster.create_other_topic(1).await;
    cluster.kill_all().await;
    backup.restore(&cluster.machines[0].env);
    let starting = [0, 2].map(|index| cluster.begin_start(index));
    sleep(Duration::from_secs(30)).await;
    assert!(!starting.iter().any(TaskHandle::is_finished), "they have elected a leader");
    (cluster, starting)
}

#[test]
fn a_restored_voter_does_not_elect_a_leader_that_lacks_committed_metadata() {
    sim::run(1, |env| async move {
        let (mut cluster, [first, third]) = without_the_newest_metadata(&env).await;
        cluster.start(&[1]).await;
        cluster.finish_start(0, first).await.unwrap();
        cluster.finish_start(2, third).await.unwrap();
        assert!(cluster.running().all(|broker| broker.partition_count("other").is_some()));
    });
}

#[test]
fn a_restored_voter_votes_if_the_loss_is_accepted() {
    sim::run(1, |env| async move {
        let (mut cluster, [_, third]) = without_the_newest_metadata(&env).await;
        cluster.kill(0).await;
        cluster.settings = ACCEPT_LOSS;
        cluster.start(&[0]).await;
        cluster.finish_start(2, third).await.unwrap();
        cluster.settings = &[];
        let error = cluster.fail_to_start(1).await;
        assert!(error.contains("that the leader of the metadata quorum lacks"), "{error}");
    });
}

#[test]
fn two_restored_nodes_do_not_outvote_the_third() {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let (mut cluster, first) = with_backup(&env, 0, "/data", While::Running).await;
            let second = cluster.back_up(1, "/data", While::Running).await;
            cluster.write(&env, 5).await;
            cluster.create_other_topic(2).await;
            cluster.kill_all().await;
            first.restore(&cluster.machines[0].env);
            second.restore(&cluster.machines[1].env);
            cluster.start(&[0, 1, 2]).await;
            assert!(cluster.running().all(|broker| broker.partition_count("other").is_some()));
            cluster.expect_records(15).await;
        });
    }
}

#[test]
fn a_cluster_is_restored_from_backups_that_were_taken_together() {
    for count in 1..=3 {
        sim::run(1, |env| async move {
            let mut cluster = Cluster::of(&env, count).await;
            let mut request = topic_request(TOPIC, PARTITIONS, &[]);
            request.topics[0].replication_factor = count as i16;
            Client::memory(cluster.broker(0)).await.call(&request, 7).await;
            cluster.write(&env, 5).await;
            let all: Vec<usize> = (0..count).collect();
            let mut backups = Vec::new();
            for index in 0..count {
                cluster.shut_down(index).await;
                backups.push(Backup::take(&cluster.machines[index].env, "/data").unwrap());
            }
            cluster.start(&all).await;
            cluster.write(&env, 5).await;
            cluster.kill_all().await;
            backups.iter().zip(&cluster.machines).for_each(|(backup, machine)| backup.restore(&machine.env));
            cluster.start(&all).await;
            cluster.write(&env, 1).await;
            cluster.expect_records(6).await;
        });
    }
}

#[test]
fn the_newest_of_the_backups_that_were_taken_one_after_the_other_wins() {
    for (seed, knows_committed) in [(0, true), (1, false), (2, false)] {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::found(&env).await;
            cluster.create_topic().await;
            let mut backups = Vec::new();
            for index in 0..3 {
                cluster.write(&env, 5).await;
                backups.push(cluster.back_up(index, "/data", While::Stopped).await);
            }
            cluster.kill_all().await;
            backups.iter().zip(&cluster.machines).for_each(|(backup, machine)| backup.restore(&machine.env));
            if !knows_committed {
                let high_watermarks = Path::new("/data/replication-offset-checkpoint");
                crashsafe::remove_file_durably(cluster.machines[2].env.disk(), high_watermarks).unwrap();
            }
            cluster.settings = ACCEPT_LOSS;
            cluster.start(&[0, 1, 2]).await;
            cluster.expect_records(15).await;
        });
    }
}

#[test]
fn a_single_node_does_not_start_with_metadata_that_is_older_than_its_partitions() {
    for state in [While::Stopped, While::Running] {
        sim::run(1, |env| async move {
            let mut cluster = Cluster::of(&env, 1).await;
            let backup = cluster.back_up(0, "/data/__cluster_metadata", state).await;
            let mut client = Client::memory(cluster.broker(0)).await;
            for name in ["a", "b", "c"] {
                create_topic(&mut client, name, 1, &[]).await;
            }
            cluster.shut_down(0).await;
            let newer = Backup::take(&cluster.machines[0].env, "/data/__cluster_metadata").unwrap();
            backup.restore(&cluster.machines[0].env);
            let error = cluster.fail_to_start(0).await;
            assert!(error.contains("is newer than the metadata of the cluster"), "{error}");
            newer.restore(&cluster.machines[0].env);
            cluster.start(&[0]).await;
            assert_eq!(cluster.broker(0).topics(), ["a", "b", "c"]);
        });
    }
}

/// Machine 0 leads with `kept` of the 10 records of machine 1, which is down.
async fn with_a_restored_leader(env: &SimEnv, kept: usize) -> Cluster {
    let mut cluster = Cluster::found(env).await;
    cluster.create_topic_on([0, 1]).await;
    cluster.write(env, kept).await;
    let backup = cluster.back_up(0, "/data", While::Running).await;
    cluster.write(env, 10 - kept).await;
    sleep(SAVED).await;
    cluster.kill_all().await;
    backup.restore(&cluster.machines[0].env);
    cluster.start(&[0, 2]).await;
    assert_eq!(cluster.wait_for_leader(0).await, 0);
    cluster
}

#[test]
fn a_follower_with_committed_records_takes_over_from_a_restored_leader() {
    for kept in [0, 5] {
        sim::run(1, |env| async move {
            let mut cluster = with_a_restored_leader(&env, kept).await;
            cluster.start(&[1]).await;
            cluster.wait_until_in_sync().await;
            assert_eq!([cluster.log_end(0), cluster.log_end(1)], [10, 10]);
        });
    }
}

#[test]
fn a_follower_keeps_committed_records_until_the_operator_gives_them_up() {
    sim::run(1, |env| async move {
        let mut cluster = with_a_restored_leader(&env, 5).await;
        cluster.write(&env, 2).await;
        cluster.start(&[1]).await;
        sleep(Duration::from_secs(60)).await;
        assert_eq!([cluster.log_end(0), cluster.log_end(1)], [7, 10]);

        let name = Str::from_static("unclean.leader.election.enable");
        let configs =
            vec![AlterableConfig { name, config_operation: 0, value: Some(Str::from_static("true")) }];
        let topic =
            AlterConfigsResource { resource_type: 2, resource_name: Str::from_static(TOPIC), configs };
        let request = IncrementalAlterConfigsRequest { resources: vec![topic], validate_only: false };
        Client::memory(cluster.broker(0)).await.call(&request, 1).await;
        cluster.wait_until_in_sync().await;
        assert_eq!([cluster.log_end(0), cluster.log_end(1)], [7, 7]);
    });
}

#[test]
fn a_follower_deletes_committed_records_after_an_unclean_election() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        cluster.create_topic_on([0, 1]).await;
        cluster.write(&env, 5).await;
        cluster.shut_down(0).await;
        cluster.write(&env, 5).await;
        cluster.shut_down(1).await;
        cluster.start(&[0]).await;
        let request = ElectLeadersRequest { election_type: 1, topic_partitions: None, ..Default::default() };
        Client::memory(cluster.broker(0)).await.call(&request, 2).await;
        cluster.start(&[1]).await;
        cluster.wait_until_in_sync().await;
        assert_eq!([cluster.log_end(0), cluster.log_end(1)], [5, 5]);
    });
}
