//! What a node tells monitors: its metrics, and whether it is ready. `docs/reference/metrics.md` lists the metrics.
//!
//! Gauges are computed from the current state, so they cost nothing between scrapes, and deleted topics leave no series.
//! Only the leader reports the state of a partition, and only the leader of the metadata quorum that of the cluster, so
//! sums over all nodes count everything once. Names that start with `kafka_` are those of Kafka's JMX metrics.

use headwater_controller::{NO_LEADER, PartitionImage};
use headwater_env::descriptors;
use headwater_env::real::ProcessUsage;
use headwater_mirror::MirrorState;
use headwater_protocol::ApiKey;

use super::broker::BrokerHandle;
use super::node::Node;
use crate::cluster::losses::Cause;
use crate::health::Condition;
use crate::metrics::{Exposition, TopicMetrics, label};
use crate::partition::{Partition, Slot};

impl BrokerHandle {
    /// Returns the metrics of this node in the text format of Prometheus, ending in `# EOF`. Blocking, but asks no
    /// other node.
    pub fn scrape(&self) -> String {
        let mut out = Exposition::default();
        for add in
            [topics, led_partitions, replicas, losses, mirrors, transactions, quorum, latencies, resources]
        {
            add(self.node(), &mut out);
        }
        self.node().budgets.metrics() + &out.finish(&self.metrics().encode())
    }

    /// Returns why this node is not ready. It is ready if it serves clients and its replicas have caught up, so that a
    /// rolling restart can continue with the next node.
    pub fn not_ready_reason(&self) -> Option<String> {
        let Node { cluster, partitions, session_expiry, health, .. } = self.node();
        let reason = if self.is_stopping() {
            "the node is stopping"
        } else if partitions.log_dir.failure().is_some() {
            "the data directory is offline"
        } else if session_expiry.is_isolated() {
            "the node cannot reach a majority of the metadata quorum"
        } else if !cluster.controller.image().brokers.is_active(cluster.node_id) {
            "the node is fenced"
        } else {
            return health.catching_up().map(|problem| problem.message);
        };
        Some(reason.to_owned())
    }
}

/// Topic names contain no characters that need escaping.
fn partition_labels(topic: &str, index: i32) -> String {
    format!("topic=\"{topic}\",partition=\"{index}\"")
}

fn replica_labels(replica: &Partition) -> String {
    partition_labels(&replica.id().topic, replica.id().partition)
}

fn topics(node: &Node, out: &mut Exposition) {
    let table = node.partitions.table_owned();
    let replicas = table.topics().filter_map(|topic| topic.online().next());
    let topics: Vec<_> = replicas.map(|one| (label("topic", &one.id().topic), one.topic_metrics())).collect();
    let mut add = |name: &str, help, value: fn(&TopicMetrics) -> u64| {
        let samples = topics.iter().map(|(labels, metrics)| (labels, value(metrics)));
        out.family(&format!("kafka_server_brokertopicmetrics_{name}_total"), help, samples);
    };
    add("messagesin", "Records appended by producers", |topic| topic.records_in.get());
    add("bytesin", "Bytes appended by producers", |topic| topic.bytes_in.get());
    add("bytesout", "Bytes returned to consumers", |topic| topic.bytes_out.get());
    add("totalproducerequests", "Writes of producers to a partition", |topic| topic.produces.get());
    add("failedproducerequests", "Writes that have failed", |topic| topic.produces_failed.get());
    add("totalfetchrequests", "Reads of consumers from a partition", |topic| topic.fetches.get());
    add("failedfetchrequests", "Reads that have failed", |topic| topic.fetches_failed.get());
}

fn led_partitions(node: &Node, out: &mut Exposition) {
    let image = node.cluster.controller.image();
    let mut led = Vec::new();
    let mut under_replicated = 0;
    for topic in image.topics.iter() {
        for (index, partition) in (0..).zip(&topic.partitions) {
            if partition.leader == node.cluster.node_id && node.session_expiry.still_leads(&topic.name, index)
            {
                let is_behind = |id| !partition.isr.contains(id) && !partition.adding.contains(id);
                under_replicated += usize::from(partition.replicas.iter().any(is_behind));
                let needed = partition.needed_in_sync(topic.min_insync_replicas);
                led.push((partition_labels(&topic.name, index), partition, needed));
            }
        }
    }
    let mut add = |name: &str, help, value: fn(&PartitionImage, usize) -> usize| {
        let samples = led.iter().map(|(labels, partition, needed)| (labels, value(partition, *needed)));
        out.family(&format!("kafka_cluster_partition_{name}"), help, samples);
    };
    add("replicascount", "Assigned replicas", |partition, _| partition.replicas.len());
    add("underminisr", "1 if acks=all is rejected", |one, needed| (one.isr.len() < needed).into());
    add("atminisr", "1 if acks=all needs every in-sync replica", |one, needed| {
        (one.isr.len() == needed).into()
    });

    let mut add =
        |name: &str, help, value| out.single(&format!("kafka_server_replicamanager_{name}"), help, value);
    let all = image.topics.iter().flat_map(|topic| &topic.partitions);
    let assigned = all.filter(|partition| partition.replicas.contains(&node.cluster.node_id));
    add("partitioncount", "Replicas assigned to this node", assigned.count() as u64);
    add("leadercount", "Partitions that this node leads", led.len() as u64);
    add("underreplicatedpartitions", "Led partitions with a replica out of sync", under_replicated as u64);
    add("isrshrinks_total", "Times that replicas left an ISR", node.metrics.isr_shrinks.get());
    add("isrexpands_total", "Times that replicas joined an ISR", node.metrics.isr_expands.get());
}

fn replicas(node: &Node, out: &mut Exposition) {
    let table = node.partitions.table_owned();
    let log_dir = &node.partitions.log_dir;
    let online = table.topics().flat_map(|topic| topic.online());
    let sizes = online.map(|replica| (replica_labels(replica), replica.log().size()));
    out.family("kafka_log_log_size", "Bytes in the segments of a replica", sizes);
    let holds = node.partitions.holds();
    let held = holds.of_replicas.iter().map(|(id, hold)| {
        (format!("{},{}", partition_labels(&id.topic, id.partition), label("group", &hold.group)), hold.bytes)
    });
    out.family("headwater_retention_held_bytes", "Expired bytes of a replica that wait for a group", held);
    let has_failed = log_dir.failure().is_some();
    let offline = table.topics().flat_map(|topic| &topic.slots).filter(|slot| match slot {
        Slot::Online(_) => has_failed,
        Slot::Offline | Slot::Missing(_) => true,
        Slot::Elsewhere => false,
    });
    out.single("headwater_offline_replicas", "Replicas without a usable log", offline.count());
    out.single("headwater_damaged_replicas", "Replicas with unrepaired damage", log_dir.damaged().len());
    out.single("headwater_data_directory_offline", "1 after a disk error", u8::from(has_failed));
}

fn losses(node: &Node, out: &mut Exposition) {
    let losses = &node.cluster.losses;
    let counts = Cause::ALL.map(|cause| (label("cause", cause.name()), losses.count(cause)));
    out.family(
        "headwater_data_loss_decisions_total",
        "Decisions that can discard acknowledged records",
        counts,
    );
    out.single(
        "kafka_controller_controllerstats_uncleanleaderelections_total",
        "Unclean elections that this node has decided",
        losses.count(Cause::UncleanElection),
    );
}

fn mirrors(node: &Node, out: &mut Exposition) {
    let image = node.cluster.controller.image();
    let table = node.partitions.table_owned();
    let now_ms = node.env.wall_ms();
    let mut stopped = Vec::new();
    let mut lags = Vec::new();
    let mut ages = Vec::new();
    let mut point_ages = Vec::new();
    let mut stopped_groups = Vec::new();
    let mut stopped_topics = Vec::new();
    for mirror in image.mirrors.iter().filter(|mirror| mirror.state == MirrorState::Mirroring) {
        for (index, state) in (0..).zip(&mirror.partitions) {
            if !node.session_expiry.still_leads(&mirror.topic, index) {
                continue;
            }
            let Some(replica) = table.replica(mirror.topic_id, index) else { continue };
            stopped.push((replica_labels(replica), u8::from(state.stopped.is_some())));
            if state.stopped.is_none()
                && let Some(report) = replica.report(state)
            {
                let lag = (report.source_end - replica.log().high_watermark()).max(0);
                lags.push((replica_labels(replica), lag));
                if mirror.is_continuous {
                    let age_ms = now_ms.saturating_sub(report.time_ms).max(0);
                    ages.push((replica_labels(replica), age_ms as f64 / 1000.0));
                }
            }
            if mirror.is_continuous && index == 0 {
                let point = mirror.recovery_point.as_ref();
                let age_ms = now_ms.saturating_sub(point.map_or(0, |point| point.time_ms)).max(0);
                point_ages.push((replica_labels(replica), age_ms as f64 / 1000.0));
                let count = point.map_or(0, |point| point.stopped_groups().count());
                stopped_groups.push((replica_labels(replica), count));
                let count = mirror.notes.as_ref().map_or(0, |notes| notes.stopped_topics.len());
                stopped_topics.push((replica_labels(replica), count));
            }
        }
    }
    out.family("headwater_mirror_stopped", "1 if copying waits for an operator", stopped);
    out.family("headwater_mirror_stopped_groups", "Groups whose offsets are not copied", stopped_groups);
    out.family("headwater_mirror_stopped_topics", "Selected topics that are not copied", stopped_topics);
    out.family("headwater_mirror_recovery_point_age_seconds", "Age of the last recovery point", point_ages);
    out.family("headwater_mirror_lag", "Offsets of the source that a mirror lacks", lags);
    out.family(
        "headwater_mirror_report_age_seconds",
        "Time since the copier reported the source's end",
        ages,
    );
}

/// Reads the logs instead of the coordinators, which do not know a hanging transaction.
fn transactions(node: &Node, out: &mut Exposition) {
    let table = node.partitions.table_owned();
    let now_ms = node.env.wall_ms();
    let mut ages = Vec::new();
    for replica in table.topics().flat_map(|topic| topic.online()) {
        let id = replica.id();
        let progress = replica.log().progress();
        if progress.last_stable < progress.high_watermark
            // The transactions of a mirror are those of its source.
            && !node.cluster.controller.image().mirrors.is_copy(replica.topic_id())
            && node.session_expiry.still_leads(&id.topic, id.partition)
            && let Some(since_ms) = replica.log().transaction_open_since_ms()
        {
            ages.push((replica_labels(replica), now_ms.saturating_sub(since_ms).max(0) as f64 / 1000.0));
        }
    }
    let oldest = ages.iter().map(|(_, age)| *age).fold(0.0, f64::max);
    out.single("headwater_oldest_transaction_age_seconds", "Age of the oldest open transaction", oldest);
    out.family(
        "headwater_partition_transaction_age_seconds",
        "Age of a partition's oldest open transaction",
        ages,
    );
}

fn quorum(node: &Node, out: &mut Exposition) {
    let controller = &node.cluster.controller;
    let node_id = node.cluster.node_id;
    let image = controller.image();
    let voters = node.cluster.voters();
    // A node that is cut off still remembers the last leader.
    let leader = if node.session_expiry.is_isolated() { None } else { controller.leader() };
    let mut add = |name: &str, help, count: usize| {
        let count = if leader == Some(node_id) { count } else { 0 };
        out.single(&format!("kafka_controller_kafkacontroller_{name}"), help, count);
    };
    let partitions = image.topics.iter().flat_map(|topic| &topic.partitions);
    let leaderless = partitions.filter(|partition| partition.leader == NO_LEADER);
    let fenced = image.brokers.iter().filter(|broker| broker.is_fenced());
    add("activecontrollercount", "1 on the leader of the metadata quorum", 1);
    add("offlinepartitionscount", "Partitions without a leader", leaderless.count());
    add("fencedbrokercount", "Registered nodes that do not serve", fenced.count());

    out.single("headwater_quorum_has_leader", "1 if this node reaches a leader", u8::from(leader.is_some()));
    out.single("headwater_quorum_is_voter", "1 if this node votes", u8::from(voters.contains(&node_id)));
    out.single("headwater_quorum_voters", "Voters of the metadata quorum", voters.len());
    out.single(
        "headwater_quorum_epoch",
        "The latest election that this node knows",
        controller.status().term,
    );
    out.single("headwater_quorum_applied_index", "How much metadata this node has applied", image.index);
    let cluster_id = node.cluster.cluster_id;
    let version = env!("CARGO_PKG_VERSION");
    let identity = format!("node_id=\"{node_id}\",cluster_id=\"{cluster_id}\",version=\"{version}\"");
    out.family("headwater_node_info", "The identity of this node", [(identity, 1)]);
}

fn latencies(node: &Node, out: &mut Exposition) {
    let all = ApiKey::ALL.iter().map(|api| (label("api", api.name()), node.metrics.request_latencies(*api)));
    let used = all.filter(|(_, latencies)| latencies.count() > 0);
    out.histograms("headwater_request_duration_seconds", "Time until a response is ready", used);
    let flushes = [(String::new(), node.partitions.log_dir.flush_latencies())];
    out.histograms("headwater_flush_duration_seconds", "Time to make new records durable", flushes);
}

fn resources(node: &Node, out: &mut Exposition) {
    if let Ok(space) = node.env.disk().space(node.partitions.log_dir.path()) {
        out.single("headwater_disk_size_bytes", "Size of the data directory's disk", space.total);
        out.single("headwater_disk_free_bytes", "Free space for the data directory", space.usable);
    }
    node.partitions.log_dir.measure_space();
    let problems = node.health.problems();
    let conditions = Condition::ALL.map(|(condition, name)| {
        (label("condition", name), u8::from(problems.iter().any(|problem| problem.condition == condition)))
    });
    out.family("headwater_node_condition", "1 while the node has a problem of this kind", conditions);
    let expiries = node.listeners.iter().filter_map(|listener| {
        Some((
            label("listener", &listener.name),
            listener.tls.as_ref()?.server().expiry().valid_ms.end / 1000,
        ))
    });
    out.family("headwater_certificate_expiry_timestamp_seconds", "When a certificate expires", expiries);
    let rejections = node.listeners.iter().filter_map(|listener| {
        Some((label("listener", &listener.name), u8::from(listener.tls.as_ref()?.rejection().is_some())))
    });
    out.family(
        "headwater_certificate_rejected",
        "1 while changed certificate files are not in use",
        rejections,
    );
    if let Some(usage) = ProcessUsage::read() {
        out.single("process_cpu_seconds_total", "Processor time", usage.cpu_seconds);
        out.single("process_resident_memory_bytes", "Resident memory", usage.resident_bytes);
        out.single("process_open_fds", "Open file descriptors", usage.descriptors);
    }
    if let Some(limit) = descriptors::limit() {
        out.single("process_max_fds", "Limit of open file descriptors", limit);
    }
}
