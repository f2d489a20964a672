//! The machines of the cluster. Like a service manager, [`Nodes::supervise`] restarts brokers that have ended.

use std::mem;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use headwater_broker::{Broker, BrokerConfig, BrokerHandle, Listener, LocalReplica, StartError};
use headwater_controller::MetadataImage;
use headwater_env::sim::SimEnv;
use headwater_env::{LONG_PATIENCE, TaskHandle, crashsafe};
use headwater_log::verify::verify_directory;
use tokio::time::{Instant, sleep};

use super::{RECOVERY_MAX, STEP, one_in, pick};

pub(super) const DATA: &str = "/data";
/// How long a healthy disk may take for a flush or other blocking work.
pub(super) const DISK_DELAY_MS_MAX: u64 = 8;
pub(super) const PORT: u16 = 9092;
pub(super) const RACKS: [&str; 3] = ["a", "b", "c"];
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Broker settings, and the values that a run chooses from. Small values exercise rare code paths more often.
const SETTINGS: &[(&str, &[&str])] = &[
    ("broker.session.timeout.ms", &["3000", "9000"]),
    ("group.consumer.assignment.interval.ms", &["0", "0", "1000"]),
    ("group.consumer.heartbeat.interval.ms", &["1000"]),
    ("group.consumer.session.timeout.ms", &["15000"]),
    ("group.initial.rebalance.delay.ms", &["0", "3000"]),
    ("group.max.session.timeout.ms", &["30000"]),
    ("group.min.session.timeout.ms", &["100"]),
    ("headwater.connection.bytes.max", &["1048576", "134217728"]),
    ("headwater.connection.requests.max", &["16", "1024", "1024"]),
    ("headwater.coordinator.log.records.min", &["10", "50000"]),
    ("headwater.quorum.voters", &["3", "3", "5"]),
    ("headwater.memory.bytes", &["134217728", "4294967296"]),
    ("log.cleaner.backoff.ms", &["3000"]),
    ("log.flush.offset.checkpoint.interval.ms", &["2000", "60000"]),
    ("log.retention.check.interval.ms", &["3000"]),
    ("metadata.log.max.record.bytes.between.snapshots", &["4096", "8388608"]),
    ("offsets.retention.check.interval.ms", &["5000", "600000"]),
    ("offsets.topic.num.partitions", &["2"]),
    ("replica.fetch.max.bytes", &["500", "1048576"]),
    ("replica.lag.time.max.ms", &["2000", "30000"]),
    ("transaction.max.timeout.ms", &["30000"]),
    ("transaction.remove.expired.transaction.cleanup.interval.ms", &["5000"]),
    ("transaction.state.log.num.partitions", &["2"]),
    ("transactional.id.expiration.ms", &["10000", "604800000"]),
];

/// The settings of a run in which nodes and clients log in, and do so again every few seconds.
const SECURED: &[(&str, &str)] = &[
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("connections.max.reauth.ms", "7000"),
    ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN"),
    ("sasl.jaas.config", "PlainLoginModule required username=node password=a user_node=a user_client=b;"),
    ("super.users", "User:node;User:client"),
];
const LOGIN: &[(&str, &str)] = &[
    ("security.protocol", "SASL_PLAINTEXT"),
    ("sasl.mechanism", "PLAIN"),
    ("sasl.username", "client"),
    ("sasl.password", "b"),
];

pub(super) struct Nodes {
    pub(super) all: Vec<Node>,
    /// The security settings of clients.
    pub(super) login: &'static [(&'static str, &'static str)],
    pub(super) addresses: String,
}

pub(super) struct Node {
    pub(super) env: SimEnv,
    pub(super) id: i32,
    /// Whether the disk has returned an error after which the broker may stop.
    pub(super) may_fail: bool,
    /// Whether the node is being removed from the cluster. It is not restarted then.
    pub(super) is_removed: bool,
    pub(super) config: BrokerConfig,
    process: Process,
    pub(super) starts: u32,
    start_at: Instant,
}

enum Process {
    Ended,
    Starting(TaskHandle<Result<BrokerHandle, StartError>>),
    Running(BrokerHandle),
    Stopping(BrokerHandle, TaskHandle<()>),
}

/// The state of a running broker.
pub(super) struct NodeState {
    pub(super) id: i32,
    /// How often the node was started.
    pub(super) starts: u32,
    pub(super) image: Arc<MetadataImage>,
    pub(super) replicas: Vec<LocalReplica>,
}

impl Nodes {
    /// Returns once `count` machines have formed a cluster.
    pub(super) async fn start(env: &SimEnv, count: usize) -> Nodes {
        let machines: Vec<SimEnv> = (0..count).map(|_| env.new_machine()).collect();
        let addresses: Vec<String> =
            machines.iter().map(|machine| format!("{}:{PORT}", machine.ip())).collect();
        let addresses = addresses.join(",");
        let mut config = BrokerConfig::new(DATA);
        config.set("controller.quorum.bootstrap.servers", &addresses).unwrap();
        // With Kafka's seven days, a clock that is wrong by a month could delete records and offsets.
        config.set("headwater.initial.retention.unlimited", "false").unwrap();
        for &(name, values) in SETTINGS {
            let value = pick(env, values);
            tracing::info!(name, value, "setting");
            config.set(name, value).unwrap();
        }
        let (security, login) = if one_in(env, 3) { (SECURED, LOGIN) } else { (&[][..], &[][..]) };
        tracing::info!(is_secured = !login.is_empty());
        security.iter().for_each(|(name, value)| config.set(name, value).unwrap());
        let mut all: Vec<Node> =
            (1..).zip(machines).map(|(id, machine)| Node::new(machine, id, config.clone())).collect();
        if one_in(env, 2) {
            for (node, rack) in all.iter_mut().zip(RACKS.iter().cycle()) {
                node.config.set("broker.rack", rack).unwrap();
            }
        }
        let mut nodes = Nodes { all, login, addresses };
        while nodes.observe().count() < count {
            assert!(env.elapsed() < RECOVERY_MAX, "the nodes do not form a cluster");
            nodes.supervise().await;
            sleep(STEP).await;
        }
        nodes
    }

    /// Adds a machine that joins the cluster.
    pub(super) fn add(&mut self, id: i32) {
        let env = self.all[0].env.new_machine();
        let mut config = self.all[0].config.clone();
        config.set("node.id", &id.to_string()).unwrap();
        if config.values().contains_key("broker.rack") {
            config.set("broker.rack", pick(&env, &["a", "b", "c", "d"])).unwrap();
        }
        self.all.push(Node::new(env, id, config));
    }

    pub(super) fn by_id(&mut self, id: i32) -> &mut Node {
        self.all.iter_mut().find(|node| node.id == id).unwrap()
    }

    /// Detects brokers that have started or exited, and restarts those whose downtime is over.
    pub(super) async fn supervise(&mut self) {
        for node in &mut self.all {
            node.supervise().await;
        }
    }

    /// Returns the states of the running brokers, including paused ones.
    pub(super) fn observe(&self) -> impl Iterator<Item = NodeState> {
        self.all.iter().filter_map(|node| {
            let (Process::Running(broker) | Process::Stopping(broker, _)) = &node.process else {
                return None;
            };
            Some(NodeState {
                id: node.id,
                starts: node.starts,
                image: broker.metadata(),
                replicas: broker.replicas(),
            })
        })
    }

    /// Stops all brokers, and checks their files like `headwater verify`.
    pub(super) async fn stop_and_verify(mut self) {
        self.all.iter_mut().for_each(|node| node.stop(Duration::ZERO));
        for node in self.all {
            let Process::Stopping(_, stopped) = node.process else {
                panic!("node {} is not running", node.id)
            };
            tokio::time::timeout(RECOVERY_MAX, stopped).await.expect("the broker stops").unwrap();
            let report = verify_directory(node.env.disk(), Path::new(DATA)).unwrap();
            assert!(report.has_no_errors(), "node {}: {:?}", node.id, report.findings);
        }
    }
}

impl Node {
    fn new(env: SimEnv, id: i32, mut config: BrokerConfig) -> Node {
        config.listen(vec![Listener::plaintext(env.ip().to_string(), PORT)]);
        env.set_blocking_delay_max(pick(&env, &[0, DISK_DELAY_MS_MAX]));
        Node {
            id,
            may_fail: false,
            is_removed: false,
            config,
            process: Process::Ended,
            starts: 0,
            start_at: env.now(),
            env,
        }
    }

    /// Kills the broker. It is restarted after `downtime`.
    pub(super) async fn kill(&mut self, downtime: Duration) {
        self.env = self.env.kill().await;
        self.ended(downtime);
    }

    /// Cuts the power of the machine for `downtime`.
    pub(super) async fn cut_power(&mut self, downtime: Duration) {
        self.env = self.env.power_cut().await;
        self.ended(downtime);
    }

    /// Begins a clean stop if the broker is running. It is restarted after `downtime`.
    pub(super) fn stop(&mut self, downtime: Duration) {
        let Process::Running(broker) = &self.process else { return };
        let stopping = broker.clone();
        // A stop fails if the disk does. The next start then recovers.
        let stopped = self.env.spawn("stop", async move { drop(stopping.stop().await) });
        self.process = Process::Stopping(broker.clone(), stopped);
        self.start_at = self.env.now() + downtime;
    }

    /// Kills the broker, and does not restart it.
    pub(super) async fn remove(&mut self) {
        self.is_removed = true;
        self.kill(Duration::ZERO).await;
    }

    /// Starts a node that was removed again, with an empty data directory.
    pub(super) async fn start_empty(&mut self) {
        self.cut_power(Duration::ZERO).await;
        self.is_removed = false;
        self.config.set("node.id", &self.id.to_string()).unwrap();
        self.remove_folder(Path::new(DATA));
    }

    /// Removes a folder, if it exists, while the broker is down.
    pub(super) fn remove_folder(&self, folder: &Path) {
        let disk = self.env.disk().with_patience(LONG_PATIENCE);
        if disk.exists(folder).unwrap() {
            crashsafe::remove_dir_durably(&disk, folder).unwrap();
        }
    }

    /// Returns whether the broker runs and is not about to stop.
    pub(super) fn is_running(&self) -> bool {
        matches!(self.process, Process::Running(_))
    }

    fn ended(&mut self, downtime: Duration) {
        self.process = Process::Ended;
        self.may_fail = false;
        self.start_at = self.start_at.max(self.env.now() + downtime);
    }

    async fn supervise(&mut self) {
        if !self.env.disk().is_powered() {
            return self.cut_power(RESTART_PAUSE).await;
        }
        match mem::replace(&mut self.process, Process::Ended) {
            Process::Ended if !self.is_removed && self.start_at <= self.env.now() => {
                self.starts += 1;
                let mut config = self.config.clone();
                // Later, the data directory or the address identifies the node.
                if self.starts == 1 || self.env.random_below(2) == 0 {
                    config.set("node.id", &self.id.to_string()).unwrap();
                }
                let start = Broker::start(self.env.clone().into(), config, None);
                self.process = Process::Starting(self.env.spawn("start", start));
            }
            Process::Starting(start) if start.is_finished() => match start.await.unwrap() {
                Ok(broker) => self.process = Process::Running(broker),
                Err(error) => {
                    tracing::info!(node = self.id, %error, "the start failed");
                    self.kill(RESTART_PAUSE).await;
                }
            },
            Process::Running(broker) if broker.failure().is_some() => {
                assert!(self.may_fail, "node {} has stopped: {:?}", self.id, broker.failure());
                self.kill(RESTART_PAUSE).await;
            }
            Process::Stopping(_, stopped) if stopped.is_finished() => self.kill(Duration::ZERO).await,
            unchanged => self.process = unchanged,
        }
    }
}
