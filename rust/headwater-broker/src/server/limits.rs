//! Limits on requests in flight, per connection and in total.

use std::io;
use std::time::Duration;

use crate::config::BrokerConfig;
use crate::request::memory::RequestMemory;

/// The memory for the requests of all connections that have not logged in yet, in bytes.
const LOGIN_MEMORY_BYTES: usize = 16 << 20;

/// The network limits from the broker's configuration.
#[derive(Debug, Clone)]
pub(crate) struct Limits {
    /// `socket.request.max.bytes`: a larger frame closes the connection before anything is allocated.
    pub(crate) request_bytes_max: usize,
    /// `headwater.connection.requests.max`: unanswered requests per connection.
    pub(crate) connection_requests_max: usize,
    /// `headwater.connection.bytes.max`: bytes of unanswered requests and unsent replies per connection. A single one
    /// may be larger.
    pub(crate) connection_bytes_max: usize,
    /// `connections.max.idle.ms`; `None` disables the timeout.
    pub(crate) idle_max: Option<Duration>,
    /// `max.connections`.
    pub(crate) connections_max: usize,
    /// `queued.max.request.bytes` or `headwater.request.memory.bytes`.
    pub(crate) memory: RequestMemory,
}

impl Limits {
    /// Reads the limits from `config`.
    pub(crate) fn new(config: &BrokerConfig) -> Limits {
        let queued = config.long("queued.max.request.bytes");
        let memory_bytes = match usize::try_from(queued) {
            Ok(bytes) if bytes > 0 => bytes,
            _ => config.count("headwater.request.memory.bytes"),
        };
        Limits {
            request_bytes_max: config.count("socket.request.max.bytes"),
            connection_requests_max: config.count("headwater.connection.requests.max"),
            connection_bytes_max: config.count("headwater.connection.bytes.max"),
            idle_max: u64::try_from(config.long("connections.max.idle.ms")).ok().map(Duration::from_millis),
            connections_max: config.count("max.connections"),
            memory: RequestMemory::new(memory_bytes),
        }
    }

    /// Returns the limits before the login.
    pub(crate) fn for_logins(config: &BrokerConfig) -> Limits {
        let request_bytes_max = config.count("sasl.server.max.receive.size");
        Limits { request_bytes_max, memory: RequestMemory::new(LOGIN_MEMORY_BYTES), ..Limits::new(config) }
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
