//! Accepts connections and starts a task for each.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use headwater_env::Env;
use headwater_env::net::{self, LocalListener, MemoryConnection, MemoryListener, SendFileError};
use headwater_env::sync::Mutex;

use super::address_limit::AddressLimited;
use super::connection;
use super::entrance::{Admission, Entrance};
use super::local::LocalTransport;
use super::memory::MemoryTransport;
use super::tcp::TcpTransport;
use super::{ConnectionError, Transport};
use crate::metrics::Metrics;
use crate::request::context::{ConnectionContext, PeerAddress, Principal};
use crate::request::reply::HandlerError;

/// The pause after a failed accept, for example when the process has no file descriptors left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Accepts TCP or simulated network connections until the broker stops.
pub(crate) async fn accept_tcp<E: Env>(entrance: Arc<Entrance<E>>, name: Arc<str>, listener: net::Listener) {
    loop {
        let accepted = tokio::select! { biased;
            () = entrance.tasks.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((connection, peer)) => {
                // A listener for both IP versions returns IPv4 addresses as IPv6 addresses.
                let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
                let local = connection.local_addr().map(|address| address.ip().to_canonical());
                let context = context(&name, PeerAddress::Tcp(peer), local);
                let (env, limits, metrics) =
                    (entrance.tasks.env().clone(), entrance.limits.clone(), entrance.metrics.clone());
                match connection {
                    net::Connection::Tcp(stream) => {
                        serve(&entrance, context, TcpTransport::new(env, stream, limits, metrics));
                    }
                    net::Connection::Memory(connection) => {
                        serve(&entrance, context, MemoryTransport::new(env, connection, limits, metrics));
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
pub(crate) async fn accept_local<E: Env>(
    entrance: Arc<Entrance<E>>,
    name: Arc<str>,
    listener: LocalListener,
) {
    loop {
        let accepted = tokio::select! { biased;
            () = entrance.tasks.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(stream) => {
                let context = context(&name, PeerAddress::Local, None);
                let (env, limits, metrics) =
                    (entrance.tasks.env().clone(), entrance.limits.clone(), entrance.metrics.clone());
                serve(&entrance, context, LocalTransport::new(env, stream, limits, metrics));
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
    entrance: Arc<Entrance<E>>,
    name: Arc<str>,
    mut listener: MemoryListener,
) {
    loop {
        let accepted: Option<MemoryConnection> = tokio::select! { biased;
            () = entrance.tasks.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        // Another broker in this process has taken over the node id. TCP listeners are not affected.
        let Some(connection) = accepted else { return };
        let context = context(&name, PeerAddress::Memory, None);
        let (env, limits, metrics) =
            (entrance.tasks.env().clone(), entrance.limits.clone(), entrance.metrics.clone());
        serve(&entrance, context, MemoryTransport::new(env, connection, limits, metrics));
    }
}

/// Returns the context of a new connection.
fn context(listener: &Arc<str>, peer: PeerAddress, local: Option<IpAddr>) -> Arc<ConnectionContext> {
    let (principal, listener) = (Principal::anonymous(), listener.clone());
    Arc::new(ConnectionContext {
        principal,
        listener,
        peer,
        local,
        peer_node: OnceLock::new(),
        is_librdkafka: OnceLock::new(),
        is_monitor: AtomicBool::new(false),
        idle_max: Mutex::default(),
    })
}

/// Starts the task of a connection, or closes it if there are too many.
fn serve<E: Env, T: Transport<E> + 'static>(
    entrance: &Arc<Entrance<E>>,
    context: Arc<ConnectionContext>,
    transport: T,
) {
    let open = entrance.metrics.connections.inc();
    if usize::try_from(open).unwrap_or(0) >= entrance.limits.connections_max {
        entrance.metrics.connections.dec();
        entrance.metrics.connections_rejected.inc();
        return;
    }
    let (tasks, entrance) = (&entrance.tasks, entrance.clone());
    tasks.spawn("connection", async move {
        if let Err(error) = admit_and_run(&entrance, &context, transport).await {
            log_connection_error(&entrance.metrics, context.peer, &error);
        }
        entrance.metrics.connections.dec();
    });
}

async fn admit_and_run<E: Env>(
    entrance: &Entrance<E>,
    context: &Arc<ConnectionContext>,
    mut transport: impl Transport<E>,
) -> Result<(), ConnectionError> {
    let admitted = tokio::select! { biased;
        () = entrance.tasks.stop.cancelled() => None,
        admitted = entrance.admit(context, &mut transport) => admitted?,
    };
    let Some(Admission { server, first }) = admitted else { return Ok(()) };
    let Some(mut transport) = AddressLimited::new(&server, context.peer, transport) else {
        server.metrics.connections_rejected.inc();
        return Ok(());
    };
    let first = transport.check(first)?;
    let stop = match context.peer {
        PeerAddress::Tcp(_) => server.tcp_clients.stop_token(),
        PeerAddress::Local | PeerAddress::Memory => server.tasks.stop.clone(),
    };
    let outcome = connection::run(&server, context, transport, first, stop).await;
    if let Some((node_id, incarnation)) = context.peer_node.get() {
        // The other node may be down: let the controller check.
        server.cluster.controller.connection_lost(*node_id, *incarnation);
        server.failed_brokers.connection_lost(*node_id);
    }
    outcome
}

/// Returns whether an error of `sendfile` comes from the socket, and not from the file.
fn is_disconnect(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, TimedOut};
    matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | NotConnected | TimedOut)
}

/// Logs why a connection failed.
fn log_connection_error(metrics: &Metrics, peer: PeerAddress, error: &ConnectionError) {
    match error {
        // Normal: clients disconnect at any time.
        ConnectionError::Io(error) => tracing::debug!(%peer, %error, "connection lost"),
        ConnectionError::SendFile(SendFileError::Io(error)) if is_disconnect(error) => {
            tracing::debug!(%peer, %error, "connection lost");
        }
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
