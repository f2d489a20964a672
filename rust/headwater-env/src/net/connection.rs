//! [`Listener`] and [`Connection`], the results of `Env::listen` and `Env::connect`, for the real and the simulated
//! network.

use std::io;
use std::net::SocketAddr;

use super::{MemoryConnection, ReservedPort, TcpListener, TcpStream};
#[cfg(feature = "sim")]
use crate::sim::SimListener;

/// Accepts connections at one port. Dropping it frees the port.
#[derive(Debug)]
pub enum Listener {
    /// A socket of the system.
    Tcp(TcpListener),
    /// A socket of the system that begins to listen later.
    Reserved(ReservedPort),
    /// A port of a simulated machine.
    #[cfg(feature = "sim")]
    Simulated(SimListener),
}

/// An open connection. Over TCP the caller frames the bytes; a simulated connection carries whole frames.
#[derive(Debug)]
pub enum Connection {
    /// A socket of the system.
    Tcp(TcpStream),
    /// Frames between simulated machines.
    Memory(MemoryConnection),
}

impl Listener {
    /// Waits for the next connection and returns it with the address of its peer. Cancel-safe.
    ///
    /// # Errors
    /// An error affects one connection, or means that there are no descriptors left. The listener remains usable.
    pub async fn accept(&self) -> io::Result<(Connection, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, peer) = listener.accept().await?;
                Ok((Connection::Tcp(stream), peer))
            }
            Self::Reserved(port) => {
                let (stream, peer) = port.accept().await?;
                Ok((Connection::Tcp(stream), peer))
            }
            #[cfg(feature = "sim")]
            Self::Simulated(listener) => {
                let (connection, peer) = listener.accept().await?;
                Ok((Connection::Memory(connection), peer))
            }
        }
    }

    /// Returns the first address of the listener, with the port that the system chose.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(listener) => listener.local_addr(),
            Self::Reserved(port) => Ok(port.local_addr()),
            #[cfg(feature = "sim")]
            Self::Simulated(listener) => Ok(listener.local_addr()),
        }
    }
}

impl Connection {
    /// Returns the address of this end; `None` for frames within a process, and if the system does not know it.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        match self {
            Self::Tcp(stream) => stream.local_addr().ok(),
            Self::Memory(connection) => connection.local_addr(),
        }
    }

    /// Returns the address of the other end; `None` for frames within a process, and if the system does not know it.
    pub fn peer_addr(&self) -> Option<SocketAddr> {
        match self {
            Self::Tcp(stream) => stream.peer_addr().ok(),
            Self::Memory(connection) => connection.peer_addr(),
        }
    }
}
