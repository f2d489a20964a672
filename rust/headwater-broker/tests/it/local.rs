//! Local reads: clients on the same machine read segment files through a file descriptor.

use std::time::Duration;

use headwater_client::{Bootstrap, Consumer, ConsumerConfig, PollLimits};
use headwater_env::Env;
use headwater_env::sim::until;
use headwater_protocol::Str;
use headwater_protocol::messages::api_versions::ApiVersionsRequest;
use headwater_record::TopicPartition;

use crate::client::Client;
use crate::support::*;

const TIMEOUT: Duration = Duration::from_secs(60);

fn consumer(server: &Server, settings: &[(&str, &str)]) -> Consumer {
    let address = server.broker.local_address().unwrap().to_string();
    let config = ConsumerConfig::from_pairs(settings.iter().copied()).unwrap();
    Consumer::new(Env::real(), Bootstrap::parse(&address).unwrap(), config).unwrap()
}

/// Reads `count` values from the beginning of partition 0 of `t`.
async fn read(consumer: &Consumer, count: usize) -> Vec<String> {
    let partition = TopicPartition::new("t", 0);
    consumer.assign(std::slice::from_ref(&partition)).unwrap();
    consumer.seek(&partition, 0).unwrap();
    let mut values = Vec::new();
    while values.len() < count {
        let polled =
            consumer.poll(PollLimits { records: usize::MAX, bytes: usize::MAX }, TIMEOUT).await.unwrap();
        assert!(!polled.is_empty(), "{} of {count}", values.len());
        for fetched in &polled.partitions {
            let mut records = fetched.records();
            while let Some(record) = records.next_record().unwrap() {
                values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
            }
        }
    }
    values
}

/// Fills `t` with batches from a few bytes to several hundred kilobytes, and returns their values.
async fn fill(server: &Server) -> Vec<String> {
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[("segment.bytes", "1048576")]).await;
    let mut values = Vec::new();
    for (number, size) in (0..).zip([1, 500_000, 31_000, 33_000, 700_000, 10, 400_000, 20]) {
        let value = format!("{number}{}", "v".repeat(size));
        produce_ok(&mut client, "t", 0, batch(&[&value])).await;
        values.push(value);
    }
    values
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn consumers_on_the_same_machine_read_segment_files_directly() {
    let server = Server::start().await;
    let values = fill(&server).await;
    let metrics = server.broker.metrics();

    assert!(read(&consumer(&server, &[]), values.len()).await == values);
    let direct_bytes = metrics.direct_read_bytes();
    assert!(direct_bytes > 1_600_000, "{direct_bytes}");
    assert_eq!(metrics.sendfile_bytes(), 0);

    let over_tcp = consumer(&server, &[("headwater.local.reads", "false")]);
    assert!(read(&over_tcp, values.len()).await == values);
    assert_eq!(metrics.direct_read_bytes(), direct_bytes);
    wait_until_sent(&server, direct_bytes).await;
}

/// Waits until the broker has counted `bytes` as sent. The consumer may receive the last ones earlier.
async fn wait_until_sent(server: &Server, bytes: u64) {
    until("sendfile has sent the bytes", async || server.broker.metrics().sendfile_bytes() >= bytes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_local_reads_the_broker_uses_sendfile() {
    let server = Server::with(&[("headwater.local.reads.enable", "false")]).await;
    let values = fill(&server).await;
    assert!(read(&consumer(&server, &[]), values.len()).await == values);
    assert_eq!(server.broker.metrics().direct_read_bytes(), 0);
    wait_until_sent(&server, 1_600_001).await;
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_passed_range_is_readable_after_its_segment_is_deleted() {
    use headwater_protocol::messages::delete_records::{
        DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
    };
    let server = Server::start().await;
    let values = fill(&server).await;
    // Prefetches at most one range, so the rest is fetched after the deletion.
    let consumer =
        consumer(&server, &[("headwater.queued.bytes.max", "1"), ("auto.offset.reset", "earliest")]);
    assert!(read(&consumer, 1).await[0] == values[0]);
    let mut client = server.tcp().await;
    let partition = DeleteRecordsPartition { partition_index: 0, offset: 6 };
    let topic = DeleteRecordsTopic { name: "t".into(), partitions: vec![partition] };
    let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 5000 };
    assert_eq!(client.call(&request, 2).await.topics[0].partitions[0].error_code, 0);
    let limits = PollLimits { records: usize::MAX, bytes: usize::MAX };
    let mut rest = Vec::new();
    while rest.last() != Some(&7) {
        let polled = consumer.poll(limits, TIMEOUT).await.unwrap();
        assert!(!polled.is_empty(), "{rest:?}");
        for fetched in &polled.partitions {
            let mut records = fetched.records();
            while let Some(record) = records.next_record().unwrap() {
                assert!(record.value.unwrap() == values[record.offset as usize].as_bytes());
                rest.push(record.offset);
            }
        }
    }
    assert!(rest.is_sorted() && rest.ends_with(&[6, 7]), "{rest:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_headwater_clients_over_tcp_get_the_local_socket() {
    let server = Server::start().await;
    let local_name = async |mut client: Client, name: &'static str| {
        let request = ApiVersionsRequest {
            client_software_name: Str::from_static(name),
            client_software_version: Str::from_static("1"),
            ..ApiVersionsRequest::default()
        };
        client.call(&request, 4).await.local_name
    };
    assert_eq!(local_name(server.tcp().await, "headwater").await.is_some(), cfg!(target_os = "linux"));
    assert_eq!(local_name(server.tcp().await, "apache-kafka-java").await, None);
    assert_eq!(local_name(server.memory().await, "headwater").await, None);
}
