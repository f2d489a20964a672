//! Tests for the rules of idempotence and transactions.

use headwater_record::BatchHeader;
use proptest::prelude::*;

use super::*;

const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;

fn batch(producer_id: i64, producer_epoch: i16, base_sequence: i32, count: i32) -> BatchHeader {
    BatchHeader {
        base_offset: 0,
        batch_length: 100,
        partition_leader_epoch: 0,
        magic: 2,
        crc: 0,
        attributes: 0,
        last_offset_delta: count - 1,
        base_timestamp: 1000,
        max_timestamp: 1000,
        producer_id,
        producer_epoch,
        base_sequence,
        record_count: count,
    }
}

fn transactional(header: BatchHeader) -> BatchHeader {
    BatchHeader { attributes: TRANSACTIONAL, ..header }
}

fn marker(producer_id: i64, producer_epoch: i16) -> BatchHeader {
    BatchHeader { attributes: TRANSACTIONAL | CONTROL, ..batch(producer_id, producer_epoch, -1, 1) }
}

/// A log that consists only of batch headers.
#[derive(Default)]
struct Fixture {
    producers: Producers,
    draft: Draft,
    end: i64,
    aborted: Vec<AbortedEntry>,
}

impl Fixture {
    fn append(&mut self, header: BatchHeader) -> Result<Checked, AppendError> {
        self.append_as(header, None, Origin::Client)
    }

    fn end_transaction(
        &mut self,
        header: BatchHeader,
        commit: bool,
        coordinator_epoch: i32,
    ) -> Result<Checked, AppendError> {
        self.append_as(header, Some(EndTransactionMarker { commit, coordinator_epoch }), Origin::Coordinator)
    }

    fn append_as(
        &mut self,
        header: BatchHeader,
        marker: Option<EndTransactionMarker>,
        origin: Origin,
    ) -> Result<Checked, AppendError> {
        self.draft.clear();
        let checked = self.producers.check(&mut self.draft, &header, marker, self.end, origin)?;
        if checked == Checked::Fresh {
            self.producers.commit(&mut self.draft, |entry| self.aborted.push(entry));
            self.end += i64::from(header.last_offset_delta) + 1;
        }
        Ok(checked)
    }
}

#[test]
fn the_last_five_batches_are_recognized() {
    let mut log = Fixture::default();
    for index in 0..6 {
        assert_eq!(log.append(batch(1, 0, index * 10, 10)).unwrap(), Checked::Fresh);
    }
    assert_eq!(
        log.append(batch(1, 0, 10, 10)).unwrap(),
        Checked::Duplicate { first_offset: 10, last_offset: 19, timestamp: 1000 }
    );
    // The sixth batch from the end is no longer stored, so its sequence number is out of order.
    assert!(matches!(
        log.append(batch(1, 0, 0, 10)),
        Err(AppendError::OutOfOrderSequence { last_sequence: 59, .. })
    ));
}

#[test]
fn a_gap_is_rejected_but_an_unknown_producer_may_start_anywhere() {
    let mut log = Fixture::default();
    assert_eq!(log.append(batch(1, 0, 77, 1)).unwrap(), Checked::Fresh);
    assert!(matches!(log.append(batch(1, 0, 79, 1)), Err(AppendError::OutOfOrderSequence { .. })));
    assert_eq!(log.append(batch(1, 0, 78, 1)).unwrap(), Checked::Fresh);
}

#[test]
fn sequences_wrap_after_the_largest() {
    let mut log = Fixture::default();
    log.append(batch(1, 0, i32::MAX - 2, 2)).unwrap();
    // Four records: MAX, 0, 1, 2.
    log.append(batch(1, 0, i32::MAX, 4)).unwrap();
    assert_eq!(
        log.append(batch(1, 0, i32::MAX, 4)).unwrap(),
        Checked::Duplicate { first_offset: 2, last_offset: 5, timestamp: 1000 }
    );
    assert_eq!(log.append(batch(1, 0, 3, 1)).unwrap(), Checked::Fresh);
}

#[test]
fn epochs_only_increase_and_start_at_sequence_zero() {
    let mut log = Fixture::default();
    log.append(batch(1, 3, 0, 5)).unwrap();
    assert!(matches!(
        log.append(batch(1, 2, 5, 1)),
        Err(AppendError::InvalidProducerEpoch { current_epoch: 3, .. })
    ));
    assert!(matches!(log.append(batch(1, 4, 5, 1)), Err(AppendError::OutOfOrderSequence { .. })));
    assert_eq!(log.append(batch(1, 4, 0, 1)).unwrap(), Checked::Fresh);
}

#[test]
fn a_marker_with_a_new_epoch_fences_the_old_instance() {
    let mut log = Fixture::default();
    log.append(transactional(batch(1, 0, 0, 5))).unwrap();
    log.end_transaction(marker(1, 1), false, 0).unwrap();
    assert!(matches!(
        log.append(transactional(batch(1, 0, 5, 1))),
        Err(AppendError::InvalidProducerEpoch { .. })
    ));
    assert_eq!(log.append(transactional(batch(1, 1, 0, 1))).unwrap(), Checked::Fresh);
}

#[test]
fn a_delayed_marker_of_version_2_does_not_end_the_next_transaction() {
    let mut log = Fixture::default();
    let end = |log: &mut Fixture, epoch, origin| {
        let committed = EndTransactionMarker { commit: true, coordinator_epoch: 0 };
        log.append_as(marker(1, epoch), Some(committed), origin)
    };
    log.append(transactional(batch(1, 0, 0, 5))).unwrap();
    assert!(end(&mut log, 0, Origin::MarkerV2).is_err());
    for _ in 0..2 {
        end(&mut log, 1, Origin::MarkerV2).expect("the first, or a repetition");
    }
    log.append(transactional(batch(1, 1, 0, 5))).unwrap();
    assert!(matches!(
        end(&mut log, 1, Origin::MarkerV2),
        Err(AppendError::InvalidProducerEpoch { producer_epoch: 1, current_epoch: 1, .. })
    ));
    assert!(log.producers.is_in_transaction(1, 1));
    // Administrators end a hanging transaction with its own epoch.
    end(&mut log, 1, Origin::Coordinator).unwrap();
}

#[test]
fn the_first_open_transaction_bounds_what_is_stable() {
    let mut log = Fixture::default();
    log.append(batch(9, 0, 0, 5)).unwrap();
    assert_eq!(log.producers.first_unstable(), None);
    log.append(transactional(batch(1, 0, 0, 5))).unwrap();
    log.append(transactional(batch(2, 0, 0, 5))).unwrap();
    assert_eq!(log.producers.first_unstable(), Some(5));
    log.end_transaction(marker(1, 0), false, 0).unwrap();
    // Ended, but a consumer may not see the marker before it is replicated.
    assert_eq!(log.producers.first_unstable(), Some(5));
    log.producers.on_high_watermark(16);
    assert_eq!(log.producers.first_unstable(), Some(10));
    log.end_transaction(marker(2, 0), true, 0).unwrap();
    log.producers.on_high_watermark(17);
    assert_eq!(log.producers.first_unstable(), None);
    let expected = AbortedEntry { producer_id: 1, first_offset: 5, last_offset: 15, last_stable: 10 };
    assert_eq!(log.aborted, [expected]);
}

#[test]
fn an_empty_transaction_leaves_no_trace_in_the_index() {
    let mut log = Fixture::default();
    log.end_transaction(marker(1, 0), false, 0).unwrap();
    assert!(log.aborted.is_empty());
    assert_eq!(log.producers.first_unstable(), None);
}

#[test]
fn plain_batches_inside_a_transaction_and_old_coordinators_are_rejected() {
    let mut log = Fixture::default();
    log.append(transactional(batch(1, 0, 0, 5))).unwrap();
    assert!(matches!(
        log.append(batch(1, 0, 5, 1)),
        Err(AppendError::InvalidTransactionState { first_offset: 0, .. })
    ));
    log.end_transaction(marker(1, 0), true, 7).unwrap();
    assert!(matches!(
        log.end_transaction(marker(1, 0), true, 6),
        Err(AppendError::TransactionCoordinatorFenced { current_epoch: 7, .. })
    ));
}

#[test]
fn idle_producers_expire_but_not_inside_a_transaction() {
    let mut log = Fixture::default();
    log.append(batch(1, 0, 0, 1)).unwrap();
    log.append(transactional(batch(2, 0, 0, 1))).unwrap();
    log.producers.remove_expired(1000 + 499, 500);
    assert_eq!(log.producers.views().count(), 2);
    log.producers.remove_expired(1000 + 500, 500);
    assert_eq!(log.producers.views().map(|view| view.producer_id).collect::<Vec<_>>(), [2]);
}

#[test]
fn damaged_snapshots_are_rejected() {
    let mut log = Fixture::default();
    log.append(batch(1, 0, 0, 1)).unwrap();
    let good = log.producers.to_snapshot();
    for index in 0..good.len() {
        let mut bad = good.clone();
        bad[index] ^= 0x40;
        assert!(Producers::from_snapshot(&bad).is_err(), "byte {index}");
        assert!(Producers::from_snapshot(&good[..index]).is_err(), "cut at {index}");
    }
}

proptest! {
    #[test]
    fn snapshot_round_trip(producers in proptest::collection::vec((0..1_000_000i64, 0..100i16, 0..i32::MAX, 1..50i32, any::<bool>()), 0..20)) {
        let mut log = Fixture::default();
        for (producer_id, epoch, sequence, count, open) in producers {
            let header = batch(producer_id, epoch, sequence, count);
            log.append(if open { transactional(header) } else { header }).ok();
        }
        let bytes = log.producers.to_snapshot();
        let loaded = Producers::from_snapshot(&bytes).unwrap();
        prop_assert_eq!(loaded.to_snapshot(), bytes);
        prop_assert_eq!(loaded.first_unstable(), log.producers.first_unstable());
    }
}

#[test]
fn a_transaction_starts_only_after_its_coordinator_has_confirmed_it() {
    let mut log = Fixture::default();
    let send = |log: &mut Fixture, sequence, confirmed| {
        log.append_as(transactional(batch(7, 0, sequence, 1)), None, Origin::ClientInTransaction(confirmed))
    };
    let unconfirmed =
        |outcome| assert!(matches!(outcome, Err(AppendError::UnconfirmedTransaction { producer_id: 7 })));
    unconfirmed(send(&mut log, 0, None));
    let confirmed = Some(log.producers.confirmation(7));
    assert_eq!(send(&mut log, 0, confirmed).expect("confirmed"), Checked::Fresh);
    assert_eq!(send(&mut log, 1, None).expect("it is open"), Checked::Fresh);
    log.end_transaction(marker(7, 0), true, 0).expect("ended");
    unconfirmed(send(&mut log, 2, confirmed));
    let confirmed = Some(log.producers.confirmation(7));
    assert_eq!(send(&mut log, 2, confirmed).expect("confirmed again"), Checked::Fresh);
}

#[test]
fn an_unknown_producer_starts_with_its_first_batch_even_if_the_second_is_confirmed_first() {
    let mut log = Fixture::default();
    let of = |sequence| transactional(batch(1, 0, sequence, 10));
    let outcome = log.append_as(of(0), None, Origin::ClientInTransaction(None));
    assert!(matches!(outcome, Err(AppendError::UnconfirmedTransaction { .. })), "{outcome:?}");
    let confirmed = Origin::ClientInTransaction(Some(log.producers.confirmation(1)));
    let second = log.append_as(of(10), None, confirmed);
    assert!(matches!(second, Err(AppendError::OutOfOrderSequence { .. })), "{second:?}");
    for sequence in [0, 10] {
        assert_eq!(log.append_as(of(sequence), None, confirmed).unwrap(), Checked::Fresh);
    }
}

#[test]
fn an_open_transaction_accepts_another_epoch_only_after_confirmation() {
    let mut log = Fixture::default();
    let confirmed = Origin::ClientInTransaction(Some(log.producers.confirmation(1)));
    log.append_as(transactional(batch(1, 0, 0, 10)), None, confirmed).unwrap();
    let invented = log.append_as(transactional(batch(1, 9, 0, 10)), None, Origin::ClientInTransaction(None));
    assert!(matches!(invented, Err(AppendError::UnconfirmedTransaction { .. })), "{invented:?}");
    assert_eq!(log.end_transaction(marker(1, 0), true, 0).unwrap(), Checked::Fresh);
}

#[test]
fn the_number_of_idle_producers_is_limited() {
    let mut producers = Producers::default();
    producers.replay(&transactional(batch(0, 0, 0, 1)), None, |_| {});
    let newest = IDLE_MAX as i64 + 1;
    for producer_id in 1..=newest {
        producers.set_now(producer_id);
        producers.replay(&batch(producer_id, 0, 0, 1), None, |_| {});
    }
    assert!(producers.is_in_transaction(0, 0));
    let idle: Vec<i64> = producers.views().skip(1).map(|view| view.producer_id).collect();
    assert_eq!((idle.len(), idle.last()), (ACCEPTED_MAX, Some(&newest)));
    let mut log = Fixture { producers, ..Fixture::default() };
    assert!(matches!(log.append(batch(newest + 1, 0, 0, 1)), Err(AppendError::TooManyProducers)));
    assert!(matches!(log.append(batch(idle[0], 0, 0, 1)), Ok(Checked::Duplicate { .. })));
}
