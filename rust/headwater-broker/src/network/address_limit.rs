//! Enforces `max.connections.per.ip` for clients, but not for other nodes.
//!
//! A node can have the same address as clients, and only its first request identifies it. So a connection above the
//! limit is not closed at once: it may send one request, and stays open if that is a request between nodes.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use headwater_env::Env;
use headwater_env::time::sleep_until_some;
use headwater_protocol::ApiKey;
use tokio::time::Instant;

use super::{ConnectionError, Frame, Transport, dispatch};
use crate::request::context::PeerAddress;
use crate::request::reply::Chunk;
use crate::server::Server;
use crate::server::address_counts::{Counted, Standing};

/// How long a connection above the limit may take to send its first request.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// How many connections of one address may be above the limit. Further ones are closed at once.
const EXCESS_MAX: usize = 64;

/// A transport that counts towards the limit of its address.
pub(super) struct AddressLimited<E: Env, T> {
    server: Arc<Server<E>>,
    transport: T,
    /// `None` for other nodes, and for connections without an IP address.
    counted: Option<Counted>,
    /// The address and the time of the accept, until the first request has arrived.
    unidentified: Option<(IpAddr, Instant)>,
}

impl<E: Env, T> AddressLimited<E, T> {
    /// Counts a new connection. Returns `None` if it must be closed at once.
    pub(super) fn new(server: &Arc<Server<E>>, peer: PeerAddress, transport: T) -> Option<Self> {
        let mut limited =
            AddressLimited { server: server.clone(), transport, counted: None, unidentified: None };
        if let PeerAddress::Tcp(peer) = peer {
            let excess = || server.connections_per_address.add(peer.ip(), Standing::Excess, EXCESS_MAX);
            limited.counted = Some(limited.admit(peer.ip()).or_else(excess)?);
            limited.unidentified = Some((peer.ip(), server.env.now()));
        }
        Some(limited)
    }

    fn admit(&self, address: IpAddr) -> Option<Counted> {
        let Server { config, cluster, connections_per_address, .. } = &*self.server;
        let count_max = config.connections_max_from(&cluster.controller.image(), address);
        connections_per_address.add(address, Standing::Admitted, count_max)
    }

    fn is_excess(&self) -> bool {
        self.counted.as_ref().is_some_and(|counted| counted.standing == Standing::Excess)
    }

    /// Passes a frame on, unless it is the first request of a client for which there is still no room.
    pub(super) fn check(&mut self, frame: Option<Frame>) -> Result<Option<Frame>, ConnectionError> {
        let Some(frame) = frame else { return Ok(None) };
        let Some((address, _)) = self.unidentified.take() else { return Ok(Some(frame)) };
        if dispatch::has_key(&frame.bytes, ApiKey::Peer) {
            self.counted = None;
        } else if self.is_excess() {
            let Some(counted) = self.admit(address) else {
                tracing::warn!(%address, "closing a connection, because its address has reached `max.connections.per.ip`");
                return Err(ConnectionError::TooManyFromAddress);
            };
            self.counted = Some(counted);
        }
        Ok(Some(frame))
    }
}

impl<E: Env, T: Transport<E>> Transport<E> for AddressLimited<E, T> {
    fn buffered(&mut self) -> Result<Option<Frame>, ConnectionError> {
        let frame = self.transport.buffered()?;
        self.check(frame)
    }

    async fn receive(&mut self) -> Result<Option<Frame>, ConnectionError> {
        let waiting = self.unidentified.filter(|_| self.is_excess());
        let deadline = waiting.map(|(_, accepted_at)| accepted_at + FIRST_REQUEST_TIMEOUT);
        let frame = tokio::select! { biased;
            frame = self.transport.receive() => frame?,
            () = sleep_until_some(deadline) => return Err(ConnectionError::TooManyFromAddress),
        };
        self.check(frame)
    }

    fn send(
        &mut self,
        replies: Vec<Vec<Chunk<E>>>,
    ) -> impl Future<Output = Result<(), ConnectionError>> + Send {
        self.transport.send(replies)
    }
}
