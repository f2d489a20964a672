//! Connections: limits, idle timeouts, stopping, and several brokers in one process.

use std::time::Duration;

use headwater_broker::{Broker, BrokerConfig, Listener, StartError};
use headwater_env::net::MemoryNetwork;
use headwater_env::sim::until;
use headwater_env::{Env, sim};
use headwater_protocol::Str;
use headwater_protocol::messages::api_versions::ApiVersionsRequest;
use headwater_protocol::messages::fetch::FetchRequest;
use headwater_protocol::messages::produce::ProduceRequest;

use crate::client::Client;
use crate::support::*;

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn idle_connections_are_closed_except_during_a_long_poll() {
    sim::run(1, |env| async move {
        let broker = start_simulated(&env, &[("connections.max.idle.ms", "10000")]).await;
        let mut waiting = Client::memory(&broker).await;
        create_topic(&mut waiting, "t", 1, &[]).await;
        waiting.send(&FetchRequest { max_wait_ms: 30_000, ..fetch_request("t", 0, 0) }, FETCH).await;
        let mut idle = Client::memory(&broker).await;
        assert!(tokio::time::timeout(TIMEOUT, idle.is_closed()).await.unwrap());
        let answered = tokio::time::timeout(TIMEOUT, waiting.receive::<FetchRequest>(FETCH)).await;
        assert!(answered.is_ok(), "a connection with a long poll is not idle");
    });
}

#[tokio::test]
async fn connections_above_the_limit_are_closed_at_once() {
    let server = Server::with(&[("max.connections", "1")]).await;
    let mut first = server.tcp().await;
    first.call(&ApiVersionsRequest::default(), 0).await;
    assert!(server.tcp().await.is_closed().await);
    first.call(&ApiVersionsRequest::default(), 0).await;
    drop(first);
    let again = async {
        loop {
            let mut next = server.tcp().await;
            next.send(&ApiVersionsRequest::default(), 0).await;
            if next.receive_frame().await.is_some() {
                return;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, again).await.expect("closing a connection did not make room for another");
}

#[tokio::test]
async fn requests_above_the_limits_wait_and_are_answered() {
    let server = Server::with(&[("headwater.connection.requests.max", "2")]).await;
    for mut client in [server.tcp().await, server.memory().await] {
        if server.broker.topics().is_empty() {
            create_topic(&mut client, "t", 1, &[]).await;
        }
        let value = "v".repeat(10_000);
        for _ in 0..20 {
            client.send(&produce_request("t", 0, batch(&[&value]), -1), PRODUCE).await;
        }
        for _ in 0..20 {
            let (_, response) = client.receive::<ProduceRequest>(PRODUCE).await;
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    }
    assert_eq!(read_all(&mut server.tcp().await, "t", 0).await.len(), 40);
}

#[tokio::test]
async fn long_polls_do_not_occupy_the_memory_for_requests() {
    let server = Server::with(&[("headwater.memory.bytes", "268435456")]).await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[]).await;
    let mut waiting = server.tcp().await;
    let request = FetchRequest {
        max_wait_ms: i32::MAX,
        cluster_id: Some(Str::from("c".repeat(30_000))),
        ..fetch_request("t", 0, 0)
    };
    // Together they exceed the user's share of 12 MiB.
    for _ in 0..450 {
        waiting.send(&request, FETCH).await;
    }
    let value = "v".repeat(1_000_000);
    let produced = produce_ok(&mut client, "t", 0, batch(&[&value]));
    tokio::time::timeout(TIMEOUT, produced).await.expect("waiting requests keep their memory");
}

#[tokio::test]
async fn disconnecting_ends_pending_requests() {
    let server = Server::start().await;
    let mut admin = server.tcp().await;
    create_topic(&mut admin, "t", 1, &[]).await;
    for _ in 0..20 {
        let mut client = server.tcp().await;
        let mut request = fetch_request("t", 0, 0);
        request.max_wait_ms = 600_000;
        client.send(&request, FETCH).await;
        drop(client);
    }
    until("the connections end", async || server.broker.metrics().connections() <= 1).await;
}

#[tokio::test]
async fn stopping_closes_connections_and_unlocks_the_directory() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[]).await;
    let mut request = fetch_request("t", 0, 0);
    request.max_wait_ms = 600_000;
    client.send(&request, FETCH).await;
    let second = Broker::start(Env::real(), BrokerConfig::new(server.directory.path()), None).await;
    assert!(matches!(second, Err(StartError::Directory(_))), "the directory must be locked");
    tokio::time::timeout(TIMEOUT, server.broker.stop()).await.expect("the stop timed out").unwrap();
    server.broker.stop().await.unwrap();
    assert!(client.receive_frame().await.is_none());
    let again = start_in(&server.directory, &[]).await;
    assert_eq!(again.topics(), ["t"]);
    again.stop().await.unwrap();
}

/// The lines of Kafka's sample `server.properties` that concern clusters and listeners, with a free port.
#[tokio::test]
async fn the_sample_configuration_of_kafka_starts_a_single_node() {
    let pairs = [
        ("process.roles", "broker,controller"),
        ("node.id", "1"),
        ("controller.quorum.bootstrap.servers", "localhost:9093"),
        ("listeners", "PLAINTEXT://:0,CONTROLLER://:9093"),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("advertised.listeners", "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093"),
        ("controller.listener.names", "CONTROLLER"),
        (
            "listener.security.protocol.map",
            "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
        ),
    ];
    let directory = tempfile::tempdir().unwrap();
    let (config, _) = BrokerConfig::from_properties(Some(directory.path().to_owned()), pairs).unwrap();
    let starting = Broker::start(Env::real(), config, None);
    let broker = tokio::time::timeout(TIMEOUT, starting).await.expect("the node waits for others").unwrap();
    broker.stop().await.unwrap();
}

#[tokio::test]
async fn an_address_in_use_is_reported_and_the_directory_is_unlocked() {
    let server = Server::start().await;
    let taken = server.broker.local_address().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut config = BrokerConfig::new(directory.path());
    config.listen(vec![Listener::plaintext("127.0.0.1", taken.port())]);
    let error = match Broker::start(Env::real(), config, None).await {
        Err(error) => error.to_string(),
        Ok(_) => panic!("the port must be in use"),
    };
    assert!(error.contains(&taken.to_string()), "{error}");
    start_in(&directory, &[]).await.stop().await.unwrap();
}

#[tokio::test]
async fn several_brokers_run_in_one_process() {
    let network = MemoryNetwork::new();
    let mut brokers = Vec::new();
    for id in 1..=3 {
        let directory = tempfile::tempdir().unwrap();
        let mut config = BrokerConfig::new(directory.path());
        config.set("node.id", &id.to_string()).unwrap();
        config.listen(Vec::new());
        brokers.push((Broker::start(Env::real(), config, Some(network.clone())).await.unwrap(), directory));
    }
    for (broker, _) in &brokers {
        assert_eq!(broker.local_address(), None);
        let mut client = Client::memory(broker).await;
        create_topic(&mut client, &format!("topic-{}", broker.node_id()), 1, &[]).await;
    }
    for (broker, _) in &brokers {
        assert_eq!(broker.topics(), [format!("topic-{}", broker.node_id())]);
        let counted = "headwater_requests_total{api=\"CreateTopics\",version=\"7\"} 1";
        assert!(broker.metrics().encode().contains(counted), "each broker has its own metrics");
        broker.stop().await.unwrap();
    }
    assert!(network.nodes().is_empty());
}

#[test]
fn a_restarted_broker_serves_quickly() {
    sim::run(1, |env| async move {
        start_simulated(&env, &[]).await.stop().await.unwrap();
        let started = tokio::time::timeout(Duration::from_secs(2), async {
            let broker = start_simulated(&env, &[]).await;
            Client::memory(&broker).await.call(&ApiVersionsRequest::default(), 0).await;
            broker
        });
        started.await.expect("the start took more than two simulated seconds").stop().await.unwrap();
    });
}

#[tokio::test]
async fn clients_get_a_host_that_they_can_reach() {
    let everywhere = Server::with(&[("listeners", "PLAINTEXT://:0")]).await;
    let port = everywhere.broker.local_address().unwrap().port();
    let mut client = Client::tcp(([127, 0, 0, 1], port).into()).await;
    let broker = client.call(&all_topics(), 12).await.brokers.remove(0);
    assert_eq!((&*broker.host, broker.port), ("127.0.0.1", i32::from(port)), "the address it connected to");

    let named = Server::with(&[
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("advertised.listeners", "PLAINTEXT://events.example:9999"),
    ])
    .await;
    let broker = named.tcp().await.call(&all_topics(), 12).await.brokers.remove(0);
    assert_eq!((&*broker.host, broker.port), ("events.example", 9999));
}
