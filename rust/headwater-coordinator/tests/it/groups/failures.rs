//! Failed writes: what is reverted, and which requests get an error.

use headwater_coordinator::Rejection;
use headwater_coordinator::groups::*;

use super::{Driver, commit_request, join_request, rejoin};

#[test]
fn a_failed_assignment_write_starts_a_rebalance() {
    let mut driver = Driver::new();
    let ids = driver.stable_group(2);
    driver.join(rejoin(&ids[0]));
    driver.join(rejoin(&ids[1]));
    let follower = driver.sync(&ids[1], 2, &[]);
    driver.reject = Some(Rejection::NotEnoughReplicas);
    let leader = driver.sync(&ids[0], 2, &[(&ids[0], "x")]);
    for token in [leader, follower] {
        let rejection = GroupError::Rejected(Rejection::NotEnoughReplicas);
        assert_eq!(driver.synced(token).error, Some(rejection));
    }
    assert_eq!(driver.state(), GroupState::PreparingRebalance);
    driver.reject = None;
    let tokens = [driver.join(rejoin(&ids[0])), driver.join(rejoin(&ids[1]))];
    assert_eq!(tokens.map(|token| driver.joined(token).generation_id), [3, 3]);
}

#[test]
fn an_assignment_not_committed_in_time_starts_a_rebalance() {
    let mut driver = Driver::new();
    let ids = driver.stable_group(1);
    driver.join(rejoin(&ids[0]));
    driver.hold = true;
    let leader = driver.sync(&ids[0], 2, &[]);
    driver.time_out();
    assert_eq!(driver.synced(leader).error, Some(GroupError::Rejected(Rejection::TimedOut)));
    assert_eq!(driver.state(), GroupState::PreparingRebalance);
}

#[test]
fn a_failed_write_restores_the_old_static_member() {
    let mut driver = Driver::new();
    let request = |id| JoinRequest { group_instance_id: Some("i".into()), ..join_request(id) };
    let token = driver.join(request(1));
    driver.advance(3_000);
    let id = driver.joined(token).member_id;
    driver.finish_sync(std::slice::from_ref(&id), 1);
    driver.reject = Some(Rejection::Storage);
    let token = driver.join(request(2));
    let reply = driver.joined(token);
    assert_eq!((reply.error, &*reply.member_id), (Some(GroupError::Rejected(Rejection::Storage)), ""));
    assert_eq!((reply.leader, reply.generation_id), (id.clone(), 1));
    assert_eq!(driver.heartbeat(&id, 1), Ok(()));
    assert_eq!(driver.state(), GroupState::Stable);
    driver.advance(10_000);
    assert_eq!(driver.state(), GroupState::Empty, "its session timer is still active");
}

#[test]
fn a_new_group_is_removed_when_its_write_fails() {
    let mut driver = Driver::new();
    driver.reject = Some(Rejection::Storage);
    let token = driver.join(join_request(1));
    let id = driver.joined(token).member_id;
    assert_eq!(driver.describe().error, Some(GroupError::GroupIdNotFound));
    let late = driver.join(rejoin(&id));
    assert_eq!(driver.joined(late).error, Some(GroupError::UnknownMemberId));
}

#[test]
fn offsets_are_reverted_when_their_write_fails() {
    let mut driver = Driver::new();
    driver.commit_offset(commit_request("", -1, 1)).expect("accepted");
    driver.reject = Some(Rejection::NotEnoughReplicas);
    let token = driver.send(GroupRequest::CommitOffsets(commit_request("", -1, 2)));
    assert_eq!(driver.outcome(token), Some(Err(Rejection::NotEnoughReplicas)));
    assert_eq!(driver.committed(), 1);
    let other = CommitRequest { group_id: "other".into(), ..commit_request("", -1, 2) };
    driver.send(GroupRequest::CommitOffsets(other));
    let listed = driver.request(GroupRequest::List(ListRequest::default().into()));
    assert!(matches!(listed, GroupReply::List(groups) if groups.len() == 1), "no group is left behind");
}

#[test]
fn a_failed_deletion_changes_nothing() {
    let mut driver = Driver::new();
    let ids = driver.stable_group(1);
    driver.commit_offset(commit_request(&ids[0], 1, 5)).expect("accepted");
    driver.advance(10_000);
    driver.reject = Some(Rejection::Storage);
    let token = driver.send(GroupRequest::Delete(vec!["g".into()]));
    assert_eq!(driver.outcome(token), Some(Err(Rejection::Storage)));
    driver.reject = None;
    assert_eq!(driver.committed(), 5);
    let group = driver.describe();
    assert_eq!((group.state, &*group.protocol_type), (GroupState::Empty, "consumer"));
}

#[test]
fn rejections_map_to_kafka_error_codes() {
    assert_eq!(GroupError::from(Rejection::Loading).code().code(), 14);
    assert_eq!(GroupError::from(Rejection::TimedOut).code().code(), 15);
    assert_eq!(GroupError::from(Rejection::Storage).code().code(), 16);
    assert_eq!(GroupError::from(Rejection::TooLarge).code().code(), -1);
}
