//! OffsetForLeaderEpoch (KIP-320): the end offset of a leader epoch. Consumers use it to detect that records they
//! have read were truncated.

use headwater_log::EpochEnd;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopicResult,
};

use super::{HandlerResult, check_leader_epoch};
use crate::cluster::isolation::SessionExpiry;
use crate::handlers::error_codes;
use crate::partition::LocalPartitions;
use crate::request::authorize::{Operation, Resource, authorize, is_allowed};
use crate::request::call::Call;
use crate::request::context::RequestContext;

/// Handles an OffsetForLeaderEpoch request.
pub(crate) async fn handle(
    call: Call,
    request: OffsetForLeaderEpochRequest,
    partitions: &LocalPartitions,
    session_expiry: &SessionExpiry,
) -> HandlerResult {
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let partitions = topic
            .partitions
            .iter()
            .map(|requested| {
                let nothing = EpochEndOffset { partition: requested.partition, ..EpochEndOffset::default() };
                match end_of(&call.context, partitions, session_expiry, &topic.topic, requested) {
                    Ok(end) => {
                        EpochEndOffset { leader_epoch: end.epoch, end_offset: end.end_offset, ..nothing }
                    }
                    Err(code) => EpochEndOffset { error_code: code.code(), ..nothing },
                }
            })
            .collect();
        topics.push(OffsetForLeaderTopicResult { topic: topic.topic, partitions });
    }
    call.reply(&OffsetForLeaderEpochResponse { throttle_time_ms: call.throttle_ms(), topics })
}

fn end_of(
    context: &RequestContext,
    partitions: &LocalPartitions,
    session_expiry: &SessionExpiry,
    topic: &str,
    requested: &OffsetForLeaderPartition,
) -> Result<EpochEnd, ErrorCode> {
    let is_node = is_allowed(context, Operation::ClusterAction, Resource::Cluster);
    if !is_node && !authorize(context, Operation::Describe, Resource::Topic(topic)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    let partition = partitions.led(topic, requested.partition).map_err(error_codes::unavailable)?;
    let current = partition.leader_epoch();
    check_leader_epoch(requested.current_leader_epoch, current)?;
    if !session_expiry.still_leads(topic, requested.partition) {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    if requested.leader_epoch == current {
        // The current epoch ends at the log end, even if it has no records yet.
        return Ok(EpochEnd { epoch: current, end_offset: partition.log().log_end() });
    }
    Ok(partition.log().end_offset_for_epoch(requested.leader_epoch))
}
