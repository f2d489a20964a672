//! Assigns producer ids from blocks that the controller allocates to this broker.
//!
//! No id is assigned twice: a block is used only after its metadata record is committed, and a restart discards the
//! rest of the current block.

use std::ops::Range;
use std::sync::Arc;

use headwater_controller::ProducerIdError;
use headwater_protocol::ErrorCode;
use tokio::sync::Mutex;

use crate::cluster::Cluster;

/// The ids that are left in the current block.
pub(crate) struct ProducerIds {
    cluster: Arc<Cluster>,
    block: Mutex<Range<i64>>,
}

impl ProducerIds {
    /// Starts without a block.
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        ProducerIds { cluster, block: Mutex::default() }
    }

    /// Returns a new id. Requests another block from the controller when the current one is used up.
    pub(crate) async fn next(&self) -> Result<i64, ErrorCode> {
        self.allocate().await.map_err(|error| {
            tracing::warn!(%error, "cannot allocate a producer id");
            ErrorCode::CoordinatorLoadInProgress
        })
    }

    async fn allocate(&self) -> Result<i64, ProducerIdError> {
        let node_id = self.cluster.node_id;
        let broker_epoch = self.cluster.broker_epoch();
        // Held across the await, so concurrent callers share one new block.
        let mut block = self.block.lock().await;
        if let Some(id) = block.next() {
            return Ok(id);
        }
        *block = self.cluster.controller.allocate_producer_ids(node_id, broker_epoch).await?;
        block.next().ok_or(ProducerIdError::Exhausted)
    }
}
