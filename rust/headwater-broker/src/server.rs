//! The state that serves requests, and the arguments that each handler receives from it.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use arc_swap::ArcSwap;
use headwater_controller::{BrokerImage, Controller};
use headwater_env::Env;
use headwater_protocol::Message;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

use crate::cluster::Cluster;
use crate::config::BrokerConfig;
use crate::context::{Order, RequestContext};
use crate::coordinator::{GroupCoordinator, TransactionCoordinator};
use crate::failed_brokers::FailedBrokers;
use crate::fetch_sessions::FetchSessions;
use crate::isolation::SessionExpiry;
use crate::limits::Limits;
use crate::metrics::Metrics;
use crate::partition::LocalPartitions;
use crate::producer_ids::ProducerIds;
use crate::reply::{HandlerError, Reply};
use crate::request_memory::Reservation;
use crate::tasks::Tasks;

/// Serves the requests of clients and of other nodes.
pub(crate) struct Server<E: Env> {
    pub(crate) env: E,
    pub(crate) tasks: Arc<Tasks<E>>,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) cluster: Arc<Cluster<E>>,
    pub(crate) partitions: Arc<LocalPartitions<E>>,
    pub(crate) session_expiry: Arc<SessionExpiry<E>>,
    pub(crate) failed_brokers: Arc<FailedBrokers<E>>,
    pub(crate) producer_ids: Arc<ProducerIds<E>>,
    pub(crate) metrics: Metrics,
    /// The groups that this broker coordinates.
    pub(crate) groups: Arc<GroupCoordinator<E>>,
    /// The transactional ids that this broker coordinates.
    pub(crate) transactions: Arc<TransactionCoordinator<E>>,
    /// The fetch sessions of all connections.
    pub(crate) fetch_sessions: FetchSessions,
    pub(crate) limits: Limits,
    pub(crate) compute_pool: ComputePool<E>,
    /// The name of the socket for clients on the same machine, if there is one.
    pub(crate) local_name: Option<Arc<str>>,
    /// Closes all current TCP connections when it is cancelled.
    pub(crate) connected: ArcSwap<CancellationToken>,
    /// Whether client requests are served. Requests of other nodes are served earlier.
    pub(crate) is_ready: AtomicBool,
}

impl<E: Env> Server<E> {
    /// Closes all TCP connections. Clients can connect again at once.
    pub(crate) fn disconnect_clients(&self) {
        self.connected.swap(Arc::new(self.tasks.stop.child_token())).cancel();
    }
}

/// Limits how many CPU-intensive jobs run at the same time. Clones share the limit.
#[derive(Clone)]
pub(crate) struct ComputePool<E: Env> {
    env: E,
    permits: Arc<Semaphore>,
}

impl<E: Env> ComputePool<E> {
    /// Creates a pool for the current runtime.
    pub(crate) fn new(env: E) -> Self {
        ComputePool { env, permits: Arc::new(Semaphore::new(Handle::current().metrics().num_workers())) }
    }

    /// Runs a CPU-intensive job, such as decompression, on the blocking pool. Concurrency is limited to the number of
    /// worker threads, so that the CPUs are not overloaded.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let turn = self.permits.clone().acquire_owned().await;
        let work = move || {
            let _turn = turn;
            work()
        };
        self.env.blocking(work).await
    }
}

/// The arguments of a handler, besides the request body. It contains no socket: handlers behave the same over TCP and
/// in memory.
pub(crate) struct Call<E: Env> {
    /// Private, so that handlers use only the parts that the methods return.
    server: Arc<Server<E>>,
    /// The request's header and its connection.
    pub(crate) context: RequestContext,
    /// Decides when the connection's next request may start.
    pub(crate) order: Order,
    /// The memory that is reserved for the request.
    pub(crate) memory: Option<Reservation>,
}

impl<E: Env> Call<E> {
    /// Creates the arguments for one request.
    pub(crate) fn new(
        server: Arc<Server<E>>,
        context: RequestContext,
        order: Order,
        memory: Reservation,
    ) -> Self {
        Call { server, context, order, memory: Some(memory) }
    }

    /// Returns the clock, disk and randomness.
    pub(crate) fn env(&self) -> &E {
        &self.server.env
    }

    /// Returns the configuration of the broker.
    pub(crate) fn config(&self) -> &BrokerConfig {
        &self.server.config
    }

    /// Returns the identity of this broker and its connections to other nodes.
    pub(crate) fn cluster(&self) -> &Cluster<E> {
        &self.server.cluster
    }

    /// Returns the cluster's metadata.
    pub(crate) fn controller(&self) -> &Controller<E> {
        &self.server.cluster.controller
    }

    /// Returns the partitions of this broker.
    pub(crate) fn partitions(&self) -> &LocalPartitions<E> {
        &self.server.partitions
    }

    /// Returns the group coordinator.
    pub(crate) fn groups(&self) -> &GroupCoordinator<E> {
        &self.server.groups
    }

    /// Returns the transaction coordinator.
    pub(crate) fn transactions(&self) -> &TransactionCoordinator<E> {
        &self.server.transactions
    }

    /// Returns the source of new producer ids.
    pub(crate) fn producer_ids(&self) -> &ProducerIds<E> {
        &self.server.producer_ids
    }

    /// Returns the fetch sessions of all connections.
    pub(crate) fn fetch_sessions(&self) -> &FetchSessions {
        &self.server.fetch_sessions
    }

    /// Returns the brokers that have probably just failed.
    pub(crate) fn failed_brokers(&self) -> &FailedBrokers<E> {
        &self.server.failed_brokers
    }

    /// Returns the pool for CPU-intensive jobs.
    pub(crate) fn compute_pool(&self) -> &ComputePool<E> {
        &self.server.compute_pool
    }

    /// Returns the metrics of the broker.
    pub(crate) fn metrics(&self) -> &Metrics {
        &self.server.metrics
    }

    /// Returns the name of the socket for clients on the same machine, if there is one.
    pub(crate) fn local_name(&self) -> Option<&str> {
        self.server.local_name.as_deref()
    }

    /// Returns whether this broker is cut off from the metadata quorum.
    pub(crate) fn is_isolated(&self) -> bool {
        self.server.session_expiry.is_isolated()
    }

    /// Waits until the broker stops.
    pub(crate) fn stopped(&self) -> WaitForCancellationFuture<'_> {
        self.server.tasks.stop.cancelled()
    }

    /// Returns the API version of the request.
    pub(crate) fn version(&self) -> i16 {
        self.context.api_version
    }

    /// Releases the memory of the request. For handlers that may wait for long and no longer need the request.
    pub(crate) fn release_memory(&mut self) {
        self.memory = None;
    }

    /// Returns the throttle time for responses, in milliseconds. Always zero, because there are no quotas.
    pub(crate) fn throttle_ms(&self) -> i32 {
        0
    }

    /// Encodes `response` in the version of the request.
    pub(crate) fn reply<M: Message>(&self, response: &M) -> Result<Reply<E>, HandlerError> {
        Reply::message(&self.context, response, self.throttle_ms())
    }

    /// Returns the host and port at which the client can reach `broker`.
    pub(crate) fn address_of(&self, broker: &BrokerImage) -> (String, i32) {
        let connection = &self.context.connection;
        let endpoint = broker.endpoint(&connection.listener).or_else(|| broker.endpoints.first());
        let Some(endpoint) = endpoint else {
            // It has no TCP listener; in-memory clients connect by node id.
            return ("localhost".to_owned(), 0);
        };
        let host = match connection.local {
            // The broker listens on all interfaces and advertises no host: return the address that this client
            // has connected to.
            Some(local) if endpoint.host.is_empty() => local.to_string(),
            None if endpoint.host.is_empty() => "localhost".to_owned(),
            _ => endpoint.host.clone(),
        };
        (host, i32::from(endpoint.port))
    }
}
