//! The health of this node, which monitors request with ApiVersions. The client's `Admin::cluster_health` combines the
//! answers of all nodes.
//!
//! Request and answer are tagged fields, which Apache Kafka ignores. A node also answers while it starts or is cut off.

use std::time::Duration;

use headwater_env::Env;
use headwater_log::LogDir;
use headwater_protocol::messages::api_versions::{NodeStatus, NodeTraffic};
use headwater_protocol::{ApiKey, Str};

use crate::cluster::Cluster;
use crate::metrics::Metrics;
use crate::partition::{LocalPartitions, Slot};
use crate::startup::Startup;

/// How long the answer waits for the free space of the disk.
const DISK_TIMEOUT: Duration = Duration::from_millis(400);
/// A disk with less free space is full: a batch of the largest default size does not fit.
const FREE_BYTES_MIN: u64 = 1 << 20;
/// How long a write that lacked space is reported. Quotas and limits of the process do not show in the free space.
const LACK_OF_SPACE_LASTS: Duration = Duration::from_secs(10);

/// Returns the status of this node within half a second, whatever has failed.
pub(super) async fn describe(
    env: &Env,
    cluster: &Cluster,
    partitions: &LocalPartitions,
    startup: &Startup,
    metrics: &Metrics,
) -> NodeStatus {
    let (leader, disk) = tokio::join!(cluster.confirmed_leader(), disk_problem(env, &partitions.log_dir));
    let rejects_writes = disk.is_some();
    let metadata = cluster.controller.defect().map(|defect| {
        format!("this node can no longer apply metadata: {defect}; fix the cause, then restart the node")
    });
    let offline = offline_replicas(partitions);
    let own = [disk.or_else(|| replica_problem(partitions, &offline)), metadata].into_iter().flatten();
    let image = cluster.controller.image();
    NodeStatus {
        node_id: cluster.node_id,
        waiting_for: startup.waiting_for().map(Str::from),
        problems: own.chain(cluster.problems.messages()).map(Str::from).collect(),
        rejects_writes,
        metadata_index: i64::try_from(image.index).unwrap_or(i64::MAX),
        quorum_leader: leader.unwrap_or(-1),
        voters: cluster.voters(),
        drained: image
            .brokers
            .iter()
            .map(|broker| broker.node_id)
            .filter(|id| image.is_drained(*id))
            .collect(),
        offline: offline.into_iter().map(Str::from).collect(),
        traffic: Some(traffic(metrics, &partitions.log_dir)),
    }
}

fn traffic(metrics: &Metrics, log_dir: &LogDir) -> NodeTraffic {
    let (produces, flushes) = (metrics.request_latencies(ApiKey::Produce), log_dir.flush_latencies());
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

/// Returns why the data directory rejects writes, if it does.
async fn disk_problem(env: &Env, log_dir: &LogDir) -> Option<String> {
    if let Some(failure) = log_dir.failure() {
        return Some(format!("{failure}; repair or replace the disk, then restart the node"));
    }
    if let Some(error) = log_dir.lack_of_space_within(LACK_OF_SPACE_LASTS) {
        return Some(format!("the data directory is full: {error}; free some space, or raise the limit"));
    }
    let (disk, path) = (env.disk().clone(), log_dir.path().to_owned());
    let space =
        tokio::time::timeout(DISK_TIMEOUT, env.blocking(move || disk.space(&path))).await.ok()?.ok()?;
    (space.usable < FREE_BYTES_MIN).then(|| {
        let (path, usable) = (log_dir.path().display(), space.usable);
        format!("the data directory is full: the disk of {path} has {usable} bytes left; free some space")
    })
}

/// Returns the names of the partitions whose log cannot be opened.
fn offline_replicas(partitions: &LocalPartitions) -> Vec<String> {
    let table = partitions.table();
    let offline = table.topics().flat_map(|topic| {
        let slots = topic.slots.iter().enumerate();
        slots
            .filter(|(_, slot)| matches!(slot, Slot::Offline))
            .map(|(index, _)| format!("{}-{index}", topic.name))
    });
    offline.collect()
}

/// Describes the replicas that have no usable log, if there are any.
fn replica_problem(partitions: &LocalPartitions, offline: &[String]) -> Option<String> {
    let Some((first, others)) = offline.split_first() else {
        return partitions.table().creation_failure().map(|reason| reason.to_string());
    };
    let others = match others.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let path = partitions.log_dir.path().display();
    Some(format!("cannot open the log of {first}{others} in {path}; the log of the node has the reason"))
}
