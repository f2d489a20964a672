//! Sockets on Linux and macOS.

use std::io;
use std::net::SocketAddr;
pub(crate) use std::os::fd::AsFd as AsSocket;
use std::os::fd::{AsRawFd, FromRawFd};

use socket2::Socket;

/// The errors of a system without IPv6, or without IPv4.
pub(crate) const MISSING_ADDRESS_FAMILY: &[i32] = &[libc::EAFNOSUPPORT, libc::EPROTONOSUPPORT];

/// Sets the options of a socket before it is bound.
pub(crate) fn prepare_listener(socket: &Socket, _address: SocketAddr) -> io::Result<()> {
    // Otherwise a restart fails for a minute, until the connections of the previous process have expired.
    socket.set_reuse_address(true)
}

/// Sets the options of a socket before it connects.
pub(crate) fn prepare_connection(_socket: &impl AsSocket, _address: SocketAddr) {}

/// Returns the number of a socket's descriptor, where that shows how many are in use.
pub(crate) fn socket_number(socket: &impl AsSocket) -> u64 {
    socket.as_fd().as_raw_fd().unsigned_abs().into()
}

/// # Safety
/// `number` must be an open socket that nothing else closes.
pub(crate) unsafe fn socket_from(number: u32) -> Socket {
    // SAFETY: guaranteed by the caller.
    unsafe { Socket::from_raw_fd(number.cast_signed()) }
}
