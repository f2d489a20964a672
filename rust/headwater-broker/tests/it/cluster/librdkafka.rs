//! The workarounds for librdkafka's transactions apply after a broker was fenced, and affect no other client.

use headwater_protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use headwater_protocol::messages::add_partitions_to_txn::AddPartitionsToTxnRequest;
use headwater_protocol::messages::api_versions::ApiVersionsRequest;
use headwater_protocol::messages::end_txn::EndTxnRequest;
use headwater_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};

use super::*;

const LIBRDKAFKA: &str = "confluent-kafka-python";
const JAVA: &str = "apache-kafka-java";

async fn connect(broker: &BrokerHandle, software: &str) -> Client {
    let mut client = Client::memory(broker).await;
    let request = ApiVersionsRequest {
        client_software_name: Str::from(software),
        client_software_version: Str::from("1"),
        ..ApiVersionsRequest::default()
    };
    assert_eq!(client.call(&request, 3).await.error_code, 0);
    client
}

async fn fence_last_broker(cluster: &mut Cluster) {
    cluster.kill(2).await;
    while cluster.broker(0).metadata().brokers.unfenced().count() == 3 {
        sleep(Duration::from_millis(10)).await;
    }
}

#[test]
fn only_its_producers_see_a_fenced_broker_and_only_for_one_session_timeout() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        fence_last_broker(&mut cluster).await;
        let listed = async |software: &str, topics: Option<Vec<MetadataRequestTopic>>| {
            let request = MetadataRequest { topics, ..Default::default() };
            let response = connect(cluster.broker(0), software).await.call(&request, 12).await;
            assert!(cluster.node_ids([0, 1]).contains(&response.controller_id));
            response.brokers.len()
        };
        let one = Some(vec![MetadataRequestTopic { name: Some(Str::from(TOPIC)), ..Default::default() }]);
        assert_eq!(listed(LIBRDKAFKA, one.clone()).await, 3);
        assert_eq!(listed(JAVA, one.clone()).await, 2);
        assert_eq!(listed(LIBRDKAFKA, None).await, 2);
        assert_eq!(listed(LIBRDKAFKA, Some(Vec::new())).await, 2);
        sleep(Duration::from_secs(8)).await;
        assert_eq!(listed(LIBRDKAFKA, one.clone()).await, 3);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(listed(LIBRDKAFKA, one).await, 2);
    });
}

/// Adds offsets to a transaction, and returns whether the broker closes the connection soon afterwards.
async fn is_disconnected(cluster: &Cluster, software: &str, ends: bool) -> bool {
    let mut client = connect(cluster.broker(0), software).await;
    client.call(&AddOffsetsToTxnRequest::default(), 0).await;
    client.call(&AddPartitionsToTxnRequest::default(), 0).await;
    if ends {
        client.call(&EndTxnRequest::default(), 0).await;
    }
    timeout(Duration::from_secs(4), client.is_closed()).await.is_ok()
}

#[test]
fn a_producer_that_is_silent_after_adding_offsets_is_disconnected() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::with(&env, 3, &[("offsets.topic.num.partitions", "1")]).await;
        assert!(!is_disconnected(&cluster, LIBRDKAFKA, false).await, "no broker has left");
        fence_last_broker(&mut cluster).await;
        assert!(!is_disconnected(&cluster, JAVA, false).await);
        assert!(!is_disconnected(&cluster, LIBRDKAFKA, true).await);
        assert!(is_disconnected(&cluster, LIBRDKAFKA, false).await);
    });
}
