//! Group and transaction coordinators in a cluster.

use std::time::Duration;

use headwater_coordinator::partition_for;
use headwater_env::sim::{self, SimEnv, until_within};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use headwater_protocol::messages::delete_topics::DeleteTopicsRequest;
use headwater_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::cluster::{Cluster, TOPIC};
use crate::group_offsets::{ATTEMPTS_MAX, PAUSE, commit, committed, find_group};
use crate::support::*;
use crate::transactional::{Identity, committed_values, find, init};

/// Longer than any takeover by another broker.
const TAKEOVER_MAX: Duration = Duration::from_secs(20);
/// Longer than a replicated write, but shorter than any timeout.
const PROMPT: Duration = Duration::from_millis(500);

/// Starts a transactional producer at its coordinator.
async fn producer(client: &mut Client, env: &SimEnv, transactional_id: &str) -> Identity {
    for _ in 0..ATTEMPTS_MAX {
        let given = client.call(&init(transactional_id, 60_000), 5).await;
        if given.error_code == 0 {
            return Identity::of(env, transactional_id, &given);
        }
        sleep(PAUSE).await;
    }
    panic!("{transactional_id} gets no producer id");
}

async fn end(client: &mut Client, producer: &Identity) {
    let try_to_end = async || client.call(&producer.end(true), 4).await.error_code == 0;
    until_within(TAKEOVER_MAX, "the transaction ends", try_to_end).await;
}

fn commit_in_transaction(producer: &Identity, group: &str, offset: i64) -> TxnOffsetCommitRequest {
    let partition = TxnOffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
    TxnOffsetCommitRequest {
        transactional_id: producer.transactional_id.clone(),
        group_id: group.into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        topics: vec![TxnOffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..TxnOffsetCommitRequest::default()
    }
}

#[test]
fn a_transaction_commits_offsets_of_a_group_with_another_coordinator() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        let transactions = cluster.coordinator(0, &find("tx")).await;
        let groups = (transactions + 1) % 3;
        let group = cluster.group_at(groups).await;
        let mut client = cluster.client(transactions).await;
        let producer = producer(&mut client, &env, "tx").await;

        let request = AddOffsetsToTxnRequest {
            transactional_id: producer.transactional_id.clone(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            group_id: group.as_str().into(),
        };
        let added = timeout(PROMPT, client.call(&request, 4)).await.expect("an answer without delay");
        assert_eq!(ErrorCode::from_wire(added.error_code), ErrorCode::None);

        // After a change of leadership, producers may still ask the previous coordinator.
        for (index, expected) in [(transactions, ErrorCode::NotCoordinator), (groups, ErrorCode::None)] {
            let request = commit_in_transaction(&producer, &group, 7);
            let written = cluster.client(index).await.call(&request, 4).await;
            assert_eq!(ErrorCode::from_wire(written.topics[0].partitions[0].error_code), expected);
        }
        end(&mut client, &producer).await;
        assert_eq!(committed(&mut cluster.client(groups).await, &group).await, Ok(7));
    });
}

#[test]
fn a_transaction_ends_although_the_leader_of_a_partition_does_not_answer() {
    sim::run(1, |env| async move {
        // With four brokers, one of them can be silent without delaying writes to the transaction log.
        let cluster = Cluster::of(&env, 4).await;
        cluster.create_topic().await;
        let silent = cluster.wait_for_leader(0).await;
        cluster.coordinator(silent, &find("any")).await;
        let metadata = cluster.client(silent).await.call(&all_topics(), 12).await;
        let is_state = |name: Option<&str>| name == Some("__transaction_state");
        let state = metadata.topics.iter().find(|topic| is_state(topic.name.as_deref())).expect("the topic");
        let silent_id = cluster.broker(silent).node_id();
        let is_elsewhere = |id: &String| {
            let index = partition_for(id, state.partitions.len() as i32);
            let partition = state.partitions.iter().find(|partition| partition.partition_index == index);
            !partition.expect("a partition").replica_nodes.contains(&silent_id)
        };
        let id = (0..1_000).map(|number| format!("tx-{number}")).find(is_elsewhere).expect("an id");

        let coordinator = cluster.coordinator(silent, &find(&id)).await;
        let mut client = cluster.client(coordinator).await;
        let mut producer = producer(&mut client, &env, &id).await;
        let added = client.call(&producer.add(TOPIC, &[0]), 3).await;
        assert_eq!(added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code, 0);
        let request = producer.produce(TOPIC, 0, "value");
        let written = cluster.client(silent).await.call(&request, 11).await;
        assert_eq!(written.responses[0].partition_responses[0].error_code, 0);

        cluster.isolate(&env, silent);
        end(&mut client, &producer).await;
        let leads = |index: &usize| *index != silent && cluster.broker(*index).local_log(TOPIC, 0).is_some();
        let next = (0..4).find(leads).expect("another leader");
        assert_eq!(committed_values(&mut cluster.client(next).await, TOPIC, 0).await, ["value"]);
    });
}

/// One of the three brokers leads the metadata quorum, and does not lose its leadership when it is cut off.
#[test]
fn a_coordinator_that_is_cut_off_stops_before_another_one_takes_over() {
    for isolated in 0..3 {
        sim::run(isolated as u64, |env| async move {
            let cluster = Cluster::found(&env).await;
            cluster.create_topic().await;
            let group = cluster.group_at(isolated).await;
            let mut old = cluster.client(isolated).await;
            assert_eq!(commit(&mut old, &group, 5).await, ErrorCode::None);

            cluster.isolate(&env, isolated);
            let other = (isolated + 1) % 3;
            let taken_over = async {
                loop {
                    let next = cluster.coordinator(other, &find_group(&group)).await;
                    if next != isolated && committed(&mut cluster.client(next).await, &group).await == Ok(5) {
                        return next;
                    }
                    sleep(PAUSE).await;
                }
            };
            let next = timeout(TAKEOVER_MAX, taken_over).await.expect("another coordinator");
            assert_eq!(committed(&mut old, &group).await, Err(ErrorCode::NotCoordinator));
            let found = old.call(&find_group(&group), 3).await;
            assert_eq!(ErrorCode::from_wire(found.error_code), ErrorCode::CoordinatorNotAvailable);
            assert_eq!(commit(&mut cluster.client(next).await, &group, 6).await, ErrorCode::None);

            env.network().heal_all();
            let current = cluster.coordinator(isolated, &find_group(&group)).await;
            assert_eq!(committed(&mut cluster.client(current).await, &group).await, Ok(6));
        });
    }
}

#[test]
fn offsets_of_a_topic_deleted_without_its_coordinator_do_not_apply_to_a_new_topic() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        cluster.create_topic().await;
        let group = cluster.group_at(1).await;
        assert_eq!(commit(&mut cluster.client(1).await, &group, 5).await, ErrorCode::None);

        cluster.isolate(&env, 1);
        let delete = DeleteTopicsRequest {
            topic_names: vec![TOPIC.into()],
            timeout_ms: 5_000,
            ..DeleteTopicsRequest::default()
        };
        let deleted = cluster.client(0).await.call(&delete, 5).await;
        assert_eq!(ErrorCode::from_wire(deleted.responses[0].error_code), ErrorCode::None);
        create_topic(&mut cluster.client(0).await, TOPIC, 1, &[]).await;
        let taken_over = async {
            loop {
                let next = cluster.coordinator(0, &find_group(&group)).await;
                if next != 1
                    && let Ok(offset) = committed(&mut cluster.client(next).await, &group).await
                {
                    return offset;
                }
                sleep(PAUSE).await;
            }
        };
        assert_eq!(timeout(TAKEOVER_MAX, taken_over).await, Ok(-1));
    });
}
