//! The recovery of a metadata quorum that is lost for good.

use headwater_broker::{Recovery, RecoveryError};
use headwater_client::Admin;
use headwater_controller::MetadataImage;

use super::quorum::{admin, create, grow, wait_for_voters};
use super::*;

const CHANGE_MAX: Duration = Duration::from_secs(60);

/// Starts `count` nodes, of which the first three vote. Each has a replica with five records of partition 0.
async fn cluster_with_records(env: &SimEnv, count: usize) -> (Cluster, Admin) {
    let (cluster, admin) = grow(env, &vec![&[][..]; count]).await;
    create(&admin, TOPIC, count as i16).await.unwrap();
    let producer = cluster.producer(&env.new_machine());
    for _ in 0..5 {
        produce_soon(&producer, 0).await;
    }
    sleep(Duration::from_secs(2)).await;
    (cluster, admin)
}

async fn cut_power_of(cluster: &mut Cluster, indexes: &[usize]) {
    for index in indexes {
        cluster.cut_power(*index).await;
    }
}

async fn recover(cluster: &Cluster, index: usize) -> Result<(), RecoveryError> {
    let env = cluster.machines[index].env.clone();
    let recovery = async move { Recovery::open(env.into(), &BrokerConfig::new("/data")).await?.run().await };
    cluster.machines[index].env.spawn("recovers", recovery).await.unwrap()
}

/// Waits until these machines are in sync, and checks that a new record follows the first `count` ones.
async fn check_records(env: &SimEnv, cluster: &Cluster, indexes: &[usize], count: i64) {
    let isr = || cluster.broker(indexes[0]).metadata().topics.partition(TOPIC, 0).unwrap().isr.clone();
    let are_in_sync = async || indexes.iter().all(|index| isr().contains(&cluster.broker(*index).node_id()));
    until_within(CHANGE_MAX, "the replicas join the ISR", are_in_sync).await;
    assert_eq!(produce_soon(&cluster.producer(&env.new_machine()), 0).await, count);
}

#[test]
fn one_survivor_keeps_its_records_and_new_nodes_replace_the_lost_ones() {
    for survivor in 0..3 {
        sim::run(survivor as u64, |env| async move {
            let (mut cluster, _) = cluster_with_records(&env, 3).await;
            cut_power_of(&mut cluster, &[0, 1, 2]).await;
            let lost: Vec<usize> = (0..3).filter(|index| *index != survivor).collect();
            for index in &lost {
                cluster.machines[*index]
                    .env
                    .disk()
                    .with_patience(headwater_env::LONG_PATIENCE)
                    .remove_dir_all(Path::new("/data"))
                    .unwrap();
            }
            recover(&cluster, survivor).await.unwrap();
            assert!(
                matches!(recover(&cluster, survivor).await, Err(RecoveryError::NotLost(_))),
                "once is enough"
            );
            cluster.start(&[survivor]).await;
            cluster.start(&lost).await;
            check_records(&env, &cluster, &[0, 1, 2], 5).await;
            wait_for_voters(&admin(&env, &cluster), |voters| voters == [1, 2, 3]).await;
            cluster.cut_all_power().await;
            check_records(&env, &cluster, &[0, 1, 2], 6).await;
        });
    }
}

#[test]
fn other_survivors_join_whether_they_run_start_or_are_stopped() {
    sim::run(1, |env| async move {
        let (mut cluster, _) = cluster_with_records(&env, 6).await;
        // Node 6 keeps running, node 5 is started too early, and node 4 later.
        cut_power_of(&mut cluster, &[0, 1, 2, 3, 4]).await;
        let machine = cluster.machines[4].env.clone();
        let early = machine.spawn("starts", Broker::start(machine.clone().into(), cluster.config(4), None));
        sleep(Duration::from_secs(20)).await;
        recover(&cluster, 2).await.unwrap();
        cluster.start(&[2]).await;
        cluster.machines[4].broker =
            Some(timeout(CHANGE_MAX, early).await.expect("it joins").unwrap().unwrap());
        let failure = timeout(CHANGE_MAX, cluster.broker(5).failed()).await.expect("it stops");
        assert!(matches!(failure, BrokerFailure::Recovered(_)), "{failure}");
        cluster.kill(5).await;
        assert!(matches!(recover(&cluster, 3).await, Err(RecoveryError::AlreadyRecovered(_))));
        cluster.start(&[3, 5]).await;
        assert_eq!(cluster.node_ids([2, 3, 4, 5]), [3, 4, 5, 6]);
        check_records(&env, &cluster, &[2, 3, 4, 5], 5).await;
        wait_for_voters(&admin(&env, &cluster), |voters| voters.len() == 3 && voters[0] == 3).await;
    });
}

#[test]
fn a_recovery_that_is_a_mistake_is_rejected() {
    sim::run(1, |env| async move {
        let (mut cluster, admin) = cluster_with_records(&env, 4).await;
        assert!(matches!(recover(&cluster, 3).await, Err(RecoveryError::Lock(_))), "it runs");
        cluster.kill(3).await;
        assert!(matches!(recover(&cluster, 3).await, Err(RecoveryError::NotLost(4))));
        create(&admin, "later", 1).await.unwrap();
        cut_power_of(&mut cluster, &[0, 1]).await;
        assert!(matches!(recover(&cluster, 1).await, Err(RecoveryError::NotLost(2))), "it only has to start");
        assert!(matches!(recover(&cluster, 3).await, Err(RecoveryError::Outdated(3))));
        cluster.machines.push(Machine::new(&env));
        assert!(matches!(recover(&cluster, 4).await, Err(RecoveryError::NoMember(_))));
    });
}

/// Returns the counters whose values must never be used twice.
fn counters(image: &MetadataImage) -> [i64; 4] {
    let partition = image.topics.partition(TOPIC, 0).unwrap();
    let broker_epoch = image.brokers.iter().map(|broker| broker.epoch).max().unwrap();
    [image.next_producer_id, partition.leader_epoch.into(), partition.partition_epoch.into(), broker_epoch]
}

#[test]
fn lost_metadata_leads_neither_to_reused_ids_nor_to_deleted_records() {
    sim::run(1, |env| async move {
        let (mut cluster, admin) = cluster_with_records(&env, 4).await;
        cluster.kill(3).await;
        // Node 4 misses new epochs, producer ids and topics.
        for index in [0, 1, 2] {
            cluster.kill(index).await;
            cluster.start(&[index]).await;
            sleep(Duration::from_secs(5)).await;
            produce_soon(&cluster.producer(&env.new_machine()), 1).await;
        }
        create(&admin, "unknown", 3).await.unwrap();
        let lost = counters(&cluster.broker(0).metadata());
        cut_power_of(&mut cluster, &[0, 1, 2]).await;
        recover(&cluster, 3).await.unwrap();
        cluster.start(&[3]).await;
        let recovered = counters(&cluster.broker(3).metadata());
        assert!(recovered.iter().zip(lost).all(|(new, old)| *new > old + 1000), "{recovered:?} {lost:?}");
        cluster.start(&[0]).await;
        let folders = cluster.machines[0].env.disk().read_dir(Path::new("/data")).unwrap();
        assert_eq!(
            folders.iter().filter(|folder| folder.name.starts_with("unknown-")).count(),
            6,
            "{folders:?}"
        );
    });
}

#[test]
fn a_majority_of_old_voters_returns_without_splitting_the_cluster() {
    for is_cut_off in [false, true] {
        sim::run(1, |env| async move {
            let (mut cluster, _) = cluster_with_records(&env, 3).await;
            cut_power_of(&mut cluster, &[0, 1, 2]).await;
            recover(&cluster, 2).await.unwrap();
            cluster.start(&[2]).await;
            create(&admin(&env, &cluster), "recovered", 1).await.unwrap();
            if is_cut_off {
                cluster.isolate(&env, 2);
                cluster.start(&[0, 1]).await;
                sleep(Duration::from_secs(30)).await;
                for index in [0, 1] {
                    env.network().heal(cluster.machines[index].env.ip(), cluster.machines[2].env.ip());
                }
                for index in [0, 1] {
                    let failure =
                        timeout(CHANGE_MAX, cluster.broker(index).failed()).await.expect("it stops");
                    assert_eq!(failure, BrokerFailure::Recovered(3));
                }
                cut_power_of(&mut cluster, &[0, 1]).await;
            }
            cluster.start(&[0, 1]).await;
            assert!((0..3).all(|index| cluster.broker(index).partition_count("recovered").is_some()));
            check_records(&env, &cluster, &[0, 1, 2], 5).await;
        });
    }
}

#[test]
fn two_recoveries_of_the_same_quorum_end_in_one_cluster() {
    for seed in 0..4 {
        sim::run(seed, |env| async move {
            let (mut cluster, _) = cluster_with_records(&env, 3).await;
            cut_power_of(&mut cluster, &[0, 1, 2]).await;
            recover(&cluster, 1).await.unwrap();
            recover(&cluster, 2).await.unwrap();
            cluster.start(&[1]).await;
            create(&admin(&env, &cluster), "first", 1).await.unwrap();
            cluster.start(&[2]).await;
            assert!(cluster.broker(2).partition_count("first").is_some());
            check_records(&env, &cluster, &[1, 2], 5).await;
        });
    }
}

#[test]
fn a_node_that_was_removed_after_the_recovery_cannot_return() {
    sim::run(1, |env| async move {
        let (mut cluster, _) = cluster_with_records(&env, 3).await;
        cut_power_of(&mut cluster, &[0, 1, 2]).await;
        recover(&cluster, 2).await.unwrap();
        cluster.start(&[2]).await;
        admin(&env, &cluster).unregister_broker(1).await.unwrap();
        let machine = cluster.machines[0].env.clone();
        let start = machine.spawn("starts", Broker::start(machine.clone().into(), cluster.config(0), None));
        let error = timeout(CHANGE_MAX, start).await.expect("it does not hang").unwrap().err().unwrap();
        assert!(error.to_string().contains("was removed from the cluster"), "{error}");
    });
}

#[test]
fn the_power_can_fail_at_any_step_of_a_recovery_and_of_joining_it() {
    for seed in sim::seeds(6) {
        sim::run(seed, |env| async move {
            let operation = 1 + env.random_below(50);
            let (mut cluster, _) = cluster_with_records(&env, 3).await;
            cut_power_of(&mut cluster, &[0, 1, 2]).await;
            let machine = cluster.machines[2].env.clone();
            machine.disk().crash_at_op(operation);
            let owned = machine.clone();
            let recovery =
                async move { Recovery::open(owned.into(), &BrokerConfig::new("/data")).await?.run().await };
            drop(timeout(CHANGE_MAX, machine.spawn("recovers", recovery)).await);
            cluster.cut_power(2).await;
            cluster.machines[2].env.disk().crash_at_op(0);
            let again = recover(&cluster, 2).await;
            assert!(matches!(again, Ok(()) | Err(RecoveryError::NotLost(_))), "{again:?}");
            cluster.start(&[2]).await;

            let machine = cluster.machines[1].env.clone();
            machine.disk().crash_at_op(operation);
            let start =
                machine.spawn("starts", Broker::start(machine.clone().into(), cluster.config(1), None));
            drop(timeout(Duration::from_secs(10), start).await);
            cluster.cut_power(1).await;
            cluster.machines[1].env.disk().crash_at_op(0);
            cluster.start(&[1]).await;
            check_records(&env, &cluster, &[1, 2], 5).await;
        });
    }
}
