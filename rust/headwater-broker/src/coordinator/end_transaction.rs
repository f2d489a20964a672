//! Ends transactions: writes a marker to each of their partitions.
//!
//! Before a transaction writes its first batch to a partition, the coordinator durably records that the partition takes
//! part. Later, one record in `__transaction_state` decides between commit and abort. The markers follow, and move the
//! last stable offset of each partition forward. The producer gets its answer when all markers are committed. After a
//! crash in between, the next coordinator finds the decision in its log and writes the markers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_controller::MetadataImage;
use headwater_coordinator::transactions::{EndingTransaction, TransactionRequest};
use headwater_coordinator::{EndTransaction, Rejection};
use headwater_env::time::Backoff;
use headwater_log::AppendError;
use headwater_mirror::MirrorState;
use headwater_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::TopicPartition;
use tokio_util::sync::CancellationToken;

use super::{GroupCoordinator, Marker, OFFSETS, TRANSACTIONS, Term, TransactionCoordinator};
use crate::partition::{Acks, Unavailable, WriteError};
use crate::peers::Purpose;
use crate::request::context::Order;

/// The version of WriteTxnMarkers used between brokers.
const MARKERS_VERSION: i16 = 2;
/// How long a leader on another node may take to answer, and to commit a marker before a warning is logged.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The pauses between attempts to write a marker.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(10));

/// The pause before reporting the end of a transaction to its coordinator is retried.
const REPORT_PAUSE: Duration = Duration::from_millis(100);

/// Why a marker could not be written to a partition.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MarkerError {
    /// The partition is not available on this broker.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The log rejected the marker.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The group coordinator that owns the partition rejected the marker.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The marker was appended, but the partition stopped before it was committed.
    #[error("the partition stopped before the marker was committed")]
    Gone,
    /// The leader of the partition, on another broker, could not write the marker.
    #[error("the leader of the partition could not write the marker: {0}")]
    Remote(String),
    /// A newer transaction coordinator has already written a marker for this producer.
    #[error("a newer coordinator has written a marker")]
    Superseded,
    /// The topic cannot be part of a transaction.
    #[error("the topic does not support transactions")]
    Internal,
}

impl MarkerError {
    /// Whether the partition no longer needs the marker: it was deleted, or has seen a newer producer or coordinator.
    fn is_final(&self) -> bool {
        matches!(
            self,
            MarkerError::Unavailable(Unavailable::Unknown)
                | MarkerError::Write(WriteError::Append(
                    AppendError::InvalidProducerEpoch { .. }
                        | AppendError::TransactionCoordinatorFenced { .. }
                ))
                | MarkerError::Rejected(Rejection::ProducerFenced)
                | MarkerError::Internal
                | MarkerError::Superseded
        )
    }
}

impl Marker {
    /// Writes the marker to a partition that this broker leads, and waits until it is committed.
    pub(crate) async fn write(
        self,
        groups: &GroupCoordinator,
        partition: &TopicPartition,
    ) -> Result<(), MarkerError> {
        if *partition.topic == *TRANSACTIONS.name {
            return Err(MarkerError::Internal);
        }
        let context = &groups.context;
        let log = context.partitions.led(&partition.topic, partition.partition)?;
        if *partition.topic == *OFFSETS.name {
            // Only the group coordinator may write to its log, and it must apply or drop the transaction's offsets.
            return Ok(groups.write_marker(partition.partition, self).await?);
        }
        let now_ms = context.env.wall_ms();
        let batch = self.to_batch(now_ms).map_err(|_| MarkerError::Internal)?;
        let (epoch, mirror) = context.partitions.epoch_and_mirror(&log);
        match mirror.map(|mirror| mirror.state) {
            None | Some(MirrorState::Promoted) => {}
            Some(MirrorState::ReadOnly) if log.log().has_open_transaction(self.producer.id) => {}
            // No transaction is open, and the end of a read-only log must not move. An earlier attempt may have written the
            // marker, so wait until that is committed.
            Some(MirrorState::ReadOnly) => {
                return log.committed(epoch, log.log().log_end()).await.map_err(|_| MarkerError::Gone);
            }
            // The transaction has no records here. A marker would take an offset, and could end a copied transaction.
            Some(MirrorState::Mirroring | MirrorState::Promoting) => return Ok(()),
        }
        let appended = log.append_in(epoch, batch, self.origin(), Acks::All, now_ms)?;
        log.committed(epoch, appended.last_offset + 1).await.map_err(|_| MarkerError::Gone)
    }

    /// Writes the marker to a partition on the broker that leads it; `None` if the partition does not exist.
    async fn send(
        self,
        groups: &GroupCoordinator,
        partition: &TopicPartition,
        leader: Option<i32>,
    ) -> Result<(), MarkerError> {
        let context = &groups.context;
        let leader = leader.ok_or(Unavailable::Unknown)?;
        if leader == context.cluster.node_id {
            return self.write(groups, partition).await;
        }
        let peer = context.cluster.peer(leader).ok_or(Unavailable::NotLeader)?;
        let topic = WritableTxnMarkerTopic {
            name: Str::from(&*partition.topic),
            partition_indexes: vec![partition.partition],
        };
        let marker = WritableTxnMarker {
            producer_id: self.producer.id,
            producer_epoch: self.producer.epoch,
            transaction_result: self.end == EndTransaction::Commit,
            topics: vec![topic],
            coordinator_epoch: self.coordinator_epoch,
            transaction_version: self.version.number(),
        };
        let request = WriteTxnMarkersRequest { markers: vec![marker] };
        let deadline = context.env.now() + ANSWER_TIMEOUT;
        let code = loop {
            let peers = &context.cluster.peers;
            let call = peers.call(&peer, Purpose::Markers, (&request, MARKERS_VERSION), ANSWER_TIMEOUT);
            let response = call.await.map_err(|error| MarkerError::Remote(error.to_string()))?;
            let results = response.markers.first().and_then(|marker| marker.topics.first());
            let result = results.and_then(|topic| topic.partitions.first());
            match result.map_or(ErrorCode::UnknownServerError, |one| ErrorCode::from_wire(one.error_code)) {
                // The leader still waits for its followers; see `pending_markers`.
                ErrorCode::RequestTimedOut if context.env.now() < deadline => {}
                code => break code,
            }
        };
        match code {
            ErrorCode::None => Ok(()),
            ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced => {
                Err(Rejection::ProducerFenced.into())
            }
            ErrorCode::TransactionCoordinatorFenced => Err(MarkerError::Superseded),
            code => Err(MarkerError::Remote(code.message().to_owned())),
        }
    }

    /// Writes the marker, retrying until it is committed or no longer needed.
    async fn write_with_retries(self, groups: &GroupCoordinator, partition: &TopicPartition) {
        let mut images = groups.context.cluster.controller.watch();
        loop {
            let leader = leader_of(&images.borrow_and_update(), partition);
            let is_over = tokio::select! { biased;
                () = self.write_at_leader(groups, partition, leader) => true,
                // A leader that has failed may never answer, so continue with the next one at once.
                changed = images.wait_for(|image| leader_of(image, partition) != leader) => changed.is_err(),
            };
            if is_over {
                return;
            }
        }
    }

    async fn write_at_leader(
        self,
        groups: &GroupCoordinator,
        partition: &TopicPartition,
        leader: Option<i32>,
    ) {
        let mut backoff = BACKOFF;
        while let Err(error) = self.send(groups, partition, leader).await {
            if error.is_final() {
                tracing::debug!(%partition, producer = self.producer.id, %error, "transaction marker no longer needed");
                return;
            }
            if backoff.is_at_max() {
                tracing::warn!(%partition, producer = self.producer.id, %error, "cannot write transaction marker, retrying");
            }
            backoff.sleep().await;
        }
    }
}

fn leader_of(image: &MetadataImage, partition: &TopicPartition) -> Option<i32> {
    image.topics.partition(&partition.topic, partition.partition).map(|found| found.leader)
}

/// Writes the markers of a transaction that is ending, and then reports this to its coordinator. Stops when `unloaded`
/// is cancelled, because a late marker could end the producer's next transaction. The next coordinator then finds the
/// decision in its log and writes the markers again.
pub(super) async fn end(
    groups: Arc<GroupCoordinator>,
    transactions: Arc<TransactionCoordinator>,
    (partition, term): (i32, Term),
    ending: EndingTransaction,
    unloaded: CancellationToken,
) {
    let end = if ending.commit { EndTransaction::Commit } else { EndTransaction::Abort };
    let marker = Marker {
        producer: ending.producer,
        version: ending.version,
        end,
        coordinator_epoch: term.leader_epoch,
    };
    let written = async {
        let writes = ending.partitions.iter().map(|partition| marker.write_with_retries(&groups, partition));
        join_all(writes).await;
        // Retry after every error: nothing else completes the transaction while this coordinator is loaded.
        let ended = || TransactionRequest::Ended { id: ending.id.clone(), revision: ending.revision };
        while transactions.request_partition(partition, ended(), &Order::default()).await.is_err() {
            tokio::time::sleep(REPORT_PAUSE).await;
        }
    };
    tokio::select! { biased;
        () = unloaded.cancelled() => {}
        () = written => {}
    }
}
