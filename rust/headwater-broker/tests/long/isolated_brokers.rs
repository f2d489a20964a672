//! A broker that clients can reach, but that is cut off from the other nodes. Its metadata still names it as leader.

use std::net::SocketAddr;

use headwater_protocol::messages::api_versions::ApiVersionsRequest;
use headwater_protocol::messages::peer::PeerRequest;

use super::traffic::{new_consumer, poll, send};
use super::*;

/// Longer than the longest pause between two disconnections.
const DISCONNECTED_WITHIN: Duration = Duration::from_secs(35);

/// Isolates the leader of a partition, waits for a long time, and returns its machine.
async fn isolate_leader(env: &SimEnv, cluster: &Cluster) -> usize {
    cluster.create_topic().await;
    let leader = cluster.wait_for_leader(0).await;
    cluster.isolate(env, leader);
    sleep(Duration::from_secs(120)).await;
    leader
}

async fn connect(env: &SimEnv, cluster: &Cluster, index: usize) -> Client {
    Client::simulated(env, SocketAddr::new(cluster.machines[index].env.ip(), PORT)).await
}

async fn is_served(client: &mut Client) -> bool {
    client.try_call(&ApiVersionsRequest::default(), 0).await.is_some()
}

/// Sends the greeting of another node. Returns whether the broker answers it.
async fn is_served_as_node(client: &mut Client) -> bool {
    client.try_call(&PeerRequest { node_id: -1, kind: HELLO, ..Default::default() }, 0).await.is_some()
}

#[test]
fn an_isolated_leader_keeps_sending_clients_to_other_brokers() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        let leader = isolate_leader(&env, &cluster).await;
        let machine = env.new_machine();
        for _ in 0..3 {
            let mut client = connect(&machine, &cluster, leader).await;
            assert_eq!(timeout(DISCONNECTED_WITHIN, client.is_closed()).await, Ok(true));
            // A client that could reconnect at once might request its metadata here again.
            assert!(!is_served(&mut connect(&machine, &cluster, leader).await).await);
            // The other brokers may all have failed, so this one serves clients most of the time.
            sleep(Duration::from_secs(2)).await;
            assert!(is_served(&mut connect(&machine, &cluster, leader).await).await);
        }
    });
}

/// Otherwise the disconnections would delay the return of the broker to the metadata quorum.
#[test]
fn an_isolated_leader_does_not_disconnect_other_nodes() {
    sim::run(2, |env| async move {
        let cluster = Cluster::found(&env).await;
        let leader = isolate_leader(&env, &cluster).await;
        let machine = env.new_machine();
        let mut node = connect(&machine, &cluster, leader).await;
        assert!(is_served_as_node(&mut node).await);

        let mut client = connect(&machine, &cluster, leader).await;
        assert_eq!(timeout(DISCONNECTED_WITHIN, client.is_closed()).await, Ok(true));
        assert!(is_served_as_node(&mut node).await);
        assert!(is_served_as_node(&mut connect(&machine, &cluster, leader).await).await);
    });
}

/// The former leader does not have the records before the committed offset, and would report them as truncated.
#[test]
fn a_consumer_with_outdated_metadata_keeps_its_committed_offset() {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let cluster = Cluster::found(&env).await;
            cluster.create_topic().await;
            let machine = env.new_machine();
            let consumer = |address: &str| {
                let consumer = new_consumer(address, &machine);
                consumer.assign(&[TopicPartition::new(TOPIC, 0)]).unwrap();
                consumer
            };
            let producer = cluster.producer(&machine);
            let first = consumer(&cluster.addresses);
            send(&producer, 0).await;
            while poll(&first).await.0 == 0 {}

            let former = cluster.wait_for_leader(0).await;
            cluster.isolate(&env, former);
            send(&producer, 0).await;
            while poll(&first).await.0 == 0 {}
            first.commit().await.unwrap();

            let second = consumer(&format!("{}:{PORT}", cluster.machines[former].env.ip()));
            send(&producer, 0).await;
            let mut count = 0;
            while second.known_position(&TopicPartition::new(TOPIC, 0)) != Some(3) {
                count += poll(&second).await.0;
            }
            assert_eq!(count, 1);
        });
    }
}
