//! Connections: TCP, local sockets that can transfer open files, and frames in memory within one process.
//!
//! An `Env` returns [`Listener`] and [`Connection`], which use TCP, or frames in memory between simulated machines. In
//! a forked child process, [`close_inherited_in_child`] closes all inherited sockets. Otherwise the child would keep
//! ports and connections open. Deliberately absent: TLS, framing, and timeouts (use `tokio::time::timeout`).

mod connection;
mod fork;
mod local;
#[cfg_attr(
    not(feature = "sim"),
    expect(dead_code, reason = "only simulated machines have addresses and break connections")
)]
mod memory;
mod sendfile;
mod staggered;
mod stream;
mod tcp;

pub use connection::{Connection, Listener};
pub use fork::close_inherited_in_child;
pub use local::{LocalListener, LocalStream, ReadOnlyFile, connect_local, listen_local};
#[cfg(feature = "sim")]
pub(crate) use memory::{Addresses, Hangup, frame_size};
pub use memory::{
    DIRECTION_BYTES_MAX, FRAME_OVERHEAD_BYTES, Frame, MemoryConnection, MemoryListener, MemoryNetwork,
    MemoryReceiver, MemorySender, PENDING_CONNECTIONS_MAX,
};
pub use sendfile::{SENDFILE_BYTES_MAX, SendFileError, is_cached, read_ahead, sendfile};
pub use staggered::first_success;
pub use stream::Stream;
#[cfg(feature = "sim")]
pub(crate) use tcp::KEEPALIVE_IDLE;
pub use tcp::{TcpListener, TcpStream, connect, listen};
