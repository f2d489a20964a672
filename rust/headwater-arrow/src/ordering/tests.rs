//! Examples of each rule, and random histories against a plain model.

use std::collections::BTreeMap;

use headwater_client::partitioner::partition_for_key;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

fn at(time: i64) -> Times {
    Times { time, timestamp: time }
}

fn upsert(partition: i32, offset: i64, time: i64) -> Change {
    Change { partition, offset: Some(offset), times: at(time), is_deletion: false }
}

fn deletion(partition: i32, offset: i64, time: i64) -> Change {
    Change { is_deletion: true, ..upsert(partition, offset, time) }
}

fn stored(partition: i32, time: i64) -> Change {
    Change { offset: None, ..upsert(partition, 0, time) }
}

/// Orders the changes of one key, in a topic with three partitions.
fn of_one_key(sent_key: Option<&[u8]>, changes: &[Change]) -> Sequence {
    sequence(&Vec::from_iter(changes.iter().map(|&change| KeyedChange { key: 0, sent_key, change })), 3)
}

fn order(changes: &[Change]) -> Vec<usize> {
    of_one_key(None, changes).indexes
}

fn verdict(sent_key: Option<&[u8]>, changes: &[Change]) -> Option<Verdict> {
    of_one_key(sent_key, changes).most_doubtful.map(|found| found.verdict)
}

#[test]
fn times_do_not_order_one_partition() {
    let changes = [upsert(0, 0, 9), upsert(0, 1, 1), stored(0, 20)];
    assert_eq!(of_one_key(None, &changes), Sequence { indexes: vec![0, 1], most_doubtful: None });
}

#[test]
fn the_last_change_of_each_partition_decides() {
    assert_eq!(order(&[upsert(0, 0, 9), upsert(1, 0, 5), upsert(0, 1, 1)]), [0, 2, 1]);
}

#[test]
fn a_key_that_returns_to_its_partition_keeps_the_changes_in_between() {
    assert_eq!(order(&[upsert(0, 0, 1), upsert(0, 1, 3), upsert(1, 0, 2)]), [0, 2, 1]);
    assert_eq!(order(&[stored(0, 1), upsert(0, 1, 3), upsert(1, 0, 2)]), [2, 1]);
}

#[test]
fn the_time_of_the_database_comes_before_the_timestamp() {
    let with =
        |partition, time, timestamp| Change { times: Times { time, timestamp }, ..upsert(partition, 0, 0) };
    assert_eq!(order(&[with(0, 2, 1), with(1, 1, 9)]), [1, 0]);
    assert_eq!(order(&[with(0, 2, 9), with(1, 2, 1)]), [1, 0]);
}

#[test]
fn changes_before_a_stored_one_are_left_out() {
    assert_eq!(order(&[upsert(0, 0, 1), stored(1, 2)]), [0_usize; 0]);
    assert_eq!(order(&[upsert(2, 0, 3), upsert(0, 0, 1), stored(1, 2)]), [0]);
}

#[test]
fn the_higher_partition_wins_a_tie() {
    let expected = Move { index: 0, from: 0, to: 2, verdict: Verdict::Tie };
    let found = of_one_key(None, &[upsert(2, 0, 5), upsert(0, 0, 5)]);
    assert_eq!(found, Sequence { indexes: vec![1, 0], most_doubtful: Some(expected) });
}

#[test]
fn the_order_of_two_deletions_does_not_matter() {
    assert_eq!(verdict(None, &[deletion(0, 0, 5), deletion(1, 0, 5)]), None);
    assert_eq!(verdict(None, &[deletion(0, 0, 5), upsert(1, 0, 5)]), Some(Verdict::Tie));
}

#[test]
fn a_move_against_the_partitioners_is_backward() {
    // Once this key has left partition 0, neither partitioner brings it back.
    let stays_in_1 = |key: &[u8; 1]| {
        [2, 3].into_iter().all(|count| partition_for_key(key, count) == 1 && crc32(key) % count as u32 == 1)
    };
    let key = (0..=u8::MAX).map(|byte| [byte]).find(stays_in_1).unwrap();
    assert_eq!(verdict(Some(&key), &[stored(0, 1), upsert(1, 0, 2)]), Some(Verdict::Ordered));
    assert_eq!(verdict(Some(&key), &[stored(0, 2), upsert(1, 0, 1)]), Some(Verdict::Backward));
    assert_eq!(verdict(None, &[stored(0, 2), upsert(1, 0, 1)]), Some(Verdict::Ordered));
    // Another partitioner has chosen partition 2, so the hashes say nothing.
    assert_eq!(verdict(Some(&key), &[stored(2, 2), upsert(1, 0, 1)]), Some(Verdict::Ordered));
}

#[test]
fn a_truncation_undoes_by_offset_in_its_partition_and_by_time_in_others() {
    let truncations = [Truncation { partition: 0, offset: 5, times: at(5) }];
    let changes = [upsert(0, 4, 9), upsert(0, 6, 1), stored(0, 9), upsert(1, 9, 4), stored(1, 6)];
    let survives = vec![false, true, false, false, true];
    assert_eq!(survivors(&changes, &truncations), Survivors { survives, tie: None });
}

#[test]
fn a_truncation_keeps_and_reports_a_row_with_its_own_times() {
    let first = Truncation { partition: 0, offset: 5, times: at(5) };
    let second = Truncation { partition: 2, offset: 0, times: at(6) };
    assert_eq!(survivors(&[upsert(1, 0, 5)], &[first]), Survivors { survives: vec![true], tie: Some(0) });
    assert_eq!(survivors(&[deletion(1, 0, 5), upsert(0, 6, 5)], &[first]).tie, None);
    assert_eq!(survivors(&[upsert(1, 0, 5)], &[first, second]).tie, None);
}

/// The keys, and changes whose offsets are their positions in the history.
type History = Vec<(usize, Change)>;
/// The last change of each key.
type Table = BTreeMap<usize, Change>;

fn histories() -> impl Strategy<Value = History> {
    vec((0..4_usize, 0..3, 0..4_i64, 0..3_i64, any::<bool>()), 0..30).prop_map(|records| {
        let changes =
            records.into_iter().zip(0..).map(|((key, partition, time, timestamp, is_deletion), offset)| {
                (
                    key,
                    Change { partition, offset: Some(offset), times: Times { time, timestamp }, is_deletion },
                )
            });
        changes.collect()
    })
}

/// The rule as the documentation states it.
fn model(history: &[(usize, Change)]) -> Table {
    let last_in_partitions = history.iter().map(|&(key, change)| ((key, change.partition), change));
    let mut candidates = Vec::from_iter(BTreeMap::from_iter(last_in_partitions));
    candidates.sort_by_key(|(_, change)| (change.times, change.partition));
    candidates.into_iter().map(|((key, _), change)| (key, change)).collect()
}

/// Applies a batch to a table, as a reader does.
fn apply(table: &mut Table, batch: &[(usize, Change)]) {
    let stored = table.iter().map(|(&key, &change)| (key, Change { offset: None, ..change }));
    let all = Vec::from_iter(batch.iter().copied().chain(stored));
    let number = |key| all.iter().position(|(other, _)| *other == key).unwrap();
    let keyed = all.iter().map(|&(key, change)| KeyedChange { key: number(key), sent_key: None, change });
    for index in sequence(&Vec::from_iter(keyed), 3).indexes {
        let (key, change) = batch[index];
        table.insert(key, change);
    }
}

fn offsets(table: &Table) -> Vec<(usize, Option<i64>)> {
    table.iter().map(|(key, change)| (*key, change.offset)).collect()
}

proptest! {
    #[test]
    fn one_batch_gives_the_table_of_the_model(history in histories()) {
        let mut table = Table::new();
        apply(&mut table, &history);
        prop_assert_eq!(offsets(&table), offsets(&model(&history)));
    }

    /// A reader stores one change for each key, which is enough unless the times of a partition go back.
    #[test]
    fn batches_do_not_matter_if_the_times_of_each_partition_rise(mut history in histories(), size in 1..8_usize) {
        let mut clocks = [0; 3];
        for (_, change) in &mut history {
            let clock = &mut clocks[change.partition as usize];
            *clock += change.times.time;
            change.times = at(*clock);
        }
        let mut table = Table::new();
        history.chunks(size).for_each(|batch| apply(&mut table, batch));
        prop_assert_eq!(offsets(&table), offsets(&model(&history)));
    }

    #[test]
    fn a_truncation_in_a_sorted_history_keeps_what_follows_it(history in histories(), offset in 0..30_i64) {
        let changes = history.iter().map(|(_, change)| Change { times: at(change.offset.unwrap()), ..*change });
        let changes = Vec::from_iter(changes.filter(|change| change.offset != Some(offset)));
        let survives = changes.iter().map(|change| change.offset > Some(offset)).collect();
        let truncation = Truncation { partition: 1, offset, times: at(offset) };
        prop_assert_eq!(survivors(&changes, &[truncation]), Survivors { survives, tie: None });
    }
}
