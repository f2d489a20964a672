//! WriteTxnMarkers: ends a transaction in some partitions, without asking its coordinator. Used between brokers, and
//! by administrators to abort a hanging transaction (KIP-664). Only the listener between nodes serves it.

use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use headwater_coordinator::transactions::TransactionVersion;
use headwater_coordinator::{EndTransaction, Producer};
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopic,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use headwater_record::TopicPartition;

use super::name;
use crate::coordinator::{GroupCoordinator, Marker, MarkerError, PendingMarkers};
use crate::handlers::HandlerResult;
use crate::handlers::error_codes;
use crate::request::authorize::{Operation, Resource, is_allowed};
use crate::request::call::Call;
use crate::request::context::RequestContext;

/// Markers of a topic that are written at the same time. A request can contain millions of partitions.
const AT_ONCE: usize = 128;

/// Writes all markers and responds when they are committed.
pub(crate) async fn handle(
    call: Call,
    request: WriteTxnMarkersRequest,
    groups: &Arc<GroupCoordinator>,
    pending_markers: &PendingMarkers,
) -> HandlerResult {
    // Only the coordinators of other brokers repeat a request after a timeout.
    let pending = call.context.connection.is_from_node().then_some(pending_markers);
    let RequestContext { connection, access, .. } = &call.context;
    let is_administrator =
        connection.is_between_nodes && is_allowed(&call.context, Operation::Alter, Resource::Cluster);
    let is_allowed = is_administrator || connection.authorize_node(access).is_ok();
    let mut markers = Vec::with_capacity(request.markers.len());
    for marker in &request.markers {
        markers.push(write(groups, pending, marker, is_allowed).await);
    }
    call.reply(&WriteTxnMarkersResponse { markers })
}

async fn write(
    groups: &Arc<GroupCoordinator>,
    pending: Option<&PendingMarkers>,
    marker: &WritableTxnMarker,
    is_allowed: bool,
) -> WritableTxnMarkerResult {
    let to_write = Marker {
        producer: Producer { id: marker.producer_id, epoch: marker.producer_epoch },
        version: TransactionVersion::from_number(marker.transaction_version.into()),
        end: if marker.transaction_result { EndTransaction::Commit } else { EndTransaction::Abort },
        coordinator_epoch: marker.coordinator_epoch,
    };
    let write_topic = async |topic: &WritableTxnMarkerTopic| {
        let name = name(&topic.name);
        let write_partition = async |index: &i32| {
            let groups = groups.clone();
            let partition = TopicPartition::new(name.clone(), *index);
            let key = (to_write, partition.clone());
            let write = async move { written(to_write.write(&groups, &partition).await) };
            let code = match pending {
                _ if !is_allowed => ErrorCode::ClusterAuthorizationFailed,
                Some(pending) => pending.wait(key, write).await,
                None => write.await,
            };
            WritableTxnMarkerPartitionResult { partition_index: *index, error_code: code.code() }
        };
        let partitions =
            stream::iter(&topic.partition_indexes).map(write_partition).buffered(AT_ONCE).collect().await;
        WritableTxnMarkerTopicResult { name: topic.name.clone(), partitions }
    };
    let mut topics = Vec::with_capacity(marker.topics.len());
    for topic in &marker.topics {
        topics.push(write_topic(topic).await);
    }
    WritableTxnMarkerResult { producer_id: marker.producer_id, topics }
}

fn written(outcome: Result<(), MarkerError>) -> ErrorCode {
    match outcome {
        Ok(()) => ErrorCode::None,
        Err(MarkerError::Unavailable(error)) => error_codes::unavailable(error),
        Err(MarkerError::Write(error)) => error_codes::write(&error),
        Err(MarkerError::Rejected(rejection)) => rejection.code(),
        Err(MarkerError::Superseded) => ErrorCode::TransactionCoordinatorFenced,
        Err(MarkerError::Gone | MarkerError::Remote(_)) => ErrorCode::NotLeaderOrFollower,
        Err(MarkerError::Internal) => ErrorCode::InvalidTopicException,
    }
}
