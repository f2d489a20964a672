//! TCP listeners and streams, with the socket options that all connections use.

#![expect(clippy::disallowed_methods, reason = "this module implements network access")]

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::select_all;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::{TcpSocket, ToSocketAddrs, lookup_host};

use super::fork::ProcessOwned;
use super::staggered::first_success;
use super::stream::Stream;
use crate::{descriptors, os};

/// How many connections can wait to be accepted.
pub(super) const BACKLOG: i32 = 1024;

/// An idle connection is probed after this time, to detect peers that have lost power.
pub(crate) const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);

/// How long to wait for an address of a host before also trying the next one, as RFC 8305 recommends.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// How many ports to try if the system chooses one that is in use at another address of the host.
const FREE_PORT_ATTEMPTS_MAX: usize = 32;

/// Listens on one port of one or more addresses.
#[derive(Debug)]
pub struct TcpListener {
    /// Never empty; IPv4 comes first.
    sockets: Vec<ProcessOwned<tokio::net::TcpListener>>,
    /// Rotates the socket that is asked first, so that a busy address does not starve the others.
    turn: AtomicUsize,
}

/// A connected socket with `TCP_NODELAY` and keep-alive.
pub type TcpStream = Stream<tokio::net::TcpStream>;

/// Listens on every address of `address` (a `SocketAddr`, `"host:port"` or `(host, port)`) that this machine has, because
/// a client may try only one of them. With port 0 the system chooses one port for all. Must be called within a tokio
/// runtime with I/O.
///
/// # Errors
/// If the machine has none of the addresses, or if the port is in use at any of them.
pub async fn listen(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    let mut addresses = Vec::from_iter(lookup_host(address).await?);
    addresses.sort();
    addresses.dedup();
    let is_any_port = addresses.iter().all(|address| address.port() == 0);
    for _ in 1..FREE_PORT_ATTEMPTS_MAX {
        match bind_all(&addresses) {
            Err(error) if is_any_port && error.kind() == io::ErrorKind::AddrInUse => {}
            outcome => return outcome,
        }
    }
    bind_all(&addresses)
}

fn bind_all(addresses: &[SocketAddr]) -> io::Result<TcpListener> {
    let mut sockets = Vec::new();
    let mut port = None;
    let mut skipped = no_address();
    for mut address in addresses.iter().copied() {
        address.set_port(port.unwrap_or(address.port()));
        match bind(address) {
            Ok(socket) => {
                port = Some(socket.local_addr()?.port());
                sockets.push(socket);
            }
            Err(error) if is_not_of_this_machine(&error) => skipped = error,
            Err(error) if addresses.len() == 1 => return Err(error),
            Err(error) => return Err(io::Error::new(error.kind(), format!("{error} at {address}"))),
        }
    }
    if sockets.is_empty() { Err(skipped) } else { Ok(TcpListener { sockets, turn: AtomicUsize::new(0) }) }
}

/// Returns whether a bind has failed because the machine lacks the address or its family. A link-local address without
/// an interface is invalid input.
fn is_not_of_this_machine(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::AddrNotAvailable | io::ErrorKind::InvalidInput)
        || error.raw_os_error().is_some_and(|code| os::MISSING_ADDRESS_FAMILY.contains(&code))
}

/// Connects to the first address of `host` that answers.
pub async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses = lookup_host((host, port)).await?;
    let stream = first_success(addresses, NEXT_ADDRESS_AFTER, no_address(), connect_to).await?;
    TcpStream::new(stream)
}

async fn connect_to(mut address: SocketAddr) -> io::Result<tokio::net::TcpStream> {
    // On Unix, `0.0.0.0` and `[::]` mean this machine. Windows rejects them.
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    os::prepare_connection(&socket, address);
    socket.connect(address).await
}

fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the host name has no address")
}

fn bind(address: SocketAddr) -> io::Result<ProcessOwned<tokio::net::TcpListener>> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    os::prepare_listener(&socket, address)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(ProcessOwned::new(tokio::net::TcpListener::from_std(socket.into())?))
}

impl TcpListener {
    /// Takes a socket that listens and does not block.
    pub(super) fn from_socket(socket: Socket) -> io::Result<Self> {
        let socket = ProcessOwned::new(tokio::net::TcpListener::from_std(socket.into())?);
        Ok(Self { sockets: vec![socket], turn: AtomicUsize::new(0) })
    }

    /// Waits for the next connection. An error affects one connection, or means that only the descriptors that are
    /// reserved for files are left. The listener remains usable.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let count = self.sockets.len();
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % count;
        let sockets = self.sockets.iter().cycle().skip(first).take(count);
        let (accepted, ..) = select_all(sockets.map(|socket| Box::pin(socket.accept()))).await;
        let (stream, peer) = accepted?;
        descriptors::check_reserve(&stream)?;
        Ok((TcpStream::new(stream)?, peer))
    }

    /// Returns the first of the [`local_addrs`](Self::local_addrs).
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.sockets[0].local_addr()
    }

    /// Returns the addresses of the listener, IPv4 first, with the port that the system chose.
    pub fn local_addrs(&self) -> io::Result<Vec<SocketAddr>> {
        self.sockets.iter().map(|socket| socket.local_addr()).collect()
    }
}

/// The socket of the first address.
#[cfg(unix)]
impl std::os::fd::AsFd for TcpListener {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        self.sockets[0].as_fd()
    }
}

impl TcpStream {
    fn new(stream: tokio::net::TcpStream) -> io::Result<Self> {
        // Register the socket first, so that a fork during the following calls closes it, too.
        let stream = ProcessOwned::new(stream);
        stream.set_nodelay(true)?;
        SockRef::from(&*stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_IDLE))?;
        Ok(Self(stream))
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0).poll_read(context, buffer)
    }
}
