//! Creates the parts of a broker, and gives each task the parts that it uses.
//!
//! Only [`lifecycle`](crate::lifecycle) imports this file: no part, task or handler knows the whole node.
//!
//! * `Tasks` spawns and stops tasks, and records why the broker has failed.
//! * `BrokerConfig` resolves the settings from the configuration and a metadata image.
//! * `Cluster` has the broker's id and epoch, the controller, and the connections to other nodes.
//! * `LocalPartitions` has the data directory, looks up partitions, and knows how far they reflect the metadata.
//! * `SessionExpiry` knows whether this broker is cut off, and `FailedBrokers` which others have probably failed.
//! * `Health` knows what is wrong with this node, and which nodes are too slow.
//! * `Security` has TLS and SASL of each listener, the node's own credentials, and the super users.
//! * `Budgets` shares memory and processor time between users.
//! * `QuotaUsage` counts how much of their quotas the clients of this node have used.
//! * `StartupGate` counts and authenticates connections, and holds requests that arrive during the start.
//! * `Startup` records what the start is waiting for.
//! * `ProducerIds` assigns producer ids.
//!
//! Coordinators, replication and the other tasks each list the parts that they use in a struct. A handler names its
//! parts in its signature, and its row in `handlers/table.rs` passes them.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use headwater_controller::{Controller, ControllerOptions, METADATA_DIRECTORY, OpenError, VOTERS_SETTING};
use headwater_env::Env;
use headwater_log::LogDir;
use headwater_record::Uuid;
use headwater_registry::Service;
use headwater_security::Audit;

use crate::budgets::limits::Limits;
use crate::budgets::{Budgets, TopicLedger};
use crate::cluster::Cluster;
use crate::cluster::departures::Departures;
use crate::cluster::elections::Elections;
use crate::cluster::failed_brokers::FailedBrokers;
use crate::cluster::heartbeats::Heartbeats;
use crate::cluster::isolation::SessionExpiry;
use crate::cluster::losses::Losses;
use crate::cluster::producer_ids::ProducerIds;
use crate::config::BrokerConfig;
use crate::config::policy::TablePolicy;
use crate::coordinator::{
    CoordinatorContext, GroupCoordinator, PendingMarkers, RecoveryPoints, TransactionCoordinator,
};
use crate::fetch_sessions::FetchSessions;
use crate::health::Health;
use crate::metrics::Metrics;
use crate::network::StartupGate;
use crate::partition::LocalPartitions;
use crate::peers::{Peers, Sender};
use crate::reconcile::{ReconcileContext, RoleChanges};
use crate::replication::{Replication, ReplicationContext, Throttle};
use crate::security::SecuredListener;
use crate::server::Server;
use crate::server::fault_hook::FaultHook;
use crate::server::quotas::QuotaUsage;
use crate::server::tcp_clients::TcpClients;
use crate::share::Shares;
use crate::startup::Startup;
use crate::tasks::Tasks;

/// The parts of a running broker.
pub(crate) struct Node {
    pub(crate) env: Env,
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) startup: Arc<Startup>,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) elections: Arc<Elections>,
    pub(crate) health: Arc<Health>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) roles: Arc<RoleChanges>,
    pub(crate) metrics: Metrics,
    pub(crate) listeners: Vec<Arc<SecuredListener>>,
    pub(crate) audit: Arc<Audit>,
    pub(crate) session_expiry: Arc<SessionExpiry>,
    pub(crate) budgets: Arc<Budgets>,
    pub(crate) faults: Arc<FaultHook>,
    limits: Limits,
    quotas: Arc<QuotaUsage>,
    failed_brokers: Arc<FailedBrokers>,
    /// Dropped last, because it holds the lock of the data directory.
    pub(crate) partitions: Arc<LocalPartitions>,
}

impl Node {
    /// Opens the metadata and creates the parts. The broker is not registered yet, and has no partitions.
    pub(crate) async fn open(
        gate: &StartupGate,
        config: BrokerConfig,
        incarnation: Uuid,
        log_dir: LogDir,
    ) -> Result<Self, OpenError> {
        let node_id = config.node_id();
        let env = gate.tasks.env().clone();
        let tasks = gate.tasks.clone();
        let sender = Sender { cluster_id: log_dir.cluster_id(), node_id, incarnation };
        let peers = Peers::new(env.clone(), sender, gate.security.between_nodes.clone(), tasks.stop.clone());
        let session_timeout = config.duration("broker.session.timeout.ms");
        let mut policy = TablePolicy::new(config.clone());
        policy.ignores_case = log_dir.ignores_case();
        let losses = Arc::new(Losses::new(env.clone()));
        let elections = Arc::new(Elections::new(losses.clone()));
        let options = ControllerOptions {
            cluster_id: Some(log_dir.cluster_id()),
            config_policy: Arc::new(policy),
            transport: Arc::new(peers.clone()),
            session_timeout,
            prefers_leaders: config.flag("auto.leader.rebalance.enable"),
            voters: config.count(VOTERS_SETTING),
            guards_vote: true,
            make_room: log_dir.make_room_for_metadata(),
            on_decision: {
                let elections = elections.clone();
                Arc::new(move |before, image| elections.on_decision(before, image))
            },
            snapshot_bytes: config.count("metadata.log.max.record.bytes.between.snapshots") as u64,
            ..ControllerOptions::new(node_id)
        };
        let directory = config.data_dir().join(METADATA_DIRECTORY);
        gate.startup.wait_for(format!("the metadata in {} to be replayed", directory.display()));
        let controller = Controller::open(env.clone(), directory, options).await?;
        let cluster = Arc::new(Cluster::new(sender, controller.clone(), peers, losses));
        let partitions = Arc::new(LocalPartitions::new(log_dir, controller.clone(), tasks.stop.clone()));
        let replication = Arc::new(Replication::new());
        let roles = Arc::new(RoleChanges {
            env: env.clone(),
            tasks: tasks.clone(),
            partitions: partitions.clone(),
            replication: replication.clone(),
            metrics: gate.metrics.clone(),
            controller,
        });
        let health =
            Health::new(env.clone(), cluster.clone(), partitions.clone(), gate.budgets.state.clone());
        Ok(Node {
            health: Arc::new(health),
            session_expiry: Arc::new(SessionExpiry::new(env.clone(), cluster.clone(), session_timeout)),
            failed_brokers: Arc::new(FailedBrokers::new(env.clone(), tasks.clone(), cluster.clone())),
            config: Arc::new(config),
            metrics: gate.metrics.clone(),
            listeners: gate.security.listeners.clone(),
            audit: gate.security.audit.clone(),
            budgets: gate.budgets.clone(),
            faults: Arc::default(),
            limits: gate.limits.clone(),
            quotas: gate.quotas.clone(),
            startup: gate.startup.clone(),
            env,
            tasks,
            cluster,
            elections,
            partitions,
            replication,
            roles,
        })
    }

    /// Creates the state that serves requests, including the coordinators.
    pub(crate) fn server(&self, local_name: Option<Arc<str>>, registry: Option<Service>) -> Server {
        let producer_ids = Arc::new(ProducerIds::new(self.cluster.clone()));
        let context = Arc::new(CoordinatorContext {
            env: self.env.clone(),
            tasks: self.tasks.clone(),
            config: self.config.clone(),
            cluster: self.cluster.clone(),
            partitions: self.partitions.clone(),
            session_expiry: self.session_expiry.clone(),
            producer_ids: producer_ids.clone(),
            state: self.budgets.state.clone(),
        });
        let groups = Arc::new(GroupCoordinator::of_groups(&context, &self.metrics.group_coordinator));
        let transactions = Arc::new(TransactionCoordinator::of_transactions(
            &context,
            &self.metrics.transaction_coordinator,
        ));
        let topic_ledger = Arc::new(TopicLedger::new(&self.budgets.state));
        let shares = Shares::new(context, groups.clone(), topic_ledger.clone(), self.metrics.share.clone());
        Server {
            startup: self.startup.clone(),
            health: self.health.clone(),
            env: self.env.clone(),
            tasks: self.tasks.clone(),
            config: self.config.clone(),
            cluster: self.cluster.clone(),
            partitions: self.partitions.clone(),
            session_expiry: self.session_expiry.clone(),
            failed_brokers: self.failed_brokers.clone(),
            departures: Arc::new(Departures::new(
                self.env.clone(),
                self.cluster.controller.clone(),
                &self.config,
            )),
            producer_ids,
            metrics: self.metrics.clone(),
            recovery_points: RecoveryPoints::new(groups.clone(), transactions.clone()),
            groups,
            shares: Arc::new(shares),
            transactions,
            pending_markers: PendingMarkers::new(self.tasks.clone()),
            throttle: self.throttle("leader.replication.throttled.rate"),
            fetch_sessions: FetchSessions::new(
                self.config.count("max.incremental.fetch.session.cache.slots"),
                self.config.memory,
            ),
            quotas: self.quotas.clone(),
            limits: self.limits.clone(),
            topic_ledger,
            local_name,
            registry,
            tcp_clients: TcpClients::new(self.tasks.stop.clone()),
            faults: self.faults.clone(),
            is_ready: AtomicBool::new(false),
        }
    }

    /// Returns the parts that creating and deleting replicas needs.
    pub(crate) fn reconcile_context(&self) -> ReconcileContext {
        ReconcileContext {
            env: self.env.clone(),
            config: self.config.clone(),
            cluster: self.cluster.clone(),
            partitions: self.partitions.clone(),
            replication: self.replication.clone(),
            roles: self.roles.clone(),
            stop: self.tasks.stop.clone(),
        }
    }

    /// Returns the parts that replication needs.
    pub(crate) fn replication_context(&self) -> ReplicationContext {
        ReplicationContext {
            env: self.env.clone(),
            tasks: self.tasks.clone(),
            config: self.config.clone(),
            cluster: self.cluster.clone(),
            partitions: self.partitions.clone(),
            failed_brokers: self.failed_brokers.clone(),
            throttle: self.throttle("follower.replication.throttled.rate"),
        }
    }

    fn throttle(&self, setting: &'static str) -> Throttle {
        Throttle::new(self.env.clone(), self.config.clone(), self.cluster.clone(), setting)
    }

    /// Returns the task that keeps the session of the broker.
    pub(crate) fn heartbeats(&self) -> Heartbeats {
        Heartbeats {
            env: self.env.clone(),
            tasks: self.tasks.clone(),
            config: self.config.clone(),
            cluster: self.cluster.clone(),
            session_expiry: self.session_expiry.clone(),
            log_dir: self.partitions.log_dir.clone(),
        }
    }
}
