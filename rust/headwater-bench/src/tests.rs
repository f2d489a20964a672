//! Runs the generator against a server that checks each request, and whose responses a test can change.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use headwater_protocol::ApiKey;
use headwater_protocol::messages::produce::{ProduceResponse, TopicProduceResponse};

use super::*;

/// Changes the response to the request with the given number, counted over all connections.
type Fault = fn(i64, &mut Vec<PartitionProduceResponse>);

/// Sends 100 requests of 3 batches with 4 records. Returns the report and the number of requests that arrived.
fn run_with(fault: Fault) -> Result<(serde_json::Value, i64)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let arguments = format!(
        "load {} topic --connections 2 --partitions 3 --batch-records 4 --record-bytes 10 --requests 100 --seconds 1000",
        listener.local_addr()?
    );
    let received = Arc::new(AtomicI64::new(0));
    let counter = Arc::clone(&received);
    std::thread::spawn(move || {
        for client in listener.incoming().take(2) {
            let counter = Arc::clone(&counter);
            std::thread::spawn(move || serve(client?, &counter, fault));
        }
    });
    let report = run(&Options::try_parse_from(arguments.split(' '))?)?;
    Ok((report, received.load(Ordering::SeqCst)))
}

fn serve(mut client: TcpStream, received: &AtomicI64, fault: Fault) -> Result<()> {
    client.set_nodelay(true)?;
    loop {
        let (header, request) = frame::decode_request::<ProduceRequest>(read_frame(&mut client, 1 << 20)?)?;
        assert_eq!((request.acks, request.topic_data[0].name.as_str()), (-1, "topic"));
        let number = received.fetch_add(1, Ordering::SeqCst);
        let mut partition_responses = Vec::new();
        for data in &request.topic_data[0].partition_data {
            let records = data.records.as_deref().unwrap();
            let batch = headwater_record::BatchView::new(records)?;
            batch.verify_crc()?;
            assert_eq!(batch.header().record_count, 4);
            let base_offset = number * 4;
            partition_responses.push(PartitionProduceResponse {
                index: data.index,
                base_offset,
                ..Default::default()
            });
        }
        fault(number, &mut partition_responses);
        let responses = vec![TopicProduceResponse { partition_responses, ..Default::default() }];
        let response = ProduceResponse { responses, ..Default::default() };
        let body =
            frame::encode_response(&response, ApiKey::Produce, header.api_version, header.correlation_id)?
                .into_bytes();
        client.write_all(&[&frame::length_prefix(body.len())?[..], &body].concat())?;
    }
}

fn error_with(fault: Fault) -> String {
    run_with(fault).unwrap_err().to_string()
}

#[test]
fn reports_the_acknowledged_requests_without_the_first_of_each_connection() {
    let (report, received) = run_with(|_, _| {}).unwrap();
    assert_eq!((&report["requests"], &report["records"], received), (&100.into(), &1200.into(), 102));
    assert!(report["latency_median_ms"].as_f64().unwrap() <= report["latency_99th_ms"].as_f64().unwrap());
}

#[test]
fn waits_for_the_leaders_of_a_new_topic() {
    let (report, received) = run_with(|number, partitions| {
        if number < 2 {
            partitions[1].error_code = ErrorCode::NotLeaderOrFollower.code();
        }
    })
    .unwrap();
    assert_eq!((&report["requests"], received), (&100.into(), 104));
}

#[test]
fn fails_on_an_error_in_the_first_response() {
    let error = error_with(|_, partitions| partitions[0].error_code = ErrorCode::MessageTooLarge.code());
    assert!(error.starts_with("partition 0: MESSAGE_TOO_LARGE"), "{error}");
}

#[test]
fn fails_on_an_error_in_the_last_response_even_if_it_is_retriable() {
    let error = error_with(|number, partitions| {
        if number == 101 {
            partitions[2].error_code = ErrorCode::NotEnoughReplicas.code();
        }
    });
    assert!(error.starts_with("partition 2: NOT_ENOUGH_REPLICAS"), "{error}");
}

#[test]
fn fails_if_a_response_lacks_a_partition() {
    let error = error_with(|number, partitions| partitions.truncate(if number == 50 { 2 } else { 3 }));
    assert_eq!(error, "a response does not list the 3 partitions of its request");
}

#[test]
fn fails_if_a_batch_was_acknowledged_but_not_appended() {
    let error =
        error_with(|number, partitions| partitions[1].base_offset -= if number >= 50 { 4 } else { 0 });
    assert_eq!(error, "partition 1: batches of 4 records got the offsets 196 and 196");
}

#[test]
fn a_request_has_the_partitions_of_one_leader_or_a_single_partition() {
    let groups_of = |arguments: &str| {
        let options = Options::try_parse_from(arguments.split(' ')).unwrap();
        let show = |group: &Group<'_>| format!("{} {:?}", group.leader, group.partitions);
        groups(&options).unwrap().iter().map(show).collect::<Vec<_>>()
    };
    assert_eq!(groups_of("load a topic --partitions 3"), ["a [0, 1, 2]"]);
    assert_eq!(groups_of("load a,b,a topic --partitions 3"), ["a [0, 2]", "b [1]"]);
    assert_eq!(groups_of("load a,b,a topic --partitions 3 --separate"), ["a [0]", "a [2]", "b [1]"]);
}
