//! The steps between accepting a connection and serving its first request.
//!
//! ```text
//!   room for a client? ─► TLS ─► login ─► wait for the start ─► first request ─┬► a node: its own budgets
//!         │ no            └─ limited in number, bytes and time ─┘              └► a client, if there is room
//!         └► closed, except on the listener between nodes
//! ```
//!
//! Nodes can share a listener and an address with clients, and only the first request shows whether a connection comes
//! from a node. So on that listener, a connection above the limits for clients may still authenticate and send one
//! request.

use std::sync::Arc;
use std::time::Duration;

use headwater_env::time::sleep_until_some;
use headwater_protocol::ApiKey;
use tokio_util::sync::CancellationToken;

use super::counts::{Client, Newcomer, Newcomers};
use super::revocation::revoked;
use super::startup_gate::{Admission, StartupGate};
use super::{ConnectionError, Transport, connection, dispatch, login};
use crate::budgets::{Lease, Usage};
use crate::request::context::{ConnectionContext, PeerAddress};
use crate::server::Server;

/// How long a connection for which there is no room may take to send its first request.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a connection waits for the `connection_creation_rate` of its address, as in Kafka. After that it is closed.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// A connection that has just been accepted.
pub(super) struct NewConnection {
    gate: Arc<StartupGate>,
    context: Arc<ConnectionContext>,
    /// Whether the connection uses one of the last file descriptors, which are kept for nodes.
    has_last_descriptor: bool,
    /// `None` if there is no room for a client, and for a node.
    client: Option<Client>,
    /// The connection in its user's budget.
    lease: Option<Lease>,
    delay: Duration,
    newcomers: Option<Arc<Newcomers>>,
    /// `None` once the connection has shown that it may stay.
    newcomer: Option<Newcomer>,
}

impl NewConnection {
    /// Counts a new connection. `newcomers` is `None` for connections that have no listener.
    ///
    /// # Errors
    /// If it must be closed at once.
    pub(super) fn new(
        gate: &Arc<StartupGate>,
        context: ConnectionContext,
        newcomers: Option<&Arc<Newcomers>>,
        has_last_descriptor: bool,
    ) -> Result<Self, ConnectionError> {
        let mut accepted = NewConnection {
            gate: gate.clone(),
            context: Arc::new(context),
            has_last_descriptor,
            client: None,
            lease: None,
            delay: Duration::ZERO,
            newcomers: newcomers.cloned(),
            newcomer: None,
        };
        if accepted.context.is_between_nodes && newcomers.is_some() {
            // This may be another node, so neither delay nor reject it. If its first request shows that it is a client,
            // the limits are checked again.
            drop(accepted.count_as_client(Duration::ZERO));
        } else {
            accepted.count_as_client(DELAY_MAX)?;
        }
        Ok(accepted)
    }

    fn count_as_client(&mut self, delay_max: Duration) -> Result<(), ConnectionError> {
        let gate = &*self.gate;
        let address = self.context.peer.ip();
        if self.has_last_descriptor {
            return Err(ConnectionError::NoRoom("the process has too many open files; raise `ulimit -n`"));
        }
        let of_address_max = address.map_or(usize::MAX, |address| gate.connections_max_from(address));
        let client = gate.clients.add(address, (gate.limits.connections_max, of_address_max));
        let client = client.map_err(ConnectionError::NoRoom)?;
        let quota = address.and_then(|address| gate.access().quotas.of_address(address));
        let delay = gate.quotas.charge(quota, 1.0);
        if delay > delay_max {
            gate.quotas.charge(quota, -1.0);
            return Err(ConnectionError::NoRoom("its address exceeds its `connection_creation_rate`"));
        }
        self.client = Some(client);
        self.delay = delay;
        Ok(())
    }

    /// Serves the connection until it ends. `open` returns its transport, and the user of the client's certificate.
    pub(super) async fn serve<T: Transport>(
        mut self,
        open: impl Future<Output = Result<(T, Option<String>), ConnectionError>>,
    ) -> Result<(), ConnectionError> {
        let stop = self.gate.tasks.stop.clone();
        let evicted = CancellationToken::new();
        // Count the newcomer here and not when it is accepted. Otherwise, in a burst, connections that need no login
        // would evict each other before their tasks have run.
        self.newcomer = self.newcomers.as_ref().map(|all| all.add(self.context.peer.ip(), evicted.clone()));
        let admitted = tokio::select! { biased;
            () = stop.cancelled() => None,
            () = evicted.cancelled() => return Err(ConnectionError::NoRoom("the listener has reached `headwater.login.connections.max`")),
            admitted = Box::pin(self.admit(open)) => admitted?,
        };
        let Some((Admission { server, first }, transport, stop)) = admitted else { return Ok(()) };
        self.newcomer = None;
        let outcome = connection::run(&server, &self.context, transport, first, stop).await;
        if let Some((node_id, incarnation)) = self.context.peer_node.get() {
            // The other node may be down: let the controller check.
            server.cluster.controller.connection_lost(*node_id, *incarnation);
            server.failed_brokers.connection_lost(*node_id);
        }
        outcome
    }

    /// Returns `None` if the connection ends before its first request.
    async fn admit<T: Transport>(
        &mut self,
        open: impl Future<Output = Result<(T, Option<String>), ConnectionError>>,
    ) -> Result<Option<(Admission, T, CancellationToken)>, ConnectionError> {
        self.wait_for_rate().await;
        let gate = self.gate.clone();
        let context = self.context.clone();
        let Some(mut transport) = login::authenticate(&gate, &context, open).await? else {
            return Ok(None);
        };
        let mut user = gate.budgets.user(&context.user_name());
        transport.set_limits(&gate.limits.of_client(user.requests.clone()));
        self.lease = match context.peer {
            // The broker's own process needs no descriptor.
            PeerAddress::Memory => Some(user.connections.charge(0)),
            PeerAddress::Tcp(_) | PeerAddress::Local => user.connections.try_take(1),
        };
        if self.lease.is_none() && !context.may_act_as_node(&gate.access()) {
            return Err(user.connections.reject().into());
        }
        let has_room = self.client.is_some() && self.lease.is_some();
        if has_room {
            self.newcomer = None;
        }
        let Some(Admission { server, mut first }) = gate.admit(&context, &mut transport).await? else {
            return Ok(None);
        };
        let stop = stop_token(&server, context.peer);
        if first.is_none() {
            let timeout = if has_room { gate.limits.idle_max } else { Some(FIRST_REQUEST_TIMEOUT) };
            first = tokio::select! { biased;
                () = stop.cancelled() => None,
                () = revoked(&server, &context, transport.client_chain()) => None,
                received = transport.receive() => received?,
                () = sleep_until_some(timeout.and_then(|timeout| server.env.now().checked_add(timeout))) => None,
            };
        }
        let is_peer = first.as_ref().is_some_and(|first| dispatch::has_key(&first.bytes, ApiKey::Peer));
        if is_peer && context.may_act_as_node(&gate.access()) {
            self.client = None;
            self.lease = None;
            user = gate.node_budgets.user("nodes");
            transport.set_limits(&gate.limits.of_node(user.requests.clone()));
        } else if self.lease.is_none() {
            return Err(user.connections.reject().into());
        } else if self.client.is_none() {
            self.count_as_client(DELAY_MAX)?;
            self.wait_for_rate().await;
        }
        context.usage.get_or_init(|| Usage::new(user));
        Ok(first.is_some().then_some((Admission { server, first }, transport, stop)))
    }

    async fn wait_for_rate(&mut self) {
        if !self.delay.is_zero() {
            tokio::time::sleep(std::mem::take(&mut self.delay)).await;
        }
    }
}

/// Returns the token that ends the connection of a client.
fn stop_token(server: &Server, peer: PeerAddress) -> CancellationToken {
    match peer {
        PeerAddress::Tcp(_) => server.tcp_clients.stop_token(),
        PeerAddress::Local | PeerAddress::Memory => server.tasks.stop.clone(),
    }
}
