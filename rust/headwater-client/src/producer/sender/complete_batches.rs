//! Completes, retries or splits batches after a response, an error or a timeout.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_protocol::ErrorCode;
use headwater_protocol::messages::produce::{PartitionProduceResponse, ProduceResponse};
use tokio::time::Instant;

use super::{EXPIRY_CHECK, Earliest, Event, Sender};
use crate::error::ClientError;
use crate::net::Lane;
use crate::producer::accumulator::Batch;
use crate::producer::delivery::{BatchReport, Completion, Delivered, DeliveryResult, Token};
use crate::producer::obstacles::STORAGE_WAIT;
use crate::producer::response::{Action, evaluate};
use crate::producer::sealed_batches::Sealed;

impl Sender {
    pub(super) fn handle(&mut self, event: Event) {
        match event {
            Event::Connected { node, outcome } => {
                self.nodes.entry(node).or_default().connecting = false;
                if let Err(error) = outcome {
                    tracing::debug!(node, %error, "connecting to a leader failed");
                    if error.is_refused_connection() {
                        self.fail_where(|sender, index| sender.leader(index) == Some(node), &error);
                    }
                    self.refresh_later();
                }
            }
            Event::InitProducerId(outcome) => self.complete_init_producer_id(outcome),
            Event::Joined { transaction, indexes } => self.joined(transaction, &indexes),
            Event::Answered { node, request, outcome } => {
                let (_, batches) = self.requests.remove(&request).unwrap_or_default();
                let state = self.nodes.entry(node).or_default();
                state.in_flight = state.in_flight.saturating_sub(1);
                match outcome {
                    Ok(Some(answer)) => self.answered(batches, &answer),
                    Ok(None) => {
                        for (index, batch) in batches {
                            self.partitions[index].on_wire -= 1;
                            self.delivered(
                                index,
                                batch,
                                Delivered { base_offset: -1, log_append_time: None },
                            );
                        }
                    }
                    Err(error) => self.request_failed_on_wire(batches, &error),
                }
            }
        }
    }

    pub(super) fn answered(&mut self, batches: Vec<(usize, Sealed)>, answer: &ProduceResponse) {
        let mut results: HashMap<(&str, i32), &PartitionProduceResponse> =
            HashMap::with_capacity(batches.len());
        for topic in &answer.responses {
            for partition in &topic.partition_responses {
                results.insert((&topic.name, partition.index), partition);
            }
        }
        for (index, batch) in batches {
            let queue = &self.partitions[index].queue;
            let result = results.get(&(&*queue.topic, queue.partition)).copied();
            self.partitions[index].on_wire -= 1;
            self.apply_response(index, batch, result);
        }
    }

    pub(super) fn apply_response(
        &mut self,
        index: usize,
        batch: Sealed,
        result: Option<&PartitionProduceResponse>,
    ) {
        match evaluate(&self.partitions[index], &batch, result) {
            Action::Delivered(delivered) => self.delivered(index, batch, delivered),
            Action::Split => self.split(index, batch),
            Action::Retry { error, bump: true, .. } | Action::NewIdentity(error)
                if self.transactions.is_some() =>
            {
                self.failed(index, batch, error);
            }
            Action::Retry { error, stale_metadata, bump } => {
                self.partitions[index].bump |= bump;
                if stale_metadata {
                    self.client.request_refresh();
                }
                self.retry(index, batch, &error);
            }
            // No bump yet: other batches may be in the log, and the broker only recognizes them under their old epoch.
            Action::Failed(error) => self.fail_with_possible_gap(index, batch, error),
            Action::NewIdentity(error) => {
                self.identity = None;
                self.partitions[index].bump = false;
                self.failed(index, batch, error);
            }
        }
    }

    pub(super) fn request_failed_on_wire(&mut self, batches: Vec<(usize, Sealed)>, error: &ClientError) {
        if error.retriable() {
            self.client.request_refresh();
        }
        self.request_failed(batches, error);
    }

    pub(super) fn request_failed(&mut self, batches: Vec<(usize, Sealed)>, error: &ClientError) {
        for (index, batch) in batches {
            self.partitions[index].on_wire -= 1;
            if error.retriable() {
                self.retry(index, batch, error);
            } else {
                self.fail_with_possible_gap(index, batch, error.clone());
            }
        }
    }

    pub(super) fn retry(&mut self, index: usize, mut batch: Sealed, error: &ClientError) {
        let now = self.client.env().now();
        batch.attempts += 1;
        let is_abandoned = error.is(ErrorCode::KafkaStorageError)
            && self.accumulator.obstacles.is_reported()
            && self.accumulator.flushes.load(Ordering::Acquire) > 0;
        if is_abandoned || batch.attempts > self.accumulator.config.retries {
            return self.fail_with_possible_gap(index, batch, error.clone());
        }
        if batch.created + self.delivery_timeout() <= now {
            let error = self.timed_out(&batch, Some(error));
            return self.fail_with_possible_gap(index, batch, error);
        }
        self.note_obstacle(index, error, now);
        let mut backoff = self.client.backoff();
        // A batch stores no backoff, so advance a new one to this attempt.
        let mut pause = backoff.next(self.client.env());
        for _ in 2..batch.attempts.min(16) {
            pause = backoff.next(self.client.env());
        }
        let partition = &mut self.partitions[index];
        partition.not_before = Some(now + pause);
        partition.last_error = Some(error.clone());
        partition.put_back(batch);
        self.activate(index);
    }

    fn note_obstacle(&mut self, index: usize, error: &ClientError, now: Instant) {
        let since = &mut self.partitions[index].storage_errors_since;
        if error.is(ErrorCode::KafkaStorageError) {
            if since.is_none() {
                tracing::warn!(%error, "retrying records that the broker cannot store");
                *since = Some(now);
            }
        } else if error.is(ErrorCode::OutOfOrderSequenceNumber) {
            // The batch only follows a rejected one.
            return;
        } else {
            *since = None;
        }
        let is_lasting = since.is_some_and(|since| since + STORAGE_WAIT <= now);
        self.accumulator.obstacles.retried(error, is_lasting);
    }

    pub(super) fn split(&mut self, index: usize, batch: Sealed) {
        match self.partitions[index].split(&batch, &self.accumulator) {
            Ok(parts) => {
                self.accumulator.complete(&batch.completion, batch.id, 0, DeliveryResult::Split(parts));
                self.activate(index);
            }
            Err(error) => self.failed(index, batch, error),
        }
    }

    pub(super) fn delivered(&mut self, index: usize, batch: Sealed, delivered: Delivered) {
        let partition = &mut self.partitions[index];
        if partition.last_error.take().is_some() {
            partition.storage_errors_since = None;
            self.accumulator.obstacles.recovered();
        }
        partition.acknowledged(&batch);
        partition.not_before = None;
        self.retention.delivered(&partition.queue.topic, &batch.bytes);
        self.report_delivery(&batch.completion, Ok(delivered), batch.tokens);
        self.accumulator.complete(
            &batch.completion,
            batch.id,
            batch.reserved,
            DeliveryResult::Delivered(delivered),
        );
        self.activate(index);
    }

    /// Fails a batch that was sent. The epoch is bumped later, if it turns out that its sequence numbers are missing.
    pub(super) fn fail_with_possible_gap(&mut self, index: usize, batch: Sealed, error: ClientError) {
        let bumps_epochs = self.bumps_epochs();
        let partition = &mut self.partitions[index];
        if bumps_epochs && !partition.bump {
            partition.unresolved = true;
        }
        self.failed(index, batch, error);
    }

    pub(super) fn failed(&mut self, index: usize, batch: Sealed, error: ClientError) {
        self.partitions[index].outstanding.remove(&batch.ordinal);
        self.transaction_failed(&error, true);
        let claimed = (batch.tokens.len() as u64).saturating_add(u64::from(batch.handles));
        self.unclaimed.add(u64::from(batch.records).saturating_sub(claimed), &error);
        self.report_delivery(&batch.completion, Err(error.clone()), batch.tokens);
        self.accumulator.complete(&batch.completion, batch.id, batch.reserved, DeliveryResult::Failed(error));
        self.activate(index);
    }

    /// Must be called before the batch is completed, so that all reports are available when a flush returns.
    pub(super) fn report_delivery(
        &self,
        completion: &Arc<Completion>,
        result: Result<Delivered, ClientError>,
        tokens: Vec<Token>,
    ) {
        if let Some(sink) = &self.sink
            && !tokens.is_empty()
        {
            sink.on_delivery(BatchReport { completion: Arc::clone(completion), result, tokens });
        }
    }

    pub(super) fn delivery_timeout(&self) -> Duration {
        Duration::from_millis(self.accumulator.config.delivery_timeout_ms)
    }

    pub(super) fn timed_out(&self, batch: &Sealed, cause: Option<&ClientError>) -> ClientError {
        let topic = &batch.completion.topic;
        let partition = batch.completion.partition;
        let cause = cause.map(|error| format!(" (last: {error})")).unwrap_or_default();
        ClientError::TimedOut {
            operation: format!("delivering to {topic}-{partition}{cause}"),
            after: self.delivery_timeout(),
        }
    }

    /// Fails batches that have waited for `delivery.timeout.ms`.
    pub(super) fn expire(&mut self, now: Instant, next: &mut Earliest) {
        if self.active.is_empty() {
            self.next_expiry = None;
            return;
        }
        let pause = EXPIRY_CHECK.min(self.delivery_timeout() / 4).max(Duration::from_millis(1));
        let due = *self.next_expiry.get_or_insert(now + pause);
        if due > now {
            return next.add(Some(due));
        }
        self.next_expiry = Some(now + pause);
        next.add(self.next_expiry);
        let Some(horizon) = now.checked_sub(self.delivery_timeout()) else { return };
        for index in self.active.clone() {
            self.expire_retries(index, now);
            for batch in self.partitions[index].queue.take_older(horizon) {
                self.never_sent(batch, &self.expired_unsent(index));
            }
        }
    }

    /// Fails the batches of a partition that wait for a retry and have reached `delivery.timeout.ms`.
    pub(super) fn expire_retries(&mut self, index: usize, now: Instant) {
        let timeout = self.delivery_timeout();
        while let Some(batch) =
            self.partitions[index].retry.pop_front_if(|batch| batch.created + timeout <= now)
        {
            let error = self.timed_out(&batch, self.partitions[index].last_error.as_ref());
            self.fail_with_possible_gap(index, batch, error);
        }
    }

    /// Returns the error of a batch that was not sent within `delivery.timeout.ms`.
    fn expired_unsent(&self, index: usize) -> ClientError {
        let connection =
            self.leader(index).and_then(|node| self.client.existing_connection(node, Lane::General));
        let throttled_until = connection.and_then(|connection| connection.throttled_until());
        let why = match (throttled_until, &self.partitions[index].last_error) {
            (Some(_), _) => "whose leader throttles this client for exceeding its quota".to_owned(),
            (None, Some(error)) => format!("where earlier records were not delivered (last: {error})"),
            (None, None) => "which had no reachable leader".to_owned(),
        };
        let queue = &self.partitions[index].queue;
        let operation = format!("delivering to {}-{}, {why}", queue.topic, queue.partition);
        ClientError::TimedOut { operation, after: self.delivery_timeout() }
    }

    /// Fails a batch that was never sent.
    pub(super) fn never_sent(&mut self, batch: Batch, error: &ClientError) {
        let error = error.clone();
        self.transaction_failed(&error, false);
        self.unclaimed.add(batch.unclaimed(), &error);
        self.report_delivery(&batch.completion, Err(error.clone()), batch.tokens);
        self.accumulator.complete(&batch.completion, batch.id, batch.reserved, DeliveryResult::Failed(error));
    }

    /// Fails the batches that wait to be sent to the partitions for which `is_affected` holds.
    pub(super) fn fail_where(&mut self, is_affected: impl Fn(&Self, usize) -> bool, error: &ClientError) {
        for index in self.active.clone() {
            if !is_affected(self, index) {
                continue;
            }
            // Take the unsent batches before reporting any error, so that a record which the application produces in
            // reaction is not failed with them.
            let unsent = self.partitions[index].queue.take_all();
            while let Some(batch) = self.partitions[index].retry.pop_front() {
                self.fail_with_possible_gap(index, batch, error.clone());
            }
            for batch in unsent {
                self.never_sent(batch, error);
            }
        }
    }

    /// Fails all batches that wait to be sent, including retries.
    pub(super) fn fail_waiting(&mut self, error: &ClientError) {
        for index in 0..self.partitions.len() {
            while let Some(batch) = self.partitions[index].retry.pop_front() {
                self.failed(index, batch, error.clone());
            }
            for batch in self.partitions[index].queue.take_all() {
                self.never_sent(batch, error);
            }
        }
    }

    pub(super) fn fail_everything(&mut self, error: &ClientError) {
        for (_, batches) in std::mem::take(&mut self.requests).into_values() {
            self.request_failed(batches, error);
        }
        self.register_partitions();
        self.fail_waiting(error);
    }
}
