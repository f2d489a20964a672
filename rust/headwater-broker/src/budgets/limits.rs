//! The limits of one connection, and the memory into which it receives requests.

use std::io;
use std::time::Duration;

use super::{Lease, Share};
use crate::config::BrokerConfig;

/// A request of at most this many bytes fits into the buffer of its connection, and needs no other memory.
pub(crate) const TINY_BYTES_MAX: usize = 8 * 1024;

/// The memory for the decoded lists of a request, enough for 100,000 topics or partitions. Handlers and responses need
/// a multiple of this, even if the client may do nothing.
const LISTS_BYTES_MAX: usize = 8 << 20;

/// The memory that is reserved for one request. A tiny request reserves none, so it does not touch the budget that
/// connections share.
pub(crate) struct Reservation {
    _lease: Option<Lease>,
}

/// The network limits from the broker's configuration.
#[derive(Clone)]
pub(crate) struct Limits {
    /// `socket.request.max.bytes`: a larger frame closes the connection before anything is allocated.
    pub(crate) request_bytes_max: usize,
    /// [`LISTS_BYTES_MAX`], or less on a small node.
    pub(crate) lists_bytes_max: usize,
    /// `headwater.connection.requests.max`: unanswered requests per connection.
    pub(crate) connection_requests_max: usize,
    /// `headwater.connection.bytes.max`: bytes of unanswered requests and unsent replies per connection. A single one
    /// may be larger.
    pub(crate) connection_bytes_max: usize,
    /// `connections.max.idle.ms`; `None` disables the timeout.
    pub(crate) idle_max: Option<Duration>,
    /// `max.connections`.
    pub(crate) connections_max: usize,
    /// The user's share of the memory for requests.
    pub(crate) memory: Share,
}

impl Limits {
    /// Reads the limits from `config`.
    pub(crate) fn new(config: &BrokerConfig, memory: Share) -> Limits {
        Limits {
            request_bytes_max: config.count("socket.request.max.bytes"),
            lists_bytes_max: config.memory.limit(LISTS_BYTES_MAX),
            connection_requests_max: config.count("headwater.connection.requests.max"),
            connection_bytes_max: config.count("headwater.connection.bytes.max"),
            idle_max: u64::try_from(config.long("connections.max.idle.ms")).ok().map(Duration::from_millis),
            connections_max: config.count("max.connections"),
            memory,
        }
    }

    /// Returns the limits of a client, whose requests must each fit into its `memory`.
    pub(crate) fn of_client(&self, memory: Share) -> Limits {
        Limits { request_bytes_max: self.request_bytes_max.min(memory.held_max()), memory, ..*self }
    }

    /// Returns the limits of another node. It may be larger than this one, which must still accept its metadata.
    pub(crate) fn of_node(&self, memory: Share) -> Limits {
        Limits { memory, ..*self }
    }

    /// Reserves memory for a request of `length` bytes, if there is enough.
    pub(crate) fn try_reserve(&self, length: usize) -> Option<Reservation> {
        let _lease = if length > TINY_BYTES_MAX { Some(self.memory.try_take(length)?) } else { None };
        Some(Reservation { _lease })
    }

    /// Waits for the memory for a request of `length` bytes.
    pub(crate) async fn reserve(&self, length: usize) -> Reservation {
        let _lease = if length > TINY_BYTES_MAX { Some(self.memory.take(length).await) } else { None };
        Reservation { _lease }
    }

    /// Returns the default limits.
    #[cfg(test)]
    pub(crate) fn for_tests() -> Limits {
        Limits::new(
            &BrokerConfig::new("/nowhere"),
            super::Budget::new("requests", 640 << 20, "").share("user"),
        )
    }

    /// Waits for one write to a client. Fails if the client has read nothing for `connections.max.idle.ms`: it may be
    /// busy, but its replies use memory.
    pub(crate) async fn written<T, F: From<io::Error>>(
        &self,
        writing: impl Future<Output = Result<T, F>>,
    ) -> Result<T, F> {
        match self.idle_max {
            Some(idle_max) => tokio::time::timeout(idle_max, writing).await.map_err(io::Error::from)?,
            None => writing.await,
        }
    }
}
