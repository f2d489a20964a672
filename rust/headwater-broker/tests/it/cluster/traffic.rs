//! Writes and reads records for the tests of clusters with faults.

use headwater_client::{Consumer, ConsumerConfig, PollLimits, RebalanceKind};

use super::*;

pub(super) const GROUP: &str = "g";

pub(super) async fn seconds(count: u64) {
    sleep(Duration::from_secs(count)).await;
}

/// Returns a cluster in which each node leads one partition with one record.
pub(super) async fn loaded(env: &SimEnv, settings: &'static [(&str, &str)]) -> (Cluster, Arc<Producer>) {
    let cluster = Cluster::with(env, 3, settings).await;
    cluster.create_topic_with(3).await;
    let producer = Arc::new(cluster.producer(&env.new_machine()));
    write_all(env, &producer).await;
    seconds(5).await;
    (cluster, producer)
}

/// Writes a record to each partition, and returns how long that has taken.
pub(super) async fn write_all(env: &SimEnv, producer: &Producer) -> Duration {
    let started = env.now();
    let topic = producer.topic(TOPIC).unwrap();
    let writes = (0..3).map(async |partition| {
        let record = ProduceRecord { value: Some(b"a"), partition: Some(partition), ..Default::default() };
        producer.send(&topic, &record).await.unwrap().wait().await.unwrap();
    });
    join_all(writes).await;
    env.now() - started
}

pub(super) async fn write_for(env: &SimEnv, producer: &Producer, seconds: u64) {
    let end = env.now() + Duration::from_secs(seconds);
    while env.now() < end {
        write_all(env, producer).await;
        sleep(Duration::from_millis(200)).await;
    }
}

/// Returns a number that grows with each change of a leader or an ISR.
pub(super) fn changes(broker: &BrokerHandle) -> i32 {
    broker.metadata().topics.by_name(TOPIC).unwrap().partitions.iter().map(|one| one.partition_epoch).sum()
}

/// Returns a consumer with a group id, but without a subscription or an assignment.
pub(super) fn new_consumer(addresses: &str, env: &SimEnv) -> Consumer {
    let settings = [("group.id", GROUP), ("auto.offset.reset", "earliest")];
    let config = ConsumerConfig::from_pairs(settings).unwrap();
    let bootstrap = Bootstrap::parse(addresses).unwrap();
    Consumer::new(env.clone().into(), bootstrap, config).unwrap()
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

pub(super) async fn send(producer: &Producer, partition: i32) {
    let record = ProduceRecord { value: Some(b"v"), partition: Some(partition), ..ProduceRecord::default() };
    let topic = producer.topic(TOPIC).unwrap();
    producer.send(&topic, &record).await.unwrap().wait().await.unwrap();
}
