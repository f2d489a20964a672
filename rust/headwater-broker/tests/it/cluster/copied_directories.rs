//! A copy of a data directory that is started on another machine.

use super::*;
use crate::backup::Backup;

/// Adds a machine with a copy of a directory, and returns its index.
fn add_copy(env: &SimEnv, cluster: &mut Cluster, backup: &Backup) -> usize {
    let machine = Machine::new(env);
    backup.restore(&machine.env);
    cluster.machines.push(machine);
    cluster.machines.len() - 1
}

/// Starts a copy while `original` is paused for a while, and checks that only the copy ends.
async fn expect_rejection(
    env: &SimEnv,
    mut cluster: Cluster,
    original: usize,
    backup: &Backup,
    pause: Duration,
) {
    let before = cluster.broker(original).metadata();
    let copy = add_copy(env, &mut cluster, backup);
    let machine = cluster.machines[copy].env.clone();
    let starting =
        machine.spawn("starts a copy", Broker::start(machine.clone().into(), cluster.config(copy), None));
    cluster.machines[original].env.pause();
    sleep(pause).await;
    cluster.machines[original].env.resume();
    let error = starting.await.unwrap().err().expect("the copy is rejected").to_string();
    assert!(
        error.contains(&format!("is already running at {}", cluster.machines[original].env.ip())),
        "{error}"
    );

    sleep(Duration::from_secs(10)).await;
    let broker = cluster.broker(original);
    let after = cluster.broker(original).metadata();
    assert_eq!(broker.failure(), None);
    assert_eq!(after.brokers.get(broker.node_id()), before.brokers.get(broker.node_id()));
    assert!(!pause.is_zero() || after.index == before.index, "the copy has changed the metadata");
}

#[test]
fn the_running_node_wins_even_if_it_is_paused() {
    // The first node leads the quorum. Of two nodes, it is the only voter.
    for (count, original) in [(3, 0), (3, 2), (2, 0)] {
        for pause in [0, 3, 15].map(Duration::from_secs) {
            sim::run(1, |env| async move {
                let cluster = Cluster::of(&env, count).await;
                sleep(Duration::from_secs(1)).await;
                let backup = Backup::take(&cluster.machines[original].env, "/data").unwrap();
                expect_rejection(&env, cluster, original, &backup, pause).await;
            });
        }
    }
}

#[test]
fn the_running_node_wins_if_it_has_moved_since_the_copy_was_made() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        cluster.shut_down(2).await;
        let backup = Backup::take(&cluster.machines[2].env, "/data").unwrap();
        cluster.machines[2].listener.port += 1;
        cluster.start(&[2]).await;
        expect_rejection(&env, cluster, 2, &backup, Duration::ZERO).await;
    });
}

#[test]
fn a_node_that_has_ended_moves_without_waiting_for_its_session_to_expire() {
    for has_power in [true, false] {
        sim::run(1, |env| async move {
            let mut cluster = Cluster::with(&env, 3, &[("broker.session.timeout.ms", "60000")]).await;
            cluster.create_topic().await;
            if !has_power {
                cluster.isolate(&env, 2);
            }
            cluster.kill(2).await;
            let backup = Backup::take(&cluster.machines[2].env, "/data").unwrap();
            let moved = add_copy(&env, &mut cluster, &backup);
            if !has_power {
                env.network().cut_both(cluster.machines[moved].env.ip(), cluster.machines[2].env.ip());
            }
            let began = env.now();
            cluster.start(&[moved]).await;
            // Much less than the session, but enough for the requests to the old address to time out.
            assert!(env.now() - began < Duration::from_secs(15), "{has_power}: {:?}", env.now() - began);
            wait_for_full_isrs(&cluster).await;
        });
    }
}
