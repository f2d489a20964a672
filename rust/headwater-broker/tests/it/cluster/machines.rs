//! A cluster on simulated machines, and the imports that its tests share.

pub(crate) use std::collections::BTreeMap;
pub(crate) use std::io::ErrorKind;
pub(crate) use std::path::Path;
pub(crate) use std::sync::Arc;
pub(crate) use std::time::Duration;

pub(crate) use futures_util::future::join_all;
pub(crate) use headwater_broker::{Broker, BrokerConfig, BrokerFailure, BrokerHandle, Listener};
pub(crate) use headwater_client::{Bootstrap, ProduceRecord, Producer, ProducerConfig};
pub(crate) use headwater_env::net::MemoryNetwork;
pub(crate) use headwater_env::sim::{self, Fault, Operation, SimEnv, until, until_within};
pub(crate) use headwater_env::sync::Mutex;
pub(crate) use headwater_log::{Isolation, ReadOnlyDir};
pub(crate) use headwater_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
pub(crate) use headwater_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
pub(crate) use headwater_protocol::messages::metadata::MetadataResponseBroker;
pub(crate) use headwater_protocol::{ErrorCode, Str};
pub(crate) use headwater_record::{BatchView, DecompressBuffer, TopicPartition, batches};
pub(crate) use tokio::time::{sleep, timeout};

pub(crate) use crate::client::Client;
pub(crate) use crate::support::*;

pub(crate) const PORT: u16 = 9092;
pub(crate) const TOPIC: &str = "t";
pub(crate) const PARTITIONS: i32 = 2;
/// The kind of message with which a node greets another one.
pub(crate) const HELLO: i8 = 2;

pub(crate) struct Machine {
    pub(crate) env: SimEnv,
    pub(crate) listener: Listener,
    /// The configured node id, if any.
    pub(crate) node_id: Option<i32>,
    pub(crate) broker: Option<BrokerHandle>,
}

impl Machine {
    pub(crate) fn new(env: &SimEnv) -> Machine {
        let env = env.new_machine();
        let listener = Listener::plaintext(env.ip().to_string(), PORT);
        Machine { env, listener, node_id: None, broker: None }
    }
}

pub(crate) struct Cluster {
    pub(crate) machines: Vec<Machine>,
    pub(crate) addresses: String,
    /// Settings of all brokers.
    pub(crate) settings: &'static [(&'static str, &'static str)],
}

impl Cluster {
    /// Starts three machines at the same time, each with the same list of addresses.
    pub(crate) async fn found(env: &SimEnv) -> Cluster {
        Cluster::of(env, 3).await
    }

    /// Like [`found`](Self::found), with any number of machines.
    pub(crate) async fn of(env: &SimEnv, count: usize) -> Cluster {
        Cluster::with(env, count, &[]).await
    }

    /// Like [`of`](Self::of), with settings for all brokers.
    pub(crate) async fn with(
        env: &SimEnv,
        count: usize,
        settings: &'static [(&'static str, &'static str)],
    ) -> Cluster {
        let machines: Vec<Machine> = (0..count).map(|_| Machine::new(env)).collect();
        let addresses: Vec<String> =
            machines.iter().map(|machine| format!("{}:{PORT}", machine.env.ip())).collect();
        let mut cluster = Cluster { machines, addresses: addresses.join(","), settings };
        let indexes: Vec<usize> = (0..count).collect();
        cluster.start(&indexes).await;
        cluster
    }

    /// Returns machines that join the cluster of the first one when they are started.
    pub(crate) fn around_first(env: &SimEnv, count: usize) -> Cluster {
        let machines: Vec<Machine> = (0..count).map(|_| Machine::new(env)).collect();
        let addresses = format!("{}:{PORT}", machines[0].env.ip());
        Cluster { machines, addresses, settings: &[] }
    }

    /// Starts machines at the same time.
    pub(crate) async fn start(&mut self, indexes: &[usize]) {
        let starting = indexes.iter().map(|index| {
            let env = self.machines[*index].env.clone();
            let broker = Broker::start(env.clone().into(), self.config(*index), Some(MemoryNetwork::new()));
            async move { env.spawn("starts a broker", broker).await.unwrap().unwrap() }
        });
        let started = timeout(Duration::from_secs(120), join_all(starting)).await.expect("they start");
        for (index, broker) in indexes.iter().zip(started) {
            self.machines[*index].broker = Some(broker);
        }
    }

    pub(crate) fn config(&self, index: usize) -> BrokerConfig {
        let Machine { listener, node_id, .. } = &self.machines[index];
        let mut config = BrokerConfig::new("/data");
        config.listen(vec![listener.clone()]);
        config.set("controller.quorum.bootstrap.servers", &self.addresses).unwrap();
        // Records and offsets expire after Kafka's seven days.
        config.set("headwater.initial.retention.unlimited", "false").unwrap();
        for (name, value) in self.settings {
            config.set(name, value).unwrap();
        }
        if let Some(node_id) = node_id {
            config.set("node.id", &node_id.to_string()).unwrap();
        }
        config
    }

    /// Cuts a broker off from the others, but not from its clients.
    pub(crate) fn isolate(&self, env: &SimEnv, index: usize) {
        for other in (0..self.machines.len()).filter(|other| *other != index) {
            env.network().cut_both(self.machines[index].env.ip(), self.machines[other].env.ip());
        }
    }

    /// Stops a broker cleanly.
    pub(crate) async fn shut_down(&mut self, index: usize) {
        let broker = self.broker(index).clone();
        let stopped = self.machines[index].env.spawn("stops a broker", async move { broker.stop().await });
        stopped.await.unwrap().unwrap();
        self.kill(index).await;
    }

    pub(crate) async fn kill(&mut self, index: usize) {
        self.machines[index].broker = None;
        self.machines[index].env = self.machines[index].env.kill().await;
    }

    pub(crate) async fn cut_power(&mut self, index: usize) {
        self.machines[index].broker = None;
        self.machines[index].env = self.machines[index].env.power_cut().await;
    }

    pub(crate) async fn cut_all_power(&mut self) {
        for index in 0..3 {
            self.cut_power(index).await;
        }
        self.start(&[0, 1, 2]).await;
    }

    pub(crate) fn broker(&self, index: usize) -> &BrokerHandle {
        self.machines[index].broker.as_ref().expect("it runs")
    }

    pub(crate) async fn create_topic(&self) {
        self.create_topic_with(PARTITIONS).await;
    }

    pub(crate) async fn create_topic_with(&self, partitions: i32) {
        let mut request = topic_request(TOPIC, partitions, &[]);
        request.topics[0].replication_factor = 3;
        for _ in 0..100 {
            let answer = Client::memory(self.broker(0)).await.call(&request, 7).await;
            match ErrorCode::from_wire(answer.topics[0].error_code) {
                ErrorCode::None => return,
                // The other brokers are still starting.
                ErrorCode::InvalidReplicationFactor => sleep(Duration::from_millis(100)).await,
                other => panic!("{other:?}: {:?}", answer.topics[0].error_message),
            }
        }
        panic!("three brokers never became active");
    }

    pub(crate) fn node_ids<const N: usize>(&self, indexes: [usize; N]) -> Vec<i32> {
        indexes.map(|index| self.broker(index).node_id()).to_vec()
    }

    /// Changes the replicas of a partition to these brokers, or cancels the reassignment in progress.
    pub(crate) async fn reassign(&self, partition: i32, replicas: Option<Vec<i32>>) -> ErrorCode {
        let partitions = vec![ReassignablePartition { partition_index: partition, replicas }];
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic { name: Str::from_static(TOPIC), partitions }],
            ..Default::default()
        };
        let response = Client::memory(self.broker(0)).await.call(&request, 1).await;
        ErrorCode::from_wire(response.responses[0].partitions[0].error_code)
    }

    /// Returns the machine that leads a partition.
    pub(crate) fn leader(&self, partition: i32) -> Option<usize> {
        let leads = |machine: &Machine| {
            machine.broker.as_ref().is_some_and(|broker| broker.local_log(TOPIC, partition).is_some())
        };
        self.machines.iter().position(leads)
    }

    /// Waits until a partition has a leader and returns its machine.
    pub(crate) async fn wait_for_leader(&self, partition: i32) -> usize {
        loop {
            if let Some(index) = self.leader(partition) {
                return index;
            }
            sleep(Duration::from_millis(10)).await;
        }
    }

    pub(crate) fn producer(&self, env: &SimEnv) -> Producer {
        let config = ProducerConfig { delivery_timeout_ms: 600_000, ..ProducerConfig::default() };
        let bootstrap = Bootstrap::parse(&self.addresses).unwrap();
        Producer::new(env.clone().into(), bootstrap, config).unwrap()
    }

    /// Stops all brokers cleanly and checks that their logs are identical. Returns the records of each partition.
    pub(crate) async fn stop_and_compare(mut self) -> BTreeMap<i32, Vec<(i64, String)>> {
        let brokers: Vec<_> =
            self.machines.iter_mut().map(|machine| machine.broker.take().unwrap()).collect();
        // The last broker cannot hand over its partitions.
        for (broker, machine) in brokers.iter().zip(&self.machines) {
            let stopping = broker.clone();
            let stopped = machine.env.spawn("stops a broker", async move { stopping.stop().await });
            stopped.await.unwrap().unwrap();
        }
        drop(brokers);
        let read = |machine: &Machine, partition: i32| {
            let directory = ReadOnlyDir::open(machine.env.clone().into(), Path::new("/data")).unwrap();
            let log = directory.open_log(&TopicPartition::new(TOPIC, partition)).unwrap();
            let mut found = Vec::new();
            let mut next = log.progress().log_start;
            while next < log.progress().log_end {
                let slice = log.read(next, 1 << 20, true, Isolation::LogEnd).unwrap();
                let mut bytes = Vec::new();
                slice.read_into(&mut bytes).unwrap();
                for batch in batches(&bytes) {
                    let batch = batch.unwrap();
                    found.push((batch.header().base_offset, batch.header().crc, values(&batch)));
                    next = batch.header().next_offset();
                }
            }
            found
        };
        (0..PARTITIONS)
            .map(|partition| {
                let first = read(&self.machines[0], partition);
                for (number, machine) in self.machines.iter().enumerate().skip(1) {
                    assert_eq!(
                        read(machine, partition),
                        first,
                        "partition {partition}: replicas 0 and {number}"
                    );
                }
                (partition, first.into_iter().flat_map(|(_, _, values)| values).collect())
            })
            .collect()
    }
}

pub(crate) fn values(batch: &BatchView<'_>) -> Vec<(i64, String)> {
    let mut buffer = DecompressBuffer::new();
    let records = batch.records(&mut buffer, 1 << 20).unwrap();
    let text = |value: Option<&[u8]>| String::from_utf8(value.unwrap_or_default().to_vec()).unwrap();
    records.map(|record| record.unwrap()).map(|record| (record.offset, text(record.value))).collect()
}

/// Acknowledged values, by partition and offset.
pub(crate) type Acknowledged = Arc<Mutex<BTreeMap<(i32, i64), String>>>;

/// Waits until 20 more records are acknowledged.
pub(crate) async fn more_acknowledged(acknowledged: &Acknowledged) {
    let target = acknowledged.lock().len() + 20;
    let is_reached = async || acknowledged.lock().len() >= target;
    until_within(Duration::from_secs(300), "more records are acknowledged", is_reached).await;
}

/// Writes numbered values and stores those that were acknowledged.
pub(crate) async fn keep_producing(
    env: SimEnv,
    producer: Arc<Producer>,
    number: usize,
    acknowledged: Acknowledged,
) {
    let topic = producer.topic(TOPIC).unwrap();
    for n in 0..i32::MAX {
        sleep(Duration::from_millis(env.random_below(50))).await;
        let value = format!("{number}/{n:06}");
        let partition = Some(n % PARTITIONS);
        let record = ProduceRecord { value: Some(value.as_bytes()), partition, ..ProduceRecord::default() };
        let sent = producer.send(&topic, &record).await.unwrap();
        let written = sent.wait().await.unwrap();
        acknowledged.lock().insert((written.partition, written.offset), value);
    }
}

/// Checks that all acknowledged values are present, once and in the order in which each producer sent them.
pub(crate) fn check(found: &BTreeMap<i32, Vec<(i64, String)>>, acknowledged: &Acknowledged) {
    let acknowledged = acknowledged.lock();
    for ((partition, offset), value) in acknowledged.iter() {
        let records = &found[partition];
        let at = records.binary_search_by_key(offset, |(offset, _)| *offset);
        let there = at.ok().map(|index| &records[index].1);
        assert_eq!(there, Some(value), "partition {partition} at {offset}");
    }
    for (partition, records) in found {
        let mut last: BTreeMap<&str, &str> = BTreeMap::new();
        for (offset, value) in records {
            let (producer, number) = value.split_once('/').unwrap();
            let before = last.insert(producer, number);
            assert!(
                before.is_none_or(|before| before < number),
                "partition {partition} at {offset}: {value}"
            );
        }
    }
}

/// Kills the broker that `choose` selects while records are written, and restarts it.
pub(crate) async fn survives_a_kill(env: SimEnv, choose: fn(&Cluster) -> usize) {
    let mut cluster = Cluster::found(&env).await;
    cluster.create_topic().await;
    let acknowledged = Acknowledged::default();
    let client = env.new_machine();
    let producer = Arc::new(cluster.producer(&client));
    let working = client.spawn("produces", keep_producing(client.clone(), producer, 0, acknowledged.clone()));
    more_acknowledged(&acknowledged).await;
    let killed = choose(&cluster);
    cluster.kill(killed).await;
    more_acknowledged(&acknowledged).await;
    cluster.start(&[killed]).await;
    sleep(Duration::from_secs(5)).await;
    working.abort();
    sleep(Duration::from_secs(2)).await;
    check(&cluster.stop_and_compare().await, &acknowledged);
}

/// Returns the leader of partition 0 according to a broker.
pub(crate) async fn leader_in_metadata(broker: &BrokerHandle) -> i32 {
    let metadata = Client::memory(broker).await.call(&all_topics(), 12).await;
    metadata.topics[0].partitions[0].leader_id
}

pub(crate) async fn is_fenced(cluster: &Cluster, index: usize) -> bool {
    let metadata = Client::memory(cluster.broker((index + 1) % 3)).await.call(&all_topics(), 12).await;
    metadata.brokers.iter().all(|broker| broker.node_id != cluster.broker(index).node_id())
}

/// Produces a record with acks=all and returns its offset. Fails if that takes longer than it should without a failure.
pub(crate) async fn produce_soon(producer: &Producer, partition: i32) -> i64 {
    let topic = producer.topic(TOPIC).unwrap();
    let record = ProduceRecord { value: Some(b"a"), partition: Some(partition), ..ProduceRecord::default() };
    let sent = producer.send(&topic, &record).await.unwrap();
    timeout(Duration::from_secs(5), sent.wait()).await.expect("acknowledged in time").unwrap().offset
}

/// Waits until all replicas of all partitions are in sync.
pub(crate) async fn wait_for_full_isrs(cluster: &Cluster) {
    let are_in_sync = async || {
        let metadata = Client::memory(cluster.broker(1)).await.call(&all_topics(), 12).await;
        metadata.topics[0].partitions.iter().all(|partition| partition.isr_nodes.len() == 3)
    };
    until_within(Duration::from_secs(20), "all replicas join the ISR", are_in_sync).await;
}
