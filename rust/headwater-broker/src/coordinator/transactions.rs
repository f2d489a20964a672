//! The transaction coordinator: one transaction shard per partition of `__transaction_state`.

use std::sync::Arc;
use std::time::Duration;

use headwater_coordinator::transactions::{
    Change, ChangeRequest, TransactionConfig, TransactionError, TransactionReply, TransactionRequest,
    TransactionShard, TransactionVersion, VerifyRequest,
};
use headwater_coordinator::{Name, Producer, Rejection};
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;

use super::{Coordinator, CoordinatorContext, RuntimeSettings, TRANSACTIONS};
use crate::budgets::User;
use crate::metrics::CoordinatorMetrics;
use crate::peers::{Kind, Purpose, TransactionCheck, decode, encode};
use crate::request::context::Order;

/// How long a coordinator on another node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Coordinates all transactional ids whose partitions this broker leads.
pub(crate) type TransactionCoordinator = Coordinator<TransactionShard>;

impl TransactionCoordinator {
    /// Creates a coordinator without partitions; [`Leadership`](super::Leadership) loads them.
    pub(crate) fn of_transactions(context: &Arc<CoordinatorContext>, metrics: &CoordinatorMetrics) -> Self {
        let config = &context.config;
        let settings = RuntimeSettings {
            commit_timeout: Duration::from_millis(config.count("request.timeout.ms") as u64),
            load_buffer_bytes: config.count("transaction.state.log.load.buffer.size"),
            log_records_min: config.long("headwater.coordinator.log.records.min"),
        };
        let transaction_config = TransactionConfig {
            timeout_ms_max: config.int("transaction.max.timeout.ms"),
            expiration_ms: config.int("transactional.id.expiration.ms").into(),
            expiration_interval_ms: config
                .int("transaction.remove.expired.transaction.cleanup.interval.ms")
                .into(),
        };
        Coordinator::new(context, metrics, settings, &TRANSACTIONS, move || {
            TransactionShard::new(transaction_config.clone())
        })
    }

    /// Changes the state of a transactional id. Returns the producer id and epoch that the client must use from now
    /// on.
    pub(crate) async fn change(
        &self,
        user: Option<&User>,
        id: &Name,
        change: Change,
        order: &Order,
    ) -> Result<Producer, ErrorCode> {
        let mut fresh_id = None;
        loop {
            let request = ChangeRequest { id: id.clone(), change: change.clone(), fresh_id };
            match self.request_for(user, id, TransactionRequest::Change(request), order).await {
                Ok(TransactionReply::Changed(Err(TransactionError::NeedsProducerId)))
                    if fresh_id.is_none() =>
                {
                    // Later requests of the connection may overtake the second attempt. None can depend on it,
                    // because the client does not know its new producer id yet.
                    fresh_id = Some(self.context.producer_ids.next().await?);
                }
                Ok(TransactionReply::Changed(changed)) => return changed.map_err(TransactionError::code),
                other => return Err(failure(other)),
            }
        }
    }

    /// Sends the check to the transaction coordinator, on this node or another one.
    pub(crate) async fn route_check(&self, check: TransactionCheck) -> Result<(), ErrorCode> {
        let cluster = &self.context.cluster;
        let image = cluster.controller.image();
        let partition = self.partition_of(&image, &check.transactional_id);
        let found = partition.and_then(|partition| image.topics.partition(TRANSACTIONS.name, partition));
        let coordinator = found.ok_or(ErrorCode::CoordinatorNotAvailable)?.leader;
        if coordinator == cluster.node_id {
            return self.handle_check(check).await;
        }
        let peer = cluster.peer(coordinator).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let message = (Kind::Transaction, encode(&check));
        let answer = cluster.peers.send_to_peer(&peer, Purpose::Transaction, message, ANSWER_TIMEOUT).await;
        let answer = answer.map_err(|error| {
            tracing::debug!(%error, "no answer from the transaction coordinator");
            ErrorCode::CoordinatorNotAvailable
        })?;
        let answer: Result<(), i16> = decode(&answer).ok_or(ErrorCode::UnknownServerError)?;
        answer.map_err(ErrorCode::from_wire)
    }

    /// Answers the check as the transaction coordinator.
    pub(crate) async fn handle_check(&self, check: TransactionCheck) -> Result<(), ErrorCode> {
        let id = Name::from(check.transactional_id);
        let producer = Producer { id: check.producer_id, epoch: check.producer_epoch };
        let partition = |(topic, index): (String, i32)| TopicPartition::new(Name::from(topic), index);
        let partitions: Vec<TopicPartition> = check.partitions.into_iter().map(partition).collect();
        let image = self.context.cluster.controller.image();
        let is_known = |one: &TopicPartition| image.topics.partition(&one.topic, one.partition).is_some();
        if !partitions.iter().all(is_known) {
            // When a transaction ends, a missing partition is assumed to be deleted and gets no marker. So a partition
            // can only join once it is in this node's metadata; the client retries until then.
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        // Callers hold back the producer's connection themselves if the order of requests matters.
        let order = Order::default();
        if check.joins {
            let add = Change::AddPartitions {
                producer,
                partitions: partitions.into_iter().collect(),
                version: TransactionVersion::V2,
            };
            return self.change(None, &id, add, &order).await.map(drop);
        }
        for partition in partitions {
            let request = VerifyRequest { id: id.clone(), producer, partition };
            match self.request(&id, TransactionRequest::Verify(request), &order).await {
                Ok(TransactionReply::Verified(verified)) => verified.map_err(|error| error.code())?,
                other => return Err(failure(other)),
            }
        }
        Ok(())
    }
}

/// Returns the error code for a failed request or an unexpected reply.
pub(crate) fn failure(outcome: Result<TransactionReply, Rejection>) -> ErrorCode {
    match outcome {
        Err(rejection) => rejection.code(),
        Ok(reply) => {
            tracing::error!(?reply, "unexpected reply from transaction coordinator");
            ErrorCode::UnknownServerError
        }
    }
}
