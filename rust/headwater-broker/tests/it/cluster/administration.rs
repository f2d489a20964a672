//! Requests of admin tools to a cluster: elections, reassignments in progress, and the state of the metadata quorum.

use headwater_client::{Consumer, ConsumerConfig};
use headwater_protocol::messages::create_topics::CreatableReplicaAssignment;
use headwater_protocol::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use headwater_protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use headwater_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsTopics, OngoingTopicReassignment,
};
use headwater_protocol::messages::unregister_broker::UnregisterBrokerRequest;

use super::*;
use crate::administration::quorum_request;
use crate::consumers::read;

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// Enough for an election in the metadata quorum and the end of a broker's session.
const CHANGE_MAX: Duration = Duration::from_secs(60);

/// Creates a topic with one partition on these machines.
async fn create_topic_on(cluster: &Cluster, indexes: &[usize]) {
    let broker_ids = indexes.iter().map(|index| cluster.broker(*index).node_id()).collect();
    let mut request = topic_request(TOPIC, -1, &[]);
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments = vec![CreatableReplicaAssignment { partition_index: 0, broker_ids }];
    let response = Client::memory(cluster.broker(indexes[0])).await.call(&request, 7).await;
    assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
}

/// Requests elections of partition 0 until the result is no longer `current`, and returns the new result.
async fn elect_until_not(broker: &BrokerHandle, election_type: i8, current: ErrorCode) -> ErrorCode {
    let partitions = TopicPartitions { topic: Str::from_static(TOPIC), partitions: vec![0] };
    let topic_partitions = Some(vec![partitions]);
    let request = ElectLeadersRequest { election_type, topic_partitions, ..Default::default() };
    let changed = async {
        loop {
            let response = Client::memory(broker).await.call(&request, 2).await;
            let result = &response.replica_election_results[0].partition_result[0];
            if result.error_code != current.code() {
                return ErrorCode::from_wire(result.error_code);
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(CHANGE_MAX, changed).await.expect("another result")
}

#[test]
fn the_effective_minimum_of_replicas_in_sync_is_described() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        let resource = DescribeConfigsResource {
            resource_type: 2,
            resource_name: Str::from_static(TOPIC),
            configuration_keys: Some(vec![Str::from_static("min.insync.replicas")]),
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let response = Client::memory(cluster.broker(0)).await.call(&request, 4).await;
        assert_eq!(response.results[0].configs[0].value.as_deref(), Some("2"));
    });
}

#[test]
fn the_preferred_leader_leads_again_on_request() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        create_topic_on(&cluster, &[1, 0, 2]).await;
        let preferred = cluster.broker(1).node_id();
        cluster.kill(1).await;
        let result = elect_until_not(cluster.broker(0), PREFERRED, ErrorCode::ElectionNotNeeded).await;
        assert_eq!(result, ErrorCode::PreferredLeaderNotAvailable);
        cluster.start(&[1]).await;
        let result = elect_until_not(cluster.broker(0), PREFERRED, result).await;
        // The controller also moves leadership back by itself, but rarely.
        assert!(matches!(result, ErrorCode::None | ErrorCode::ElectionNotNeeded), "{result}");
        assert_eq!(leader_in_metadata(cluster.broker(0)).await, preferred);
    });
}

/// Writes a record and returns its offset.
async fn send(producer: &Producer, value: &str) -> i64 {
    let topic = producer.topic(TOPIC).unwrap();
    let record = ProduceRecord { value: Some(value.as_bytes()), ..ProduceRecord::default() };
    producer.send(&topic, &record).await.unwrap().wait().await.unwrap().offset
}

/// Makes broker 1 the leader of a partition whose other replica is on broker 0. Its log lacks what `meanwhile` writes.
async fn elect_out_of_sync(cluster: &mut Cluster, meanwhile: impl AsyncFnOnce()) {
    cluster.kill(1).await;
    let left = async {
        loop {
            let metadata = Client::memory(cluster.broker(0)).await.call(&all_topics(), 12).await;
            if metadata.topics[0].partitions[0].isr_nodes.len() == 1 {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(CHANGE_MAX, left).await.expect("the killed broker leaves the ISR");
    meanwhile().await;
    cluster.kill(0).await;
    cluster.start(&[1]).await;
    let result = elect_until_not(cluster.broker(2), UNCLEAN, ErrorCode::ElectionNotNeeded).await;
    assert_eq!(result, ErrorCode::None);
}

#[test]
fn a_replica_that_is_not_in_sync_leads_only_on_request() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        create_topic_on(&cluster, &[0, 1]).await;
        elect_out_of_sync(&mut cluster, async || ()).await;
        assert_eq!(leader_in_metadata(cluster.broker(2)).await, cluster.broker(1).node_id());
    });
}

#[test]
fn a_consumer_continues_where_an_unclean_election_has_truncated_the_log() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        create_topic_on(&cluster, &[0, 1]).await;
        let client = env.new_machine();
        let producer = cluster.producer(&client);
        assert_eq!(send(&producer, "kept").await, 0);
        let bootstrap = Bootstrap::parse(&cluster.addresses).unwrap();
        let consumer = Consumer::new(client.clone().into(), bootstrap, ConsumerConfig::default());
        let consumer = consumer.unwrap();
        consumer.assign_topics(&[TOPIC]).unwrap();
        let meanwhile = async || {
            assert_eq!((send(&producer, "lost").await, send(&producer, "lost").await), (1, 2));
            assert_eq!(read(&consumer, 3).await, ["kept", "lost", "lost"]);
            // It fetches again only when the new log is longer than the old one.
            consumer.pause(&consumer.assignment()).unwrap();
        };
        elect_out_of_sync(&mut cluster, meanwhile).await;
        // The first producer would report that its records are missing.
        let producer = cluster.producer(&client);
        for (offset, value) in (1..).zip(["a", "b", "c", "d"]) {
            assert_eq!(send(&producer, value).await, offset);
        }
        consumer.resume(&consumer.assignment()).unwrap();
        assert_eq!(read(&consumer, 4).await, ["a", "b", "c", "d"]);
    });
}

/// Returns the reassignments in progress of all partitions, or of the named ones.
async fn reassignments(
    cluster: &Cluster,
    named: Option<&[(&'static str, &[i32])]>,
) -> Vec<OngoingTopicReassignment> {
    let topic = |(name, indexes): &(&'static str, &[i32])| ListPartitionReassignmentsTopics {
        name: Str::from_static(name),
        partition_indexes: indexes.to_vec(),
    };
    let topics = named.map(|named| named.iter().map(topic).collect());
    let request = ListPartitionReassignmentsRequest { topics, ..Default::default() };
    let response = Client::memory(cluster.broker(0)).await.call(&request, 0).await;
    assert_eq!(response.error_code, 0);
    response.topics
}

#[test]
fn new_replicas_are_listed_until_they_are_in_sync() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        create_topic_on(&cluster, &[0]).await;
        let replicas = cluster.node_ids([0, 1]);
        cluster.kill(1).await;
        assert_eq!(cluster.reassign(0, Some(replicas.clone())).await, ErrorCode::None);

        let all = reassignments(&cluster, None).await;
        let partition = &all[0].partitions[0];
        assert_eq!((&*all[0].name, partition.partition_index), (TOPIC, 0));
        assert_eq!((&partition.replicas, &partition.adding_replicas[..]), (&replicas, &replicas[1..]));
        assert_eq!(reassignments(&cluster, Some(&[("unknown", &[0]), (TOPIC, &[0, 0, 5])])).await, all);
        assert_eq!(reassignments(&cluster, Some(&[(TOPIC, &[5])])).await, []);

        cluster.start(&[1]).await;
        reassigned(&cluster).await;
    });
}

/// Waits until no reassignment is in progress.
async fn reassigned(cluster: &Cluster) {
    let is_finished = async || reassignments(cluster, None).await.is_empty();
    until_within(CHANGE_MAX, "the new replicas join the ISR", is_finished).await;
}

/// Returns whether the disk of a machine has the log of partition 0.
fn has_log(machine: &Machine) -> bool {
    machine.env.disk().exists(&Path::new("/data").join(format!("{TOPIC}-0"))).unwrap()
}

#[test]
fn a_partition_moves_to_other_brokers_while_records_are_written() {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::of(&env, 4).await;
            create_topic_on(&cluster, &[0, 1]).await;
            let client = env.new_machine();
            let producer = cluster.producer(&client);
            assert_eq!(send(&producer, "before").await, 0);
            // This broker is down when its replica is removed, and deletes the log when it returns.
            cluster.kill(1).await;
            assert_eq!(cluster.reassign(0, Some(cluster.node_ids([2, 3]))).await, ErrorCode::None);
            assert_eq!(send(&producer, "meanwhile").await, 1);
            reassigned(&cluster).await;
            cluster.start(&[1]).await;
            assert_eq!(send(&producer, "after").await, 2);
            sleep(Duration::from_secs(1)).await;
            assert!(matches!(cluster.leader(0), Some(2 | 3)));
            assert_eq!(
                [0, 1, 2, 3].map(|index| has_log(&cluster.machines[index])),
                [false, false, true, true]
            );
            assert_eq!(cluster.reassign(0, None).await, ErrorCode::NoReassignmentInProgress);
        });
    }
}

#[test]
fn every_broker_describes_the_metadata_quorum() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        for index in 0..3 {
            let described = async {
                loop {
                    let request = quorum_request("__cluster_metadata", 0);
                    let response = Client::memory(cluster.broker(index)).await.call(&request, 2).await;
                    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
                    let voters = &response.topics[0].partitions[0].current_voters;
                    // The nodes join the quorum one after the other.
                    if voters.len() == 3 && voters.iter().all(|voter| voter.last_caught_up_timestamp > 0) {
                        return response;
                    }
                    sleep(Duration::from_millis(100)).await;
                }
            };
            let response = timeout(CHANGE_MAX, described).await.expect("three voters");
            let partition = &response.topics[0].partitions[0];
            assert!(partition.current_voters.iter().any(|voter| voter.replica_id == partition.leader_id));
            assert!(partition.current_voters.iter().all(|voter| voter.log_end_offset > 0));
            assert_eq!((response.nodes.len(), partition.observers.len()), (3, 0));
        }
    });
}

/// Removes a broker from the cluster.
async fn unregister(receiver: &BrokerHandle, broker_id: i32) {
    let response = Client::memory(receiver).await.call(&UnregisterBrokerRequest { broker_id }, 0).await;
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
}

#[test]
fn a_removed_broker_stops_and_cannot_return() {
    for (count, index) in [(2, 0), (2, 1), (3, 0), (3, 1), (3, 2)] {
        sim::run(1, |env| async move {
            let mut cluster = Cluster::of(&env, count).await;
            let removed = cluster.broker(index).clone();
            let other = (index + 1) % count;
            wait_for_brokers(cluster.broker(other), count).await;
            unregister(cluster.broker(other), removed.node_id()).await;
            let failure = timeout(CHANGE_MAX, removed.failed()).await.expect("it stops");
            assert_eq!(failure, BrokerFailure::Replaced(removed.node_id()));
            cluster.kill(index).await;
            let config = cluster.config(index);
            let machine = cluster.machines[index].env.clone();
            let start = Broker::start(machine.clone().into(), config, Some(MemoryNetwork::new()));
            let starting = machine.spawn("starts a removed broker", start);
            let outcome = timeout(CHANGE_MAX, starting).await.expect("it does not hang").unwrap();
            assert!(outcome.err().unwrap().to_string().contains("was removed from the cluster"));
            // The others still have a metadata quorum.
            let request = topic_request("later", 1, &[]);
            let response = Client::memory(cluster.broker(other)).await.call(&request, 7).await;
            assert_eq!(response.topics[0].error_code, 0);
        });
    }
}

/// Waits until this many brokers are active.
async fn wait_for_brokers(broker: &BrokerHandle, count: usize) {
    let are_active =
        async || Client::memory(broker).await.call(&all_topics(), 12).await.brokers.len() >= count;
    until("the brokers are active", are_active).await;
}
