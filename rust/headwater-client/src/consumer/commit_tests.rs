//! Tests of commits against a scripted broker, in virtual time.

use std::collections::BTreeMap;
use std::time::Duration;

use headwater_env::sim;
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;

use crate::fake::{FakeBroker, Script};
use crate::offsets::Committer;
use crate::{Bootstrap, ClientError, Consumer, ConsumerConfig};

/// Starts a broker whose coordinator rejects the first `failures` commits with a retriable error.
fn start(env: sim::SimEnv, failures: usize) -> (Consumer, FakeBroker) {
    let commit_errors = vec![ErrorCode::CoordinatorLoadInProgress; failures].into();
    let broker = FakeBroker::start(&env, Script { commit_errors, api_versions_max: 4, ..Script::default() });
    let config = ConsumerConfig::from_pairs([("group.id", "g"), ("enable.auto.commit", "false")]).unwrap();
    (Consumer::new(env.into(), Bootstrap::Memory(broker.network.clone()), config).unwrap(), broker)
}

/// Commits `offset` after that many milliseconds.
async fn commit(consumer: &Consumer, offset: u16) -> Result<(), ClientError> {
    tokio::time::sleep(Duration::from_millis(offset.into())).await;
    consumer.commit_offsets(&BTreeMap::from([(TopicPartition::new("t", 0), i64::from(offset).into())])).await
}

#[test]
fn a_retry_does_not_overwrite_a_later_commit() {
    sim::run(1, |env| async move {
        let (consumer, broker) = start(env, 1);
        tokio::try_join!(commit(&consumer, 10), commit(&consumer, 20)).unwrap();
        assert_eq!(broker.script().committed_offsets, [10, 20]);
    });
}

#[test]
fn a_commit_that_waits_for_an_earlier_one_keeps_its_timeout() {
    sim::run(2, |env| async move {
        let (consumer, broker) = start(env, 10);
        let impatient = consumer.within(Duration::from_millis(50));
        let (first, second) = tokio::join!(commit(&consumer, 10), commit(&impatient, 20));
        assert!(
            first.is_ok() && matches!(second, Err(ClientError::TimedOut { .. })),
            "{first:?}, {second:?}"
        );
        assert_eq!(broker.script().committed_offsets, [10]);
    });
}

#[test]
fn a_suspended_caller_does_not_block_later_commits() {
    sim::run(3, |env| async move {
        let (consumer, broker) = start(env, 1);
        let mut suspended = std::pin::pin!(commit(&consumer, 10));
        tokio::time::timeout(Duration::from_millis(15), &mut suspended).await.unwrap_err();
        commit(&consumer, 20).await.unwrap();
        assert_eq!(broker.script().committed_offsets, [10, 20]);
    });
}

#[test]
fn a_stale_commit_is_repeated_only_for_partitions_that_the_member_has_kept() {
    for (assignment_epoch, committed) in [(1, vec![10]), (2, vec![])] {
        sim::run(6, |env| async move {
            let (consumer, broker) = start(env, 0);
            broker.script().commit_errors.push_back(ErrorCode::StaleMemberEpoch);
            let shared = consumer.shared();
            let partition = TopicPartition::new("t", 0);
            let member =
                |generation| Some(Committer { member_id: "m".into(), generation, instance_id: None });
            consumer.assign(std::slice::from_ref(&partition)).unwrap();
            shared.state().partitions.get_mut(&partition).unwrap().assignment_epoch = Some(assignment_epoch);
            shared.set_membership(member(1));
            let heartbeat = async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                shared.set_membership(member(2));
            };
            let (outcome, ()) = tokio::join!(commit(&consumer, 10), heartbeat);
            assert_eq!(outcome.is_err(), committed.is_empty(), "{outcome:?}");
            assert_eq!(broker.script().committed_offsets, committed);
        });
    }
}

#[test]
fn periodic_commits_do_not_queue_up() {
    sim::run(4, |env| async move {
        let (consumer, broker) = start(env, 1);
        let partition = TopicPartition::new("t", 0);
        consumer.assign(std::slice::from_ref(&partition)).unwrap();
        consumer.seek(&partition, 5).unwrap();
        let periodic = || consumer.shared().commit_unless_busy();
        tokio::try_join!(periodic(), periodic(), periodic()).unwrap();
        assert_eq!(broker.script().committed_offsets, [5]);
    });
}

#[test]
fn a_periodic_commit_does_not_undo_an_explicit_one() {
    sim::run(5, |env| async move {
        let (consumer, broker) = start(env, 0);
        let partition = TopicPartition::new("t", 0);
        consumer.assign(std::slice::from_ref(&partition)).unwrap();
        consumer.seek(&partition, 5).unwrap();
        consumer.seek(&partition, 20).unwrap();
        consumer.commit().await.unwrap();
        consumer.shared().commit_unless_busy().await.unwrap();
        // A seek back is committed, even if an older commit ends after it.
        consumer.seek(&partition, 10).unwrap();
        commit(&consumer, 30).await.unwrap();
        consumer.shared().commit_unless_busy().await.unwrap();
        assert_eq!(broker.script().committed_offsets, [20, 20, 30, 10]);
    });
}
