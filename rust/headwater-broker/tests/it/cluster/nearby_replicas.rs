//! Consumers that read from the replica in their rack (KIP-392).

use headwater_client::{Consumer, ConsumerConfig};
use headwater_protocol::messages::fetch::{FetchRequest, PartitionData};

use super::traffic::{poll, send};
use super::*;

/// Starts three brokers, each in the rack that is named after its index, and writes one record. Returns the leader and
/// a follower of that partition.
async fn cluster_in_racks(env: &SimEnv, settings: &[(&str, &str)]) -> (Cluster, usize, usize) {
    let mut cluster = Cluster::around_first(env, 3);
    for index in 0..3 {
        let machine = cluster.machines[index].env.clone();
        let mut config = cluster.config(index);
        config.set("broker.rack", &index.to_string()).unwrap();
        settings.iter().for_each(|(name, value)| config.set(name, value).map(drop).unwrap());
        let start = Broker::start(machine.clone().into(), config, Some(MemoryNetwork::new()));
        cluster.machines[index].broker =
            Some(machine.spawn("starts a broker", start).await.unwrap().unwrap());
    }
    cluster.create_topic().await;
    send(&cluster.producer(&env.new_machine()), 0).await;
    let leader = cluster.wait_for_leader(0).await;
    (cluster, leader, (leader + 1) % 3)
}

/// Fetches from the broker `index` as a consumer in `rack`, with a long poll.
async fn fetch(cluster: &Cluster, index: usize, rack: usize, offset: i64) -> PartitionData {
    let rack_id = Str::from(&*rack.to_string());
    let request = FetchRequest { rack_id, max_wait_ms: 60_000, ..fetch_request(TOPIC, 0, offset) };
    let mut response = Client::memory(cluster.broker(index)).await.call(&request, FETCH).await;
    response.responses.remove(0).partitions.remove(0)
}

fn consumer_in(env: &SimEnv, cluster: &Cluster, rack: usize) -> Consumer {
    let config =
        ConsumerConfig::from_pairs([("client.rack", &*rack.to_string()), ("auto.offset.reset", "earliest")]);
    let bootstrap = Bootstrap::parse(&cluster.addresses).unwrap();
    let consumer = Consumer::new(env.new_machine().into(), bootstrap, config.unwrap()).unwrap();
    consumer.assign(&[TopicPartition::new(TOPIC, 0)]).unwrap();
    consumer
}

fn count(data: &PartitionData) -> usize {
    decode(data.records.as_deref().unwrap_or_default()).len()
}

#[test]
fn the_leader_names_the_replica_in_the_rack_of_the_consumer() {
    sim::run(1, |env| async move {
        let (cluster, leader, follower) = cluster_in_racks(&env, &[]).await;
        let redirect = fetch(&cluster, leader, follower, 0).await;
        let expected = (0, cluster.broker(follower).node_id(), 0);
        assert_eq!((redirect.error_code, redirect.preferred_read_replica, count(&redirect)), expected);
        assert_eq!(count(&fetch(&cluster, follower, follower, 0).await), 1);
        for rack in [leader, 7] {
            assert_eq!(count(&fetch(&cluster, leader, rack, 0).await), 1, "rack {rack}");
        }
        // Only the leader knows that an offset does not exist.
        let code = async |index, rack, offset| {
            ErrorCode::from_wire(fetch(&cluster, index, rack, offset).await.error_code)
        };
        assert_eq!(code(follower, follower, 5).await, ErrorCode::NotLeaderOrFollower);
        assert_eq!(code(leader, follower, 5).await, ErrorCode::OffsetOutOfRange);
        assert_eq!(code(follower, leader, 0).await, ErrorCode::NotLeaderOrFollower);
    });
}

#[test]
fn an_empty_selector_keeps_consumers_at_the_leader() {
    sim::run(1, |env| async move {
        let (cluster, leader, follower) = cluster_in_racks(&env, &[("replica.selector.class", "")]).await;
        assert_eq!(count(&fetch(&cluster, leader, follower, 0).await), 1);
    });
}

#[test]
fn a_follower_returns_a_record_as_soon_as_it_is_committed() {
    sim::run(1, |env| async move {
        let settings = [("replica.fetch.wait.max.ms", "5000")];
        let (cluster, _, follower) = cluster_in_racks(&env, &settings).await;
        let producer = cluster.producer(&env.new_machine());
        assert_eq!(count(&fetch(&cluster, follower, follower, 0).await), 1);
        for offset in 1..5 {
            let began = env.now();
            let (data, ()) = tokio::join!(fetch(&cluster, follower, follower, offset), send(&producer, 0));
            assert_eq!(count(&data), 1);
            assert!(env.now() - began < Duration::from_secs(1), "the follower waited for its long poll");
        }
    });
}

#[test]
fn a_consumer_returns_to_the_leader_when_its_replica_falls_behind() {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let (cluster, leader, follower) = cluster_in_racks(&env, &[]).await;
            let consumer = consumer_in(&env, &cluster, follower);
            while poll(&consumer).await.0 == 0 {}
            let metrics = cluster.broker(follower).metrics().encode();
            assert!(!metrics.contains("fetched_bytes_total 0\n") && metrics.contains("fetched_bytes_total"));

            cluster.isolate(&env, follower);
            send(&cluster.producer(&env.new_machine()), 0).await;
            let received = timeout(Duration::from_secs(30), async { while poll(&consumer).await.0 == 0 {} });
            received.await.expect("the leader returns the record");
            assert_eq!(consumer.known_position(&TopicPartition::new(TOPIC, 0)), Some(2));
            assert_eq!(count(&fetch(&cluster, leader, follower, 1).await), 1);
        });
    }
}

#[test]
fn a_consumer_finds_a_replica_that_has_returned_since_it_read_the_metadata() {
    sim::run(1, |env| async move {
        let (cluster, _, follower) = cluster_in_racks(&env, &[]).await;
        cluster.isolate(&env, follower);
        tokio::time::sleep(Duration::from_secs(30)).await;
        let consumer = consumer_in(&env, &cluster, follower);
        while poll(&consumer).await.0 == 0 {}
        env.network().heal_all();
        tokio::time::sleep(Duration::from_secs(10)).await;
        send(&cluster.producer(&env.new_machine()), 0).await;
        let received = timeout(Duration::from_secs(10), async { while poll(&consumer).await.0 == 0 {} });
        received.await.expect("the follower returns the record");
    });
}
