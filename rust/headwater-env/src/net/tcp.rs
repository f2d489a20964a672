//! TCP listeners and streams, with the socket options that all connections use.

#![expect(clippy::disallowed_methods, reason = "this module implements network access")]

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::{TcpSocket, ToSocketAddrs, lookup_host};

use super::fork::ProcessOwned;
use super::staggered::first_success;
use super::stream::Stream;
use crate::{descriptors, os};

/// How many connections can wait to be accepted.
const BACKLOG: i32 = 1024;

/// An idle connection is probed after this time, to detect peers that have lost power.
pub(crate) const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);

/// How long to wait for an address of a host before also trying the next one, as RFC 8305 recommends.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// A listening socket.
#[derive(Debug)]
pub struct TcpListener(ProcessOwned<tokio::net::TcpListener>);

/// A connected socket with `TCP_NODELAY` and keep-alive.
pub type TcpStream = Stream<tokio::net::TcpStream>;

/// Listens on the first available address of `address` (a `SocketAddr`, `"host:port"` or `(host, port)`). With port 0
/// the system chooses the port. Must be called within a tokio runtime with I/O.
pub async fn listen(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    let mut last_error = no_address();
    for address in lookup_host(address).await? {
        match bind(address) {
            Ok(listener) => return Ok(listener),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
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

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    os::prepare_listener(&socket, address)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(TcpListener(ProcessOwned::new(tokio::net::TcpListener::from_std(socket.into())?)))
}

impl TcpListener {
    /// Waits for the next connection. An error affects one connection, or means that only the descriptors that are
    /// reserved for files are left. The listener remains usable.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        descriptors::check_reserve(&stream)?;
        Ok((TcpStream::new(stream)?, peer))
    }

    /// Returns the address of the listener, with the port that the system chose.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[cfg(unix)]
impl std::os::fd::AsFd for TcpListener {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        self.0.as_fd()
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
