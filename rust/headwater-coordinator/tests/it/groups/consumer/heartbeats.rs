//! Joining, leaving, epochs, static members and patterns.

use super::*;

#[test]
fn a_partition_moves_only_after_its_owner_has_released_it() {
    let d = &mut driver();
    let mut a = member("a");
    let mut b = member("b");
    assert_eq!((beat(d, &mut a), a.member_epoch, owned(&a).len()), (5_000, 2, 6));
    assert_eq!((beat(d, &mut b), b.member_epoch, owned(&b).len()), (200, 3, 0));
    for _ in 0..2 {
        let reply = send(d, &a).unwrap();
        assert_eq!((reply.member_epoch, reply.assignment), (2, Some(of_t(&[0, 1, 2]))));
    }
    assert_eq!(send(d, &Member { owned: None, ..a.clone() }).unwrap().member_epoch, 2);
    assert_eq!((beat(d, &mut b), described(d).state), (200, GroupState::Reconciling));
    a.owned = Some(of_t(&[0, 1, 2]));
    assert_eq!((beat(d, &mut a), a.member_epoch), (5_000, 3));
    assert_eq!((beat(d, &mut b), b.owned), (5_000, Some(of_t(&[3, 4, 5]))));

    let written = d.log.len();
    let unchanged = Member { topics: None, owned: None, rebalance_timeout_ms: None, ..a };
    assert_eq!((send(d, &unchanged).unwrap().assignment, d.log.len()), (None, written));
}

#[test]
fn members_that_join_in_one_turn_share_one_target_and_wait_for_its_commit() {
    let d = &mut driver();
    d.hold = true;
    let tokens = ["a", "b", "c"].map(|id| d.send(request(&member(id))));
    d.advance(0);
    assert!(tokens.iter().all(|token| d.is_waiting(*token)));
    d.commit();
    assert!(!tokens.iter().any(|token| d.is_waiting(*token)));
    assert_eq!(described(d).state, GroupState::Stable);
}

#[test]
fn silent_members_and_those_that_keep_partitions_are_removed() {
    let d = &mut driver();
    let [a] = stable(d, [member("a")]);
    send(d, &member("b")).unwrap();
    send(d, &a).unwrap();
    d.advance(19_999);
    send(d, &a).unwrap();
    d.advance(1);
    assert_eq!(send(d, &a), Err(GroupError::UnknownMemberId));
    d.advance(24_999);
    assert_eq!(described(d).members[0].target.len(), 6);
    d.advance(1);
    assert_eq!(described(d).state, GroupState::Empty);
}

/// KAFKA-19233.
#[test]
fn a_member_can_repeat_a_heartbeat_or_rejoin_in_every_state() {
    for steps in 1..8 {
        let d = &mut driver();
        let mut members = [member("a"), member("b")];
        for step in 0..steps {
            let one = &mut members[step % 2];
            let replies = [send(d, one).unwrap(), send(d, one).unwrap(), send(d, one).unwrap()];
            assert!(replies.iter().all(|reply| *reply == replies[0]), "{replies:?}");
            beat(d, one);
        }
        let [a, b] = stable(d, [member("a"), member("b")]);
        assert_eq!((a.member_epoch, owned(&a).len(), owned(&b).len()), (3, 3, 3));
    }
}

#[test]
fn other_epochs_are_fenced() {
    let d = &mut driver();
    let [a, b] = stable(d, [member("a"), member("b")]);
    assert!(send(d, &Member { member_epoch: 2, ..a.clone() }).is_ok());
    for (member_epoch, owned) in [(1, a.owned.clone()), (4, a.owned.clone()), (2, None), (2, b.owned)] {
        assert_eq!(send(d, &Member { member_epoch, owned, ..a.clone() }), Err(GroupError::FencedMemberEpoch));
    }
}

#[test]
fn invalid_joins_write_nothing() {
    let d = &mut driver();
    let invalid = [
        member(""),
        member(&"x".repeat(40_000)),
        static_member("a", ""),
        Member { member_epoch: -2, ..member("a") },
        Member { member_epoch: -3, ..member("a") },
        Member { topics: None, ..member("a") },
        Member { rebalance_timeout_ms: None, ..member("a") },
        Member { owned: Some(of_t(&[0])), ..member("a") },
        Member { pattern: Some(".*\0User:admin".into()), ..member("a") },
    ];
    for one in invalid {
        assert!(matches!(send(d, &one), Err(GroupError::InvalidRequest(_))), "{one:?}");
    }
    assert_eq!(
        send(d, &Member { assignor: Some("sticky".into()), ..member("a") }),
        Err(GroupError::UnsupportedAssignor)
    );
    assert_eq!(send(d, &Member { member_epoch: 1, ..member("a") }), Err(GroupError::GroupIdNotFound));
    assert_eq!(d.log, []);
}

#[test]
fn the_target_follows_the_subscribed_topics() {
    let d = &mut driver();
    let mut members = stable(d, [member("a")]);
    for (topic, epoch, count) in [(("t", 6), 2, 6), (("t", 8), 3, 8), (("u", 1), 4, 0), (("t", 1), 5, 1)] {
        d.set_topics(&[topic]);
        members = stable(d, members);
        assert_eq!((members[0].member_epoch, owned(&members[0]).len()), (epoch, count));
    }
}

#[test]
fn group_configs_set_the_times() {
    let d = &mut driver();
    let mut a = member("a");
    let mut b = member("b");
    let configs = [
        ("consumer.heartbeat.interval.ms", "700"),
        ("consumer.session.timeout.ms", "3000"),
        ("consumer.assignment.interval.ms", "1000"),
    ];
    d.set_metadata(&[("t", 6)], &configs);
    assert_eq!((beat(d, &mut a), beat(d, &mut b), b.member_epoch), (700, 200, 2));
    for (ms, state) in
        [(999, GroupState::Assigning), (1, GroupState::Reconciling), (2_000, GroupState::Empty)]
    {
        d.advance(ms);
        assert_eq!(described(d).state, state);
    }
}

/// KAFKA-20601.
#[test]
fn a_static_member_returns_to_its_partitions_in_a_full_group() {
    let d = &mut driver_with(ConsumerConfig { size_max: 2, ..ConsumerConfig::default() });
    let [a, b] = stable(d, [static_member("a", "one"), member("b")]);
    assert_eq!(send(d, &static_member("z", "one")), Err(GroupError::UnreleasedInstanceId));
    let mut last = a.clone();
    for id in ["a", "z"] {
        leave(d, &last, -2);
        assert_eq!(send(d, &last), Err(GroupError::FencedMemberEpoch));
        assert_eq!(send(d, &member("c")), Err(GroupError::GroupMaxSizeReached));
        last = static_member(id, "one");
        beat(d, &mut last);
        assert_eq!((last.member_epoch, &last.owned), (a.member_epoch, &a.owned));
    }
    assert_eq!(send(d, &a), Err(GroupError::FencedInstanceId));
    leave(d, &last, -2);
    d.advance(44_999);
    assert_eq!(send(d, &b).unwrap().assignment, b.owned);
    d.advance(1);
    assert_eq!(send(d, &b).unwrap().assignment.unwrap().len(), 6);
}

/// KAFKA-20434.
#[test]
fn static_members_return_with_another_assignor() {
    let d = &mut driver();
    let before = stable(d, [static_member("a", "2"), static_member("b", "1")]);
    assert_eq!(owned(&before[0]), of_t(&[0, 1, 2]));
    before.iter().for_each(|one| leave(d, one, -2));
    let ranged = |id, instance| Member { assignor: Some("range".into()), ..static_member(id, instance) };
    let [c, _] = stable(d, [ranged("c", "2"), ranged("d", "1")]);
    assert_eq!((described(d).assignor, c.owned), (Assignor::Range, Some(of_t(&[3, 4, 5]))));
}

fn with_pattern(id: &str, matches: &[&str]) -> Member {
    let matched = Some((".*".into(), matches.iter().map(|topic| Name::from(*topic)).collect()));
    Member { topics: None, pattern: Some(".*".into()), matched, user: id.into(), ..member(id) }
}

#[test]
fn a_pattern_is_matched_for_each_user_and_after_each_change() {
    let d = &mut driver();
    let [a, b] = stable(d, [with_pattern("a", &["t", "u"]), with_pattern("b", &["t"])]);
    assert_eq!((owned(&a).len(), b.owned), (6, Some(of_t(&[0, 1, 2, 3, 4, 5]))));
    let unchanged = Member { pattern: None, matched: None, ..a };
    assert_eq!(send(d, &unchanged).unwrap().assignment, None);
    d.set_topics(&[("t", 6), ("u", 6), ("v", 1)]);
    let later = Member { catalog: d.config.catalog.clone(), ..unchanged };
    assert_eq!(d.request(request(&later)), GroupReply::MatchPattern(".*".into()));
}

/// KAFKA-19891.
#[test]
fn removing_a_pattern_revokes_its_partitions() {
    let d = &mut driver();
    let [a] = stable(d, [with_pattern("a", &["t"])]);
    let records = d.shard.live_records();
    let [a] = stable(d, [Member { pattern: Some("".into()), ..a }]);
    assert_eq!((owned(&a).len(), d.shard.live_records()), (0, records - 1));
}

#[test]
fn members_are_removed_by_user_and_by_instance_id() {
    let d = &mut driver();
    stable(d, [Member { user: "-1f".into(), ..member("a") }, static_member("b", "one"), member("c-1f")]);
    let GroupReply::FindMembers(mut found) = d.request(GroupRequest::FindMembers(["-1f".to_owned()].into()))
    else {
        panic!("another reply")
    };
    found[0].members.push(LeavingMember { member_id: "".into(), group_instance_id: Some("one".into()) });
    d.request(GroupRequest::Leave(found.remove(0)));
    d.advance(0);
    let left = described(d).members;
    assert_eq!((left.len(), &*left[0].member_id, left[0].target.len()), (1, "c-1f", 6));
}

#[test]
fn a_join_pays_for_its_partitions_and_a_running_member_pays_nothing() {
    let d = &mut driver();
    d.set_topics(&[("t", 1_000)]);
    let a = Member { catalog: d.config.catalog.clone(), ..member("a") };
    let paid = d.shard.growth(&request(&a)).unwrap().1;
    let [a] = stable(d, [a]);
    assert!((paid * 9 / 10..=paid).contains(&d.shard.sizes()[0].1), "{paid} {:?}", d.shard.sizes());
    assert_eq!(d.shard.growth(&request(&a)).unwrap().1, 0);
}

#[test]
fn new_partitions_wait_for_the_budget_while_the_others_still_move() {
    let d = &mut driver();
    let a = Member { topics: Some(vec!["t".into(), "new".into()]), ..member("a") };
    let [a, b] = stable(d, [a, member("b")]);
    d.payment_max = 0;
    d.set_topics(&[("t", 100), ("new", 50)]);
    restart_compacted(d, false);
    leave(d, &b, -1);
    d.advance(10_000);
    let [a] = stable(d, [a]);
    assert_eq!(owned(&a), of_t(&[0, 1, 2, 3, 4, 5]));
    d.payment_max = usize::MAX;
    d.advance(10_000);
    let [a] = stable(d, [a]);
    assert_eq!(owned(&a).len(), 150);
}
