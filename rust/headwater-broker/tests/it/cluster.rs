//! Three brokers on simulated machines.

mod administration;
mod clients;
mod copied_directories;
mod deleted_topics;
mod failing_disks;
mod folder_names;
mod health;
mod held_files;
mod lagging_replicas;
mod librdkafka;
mod long;
mod mirrors;
mod nearby_replicas;
mod other_clusters;
mod outdated_leaders;
mod quorum;
mod recovery;
mod replaced_disks;
mod retention_groups;
mod security;
mod settings;
mod slow_flushes;
mod starting;
mod traffic;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_broker::{Broker, BrokerConfig, BrokerFailure, BrokerHandle, Listener};
use headwater_client::{Bootstrap, ProduceRecord, Producer, ProducerConfig};
use headwater_env::net::MemoryNetwork;
use headwater_env::sim::{self, Fault, Operation, SimEnv, until, until_within};
use headwater_env::sync::Mutex;
use headwater_log::{Isolation, ReadOnlyDir};
use headwater_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use headwater_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use headwater_protocol::messages::metadata::MetadataResponseBroker;
use headwater_protocol::{ErrorCode, Str};
use headwater_record::{BatchView, DecompressBuffer, TopicPartition, batches};
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::support::*;

const PORT: u16 = 9092;
pub(crate) const TOPIC: &str = "t";
const PARTITIONS: i32 = 2;
/// The kind of message with which a node greets another one.
const HELLO: i8 = 2;

pub(crate) struct Machine {
    pub(crate) env: SimEnv,
    listener: Listener,
    /// The configured node id, if any.
    node_id: Option<i32>,
    broker: Option<BrokerHandle>,
}

impl Machine {
    fn new(env: &SimEnv) -> Machine {
        let env = env.new_machine();
        let listener = Listener::plaintext(env.ip().to_string(), PORT);
        Machine { env, listener, node_id: None, broker: None }
    }
}

pub(crate) struct Cluster {
    pub(crate) machines: Vec<Machine>,
    addresses: String,
    /// Settings of all brokers.
    settings: &'static [(&'static str, &'static str)],
}

impl Cluster {
    /// Starts three machines at the same time, each with the same list of addresses.
    pub(crate) async fn found(env: &SimEnv) -> Cluster {
        Cluster::of(env, 3).await
    }

    /// Like [`found`](Self::found), with any number of machines.
    pub(crate) async fn of(env: &SimEnv, count: usize) -> Cluster {
        Cluster::with(env, count, &[]).await
    }

    /// Like [`of`](Self::of), with settings for all brokers.
    async fn with(env: &SimEnv, count: usize, settings: &'static [(&'static str, &'static str)]) -> Cluster {
        let machines: Vec<Machine> = (0..count).map(|_| Machine::new(env)).collect();
        let addresses: Vec<String> =
            machines.iter().map(|machine| format!("{}:{PORT}", machine.env.ip())).collect();
        let mut cluster = Cluster { machines, addresses: addresses.join(","), settings };
        let indexes: Vec<usize> = (0..count).collect();
        cluster.start(&indexes).await;
        cluster
    }

    /// Returns machines that join the cluster of the first one when they are started.
    fn around_first(env: &SimEnv, count: usize) -> Cluster {
        let machines: Vec<Machine> = (0..count).map(|_| Machine::new(env)).collect();
        let addresses = format!("{}:{PORT}", machines[0].env.ip());
        Cluster { machines, addresses, settings: &[] }
    }

    /// Starts machines at the same time.
    async fn start(&mut self, indexes: &[usize]) {
        let starting = indexes.iter().map(|index| {
            let env = self.machines[*index].env.clone();
            let broker = Broker::start(env.clone().into(), self.config(*index), Some(MemoryNetwork::new()));
            async move { env.spawn("starts a broker", broker).await.unwrap().unwrap() }
        });
        let started = timeout(Duration::from_secs(120), join_all(starting)).await.expect("they start");
        for (index, broker) in indexes.iter().zip(started) {
            self.machines[*index].broker = Some(broker);
        }
    }

    fn config(&self, index: usize) -> BrokerConfig {
        let Machine { listener, node_id, .. } = &self.machines[index];
        let mut config = BrokerConfig::new("/data");
        config.listen(vec![listener.clone()]);
        config.set("controller.quorum.bootstrap.servers", &self.addresses).unwrap();
        // Records and offsets expire after Kafka's seven days.
        config.set("headwater.initial.retention.unlimited", "false").unwrap();
        for (name, value) in self.settings {
            config.set(name, value).unwrap();
        }
        if let Some(node_id) = node_id {
            config.set("node.id", &node_id.to_string()).unwrap();
        }
        config
    }

    /// Cuts a broker off from the others, but not from its clients.
    pub(crate) fn isolate(&self, env: &SimEnv, index: usize) {
        for other in (0..self.machines.len()).filter(|other| *other != index) {
            env.network().cut_both(self.machines[index].env.ip(), self.machines[other].env.ip());
        }
    }

    /// Stops a broker cleanly.
    async fn shut_down(&mut self, index: usize) {
        let broker = self.broker(index).clone();
        let stopped = self.machines[index].env.spawn("stops a broker", async move { broker.stop().await });
        stopped.await.unwrap().unwrap();
        self.kill(index).await;
    }

    async fn kill(&mut self, index: usize) {
        self.machines[index].broker = None;
        self.machines[index].env = self.machines[index].env.kill().await;
    }

    async fn cut_power(&mut self, index: usize) {
        self.machines[index].broker = None;
        self.machines[index].env = self.machines[index].env.power_cut().await;
    }

    async fn cut_all_power(&mut self) {
        for index in 0..3 {
            self.cut_power(index).await;
        }
        self.start(&[0, 1, 2]).await;
    }

    pub(crate) fn broker(&self, index: usize) -> &BrokerHandle {
        self.machines[index].broker.as_ref().expect("it runs")
    }

    pub(crate) async fn create_topic(&self) {
        self.create_topic_with(PARTITIONS).await;
    }

    async fn create_topic_with(&self, partitions: i32) {
        let mut request = topic_request(TOPIC, partitions, &[]);
        request.topics[0].replication_factor = 3;
        for _ in 0..100 {
            let answer = Client::memory(self.broker(0)).await.call(&request, 7).await;
            match ErrorCode::from_wire(answer.topics[0].error_code) {
                ErrorCode::None => return,
                // The other brokers are still starting.
                ErrorCode::InvalidReplicationFactor => sleep(Duration::from_millis(100)).await,
                other => panic!("{other:?}: {:?}", answer.topics[0].error_message),
            }
        }
        panic!("three brokers never became active");
    }

    fn node_ids<const N: usize>(&self, indexes: [usize; N]) -> Vec<i32> {
        indexes.map(|index| self.broker(index).node_id()).to_vec()
    }

    /// Changes the replicas of a partition to these brokers, or cancels the reassignment in progress.
    async fn reassign(&self, partition: i32, replicas: Option<Vec<i32>>) -> ErrorCode {
        let partitions = vec![ReassignablePartition { partition_index: partition, replicas }];
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic { name: Str::from_static(TOPIC), partitions }],
            ..Default::default()
        };
        let response = Client::memory(self.broker(0)).await.call(&request, 1).await;
        ErrorCode::from_wire(response.responses[0].partitions[0].error_code)
    }

    /// Returns the machine that leads a partition.
    fn leader(&self, partition: i32) -> Option<usize> {
        let leads = |machine: &Machine| {
            machine.broker.as_ref().is_some_and(|broker| broker.local_log(TOPIC, partition).is_some())
        };
        self.machines.iter().position(leads)
    }

    /// Waits until a partition has a leader and returns its machine.
    pub(crate) async fn wait_for_leader(&self, partition: i32) -> usize {
        loop {
            if let Some(index) = self.leader(partition) {
                return index;
            }
            sleep(Duration::from_millis(10)).await;
        }
    }

    fn producer(&self, env: &SimEnv) -> Producer {
        let config = ProducerConfig { delivery_timeout_ms: 600_000, ..ProducerConfig::default() };
        let bootstrap = Bootstrap::parse(&self.addresses).unwrap();
        Producer::new(env.clone().into(), bootstrap, config).unwrap()
    }

    /// Stops all brokers cleanly and checks that their logs are identical. Returns the records of each partition.
    async fn stop_and_compare(mut self) -> BTreeMap<i32, Vec<(i64, String)>> {
        let brokers: Vec<_> =
            self.machines.iter_mut().map(|machine| machine.broker.take().unwrap()).collect();
        // The last broker cannot hand over its partitions.
        for (broker, machine) in brokers.iter().zip(&self.machines) {
            let stopping = broker.clone();
            let stopped = machine.env.spawn("stops a broker", async move { stopping.stop().await });
            stopped.await.unwrap().unwrap();
        }
        drop(brokers);
        let read = |machine: &Machine, partition: i32| {
            let directory = ReadOnlyDir::open(machine.env.clone().into(), Path::new("/data")).unwrap();
            let log = directory.open_log(&TopicPartition::new(TOPIC, partition)).unwrap();
            let mut found = Vec::new();
            let mut next = log.progress().log_start;
            while next < log.progress().log_end {
                let slice = log.read(next, 1 << 20, true, Isolation::LogEnd).unwrap();
                let mut bytes = Vec::new();
                slice.read_into(&mut bytes).unwrap();
                for batch in batches(&bytes) {
                    let batch = batch.unwrap();
                    found.push((batch.header().base_offset, batch.header().crc, values(&batch)));
                    next = batch.header().next_offset();
                }
            }
            found
        };
        (0..PARTITIONS)
            .map(|partition| {
                let first = read(&self.machines[0], partition);
                for (number, machine) in self.machines.iter().enumerate().skip(1) {
                    assert_eq!(
                        read(machine, partition),
                        first,
                        "partition {partition}: replicas 0 and {number}"
                    );
                }
                (partition, first.into_iter().flat_map(|(_, _, values)| values).collect())
            })
            .collect()
    }
}

fn values(batch: &BatchView<'_>) -> Vec<(i64, String)> {
    let mut buffer = DecompressBuffer::new();
    let records = batch.records(&mut buffer, 1 << 20).unwrap();
    let text = |value: Option<&[u8]>| String::from_utf8(value.unwrap_or_default().to_vec()).unwrap();
    records.map(|record| record.unwrap()).map(|record| (record.offset, text(record.value))).collect()
}

/// Acknowledged values, by partition and offset.
type Acknowledged = Arc<Mutex<BTreeMap<(i32, i64), String>>>;

/// Waits until 20 more records are acknowledged.
async fn more_acknowledged(acknowledged: &Acknowledged) {
    let target = acknowledged.lock().len() + 20;
    let is_reached = async || acknowledged.lock().len() >= target;
    until_within(Duration::from_secs(300), "more records are acknowledged", is_reached).await;
}

/// Writes numbered values and stores those that were acknowledged.
async fn keep_producing(env: SimEnv, producer: Arc<Producer>, number: usize, acknowledged: Acknowledged) {
    let topic = producer.topic(TOPIC).unwrap();
    for n in 0..i32::MAX {
        sleep(Duration::from_millis(env.random_below(50))).await;
        let value = format!("{number}/{n:06}");
        let partition = Some(n % PARTITIONS);
        let record = ProduceRecord { value: Some(value.as_bytes()), partition, ..ProduceRecord::default() };
        let sent = producer.send(&topic, &record).await.unwrap();
        let written = sent.wait().await.unwrap();
        acknowledged.lock().insert((written.partition, written.offset), value);
    }
}

/// Checks that all acknowledged values are present, once and in the order in which each producer sent them.
fn check(found: &BTreeMap<i32, Vec<(i64, String)>>, acknowledged: &Acknowledged) {
    let acknowledged = acknowledged.lock();
    for ((partition, offset), value) in acknowledged.iter() {
        let records = &found[partition];
        let at = records.binary_search_by_key(offset, |(offset, _)| *offset);
        let there = at.ok().map(|index| &records[index].1);
        assert_eq!(there, Some(value), "partition {partition} at {offset}");
    }
    for (partition, records) in found {
        let mut last: BTreeMap<&str, &str> = BTreeMap::new();
        for (offset, value) in records {
            let (producer, number) = value.split_once('/').unwrap();
            let before = last.insert(producer, number);
            assert!(
                before.is_none_or(|before| before < number),
                "partition {partition} at {offset}: {value}"
            );
        }
    }
}

/// Kills the broker that `choose` selects while records are written, and restarts it.
async fn survives_a_kill(env: SimEnv, choose: fn(&Cluster) -> usize) {
    let mut cluster = Cluster::found(&env).await;
    cluster.create_topic().await;
    let acknowledged = Acknowledged::default();
    let client = env.new_machine();
    let producer = Arc::new(cluster.producer(&client));
    let working = client.spawn("produces", keep_producing(client.clone(), producer, 0, acknowledged.clone()));
    more_acknowledged(&acknowledged).await;
    let killed = choose(&cluster);
    cluster.kill(killed).await;
    more_acknowledged(&acknowledged).await;
    cluster.start(&[killed]).await;
    sleep(Duration::from_secs(5)).await;
    working.abort();
    sleep(Duration::from_secs(2)).await;
    check(&cluster.stop_and_compare().await, &acknowledged);
}

#[test]
fn acks_all_continues_without_a_follower_which_then_catches_up() {
    let follower = |cluster: &Cluster| (0..3).find(|index| cluster.leader(0) != Some(*index)).unwrap();
    for seed in 0..3 {
        sim::run(seed, |env| survives_a_kill(env, follower));
    }
}

#[test]
fn another_broker_leads_when_the_leader_is_killed() {
    for seed in 0..3 {
        sim::run(seed, |env| survives_a_kill(env, |cluster| cluster.leader(0).unwrap()));
    }
}

/// Returns the leader of partition 0 according to a broker.
async fn leader_in_metadata(broker: &BrokerHandle) -> i32 {
    let metadata = Client::memory(broker).await.call(&all_topics(), 12).await;
    metadata.topics[0].partitions[0].leader_id
}

#[test]
fn metadata_names_the_new_leader_immediately_after_a_failure() {
    for seed in 0..5 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::found(&env).await;
            cluster.create_topic().await;
            let failed = cluster.wait_for_leader(0).await;
            let failed_id = cluster.broker(failed).node_id();
            cluster.kill(failed).await;
            // Enough for the other machines to notice that the connections are closed, but not for an election.
            sleep(Duration::from_millis(10)).await;
            for index in (0..3).filter(|index| *index != failed) {
                let leader = leader_in_metadata(cluster.broker(index)).await;
                assert!(leader >= 0 && leader != failed_id, "broker {index} names leader {leader}");
            }
        });
    }
}

#[test]
fn nodes_stop_probing_each_other_after_their_connections_broke() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        let packets_in_ten_seconds = async || {
            let before = env.network().packets();
            sleep(Duration::from_secs(10)).await;
            env.network().packets() - before
        };
        let at_rest = packets_in_ten_seconds().await;
        for _ in 0..5 {
            env.network().break_connections(cluster.machines[0].env.ip(), cluster.machines[1].env.ip());
            sleep(Duration::from_secs(3)).await;
        }
        let afterwards = packets_in_ten_seconds().await;
        assert!(afterwards < 2 * at_rest, "{afterwards} instead of {at_rest}");
    });
}

#[test]
fn errors_of_produce_and_fetch_name_the_leader() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        let leader = cluster.wait_for_leader(0).await;
        let follower = cluster.broker((leader + 1) % 3);
        until("the follower knows the topic", async || follower.partition_count(TOPIC).is_some()).await;
        let mut client = Client::memory(follower).await;
        let expected = (cluster.broker(leader).node_id(), cluster.machines[leader].env.ip().to_string());

        let produced = client.call(&produce_request(TOPIC, 0, batch(&["a"]), -1), 12).await;
        let partition = &produced.responses[0].partition_responses[0];
        assert_eq!(ErrorCode::from_wire(partition.error_code), ErrorCode::NotLeaderOrFollower);
        let endpoint = &produced.node_endpoints[0];
        assert_eq!((partition.current_leader.leader_id, endpoint.host.to_string()), expected);

        let mut request = fetch_request(TOPIC, 0, 0);
        request.topics[0].topic_id = client.call(&all_topics(), 12).await.topics[0].topic_id;
        request.topics[0].topic = Default::default();
        let fetched = client.call(&request, 16).await;
        let partition = &fetched.responses[0].partitions[0];
        assert_eq!(ErrorCode::from_wire(partition.error_code), ErrorCode::NotLeaderOrFollower);
        let endpoint = &fetched.node_endpoints[0];
        assert_eq!((partition.current_leader.leader_id, endpoint.host.to_string()), expected);
    });
}

#[test]
fn a_node_that_loses_power_while_it_joins_never_creates_a_cluster_with_the_same_id() {
    for seed in 0..30 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::around_first(&env, 2);
            cluster.start(&[0]).await;
            let cluster_id = cluster.broker(0).cluster_id();

            let joining = timeout(Duration::from_millis(env.random_below(300)), cluster.start(&[1])).await;
            cluster.cut_power(1).await;
            // Without the address of the cluster.
            cluster.addresses.clear();
            cluster.start(&[1]).await;
            let joined = cluster.broker(1);
            let knows_others = Client::memory(joined).await.call(&all_topics(), 12).await.brokers.len() == 2;
            assert_eq!(joined.cluster_id() == cluster_id, knows_others);
            assert!(knows_others || joining.is_err());
        });
    }
}

#[test]
fn a_node_that_loses_power_while_it_joins_returns_as_the_same_member() {
    for seed in 0..30 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::around_first(&env, 2);
            cluster.start(&[0]).await;
            let interrupted = timeout(Duration::from_millis(env.random_below(300)), cluster.start(&[1]));
            drop(interrupted.await);
            cluster.cut_power(1).await;
            cluster.start(&[1]).await;
            assert_eq!(cluster.broker(1).node_id(), 2);
        });
    }
}

#[test]
fn nodes_that_listen_on_all_interfaces_find_each_other() {
    for seed in 0..5 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::around_first(&env, 3);
            cluster.machines.iter_mut().for_each(|machine| machine.listener = Listener::plaintext("", PORT));
            let first = std::mem::take(&mut cluster.addresses);
            cluster.start(&[0]).await;
            cluster.addresses = first;
            cluster.start(&[1]).await;
            cluster.start(&[2]).await;
            cluster.addresses.clear();
            cluster.cut_all_power().await;
            cluster.create_topic().await;
        });
    }
}

#[test]
fn nodes_return_with_new_addresses() {
    for seed in 0..5 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::found(&env).await;
            // One node, which has missed the election of a leader.
            cluster.kill(2).await;
            for index in [0, 1] {
                cluster.kill(index).await;
                cluster.start(&[index]).await;
            }
            cluster.machines[2].listener.port += 1;
            cluster.start(&[2]).await;
            // Two of three nodes at once.
            for index in 0..3 {
                cluster.kill(index).await;
            }
            cluster.machines[0].listener.port += 1;
            cluster.machines[1].listener.port += 1;
            cluster.start(&[0, 1, 2]).await;
            cluster.create_topic().await;
        });
    }
}

#[test]
fn a_broker_whose_id_is_taken_reports_why_it_has_stopped() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        let replaced = cluster.broker(2).clone();
        cluster.machines[2].env.pause();
        // Until its session has expired.
        sleep(Duration::from_secs(15)).await;
        cluster.machines.push(Machine::new(&env));
        cluster.machines[3].node_id = Some(replaced.node_id());
        cluster.start(&[3]).await;
        assert_eq!(replaced.failure(), None);
        cluster.machines[2].env.resume();
        let failure = timeout(Duration::from_secs(60), replaced.failed()).await.expect("it stops");
        assert_eq!(failure, BrokerFailure::Replaced(replaced.node_id()));
    });
}

/// A broker without a usable disk is fenced, like one that has failed.
#[test]
fn the_id_of_a_fenced_broker_is_not_given_away_while_it_runs() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        let broken = cluster.wait_for_leader(0).await;
        let fault = Fault::new(Operation::Sync, ErrorKind::Other).on("/t-").lasting();
        cluster.machines[broken].env.disk().fail(fault);
        produce_soon(&cluster.producer(&env.new_machine()), 0).await;
        until("the broker is fenced", async || is_fenced(&cluster, broken).await).await;
        let mut newcomer = Machine::new(&env);
        newcomer.node_id = Some(cluster.broker(broken).node_id());
        let mut cluster = cluster;
        cluster.machines.push(newcomer);
        let machine = cluster.machines[3].env.clone();
        let config = cluster.config(3);
        let start = Broker::start(machine.clone().into(), config, Some(MemoryNetwork::new()));
        let outcome = machine.spawn("starts with an id in use", start).await.unwrap();
        let error = outcome.err().expect("the id is in use").to_string();
        assert!(error.contains("belongs to a running node"), "{error}");
    });
}

/// Clients look for the controller among the brokers in the response, and some wait until they find it.
#[test]
fn a_fenced_broker_is_not_reported_as_the_controller() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        let metadata = Client::memory(cluster.broker(0)).await.call(&all_topics(), 12).await;
        let leads = |index: &usize| cluster.broker(*index).node_id() == metadata.controller_id;
        let leader = (0..3).find(leads).expect("the quorum has a leader");
        let fault = Fault::new(Operation::Sync, ErrorKind::Other).on("/t-").lasting();
        cluster.machines[leader].env.disk().fail(fault);
        let producer = cluster.producer(&env.new_machine());
        while !is_fenced(&cluster, leader).await {
            produce_soon(&producer, 0).await;
            sleep(Duration::from_millis(100)).await;
        }
        let metadata = Client::memory(cluster.broker((leader + 1) % 3)).await.call(&all_topics(), 12).await;
        let is_controller = |broker: &MetadataResponseBroker| broker.node_id == metadata.controller_id;
        assert!(metadata.brokers.iter().any(is_controller), "{metadata:?}");
    });
}

async fn is_fenced(cluster: &Cluster, index: usize) -> bool {
    let metadata = Client::memory(cluster.broker((index + 1) % 3)).await.call(&all_topics(), 12).await;
    metadata.brokers.iter().all(|broker| broker.node_id != cluster.broker(index).node_id())
}

/// Produces a record with acks=all and returns its offset. Fails if that takes longer than it should without a failure.
async fn produce_soon(producer: &Producer, partition: i32) -> i64 {
    let topic = producer.topic(TOPIC).unwrap();
    let record = ProduceRecord { value: Some(b"a"), partition: Some(partition), ..ProduceRecord::default() };
    let sent = producer.send(&topic, &record).await.unwrap();
    timeout(Duration::from_secs(5), sent.wait()).await.expect("acknowledged in time").unwrap().offset
}

/// Waits until all replicas of all partitions are in sync.
async fn wait_for_full_isrs(cluster: &Cluster) {
    let are_in_sync = async || {
        let metadata = Client::memory(cluster.broker(1)).await.call(&all_topics(), 12).await;
        metadata.topics[0].partitions.iter().all(|partition| partition.isr_nodes.len() == 3)
    };
    until_within(Duration::from_secs(20), "all replicas join the ISR", are_in_sync).await;
}

#[test]
fn followers_copy_records_from_leaders_without_room_for_fetch_sessions() {
    sim::run(1, |env| async move {
        let cluster = Cluster::with(&env, 3, &[("max.incremental.fetch.session.cache.slots", "0")]).await;
        cluster.create_topic().await;
        let producer = cluster.producer(&env.new_machine());
        for partition in [0, 1, 0] {
            produce_soon(&producer, partition).await;
        }
        wait_for_full_isrs(&cluster).await;
    });
}

#[test]
fn deleted_records_do_not_reappear_with_the_next_leader() {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::found(&env).await;
            cluster.create_topic().await;
            let producer = cluster.producer(&env.new_machine());
            for _ in 0..5 {
                produce_soon(&producer, 0).await;
            }
            let leader = cluster.wait_for_leader(0).await;
            let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 3 }];
            let topic = DeleteRecordsTopic { name: Str::from(TOPIC), partitions };
            let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 30_000 };
            let response = Client::memory(cluster.broker(leader)).await.call(&request, 2).await;
            let deleted = &response.topics[0].partitions[0];
            assert_eq!(
                (ErrorCode::from_wire(deleted.error_code), deleted.low_watermark),
                (ErrorCode::None, 3)
            );
            cluster.kill(leader).await;
            let next = cluster.wait_for_leader(0).await;
            assert_eq!(cluster.broker(next).local_log(TOPIC, 0).unwrap().log_start(), 3);
        });
    }
}
