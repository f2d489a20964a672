//! Our producer and consumer while a broker does not respond but keeps its connections open.

use headwater_client::{Consumer, ConsumerConfig, PollLimits, RebalanceKind};
use headwater_protocol::Str;
use headwater_protocol::messages::find_coordinator::FindCoordinatorRequest;

use super::*;

/// Enough for an election in the metadata quorum and the end of the broker's session, but less than
/// `request.timeout.ms`.
const TAKEOVER_MAX: Duration = Duration::from_secs(25);
const GROUP: &str = "g";

/// Returns a consumer with a group id, but without a subscription or an assignment.
pub(super) fn new_consumer(addresses: &str, env: &SimEnv) -> Consumer {
    let settings = [("group.id", GROUP), ("auto.offset.reset", "earliest")];
    let config = ConsumerConfig::from_pairs(settings).unwrap();
    let bootstrap = Bootstrap::parse(addresses).unwrap();
    Consumer::new(env.clone().into(), bootstrap, config).unwrap()
}

fn consumer(cluster: &Cluster, env: &SimEnv) -> Consumer {
    let consumer = new_consumer(&cluster.addresses, env);
    consumer.subscribe(&[TOPIC]).unwrap();
    consumer
}

/// Polls once. Returns the number of records and the kinds of the events.
pub(super) async fn poll(consumer: &Consumer) -> (usize, Vec<RebalanceKind>) {
    let limits = PollLimits { records: 500, bytes: usize::MAX };
    let polled = consumer.poll(limits, Duration::from_millis(100)).await.unwrap();
    let mut count = 0;
    for fetched in &polled.partitions {
        let mut cursor = fetched.records();
        while cursor.next_record().unwrap().is_some() {
            count += 1;
        }
    }
    (count, polled.events.iter().map(|event| event.kind).collect())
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

pub(super) async fn send(producer: &Producer, partition: i32) {
    let record = ProduceRecord { value: Some(b"v"), partition: Some(partition), ..ProduceRecord::default() };
    let topic = producer.topic(TOPIC).unwrap();
    producer.send(&topic, &record).await.unwrap().wait().await.unwrap();
}

/// Checks that clients soon use a new leader after `fault` has silenced the machine of the current one.
fn clients_move_to_a_new_leader(fault: fn(&SimEnv, &Cluster, usize)) {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let cluster = Cluster::found(&env).await;
            cluster.create_topic().await;
            let client = env.new_machine();
            let (producer, consumer) = (cluster.producer(&client), consumer(&cluster, &client));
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
