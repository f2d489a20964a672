//! Clients that use the cluster during the faults, and report what they observe.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use headwater_client::admin::NewTopic;
use headwater_client::{
    Admin, AdminConfig, Bootstrap, ClientError, Consumer, ConsumerConfig, DeliveryHandle, Destination,
    PollLimits, ProduceRecord, Producer, ProducerConfig, Runtime,
};
use headwater_env::sim::SimEnv;
use headwater_env::{Env, TaskHandle};
use headwater_protocol::Str;
use headwater_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use headwater_record::TopicPartition;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::invariants::Violation;
use super::nodes::Nodes;
use super::{Plan, millis_below, pick};

/// Written by idempotent producers, and read by a consumer group.
pub(super) const EVENTS: &str = "events";
/// Written in transactions, and read with `read_committed`.
pub(super) const PAYMENTS: &str = "payments";
/// Keeps the last record of each key.
pub(super) const COMPACTED: &str = "compacted";
/// Keeps records for a few seconds. Written with `acks=1`, so its logs diverge more often.
const EXPIRING: &str = "expiring";
/// Created and deleted repeatedly.
const TEMPORARY: &str = "temporary";
pub(super) const PARTITIONS: i32 = 2;

/// A record with its partition and offset. The value is the name of the writer and an increasing number.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    pub(super) partition: TopicPartition,
    pub(super) offset: i64,
    pub(super) value: String,
}

/// What a client has observed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Event {
    /// All replicas in sync have the record.
    Acknowledged(Record),
    Consumed(Record),
    /// The producer requests the commit of the transaction whose records have this value.
    Committing(String),
    Committed(String),
    OffsetCommitted {
        group: &'static str,
        offset: i64,
    },
    OffsetFetched {
        group: &'static str,
        offset: Option<i64>,
    },
}

pub(super) struct Clients {
    client: Client,
    events: mpsc::UnboundedReceiver<Event>,
    writers: Vec<TaskHandle<()>>,
}

impl Clients {
    /// Creates the topics and starts all clients.
    pub(super) async fn start(env: &SimEnv, nodes: &Nodes, plan: Plan) -> Clients {
        let (sender, events) = mpsc::unbounded_channel();
        let bootstrap = Bootstrap::parse(&nodes.addresses).unwrap();
        let client =
            Client { env: env.new_machine(), bootstrap, events: sender, finishing: CancellationToken::new() };
        client.create_topics(plan.flushes).await;
        let (env, new) = (&client.env, || client.clone());
        let writers = vec![
            env.spawn("first producer", new().produce(EVENTS, "first")),
            env.spawn("second producer", new().produce(EVENTS, "second")),
            env.spawn("producer of compacted records", new().produce(COMPACTED, "keyed")),
            env.spawn("producer with acks=1", new().produce_with_one_ack()),
            env.spawn("transactional producer", new().transact("payer")),
            env.spawn("committer", new().commit_offsets("committer")),
            env.spawn("admin", new().administer(plan, nodes.all.iter().map(|node| node.id).collect())),
        ];
        for topic in [EVENTS, EVENTS, PAYMENTS] {
            env.spawn("consumer", new().consume(topic));
        }
        Clients { client, events, writers }
    }

    pub(super) fn ip(&self) -> IpAddr {
        self.client.env.ip()
    }

    pub(super) fn next_event(&mut self) -> Option<Event> {
        self.events.try_recv().ok()
    }

    /// Makes each writer end after one more successful write. Consumers continue.
    pub(super) fn finish(&self) {
        self.client.finishing.cancel();
    }

    pub(super) fn check_finished(&self) -> Result<(), Violation> {
        let running = self.writers.iter().find(|writer| !writer.is_finished());
        running.map_or(Ok(()), |writer| Err(format!("the {} makes no progress", writer.name())))
    }
}

#[derive(Clone)]
struct Client {
    env: SimEnv,
    bootstrap: Bootstrap,
    events: mpsc::UnboundedSender<Event>,
    finishing: CancellationToken,
}

impl Client {
    fn record_event(&self, event: Event) {
        // Fails when the run is over.
        drop(self.events.send(event));
    }

    /// Waits for a random time. Returns whether the next successful write is the last one.
    async fn pause(&self, millis_max: u64) -> bool {
        sleep(millis_below(&self.env, millis_max)).await;
        self.finishing.is_cancelled()
    }

    /// Returns a producer that retries for longer than the faults last.
    fn producer(&self, settings: &[(&str, &str)]) -> Producer {
        let patient = [("delivery.timeout.ms", "900000"), ("max.block.ms", "900000")];
        let config = ProducerConfig::from_pairs([&patient, settings].concat()).unwrap();
        Producer::new(Runtime::new(self.env.clone()), self.bootstrap.clone(), config).unwrap()
    }

    fn consumer(&self, group: &str) -> Consumer {
        let settings = [
            ("group.id", group),
            ("auto.offset.reset", "earliest"),
            ("isolation.level", "read_committed"),
            ("session.timeout.ms", "10000"),
        ];
        let config = ConsumerConfig::from_pairs(settings).unwrap();
        Consumer::new(Runtime::new(self.env.clone()), self.bootstrap.clone(), config).unwrap()
    }

    fn admin(&self) -> Admin {
        Admin::new(Runtime::new(self.env.clone()), self.bootstrap.clone(), AdminConfig::default()).unwrap()
    }

    async fn create_topics(&self, flushes: bool) {
        let mut topics = [
            topic(EVENTS, &[("segment.ms", pick(&self.env, &["5000", "604800000"]))]),
            topic(PAYMENTS, &[("segment.ms", pick(&self.env, &["5000", "604800000"]))]),
            topic(COMPACTED, &[("segment.ms", "3000"), ("cleanup.policy", "compact")]),
            topic(EXPIRING, &[("segment.ms", "2000"), ("retention.ms", "4000")]),
        ];
        if !flushes {
            topics
                .iter_mut()
                .for_each(|topic| topic.configs.extend([("headwater.flush".into(), "none".into())]));
        }
        for (_, created) in self.admin().create_topics(&topics, false).await.unwrap() {
            created.unwrap();
        }
    }

    /// Writes records with several requests in flight. None may fail.
    async fn produce(self, topic: &'static str, name: &'static str) {
        let producer = self.producer(&[]);
        let mut numbers = 0..;
        loop {
            let is_last = self.pause(600).await;
            let mut sent = Vec::new();
            for number in numbers.by_ref().take(2 + self.env.random_below(5) as usize) {
                let value = format!("{name}/{number:06}");
                sent.push((send(&producer, topic, number % PARTITIONS, &value).await.unwrap(), value));
                self.pause(12).await;
            }
            for (delivery, value) in sent {
                let written = delivery.wait().await.unwrap();
                let partition = TopicPartition::new(topic, written.partition);
                self.record_event(Event::Acknowledged(Record { partition, offset: written.offset, value }));
            }
            if is_last {
                return;
            }
        }
    }

    async fn produce_with_one_ack(self) {
        let producer = self.producer(&[("acks", "1"), ("enable.idempotence", "false")]);
        for number in 0.. {
            let is_last = self.pause(400).await;
            let sent = send(&producer, EXPIRING, number % PARTITIONS, &format!("hasty/{number:06}")).await;
            sent.unwrap().wait().await.unwrap();
            if is_last {
                return;
            }
        }
    }

    /// Runs transactions. After an error, a new producer continues, as if the program was restarted.
    async fn transact(self, id: &'static str) {
        let mut number = 0;
        while let Err(error) = self.transact_with_one_producer(id, &mut number).await {
            tracing::info!(%error, "restarting the transactional producer");
            self.pause(1000).await;
        }
    }

    /// Each transaction writes one record to each partition, and commits its number as an offset.
    async fn transact_with_one_producer(
        &self,
        id: &'static str,
        number: &mut i64,
    ) -> Result<(), ClientError> {
        let producer = self.producer(&[("transactional.id", id), ("transaction.timeout.ms", "15000")]);
        let consumer = self.consumer(id);
        producer.init_transactions(None).await?;
        loop {
            let is_last = self.pause(800).await;
            self.fetch_offset(&consumer, id).await?;
            *number += 1;
            let value = format!("{id}/{number:06}");
            producer.begin_transaction()?;
            for partition in 0..PARTITIONS {
                send(&producer, PAYMENTS, partition, &value).await?;
                self.pause(200).await;
            }
            let offsets = BTreeMap::from([(TopicPartition::new(EVENTS, 0), (*number).into())]);
            producer.send_offsets_to_transaction(&offsets, &consumer.group_metadata()?, None).await?;
            match self.env.random_below(10) {
                // The program crashes.
                0 => return Err(ClientError::Closed),
                1..=3 => producer.abort_transaction(None).await?,
                _ => {
                    self.record_event(Event::Committing(value.clone()));
                    producer.commit_transaction(None).await?;
                    self.record_event(Event::Committed(value));
                    self.record_event(Event::OffsetCommitted { group: id, offset: *number });
                    if is_last {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Commits increasing offsets, and reads the last one before each commit.
    async fn commit_offsets(self, group: &'static str) {
        let consumer = self.consumer(group);
        for offset in 0.. {
            let is_last = self.pause(1000).await;
            let offsets = BTreeMap::from([(TopicPartition::new(EVENTS, 0), offset.into())]);
            let attempt = async {
                self.fetch_offset(&consumer, group).await?;
                consumer.commit_offsets(&offsets).await
            };
            match attempt.await {
                Ok(()) if is_last => return,
                Ok(()) => self.record_event(Event::OffsetCommitted { group, offset }),
                Err(error) => assert!(error.retriable(), "cannot commit an offset: {error}"),
            }
        }
    }

    async fn fetch_offset(&self, consumer: &Consumer, group: &'static str) -> Result<(), ClientError> {
        let committed = consumer.committed(&[TopicPartition::new(EVENTS, 0)]).await?;
        let offset = committed.into_values().flatten().next().map(|committed| committed.offset);
        self.record_event(Event::OffsetFetched { group, offset });
        Ok(())
    }

    /// Reads a topic as a member of the group with the same name.
    async fn consume(self, topic: &'static str) {
        let consumer = self.consumer(topic);
        consumer.subscribe(&[topic]).unwrap();
        loop {
            let polled = consumer.poll(PollLimits::bytes(usize::MAX), Duration::from_secs(1)).await;
            for fetched in polled.unwrap().partitions {
                let mut cursor = fetched.records();
                while let Some(record) = cursor.next_record().unwrap() {
                    let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
                    let partition = TopicPartition::new(topic, fetched.partition);
                    self.record_event(Event::Consumed(Record { partition, offset: record.offset, value }));
                }
            }
        }
    }

    /// Moves replicas, and creates and deletes a topic. Any of these requests may be rejected during the faults.
    async fn administer(self, plan: Plan, mut node_ids: Vec<i32>) {
        let (env, admin) = (&self.env, self.admin());
        while !self.pause(8000).await {
            match env.random_below(4) {
                0 => drop(admin.create_topics(&[topic(TEMPORARY, &[])], false).await),
                1 => drop(admin.delete_topics(&[TEMPORARY]).await),
                _ => {
                    let topics =
                        [EVENTS, PAYMENTS, COMPACTED, EXPIRING, "__consumer_offsets", "__transaction_state"];
                    let partition = TopicPartition::new(pick(env, &topics), pick(env, &[0, 1]));
                    node_ids.sort_by_cached_key(|_| env.random_u64());
                    let count = if plan.loses_data { 3 } else { pick(env, &[1, 2, 3, 3]) };
                    let replicas = node_ids[..count].to_vec();
                    // `None` cancels a reassignment.
                    let replicas = (env.random_below(4) > 0).then_some(replicas);
                    tracing::info!(%partition, ?replicas, "reassigning");
                    drop(
                        admin
                            .client()
                            .send(&Destination::Controller, reassignment(&partition, replicas))
                            .await,
                    );
                }
            }
        }
    }
}

fn topic(name: &str, configs: &[(&str, &str)]) -> NewTopic {
    let configs = configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    NewTopic { name: name.to_owned(), partitions: Some(PARTITIONS), configs, ..NewTopic::default() }
}

fn reassignment(
    partition: &TopicPartition,
    replicas: Option<Vec<i32>>,
) -> AlterPartitionReassignmentsRequest {
    let partitions = vec![ReassignablePartition { partition_index: partition.partition, replicas }];
    let topics = vec![ReassignableTopic { name: Str::from(&*partition.topic), partitions }];
    AlterPartitionReassignmentsRequest { topics, ..Default::default() }
}

/// Returns the key of the record with this value: its last digit.
pub(super) fn key_of(value: &str) -> &str {
    &value[value.len() - 1..]
}

async fn send(
    producer: &Producer,
    topic: &str,
    partition: i32,
    value: &str,
) -> Result<DeliveryHandle, ClientError> {
    let (key, value) = (Some(key_of(value).as_bytes()), Some(value.as_bytes()));
    let record = ProduceRecord { key, value, partition: Some(partition), ..ProduceRecord::default() };
    producer.send(&producer.topic(topic)?, &record).await
}
