//! TxnOffsetCommit: commits offsets of a group as part of a transaction. Otherwise the same as OffsetCommit.

use headwater_controller::Controller;
use headwater_coordinator::Producer;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use headwater_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};

use super::confirm::{ConfirmRequest, confirm, offsets_partition};
use super::may_write;
use crate::coordinator::{GroupCoordinator, TransactionCoordinator};
use crate::handlers::HandlerResult;
use crate::handlers::groups::offset_commit::commit_in;
use crate::partition::LocalPartitions;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;

/// From this version on the offsets partition joins the transaction with the first commit (KIP-890).
const JOINS_FROM: i16 = 5;

/// Handles a TxnOffsetCommit request.
pub(crate) async fn handle(
    call: Call,
    request: TxnOffsetCommitRequest,
    controller: &Controller,
    partitions: &LocalPartitions,
    groups: &GroupCoordinator,
    transactions: &TransactionCoordinator,
) -> HandlerResult {
    let topics = match commit(&call, controller, partitions, groups, transactions, &request).await {
        Ok(topics) => topics.into_iter().map(to_transactional).collect(),
        Err(code) => request.topics.iter().map(|topic| rejected(topic, code)).collect(),
    };
    call.reply(&TxnOffsetCommitResponse { throttle_time_ms: call.throttle_ms(), topics })
}

async fn commit(
    call: &Call,
    controller: &Controller,
    partitions: &LocalPartitions,
    groups: &GroupCoordinator,
    transactions: &TransactionCoordinator,
    request: &TxnOffsetCommitRequest,
) -> Result<Vec<OffsetCommitResponseTopic>, ErrorCode> {
    if !may_write(&call.context, &request.transactional_id) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    if !authorize(&call.context, Operation::Read, Resource::Group(&request.group_id)) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }
    let partition = offsets_partition(controller, groups, &request.group_id).await?;
    let to_confirm = ConfirmRequest {
        transactional_id: &request.transactional_id,
        producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
        joins: call.version() >= JOINS_FROM,
        knows_abortable: call.version() >= JOINS_FROM - 1,
    };
    let transaction =
        confirm(transactions, partitions, &to_confirm, &partition).await.map_err(|code| match code {
            // Producers do not expect these errors here. NOT_COORDINATOR makes them look up the group's coordinator
            // again, COORDINATOR_LOAD_IN_PROGRESS makes them retry at the same broker.
            ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
            ErrorCode::ConcurrentTransactions => ErrorCode::CoordinatorLoadInProgress,
            code => code,
        })?;
    let plain = OffsetCommitRequest {
        group_id: request.group_id.clone(),
        generation_id_or_member_epoch: request.generation_id_or_member_epoch,
        member_id: request.member_id.clone(),
        group_instance_id: request.group_instance_id.clone(),
        topics: request.topics.iter().map(to_plain).collect(),
        ..OffsetCommitRequest::default()
    };
    Ok(commit_in(call, controller, groups, &plain, Some(transaction)).await.topics)
}

fn to_plain(topic: &TxnOffsetCommitRequestTopic) -> OffsetCommitRequestTopic {
    let partitions = topic.partitions.iter().map(|partition| OffsetCommitRequestPartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        committed_metadata: partition.committed_metadata.clone(),
    });
    let partitions = partitions.collect();
    OffsetCommitRequestTopic { name: topic.name.clone(), topic_id: topic.topic_id, partitions }
}

fn to_transactional(topic: OffsetCommitResponseTopic) -> TxnOffsetCommitResponseTopic {
    let result = |partition: &OffsetCommitResponsePartition| TxnOffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: partition.error_code,
    };
    TxnOffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partitions.iter().map(result).collect(),
    }
}

fn rejected(topic: &TxnOffsetCommitRequestTopic, code: ErrorCode) -> TxnOffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| TxnOffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: code.code(),
    });
    TxnOffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    }
}
