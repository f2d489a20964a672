//! The members of share groups, and the progress that the leaders of partitions store.

use std::collections::BTreeMap;

use headwater_coordinator::groups::*;
use headwater_coordinator::share::{Pending, Progress, Unfinished};
use headwater_coordinator::{Rejection, Shard};
use proptest::prelude::*;

use super::{Driver, topic_id};

fn start(assignor: ShareAssignor, topics: &[(&str, i32)]) -> Driver {
    let mut driver =
        Driver::with(GroupConfig { share: ShareConfig { size_max: 8, assignor }, ..GroupConfig::default() });
    driver.set_topics(topics);
    driver
}

/// Returns a group whose member `a` has epoch 1, and reads the two partitions of `t`.
fn joined() -> Driver {
    let mut driver = start(ShareAssignor::All, &[("t", 2)]);
    assert_eq!(beat(&mut driver, "a", 0, &["t"]), Ok((1, Some(of_t(2)))));
    driver
}

fn of_t(count: i32) -> Vec<Partition> {
    (0..count).map(|index| (topic_id("t"), index)).collect()
}

fn ask(driver: &mut Driver, request: ShareRequest) -> Result<ShareReply, GroupError> {
    let token = driver.send(GroupRequest::Share("g".into(), request));
    match driver.outcome(token).expect("an answer")? {
        GroupReply::Share(reply) => Ok(reply),
        GroupReply::Failed(error) => Err(error),
        other => panic!("{other:?}"),
    }
}

fn heartbeat(id: &str, member_epoch: i32, topics: &[&str]) -> ShareRequest {
    let topics = (!topics.is_empty()).then(|| topics.iter().map(|topic| Name::from(*topic)).collect());
    ShareRequest::Heartbeat(Box::new(ShareHeartbeat {
        member_id: id.into(),
        member_epoch,
        topics,
        user: id.into(),
        ..Default::default()
    }))
}

/// Returns the member's epoch, and its partitions if they are sent.
fn beat(
    driver: &mut Driver,
    id: &str,
    epoch: i32,
    topics: &[&str],
) -> Result<(i32, Option<Vec<Partition>>), GroupError> {
    let ShareReply::Heartbeat { member_epoch, assignment, .. } = ask(driver, heartbeat(id, epoch, topics))?
    else {
        panic!()
    };
    let flat = assignment.map(|topics| {
        topics.into_iter().flat_map(|(id, all)| all.into_iter().map(move |index| (id, index))).collect()
    });
    Ok((member_epoch, flat))
}

fn state(driver: &mut Driver, index: i32, claim: u64, change: StateChange) -> StateReply {
    match ask(driver, ShareRequest::State(StateRequest { partition: (topic_id("t"), index), claim, change }))
    {
        Ok(ShareReply::State(reply)) => reply,
        other => panic!("{other:?}"),
    }
}

fn claim(leader_epoch: i32, start: Option<i64>) -> StateChange {
    StateChange::Claim {
        leader_epoch,
        starts: of_t(3).into_iter().filter_map(|id| Some((id, Progress::at(start?)))).collect(),
    }
}

fn write(sequence: u64, offset: i64) -> StateChange {
    StateChange::Write { sequence, progress: Progress::at(offset) }
}

fn claimed(offset: i64) -> StateReply {
    StateReply::Claimed(Progress::at(offset))
}

#[test]
fn a_lost_response_is_repeated_and_other_epochs_are_fenced() {
    let driver = &mut joined();
    assert_eq!(beat(driver, "b", 0, &["t"]), Ok((2, Some(of_t(2)))));
    for _ in 0..2 {
        assert_eq!(beat(driver, "a", 1, &[]), Ok((2, Some(of_t(2)))));
        driver.restart();
    }
    let written = driver.log.len();
    assert_eq!(beat(driver, "a", 2, &[]), Ok((2, None)));
    assert_eq!(beat(driver, "a", 0, &["t"]), Ok((2, Some(of_t(2)))));
    assert_eq!(beat(driver, "a", 3, &[]), Err(GroupError::FencedMemberEpoch));
    assert_eq!(beat(driver, "c", 2, &[]), Err(GroupError::UnknownMemberId));
    assert!(matches!(beat(driver, "c", 0, &[]), Err(GroupError::InvalidRequest(_))));
    assert_eq!(driver.log.len(), written);
}

#[test]
fn a_full_group_has_room_once_silent_members_expire() {
    let driver = &mut joined();
    driver.advance(1000);
    for number in 1..8 {
        beat(driver, &number.to_string(), 0, &["t"]).unwrap();
    }
    driver.advance(43_999);
    assert_eq!(beat(driver, "late", 0, &["t"]), Err(GroupError::GroupMaxSizeReached));
    driver.advance(1);
    assert!(beat(driver, "late", 0, &["t"]).is_ok());
    assert_eq!(beat(driver, "a", 1, &[]), Err(GroupError::UnknownMemberId));
}

#[test]
fn the_members_of_a_removed_user_leave() {
    let driver = &mut joined();
    beat(driver, "b", 0, &["t"]).unwrap();
    let GroupReply::FindMembers(mut found) =
        driver.request(GroupRequest::FindMembers(["a".to_owned()].into()))
    else {
        panic!()
    };
    driver.request(GroupRequest::Leave(found.remove(0)));
    assert_eq!(beat(driver, "a", 1, &[]), Err(GroupError::UnknownMemberId));
    assert_eq!(beat(driver, "b", 2, &[]).unwrap().0, 3);
}

#[test]
fn assignors_give_each_partition_to_the_same_number_of_members() {
    use ShareAssignor::{All, Simple};
    for (assignor, members, partitions, sharers) in
        [(All, 5, 3, 5), (All, 7, 1000, 3), (Simple, 4, 3, 1), (Simple, 2, 1, 1), (Simple, 7, 1, 4)]
    {
        let driver = &mut start(assignor, &[("t", partitions), ("u", partitions)]);
        let mut round = || {
            (0..members)
                .map(|id: i32| beat(driver, &id.to_string(), 0, &["t", "u"]).unwrap().1.unwrap())
                .collect::<Vec<_>>()
        };
        round();
        let assigned = round();
        let mut counts = BTreeMap::new();
        assigned.iter().flatten().for_each(|partition| *counts.entry(*partition).or_insert(0) += 1);
        assert_eq!(counts.into_values().collect::<Vec<i32>>(), vec![sharers; 2 * partitions as usize]);
        let sizes = || assigned.iter().map(Vec::len);
        assert!(sizes().min() > Some(0) && sizes().max() <= sizes().min().map(|least| least + 1));
    }
}

#[test]
fn only_the_newest_claim_can_write() {
    let driver = &mut joined();
    assert_eq!(state(driver, 0, 1, claim(5, None)), StateReply::NeedsStarts(of_t(2)));
    assert_eq!(state(driver, 0, 2, claim(5, Some(10))), claimed(10));
    assert_eq!(state(driver, 0, 2, write(2, 30)), StateReply::Written);
    state(driver, 0, 2, write(1, 20));
    driver.restart();
    assert_eq!(state(driver, 0, 3, claim(6, Some(99))), claimed(30));
    assert_eq!(state(driver, 0, 2, write(3, 40)), StateReply::Fenced);
    assert_eq!(state(driver, 0, 4, claim(5, None)), StateReply::Fenced);
    driver.hold = true;
    let request =
        ShareRequest::State(StateRequest { partition: (topic_id("t"), 0), claim: 3, change: write(1, 30) });
    let tokens = [0, 1].map(|_| driver.send(GroupRequest::Share("g".into(), request.clone())));
    assert!(
        tokens.iter().all(|token| driver.is_waiting(*token)),
        "a repeated write also waits for the commit"
    );
}

/// KAFKA-20742.
#[test]
fn partitions_that_are_newer_than_the_subscription_start_at_zero() {
    let driver = &mut joined();
    driver.set_topics(&[("t", 3)]);
    assert_eq!(beat(driver, "a", 1, &[]), Ok((2, Some(of_t(3)))));
    assert_eq!(state(driver, 2, 1, claim(0, Some(7))), claimed(0));
    assert_eq!(state(driver, 1, 1, claim(0, Some(7))), claimed(7));

    let driver = &mut start(ShareAssignor::All, &[]);
    beat(driver, "a", 0, &["t"]).unwrap();
    assert_eq!(state(driver, 0, 1, claim(0, Some(7))), StateReply::NotSubscribed);
    driver.set_topics(&[("t", 1)]);
    beat(driver, "a", 1, &[]).unwrap();
    assert_eq!(state(driver, 0, 1, claim(0, Some(7))), claimed(0));
}

#[test]
fn offsets_change_only_in_an_empty_group_and_end_the_claim() {
    let driver = &mut joined();
    state(driver, 0, 1, claim(3, Some(0)));
    let progress = Progress {
        unfinished: vec![Unfinished {
            offsets: 4..6,
            failures: 1,
            has_crashed: false,
            pending: Pending::Delivery,
        }],
        ..Progress::at(90)
    };
    state(driver, 0, 1, StateChange::Write { sequence: 1, progress });
    let Ok(ShareReply::Offsets(offsets)) = ask(driver, ShareRequest::Offsets) else { panic!() };
    let seen: Vec<_> = offsets
        .values()
        .map(|known| known.as_ref().map(|known| (known.progress.start_offset(), known.progress.lag(0..100))))
        .collect();
    assert_eq!(seen, [Some((4, 12)), Some((0, 100))]);

    let alter = ShareRequest::AlterOffsets(vec![StartOffsets {
        topic_id: topic_id("t"),
        partition_count: 2,
        offsets: [(0, 2)].into(),
    }]);
    let delete = ShareRequest::DeleteOffsets([topic_id("t"), topic_id("u")].into());
    for request in [&alter, &delete] {
        assert_eq!(ask(driver, request.clone()), Err(GroupError::NonEmptyGroup));
    }
    beat(driver, "a", -1, &[]).unwrap();
    ask(driver, alter).unwrap();
    assert_eq!(state(driver, 0, 1, write(2, 95)), StateReply::Fenced);
    assert_eq!(state(driver, 0, 2, claim(3, None)), claimed(2));
    assert_eq!(ask(driver, delete), Ok(ShareReply::DeleteOffsets([topic_id("t")].into())));
    assert_eq!(state(driver, 0, 2, write(1, 95)), StateReply::Fenced);
}

#[test]
fn deleted_topics_and_groups_leave_no_records() {
    let driver = &mut joined();
    state(driver, 0, 1, claim(0, Some(0)));
    assert_eq!(driver.describe().error, Some(GroupError::WrongType(GroupType::Share)));
    driver.advance(8 * 24 * 3_600_000);
    assert_eq!(driver.shard.live_records(), 4, "the offsets of share groups do not expire");
    driver.request(GroupRequest::TopicsDeleted(vec![("t".into(), topic_id("t"))]));
    assert_eq!(driver.shard.live_records(), 1);
    driver.advance(3_600_000);
    assert_eq!((driver.shard.live_records(), driver.shard.live()), (0, 0));
}

#[test]
fn only_requests_that_add_something_need_budget() {
    let driver = joined();
    let growth = |request| driver.shard.growth(&GroupRequest::Share("g".into(), request)).unwrap().1;
    assert_eq!(
        [heartbeat("a", 1, &[]), heartbeat("a", 0, &["t"]), heartbeat("a", -1, &[])].map(growth),
        [0; 3]
    );
    assert!(growth(heartbeat("b", 0, &["t"])) > 2000 && growth(heartbeat("a", 1, &["t", "u"])) > 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_partition_is_assigned_after_failed_and_torn_writes(steps in prop::collection::vec((0..9u8, 0..3usize, 0..3usize), 0..40)) {
        const SUBSCRIPTIONS: [&[&str]; 3] = [&["t"], &["u"], &["t", "u"]];
        let driver = &mut start(ShareAssignor::Simple, &[("t", 1), ("u", 2)]);
        let mut count = 1;
        for (action, member, choice) in steps {
            match action {
                0..3 => _ = beat(driver, &member.to_string(), 0, SUBSCRIPTIONS[choice]),
                3 => _ = beat(driver, &member.to_string(), -1, &[]),
                4 => driver.reject = (choice == 0).then_some(Rejection::Storage),
                5 => driver.advance(30_000),
                6 => {
                    count += 1;
                    driver.set_topics(&[("t", count), ("u", 2)]);
                }
                7 => {
                    driver.log = driver.shard.snapshot(None, usize::MAX).records;
                    driver.restart();
                }
                _ => {
                    let before = driver.log.len();
                    _ = beat(driver, &member.to_string(), -(count % 2), SUBSCRIPTIONS[2]);
                    driver.log.truncate(before + 1 + choice);
                    driver.restart();
                }
            }
        }
        driver.reject = None;
        let mut assigned = Partitions::new();
        for _ in 0..2 {
            assigned = (0..3).flat_map(|id: usize| beat(driver, &id.to_string(), 0, SUBSCRIPTIONS[id]).unwrap().1.unwrap()).collect();
        }
        prop_assert_eq!(assigned.len(), count as usize + 2);
        prop_assert_eq!(state(driver, 0, 1, claim(0, Some(5))), claimed(5));
    }
}
