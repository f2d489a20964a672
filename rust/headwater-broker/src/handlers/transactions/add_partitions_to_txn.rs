//! AddPartitionsToTxn: announces the partitions that a producer will write to in its transaction.
//!
//! Deliberately absent: versions 4 and 5, which Kafka's brokers send to each other. Here brokers use the Peer API
//! instead.

use std::collections::BTreeSet;

use headwater_controller::Controller;
use headwater_coordinator::Producer;
use headwater_coordinator::transactions::{Change, TransactionVersion};
use headwater_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::TopicPartition;

use super::{change, may_write, name};
use crate::coordinator::TransactionCoordinator;
use crate::handlers::HandlerResult;
use crate::request::authorize::{Operation, Resource, authorize};
use crate::request::call::Call;
use crate::request::context::RequestContext;

const FENCED_FROM: i16 = 2;

/// Adds all partitions to the transaction, or none.
pub(crate) async fn handle(
    call: Call,
    request: AddPartitionsToTxnRequest,
    controller: &Controller,
    transactions: &TransactionCoordinator,
) -> HandlerResult {
    let topics = request.v3_and_below_topics;
    let has_id = may_write(&call.context, &request.v3_and_below_transactional_id);
    let rejected = |topic: &str, index: i32| match has_id {
        true => rejection(&call.context, controller, topic, index),
        false => Some(ErrorCode::TransactionalIdAuthorizationFailed),
    };
    let is_rejected =
        |topic: &str, indexes: &[i32]| indexes.iter().any(|index| rejected(topic, *index).is_some());
    let outcome = if topics.iter().any(|topic| is_rejected(&topic.name, &topic.partitions)) {
        Err(ErrorCode::OperationNotAttempted)
    } else {
        let partitions: BTreeSet<TopicPartition> = topics
            .iter()
            .flat_map(|topic| {
                let name = name(&topic.name);
                topic.partitions.iter().map(move |index| TopicPartition::new(name.clone(), *index))
            })
            .collect();
        let producer =
            Producer { id: request.v3_and_below_producer_id, epoch: request.v3_and_below_producer_epoch };
        let add = Change::AddPartitions { producer, partitions, version: TransactionVersion::V1 };
        change(&call, transactions, &request.v3_and_below_transactional_id, add, FENCED_FROM).await
    };
    let code = outcome.err().unwrap_or(ErrorCode::None);
    let result = |topic: &Str, index: i32| AddPartitionsToTxnPartitionResult {
        partition_index: index,
        partition_error_code: rejected(topic, index).unwrap_or(code).code(),
    };
    let results = topics.into_iter().map(|topic| AddPartitionsToTxnTopicResult {
        results_by_partition: topic.partitions.iter().map(|index| result(&topic.name, *index)).collect(),
        name: topic.name,
    });
    call.reply(&AddPartitionsToTxnResponse {
        throttle_time_ms: call.throttle_ms(),
        results_by_topic_v3_and_below: results.collect(),
        ..AddPartitionsToTxnResponse::default()
    })
}

/// Returns the error if the client cannot write to the partition.
fn rejection(
    context: &RequestContext,
    controller: &Controller,
    topic: &str,
    index: i32,
) -> Option<ErrorCode> {
    if !authorize(context, Operation::Write, Resource::Topic(topic)) {
        return Some(ErrorCode::TopicAuthorizationFailed);
    }
    let is_known = controller.image().topics.partition(topic, index).is_some();
    (!is_known).then_some(ErrorCode::UnknownTopicOrPartition)
}
