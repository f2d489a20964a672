//! Networks in which only some connections between the nodes work, or all are slow.

use super::health::health;
use super::unfit_nodes::{changes, loaded, quorum_leader, seconds, write_all, write_for};
use super::*;

/// Blocks connections between the nodes, counted from the leader of the quorum, and checks that writes return.
/// Bit `3 * from + to` of `blocked` stands for those that `from` opens to `to`.
fn writes_return(blocked: u32) {
    sim::run(blocked.into(), |env| async move {
        let (cluster, producer) = loaded(&env, &[]).await;
        let leader = quorum_leader(&env, &cluster).await;
        let ip = |node: u32| cluster.machines[(leader + node as usize) % 3].env.ip();
        for link in (0..9).filter(|link| blocked & (1 << link) != 0) {
            env.network().block_connections(ip(link / 3), ip(link % 3));
        }
        let writes = async {
            // A write can succeed before the nodes notice the fault.
            write_for(&env, &producer, 13).await;
        };
        timeout(Duration::from_secs(15), writes)
            .await
            .unwrap_or_else(|_| panic!("no writes with {blocked:09b}"));
        let end = env.now() + Duration::from_secs(40);
        while env.now() < end {
            assert!(write_all(&env, &producer).await < Duration::from_secs(3), "a pause with {blocked:09b}");
            seconds(1).await;
        }
        assert!(!health(&env, &cluster.addresses).await.reasons.is_empty(), "healthy with {blocked:09b}");
        env.network().heal_all();
        seconds(15).await;
        wait_for_full_isrs(&cluster).await;
        assert_eq!(health(&env, &cluster.addresses).await.reasons, [""; 0], "{blocked:09b}");
    });
}

#[test]
fn a_leader_that_hears_from_no_majority_hands_over() {
    writes_return(0b001_001_000);
}

#[test]
fn writes_return_when_one_node_cannot_connect_to_another() {
    [0b000_100_000, 0b000_000_010, 0b000_001_000].into_iter().for_each(writes_return);
}

#[test]
#[ignore = "slow: `make test-slow` runs it"]
fn writes_return_after_every_fault_that_leaves_a_majority_connected() {
    let is_linked = |blocked: u32, (one, other): (u32, u32)| {
        blocked & (1 << (3 * one + other) | 1 << (3 * other + one)) == 0
    };
    let faults = (1..1 << 9).filter(|blocked| blocked & 0b100_010_001 == 0);
    faults
        .filter(|blocked| [(0, 1), (0, 2), (1, 2)].into_iter().any(|pair| is_linked(*blocked, pair)))
        .for_each(writes_return);
}

/// Pairs of nodes are counted from the leader of the quorum.
#[test]
fn large_writes_return_when_links_drop_only_large_packets() {
    let faults: [&[(usize, usize)]; 4] =
        [&[(0, 1), (1, 0), (0, 2), (2, 0)], &[(0, 1), (0, 2)], &[(1, 0)], &[(1, 2), (2, 1)]];
    for (seed, links) in (0..).zip(faults) {
        sim::run(seed, |env| async move {
            let (cluster, producer) = loaded(&env, &[]).await;
            let leader = quorum_leader(&env, &cluster).await;
            let ip = |node: usize| cluster.machines[(leader + node) % 3].env.ip();
            links.iter().for_each(|(from, to)| env.network().drop_large_packets(ip(*from), ip(*to)));
            let topic = producer.topic(TOPIC).unwrap();
            let write = async |partition| {
                let record = ProduceRecord {
                    value: Some(&[0; 3000]),
                    partition: Some(partition),
                    ..Default::default()
                };
                producer.send(&topic, &record).await.unwrap().wait().await.unwrap();
            };
            let started = env.now();
            while env.now() < started + Duration::from_secs(45) {
                let deadline = (started + Duration::from_secs(15)).max(env.now() + Duration::from_secs(3));
                let written =
                    tokio::time::timeout_at(deadline, futures_util::future::join_all((0..3).map(write)))
                        .await;
                assert!(written.is_ok(), "no writes after {:?} with {links:?}", env.now() - started);
                seconds(1).await;
            }
            assert!(!health(&env, &cluster.addresses).await.reasons.is_empty(), "healthy with {links:?}");
            env.network().heal_all();
            seconds(15).await;
            wait_for_full_isrs(&cluster).await;
        });
    }
}

#[test]
fn a_round_trip_of_300_ms_causes_no_election() {
    sim::run(1, |env| async move {
        let (cluster, producer) = loaded(&env, &[]).await;
        let before = changes(cluster.broker(0));
        for machine in &cluster.machines {
            env.network().set_delay(machine.env.ip(), Duration::from_millis(75));
        }
        let leader = quorum_leader(&env, &cluster).await;
        for _ in 0..100 {
            assert!(write_all(&env, &producer).await < Duration::from_millis(1500));
        }
        assert_eq!((changes(cluster.broker(0)), quorum_leader(&env, &cluster).await), (before, leader));
    });
}

/// The others have not reached the node while it was away, but its links were never broken.
#[test]
fn the_return_of_a_node_demotes_no_node() {
    #[derive(Clone, Copy, Debug)]
    enum Fault {
        Kill,
        PowerCut,
        Pause,
    }
    for seed in sim::seeds(2) {
        sim::run(seed, |env| async move {
            let (mut cluster, _producer) = loaded(&env, &[]).await;
            let faults = [Fault::Kill, Fault::PowerCut, Fault::Pause].into_iter();
            for (fault, hits_follower) in faults.flat_map(|fault| [(fault, false), (fault, true)]) {
                let index = (quorum_leader(&env, &cluster).await + usize::from(hits_follower)) % 3;
                let absence = Duration::from_millis(env.random_below(10_000));
                match fault {
                    Fault::Kill => cluster.kill(index).await,
                    Fault::PowerCut => cluster.cut_power(index).await,
                    Fault::Pause => cluster.machines[index].env.pause(),
                }
                sleep(absence).await;
                match fault {
                    Fault::Kill | Fault::PowerCut => cluster.start(&[index]).await,
                    Fault::Pause => cluster.machines[index].env.resume(),
                }
                seconds(6).await;
                let image = cluster.broker((index + 1) % 3).metadata();
                assert_eq!(image.brokers.demoted(), [], "{fault:?} of machine {index} for {absence:?}");
                wait_for_full_isrs(&cluster).await;
            }
        });
    }
}
