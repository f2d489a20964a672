//! Replicas that are behind: they are throttled, miss no deletion, and delay no markers of other partitions.

use headwater_protocol::messages::create_topics::CreatableReplicaAssignment;
use headwater_protocol::messages::peer::PeerRequest;
use headwater_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};

use super::*;
use crate::backup::Backup;

/// Creates a topic with one partition on these machines, and returns a connection to its leader.
async fn create_on(cluster: &Cluster, topic: &str, indexes: &[usize], configs: &[(&str, &str)]) -> Client {
    let broker_ids = indexes.iter().map(|index| cluster.broker(*index).node_id()).collect();
    let mut request = topic_request(topic, -1, configs);
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments = vec![CreatableReplicaAssignment { partition_index: 0, broker_ids }];
    let mut client = Client::memory(cluster.broker(indexes[0])).await;
    assert_eq!(client.call(&request, 7).await.topics[0].error_code, 0);
    client
}

async fn wait_for_isr(cluster: &Cluster, index: usize, count: usize) {
    while cluster.broker(index).metadata().topics.partition(TOPIC, 0).unwrap().isr.len() != count {
        sleep(Duration::from_millis(50)).await;
    }
}

#[test]
fn a_throttle_slows_down_a_new_replica_but_not_the_isr() {
    const RATES: &[(&str, &str)] =
        &[("leader.replication.throttled.rate", "100000"), ("follower.replication.throttled.rate", "100000")];
    let cases = [
        ("leader.replication.throttled.replicas", Some(0), 15..25),
        ("follower.replication.throttled.replicas", Some(2), 15..25),
        ("follower.replication.throttled.replicas", None, 15..25),
        // Neither the leader nor the new replica is listed.
        ("leader.replication.throttled.replicas", Some(1), 0..3),
    ];
    for (setting, listed, expected_seconds) in cases {
        sim::run(1, |env| async move {
            let cluster = Cluster::with(&env, 3, RATES).await;
            let replicas =
                listed.map_or("*".to_owned(), |index| format!("0:{}", cluster.broker(index).node_id()));
            let mut client = create_on(&cluster, TOPIC, &[0, 1], &[(setting, &replicas)]).await;
            let value = "x".repeat(10_000);
            let began = env.now();
            for _ in 0..20 {
                produce_ok(&mut client, TOPIC, 0, batch(&[&*value; 10])).await;
            }
            assert!(env.now() - began < Duration::from_secs(10), "{setting}: the ISR is throttled");

            let began = env.now();
            assert_eq!(cluster.reassign(0, Some(cluster.node_ids([0, 1, 2]))).await, ErrorCode::None);
            wait_for_isr(&cluster, 0, 3).await;
            let seconds = (env.now() - began).as_secs();
            assert!(expected_seconds.contains(&seconds), "{setting}={replicas}: {seconds} s for 2 MB");
            assert_eq!(cluster.broker(0).metadata().brokers.demoted(), [], "a throttle is no broken link");
        });
    }
}

async fn write(producer: &Producer, key: &str, value: Option<&str>) {
    let key = Some(key.as_bytes());
    let value = value.map(str::as_bytes);
    let record = ProduceRecord { key, value, ..ProduceRecord::default() };
    producer.send(&producer.topic(TOPIC).unwrap(), &record).await.unwrap().wait().await.unwrap();
}

/// Writes other records for long enough that segments are compacted several times.
async fn keep_compacting(producer: &Producer) {
    for _ in 0..20 {
        write(producer, "filler", Some("filler")).await;
        sleep(Duration::from_millis(300)).await;
    }
}

/// Returns the values in the replica of a broker, except the fillers. That of a tombstone is empty.
fn values_at(cluster: &Cluster, index: usize) -> Vec<String> {
    let log = cluster.broker(index).replicas().remove(0).log;
    let mut found = Vec::new();
    let mut next = 0;
    while next < log.log_end() {
        let mut bytes = Vec::new();
        log.read(next, 1 << 20, true, Isolation::LogEnd).unwrap().read_into(&mut bytes).unwrap();
        found.extend(decode(&bytes).into_iter().map(|(_, value)| value).filter(|value| value != "filler"));
        next = batches(&bytes).last().unwrap().unwrap().header().next_offset();
    }
    found
}

/// Starts a cluster with a compacted topic that has a value for `key`.
async fn compacted_topic(env: &SimEnv) -> (Cluster, Producer) {
    let cluster = Cluster::with(env, 3, &[("log.cleaner.backoff.ms", "200")]).await;
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "100"),
        ("delete.retention.ms", "100"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    create_on(&cluster, TOPIC, &[0, 1, 2], &configs).await;
    let producer = cluster.producer(&env.new_machine());
    write(&producer, "key", Some("deleted")).await;
    (cluster, producer)
}

#[test]
fn tombstones_stay_until_every_replica_has_them() {
    sim::run(1, |env| async move {
        let (mut cluster, producer) = compacted_topic(&env).await;
        cluster.kill(2).await;
        write(&producer, "key", None).await;
        keep_compacting(&producer).await;
        // The follower, too: it may be the leader when the third replica returns.
        assert_eq!([values_at(&cluster, 0), values_at(&cluster, 1)], [[""], [""]]);

        cluster.start(&[2]).await;
        wait_for_isr(&cluster, 0, 3).await;
        keep_compacting(&producer).await;
        for index in 0..3 {
            assert_eq!(values_at(&cluster, index), [""; 0], "broker {index}");
        }
    });
}

#[test]
fn a_restored_replica_does_not_bring_deleted_keys_back() {
    sim::run(1, |env| async move {
        let (mut cluster, producer) = compacted_topic(&env).await;
        write(&producer, "other", Some("kept")).await;
        cluster.shut_down(2).await;
        let backup = Backup::take(&cluster.machines[2].env, "/data").unwrap();
        cluster.start(&[2]).await;
        write(&producer, "key", None).await;
        keep_compacting(&producer).await;
        assert_eq!(values_at(&cluster, 0), ["kept"]);

        for index in 0..3 {
            cluster.kill(index).await;
        }
        backup.restore(&cluster.machines[2].env);
        cluster.start(&[0, 1, 2]).await;
        keep_compacting(&producer).await;
        wait_for_isr(&cluster, 0, 3).await;
        assert_eq!(values_at(&cluster, 2), ["kept"]);
    });
}

#[test]
fn a_marker_that_cannot_be_committed_does_not_delay_others() {
    sim::run(1, |env| async move {
        let cluster = Cluster::found(&env).await;
        create_on(&cluster, "free", &[0], &[]).await;
        let mut node = create_on(&cluster, TOPIC, &[0, 1], &[("min.insync.replicas", "2")]).await;
        node.call(&PeerRequest { node_id: -1, kind: HELLO, ..Default::default() }, 0).await;
        let marker = |topic: &str| {
            let topics = vec![WritableTxnMarkerTopic { name: Str::from(topic), partition_indexes: vec![0] }];
            WriteTxnMarkersRequest { markers: vec![WritableTxnMarker { topics, ..Default::default() }] }
        };
        let answer = async |node: &mut Client| {
            let received = timeout(Duration::from_secs(1), node.receive::<WriteTxnMarkersRequest>(2)).await;
            ErrorCode::from_wire(received.expect("an answer").1.markers[0].topics[0].partitions[0].error_code)
        };
        cluster.machines[1].env.pause();
        for _ in 0..3 {
            node.send(&marker(TOPIC), 2).await;
            node.send(&marker("free"), 2).await;
            assert_eq!(answer(&mut node).await, ErrorCode::RequestTimedOut);
            assert_eq!(answer(&mut node).await, ErrorCode::None);
        }
        node.send(&marker(TOPIC), 2).await;
        sleep(Duration::from_millis(10)).await;
        cluster.machines[1].env.resume();
        assert_eq!(answer(&mut node).await, ErrorCode::None);
        assert_eq!(cluster.broker(0).local_log(TOPIC, 0).unwrap().log_end(), 1, "it was written once");
    });
}
