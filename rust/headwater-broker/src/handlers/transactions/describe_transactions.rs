//! DescribeTransactions: the state of transactional ids.

use headwater_coordinator::transactions::{DescribedTransaction, TransactionReply, TransactionRequest};
use headwater_protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData, TransactionState,
};
use headwater_protocol::{ErrorCode, Str};

use super::{name, text};
use crate::coordinator::{TransactionCoordinator, transaction_failure};
use crate::handlers::HandlerResult;
use crate::handlers::duplicates::{Occurrence, Occurrences};
use crate::request::authorize::{Operation, Resource, authorize, is_allowed};
use crate::request::call::Call;

/// Handles a DescribeTransactions request.
pub(crate) async fn handle(
    call: Call,
    request: DescribeTransactionsRequest,
    transactions: &TransactionCoordinator,
) -> HandlerResult {
    let mut occurrences = Occurrences::of(&request.transactional_ids);
    let mut transaction_states = Vec::new();
    for transactional_id in &request.transactional_ids {
        if occurrences.next(&transactional_id) == Occurrence::Repeated {
            continue;
        }
        transaction_states.push(match describe(&call, transactions, transactional_id).await {
            Ok(described) => to_wire(&call, transactional_id, &described),
            Err(code) => TransactionState {
                error_code: code.code(),
                transactional_id: transactional_id.clone(),
                ..TransactionState::default()
            },
        });
    }
    call.reply(&DescribeTransactionsResponse { throttle_time_ms: call.throttle_ms(), transaction_states })
}

async fn describe(
    call: &Call,
    transactions: &TransactionCoordinator,
    transactional_id: &Str,
) -> Result<DescribedTransaction, ErrorCode> {
    if !authorize(&call.context, Operation::Describe, Resource::TransactionalId(transactional_id)) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    let to_coordinator = TransactionRequest::Describe(name(transactional_id));
    match transactions.request(transactional_id, to_coordinator, &call.order).await {
        Ok(TransactionReply::Described(described)) => described.ok_or(ErrorCode::TransactionalIdNotFound),
        other => Err(transaction_failure(other)),
    }
}

fn to_wire(call: &Call, transactional_id: &Str, described: &DescribedTransaction) -> TransactionState {
    let mut topics: Vec<TopicData> = Vec::new();
    for partition in &described.partitions {
        match topics.last_mut() {
            Some(last) if *last.topic == *partition.topic => last.partitions.push(partition.partition),
            _ => topics
                .push(TopicData { topic: text(&partition.topic), partitions: vec![partition.partition] }),
        }
    }
    topics.retain(|topic| is_allowed(&call.context, Operation::Describe, Resource::Topic(&topic.topic)));
    TransactionState {
        error_code: ErrorCode::None.code(),
        transactional_id: transactional_id.clone(),
        transaction_state: Str::from_static(described.state.name()),
        transaction_timeout_ms: described.timeout_ms,
        transaction_start_time_ms: described.started_ms,
        producer_id: described.producer.id,
        producer_epoch: described.producer.epoch,
        topics,
    }
}
