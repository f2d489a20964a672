//! Tests of transactions: commit and abort, consumer offsets, fencing, and recovery from failures.

use std::collections::BTreeMap;
use std::time::Duration;

use headwater_client::admin::{MemberName, NewTopic};
use headwater_client::{
    ClientError, Consumer, ErrorCode, GroupMetadata, OffsetAndMetadata, PollLimits, ProduceRecord, Producer,
    RebalanceKind,
};
use headwater_env::sim::until;
use headwater_record::TopicPartition;

use crate::consume::read;
use crate::support::{Server, server, unique};

const TIMEOUT: Duration = Duration::from_secs(60);
const ALL: PollLimits = PollLimits { records: 500, bytes: usize::MAX };

fn transactional(server: &Server, id: &str) -> Producer {
    server.producer(&[("transactional.id", id)])
}

async fn send(producer: &Producer, topic: &str, partition: i32, values: std::ops::Range<u32>) {
    let topic = producer.topic(topic).unwrap();
    for value in values {
        let value = value.to_string();
        let record =
            ProduceRecord { partition: Some(partition), value: Some(value.as_bytes()), ..Default::default() };
        producer.send(&topic, &record).await.unwrap();
    }
}

/// Reads all committed values and checks that there are exactly `count`.
async fn committed(server: &Server, topic: &str, count: usize) -> Vec<i64> {
    let consumer = server.consumer(&[]);
    consumer.assign_topics(&[topic]).unwrap();
    let mut values: Vec<i64> =
        read(&consumer, count, ALL).await.into_iter().map(|(_, value)| value).collect();
    let more = consumer.poll(ALL, Duration::from_millis(300)).await.unwrap();
    assert!(more.is_empty(), "more than {count} records are committed");
    values.sort_unstable();
    values
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn committed_records_are_visible_and_aborted_ones_are_not() {
    let Some(server) = server() else { return };
    let topic = server.topic("transactions", 3).await;
    let producer = transactional(&server, &topic);
    producer.init_transactions(None).await.unwrap();
    producer.init_transactions(None).await.expect("a second call does nothing");
    for number in 0..10 {
        producer.begin_transaction().unwrap();
        for partition in 0..3 {
            let first = 100 * number + 10 * partition as u32;
            send(&producer, &topic, partition, first..first + 10).await;
        }
        match number % 2 {
            0 => producer.commit_transaction(None).await.unwrap(),
            _ => producer.abort_transaction(None).await.unwrap(),
        }
    }
    let expected: Vec<i64> = (0..1_000).filter(|value| value / 100 % 2 == 0 && value % 100 < 30).collect();
    assert_eq!(committed(&server, &topic, 150).await, expected);
    producer.begin_transaction().unwrap();
    producer.commit_transaction(None).await.expect("an empty transaction can be committed");
    producer.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_in_the_wrong_order_name_the_missing_call() {
    let Some(server) = server() else { return };
    let topic = server.topic("order", 1).await;
    let producer = transactional(&server, &topic);
    let handle = producer.topic(&topic).unwrap();
    let record = ProduceRecord { value: Some(b"1"), ..Default::default() };
    let fails_with = |outcome: Result<(), ClientError>, words: &str| {
        let error = outcome.unwrap_err();
        assert!(
            matches!(&error, ClientError::Misuse(text) if text.to_string().contains(words)),
            "{error}, not {words}"
        );
    };
    fails_with(producer.begin_transaction(), "call init_transactions() first");
    fails_with(producer.send(&handle, &record).await.map(drop), "call init_transactions() first");
    producer.init_transactions(None).await.unwrap();
    fails_with(producer.send(&handle, &record).await.map(drop), "call begin_transaction() first");
    fails_with(producer.commit_transaction(None).await, "call begin_transaction() first");
    producer.begin_transaction().unwrap();
    fails_with(producer.begin_transaction(), "a transaction is open");
    producer.send(&handle, &record).await.unwrap();
    producer.commit_transaction(None).await.unwrap();
    fails_with(server.producer(&[]).begin_transaction(), "transactional.id");
    producer.begin_transaction().unwrap();
    producer.send(&handle, &record).await.unwrap();
    fails_with(producer.close(TIMEOUT).await, "closed before commit_transaction()");
    assert_eq!(committed(&server, &topic, 1).await, [1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newer_producer_fences_the_previous_one() {
    let Some(server) = server() else { return };
    let topic = server.topic("fence", 1).await;
    let old = transactional(&server, &topic);
    old.init_transactions(None).await.unwrap();
    old.begin_transaction().unwrap();
    send(&old, &topic, 0, 0..5).await;
    old.flush(None).await.unwrap();
    let new = transactional(&server, &topic);
    new.init_transactions(None).await.unwrap();
    let error = old.commit_transaction(None).await.unwrap_err();
    assert!(matches!(error, ClientError::ProducerFailed(_)) && error.fatal(), "{error}");
    assert_eq!(error.code(), Some(ErrorCode::ProducerFenced));
    let error = old.abort_transaction(None).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::ProducerFenced));
    new.begin_transaction().unwrap();
    send(&new, &topic, 0, 5..8).await;
    new.commit_transaction(None).await.unwrap();
    assert_eq!(committed(&server, &topic, 3).await, [5, 6, 7]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_failed_batch_and_an_abort_the_next_transaction_succeeds() {
    let Some(server) = server() else { return };
    let name = unique("failures");
    let new = NewTopic {
        name: name.clone(),
        partitions: Some(2),
        configs: [("max.message.bytes".to_owned(), "2000".to_owned())].into(),
        ..Default::default()
    };
    server.admin().create_topics(&[new], false).await.unwrap()[&name].as_ref().unwrap();
    let producer = transactional(&server, &name);
    producer.init_transactions(None).await.unwrap();
    for round in 0..3 {
        producer.begin_transaction().unwrap();
        send(&producer, &name, 0, 900..910).await;
        send(&producer, &name, 1, 900..910).await;
        let topic = producer.topic(&name).unwrap();
        let large = [b'7'; 5_000];
        let record = ProduceRecord { partition: Some(0), value: Some(&large), ..Default::default() };
        let rejected = producer.send(&topic, &record).await.unwrap();
        let error = producer.commit_transaction(None).await.unwrap_err();
        assert!(matches!(error, ClientError::TransactionFailed(_)) && !error.fatal(), "{error}");
        assert_eq!(error.code(), Some(ErrorCode::MessageTooLarge));
        assert_eq!(rejected.wait().await.unwrap_err().code(), Some(ErrorCode::MessageTooLarge));
        let again = producer.send(&topic, &ProduceRecord { value: Some(b"8"), ..Default::default() }).await;
        assert!(matches!(again, Err(ClientError::TransactionFailed(_))));
        let error = producer.begin_transaction().unwrap_err();
        assert!(matches!(error, ClientError::TransactionFailed(_)), "{error}");
        producer.abort_transaction(None).await.unwrap();
        producer.begin_transaction().unwrap();
        send(&producer, &name, 0, round * 10..round * 10 + 5).await;
        send(&producer, &name, 1, round * 10 + 5..round * 10 + 10).await;
        producer.commit_transaction(None).await.unwrap();
    }
    assert_eq!(committed(&server, &name, 30).await, (0..30).collect::<Vec<_>>());
    producer.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_calls_can_be_repeated() {
    let Some(server) = server() else { return };
    let topic = server.topic("cancelled", 1).await;
    let producer = transactional(&server, &topic);
    // Neither a call that times out immediately nor one that is dropped halfway changes the final result.
    let cancel_after = async |call: &mut (dyn Future<Output = Result<(), ClientError>> + Unpin + Send),
                              ms| {
        tokio::time::timeout(Duration::from_millis(ms), call).await.ok();
    };
    for ms in [0, 1, 2, 4, 8] {
        cancel_after(&mut Box::pin(producer.init_transactions(None)), ms).await;
    }
    producer.init_transactions(None).await.unwrap();
    for number in 0..20 {
        producer.begin_transaction().unwrap();
        send(&producer, &topic, 0, number..number + 1).await;
        if number % 2 == 0 {
            cancel_after(&mut Box::pin(producer.commit_transaction(None)), u64::from(number)).await;
            match producer.commit_transaction(None).await {
                Ok(()) => {}
                Err(ClientError::Misuse(text)) => {
                    assert!(text.to_string().contains("no transaction is open"), "{text}")
                }
                Err(error) => panic!("{error}"),
            }
        } else {
            cancel_after(&mut Box::pin(producer.abort_transaction(None)), u64::from(number)).await;
            producer.abort_transaction(None).await.ok();
        }
    }
    let expected: Vec<i64> = (0..20).filter(|value| value % 2 == 0).collect();
    assert_eq!(committed(&server, &topic, 10).await, expected);
    let zero = Some(Duration::ZERO);
    producer.begin_transaction().unwrap();
    send(&producer, &topic, 0, 0..1).await;
    let error = producer.commit_transaction(zero).await.unwrap_err();
    assert!(matches!(error, ClientError::TimedOut { .. }) && error.retriable(), "{error}");
    let error = producer.abort_transaction(None).await.unwrap_err();
    assert!(error.to_string().contains("commit_transaction() has not finished"), "{error}");
    producer.close(TIMEOUT).await.unwrap();
    assert_eq!(committed(&server, &topic, 11).await.len(), 11, "closing finishes a commit");
}

async fn join(consumer: &Consumer) {
    while consumer.assignment().is_empty() {
        consumer.poll(ALL, Duration::from_millis(50)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_are_committed_with_their_transaction() {
    let Some(server) = server() else { return };
    let topic = server.topic("offsets", 1).await;
    let partition = TopicPartition::new(topic.as_str(), 0);
    let group = unique("group");
    let settings =
        [("group.id", &*group), ("enable.auto.commit", "false"), ("isolation.level", "read_committed")];
    let member = server.consumer(&settings);
    let producer = transactional(&server, &topic);
    producer.init_transactions(None).await.unwrap();
    member.subscribe(&[&topic]).unwrap();
    join(&member).await;
    let at = |offset: i64| BTreeMap::from([(partition.clone(), OffsetAndMetadata::from(offset))]);
    let stored = async || {
        let stored = member.committed(std::slice::from_ref(&partition)).await.unwrap();
        stored[&partition].as_ref().map(|committed| committed.offset)
    };
    let metadata = member.group_metadata().unwrap();
    assert!(metadata.generation > 0 && !metadata.member_id.is_empty());
    for (offset, counts) in [(3, true), (5, false), (7, true)] {
        producer.begin_transaction().unwrap();
        send(&producer, &topic, 0, 0..1).await;
        producer.send_offsets_to_transaction(&at(offset), &metadata, None).await.unwrap();
        match counts {
            true => producer.commit_transaction(None).await.unwrap(),
            false => producer.abort_transaction(None).await.unwrap(),
        }
        let expected = if counts { offset } else { offset - 2 };
        assert_eq!(stored().await, Some(expected));
    }
    // A former member must not commit.
    let stale = GroupMetadata { generation: metadata.generation - 1, ..metadata.clone() };
    producer.begin_transaction().unwrap();
    let error = producer.send_offsets_to_transaction(&at(9), &stale, None).await.unwrap_err();
    assert!(matches!(error, ClientError::TransactionFailed(_)), "{error}");
    assert_eq!(error.code(), Some(ErrorCode::IllegalGeneration));
    producer.abort_transaction(None).await.unwrap();
    assert_eq!(stored().await, Some(7));
    producer.begin_transaction().unwrap();
    producer.send_offsets_to_transaction(&at(9), &metadata, None).await.unwrap();
    producer.commit_transaction(None).await.unwrap();
    assert_eq!(stored().await, Some(9));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_removed_without_noticing_cannot_commit() {
    let Some(server) = server() else { return };
    let topic = server.topic("zombie", 1).await;
    let group = unique("zombies");
    let settings = [
        ("group.id", &*group),
        ("enable.auto.commit", "false"),
        ("auto.offset.reset", "earliest"),
        ("heartbeat.interval.ms", "100"),
    ];
    let member = server.consumer(&settings);
    member.subscribe(&[&topic]).unwrap();
    let source = server.producer(&[]);
    send(&source, &topic, 0, 0..1).await;
    source.close(TIMEOUT).await.unwrap();
    assert_eq!(read(&member, 1, ALL).await, [(0, 0)]);
    let before = member.group_metadata().unwrap();
    let positions = member.positions();
    assert_eq!(positions.values().map(|reached| reached.offset).collect::<Vec<_>>(), [1]);
    // Applications collect the records of several polls, and the last of them may be empty.
    assert!(member.try_poll(ALL).unwrap().is_empty());
    let myself = [MemberName::Id(before.member_id.clone())];
    server.admin().remove_group_members(&group, &myself, "for a test").await.unwrap();
    // The consumer rejoins in the background, but the application still works on records of its former membership.
    let has_rejoined = async || member.group_membership().is_some_and(|(id, _)| id != before.member_id);
    until("the member has rejoined", has_rejoined).await;
    assert_eq!((member.group_metadata().unwrap(), member.positions()), (before.clone(), positions.clone()));
    assert_eq!(member.commit().await.unwrap_err().code(), Some(ErrorCode::UnknownMemberId));
    let producer = transactional(&server, &topic);
    producer.init_transactions(None).await.unwrap();
    producer.begin_transaction().unwrap();
    let error = producer.send_offsets_to_transaction(&positions, &before, None).await.unwrap_err();
    assert!(matches!(error, ClientError::TransactionFailed(_)), "{error}");
    assert_eq!(error.code(), Some(ErrorCode::UnknownMemberId), "{error}");
    producer.abort_transaction(None).await.unwrap();
    producer.begin_transaction().unwrap();
    // While the application handles the loss, it commits as the former member. The new assignment follows afterwards.
    for (kind, is_former) in [(RebalanceKind::Lost, true), (RebalanceKind::Assigned, false)] {
        let polled = member.poll(ALL, TIMEOUT).await.unwrap();
        assert_eq!(polled.events.iter().map(|event| event.kind).collect::<Vec<_>>(), [kind]);
        assert_eq!(member.group_metadata().unwrap() == before, is_former);
    }
    let after = member.group_metadata().unwrap();
    assert!(after.member_id != before.member_id);
    producer.send_offsets_to_transaction(&positions, &after, None).await.unwrap();
    producer.commit_transaction(None).await.unwrap();
}
