//! A year in which producers, transactions, groups, topics and schemas come and go. Nothing may grow with age.
//!
//! All retention and expiry times are Kafka's own. Running every timer of a year would take hours, so the machines are
//! paused between the work of two days. Both clocks advance meanwhile, and each overdue timer then fires once.
//! Sessions and transactions do not time out during a pause, so they get [`SHORT_TIMEOUT_MS`].

use headwater_client::admin::{ConfigChange, ConfigResource};
use headwater_client::{Acknowledgement, PollLimits, ShareConsumer, ShareConsumerConfig};
use headwater_env::{Disk, crashsafe};
use headwater_registry::{Candidate, Registry, Request};
use headwater_schema::Format;

use super::clients::{Clients, all_ok, write};
use super::*;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const PATIENCE: Duration = Duration::from_secs(60);
/// Shorter than the time for which the machines run each day.
const SHORT_TIMEOUT_MS: &str = "10000";
/// The permanent topics and their cleanup policies.
const TOPICS: [(&str, &str); 3] = [("delete", "delete"), ("compact", "compact"), ("both", "compact,delete")];
/// Sizes that fit the small load. With the defaults, it would not fill the metadata log once.
const SETTINGS: &[(&str, &str)] = &[
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
    ("metadata.log.max.record.bytes.between.snapshots", "16384"),
    ("group.consumer.min.session.timeout.ms", SHORT_TIMEOUT_MS),
    ("group.consumer.session.timeout.ms", SHORT_TIMEOUT_MS),
];

/// The highest value of each measure in a period.
#[derive(Debug, Default)]
struct Peaks(BTreeMap<String, u64>);

impl Peaks {
    fn note(&mut self, name: &str, value: u64) {
        let peak = self.0.entry(name.to_owned()).or_default();
        *peak = value.max(*peak);
    }

    fn measure(&mut self, cluster: &Cluster) {
        self.note("tasks", tokio::runtime::Handle::current().metrics().num_alive_tasks() as u64);
        for (index, machine) in cluster.machines.iter().enumerate() {
            let mut sums = BTreeMap::new();
            add_files(machine.env.disk(), Path::new("/data"), &mut sums);
            sums.iter().for_each(|(name, sum)| self.note(name, *sum));
            let metrics = cluster.broker(index).scrape();
            let samples = metrics
                .lines()
                .filter(|line| !line.starts_with('#'))
                .filter_map(|line| line.rsplit_once(' '));
            for (name, value) in samples {
                if name.starts_with("headwater_budget_used") || name.ends_with("_live") {
                    self.note(name, value.parse().unwrap());
                }
            }
            self.note("lines of metrics", metrics.lines().count() as u64);
        }
    }

    async fn measure_restart(&mut self, cluster: &mut Cluster) {
        for index in 0..cluster.machines.len() {
            cluster.cut_power(index).await;
            let before = cluster.machines[index].env.disk().counters();
            cluster.start(&[index]).await;
            // The coordinators load after the start.
            sleep(Duration::from_secs(2)).await;
            let after = cluster.machines[index].env.disk().counters();
            self.note("restart: bytes read", after.read_bytes - before.read_bytes);
            self.note("restart: files opened", after.calls(Operation::Open) - before.calls(Operation::Open));
        }
    }
}

/// Adds up files and bytes by the name of their folder without digits, so that a large topic cannot hide a small one.
fn add_files(disk: &Disk, folder: &Path, sums: &mut BTreeMap<String, u64>) {
    let kind = folder.to_str().unwrap().replace(|letter: char| letter.is_ascii_digit() || letter == '-', "");
    for entry in disk.read_dir(folder).unwrap() {
        let path = folder.join(&entry.name);
        *sums.entry(format!("files in {kind}")).or_default() += 1;
        if entry.is_dir {
            add_files(disk, &path, sums);
        } else if !entry.name.ends_with(".journal") {
            // The journal has a fixed limit, which this load does not reach.
            let bytes = crashsafe::read_file(disk, &path, 1 << 24).unwrap();
            let preallocated =
                bytes.rchunks_exact(1024).take_while(|block| **block == [0; 1024]).count() * 1024;
            *sums.entry(format!("bytes in {kind}")).or_default() += (bytes.len() - preallocated) as u64;
            if entry.name == "leader-epoch-checkpoint" {
                let lines = str::from_utf8(&bytes).unwrap().lines().count();
                *sums.entry(format!("epochs in {kind}")).or_default() += lines as u64;
            }
        }
    }
}

impl Clients {
    async fn work(&self, day: u32) {
        let daily = format!("daily-{day:03}");
        self.create_topic(&daily, "delete").await;
        self.produce(day, &daily).await;
        let groups = ["classic", "consumer"].into_iter().flat_map(|protocol| {
            [(format!("{protocol}-{day:03}"), protocol), (format!("permanent-{protocol}"), protocol)]
        });
        tokio::join!(
            join_all(groups.map(|(group, protocol)| self.consume(group, protocol, &daily))),
            self.transact(day),
            self.share(day, &daily),
            self.register_schema(day),
        );
        if day >= 3 {
            all_ok(self.admin().delete_topics(&[&format!("daily-{:03}", day - 3)]).await);
        }
    }

    /// Each key lives for one day.
    async fn produce(&self, day: u32, daily: &str) {
        let producer = self.producer(&[]);
        for topic in TOPICS.map(|(name, _)| name).into_iter().chain([daily]) {
            write(&producer, topic, &format!("{:03}", day + 1), Some(b"value")).await.unwrap();
            write(&producer, topic, &format!("{day:03}"), None).await.unwrap();
        }
    }

    async fn transact(&self, day: u32) {
        for ending in ["commit", "abort", "crash"] {
            let id = format!("{ending}-{day:03}");
            let producer = self.begin_transaction(&id, SHORT_TIMEOUT_MS).await;
            for (topic, _) in TOPICS {
                write(&producer, topic, ending, Some(b"value")).await.unwrap();
            }
            let offsets = BTreeMap::from([(TopicPartition::new("delete", 0), 0.into())]);
            let group = self.consumer(&id, "classic").group_metadata().unwrap();
            producer.send_offsets_to_transaction(&offsets, &group, None).await.unwrap();
            match ending {
                "commit" => producer.commit_transaction(None).await.unwrap(),
                "abort" => producer.abort_transaction(None).await.unwrap(),
                _ => producer.client().close(),
            }
        }
    }

    async fn consume(&self, group: String, protocol: &str, daily: &str) {
        let session = [("session.timeout.ms", SHORT_TIMEOUT_MS)];
        let consumer =
            self.consumer_with(&group, protocol, if protocol == "classic" { &session } else { &[] });
        consumer.subscribe(&["delete", daily]).unwrap();
        let reading = async {
            while consumer.poll(PollLimits::bytes(1 << 20), PATIENCE).await.unwrap().partitions.is_empty() {}
        };
        timeout(PATIENCE, reading).await.unwrap();
        consumer.commit().await.unwrap();
        // Some members disappear without leaving their group.
        if group.ends_with(['0', '5']) {
            consumer.client().close();
        } else {
            consumer.close(PATIENCE).await.unwrap();
        }
    }

    /// A share group ends with its topics. Its configs and its dead letters outlive it, so the program deletes them.
    async fn share(&self, day: u32, daily: &str) {
        let temporary = format!("queue-{day:03}");
        for group in ["queue", &temporary] {
            let config = ShareConsumerConfig { group_id: group.into(), ..Default::default() };
            let worker =
                ShareConsumer::new(self.env.clone(), self.bootstrap.clone(), config, &[daily]).unwrap();
            let record = worker.poll(1, PATIENCE).await.unwrap().remove(0);
            assert!(record.lock.acknowledge(Acknowledgement::Accept));
            worker.close(PATIENCE).await.unwrap();
        }
        all_ok(self.admin().delete_topics(&[&format!("dlq.{temporary}")]).await);
        let names = [
            "share.auto.offset.reset",
            "share.isolation.level",
            "headwater.retry.backoff.ms",
            "errors.deadletterqueue.topic.name",
            "errors.deadletterqueue.copy.record.enable",
        ];
        let unset = names.map(|name| ConfigChange::Delete(name.into())).to_vec();
        all_ok(self.admin().alter_configs(&[(ConfigResource::Group(temporary), unset)].into(), false).await);
    }

    async fn register_schema(&self, day: u32) {
        let registry = Registry::in_cluster(self.admin());
        let text = format!(r#"{{"type":"int","day":"{day:03}"}}"#);
        let candidate = Candidate { format: Format::Avro, text, ..Candidate::default() };
        registry.register(&format!("daily-{day:03}").parse().unwrap(), &candidate).await.unwrap();
        if day >= 3 {
            for permanent in ["false", "true"] {
                let request = Request::at("DELETE", &format!("/subjects/daily-{:03}", day - 3));
                let query = vec![("permanent".to_owned(), permanent.to_owned())];
                registry.call(Request { query, ..request }).await.unwrap();
            }
        }
    }
}

/// Returns by how much a measure may grow in the last two periods.
fn expected_growth(name: &str, periods: &[Peaks; 4]) -> u64 {
    let new_epochs = |folder: &str| {
        let count = |period: &Peaks| period.0.get(&format!("epochs in {folder}")).copied().unwrap_or(0);
        count(&periods[3]).saturating_sub(count(&periods[1]))
    };
    match name.split_once(" in ") {
        Some((_, "/data/delete" | "/data/both")) => 0,
        // The lists of recent replies and of deleted topics have limits that this load does not reach.
        Some(("bytes", "/data/__cluster_metadata")) => 64 << 10,
        // A log whose start never moves keeps a batch header or a marker for each election.
        Some(("bytes", folder)) => 120 * new_epochs(folder),
        Some(("epochs", folder)) => new_epochs(folder),
        // Those of one segment.
        Some(("files", _)) => 4,
        _ => 0,
    }
}

/// Runs four periods, each of which ends with a power cut, and compares the last one with the first two. Segments roll
/// on the first work day after a week, and `period_days` must be a multiple of that cycle.
fn levels_off(nodes: usize, period_days: u32, pause_days: u32) {
    let periods = sim::run(1, async |env| {
        let mut cluster = Cluster::with(&env, nodes, SETTINGS).await;
        sleep(Duration::from_secs(5)).await;
        let clients = Clients::of(&env, &cluster);
        for (name, cleanup_policy) in TOPICS {
            clients.create_topic(name, cleanup_policy).await;
        }
        if nodes > 1 {
            // Each pause causes elections. Waiting for the default ratio would multiply the bytes that they leave.
            clients.set(ConfigResource::Broker(None), "log.cleaner.min.cleanable.ratio", "0").await;
        }
        let mut periods: [Peaks; 4] = Default::default();
        for (period, peaks) in (0..).zip(&mut periods) {
            let work_days = period_days / pause_days;
            for day in period * work_days..(period + 1) * work_days {
                Box::pin(clients.work(day)).await;
                sleep(Duration::from_secs(1)).await;
                cluster.machines.iter().for_each(|machine| machine.env.pause());
                sleep(DAY * pause_days).await;
                cluster.machines.iter().for_each(|machine| machine.env.resume());
                sleep(Duration::from_secs(16)).await;
                peaks.measure(&cluster);
            }
            peaks.measure_restart(&mut cluster).await;
        }
        periods
    });
    let mut growing = Vec::new();
    for name in periods[3].0.keys() {
        let peaks = periods.each_ref().map(|period| period.0.get(name).copied().unwrap_or(0));
        eprintln!("{name}: {peaks:?}");
        // Steady growth would double the value.
        if peaks[3] > peaks[0].max(peaks[1]) * 11 / 10 + 2 + expected_growth(name, &periods) {
            growing.push((name, peaks));
        }
    }
    assert!(periods[3].0[r#"headwater_budget_used{budget="state"}"#] > 0);
    assert_eq!(growing, []);
}

#[test]
fn nothing_grows_in_a_few_months() {
    levels_off(1, 24, 2);
}

#[test]
#[ignore = "slow; `make test-slow` runs it"]
fn nothing_grows_in_a_year_on_one_node() {
    levels_off(1, 91, 1);
}

#[test]
#[ignore = "slow; `make test-slow` runs it"]
fn nothing_grows_in_a_year_on_three_nodes() {
    levels_off(3, 96, 4);
}
