//! A port that has its number at once, and accepts connections only once it is opened.
//!
//! The socket is bound, so no other program gets the port, but it does not listen. A forked child cannot make it listen,
//! because it has closed its copy. It sends a byte to its parent over a pair of sockets instead, and waits until the
//! parent closes the other end.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::sync::{Notify, OnceCell};

use super::fork::ProcessOwned;
use super::tcp::{BACKLOG, TcpListener, TcpStream};
use crate::os;
use crate::sync::Mutex;

/// A port that refuses connections until its [`PortOpener`] opens it. Dropping it frees the port.
#[derive(Debug)]
pub struct ReservedPort {
    shared: Arc<Shared>,
    listener: OnceCell<TcpListener>,
}

/// Opens a [`ReservedPort`], also from a forked child. It does not keep the port.
#[derive(Debug, Clone)]
pub struct PortOpener {
    shared: Weak<Shared>,
    #[cfg(unix)]
    parent: children::Parent,
}

#[derive(Debug)]
struct Shared {
    address: SocketAddr,
    /// `None` once the listener has it.
    socket: Mutex<Option<ProcessOwned<Socket>>>,
    opened: Notify,
    #[cfg(unix)]
    children: children::Children,
}

impl ReservedPort {
    /// Binds `address`. Must be called within a tokio runtime with I/O.
    ///
    /// # Errors
    /// If the machine lacks the address, or the port is in use.
    pub fn bind(address: SocketAddr) -> io::Result<(Self, PortOpener)> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        let socket = ProcessOwned::new(socket);
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        let address = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
        #[cfg(unix)]
        let (children, parent) = children::pair()?;
        let shared = Arc::new(Shared {
            address,
            socket: Mutex::new(Some(socket)),
            opened: Notify::new(),
            #[cfg(unix)]
            children,
        });
        let opener = PortOpener {
            shared: Arc::downgrade(&shared),
            #[cfg(unix)]
            parent,
        };
        Ok((Self { shared, listener: OnceCell::new() }, opener))
    }

    /// Waits until the port is open, and then for the next connection. Cancel-safe.
    pub(super) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        self.listener.get_or_try_init(|| self.shared.listener()).await?.accept().await
    }

    /// Returns the address, with the port that the system chose.
    pub(super) fn local_addr(&self) -> SocketAddr {
        self.shared.address
    }
}

impl Shared {
    fn listen(&self) -> io::Result<()> {
        if let Some(socket) = &*self.socket.lock() {
            // Not before, because the option for reuse would let another socket bind the port meanwhile.
            os::prepare_listener(socket, self.address)?;
            socket.listen(BACKLOG)?;
            self.opened.notify_one();
        }
        Ok(())
    }

    /// Waits until the port is open.
    async fn listener(&self) -> io::Result<TcpListener> {
        #[cfg(unix)]
        tokio::select! { biased;
            () = self.opened.notified() => {}
            () = self.children.asked() => {}
        }
        #[cfg(not(unix))]
        self.opened.notified().await;
        self.listen()?;
        let socket = self.socket.lock().take().ok_or(io::ErrorKind::NotConnected)?;
        #[cfg(unix)]
        self.children.answer();
        TcpListener::from_socket(socket.into_inner())
    }
}

impl PortOpener {
    /// Returns once clients can connect. Does nothing if the port is already open, or was dropped.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn open(&self) -> io::Result<()> {
        #[cfg(unix)]
        if self.parent.is_other_process() {
            self.parent.ask();
            return Ok(());
        }
        self.shared.upgrade().map_or(Ok(()), |shared| shared.listen())
    }
}

#[cfg(unix)]
mod children {
    use std::io::{self, Read, Write};
    use std::os::unix::net::UnixStream;
    use std::process;
    use std::sync::Arc;
    use std::time::Duration;

    use socket2::SockRef;

    use super::ProcessOwned;

    /// How long a child waits for a parent that is paused.
    const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

    /// The end at which the owner of the port hears its children.
    #[derive(Debug)]
    pub(super) struct Children(ProcessOwned<tokio::net::UnixStream>);

    /// The end that children inherit.
    #[derive(Debug, Clone)]
    pub(super) struct Parent {
        pid: u32,
        stream: Arc<UnixStream>,
    }

    pub(super) fn pair() -> io::Result<(Children, Parent)> {
        let (own, inherited) = UnixStream::pair()?;
        own.set_nonblocking(true)?;
        inherited.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        let own = ProcessOwned::new(tokio::net::UnixStream::from_std(own)?);
        Ok((Children(own), Parent { pid: process::id(), stream: Arc::new(inherited) }))
    }

    impl Children {
        /// Waits until a child asks. Cancel-safe.
        pub(super) async fn asked(&self) {
            while self.0.readable().await.is_ok() {
                match self.0.try_read(&mut [0]) {
                    Ok(1) => return,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    // No opener is left.
                    _ => break,
                }
            }
            std::future::pending().await
        }

        /// Ends the wait of all children, also of those that ask later.
        pub(super) fn answer(&self) {
            SockRef::from(&*self.0).shutdown(std::net::Shutdown::Both).ok();
        }
    }

    impl Parent {
        pub(super) fn is_other_process(&self) -> bool {
            self.pid != process::id()
        }

        /// Asks, and waits for the answer. An error means that the parent has already answered, or is gone.
        pub(super) fn ask(&self) {
            let mut stream = &*self.stream;
            stream.write_all(&[1]).and_then(|()| stream.read_to_end(&mut Vec::new())).ok();
        }
    }
}
