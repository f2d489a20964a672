//! Opens a connection: TCP, TLS, the version handshake, SASL, the id of the broker's cluster.
//!
//! The cluster id comes from a Metadata request without topics, which every broker answers and which needs no
//! permission. It is sent right behind the last request of the handshakes, so it adds no round trip. If the broker then
//! closes the connection, the next attempt sends one request at a time.
//!
//! A broker that expects another security protocol just closes the connection, which looks like a restart and would be
//! retried. So after such a close, the connector probes which protocol the broker expects, and reports a mismatch.
//!
//! A rejected handshake or login is not retried. The error is also published in the client's metadata image, so that
//! calls which wait for metadata fail at once. Secured connections never read segment files directly.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use futures_util::future::BoxFuture;
use headwater_env::Env;
use headwater_env::net::{self, MemoryConnection, MemoryNetwork};
use headwater_error::{Explain, Explanation};
use headwater_protocol::messages::api_versions::NodeStatus;
use headwater_protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use headwater_record::Recycler;
use headwater_security::{Chain, ClientSecurity, Tls};
use tokio_util::sync::CancellationToken;

use super::connection::Connection;
use super::login::{self, Session};
use super::pool::Address;
use super::transport::{FrameReader, FrameWriter, SpeaksTls, over_tcp, over_tls};
use crate::config::ClientConfig;
use crate::error::ClientError;
use crate::metadata::Scope;

/// The version of a Metadata request that is sent before the broker's versions are known. Kafka has it since 0.11, as
/// long as the record format of this client.
const EARLY_METADATA_VERSION: i16 = 4;

/// The response to a Metadata request that is already queued.
type QueuedMetadata = BoxFuture<'static, Result<MetadataResponse, ClientError>>;

/// Both directions of a connection.
pub(super) type FrameStreams = (FrameWriter, FrameReader);

pub(crate) struct Connector {
    pub(crate) env: Env,
    pub(crate) config: ClientConfig,
    pub(crate) security: ClientSecurity,
    pub(crate) memory: Option<MemoryNetwork>,
    pub(crate) recycler: Recycler,
    pub(crate) closed: CancellationToken,
}

/// Why a connection is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Requests,
    /// The broker has closed an earlier connection before it was ready.
    AfterHangup,
    /// A health check, which has only one attempt; see [`Connection::negotiate`].
    Monitor,
}

/// A connection that is ready for requests.
pub(super) struct Opened {
    pub(super) connection: Connection,
    pub(super) status: Option<NodeStatus>,
    /// `None` if the broker reports none. A monitor does not ask, nor does the client of a broker in this process.
    pub(super) cluster_id: Option<String>,
    /// The address of the peer, if it is on this machine.
    pub(super) local_ip: Option<IpAddr>,
    /// Whether the broker's local socket may replace it: the peer is on this machine, and no security is bypassed.
    pub(super) may_be_local: bool,
}

impl Connector {
    /// Opens a connection, without a timeout for the whole.
    pub(super) async fn open(&self, address: &Address, purpose: Purpose) -> Result<Opened, ClientError> {
        let (streams, local_ip) = self.streams(address).await?;
        let timeout = self.config.request_timeout();
        let mut connection = self.start(address, streams);
        let is_monitor = purpose == Purpose::Monitor;
        let asks_cluster_id = !is_monitor && matches!(address, Address::Tcp { .. });
        let asks_early = asks_cluster_id && purpose == Purpose::Requests;
        let mut queued = None;
        let mut after_versions = |connection: &Connection| {
            if asks_early && self.security.sasl.is_none() {
                queued = self.queue_metadata(connection, EARLY_METADATA_VERSION).ok();
            }
        };
        let mut status =
            match connection.negotiate_followed_by(timeout, is_monitor, &mut after_versions).await {
                Ok(status) => status,
                Err(error) => {
                    let explained = connection.read_error().and_then(|why| self.explain(address, why));
                    return Err(explained.unwrap_or(error));
                }
            };
        let metadata_version = connection.version_of::<MetadataRequest>(i16::MAX).ok();
        match &self.security.sasl {
            Some(sasl) => {
                let mut after_login = || {
                    if asks_early && let Some(version) = metadata_version {
                        queued = self.queue_metadata(&connection, version).ok();
                    }
                };
                let session = Box::pin(Session::open(&connection, sasl, timeout, &mut after_login)).await?;
                connection.keep_alive(session);
                if is_monitor {
                    // A node only reports its status after the login.
                    status = connection.negotiate(timeout, true).await?;
                }
            }
            None if purpose == Purpose::Requests => {}
            None => login::check_not_required(&connection, timeout).await?,
        }
        let cluster_id = match (queued, metadata_version) {
            (Some(queued), _) => read_cluster_id(queued).await?,
            (None, Some(version)) if asks_cluster_id => {
                read_cluster_id(self.queue_metadata(&connection, version)?).await?
            }
            (None, _) => None,
        };
        let may_be_local = local_ip.is_some() && self.config.security.is_plaintext();
        Ok(Opened { connection, status, cluster_id, local_ip, may_be_local })
    }

    fn queue_metadata(&self, connection: &Connection, version: i16) -> Result<QueuedMetadata, ClientError> {
        let request = Scope::Topics(BTreeSet::new()).request(version, false);
        Ok(Box::pin(connection.submit(&request, version, self.config.request_timeout())?))
    }

    /// Secures a connection to another node of the same cluster, without a version handshake. Also returns its
    /// certificates.
    pub(crate) async fn open_link(
        &self,
        socket: net::Connection,
        host: &str,
        port: u16,
    ) -> Result<(Connection, Option<Chain>), ClientError> {
        let address = Address::Tcp { host: host.to_owned(), port };
        let (streams, chain) = self.secure(socket, &address, (host, port)).await?;
        let mut connection = self.start(&address, streams);
        if let Some(sasl) = &self.security.sasl {
            let session =
                Box::pin(Session::between_nodes(&connection, sasl, self.config.request_timeout())).await?;
            connection.keep_alive(session);
        }
        Ok((connection, chain))
    }

    pub(super) fn start(&self, address: &Address, streams: FrameStreams) -> Connection {
        Connection::start(&self.env, &self.config, address.to_string(), streams, &self.closed)
    }

    /// Returns the streams of a new connection, and the address of the peer if it is on this machine.
    async fn streams(&self, address: &Address) -> Result<(FrameStreams, Option<IpAddr>), ClientError> {
        let unreachable = |error| unreachable(address, &error);
        match (address, &self.memory) {
            (Address::Memory(id), Some(network)) => {
                let connection = network.connect(*id).await.map_err(unreachable)?;
                let streams =
                    over_memory(connection, self.config.headwater_receive_bytes_max, self.recycler.clone());
                Ok((streams, None))
            }
            (Address::Memory(_), None) => Err(unreachable(io::ErrorKind::Unsupported.into())),
            (Address::Tcp { host, port }, _) => {
                let connection = self.socket(host, *port).await.map_err(unreachable)?;
                let local_ip = ip_on_this_machine(&connection);
                let (streams, _) = self.secure(connection, address, (host, *port)).await?;
                Ok((streams, local_ip))
            }
        }
    }

    /// Connects to an address, or to the one that `headwater.address.map` has for it. Nothing else uses that map, so
    /// TLS, logins and messages have the advertised name.
    pub(super) async fn socket(&self, host: &str, port: u16) -> io::Result<net::Connection> {
        let Some((host, port)) = self.config.headwater_address_map.get(host, port) else {
            return self.env.connect(host, port).await;
        };
        let explained = |error: io::Error| {
            io::Error::new(error.kind(), format!("`headwater.address.map` leads to {host}:{port}: {error}"))
        };
        self.env.connect(host, port).await.map_err(explained)
    }

    /// Performs the TLS handshake, if one is configured. Also returns the certificates of the server.
    async fn secure(
        &self,
        socket: net::Connection,
        address: &Address,
        to: (&str, u16),
    ) -> Result<(FrameStreams, Option<Chain>), ClientError> {
        match (&self.security.tls, socket) {
            (None, socket) => Ok((self.unencrypted(socket), None)),
            (Some(tls), net::Connection::Tcp(stream)) => {
                Box::pin(self.encrypted(tls, stream, address, to)).await
            }
            (Some(_), net::Connection::Memory(_)) => {
                Err(unreachable(address, &io::ErrorKind::Unsupported.into()))
            }
        }
    }

    fn unencrypted(&self, connection: net::Connection) -> FrameStreams {
        match connection {
            net::Connection::Tcp(stream) => {
                over_tcp(stream, self.config.headwater_receive_bytes_max, self.recycler.clone())
            }
            net::Connection::Memory(connection) => {
                over_memory(connection, self.config.headwater_receive_bytes_max, self.recycler.clone())
            }
        }
    }

    async fn encrypted(
        &self,
        tls: &Tls,
        stream: net::TcpStream,
        address: &Address,
        (host, port): (&str, u16),
    ) -> Result<(FrameStreams, Option<Chain>), ClientError> {
        let error = match tls.connect(host, stream).await {
            Ok(stream) => {
                let chain = Chain::of_server(&stream);
                let streams =
                    over_tls(stream, self.config.headwater_receive_bytes_max, self.recycler.clone());
                return Ok((streams, chain));
            }
            Err(error) => error,
        };
        if let Some(explained) = self.explain(address, &error) {
            return Err(explained);
        }
        // Probe whether the port works without TLS. This is safe: only the version handshake is sent, which has no
        // secrets.
        if let Ok(plain) = self.socket(host, port).await
            && self
                .start(address, self.unencrypted(plain))
                .negotiate(self.config.request_timeout(), false)
                .await
                .is_ok()
        {
            let reason = "this port does not use TLS"
                .with_hint("choose another port, or set `security.protocol` to PLAINTEXT or SASL_PLAINTEXT");
            return Err(mismatch(address, reason));
        }
        Err(ClientError::Unreachable {
            node: address.to_string(),
            reason: format!("the TLS handshake failed: {error}"),
        })
    }

    /// Returns the error to report if `error`, at the start of a connection, would recur in each attempt.
    fn explain(&self, address: &Address, error: &io::Error) -> Option<ClientError> {
        let reason = match &self.security.tls {
            Some(tls) => tls.explain(error)?,
            None => error.get_ref()?.downcast_ref::<SpeaksTls>()?.explain(),
        };
        Some(mismatch(address, reason))
    }
}

async fn read_cluster_id(queued: QueuedMetadata) -> Result<Option<String>, ClientError> {
    let response = queued.await?;
    ClientError::check(response.error_code, || "metadata".to_owned())?;
    Ok(response.cluster_id.as_deref().filter(|id| !id.is_empty()).map(str::to_owned))
}

fn unreachable(address: &Address, error: &io::Error) -> ClientError {
    ClientError::Unreachable { node: address.to_string(), reason: error.to_string() }
}

fn mismatch(address: &Address, reason: Explanation) -> ClientError {
    ClientError::Authentication { node: address.to_string(), reason, code: None }
}

pub(super) fn over_memory(
    connection: MemoryConnection,
    bytes_max: usize,
    recycler: Recycler,
) -> FrameStreams {
    let (sender, receiver) = connection.split();
    (FrameWriter::Memory(sender), FrameReader::Memory(receiver, bytes_max, recycler))
}

/// Returns the address of the peer if both ends of the stream have it. A local socket offered by another machine must be
/// ignored: its name would refer to a socket on this machine.
fn ip_on_this_machine(connection: &net::Connection) -> Option<IpAddr> {
    let net::Connection::Tcp(stream) = connection else { return None };
    let local = stream.local_addr().ok()?.ip();
    let peer = stream.peer_addr().ok()?.ip();
    (local == peer).then_some(peer)
}
