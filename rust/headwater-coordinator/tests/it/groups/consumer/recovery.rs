//! Failed writes, and loading logs that were compacted or cut short.

use headwater_coordinator::Rejection;

use super::migration::{Classic, classic_group};
use super::*;
use crate::groups::commit_request;

#[test]
fn a_revocation_continues_at_the_next_coordinator() {
    let d = &mut driver();
    let [a] = stable(d, [member("a")]);
    let mut b = member("b");
    beat(d, &mut b);
    send(d, &a).unwrap();
    let before = described(d);
    restart_compacted(d, true);
    beat(d, &mut b);
    assert_eq!(described(d), before);
    d.advance(20_000);
    assert_eq!(owned(&stable(d, [b])[0]).len(), 6);
}

/// KAFKA-19862.
#[test]
fn a_log_loads_although_compaction_has_removed_a_release() {
    let d = &mut driver();
    let [a] = stable(d, [member("a")]);
    let start = d.log.len();
    let key = d.log.last().unwrap().key.clone();
    let [a, b] = stable(d, [a, member("b")]);
    let end = d.log.len();
    stable(d, [Member { assignor: Some("uniform".into()), ..a }, b]);
    let before = described(d);
    assert_eq!(d.log.extract_if(start..end, |record| record.key == key).count(), 2);
    d.restart();
    d.advance(0);
    assert_eq!(described(d), before);
    assert_eq!(send(d, &member("c")).unwrap().assignment, Some(Vec::new()));
}

/// KAFKA-20254.
#[test]
fn a_migrated_group_loads_with_its_offsets_first_and_without_the_classic_tombstone() {
    let d = &mut driver();
    d.commit_offset(commit_request("", -1, 42)).unwrap();
    classic_group(d, [Classic::new(1)]);
    send(d, &member("a")).unwrap();
    let before = described(d);
    let records = d.shard.live_records();
    d.log.retain(|record| record.value.is_some());
    d.restart();
    assert_eq!((described(d), d.shard.live_records()), (before.clone(), records));
    restart_compacted(d, false);
    assert_eq!((described(d), d.committed()), (before, 42));
}

#[test]
fn a_classic_member_keeps_its_partitions_wherever_a_migration_is_interrupted() {
    let d = &mut driver();
    let [old] = classic_group(d, [Classic::new(1)]);
    let start = d.log.len();
    send(d, &member("a")).unwrap();
    leave(d, &member("a"), -1);
    let log = d.log.clone();
    for end in start..=log.len() {
        d.log = log[..end].to_vec();
        d.restart();
        d.advance(0);
        assert!(find(d).is_ok() || d.shard.live_records() == 1, "leftovers after {end} records");
        d.commit_offset(commit_request(&old.join.member_id, old.generation, 1)).unwrap();
        assert_eq!(send(d, &member("b")).unwrap().assignment, Some(Vec::new()), "{end}");
    }
}

#[test]
fn a_failed_write_fails_its_request_and_the_coordinator_repeats_its_own() {
    let d = &mut driver();
    stable(d, [member("a")]);
    let before = described(d);
    d.reject = Some(Rejection::Storage);
    assert_eq!(send(d, &member("b")), Err(Rejection::Storage.into()));
    d.set_topics(&[("t", 7)]);
    d.advance(50_000);
    assert_eq!(described(d), before);
    d.reject = None;
    d.advance(1_000);
    assert_eq!(described(d).members[0].target.len(), 7);
    d.advance(45_000);
    assert_eq!(described(d).state, GroupState::Empty);
}

#[test]
fn a_static_member_returns_wherever_its_first_attempt_was_interrupted() {
    let d = &mut driver();
    let [a] = stable(d, [static_member("a", "one")]);
    leave(d, &a, -2);
    let start = d.log.len();
    send(d, &static_member("b", "one")).unwrap();
    let log = d.log.clone();
    for end in start..=log.len() {
        d.log = log[..end].to_vec();
        d.restart();
        assert_eq!(send(d, &static_member("b", "one")).unwrap().assignment, a.owned, "{end}");
    }
}
