//! Transactions over several partitions and committed offsets, also after failures.

use headwater_broker::BrokerHandle;
use headwater_env::{Env, sim};
use headwater_protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use headwater_protocol::messages::describe_transactions::DescribeTransactionsRequest;
use headwater_protocol::messages::fetch::FetchRequest;
use headwater_protocol::messages::find_coordinator::FindCoordinatorRequest;
use headwater_protocol::messages::list_transactions::ListTransactionsRequest;
use headwater_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use headwater_protocol::messages::produce::ProduceRequest;
use headwater_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use headwater_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use headwater_protocol::{ErrorCode, Str};

use crate::client::Client;
use crate::support::*;
use crate::transactional::{Identity, committed_values, find, init};

/// The last version of Produce before KIP-890 gave each transaction its own epoch, and the first with it.
const PRODUCE_V1: i16 = 11;
const PRODUCE_V2: i16 = 12;

/// A transactional producer and its connection.
struct Producer {
    client: Client,
    identity: Identity,
}

impl Producer {
    async fn new(server: &Server, transactional_id: &str) -> Producer {
        Producer::start(&Env::real(), &server.broker, transactional_id, 60_000).await
    }

    async fn start(env: &Env, broker: &BrokerHandle, transactional_id: &str, timeout_ms: i32) -> Producer {
        let mut client = Client::memory(broker).await;
        let found = client.call(&find(transactional_id), 3).await;
        assert_eq!((found.error_code, found.node_id), (0, broker.node_id()), "{:?}", found.error_message);
        let given = loop {
            let given = client.call(&init(transactional_id, timeout_ms), 5).await;
            // On a busy machine, the coordinator may still be loading.
            match ErrorCode::from_wire(given.error_code) {
                ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress => {
                    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                }
                _ => break given,
            }
        };
        Producer { client, identity: Identity::of(env, transactional_id, &given) }
    }

    async fn add(&mut self, topic: &str, partitions: &[i32]) -> ErrorCode {
        let response = self.client.call(&self.identity.add(topic, partitions), 3).await;
        let results = &response.results_by_topic_v3_and_below[0].results_by_partition;
        ErrorCode::from_wire(results.last().expect("a partition").partition_error_code)
    }

    async fn send(&mut self, topic: &str, partition: i32, value: &str, version: i16) -> ErrorCode {
        let request = self.identity.produce(topic, partition, value);
        let response = self.client.call(&request, version).await;
        let code = ErrorCode::from_wire(response.responses[0].partition_responses[0].error_code);
        if code != ErrorCode::None {
            *self.identity.sequences.entry((topic.to_owned(), partition)).or_default() -= 1;
        }
        code
    }

    /// Adds the partition to the transaction and writes to it, as clients before KIP-890 do.
    async fn write(&mut self, topic: &str, partition: i32, value: &str) {
        assert_eq!(self.add(topic, &[partition]).await, ErrorCode::None);
        assert_eq!(self.send(topic, partition, value, PRODUCE_V1).await, ErrorCode::None);
    }

    async fn end(&mut self, committed: bool, version: i16) -> ErrorCode {
        let response = self.client.call(&self.identity.end(committed), version).await;
        if version >= 5 && response.error_code == 0 {
            self.identity.start_next(&response);
        }
        ErrorCode::from_wire(response.error_code)
    }

    async fn commit(&mut self) {
        assert_eq!(self.end(true, 4).await, ErrorCode::None);
    }

    async fn commit_offset(&mut self, group: &str, offset: i64) -> ErrorCode {
        let partition = TxnOffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.identity.transactional_id.clone(),
            group_id: group.into(),
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: "t".into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..TxnOffsetCommitRequest::default()
        };
        ErrorCode::from_wire(self.client.call(&request, 4).await.topics[0].partitions[0].error_code)
    }
}

#[tokio::test]
async fn committed_records_are_visible_and_aborted_records_are_not() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 3, &[]).await;
    let mut producer = Producer::new(&server, "tx").await;
    for round in 0..3 {
        producer.write("t", 0, &format!("yes {round}")).await;
        producer.write("t", 1, &format!("yes {round}")).await;
        producer.commit().await;
        producer.write("t", 0, &format!("no {round}")).await;
        producer.write("t", 2, &format!("no {round}")).await;
        assert_eq!(producer.end(false, 4).await, ErrorCode::None);
    }
    for partition in [0, 1] {
        assert_eq!(committed_values(&mut client, "t", partition).await, ["yes 0", "yes 1", "yes 2"]);
    }
    assert!(committed_values(&mut client, "t", 2).await.is_empty());
    // A `read_uncommitted` consumer sees 3 committed and 3 aborted records. The 6 markers also use offsets.
    let end = read_all(&mut client, "t", 0).await.last().map(|(offset, _)| *offset);
    assert_eq!(end, Some(11));
    server.broker.stop().await.unwrap();
}

#[tokio::test]
async fn an_open_transaction_only_blocks_read_committed_consumers() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[]).await;
    let mut producer = Producer::new(&server, "tx").await;
    producer.write("t", 0, "undecided").await;
    produce_ok(&mut client, "t", 0, batch(&["plain"])).await;
    let request = FetchRequest { isolation_level: 1, ..fetch_request("t", 0, 0) };
    let data = client.call(&request, FETCH).await;
    assert!(values_of(&data).is_empty());
    assert_eq!(read_all(&mut client, "t", 0).await.len(), 2);
    producer.commit().await;
    assert_eq!(committed_values(&mut client, "t", 0).await, ["undecided", "plain"]);
}

#[tokio::test]
async fn writes_to_a_partition_outside_the_transaction_are_rejected() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 2, &[]).await;
    let mut producer = Producer::new(&server, "tx").await;
    assert_eq!(producer.send("t", 0, "x", PRODUCE_V1).await, ErrorCode::TransactionAbortable);
    assert_eq!(producer.send("t", 0, "x", PRODUCE).await, ErrorCode::InvalidTxnState);
    producer.write("t", 1, "x").await;
    producer.commit().await;
    // A late write would open a transaction that never ends.
    assert_ne!(producer.send("t", 1, "late", PRODUCE_V1).await, ErrorCode::None);
    assert_eq!(committed_values(&mut client, "t", 1).await, ["x"]);
    assert!(read_all(&mut client, "t", 0).await.is_empty());

    let mut request = producer.identity.produce("t", 1, "anonymous");
    request.transactional_id = None;
    let response = client.call(&request, PRODUCE).await;
    let code = ErrorCode::from_wire(response.responses[0].partition_responses[0].error_code);
    assert_eq!(code, ErrorCode::TransactionalIdAuthorizationFailed);
    assert_eq!(producer.add("nowhere", &[0]).await, ErrorCode::UnknownTopicOrPartition);
}

#[tokio::test]
async fn pipelined_batches_keep_their_order_while_the_first_is_verified() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[]).await;
    let mut producer = Producer::new(&server, "tx").await;
    for _ in 0..20 {
        assert_eq!(producer.add("t", &[0]).await, ErrorCode::None);
        for n in 0..5 {
            let request = producer.identity.produce("t", 0, &n.to_string());
            producer.client.send(&request, PRODUCE_V1).await;
        }
        for _ in 0..5 {
            let (_, response) = producer.client.receive::<ProduceRequest>(PRODUCE_V1).await;
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
        producer.commit().await;
    }
    let expected: Vec<String> = (0..100).map(|n| (n % 5).to_string()).collect();
    assert_eq!(committed_values(&mut client, "t", 0).await, expected);
}

#[tokio::test]
async fn a_new_producer_fences_the_old_one_and_aborts_its_transaction() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[]).await;
    let mut first = Producer::new(&server, "tx").await;
    first.write("t", 0, "left open").await;
    let mut second = Producer::new(&server, "tx").await;
    assert!(second.identity.id == first.identity.id && second.identity.epoch > first.identity.epoch);
    assert_eq!(first.send("t", 0, "late", PRODUCE_V1).await, ErrorCode::InvalidProducerEpoch);
    assert_eq!(first.end(true, 4).await, ErrorCode::ProducerFenced);
    assert_eq!(
        first.end(true, 1).await,
        ErrorCode::InvalidProducerEpoch,
        "old clients do not support ProducerFenced"
    );
    second.write("t", 0, "second").await;
    second.commit().await;
    assert_eq!(committed_values(&mut client, "t", 0).await, ["second"]);
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted() {
    sim::run(1, |env| async move {
        let broker = start_simulated(&env, &[]).await;
        let mut client = Client::memory(&broker).await;
        create_topic(&mut client, "t", 1, &[]).await;
        let mut producer = Producer::start(&env, &broker, "tx", 2000).await;
        producer.write("t", 0, "too slow").await;
        assert!(committed_values(&mut client, "t", 0).await.is_empty());
        assert_eq!(producer.end(true, 4).await, ErrorCode::ProducerFenced);
    });
}

#[tokio::test]
async fn offsets_are_committed_with_their_transaction() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[]).await;
    let mut producer = Producer::new(&server, "tx").await;
    assert_eq!(producer.commit_offset("g", 1).await, ErrorCode::TransactionAbortable);
    for (offset, commit, expected) in [(5, true, 5), (7, false, 5), (9, true, 9)] {
        let add = AddOffsetsToTxnRequest {
            transactional_id: "tx".into(),
            producer_id: producer.identity.id,
            producer_epoch: producer.identity.epoch,
            group_id: "g".into(),
        };
        assert_eq!(client.call(&add, 4).await.error_code, 0);
        assert_eq!(producer.commit_offset("g", offset).await, ErrorCode::None);
        let (undecided, _) = committed_offset(&mut client, "g", true).await;
        assert_eq!(undecided, ErrorCode::UnstableOffsetCommit);
        assert_eq!(producer.end(commit, 4).await, ErrorCode::None);
        loop {
            match committed_offset(&mut client, "g", true).await {
                (ErrorCode::None, offset) => break assert_eq!(offset, expected),
                (code, _) => assert_eq!(code, ErrorCode::UnstableOffsetCommit),
            }
        }
    }
    let server = server.restart().await;
    let mut client = server.tcp().await;
    let find = FindCoordinatorRequest { key: "g".into(), ..FindCoordinatorRequest::default() };
    client.call(&find, 3).await;
    assert_eq!(committed_offset(&mut client, "g", true).await, (ErrorCode::None, 9));
}

async fn committed_offset(client: &mut Client, group: &str, require_stable: bool) -> (ErrorCode, i64) {
    let request = OffsetFetchRequest {
        group_id: group.into(),
        topics: Some(vec![OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0] }]),
        require_stable,
        ..OffsetFetchRequest::default()
    };
    let response = client.call(&request, 7).await;
    let partition = &response.topics[0].partitions[0];
    (ErrorCode::from_wire(partition.error_code), partition.committed_offset)
}

#[tokio::test]
async fn since_kip_890_writing_adds_a_partition_to_the_transaction() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[]).await;
    let mut producer = Producer::new(&server, "tx").await;
    for round in 0..5 {
        assert_eq!(producer.send("t", 0, &format!("yes {round}"), PRODUCE_V2).await, ErrorCode::None);
        let before = producer.identity.epoch;
        assert_eq!(producer.end(true, 5).await, ErrorCode::None);
        assert_eq!(producer.identity.epoch, before + 1);
        assert_eq!(producer.send("t", 0, "no", PRODUCE_V2).await, ErrorCode::None);
        assert_eq!(producer.end(false, 5).await, ErrorCode::None);
    }
    assert_eq!(committed_values(&mut client, "t", 0).await, ["yes 0", "yes 1", "yes 2", "yes 3", "yes 4"]);
    producer.identity.epoch -= 1;
    assert_eq!(producer.send("t", 0, "late", PRODUCE_V2).await, ErrorCode::InvalidProducerEpoch);
}

#[tokio::test]
async fn a_delayed_marker_does_not_end_the_next_transaction() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[]).await;
    let mut producer = Producer::new(&server, "tx").await;
    assert_eq!(producer.send("t", 0, "first", PRODUCE_V2).await, ErrorCode::None);
    assert_eq!(producer.end(true, 5).await, ErrorCode::None);
    assert_eq!(producer.send("t", 0, "second", PRODUCE_V2).await, ErrorCode::None);
    let marker = WritableTxnMarker {
        producer_id: producer.identity.id,
        producer_epoch: producer.identity.epoch,
        transaction_result: true,
        topics: vec![WritableTxnMarkerTopic { name: "t".into(), partition_indexes: vec![0] }],
        coordinator_epoch: i32::MAX,
        transaction_version: 2,
    };
    let written = client.call(&WriteTxnMarkersRequest { markers: vec![marker] }, 2).await;
    let code = written.markers[0].topics[0].partitions[0].error_code;
    assert_eq!(ErrorCode::from_wire(code), ErrorCode::InvalidProducerEpoch);
    assert_eq!(producer.end(false, 5).await, ErrorCode::None);
    assert_eq!(committed_values(&mut client, "t", 0).await, ["first"]);
}

#[tokio::test]
async fn transactions_continue_after_a_restart() {
    let mut server = Server::start().await;
    create_topic(&mut server.tcp().await, "t", 1, &[]).await;
    let mut producer = Producer::new(&server, "tx").await;
    producer.write("t", 0, "before").await;
    server = server.restart().await;
    let mut client = server.memory().await;
    client.call(&find("tx"), 3).await;
    producer.client = client;
    producer.write("t", 0, "after").await;
    producer.commit().await;
    assert_eq!(committed_values(&mut server.tcp().await, "t", 0).await, ["before", "after"]);
}

#[tokio::test]
async fn transactions_can_be_listed_described_and_aborted() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 2, &[]).await;
    let mut producer = Producer::new(&server, "orders-1").await;
    Producer::new(&server, "other").await;
    producer.write("t", 1, "hangs").await;

    let describe = DescribeTransactionsRequest { transactional_ids: vec!["orders-1".into(), "none".into()] };
    let described = client.call(&describe, 0).await.transaction_states;
    assert_eq!(
        (&*described[0].transaction_state, described[0].producer_id),
        ("Ongoing", producer.identity.id)
    );
    assert_eq!((&*described[0].topics[0].topic, &described[0].topics[0].partitions[..]), ("t", &[1][..]));
    assert_eq!(ErrorCode::from_wire(described[1].error_code), ErrorCode::TransactionalIdNotFound);

    let list = |states: &[&str], pattern: &str| ListTransactionsRequest {
        state_filters: states.iter().map(|state| Str::from(*state)).collect(),
        transactional_id_pattern: Some(pattern.into()),
        ..ListTransactionsRequest::default()
    };
    for (request, count) in [
        (list(&[], ""), 2),
        (list(&["Ongoing"], ""), 1),
        (list(&["what"], ""), 0),
        (list(&[], "orders-.*"), 1),
        (list(&[], "orders"), 0),
    ] {
        let listed = client.call(&request, 2).await;
        assert_eq!((listed.error_code, listed.transaction_states.len()), (0, count), "{request:?}");
    }
    let broken = client.call(&list(&[], "("), 2).await;
    assert_eq!(ErrorCode::from_wire(broken.error_code), ErrorCode::InvalidRegularExpression);

    let marker = WritableTxnMarker {
        producer_id: producer.identity.id,
        producer_epoch: producer.identity.epoch,
        transaction_result: false,
        topics: vec![WritableTxnMarkerTopic { name: "t".into(), partition_indexes: vec![1, 9] }],
        coordinator_epoch: -1,
        ..WritableTxnMarker::default()
    };
    let written = client.call(&WriteTxnMarkersRequest { markers: vec![marker] }, 1).await;
    let codes =
        written.markers[0].topics[0].partitions.iter().map(|result| ErrorCode::from_wire(result.error_code));
    assert_eq!(codes.collect::<Vec<_>>(), [ErrorCode::None, ErrorCode::UnknownTopicOrPartition]);
    assert!(committed_values(&mut client, "t", 1).await.is_empty());
}

#[tokio::test]
async fn a_transaction_can_end_after_one_of_its_topics_is_deleted() {
    let server = Server::start().await;
    let mut client = server.tcp().await;
    create_topic(&mut client, "t", 1, &[]).await;
    create_topic(&mut client, "gone", 1, &[]).await;
    let mut producer = Producer::new(&server, "tx").await;
    producer.write("gone", 0, "x").await;
    producer.write("t", 0, "stays").await;
    let delete = headwater_protocol::messages::delete_topics::DeleteTopicsRequest {
        topic_names: vec!["gone".into()],
        timeout_ms: 5_000,
        ..Default::default()
    };
    assert_eq!(client.call(&delete, 5).await.responses[0].error_code, 0);
    producer.commit().await;
    assert_eq!(committed_values(&mut client, "t", 0).await, ["stays"]);
    // The transactional id can be used for the next transaction.
    producer.write("t", 0, "next").await;
    producer.commit().await;
}
