//! Tests of fetched data and consumer state without a broker: bounds, gaps, markers, aborted transactions, damaged
//! batches, partitions that are being revoked.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use headwater_env::sim;
use headwater_record::control::ControlType;
use headwater_record::{AbortedTransaction, BatchBuilder, Compression, TopicPartition};

use super::buffer::{Checksums, FetchBuffer, LogOffsets, PollBudget};
use super::fetched::FetchedPartition;
use super::partition::{OffsetAndEpoch, PartitionState, Position};
use super::state::{Selection, State, Subscription};
use super::{PollLimits, RebalanceKind};
use crate::error::ClientError;
use crate::offsets;

/// A batch of records whose values are their offsets.
fn batch(codec: Compression, base: i64, count: i64, producer: Option<i64>) -> Vec<u8> {
    let mut builder = BatchBuilder::new(codec);
    builder.set_base_offset(base);
    if let Some(id) = producer {
        builder.set_producer(id, 0, 0);
        builder.set_transactional(true);
    }
    for offset in base..base + count {
        builder.append(offset, None, Some(&offset.to_be_bytes()), &[]).unwrap();
    }
    builder.finish().unwrap().to_vec()
}

fn marker(kind: ControlType, base: i64, producer: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_base_offset(base);
    builder.set_producer(producer, 0, -1);
    builder.set_transactional(true);
    builder.set_control(true);
    builder.append(0, Some(&kind.to_key()), Some(&[0; 6]), &[]).unwrap();
    builder.finish().unwrap().to_vec()
}

fn answer(bytes: Vec<u8>, aborted: Option<Vec<AbortedTransaction>>) -> FetchBuffer {
    let log_offsets = LogOffsets { high_watermark: 100, last_stable_offset: 100, log_start_offset: 0 };
    FetchBuffer::new(Bytes::from(bytes), log_offsets, aborted, 1 << 20)
}

fn at(offset: i64, leader_epoch: Option<i32>) -> OffsetAndEpoch {
    OffsetAndEpoch { offset, leader_epoch }
}

fn offsets(fetched: &FetchedPartition) -> Vec<i64> {
    let mut seen = Vec::new();
    let mut cursor = fetched.records();
    while let Some(record) = cursor.next_record().unwrap() {
        assert_eq!(record.value, Some(&record.offset.to_be_bytes()[..]));
        seen.push(record.offset);
    }
    seen
}

/// Reads everything from `start` on in polls of `records` records.
fn drain(answer: &mut FetchBuffer, start: i64, records: usize) -> (Vec<i64>, i64) {
    let name = TopicPartition::new("t", 0);
    let mut seen = Vec::new();
    let mut position = start;
    loop {
        let taken = answer
            .take(
                &name,
                position,
                PollBudget { records, bytes: usize::MAX, end: i64::MAX },
                Checksums::Verified,
            )
            .unwrap();
        assert!(taken.records <= records);
        if let Some(fetched) = &taken.fetched {
            assert_eq!((fetched.start_offset, fetched.end_offset), (position, taken.next_offset));
            seen.extend(offsets(fetched));
        }
        position = taken.next_offset;
        if taken.finished {
            return (seen, position);
        }
    }
}

#[test]
fn polls_of_any_size_see_every_record_once() {
    for codec in [Compression::None, Compression::Lz4, Compression::Zstd] {
        let bytes =
            [batch(codec, 10, 7, None), batch(codec, 17, 1, None), batch(codec, 30, 12, None)].concat();
        let all: Vec<i64> = (10..18).chain(30..42).collect();
        for records in 1..25 {
            for start in [0, 10, 13, 17, 20, 30, 41] {
                let expected: Vec<i64> = all.iter().copied().filter(|offset| *offset >= start).collect();
                let seen = drain(&mut answer(bytes.clone(), None), start, records);
                assert_eq!(seen, (expected, 42), "{codec} from {start} by {records}");
            }
        }
    }
}

#[test]
fn aborted_records_and_markers_are_skipped() {
    let none = Compression::None;
    let bytes = [
        batch(none, 0, 3, Some(1)),
        batch(none, 3, 2, Some(2)),
        batch(none, 5, 2, None),
        marker(ControlType::Abort, 7, 1),
        batch(none, 8, 2, Some(1)),
        marker(ControlType::Commit, 10, 2),
        marker(ControlType::Commit, 11, 1),
    ]
    .concat();
    let aborted = vec![AbortedTransaction { producer_id: 1, first_offset: 0 }];
    for records in 1..12 {
        let committed = drain(&mut answer(bytes.clone(), Some(aborted.clone())), 0, records);
        assert_eq!(committed, (vec![3, 4, 5, 6, 8, 9], 12), "by {records}");
        let all = drain(&mut answer(bytes.clone(), None), 0, records);
        assert_eq!(all, (vec![0, 1, 2, 3, 4, 5, 6, 8, 9], 12), "by {records}");
    }
}

#[test]
fn an_incomplete_last_batch_is_left_for_the_next_fetch() {
    let mut bytes = [batch(Compression::None, 0, 3, None), batch(Compression::None, 3, 3, None)].concat();
    bytes.truncate(bytes.len() - 5);
    assert_eq!(drain(&mut answer(bytes, None), 0, 500), (vec![0, 1, 2], 3));
}

#[test]
fn damaged_batches_are_errors_and_never_returned() {
    let mut bytes = [batch(Compression::None, 0, 3, None), batch(Compression::None, 3, 3, None)].concat();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    let name = TopicPartition::new("t", 0);
    let mut answer = answer(bytes, None);
    let budget = PollBudget { records: 3, bytes: usize::MAX, end: i64::MAX };
    let taken = answer.take(&name, 0, budget, Checksums::Verified).unwrap();
    assert_eq!(offsets(&taken.fetched.unwrap()), [0, 1, 2]);
    let error = answer.take(&name, 3, budget, Checksums::Verified).err().unwrap();
    assert!(matches!(error, ClientError::CorruptBatch { offset: 3, .. }), "{error}");
}

#[test]
fn records_before_a_damaged_batch_are_returned_first() {
    let mut damaged = batch(Compression::None, 3, 3, None);
    *damaged.last_mut().unwrap() ^= 1;
    let mut unreadable = BatchBuilder::new(Compression::None);
    unreadable.set_base_offset(3);
    unreadable.set_control(true);
    unreadable.append(0, Some(b"?"), None, &[]).unwrap();
    let name = TopicPartition::new("t", 0);
    let budget = PollBudget { records: 500, bytes: usize::MAX, end: i64::MAX };
    for bad in [damaged, unreadable.finish().unwrap().to_vec()] {
        let bytes = [batch(Compression::None, 0, 3, None), bad].concat();
        let open = AbortedTransaction { producer_id: 1, first_offset: 0 };
        let mut answer = answer(bytes, Some(vec![open]));
        let taken = answer.take(&name, 0, budget, Checksums::Verified).unwrap();
        assert_eq!((offsets(&taken.fetched.unwrap()), taken.next_offset), (vec![0, 1, 2], 3));
        for _ in 0..2 {
            let error = answer.take(&name, 3, budget, Checksums::Verified).err().unwrap();
            assert!(matches!(error, ClientError::CorruptBatch { offset: 3, .. }), "{error}");
        }
    }
}

/// A damaged header can hide records, and only the checksum reveals it.
#[test]
fn skipped_batches_are_verified_even_if_readers_verify() {
    let name = TopicPartition::new("t", 0);
    let budget = PollBudget { records: 100, bytes: usize::MAX, end: i64::MAX };
    let attributes_low = 22;
    let count_high = 57;
    for (index, bit) in [(attributes_low, 0x20), (count_high, 0x80)] {
        let mut bytes = [batch(Compression::None, 0, 3, None), batch(Compression::None, 3, 3, None)].concat();
        bytes[index] ^= bit;
        let mut damaged = answer(bytes, None);
        for _ in 0..2 {
            let error = damaged.take(&name, 0, budget, Checksums::LeftToReader).err().unwrap();
            assert!(matches!(error, ClientError::CorruptBatch { offset: 0, .. }), "{index}: {error}");
        }
        let taken = damaged.take(&name, 0, budget, Checksums::Ignored).unwrap();
        assert!(!taken.fetched.unwrap().checksums_due);
    }
    let good = batch(Compression::None, 0, 3, None);
    let taken = answer(good, None).take(&name, 0, budget, Checksums::LeftToReader).unwrap();
    assert!(taken.fetched.unwrap().checksums_due);
}

/// The group task commits and removes a partition some time after a poll has returned the event. Records returned in
/// between would be returned again by the next owner.
#[test]
fn a_partition_being_revoked_returns_no_more_records() {
    let names = ["kept", "moving"].map(|topic| TopicPartition::new(topic, 0));
    let mut state = State::default();
    state.subscribe(Subscription::Topics(names.iter().map(|name| name.topic.clone()).collect()));
    state.assign(&names.iter().cloned().collect(), Position::At(0));
    for partition in state.partitions.values_mut() {
        partition.push(answer(batch(Compression::None, 0, 9, None), None), at(9, None));
    }
    let few = PollLimits { records: 6, bytes: usize::MAX };
    let first = state.take(few, Selection::All, Checksums::Verified).unwrap().unwrap();
    assert_eq!(first.partitions.iter().map(|piece| offsets(piece).len()).sum::<usize>(), 6);

    let moving = BTreeSet::from([names[1].clone()]);
    let mut acknowledged = state.revoke(&moving);
    let revoked = state.take(few, Selection::All, Checksums::Verified).unwrap().unwrap();
    assert_eq!(
        (revoked.events[0].kind, revoked.events[0].partitions.as_slice()),
        (RebalanceKind::Revoked, &names[1..])
    );
    state.acknowledge();
    acknowledged.try_recv().unwrap();
    let position = state.partitions[&names[1]].offset();
    while let Some(polled) = state.take(few, Selection::All, Checksums::Verified).unwrap() {
        assert!(polled.partitions.iter().all(|piece| *piece.topic == *names[0].topic));
    }
    assert_eq!(state.partitions[&names[1]].offset(), position, "only returned records are committed");
    assert_eq!(state.partitions[&names[0]].offset(), Some(9));
}

#[test]
fn new_partitions_appear_with_their_event() {
    let mut state = State::default();
    state.subscribe(Subscription::Topics(BTreeSet::from(["t".into()])));
    let partitions = BTreeSet::from([TopicPartition::new("t", 0), TopicPartition::new("t", 1)]);
    state.assign(&partitions, Position::Unknown);
    drop(state.push_event(RebalanceKind::Assigned, &partitions));
    assert_eq!(state.partitions_seen(), []);
    let limits = PollLimits { records: 1, bytes: usize::MAX };
    let polled = state.take(limits, Selection::All, Checksums::Verified).unwrap().unwrap();
    assert_eq!(polled.events[0].partitions, Vec::from_iter(partitions.clone()));
    assert_eq!(state.partitions_seen(), Vec::from_iter(partitions));
}

#[test]
fn a_seek_clears_errors_about_the_old_position_only() {
    let names = ["sought", "lost"].map(|topic| TopicPartition::new(topic, 0));
    let mut state = State::default();
    state.assign(&names.iter().cloned().collect(), Position::Unknown);
    for name in &names {
        state.fail(ClientError::NoOffset { topic: name.topic.clone(), partition: 0 });
    }
    let gone = ClientError::OffsetOutOfRange { topic: names[0].topic.clone(), partition: 0, offset: 9 };
    state.fail(gone);
    assert!(!state.seek(&TopicPartition::new("sought", 1), Position::At(4), None), "not assigned");
    assert!(state.seek(&names[0], Position::At(4), Some(7)));
    let sought = &state.partitions[&names[0]];
    assert_eq!(
        (sought.offset(), sought.committable, sought.fetch_end),
        (Some(4), Some(at(4, None)), Some(7))
    );
    let all = PollLimits { records: usize::MAX, bytes: usize::MAX };
    let error = state.take(all, Selection::All, Checksums::Verified).err().unwrap();
    assert!(matches!(&error, ClientError::NoOffset { topic, .. } if **topic == *"lost"), "{error}");
    assert!(state.take(all, Selection::All, Checksums::Verified).unwrap().is_none());
}

/// Committing a wrong leader epoch would make a broker report truncation of an intact log.
#[test]
fn a_position_has_the_leader_epoch_of_the_batch_before_it() {
    let name = TopicPartition::new("t", 0);
    let mut state = State::default();
    state.assign(&BTreeSet::from([name.clone()]), Position::Unknown);
    let known = |state: &State| state.partitions[&name].reached();
    assert_eq!(known(&state), None);
    state.partitions.get_mut(&name).unwrap().found(at(0, Some(2)));
    assert_eq!(known(&state), Some(at(0, Some(2))), "as it was committed");
    let epochs = [(3, 0), (4, 5), (-1, 10)].map(|(epoch, base)| {
        let mut bytes = batch(Compression::None, base, 5, None);
        bytes[12..16].copy_from_slice(&i32::to_be_bytes(epoch));
        bytes
    });
    state.partitions.get_mut(&name).unwrap().push(answer(epochs.concat(), None), at(15, None));
    let mut seen = Vec::new();
    for records in [5, 1, 4, 5] {
        let limits = PollLimits { records, bytes: usize::MAX };
        state.take(limits, Selection::All, Checksums::Verified).unwrap().unwrap();
        seen.push(known(&state).unwrap());
    }
    assert_eq!(seen, [at(5, Some(3)), at(6, Some(4)), at(10, Some(4)), at(15, None)]);
    assert!(state.seek(&name, Position::At(7), None));
    assert_eq!(known(&state), Some(at(7, None)), "no batch was read before it");
}

#[test]
fn one_partition_is_taken_alone_and_fetched_up_to_its_end() {
    let names = ["read", "ahead"].map(|topic| TopicPartition::new(topic, 0));
    let mut state = State::default();
    state.assign(&names.iter().cloned().collect(), Position::Unknown);
    for partition in state.partitions.values_mut() {
        assert!(!partition.is_fetchable(), "no position yet");
        partition.go_to(Position::At(0));
        partition.fetch_end = Some(5);
        assert!(partition.is_fetchable());
        partition.push(answer(batch(Compression::None, 0, 9, None), None), at(9, None));
        assert!(!partition.is_fetchable(), "the end is reached");
    }
    let all = PollLimits { records: usize::MAX, bytes: usize::MAX };
    let taken = state.take(all, Selection::Partition(&names[0]), Checksums::Verified).unwrap().unwrap();
    assert_eq!(taken.partitions.iter().map(|piece| &*piece.topic).collect::<Vec<_>>(), ["read"]);
    assert!(state.take(all, Selection::Partition(&names[0]), Checksums::Verified).unwrap().is_none());
    assert_eq!(state.partitions[&names[1]].offset(), Some(0), "fetched data stays queued");
    assert_eq!(
        offsets(&state.take(all, Selection::All, Checksums::Verified).unwrap().unwrap().partitions[0]).len(),
        9
    );
    let ahead = state.partitions.get_mut(&names[1]).unwrap();
    ahead.go_to(Position::At(7));
    assert!(ahead.is_fetchable(), "a seek clears the end");
}

/// The fetch task pauses while its queue is full, so a poll must notice freed space even if it returns nothing.
#[test]
fn data_without_visible_records_frees_space() {
    let name = TopicPartition::new("t", 0);
    let mut state = State::default();
    state.assign(&BTreeSet::from([name.clone()]), Position::At(0));
    let partition = state.partitions.get_mut(&name).unwrap();
    partition.push(answer(marker(ControlType::Abort, 0, 1), None), at(1, None));
    partition.push(answer(marker(ControlType::Abort, 1, 2), None), at(2, None));
    assert!(state.queued_bytes() > 0);
    let all = PollLimits { records: usize::MAX, bytes: usize::MAX };
    assert!(state.take(all, Selection::Partition(&name), Checksums::LeftToReader).unwrap().is_none());
    assert_eq!((state.queued_bytes(), state.partitions[&name].offset()), (0, Some(2)));
}

#[test]
fn batches_from_other_sources_are_read_like_fetched_ones() {
    let mut bytes = batch(Compression::None, 0, 5, None);
    bytes.extend(marker(ControlType::Commit, 5, 1));
    bytes.extend(batch(Compression::Lz4, 6, 4, None));
    let walk = |start, end| {
        offsets(&FetchedPartition::from_batches("t".into(), 0, Bytes::from(bytes.clone()), start, end))
    };
    assert_eq!(walk(0, 10), [0, 1, 2, 3, 4, 6, 7, 8, 9]);
    assert_eq!(walk(3, 8), [3, 4, 6, 7]);
    assert_eq!(walk(10, 10), [0; 0]);
}

#[test]
fn a_truncated_log_only_moves_later_positions_back() {
    let name = TopicPartition::new("t", 0);
    for (end, position, committable) in [(8, 6, 2), (4, 4, 2), (1, 1, 1)] {
        let mut state = State::default();
        state.assign(&BTreeSet::from([name.clone()]), Position::At(0));
        let partition = state.partitions.get_mut(&name).unwrap();
        partition.push(answer(batch(Compression::None, 0, 9, None), None), at(9, Some(0)));
        partition.committable = Some(at(2, Some(0)));
        state
            .take(PollLimits { records: 6, bytes: usize::MAX }, Selection::All, Checksums::Verified)
            .unwrap();
        let partition = state.partitions.get_mut(&name).unwrap();
        partition.truncate(at(end, Some(0)));
        let offset = |reached: Option<OffsetAndEpoch>| reached.map(|reached| reached.offset);
        assert_eq!(
            (offset(partition.reached()), offset(partition.committable)),
            (Some(position), Some(committable))
        );
        assert_eq!((partition.fetch_offset, partition.queued_bytes), (position, 0));
    }
}

/// With the later epoch, every fetch would report a divergence, and the consumer would make no progress.
#[test]
fn no_position_keeps_an_epoch_that_the_log_does_not_have() {
    let name = TopicPartition::new("t", 0);
    let mut state = State::default();
    state.assign(&BTreeSet::from([name.clone()]), Position::Unknown);
    let partition = state.partitions.get_mut(&name).unwrap();
    partition.found(at(4, Some(5)));
    partition.truncate(at(4, Some(3)));
    assert_eq!((partition.reached(), partition.committable), (Some(at(4, Some(3))), Some(at(4, Some(3)))));
    assert_eq!(partition.fetch_epoch, Some(3));
}

/// Auto-commit must not skip records that were returned and may still be processed.
#[test]
fn a_seek_does_not_commit_the_records_before_it() {
    let name = TopicPartition::new("t", 0);
    for (target, committable) in [(7, at(2, Some(0))), (1, at(1, None))] {
        let mut state = State::default();
        state.assign(&BTreeSet::from([name.clone()]), Position::Unknown);
        state.partitions.get_mut(&name).unwrap().found(at(2, Some(0)));
        assert!(state.seek(&name, Position::At(target), None));
        let partition = &state.partitions[&name];
        assert_eq!((partition.offset(), partition.committable), (Some(target), Some(committable)));
    }
}

#[test]
fn a_seek_to_the_end_or_beginning_does_not_commit_the_records_before_it() {
    let name = TopicPartition::new("t", 0);
    for (spec, found, committable) in
        [(offsets::LATEST, 7, at(2, Some(0))), (offsets::EARLIEST, 1, at(1, None))]
    {
        let mut state = State::default();
        state.assign(&BTreeSet::from([name.clone()]), Position::Unknown);
        state.partitions.get_mut(&name).unwrap().found(at(2, Some(0)));
        assert!(state.seek(&name, Position::Reset(spec), None));
        state.partitions.get_mut(&name).unwrap().found(at(found, None));
        assert_eq!(state.partitions[&name].committable, Some(committable));
        state.mark_processed();
        assert_eq!(state.partitions[&name].committable, Some(at(found, None)));
    }
}

#[test]
fn the_wait_for_a_leader_with_the_epoch_of_the_position_is_limited() {
    sim::run(1, |env| async move {
        let now = env.now();
        let limit = Duration::from_secs(30);
        let name = TopicPartition::new("t", 0);
        let mut partition = PartitionState::new(Position::Unknown, 0);
        partition.found(at(4, Some(5)));
        for current_or_unknown in [5, 6, -1] {
            assert_eq!(partition.wait_for_newer_leader(&name, current_or_unknown, now, limit), None);
        }
        assert_eq!(partition.wait_for_newer_leader(&name, 4, now, limit), Some(now + limit));
        assert_eq!(partition.wait_for_newer_leader(&name, 4, now + limit / 2, limit), Some(now + limit));
        assert_eq!(partition.wait_for_newer_leader(&name, 4, now + limit, limit), None);
    });
}

#[test]
fn a_rebalance_does_not_apply_after_a_manual_assignment() {
    let owned = BTreeSet::from([TopicPartition::new("t", 0)]);
    let mut state = State::default();
    state.subscribe(Subscription::Topics(BTreeSet::from(["t".into()])));
    state.take_over(&owned);
    drop(state.revoke(&owned));
    state.subscribe(Subscription::Partitions);
    drop(state.revoke(&owned));
    state.remove(&owned);
    state.take_over(&BTreeSet::new());
    assert_eq!(state.assigned(), owned);
    assert!(state.partitions.values().all(|partition| partition.should_fetch()));
    let limits = PollLimits { records: 1, bytes: usize::MAX };
    assert!(state.take(limits, Selection::All, Checksums::Verified).unwrap().is_none(), "no events are left");
}

#[test]
fn a_poll_stops_at_the_end_offsets_also_in_a_gap() {
    let name = TopicPartition::new("t", 0);
    let mut state = State::default();
    state.assign(&BTreeSet::from([name.clone()]), Position::At(0));
    let bytes = [batch(Compression::None, 0, 3, None), batch(Compression::None, 7, 2, None)].concat();
    state.partitions.get_mut(&name).unwrap().push(answer(bytes, None), at(9, None));
    let all = PollLimits { records: 100, bytes: usize::MAX };
    let ends = super::EndOffsets::from([(name.clone(), 5)]);
    let before = state.take(all, Selection::Before(&ends), Checksums::Verified).unwrap().unwrap();
    assert_eq!(offsets(&before.partitions[0]), [0, 1, 2]);
    assert!(state.has_reached(&ends));
    assert!(state.take(all, Selection::Before(&ends), Checksums::Verified).unwrap().unwrap().is_empty());
    let rest = state.take(all, Selection::All, Checksums::Verified).unwrap().unwrap();
    assert_eq!(offsets(&rest.partitions[0]), [7, 8]);
}
