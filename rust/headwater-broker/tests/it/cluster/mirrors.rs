//! The target's side of copies, with batches that are built by hand.

mod appends;
mod promotion;

use bytes::Bytes;
use headwater_client::admin::NewTopic;
use headwater_client::mirror::*;
use headwater_client::{Admin, AdminConfig, ClientError};
use headwater_log::Log;
use headwater_record::control::EndTransactionMarker;
use headwater_record::{BatchBuilder, BatchHeader, Compression, patch};

use super::*;

/// Higher than any epoch of the target.
const SOURCE_EPOCH: i32 = 70;

/// A cluster whose topic is a mirror. The tests use its partition 0.
struct Target {
    cluster: Cluster,
    admin: Admin,
    mirror: Mirror,
}

fn new_topic(configs: &[(&str, &str)]) -> NewTopic {
    let configs = configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    NewTopic { name: TOPIC.into(), partitions: Some(PARTITIONS), configs, ..NewTopic::default() }
}

fn start() -> Start {
    let source = Source { cluster_id: "source".into(), topic: TOPIC.into(), ..Source::default() };
    Start { source, is_continuous: true, reverses: false }
}

impl Target {
    async fn without_topic(env: &SimEnv, nodes: usize) -> Target {
        let settings = &[
            ("log.retention.check.interval.ms", "1000"),
            // Leaves 4 MiB for state.
            ("headwater.memory.bytes", "75497472"),
            ("metadata.log.max.record.bytes.between.snapshots", "4096"),
            ("headwater.decompressed.bytes.max", "2000000"),
        ];
        let cluster = Cluster::with(env, nodes, settings).await;
        let bootstrap = Bootstrap::parse(&cluster.addresses).unwrap();
        let admin = Admin::new(env.new_machine().into(), bootstrap, AdminConfig::default()).unwrap();
        Target { cluster, admin: admin.within(Duration::from_secs(300)), mirror: Mirror::default() }
    }

    async fn new(env: &SimEnv, nodes: usize, configs: &[(&str, &str)]) -> Target {
        let target = Target::without_topic(env, nodes).await;
        Target { mirror: target.admin.start_mirror(&new_topic(configs), start()).await.unwrap(), ..target }
    }

    fn request(&self, expected_end: i64, batches: &[Vec<u8>]) -> Append {
        let Mirror { topic_id, generation, .. } = self.mirror;
        Append {
            topic_id,
            generation,
            expected_end,
            batches: batches.concat().into(),
            source_end: -1,
            ..Append::default()
        }
    }

    async fn send(&self, append: Append) -> Result<Appended, ClientError> {
        send(&self.admin, append).await
    }

    async fn append(&self, expected_end: i64, batches: &[Vec<u8>]) -> i64 {
        self.send(self.request(expected_end, batches)).await.unwrap().end
    }

    async fn change(&self, change: PartitionChange) {
        self.admin.alter_mirror(&self.mirror, Change::Partitions(vec![(0, change)])).await.unwrap();
    }

    async fn promote(&self) -> Promotion {
        self.begin_promotion().await;
        self.admin.wait_for_promotion(TOPIC).await.unwrap().partitions.remove(0).promotion.unwrap()
    }

    async fn begin_promotion(&self) {
        let change =
            Change::Promote { topics: vec![self.mirror.topic_id], is_planned: false, discards: false };
        self.admin.alter_mirror(&self.mirror, change).await.unwrap();
    }

    async fn describe(&self) -> MirrorDescription {
        self.admin.describe_mirrors(None).await.unwrap().remove(TOPIC).unwrap()
    }

    async fn produce(&self, batch: Bytes) -> Result<(), ClientError> {
        self.admin.append(&TopicPartition::new(TOPIC, 0), &batch).await
    }

    async fn leader(&self) -> &BrokerHandle {
        self.cluster.broker(self.cluster.wait_for_leader(0).await)
    }

    async fn log(&self) -> Log {
        self.leader().await.local_log(TOPIC, 0).unwrap()
    }

    /// Returns the leader's batches from `offset` on.
    async fn batches(&self, mut offset: i64) -> Vec<Vec<u8>> {
        let log = self.log().await;
        let mut found = Vec::new();
        while offset < log.log_end() {
            let mut bytes = Vec::new();
            log.read(offset, 1, true, Isolation::LogEnd).unwrap().read_into(&mut bytes).unwrap();
            offset = BatchHeader::parse(&bytes).unwrap().next_offset();
            found.push(bytes);
        }
        found
    }

    async fn restart(&mut self) {
        let all: Vec<usize> = (0..self.cluster.machines.len()).collect();
        for index in &all {
            self.cluster.cut_power(*index).await;
        }
        self.cluster.start(&all).await;
    }

    /// Cuts the power of the leader or of all nodes, after a random time of up to `within_ms`.
    async fn fail(&mut self, env: &SimEnv, within_ms: u64) {
        sleep(Duration::from_millis(env.random_below(within_ms))).await;
        let index = self.cluster.leader(0).unwrap_or(0);
        if env.random_below(3) == 0 {
            return self.restart().await;
        }
        self.cluster.cut_power(index).await;
        sleep(Duration::from_secs(env.random_below(15))).await;
        self.cluster.start(&[index]).await;
    }

    /// Checks that the three replicas are intact and equal, and returns their values as `offset:value`.
    async fn finish(self) -> Vec<String> {
        wait_for_full_isrs(&self.cluster).await;
        sleep(Duration::from_secs(3)).await;
        (0..3).for_each(|index| assert_eq!(self.cluster.broker(index).problems(), [""; 0]));
        let found = self.cluster.stop_and_compare().await.remove(&0).unwrap();
        // The value of a marker starts with its version, 0.
        let records = found.into_iter().filter(|(_, value)| !value.starts_with('\0'));
        records.map(|(offset, value)| format!("{offset}:{value}")).collect()
    }
}

async fn send(admin: &Admin, append: Append) -> Result<Appended, ClientError> {
    admin.append_to_mirrors(&[(TopicPartition::new(TOPIC, 0), append)].into()).await?.pop_first().unwrap().1
}

fn now_ms(env: &SimEnv) -> i64 {
    headwater_env::Env::from(env.clone()).wall_ms()
}

fn code<T>(outcome: Result<T, ClientError>) -> ErrorCode {
    outcome.err().map_or(ErrorCode::None, |error| error.code().unwrap())
}

/// Returns a batch as the source has it at `offset`.
fn at(offset: i64, batch: Bytes) -> Vec<u8> {
    let mut batch = batch.to_vec();
    patch::set_base_offset(&mut batch, offset);
    patch::set_leader_epoch(&mut batch, SOURCE_EPOCH);
    batch
}

/// Returns a record of an idempotent producer. Its key is its value.
fn record(env: &SimEnv, (producer_id, sequence): (i64, i32), value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::Lz4);
    builder.set_producer(producer_id, 0, sequence);
    builder.append(now_ms(env), Some(value.as_bytes()), Some(value.as_bytes()), &[]).unwrap();
    builder.finish().unwrap()
}

fn in_transaction(env: &SimEnv, producer_id: i64, value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_producer(producer_id, 3, 0);
    builder.set_transactional(true);
    builder.append(now_ms(env), None, Some(value.as_bytes()), &[]).unwrap();
    builder.finish().unwrap()
}

fn commit(env: &SimEnv, producer_id: i64) -> Bytes {
    let marker = EndTransactionMarker { commit: true, coordinator_epoch: SOURCE_EPOCH };
    marker.to_batch(now_ms(env), producer_id, 3).unwrap()
}
