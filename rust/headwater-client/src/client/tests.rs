//! Tests against a scripted broker that answers metadata requests, but not Produce requests.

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
        let (to, timeout) = (Destination::Node(1), Duration::from_secs(300));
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
        let (to, timeout) = (Destination::Node(1), Duration::from_secs(10));
        let first = client.connection(&to, Lane::General).await.unwrap();
        drop(first.submit(&ProduceRequest::default(), 9, timeout).unwrap());
        tokio::time::sleep(timeout / 2).await;
        assert!(Arc::ptr_eq(&first, &client.connection(&to, Lane::General).await.unwrap()));
        tokio::time::sleep(timeout).await;
        let second = client.connection(&to, Lane::General).await.unwrap();
        assert!(!first.is_open() && second.is_open());
    });
}
