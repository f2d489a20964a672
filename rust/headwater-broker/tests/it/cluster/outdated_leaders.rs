//! A leader that was replaced without learning it must not move consumers.

use std::net::SocketAddr;

use headwater_protocol::messages::fetch::FetchRequest;
use headwater_protocol::messages::find_coordinator::FindCoordinatorRequest;
use headwater_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use headwater_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use headwater_protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};

use super::traffic::send;
use super::*;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const NOT_LEADER: i16 = ErrorCode::NotLeaderOrFollower.code();

fn list_offsets(topic: &str, timestamp: i64) -> ListOffsetsRequest {
    let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: Str::from(topic), partitions }];
    ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }
}

async fn connect(env: &SimEnv, cluster: &Cluster, index: usize) -> Client {
    Client::simulated(&env.new_machine(), SocketAddr::new(cluster.machines[index].env.ip(), PORT)).await
}

/// Writes one record, silences the leader with `fault`, and writes two more to its successor.
async fn replace_leader(env: &SimEnv, cluster: &Cluster, fault: impl FnOnce(usize)) -> (usize, Client) {
    cluster.create_topic().await;
    let producer = cluster.producer(&env.new_machine());
    send(&producer, 0).await;
    let former = cluster.wait_for_leader(0).await;
    let client = connect(env, cluster, former).await;
    fault(former);
    send(&producer, 0).await;
    send(&producer, 0).await;
    (former, client)
}

#[test]
fn requests_that_waited_during_a_pause_get_a_retriable_error() {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let cluster = Cluster::found(&env).await;
            let pause = |index: usize| cluster.machines[index].env.pause();
            let (former, mut client) = replace_leader(&env, &cluster, pause).await;
            client.send(&fetch_request(TOPIC, 0, 2), FETCH).await;
            client.send(&list_offsets(TOPIC, LATEST), 7).await;
            sleep(Duration::from_millis(100)).await;
            cluster.machines[former].env.resume();
            let fetched = client.receive::<FetchRequest>(FETCH).await.1;
            let listed = client.receive::<ListOffsetsRequest>(7).await.1;
            assert_eq!(fetched.responses[0].partitions[0].error_code, NOT_LEADER);
            assert_eq!(listed.topics[0].partitions[0].error_code, NOT_LEADER);
        });
    }
}

#[test]
fn a_leader_that_was_removed_during_its_session_resets_no_consumer() {
    // One of the leaders leads the metadata quorum as well.
    for former in 0..3 {
        sim::run(1, |env| async move {
            let cluster = Cluster::with(&env, 3, &[("broker.session.timeout.ms", "60000")]).await;
            cluster.create_topic_with(3).await;
            sleep(Duration::from_secs(2)).await;
            let partition = (0..3).find(|partition| cluster.leader(*partition) == Some(former)).unwrap();
            let mut client = connect(&env, &cluster, former).await;
            let beyond_end = fetch_request(TOPIC, partition, 2);
            let fetched = client.call(&beyond_end, FETCH).await;
            assert_eq!(fetched.responses[0].partitions[0].error_code, ErrorCode::OffsetOutOfRange.code());

            cluster.machines[former].env.pause();
            sleep(Duration::from_secs(10)).await;
            let others = [(former + 1) % 3, (former + 2) % 3];
            let partitions = vec![ReassignablePartition {
                partition_index: partition,
                replicas: Some(cluster.node_ids(others)),
            }];
            let topics = vec![ReassignableTopic { name: Str::from(TOPIC), partitions }];
            let mut successor = Client::memory(cluster.broker(others[0])).await;
            successor.call(&AlterPartitionReassignmentsRequest { topics, ..Default::default() }, 1).await;
            sleep(Duration::from_secs(2)).await;
            produce_ok(&mut successor, TOPIC, partition, batch(&["a", "b"])).await;

            client.send(&beyond_end, FETCH).await;
            sleep(Duration::from_millis(100)).await;
            cluster.machines[former].env.resume();
            let fetched = client.receive::<FetchRequest>(FETCH).await.1;
            assert_eq!(fetched.responses[0].partitions[0].error_code, NOT_LEADER);
        });
    }
}

#[test]
fn an_isolated_leader_returns_its_records_but_not_its_end() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        let (former, _) = replace_leader(&env, &cluster, |index| cluster.isolate(&env, index)).await;
        let mut client = Client::memory(cluster.broker(former)).await;
        assert_eq!(values_of(&client.call(&fetch_request(TOPIC, 0, 0), FETCH).await), ["v"]);
        for (offset, last_epoch) in [(1, -1), (3, -1), (3, 0)] {
            let mut request = fetch_request(TOPIC, 0, offset);
            request.topics[0].partitions[0].last_fetched_epoch = last_epoch;
            let fetched = client.call(&request, FETCH).await;
            assert_eq!(fetched.responses[0].partitions[0].error_code, NOT_LEADER, "offset {offset}");
        }
        for (timestamp, expected) in [(LATEST, NOT_LEADER), (i64::MAX, NOT_LEADER), (EARLIEST, 0)] {
            let listed = client.call(&list_offsets(TOPIC, timestamp), 7).await;
            assert_eq!(listed.topics[0].partitions[0].error_code, expected, "timestamp {timestamp}");
        }
        let partitions = vec![OffsetForLeaderPartition::default()];
        let topics = vec![OffsetForLeaderTopic { topic: Str::from(TOPIC), partitions }];
        let ends = client.call(&OffsetForLeaderEpochRequest { topics, ..Default::default() }, 4).await;
        assert_eq!(ends.topics[0].partitions[0].error_code, NOT_LEADER);
    });
}

#[test]
fn the_only_replica_answers_without_a_quorum() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        create_topic(&mut Client::memory(cluster.broker(0)).await, TOPIC, 1, &[]).await;
        let leader = cluster.wait_for_leader(0).await;
        cluster.isolate(&env, leader);
        sleep(Duration::from_secs(30)).await;
        let listed = Client::memory(cluster.broker(leader)).await.call(&list_offsets(TOPIC, LATEST), 7).await;
        assert_eq!(listed.topics[0].partitions[0].error_code, 0);
    });
}

#[test]
fn a_paused_coordinator_does_not_return_its_old_offsets() {
    for seed in 0..5 {
        sim::run(seed, |env| async move {
            let cluster = Cluster::found(&env).await;
            cluster.create_topic().await;
            let find = FindCoordinatorRequest { key: Str::from("g"), ..Default::default() };
            let topic = OffsetFetchRequestTopic { name: Str::from(TOPIC), partition_indexes: vec![0] };
            let request = OffsetFetchRequest {
                group_id: Str::from("g"),
                topics: Some(vec![topic]),
                ..Default::default()
            };
            let (index, mut client) = loop {
                let node_id = Client::memory(cluster.broker(0)).await.call(&find, 3).await.node_id;
                if let Some(index) = (0..3).find(|index| cluster.broker(*index).node_id() == node_id) {
                    let mut client = connect(&env, &cluster, index).await;
                    if client.call(&request, 7).await.error_code == 0 {
                        break (index, client);
                    }
                }
                sleep(Duration::from_millis(100)).await;
            };
            cluster.machines[index].env.pause();
            client.send(&request, 7).await;
            sleep(Duration::from_secs(20)).await;
            cluster.machines[index].env.resume();
            let fetched = client.receive::<OffsetFetchRequest>(7).await.1;
            assert_eq!(ErrorCode::from_wire(fetched.error_code), ErrorCode::NotCoordinator);
        });
    }
}
