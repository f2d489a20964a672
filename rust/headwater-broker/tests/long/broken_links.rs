//! Networks in which only some connections between the nodes work, or all are slow.

use tokio::time::timeout_at;

use super::quorum::quorum_leader;
use super::traffic::{changes, loaded, seconds, write_all, write_for};
use super::verdict::health;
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

/// Links that drop large packets. The nodes are counted from the leader of the quorum.
const NARROW_LINKS: [&[(usize, usize)]; 7] = [
    &[(0, 1), (1, 0), (0, 2), (2, 0)],
    &[(1, 0), (0, 1), (1, 2), (2, 1)],
    &[(0, 1), (0, 2)],
    &[(1, 0), (2, 0)],
    &[(1, 0)],
    &[(0, 1)],
    &[(1, 2), (2, 1)],
];

async fn write_large(producer: &Producer, partitions: &[i32], bytes: usize) {
    let topic = producer.topic(TOPIC).unwrap();
    let value = vec![0; bytes];
    let write = async |partition: &i32| {
        let record = ProduceRecord { value: Some(&value), partition: Some(*partition), ..Default::default() };
        producer.send(&topic, &record).await.unwrap().wait().await.unwrap();
    };
    join_all(partitions.iter().map(write)).await;
}

/// Checks that large writes to the partitions that the nodes `leaders` lead return, and do not stop again.
fn large_writes_return(links: &'static [(usize, usize)], bytes_max: usize, leaders: &'static [usize]) {
    sim::run(bytes_max as u64, |env| async move {
        let (cluster, producer) = loaded(&env, &[]).await;
        let leader = quorum_leader(&env, &cluster).await;
        let is_written = |partition: &i32| {
            leaders.iter().any(|node| cluster.leader(*partition) == Some((leader + node) % 3))
        };
        let partitions = Vec::from_iter((0..3).filter(is_written));
        let ip = |node: usize| cluster.machines[(leader + node) % 3].env.ip();
        links.iter().for_each(|(from, to)| env.network().drop_large_packets(ip(*from), ip(*to), bytes_max));
        let started = env.now();
        let case = format!("{links:?}, {bytes_max} bytes, leaders {leaders:?}");
        let writes = async {
            // Long enough for the return of the preferred leaders.
            while env.now() < started + Duration::from_secs(70) {
                let deadline = (started + Duration::from_secs(15)).max(env.now() + Duration::from_secs(3));
                let written = timeout_at(deadline, write_large(&producer, &partitions, bytes_max + 1)).await;
                assert!(written.is_ok(), "no writes after {:?} with {case}", env.now() - started);
                seconds(1).await;
            }
        };
        let status = async {
            for pause in [7, 10, 50] {
                seconds(pause).await;
                assert!(!health(&env, &cluster.addresses).await.reasons.is_empty(), "healthy with {case}");
            }
        };
        tokio::join!(writes, status);
        env.network().heal_all();
        seconds(25).await;
        wait_for_full_isrs(&cluster).await;
        assert_eq!(health(&env, &cluster.addresses).await.reasons, [""; 0], "{case}");
    });
}

#[test]
fn large_writes_return_when_links_drop_only_large_packets() {
    for (links, bytes_max) in NARROW_LINKS.into_iter().zip([8950, 1400, 60_000].into_iter().cycle()) {
        large_writes_return(links, bytes_max, &[0, 1, 2]);
    }
}

/// Only one link of the faulty node carries records at first.
#[test]
fn large_writes_to_one_partition_return() {
    large_writes_return(NARROW_LINKS[0], 8950, &[1]);
    large_writes_return(NARROW_LINKS[1], 8950, &[2]);
}

#[test]
#[ignore = "slow: `make test-slow` runs it"]
fn writes_return_after_every_fault_of_the_packet_size() {
    for bytes_max in [500, 1400, 4000, 8950, 60_000] {
        NARROW_LINKS.into_iter().for_each(|links| large_writes_return(links, bytes_max, &[0, 1, 2]));
        for leaders in [&[0], &[1], &[2]] {
            NARROW_LINKS[..2].iter().for_each(|links| large_writes_return(links, bytes_max, leaders));
        }
    }
}

/// No records are written, and the leader of the quorum cannot even commit that it is fenced.
#[test]
fn a_leader_whose_large_entries_are_dropped_hands_over() {
    sim::run(1, |env| async move {
        let (cluster, producer) = loaded(&env, &[]).await;
        let leader = quorum_leader(&env, &cluster).await;
        let ip = |node: usize| cluster.machines[(leader + node) % 3].env.ip();
        [1, 2].into_iter().for_each(|node| env.network().drop_large_packets(ip(0), ip(node), 1400));
        let mut client = cluster.client((leader + 1) % 3).await;
        let created = client.call(&topic_request("wide", 50, &[]), 7).await;
        assert_eq!(created.topics[0].error_code, 0);
        assert_ne!(quorum_leader(&env, &cluster).await, leader);
        timeout(Duration::from_secs(5), write_large(&producer, &[0, 1, 2], 3000)).await.expect("writes");
    });
}

#[test]
fn a_slow_link_with_large_batches_demotes_no_node() {
    // With 1 Mbit/s, one response takes much longer than a stall.
    for bytes_per_second in [1_250_000, 125_000] {
        sim::run(1, |env| async move {
            let (cluster, producer) = loaded(&env, &[]).await;
            let before = cluster.broker(0).metadata().index;
            for machine in &cluster.machines {
                env.network().set_delay(machine.env.ip(), Duration::from_millis(75));
                env.network().set_bandwidth(machine.env.ip(), bytes_per_second);
            }
            let started = env.now();
            while env.now() < started + Duration::from_secs(40) {
                let written = write_large(&producer, &[0, 1, 2], 900_000);
                timeout(Duration::from_secs(25), written).await.expect("progress");
            }
            assert_eq!(cluster.broker(0).metadata().index, before, "{bytes_per_second} bytes per second");
            assert!((0..3).all(|index| cluster.broker(index).problems().is_empty()));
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
