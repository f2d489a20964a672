//! Connections, from bytes to handlers and back.
//!
//! ```text
//!   TCP, local bytes ──▶ FrameBuffer ─┐                ┌─▶ ready ───────────▶ outbox ──▶ vectored write,
//!                                     ├─▶ connection ──┤                        ▲         sendfile, descriptor
//!   memory frames ────────────────────┘   (one task)   └─▶ FuturesOrdered ──────┘ in request order
//! ```
//!
//! Each connection is one task. It reads a frame, decodes the header and polls the handler once before it reads the
//! next frame. Requests therefore take effect in arrival order, and only their waits overlap. Requests that are not
//! ready go into an ordered queue, and replies are sent in request order. TCP, TLS, local and memory connections
//! differ only in their [`Transport`]. Before all this, a connection is counted and authenticated; see
//! [`new_connection`].

mod connection;
mod counts;
mod disconnect;
mod dispatch;
mod faults;
mod frame;
mod listener;
mod local;
mod login;
mod memory;
mod new_connection;
mod requests;
mod revocation;
mod startup_gate;
mod stream;
mod tcp;
mod tls;

use std::io;

use bytes::Bytes;
pub(crate) use disconnect::disconnect_clients;
pub(crate) use listener::{accept_local, accept_memory, accept_tcp};
pub(crate) use startup_gate::StartupGate;

use crate::budgets::limits::{Limits, Reservation};
use crate::request::reply::Chunk;

/// A received request, with the memory that is reserved for it.
pub(crate) struct Frame {
    /// Header and body.
    pub(crate) bytes: Bytes,
    /// Released when the request is answered, or earlier by its handler.
    pub(crate) memory: Reservation,
}

/// An error that closes a connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    /// The client disconnected unexpectedly, or the socket failed.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The length of a frame is out of bounds.
    #[error("{0}")]
    Frame(#[from] headwater_protocol::FrameError),
    /// The handler rejected the request by closing the connection.
    #[error("{0}")]
    Handler(#[from] crate::request::reply::HandlerError),
    /// A limit on connections is reached.
    #[error("{0}")]
    NoRoom(&'static str),
    /// The user has too many connections, or too many unread responses.
    #[error("{0}")]
    OverBudget(#[from] crate::budgets::OverBudget),
    /// One side has rejected the other.
    #[error("the TLS handshake failed: {0}")]
    Handshake(io::Error),
    /// A range of a segment could not be read for encryption.
    #[error("cannot read a segment file: {0}")]
    ReadFile(io::Error),
    /// A handler panicked. Only its connection is closed.
    #[error("a handler panicked: {0}")]
    Panic(String),
    /// `sendfile` could not send a whole range of a segment.
    #[error("cannot send a segment file: {0}")]
    SendFile(#[from] headwater_env::net::SendFileError),
}

/// Reads frames from a connection and writes replies to it.
pub(crate) trait Transport: Send {
    /// The size of the buffers that [`send`](Self::send) fills while it waits for the client.
    const SEND_BUFFER_BYTES: usize = 0;

    /// Returns the certificates with which the client has authenticated.
    fn client_chain(&self) -> Option<headwater_security::Chain> {
        None
    }

    /// Replaces the limits on the size and the memory of requests, from the next one on.
    fn set_limits(&mut self, limits: &Limits);

    /// Returns the next frame if it has already been received and there is memory for it.
    fn buffered(&mut self) -> Result<Option<Frame>, ConnectionError>;

    /// Waits for the next frame; `None` once the client has disconnected. Cancel-safe.
    fn receive(&mut self) -> impl Future<Output = Result<Option<Frame>, ConnectionError>> + Send;

    /// Sends replies, each as one frame. Not cancel-safe.
    fn send(&mut self, replies: Vec<Vec<Chunk>>) -> impl Future<Output = Result<(), ConnectionError>> + Send;
}
