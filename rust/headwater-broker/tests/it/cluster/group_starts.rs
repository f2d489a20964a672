//! How long our consumers wait for their first records, in virtual time.

use headwater_client::{Consumer, PollLimits};
use headwater_record::TopicPartition;

use super::clients::{Clients, write};
use super::*;

const SETTINGS: &[(&str, &str)] =
    &[("group.initial.rebalance.delay.ms", "200"), ("offsets.topic.num.partitions", "3")];
const LIMITS: PollLimits = PollLimits { records: 10, bytes: usize::MAX };

async fn with_a_record(env: &SimEnv) -> (Cluster, Clients) {
    let cluster = Cluster::with(env, 3, SETTINGS).await;
    cluster.create_topic().await;
    let clients = Clients::of(&env.new_machine(), &cluster);
    write(&clients.producer(&[]), TOPIC, "key", Some(&b"value"[..])).await.unwrap();
    (cluster, clients)
}

fn member(clients: &Clients, group: &str) -> Consumer {
    let consumer = clients.consumer(group, "classic");
    consumer.subscribe(&[TOPIC]).unwrap();
    consumer
}

#[test]
fn a_single_member_does_not_wait_for_the_initial_delay() {
    sim::run(1, |env| async move {
        let (_cluster, clients) = with_a_record(&env).await;
        // The first group creates the offsets topic.
        clients.consumer("first", "classic").committed(&[TopicPartition::new(TOPIC, 0)]).await.unwrap();
        let began = clients.env.now();
        let consumer = member(&clients, "g");
        while consumer.assignment().is_empty() {
            consumer.poll(LIMITS, Duration::from_secs(1)).await.unwrap();
        }
        assert!(clients.env.now() - began < Duration::from_millis(200));
    });
}

#[test]
fn a_later_member_waits_neither_for_a_heartbeat_interval_nor_for_a_first_poll() {
    sim::run(1, |env| async move {
        let (_cluster, clients) = with_a_record(&env).await;
        let first = member(&clients, "g");
        while first.group_membership().is_none() {
            sleep(Duration::from_millis(1)).await;
        }
        let second = member(&clients, "g");
        let assigned = second.poll(LIMITS, Duration::from_secs(1)).await.unwrap();
        assert_eq!(assigned.events[0].partitions.len(), 1);
        let assigned = first.poll(LIMITS, Duration::from_secs(1)).await.unwrap();
        assert_eq!(assigned.events.len(), 1, "it never hears of its first assignment");
        assert_eq!(first.assignment().len(), 1);
    });
}
