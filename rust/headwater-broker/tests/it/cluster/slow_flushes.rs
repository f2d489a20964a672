//! Followers with slow disks fetch while they flush, and count only for what they have flushed.

use std::collections::BTreeSet;

use bytes::Bytes;
use headwater_env::sim::Traffic;
use headwater_log::Log;
use headwater_protocol::ApiKey;
use headwater_protocol::frame::decode_request;
use headwater_protocol::messages::peer::PeerRequest;

use super::*;

const FLUSH_TIME: Duration = Duration::from_millis(10);

/// A cluster with one partition, whose followers have noticed that their disks are slow.
struct Slow {
    cluster: Cluster,
    leader: usize,
    followers: [usize; 2],
    client: Client,
}

impl Slow {
    async fn start(env: &SimEnv) -> Slow {
        Slow::with_flush_time(env, FLUSH_TIME).await
    }

    async fn with_flush_time(env: &SimEnv, flush_time: Duration) -> Slow {
        let cluster = Cluster::found(env).await;
        cluster.create_topic_with(1).await;
        produce_soon(&cluster.producer(&env.new_machine()), 0).await;
        wait_for_full_isrs(&cluster).await;
        let leader = cluster.wait_for_leader(0).await;
        let followers = [(leader + 1) % 3, (leader + 2) % 3];
        followers.iter().for_each(|index| cluster.machines[*index].env.set_disk_delay(flush_time));
        let mut client = Client::memory(cluster.broker(leader)).await;
        for _ in 0..10 {
            produce_ok(&mut client, TOPIC, 0, batch(&["a"])).await;
        }
        Slow { cluster, leader, followers, client }
    }

    fn log(&self, index: usize) -> Log {
        let mut logs = self.cluster.broker(index).replicas().into_iter().map(|replica| replica.log);
        logs.find(|log| &*log.identity().topic == TOPIC).unwrap()
    }

    /// Writes a record, and only waits for the leader.
    async fn append(&mut self, value: &str) {
        self.client.call(&produce_request(TOPIC, 0, batch(&[value]), 1), 12).await;
    }
}

#[test]
fn a_follower_receives_a_limited_amount_during_a_flush_and_does_not_count_for_it() {
    sim::run(1, |env| async move {
        let mut slow = Slow::start(&env).await;
        let leader = slow.log(slow.leader);
        let follower = slow.log(slow.followers[0]);
        let machine = slow.cluster.machines[slow.followers[0]].env.clone();
        let committed = leader.high_watermark();
        machine.set_disk_hangs(true);
        let value = "x".repeat(1_000_000);
        for _ in 0..12 {
            slow.append(&value).await;
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(follower.log_end(), committed + 9, "the ninth record exceeds 8 MiB");
        assert_eq!((follower.flushed(), leader.high_watermark()), (committed, committed));
        machine.set_disk_hangs(false);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(leader.high_watermark(), committed + 12);
    });
}

#[test]
fn a_fetcher_waits_only_once_for_a_flush_that_is_stuck() {
    sim::run(1, |env| async move {
        // After a fast flush, the fetcher waits for the next one.
        let mut slow = Slow::with_flush_time(&env, Duration::ZERO).await;
        let follower = slow.log(slow.followers[0]);
        let machine = slow.cluster.machines[slow.followers[0]].env.clone();
        let committed = slow.log(slow.leader).high_watermark();
        machine.set_disk_hangs(true);
        for _ in 0..3 {
            slow.append("a").await;
            sleep(Duration::from_millis(1200)).await;
        }
        assert_eq!(follower.log_end(), committed + 1, "each further response would delay other partitions");
        machine.set_disk_hangs(false);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(follower.flushed(), committed + 3);
    });
}

#[test]
fn a_flush_is_reported_while_the_next_fetch_waits() {
    sim::run(1, |env| async move {
        let mut slow = Slow::start(&env).await;
        let mut latencies = Vec::new();
        for _ in 0..21 {
            let began = env.now();
            produce_ok(&mut slow.client, TOPIC, 0, batch(&["a"])).await;
            latencies.push(env.now() - began);
        }
        latencies.sort();
        assert!(latencies[0] >= FLUSH_TIME && latencies[10] < FLUSH_TIME * 3, "{latencies:?}");
    });
}

#[test]
fn records_are_committed_under_steady_load_although_no_flush_report_arrives() {
    const HELLO: i8 = 2;
    const FLUSHED: i8 = 24;
    sim::run(1, |env| async move {
        let mut slow = Slow::start(&env).await;
        let leader = slow.log(slow.leader);
        // Break the connections for reports, and every new one. The connections for fetches keep working.
        let mut broken = BTreeSet::new();
        env.network().observe(move |route, traffic| match traffic {
            Traffic::Request(frame) if matches!(kind_of_peer_request(frame), Some(HELLO | FLUSHED)) => {
                broken.insert(route.id);
            }
            Traffic::Response(frame) if broken.contains(&route.id) => frame.clear(),
            _ => {}
        });
        for _ in 0..1000 {
            slow.append("a").await;
            sleep(Duration::from_millis(3)).await;
            let uncommitted = leader.log_end() - leader.high_watermark();
            assert!(uncommitted < 100, "{uncommitted} records are not committed");
        }
    });
}

fn kind_of_peer_request(frame: &[Bytes]) -> Option<i8> {
    let frame = Bytes::from(frame.concat());
    if !frame.starts_with(&(ApiKey::Peer as i16).to_be_bytes()) {
        return None;
    }
    let (_, request) = decode_request::<PeerRequest>(frame).unwrap();
    Some(request.kind)
}

#[test]
fn a_failed_sync_of_a_follower_commits_nothing() {
    sim::run(1, |env| async move {
        let mut slow = Slow::start(&env).await;
        let leader = slow.log(slow.leader);
        let follower = slow.log(slow.followers[0]);
        let committed = leader.high_watermark();
        let failing = slow.followers[0];
        let node_id = slow.cluster.broker(slow.followers[0]).node_id();
        // Only this sync fails, and later ones would succeed.
        slow.cluster.machines[failing]
            .env
            .disk()
            .fail(Fault::new(Operation::Sync, ErrorKind::Other).on(".journal"));
        loop {
            slow.append("a").await;
            sleep(Duration::from_millis(3)).await;
            let image = slow.cluster.broker(slow.leader).metadata();
            if !image.topics.partition(TOPIC, 0).unwrap().isr.contains(&node_id) {
                break;
            }
            assert_eq!(leader.high_watermark(), committed);
        }
        assert_eq!(follower.flushed(), committed);
    });
}

#[test]
fn every_replica_has_the_committed_records_after_a_power_failure_under_load() {
    for seed in sim::seeds(4) {
        sim::run(seed, |env| async move {
            let mut slow = Slow::start(&env).await;
            let leader = slow.log(slow.leader);
            for _ in 0..20 + env.random_below(20) {
                slow.append("a").await;
                sleep(Duration::from_millis(env.random_below(5))).await;
            }
            let committed = leader.high_watermark();
            assert!(committed > 11, "nothing was committed under load");
            drop(leader);
            for index in [slow.followers[0], slow.followers[1], slow.leader] {
                slow.cluster.cut_power(index).await;
            }
            for machine in &slow.cluster.machines {
                let directory = ReadOnlyDir::open(machine.env.clone().into(), Path::new("/data")).unwrap();
                let log_end = directory.open_log(&TopicPartition::new(TOPIC, 0)).unwrap().progress().log_end;
                assert!(log_end >= committed, "seed {seed}: {log_end} of {committed} records are left");
            }
        });
    }
}
