//! Promotions, barriers, and the switch between two clusters.

use super::*;
use crate::transactional::{Identity, committed_values, find, init};

#[test]
fn a_promotion_reports_the_same_whenever_the_power_fails() {
    for seed in sim::seeds(4) {
        sim::run(seed, |env| async move {
            let mut target = Target::new(&env, 3, &[]).await;
            let copied = [
                at(0, record(&env, (0, 0), "copied")),
                at(1, in_transaction(&env, 2, "committed")),
                at(2, commit(&env, 2)),
                at(3, in_transaction(&env, 2, "open")),
                at(4, in_transaction(&env, 1, "open")),
            ];
            target.append(0, &copied).await;
            // Nothing but the cluster continues it.
            target.begin_promotion().await;
            target.fail(&env, 1 + seed % 4 * 40).await;
            target.produce(record(&env, (0, 0), "new")).await.unwrap();
            let aborted =
                [(2, 3), (1, 4)].map(|(producer_id, first_offset)| Aborted { producer_id, first_offset });
            assert_eq!(
                target.promote().await,
                Promotion { end: 5, barrier: 7, aborted_count: 2, aborted: aborted.into() }
            );

            // The next leader knows the new producer, and has forgotten the higher epochs of the copied ones.
            target.fail(&env, 100).await;
            target.produce(record(&env, (0, 0), "new")).await.unwrap();
            target.produce(record(&env, (2, 0), "newer")).await.unwrap();
            let visible = committed_values(&mut Client::memory(target.leader().await).await, TOPIC, 0).await;
            assert_eq!(visible, ["copied", "committed", "new", "newer"]);
            assert_eq!(target.finish().await[4..], ["8:new", "9:newer"]);
        });
    }
}

/// A snapshot has only the last batch of a producer, and recovery looks for the earlier ones in the log.
#[test]
fn recovery_does_not_look_for_retries_before_the_barrier() {
    sim::run(1, |env| async move {
        let mut target = Target::new(&env, 1, &[]).await;
        target.append(0, &[at(0, record(&env, (0, 2), "copied"))]).await;
        target.promote().await;
        target.produce(record(&env, (0, 0), "a")).await.unwrap();
        target.produce(record(&env, (0, 1), "b")).await.unwrap();
        let broker = target.cluster.broker(0).clone();
        target.cluster.machines[0]
            .env
            .spawn("stops", async move { broker.stop().await })
            .await
            .unwrap()
            .unwrap();
        target.restart().await;
        target.produce(record(&env, (0, 2), "c")).await.unwrap();
        assert_eq!(target.log().await.log_end(), 5);
        assert_eq!(
            code(target.produce(record(&env, (BARRIER_PRODUCER_ID, 0), "x")).await),
            ErrorCode::InvalidRecord
        );
    });
}

/// From the discussion of KIP-1279.
#[test]
fn a_barrier_survives_compaction_and_reaches_a_third_cluster() {
    sim::run(1, |env| async move {
        let configs = [
            ("cleanup.policy", "compact"),
            ("delete.retention.ms", "0"),
            ("segment.ms", "5000"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        let b = Target::new(&env, 1, &configs).await;
        let c = Target::new(&env, 3, &[]).await;
        b.append(0, &[at(0, record(&env, (0, 0), "of a"))]).await;
        b.promote().await;
        for (sequence, value) in (0..).zip(["of b", "replaced", "replaced", "x", "y"]) {
            b.produce(record(&env, (0, sequence), value)).await.unwrap();
            sleep(Duration::from_secs(20)).await;
        }
        let copied = b.batches(0).await;
        let barrier = BatchHeader::parse(&copied[1]).unwrap();
        assert_eq!((barrier.producer_id, barrier.record_count), (BARRIER_PRODUCER_ID, 1));
        c.append(0, &copied).await;
        assert_eq!(c.promote().await.barrier, 7);
        c.produce(record(&env, (0, 0), "of c")).await.unwrap();
        assert_eq!(c.finish().await, ["0:of a", "2:of b", "4:replaced", "5:x", "6:y", "8:of c"]);
    });
}

#[test]
fn a_barrier_that_an_unclean_election_loses_is_written_again() {
    sim::run(1, |env| async move {
        let mut target = Target::without_topic(&env, 3).await;
        let topic = new_topic(&[("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")]);
        target.mirror = target
            .admin
            .start_mirror(&NewTopic { replication_factor: Some(2), ..topic }, start())
            .await
            .unwrap();
        target.append(0, &[at(0, record(&env, (0, 0), "copied"))]).await;
        let leader = target.cluster.wait_for_leader(0).await;
        let replicas = target.leader().await.metadata().topics.partition(TOPIC, 0).unwrap().replicas.clone();
        let follows =
            |index: &usize| *index != leader && replicas.contains(&target.cluster.broker(*index).node_id());
        let follower = (0..3).find(follows).unwrap();
        target.cluster.kill(follower).await;
        target.promote().await;
        target.cluster.kill(leader).await;
        target.cluster.start(&[follower]).await;
        target.produce(record(&env, (0, 0), "new")).await.unwrap();
        assert_eq!(target.log().await.log_end(), 3);
    });
}

async fn begin(env: &SimEnv, client: &mut Client, id: &str) -> Identity {
    loop {
        client.call(&find(id), 3).await;
        let given = client.call(&init(id, 600_000), 4).await;
        if given.error_code == 0 {
            let producer = Identity::of(&env.clone().into(), id, &given);
            client.call(&producer.add(TOPIC, &[0]), 3).await;
            return producer;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn a_source_finishes_its_transactions_and_then_mirrors_its_target() {
    sim::run(1, |env| async move {
        let mut a = Target::without_topic(&env, 1).await;
        let b = Target::new(&env, 1, &[]).await;
        let mut client = Client::memory(a.cluster.broker(0)).await;
        create_topic(&mut client, TOPIC, PARTITIONS, &[]).await;
        let reversed = Start { reverses: true, ..start() };
        assert_eq!(
            code(a.admin.start_mirror(&new_topic(&[]), reversed.clone()).await),
            ErrorCode::TopicAlreadyExists
        );
        a.admin.make_read_only(TOPIC).await.unwrap();
        a.admin.make_writable(TOPIC).await.unwrap();

        let mut open = begin(&env, &mut client, "open").await;
        let early = begin(&env, &mut client, "early").await;
        let late = begin(&env, &mut client, "late").await;
        client.call(&open.produce(TOPIC, 0, "of a"), PRODUCE).await;
        assert_eq!(
            code(a.admin.within(Duration::from_secs(5)).make_read_only(TOPIC).await),
            ErrorCode::RequestTimedOut
        );
        assert_eq!(code(a.produce(batch(&["x"])).await), ErrorCode::PolicyViolation);
        assert_eq!(client.call(&open.end(true), 3).await.error_code, 0);
        assert_eq!(a.admin.make_read_only(TOPIC).await.unwrap(), [2, 0]);
        b.append(0, &a.batches(0).await).await;
        b.promote().await;
        b.produce(record(&env, (open.id, 0), "of b")).await.unwrap();

        // Transactions without records end, but take no offset.
        assert_eq!(client.call(&early.end(false), 3).await.error_code, 0);
        a.mirror = a.admin.start_mirror(&new_topic(&[]), reversed).await.unwrap();
        assert_eq!(client.call(&late.end(false), 3).await.error_code, 0);
        assert!(a.send(a.request(2, &b.batches(2).await)).await.unwrap().is_accepted);
        assert_eq!(a.promote().await.barrier, 4);
        assert_eq!(committed_values(&mut client, TOPIC, 0).await, ["of a", "of b"]);
    });
}
