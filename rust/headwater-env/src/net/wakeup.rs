//! Wakes the event loop of another language, which waits for the other end of a pair of sockets.

use socket2::Socket;

use crate::os;

/// The writing end of the pair.
#[derive(Debug)]
pub struct WakeupSocket(Socket);

impl WakeupSocket {
    /// Takes ownership of a socket.
    ///
    /// # Safety
    /// `number` must be the descriptor or handle of an open socket that nothing else closes.
    pub unsafe fn new(number: u32) -> Self {
        // SAFETY: guaranteed by the caller.
        let socket = unsafe { os::socket_from(number) };
        // On Windows, the pair is a TCP connection. The call fails for other sockets, which do not delay data.
        socket.set_tcp_nodelay(true).ok();
        Self(socket)
    }

    /// Writes one byte, unless the other end is closed.
    pub fn wake(&self) {
        self.0.send(&[1]).ok();
    }
}
