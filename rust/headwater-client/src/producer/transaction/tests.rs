//! Tests of the state machine, then of whole transactions against a scripted coordinator in virtual time.

use std::time::Duration;

use headwater_env::sim;
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;

use super::state::{Phase, State, Step};
use super::{Operation, errors};
use crate::config::ProducerConfig;
use crate::error::ClientError;
use crate::fake::{FakeBroker, Fault, Script};
use crate::net::Bootstrap;
use crate::producer::sealed_batches::Identity;
use crate::producer::{ProduceRecord, Producer};

const IDENTITY: Identity = Identity { id: 7, epoch: 3 };

fn rejected(code: ErrorCode) -> ClientError {
    ClientError::rejected(code, "t-0")
}

/// A producer in an open transaction that is registered at the coordinator.
fn in_transaction() -> State {
    let mut state = State::new();
    assert!(state.initialize().unwrap());
    state.set_identity(IDENTITY);
    state.begin().unwrap();
    assert_eq!(state.register(1).unwrap(), IDENTITY);
    state.registered(1);
    state
}

#[test]
fn the_coordinator_only_ends_transactions_that_it_knows() {
    let mut state = in_transaction();
    state.commit().unwrap();
    assert_eq!(state.next_step().unwrap(), Some(Step::End { identity: IDENTITY, may_be_missing: false }));
    state.ended(IDENTITY);
    assert_eq!(state.next_step().unwrap(), None);
    assert_eq!(state.phase(), Phase::Ready);
    state.begin().unwrap();
    state.abort().unwrap();
    assert_eq!(state.next_step().unwrap(), None, "nothing was sent, so there is nothing to end");
    state.begin().unwrap();
    state.register(3).unwrap();
    state.abort().unwrap();
    assert_eq!(state.next_step().unwrap(), Some(Step::End { identity: IDENTITY, may_be_missing: true }));
}

#[test]
fn failed_transactions_must_be_aborted_and_lost_sequence_numbers_need_a_new_epoch() {
    for was_sent in [false, true] {
        let mut state = in_transaction();
        state.commit().unwrap();
        state.fail(rejected(ErrorCode::InvalidRecord), was_sent);
        assert_eq!(state.phase(), Phase::AbortableError);
        for outcome in [state.next_step().map(drop), state.commit(), state.begin(), state.produce().map(drop)]
        {
            let error = outcome.unwrap_err();
            assert!(matches!(error, ClientError::TransactionFailed(_)), "{error}");
            assert_eq!(error.code(), Some(ErrorCode::InvalidRecord));
        }
        state.abort().unwrap();
        state.ended(IDENTITY);
        if was_sent {
            assert_eq!(state.next_step().unwrap(), Some(Step::BumpEpoch(IDENTITY)));
            state.set_identity(Identity { epoch: 4, ..IDENTITY });
        }
        assert_eq!(state.next_step().unwrap(), None);
        state.begin().unwrap();
    }
}

#[test]
fn an_abort_continues_after_further_failures() {
    let mut state = in_transaction();
    state.abort().unwrap();
    state.fail(rejected(ErrorCode::NotLeaderOrFollower), true);
    assert_eq!(state.phase(), Phase::Aborting);
    state.ended(IDENTITY);
    assert_eq!(state.next_step().unwrap(), Some(Step::BumpEpoch(IDENTITY)));
}

#[test]
fn late_responses_do_not_affect_the_next_transaction() {
    let mut state = in_transaction();
    state.abort().unwrap();
    assert!(matches!(state.register(1), Err(ClientError::TransactionAborted)));
    state.ended(IDENTITY);
    state.next_step().unwrap();
    state.begin().unwrap();
    assert!(matches!(state.register(1), Err(ClientError::TransactionAborted)));
    state.registered(1);
    state.commit().unwrap();
    assert_eq!(state.next_step().unwrap(), None);
}

#[test]
fn after_a_fatal_error_all_calls_report_the_first_one() {
    let mut state = in_transaction();
    state.stop(rejected(ErrorCode::ProducerFenced));
    state.stop(rejected(ErrorCode::InvalidTxnState));
    let outcomes = [
        state.initialize().map(drop),
        state.begin(),
        state.commit(),
        state.abort(),
        state.produce().map(drop),
    ];
    for outcome in outcomes {
        let error = outcome.unwrap_err();
        assert!(error.fatal() && error.code() == Some(ErrorCode::ProducerFenced), "{error}");
    }
}

#[test]
fn unconfirmed_offsets_prevent_a_commit() {
    let offset = |partition| ("group".to_owned(), TopicPartition::new("t", partition));
    let mut state = in_transaction();
    // This call times out; calls for other offsets do not make up for it.
    state.send_offsets([offset(0), offset(1)]).unwrap();
    state.send_offsets([offset(1)]).unwrap();
    state.offsets_sent([offset(1)]);
    state.send_offsets([]).unwrap();
    state.offsets_sent([]);
    let error = state.commit().unwrap_err();
    assert!(error.to_string().contains("send_offsets_to_transaction() has not finished"), "{error}");
    state.send_offsets([offset(0)]).unwrap();
    state.offsets_sent([offset(0)]);
    state.commit().unwrap();
}

#[test]
fn errors_fail_the_transaction_or_the_producer() {
    use ErrorCode as Code;
    let fatal = |operation, code| errors::is_fatal(operation, &rejected(code));
    for operation in
        [Operation::Batch, Operation::Addition(1), Operation::Commit, Operation::Abort, Operation::Identity]
    {
        assert!(
            fatal(operation, Code::ProducerFenced) && fatal(operation, Code::InvalidProducerIdMapping),
            "{operation:?}"
        );
    }
    for code in [Code::TopicAuthorizationFailed, Code::IllegalGeneration, Code::TransactionAbortable] {
        assert!(!fatal(Operation::Addition(1), code), "{code:?}");
    }
    assert!(
        !fatal(Operation::Batch, Code::InvalidTxnState)
            && fatal(Operation::Addition(1), Code::InvalidTxnState)
    );
    assert!(
        !fatal(Operation::Commit, Code::TransactionAbortable)
            && fatal(Operation::Abort, Code::TransactionAbortable)
    );
}

fn start(env: sim::SimEnv, script: Script) -> (Producer, FakeBroker) {
    let broker = FakeBroker::start(&env, script);
    let settings = [
        ("transactional.id", "mine"),
        ("linger.ms", "0"),
        ("batch.size", "1"),
        ("headwater.batch.size.max", "0"),
        ("request.timeout.ms", "1000"),
    ];
    let config = ProducerConfig::from_pairs(settings).unwrap();
    (Producer::new(env.into(), Bootstrap::Memory(broker.network.clone()), config).unwrap(), broker)
}

async fn send(producer: &Producer, value: u8) -> Result<(), ClientError> {
    let topic = producer.topic("t").unwrap();
    let record = ProduceRecord { value: Some(&[value]), ..Default::default() };
    producer.send(&topic, &record).await.map(drop)
}

/// Runs forty transactions of three records each and aborts every fourth. Returns the values that must be committed.
async fn many_transactions(producer: &Producer) -> Vec<Vec<u8>> {
    let mut expected = Vec::new();
    producer.init_transactions(None).await.unwrap();
    for number in 0..40_u8 {
        producer.begin_transaction().unwrap();
        let values = [3 * number, 3 * number + 1, 3 * number + 2];
        let mut outcome = Ok(());
        for value in values {
            outcome = outcome.and(send(producer, value).await);
        }
        if number % 4 != 3 {
            outcome = outcome.and(producer.commit_transaction(None).await);
        }
        match outcome {
            Ok(()) if number % 4 != 3 => expected.extend(values.map(|value| vec![value])),
            Err(error) if error.fatal() => panic!("transaction {number}: {error}"),
            _ => producer.abort_transaction(None).await.unwrap(),
        }
    }
    expected
}

#[test]
fn transactions_are_atomic_despite_random_faults() {
    for seed in 0..120_u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut faults = |rejections: &[ErrorCode]| {
            let mut draw = || {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                state as usize >> 8
            };
            let one = |number: usize| match number % 8 {
                0 => Fault::LoseAnswer,
                1 => Fault::LoseRequest,
                2 | 3 => Fault::Reject(rejections[number / 8 % rejections.len()]),
                _ => Fault::None,
            };
            (0..100).map(|_| one(draw())).collect()
        };
        let mut script = Script { api_versions_max: 4, ..Script::default() };
        script.coordinator.uses_transactions_v2 = seed % 2 == 0;
        script.produce = faults(&[ErrorCode::NotLeaderOrFollower, ErrorCode::InvalidRecord]);
        script.coordinator.faults = faults(&[
            ErrorCode::ConcurrentTransactions,
            ErrorCode::CoordinatorLoadInProgress,
            ErrorCode::NotCoordinator,
        ]);
        sim::run(seed, |env| async move {
            let (producer, broker) = start(env, script);
            let expected = many_transactions(&producer).await;
            assert_eq!(broker.script().coordinator.committed, expected, "seed {seed}");
            assert!(!expected.is_empty());
            assert_eq!(producer.memory_used(), 0);
        });
    }
}

#[test]
fn an_abort_waits_for_sent_batches_and_drops_the_rest() {
    sim::run(1, |env| async move {
        let mut script = Script { api_versions_max: 4, ..Script::default() };
        // The first batch needs a retry; until then the second one is not sent.
        script.produce = [Fault::Reject(ErrorCode::NotLeaderOrFollower)].into();
        let (producer, broker) = start(env, script);
        producer.init_transactions(None).await.unwrap();
        producer.begin_transaction().unwrap();
        let topic = producer.topic("t").unwrap();
        let mut handles = Vec::new();
        for value in 0..2 {
            let record = ProduceRecord { value: Some(&[value]), ..Default::default() };
            handles.push(producer.send(&topic, &record).await.unwrap());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        producer.abort_transaction(None).await.unwrap();
        handles[0].wait().await.unwrap();
        assert!(matches!(handles[1].wait().await, Err(ClientError::TransactionAborted)));
        assert_eq!(broker.script().values, [[0]]);
        assert!(broker.script().coordinator.committed.is_empty());
        assert!(producer.take_unclaimed_failures().is_none());
        assert_eq!(broker.script().coordinator.epoch, 1, "no sequence number is missing");
    });
}

#[test]
fn calls_to_a_silent_coordinator_time_out() {
    sim::run(2, |env| async move {
        let mut script = Script { api_versions_max: 4, ..Script::default() };
        script.coordinator.faults = [Fault::Silence; 3].into();
        let (producer, _broker) = start(env, script);
        let limit = Duration::from_millis(1_500);
        let call =
            tokio::time::timeout(limit + Duration::from_millis(1), producer.init_transactions(Some(limit)));
        let error = call.await.expect("bounded by its timeout").unwrap_err();
        assert!(matches!(error, ClientError::TimedOut { after, .. } if after == limit), "{error}");
        let error = producer.begin_transaction().unwrap_err();
        assert!(error.to_string().contains("init_transactions() has not finished"), "{error}");
        producer.init_transactions(None).await.unwrap();
    });
}
