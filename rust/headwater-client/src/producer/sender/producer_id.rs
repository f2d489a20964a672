//! The producer id: requested when it is first needed. Its epoch is bumped when sequence numbers are missing.

use std::time::Duration;

use headwater_protocol::ErrorCode;
use headwater_protocol::messages::init_producer_id::InitProducerIdRequest;
use tokio::time::Instant;

use super::{Earliest, Event, Sender};
use crate::client::Client;
use crate::error::ClientError;
use crate::producer::INIT_PRODUCER_ID_VERSION_MAX;
use crate::producer::sealed_batches::Identity;

impl Sender {
    // Idempotence (KIP-98, KIP-360).

    /// Returns whether the producer bumps its epoch itself when sequence numbers are missing. With transactions, only
    /// the coordinator may do so, after an abort.
    pub(super) fn bumps_epochs(&self) -> bool {
        self.accumulator.config.idempotent() && self.transactions.is_none()
    }

    /// Returns whether batches can be sent. Requests a producer id if there is none.
    pub(super) fn prepare_identity(&mut self, now: Instant, next: &mut Earliest) -> bool {
        if let Some(transactions) = self.transactions.clone() {
            // With transactions, each batch has its own identity.
            return self.apply_mode(&transactions);
        }
        if self.identity.is_some() {
            return true;
        }
        if let Some(at) = self.init_producer_id_not_before.filter(|at| *at > now) {
            next.add(Some(at));
            return false;
        }
        if !self.init_producer_id_in_flight {
            self.init_producer_id_in_flight = true;
            let client = self.client.clone();
            self.pending
                .push(Box::pin(async move { Event::InitProducerId(init_producer_id(&client).await) }));
        }
        false
    }

    pub(super) fn complete_init_producer_id(&mut self, outcome: Result<Identity, ClientError>) {
        self.init_producer_id_in_flight = false;
        match outcome {
            Ok(identity) => {
                self.identity = Some(identity);
                self.init_producer_id_not_before = None;
            }
            Err(error) if error.retriable() => {
                tracing::debug!(%error, "producer id request failed");
                let pause = self.client.backoff().next(self.client.env());
                self.init_producer_id_not_before = Some(self.client.env().now() + pause);
            }
            Err(error) => {
                for index in self.active.clone() {
                    for batch in self.partitions[index].queue.take_all() {
                        self.never_sent(batch, &error);
                    }
                }
                let pause = Duration::from_millis(self.client.config().retry_backoff_max_ms);
                self.init_producer_id_not_before = Some(self.client.env().now() + pause);
            }
        }
    }

    /// Restarts the sequence of a partition under the next epoch. Other partitions follow when they have nothing
    /// outstanding.
    pub(super) fn bump(&mut self, index: usize) {
        let Some(identity) = self.identity else { return };
        let Some(epoch) = identity.epoch.checked_add(1) else {
            // No epochs left for this producer id: continue with a new id.
            self.identity = None;
            return;
        };
        let identity = Identity { epoch, ..identity };
        self.identity = Some(identity);
        self.partitions[index].restart_under(identity);
    }
}

async fn init_producer_id(client: &Client) -> Result<Identity, ClientError> {
    let request = |_| InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        ..Default::default()
    };
    let answer = client.call_any(INIT_PRODUCER_ID_VERSION_MAX, request).await?.body;
    let is_denied = answer.error_code == ErrorCode::ClusterAuthorizationFailed.code();
    let message = is_denied.then_some("not authorized to write to any topic");
    ClientError::check_with(answer.error_code, message, || "producer id".to_owned())?;
    Ok(Identity { id: answer.producer_id, epoch: answer.producer_epoch })
}
