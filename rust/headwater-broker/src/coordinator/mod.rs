//! Coordinators: for groups on `__consumer_offsets`, for transactional ids on `__transaction_state`.
//!
//! ```text
//!   handlers ──▶ Coordinator ──▶ runtime ──▶ one task per partition ──▶ shard (headwater-coordinator), log
//!                    ▲                                 │
//!                Leadership                            └──▶ effects: the markers that end a transaction
//! ```
//!
//! Each kind of coordinator consists of a shard, a topic and settings.

mod actor;
mod batch;
mod clock;
mod end_transaction;
mod groups;
mod leadership;
mod load;
mod log;
mod marker;
mod partition_log;
mod pending_markers;
mod recovery_point;
mod removed_users;
mod rewrite;
mod runtime;
#[cfg(test)]
mod tests;
mod topic;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use end_transaction::MarkerError;
pub(crate) use groups::GroupCoordinator;
use headwater_controller::{MetadataImage, TopicError, TopicImage};
use headwater_coordinator::{Rejection, Shard};
use headwater_env::Env;
pub(crate) use leadership::Leadership;
pub(crate) use marker::Marker;
pub(crate) use pending_markers::PendingMarkers;
pub(crate) use recovery_point::RecoveryPoints;
pub(crate) use removed_users::{member_id_ending, member_id_of};
use runtime::{CoordinatorRuntime, RuntimeSettings, Term};
use topic::StateTopic;
pub(crate) use topic::{OFFSETS, TRANSACTIONS};
pub(crate) use transactions::{TransactionCoordinator, failure as transaction_failure};

use crate::budgets::{Budget, User};
use crate::cluster::Cluster;
use crate::cluster::isolation::SessionExpiry;
use crate::cluster::producer_ids::ProducerIds;
use crate::config::BrokerConfig;
use crate::metrics::CoordinatorMetrics;
use crate::partition::{LocalPartitions, Unavailable};
use crate::request::context::Order;
use crate::tasks::Tasks;

/// How long a request waits for a partition to load. After that the client gets a retriable error.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(1);

/// The parts of the broker that coordinators use.
pub(crate) struct CoordinatorContext {
    pub(crate) env: Env,
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) partitions: Arc<LocalPartitions>,
    pub(crate) session_expiry: Arc<SessionExpiry>,
    /// Only the transaction coordinator uses it.
    pub(crate) producer_ids: Arc<ProducerIds>,
    /// The budget for the state of all coordinators.
    pub(crate) state: Budget,
}

/// All coordinators of one kind on this broker.
pub(crate) struct Coordinator<S: Shard> {
    context: Arc<CoordinatorContext>,
    runtime: CoordinatorRuntime<S>,
    topic: &'static StateTopic,
    empty: Arc<dyn Fn() -> S + Send + Sync>,
}

impl<S: Shard> Coordinator<S> {
    fn new(
        context: &Arc<CoordinatorContext>,
        metrics: &CoordinatorMetrics,
        settings: RuntimeSettings,
        topic: &'static StateTopic,
        empty: impl Fn() -> S + Send + Sync + 'static,
    ) -> Self {
        let runtime =
            CoordinatorRuntime::new(context.tasks.clone(), settings, metrics.clone(), context.state.clone());
        Coordinator { context: context.clone(), runtime, topic, empty: Arc::new(empty) }
    }

    /// Sends a request that adds no state to the coordinator of `name`.
    pub(crate) async fn request(
        &self,
        name: &str,
        request: S::Request,
        order: &Order,
    ) -> Result<S::Reply, Rejection> {
        self.request_for(None, name, request, order).await
    }

    /// Sends a request to the coordinator of `name`; see [`CoordinatorRuntime::request_for`].
    pub(crate) async fn request_for(
        &self,
        user: Option<&User>,
        name: &str,
        request: S::Request,
        order: &Order,
    ) -> Result<S::Reply, Rejection> {
        let partition = self
            .partition_of(&self.context.cluster.controller.image(), name)
            .ok_or(Rejection::NotCoordinator)?;
        if !self.runtime.is_assigned(partition) && self.may_be_assigned(partition) {
            // Wait for the partition to load. Other brokers can name this one as the coordinator before its replica
            // exists.
            let _hold = order.hold();
            self.wait_briefly_until_loaded(partition).await;
        }
        if !self.context.session_expiry.still_leads(self.topic.name, partition) {
            return Err(Rejection::NotCoordinator);
        }
        self.runtime.request_for(user, partition, request, order).await
    }

    /// Whether this broker may still create its replica of `partition`. An isolated broker runs no coordinators.
    fn may_be_assigned(&self, partition: i32) -> bool {
        let replica = self.context.partitions.led(self.topic.name, partition);
        !self.context.session_expiry.is_isolated() && !matches!(replica, Err(Unavailable::Offline))
    }

    /// Sends a request to the coordinator of one partition.
    pub(crate) async fn request_partition(
        &self,
        partition: i32,
        request: S::Request,
        order: &Order,
    ) -> Result<S::Reply, Rejection> {
        self.runtime.request(partition, request, order).await
    }

    /// Writes a transaction marker to the log of one partition and waits until it is committed.
    pub(crate) async fn write_marker(&self, partition: i32, marker: Marker) -> Result<(), Rejection> {
        self.runtime.write_marker(partition, marker).await
    }

    /// Returns the partition that coordinates `name`; `None` if the internal topic does not exist yet.
    pub(crate) fn partition_of(&self, image: &MetadataImage, name: &str) -> Option<i32> {
        self.topic.partition_of(image, name)
    }

    /// Returns the internal topic; creates it if it does not exist.
    pub(crate) async fn ensure_topic(&self) -> Result<Arc<TopicImage>, TopicError> {
        self.topic.ensure(&self.context.config, &self.context.cluster.controller).await
    }

    /// Returns the partitions that are loaded.
    pub(crate) fn active(&self) -> Vec<i32> {
        self.runtime.active()
    }

    /// Whether any partition is still loading, so that listings would be incomplete.
    pub(crate) fn is_loading(&self) -> bool {
        self.runtime.is_loading()
    }

    /// Waits until `partition` is loaded, but at most [`LOAD_WAIT_MAX`]. Otherwise the first request after the
    /// internal topic was created would fail. Returns at once if another broker leads the partition.
    pub(crate) async fn wait_briefly_until_loaded(&self, partition: i32) {
        let image = self.context.cluster.controller.image();
        let found = image.topics.partition(self.topic.name, partition);
        if found.is_none_or(|found| found.leader != self.context.cluster.node_id) {
            return;
        }
        // After a timeout, the coordinator rejects the request.
        let _ = tokio::time::timeout(LOAD_WAIT_MAX, self.runtime.wait_until_loaded(partition)).await;
    }
}
