//! The whole broker on a simulated disk: power cuts, a full disk, a failed fsync.
//!
//! Killing a process does not test durability, because the page cache survives. A simulated power cut can lose or tear
//! all unsynced writes, also during a start. Everything acknowledged must survive: topics, records of acks=1 and
//! acks=all (once and in order), committed offsets, and whole transactions.
//!
//! `HEADWATER_SEEDS` selects the seeds. A seed reproduces the disk faults, random decisions and the order of tasks.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use headwater_broker::{Broker, BrokerConfig, BrokerHandle, Listener};
use headwater_client::{Bootstrap, ProduceRecord, Producer, ProducerConfig};
use headwater_env::net::MemoryNetwork;
use headwater_env::sim::{self, Fault, Operation, SimEnv};
use headwater_env::sync::Mutex;
use headwater_protocol::messages::delete_topics::DeleteTopicsRequest;
use headwater_protocol::messages::find_coordinator::FindCoordinatorRequest;
use headwater_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use headwater_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use headwater_protocol::{ErrorCode, Str};

use crate::client::Client;
use crate::support::*;
use crate::transactional::{Identity, committed_values, find, init};

const SEEDS_DEFAULT: u64 = 12;
const CLIENTS: usize = 3;
const ROUNDS: usize = 3;
/// How often an offset fetch is retried while the group coordinator is loading.
const LOADING_POLLS_MAX: usize = 1000;
const SHARED: &str = "shared";

/// A topic that is only written in transactions.
const PAIRS: &str = "pairs";

/// Everything that was acknowledged to clients, and the offset commits that they sent.
#[derive(Debug, Default, Clone)]
struct History {
    /// The values of committed transactions, and those of aborted ones.
    transactions: (Vec<String>, Vec<String>),
    /// The values by offset, for each topic whose creation was acknowledged.
    records: BTreeMap<String, BTreeMap<i64, String>>,
    /// For each group, the last offset commit that was acknowledged and the last one that was sent.
    commits: BTreeMap<String, (Option<i64>, i64)>,
}

/// A client that sends requests until the power cut, and records the responses.
struct Worker {
    client: Client,
    env: SimEnv,
    round: usize,
    number: usize,
    history: Arc<Mutex<History>>,
}

impl Worker {
    /// Sends requests in a loop. Returns `None` once the broker is down.
    async fn work(&mut self) -> Option<()> {
        self.create(SHARED).await?;
        let own = format!("t{}-{}", self.round, self.number);
        self.create(&own).await?;
        // Only one worker in three uses transactions, because they cause many disk writes.
        let mut identity = match (self.round + self.number) % CLIENTS {
            0 => Some(self.begin_transactions().await?),
            _ => None,
        };
        for n in 0.. {
            // Random pauses vary the time of the power cut.
            tokio::time::sleep(Duration::from_micros(self.env.random_below(300))).await;
            self.produce(if n % 7 == 3 { &own } else { SHARED }, n).await?;
            if n % 5 == 4 {
                self.commit(self.round as i64 * 1_000_000 + i64::from(n)).await?;
            }
            if let Some(identity) = &mut identity {
                self.transact(identity, &format!("{}/{}/{n}", self.round, self.number), n % 2 == 0).await?;
            }
        }
        None
    }

    async fn create(&mut self, topic: &str) -> Option<()> {
        let answer = self.client.try_call(&topic_request(topic, 1, &[]), 7).await?;
        match ErrorCode::from_wire(answer.topics[0].error_code) {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => {
                self.history.lock().records.entry(topic.to_owned()).or_default();
                Some(())
            }
            _ => None,
        }
    }

    async fn produce(&mut self, topic: &str, n: i32) -> Option<()> {
        let values: Vec<String> =
            (0..1 + n % 3).map(|index| format!("{}/{}/{n}/{index}", self.round, self.number)).collect();
        let texts: Vec<&str> = values.iter().map(String::as_str).collect();
        // With a single replica, acks=1 guarantees as much as acks=all.
        let acks = if n % 2 == 0 { -1 } else { 1 };
        let answer = self.client.try_call(&produce_request(topic, 0, batch(&texts), acks), PRODUCE).await?;
        let partition = &answer.responses[0].partition_responses[0];
        if partition.error_code != 0 {
            return None;
        }
        let mut history = self.history.lock();
        history.records.entry(topic.to_owned()).or_default().extend((partition.base_offset..).zip(values));
        Some(())
    }

    async fn begin_transactions(&mut self) -> Option<Identity> {
        let answer = self.client.try_call(&topic_request(PAIRS, 2, &[]), 7).await?;
        let code = ErrorCode::from_wire(answer.topics[0].error_code);
        if !matches!(code, ErrorCode::None | ErrorCode::TopicAlreadyExists) {
            return None;
        }
        let id = transactional_id(self.number);
        self.client.try_call(&find(&id), 3).await?;
        let given = self.client.try_call(&init(&id, 60_000), 5).await?;
        (given.error_code == 0).then(|| Identity::of(&self.env, &id, &given))
    }

    /// Writes the same value to both partitions in one transaction, then commits or aborts it.
    async fn transact(&mut self, identity: &mut Identity, value: &str, commit: bool) -> Option<()> {
        for partition in [0, 1] {
            let request = identity.produce(PAIRS, partition, value);
            let answer = self.client.try_call(&request, 12).await?;
            (answer.responses[0].partition_responses[0].error_code == 0).then_some(())?;
        }
        let ended = self.client.try_call(&identity.end(commit), 5).await?;
        (ended.error_code == 0).then_some(())?;
        identity.start_next(&ended);
        let mut history = self.history.lock();
        let (committed, aborted) = &mut history.transactions;
        if commit { committed } else { aborted }.push(value.to_owned());
        Some(())
    }

    async fn commit(&mut self, offset: i64) -> Option<()> {
        let group = format!("group-{}", self.number);
        let find = FindCoordinatorRequest { key: Str::from(&group), ..FindCoordinatorRequest::default() };
        self.client.try_call(&find, 3).await?;
        self.history.lock().commits.entry(group.clone()).or_default().1 = offset;
        let answer = self.client.try_call(&commit_request(&group, offset), 8).await?;
        if answer.topics[0].partitions[0].error_code == 0 {
            self.history.lock().commits.entry(group).or_default().0 = Some(offset);
        }
        Some(())
    }
}

fn commit_request(group: &str, offset: i64) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
    let topic = OffsetCommitRequestTopic {
        name: Str::from(SHARED),
        partitions: vec![partition],
        ..Default::default()
    };
    OffsetCommitRequest {
        group_id: Str::from(group),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    }
}

async fn committed(client: &mut Client, group: &str) -> i64 {
    let topic = OffsetFetchRequestTopic { name: Str::from(SHARED), partition_indexes: vec![0] };
    let request = OffsetFetchRequest {
        group_id: Str::from(group),
        topics: Some(vec![topic]),
        ..OffsetFetchRequest::default()
    };
    let mut last = ErrorCode::None;
    for _ in 0..LOADING_POLLS_MAX {
        let answer = client.call(&request, 6).await;
        last = ErrorCode::from_wire(answer.error_code);
        match last {
            ErrorCode::None => return answer.topics[0].partitions[0].committed_offset,
            ErrorCode::CoordinatorLoadInProgress | ErrorCode::NotCoordinator => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            other => panic!("{group}: {other:?}"),
        }
    }
    panic!("the coordinator of {group} did not load: {last:?}")
}

async fn check(broker: &BrokerHandle, history: &History) {
    let mut client = Client::memory(broker).await;
    for (topic, acknowledged) in &history.records {
        assert!(broker.topics().contains(topic), "the acknowledged topic {topic} is missing");
        let found = read_all(&mut client, topic, 0).await;
        assert!(found.is_sorted_by(|a, b| a.0 < b.0));
        let by_offset: BTreeMap<i64, &str> =
            found.iter().map(|(offset, value)| (*offset, value.as_str())).collect();
        for (offset, value) in acknowledged {
            assert_eq!(by_offset.get(offset), Some(&value.as_str()), "{topic} at {offset}");
        }
        let mut values: Vec<&str> = by_offset.into_values().collect();
        values.sort_unstable();
        assert!(values.is_sorted_by(|a, b| a < b), "{topic} contains duplicates");
    }
    for (group, (acknowledged, sent)) in &history.commits {
        // Without an acknowledged commit, the offsets topic may not exist.
        let Some(acknowledged) = acknowledged else { continue };
        let found = committed(&mut client, group).await;
        assert!((*acknowledged..=*sent).contains(&found), "{group}: {acknowledged} {found} {sent}");
    }
}

fn transactional_id(number: usize) -> String {
    format!("transactions-{number}")
}

/// Checks that all committed transactions are complete, and that no aborted ones are visible.
async fn check_transactions(broker: &BrokerHandle, (committed, aborted): &(Vec<String>, Vec<String>)) {
    let mut client = Client::memory(broker).await;
    if !broker.topics().iter().any(|topic| topic == PAIRS) {
        return assert!(committed.is_empty());
    }
    for number in 0..CLIENTS {
        // Aborts a transaction that was open at the power cut.
        let id = transactional_id(number);
        client.call(&find(&id), 3).await;
        assert_eq!(client.call(&init(&id, 60_000), 5).await.error_code, 0);
    }
    let mut found = [Vec::new(), Vec::new()];
    for (partition, values) in (0..).zip(&mut found) {
        *values = committed_values(&mut client, PAIRS, partition).await;
        values.sort_unstable();
        assert!(values.is_sorted_by(|a, b| a < b), "partition {partition} contains duplicates");
    }
    assert_eq!(found[0], found[1], "a transaction is only in one partition");
    assert!(committed.iter().all(|value| found[0].contains(value)), "{committed:?} {found:?}");
    assert!(!aborted.iter().any(|value| found[0].contains(value)), "{aborted:?} {found:?}");
}

/// Starts a broker. The power may be cut during the start, which is then repeated.
async fn start_through_cuts(env: &mut SimEnv) -> BrokerHandle {
    loop {
        if env.random_below(2) == 0 {
            env.disk().crash_at_op(1 + env.random_below(60));
        }
        let mut config = BrokerConfig::new("/data");
        config.listen(Vec::new());
        config.set("offsets.topic.num.partitions", "2").unwrap();
        config.set("transaction.state.log.num.partitions", "2").unwrap();
        let started = Broker::start(env.clone().into(), config, Some(MemoryNetwork::new())).await;
        match started {
            Ok(broker) if env.disk().is_powered() => {
                env.disk().crash_at_op(0);
                return broker;
            }
            Ok(_) => {}
            Err(error) => assert!(!env.disk().is_powered(), "a start failed without a power cut: {error}"),
        }
        *env = env.power_cut().await;
    }
}

async fn power_cuts(mut env: SimEnv) -> History {
    let history = Arc::new(Mutex::new(History::default()));
    for round in 0..ROUNDS {
        let broker = start_through_cuts(&mut env).await;
        let so_far = history.lock().clone();
        check(&broker, &so_far).await;
        check_transactions(&broker, &so_far.transactions).await;
        let mut workers = Vec::new();
        for number in 0..CLIENTS {
            let client = Client::memory(&broker).await;
            workers.push(Worker { client, env: env.clone(), round, number, history: history.clone() });
        }
        // A round ends after a random time or a random number of disk writes.
        env.disk().crash_at_op(100 + env.random_below(900));
        let running = Duration::from_micros(2_000 + env.random_below(60_000));
        let working = futures_util::future::join_all(workers.iter_mut().map(Worker::work));
        let _ = tokio::time::timeout(running, working).await;
        env = env.power_cut().await;
    }
    let broker = start_through_cuts(&mut env).await;
    let history = history.lock().clone();
    check(&broker, &history).await;
    check_transactions(&broker, &history.transactions).await;
    broker.stop().await.unwrap();
    history
}

#[test]
fn acknowledged_writes_survive_power_cuts() {
    let mut records = 0;
    let mut commits = 0;
    let mut transactions = 0;
    for seed in sim::seeds(SEEDS_DEFAULT) {
        let history = sim::run(seed, power_cuts);
        records += history.records.values().map(BTreeMap::len).sum::<usize>();
        transactions += history.transactions.0.len();
        commits += history.commits.values().filter(|(acknowledged, _)| acknowledged.is_some()).count();
    }
    // Otherwise a broker that acknowledges nothing would pass.
    let count = sim::seeds(SEEDS_DEFAULT).count();
    assert!(records >= count * 10, "{records} records were acknowledged");
    assert!(transactions >= count, "{transactions} transactions were committed");
    assert!(commits >= count, "{commits} groups had an acknowledged commit");
}

#[test]
fn a_full_disk_rejects_writes_until_there_is_space() {
    sim::run(1, |env| async move {
        let broker = start_simulated(&env, &[]).await;
        let mut client = Client::memory(&broker).await;
        create_topic(&mut client, "t", 1, &[]).await;
        produce_ok(&mut client, "t", 0, batch(&["before"])).await;
        env.disk().set_capacity(0);
        let full = produce(&mut client, "t", 0, batch(&["x".repeat(5000).as_str()])).await;
        assert_eq!(ErrorCode::from_wire(full.error_code), ErrorCode::KafkaStorageError);
        assert_eq!(read_all(&mut client, "t", 0).await.len(), 1, "reads still work");
        env.disk().remove_capacity_limit();
        assert_eq!(produce_ok(&mut client, "t", 0, batch(&["after"])).await, 1);
        broker.stop().await.unwrap();
    });
}

#[test]
fn a_failed_fsync_takes_the_directory_offline() {
    sim::run(2, |env| async move {
        let broker = start_simulated(&env, &[]).await;
        let mut client = Client::memory(&broker).await;
        create_topic(&mut client, "t", 1, &[]).await;
        produce_ok(&mut client, "t", 0, batch(&["safe"])).await;
        env.disk().fail(Fault::new(Operation::Sync, io::ErrorKind::Other).on(".journal"));
        let failed = produce(&mut client, "t", 0, batch(&["unsafe"])).await;
        assert_eq!(ErrorCode::from_wire(failed.error_code), ErrorCode::KafkaStorageError);
        // fsync is not retried: a second one can succeed although the data was lost.
        let offline = produce(&mut client, "t", 0, batch(&["later"])).await;
        assert_eq!(ErrorCode::from_wire(offline.error_code), ErrorCode::KafkaStorageError);
        let env = env.power_cut().await;
        drop(broker);
        let broker = start_simulated(&env, &[]).await;
        let found = read_all(&mut Client::memory(&broker).await, "t", 0).await;
        assert_eq!(found[0].1, "safe");
        assert!(found.iter().all(|(_, value)| value != "later"));
        broker.stop().await.unwrap();
    });
}

#[test]
fn the_next_start_finishes_a_deletion_in_an_offline_directory() {
    sim::run(2, |env| async move {
        let broker = start_simulated(&env, &[]).await;
        let mut client = Client::memory(&broker).await;
        create_topic(&mut client, "t", 1, &[]).await;
        produce_ok(&mut client, "t", 0, batch(&["safe"])).await;
        env.disk().fail(Fault::new(Operation::Sync, io::ErrorKind::Other).on(".journal"));
        produce(&mut client, "t", 0, batch(&["unsafe"])).await;
        let delete = DeleteTopicsRequest { topic_names: vec![Str::from("t")], ..Default::default() };
        assert_eq!(client.call(&delete, 5).await.responses[0].error_code, 0);
        tokio::time::sleep(Duration::from_secs(1)).await;
        let env = env.power_cut().await;
        drop(broker);
        assert!(env.disk().exists(Path::new("/data/t-0")).unwrap());
        start_simulated(&env, &[]).await.stop().await.unwrap();
        assert!(!env.disk().exists(Path::new("/data/t-0")).unwrap());
    });
}

/// A producer on one machine, while the process of the broker on another machine is killed and restarted.
#[test]
fn a_producer_survives_a_restart_of_the_broker() {
    for seed in 0..3 {
        sim::run(seed, |env| async move {
            let start = async |env: &SimEnv| {
                let mut config = BrokerConfig::new("/data");
                config.listen(vec![Listener::plaintext("", 9092)]);
                let starting = Broker::start(env.clone().into(), config, Some(MemoryNetwork::new()));
                env.spawn("starts a broker", starting).await.unwrap().unwrap()
            };
            let broker = start(&env).await;
            let bootstrap = Bootstrap::parse(&format!("{}:9092", env.ip())).unwrap();
            let client = env.new_machine();
            let producer = Producer::new(client.into(), bootstrap, ProducerConfig::default()).unwrap();
            create_topic(&mut Client::memory(&broker).await, "t", 1, &[]).await;
            let topic = producer.topic("t").unwrap();
            let record = |value| ProduceRecord { value: Some(value), ..ProduceRecord::default() };
            producer.send(&topic, &record(b"before")).await.unwrap().wait().await.unwrap();

            let env = env.kill().await;
            let meanwhile = producer.send(&topic, &record(b"meanwhile")).await.unwrap();
            tokio::time::sleep(Duration::from_secs(1)).await;
            drop(broker);
            let broker = start(&env).await;
            meanwhile.wait().await.unwrap();
            let found = read_all(&mut Client::memory(&broker).await, "t", 0).await;
            assert_eq!(found, [(0, "before".to_owned()), (1, "meanwhile".to_owned())]);
            broker.stop().await.unwrap();
        });
    }
}
