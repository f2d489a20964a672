//! The health of this node, which monitors request with ApiVersions. The client's `Admin::cluster_health` combines the
//! answers of all nodes.
//!
//! Request and answer are tagged fields, which Apache Kafka ignores. A node also answers while it starts or is cut off.

use headwater_log::LogDir;
use headwater_protocol::messages::api_versions::{NodeLoss, NodeStatus, NodeTraffic};
use headwater_protocol::{ApiKey, Str};

use crate::cluster::Cluster;
use crate::cluster::losses::RecentLoss;
use crate::health::{Health, rejects_writes};
use crate::metrics::Metrics;
use crate::partition::LocalPartitions;
use crate::startup::Startup;

/// Returns the status of this node within half a second, whatever has failed.
pub(super) async fn describe(
    health: &Health,
    cluster: &Cluster,
    partitions: &LocalPartitions,
    startup: &Startup,
    metrics: &Metrics,
) -> NodeStatus {
    let (leader, ()) = tokio::join!(cluster.confirmed_leader(), health.measure_space());
    let problems = health.problems();
    let image = cluster.controller.image();
    NodeStatus {
        node_id: cluster.node_id,
        waiting_for: startup.waiting_for().map(Str::from),
        rejects_writes: rejects_writes(&problems),
        problems: problems.into_iter().map(|problem| Str::from(problem.message)).collect(),
        metadata_index: i64::try_from(image.index).unwrap_or(i64::MAX),
        quorum_leader: leader.unwrap_or(-1),
        voters: cluster.voters(),
        drained: image
            .brokers
            .iter()
            .map(|broker| broker.node_id)
            .filter(|id| image.is_drained(*id))
            .collect(),
        offline: health.offline_replicas().into_iter().map(Str::from).collect(),
        traffic: Some(traffic(metrics, &partitions.log_dir)),
        losses: cluster.losses.recent().into_iter().map(loss).collect(),
    }
}

fn loss(RecentLoss { description, age }: RecentLoss) -> NodeLoss {
    NodeLoss { description: Str::from(description), age_seconds: age.as_secs().cast_signed() }
}

fn traffic(metrics: &Metrics, log_dir: &LogDir) -> NodeTraffic {
    let produces = metrics.request_latencies(ApiKey::Produce);
    let flushes = log_dir.flush_latencies();
    NodeTraffic {
        records_in: metrics.produced_records.get().cast_signed(),
        bytes_in: metrics.produced_bytes.get().cast_signed(),
        bytes_out: metrics.consumed_bytes.get().cast_signed(),
        produce_requests: produces.count().cast_signed(),
        produce_micros: produces.sum_micros().cast_signed(),
        flushes: flushes.count().cast_signed(),
        flush_micros: flushes.sum_micros().cast_signed(),
    }
}
