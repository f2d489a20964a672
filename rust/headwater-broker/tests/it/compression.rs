//! `compression.type`: the codec in which batches are stored.

use bytes::Bytes;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::produce::ProduceRequest;
use headwater_record::{BatchBuilder, BatchHeader, BatchView, Compression};

use crate::client::Client;
use crate::support::*;

const CODECS: [(&str, Compression); 5] = [
    ("uncompressed", Compression::None),
    ("gzip", Compression::Gzip),
    ("snappy", Compression::Snappy),
    ("lz4", Compression::Lz4),
    ("zstd", Compression::Zstd),
];

fn compressed(codec: Compression, values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(codec);
    for value in values {
        builder.append(-1, None, Some(value.as_bytes()), &[]).unwrap();
    }
    builder.finish().unwrap()
}

/// Returns the first batch at `offset`, as stored.
async fn stored(client: &mut Client, topic: &str, offset: i64) -> Bytes {
    let response = client.call(&fetch_request(topic, 0, offset), FETCH).await;
    let records = response.responses[0].partitions[0].records.clone().unwrap();
    records.slice(..BatchHeader::parse(&records).unwrap().size())
}

#[tokio::test]
async fn batches_are_stored_with_the_codec_of_their_topic() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    for (name, stored_codec) in CODECS {
        create_topic(&mut client, name, 1, &[("compression.type", name)]).await;
        for (_, codec) in CODECS {
            let sent = compressed(codec, &["a", "b", &"c".repeat(100_000)]);
            let base = produce_ok(&mut client, name, 0, sent.clone()).await;
            let batch = stored(&mut client, name, base).await;
            assert_eq!(BatchView::new(&batch).unwrap().header().compression(), Ok(stored_codec), "{codec}");
            let expected: Vec<_> =
                decode(&sent).into_iter().map(|(offset, value)| (base + offset, value)).collect();
            assert_eq!(decode(&batch), expected);
            if codec == stored_codec {
                assert_eq!(batch[17..], sent[17..], "a batch with the right codec is stored unchanged");
            }
        }
    }
}

#[tokio::test]
async fn topics_inherit_the_codec_of_the_broker() {
    let server = Server::with(&[("compression.type", "zstd")]).await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[]).await;
    create_topic(&mut client, "own", 1, &[("compression.type", "producer")]).await;
    for (topic, codec) in [("t", Compression::Zstd), ("own", Compression::None)] {
        produce_ok(&mut client, topic, 0, batch(&["a"])).await;
        let batch = stored(&mut client, topic, 0).await;
        assert_eq!(BatchView::new(&batch).unwrap().header().compression(), Ok(codec), "{topic}");
    }
}

#[tokio::test]
async fn recompressed_batches_are_still_deduplicated() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[("compression.type", "gzip")]).await;
    let first = sequenced(42, 0, &["a", "b"]);
    assert_eq!(produce_ok(&mut client, "t", 0, first.clone()).await, 0);
    assert_eq!(produce_ok(&mut client, "t", 0, first).await, 0, "a retried batch is stored once");
    assert_eq!(produce_ok(&mut client, "t", 0, sequenced(42, 2, &["c"])).await, 2);
    let gap = produce(&mut client, "t", 0, sequenced(42, 9, &["d"])).await;
    assert_eq!(ErrorCode::from_wire(gap.error_code), ErrorCode::OutOfOrderSequenceNumber);
    let values: Vec<String> =
        read_all(&mut client, "t", 0).await.into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, ["a", "b", "c"]);
}

#[tokio::test]
async fn recompression_keeps_the_order_of_requests() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[("compression.type", "gzip"), ("compression.gzip.level", "9")]).await;
    let large: Vec<String> = (0..10_000).map(|number| format!("{number}")).collect();
    let large: Vec<&str> = large.iter().map(String::as_str).collect();
    for _ in 0..5 {
        client.send(&produce_request("t", 0, batch(&large), -1), PRODUCE).await;
        // Already has the codec of the topic, so it is not recompressed.
        client.send(&produce_request("t", 0, compressed(Compression::Gzip, &["small"]), -1), PRODUCE).await;
    }
    let mut offsets = Vec::new();
    for _ in 0..10 {
        let (_, response) = client.receive::<ProduceRequest>(PRODUCE).await;
        offsets.push(response.responses[0].partition_responses[0].base_offset);
    }
    assert_eq!(
        offsets,
        (0..5).flat_map(|round| [round * 10_001, round * 10_001 + 10_000]).collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn the_size_limit_applies_before_and_after_recompression() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    let value = "x".repeat(5_000);
    for (name, sent) in [("uncompressed", Compression::Gzip), ("gzip", Compression::None)] {
        let limit = [("compression.type", name), ("max.message.bytes", "1000")];
        create_topic(&mut client, name, 1, &limit).await;
        let rejected = produce(&mut client, name, 0, compressed(sent, &[&value])).await;
        assert_eq!(ErrorCode::from_wire(rejected.error_code), ErrorCode::MessageTooLarge, "{name}");
        produce_ok(&mut client, name, 0, compressed(Compression::Gzip, &["short"])).await;
    }
}
