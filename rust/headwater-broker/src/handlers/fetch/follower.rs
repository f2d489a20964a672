//! Fetches of followers: what their requests tell the leader, and how they wait for new records.
//!
//! A request of a fetch session proves that the follower has all partitions of the session up to the offsets that it
//! sent last, not only the partitions that the request contains. The leader uses this to maintain the ISR.

use std::sync::Arc;
use std::time::Duration;

use headwater_log::Progress;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData, ReplicaState,
};
use tokio::time::Instant;

use super::{FetchParams, PartitionRead, Parts, is_enough, read_all};
use crate::fetch_sessions::{Kind, PartitionFetch, TopicKey};
use crate::partition::{FollowerPosition, FollowerReport, LocalPartitions, PendingPartitions};
use crate::request::call::Call;

/// The follower that sent a request.
pub(super) struct Follower {
    pub(super) report: FollowerReport,
    /// The partitions that have changed since they were read.
    pub(super) changed: Arc<PendingPartitions>,
}

/// Returns the follower that sent the request, if it is one. Before version 15 followers do not send their broker
/// epoch, so they cannot count as in sync.
pub(super) fn follower_report(request: &FetchRequest, now: Instant) -> Option<FollowerReport> {
    let ReplicaState { replica_id, replica_epoch } = request.replica_state;
    let node_id = if replica_id >= 0 { replica_id } else { request.replica_id };
    (node_id >= 0).then_some(FollowerReport { node_id, broker_epoch: replica_epoch, at: now })
}

/// Returns the response for a client that poses as a follower. Kafka uses this error too.
pub(super) fn denial(request: &FetchRequest) -> FetchResponse {
    let denied = |requested: &FetchPartition| PartitionData {
        partition_index: requested.partition,
        error_code: ErrorCode::TopicAuthorizationFailed.code(),
        high_watermark: -1,
        ..PartitionData::default()
    };
    let responses = request.topics.iter().map(|topic| FetchableTopicResponse {
        topic: topic.topic.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partitions.iter().map(denied).collect(),
    });
    FetchResponse { responses: responses.collect(), ..FetchResponse::default() }
}

/// Returns what a request says about the follower's log.
pub(super) fn position(requested: &PartitionFetch) -> FollowerPosition {
    let PartitionFetch { offset, log_start, is_flushed, bytes_max, .. } = *requested;
    // A follower whose disk is full requests 0 bytes.
    FollowerPosition { offset, log_start, is_flushed, can_write: bytes_max > 0 }
}

/// Returns whether the follower has all records and all are committed. A response with this high watermark is then the
/// last one until the partition changes.
pub(super) fn is_complete(requested: &PartitionFetch, progress: &Progress) -> bool {
    // Changes are tracked by topic id, so a topic that is requested by name must always be read again.
    let is_marked = matches!(requested.topic, TopicKey::Id(_));
    is_marked && requested.offset == progress.log_end && progress.high_watermark == progress.log_end
}

/// Reads the partitions of a request that may have changed. If that finds too little data, waits for more until `wait`
/// has elapsed.
pub(super) async fn read_or_wait(
    call: &Call,
    parts: &Parts<'_>,
    (kind, mut requested): (&Kind, Vec<PartitionFetch>),
    (follower, params): (&Follower, &FetchParams),
    wait: Duration,
) -> Vec<PartitionRead> {
    let deadline = parts.env.now() + wait;
    requested.extend(confirm_others(parts.partitions, kind, follower.report));
    let mut has_changed = false;
    loop {
        let found = read_all(&call.context, parts, requested, params);
        // A new log start only ends the wait if a partition changed during this request. A follower cannot apply it
        // until its high watermark has reached it, so always responding immediately would cause a busy loop.
        let has_news = |found| has_new_high_watermark(found) || (has_changed && has_new_start(found));
        if wait.is_zero() || is_enough(&found, params) || found.iter().any(has_news) {
            return found;
        }
        has_changed = true;
        let changed = tokio::select! { biased;
            () = tokio::time::sleep_until(deadline) => return found,
            () = parts.stop.cancelled() => return found,
            changed = follower.changed.take() => changed,
        };
        requested = kind.read_again(found.into_iter().map(|found| found.requested), &changed);
    }
}

/// Returns whether the follower has consumers that can read more once it learns the high watermark (KIP-1166).
fn has_new_high_watermark(found: &PartitionRead) -> bool {
    let (Ok(slice), Some(known)) = (&found.outcome, found.requested.high_watermark) else { return false };
    slice.progress.high_watermark.min(found.requested.offset) > known
}

fn has_new_start(found: &PartitionRead) -> bool {
    found.outcome.as_ref().is_ok_and(|slice| slice.progress.log_start > found.requested.log_start)
}

/// Records that the follower still has the partitions of its session that the request does not read. Returns those with
/// a new log start offset, which the follower has to apply.
fn confirm_others(partitions: &LocalPartitions, kind: &Kind, report: FollowerReport) -> Vec<PartitionFetch> {
    let table = partitions.table();
    kind.check_unchanged(report.at, |requested, log_start| {
        let TopicKey::Id(topic_id) = requested.topic else { return true };
        let Some(partition) = table.replica(topic_id, requested.partition) else { return true };
        partition.follower_fetches(requested.leader_epoch, report, position(requested));
        partition.log().log_start() != log_start
    })
}
