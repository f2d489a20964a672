//! Tests of consumer groups: rebalances with every strategy, commits, static members, patterns.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_client::{Consumer, PollLimits, ProduceRecord, RebalanceKind};
use headwater_record::TopicPartition;

use crate::consume::{fill, read};
use crate::support::{Server, server, unique};

const TIMEOUT: Duration = Duration::from_secs(60);

fn limits() -> PollLimits {
    PollLimits { records: 500, bytes: usize::MAX }
}

fn member(server: &Server, group: &str, strategy: &str) -> Consumer {
    server.consumer(&[
        ("group.id", group),
        ("partition.assignment.strategy", strategy),
        ("auto.offset.reset", "earliest"),
        ("heartbeat.interval.ms", "200"),
    ])
}

/// Polls all members until they own `count` partitions together, and at least `each` per member.
async fn poll_until_assigned(
    members: &[&Consumer],
    count: usize,
    each: usize,
) -> Vec<BTreeSet<TopicPartition>> {
    let meeting = async {
        loop {
            for member in members {
                member.poll(limits(), Duration::from_millis(50)).await.unwrap();
            }
            let shares: Vec<BTreeSet<TopicPartition>> =
                members.iter().map(|member| member.assignment().into_iter().collect()).collect();
            let all: BTreeSet<_> = shares.iter().flatten().collect();
            if all.len() == count && shares.iter().all(|share| share.len() >= each) {
                return shares;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, meeting).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_share_partitions_with_every_strategy() {
    let Some(server) = server() else { return };
    for strategy in ["range", "roundrobin", "sticky", "cooperative-sticky"] {
        let topic = server.topic(strategy, 4).await;
        let group = unique("group");
        let first = member(&server, &group, strategy);
        first.subscribe(&[&topic]).unwrap();
        let alone = poll_until_assigned(&[&first], 4, 4).await;
        let second = member(&server, &group, strategy);
        second.subscribe(&[&topic]).unwrap();
        let shares = poll_until_assigned(&[&first, &second], 4, 2).await;
        assert_eq!((shares[0].len(), shares[1].len()), (2, 2), "{strategy}");
        assert!(shares[0].is_disjoint(&shares[1]));
        if strategy.contains("sticky") {
            assert!(shares[0].is_subset(&alone[0]), "{strategy} keeps existing assignments");
        }
        second.close(TIMEOUT).await.unwrap();
        poll_until_assigned(&[&first], 4, 4).await;
        first.close(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_change_is_reported_as_an_event() {
    let Some(server) = server() else { return };
    let topic = server.topic("events", 2).await;
    let group = unique("group");
    let first = member(&server, &group, "cooperative-sticky");
    first.subscribe(&[&topic]).unwrap();
    let mut changes: Vec<(RebalanceKind, usize)> = Vec::new();
    while changes.is_empty() {
        let polled = first.poll(limits(), TIMEOUT).await.unwrap();
        changes.extend(polled.events.iter().map(|event| (event.kind, event.partitions.len())));
    }
    assert_eq!(changes, [(RebalanceKind::Assigned, 2)]);
    let second = member(&server, &group, "cooperative-sticky");
    second.subscribe(&[&topic]).unwrap();
    changes.clear();
    let polling = async {
        while !changes.contains(&(RebalanceKind::Revoked, 1)) || second.assignment().is_empty() {
            let polled = first.poll(limits(), Duration::from_millis(50)).await.unwrap();
            changes.extend(polled.events.iter().map(|event| (event.kind, event.partitions.len())));
            second.poll(limits(), Duration::from_millis(50)).await.unwrap();
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.unwrap();
    assert!(
        !changes.contains(&(RebalanceKind::Revoked, 2)),
        "only moving partitions are revoked: {changes:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_member_starts_at_the_committed_offset() {
    let Some(server) = server() else { return };
    let topic = server.topic("commits", 1).await;
    fill(&server, &topic, 100, "none").await;
    let group = unique("group");
    let partition = TopicPartition::new(topic.as_str(), 0);
    let first = member(&server, &group, "range");
    first.subscribe(&[&topic]).unwrap();
    let ten = PollLimits { records: 10, bytes: usize::MAX };
    assert_eq!(read(&first, 30, ten).await.len(), 30);
    // Closing commits all records that polls have returned.
    first.close(TIMEOUT).await.unwrap();
    let second = server.consumer(&[("group.id", &group), ("enable.auto.commit", "false")]);
    second.subscribe(&[&topic]).unwrap();
    assert_eq!(read(&second, 10, ten).await[0], (30, 30));
    let offsets = BTreeMap::from([(
        partition.clone(),
        headwater_client::OffsetAndMetadata { offset: 77, leader_epoch: None, metadata: "note".into() },
    )]);
    second.commit_offsets(&offsets).await.unwrap();
    let committed = second.committed(std::slice::from_ref(&partition)).await.unwrap();
    let committed = committed[&partition].clone().unwrap();
    assert_eq!((committed.offset, committed.metadata.as_str()), (77, "note"));
    second.close(TIMEOUT).await.unwrap();
    let third = member(&server, &group, "range");
    third.subscribe(&[&topic]).unwrap();
    assert_eq!(read(&third, 1, ten).await[0], (77, 77));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_static_member_gets_its_partitions_back() {
    let Some(server) = server() else { return };
    let topic = server.topic("static", 4).await;
    let group = unique("group");
    let named = |name: &str| {
        let consumer = server.consumer(&[
            ("group.id", &group),
            ("group.instance.id", name),
            ("heartbeat.interval.ms", "200"),
            ("auto.offset.reset", "earliest"),
        ]);
        consumer.subscribe(&[&topic]).unwrap();
        consumer
    };
    let first = named("one");
    let second = named("two");
    let shares = poll_until_assigned(&[&first, &second], 4, 2).await;
    let (_, generation) = first.group_membership().unwrap();
    second.close(TIMEOUT).await.unwrap();
    let second = named("two");
    let after = poll_until_assigned(&[&first, &second], 4, 2).await;
    assert_eq!(shares, after);
    assert_eq!(first.group_membership().unwrap().1, generation, "no rebalance took place");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pattern_matches_topics_created_later() {
    let Some(server) = server() else { return };
    let stem = unique("pattern");
    let group = unique("group");
    let consumer = server.consumer(&[
        ("group.id", &group),
        ("auto.offset.reset", "earliest"),
        ("metadata.max.age.ms", "300"),
        ("heartbeat.interval.ms", "200"),
    ]);
    let producer = server.producer(&[]);
    let create = async |suffix: &str| {
        let name = format!("{stem}-{suffix}");
        let topic = headwater_client::admin::NewTopic {
            name: name.clone(),
            partitions: Some(1),
            ..Default::default()
        };
        server.admin().create_topics(&[topic], false).await.unwrap()[&name].as_ref().unwrap();
        let handle = producer.topic(&name).unwrap();
        let record = ProduceRecord { value: Some(b"1"), ..Default::default() };
        producer.send(&handle, &record).await.unwrap().wait().await.unwrap();
    };
    create("a").await;
    consumer.subscribe_pattern(&format!("{stem}-.*")).unwrap();
    assert_eq!(poll_until_assigned(&[&consumer], 1, 1).await[0].len(), 1);
    create("b").await;
    assert_eq!(poll_until_assigned(&[&consumer], 2, 2).await[0].len(), 2);
    assert_eq!(consumer.subscription().len(), 2);
    consumer.unsubscribe().await.unwrap();
    assert!(consumer.assignment().is_empty() && consumer.group_membership().is_none());
}
