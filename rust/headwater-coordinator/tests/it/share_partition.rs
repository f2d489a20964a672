//! The records of one partition in a share group: examples, bugs of other brokers, and a comparison with a model.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use headwater_coordinator::share::AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
use headwater_coordinator::share::*;
use proptest::prelude::*;

const RULES: Rules = Rules {
    lock_ms: 1000,
    deliveries_max: 5,
    unfinished_max: 100,
    has_dead_letters: true,
    backoff_ms: 0,
    backoff_ms_max: 20_000,
};
const A: Holder = Holder { session: 0, member: None };
const B: Holder = Holder { session: 1, member: None };

/// The state machine, and a log whose batches have 100 bytes.
struct Leader {
    records: SharePartition,
    log: Vec<Batch>,
    log_start: i64,
    now: i64,
    /// The first offsets of the batches of the last response.
    sent: Vec<i64>,
}

fn exactly(holder: Holder, records: i64) -> Demand {
    Demand {
        holder,
        records,
        bytes: u64::MAX,
        is_record_limit: true,
        failures_max: i16::MAX,
        is_busy: false,
        is_alone: false,
        has_records: false,
    }
}

fn about(holder: Holder, records: i64) -> Demand {
    Demand { is_record_limit: false, ..exactly(holder, records) }
}

impl Leader {
    fn new(batch_sizes: &[i64]) -> Leader {
        let mut end = 0;
        let log = batch_sizes.iter().map(|size| {
            end += size;
            Batch { offsets: end - size..end, bytes: 100, content: Content::Records }
        });
        Leader {
            records: SharePartition::new(0, &Progress::at(0), RULES),
            log: log.collect(),
            log_start: 0,
            now: 0,
            sent: Vec::new(),
        }
    }

    /// Returns the acquired offsets with their delivery counts.
    fn fetch(&mut self, mut demand: Demand) -> Vec<(Range<i64>, i16)> {
        let mut acquisition = Acquisition::default();
        self.sent.clear();
        self.records.remove_below(self.now, self.log_start);
        while let Some(offset) = self.records.wanted(&demand, &acquisition)
            && let Some(batch) = self.log.iter().find(|batch| batch.offsets.end > offset)
        {
            if self.records.offer(self.now, batch, &mut demand, &mut acquisition) {
                self.sent.push(batch.offsets.start);
            }
        }
        self.records.validate().unwrap();
        acquisition.acquired.into_iter().map(|range| (range.offsets, range.delivery_count)).collect()
    }

    fn acknowledge(
        &mut self,
        holder: Holder,
        offsets: Range<i64>,
        kind: AcknowledgeType,
    ) -> Result<(), AcknowledgeError> {
        let mut acknowledgements = Acknowledgements::default();
        acknowledgements.push(offsets.start, offsets.end - 1, &[kind as i8])?;
        self.records.acknowledge(self.now, holder, &acknowledgements)
    }

    fn advance(&mut self, ms: i64) {
        self.now += ms;
        self.records.expire(self.now);
    }

    fn replace(&mut self) {
        self.records = SharePartition::new(self.now, &self.records.progress(), self.records.rules);
    }

    fn start_offset(&self) -> i64 {
        self.records.progress().start_offset()
    }
}

#[test]
fn only_record_limit_ends_inside_a_batch() {
    let mut leader = Leader::new(&[10, 10, 10]);
    assert_eq!(leader.fetch(exactly(A, 3)), [(0..3, 1)]);
    assert_eq!(leader.fetch(about(B, 8)), [(3..20, 1)]);
    assert_eq!(leader.sent, [0, 10]);
}

#[test]
fn only_the_first_batch_may_exceed_the_bytes() {
    let mut leader = Leader::new(&[1; 5]);
    assert_eq!(leader.fetch(Demand { bytes: 1, ..about(A, 9) }), [(0..1, 1)]);
    assert_eq!(leader.fetch(Demand { bytes: 299, ..about(A, 9) }), [(1..3, 1)]);
    assert_eq!(leader.fetch(Demand { bytes: 99, has_records: true, ..about(A, 9) }), []);
}

#[test]
fn one_slow_record_does_not_stop_its_partition() {
    let mut leader = Leader::new(&[50; 101]);
    leader.fetch(exactly(A, 1));
    for _ in 0..100 {
        let (offsets, _) = leader.fetch(about(B, 1)).remove(0);
        leader.acknowledge(B, offsets, Accept).unwrap();
        let version = leader.records.version();
        leader.acknowledge(A, 0..1, Renew).unwrap();
        leader.advance(999);
        assert_eq!(leader.records.version(), version, "a renewal writes nothing");
    }
    assert_eq!((leader.start_offset(), leader.records.run_count()), (0, 1));
    leader.advance(1);
    assert_eq!(leader.fetch(exactly(B, 2)), [(0..1, 2), (5000..5001, 1)]);
    assert_eq!(leader.sent, [0, 5000]);
}

#[test]
fn unfinished_records_are_limited() {
    let mut leader = Leader::new(&[1_000_000]);
    assert_eq!(leader.fetch(exactly(A, 500)), [(0..100, 1)]);
    assert_eq!(leader.fetch(about(B, 500)), []);
    leader.acknowledge(A, 7..8, Release).unwrap();
    assert_eq!(leader.fetch(about(B, 500)), [(7..8, 2)]);
    leader.acknowledge(B, 7..8, Accept).unwrap();
    assert_eq!(leader.fetch(about(B, 1)), [(100..UNFINISHED_MAX + 1, 1)]);
}

#[test]
fn a_record_that_crashes_its_consumer_does_not_take_its_neighbours_along() {
    let mut leader = Leader::new(&[64]);
    let mut sizes = Vec::new();
    while let [(offsets, _)] = &leader.fetch(about(A, 500))[..] {
        if offsets.contains(&9) {
            sizes.push(offsets.end - offsets.start);
            leader.records.release_all(leader.now, A);
        } else {
            leader.acknowledge(A, offsets.clone(), Accept).unwrap();
        }
    }
    assert_eq!((sizes, leader.records.counts.accepted), (vec![64, 64, 64, 32, 1], 63));
    leader.replace();
    let letters: Vec<_> = leader.records.dead_letters().collect();
    assert_eq!(letters, [DeadLetter { offset: 9, delivery_count: 5, cause: Cause::DeliveryLimit }]);
    assert_eq!(leader.start_offset(), 9);
    leader.records.finish_dead_letters(leader.now, &letters, true);
    assert_eq!(leader.start_offset(), 64);
}

/// The sizes are those of Apache Kafka 4.4.
#[test]
fn records_that_keep_crashing_go_out_in_equal_halves_whatever_their_batches() {
    let cases: [(&[i64], i16, &[i64]); 3] = [
        (&[10], 5, &[10, 10, 10, 5, 1, 1, 1, 1, 1, 5, 1]),
        (&[1; 6], 5, &[6, 6, 6, 3, 1, 1, 1, 3, 1]),
        (&[32], 10, &[32, 32, 32, 32, 32, 16, 8, 4, 2, 1, 1, 2, 1, 1, 4, 2, 1, 1, 2, 1, 1, 8]),
    ];
    for (batches, deliveries_max, sizes) in cases {
        let mut leader = Leader::new(batches);
        leader.records.rules.deliveries_max = deliveries_max;
        for size in sizes {
            let (offsets, _) = leader.fetch(about(A, 500)).remove(0);
            assert_eq!(offsets.end - offsets.start, *size, "{offsets:?} of {batches:?}");
            leader.records.release_all(leader.now, A);
        }
    }
}

#[test]
fn released_records_stay_together_and_do_not_hold_up_fresh_ones() {
    let mut leader = Leader::new(&[1_000_000]);
    for delivery in 1..=4 {
        assert_eq!(leader.fetch(exactly(A, 100)), [(0..100, delivery)]);
        leader.records.rules.backoff_ms = if delivery == 4 { 1 } else { 0 };
        leader.records.rules.backoff_ms_max = 1;
        leader.acknowledge(A, 0..100, Release).unwrap();
    }
    assert_eq!(leader.fetch(exactly(B, 500)), [(100..200, 1)]);
    leader.records.expire(leader.now + 1);
    assert_eq!(leader.fetch(Demand { is_busy: true, ..exactly(A, 500) }), [(0..100, 5)]);
}

#[test]
fn an_acquisition_that_is_not_sent_costs_no_delivery() {
    let mut leader = Leader::new(&[5]);
    let acquired = [Acquired { offsets: 0..5, delivery_count: 1 }];
    leader.fetch(about(A, 5));
    leader.records.withdraw(A, &acquired);
    assert_eq!(leader.fetch(about(B, 5)), [(0..5, 1)]);
    assert!(!leader.records.deliver(0, A, &acquired) && leader.records.deliver(700, B, &acquired));
    assert_eq!(leader.records.next_deadline(), Some(1700));
}

#[test]
fn a_session_that_the_broker_ends_costs_no_delivery() {
    let mut leader = Leader::new(&[2, 3]);
    let first = Holder { session: 2, member: Some(7) };
    leader.fetch(exactly(first, 2));
    leader.fetch(exactly(A, 3));
    let stored = leader.records.progress();
    leader.records.detach_all(first);
    leader.records.detach_all(A);
    assert_eq!(leader.records.progress(), stored);
    assert_eq!(leader.fetch(exactly(B, 5)), [(2..5, 1)]);
    let next = Holder { session: 3, ..first };
    let kept = [Acquired { offsets: 0..1, delivery_count: 1 }];
    assert!(leader.records.deliver(700, next, &kept));
    leader.advance(1000);
    assert_eq!(leader.fetch(exactly(B, 1)), [(1..2, 1)]);
}

#[test]
fn malformed_acknowledgements_are_rejected() {
    let cases: [(i64, i64, &[i8]); 7] = [
        (4, 9, &[1]),
        (6, 5, &[1]),
        (5, 5, &[]),
        (5, 7, &[1, 1]),
        (5, 5, &[5]),
        (5, i64::MAX, &[1]),
        (i64::MIN, 9, &[1]),
    ];
    for (first, last, types) in cases {
        let mut acknowledgements = Acknowledgements::default();
        acknowledgements.push(0, 4, &[1, 1, 2, 0, 3]).unwrap();
        assert!(acknowledgements.push(first, last, types).is_err(), "{first} {last} {types:?}");
    }
}

/// KAFKA-19954.
#[test]
fn a_new_leader_starts_inside_a_batch() {
    let mut leader = Leader::new(&[10, 10]);
    leader.fetch(exactly(A, 6));
    leader.acknowledge(A, 0..4, Accept).unwrap();
    leader.replace();
    assert_eq!(leader.acknowledge(A, 4..6, Accept), Err(AcknowledgeError::NotHeld(4)));
    assert_eq!(leader.fetch(exactly(B, 7)), [(4..11, 1)]);
}

/// KAFKA-19953.
#[test]
fn a_closed_session_releases_only_its_part_of_a_batch() {
    let mut leader = Leader::new(&[9]);
    for holder in [B, A, B] {
        leader.fetch(exactly(holder, 3));
    }
    leader.records.release_all(leader.now, B);
    assert_eq!(leader.fetch(about(B, 9)), [(0..3, 2), (6..9, 2)]);
    leader.acknowledge(A, 3..6, Accept).unwrap();
}

/// KAFKA-19859.
#[test]
fn only_their_holder_can_acknowledge_records_after_the_log_start_has_passed_them() {
    let mut leader = Leader::new(&[10, 10]);
    leader.fetch(about(A, 1));
    leader.acknowledge(A, 0..2, Release).unwrap();
    leader.log_start = 5;
    assert_eq!(leader.fetch(exactly(B, 1)), [(10..11, 1)]);
    assert_eq!(leader.acknowledge(A, 0..2, Accept), Err(AcknowledgeError::NotHeld(0)));
    assert_eq!(leader.acknowledge(B, 2..5, Renew), Err(AcknowledgeError::NotHeld(2)));
    leader.acknowledge(A, 2..10, Renew).unwrap();
    leader.acknowledge(A, 2..10, Accept).unwrap();
    assert_eq!(
        (leader.start_offset(), leader.records.counts.accepted, leader.records.counts.removed),
        (10, 8, 2)
    );
}

/// KAFKA-17351.
#[test]
fn the_start_advances_past_a_released_batch_that_compaction_has_removed() {
    let mut leader = Leader::new(&[5, 5, 5]);
    leader.fetch(about(A, 1));
    leader.acknowledge(A, 0..5, Release).unwrap();
    leader.log.remove(0);
    leader.log[0].content = Content::Removed;
    assert_eq!(leader.fetch(about(A, 1)), [(10..15, 1)]);
    leader.acknowledge(A, 10..12, Gap).unwrap();
    assert_eq!((leader.start_offset(), leader.records.counts.removed), (12, 12));
}

#[test]
fn back_offs_grow_to_their_limit_and_outlast_the_leader() {
    let mut leader = Leader::new(&[1]);
    leader.records.rules.backoff_ms = 1000;
    leader.fetch(exactly(A, 1));
    for (wait_ms, count) in [1000, 4000, 16_000, 20_000].into_iter().zip(2..) {
        leader.acknowledge(A, 0..1, Release).unwrap();
        leader.advance(wait_ms - 1);
        leader.replace();
        assert_eq!(leader.fetch(exactly(A, 1)), []);
        leader.advance(1 + wait_ms / 10);
        assert_eq!(leader.fetch(exactly(A, 1)), [(0..1, count)]);
    }
}

#[test]
fn records_that_a_fetch_passes_over_stay() {
    let mut leader = Leader::new(&[1; 3]);
    leader.fetch(exactly(A, 2));
    leader.acknowledge(A, 0..1, Release).unwrap();
    leader.records.rules.backoff_ms = 100;
    leader.acknowledge(A, 1..2, Release).unwrap();
    assert_eq!(leader.fetch(Demand { failures_max: 0, ..exactly(A, 3) }), [(2..3, 1)]);
    leader.advance(100);
    assert_eq!(leader.fetch(exactly(B, 3)), [(0..2, 2)]);
}

#[test]
fn only_its_member_continues_the_lock_of_an_earlier_leader() {
    let mut leader = Leader::new(&[2]);
    let holder = |session, member| Holder { session, member: Some(member) };
    leader.fetch(exactly(holder(0, 7), 2));
    leader.replace();
    leader.replace();
    assert_eq!(leader.fetch(exactly(B, 2)), []);
    assert!(leader.acknowledge(holder(0, 8), 0..1, Accept).is_err());
    leader.acknowledge(holder(5, 7), 0..1, Accept).unwrap();
    leader.advance(1000);
    assert_eq!(leader.fetch(exactly(B, 2)), [(1..2, 1)]);
}

#[test]
fn a_redrive_waits_for_archiving_and_continues_when_there_is_room() {
    let end = UNFINISHED_MAX + 2;
    let source = Default::default();
    let letters = Vec::from_iter((0..end).map(|offset| Letter { offset, record: Some(offset) }));
    let mut leader = Leader::new(&[end]);
    leader.fetch(exactly(A, 1));
    leader.acknowledge(A, 0..1, Reject).unwrap();
    assert_eq!(leader.records.redrive(source, &letters), None);
    leader.records = SharePartition::new(0, &Progress::at(end), RULES);
    for (records, remaining) in [(UNFINISHED_MAX, 2), (2, 0)] {
        assert_eq!(
            leader.records.redrive(source, &letters),
            Some(Redriven { records, missing: 0, remaining })
        );
        let (offsets, _) = leader.fetch(about(A, 1)).remove(0);
        leader.acknowledge(A, offsets, Accept).unwrap();
        leader.replace();
    }
    assert_eq!(leader.start_offset(), end);
}

/// Tracks each record on its own.
#[derive(Default)]
struct Model {
    /// The failed deliveries of the records that are neither accepted nor archived.
    open: BTreeMap<i64, i16>,
    locks: BTreeMap<i64, (Holder, i64)>,
    dead: BTreeSet<i64>,
}

impl Model {
    fn fetch(&mut self, leader: &mut Leader, demand: Demand) -> Vec<i64> {
        let mut offsets = Vec::new();
        for (range, count) in leader.fetch(demand.clone()) {
            for offset in range {
                let lowest = self.open.iter().find(|(offset, _)| !self.locks.contains_key(offset));
                assert_eq!(lowest, Some((&offset, &(count - 1))));
                assert!(leader.log.iter().any(
                    |batch| batch.offsets.contains(&offset) && leader.sent.contains(&batch.offsets.start)
                ));
                self.locks.insert(offset, (demand.holder, leader.now + RULES.lock_ms));
                offsets.push(offset);
            }
        }
        assert!(!demand.is_record_limit || offsets.len() as i64 <= demand.records);
        offsets
    }

    fn acknowledge(
        &mut self,
        leader: &mut Leader,
        holder: Holder,
        offsets: Range<i64>,
        kind: AcknowledgeType,
    ) {
        let is_held =
            offsets.clone().all(|offset| self.locks.get(&offset).is_some_and(|lock| lock.0 == holder));
        assert_eq!(leader.acknowledge(holder, offsets.clone(), kind).is_ok(), is_held);
        for offset in offsets.filter(|_| is_held) {
            match kind {
                Renew => _ = self.locks.insert(offset, (holder, leader.now + RULES.lock_ms)),
                _ => self.unlock(offset, kind),
            }
        }
    }

    fn unlock(&mut self, offset: i64, kind: AcknowledgeType) {
        self.locks.remove(&offset);
        match (kind, self.open.remove(&offset).unwrap() + 1) {
            (Release, failures) if failures < RULES.deliveries_max => _ = self.open.insert(offset, failures),
            (Release | Reject, _) => _ = self.dead.insert(offset),
            _ => {}
        }
    }

    fn release(&mut self, is_lost: impl Fn(&(Holder, i64)) -> bool) {
        for (offset, _) in self.locks.clone().iter().filter(|(_, lock)| is_lost(lock)) {
            self.unlock(*offset, Release);
        }
    }

    fn step(&mut self, leader: &mut Leader, (action, holder, count, choice): (u8, u64, i64, usize)) {
        let holder = Holder { session: holder, member: None };
        let version = leader.records.version();
        let before = leader.records.progress();
        match action {
            0..3 => _ = self.fetch(leader, exactly(holder, count)),
            3..5 => _ = self.fetch(leader, Demand { bytes: choice as u64, ..about(holder, count) }),
            5..10 => {
                let first = self.locks.keys().cycle().nth(choice / 5).copied().unwrap_or(0);
                self.acknowledge(
                    leader,
                    holder,
                    first..first + 1 + count % 3,
                    [Accept, Release, Release, Reject, Renew][choice % 5],
                );
            }
            10 => {
                leader.records.release_all(leader.now, holder);
                self.release(|lock| lock.0 == holder);
            }
            11..14 => {
                leader.advance(choice as i64);
                self.release(|lock| lock.1 <= leader.now);
            }
            14 => self.write_letters(leader),
            _ => {
                leader.replace();
                self.locks.clear();
            }
        }
        leader.records.validate().unwrap();
        assert!(leader.records.version() > version || leader.records.progress() == before);
        assert_eq!(leader.records.next_deadline(), self.locks.values().map(|lock| lock.1).min());
    }

    fn write_letters(&mut self, leader: &mut Leader) {
        let letters: Vec<_> = leader.records.dead_letters().collect();
        assert!(letters.iter().map(|letter| letter.offset).eq(std::mem::take(&mut self.dead)));
        leader.records.finish_dead_letters(leader.now, &letters, true);
    }
}

proptest! {
    #[test]
    fn every_record_is_delivered_until_it_is_accepted_or_archived(
        batches in prop::collection::vec((1..8i64, 0..8u8), 1..20),
        steps in prop::collection::vec((0..16u8, 0..2u64, 1..10i64, 0..1000usize), 0..150),
    ) {
        let mut leader = Leader::new(&batches.iter().map(|batch| batch.0).collect::<Vec<_>>());
        leader.records.rules.unfinished_max = 15;
        let mut kinds = batches.iter().map(|batch| batch.1);
        leader.log.retain_mut(|batch| {
            let kind = kinds.next();
            batch.content = if kind == Some(0) { Content::Hidden } else { Content::Records };
            kind != Some(1)
        });
        let visible = leader.log.iter().filter(|batch| batch.content == Content::Records);
        let open = visible.flat_map(|batch| batch.offsets.clone()).map(|offset| (offset, 0)).collect();
        let mut model = Model { open, ..Model::default() };
        // The last two steps expire all locks, and write all letters.
        for step in steps.into_iter().chain([(11, 0, 0, 1000), (14, 0, 0, 0)]) {
            model.step(&mut leader, step);
        }
        while let [offset] = model.fetch(&mut leader, exactly(A, 1))[..] {
            model.acknowledge(&mut leader, A, offset..offset + 1, Accept);
        }
        prop_assert!(model.open.is_empty());
        prop_assert_eq!(leader.start_offset(), leader.log.last().map_or(0, |batch| batch.offsets.end));
    }
}
