//! The state that all tasks of a broker share: its metadata, its partitions and its connections to other nodes.
//!
//! Coordinators, handlers and connections build on it; see [`server`](crate::server).

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use headwater_controller::{ConfigResourceKind, Controller, MetadataImage, Peer};
use headwater_env::Env;
use headwater_log::LogDir;
use headwater_protocol::ErrorCode;
use headwater_record::Uuid;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::{BrokerConfig, Layers, TopicSettings};
use crate::failed_brokers::FailedBrokers;
use crate::heartbeats::BrokerFailure;
use crate::isolation::SessionExpiry;
use crate::metrics::Metrics;
use crate::partition::{Partition, PartitionTable, TopicEntry, Unavailable};
use crate::peers::Peers;
use crate::producer_ids::ProducerIds;
use crate::replication::Replication;

/// The state of a running broker, without that of the requests it serves.
pub(crate) struct Node<E: Env> {
    /// Disk, network, clock and randomness.
    pub(crate) env: E,
    /// The configuration that the broker was started with.
    pub(crate) config: BrokerConfig,
    /// The broker's node id.
    pub(crate) node_id: i32,
    /// The cluster's metadata.
    pub(crate) controller: Controller<E>,
    /// The data directory.
    pub(crate) log_dir: LogDir<E>,
    /// The partitions of this broker.
    pub(crate) partitions: ArcSwap<PartitionTable<E>>,
    /// The index of the last metadata image that was applied to `partitions`. Also notified when existing partitions
    /// have changed their roles.
    pub(crate) applied: watch::Sender<u64>,
    pub(crate) metrics: Metrics,
    /// The producer ids that are left in the current block.
    pub(crate) producer_ids: ProducerIds,
    /// The epoch of the broker's registration, -1 before it has registered.
    pub(crate) broker_epoch: AtomicI64,
    /// A random id of this process.
    pub(crate) incarnation: Uuid,
    /// Connections to the other nodes.
    pub(crate) peers: Peers<E>,
    /// The leaders that this broker follows.
    pub(crate) replication: Replication<E>,
    /// Tells whether this broker is cut off from the metadata quorum.
    pub(crate) session_expiry: SessionExpiry,
    /// Brokers that have probably failed, before the controller has fenced them.
    pub(crate) failed_brokers: FailedBrokers,
    /// Cancelled when the broker stops.
    pub(crate) stop: CancellationToken,
    /// Why the broker has stopped by itself, if so. Set before `stop` is cancelled.
    pub(crate) failure: OnceLock<BrokerFailure>,
    /// All tasks of the broker. A stop waits for them.
    pub(crate) tasks: TaskTracker,
}

impl<E: Env> Node<E> {
    /// Spawns a task that the broker waits for when it stops. The task must end when [`stop`](Self::stop) is
    /// cancelled.
    pub(crate) fn spawn<F>(&self, name: &'static str, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        drop(self.env.spawn(name, self.tasks.track_future(future)));
    }

    /// Stops the tasks of the broker because it cannot continue.
    pub(crate) fn fail(&self, failure: BrokerFailure) {
        tracing::error!(%failure, "stopping");
        self.failure.get_or_init(|| failure);
        self.stop.cancel();
    }

    /// Returns the current partition table. Load it once per request to get a consistent view.
    pub(crate) fn table(&self) -> Guard<Arc<PartitionTable<E>>> {
        self.partitions.load()
    }

    /// Returns a partition by topic name and index.
    pub(crate) fn partition(&self, topic: &str, index: i32) -> Result<Arc<Partition<E>>, Unavailable> {
        self.find(&self.table(), topic, index)
    }

    /// Returns a partition of `table` by topic name and index. A partition that exists in the metadata but not yet in
    /// `table` counts as `NotLeader`, which clients retry.
    pub(crate) fn find(
        &self,
        table: &PartitionTable<E>,
        topic: &str,
        index: i32,
    ) -> Result<Arc<Partition<E>>, Unavailable> {
        table.partition(topic, index).cloned().map_err(|error| match error {
            Unavailable::Unknown if self.is_known(topic, index) => Unavailable::NotLeader,
            other => other,
        })
    }

    /// Returns a topic of `table` by id. A topic that is not in `table` yet counts as unknown: clients then refresh
    /// their metadata and retry.
    pub(crate) fn find_id<'a>(
        &self,
        table: &'a PartitionTable<E>,
        id: Uuid,
    ) -> Result<&'a Arc<TopicEntry<E>>, Unavailable> {
        table.topic_by_id(id).ok_or(Unavailable::UnknownId)
    }

    fn is_known(&self, topic: &str, index: i32) -> bool {
        self.controller.image().topics.partition(topic, index).is_some()
    }

    /// Returns how long a follower may lag before it leaves the ISR.
    pub(crate) fn replica_lag_max(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.config.long("replica.lag.time.max.ms")).unwrap_or(0))
    }

    /// Applies the settings of the data directory that can change at run time.
    pub(crate) fn apply_log_dir_settings(&self, image: &MetadataImage) {
        let interval_ms = self.layers(image).broker_number("log.cleaner.backoff.ms");
        let interval = Duration::from_millis(u64::try_from(interval_ms).unwrap_or(1).max(1));
        self.log_dir.set_compaction_check_interval(interval);
    }

    /// Returns the effective settings of a topic in `image`.
    pub(crate) fn topic_settings(&self, image: &MetadataImage, topic: &str) -> TopicSettings {
        let set = image.configs.of(ConfigResourceKind::Topic, topic);
        TopicSettings::resolve(&self.config, &self.layers(image), set.map(AsRef::as_ref))
    }

    /// Returns the layers in which the configs of this broker are looked up.
    pub(crate) fn layers<'a>(&'a self, image: &'a MetadataImage) -> Layers<'a> {
        let broker = image.configs.of(ConfigResourceKind::Broker, &self.node_id.to_string());
        let cluster = image.configs.of(ConfigResourceKind::Broker, "");
        Layers {
            broker: broker.map(AsRef::as_ref),
            cluster: cluster.map(AsRef::as_ref),
            fixed: self.config.values(),
        }
    }

    /// Waits until the partition table reflects all metadata that is committed now, or the broker stops.
    pub(crate) async fn caught_up(&self) {
        let index = self.controller.image().index;
        let mut applied = self.applied.subscribe();
        tokio::select! {
            // Cannot fail: `self` owns the sender.
            _ = applied.wait_for(|applied| *applied >= index) => {}
            () = self.stop.cancelled() => {}
        }
    }

    /// Returns another node, if it is registered.
    pub(crate) fn peer(&self, node_id: i32) -> Option<Peer> {
        let image = self.controller.image();
        Some(Peer { node_id, endpoints: image.brokers.get(node_id)?.endpoints.clone() })
    }

    /// Returns a new producer id.
    pub(crate) async fn next_producer_id(&self) -> Result<i64, ErrorCode> {
        let id = self.producer_ids.next(&self.controller, self.node_id, self.broker_epoch()).await;
        id.map_err(|error| {
            tracing::warn!(%error, "cannot allocate a producer id");
            ErrorCode::CoordinatorLoadInProgress
        })
    }

    /// Returns the epoch of the broker's registration.
    pub(crate) fn broker_epoch(&self) -> i64 {
        self.broker_epoch.load(Ordering::Acquire)
    }
}
