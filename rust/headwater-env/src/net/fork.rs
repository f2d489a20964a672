//! Closes inherited sockets and locks in forked child processes.
//!
//! Python programs fork without an exec (multiprocessing, Spark's workers). The child inherits every descriptor, so a
//! port stays in use and connections stay open until the child exits. The fork handler in the child closes them. It
//! may only use atomics and close(2), because a lock may be held by a thread that does not exist in the child. All
//! other inherited state is leaked; see [`ProcessOwned`].

use std::ops::Deref;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::process;
use std::sync::atomic::{AtomicI32, AtomicUsize, Ordering};

/// Size of the table. If it is full, further sockets stay open in child processes until they exit. Their owner can
/// still end the connection with shutdown(2), which also affects inherited copies.
const SLOTS: usize = 4096;

const FREE: RawFd = -1;

static TABLE: [AtomicI32; SLOTS] = [const { AtomicI32::new(FREE) }; SLOTS];

/// Where to start the search for a free slot.
static HINT: AtomicUsize = AtomicUsize::new(0);

/// Closes every inherited socket. Call this only in a forked child (`pthread_atfork`); it is async-signal-safe.
/// Afterwards, dropping the objects of these sockets is harmless, but using them fails.
pub fn close_inherited_in_child() {
    for slot in &TABLE {
        let descriptor = slot.swap(FREE, Ordering::AcqRel);
        if descriptor != FREE {
            // SAFETY: the descriptor is open, because its owner removes it from the table before closing it. The copy
            // of the owner in this child never closes it, because `ProcessOwned` leaks it.
            unsafe { libc::close(descriptor) };
        }
    }
}

/// A slot of the table.
#[derive(Debug)]
struct Slot(Option<usize>);

impl Slot {
    fn take(descriptor: RawFd) -> Self {
        let start = HINT.load(Ordering::Relaxed);
        for step in 0..SLOTS {
            let index = (start + step) % SLOTS;
            if TABLE[index].compare_exchange(FREE, descriptor, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
                HINT.store(index + 1, Ordering::Relaxed);
                return Self(Some(index));
            }
        }
        Self(None)
    }

    fn release(&mut self) {
        if let Some(index) = self.0.take() {
            TABLE[index].store(FREE, Ordering::Release);
            HINT.store(index, Ordering::Relaxed);
        }
    }
}

/// Owns a socket, a locked file, or a file received from another process. It is listed in the table, and only closed by
/// the process that created it.
#[derive(Debug)]
pub(crate) struct ProcessOwned<S: AsFd> {
    // `Some` until it is dropped.
    socket: Option<S>,
    slot: Slot,
    pid: u32,
}

impl<S: AsFd> ProcessOwned<S> {
    pub(crate) fn new(socket: S) -> Self {
        let slot = Slot::take(socket.as_fd().as_raw_fd());
        Self { socket: Some(socket), slot, pid: process::id() }
    }

    /// Returns the socket, without shutting it down. Children no longer close it.
    pub(crate) fn into_inner(mut self) -> S {
        self.socket.take().expect("the socket is there until it is dropped")
    }
}

impl<S: AsFd> Deref for ProcessOwned<S> {
    type Target = S;

    fn deref(&self) -> &S {
        self.socket.as_ref().expect("the socket is there until it is dropped")
    }
}

impl<S: AsFd> std::ops::DerefMut for ProcessOwned<S> {
    fn deref_mut(&mut self) -> &mut S {
        self.socket.as_mut().expect("the socket is there until it is dropped")
    }
}

impl<S: AsFd> Drop for ProcessOwned<S> {
    fn drop(&mut self) {
        if process::id() == self.pid {
            // Remove it from the table first: after the close, its number may be reused for another file.
            self.slot.release();
            if let Some(socket) = &self.socket {
                // If a child process has a copy, closing does not end the connection, but shutdown does. It fails for
                // files and unconnected sockets, which is fine.
                rustix::net::shutdown(socket, rustix::net::Shutdown::Both).ok();
            }
        } else {
            std::mem::forget(self.socket.take());
        }
    }
}
