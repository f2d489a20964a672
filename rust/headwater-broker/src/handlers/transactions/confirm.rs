//! Confirms with the transaction coordinator that a partition is part of a transaction (KIP-890).
//!
//! When a transaction ends, the coordinator writes markers only to the partitions that it knows. Records in any
//! other partition would stay in an open transaction forever and block all consumers with `read_committed`.

use std::collections::BTreeSet;

use headwater_controller::Controller;
use headwater_coordinator::{Name, OpenTransaction, Producer};
use headwater_protocol::ErrorCode;
use headwater_record::TopicPartition;

use crate::coordinator::{GroupCoordinator, OFFSETS, TransactionCoordinator};
use crate::handlers::error_codes;
use crate::partition::LocalPartitions;
use crate::peers::TransactionCheck;

/// The transaction to confirm, and what the client supports.
#[derive(Debug, Clone, Copy)]
pub(in crate::handlers) struct ConfirmRequest<'a> {
    /// The transactional id.
    pub(in crate::handlers) transactional_id: &'a str,
    /// The producer that wants to write.
    pub(in crate::handlers) producer: Producer,
    /// Whether the partition joins the transaction now. Otherwise the producer must have added it before.
    pub(in crate::handlers) joins: bool,
    /// Whether the client understands TRANSACTION_ABORTABLE.
    pub(in crate::handlers) knows_abortable: bool,
}

/// Asks the coordinator to confirm the transaction. The returned value must be passed to the append; the log rejects
/// it if the transaction has ended in the meantime.
pub(in crate::handlers) async fn confirm(
    coordinator: &TransactionCoordinator,
    partitions: &LocalPartitions,
    to_confirm: &ConfirmRequest<'_>,
    partition: &TopicPartition,
) -> Result<OpenTransaction, ErrorCode> {
    let log = partitions.led(&partition.topic, partition.partition).map_err(error_codes::unavailable)?;
    let producer = to_confirm.producer;
    // Get this value before asking: a marker written in between must invalidate the answer.
    let confirmation = log.log().confirmation(producer.id).0;
    let check = TransactionCheck {
        transactional_id: to_confirm.transactional_id.to_owned(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        partitions: vec![(partition.topic.to_string(), partition.partition)],
        joins: to_confirm.joins,
    };
    let outcome = coordinator.route_check(check).await.map_err(as_write_error);
    match outcome {
        Ok(()) => Ok(OpenTransaction { producer, confirmation }),
        Err(ErrorCode::TransactionAbortable) if !to_confirm.knows_abortable => {
            Err(ErrorCode::InvalidTxnState)
        }
        Err(code) => Err(code),
    }
}

/// Adds partitions to a transaction.
pub(in crate::handlers) async fn join(
    coordinator: &TransactionCoordinator,
    id: Name,
    producer: Producer,
    partitions: BTreeSet<TopicPartition>,
) -> Result<(), ErrorCode> {
    let check = TransactionCheck {
        transactional_id: id.to_string(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        partitions: partitions.into_iter().map(|one| (one.topic.to_string(), one.partition)).collect(),
        joins: true,
    };
    coordinator.route_check(check).await.map_err(as_write_error)
}

/// Converts errors for requests that write data: these report a fenced producer as INVALID_PRODUCER_EPOCH, where the
/// coordinator APIs use PRODUCER_FENCED.
fn as_write_error(code: ErrorCode) -> ErrorCode {
    if code == ErrorCode::ProducerFenced { ErrorCode::InvalidProducerEpoch } else { code }
}

/// Returns the partition that stores the offsets of a group.
pub(super) async fn offsets_partition(
    controller: &Controller,
    groups: &GroupCoordinator,
    group_id: &str,
) -> Result<TopicPartition, ErrorCode> {
    groups.ensure_topic().await.map_err(|error| ErrorCode::from_wire(error.kafka_code()))?;
    let partition = groups.partition_of(&controller.image(), group_id);
    let partition = partition.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    groups.wait_briefly_until_loaded(partition).await;
    Ok(TopicPartition::new(OFFSETS.name, partition))
}
