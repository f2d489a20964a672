//! Connections, metadata and raw requests, shared by producer, consumer and admin.

mod advertised;
pub(crate) mod coordinators;
mod retry;

use std::collections::BTreeSet;
use std::future::{self, Future};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use headwater_env::Env;
use headwater_env::net::first_success;
use headwater_error::Explain;
use headwater_macros::boxed;
use headwater_protocol::messages::api_versions::NodeStatus;
use headwater_protocol::messages::fetch::{FetchRequest, FetchResponse};
use headwater_protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use headwater_protocol::{ErrorCode, Request};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::coordinators::{Coordinators, Kind};
use self::retry::{Attempt, Slot};
use crate::backoff::Backoff;
use crate::config::{ClientConfig, ConfigError};
use crate::error::{ClientError, WrongCluster};
use crate::metadata::{ClusterMetadata, MetadataCache, Node, Scope};
use crate::net::{
    Address, Bootstrap, Connection, ConnectionId, KnownCluster, LATE_AFTER, Lane, Pool, Reply, Target,
};

/// Which broker a request goes to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// Any broker.
    Any,
    /// The broker with this node id.
    Node(i32),
    /// The active controller according to the metadata.
    Controller,
    /// The coordinator of this group.
    Group(String),
    /// The coordinator of this transactional id.
    Transaction(String),
}

/// Access to one cluster. Cheap to clone; all clones share one client, and dropping the last one ends connections and
/// tasks.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    env: Env,
    config: ClientConfig,
    bootstrap: Bootstrap,
    pool: Pool,
    metadata: Arc<MetadataCache>,
    refreshing: AtomicBool,
    coordinators: Coordinators,
    /// Why the last attempt to reach any broker failed; empty after a success.
    connect_error: ArcSwapOption<ClientError>,
    closed: CancellationToken,
    _ends_tasks: DropGuard,
}

impl Client {
    /// Creates a client. It connects on first use, but reads the files of its security settings now.
    pub fn new(env: Env, bootstrap: Bootstrap, config: ClientConfig) -> Result<Self, ClientError> {
        config.validate()?;
        let bootstrap = bootstrap.checked()?;
        let closed = CancellationToken::new();
        if matches!(bootstrap, Bootstrap::Memory(_)) && !config.security.is_plaintext() {
            let conflict = "a broker in this process needs no TLS or SASL"
                .with_hint("remove `security.protocol`, or connect to its address");
            return Err(ConfigError::Conflict(conflict).into());
        }
        let pool = Pool::new(env.clone(), config.clone(), &bootstrap, closed.clone())?;
        for warning in pool.warnings() {
            tracing::warn!("{warning}");
        }
        let metadata = Arc::new(MetadataCache::new());
        if let Bootstrap::Known(known) = &bootstrap {
            for node in &known.nodes {
                metadata.add_node(node);
            }
        }
        Ok(Self {
            inner: Arc::new(Inner {
                env,
                config,
                bootstrap,
                pool,
                metadata,
                refreshing: AtomicBool::new(false),
                coordinators: Coordinators::default(),
                connect_error: ArcSwapOption::empty(),
                _ends_tasks: closed.clone().drop_guard(),
                closed,
            }),
        })
    }

    /// Sends one request in the highest version that both sides support and returns the response. Does not retry, and
    /// does not check the error codes inside the response; `Admin` does both.
    pub async fn send<R: Request + Send>(
        &self,
        to: &Destination,
        request: R,
    ) -> Result<R::Response, ClientError> {
        let timeout = self.config().request_timeout();
        Ok(self.call(to, Lane::General, i16::MAX, timeout, |_| request).await?.body)
    }

    /// Like `send`, for requests whose fields depend on the version: `build` receives the version, which is at most
    /// `newest`. Also returns the version of the response.
    pub async fn send_versioned<R: Request>(
        &self,
        to: &Destination,
        newest: i16,
        timeout: Duration,
        build: impl FnOnce(i16) -> R + Send,
    ) -> Result<(i16, R::Response), ClientError> {
        let reply = self.call(to, Lane::General, newest, timeout, build).await?;
        Ok((reply.version, reply.body))
    }

    /// Like `send_versioned`, for a fetch that a broker may hold for `wait`. It uses a separate connection, so it does
    /// not delay other requests.
    #[boxed]
    pub async fn fetch(
        &self,
        node: i32,
        newest: i16,
        wait: Duration,
        build: &(dyn Fn(i16) -> FetchRequest + Sync),
    ) -> Result<(i16, FetchResponse, ConnectionId), ClientError> {
        let timeout = self.config().request_timeout() + wait;
        let reply = self.call(&Destination::Node(node), Lane::Fetch, newest, timeout, build).await?;
        Ok((reply.version, reply.body, reply.connection))
    }

    /// Returns where a new client finds the cluster of this one, even while the bootstrap servers are down.
    pub fn bootstrap(&self) -> Bootstrap {
        let Inner { bootstrap, pool, .. } = &*self.inner;
        let Some((servers, own)) = bootstrap.servers().zip(pool.own_cluster()) else {
            return bootstrap.clone();
        };
        let nodes = self.metadata().nodes.values().cloned().collect();
        Bootstrap::Known(KnownCluster { servers: servers.to_vec(), own, nodes })
    }

    /// Returns how often the client has connected to a broker again. That broker may have been restarted.
    pub fn reconnects(&self) -> u64 {
        self.inner.pool.reconnects.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Returns the latest metadata; empty before the first response.
    pub fn metadata(&self) -> Arc<ClusterMetadata> {
        self.inner.metadata.image()
    }

    /// Fetches metadata of these topics (an empty list: only of the cluster), retrying until `timeout`. Never creates
    /// topics. Topics that do not exist appear as errors in the result.
    #[boxed]
    pub async fn refresh_metadata(
        &self,
        topics: &[&str],
        timeout: Duration,
    ) -> Result<Arc<ClusterMetadata>, ClientError> {
        let scope = Scope::Topics(topics.iter().map(|topic| Arc::from(*topic)).collect());
        self.fetch_metadata(scope, timeout).await
    }

    /// Fetches the metadata of all topics, retrying until `timeout`.
    #[boxed]
    pub async fn refresh_all_metadata(&self, timeout: Duration) -> Result<Arc<ClusterMetadata>, ClientError> {
        self.fetch_metadata(Scope::All, timeout).await
    }

    /// Returns the names of all topics except internal ones. Does not retry.
    #[boxed]
    pub async fn topic_names(&self, timeout: Duration) -> Result<Vec<String>, ClientError> {
        let answer = tokio::time::timeout(timeout, self.request_metadata(&Scope::All, false));
        let timed_out = |_| ClientError::TimedOut { operation: "listing the topics".into(), after: timeout };
        let topics = answer.await.map_err(timed_out)??.topics;
        let names = topics.into_iter().filter(|topic| !topic.is_internal).filter_map(|topic| topic.name);
        Ok(names.map(|name| name.to_string()).collect())
    }

    /// Returns why the last attempt to reach any broker failed; `None` before the first attempt and after a success.
    pub fn connect_error(&self) -> Option<Arc<ClientError>> {
        self.inner.connect_error.load_full()
    }

    /// Closes all connections and stops all tasks.
    pub fn close(&self) {
        self.inner.closed.cancel();
        self.inner.pool.clear();
    }

    /// Returns a sentence for each security setting that has no effect. They are also logged.
    pub fn warnings(&self) -> &[String] {
        self.inner.pool.warnings()
    }

    /// Waits for the first OAuth token, without a timeout. A cloud's library can take seconds for it, so call this
    /// before a request with a short timeout. Does nothing for other logins.
    pub async fn fetch_token(&self) -> Result<(), ClientError> {
        self.inner.pool.fetch_token().await
    }

    /// Returns the settings.
    pub fn config(&self) -> &ClientConfig {
        &self.inner.config
    }

    /// Returns the environment.
    pub fn env(&self) -> &Env {
        &self.inner.env
    }

    /// Returns the token that is cancelled when the client closes.
    pub(crate) fn closed(&self) -> &CancellationToken {
        &self.inner.closed
    }

    pub(crate) fn backoff(&self) -> Backoff {
        Backoff::new(self.config().retry_backoff_ms, self.config().retry_backoff_max_ms)
    }

    pub(crate) async fn call<R: Request>(
        &self,
        to: &Destination,
        lane: Lane,
        newest: i16,
        timeout: Duration,
        build: impl FnOnce(i16) -> R + Send,
    ) -> Result<Reply<R::Response>, ClientError> {
        let connection = self.connection(to, lane).await?;
        let version = connection.version_of::<R>(newest)?;
        let answer = connection.enqueue(&build(version), version, timeout)?;
        let frame = self.wait_for_frame(answer, timeout).await?;
        Ok(Reply { version, body: connection.decode::<R>(frame, version)?, connection: connection.id() })
    }

    #[boxed]
    async fn wait_for_frame(
        &self,
        answer: BoxFuture<'static, Result<Bytes, ClientError>>,
        timeout: Duration,
    ) -> Result<Bytes, ClientError> {
        // Requests with a long timeout, such as JoinGroup, trigger a metadata refresh as early as other requests.
        self.refresh_while_late(timeout.min(self.config().request_timeout()) / 10, answer).await
    }

    /// Sends a request that every broker answers, and that may be sent to several of them.
    pub(crate) async fn call_any<R: Request>(
        &self,
        newest: i16,
        build: impl Fn(i16) -> R + Sync,
    ) -> Result<Reply<R::Response>, ClientError> {
        let timeout = self.config().request_timeout();
        let build = &build;
        let reply = Slot::new();
        let attempt = |connection: Arc<Connection>| {
            reply.fill(async move {
                let version = connection.version_of::<R>(newest)?;
                let answer = connection.submit(&build(version), version, timeout)?;
                Ok(Reply { version, body: answer.await?, connection: connection.id() })
            })
        };
        self.try_brokers(Lane::General, &attempt).await?;
        Ok(reply.take())
    }

    /// Waits for `outcome`, and requests a metadata refresh whenever another `interval` has passed. A broker that is
    /// paused or cut off loses its partitions to others long before its requests time out.
    pub(crate) async fn refresh_while_late<T>(
        &self,
        interval: Duration,
        outcome: impl Future<Output = T>,
    ) -> T {
        tokio::pin!(outcome);
        loop {
            match tokio::time::timeout(interval, &mut outcome).await {
                Ok(outcome) => return outcome,
                Err(_) => self.request_refresh(),
            }
        }
    }

    /// Removes a coordinator from the cache if `error` suggests that it has moved.
    pub(crate) fn coordinator_failed(&self, kind: Kind, key: &str, error: &ClientError) {
        let moved = match error {
            ClientError::Rejected { code, .. } => {
                matches!(code, ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable)
            }
            ClientError::Unreachable { .. }
            | ClientError::Advertised(_)
            | ClientError::Disconnected { .. }
            | ClientError::TimedOut { .. } => true,
            _ => false,
        };
        if moved {
            self.inner.coordinators.forget(kind, key);
        }
    }

    /// Returns the coordinator of a group, if it is cached.
    pub(crate) fn coordinator_node(&self, group: &str) -> Option<Node> {
        let id = self.inner.coordinators.cached(Kind::Group, group)?;
        self.metadata().nodes.get(&id).cloned()
    }

    #[boxed]
    pub(crate) async fn connection(
        &self,
        to: &Destination,
        lane: Lane,
    ) -> Result<Arc<Connection>, ClientError> {
        if self.inner.closed.is_cancelled() {
            return Err(ClientError::Closed);
        }
        let (kind, key) = match to {
            Destination::Any => return self.any_connection(lane).await,
            Destination::Node(node) => return self.node_connection(*node, lane).await,
            Destination::Controller => return self.controller_connection(lane).await,
            Destination::Group(group) => (Kind::Group, group),
            Destination::Transaction(id) => (Kind::Transaction, id),
        };
        let node = self.inner.coordinators.find(self, kind, key).await?;
        let outcome = self.node_connection(node, lane).await;
        if let Err(ClientError::WrongCluster(_)) = outcome {
            // No response would tell the client that the coordinator has moved.
            self.inner.coordinators.forget(kind, key);
        }
        outcome
    }

    #[boxed]
    pub(crate) async fn node_connection(
        &self,
        node: i32,
        lane: Lane,
    ) -> Result<Arc<Connection>, ClientError> {
        let not_listed = || ClientError::Unreachable {
            node: format!("broker {node}"),
            reason: "it is not in the metadata of the cluster".into(),
        };
        let address = match self.address(node) {
            Some(address) => address,
            None => {
                self.refresh_metadata(&[], self.config().request_timeout()).await?;
                self.address(node).ok_or_else(not_listed)?
            }
        };
        let interval = Duration::from_millis(self.config().socket_connection_setup_timeout_ms) / 10;
        let connecting = async {
            let began = self.env().now();
            match self.inner.pool.get(Target::Node(node), lane, &address).await {
                Err(ClientError::WrongCluster(wrong)) => Err(self.confirm(wrong, node, &address).await),
                Err(ClientError::Unreachable { reason, .. }) => {
                    Err(self.unreachable(node, &address, began, reason).await)
                }
                outcome => outcome,
            }
        };
        tokio::select! {
            biased;
            outcome = self.refresh_while_late(interval, connecting) => outcome,
            () = self.wait_until_removed(node) => Err(not_listed()),
        }
    }

    /// Returns `wrong` if the cluster still advertises `address` for `node`, and otherwise a retriable error. An address
    /// that a broker has given up may have gone to another cluster, which is no mistake.
    #[boxed]
    async fn confirm(&self, wrong: Box<WrongCluster>, node: i32, address: &Address) -> ClientError {
        match self.request_metadata(&Scope::Topics(BTreeSet::new()), false).await {
            Ok(answer) => self.inner.metadata.publish(&answer, false),
            Err(error) => return error,
        };
        if self.cluster_id() == wrong.expected_id && self.address(node).as_ref() == Some(address) {
            ClientError::WrongCluster(wrong)
        } else {
            wrong.as_unreachable()
        }
    }

    /// Returns the id of the cluster to which the connections of this client lead, if it is known.
    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.inner.pool.cluster_id()
    }

    /// Returns whether the caller has given this address, and not a cluster.
    pub(crate) fn is_bootstrap(&self, address: &Address) -> bool {
        matches!(address, Address::Memory(_)) || self.inner.pool.bootstrap().contains(address)
    }

    /// Waits until refreshed metadata no longer lists a broker.
    async fn wait_until_removed(&self, node: i32) {
        let mut changes = self.metadata_changes();
        while changes.changed().await.is_ok() {
            if !self.metadata().nodes.contains_key(&node) {
                return;
            }
        }
    }

    /// Closes the connection to a broker, which fails its pending requests. The next request reconnects without a
    /// backoff.
    pub(crate) fn disconnect(&self, node: i32, lane: Lane) {
        self.inner.pool.disconnect(Target::Node(node), lane);
    }

    /// Returns the open connection to a node, if there is one.
    pub(crate) fn existing_connection(&self, node: i32, lane: Lane) -> Option<Arc<Connection>> {
        self.inner.pool.existing(Target::Node(node), lane, &self.address(node)?)
    }

    fn address(&self, node: i32) -> Option<Address> {
        if let Bootstrap::Memory(_) = self.inner.bootstrap {
            return Some(Address::Memory(node));
        }
        self.address_of(self.metadata().nodes.get(&node)?)
    }

    /// Returns the address at which this client reaches a broker.
    pub(crate) fn address_of(&self, node: &Node) -> Option<Address> {
        Some(match self.inner.bootstrap {
            Bootstrap::Memory(_) => Address::Memory(node.id),
            Bootstrap::Servers(_) | Bootstrap::Known(_) => {
                Address::Tcp { host: node.host.clone(), port: u16::try_from(node.port).ok()? }
            }
        })
    }

    /// Returns the addresses of the known brokers and the bootstrap servers.
    pub(crate) fn known_addresses(&self) -> BTreeSet<Address> {
        self.candidates(Lane::General).into_iter().map(|(_, address)| address).collect()
    }

    /// Opens a connection outside the pool, and returns it with the status that a Headwater node reports.
    pub(crate) async fn connect_as_monitor(
        &self,
        address: &Address,
    ) -> Result<(Connection, Option<NodeStatus>), ClientError> {
        self.inner.pool.connect_as_monitor(address).await
    }

    async fn controller_connection(&self, lane: Lane) -> Result<Arc<Connection>, ClientError> {
        if self.metadata().controller.is_none() {
            self.refresh_metadata(&[], self.config().request_timeout()).await?;
        }
        match self.metadata().controller {
            // If the controller has failed, the next attempt needs metadata that names the new one.
            Some(node) => self.node_connection(node, lane).await.inspect_err(|_| self.request_refresh()),
            // Every broker of a KRaft cluster forwards controller requests.
            None => self.any_connection(lane).await,
        }
    }

    async fn any_connection(&self, lane: Lane) -> Result<Arc<Connection>, ClientError> {
        let first = Slot::new();
        self.try_brokers(lane, &|connection| first.fill(future::ready(Ok(connection)))).await?;
        Ok(first.take())
    }

    /// Calls `attempt` with connections to one broker after another until it succeeds. The next broker is also tried if
    /// an attempt takes longer than [`LATE_AFTER`].
    async fn try_brokers<'a>(
        &self,
        lane: Lane,
        attempt: &(dyn Fn(Arc<Connection>) -> Attempt<'a> + Sync),
    ) -> Result<(), ClientError> {
        let pool = &self.inner.pool;
        let rejection = &OnceLock::new();
        let start = |(target, address): (Target, Address)| async move {
            match pool.get(target, lane, &address).await {
                Ok(connection) => attempt(connection).await,
                // The request is not for this broker, and another one may be reachable later.
                Err(ClientError::WrongCluster(wrong)) => {
                    let error = wrong.as_unreachable();
                    if let Target::Seed(_) = target {
                        tracing::warn!(%error, "ignoring a bootstrap server of another cluster");
                    }
                    Err(error)
                }
                Err(error) => {
                    if error.is_authentication() {
                        rejection.get_or_init(|| error.clone());
                    }
                    Err(error)
                }
            }
        };
        let no_broker = ClientError::Unreachable {
            node: "the cluster".into(),
            reason: "no broker runs in this process".into(),
        };
        let outcome = first_success(self.candidates(lane), LATE_AFTER, no_broker, start).await;
        // Prefer a rejection to the last error, so that a broker that is down does not hide a failed login at the
        // others.
        let outcome = outcome.map_err(|last| rejection.get().cloned().unwrap_or(last));
        let error = outcome.as_ref().err().cloned();
        self.inner.connect_error.store(error.map(Arc::new));
        outcome
    }

    /// Returns the known brokers and the bootstrap servers: first those with an open connection, last those with a late
    /// response or a throttle time, otherwise in random order.
    fn candidates(&self, lane: Lane) -> Vec<(Target, Address)> {
        let mut candidates: Vec<(Target, Address)> = match &self.inner.bootstrap {
            Bootstrap::Memory(network) => {
                network.nodes().into_iter().map(|id| (Target::Node(id), Address::Memory(id))).collect()
            }
            Bootstrap::Servers(_) | Bootstrap::Known(_) => {
                let image = self.metadata();
                let known = image
                    .nodes
                    .values()
                    .filter_map(|node| Some((Target::Node(node.id), self.address_of(node)?)));
                let seeds = self.inner.pool.bootstrap().iter().enumerate();
                let seeds = seeds.map(|(index, address)| (Target::Seed(index), address.clone()));
                known.chain(seeds).collect()
            }
        };
        for index in (1..candidates.len()).rev() {
            candidates.swap(index, self.env().random_below(index as u64 + 1) as usize);
        }
        let existing =
            |(target, address): &(Target, Address)| self.inner.pool.existing(*target, lane, address);
        // A broker that is also a bootstrap server has two connections. If one is late, the other will be, too.
        let late =
            candidates.iter().filter(|one| existing(one).is_some_and(|connection| connection.is_late()));
        let late: BTreeSet<Address> = late.map(|(_, address)| address.clone()).collect();
        candidates.sort_by_cached_key(|candidate| match existing(candidate) {
            _ if late.contains(&candidate.1) => 2,
            Some(connection) if connection.throttled_until().is_some() => 2,
            Some(_) => 0,
            None => 1,
        });
        candidates
    }

    pub(crate) fn add_node(&self, node: &Node) {
        self.inner.metadata.add_node(node);
    }

    /// Fetches metadata now and merges it into the image.
    #[boxed]
    pub(crate) async fn fetch_metadata(
        &self,
        scope: Scope,
        timeout: Duration,
    ) -> Result<Arc<ClusterMetadata>, ClientError> {
        let operation = || "fetching metadata".to_owned();
        let answer = self.retrying(timeout, &operation, || self.request_metadata(&scope, false)).await?;
        Ok(self.inner.metadata.publish(&answer, scope == Scope::All))
    }

    #[boxed]
    pub(crate) async fn request_metadata(
        &self,
        scope: &Scope,
        allow_auto_creation: bool,
    ) -> Result<MetadataResponse, ClientError> {
        let build = |version: i16| -> MetadataRequest { scope.request(version, allow_auto_creation) };
        let answer = self.call_any(i16::MAX, build).await?.body;
        ClientError::check(answer.error_code, || "metadata".to_owned())?;
        Ok(answer)
    }

    /// Adds a topic to those whose metadata is refreshed in the background.
    pub(crate) fn keep_topic(&self, name: &Arc<str>, allow_auto_creation: bool) {
        self.inner.metadata.add_topic(name, allow_auto_creation);
        self.start_refreshing();
    }

    /// Replaces the topics whose metadata is refreshed in the background.
    pub(crate) fn keep_scope(&self, scope: Scope, allow_auto_creation: bool) {
        self.inner.metadata.set_scope(scope, allow_auto_creation);
        self.start_refreshing();
    }

    /// Requests a metadata refresh soon, after an error that indicates stale metadata.
    pub fn request_refresh(&self) {
        self.inner.metadata.request_refresh();
        self.start_refreshing();
    }

    pub(crate) fn metadata_changes(&self) -> watch::Receiver<u64> {
        self.inner.metadata.changes()
    }

    fn start_refreshing(&self) {
        if !self.inner.refreshing.swap(true, Ordering::AcqRel) {
            let task = refresh(
                Arc::downgrade(&self.inner),
                Arc::clone(&self.inner.metadata),
                self.inner.closed.clone(),
            );
            self.env().spawn("client-metadata", task);
        }
    }
}

/// Refreshes the metadata until the client is closed or dropped.
async fn refresh(client: Weak<Inner>, cache: Arc<MetadataCache>, closed: CancellationToken) {
    let mut failures: Option<Backoff> = None;
    let Some(mut not_before) = client.upgrade().map(|inner| inner.env.now()) else { return };
    loop {
        let max_age = match client.upgrade() {
            Some(inner) => Duration::from_millis(inner.config.metadata_max_age_ms),
            None => return,
        };
        let wait = async {
            if failures.is_some() {
                let urgent = async {
                    while !cache.urgent.swap(false, Ordering::AcqRel) {
                        cache.refresh_requested.notified().await;
                    }
                };
                // Refresh in both cases: after the pause, or earlier for a new topic.
                tokio::time::timeout_at(not_before, urgent).await.ok();
            } else if tokio::time::timeout(max_age, cache.refresh_requested.notified()).await.is_ok()
                && !cache.urgent.swap(false, Ordering::AcqRel)
            {
                tokio::time::sleep_until(not_before).await;
            }
        };
        tokio::select! {
            biased;
            () = closed.cancelled() => return,
            () = wait => {}
        }
        let Some(inner) = client.upgrade() else { return };
        let client = Client { inner };
        let scope = cache.scope();
        let to_create = cache.to_create();
        let tracks_topics = scope != Scope::Topics(BTreeSet::new());
        let request = async {
            let is_all = matches!(&scope, Scope::Topics(topics) if *topics == to_create);
            if !to_create.is_empty() && !is_all {
                client.request_metadata(&Scope::Topics(to_create), true).await?;
            }
            client.request_metadata(&scope, is_all).await
        };
        let outcome = tokio::select! {
            biased;
            () = closed.cancelled() => return,
            outcome = request => outcome,
        };
        let is_complete = match outcome {
            Ok(answer) => {
                // Without tracked topics, the image keeps those that an `Admin` has fetched.
                let image = cache.publish(&answer, tracks_topics);
                client.inner.pool.close_late(&image.nodes);
                // A topic that is being created, or for which an ACL is missing, needs another refresh soon.
                let may_change = |error: &ClientError| error.retriable() || error.is_authorization();
                !(tracks_topics && image.topics.values().any(|topic| topic.as_ref().is_err_and(may_change)))
            }
            Err(error) => {
                tracing::debug!(%error, "metadata refresh failed");
                cache.publish_failure(error);
                false
            }
        };
        let pause = if is_complete {
            failures = None;
            Duration::from_millis(client.config().retry_backoff_ms)
        } else {
            failures.get_or_insert_with(|| client.backoff()).next(client.env())
        };
        not_before = client.env().now() + pause;
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Client").field("bootstrap", &self.inner.bootstrap).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod limit_tests;
#[cfg(test)]
mod tests;
