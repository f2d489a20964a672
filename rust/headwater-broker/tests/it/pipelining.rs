//! Many requests in one write. Whatever one of them waits for, the others continue.

use std::iter::repeat_n;
use std::time::Duration;

use headwater_protocol::Str;
use headwater_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use headwater_protocol::messages::produce::ProduceRequest;
use headwater_record::{BatchBuilder, Compression};
use tokio::time::timeout;

use crate::client::encode;
use crate::support::*;

/// Turns a hang into a failure.
const HANG: Duration = Duration::from_secs(60);

#[tokio::test]
async fn lookups_by_time_and_a_large_compressed_batch_are_answered() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[]).await;
    let partitions = vec![ListOffsetsPartition { partition_index: 0, timestamp: 1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: Str::from("t"), partitions }];
    let lookup = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let mut builder = BatchBuilder::new(Compression::Gzip);
    builder.append(-1, None, Some(&vec![0; 3 << 20]), &[]).unwrap();
    let produce = produce_request("t", 0, builder.finish().unwrap(), -1);

    // Both kinds of requests need the compute pool.
    client.send_together(repeat_n(encode(&lookup, 4), 20).chain([encode(&produce, PRODUCE)])).await;
    let answers = async {
        for _ in 0..20 {
            client.receive::<ListOffsetsRequest>(4).await;
        }
        client.receive::<ProduceRequest>(PRODUCE).await.1
    };
    let produced = timeout(HANG, answers).await.expect("all requests are answered");
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
}

#[tokio::test]
async fn a_client_that_does_not_read_blocks_no_other_client() {
    let server = Server::start().await;
    let mut stalled = server.tcp().await;
    let mut other = server.tcp().await;
    create_topic(&mut other, "t", 1, &[]).await;
    produce_ok(&mut other, "t", 0, batch(&[&"v".repeat(900_000)])).await;

    // The responses exceed the buffers of the sockets. The last request takes the lock of the producer ids.
    let fetches = repeat_n(encode(&fetch_request("t", 0, 0), FETCH), 50);
    stalled.send_together(fetches.chain([encode(&init_producer(), 4)])).await;
    stalled.receive_frame().await.expect("the first response");
    let response = timeout(HANG, other.call(&init_producer(), 4)).await.expect("a producer id");
    assert_eq!(response.error_code, 0);
}
