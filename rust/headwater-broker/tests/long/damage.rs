//! Damaged and removed files of replicas.

use std::path::PathBuf;

use headwater_client::{ClientError, Consumer, ConsumerConfig, PollLimits};
use headwater_env::{OpenMode, crashsafe};
use headwater_log::verify::verify_directory;

use super::*;

const FOLDER: &str = "/data/t-0";
/// Batches of one record. Their timestamps are a second apart, so four fill a segment.
const RECORDS: i64 = 22;
const SETTINGS: &[(&str, &str)] = &[("log.roll.ms", "3500"), ("log.index.interval.bytes", "100")];
const WITHOUT_SCRUBBING: &[(&str, &str)] = &[SETTINGS[0], ("headwater.log.scrub.bytes.per.second", "0")];
const ONE_COORDINATOR: &[(&str, &str)] = &[SETTINGS[0], ("offsets.topic.num.partitions", "1")];

fn value(offset: i64) -> String {
    format!("{offset:04}").repeat(60)
}

/// A change of the files of partition 0. Segments are counted from the oldest.
#[derive(Debug, Clone, Copy)]
enum Harm {
    /// Flips a bit at this position of the second batch of a segment.
    Flip(usize, u64),
    /// Flips a bit at this position of the first file with this suffix.
    FlipIndex(&'static str, u64),
    /// Removes all files of a segment.
    Remove(usize),
    /// Keeps this many batches of a segment, and this many bytes of the next batch.
    Cut(usize, u64, u64),
}

use Harm::*;

const NEWEST: usize = 5;
const IN_RECORDS: u64 = 150;
const HARMS: [Harm; 14] = [
    Flip(1, IN_RECORDS),
    Flip(NEWEST, IN_RECORDS),
    // The base offset, the length, the leader epoch and the last offset delta.
    Flip(1, 7),
    Flip(NEWEST, 6),
    Flip(1, 10),
    Flip(1, 13),
    Flip(1, 26),
    FlipIndex(".index", 6),
    FlipIndex(".timeindex", 7),
    Remove(0),
    Remove(2),
    Remove(NEWEST),
    Cut(2, 1, 0),
    Cut(NEWEST, 1, 100),
];

impl Harm {
    fn apply(self, machine: &Machine) {
        let disk = machine.env.disk();
        let files = |suffix: &str| -> Vec<PathBuf> {
            let names = disk.read_dir(Path::new(FOLDER)).unwrap().into_iter().map(|entry| entry.name);
            names.filter(|name| name.ends_with(suffix)).map(|name| Path::new(FOLDER).join(name)).collect()
        };
        let segments = files(".log");
        let batch_bytes = batch(&[&value(0)]).len() as u64;
        assert_eq!(segments.len(), NEWEST + 1);
        let flip = |path: &Path, position| {
            let file = disk.open(path, OpenMode::ReadWrite).unwrap();
            let mut byte = [0];
            file.read_exact_at(&mut byte, position).unwrap();
            file.write_all_at(&[byte[0] ^ 2], position).unwrap();
            file.sync().unwrap();
        };
        match self {
            Flip(segment, position) => flip(&segments[segment], batch_bytes + position),
            FlipIndex(suffix, position) => flip(&files(suffix)[0], position),
            Remove(segment) => {
                let own =
                    files("").into_iter().filter(|path| path.file_stem() == segments[segment].file_stem());
                own.for_each(|path| crashsafe::remove_file_durably(disk, &path).unwrap());
            }
            Cut(segment, batches, bytes) => {
                let file = disk.open(&segments[segment], OpenMode::ReadWrite).unwrap();
                file.set_len(batches * batch_bytes + bytes).unwrap();
            }
        }
    }
}

/// Starts a cluster and fills partition 0.
async fn filled(
    env: &SimEnv,
    count: usize,
    settings: &'static [(&str, &str)],
    configs: &[(&str, &str)],
) -> Cluster {
    let cluster = Cluster::with(env, count, settings).await;
    let mut request = topic_request(TOPIC, PARTITIONS, configs);
    request.topics[0].replication_factor = count as i16;
    let create =
        async || Client::memory(cluster.broker(0)).await.call(&request, 7).await.topics[0].error_code == 0;
    until("the topic is created", create).await;
    let producer = cluster.producer(&env.new_machine());
    let topic = producer.topic(TOPIC).unwrap();
    let is_compacted = !configs.is_empty();
    let start_ms = env.wall_ms();
    for offset in 0..RECORDS {
        let key = offset.to_be_bytes();
        let value = value(offset);
        let key = is_compacted.then_some(&key[..]);
        let record = ProduceRecord {
            key,
            value: Some(value.as_bytes()),
            partition: Some(0),
            timestamp: Some(start_ms + offset * 1000),
            ..Default::default()
        };
        producer.send(&topic, &record).await.unwrap().wait().await.unwrap();
    }
    // Followers learn the high watermark.
    sleep(Duration::from_secs(1)).await;
    cluster
}

impl Cluster {
    async fn stop(&mut self, index: usize) {
        let broker = self.machines[index].broker.take().unwrap();
        self.machines[index]
            .env
            .spawn("stops a broker", async move { broker.stop().await })
            .await
            .unwrap()
            .unwrap();
        self.kill(index).await;
    }

    /// Reads partition 0. Returns the offsets of its records, up to the first error.
    async fn consume(&self, env: &SimEnv) -> (Vec<i64>, Option<ClientError>) {
        let mut config = ConsumerConfig::default();
        config.set("auto.offset.reset", "earliest").unwrap();
        let bootstrap = Bootstrap::parse(&self.addresses).unwrap();
        let consumer = Consumer::new(env.new_machine().into(), bootstrap, config).unwrap();
        consumer.assign(&[TopicPartition::new(TOPIC, 0)]).unwrap();
        let mut offsets = Vec::new();
        for _ in 0..100 {
            let polled = match consumer.poll(PollLimits::bytes(usize::MAX), Duration::from_secs(1)).await {
                Ok(polled) => polled,
                Err(error) => return (offsets, Some(error)),
            };
            for fetched in polled.partitions {
                let mut cursor = fetched.records();
                while let Some(record) = cursor.next_record().unwrap() {
                    assert!(record.value == Some(value(record.offset).as_bytes()), "at {}", record.offset);
                    offsets.push(record.offset);
                }
            }
            if offsets.last() == Some(&(RECORDS - 1)) {
                return (offsets, None);
            }
        }
        panic!("the consumer hangs after {offsets:?}");
    }

    /// Waits for a pass of the background check, and asserts that all replicas are intact and complete.
    async fn assert_repaired(self, what: impl std::fmt::Debug) {
        sleep(Duration::from_secs(25)).await;
        let disks: Vec<_> = self.machines.iter().map(|machine| machine.env.disk().clone()).collect();
        for index in 0..disks.len() {
            assert_eq!(self.broker(index).problems(), [""; 0], "{what:?}");
        }
        assert_eq!(self.partition().isr.len(), disks.len(), "{what:?}");
        let records = self.stop_and_compare().await.remove(&0).unwrap();
        assert!(records.into_iter().eq((0..RECORDS).map(|offset| (offset, value(offset)))), "{what:?}");
        for disk in disks {
            assert_eq!(verify_directory(&disk, Path::new("/data")).unwrap().findings, [], "{what:?}");
        }
    }

    fn partition(&self) -> headwater_controller::PartitionImage {
        let broker = self.machines.iter().find_map(|machine| machine.broker.as_ref()).unwrap();
        headwater_controller::PartitionImage::clone(broker.metadata().topics.partition(TOPIC, 0).unwrap())
    }
}

#[test]
fn the_background_check_finds_damage_in_running_nodes() {
    for (seed, harm) in (0..).zip(HARMS) {
        sim::run(seed, |env| async move {
            let cluster = filled(&env, 3, SETTINGS, &[]).await;
            cluster.consume(&env).await;
            // The leader or a follower.
            harm.apply(&cluster.machines[(cluster.wait_for_leader(0).await + seed as usize % 2) % 3]);
            cluster.assert_repaired(harm).await;
        });
    }
}

#[test]
fn damage_in_a_stopped_node_is_reported_by_verify_and_repaired_after_an_outage() {
    for (seed, harm) in (0..).zip(HARMS) {
        sim::run(seed, |env| async move {
            let mut cluster = filled(&env, 3, SETTINGS, &[]).await;
            let leader = cluster.wait_for_leader(0).await;
            for index in [(leader + 1) % 3, leader] {
                cluster.stop(index).await;
            }
            cluster.kill((leader + 2) % 3).await;
            harm.apply(&cluster.machines[leader]);
            let report = verify_directory(cluster.machines[leader].env.disk(), Path::new("/data")).unwrap();
            assert!(!report.has_no_errors(), "{harm:?}");
            cluster.start(&[0, 1, 2]).await;
            let (offsets, error) = cluster.consume(&env).await;
            assert!(error.is_none() && offsets.into_iter().eq(0..RECORDS), "{harm:?}: {error:?}");
            cluster.assert_repaired(harm).await;
        });
    }
}

/// The checkpoint of the recovery points is older than the records.
#[test]
fn a_killed_node_with_damage_is_not_elected() {
    for harm in [Remove(0), Remove(2), Remove(NEWEST), Cut(2, 1, 0), Flip(1, IN_RECORDS), Flip(NEWEST, 10)] {
        sim::run(1, |env| async move {
            let mut cluster = filled(&env, 3, SETTINGS, &[]).await;
            let leader = cluster.wait_for_leader(0).await;
            for index in 0..3 {
                cluster.kill(index).await;
            }
            // The journal would restore the newest records.
            let disk = cluster.machines[leader].env.disk();
            let journals = disk
                .read_dir(Path::new("/data"))
                .unwrap()
                .into_iter()
                .filter(|entry| entry.name.ends_with(".journal"));
            journals.for_each(|entry| disk.remove_file(&Path::new("/data").join(entry.name)).unwrap());
            harm.apply(&cluster.machines[leader]);
            cluster.start(&[leader, (leader + 1) % 3]).await;
            cluster.start(&[(leader + 2) % 3]).await;
            cluster.assert_repaired(harm).await;
        });
    }
}

#[test]
fn a_leader_is_replaced_within_two_seconds_of_a_read() {
    sim::run(1, |env| async move {
        let cluster = filled(&env, 3, WITHOUT_SCRUBBING, &[]).await;
        let leader = cluster.wait_for_leader(0).await;
        Flip(1, IN_RECORDS).apply(&cluster.machines[leader]);
        let response =
            Client::memory(cluster.broker(leader)).await.call(&fetch_request(TOPIC, 0, 5), FETCH).await;
        assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::KafkaStorageError.code());
        sleep(Duration::from_secs(2)).await;
        assert!(cluster.leader(0).is_some_and(|new| new != leader));
        cluster.assert_repaired(()).await;
    });
}

#[test]
fn replicas_that_are_all_damaged_repair_each_other() {
    let flips = [Flip(1, IN_RECORDS), Flip(2, IN_RECORDS), Flip(3, 7)];
    let removals = [Remove(0), Remove(1), Remove(NEWEST)];
    let compacted: &[_] = &[("cleanup.policy", "compact")];
    for (harms, configs, are_stopped) in [
        (flips, &[][..], false),
        (removals, &[], true),
        (removals, compacted, false),
        (removals, compacted, true),
    ] {
        sim::run(1, |env| async move {
            let mut cluster = filled(&env, 3, SETTINGS, configs).await;
            for index in (0..3).filter(|_| are_stopped) {
                cluster.stop(index).await;
            }
            harms.iter().zip(&cluster.machines).for_each(|(harm, machine)| harm.apply(machine));
            if are_stopped {
                cluster.start(&[0, 1, 2]).await;
            }
            cluster.assert_repaired((harms, configs, are_stopped)).await;
        });
    }
}

#[test]
fn a_power_failure_during_a_repair_loses_nothing() {
    let compacted: &[_] = &[("cleanup.policy", "compact")];
    for (operation, configs) in (1..70).step_by(7).zip([&[][..], compacted].into_iter().cycle()) {
        sim::run(operation, |env| async move {
            let mut cluster = filled(&env, 3, WITHOUT_SCRUBBING, configs).await;
            let leader = cluster.wait_for_leader(0).await;
            Flip(1, IN_RECORDS).apply(&cluster.machines[leader]);
            cluster.machines[leader].env.disk().crash_at_op(operation);
            cluster
                .broker(leader)
                .local_log(TOPIC, 0)
                .unwrap()
                .read(5, 1, true, Isolation::LogEnd)
                .unwrap_err();
            sleep(Duration::from_secs(1)).await;
            cluster.settings = SETTINGS;
            cluster.cut_all_power().await;
            cluster.assert_repaired(operation).await;
        });
    }
}

#[test]
fn damage_in_all_replicas_is_reported_and_does_not_move_the_leader_forever() {
    sim::run(1, |env| async move {
        let cluster = filled(&env, 3, SETTINGS, &[]).await;
        cluster.machines.iter().for_each(|machine| Flip(1, IN_RECORDS).apply(machine));
        sleep(Duration::from_secs(30)).await;
        let before = cluster.partition();
        let (offsets, error) = cluster.consume(&env).await;
        assert_eq!(offsets, [0, 1, 2, 3, 4]);
        assert!(matches!(error, Some(ClientError::CorruptBatch { offset: 5, .. })), "{error:?}");
        assert_eq!(produce_soon(&cluster.producer(&env.new_machine()), 0).await, RECORDS);
        sleep(Duration::from_secs(120)).await;
        // The preferred leader may return.
        let after = cluster.partition();
        assert!(after.partition_epoch <= before.partition_epoch + 1 && after.isr.len() == 3, "{after:?}");
        let problems = cluster.broker(0).problems().concat();
        assert!(
            problems.contains("offsets 5 to 5 of t-0") && problems.contains("`headwater repair /data`"),
            "{problems}"
        );
    });
}

#[test]
fn a_replica_is_repaired_when_the_intact_copy_returns() {
    sim::run(1, |env| async move {
        let mut cluster = filled(&env, 3, SETTINGS, &[]).await;
        cluster.stop(2).await;
        cluster.machines[..2].iter().for_each(|machine| Remove(1).apply(machine));
        sleep(Duration::from_secs(30)).await;
        assert_eq!(cluster.broker(0).problems().len(), 1);
        cluster.start(&[2]).await;
        cluster.assert_repaired(()).await;
    });
}

#[test]
fn without_another_copy_consumers_get_an_error_until_the_damage_is_skipped() {
    for (harm, lost) in
        [(Flip(1, IN_RECORDS), 5..6), (Remove(0), 0..4), (Remove(2), 8..12), (Flip(1, 7), 0..0)]
    {
        sim::run(1, |env| async move {
            let mut cluster = filled(&env, 1, SETTINGS, &[]).await;
            cluster.stop(0).await;
            harm.apply(&cluster.machines[0]);
            cluster.start(&[0]).await;
            let error = cluster.consume(&env).await.1.expect("an error");
            assert!(error.code() == Some(ErrorCode::CorruptMessage), "{harm:?}: {error}");
            assert!(cluster.broker(0).problems()[0].contains("headwater repair"));
            let health = super::verdict::health(&env, &cluster.addresses).await;
            assert_eq!(health.leaderless.is_empty(), matches!(harm, Flip(..)), "{harm:?}: {health:#?}");

            cluster.stop(0).await;
            let directory =
                ReadOnlyDir::open(cluster.machines[0].env.clone().into(), Path::new("/data")).unwrap();
            let segments = directory.inspect(&TopicPartition::new(TOPIC, 0)).unwrap();
            directory.skip_damage(segments).unwrap();
            cluster.start(&[0]).await;
            let (offsets, error) = cluster.consume(&env).await;
            let expected = (0..RECORDS).filter(|offset| !lost.contains(offset));
            assert!(
                error.is_none() && offsets.iter().copied().eq(expected),
                "{harm:?}: {offsets:?} {error:?}"
            );
            sleep(Duration::from_secs(25)).await;
            assert_eq!(cluster.broker(0).problems(), [""; 0]);
        });
    }
}

#[test]
fn a_single_server_keeps_its_records_without_meta_properties() {
    sim::run(1, |env| async move {
        let mut cluster = filled(&env, 1, SETTINGS, &[]).await;
        cluster.stop(0).await;
        cluster.machines[0].env.disk().remove_file(Path::new("/data/meta.properties")).unwrap();
        for _ in 0..2 {
            cluster.start(&[0]).await;
            assert!(cluster.consume(&env).await.0.into_iter().eq(0..RECORDS));
            cluster.kill(0).await;
        }
    });
}

#[test]
fn a_coordinator_with_a_damaged_log_keeps_the_offsets_of_its_groups() {
    sim::run(1, |env| async move {
        let mut cluster = filled(&env, 3, ONE_COORDINATOR, &[]).await;
        let partition = TopicPartition::new(TOPIC, 0);
        let addresses = cluster.addresses.clone();
        let consumer = || {
            let mut config = ConsumerConfig::default();
            config.set("group.id", "readers").unwrap();
            Consumer::new(env.new_machine().into(), Bootstrap::parse(&addresses).unwrap(), config).unwrap()
        };
        for offset in 1..=3 {
            consumer().commit_offsets(&BTreeMap::from([(partition.clone(), offset.into())])).await.unwrap();
        }
        for index in 0..3 {
            cluster.stop(index).await;
        }
        // Each replica loses another batch.
        for (index, machine) in (0..).zip(&cluster.machines) {
            let path = Path::new("/data/__consumer_offsets-0/00000000000000000000.log");
            let file = machine.env.disk().open(path, OpenMode::ReadWrite).unwrap();
            file.write_all_at(b"damage", file.len().unwrap() / 3 * index + 70).unwrap();
        }
        cluster.start(&[0, 1, 2]).await;
        let committed = consumer().committed(std::slice::from_ref(&partition)).await.unwrap();
        assert_eq!(committed[&partition].as_ref().map(|committed| committed.offset), Some(3));
        cluster.assert_repaired(()).await;
    });
}
