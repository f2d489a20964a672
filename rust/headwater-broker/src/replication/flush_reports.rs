//! Tells a leader what a follower has flushed, while the follower's next fetch is already waiting for records.
//!
//! The next fetch carries the same information, so a report only saves time, and a failed one is not repeated. One report
//! is in flight at a time. The flushes that end meanwhile share the next one.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::{Followed, ReplicationContext};
use crate::partition::{FollowerReport, LocalPartitions, PendingPartitions};
use crate::peers::{FlushReport, FlushedReplica, Kind, Purpose, encode};

/// How long a report waits for its answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Reports each partition that is marked in `flushed` to `leader`. Never returns.
pub(super) async fn send_flush_reports(
    context: Arc<ReplicationContext>,
    leader: i32,
    followed: watch::Receiver<Followed>,
    flushed: Arc<PendingPartitions>,
) {
    let cluster = &context.cluster;
    loop {
        let mut replicas = Vec::new();
        for key in flushed.take().await {
            let Some(partition) = followed.borrow().get(&key).cloned() else { continue };
            partition.mark_next_flush(&flushed);
            replicas.extend(partition.flushed_replica(leader));
        }
        if replicas.is_empty() {
            continue;
        }
        let Some(peer) = cluster.peer(leader) else { continue };
        let report = FlushReport { broker_epoch: cluster.broker_epoch(), replicas };
        let message = (Kind::Flushed, encode(&report));
        if let Err(error) = cluster.peers.send_to_peer(&peer, Purpose::Flushes, message, TIMEOUT).await {
            tracing::debug!(%error, "cannot report a flush");
        }
    }
}

/// Applies the report of a follower to the partitions that this broker leads.
pub(crate) fn receive_flush_report(
    partitions: &LocalPartitions,
    sender: FollowerReport,
    replicas: &[FlushedReplica],
) {
    let table = partitions.table();
    for replica in replicas {
        if let Some(partition) = table.replica(replica.topic_id, replica.partition) {
            partition.follower_flushed(sender, replica);
        }
    }
}
