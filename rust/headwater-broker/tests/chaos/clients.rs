//! Clients that use the cluster during the faults, and report what they observe.
//!
//! Each run has a producer and a consumer of [`EVENTS`], and a random subset of the other [`WORKLOADS`]. This finds more
//! than all of them at once, because none hides the effects of another, and it keeps a run cheap.

mod admin;
mod arbitrary;
mod bursts;
mod connection;
mod consumers;
mod holds;
mod members;
mod old_versions;
mod producers;
mod queues;
mod schemas;
mod transactions;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use headwater_client::admin::NewTopic;
use headwater_client::{Admin, AdminConfig, Bootstrap, Consumer, ConsumerConfig, Producer, ProducerConfig};
use headwater_env::TaskHandle;
use headwater_env::sim::SimEnv;
use headwater_env::sync::Mutex;
use headwater_record::TopicPartition;
pub(super) use holds::HOLDING_GROUPS;
pub(super) use members::{MEMBER_TOPICS, Ownership};
pub(super) use producers::key_of;
pub(super) use queues::{DELIVERIES_MAX, QueueEvent};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::invariants::Violation;
use super::milestones::Milestone;
use super::nodes::{Nodes, RACKS};
use super::{RunSettings, millis_below, one_in, pick, runner};

/// Written by idempotent producers, and read by a consumer group.
pub(super) const EVENTS: &str = "events";
/// Written in transactions, and read with `read_committed`.
pub(super) const PAYMENTS: &str = "payments";
/// Keeps the last record of each key.
pub(super) const COMPACTED: &str = "compacted";
/// Keeps records for a few seconds. Written with `acks=1`, so its logs diverge more often.
const EXPIRING: &str = "expiring";
/// Keeps records for a few seconds, and until two groups have passed them.
pub(super) const HELD: &str = "held";
/// The output of the exactly-once job, which reads [`EVENTS`].
pub(super) const COPIES: &str = "copies";
/// Has large and compressed batches.
pub(super) const BULK: &str = "bulk";
/// Written by bursts of pipelined requests.
pub(super) const BURSTS: &str = "bursts";
/// Gets more partitions and other settings, and loses its oldest records.
pub(super) const CHANGING: &str = "changing";
/// Gets the dead letters of the share group.
pub(super) const DEAD_LETTERS: &str = "dlq.events";
/// The start of the names of topics that are created and deleted repeatedly.
pub(super) const TEMPORARY: &str = "temporary";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Workload {
    /// A second producer and a second consumer of [`EVENTS`].
    Pairs,
    Compaction,
    OneAck,
    Transactions,
    Commits,
    Members,
    /// Most consumers of the other workloads use the consumer protocol, so their groups migrate.
    ConsumerProtocol,
    Reassignments,
    ExactlyOnce,
    Bursts,
    LargeBatches,
    Arbitrary,
    Changes,
    Probes,
    Schemas,
    Queue,
    /// Some clients of the other workloads use old versions of the protocol.
    OldVersions,
    /// Consumers name a rack. If the nodes have racks, they then read from followers.
    Racks,
    Holds,
}

/// The workloads, with the percentage of the runs that have them.
const WORKLOADS: [(Workload, u64); 19] = [
    (Workload::Pairs, 40),
    (Workload::Compaction, 50),
    (Workload::OneAck, 50),
    (Workload::Transactions, 50),
    (Workload::Commits, 40),
    (Workload::Members, 40),
    (Workload::ConsumerProtocol, 50),
    (Workload::Reassignments, 60),
    (Workload::ExactlyOnce, 25),
    (Workload::Bursts, 15),
    (Workload::LargeBatches, 15),
    (Workload::Arbitrary, 30),
    (Workload::Changes, 25),
    (Workload::Probes, 30),
    (Workload::Schemas, 25),
    (Workload::OldVersions, 30),
    (Workload::Racks, 50),
    (Workload::Queue, 30),
    (Workload::Holds, 40),
];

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
    Owns(Ownership),
    /// The position of a consumer changes, or would change. `None` is a reset.
    Moved {
        partition: TopicPartition,
        from: i64,
        to: Option<i64>,
        cause: &'static str,
    },
    /// A node has named the end of a partition, which was asked for after `known` had been committed.
    EndListed {
        partition: TopicPartition,
        node_id: i32,
        known: i64,
        listed: i64,
    },
    /// A producer that may not be fenced yet requests the commit of the transaction whose records have this value.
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
    /// A group for which retention waits requests the commit of an offset in the log.
    Passing {
        group: &'static str,
        partition: TopicPartition,
        offset: i64,
    },
    /// An administrator requests the deletion of records.
    Deleting {
        partition: TopicPartition,
        before: i64,
    },
    Deleted {
        partition: TopicPartition,
        before: i64,
    },
    SchemaRegistered {
        id: i64,
        schema: String,
    },
    /// The id and the schema of each version, read after the last registration of a writer.
    SchemasListed(Vec<(i64, String)>),
    Queue(QueueEvent),
    Reached(Milestone),
}

pub(super) struct Clients {
    client: Client,
    events: mpsc::UnboundedReceiver<Event>,
    writers: Vec<TaskHandle<()>>,
}

impl Clients {
    /// Chooses the workloads, creates their topics and starts their clients.
    pub(super) async fn start(env: &SimEnv, nodes: &Nodes, plan: RunSettings) -> Clients {
        let chosen = WORKLOADS.iter().filter(|(_, percent)| env.random_below(100) < *percent);
        let workloads = runner::selected("HEADWATER_WORKLOADS", &WORKLOADS.map(|(workload, _)| workload))
            .unwrap_or_else(|| chosen.map(|(workload, _)| *workload).collect());
        tracing::info!(?workloads);
        let (sender, events) = mpsc::unbounded_channel();
        let client = Client {
            env: env.new_machine(),
            plan,
            workloads: workloads.clone(),
            bootstrap: Bootstrap::parse(&nodes.addresses).unwrap(),
            login: nodes.login,
            nodes: nodes.all.iter().map(|node| (node.id, node.env.ip())).collect(),
            events: sender,
            acknowledged: Arc::default(),
            finishing: CancellationToken::new(),
        };
        client.create_topics().await;
        client.env.spawn("consumer", client.clone().consume(EVENTS));
        let mut writers = vec![client.env.spawn("first producer", client.clone().produce(EVENTS, "first"))];
        writers.extend(workloads.into_iter().flat_map(|workload| client.start(workload)));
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
    plan: RunSettings,
    workloads: Vec<Workload>,
    bootstrap: Bootstrap,
    login: &'static [(&'static str, &'static str)],
    /// The id and the address of each node.
    nodes: Vec<(i32, IpAddr)>,
    events: mpsc::UnboundedSender<Event>,
    /// The highest offset that any producer knows to be committed.
    acknowledged: Arc<Mutex<BTreeMap<TopicPartition, i64>>>,
    finishing: CancellationToken,
}

impl Client {
    /// Starts the tasks of a workload. Returns those that must end when the run finishes.
    fn start(&self, workload: Workload) -> Vec<TaskHandle<()>> {
        let env = &self.env;
        let new = || self.clone();
        match workload {
            Workload::Pairs => {
                env.spawn("consumer", new().consume(EVENTS));
                vec![env.spawn("second producer", new().produce(EVENTS, "second"))]
            }
            Workload::Compaction => {
                vec![env.spawn("producer of compacted records", new().produce(COMPACTED, "keyed"))]
            }
            Workload::OneAck => vec![env.spawn("producer with acks=1", new().produce_with_one_ack())],
            Workload::Transactions => {
                env.spawn("consumer", new().consume(PAYMENTS));
                let ids = ["alice", "bob", "carol", "dave"].into_iter().take(pick(env, &[1, 2, 2, 4]));
                ids.map(|id| env.spawn("transactional producer", new().transact(id))).collect()
            }
            Workload::Commits => vec![env.spawn("committer", new().commit_offsets("committer"))],
            Workload::Reassignments => vec![env.spawn("admin", new().administer())],
            Workload::ExactlyOnce => {
                env.spawn("consumer", new().consume(COPIES));
                env.spawn("worker", new().copy("first worker"));
                env.spawn("worker", new().copy("second worker"));
                Vec::new()
            }
            Workload::Bursts => vec![env.spawn("sender of bursts", new().send_bursts())],
            Workload::LargeBatches => vec![env.spawn("producer of large batches", new().produce_bulk())],
            Workload::Arbitrary => arbitrary::start(self),
            Workload::Changes => vec![
                env.spawn("producer of the changing topic", new().produce(CHANGING, "changing")),
                env.spawn("admin of the changing topic", new().change_topics()),
            ],
            Workload::Queue => {
                env.spawn("share group", new().run_queue());
                Vec::new()
            }
            Workload::Holds => vec![env.spawn("holder of records", new().hold_records())],
            Workload::Probes => vec![env.spawn("sender of probes", new().send_probes())],
            Workload::Schemas => {
                (0..3).map(|writer| env.spawn("schema registry", new().register_schemas(writer))).collect()
            }
            Workload::Members => {
                for member in 0..3 {
                    env.spawn("member", new().be_member(member));
                }
                Vec::new()
            }
            Workload::Racks | Workload::ConsumerProtocol => Vec::new(),
            Workload::OldVersions => {
                old_versions::start(self);
                Vec::new()
            }
        }
    }

    async fn create_topics(&self) {
        let segment_ms = || ("segment.ms", pick(&self.env, &["5000", "604800000"]));
        let mut topics = vec![
            self.topic(EVENTS, &[segment_ms()]),
            self.topic(PAYMENTS, &[segment_ms()]),
            self.topic(COMPACTED, &[("segment.ms", "3000"), ("cleanup.policy", "compact")]),
            self.topic(EXPIRING, &[("segment.ms", "2000"), ("retention.ms", "4000")]),
        ];
        topics.extend(self.workloads.iter().filter_map(|workload| match workload {
            Workload::ExactlyOnce => Some(self.topic(COPIES, &[segment_ms()])),
            Workload::Bursts => Some(self.topic(BURSTS, &[segment_ms()])),
            Workload::Changes => Some(self.topic(CHANGING, &[segment_ms()])),
            Workload::Queue => {
                Some(self.topic(DEAD_LETTERS, &[("errors.deadletterqueue.group.enable", "true")]))
            }
            Workload::Holds => {
                let groups = HOLDING_GROUPS.join(",");
                let configs =
                    [("segment.ms", "1000"), ("retention.ms", "2000"), ("retention.groups", groups.as_str())];
                Some(self.topic(HELD, &configs))
            }
            Workload::Schemas => Some(self.schemas_topic()),
            Workload::LargeBatches => {
                let codec = ("compression.type", pick(&self.env, &["producer", "producer", "lz4"]));
                Some(self.topic(BULK, &[("segment.bytes", "1048576"), codec]))
            }
            _ => None,
        }));
        for (_, created) in self.admin().create_topics(&topics, false).await.unwrap() {
            created.unwrap();
        }
    }

    fn topic(&self, name: &str, configs: &[(&str, &str)]) -> NewTopic {
        let configs = configs.iter().chain((!self.plan.flushes).then_some(&("headwater.flush", "none")));
        let configs = configs.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        NewTopic {
            name: name.to_owned(),
            partitions: Some(self.plan.partitions),
            configs,
            ..NewTopic::default()
        }
    }

    fn record_event(&self, event: Event) {
        if let Event::Acknowledged(Record { partition, offset, .. }) = &event {
            let mut acknowledged = self.acknowledged.lock();
            let highest = acknowledged.entry(partition.clone()).or_default();
            *highest = (*highest).max(*offset);
        }
        // Fails when the run is over.
        drop(self.events.send(event));
    }

    fn reach(&self, milestone: Milestone) {
        self.record_event(Event::Reached(milestone));
    }

    /// Waits for a random time. Returns whether the next successful write is the last one.
    async fn pause(&self, millis_max: u64) -> bool {
        let factor = if self.plan.has_long_outage && !self.finishing.is_cancelled() { 5 } else { 1 };
        sleep(millis_below(&self.env, millis_max * factor)).await;
        self.finishing.is_cancelled()
    }

    /// Returns a random one of the partitions with which a topic was created.
    fn any_partition(&self, topic: &str) -> TopicPartition {
        TopicPartition::new(topic, self.env.random_below(self.plan.partitions as u64) as i32)
    }

    /// Returns the rack of a new consumer, which may be empty.
    fn rack(&self) -> &'static str {
        if self.workloads.contains(&Workload::Racks) { pick(&self.env, &RACKS) } else { "" }
    }

    fn client_id(&self) -> (&'static str, &'static str) {
        let is_old = self.workloads.contains(&Workload::OldVersions) && !one_in(&self.env, 4);
        ("client.id", if is_old { old_versions::CLIENT_ID } else { "current" })
    }

    /// Returns a producer that retries for longer than the faults last.
    fn producer(&self, settings: &[(&str, &str)]) -> Producer {
        let patient = [("delivery.timeout.ms", "900000"), ("max.block.ms", "900000")];
        let has_id = settings.iter().any(|(name, _)| *name == "client.id");
        let id = (!has_id).then(|| self.client_id());
        let config =
            ProducerConfig::from_pairs([&patient, self.login, settings, id.as_slice()].concat()).unwrap();
        Producer::new(self.env.clone().into(), self.bootstrap.clone(), config).unwrap()
    }

    fn consumer(&self, group: &str, settings: &[(&str, &str)]) -> Consumer {
        let usual = [
            ("group.id", group),
            ("auto.offset.reset", "earliest"),
            ("isolation.level", "read_committed"),
            ("session.timeout.ms", "10000"),
            ("client.rack", self.rack()),
            self.client_id(),
        ];
        let mut settings = [&usual, self.login, settings].concat();
        let is_old = settings.contains(&("client.id", old_versions::CLIENT_ID));
        if self.workloads.contains(&Workload::ConsumerProtocol) && !is_old && !one_in(&self.env, 3) {
            let classic = ["session.timeout.ms", "heartbeat.interval.ms", "partition.assignment.strategy"];
            settings.retain(|(name, _)| !classic.contains(name));
            settings.push(("group.protocol", "consumer"));
        }
        let config = ConsumerConfig::from_pairs(settings).unwrap();
        Consumer::new(self.env.clone().into(), self.bootstrap.clone(), config).unwrap()
    }

    fn admin(&self) -> Admin {
        let config = AdminConfig::from_pairs(self.login.iter().copied()).unwrap();
        Admin::new(self.env.clone().into(), self.bootstrap.clone(), config).unwrap()
    }
}
