//! Connections: TCP, local sockets that can transfer open files, and frames in memory within one process.
//!
//! An `Env` returns [`Listener`] and [`Connection`], which use TCP, or frames in memory between simulated machines. In
//! a forked child process, [`close_inherited_in_child`] closes all inherited sockets. Otherwise the child would keep
//! ports and connections open. Deliberately absent: TLS, framing, and timeouts (use `tokio::time::timeout`).

mod arrivals;
mod connection;
#[cfg_attr(windows, path = "no_fork.rs")]
mod fork;
#[cfg(target_os = "linux")]
mod local;
#[cfg_attr(
    not(feature = "sim"),
    expect(dead_code, reason = "only simulated machines have addresses and break connections")
)]
mod memory;
mod reserved;
#[cfg(target_os = "linux")]
mod sendfile;
mod staggered;
mod stream;
mod tcp;
mod wakeup;
#[cfg(not(target_os = "linux"))]
mod without_linux;

pub use arrivals::Arrivals;
pub use connection::{Connection, Listener};
pub(crate) use fork::ProcessOwned;
pub use fork::close_inherited_in_child;
#[cfg(target_os = "linux")]
pub use local::{LocalListener, LocalStream, ReadOnlyFile, connect_local, listen_local};
#[cfg(feature = "sim")]
pub(crate) use memory::{Addresses, Hangup, frame_size};
pub use memory::{
    DIRECTION_BYTES_MAX, FRAME_OVERHEAD_BYTES, Frame, MemoryConnection, MemoryListener, MemoryNetwork,
    MemoryReceiver, MemorySender, PENDING_CONNECTIONS_MAX,
};
pub use reserved::{PortOpener, ReservedPort};
#[cfg(target_os = "linux")]
pub use sendfile::{Descriptor, is_cached, read_ahead, sendfile};
pub use staggered::first_success;
pub use stream::Stream;
#[cfg(feature = "sim")]
pub(crate) use tcp::KEEPALIVE_IDLE;
pub use tcp::{TcpListener, TcpStream, connect, listen};
pub use wakeup::WakeupSocket;
#[cfg(not(target_os = "linux"))]
pub use without_linux::*;

/// Maximum number of bytes that one call of [`sendfile`] sends, so that other connections on the same thread can
/// continue in between.
pub const SENDFILE_BYTES_MAX: usize = 256 * 1024;

/// Why a file range could not be sent.
#[derive(Debug, thiserror::Error)]
pub enum SendFileError {
    /// The file ends before the range does. The peer was promised more bytes, so the connection must be closed.
    #[error("the file ends at {position}, {missing} bytes before the end of the range")]
    FileTooShort {
        /// The end of the file.
        position: u64,
        /// The number of missing bytes.
        missing: usize,
    },
    /// Reading the file or writing the socket failed. Close the connection.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}
