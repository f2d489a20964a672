//! Invalid requests: the client gets an error or is disconnected, and other clients are not affected.

use headwater_protocol::messages::api_versions::ApiVersionsRequest;
use headwater_protocol::messages::create_topics::CreatableTopic;
use headwater_protocol::messages::find_coordinator::FindCoordinatorRequest;
use headwater_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use headwater_protocol::messages::produce::ProduceRequest;
use headwater_protocol::{ErrorCode, Reader, Str};
use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::client::Client;
use crate::support::*;

/// A header of version 1: key, version, correlation id 7 and a null client id.
fn header(key: i16, version: i16) -> Vec<u8> {
    [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0, 0, 0, 7, 0xff, 0xff]].concat()
}

#[tokio::test]
async fn invalid_lengths_close_only_their_own_connection() {
    let server = Server::start().await;
    let mut witness = server.tcp().await;
    create_topic(&mut witness, "t", 1, &[]).await;
    for prefix in [0x7fff_ffff_u32, 0x8000_0000, 0xffff_ffff, 100 * 1024 * 1024 + 1] {
        let mut offender = server.tcp().await;
        offender.send_bytes(&prefix.to_be_bytes()).await;
        assert!(offender.is_closed().await, "{prefix:x}");
        produce_ok(&mut witness, "t", 0, batch(&["still here"])).await;
    }
    assert_eq!(read_all(&mut witness, "t", 0).await.len(), 4);
}

#[tokio::test]
async fn unknown_apis_and_versions_close_the_connection_except_for_api_versions() {
    let server = Server::start().await;
    for frame in [
        header(-1, 0),
        header(9999, 0),
        header(i16::MAX, i16::MAX),
        header(1, 3),
        header(1, 99),
        header(3, -1),
        // An API between brokers.
        header(4, 0),
        // An API for clients that Headwater does not offer: `PushTelemetry`.
        header(72, 0),
        vec![0, 1],
        vec![],
    ] {
        for mut client in [server.tcp().await, server.memory().await] {
            client.send_frame(frame.clone().into()).await;
            assert!(client.is_closed().await, "{frame:?}");
        }
    }
    let mut client = server.tcp().await;
    // Such a new version has a header with tagged fields.
    client.send_frame([header(18, 99), vec![0]].concat().into()).await;
    let answer = client.receive_frame().await.unwrap();
    let mut reader = Reader::new(answer);
    assert_eq!(reader.int32(), Ok(7));
    assert_eq!(reader.int16(), Ok(ErrorCode::UnsupportedVersion.code()));
    assert_eq!(
        (reader.int32(), reader.int16(), reader.int16(), reader.int16()),
        (Ok(1), Ok(18), Ok(0), Ok(5))
    );
    assert_eq!(reader.remaining(), 0);
    let response = client.call(&ApiVersionsRequest::default(), 0).await;
    assert_eq!(response.error_code, 0, "the connection stays open");
}

#[tokio::test]
async fn a_request_with_too_many_elements_closes_the_connection() {
    let server = Server::start().await;
    let request =
        FindCoordinatorRequest { coordinator_keys: vec!["key".into(); 300_000], ..Default::default() };
    assert!(server.memory().await.try_call(&request, 4).await.is_none());
}

#[tokio::test]
async fn truncated_requests_close_the_connection() {
    let server = Server::start().await;
    let whole = {
        let request = produce_request("t", 0, batch(&["x"]), -1);
        headwater_protocol::frame::encode_request(&request, PRODUCE, 1, None).unwrap().into_bytes()
    };
    for length in (10..whole.len()).step_by(7) {
        let mut client = server.memory().await;
        client.send_frame(whole.slice(..length)).await;
        assert!(client.is_closed().await, "{length} of {}", whole.len());
    }
    // An incomplete frame does not affect other clients.
    let mut client = server.tcp().await;
    client.send_bytes(&[0, 0, 1, 0, 1, 2, 3]).await;
    drop(client);
    let mut witness = server.tcp().await;
    create_topic(&mut witness, "t", 1, &[]).await;
}

#[tokio::test]
async fn forged_array_lengths_do_not_allocate() {
    let server = Server::start().await;
    for (key, version) in
        [(0_i16, 3_i16), (1, 4), (3, 1), (19, 2), (20, 1), (32, 1), (44, 0), (2, 1), (21, 0)]
    {
        for count in [[0x7f, 0xff, 0xff, 0xff], [0x80, 0, 0, 0]] {
            let mut frame = header(key, version);
            frame.extend(std::iter::repeat_n(count, 10).flatten());
            let mut client = server.memory().await;
            client.send_frame(frame.into()).await;
            assert!(client.is_closed().await, "{key} {version}");
        }
    }
    server.memory().await.call(&ApiVersionsRequest::default(), 0).await;
}

/// Kafka makes an exception for this client id. Coordinators could not read the record.
#[tokio::test]
async fn no_client_id_allows_writes_to_internal_topics() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "__consumer_offsets", 1, &[]).await;
    let request = produce_request("__consumer_offsets", 0, batch(&["x"]), -1);
    let client_id = Some("__admin_client".into());
    let encoded = headwater_protocol::frame::encode_request(&request, PRODUCE, 1, client_id).unwrap();
    client.send_frame(encoded.into_bytes()).await;
    let (_, response) = client.receive::<ProduceRequest>(PRODUCE).await;
    let code = response.responses[0].partition_responses[0].error_code;
    assert_eq!(ErrorCode::from_wire(code), ErrorCode::InvalidTopicException);
}

#[tokio::test]
async fn offsets_of_a_repeated_partition_are_returned_once() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[]).await;
    client.call(&FindCoordinatorRequest { key: "g".into(), ..Default::default() }, 3).await;
    let repeated = OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0; 1000] };
    let request = OffsetFetchRequest {
        group_id: "g".into(),
        topics: Some(vec![repeated.clone(), repeated]),
        ..Default::default()
    };
    let response = client.call(&request, 7).await;
    assert_eq!(response.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>(), 1);
}

/// A small request can have a large response. Many such requests arrive in one read.
#[tokio::test]
async fn a_client_that_reads_no_responses_cannot_accumulate_them() {
    const REQUESTS: usize = 128;
    let server = Server::with(&[("headwater.connection.bytes.max", "1048576")]).await;
    let mut client = server.tcp().await;
    let mut topics = topic_request("", 1, &[]);
    let topic = topics.topics.remove(0);
    topics.topics = (0..300)
        .map(|index| CreatableTopic { name: Str::from(format!("{index:0>249}")), ..topic.clone() })
        .collect();
    client.call(&topics, 7).await;

    let request = headwater_protocol::frame::encode_request(&all_topics(), 12, 1, None).unwrap().into_bytes();
    let framed = [&headwater_protocol::frame::length_prefix(request.len()).unwrap()[..], &request].concat();
    // Without a fixed size, Linux may grow the receive buffer to 32 MiB, which holds all responses.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    #[expect(clippy::disallowed_methods, reason = "this client needs other socket options")]
    let mut offender = socket.connect(server.broker.local_address().unwrap()).await.unwrap();
    offender.write_all(&framed.repeat(REQUESTS)).await.unwrap();
    let response_bytes = offender.read_u32().await.unwrap() as usize;
    assert!(response_bytes * REQUESTS > 10 << 20, "sockets could buffer all responses");
    let everything = format!("headwater_requests_total{{api=\"Metadata\",version=\"12\"}} {REQUESTS}\n");
    assert!(!server.broker.metrics().encode().contains(&everything), "all responses are in memory");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn the_broker_survives_random_frames(
        frames in prop::collection::vec(
            (0_i16..80, -1_i16..20, prop::collection::vec(any::<u8>(), 0..200)),
            30,
        ),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let server = Server::start().await;
            for (key, version, body) in frames {
                let mut client = server.memory().await;
                let flexible_tag = [0];
                client.send_frame([&header(key, version)[..], &flexible_tag, &body].concat().into()).await;
                // Wait only briefly for a response. Pending requests are dropped with their connection.
                let wait_max = std::time::Duration::from_millis(200);
                let _ = tokio::time::timeout(wait_max, client.receive_frame()).await;
            }
            let mut witness: Client = server.memory().await;
            create_topic(&mut witness, "witness", 1, &[]).await;
            produce_ok(&mut witness, "witness", 0, batch(&["x"])).await;
            server.broker.stop().await.unwrap();
        });
    }
}
