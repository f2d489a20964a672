//! Offsets with member epochs, and the listing, deletion and expiry of groups.

use headwater_coordinator::{OpenTransaction, Producer};

use super::*;
use crate::groups::commit_request;

fn commit(member_id: &str, epoch: i32, partition: i32) -> CommitRequest {
    let mut request = commit_request(member_id, epoch, 42);
    request.topics[0].topic_id = topic_id("t");
    request.topics[0].partitions[0].partition = partition;
    request
}

#[test]
fn an_older_epoch_is_valid_for_partitions_owned_since_then() {
    use GroupError::{IllegalGeneration, StaleMemberEpoch, UnknownMemberId, UnsupportedVersion};
    let d = &mut driver();
    let [a, b] = stable(d, [member("a"), member("b")]);
    leave(d, &b, -1);
    assert_eq!(stable(d, [a])[0].member_epoch, 4);
    d.restart();
    let transaction = Some(OpenTransaction { producer: Producer { id: 1, epoch: 0 }, confirmation: 0 });
    let in_transaction = |request| CommitRequest { transaction, ..request };
    let old = |request| CommitRequest { understands_group_id_not_found: false, ..request };
    let cases = [
        (commit("a", 4, 5), None),
        (commit("a", 2, 0), None),
        (commit("a", 2, 5), Some(StaleMemberEpoch)),
        (commit("a", 1, 0), Some(StaleMemberEpoch)),
        (commit("a", 5, 0), Some(StaleMemberEpoch)),
        (commit("b", 3, 5), Some(UnknownMemberId)),
        (commit("", -1, 0), Some(UnknownMemberId)),
        (old(commit("a", 4, 0)), Some(UnsupportedVersion)),
        (in_transaction(commit("", -1, 0)), None),
        (in_transaction(commit("a", 2, 5)), Some(StaleMemberEpoch)),
        (old(in_transaction(commit("a", 2, 0))), None),
        (old(in_transaction(commit("a", 2, 5))), Some(IllegalGeneration)),
    ];
    for (request, error) in cases {
        assert_eq!(d.commit_offset(request.clone()).err(), error, "{request:?}");
    }
    for (id, epoch, error) in [("a", 3, StaleMemberEpoch), ("b", 4, UnknownMemberId)] {
        let fetch = FetchRequest {
            group_id: "g".into(),
            topics: None,
            require_stable: false,
            member: Some((id.into(), epoch)),
        };
        assert_eq!(d.request(GroupRequest::FetchOffsets(fetch)), GroupReply::Failed(error));
    }
    assert_eq!(d.committed(), 42);
}

#[test]
fn a_group_is_listed_with_its_type_and_deleted_only_when_empty() {
    let d = &mut driver();
    let [a] = stable(d, [member("a")]);
    d.commit_offset(commit("a", 2, 0)).unwrap();
    for (name, count) in [("Consumer", 1), ("classic", 0)] {
        let list = ListRequest { types: vec![name.into()], states: vec!["stable".into()] };
        assert!(
            matches!(d.request(GroupRequest::List(list.into())), GroupReply::List(found) if found.len() == count)
        );
    }
    assert_eq!(d.describe().error, Some(GroupError::WrongType(GroupType::Consumer)));
    d.request(GroupRequest::DeleteOffsets(DeleteOffsetsRequest {
        group_id: "g".into(),
        topics: vec![("t".into(), vec![0])],
    }));
    let delete = || GroupRequest::Delete(vec!["g".into()]);
    assert_eq!(d.request(delete()), GroupReply::Delete(vec![("g".into(), Err(GroupError::NonEmptyGroup))]));
    assert_eq!(d.committed(), 42);
    leave(d, &a, -1);
    d.request(delete());
    assert_eq!((d.shard.live_records(), d.shard.live()), (0, 0));
}

#[test]
fn offsets_expire_only_after_the_group_has_been_empty_for_the_retention_time() {
    let config = GroupConfig {
        offsets_retention_ms: 10_000,
        offsets_retention_check_interval_ms: 1_000,
        ..GroupConfig::default()
    };
    let d = &mut Driver::with(config);
    let [a] = stable(d, [member("a")]);
    d.commit_offset(commit("a", 2, 0)).unwrap();
    d.advance(30_000);
    leave(d, &a, -1);
    d.restart();
    d.advance(9_000);
    assert_eq!(d.committed(), 42);
    d.advance(1_000);
    assert_eq!((d.shard.live_records(), d.shard.live()), (0, 0));
}
