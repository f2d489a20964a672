//! Connections to the other nodes of the cluster, and Headwater's own messages between nodes.
//!
//! ```text
//!   controller ──(Transport)──┐
//!   follower fetches ─────────┼──▶ Peers ──▶ one connection for each node and purpose ──▶ the node's listener
//!   transaction markers ──────┘
//! ```
//!
//! Responses on a connection arrive in order, so each purpose has its own connection: a long poll does not delay other
//! requests. An unreachable node is logged once and retried with exponential backoff.
//!
//! Callers give up early, but connections and handshakes outlast them. A new connection costs far more than a request,
//! so overloaded nodes that started again after each late answer would do nothing but handshakes.

mod messages;
mod progress;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use headwater_client::{ClientConfig, Link};
use headwater_controller::{Answer, Endpoint, Lane, Peer, Transport, TransportError};
use headwater_env::Env;
use headwater_env::net::{self, first_success};
use headwater_env::sync::Mutex;
use headwater_env::time::Backoff;
use headwater_protocol::messages::peer::{PeerRequest, PeerResponse};
use headwater_protocol::{ErrorCode, Request};
use headwater_record::{Recycler, Uuid};
use headwater_security::Chain;
pub(crate) use messages::{
    FlushReport, FlushedReplica, Hello, Kind, RecordsRequest, RecordsResponse, Stall, TransactionCheck,
    Vitals, decode, encode,
};
pub(crate) use progress::Progress;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::security::BetweenNodes;

/// The only version of `Peer` requests.
const PEER_VERSION: i16 = 0;
/// The timeout for opening a socket. The kernel accepts it even for a busy process; a machine that is down does not.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a call waits for a connection. The attempt continues without it.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long a connection waits for a response before it closes, unless the call has a longer timeout.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long an attempt may take before the next endpoint of the node is tried as well.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);
/// The pauses between attempts to connect.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// The total size of receive buffers that are kept for reuse.
const FREE_BYTES_MAX: usize = 16 << 20;

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Messages between controllers.
    Controller(Lane),
    /// Long-polling fetches of followers.
    Fetch,
    /// The reports of followers about their flushes.
    Flushes,
    /// Records for the repair of damaged replicas.
    Repair,
    /// Requests to transaction coordinators.
    Transaction,
    /// Transaction markers, whose responses wait for replication.
    Markers,
    /// The comparison of logs when a broker starts, and the lag of share groups.
    LogEnds,
    /// The state of share groups, whose responses wait for replication.
    ShareState,
    /// Dead letters of share groups. They wait for other partitions than the state does.
    DeadLetters,
    /// The comparison of disks and clocks.
    Health,
    /// The check whether a link on which replication has stalled works again.
    Echo,
    /// The steps of a recovery point, for which commits wait.
    RecoveryPoint,
    /// The positions of the groups for which retention waits.
    Positions,
}

/// The sender of a message, included in every message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sender {
    /// The cluster id, zero before the node has a cluster.
    pub(crate) cluster_id: Uuid,
    /// The node id, -1 before the node has one and in probes.
    pub(crate) node_id: i32,
    /// A random id of the process.
    pub(crate) incarnation: Uuid,
}

/// Connections to other nodes. Clones share them.
#[derive(Clone)]
pub(crate) struct Peers(Arc<Shared>);

struct Shared {
    env: Env,
    config: ClientConfig,
    sender: Sender,
    security: Arc<BetweenNodes>,
    slots: Mutex<Slots>,
    /// The nodes that were logged as unreachable, with the latest error.
    down: Mutex<BTreeMap<i32, TransportError>>,
    progress: Mutex<Progress>,
    recycler: Recycler,
    stop: CancellationToken,
}

/// The connections, by node and purpose.
type Slots = BTreeMap<(i32, Purpose), Arc<tokio::sync::Mutex<Slot>>>;

struct Slot {
    /// The connection, and the endpoints of the node when it was opened.
    link: Option<(Arc<Link>, Vec<Endpoint>)>,
    /// After a failed connect: when to retry, and the error to return until then.
    failure: Option<(Instant, TransportError)>,
    backoff: Backoff,
}

impl Default for Slot {
    fn default() -> Slot {
        Slot { link: None, failure: None, backoff: BACKOFF }
    }
}

impl Peers {
    /// Creates `Peers` without connections. Cancelling `stop` closes all connections.
    pub(crate) fn new(
        env: Env,
        sender: Sender,
        security: Arc<BetweenNodes>,
        stop: CancellationToken,
    ) -> Peers {
        let config =
            ClientConfig { client_id: format!("headwater-node-{}", sender.node_id), ..Default::default() };
        let recycler = Recycler::new(FREE_BYTES_MAX);
        let (slots, down, progress) = Default::default();
        Peers(Arc::new(Shared { env, config, sender, security, slots, down, progress, recycler, stop }))
    }

    /// Returns the listener and the credentials that the connections use.
    pub(crate) fn security(&self) -> Arc<BetweenNodes> {
        self.0.security.clone()
    }

    /// Sends a Kafka request and waits for the response.
    pub(crate) async fn call<R: Request>(
        &self,
        peer: &Peer,
        purpose: Purpose,
        (request, version): (&R, i16),
        timeout: Duration,
    ) -> Result<R::Response, TransportError> {
        let node_id = peer.node_id;
        let unreachable = |reason: String| TransportError::Unreachable { node_id, reason };
        let link = self.link_soon(peer, purpose).await?;
        let answer = link
            .call(request, version, timeout.max(SILENCE_MAX))
            .map_err(|error| unreachable(error.to_string()))?;
        match tokio::time::timeout(timeout, answer).await {
            Ok(answer) => answer.map_err(|error| unreachable(error.to_string())),
            Err(_) => Err(unreachable(format!("no response within {timeout:?}"))),
        }
    }

    /// Sends one of Headwater's own messages and waits for the response.
    pub(crate) async fn send_to_peer(
        &self,
        peer: &Peer,
        purpose: Purpose,
        message: (Kind, Bytes),
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        let request = self.request(message);
        let response = self.call(peer, purpose, (&request, PEER_VERSION), timeout).await?;
        body(response).map_err(|reason| TransportError::Unreachable { node_id: peer.node_id, reason })
    }

    /// Sends a message to the node that listens at an address, over a new connection.
    pub(crate) async fn send_to_address(
        &self,
        address: (&str, u16),
        message: (Kind, Bytes),
        timeout: Duration,
    ) -> io::Result<Bytes> {
        let exchange = async {
            let socket = self.0.env.connect(address.0, address.1).await?;
            let link = self.open(socket, address).await?;
            self.exchange(&link, message, timeout).await
        };
        tokio::time::timeout(timeout, exchange).await?
    }

    async fn open(&self, socket: net::Connection, address: (&str, u16)) -> io::Result<Link> {
        let shared = &self.0;
        let config = (&shared.config, shared.security.credentials()?);
        Link::open(&shared.env, config, socket, address, shared.recycler.clone(), &shared.stop).await
    }

    async fn exchange(&self, link: &Link, message: (Kind, Bytes), timeout: Duration) -> io::Result<Bytes> {
        let answer = link.call(&self.request(message), PEER_VERSION, timeout).map_err(io::Error::other)?;
        body(answer.await.map_err(io::Error::other)?).map_err(io::Error::other)
    }

    fn request(&self, (kind, body): (Kind, Bytes)) -> PeerRequest {
        let Sender { cluster_id, node_id, incarnation } = self.0.sender;
        PeerRequest { cluster_id, node_id, incarnation, kind: kind.code(), body }
    }

    /// Checks whether the node accepts connections.
    ///
    /// The probe does not name this node. Otherwise the other node would probe this one when the connection closes, and
    /// the two would never stop.
    pub(crate) async fn probe(&self, peer: &Peer) -> Result<(), TransportError> {
        self.anonymous(self.security()).connect(peer).await.map(drop)
    }

    fn anonymous(&self, security: Arc<BetweenNodes>) -> Peers {
        let Shared { env, sender, stop, .. } = &*self.0;
        Peers::new(env.clone(), Sender { node_id: -1, ..*sender }, security, stop.clone())
    }

    /// Checks that a node that is reachable now stays so with `security`, and trusts `chain` from a server.
    pub(crate) async fn try_certificates(
        &self,
        peer: &Peer,
        security: Arc<BetweenNodes>,
        chain: &Chain,
    ) -> Result<(), String> {
        let node_id = peer.node_id;
        let current = self.anonymous(self.security());
        let Ok(link) = current.connect(peer).await else { return Ok(()) };
        let answer = current.exchange(&link, (Kind::Certificate, encode(&chain.0)), SILENCE_MAX).await;
        let answer =
            answer.map_err(|error| format!("node {node_id} has not checked the new files: {error}"))?;
        if let Some(Err(why)) = decode::<Result<(), String>>(&answer) {
            return Err(format!("node {node_id} would not trust this node: {why}"));
        }
        let outcome = self.anonymous(security).connect(peer).await;
        outcome.map(drop).map_err(|error| format!("with the new files, {error}"))
    }

    /// Closes the TLS connections for which `keeps` rejects the other node's certificates, including those that are
    /// being opened. Running calls finish first.
    pub(crate) async fn retain(&self, keeps: impl Fn(&Chain) -> bool) {
        let slots: Vec<_> = self.0.slots.lock().values().cloned().collect();
        let keeps = &keeps;
        let checks = slots.into_iter().map(|slot| async move {
            let mut slot = slot.lock().await;
            if let Some((link, _)) = &slot.link
                && !link.server_chain().is_none_or(keeps)
            {
                slot.link = None;
            }
        });
        join_all(checks).await;
    }

    /// Returns why the last attempt to connect has failed, for each node where it did.
    pub(crate) fn failures(&self) -> Vec<String> {
        self.0.down.lock().values().map(ToString::to_string).collect()
    }

    /// Closes the connection for a purpose. The next call opens a new one.
    pub(crate) fn disconnect(&self, node_id: i32, purpose: Purpose) {
        self.0.slots.lock().remove(&(node_id, purpose));
    }

    /// Like [`link`](Self::link), but waits at most for [`CONNECT_WAIT_MAX`].
    async fn link_soon(&self, peer: &Peer, purpose: Purpose) -> Result<Arc<Link>, TransportError> {
        let link = tokio::time::timeout(CONNECT_WAIT_MAX, self.link(peer, purpose)).await;
        link.map_err(|_| TransportError::Unreachable {
            node_id: peer.node_id,
            reason: format!("no connection within {CONNECT_WAIT_MAX:?}"),
        })?
    }

    /// Returns the open connection, or opens one.
    async fn link(&self, peer: &Peer, purpose: Purpose) -> Result<Arc<Link>, TransportError> {
        let node_id = peer.node_id;
        let slot = self.0.slots.lock().entry((node_id, purpose)).or_default().clone();
        // Held while connecting, so concurrent callers share one attempt.
        let slot = slot.lock_owned().await;
        // Compare the endpoints, too. A machine that lost power does not close its connections, and may have returned with
        // another address.
        if let Some((link, endpoints)) = &slot.link
            && link.is_open()
            && *endpoints == peer.endpoints
        {
            return Ok(link.clone());
        }
        if let Some((until, error)) = &slot.failure
            && *until > self.0.env.now()
        {
            tracing::trace!(?until, "waiting before the next attempt to connect");
            return Err(error.clone());
        }
        // Connect in a task, because callers may give up earlier: openraft cancels heartbeats after 250 ms. The next call then
        // finds the connection.
        let peers = self.clone();
        let peer = peer.clone();
        let connecting = async move { peers.fill(slot, &peer).await };
        self.0
            .env
            .spawn("connect-to-node", connecting)
            .await
            .unwrap_or_else(|error| Err(TransportError::Unreachable { node_id, reason: error.to_string() }))
    }

    /// Connects to a node and stores the outcome.
    async fn fill(&self, mut slot: OwnedMutexGuard<Slot>, peer: &Peer) -> Result<Arc<Link>, TransportError> {
        match self.connect(peer).await {
            Ok(link) => {
                let link = Arc::new(link);
                *slot = Slot { link: Some((link.clone(), peer.endpoints.clone())), ..Slot::default() };
                if self.0.down.lock().remove(&peer.node_id).is_some() {
                    tracing::info!(node_id = peer.node_id, "node is reachable again");
                }
                Ok(link)
            }
            Err(error) => {
                slot.failure = Some((self.0.env.now() + slot.backoff.next_pause(), error.clone()));
                if self.0.down.lock().insert(peer.node_id, error.clone()).is_none() {
                    // No warning: the node may have stopped cleanly. If it has failed, the quorum's leader warns.
                    tracing::info!(%error, "node is unreachable, retrying");
                }
                Err(error)
            }
        }
    }

    /// Connects to a node. If it has several endpoints, some may be outdated. A machine that is gone does not answer at
    /// all, so the next endpoint is tried shortly after the one before, without waiting for its result.
    async fn connect(&self, peer: &Peer) -> Result<Link, TransportError> {
        let endpoints = self.endpoints(&peer.endpoints);
        let reason = "it has not registered an address".to_owned();
        let no_address = TransportError::Unreachable { node_id: peer.node_id, reason };
        let connect = |endpoint| self.connect_to(peer.node_id, endpoint);
        first_success(endpoints, ATTEMPT_DELAY, no_address, connect).await
    }

    /// Connects to an endpoint of a node. The node must confirm its id: another one may have the address by now, or the
    /// endpoint is a name that means another machine here, such as `localhost`.
    async fn connect_to(
        &self,
        node_id: i32,
        Endpoint { host, port, .. }: &Endpoint,
    ) -> Result<Link, TransportError> {
        let connecting = async {
            let socket = within(SOCKET_TIMEOUT, "connection", self.0.env.connect(host, *port)).await?;
            let link =
                within(self.0.security.login_timeout, "handshake", self.open(socket, (host, *port))).await?;
            match self.node_at(&link).await? {
                Some(found) if found == node_id => Ok(link),
                Some(found) => Err(io::Error::other(format!(
                    "node {found} listens there, so node {node_id} must advertise another address"
                ))),
                None => Err(io::Error::other("the node there does not belong to a cluster yet")),
            }
        };
        connecting.await.map_err(|error| {
            let reason = format!("{host}:{port}: {error}");
            match error.kind() {
                io::ErrorKind::ConnectionRefused => TransportError::ConnectionRefused { node_id, reason },
                _ => TransportError::Unreachable { node_id, reason },
            }
        })
    }

    /// Asks for the id of the node at the other end of a connection.
    async fn node_at(&self, link: &Link) -> io::Result<Option<i32>> {
        let Sender { cluster_id, node_id, incarnation } = self.0.sender;
        let cluster_id = Some(cluster_id);
        let node_id = Some(node_id);
        let hello = Hello { incarnation, cluster_id, node_id, addresses: Vec::new() };
        let answer = self.exchange(link, (Kind::Hello, encode(&hello)), SILENCE_MAX).await?;
        Ok(decode::<Hello>(&answer).and_then(|other| other.node_id))
    }

    /// Returns the endpoints of the listener for nodes, or all endpoints if there is no such listener.
    pub(crate) fn endpoints<'a>(&self, all: &'a [Endpoint]) -> Vec<&'a Endpoint> {
        let known = || all.iter().filter(|endpoint| !endpoint.host.is_empty());
        let named: Vec<&Endpoint> =
            known().filter(|endpoint| endpoint.name == self.0.security.listener).collect();
        if named.is_empty() { known().collect() } else { named }
    }
}

impl Transport for Peers {
    fn call(&self, peer: &Peer, lane: Lane, message: Bytes, timeout: Duration) -> Answer {
        let peers = self.clone();
        let peer = peer.clone();
        Box::pin(async move {
            let started = peers.0.env.awake_now();
            let message = (Kind::Controller, message);
            let answer = peers.send_to_peer(&peer, Purpose::Controller(lane), message, timeout).await;
            if answer.is_err() && matches!(lane, Lane::Log | Lane::Snapshot) {
                peers.note_failure(peer.node_id, Stall::Metadata, started);
            }
            answer
        })
    }
}

/// Limits the time of one step of connecting. The error says that there was no `result`.
async fn within<T>(
    limit: Duration,
    result: &str,
    step: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no {result} within {limit:?}"));
    tokio::time::timeout(limit, step).await.map_err(late)?
}

/// Returns the response for a sender that may not act as a node.
pub(crate) fn denial(remedy: String) -> PeerResponse {
    PeerResponse { error_code: ErrorCode::ClusterAuthorizationFailed.code(), body: remedy.into() }
}

/// Returns the body of a response, or why the other node did not handle the message.
fn body(response: PeerResponse) -> Result<Bytes, String> {
    match ErrorCode::from_wire(response.error_code) {
        ErrorCode::None => Ok(response.body),
        ErrorCode::InconsistentClusterId => {
            Err("it belongs to another cluster; to join that cluster, start this node with an empty data directory"
                .to_owned())
        }
        ErrorCode::ClusterAuthorizationFailed => Err(String::from_utf8_lossy(&response.body).into_owned()),
        code => Err(code.message().to_owned()),
    }
}
