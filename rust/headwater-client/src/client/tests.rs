//! Tests against a scripted broker that answers metadata requests, but not Produce requests.

use std::net::SocketAddr;

use headwater_env::sim;
use headwater_protocol::messages::produce::ProduceRequest;

use super::*;
use crate::fake::{FakeBroker, Fault, Script};

const LIMIT: Duration = Duration::from_secs(30);

fn start(env: sim::SimEnv) -> (Client, FakeBroker) {
    let script = Script { forever: Some(Fault::Silence), api_versions_max: 4, ..Script::default() };
    let broker = FakeBroker::start(&env, script);
    let bootstrap = Bootstrap::Memory(broker.network.clone());
    (Client::new(env.into(), bootstrap, ClientConfig::default()).unwrap(), broker)
}

#[test]
fn a_late_response_refreshes_the_metadata_and_keeps_fetched_topics() {
    sim::run(1, |env| async move {
        let (client, _broker) = start(env);
        let before = client.refresh_metadata(&["t"], LIMIT).await.unwrap().version;
        let to = Destination::Node(1);
        let timeout = Duration::from_secs(300);
        let late = client.call(&to, Lane::Group, i16::MAX, timeout, |_| ProduceRequest::default());
        assert!(tokio::time::timeout(Duration::from_secs(10), late).await.is_err());
        let image = client.metadata();
        assert!(image.version > before && image.topic("t").is_some());
    });
}

#[test]
fn a_controller_that_cannot_be_reached_is_replaced() {
    sim::run(2, |env| async move {
        let (client, broker) = start(env);
        // Nothing listens there.
        broker.script().moved_to = Some(2);
        client.refresh_metadata(&[], LIMIT).await.unwrap();
        broker.script().moved_to = None;
        let controller = Destination::Controller;
        let operation = || "connecting".to_owned();
        client.retrying(LIMIT, &operation, || client.connection(&controller, Lane::General)).await.unwrap();
    });
}

#[test]
fn connecting_ends_when_the_broker_is_not_in_refreshed_metadata() {
    sim::run(3, |env| async move {
        let (client, broker) = start(env);
        let _silent = broker.network.listen(2);
        let began = client.env().now();
        let error = client.connection(&Destination::Node(2), Lane::Group).await.err().unwrap();
        assert!(error.to_string().contains("not in the metadata"), "{error}");
        assert!(client.env().now() - began < Duration::from_secs(5));
    });
}

#[test]
fn a_connection_is_replaced_after_an_abandoned_request_has_timed_out() {
    sim::run(4, |env| async move {
        let (client, _broker) = start(env);
        let to = Destination::Node(1);
        let timeout = Duration::from_secs(10);
        let first = client.connection(&to, Lane::General).await.unwrap();
        drop(first.submit(&ProduceRequest::default(), 9, timeout).unwrap());
        tokio::time::sleep(timeout / 2).await;
        assert!(Arc::ptr_eq(&first, &client.connection(&to, Lane::General).await.unwrap()));
        tokio::time::sleep(timeout).await;
        let second = client.connection(&to, Lane::General).await.unwrap();
        assert!(!first.is_open() && second.is_open());
    });
}

/// Connects to the broker that a bootstrap server with the first id advertises, where one with the second id answers.
async fn connect_to_advertised(
    env: sim::SimEnv,
    cluster_ids: [Option<&'static str>; 2],
    script: fn() -> Script,
) -> Result<(), ClientError> {
    let machines = [env.new_machine(), env.new_machine()];
    let [bootstrap, advertised] = machines.each_ref().map(|machine| SocketAddr::new(machine.ip(), 9092));
    for (machine, cluster_id) in machines.into_iter().zip(cluster_ids) {
        let broker = FakeBroker::start(&env, Script { cluster_id, advertised: Some(advertised), ..script() });
        let address = SocketAddr::new(machine.ip(), 9092);
        broker.listen_at(machine.into(), address).await;
    }
    let client = Client::new(env.into(), Bootstrap::parse(&bootstrap.to_string())?, ClientConfig::default())?;
    let to = Destination::Node(1);
    let operation = || "connecting".to_owned();
    client.retrying(LIMIT, &operation, || client.connection(&to, Lane::General)).await.map(drop)
}

#[test]
fn clusters_are_distinguished_with_any_versions_and_without_ids() {
    let scripts: [fn() -> Script; 3] = [
        || Script { api_versions_max: 4, ..Script::default() },
        || Script { api_versions_max: 1, ..Script::default() },
        || Script { api_versions_max: 4, metadata_version_min: 9, ..Script::default() },
    ];
    for script in scripts {
        for ids in [[Some("a"), Some("a")], [None, None], [None, Some("")]] {
            sim::run(5, |env| connect_to_advertised(env, ids, script)).unwrap();
        }
        for ids in [[Some("a"), Some("b")], [None, Some("b")], [Some("a"), None]] {
            let error = sim::run(5, |env| connect_to_advertised(env, ids, script)).unwrap_err();
            let ClientError::WrongCluster(wrong) = error else { panic!("{error}") };
            assert_eq!([wrong.expected_id.as_deref(), wrong.found_id.as_deref()], ids);
        }
    }
}
