//! The first request of a connection that arrives while the node starts.
//!
//! Scripts wait for an open port and then expect an answer, so a client's request is held until the node serves. Other
//! nodes and monitors must not wait for that: the start may depend on other nodes, and monitors such as
//! `headwater cluster status` ask why it takes so long.
//!
//! | sender | until the metadata is open | until the node serves |
//! |---|---|---|
//! | client | held | held |
//! | monitor | learns what the start waits for | served |
//! | node | gets a `Hello` during the search for a cluster, otherwise held | served; Kafka's APIs close the connection |

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_access::Access;
use headwater_controller::MetadataImage;
use headwater_env::sync::Mutex;
use headwater_env::{Env, descriptors};
use headwater_protocol::messages::api_versions::{ApiVersionsResponse, NodeStatus};
use headwater_protocol::messages::peer::{PeerRequest, PeerResponse};
use headwater_protocol::{ApiKey, Reader, RequestHeader, Str, frame};
use headwater_security::ScramCredential;
use tokio::sync::watch;
use tokio::time::Instant;

use super::counts::Clients;
use super::{ConnectionError, Frame, Transport, dispatch};
use crate::budgets::limits::Limits;
use crate::budgets::{Budget, Budgets};
use crate::config::BrokerConfig;
use crate::metrics::Metrics;
use crate::peers::{Hello, Kind, decode, denial, encode};
use crate::request::authorize::{Operation, Resource};
use crate::request::context::ConnectionContext;
use crate::request::reply::{HandlerError, Reply};
use crate::security::{Security, users};
use crate::server::Server;
use crate::server::quotas::QuotaUsage;
use crate::startup::Startup;
use crate::tasks::Tasks;

/// Requests are held until this long after the start began: the default `request.timeout.ms` of clients.
const HOLD_AFTER_START: Duration = Duration::from_secs(30);
/// How long later requests are held. The start may then take much longer, and the client may know other brokers.
const HOLD_MIN: Duration = Duration::from_secs(5);

/// The memory for the requests of all connections that have not logged in yet, in bytes.
const LOGIN_MEMORY_BYTES: usize = 16 << 20;

/// What the listeners need from the moment that they are bound, when the other parts of the node do not exist yet.
pub(crate) struct StartupGate {
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) startup: Arc<Startup>,
    pub(crate) security: Security,
    /// The limits of a connection whose user is not known yet.
    pub(crate) limits: Limits,
    pub(crate) budgets: Arc<Budgets>,
    /// Separate budgets, which clients cannot use up.
    pub(super) node_budgets: Budgets,
    login_memory: Budget,
    pub(super) login_timeout: Duration,
    pub(super) newcomers_max: usize,
    pub(super) clients: Arc<Clients>,
    pub(crate) quotas: Arc<QuotaUsage>,
    pub(crate) metrics: Metrics,
    /// Lacks the node id, which the server has.
    config: BrokerConfig,
    began: Instant,
    /// The answer to other nodes while this one searches for a cluster.
    hello: Mutex<Option<Hello>>,
    /// `None` until the metadata is open. Also notifies when the server begins to serve clients.
    server: watch::Sender<Option<Arc<Server>>>,
}

/// A connection's way to the server.
pub(super) struct Admission {
    pub(super) server: Arc<Server>,
    /// A request that has been read but not answered.
    pub(super) first: Option<Frame>,
}

impl StartupGate {
    /// Creates the gate of a node that begins to start.
    pub(crate) fn new(env: Env, config: &BrokerConfig, security: Security) -> Self {
        let login_memory = Budget::new("requests", LOGIN_MEMORY_BYTES, "try again later");
        StartupGate {
            began: env.now(),
            quotas: Arc::new(QuotaUsage::new(env.clone(), config)),
            tasks: Arc::new(Tasks::new(env)),
            startup: Arc::new(Startup::new("the addresses of the listeners to resolve".to_owned())),
            security,
            limits: Limits::new(config, login_memory.share("")),
            budgets: Arc::new(Budgets::of_clients(config)),
            node_budgets: Budgets::of_nodes(config),
            login_memory,
            login_timeout: config.duration("headwater.login.timeout.ms"),
            newcomers_max: config.count("headwater.login.connections.max").min(descriptors::for_logins()),
            clients: Arc::default(),
            config: config.clone(),
            metrics: Metrics::new(),
            hello: Mutex::default(),
            server: watch::Sender::new(None),
        }
    }

    /// Sets the answer to other nodes for the time of the search for a cluster.
    pub(crate) fn set_hello(&self, hello: Option<Hello>) {
        *self.hello.lock() = hello;
    }

    /// Passes the connections of nodes and monitors to `server` from now on.
    pub(crate) fn open_to_nodes(&self, server: Arc<Server>) {
        self.server.send_replace(Some(server));
    }

    /// Passes all connections to the server from now on.
    pub(crate) fn open_to_clients(&self) {
        self.server.send_modify(|server| {
            if let Some(server) = server {
                server.is_ready.store(true, Ordering::Release);
            }
        });
    }

    /// Returns the server, once the metadata is open.
    pub(crate) fn server(&self) -> Option<Arc<Server>> {
        self.server.borrow().clone()
    }

    /// Returns the metadata, once it is open.
    pub(super) fn image(&self) -> Option<Arc<MetadataImage>> {
        Some(self.server()?.cluster.controller.image())
    }

    /// Returns the users, ACLs and quotas; none until the metadata is open.
    pub(super) fn access(&self) -> Arc<Access> {
        self.image().map(|image| image.access.clone()).unwrap_or_default()
    }

    /// Returns how many connections the clients at `address` may have.
    pub(super) fn connections_max_from(&self, address: IpAddr) -> usize {
        let server = self.server();
        let config = server.as_ref().map_or(&self.config, |server| &server.config);
        config.connections_max_from(self.image().as_deref(), address)
    }

    /// Returns the limits of a connection before its login.
    pub(super) fn login_limits(&self, connection: &ConnectionContext) -> Limits {
        let request_bytes_max = self.config.count("sasl.server.max.receive.size");
        Limits { request_bytes_max, memory: self.login_memory.share(&connection.user_name()), ..self.limits }
    }

    /// Returns what a new transport needs.
    pub(super) fn transport_parts(&self) -> (Env, Limits, Metrics) {
        (self.tasks.env().clone(), self.limits.clone(), self.metrics.clone())
    }

    /// Returns the credentials of a user. While the node starts, its users may be outdated, so this waits. Only a monitor
    /// gets them at once, for a provisional session.
    pub(super) async fn credentials(
        &self,
        connection: &ConnectionContext,
        user: String,
    ) -> Vec<ScramCredential> {
        let is_starting = self.server().is_none_or(|server| !server.is_ready.load(Ordering::Acquire));
        if is_starting
            && connection.is_from_monitor()
            && let Some(session) = &connection.session
        {
            let access = self.access();
            let mut known = users::credentials(&access, &user);
            if access.users.is_empty() {
                let initial = self.security.initial_users.iter().filter(|(name, _)| *name == user);
                known.extend(initial.map(|(_, credential)| credential.clone()));
            }
            if !known.is_empty() {
                session.make_provisional();
                return known;
            }
        }
        users::credentials(&self.server_for(true).await.cluster.controller.image().access, &user)
    }

    /// Waits until the server can take a connection. Returns `None` if the sender disconnects first.
    pub(super) async fn admit(
        &self,
        connection: &Arc<ConnectionContext>,
        transport: &mut impl Transport,
    ) -> Result<Option<Admission>, ConnectionError> {
        loop {
            let received = tokio::select! { biased;
                server = self.server_for(true) => return Ok(Some(Admission { server, first: None })),
                received = transport.receive() => received?,
            };
            let Some(request) = received else { return Ok(None) };
            let is_node = dispatch::has_key(&request.bytes, ApiKey::Peer);
            let is_monitor = dispatch::is_from_monitor(&request.bytes);
            let hello = if is_node { self.hello.lock().clone() } else { None };
            let reply = if let Some(hello) = hello {
                answer_hello(connection, &request, &hello)?
            } else if is_monitor && self.server.borrow().is_none() {
                self.answer_monitor(connection, &request)?
            } else {
                let until = (self.began + HOLD_AFTER_START).max(self.tasks.env().now() + HOLD_MIN);
                let held = tokio::time::timeout_at(until, self.server_for(!is_node && !is_monitor)).await;
                let server = held.map_err(|_| HandlerError::NotRunning)?;
                return Ok(Some(Admission { server, first: Some(request) }));
            };
            transport.send(reply.chunks.into_iter().collect()).await?;
        }
    }

    /// Waits until there is a server, and for a client until it serves clients.
    async fn server_for(&self, is_client: bool) -> Arc<Server> {
        let mut servers = self.server.subscribe();
        loop {
            let server = servers.borrow_and_update().clone();
            match server.filter(|server| !is_client || server.is_ready.load(Ordering::Acquire)) {
                Some(server) => return server,
                // Cannot fail: `self` owns the sender.
                None => drop(servers.changed().await),
            }
        }
    }

    fn answer_monitor(
        &self,
        connection: &Arc<ConnectionContext>,
        request: &Frame,
    ) -> Result<Reply, HandlerError> {
        let header = RequestHeader::decode(&mut Reader::new(request.bytes.clone()))?;
        if !connection.is_allowed(&Access::default(), Operation::Describe, Resource::Cluster) {
            return Err(HandlerError::NotRunning);
        }
        let waiting_for = self.startup.waiting_for().map(Str::from);
        let node_status = Some(NodeStatus { waiting_for, ..NodeStatus::default() });
        Reply::to(&header, &ApiVersionsResponse { node_status, ..ApiVersionsResponse::default() })
    }
}

fn answer_hello(
    connection: &Arc<ConnectionContext>,
    request: &Frame,
    hello: &Hello,
) -> Result<Reply, HandlerError> {
    let (header, request): (RequestHeader, PeerRequest) = frame::decode_request(request.bytes.clone())?;
    if let Err(remedy) = connection.authorize_node(&Access::default()) {
        return Reply::to(&header, &denial(remedy));
    }
    if request.kind != Kind::Hello.code() {
        return Err(HandlerError::NotRunning);
    }
    let differs = |other: &Hello| other.cluster_id.is_none() && other.addresses != hello.addresses;
    if let Some(other) = decode(&request.body).filter(differs) {
        let own = hello.addresses.join(",");
        let other = other.addresses.join(",");
        tracing::warn!(own, other, "another node was started with a different list of addresses to join");
    }
    Reply::to(&header, &PeerResponse { error_code: 0, body: encode(hello) })
}
