//! OffsetCommit, OffsetFetch, OffsetDelete.

use headwater_coordinator::groups::*;
use headwater_coordinator::{EndTransaction, OpenTransaction, Producer, Shard};
use headwater_record::Uuid;

use super::{Driver, commit_request, rejoin};

fn fetch(
    driver: &mut Driver,
    topics: Option<Vec<(Name, Vec<i32>)>>,
    require_stable: bool,
) -> Vec<FetchedTopic> {
    let request = FetchRequest { group_id: "g".into(), topics, require_stable, member: None };
    match driver.request(GroupRequest::FetchOffsets(request)) {
        GroupReply::FetchOffsets(topics) => topics,
        other => panic!("{other:?}"),
    }
}

fn delete(driver: &mut Driver) -> Result<Vec<TopicResults>, GroupError> {
    let request = DeleteOffsetsRequest { group_id: "g".into(), topics: vec![("t".into(), vec![0, 1])] };
    match driver.request(GroupRequest::DeleteOffsets(request)) {
        GroupReply::DeleteOffsets(result) => result,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_commit_without_membership_creates_a_group() {
    let mut driver = Driver::new();
    assert_eq!(driver.committed(), -1);
    let results = driver.commit_offset(commit_request("", -1, 42)).expect("accepted");
    assert_eq!(results, [TopicResults { topic: "t".into(), partitions: vec![(0, None)] }]);
    let fetched = fetch(&mut driver, None, false);
    let expected = FetchedOffset {
        partition: 0,
        offset: 42,
        leader_epoch: 5,
        metadata: "note".into(),
        topic_id: Uuid::ZERO,
        error: None,
    };
    assert_eq!(fetched, [FetchedTopic { topic: "t".into(), partitions: vec![expected] }]);
    let group = driver.describe();
    assert_eq!((group.error, group.state, &*group.protocol_type), (None, GroupState::Empty, ""));
}

#[test]
fn a_commit_that_would_take_too_much_memory_is_rejected() {
    let mut driver = Driver::new();
    let mut request = commit_request("", -1, 42);
    request.group_id = "g".repeat(30_000).into();
    let repeated = request.topics[0].partitions[0].clone();
    request.topics[0].partitions = vec![repeated; 1_000];
    assert_eq!(driver.commit_offset(request), Err(GroupError::InvalidCommitOffsetSize));
    assert!(driver.log.is_empty());
}

#[test]
fn a_new_coordinator_waits_until_the_offsets_in_its_log_are_committed() {
    let mut driver = Driver::new();
    driver.commit_offset(commit_request("", -1, 42)).unwrap();
    driver.hold = true;
    driver.restart();
    let request = FetchRequest {
        group_id: "g".into(),
        topics: Some(vec![("t".into(), vec![0])]),
        require_stable: false,
        member: None,
    };
    let token = driver.send(GroupRequest::FetchOffsets(request));
    assert!(driver.is_waiting(token));
    driver.commit();
    match driver.outcome(token) {
        Some(Ok(GroupReply::FetchOffsets(topics))) => assert_eq!(topics[0].partitions[0].offset, 42),
        other => panic!("{other:?}"),
    }
    // Later offsets that are not committed yet do not delay the answer.
    driver.send(GroupRequest::CommitOffsets(commit_request("", -1, 50)));
    assert_eq!(driver.committed(), 42);
}

#[test]
fn commits_are_checked_against_the_group() {
    let mut driver = Driver::new();
    let old = CommitRequest { understands_group_id_not_found: false, ..commit_request("m", 1, 1) };
    assert_eq!(driver.commit_offset(old), Err(GroupError::IllegalGeneration));
    assert_eq!(driver.commit_offset(commit_request("m", 1, 1)), Err(GroupError::GroupIdNotFound));

    let ids = driver.stable_group(1);
    let id = &*ids[0];
    assert!(driver.commit_offset(commit_request(id, 1, 1)).is_ok());
    assert_eq!(driver.commit_offset(commit_request(id, 0, 1)), Err(GroupError::IllegalGeneration));
    assert_eq!(driver.commit_offset(commit_request("x", 1, 1)), Err(GroupError::UnknownMemberId));
    assert_eq!(driver.commit_offset(commit_request("", -1, 1)), Err(GroupError::UnknownMemberId));
    let fenced = CommitRequest { group_instance_id: Some("i".into()), ..commit_request(id, 1, 1) };
    assert_eq!(driver.commit_offset(fenced), Err(GroupError::UnknownMemberId));

    driver.join(rejoin(id));
    assert_eq!(driver.state(), GroupState::CompletingRebalance);
    assert_eq!(driver.commit_offset(commit_request(id, 2, 1)), Err(GroupError::RebalanceInProgress));
    driver.advance(10_000);
    assert_eq!(driver.state(), GroupState::Empty);
    assert!(driver.commit_offset(commit_request("", -1, 7)).is_ok());
    assert_eq!(driver.committed(), 7);
}

#[test]
fn members_can_commit_during_the_join_phase() {
    let mut driver = Driver::new();
    let ids = driver.stable_group(2);
    driver.join(rejoin(&ids[0]));
    assert_eq!(driver.state(), GroupState::PreparingRebalance);
    assert!(driver.commit_offset(commit_request(&ids[1], 1, 9)).is_ok());
}

#[test]
fn long_metadata_is_rejected_only_for_its_partition() {
    let mut driver = Driver::new();
    let mut request = commit_request("", -1, 1);
    let partition = |partition, metadata: String| CommitPartition {
        partition,
        offset: 1,
        leader_epoch: -1,
        metadata: metadata.into(),
    };
    // Counted in UTF-16 units: 2,048 characters outside the basic plane are 4,096.
    request.topics[0].partitions = vec![
        partition(0, "x".repeat(4_096)),
        partition(1, "x".repeat(4_097)),
        partition(2, "\u{1F600}".repeat(2_048)),
        partition(3, "\u{1F600}".repeat(2_049)),
    ];
    let results = driver.commit_offset(request).expect("accepted");
    let too_large = Some(GroupError::OffsetMetadataTooLarge);
    assert_eq!(results[0].partitions, [(0, None), (1, too_large), (2, None), (3, too_large)]);
    assert_eq!(driver.log.len(), 2);
}

#[test]
fn a_plain_fetch_sees_committed_offsets_and_a_stable_one_waits_for_pending_ones() {
    let mut driver = Driver::new();
    driver.commit_offset(commit_request("", -1, 1)).expect("accepted");
    driver.hold = true;
    driver.send(GroupRequest::CommitOffsets(commit_request("", -1, 2)));
    let mut other = commit_request("", -1, 3);
    other.topics[0].topic = "u".into();
    driver.send(GroupRequest::CommitOffsets(other));
    assert_eq!(driver.committed(), 1);
    assert_eq!(fetch(&mut driver, None, false).len(), 1, "the other topic is not committed yet");
    let request = FetchRequest { group_id: "g".into(), topics: None, require_stable: true, member: None };
    let stable = driver.send(GroupRequest::FetchOffsets(request));
    assert!(driver.is_waiting(stable));
    driver.commit();
    match driver.outcome(stable) {
        Some(Ok(GroupReply::FetchOffsets(topics))) => {
            let offsets: Vec<i64> = topics.iter().map(|topic| topic.partitions[0].offset).collect();
            assert_eq!(offsets, [2, 3]);
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(driver.committed(), 2);
}

#[test]
fn unknown_partitions_have_no_offset() {
    let mut driver = Driver::new();
    let fetched = fetch(&mut driver, Some(vec![("t".into(), vec![3, 4])]), true);
    assert!(
        fetched[0].partitions.iter().all(|at| at.offset == -1 && at.error.is_none() && at.leader_epoch == -1)
    );
    assert_eq!(fetch(&mut driver, None, false), []);
}

#[test]
fn offsets_of_a_topic_in_use_are_not_deleted() {
    let mut driver = Driver::new();
    assert_eq!(delete(&mut driver), Err(GroupError::GroupIdNotFound));
    let ids = driver.stable_group(1);
    driver.commit_offset(commit_request(&ids[0], 1, 9)).expect("accepted");
    let subscribed = Some(GroupError::GroupSubscribedToTopic);
    assert_eq!(delete(&mut driver).expect("answered")[0].partitions, [(0, subscribed), (1, subscribed)]);
    assert_eq!(driver.committed(), 9);
    driver.advance(10_000);
    assert_eq!(delete(&mut driver).expect("answered")[0].partitions, [(0, None), (1, None)]);
    assert_eq!(driver.committed(), -1);
}

#[test]
fn offsets_of_a_group_of_another_type_are_only_deleted_when_it_is_empty() {
    let mut driver = Driver::new();
    driver.join(JoinRequest {
        protocol_type: "connect".into(),
        requires_known_member_id: false,
        ..super::join_request(1)
    });
    driver.advance(3_000);
    assert_eq!(delete(&mut driver), Err(GroupError::NonEmptyGroup));
}

#[test]
fn deleting_a_topic_deletes_its_offsets() {
    let mut driver = Driver::new();
    driver.commit_offset(commit_request("", -1, 1)).expect("accepted");
    let mut other = commit_request("", -1, 2);
    other.topics[0].topic = "u".into();
    driver.commit_offset(other).expect("accepted");
    let deleted =
        vec![("t".into(), Uuid::from_bytes([1; 16])), ("nothing".into(), Uuid::from_bytes([2; 16]))];
    driver.request(GroupRequest::TopicsDeleted(deleted));
    let left = fetch(&mut driver, None, false);
    assert_eq!(left.iter().map(|topic| &*topic.topic).collect::<Vec<_>>(), ["u"]);
}

#[test]
fn a_late_notification_keeps_the_offsets_of_a_new_topic_with_the_same_name() {
    let old = Uuid::from_bytes([1; 16]);
    let new = Uuid::from_bytes([2; 16]);
    let of_topic = |topic_id, offset| {
        let mut request = commit_request("", -1, offset);
        request.topics[0].topic_id = topic_id;
        request
    };
    let mut driver = Driver::new();
    driver.commit_offset(of_topic(new, 5)).expect("accepted");
    driver.request(GroupRequest::TopicsDeleted(vec![("t".into(), old)]));
    assert_eq!(fetch(&mut driver, None, false)[0].partitions[0].topic_id, new);

    // The old topic's offset is replaced in an open transaction.
    driver.commit_offset(of_topic(old, 7)).expect("accepted");
    let transaction = Some(OpenTransaction { producer: Producer { id: 7, epoch: 0 }, confirmation: 0 });
    driver.commit_offset(CommitRequest { transaction, ..of_topic(new, 9) }).expect("accepted");
    driver.request(GroupRequest::TopicsDeleted(vec![("t".into(), old)]));
    let end = driver.log.len() as i64;
    driver.shard.replay_end_transaction(end, 7, EndTransaction::Commit);
    driver.shard.committed(end + 1);
    assert_eq!(driver.committed(), 9);
}

#[test]
fn a_producer_commits_offsets_for_a_group_in_a_transaction() {
    let mut driver = Driver::new();
    let producer = Producer { id: 7, epoch: 0 };
    let transaction = Some(OpenTransaction { producer, confirmation: 0 });
    let commit = |member, generation, offset| CommitRequest {
        transaction,
        understands_group_id_not_found: false,
        ..commit_request(member, generation, offset)
    };
    let code =
        |results: Result<Vec<TopicResults>, GroupError>| results.map(|results| results[0].partitions[0].1);
    assert_eq!(code(driver.commit_offset(commit("m", 1, 5))), Err(GroupError::IllegalGeneration));
    let ids = driver.stable_group(1);
    assert_eq!(
        code(driver.commit_offset(commit("", -1, 5))),
        Ok(None),
        "old producers do not send a member id"
    );
    assert_eq!(code(driver.commit_offset(commit(&ids[0], 1, 5))), Ok(None));
    assert_eq!(code(driver.commit_offset(commit(&ids[0], 0, 5))), Err(GroupError::IllegalGeneration));
    assert_eq!(driver.committed(), -1, "the offset is not visible before the commit marker");
    let end = driver.log.len() as i64;
    driver.shard.replay_end_transaction(end, producer.id, EndTransaction::Commit);
    driver.shard.committed(end + 1);
    assert_eq!(driver.committed(), 5);
}
