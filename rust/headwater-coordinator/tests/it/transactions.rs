//! Tests of the transaction rules through the public API of a shard.

use std::collections::BTreeSet;

use headwater_coordinator::transactions::*;
use headwater_coordinator::{Name, Producer, Rejection, ReplyToken, Shard};
use headwater_record::TopicPartition;
use proptest::prelude::*;

use crate::driver::{Driver as AnyDriver, TestShard};

type Driver = AnyDriver<TransactionShard>;
type Changed = Result<Producer, TransactionError>;

const V1: TransactionVersion = TransactionVersion::V1;
const V2: TransactionVersion = TransactionVersion::V2;
const EPOCH_MAX: i16 = i16::MAX - 1;

impl TestShard for TransactionShard {
    type Config = TransactionConfig;

    fn empty(config: TransactionConfig) -> Self {
        TransactionShard::new(config)
    }

    fn check(&self) -> Result<(), String> {
        self.validate()
    }
}

impl Driver {
    fn change(&mut self, change: Change) -> ReplyToken {
        self.send(TransactionRequest::Change(ChangeRequest { id: "tx".into(), change, fresh_id: None }))
    }

    /// Returns the result of a change. Provides a new producer id if one is needed.
    fn changed(&mut self, change: Change) -> Changed {
        let fresh_id = Some(1_000 + self.log.len() as i64);
        for fresh_id in [None, fresh_id] {
            let request = ChangeRequest { id: "tx".into(), change: change.clone(), fresh_id };
            let token = self.send(TransactionRequest::Change(request));
            match self.finish(token) {
                Err(TransactionError::NeedsProducerId) => {}
                changed => return changed,
            }
        }
        panic!("the request still needs a producer id");
    }

    /// Writes the requested markers until the reply is there.
    fn finish(&mut self, token: ReplyToken) -> Changed {
        loop {
            match self.outcome(token) {
                Some(Ok(TransactionReply::Changed(changed))) => return changed,
                Some(other) => panic!("{other:?}"),
                None => self.write_markers(),
            }
        }
    }

    fn write_markers(&mut self) {
        assert!(!self.effects.is_empty(), "waiting without a pending effect");
        self.try_to_write_markers();
        assert!(self.effects.is_empty());
    }

    /// Writes the requested markers. Those whose completion cannot be recorded are kept for a later attempt.
    fn try_to_write_markers(&mut self) {
        for ending in std::mem::take(&mut self.effects) {
            let token = self.send_ended(&ending);
            match self.outcome(token) {
                Some(Ok(reply)) => assert_eq!(reply, TransactionReply::Ended),
                _ => self.effects.push(ending),
            }
        }
        self.advance(0);
    }

    fn send_ended(&mut self, ending: &EndingTransaction) -> ReplyToken {
        self.send(TransactionRequest::Ended { id: ending.id.clone(), revision: ending.revision })
    }

    fn init(&mut self, known: Option<Producer>) -> Changed {
        self.changed(Change::Init { timeout_ms: 60_000, known })
    }

    fn add(&mut self, producer: Producer, partitions: &[i32], version: TransactionVersion) -> Changed {
        self.changed(Change::AddPartitions { producer, partitions: of_t(partitions), version })
    }

    fn end(&mut self, producer: Producer, commit: bool, version: TransactionVersion) -> Changed {
        self.changed(Change::End { producer, commit, version })
    }

    /// Ends a transaction up to the decision. Returns its markers without writing them.
    fn decide(
        &mut self,
        producer: Producer,
        commit: bool,
        version: TransactionVersion,
    ) -> (ReplyToken, EndingTransaction) {
        let fresh_id = Some(9_000 + self.log.len() as i64);
        let change = Change::End { producer, commit, version };
        let token =
            self.send(TransactionRequest::Change(ChangeRequest { id: "tx".into(), change, fresh_id }));
        let [ending] = &self.effects[..] else { panic!("{:?}", self.effects) };
        (token, ending.clone())
    }

    fn describe(&mut self) -> Option<DescribedTransaction> {
        match self.request(TransactionRequest::Describe("tx".into())) {
            TransactionReply::Described(described) => described,
            other => panic!("{other:?}"),
        }
    }

    fn state(&mut self) -> TransactionState {
        self.describe().expect("a known id").state
    }

    /// Returns a producer whose epoch has reached `epoch`.
    fn init_with_epoch(&mut self, epoch: i16) -> Producer {
        let mut producer = self.init(None).expect("a producer");
        while producer.epoch < epoch {
            producer = self.init(Some(producer)).expect("a producer");
        }
        producer
    }
}

fn of_t(partitions: &[i32]) -> BTreeSet<TopicPartition> {
    partitions.iter().map(|partition| TopicPartition::new("t", *partition)).collect()
}

#[test]
fn markers_are_written_after_the_decision_and_complete_the_transaction() {
    let mut driver = Driver::new();
    let producer = driver.init(None).expect("a producer");
    assert_eq!(producer.epoch, 0);
    driver.add(producer, &[0], V1).expect("added");
    driver.add(producer, &[1], V1).expect("added");
    driver.hold = true;
    let ending = driver.change(Change::End { producer, commit: true, version: V1 });
    assert!(driver.is_waiting(ending) && driver.effects.is_empty(), "the decision must be committed first");
    driver.commit();
    driver.hold = false;
    let expected = EndingTransaction {
        id: "tx".into(),
        producer,
        version: V1,
        commit: true,
        partitions: of_t(&[0, 1]),
        revision: 4,
    };
    assert_eq!(driver.effects, [expected]);
    assert_eq!(driver.state(), TransactionState::PrepareCommit);
    assert!(driver.is_waiting(ending), "EndTxn waits until the markers are written");
    assert_eq!(driver.finish(ending), Ok(producer));
    assert_eq!(driver.state(), TransactionState::CompleteCommit);
    assert_eq!(driver.end(producer, true, V1), Ok(producer), "repeating a commit succeeds");
    assert_eq!(driver.end(producer, false, V1), Err(TransactionError::InvalidTransactionState));
}

#[test]
fn a_decision_is_carried_out_after_its_commit_timed_out() {
    let mut driver = Driver::new();
    let producer = driver.init(None).expect("a producer");
    driver.add(producer, &[0], V1).expect("added");
    driver.hold = true;
    let ending = driver.change(Change::End { producer, commit: true, version: V1 });
    driver.time_out();
    driver.advance(1_000);
    assert_eq!(driver.finish(ending), Err(TransactionError::ConcurrentTransactions));
    assert!(driver.effects.is_empty());
    driver.commit();
    assert_eq!(driver.effects.len(), 1);
}

#[test]
fn a_repeated_ended_message_does_not_end_the_next_transaction() {
    let mut driver = Driver::new();
    let producer = driver.init(None).expect("a producer");
    driver.add(producer, &[0], V1).expect("added");
    let (first, ending) = driver.decide(producer, true, V1);
    driver.finish(first).expect("committed");
    driver.add(producer, &[1], V1).expect("added");
    let (second, _) = driver.decide(producer, true, V1);
    driver.send_ended(&ending);
    assert!(driver.is_waiting(second), "its markers are not written");
    assert_eq!(driver.state(), TransactionState::PrepareCommit);
    driver.finish(second).expect("committed");
}

#[test]
fn requests_wait_while_a_transaction_is_ending() {
    let mut driver = Driver::new();
    let producer = driver.init(None).expect("a producer");
    driver.add(producer, &[0], V1).expect("added");
    driver.decide(producer, true, V1);
    let add = |partition| Change::AddPartitions { producer, partitions: of_t(&[partition]), version: V1 };
    let first = driver.change(add(1));
    let second = driver.change(add(2));
    assert!(driver.is_waiting(first) && driver.is_waiting(second));
    driver.write_markers();
    assert_eq!((driver.finish(first), driver.finish(second)), (Ok(producer), Ok(producer)));
    assert_eq!(
        driver.describe().expect("a known id").partitions,
        of_t(&[1, 2]),
        "both partitions are in the new transaction"
    );
}

#[test]
fn waiting_for_markers_times_out() {
    let mut driver = Driver::new();
    let producer = driver.init(None).expect("a producer");
    driver.add(producer, &[0], V1).expect("added");
    driver.decide(producer, false, V1);
    let early = driver.change(Change::Init { timeout_ms: 1, known: None });
    driver.advance(600);
    let late = driver.change(Change::End { producer, commit: false, version: V1 });
    driver.advance(399);
    assert!(driver.is_waiting(early));
    driver.advance(1);
    let timed_out = |outcome| assert_eq!(outcome, Err(TransactionError::ConcurrentTransactions));
    timed_out(driver.finish(early));
    assert!(driver.is_waiting(late));
    driver.advance(600);
    timed_out(driver.finish(late));
}

#[test]
fn a_new_producer_aborts_the_open_transaction_and_fences_the_old_one() {
    let mut driver = Driver::new();
    let first = driver.init(None).expect("a producer");
    driver.add(first, &[0], V1).expect("added");
    let token = driver.change(Change::Init { timeout_ms: 60_000, known: None });
    let [ending] = &driver.effects[..] else { panic!("{:?}", driver.effects) };
    assert!(!ending.commit && ending.producer.epoch > first.epoch, "the marker also fences late writes");
    let second = driver.finish(token).expect("a producer");
    assert!(second.id == first.id && second.epoch > first.epoch);
    assert_eq!(driver.add(first, &[0], V1), Err(TransactionError::ProducerFenced));
    assert_eq!(driver.end(first, true, V1), Err(TransactionError::ProducerFenced));
    assert_eq!(driver.init(Some(first)), Err(TransactionError::ProducerFenced));
    driver.add(second, &[0], V1).expect("added");
    assert_eq!(
        driver.init(Some(first)),
        Err(TransactionError::ProducerFenced),
        "it must not abort its successor's transaction"
    );
    assert_eq!(driver.state(), TransactionState::Ongoing);
}

#[test]
fn a_repeated_init_after_an_error_returns_the_same_new_epoch() {
    let mut driver = Driver::new();
    let first = driver.init(None).expect("a producer");
    let second = driver.init(Some(first)).expect("a new epoch");
    assert_eq!(second, Producer { epoch: first.epoch + 1, ..first });
    assert_eq!(driver.init(Some(first)), Ok(second), "the answer was lost");
    driver.init(None).expect("a successor");
    assert_eq!(driver.init(Some(second)), Err(TransactionError::ProducerFenced));
    let foreign = Producer { id: 5, epoch: 0 };
    assert_eq!(driver.init(Some(foreign)), Err(TransactionError::ProducerFenced));
}

#[test]
fn a_transaction_is_aborted_after_its_timeout() {
    for version in [V1, V2] {
        let mut driver = Driver::new();
        let producer = driver.init(None).expect("a producer");
        driver.add(producer, &[0], version).expect("added");
        driver.advance(59_999);
        assert_eq!(driver.state(), TransactionState::Ongoing);
        driver.advance(1);
        assert_eq!(driver.state(), TransactionState::PrepareAbort);
        driver.write_markers();
        assert_eq!(driver.state(), TransactionState::CompleteAbort);
        for commit in [true, false] {
            assert_eq!(driver.end(producer, commit, version), Err(TransactionError::ProducerFenced));
        }
        driver.advance(600_000);
        assert!(driver.effects.is_empty());
    }
}

#[test]
fn a_failed_abort_is_retried_after_a_pause() {
    let mut driver = Driver::new();
    let producer = driver.init(None).expect("a producer");
    driver.add(producer, &[0], V1).expect("added");
    driver.reject = Some(Rejection::Storage);
    driver.advance(65_000);
    assert_eq!(driver.state(), TransactionState::Ongoing);
    driver.reject = None;
    driver.advance(1_000);
    assert_eq!(driver.state(), TransactionState::PrepareAbort);
}

#[test]
fn each_version_2_transaction_has_its_own_epoch() {
    let mut driver = Driver::new();
    let first = driver.init(None).expect("a producer");
    driver.add(first, &[0], V2).expect("added");
    let (token, ending) = driver.decide(first, true, V2);
    let second = driver.finish(token).expect("committed");
    assert_eq!(second, Producer { epoch: first.epoch + 1, ..first });
    assert_eq!(ending.producer, second, "late writes with the old epoch are rejected from now on");
    assert_eq!(driver.end(first, true, V2), Ok(second), "the answer was lost");
    assert_eq!(driver.end(first, false, V2), Err(TransactionError::InvalidTransactionState));
    assert_eq!(
        driver.end(second, true, V2),
        Err(TransactionError::InvalidTransactionState),
        "nothing is open"
    );
    assert_eq!(driver.add(first, &[0], V2), Err(TransactionError::ProducerFenced));
    let third = driver.end(second, false, V2).expect("an abort of what may have arrived");
    assert_eq!(third.epoch, second.epoch + 1);
    driver.add(third, &[3], V2).expect("added");
    assert_eq!(driver.state(), TransactionState::Ongoing);
}

#[test]
fn exhausted_epochs_lead_to_a_new_producer_id() {
    let mut driver = Driver::new();
    let last = driver.init_with_epoch(EPOCH_MAX);
    let fresh = driver.init(Some(last)).expect("a producer");
    assert!(fresh.id != last.id && fresh.epoch == 0);
    assert_eq!(driver.init(Some(last)), Ok(fresh), "the answer was lost");

    let last = driver.init_with_epoch(EPOCH_MAX);
    driver.add(last, &[0], V2).expect("added");
    let token = driver.change(Change::End { producer: last, commit: true, version: V2 });
    assert_eq!(driver.finish(token), Err(TransactionError::NeedsProducerId));
    let (token, ending) = driver.decide(last, true, V2);
    assert_eq!(ending.producer, Producer { epoch: i16::MAX, ..last });
    let fresh = driver.finish(token).expect("committed");
    assert!(fresh.id != last.id && fresh.epoch == 0);
    assert_eq!(driver.end(last, true, V2), Ok(fresh), "the answer was lost");
    driver.add(fresh, &[0], V2).expect("added");
    assert_eq!(driver.end(fresh, true, V2).map(|next| next.epoch), Ok(1));
}

#[test]
fn only_partitions_of_the_open_transaction_may_be_written_to() {
    let mut driver = Driver::new();
    let producer = driver.init(None).expect("a producer");
    let verify = |driver: &mut Driver, producer, partition| {
        let request =
            VerifyRequest { id: "tx".into(), producer, partition: TopicPartition::new("t", partition) };
        match driver.request(TransactionRequest::Verify(request)) {
            TransactionReply::Verified(verified) => verified,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(verify(&mut driver, producer, 0), Err(TransactionError::NotInTransaction));
    driver.add(producer, &[0], V1).expect("added");
    assert_eq!(verify(&mut driver, producer, 0), Ok(()));
    assert_eq!(verify(&mut driver, producer, 1), Err(TransactionError::NotInTransaction));
    let old = Producer { epoch: -1, ..producer };
    assert_eq!(verify(&mut driver, old, 0), Err(TransactionError::ProducerFenced));
    driver.decide(producer, true, V1);
    assert_eq!(verify(&mut driver, producer, 0), Err(TransactionError::ConcurrentTransactions));
}

#[test]
fn markers_and_timeouts_survive_a_restart() {
    let mut driver = Driver::new();
    let producer = driver.init(None).expect("a producer");
    driver.add(producer, &[0, 7], V1).expect("added");
    driver.advance(30_000);
    driver.restart();
    assert!(driver.effects.is_empty());
    driver.advance(30_000);
    let before = std::mem::take(&mut driver.effects);
    driver.restart();
    assert_eq!((before.len(), &driver.effects), (1, &before));
    driver.write_markers();
    assert_eq!(driver.state(), TransactionState::CompleteAbort);
}

#[test]
fn unused_transactional_ids_expire() {
    let mut driver = Driver::new();
    let producer = driver.init(None).expect("a producer");
    driver.advance(6 * 24 * 3_600_000);
    assert!(driver.describe().is_some());
    driver.advance(25 * 3_600_000);
    assert_eq!(driver.describe(), None);
    assert_eq!(driver.add(producer, &[0], V1), Err(TransactionError::InvalidProducerIdMapping));
    let next = driver.init(Some(producer)).expect("the producer continues with a new id");
    assert_ne!(next.id, producer.id);
}

#[test]
fn invalid_requests_are_rejected() {
    let mut driver = Driver::new();
    let long: Name = "x".repeat(40_000).into();
    for id in ["".into(), long] {
        let change = Change::Init { timeout_ms: 1, known: None };
        let request = ChangeRequest { id, change, fresh_id: Some(1) };
        let reply = driver.request(TransactionRequest::Change(request));
        assert_eq!(reply, TransactionReply::Changed(Err(TransactionError::InvalidId)));
    }
    for timeout_ms in [-1, 0, 900_001] {
        let rejected = driver.changed(Change::Init { timeout_ms, known: None });
        assert_eq!(rejected, Err(TransactionError::InvalidTimeout));
    }
    assert!(driver.log.is_empty());
}

#[test]
fn listings_are_filtered() {
    let mut driver = Driver::new();
    let producer = driver.init(None).expect("a producer");
    driver.add(producer, &[0], V1).expect("added");
    driver.advance(5_000);
    let mut count = |request: ListRequest| match driver.request(TransactionRequest::List(request.into())) {
        TransactionReply::Listed(listed) => listed.len(),
        other => panic!("{other:?}"),
    };
    let all = ListRequest::default;
    assert_eq!(count(all()), 1);
    assert_eq!(count(ListRequest { states: [TransactionState::Ongoing].into(), ..all() }), 1);
    assert_eq!(count(ListRequest { states: [TransactionState::Empty].into(), ..all() }), 0);
    assert_eq!(count(ListRequest { producer_ids: [producer.id + 1].into(), ..all() }), 0);
    assert_eq!(count(ListRequest { open_for_ms: Some(4_999), ..all() }), 1);
    assert_eq!(count(ListRequest { open_for_ms: Some(5_000), ..all() }), 0);
}

#[test]
fn a_transaction_does_not_time_out_while_the_machine_sleeps() {
    let mut driver = Driver::new();
    let producer = driver.init(None).expect("a producer");
    driver.add(producer, &[0], V1).expect("added");
    driver.now += 3_600_000;
    driver.shard.clock_moved(3_600_000);
    driver.add(producer, &[1], V1).expect("added");
    driver.advance(59_999);
    assert_eq!(driver.state(), TransactionState::Ongoing);
    driver.advance(1);
    assert_eq!(driver.state(), TransactionState::PrepareAbort);
}

#[test]
fn a_transaction_that_began_under_a_wrong_clock_times_out() {
    let mut driver = Driver::new();
    driver.now += 3_600_000;
    let producer = driver.init(None).expect("a producer");
    driver.add(producer, &[0], V1).expect("added");
    driver.now -= 3_600_000;
    driver.restart();
    driver.advance(60_000);
    assert_eq!(driver.state(), TransactionState::PrepareAbort);
}

#[test]
fn a_partition_is_verified_once_the_record_that_adds_it_is_committed() {
    let mut driver = Driver::new();
    let producer = driver.init(None).expect("a producer");
    driver.hold = true;
    let adding = driver.change(Change::AddPartitions { producer, partitions: of_t(&[0]), version: V1 });
    let partition = TopicPartition::new("t", 0);
    let verifying =
        driver.send(TransactionRequest::Verify(VerifyRequest { id: "tx".into(), producer, partition }));
    assert!(driver.is_waiting(adding) && driver.is_waiting(verifying));
    driver.commit();
    assert_eq!(driver.outcome(verifying), Some(Ok(TransactionReply::Verified(Ok(())))));
}

#[test]
fn a_timeout_is_retried_when_its_record_was_not_written() {
    let mut driver = Driver::new();
    let producer = driver.init(None).expect("a producer");
    driver.add(producer, &[0], V1).expect("added");
    driver.now += 60_000;
    // Drop the decision without replaying its record, as happens when the log is full.
    drop(driver.shard.on_time(driver.now));
    driver.shard.check().expect("a valid shard");
    driver.advance(1_000);
    assert_eq!(driver.state(), TransactionState::PrepareAbort);
}

/// A random event: two producers compete for an id while appends fail, time passes and the node restarts.
#[derive(Debug, Clone)]
enum Event {
    Init { who: usize, keeps: bool },
    Add { who: usize, partition: i32 },
    End { who: usize, commit: bool },
    Markers,
    Advance { ms: i64 },
    Reject { on: bool },
    Restart,
}

fn event() -> impl Strategy<Value = Event> {
    let who = || 0..2_usize;
    prop_oneof![
        3 => (who(), any::<bool>()).prop_map(|(who, keeps)| Event::Init { who, keeps }),
        6 => (who(), 0..3).prop_map(|(who, partition)| Event::Add { who, partition }),
        4 => (who(), any::<bool>()).prop_map(|(who, commit)| Event::End { who, commit }),
        4 => Just(Event::Markers),
        2 => (0..40_000_i64).prop_map(|ms| Event::Advance { ms }),
        1 => any::<bool>().prop_map(|on| Event::Reject { on }),
        1 => Just(Event::Restart),
    ]
}

/// Runs random events. Invariant: at most one of the producers can write, and each of its transactions has one outcome.
fn run(events: Vec<Event>, version: TransactionVersion) {
    let mut driver = Driver::new();
    let mut producers = [Producer { id: -1, epoch: -1 }; 2];
    let mut waiting: Vec<(usize, ReplyToken)> = Vec::new();
    let mut decided: Vec<EndingTransaction> = Vec::new();
    for (step, event) in events.into_iter().enumerate() {
        let (who, change) = match event {
            Event::Init { who, keeps } => {
                let known = Some(producers[who]).filter(|producer| keeps && producer.id >= 0);
                (who, Change::Init { timeout_ms: 30_000, known })
            }
            Event::Add { who, partition } => (
                who,
                Change::AddPartitions { producer: producers[who], partitions: of_t(&[partition]), version },
            ),
            Event::End { who, commit } => (who, Change::End { producer: producers[who], commit, version }),
            Event::Markers => {
                decided.extend(driver.effects.iter().cloned());
                driver.try_to_write_markers();
                continue;
            }
            Event::Advance { ms } => {
                driver.advance(ms);
                continue;
            }
            Event::Reject { on } => {
                driver.reject = on.then_some(Rejection::NotEnoughReplicas);
                continue;
            }
            Event::Restart => {
                driver.restart();
                continue;
            }
        };
        let request = ChangeRequest { id: "tx".into(), change, fresh_id: Some(100 + step as i64) };
        waiting.push((who, driver.send(TransactionRequest::Change(request))));
        waiting.retain(|(who, token)| match driver.outcome(*token) {
            Some(Ok(TransactionReply::Changed(Ok(producer)))) => {
                producers[*who] = producer;
                false
            }
            Some(_) => false,
            None => true,
        });
    }
    for (index, ending) in decided.iter().enumerate() {
        let same = decided[..index].iter().filter(|before| before.producer == ending.producer);
        // A version 1 producer has many transactions with the same epoch.
        let contradicts = |before: &EndingTransaction| version == V2 && before.commit != ending.commit;
        assert!(!same.clone().any(contradicts), "{ending:?} was decided otherwise before");
    }
    driver.reject = None;
    driver.advance(1_000);
    for _ in 0..3 {
        driver.try_to_write_markers();
        driver.advance(60_000);
    }
    assert!(waiting.iter().all(|(_, token)| !driver.is_waiting(*token)), "a request is never answered");
    let is_open = driver.describe().is_some_and(|id| !id.partitions.is_empty());
    assert!(!is_open, "a transaction is never completed");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_histories_of_a_transactional_id(events in prop::collection::vec(event(), 1..60), second in any::<bool>()) {
        run(events, if second { V2 } else { V1 });
    }
}
