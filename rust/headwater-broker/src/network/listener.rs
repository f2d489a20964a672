//! Accepts connections and starts a task for each.

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use headwater_env::descriptors;
use headwater_env::net::{self, LocalListener, MemoryConnection, MemoryListener, SendFileError};
use headwater_protocol::FrameError;

use super::counts::Newcomers;
use super::local::LocalTransport;
use super::memory::MemoryTransport;
use super::new_connection::NewConnection;
use super::startup_gate::StartupGate;
use super::tcp::TcpTransport;
use super::tls::TlsTransport;
use super::{ConnectionError, Transport};
use crate::metrics::Metrics;
use crate::request::context::{ConnectionContext, PeerAddress};
use crate::request::reply::HandlerError;
use crate::security::SecuredListener;

/// The first two bytes of a TLS handshake, which look like the start of a length.
const TLS_HANDSHAKE: usize = 0x1603;
/// The pause after a failed accept, for example when the process has no file descriptors left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Accepts TCP or simulated network connections until the broker stops.
pub(crate) async fn accept_tcp(
    gate: Arc<StartupGate>,
    listener: Arc<SecuredListener>,
    socket: net::Listener,
) {
    let newcomers = Newcomers::new(gate.newcomers_max);
    loop {
        let accepted = tokio::select! { biased;
            () = gate.tasks.stop.cancelled() => return,
            accepted = socket.accept() => accepted,
        };
        let (connection, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        // A listener for both IP versions returns IPv4 addresses as IPv6 addresses.
        let peer = PeerAddress::Tcp(SocketAddr::new(peer.ip().to_canonical(), peer.port()));
        let context = ConnectionContext {
            session: listener.session(&gate.security.audit),
            tls: listener.tls.clone(),
            is_between_nodes: listener.is_between_nodes,
            local: connection.local_addr().map(|address| address.ip().to_canonical()),
            ..ConnectionContext::new(&gate.security, listener.name.clone(), peer)
        };
        let is_last =
            matches!(&connection, net::Connection::Tcp(stream) if descriptors::is_for_nodes(&**stream));
        let limits = (Some(&newcomers), is_last);
        match (connection, listener.tls.as_ref().map(|tls| tls.server()), gate.transport_parts()) {
            (net::Connection::Tcp(stream), Some(tls), (env, own, metrics)) => {
                serve(&gate, context, limits, async move {
                    TlsTransport::accept(env, (&tls, stream), own, metrics).await
                });
            }
            (net::Connection::Tcp(stream), None, (env, own, metrics)) => {
                serve(&gate, context, limits, opened(TcpTransport::new(env, stream, own, metrics)));
            }
            (net::Connection::Memory(connection), None, (env, own, metrics)) => {
                serve(&gate, context, limits, opened(MemoryTransport::new(env, connection, own, metrics)));
            }
            (net::Connection::Memory(_), Some(_), _) => tracing::error!("the simulated network has no TLS"),
        }
    }
}

/// Accepts connections of the same user's processes on this machine until the broker stops.
pub(crate) async fn accept_local(gate: Arc<StartupGate>, name: Arc<str>, listener: LocalListener) {
    loop {
        let accepted = tokio::select! { biased;
            () = gate.tasks.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(stream) => {
                let context = ConnectionContext::new(&gate.security, name.clone(), PeerAddress::Local);
                let (env, limits, metrics) = gate.transport_parts();
                let is_last = descriptors::is_for_nodes(&*stream);
                serve(
                    &gate,
                    context,
                    (None, is_last),
                    opened(LocalTransport::new(env, stream, limits, metrics)),
                );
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
pub(crate) async fn accept_memory(gate: Arc<StartupGate>, name: Arc<str>, mut listener: MemoryListener) {
    loop {
        let accepted: Option<MemoryConnection> = tokio::select! { biased;
            () = gate.tasks.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        // Another broker in this process has taken over the node id. TCP listeners are not affected.
        let Some(connection) = accepted else { return };
        let context = ConnectionContext {
            is_between_nodes: true,
            ..ConnectionContext::new(&gate.security, name.clone(), PeerAddress::Memory)
        };
        let (env, limits, metrics) = gate.transport_parts();
        serve(&gate, context, (None, false), opened(MemoryTransport::new(env, connection, limits, metrics)));
    }
}

/// Wraps a transport that has no handshake, and so no certificate.
fn opened<T>(transport: T) -> impl Future<Output = Result<(T, Option<String>), ConnectionError>> {
    ready(Ok((transport, None)))
}

/// Starts the task of a connection, or closes it if there is no room; see [`NewConnection`].
fn serve<T: Transport + 'static>(
    gate: &Arc<StartupGate>,
    context: ConnectionContext,
    (newcomers, has_last_descriptor): (Option<&Arc<Newcomers>>, bool),
    open: impl Future<Output = Result<(T, Option<String>), ConnectionError>> + Send + 'static,
) {
    let peer = context.peer;
    let metrics = gate.metrics.clone();
    let accepted = match NewConnection::new(gate, context, newcomers, has_last_descriptor) {
        Ok(accepted) => accepted,
        Err(error) => return log_connection_error(&metrics, peer, &error),
    };
    metrics.connections.inc();
    gate.tasks.spawn("connection", async move {
        if let Err(error) = accepted.serve(open).await {
            log_connection_error(&metrics, peer, &error);
        }
        metrics.connections.dec();
    });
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
        // The budget has logged it.
        ConnectionError::OverBudget(_) | ConnectionError::Handler(HandlerError::OverBudget(_)) => {
            metrics.connections_rejected.inc();
        }
        ConnectionError::NoRoom(reason) => {
            metrics.connections_rejected.inc();
            tracing::warn!(%peer, "closing a connection, because {reason}");
        }
        ConnectionError::Frame(FrameError::TooLarge { length, .. }) if length >> 16 == TLS_HANDSHAKE => {
            metrics.connections_failed.inc();
            tracing::warn!(%peer, "closing a connection, because the client uses TLS and this listener does not");
        }
        ConnectionError::Frame(FrameError::TooLarge { .. }) => {
            metrics.connections_failed.inc();
            let hint = "`socket.request.max.bytes` and `headwater.memory.bytes` limit the size of requests";
            tracing::warn!(%peer, %error, hint, "connection closed");
        }
        // The audit log already has the failed login.
        ConnectionError::Handshake(_) => {
            metrics.connections_failed.inc();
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
