//! Our producer and consumer while a broker does not respond but keeps its connections open.

use headwater_client::{Consumer, RebalanceKind};
use headwater_protocol::Str;
use headwater_protocol::messages::find_coordinator::FindCoordinatorRequest;

use super::quorum::quorum_leader;
use super::traffic::{GROUP, changes, loaded, new_consumer, poll, seconds, send, write_all};
use super::*;

/// Enough for an election in the metadata quorum and the end of the broker's session, but less than
/// `request.timeout.ms`.
const TAKEOVER_MAX: Duration = Duration::from_secs(25);

fn consumer(cluster: &Cluster, env: &SimEnv) -> Consumer {
    let consumer = new_consumer(&cluster.addresses, env);
    consumer.subscribe(&[TOPIC]).unwrap();
    consumer
}

/// Waits until the group has a coordinator and returns its machine.
async fn coordinator(cluster: &Cluster) -> usize {
    let find = FindCoordinatorRequest { key: Str::from_static(GROUP), ..Default::default() };
    loop {
        let node_id = Client::memory(cluster.broker(0)).await.call(&find, 3).await.node_id;
        if let Some(index) = (0..3).find(|index| cluster.broker(*index).node_id() == node_id) {
            return index;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Checks that clients soon use a new leader after `fault` has silenced the machine of the current one.
fn clients_move_to_a_new_leader(fault: fn(&SimEnv, &Cluster, usize)) {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let cluster = Cluster::found(&env).await;
            cluster.create_topic().await;
            let client = env.new_machine();
            let producer = cluster.producer(&client);
            let consumer = consumer(&cluster, &client);
            send(&producer, 0).await;
            while poll(&consumer).await.0 == 0 {}

            let leader = cluster.wait_for_leader(0).await;
            fault(&env, &cluster, leader);
            let began = env.now();
            send(&producer, 0).await;
            let sent = env.now() - began;
            while poll(&consumer).await.0 == 0 {}
            let received = env.now() - began;
            assert!(sent < TAKEOVER_MAX && received < TAKEOVER_MAX, "{sent:?}, {received:?}");
            cluster.machines[leader].env.resume();
        });
    }
}

#[test]
fn clients_move_to_the_new_leader_while_the_former_one_is_paused() {
    clients_move_to_a_new_leader(|_, cluster, leader| cluster.machines[leader].env.pause());
}

/// Clients can still reach the former leader, but it no longer reaches the other nodes.
#[test]
fn clients_move_to_the_new_leader_while_the_former_one_is_isolated() {
    clients_move_to_a_new_leader(|env, cluster, leader| cluster.isolate(env, leader));
}

#[test]
fn a_consumer_keeps_its_partitions_when_the_coordinator_loses_power() {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let mut cluster = Cluster::found(&env).await;
            cluster.create_topic().await;
            let consumer = consumer(&cluster, &env.new_machine());
            while poll(&consumer).await.1 != [RebalanceKind::Assigned] {}
            let membership = consumer.group_membership();

            let failed = coordinator(&cluster).await;
            cluster.cut_power(failed).await;

            let began = env.now();
            while env.now() - began < Duration::from_secs(120) {
                assert_eq!(poll(&consumer).await.1, []);
            }
            assert_eq!(consumer.group_membership(), membership);
        });
    }
}

#[test]
fn a_new_consumer_joins_elsewhere_when_its_coordinator_is_paused() {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let cluster = Cluster::found(&env).await;
            cluster.create_topic().await;
            let paused = coordinator(&cluster).await;
            let consumer = consumer(&cluster, &env.new_machine());
            let began = env.now();
            // The first join of a group waits three seconds for other members.
            while env.now() - began < Duration::from_secs(1) {
                assert_eq!(poll(&consumer).await.1, []);
            }
            cluster.machines[paused].env.pause();
            while poll(&consumer).await.1 != [RebalanceKind::Assigned] {}
            // A join may take more than `max.poll.interval.ms`, five minutes.
            assert!(env.now() - began < Duration::from_secs(60), "{:?}", env.now() - began);
            cluster.machines[paused].env.resume();
        });
    }
}

#[test]
fn a_dead_broker_is_fenced_early_although_the_first_probe_gets_no_answer() {
    sim::run(1, |env| async move {
        let mut cluster = Cluster::found(&env).await;
        sleep(Duration::from_secs(5)).await;
        let controller_id =
            Client::memory(cluster.broker(0)).await.call(&all_topics(), 12).await.controller_id;
        let leader = (0..3).find(|index| cluster.broker(*index).node_id() == controller_id).unwrap();
        let dead = (leader + 1) % 3;
        let node_id = cluster.broker(dead).node_id();
        env.network().cut(cluster.machines[leader].env.ip(), cluster.machines[dead].env.ip());
        cluster.kill(dead).await;
        sleep(Duration::from_secs(1)).await;
        env.network().heal_all();
        // Less than the rest of the session.
        sleep(Duration::from_secs(4)).await;
        assert!(!cluster.broker(leader).metadata().brokers.is_unfenced(node_id));
    });
}

#[test]
fn writes_return_within_five_seconds_after_a_node_hangs() {
    for seed in sim::seeds(4) {
        for hits_follower in [false, true] {
            sim::run(seed, |env| async move {
                let (cluster, producer) = loaded(&env, &[]).await;
                let hung = (quorum_leader(&env, &cluster).await + usize::from(hits_follower)) % 3;
                sleep(Duration::from_millis(env.random_below(1000))).await;
                cluster.machines[hung].env.pause();
                let taken = write_all(&env, &producer).await;
                assert!(taken < Duration::from_secs(5), "{taken:?}, follower: {hits_follower}");
                let image = cluster.broker((hung + 1) % 3).metadata();
                assert_eq!(image.brokers.unfenced().count(), 3);
                cluster.machines[hung].env.resume();
                wait_for_full_isrs(&cluster).await;
            });
        }
    }
}

/// A machine that is overloaded runs each node only now and then.
#[test]
fn short_pauses_on_slow_links_change_nothing() {
    for seed in sim::seeds(2) {
        sim::run(seed, |env| async move {
            let (cluster, _producer) = loaded(&env, &[]).await;
            let before = changes(cluster.broker(0));
            let stutter = async |machine: &Machine| {
                env.network().set_delay(machine.env.ip(), Duration::from_millis(75));
                for _ in 0..50 {
                    machine.env.pause();
                    sleep(Duration::from_millis(env.random_below(1500))).await;
                    machine.env.resume();
                    sleep(Duration::from_millis(100 + env.random_below(1000))).await;
                }
            };
            join_all(cluster.machines.iter().map(stutter)).await;
            assert_eq!(changes(cluster.broker(0)), before);
        });
    }
}

#[test]
fn a_pause_of_all_nodes_or_of_a_majority_changes_nothing() {
    for (seed, pause) in [(1, 5), (2, 12), (3, 60), (4, 600)] {
        for first in [0, 1] {
            sim::run(seed, |env| async move {
                let (cluster, producer) = loaded(&env, &[]).await;
                let leader = quorum_leader(&env, &cluster).await;
                let before = changes(cluster.broker(0));
                let paused = || (first..3).map(|node| &cluster.machines[(leader + node) % 3].env);
                paused().for_each(SimEnv::pause);
                seconds(pause).await;
                for machine in paused() {
                    machine.resume();
                    sleep(Duration::from_millis(100)).await;
                }
                seconds(10).await;
                write_all(&env, &producer).await;
                assert_eq!(changes(cluster.broker(0)), before, "{} nodes for {pause} s", 3 - first);
            });
        }
    }
}

#[test]
fn followers_that_were_paused_with_their_leader_stay_in_sync() {
    sim::run(1, |env| async move {
        let (cluster, producer) = loaded(&env, &[]).await;
        let before = changes(cluster.broker(0));
        cluster
            .machines
            .iter()
            .for_each(|machine| env.network().set_delay(machine.env.ip(), Duration::from_millis(50)));
        let pause = async {
            // The leaders have the records by now, and the followers do not.
            sleep(Duration::from_millis(100)).await;
            cluster.machines.iter().for_each(|machine| machine.env.pause());
            seconds(40).await;
            cluster.machines.iter().for_each(|machine| machine.env.resume());
        };
        tokio::join!(write_all(&env, &producer), pause);
        seconds(10).await;
        assert_eq!(changes(cluster.broker(0)), before);
    });
}

#[test]
fn a_consumer_that_was_paused_with_its_coordinator_keeps_its_partitions() {
    sim::run(1, |env| async move {
        let cluster = Cluster::of(&env, 1).await;
        create_topic(&mut cluster.client(0).await, TOPIC, 1, &[]).await;
        let consumer = consumer(&cluster, &env.new_machine());
        while poll(&consumer).await.1 != [RebalanceKind::Assigned] {}
        let membership = consumer.group_membership();
        cluster.machines[0].env.pause();
        seconds(100).await;
        cluster.machines[0].env.resume();
        for _ in 0..200 {
            poll(&consumer).await;
        }
        assert_eq!(consumer.group_membership(), membership);
    });
}
