//! Tests of reading ahead, without a broker: a poll is imitated by moving the consumer's positions.

use bytes::Bytes;
use headwater_env::net::MemoryNetwork;
use headwater_env::sim;

use super::*;
use crate::{Bootstrap, ConsumerConfig};

const EPOCH: i32 = 7;

/// A record is its partition and offset. An error is the offset of the bad record.
struct Offsets;

impl RecordFormat for Offsets {
    type Record = (TopicPartition, i64);
    type Error = i64;

    fn partition(record: &Self::Record) -> &TopicPartition {
        &record.0
    }

    fn offset(record: &Self::Record) -> i64 {
        record.1
    }

    fn leader_epoch(_: &Self::Record) -> Option<i32> {
        Some(EPOCH)
    }
}

fn partition(index: i32) -> TopicPartition {
    TopicPartition::new("t", index)
}

fn with_consumer(test: impl Fn(&ReadAhead<Offsets>) + Copy + Send + 'static) {
    sim::run(1, |env| async move {
        let config = ConsumerConfig::from_pairs([("enable.auto.commit", "false")]).unwrap();
        let consumer = Consumer::new(env.into(), Bootstrap::Memory(MemoryNetwork::new()), config).unwrap();
        consumer.assign(&[partition(0), partition(1)]).unwrap();
        test(&ReadAhead::new(consumer));
    });
}

/// Polls offsets 10 to 13 of partition 0, in two pieces, and 20 and 21 of partition 1.
fn poll_with(
    ahead: &ReadAhead<Offsets>,
    stop_at: impl Fn(i64) -> Option<DecodeStop<i64>>,
) -> DecodeResult<Offsets> {
    ahead.begin_poll()?;
    let fetched = [(0, 10, 12), (0, 12, 14), (1, 20, 22)].map(|(index, start, end)| {
        ahead.consumer.seek(&partition(index), end).unwrap();
        FetchedPartition::from_batches("t".into(), index, Bytes::new(), start, end)
    });
    ahead.set_polled(&fetched);
    let decoded = ahead.decode(&fetched, 0, |piece, records| {
        for offset in piece.start_offset..piece.end_offset {
            stop_at(offset).map_or(Ok(()), Err)?;
            records.push((piece.topic_partition(), offset));
        }
        Ok(())
    });
    decoded.unwrap()
}

fn poll(ahead: &ReadAhead<Offsets>) -> DecodeResult<Offsets> {
    poll_with(ahead, |_| None)
}

fn iterate(ahead: &ReadAhead<Offsets>, count: usize) -> Vec<i64> {
    let next = |_| {
        if let Some(record) = ahead.take_one(Clone::clone) {
            return record.1;
        }
        ahead.extend(poll(ahead).unwrap());
        ahead.take_one(Clone::clone).unwrap().1
    };
    (0..count).map(next).collect()
}

/// Returns where the next poll would begin.
fn next_poll(ahead: &ReadAhead<Offsets>) -> Vec<i64> {
    ahead.consumer.positions().values().map(|position| position.offset).collect()
}

#[test]
fn positions_only_count_returned_records() {
    with_consumer(|ahead| {
        assert_eq!(iterate(ahead, 2), [10, 11]);
        let positions: Vec<_> = ahead.positions().values().map(|at| (at.offset, at.leader_epoch)).collect();
        assert_eq!(positions, [(12, Some(EPOCH)), (20, None)]);
        assert_eq!(ahead.take(3, Clone::clone).len(), 3);
        assert_eq!([0, 1].map(|index| ahead.unread_position(&partition(index))), [None, Some(21)]);
        assert_eq!(next_poll(ahead), [14, 22]);
    });
}

#[test]
fn rewinding_fetches_unread_records_again() {
    with_consumer(|ahead| {
        iterate(ahead, 2);
        ahead.rewind_unread().unwrap();
        assert_eq!(next_poll(ahead), [12, 20]);
        assert_eq!(ahead.take_one(Clone::clone), None);
    });
}

#[test]
fn rewinding_ignores_revoked_partitions_and_earlier_positions() {
    with_consumer(|ahead| {
        iterate(ahead, 1);
        ahead.consumer.assign(&[partition(0)]).unwrap();
        ahead.consumer.seek(&partition(0), 3).unwrap();
        ahead.rewind_unread().unwrap();
        assert_eq!(next_poll(ahead), [3]);
    });
}

#[test]
fn the_last_call_does_not_count_after_a_failure() {
    with_consumer(|ahead| {
        iterate(ahead, 3);
        ahead.rewind_last_returned().unwrap();
        assert_eq!(next_poll(ahead), [12, 20], "one record of an iteration");
        poll(ahead).unwrap();
        ahead.rewind_last_returned().unwrap();
        assert_eq!(next_poll(ahead), [10, 20], "a whole poll");
    });
}

#[test]
fn committed_records_count_after_a_failure() {
    with_consumer(|ahead| {
        poll(ahead).unwrap();
        ahead.mark_committed(&BTreeMap::from([(partition(0), 13.into()), (partition(1), 99.into())]));
        ahead.rewind_last_returned().unwrap();
        assert_eq!(next_poll(ahead), [13, 20], "a commit beyond the position is about an earlier read");
    });
}

#[test]
fn a_failure_does_not_undo_a_seek() {
    with_consumer(|ahead| {
        iterate(ahead, 1);
        ahead.seek(&partition(0), 50).unwrap();
        ahead.rewind_last_returned().unwrap();
        assert_eq!(next_poll(ahead), [50, 20]);
    });
}

#[test]
fn a_bad_record_fails_the_next_poll() {
    with_consumer(|ahead| {
        let records = poll_with(ahead, |offset| (offset == 11).then_some(DecodeStop::BadRecord(offset)));
        assert_eq!(records.unwrap().iter().map(Offsets::offset).collect::<Vec<_>>(), [10, 20, 21]);
        assert_eq!(next_poll(ahead), [11, 22]);
        assert_eq!(poll(ahead), Err(11));
        assert_eq!(
            poll_with(ahead, |offset| Some(DecodeStop::BadRecord(offset))),
            Err(10),
            "no other records"
        );
    });
}

#[test]
fn an_interruption_rewinds_the_whole_poll() {
    with_consumer(|ahead| {
        assert_eq!(
            poll_with(ahead, |offset| (offset == 21).then_some(DecodeStop::Interrupted(offset))),
            Err(21)
        );
        assert_eq!(next_poll(ahead), [10, 20]);
    });
}

#[test]
fn records_are_unread_while_they_are_decoded() {
    with_consumer(|ahead| {
        let records = poll_with(ahead, |_| {
            assert_eq!(ahead.positions().values().map(|at| at.offset).collect::<Vec<_>>(), [10, 20]);
            None
        });
        assert_eq!(records.unwrap().len(), 6);
        assert_eq!(ahead.unread_position(&partition(0)), None);
    });
}

#[test]
fn a_seek_during_decoding_discards_the_poll() {
    with_consumer(|ahead| {
        let records = poll_with(ahead, |offset| {
            if offset == 11 {
                ahead.seek(&partition(0), 50).unwrap();
            }
            None
        });
        assert_eq!(records, Ok(Vec::new()));
        assert_eq!(next_poll(ahead), [50, 20]);
    });
}
