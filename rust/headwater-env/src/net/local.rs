//! Connections within one machine that can also transfer open files.
//!
//! They are Unix sockets in Linux's abstract namespace, which leave no file behind and are visible to all processes of
//! the same network namespace. Both ends check that the other one belongs to the same user. Files are sent as
//! read-only descriptors. This protects against accidents, but not against a malicious process of the same user, which
//! can reopen the file for writing.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, Interest, ReadBuf};
use tokio::task::coop::consume_budget;

use super::fork::ProcessOwned;
use super::sendfile::{is_cached, read_ahead};
use super::stream::Stream;
use crate::descriptors;

/// How much of a file is read before other tasks of the thread can run.
const TURN_BYTES: usize = 256 * 1024;

/// The kernel reports this id for all users without an id in this process's user namespace, so it does not identify a
/// user.
const OVERFLOW_UID: u32 = 65_534;

/// A listening socket.
#[derive(Debug)]
pub struct LocalListener(ProcessOwned<tokio::net::UnixListener>);

/// A connected socket whose other end belongs to the same user.
pub type LocalStream = Stream<tokio::net::UnixStream>;

/// A file opened for reading. Clones refer to the same open file. Forked child processes close it, like sockets.
#[derive(Debug, Clone)]
pub struct ReadOnlyFile(Arc<ProcessOwned<OwnedFd>>);

/// Listens on `name`, which must be unique in the network namespace. Must be called within a tokio runtime with I/O.
///
/// # Errors
/// Errors of the operating system; `Unsupported` if there are no such sockets.
pub fn listen_local(name: &str) -> io::Result<LocalListener> {
    let listener = system::listen(name)?;
    Ok(LocalListener(ProcessOwned::new(tokio::net::UnixListener::from_std(listener)?)))
}

/// Connects to the process that listens on `name`, without waiting.
///
/// # Errors
/// `PermissionDenied` if the process belongs to another user, `Unsupported` if there are no such sockets, and errors
/// of the operating system.
pub fn connect_local(name: &str) -> io::Result<LocalStream> {
    LocalStream::new(tokio::net::UnixStream::from_std(system::connect(name)?)?)
}

impl LocalListener {
    /// Waits for the next connection. An error affects one connection (`PermissionDenied`: it belongs to another
    /// user), or means that there are no descriptors left. The listener remains usable.
    pub async fn accept(&self) -> io::Result<LocalStream> {
        let (stream, _) = self.0.accept().await?;
        descriptors::check_reserve(&stream)?;
        LocalStream::new(stream)
    }
}

impl LocalStream {
    fn new(stream: tokio::net::UnixStream) -> io::Result<Self> {
        let stream = ProcessOwned::new(stream);
        let peer = stream.peer_cred()?.uid();
        if peer != rustix::process::geteuid().as_raw() || peer == OVERFLOW_UID {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(Self(stream))
    }

    /// Sends `file` together with the first part of `bytes`, and returns the number of bytes sent, at least one. The
    /// caller writes the rest. After an error, nothing was sent. Cancel-safe.
    pub async fn send_with_file(&self, bytes: &[u8], file: &ReadOnlyFile) -> io::Result<usize> {
        self.0.async_io(Interest::WRITABLE, || system::send(&*self.0, bytes, file.0.as_fd())).await
    }

    /// Waits for data and reads it into `buffer`. Returns the number of bytes; 0 at the end of the stream. Received
    /// files are appended to `files`. Cancel-safe.
    ///
    /// # Errors
    /// `InvalidData` if a file was lost, for example because this process has no descriptors left.
    pub async fn receive(
        &self,
        buffer: &mut [u8],
        files: &mut impl Extend<ReadOnlyFile>,
    ) -> io::Result<usize> {
        self.0.async_io(Interest::READABLE, || system::receive(&*self.0, buffer, files)).await
    }
}

impl AsyncRead for LocalStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // tokio's implementation assumes that a short read means that no more data is available. But the kernel also
        // ends a read after every message that contains a file.
        loop {
            ready!(self.0.poll_read_ready(context))?;
            match self.0.try_read(buffer.initialize_unfilled()) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
                Ok(count) => {
                    buffer.advance(count);
                    return Poll::Ready(Ok(()));
                }
            }
        }
    }
}

impl ReadOnlyFile {
    fn new(file: OwnedFd) -> Self {
        Self(Arc::new(ProcessOwned::new(file)))
    }

    /// Reopens a file for reading. This also works if the file was deleted.
    ///
    /// # Errors
    /// Errors of the operating system; `Unsupported` if it cannot reopen files.
    pub fn of(file: BorrowedFd<'_>) -> io::Result<Self> {
        system::reopen(file).map(Self::new)
    }

    /// Appends the `length` bytes at `position` to `buffer`, which must have enough capacity. Data in the page cache
    /// is read directly; other data is first loaded on the blocking thread pool. Yields to other tasks regularly.
    ///
    /// # Errors
    /// `UnexpectedEof` if the file ends before the range does; `InvalidInput` if the capacity is too small.
    pub async fn read(&self, buffer: &mut Vec<u8>, position: u64, length: usize) -> io::Result<()> {
        if buffer.capacity() - buffer.len() < length {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "the buffer's capacity is too small for the range",
            ));
        }
        let mut position = position;
        let mut left = length;
        while left > 0 {
            let turn = left.min(TURN_BYTES);
            if !is_cached(self.0.as_fd(), position, turn) {
                self.load(position, turn).await?;
            }
            let count = self.read_once(buffer, position, turn)?;
            if count == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            position += count as u64;
            left -= count;
            consume_budget().await;
        }
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "this reads the file")]
    async fn load(&self, position: u64, length: usize) -> io::Result<()> {
        let file = self.0.clone();
        let reading = tokio::task::spawn_blocking(move || read_ahead(file.as_fd(), position, length));
        reading.await.map_err(io::Error::other)?
    }

    fn read_once(&self, buffer: &mut Vec<u8>, position: u64, turn: usize) -> io::Result<usize> {
        let room = &mut buffer.spare_capacity_mut()[..turn];
        let read = || rustix::io::pread(self.0.as_fd(), &mut *room, position).map(|(filled, _)| filled.len());
        let count = rustix::io::retry_on_intr(read)?;
        // SAFETY: the system has just initialized this many bytes after the old length, within the capacity.
        unsafe { buffer.set_len(buffer.len() + count) };
        Ok(count)
    }
}

mod system {
    use std::io::{self, IoSlice, IoSliceMut};
    use std::mem::MaybeUninit;
    use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
    use std::os::unix::net::{UnixListener, UnixStream};

    use rustix::cmsg_space;
    use rustix::fs::{Mode, OFlags};
    use rustix::net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
        SendAncillaryMessage, SendFlags,
    };
    use socket2::{Domain, SockAddr, Socket, Type};

    use super::ReadOnlyFile;

    /// Maximum number of files in one message.
    const FILES_PER_MESSAGE: usize = 1;

    /// How many connections can wait to be accepted.
    const BACKLOG: i32 = 1024;

    fn socket() -> io::Result<Socket> {
        if !crate::is_linux() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        Ok(socket)
    }

    /// A leading zero puts the name into the abstract namespace.
    fn address(name: &str) -> io::Result<SockAddr> {
        SockAddr::unix(format!("\0{name}"))
    }

    pub(super) fn listen(name: &str) -> io::Result<UnixListener> {
        let socket = socket()?;
        socket.bind(&address(name)?)?;
        socket.listen(BACKLOG)?;
        Ok(socket.into())
    }

    pub(super) fn connect(name: &str) -> io::Result<UnixStream> {
        let socket = socket()?;
        socket.connect(&address(name)?)?;
        Ok(socket.into())
    }

    pub(super) fn reopen(file: BorrowedFd<'_>) -> io::Result<OwnedFd> {
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        Ok(rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?)
    }

    pub(super) fn send(stream: impl AsFd, bytes: &[u8], file: BorrowedFd<'_>) -> io::Result<usize> {
        let files = [file];
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(FILES_PER_MESSAGE))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !control.push(SendAncillaryMessage::ScmRights(&files)) {
            return Err(io::Error::other("no space for a descriptor in the message"));
        }
        let stream = stream.as_fd();
        let sent = rustix::io::retry_on_intr(|| {
            rustix::net::sendmsg(stream, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)
        });
        Ok(sent?)
    }

    pub(super) fn receive(
        stream: impl AsFd,
        buffer: &mut [u8],
        files: &mut impl Extend<ReadOnlyFile>,
    ) -> io::Result<usize> {
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(FILES_PER_MESSAGE))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let stream = stream.as_fd();
        let received = rustix::io::retry_on_intr(|| {
            let mut slices = [IoSliceMut::new(buffer)];
            rustix::net::recvmsg(stream, &mut slices, &mut control, RecvFlags::CMSG_CLOEXEC)
        })?;
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(received) = message {
                files.extend(received.map(ReadOnlyFile::new));
            }
        }
        if received.flags.contains(ReturnFlags::CTRUNC) {
            let text = "a file descriptor was lost; this process may have none left";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(received.bytes)
    }
}
