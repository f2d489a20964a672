//! Sockets on Windows.

use std::net::SocketAddr;
pub(crate) use std::os::windows::io::AsSocket;
use std::os::windows::io::{AsRawSocket, FromRawSocket};
use std::{io, ptr};

use socket2::Socket;
use windows_sys::Win32::Networking::WinSock::{
    IOC_IN, IOC_VENDOR, SOCKET, WSAEAFNOSUPPORT, WSAEPROTONOSUPPORT, WSAIoctl,
};

pub(crate) const MISSING_ADDRESS_FAMILY: &[i32] = &[WSAEAFNOSUPPORT, WSAEPROTONOSUPPORT];

/// `SIO_TCP_INITIAL_RTO`, and its argument: the default round-trip time, and no retransmission of a SYN.
const SET_INITIAL_TIMEOUT: u32 = IOC_IN | IOC_VENDOR | 17;
const NO_RETRANSMISSIONS: [u8; 4] = [0xff, 0xff, 0xfe, 0];

/// Does not set `SO_REUSEADDR`, which would let two servers share a port. A restart works without it.
pub(crate) fn prepare_listener(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    // As on other systems, `[::]` also accepts IPv4.
    if address.is_ipv6() { socket.set_only_v6(false) } else { Ok(()) }
}

/// Windows repeats a refused attempt for two seconds. On this machine, no packet is lost, so one attempt is enough.
pub(crate) fn prepare_connection(socket: &impl AsSocket, address: SocketAddr) {
    if address.ip().is_loopback() {
        let socket = socket.as_socket().as_raw_socket() as SOCKET;
        let mut returned = 0;
        let input = NO_RETRANSMISSIONS.as_ptr().cast();
        let size = NO_RETRANSMISSIONS.len() as u32;
        // An error only costs those seconds.
        // SAFETY: the socket is open, `input` has `size` bytes, and the command has no output.
        unsafe {
            WSAIoctl(
                socket,
                SET_INITIAL_TIMEOUT,
                input,
                size,
                ptr::null_mut(),
                0,
                &raw mut returned,
                ptr::null_mut(),
                None,
            )
        };
    }
}

pub(crate) fn socket_number(_socket: &impl AsSocket) -> u64 {
    0
}

pub(crate) unsafe fn socket_from(number: u32) -> Socket {
    // SAFETY: guaranteed by the caller.
    unsafe { Socket::from_raw_socket(number.into()) }
}
