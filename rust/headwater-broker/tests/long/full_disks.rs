//! The disk reserve: what still works when the disks of all nodes are full.

use headwater_client::admin::ConfigResource;
use headwater_env::OpenMode;

use super::clients::{Clients, all_ok, write};
use super::*;

const DISK_BYTES: u64 = 32 << 20;
static VALUE: [u8; 200_000] = [7; _];
const SETTINGS: &[(&str, &str)] = &[
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("min.insync.replicas", "2"),
    ("headwater.log.scrub.bytes.per.second", "0"),
];

struct Fixture {
    cluster: Cluster,
    clients: Clients,
}

impl Fixture {
    async fn start(env: &SimEnv, nodes: usize, cleanup_policy: &str) -> Fixture {
        let cluster = Cluster::with(env, nodes, SETTINGS).await;
        cluster.machines.iter().for_each(|machine| machine.env.disk().set_capacity(DISK_BYTES));
        // The first checkpoint creates the spare file.
        sleep(Duration::from_secs(61)).await;
        let clients = Clients::of(env, &cluster);
        clients.create_topic(TOPIC, cleanup_policy).await;
        Fixture { cluster, clients }
    }

    /// Writes records until one is rejected, and returns their size.
    async fn fill_with_records(&self) -> u64 {
        let producer =
            self.clients.producer(&[("request.timeout.ms", "2000"), ("delivery.timeout.ms", "3000")]);
        let mut bytes = 0;
        loop {
            match write(&producer, TOPIC, "key", Some(&VALUE)).await {
                Ok(()) => bytes += VALUE.len() as u64,
                Err(error) => {
                    assert!(error.contains("MB of the disk are reserved for deletion"), "{error}");
                    return bytes;
                }
            }
        }
    }

    /// Takes all free space, as another program would.
    fn fill_with_other_file(&self) {
        for disk in self.cluster.machines.iter().map(|machine| machine.env.disk()) {
            let file = disk.open(Path::new("/other"), OpenMode::Create).unwrap();
            let usable = disk.space(Path::new("/")).unwrap().usable;
            file.write_all_at(&vec![0; usable as usize], file.len().unwrap()).unwrap();
            file.sync().and_then(|()| disk.sync_dir(Path::new("/"))).unwrap();
        }
    }

    async fn commit_offsets(&self, count: i64) {
        let consumer = self.clients.consumer("group", "classic");
        for offset in 0..count {
            let offsets = BTreeMap::from([(TopicPartition::new(TOPIC, 0), offset.into())]);
            consumer.commit_offsets(&offsets).await.unwrap();
        }
    }

    async fn lower_retention(&self) {
        self.clients.set(ConfigResource::Topic(TOPIC.into()), "retention.ms", "1").await;
    }

    async fn expect_recovery(&self) {
        sleep(Duration::from_secs(30)).await;
        for machine in &self.cluster.machines {
            let usable = machine.env.disk().space(Path::new("/")).unwrap().usable;
            assert!(usable > DISK_BYTES / 2, "{usable}");
        }
        write(&self.clients.producer(&[]), TOPIC, "key", Some(&VALUE)).await.unwrap();
    }
}

/// Fills the disks of one node and of three, with and without another program, and expects `remedy` to free them.
fn frees_space(cleanup_policy: &str, remedy: impl AsyncFn(&mut Fixture)) {
    for (nodes, has_other_program) in [(1, false), (1, true), (3, false), (3, true)] {
        eprintln!("{nodes} nodes, another program: {has_other_program}");
        sim::run(1, async |env| {
            let mut it = Fixture::start(&env, nodes, cleanup_policy).await;
            assert!(it.fill_with_records().await > DISK_BYTES * 2 / 3);
            if has_other_program {
                it.fill_with_other_file();
            }
            remedy(&mut it).await;
            it.expect_recovery().await;
        });
    }
}

#[test]
fn a_lower_retention_frees_space() {
    frees_space("delete", async |it| it.lower_retention().await);
}

#[test]
fn a_full_disk_keeps_held_records_and_names_the_group_until_it_has_passed_them() {
    frees_space("delete", async |it| {
        it.clients.set(ConfigResource::Topic(TOPIC.into()), "retention.groups", "lake").await;
        it.lower_retention().await;
        sleep(Duration::from_secs(30)).await;
        let producer =
            it.clients.producer(&[("request.timeout.ms", "2000"), ("delivery.timeout.ms", "3000")]);
        let error = write(&producer, TOPIC, "key", Some(&VALUE)).await.unwrap_err();
        assert!(error.contains("group `lake` holds 2") && error.contains("`retention.groups`"), "{error}");
        let log = it.cluster.broker(it.cluster.wait_for_leader(0).await).local_log(TOPIC, 0).unwrap();
        assert_eq!(log.log_start(), 0);
        let offsets = BTreeMap::from([(TopicPartition::new(TOPIC, 0), log.high_watermark().into())]);
        all_ok(it.clients.admin().alter_group_offsets("lake", &offsets).await);
    });
}

#[test]
fn deleting_records_frees_space() {
    let before = BTreeMap::from([(TopicPartition::new(TOPIC, 0), -1)]);
    frees_space("delete", async |it| all_ok(it.clients.admin().delete_records(&before).await));
}

#[test]
fn deleting_a_topic_frees_space() {
    frees_space("delete", async |it| all_ok(it.clients.admin().delete_topics(&[TOPIC]).await));
}

#[test]
fn compaction_frees_space() {
    frees_space("compact", async |_| ());
}

#[test]
fn nodes_start_on_full_disks() {
    frees_space("delete", async |it| {
        let all: Vec<usize> = (0..it.cluster.machines.len()).collect();
        for index in &all {
            it.cluster.cut_power(*index).await;
        }
        it.fill_with_other_file();
        it.cluster.start(&all).await;
        it.lower_retention().await;
    });
}

#[test]
fn offsets_and_transactions_are_committed() {
    for nodes in [1, 3] {
        sim::run(1, async |env| {
            let it = Fixture::start(&env, nodes, "delete").await;
            let producer = it.clients.begin_transaction("open", "900000").await;
            write(&producer, TOPIC, "key", None).await.unwrap();
            it.fill_with_records().await;
            it.commit_offsets(10).await;
            it.fill_with_other_file();
            it.commit_offsets(10).await;
            producer.commit_transaction(None).await.unwrap();
            sleep(Duration::from_secs(20)).await;
            let leader = it.cluster.broker(it.cluster.wait_for_leader(0).await);
            let progress = leader.local_log(TOPIC, 0).unwrap().progress();
            assert_eq!(progress.last_stable, progress.log_end);
        });
    }
}

#[test]
fn a_program_that_keeps_writing_does_not_get_the_space_for_metadata() {
    sim::run(1, async |env| {
        let it = Fixture::start(&env, 1, "delete").await;
        it.fill_with_records().await;
        for _ in 0..10 {
            timeout(Duration::from_secs(10), it.commit_offsets(1)).await.ok();
            it.fill_with_other_file();
        }
        // These changes exceed what the metadata log has preallocated.
        for node in 0..10 {
            let topic = ConfigResource::Topic(TOPIC.into());
            let replicas = (1000..5000).map(|index| format!("{index}:{node}"));
            it.clients
                .set(topic, "leader.replication.throttled.replicas", &Vec::from_iter(replicas).join(","))
                .await;
        }
        it.lower_retention().await;
        it.expect_recovery().await;
        sleep(Duration::from_secs(61)).await;
        let spare =
            it.cluster.machines[0].env.disk().open(Path::new("/data/headwater-spare-space"), OpenMode::Read);
        assert_eq!(spare.unwrap().len().unwrap(), DISK_BYTES / 32, "the spare file is complete again");
    });
}
