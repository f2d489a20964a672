//! Requests that arrive while a node starts.

use std::net::SocketAddr;

use headwater_broker::StartError;
use headwater_env::TaskHandle;
use headwater_env::net::Connection;
use headwater_protocol::messages::api_versions::ApiVersionsRequest;
use headwater_protocol::messages::create_topics::CreatableReplicaAssignment;
use headwater_protocol::messages::metadata::MetadataRequest;

use super::*;

type Starting = TaskHandle<Result<BrokerHandle, StartError>>;

pub(super) fn begin_start(cluster: &Cluster, index: usize) -> Starting {
    let env = cluster.machines[index].env.clone();
    env.spawn(
        "starts a broker",
        Broker::start(env.clone().into(), cluster.config(index), Some(MemoryNetwork::new())),
    )
}

/// Connects as soon as the port of a node is open.
async fn connect_early(env: &SimEnv, cluster: &Cluster, index: usize) -> Client {
    let machine = env.new_machine();
    let ip = cluster.machines[index].env.ip();
    while !matches!(machine.connect(&ip.to_string(), PORT).await, Ok(Connection::Memory(_))) {}
    Client::simulated(&machine, SocketAddr::new(ip, PORT)).await
}

#[test]
fn a_single_node_answers_a_request_that_came_during_its_start() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::around_first(&env, 1);
        cluster.addresses.clear();
        for _ in 0..2 {
            cluster.machines[0].env.set_blocking_delay_max(200);
            let starting = begin_start(&cluster, 0);
            let mut client = connect_early(&env, &cluster, 0).await;
            let ids =
                [client.send(&ApiVersionsRequest::default(), 0).await, client.send(&all_topics(), 12).await];
            assert_eq!(client.receive::<ApiVersionsRequest>(0).await.0, ids[0]);
            let (id, metadata) = client.receive::<MetadataRequest>(12).await;
            assert_eq!((id, metadata.brokers.len()), (ids[1], 1));
            cluster.machines[0].broker = Some(starting.await.unwrap().unwrap());
            cluster.kill(0).await;
        }
    });
}

#[test]
fn a_request_waits_for_the_other_nodes_before_and_after_joining() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::around_first(&env, 3);
        let addresses: Vec<_> =
            cluster.machines.iter().map(|machine| format!("{}:{PORT}", machine.env.ip())).collect();
        cluster.addresses = addresses.join(",");
        for _ in 0..2 {
            let starting = begin_start(&cluster, 1);
            let mut client = connect_early(&env, &cluster, 1).await;
            client.send(&all_topics(), 12).await;
            assert!(
                timeout(Duration::from_secs(15), client.receive_frame()).await.is_err(),
                "it must be held"
            );
            cluster.start(&[0, 2]).await;
            assert!(!client.receive::<MetadataRequest>(12).await.1.brokers.is_empty());
            cluster.machines[1].broker = Some(starting.await.unwrap().unwrap());
            for index in 0..3 {
                cluster.kill(index).await;
            }
        }
    });
}

#[test]
fn a_node_that_cannot_start_holds_requests_for_a_limited_time() {
    sim::run(1, |env| async move {
        let cluster = Cluster::around_first(&env, 2);
        let _starting = begin_start(&cluster, 1);
        for seconds_max in [31, 6] {
            let mut client = connect_early(&env, &cluster, 1).await;
            client.send(&all_topics(), 12).await;
            assert_eq!(timeout(Duration::from_secs(seconds_max), client.is_closed()).await, Ok(true));
        }
    });
}

#[test]
fn a_node_that_recovers_its_logs_sends_clients_to_the_others() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        cluster.kill(2).await;
        // It must create many logs, on a slow disk.
        for number in 0..100 {
            let mut request = topic_request(&format!("more-{number}"), 1, &[]);
            request.topics[0].num_partitions = -1;
            request.topics[0].replication_factor = -1;
            request.topics[0].assignments =
                vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![1, 2, 3] }];
            let response = Client::memory(cluster.broker(0)).await.call(&request, 7).await;
            assert_eq!(response.topics[0].error_code, 0, "{response:?}");
        }
        cluster.machines[2].env.set_blocking_delay_max(600);
        let _starting = begin_start(&cluster, 2);
        let metadata = connect_early(&env, &cluster, 2).await.call(&all_topics(), 12).await;
        assert_eq!(metadata.topics.len(), 101);
        let headline = super::verdict::health(&env, &cluster.addresses).await.headline();
        assert!(headline.contains("is starting (waiting for the logs in /data"), "{headline}");
    });
}
