//! Simulated clusters, records to fill them with, and ways to read and compare their logs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_broker::{Broker, BrokerConfig, BrokerHandle, Listener};
use headwater_client::admin::NewTopic;
use headwater_client::{
    Admin, AdminConfig, Bootstrap, IsolationLevel, ProduceRecord, Producer, ProducerConfig,
};
use headwater_env::crashsafe;
use headwater_env::sim::SimEnv;
use headwater_error::Explanation;
use headwater_record::{AbortedFilter, DecompressBuffer, TopicPartition, batches};
use tokio::time::sleep;

const PORT: u16 = 9092;
const COMMIT_KEY: &[u8] = &[0, 0, 0, 1];
const SETTINGS: [(&str, &str); 4] = [
    ("log.cleaner.backoff.ms", "1000"),
    ("log.retention.check.interval.ms", "1000"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "2"),
];
/// The settings of a topic that is compacted within seconds, and soon forgets its tombstones.
pub(crate) const COMPACTED: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("delete.retention.ms", "2000"),
    ("min.cleanable.dirty.ratio", "0"),
    ("segment.ms", "500"),
];

/// The offset, key and value of a record.
pub(crate) type Record = (i64, Option<String>, Option<String>);

pub(crate) struct Cluster {
    /// The machine of the test's clients.
    env: SimEnv,
    pub(crate) machines: Vec<SimEnv>,
    brokers: BTreeMap<usize, BrokerHandle>,
    pub(crate) addresses: String,
    pub(crate) admin: Admin,
}

impl Cluster {
    pub(crate) async fn start(env: &SimEnv, nodes: usize) -> Cluster {
        let machines = Vec::from_iter((0..nodes).map(|_| env.new_machine()));
        let addresses =
            Vec::from_iter(machines.iter().map(|machine| format!("{}:{PORT}", machine.ip()))).join(",");
        let admin = admin(env, &addresses);
        let mut cluster = Cluster { env: env.clone(), machines, brokers: BTreeMap::new(), addresses, admin };
        cluster.restart().await;
        cluster
    }

    /// Starts all nodes that are not running.
    pub(crate) async fn restart(&mut self) {
        let stopped = self.machines.iter().enumerate().filter(|(node, _)| !self.brokers.contains_key(node));
        let starting = stopped.map(|(node, machine)| {
            let mut config = BrokerConfig::new("/data");
            config.listen(vec![Listener::plaintext(machine.ip().to_string(), PORT)]);
            config.set("controller.quorum.bootstrap.servers", &self.addresses).unwrap();
            SETTINGS.iter().for_each(|(name, value)| config.set(name, value).unwrap());
            let task = machine.spawn("starts a broker", Broker::start(machine.clone().into(), config, None));
            async move { (node, task.await.unwrap().unwrap()) }
        });
        let started = join_all(starting).await;
        self.brokers.extend(started);
    }

    /// Kills a node, or cuts its power.
    pub(crate) async fn crash(&mut self, node: usize) {
        self.machines[node] = crash(&self.machines[node]).await;
        self.brokers.remove(&node);
    }

    /// Returns a client whose tasks run on `machine`, and end with it.
    /// Stops a single node for a moment, and returns its files.
    pub(crate) async fn snapshot(&mut self) -> Vec<(PathBuf, Vec<u8>)> {
        self.crash(0).await;
        let disk = self.machines[0].disk();
        let mut folders = vec![PathBuf::from("/data")];
        let mut files = Vec::new();
        while let Some(folder) = folders.pop() {
            for entry in disk.read_dir(&folder).unwrap() {
                let path = folder.join(entry.name);
                match entry.is_dir {
                    true => folders.push(path),
                    false => files.push((path.clone(), crashsafe::read_file(disk, &path, 1 << 30).unwrap())),
                }
            }
        }
        self.restart().await;
        files
    }

    pub(crate) async fn roll_back(&mut self, files: &[(PathBuf, Vec<u8>)]) {
        self.crash(0).await;
        let disk = self.machines[0].disk();
        disk.with_patience(headwater_env::LONG_PATIENCE).remove_dir_all("/data".as_ref()).unwrap();
        for (path, content) in files {
            crashsafe::create_dir_all(disk, path.parent().unwrap()).unwrap();
            crashsafe::write_file(disk, path, content).unwrap();
        }
        self.restart().await;
    }

    /// Creates a topic whose only replica is on a node that is then killed.
    pub(crate) async fn lose_topic(&mut self, topic: &str) {
        let new = NewTopic {
            name: topic.into(),
            partitions: Some(1),
            replication_factor: Some(1),
            ..NewTopic::default()
        };
        only(self.admin.create_topics(&[new], false).await);
        self.write(topic, 0, 0..3).await;
        sleep(Duration::from_secs(10)).await;
        let node_id = only(self.admin.describe_topics(&[topic]).await).partitions[0].replicas[0];
        let node = self.brokers.iter().find(|(_, broker)| broker.node_id() == node_id).map(|(node, _)| *node);
        self.crash(node.unwrap()).await;
    }

    pub(crate) fn admin_on(&self, machine: &SimEnv) -> Admin {
        admin(machine, &self.addresses)
    }

    pub(crate) fn producer(&self, settings: &[(&str, &str)]) -> Producer {
        producer(&self.env, &self.addresses, settings)
    }

    /// Returns a producer that has begun a transaction.
    pub(crate) async fn transaction(&self, id: &str) -> Producer {
        let producer = self.producer(&[("transactional.id", id), ("transaction.timeout.ms", "900000")]);
        producer.init_transactions(None).await.unwrap();
        producer.begin_transaction().unwrap();
        producer
    }

    pub(crate) async fn create(&self, topic: &str, partitions: i32, settings: &[(&str, &str)]) {
        let configs = settings.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        let new =
            NewTopic { name: topic.into(), partitions: Some(partitions), configs, ..NewTopic::default() };
        only(self.admin.create_topics(&[new], false).await);
    }

    pub(crate) async fn delete(&self, topic: &str) {
        only(self.admin.delete_topics(&[topic]).await);
    }

    pub(crate) async fn delete_before(&self, topic: &str, partition: i32, offset: i64) {
        only(self.admin.delete_records(&[(TopicPartition::new(topic, partition), offset)].into()).await);
    }

    /// Writes one batch for each number, which is the key and the value.
    pub(crate) async fn write(&self, topic: &str, partition: i32, numbers: Range<i64>) {
        let producer = self.producer(&[]);
        for text in numbers.map(|number| number.to_string()) {
            send(&producer, topic, partition, &text, Some(&text)).await;
        }
        producer.close(Duration::from_secs(60)).await.unwrap();
    }

    /// Writes two interleaved transactions to the first `partitions`, and commits or aborts each at random.
    pub(crate) async fn write_transactions(&self, topic: &str, partitions: i32) {
        let producers = [self.transaction("first").await, self.transaction("second").await];
        for producer in producers.iter().cycle().take(6) {
            let partition = self.env.random_below(partitions as u64) as i32;
            let key = self.env.random_below(8).to_string();
            let value = self.env.random_u64().to_string();
            send(producer, topic, partition, &key, Some(&value)).await;
        }
        for producer in producers {
            match self.env.random_below(3) {
                0 => producer.abort_transaction(None).await.unwrap(),
                _ => producer.commit_transaction(None).await.unwrap(),
            }
            producer.close(Duration::from_secs(60)).await.unwrap();
        }
    }

    pub(crate) async fn commit(&self, group: &str, topic: &str, partition: i32, offset: i64) {
        let offsets = [(TopicPartition::new(topic, partition), offset.into())].into();
        only(self.admin.alter_group_offsets(group, &offsets).await);
    }

    pub(crate) async fn committed(&self, group: &str, topic: &str, partition: i32) -> Option<i64> {
        let mut offsets = self.admin.list_group_offsets(group, None).await.unwrap();
        Some(offsets.remove(&TopicPartition::new(topic, partition))??.offset)
    }

    pub(crate) async fn range(&self, topic: &str, partition: i32) -> Range<i64> {
        only(self.admin.log_ranges(&[TopicPartition::new(topic, partition)]).await)
    }

    /// Returns the records that a consumer gets.
    pub(crate) async fn read(&self, topic: &str, partition: i32, isolation: IsolationLevel) -> Vec<Record> {
        self.read_log(topic, partition, isolation).await.0
    }

    /// Returns the offsets of the committed records.
    pub(crate) async fn offsets(&self, topic: &str, partition: i32) -> Vec<i64> {
        self.read(topic, partition, IsolationLevel::ReadCommitted)
            .await
            .iter()
            .map(|record| record.0)
            .collect()
    }

    /// Returns the offsets of the markers that commit records. A new coordinator can write a marker again.
    pub(crate) async fn commit_markers(&self, topic: &str, partition: i32) -> Vec<i64> {
        let Range { start: mut offset, end } = self.range(topic, partition).await;
        let mut open = BTreeSet::new();
        let mut commits = Vec::new();
        let mut buffer = DecompressBuffer::new();
        while offset < end {
            let wanted = [(TopicPartition::new(topic, partition), offset)].into();
            let fetched = only(self.admin.fetch(&wanted, 1 << 20, IsolationLevel::ReadUncommitted).await);
            for batch in batches(&fetched.bytes).map(Result::unwrap) {
                let header = batch.header();
                let first = batch.records(&mut buffer, 1 << 26).unwrap().next().unwrap().unwrap();
                if !header.is_control() {
                    open.insert(header.producer_id);
                } else if open.remove(&header.producer_id) && first.key == Some(COMMIT_KEY) {
                    commits.push(header.base_offset);
                }
            }
            offset = fetched.end_offset;
        }
        commits
    }

    /// Also returns the base offset and the checksum of each batch with such records.
    async fn read_log(
        &self,
        topic: &str,
        partition: i32,
        isolation: IsolationLevel,
    ) -> (Vec<Record>, Vec<(i64, u32)>) {
        let Range { start: mut offset, end } = self.range(topic, partition).await;
        let mut records = Vec::new();
        let mut checksums = Vec::new();
        let mut buffer = DecompressBuffer::new();
        let text = |bytes: Option<&[u8]>| bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        while offset < end {
            let wanted = [(TopicPartition::new(topic, partition), offset)].into();
            let fetched = only(self.admin.fetch(&wanted, 1 << 20, isolation).await);
            let mut aborted = AbortedFilter::new(fetched.aborted.clone());
            for batch in batches(&fetched.bytes).map(Result::unwrap) {
                let header = batch.header();
                if !aborted.hides(&batch).unwrap() && !header.is_control() && header.record_count > 0 {
                    checksums.push((header.base_offset, header.crc));
                    let all = batch.records(&mut buffer, 1 << 26).unwrap().map(Result::unwrap);
                    records.extend(
                        all.filter(|one| one.offset >= offset)
                            .map(|one| (one.offset, text(one.key), text(one.value))),
                    );
                }
            }
            if fetched.end_offset <= offset {
                break;
            }
            offset = fetched.end_offset;
        }
        (records, checksums)
    }
}

/// Checks that consumers with either isolation level get the same batches from both clusters.
pub(crate) async fn assert_same(source: &Cluster, target: &Cluster, topic: &str) {
    let count = only(source.admin.describe_topics(&[topic]).await).partitions.len();
    assert_eq!(only(target.admin.describe_topics(&[topic]).await).partitions.len(), count);
    for partition in 0..count as i32 {
        for isolation in [IsolationLevel::ReadUncommitted, IsolationLevel::ReadCommitted] {
            let expected = source.read_log(topic, partition, isolation).await;
            assert_eq!(
                target.read_log(topic, partition, isolation).await,
                expected,
                "{topic}-{partition}, {isolation:?}"
            );
        }
    }
}

/// Sends one record, and waits for its acknowledgement.
pub(crate) async fn send(producer: &Producer, topic: &str, partition: i32, key: &str, value: Option<&str>) {
    let key = Some(key.as_bytes());
    let value = value.map(str::as_bytes);
    let record = ProduceRecord { partition: Some(partition), key, value, ..ProduceRecord::default() };
    producer.send(&producer.topic(topic).unwrap(), &record).await.unwrap().wait().await.unwrap();
}

/// Kills the process of a machine, or cuts its power. Returns the machine for the next process.
pub(crate) async fn crash(machine: &SimEnv) -> SimEnv {
    if machine.random_below(2) == 0 { machine.kill().await } else { machine.power_cut().await }
}

/// Returns the result of an admin call for one item.
#[track_caller]
pub(crate) fn only<K: Ord, T, E: std::fmt::Debug>(results: Result<BTreeMap<K, Result<T, E>>, E>) -> T {
    results.unwrap().pop_first().unwrap().1.unwrap()
}

pub(crate) fn producer(machine: &SimEnv, addresses: &str, settings: &[(&str, &str)]) -> Producer {
    let config = ProducerConfig::from_pairs(settings.iter().copied()).unwrap();
    Producer::new(machine.clone().into(), Bootstrap::parse(addresses).unwrap(), config).unwrap()
}

fn admin(machine: &SimEnv, addresses: &str) -> Admin {
    Admin::new(machine.clone().into(), Bootstrap::parse(addresses).unwrap(), AdminConfig::default()).unwrap()
}

/// Returns one line for each warning or problem.
pub(crate) fn lines(reasons: &[Explanation]) -> String {
    Vec::from_iter(reasons.iter().map(Explanation::to_string)).join("\n")
}
