//! ListTransactions: the transactional ids that this broker coordinates.

use std::collections::HashSet;
use std::sync::Arc;

use headwater_coordinator::Rejection;
use headwater_coordinator::transactions::{
    ListRequest, ListedTransaction, TransactionReply, TransactionRequest, TransactionState as State,
};
use headwater_env::Env;
use headwater_protocol::messages::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse, TransactionState,
};
use headwater_protocol::{ErrorCode, Str};

use super::text;
use crate::coordinator::{TransactionCoordinator, transaction_failure};
use crate::handlers::{HandlerResult, patterns};
use crate::request::authorize::{Operation, Resource, is_allowed};
use crate::request::call::Call;

/// Handles a ListTransactions request.
pub(crate) async fn handle(
    call: Call,
    request: ListTransactionsRequest,
    env: &Env,
    transactions: &TransactionCoordinator,
) -> HandlerResult {
    let is_filtered = !request.state_filters.is_empty();
    let mut states = HashSet::new();
    let mut nothing = ListTransactionsResponse {
        throttle_time_ms: call.throttle_ms(),
        ..ListTransactionsResponse::default()
    };
    for name in request.state_filters {
        match State::from_name(&name) {
            Some(state) => {
                states.insert(state);
            }
            None => nothing.unknown_state_filters.push(name),
        }
    }
    if states.is_empty() && is_filtered {
        return call.reply(&nothing);
    }
    let to_coordinator = ListRequest {
        states,
        producer_ids: request.producer_id_filters.into_iter().collect(),
        open_for_ms: Some(request.duration_filter).filter(|duration| *duration >= 0),
    };
    let mut listed = list(&call, transactions, to_coordinator).await;
    if let Some(pattern) = request.transactional_id_pattern.filter(|pattern| !pattern.is_empty()) {
        listed = call.user().expansions.run(env, move || matching(listed?, &pattern)).await;
    }
    call.reply(&match listed {
        Ok(transaction_states) => ListTransactionsResponse { transaction_states, ..nothing },
        Err(code) => ListTransactionsResponse { error_code: code.code(), ..nothing },
    })
}

/// Returns the transactions whose whole id matches. Blocking.
fn matching(mut listed: Vec<TransactionState>, pattern: &str) -> Result<Vec<TransactionState>, ErrorCode> {
    let pattern = patterns::compile(pattern).map_err(|_| ErrorCode::InvalidRegularExpression)?;
    listed.retain(|one| pattern.is_match(one.transactional_id.as_bytes()));
    Ok(listed)
}

async fn list(
    call: &Call,
    transactions: &TransactionCoordinator,
    to_coordinator: ListRequest,
) -> Result<Vec<TransactionState>, ErrorCode> {
    if transactions.is_loading() {
        return Err(ErrorCode::CoordinatorLoadInProgress);
    }

    let to_coordinator = Arc::new(to_coordinator);
    let replies = transactions.active().into_iter().map(|partition| {
        transactions.request_partition(
            partition,
            TransactionRequest::List(Arc::clone(&to_coordinator)),
            &call.order,
        )
    });
    let is_visible = |listed: &ListedTransaction| {
        is_allowed(&call.context, Operation::Describe, Resource::TransactionalId(&listed.id))
    };
    let mut states = Vec::new();
    for outcome in futures_util::future::join_all(replies).await {
        match outcome {
            Ok(TransactionReply::Listed(listed)) => {
                states.extend(listed.iter().filter(|id| is_visible(id)).map(to_wire))
            }
            // Another broker coordinates these ids now.
            Err(Rejection::NotCoordinator) => {}
            other => return Err(transaction_failure(other)),
        }
    }
    Ok(states)
}

fn to_wire(listed: &ListedTransaction) -> TransactionState {
    TransactionState {
        transactional_id: text(&listed.id),
        producer_id: listed.producer_id,
        transaction_state: Str::from_static(listed.state.name()),
    }
}
