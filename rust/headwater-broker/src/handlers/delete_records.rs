//! DeleteRecords: moves the log start offset of partitions forward.
//!
//! The response is sent once all live followers have done the same and `min.insync.replicas` is met, so the records
//! do not reappear if another broker becomes the leader.

use std::sync::Arc;
use std::time::Duration;

use headwater_env::Env;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteRecordsTopicResult,
};
use tokio::time::Instant;

use super::mirrors::writable_epoch;
use super::{HandlerResult, is_internal};
use crate::handlers::error_codes;
use crate::partition::{LocalPartitions, Partition};
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

/// Deletes everything that is committed.
const UP_TO_HIGH_WATERMARK: i64 = -1;
/// How often to check whether the followers have deleted the records. They report it when they fetch, which an idle
/// follower does twice a second.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Records that the leader has deleted.
struct Deleted {
    partition: Arc<Partition>,
    /// The leader epoch before the deletion.
    epoch: i32,
    log_start: i64,
}

/// Handles a DeleteRecords request.
pub(crate) async fn handle(
    call: Call,
    request: DeleteRecordsRequest,
    env: &Env,
    partitions: &LocalPartitions,
) -> HandlerResult {
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = env.now() + timeout;
    let mut deleted = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut outcomes = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let outcome = delete(&call, env, partitions, &topic.name, requested).await;
            outcomes.push((requested.partition_index, outcome));
        }
        deleted.push((topic.name, outcomes));
    }
    let mut topics = Vec::with_capacity(deleted.len());
    for (name, deleted) in deleted {
        let mut partitions = Vec::with_capacity(deleted.len());
        for (partition_index, deleted) in deleted {
            let outcome = match deleted {
                Ok(deleted) => replicated(deleted, deadline).await,
                Err(code) => Err(code),
            };
            partitions.push(DeleteRecordsPartitionResult {
                partition_index,
                low_watermark: outcome.unwrap_or(-1),
                error_code: outcome.err().unwrap_or(ErrorCode::None).code(),
            });
        }
        topics.push(DeleteRecordsTopicResult { name, partitions });
    }
    call.reply(&DeleteRecordsResponse { throttle_time_ms: call.throttle_ms(), topics })
}

/// Waits until all live followers have deleted the records, and returns the new log start offset.
async fn replicated(deleted: Deleted, deadline: Instant) -> Result<i64, ErrorCode> {
    let Deleted { partition, epoch, log_start } = deleted;
    let waiting = async {
        while partition.followers_start(epoch).ok_or(ErrorCode::NotLeaderOrFollower)? < log_start {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        Ok(log_start)
    };
    tokio::time::timeout_at(deadline, waiting).await.unwrap_or(Err(ErrorCode::RequestTimedOut))
}

async fn delete(
    call: &Call,
    env: &Env,
    partitions: &LocalPartitions,
    topic: &str,
    requested: &DeleteRecordsPartition,
) -> Result<Deleted, ErrorCode> {
    if !authorize(&call.context, Operation::Delete, Resource::Topic(topic)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    if is_internal(topic) {
        return Err(ErrorCode::InvalidTopicException);
    }
    let partition = partitions.led(topic, requested.partition_index).map_err(error_codes::unavailable)?;
    // A compacted log must keep the newest record of each key, even if it is at the start of the log.
    if !partition.settings().log.cleanup_policy.delete {
        return Err(ErrorCode::PolicyViolation);
    }
    let epoch = writable_epoch(partitions, &partition).map_err(|(code, _)| code)?;
    let offset = match requested.offset {
        UP_TO_HIGH_WATERMARK => partition.log().high_watermark(),
        offset => offset,
    };
    let log = partition.log().clone();
    let deleted = env.blocking(move || log.delete_records_before(offset)).await;
    let log_start = deleted.map_err(|error| error_codes::delete_records(&error))?;
    partition.notify_followers();
    Ok(Deleted { partition, epoch, log_start })
}
