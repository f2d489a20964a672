//! The targets that the assignors compute.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const TOPICS: [&str; 3] = ["t", "u", "v"];

/// Returns a member that subscribes to the topics whose bits are set.
fn subscriber(number: usize, bits: u8) -> Member {
    let topics = (0..3).filter(|bit| bits & (1 << bit) != 0).map(|bit: usize| Name::from(TOPICS[bit]));
    Member { topics: Some(topics.collect()), ..member(&number.to_string()) }
}

#[test]
fn range_keeps_equal_partition_numbers_together_while_most_members_name_it() {
    let d = &mut driver();
    let naming = |number, assignor: Option<&str>| Member {
        assignor: assignor.map(Name::from),
        ..subscriber(number, 3)
    };
    let members = stable(
        d,
        [naming(0, Some("range")), naming(1, Some("range")), naming(2, Some("uniform")), naming(3, None)],
    );
    for (member, indexes) in members.iter().zip([vec![0, 1], vec![2, 3], vec![4], vec![5]]) {
        assert_eq!(by_topic(owned(member)), [(topic_id("t"), indexes.clone()), (topic_id("u"), indexes)]);
    }
    leave(d, &members[0], -1);
    assert_eq!(described(d).assignor, Assignor::Uniform);
}

/// KAFKA-18688.
#[test]
fn a_balanced_assignment_with_a_remainder_does_not_move() {
    let d = &mut driver();
    let before = stable(d, ["d", "b", "c", "a"].map(member));
    send(d, &member("e")).unwrap();
    leave(d, &member("e"), -1);
    let before = stable(d, before);
    let after = stable(d, before.clone().map(|one| Member { assignor: Some("uniform".into()), ..one }));
    assert!(after[0].member_epoch > before[0].member_epoch);
    assert_eq!(after.map(|one| one.owned), before.map(|one| one.owned));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn uniform_is_complete_and_balanced(sizes in vec(1..20i32, 3), subscriptions in vec(0..8u8, 0..8)) {
        let d = &mut driver();
        d.set_topics(&[("t", sizes[0]), ("u", sizes[1]), ("v", sizes[2])]);
        for (number, bits) in subscriptions.into_iter().chain([7]).enumerate() {
            send(d, &subscriber(number, bits)).unwrap();
        }
        let members = described(d).members;
        for (topic, size) in TOPICS.into_iter().zip(sizes) {
            let subscribers = members.iter().filter(|one| one.topics.contains(&Name::from(topic)));
            let fewest = subscribers.map(|one| one.target.len()).min().unwrap();
            for partition in (0..size).map(|index| (topic_id(topic), index)) {
                let owners: Vec<_> = members.iter().filter(|one| one.target.contains(&partition)).collect();
                assert!(owners.len() == 1 && owners[0].topics.contains(&Name::from(topic)));
                assert!(owners[0].target.len() <= fewest + 1);
            }
        }
    }

    #[test]
    fn uniform_moves_as_few_partitions_as_possible(size in 1..40usize, count in 2..9usize) {
        let d = &mut driver();
        d.set_topics(&[("t", size as i32)]);
        let contains = |all: &[Partition], some: &[Partition]| some.iter().all(|one| all.contains(one));
        let mut before: Vec<DescribedConsumer> = Vec::new();
        for number in 0..count {
            send(d, &subscriber(number, 1)).unwrap();
            let after = described(d).members;
            assert_eq!(after[number].target.len(), size / (number + 1));
            assert!(before.iter().zip(&after).all(|(old, new)| contains(&old.target, &new.target)));
            before = after;
        }
        leave(d, &member("0"), -1);
        let after = described(d).members;
        assert!(before[1..].iter().zip(&after).all(|(old, new)| contains(&new.target, &old.target)));
    }
}
