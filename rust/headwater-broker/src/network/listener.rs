//! Accepts connections and starts a task for each.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use headwater_env::Env;
use headwater_env::net::{self, LocalListener, MemoryConnection, MemoryListener};

use super::address_limit::AddressLimited;
use super::connection;
use super::local::LocalTransport;
use super::memory::MemoryTransport;
use super::tcp::TcpTransport;
use super::{ConnectionError, Transport};
use crate::metrics::Metrics;
use crate::request::context::{ConnectionContext, PeerAddress, Principal};
use crate::request::reply::HandlerError;
use crate::server::Server;

/// The pause after a failed accept, for example when the process has no file descriptors left.
pub(super) const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Accepts TCP or simulated network connections until the broker stops.
pub(crate) async fn accept_tcp<E: Env>(server: Arc<Server<E>>, name: Arc<str>, listener: net::Listener) {
    loop {
        let accepted = tokio::select! { biased;
            () = server.tasks.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((connection, peer)) => {
                // A listener for both IP versions returns IPv4 addresses as IPv6 addresses.
                let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
                let local = connection.local_addr().map(|address| address.ip().to_canonical());
                let context = context(&name, PeerAddress::Tcp(peer), local);
                let (env, limits, metrics) =
                    (server.env.clone(), server.limits.clone(), server.metrics.clone());
                match connection {
                    net::Connection::Tcp(stream) => {
                        serve(&server, context, TcpTransport::new(env, stream, limits, metrics));
                    }
                    net::Connection::Memory(connection) => {
                        serve(&server, context, MemoryTransport::new(env, connection, limits, metrics));
                    }
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

/// Accepts connections of the same user's processes on this machine until the broker stops.
pub(crate) async fn accept_local<E: Env>(server: Arc<Server<E>>, name: Arc<str>, listener: LocalListener) {
    loop {
        let accepted = tokio::select! { biased;
            () = server.tasks.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(stream) => {
                let context = context(&name, PeerAddress::Local, None);
                let (env, limits, metrics) =
                    (server.env.clone(), server.limits.clone(), server.metrics.clone());
                serve(&server, context, LocalTransport::new(env, stream, limits, metrics));
            }
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                tracing::debug!("rejected a local connection of another user");
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a local connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

/// Accepts connections from within the process until the broker stops.
pub(crate) async fn accept_memory<E: Env>(
    server: Arc<Server<E>>,
    name: Arc<str>,
    mut listener: MemoryListener,
) {
    loop {
        let accepted: Option<MemoryConnection> = tokio::select! { biased;
            () = server.tasks.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        // Another broker in this process has taken over the node id. TCP listeners are not affected.
        let Some(connection) = accepted else { return };
        let context = context(&name, PeerAddress::Memory, None);
        let (env, limits, metrics) = (server.env.clone(), server.limits.clone(), server.metrics.clone());
        serve(&server, context, MemoryTransport::new(env, connection, limits, metrics));
    }
}

/// Returns the context of a new connection.
pub(super) fn context(
    listener: &Arc<str>,
    peer: PeerAddress,
    local: Option<IpAddr>,
) -> Arc<ConnectionContext> {
    let (principal, listener) = (Principal::anonymous(), listener.clone());
    Arc::new(ConnectionContext {
        principal,
        listener,
        peer,
        local,
        peer_node: OnceLock::new(),
        is_librdkafka: OnceLock::new(),
    })
}

/// Starts the task of a connection, or closes it if there are too many.
fn serve<E: Env, T: Transport<E> + 'static>(
    server: &Arc<Server<E>>,
    context: Arc<ConnectionContext>,
    transport: T,
) {
    let Some(transport) = AddressLimited::new(server, context.peer, transport) else {
        server.metrics.connections_rejected.inc();
        return;
    };
    let open = server.metrics.connections.inc();
    if usize::try_from(open).unwrap_or(0) >= server.limits.connections_max {
        server.metrics.connections.dec();
        server.metrics.connections_rejected.inc();
        return;
    }
    let peer = context.peer;

    let stop = match peer {
        PeerAddress::Tcp(_) => server.tcp_clients.stop_token(),
        PeerAddress::Local | PeerAddress::Memory => server.tasks.stop.clone(),
    };
    let (tasks, server) = (&server.tasks, server.clone());
    tasks.spawn("connection", async move {
        if let Err(error) = connection::run(&server, &context, transport, stop).await {
            log_connection_error(&server.metrics, peer, &error);
        }
        server.metrics.connections.dec();
        if let Some((node_id, incarnation)) = context.peer_node.get() {
            // The other node may be down: let the controller check.
            server.cluster.controller.connection_lost(*node_id, *incarnation);
            server.failed_brokers.connection_lost(*node_id);
        }
    });
}

/// Logs why a connection failed.
fn log_connection_error(metrics: &Metrics, peer: PeerAddress, error: &ConnectionError) {
    match error {
        // Normal: clients disconnect at any time.
        ConnectionError::Io(error) => tracing::debug!(%peer, %error, "connection lost"),
        // Normal: clients retry during every restart, and while this broker is cut off.
        ConnectionError::Handler(HandlerError::NotRunning | HandlerError::Isolated) => {
            tracing::debug!(%peer, %error, "connection closed")
        }
        // Not a warning, because clients reconnect in a loop.
        ConnectionError::TooManyFromAddress => {
            metrics.connections_rejected.inc();
            tracing::debug!(%peer, %error, "connection closed");
        }
        ConnectionError::Panic(_) => {
            metrics.connections_failed.inc();
            tracing::error!(%peer, %error, "connection closed");
        }
        _ => {
            metrics.connections_failed.inc();
            tracing::warn!(%peer, %error, "connection closed");
        }
    }
}
