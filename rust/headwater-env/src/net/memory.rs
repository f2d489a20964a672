//! Connections between tasks of one process, which transfer whole frames instead of a byte stream.
//!
//! A client connects to an embedded broker without a port and without copying: frames are passed as the list of chunks
//! that they were built from. Brokers are addressed by node id, so the host in their metadata does not have to be
//! reachable. Each direction buffers a bounded number of bytes; then the sender waits. This only uses `tokio::sync`,
//! so it also works in simulations.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Notify, mpsc};
use tokio::task::coop::consume_budget;

use super::Arrivals;
use crate::sync::{Mutex, MutexGuard};

/// One frame without its length prefix, in chunks.
pub type Frame = Vec<Bytes>;

/// Unread bytes that one direction of a connection buffers before the sender waits. A larger frame is sent alone.
pub const DIRECTION_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Bytes that each frame counts in addition to its size, so that the number of empty frames is bounded, too.
pub const FRAME_OVERHEAD_BYTES: usize = 64;

/// How many connections can wait to be accepted before `connect` waits.
pub const PENDING_CONNECTIONS_MAX: usize = 128;

/// The brokers that are reachable within this process, by node id. Clones refer to the same network.
#[derive(Debug, Clone)]
pub struct MemoryNetwork {
    nodes: Arc<Mutex<Nodes>>,
    direction_bytes_max: usize,
}

#[derive(Debug, Default)]
struct Nodes {
    listening: HashMap<i32, Node>,
    next_id: u64,
}

#[derive(Debug)]
struct Node {
    /// Distinguishes a listener from its successor with the same node id.
    id: u64,
    connections: mpsc::Sender<MemoryConnection>,
}

/// Accepts the connections to one node id. Dropping it makes the node unreachable.
#[derive(Debug)]
pub struct MemoryListener {
    node_id: i32,
    id: u64,
    network: MemoryNetwork,
    connections: mpsc::Receiver<MemoryConnection>,
}

/// One end of a connection. Dropping it, or both halves, closes the connection.
#[derive(Debug)]
pub struct MemoryConnection {
    sender: MemorySender,
    receiver: MemoryReceiver,
    addresses: Option<Addresses>,
}

/// The addresses of both ends, from the perspective of one of them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Addresses {
    pub(crate) local: SocketAddr,
    pub(crate) peer: SocketAddr,
}

/// The sending half. After it is dropped, the peer can read the remaining frames and then reaches the end.
#[derive(Debug)]
pub struct MemorySender(Arc<Direction>);

/// The receiving half. Dropping it makes the peer's sends fail.
#[derive(Debug)]
pub struct MemoryReceiver(Arc<Direction>);

/// Closes a connection on behalf of its owner, as the operating system does when a process dies.
#[derive(Debug, Clone)]
pub(crate) struct Hangup {
    sending: Arc<Direction>,
    receiving: Arc<Direction>,
}

#[derive(Debug)]
struct Direction {
    state: Mutex<Queue>,
    bytes_max: usize,
    // Each has at most one waiter, since both halves are used through `&mut`. An early notification is stored.
    filled: Notify,
    drained: Notify,
    /// The parts of frames that a slow simulated link has delivered.
    arrivals: Arrivals,
}

/// `bytes` is the total size of `frames`, including their overhead.
#[derive(Debug, Default)]
struct Queue {
    frames: VecDeque<Frame>,
    bytes: usize,
    sender_gone: bool,
    receiver_gone: bool,
}

impl MemoryNetwork {
    /// Creates an empty network with [`DIRECTION_BYTES_MAX`].
    pub fn new() -> Self {
        Self::with_direction_bytes_max(DIRECTION_BYTES_MAX)
    }

    /// Creates an empty network whose connections buffer at most this many unread bytes per direction.
    pub fn with_direction_bytes_max(direction_bytes_max: usize) -> Self {
        Self { nodes: Arc::default(), direction_bytes_max }
    }

    /// Makes `node_id` reachable. A previous listener with the same id receives no more connections.
    pub fn listen(&self, node_id: i32) -> MemoryListener {
        let (sender, receiver) = mpsc::channel(PENDING_CONNECTIONS_MAX);
        let mut nodes = self.table();
        let id = nodes.next_id;
        nodes.next_id += 1;
        nodes.listening.insert(node_id, Node { id, connections: sender });
        MemoryListener { node_id, id, network: self.clone(), connections: receiver }
    }

    /// Connects to a node. Fails with `ConnectionRefused` if there is no listener. Does not wait until the connection
    /// is accepted, unless [`PENDING_CONNECTIONS_MAX`] are already waiting.
    pub async fn connect(&self, node_id: i32) -> io::Result<MemoryConnection> {
        let refused = || {
            io::Error::new(
                io::ErrorKind::ConnectionRefused,
                format!("there is no broker with node id {node_id} in this process"),
            )
        };
        let node =
            self.table().listening.get(&node_id).map(|node| node.connections.clone()).ok_or_else(refused)?;
        let (ours, theirs) = MemoryConnection::pair(self.direction_bytes_max);
        node.send(theirs).await.map_err(|_| refused())?;
        Ok(ours)
    }

    /// Returns the reachable node ids, sorted.
    pub fn nodes(&self) -> Vec<i32> {
        let mut ids: Vec<i32> = self.table().listening.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    fn table(&self) -> MutexGuard<'_, Nodes> {
        self.nodes.lock()
    }
}

impl Default for MemoryNetwork {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryListener {
    /// Waits for the next connection. Returns `None` after another listener has taken over the node id.
    pub async fn accept(&mut self) -> Option<MemoryConnection> {
        self.connections.recv().await
    }

    /// Returns the node id of the listener.
    pub fn node_id(&self) -> i32 {
        self.node_id
    }
}

impl Drop for MemoryListener {
    fn drop(&mut self) {
        let mut nodes = self.network.table();
        if nodes.listening.get(&self.node_id).is_some_and(|node| node.id == self.id) {
            nodes.listening.remove(&self.node_id);
        }
    }
}

impl MemoryConnection {
    /// Creates two connected ends. Each direction buffers at most `direction_bytes_max` unread bytes.
    pub fn pair(direction_bytes_max: usize) -> (Self, Self) {
        let there = Direction::new(direction_bytes_max);
        let back = Direction::new(direction_bytes_max);
        let end = |sender: &Arc<Direction>, receiver: &Arc<Direction>| Self {
            sender: MemorySender(sender.clone()),
            receiver: MemoryReceiver(receiver.clone()),
            addresses: None,
        };
        (end(&there, &back), end(&back, &there))
    }

    /// Adds the addresses of a connection between simulated machines.
    pub(crate) fn between(self, addresses: Addresses) -> Self {
        Self { addresses: Some(addresses), ..self }
    }

    pub(crate) fn hangup(&self) -> Hangup {
        Hangup { sending: self.sender.0.clone(), receiving: self.receiver.0.clone() }
    }

    /// Returns the address of this end; `None` for connections within a process.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.addresses.map(|addresses| addresses.local)
    }

    /// Returns the address of the other end; `None` for connections within a process.
    pub fn peer_addr(&self) -> Option<SocketAddr> {
        self.addresses.map(|addresses| addresses.peer)
    }

    /// See [`MemorySender::send`].
    pub async fn send(&mut self, frame: Frame) -> io::Result<()> {
        self.sender.send(frame).await
    }

    /// See [`MemoryReceiver::recv`].
    pub async fn recv(&mut self) -> io::Result<Option<Frame>> {
        self.receiver.recv().await
    }

    /// Returns the two halves, for use in two tasks or in one `select!`.
    pub fn split(self) -> (MemorySender, MemoryReceiver) {
        (self.sender, self.receiver)
    }
}

impl Hangup {
    /// Closes this end. Its owner receives `ConnectionReset` from now on; the other end sees a closed connection.
    pub(crate) fn close(&self) {
        self.sending.close_sender();
        self.receiving.close_receiver();
    }
}

impl MemorySender {
    /// Tells the receiver that a part of the next frame has arrived.
    #[cfg(feature = "sim")]
    pub(crate) fn note_arrival(&self) {
        self.0.arrivals.note();
    }

    /// Has the same effect as dropping it.
    pub(crate) fn close(&mut self) {
        self.0.close_sender();
    }

    /// Sends a frame. Waits until it fits into the byte limit, or until nothing is unread. Fails with `BrokenPipe`
    /// after the peer has closed the connection. A cancelled call has not sent anything.
    pub async fn send(&mut self, frame: Frame) -> io::Result<()> {
        let size = frame_size(&frame);
        let mut frame = Some(frame);
        consume_budget().await;
        loop {
            {
                let mut queue = self.0.queue();
                if queue.sender_gone {
                    return Err(io::ErrorKind::ConnectionReset.into());
                }
                if queue.receiver_gone {
                    return Err(io::ErrorKind::BrokenPipe.into());
                }
                if queue.frames.is_empty() || size <= self.0.bytes_max.saturating_sub(queue.bytes) {
                    queue.bytes = queue.bytes.saturating_add(size);
                    queue.frames.extend(frame.take());
                    self.0.filled.notify_one();
                    return Ok(());
                }
            }
            self.0.drained.notified().await;
        }
    }
}

impl Drop for MemorySender {
    fn drop(&mut self) {
        self.0.close_sender();
    }
}

impl MemoryReceiver {
    /// Returns the count of the parts of frames that have arrived. Only a slow simulated link splits frames.
    pub fn arrivals(&self) -> Arrivals {
        self.0.arrivals.clone()
    }

    /// Has the same effect as dropping it.
    pub(crate) fn close(&mut self) {
        self.0.close_receiver();
    }

    /// Waits for the next frame. Returns `None` after the peer has closed the connection and everything was read.
    /// Fails with `ConnectionReset` if the connection broke, which only happens between simulated machines.
    /// Cancel-safe.
    pub async fn recv(&mut self) -> io::Result<Option<Frame>> {
        // Yield regularly, even if there is always a frame to read.
        consume_budget().await;
        loop {
            {
                let mut queue = self.0.queue();
                if queue.receiver_gone {
                    return Err(io::ErrorKind::ConnectionReset.into());
                }
                if let Some(frame) = queue.frames.pop_front() {
                    let size = frame_size(&frame);
                    queue.bytes = queue.bytes.saturating_sub(size);
                    self.0.drained.notify_one();
                    return Ok(Some(frame));
                }
                if queue.sender_gone {
                    return Ok(None);
                }
            }
            self.0.filled.notified().await;
        }
    }
}

impl Drop for MemoryReceiver {
    fn drop(&mut self) {
        self.0.close_receiver();
    }
}

/// Returns how much a frame counts towards the limit of its direction.
pub(crate) fn frame_size(frame: &Frame) -> usize {
    frame.iter().fold(FRAME_OVERHEAD_BYTES, |sum, chunk| sum.saturating_add(chunk.len()))
}

impl Direction {
    fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            bytes_max,
            filled: Notify::new(),
            drained: Notify::new(),
            arrivals: Arrivals::default(),
        })
    }

    // Both functions wake both ends, because the owner of the closed end may still be waiting.

    fn close_sender(&self) {
        self.queue().sender_gone = true;
        self.filled.notify_one();
        self.drained.notify_one();
    }

    fn close_receiver(&self) {
        let mut queue = self.queue();
        queue.receiver_gone = true;
        queue.bytes = 0;
        // Free unread frames now: they may be large, and the sender may keep its half for long.
        let unread = std::mem::take(&mut queue.frames);
        drop(queue);
        drop(unread);
        self.filled.notify_one();
        self.drained.notify_one();
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.state.lock()
    }
}
