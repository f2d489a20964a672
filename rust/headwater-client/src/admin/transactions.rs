//! The open transactions of a coordinator (KIP-664).

use headwater_macros::boxed;
use headwater_protocol::messages::describe_transactions::{DescribeTransactionsRequest, TransactionState};
use headwater_protocol::messages::list_transactions::ListTransactionsRequest;
use headwater_protocol::{ErrorCode, Str};
use headwater_record::TopicPartition;

use super::Admin;
use crate::client::Destination;
use crate::error::ClientError;

/// The states of a transaction that has begun, and whose markers are not all written.
const OPEN_STATES: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

/// A transaction, as its coordinator knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The `transactional.id` of its producer.
    pub transactional_id: String,
    /// Kafka's name of its state, such as `Ongoing`.
    pub state: String,
    /// The id of its producer.
    pub producer_id: i64,
    /// When it began, in milliseconds since the Unix epoch.
    pub start_time_ms: i64,
    /// How long after its start the coordinator aborts it.
    pub timeout_ms: i32,
    /// The partitions that take part.
    pub partitions: Vec<TopicPartition>,
}

impl Admin {
    /// Returns the open transactions that one broker coordinates and the user may describe, sorted by id.
    #[boxed]
    pub async fn open_transactions(&self, node: i32) -> Result<Vec<TransactionDescription>, ClientError> {
        let operation = || format!("listing the transactions of node {node}");
        self.client.retrying(self.limit(), &operation, || self.open_transactions_once(node)).await
    }

    async fn open_transactions_once(&self, node: i32) -> Result<Vec<TransactionDescription>, ClientError> {
        let destination = Destination::Node(node);
        let state_filters = OPEN_STATES.map(Str::from).into();
        let request = ListTransactionsRequest { state_filters, ..Default::default() };
        let listed = self.client.send(&destination, request).await?;
        ClientError::check(listed.error_code, || format!("the transactions of node {node}"))?;
        let transactional_ids =
            listed.transaction_states.into_iter().map(|one| one.transactional_id).collect();
        let described =
            self.client.send(&destination, DescribeTransactionsRequest { transactional_ids }).await?;
        let mut open = Vec::new();
        // A transaction may have ended or expired between the two requests.
        for state in &described.transaction_states {
            if state.error_code != ErrorCode::TransactionalIdNotFound.code() {
                ClientError::check(state.error_code, || format!("transaction {}", state.transactional_id))?;
                if OPEN_STATES.contains(&&*state.transaction_state) {
                    open.push(description(state));
                }
            }
        }
        open.sort_by(|one, other| one.transactional_id.cmp(&other.transactional_id));
        Ok(open)
    }
}

fn description(state: &TransactionState) -> TransactionDescription {
    let partitions = state
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| TopicPartition::new(&*topic.topic, *index)));
    TransactionDescription {
        transactional_id: state.transactional_id.to_string(),
        state: state.transaction_state.to_string(),
        producer_id: state.producer_id,
        start_time_ms: state.transaction_start_time_ms,
        timeout_ms: state.transaction_timeout_ms,
        partitions: partitions.collect(),
    }
}
