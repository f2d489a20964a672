//! Tells a leader what a follower has flushed, while the follower's next fetch is already waiting for records.
//!
//! A fetch can only say that everything below its offset is flushed. Under steady load that is never true, so only these
//! reports advance the high watermark. After a report has failed, the fetcher therefore waits for its flushes for a
//! while, and needs no reports.
//!
//! One report is in flight at a time. The flushes that end meanwhile share the next one.

use std::sync::Arc;
use std::time::Duration;

use headwater_env::sync::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Followed, ReplicationContext};
use crate::partition::{FollowerReport, LocalPartitions, PendingPartitions};
use crate::peers::{FlushReport, FlushedReplica, Kind, Purpose, encode};

/// How long a report waits for its answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How long a fetcher does without reports after one has failed.
const PAUSE: Duration = Duration::from_secs(10);

/// What a fetcher shares with the task that sends its reports.
#[derive(Default)]
pub(super) struct FlushReports {
    /// Partitions that were flushed after a request had called them unflushed.
    pub(super) pending: Arc<PendingPartitions>,
    failed_at: Mutex<Option<Instant>>,
}

impl FlushReports {
    /// Returns whether the fetcher must not rely on reports at the moment.
    pub(super) fn has_failed_recently(&self, now: Instant) -> bool {
        self.failed_at.lock().is_some_and(|failed_at| now < failed_at + PAUSE)
    }
}

/// Reports each pending partition to `leader`. Never returns.
pub(super) async fn send_flush_reports(
    context: Arc<ReplicationContext>,
    leader: i32,
    followed: watch::Receiver<Followed>,
    reports: Arc<FlushReports>,
) {
    let cluster = &context.cluster;
    loop {
        let mut replicas = Vec::new();
        for key in reports.pending.take().await {
            let Some(partition) = followed.borrow().get(&key).cloned() else { continue };
            partition.mark_next_flush(&reports.pending);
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
            *reports.failed_at.lock() = Some(context.env.now());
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
