//! The interface to the controllers of other nodes. The broker implements it with its own connections.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;

use crate::records::Endpoint;

/// Messages that must not delay each other use different lanes, each with its own connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Lane {
    /// Entries of the metadata log and votes.
    Log,
    /// Heartbeats of the quorum and of brokers: small, and delays could cost the leader its leadership.
    Heartbeat,
    /// Snapshots, which are large.
    Snapshot,
    /// Commands for the leader.
    Command,
}

/// The address of another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its node id.
    pub node_id: i32,
    /// Where it may listen. Some addresses can be outdated, and belong to another node by now.
    pub endpoints: Vec<Endpoint>,
}

/// Why another node did not respond.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// The machine responds, but no process listens at the address.
    #[error("node {node_id} rejects connections: {reason}")]
    ConnectionRefused {
        /// The node.
        node_id: i32,
        /// The error of the operating system.
        reason: String,
    },
    /// Any other error: no connection, a broken one, or a timeout.
    #[error("node {node_id} does not answer: {reason}")]
    Unreachable {
        /// The node.
        node_id: i32,
        /// What happened.
        reason: String,
    },
}

/// The future of a response.
pub type Answer = Pin<Box<dyn Future<Output = Result<Bytes, TransportError>> + Send>>;

/// Sends a message to the controller of another node, which handles it with `Controller::handle`, and waits for the
/// response.
pub trait Transport: Send + Sync + 'static {
    /// Calls `peer`. While the connection lasts, calls on one lane arrive in order.
    fn call(&self, peer: &Peer, lane: Lane, message: Bytes, timeout: Duration) -> Answer;
}

/// Repeats `probe`, with a `pause` in between, until the node answers or its address refuses the connection.
///
/// Other failures prove nothing. An attempt may use an old connection to a process that has just ended, and a process
/// that is ending resets new connections until it has closed its listener.
///
/// # Errors
/// Returns [`TransportError::ConnectionRefused`] if no process listens, and [`TransportError::Unreachable`] if the
/// result is still uncertain after `timeout`.
pub async fn probe_until_certain<T, F: Future<Output = Result<T, TransportError>>>(
    node_id: i32,
    pause: Duration,
    timeout: Duration,
    mut probe: impl FnMut() -> F,
) -> Result<T, TransportError> {
    let attempts = async {
        loop {
            match probe().await {
                Err(TransportError::Unreachable { .. }) => tokio::time::sleep(pause).await,
                certain => return certain,
            }
        }
    };
    let uncertain = |_| Err(TransportError::Unreachable { node_id, reason: "no answer in time".into() });
    tokio::time::timeout(timeout, attempts).await.unwrap_or_else(uncertain)
}

/// For a cluster of one, which has no other controllers.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoTransport;

impl Transport for NoTransport {
    fn call(&self, peer: &Peer, _: Lane, _: Bytes, _: Duration) -> Answer {
        let node_id = peer.node_id;
        let reason = "this controller runs without a network".to_owned();
        Box::pin(async move { Err(TransportError::Unreachable { node_id, reason }) })
    }
}
