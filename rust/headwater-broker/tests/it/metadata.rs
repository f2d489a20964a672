//! ApiVersions, Metadata and the requests that describe the cluster.

use headwater_protocol::messages::api_versions::ApiVersionsRequest;
use headwater_protocol::messages::describe_cluster::DescribeClusterRequest;
use headwater_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use headwater_protocol::messages::describe_producers::{
    DescribeProducersRequest, TopicRequest as ProducersTopic,
};
use headwater_protocol::messages::describe_topic_partitions::{DescribeTopicPartitionsRequest, TopicRequest};
use headwater_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use headwater_protocol::{ApiKey, ErrorCode, Str, Uuid};

use crate::support::*;

fn named(names: &[&str]) -> MetadataRequest {
    let topic = |name: &&str| MetadataRequestTopic {
        name: Some(Str::from(*name)),
        ..MetadataRequestTopic::default()
    };
    MetadataRequest {
        topics: Some(names.iter().map(topic).collect()),
        allow_auto_topic_creation: false,
        ..MetadataRequest::default()
    }
}

#[tokio::test]
async fn api_versions_supports_old_clients() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    for version in 0..=4 {
        let request = ApiVersionsRequest {
            client_software_name: Str::from("test"),
            client_software_version: Str::from("1.0"),
            ..ApiVersionsRequest::default()
        };
        let response = client.call(&request, version).await;
        let range = |key: ApiKey| {
            let api = response.api_keys.iter().find(|api| api.api_key == key as i16);
            api.map(|api| (api.min_version, api.max_version))
        };
        assert_eq!(range(ApiKey::Produce), Some((0, 13)), "librdkafka only compresses with this range");
        assert_eq!(range(ApiKey::Fetch), Some((4, 18)));
        assert_eq!(range(ApiKey::DescribeCluster), Some((0, 2)));
        assert_eq!(range(ApiKey::ApiVersions), Some((0, 5)));
        let features: Vec<(&str, i16)> = response
            .finalized_features
            .iter()
            .map(|feature| (&*feature.name, feature.max_version_level))
            .collect();
        let has_features = version >= 3;
        let finalized = [
            ("headwater.metadata.version", 5),
            ("group.version", 1),
            ("share.version", 2),
            ("transaction.version", 2),
        ];
        assert_eq!(features, if has_features { &finalized[..] } else { &[] });
        // librdkafka 2.0 rejects a response with features but without an epoch.
        assert_eq!(response.finalized_features_epoch >= 0, has_features);
    }
    let nameless = client.call(&ApiVersionsRequest::default(), 3).await;
    assert_eq!(ErrorCode::from_wire(nameless.error_code), ErrorCode::InvalidRequest);
}

#[tokio::test]
async fn every_version_of_metadata_contains_the_broker_and_the_topic() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 2, &[]).await;
    let address = server.broker.local_address().unwrap();
    for version in 0..=13 {
        let mut request = named(&["t"]);
        // Before version 4, clients cannot disable it.
        request.allow_auto_topic_creation = version < 4;
        let response = client.call(&request, version).await;
        let broker = &response.brokers[0];
        assert_eq!((broker.node_id, &*broker.host, broker.port), (1, "127.0.0.1", i32::from(address.port())));
        assert_eq!((response.topics[0].error_code, response.topics[0].partitions.len()), (0, 2));
        assert_eq!(response.topics[0].partitions[1].leader_id, 1);
        if version >= 1 {
            assert_eq!(response.controller_id, 1);
        }
        if version >= 2 {
            assert_eq!(response.cluster_id, Some(Str::from(server.broker.cluster_id().to_string())));
        }
        if version >= 10 {
            assert_ne!(response.topics[0].topic_id, Uuid::ZERO);
        }
    }
    let none = MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
    assert_eq!(client.call(&none, 0).await.topics.len(), 1, "in version 0 an empty list means all topics");
    assert_eq!(client.call(&none, 1).await.topics.len(), 0);
    assert_eq!(client.call(&all_topics(), 1).await.topics.len(), 1);
    let mut request = named(&["t"]);
    request.include_topic_authorized_operations = true;
    request.include_cluster_authorized_operations = true;
    let response = client.call(&request, 8).await;
    assert_eq!(
        (response.topics[0].topic_authorized_operations, response.cluster_authorized_operations),
        (3576, 8096)
    );
}

#[tokio::test]
async fn missing_topics_have_authorized_operations() {
    let server = Server::start().await;
    let mut client = server.memory().await;
    let mut request = named(&["missing", "bad name"]);
    for (is_requested, expected) in [(false, i32::MIN), (true, 3576)] {
        request.include_topic_authorized_operations = is_requested;
        let response = client.call(&request, 12).await;
        let operations = response.topics.iter().map(|topic| topic.topic_authorized_operations);
        assert_eq!(operations.collect::<Vec<_>>(), [expected; 2]);
    }
}

#[tokio::test]
async fn missing_topics_are_created_only_if_broker_and_client_allow_it() {
    let server = Server::with(&[("num.partitions", "3")]).await;
    let mut client = server.tcp().await;
    let code = |response: &headwater_protocol::messages::metadata::MetadataResponse| {
        ErrorCode::from_wire(response.topics[0].error_code)
    };
    assert_eq!(code(&client.call(&named(&["new"]), 12).await), ErrorCode::UnknownTopicOrPartition);
    assert_eq!(code(&client.call(&named(&["bad name"]), 12).await), ErrorCode::InvalidTopicException);
    let mut request = named(&["new"]);
    request.allow_auto_topic_creation = true;
    let response = client.call(&request, 12).await;
    assert_eq!((code(&response), response.topics[0].partitions.len()), (ErrorCode::None, 3));
    produce_ok(&mut client, "new", 2, batch(&["at once"])).await;
    let twice = client.call(&named(&["new", "missing", "new"]), 12).await;
    let names: Vec<&str> = twice.topics.iter().filter_map(|topic| topic.name.as_deref()).collect();
    assert_eq!(names, ["new", "missing"], "duplicates are answered once");
    let mut by_id = named(&[]);
    by_id.topics = Some(vec![MetadataRequestTopic { topic_id: Uuid::from_bytes([3; 16]), name: None }]);
    assert_eq!(code(&client.call(&by_id, 12).await), ErrorCode::UnknownTopicId);
    let topic_id = response.topics[0].topic_id;
    // The Java client sends an empty name in addition to the id.
    for name in [None, Some(Str::default())] {
        by_id.topics = Some(vec![MetadataRequestTopic { topic_id, name }]);
        let found = client.call(&by_id, 12).await;
        assert_eq!((code(&found), found.topics[0].name.as_deref()), (ErrorCode::None, Some("new")));
    }

    let strict = Server::with(&[("auto.create.topics.enable", "false")]).await;
    let mut client = strict.tcp().await;
    assert_eq!(code(&client.call(&request, 12).await), ErrorCode::UnknownTopicOrPartition);
}

#[tokio::test]
async fn the_cluster_its_directories_and_its_producers_are_described() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 2, &[]).await;
    produce_ok(&mut client, "t", 1, sequenced(42, 0, &["x", "y"])).await;
    let cluster = DescribeClusterRequest { endpoint_type: 1, ..DescribeClusterRequest::default() };
    for version in 0..=2 {
        let response = client.call(&cluster, version).await;
        assert_eq!((response.error_code, response.controller_id, response.brokers.len()), (0, 1, 1));
    }
    let controllers = DescribeClusterRequest { endpoint_type: 2, ..DescribeClusterRequest::default() };
    let rejected = client.call(&controllers, 1).await;
    assert_eq!(ErrorCode::from_wire(rejected.error_code), ErrorCode::MismatchedEndpointType);

    let everything = DescribeLogDirsRequest { topics: None };
    let directories = client.call(&everything, 4).await;
    let directory = &directories.results[0];
    assert!(0 < directory.usable_bytes && directory.usable_bytes <= directory.total_bytes, "{directory:?}");
    let topic = &directory.topics[0];
    assert_eq!((&*topic.name, topic.partitions.len()), ("t", 2));
    assert!(topic.partitions[1].partition_size > 0 && topic.partitions[0].partition_size == 0);

    let requested = ProducersTopic { name: Str::from("t"), partition_indexes: vec![0, 1, 2] };
    let producers = client.call(&DescribeProducersRequest { topics: vec![requested] }, 0).await;
    let partitions = &producers.topics[0].partitions;
    assert!(partitions[0].active_producers.is_empty());
    assert_eq!(
        (partitions[1].active_producers[0].producer_id, partitions[1].active_producers[0].last_sequence),
        (42, 1)
    );
    assert_eq!(ErrorCode::from_wire(partitions[2].error_code), ErrorCode::UnknownTopicOrPartition);
}

#[tokio::test]
async fn topic_partitions_are_returned_in_pages() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    for (name, partitions) in [("a", 3), ("b", 2)] {
        create_topic(&mut client, name, partitions, &[]).await;
    }
    let mut request = DescribeTopicPartitionsRequest { response_partition_limit: 2, ..Default::default() };
    let mut seen = Vec::new();
    loop {
        let response = client.call(&request, 0).await;
        for topic in &response.topics {
            let name = topic.name.clone().unwrap();
            seen.extend(
                topic.partitions.iter().map(|partition| format!("{name}-{}", partition.partition_index)),
            );
        }
        request.cursor = response.next_cursor;
        if request.cursor.is_none() {
            break;
        }
    }
    assert_eq!(seen, ["a-0", "a-1", "a-2", "b-0", "b-1"]);
    let mut missing = DescribeTopicPartitionsRequest { response_partition_limit: 10, ..Default::default() };
    missing.topics = vec![TopicRequest { name: Str::from("c") }];
    let response = client.call(&missing, 0).await;
    assert_eq!(ErrorCode::from_wire(response.topics[0].error_code), ErrorCode::UnknownTopicOrPartition);
    missing.topics = vec![TopicRequest { name: Str::from("bad name") }];
    let response = client.call(&missing, 0).await;
    assert_eq!(ErrorCode::from_wire(response.topics[0].error_code), ErrorCode::InvalidTopicException);
}
