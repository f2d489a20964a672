//! [`Link`]: a single connection for programs that implement the protocol themselves, such as the brokers of a cluster
//! talking to each other.
//!
//! Unlike the connections of a [`Client`](crate::Client) it is not pooled and never reopened. The caller chooses the
//! version of each request; there is no version handshake.

use std::future::Future;
use std::io;
use std::time::Duration;

use headwater_env::{Env, net};
use headwater_macros::boxed;
use headwater_protocol::Request;
use headwater_record::Recycler;
use headwater_security::{Chain, ClientSecurity};
use tokio_util::sync::CancellationToken;

use crate::config::ClientConfig;
use crate::error::ClientError;
use crate::net::{Connection, Connector};

/// An open connection to one broker. Dropping it closes the connection.
pub struct Link {
    connection: Connection,
    server_chain: Option<Chain>,
}

impl Link {
    /// Secures a socket to `host`:`port` with `security` instead of the settings in `config`. Cancelling `closed` closes
    /// the connection; large responses use the buffers of `recycler`.
    ///
    /// # Errors
    /// Returns why TLS or the login has failed.
    #[boxed]
    pub async fn open(
        env: &Env,
        (config, security): (&ClientConfig, ClientSecurity),
        socket: net::Connection,
        (host, port): (&str, u16),
        recycler: Recycler,
        closed: &CancellationToken,
    ) -> io::Result<Link> {
        let env = env.clone();
        let config = config.clone();
        let closed = closed.clone();
        let connector = Connector { env, config, security, memory: None, recycler, closed };
        let (connection, server_chain) =
            connector.open_link(socket, host, port).await.map_err(io::Error::other)?;
        Ok(Link { connection, server_chain })
    }

    /// Returns the certificates that the broker has presented; `None` without TLS.
    pub fn server_chain(&self) -> Option<&Chain> {
        self.server_chain.as_ref()
    }

    /// Queues a request immediately, so requests are sent in call order. The returned future waits for the response. A
    /// request that times out closes the connection, because every later response would be delayed as well.
    ///
    /// # Errors
    /// Fails if the connection is closed or its request queue is full.
    pub fn call<R: Request>(
        &self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<impl Future<Output = Result<R::Response, ClientError>> + Send + 'static, ClientError> {
        self.connection.submit(request, version, timeout)
    }

    /// Returns a number that changes when a part of a response arrives from the network.
    pub fn arrivals(&self) -> u64 {
        self.connection.arrivals.count()
    }

    /// Returns whether requests can still be sent. First closes the connection if an abandoned request has timed out.
    pub fn is_open(&self) -> bool {
        self.connection.close_if_overdue();
        self.connection.is_open()
    }
}
