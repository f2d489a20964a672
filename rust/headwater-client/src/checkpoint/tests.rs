//! The situations of a reader. `tests/checkpoints/` runs them against the five real readers.

use super::LossKind::{Compacted, Deleted, NotCopied, Recreated, Truncated};
use super::*;

const UNKNOWN: &str = "AAAAAAAAAAAAAAAAAAAAAA";
const OWN: &str = "OAAAAAAAAAAAAAAAAAAAAA";
const PARENT: &str = "PAAAAAAAAAAAAAAAAAAAAA";
const GRANDPARENT: &str = "GAAAAAAAAAAAAAAAAAAAAA";
const STRANGER: &str = "SAAAAAAAAAAAAAAAAAAAAA";

/// A copy of a copy, which holds the offsets 0 to 19 in partition 0, and 6 to 9 in partition 1.
fn topic() -> TopicState {
    let origin = |id: &str, end| Origin {
        topic_id: id.parse().unwrap(),
        ends: BTreeMap::from([(0, end), (1, 10)]),
        ..Origin::default()
    };
    TopicState {
        name: "t".into(),
        id: OWN.parse().unwrap(),
        partitions: BTreeMap::from([(0, 0..20), (1, 6..10)]),
        origins: vec![origin(PARENT, 15), origin(GRANDPARENT, 10)],
        ..TopicState::default()
    }
}

fn outcome(topic: &TopicState, id: &str, offsets: &[i64]) -> Result<([i64; 2], Vec<LossKind>), Behind> {
    let checkpoint = Checkpoint {
        topic_id: id.parse().unwrap(),
        offsets: (0..).zip(offsets.to_vec()).collect(),
        ..Checkpoint::default()
    };
    let Resumed { offsets, losses, .. } = resume(&checkpoint, topic).map_err(|error| error.place)?;
    assert!(offsets.keys().eq(topic.partitions.keys()));
    Ok(([offsets[&0], offsets[&1]], losses.iter().map(|loss| loss.kind).collect()))
}

#[test]
fn each_situation_has_its_offsets_and_losses() {
    for (id, offsets, expected, losses) in [
        (OWN, vec![20, 6], [20, 6], vec![]),
        (OWN, vec![5, 5], [5, 6], vec![Deleted]),
        (OWN, vec![5], [5, 6], vec![Deleted]),
        (OWN, vec![21, 7], [20, 7], vec![Truncated]),
        (OWN, vec![21, 0], [20, 6], vec![Truncated, Deleted]),
        (OWN, vec![5, 7, 0], [5, 7], vec![]),
        (STRANGER, vec![5, 7, 9], [0, 6], vec![Recreated, Deleted]),
        (UNKNOWN, vec![5, 7], [5, 7], vec![]),
        (UNKNOWN, vec![21, 7], [0, 6], vec![Recreated]),
        (PARENT, vec![15, 7], [15, 7], vec![]),
        (PARENT, vec![16, 7], [15, 7], vec![NotCopied]),
        (PARENT, vec![5, 7, 1], [5, 7], vec![NotCopied]),
        (PARENT, vec![5, 2], [5, 6], vec![Deleted]),
        (GRANDPARENT, vec![10, 7], [10, 7], vec![]),
        (GRANDPARENT, vec![15, 7], [10, 7], vec![NotCopied]),
    ] {
        assert_eq!(outcome(&topic(), id, &offsets), Ok((expected, losses)), "{id} {offsets:?}");
    }
}

#[test]
fn what_is_only_behind_does_not_rewind_a_reader() {
    assert_eq!(outcome(&topic(), OWN, &[5, 7, 1]), Err(Behind::Broker));
    assert_eq!(outcome(&TopicState { is_backup: true, ..topic() }, OWN, &[21, 7]), Err(Behind::Backup));
    let mut mirror = topic();
    mirror.origins[0].is_growing = true;
    assert_eq!(outcome(&mirror, PARENT, &[16, 7]), Err(Behind::Mirror));
}

#[test]
fn an_unread_gap_of_a_copy_is_one_loss() {
    let mut copy = topic();
    copy.origins[0].gaps = vec![(0, 3..5), (1, 2..6)];
    assert_eq!(outcome(&copy, PARENT, &[5, 6]), Ok(([5, 6], vec![])));
    assert_eq!(outcome(&copy, PARENT, &[4, 6]), Ok(([4, 6], vec![NotCopied])));
    assert_eq!(outcome(&copy, PARENT, &[5, 2]), Ok(([5, 6], vec![NotCopied])));
}

#[test]
fn only_an_old_gap_counts_as_compacted() {
    for (offset, age_ms, versions_ms, is_loss) in
        [(5, 100, None, false), (5, 101, None, true), (0, 101, None, false), (0, 11, Some(10), true)]
    {
        let compaction = Compaction { tombstones_ms: 100, versions_ms, gap_ages_ms: [(0, age_ms)].into() };
        let found = outcome(&TopicState { compaction, ..topic() }, OWN, &[offset, 6]);
        assert_eq!(found, Ok(([offset, 6], Vec::from_iter(is_loss.then_some(Compacted)))));
    }
}

#[test]
fn the_option_names_the_accepted_kinds() {
    for text in ["fail", "warn", "deleted", "truncated,not-copied"] {
        assert_eq!(text.parse::<OnDataLoss>().unwrap().to_string(), text);
    }
    let some: OnDataLoss = "recreated, deleted".parse().unwrap();
    let accepted = [Deleted, Truncated, Recreated, NotCopied, Compacted].map(|kind| some.accepts(kind));
    assert_eq!(accepted, [true, false, true, false, true]);
    for invalid in ["", "ignore", "deleted,", "fail,deleted"] {
        assert!(invalid.parse::<OnDataLoss>().is_err(), "{invalid}");
    }
}

#[test]
fn a_log_with_another_last_record_was_rolled_back() {
    let records = |texts: [&str; 2]| (0..).zip(texts.map(|text| text.parse().unwrap())).collect();
    let topic_id = OWN.parse().unwrap();
    let offsets = [(0, 15), (1, 7)].into();
    let checkpoint = Checkpoint { topic_id, offsets, last_records: records(["14-a", "6-b"]) };
    let found = |texts| {
        let resumed = resume(&checkpoint, &TopicState { records: records(texts), ..topic() }).unwrap();
        assert_eq!(resumed.offsets, checkpoint.offsets);
        (
            Vec::from_iter(resumed.losses.iter().map(|loss| loss.kind)),
            Vec::from_iter(resumed.last_records.into_keys()),
        )
    };
    assert_eq!(found(["14-a", "6-b"]), (vec![], vec![0, 1]));
    assert_eq!(found(["12-c", "5-c"]), (vec![], vec![0, 1]), "compaction has removed them");
    assert_eq!(found(["14-c", "6-b"]), (vec![Truncated], vec![1]));
    assert_eq!(found(["14-b", "6-a"]), (vec![Truncated, Truncated], vec![]));
}
