//! The state that all connections share. Handlers do not see it: `handlers/table.rs` passes them single parts.

pub(crate) mod fault_hook;
pub(crate) mod quotas;
pub(crate) mod tcp_clients;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use headwater_env::Env;

use crate::budgets::TopicLedger;
use crate::budgets::limits::Limits;
use crate::cluster::Cluster;
use crate::cluster::departures::Departures;
use crate::cluster::failed_brokers::FailedBrokers;
use crate::cluster::isolation::SessionExpiry;
use crate::cluster::producer_ids::ProducerIds;
use crate::config::BrokerConfig;
use crate::coordinator::{GroupCoordinator, PendingMarkers, RecoveryPoints, TransactionCoordinator};
use crate::fetch_sessions::FetchSessions;
use crate::health::Health;
use crate::metrics::Metrics;
use crate::partition::LocalPartitions;
use crate::replication::Throttle;
use crate::server::fault_hook::FaultHook;
use crate::server::quotas::QuotaUsage;
use crate::server::tcp_clients::TcpClients;
use crate::share::Shares;
use crate::startup::Startup;
use crate::tasks::Tasks;

const MEASURE_INTERVAL: Duration = Duration::from_secs(5);

/// Serves the requests of clients and of other nodes.
pub(crate) struct Server {
    pub(crate) env: Env,
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) startup: Arc<Startup>,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) health: Arc<Health>,
    pub(crate) partitions: Arc<LocalPartitions>,
    pub(crate) session_expiry: Arc<SessionExpiry>,
    pub(crate) failed_brokers: Arc<FailedBrokers>,
    pub(crate) departures: Arc<Departures>,
    pub(crate) producer_ids: Arc<ProducerIds>,
    pub(crate) metrics: Metrics,
    /// The groups that this broker coordinates.
    pub(crate) groups: Arc<GroupCoordinator>,
    /// The transactional ids that this broker coordinates.
    pub(crate) transactions: Arc<TransactionCoordinator>,
    pub(crate) pending_markers: PendingMarkers,
    /// Limits what this broker sends to throttled replicas.
    pub(crate) throttle: Throttle,
    /// The fetch sessions of all connections.
    pub(crate) fetch_sessions: FetchSessions,
    /// The sessions and locks of share groups.
    pub(crate) shares: Arc<Shares>,
    pub(crate) recovery_points: RecoveryPoints,
    pub(crate) limits: Limits,
    pub(crate) quotas: Arc<QuotaUsage>,
    pub(crate) topic_ledger: Arc<TopicLedger>,
    /// The name of the socket for clients on the same machine, if there is one.
    pub(crate) local_name: Option<Arc<str>>,
    pub(crate) tcp_clients: TcpClients,
    pub(crate) faults: Arc<FaultHook>,
    /// The schema registry, if the node has ACLs.
    pub(crate) registry: Option<headwater_registry::Service>,
    /// Whether client requests are served. Requests of other nodes are served earlier.
    pub(crate) is_ready: AtomicBool,
}

impl Server {
    /// Measures the memory of the topics regularly, until the broker stops.
    pub(crate) async fn measure_topics(self: Arc<Self>) {
        loop {
            let server = self.clone();
            let measure = move || {
                let image = server.cluster.controller.image();
                let table = server.partitions.table_owned();
                server.topic_ledger.recount(&image, &table, server.env.wall_ms());
            };
            self.env.blocking(measure).await;
            if self.tasks.stop.run_until_cancelled(tokio::time::sleep(MEASURE_INTERVAL)).await.is_none() {
                return;
            }
        }
    }
}
