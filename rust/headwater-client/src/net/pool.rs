//! The connections of one client: opened when first needed, one per node and lane, reopened with backoff.
//! They all lead to one cluster; see [`own_cluster`].

mod own_cluster;
mod reach;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use headwater_env::Env;
use headwater_env::net::connect_local;
use headwater_env::sync::{Mutex, MutexGuard};
use headwater_macros::boxed;
use headwater_protocol::ErrorCode;
use headwater_protocol::local_response::LOCAL_NAME_PREFIX;
use headwater_protocol::messages::api_versions::NodeStatus;
use headwater_record::Recycler;
use headwater_security::ClientSecurity;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use self::own_cluster::Member;
use self::reach::Reach;
use super::connection::Connection;
use super::connector::{Connector, Opened, Purpose};
use super::transport::over_local;
use super::{Bootstrap, split_address};
use crate::backoff::Backoff;
use crate::config::{ClientConfig, ConfigError};
use crate::error::ClientError;
use crate::metadata::Node;

/// At this many slots, those without an open connection are removed.
const SLOTS_MAX: usize = 4096;
/// Bytes of free receive buffers that a client keeps for reuse.
const FREE_BYTES_MAX: usize = 8 << 20;

/// Timeout for connecting to a broker's local socket, after TCP has succeeded.
const LOCAL_SETUP_MAX: Duration = Duration::from_secs(1);
/// How long to use TCP after a local socket failed or sent invalid data.
const LOCAL_PAUSE: Duration = Duration::from_secs(60);

/// A class of requests that has its own connection to each broker. Responses arrive in order, so a long poll would
/// delay all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// All other requests.
    General,
    /// Long polls.
    Fetch,
    /// Joins and heartbeats of a group.
    Group,
}

/// The peer of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    /// A bootstrap server, by its index in the list.
    Seed(usize),
    /// A broker, by node id.
    Node(i32),
}

/// The address of a target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Address {
    Tcp { host: String, port: u16 },
    Memory(i32),
}

impl std::fmt::Display for Address {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Tcp { host, port } => write!(formatter, "{host}:{port}"),
            Self::Memory(id) => write!(formatter, "broker {id} (in this process)"),
        }
    }
}

pub(crate) struct Pool {
    connector: Connector,
    /// Empty for brokers in this process.
    bootstrap: Vec<Address>,
    /// The bootstrap server whose cluster this client uses; `None` until one has answered. Locked before `slots`.
    own_cluster: Mutex<Option<Member>>,
    slots: Mutex<BTreeMap<(Target, Lane), Arc<Slot>>>,
    /// Which addresses have ever accepted a connection.
    reach: Mutex<BTreeMap<Address, Reach>>,
    /// How many connections have replaced an earlier one.
    pub(crate) reconnects: AtomicU64,
}

struct Slot {
    /// Held while connecting: one attempt serves all waiting callers.
    connecting: tokio::sync::Mutex<Attempts>,
    current: Mutex<Option<(Address, Arc<Connection>)>>,
}

struct Attempts {
    backoff: Backoff,
    not_before: Option<Instant>,
    local_not_before: Option<Instant>,
    purpose: Purpose,
}

impl Slot {
    fn current(&self) -> MutexGuard<'_, Option<(Address, Arc<Connection>)>> {
        self.current.lock()
    }

    /// Returns the connection to `address`, if it is open and none of its requests has timed out.
    fn open(&self, address: &Address) -> Option<Arc<Connection>> {
        let current = self.current();
        let (_, connection) = current.as_ref().filter(|(own, _)| own == address)?;
        connection.close_if_overdue();
        connection.is_open().then(|| Arc::clone(connection))
    }
}

impl Pool {
    pub(crate) fn new(
        env: Env,
        config: ClientConfig,
        bootstrap: &Bootstrap,
        closed: CancellationToken,
    ) -> Result<Self, ConfigError> {
        let first_server = bootstrap.servers().and_then(|servers| split_address(servers.first()?));
        let (host, _) = first_server.unwrap_or_default();
        let security = ClientSecurity::for_cluster(&env, &config.security, &host)?;
        bootstrap.check_security(&security)?;
        let recycler = Recycler::new(FREE_BYTES_MAX);
        let (memory, own_cluster) = match bootstrap {
            Bootstrap::Servers(_) => (None, None),
            Bootstrap::Memory(network) => (Some(network.clone()), None),
            Bootstrap::Known(known) => (None, Some(known.own.clone())),
        };
        let servers = bootstrap.servers().into_iter().flatten().filter_map(|server| split_address(server));
        Ok(Self {
            connector: Connector { env, config, security, memory, recycler, closed },
            bootstrap: servers.map(|(host, port)| Address::Tcp { host, port }).collect(),
            own_cluster: Mutex::new(own_cluster),
            slots: Mutex::default(),
            reach: Mutex::default(),
            reconnects: AtomicU64::new(0),
        })
    }

    /// Returns the addresses of the bootstrap servers.
    pub(crate) fn bootstrap(&self) -> &[Address] {
        &self.bootstrap
    }

    /// Returns a sentence for each security setting that has no effect.
    pub(crate) fn warnings(&self) -> &[String] {
        &self.connector.security.warnings
    }

    /// See [`Client::fetch_token`](crate::Client::fetch_token).
    pub(crate) async fn fetch_token(&self) -> Result<(), ClientError> {
        let (Some(sasl), Some(server)) = (&self.connector.security.sasl, self.bootstrap.first()) else {
            return Ok(());
        };
        let code = ErrorCode::SaslAuthenticationFailed;
        sasl.prepare().await.map_err(|error| super::login::failure(&server.to_string(), code, error))
    }

    fn slots(&self) -> MutexGuard<'_, BTreeMap<(Target, Lane), Arc<Slot>>> {
        self.slots.lock()
    }

    fn slot(&self, target: Target, lane: Lane) -> Arc<Slot> {
        let mut slots = self.slots();
        if slots.len() >= SLOTS_MAX {
            slots.retain(|_, slot| {
                slot.current().as_ref().is_some_and(|(_, connection)| connection.is_open())
            });
        }
        Arc::clone(slots.entry((target, lane)).or_insert_with(|| {
            let config = &self.connector.config;
            let backoff = Backoff::new(config.reconnect_backoff_ms, config.reconnect_backoff_max_ms);
            Arc::new(Slot {
                connecting: tokio::sync::Mutex::new(Attempts {
                    backoff,
                    not_before: None,
                    local_not_before: None,
                    purpose: Purpose::Requests,
                }),
                current: Mutex::new(None),
            })
        }))
    }

    /// Returns the open connection, if there is one.
    pub(crate) fn existing(&self, target: Target, lane: Lane, address: &Address) -> Option<Arc<Connection>> {
        self.slots().get(&(target, lane))?.open(address)
    }

    /// Returns an open connection. Connects if necessary, after the backoff of earlier failures.
    pub(crate) async fn get(
        &self,
        target: Target,
        lane: Lane,
        address: &Address,
    ) -> Result<Arc<Connection>, ClientError> {
        let slot = self.slot(target, lane);
        if let Some(connection) = slot.open(address) {
            return Ok(connection);
        }
        let mut attempts = slot.connecting.lock().await;
        if let Some(connection) = slot.open(address) {
            return Ok(connection);
        }
        if let Some(at) = attempts.not_before {
            tokio::time::sleep_until(at).await;
        }
        let Connector { env, config, closed, .. } = &self.connector;
        if closed.is_cancelled() {
            return Err(ClientError::Closed);
        }
        if slot.current().as_ref().is_some_and(|(_, former)| former.received_invalid_data()) {
            attempts.local_not_before = Some(env.now() + LOCAL_PAUSE);
        }
        let outcome = self.reconnect(&slot, &mut attempts, lane, address).await;
        let pause = match &outcome {
            Ok(_) => {
                attempts.backoff.reset();
                attempts.purpose = Purpose::Requests;
                // Also limits reconnects to a broker that accepts connections and closes them immediately.
                Duration::from_millis(config.reconnect_backoff_ms)
            }
            Err(error) => {
                if matches!(error, ClientError::Disconnected { .. }) {
                    attempts.purpose = Purpose::AfterHangup;
                }
                attempts.backoff.next(env)
            }
        };
        attempts.not_before = Some(env.now() + pause);
        outcome
    }

    /// Opens a connection, and stores it in `slot` if it leads to this client's cluster.
    #[boxed]
    async fn reconnect(
        &self,
        slot: &Slot,
        attempts: &mut Attempts,
        lane: Lane,
        address: &Address,
    ) -> Result<Arc<Connection>, ClientError> {
        let Connector { env, config, .. } = &self.connector;
        let Opened { mut connection, cluster_id, local_ip, may_be_local, .. } =
            self.connect(address, attempts.purpose).await?;
        self.set_reached(address);
        let broker = Member { address: address.clone(), local_ip, cluster_id };
        self.check_cluster(&broker).await?;
        let may_be_local = may_be_local && lane == Lane::Fetch && config.headwater_local_reads;
        if may_be_local && attempts.local_not_before.is_none_or(|at| at <= env.now()) {
            match self.open_local(&connection, address).await {
                Some(local) => connection = local,
                None => attempts.local_not_before = Some(env.now() + LOCAL_PAUSE),
            }
        }
        // The client may have moved to another cluster since the check.
        let _own_cluster = self.lock_cluster_of(&broker)?;
        let connection = Arc::new(connection);
        let earlier = slot.current().replace((address.clone(), Arc::clone(&connection)));
        if earlier.is_some() {
            self.reconnects.fetch_add(1, Ordering::Relaxed);
        }
        Ok(connection)
    }

    #[boxed]
    async fn connect(&self, address: &Address, purpose: Purpose) -> Result<Opened, ClientError> {
        let limit = Duration::from_millis(self.connector.config.socket_connection_setup_timeout_ms);
        let too_slow = |_| {
            let reason = format!("no connection within {limit:?}");
            Err(ClientError::Unreachable { node: address.to_string(), reason })
        };
        tokio::select! {
            biased;
            () = self.connector.closed.cancelled() => Err(ClientError::Closed),
            outcome = tokio::time::timeout(limit, self.connector.open(address, purpose)) => outcome.unwrap_or_else(too_slow),
        }
    }

    /// Opens a connection that the pool does not keep, without a timeout; see [`Connection::negotiate`].
    pub(crate) async fn connect_as_monitor(
        &self,
        address: &Address,
    ) -> Result<(Connection, Option<NodeStatus>), ClientError> {
        let Opened { connection, status, .. } = self.connector.open(address, Purpose::Monitor).await?;
        Ok((connection, status))
    }

    /// Connects to the same broker through its local socket, if it offers one. On any error the caller keeps using TCP.
    ///
    /// The name of the socket has 128 random bits, so it leads to no other broker, even if it came through a tunnel.
    async fn open_local(&self, connection: &Connection, address: &Address) -> Option<Connection> {
        let name = connection.local_name().filter(|name| name.starts_with(LOCAL_NAME_PREFIX))?;
        let Connector { config, recycler, closed, .. } = &self.connector;
        let opening = async {
            let stream = connect_local(name).map_err(|error| error.to_string())?;
            let streams = over_local(stream, config.headwater_receive_bytes_max, recycler.clone());
            let mut local = self.connector.start(address, streams);
            local.negotiate(config.request_timeout(), false).await.map_err(|error| error.to_string())?;
            Ok(local)
        };
        let opened = tokio::select! {
            biased;
            () = closed.cancelled() => return None,
            outcome = tokio::time::timeout(LOCAL_SETUP_MAX, opening) =>
                outcome.unwrap_or_else(|_| Err(format!("no answer within {LOCAL_SETUP_MAX:?}"))),
        };
        match opened {
            Ok(local) => Some(local),
            Err(error) => {
                tracing::debug!(node = %address, error, "local socket unusable, reading over TCP");
                None
            }
        }
    }

    /// Closes a connection, if there is one. The next request reconnects without a backoff.
    pub(crate) fn disconnect(&self, target: Target, lane: Lane) {
        let Some(slot) = self.slots().get(&(target, lane)).map(Arc::clone) else { return };
        if let Some((_, connection)) = slot.current().take() {
            connection.close("closed locally");
        }
        if let Ok(mut attempts) = slot.connecting.try_lock() {
            attempts.not_before = None;
        }
    }

    /// Closes the connections with late responses to brokers that are not in `members`, the brokers of the cluster.
    /// Their partitions and groups have moved to other brokers.
    pub(crate) fn close_late(&self, members: &BTreeMap<i32, Node>) {
        for ((target, _), slot) in self.slots().iter() {
            let has_left = matches!(target, Target::Node(id) if !members.contains_key(id));
            if has_left
                && let Some((_, connection)) = slot.current().as_ref()
                && connection.is_late()
            {
                connection.close("the broker has left the cluster");
            }
        }
    }

    /// Drops all connections. Those in use close when their last user drops them, or when the client is cancelled.
    pub(crate) fn clear(&self) {
        self.slots().clear();
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use bytes::{Bytes, BytesMut};
    use headwater_env::Env;
    use headwater_env::net::{listen, listen_local};
    use headwater_protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
    use headwater_protocol::messages::metadata::MetadataResponse;
    use headwater_protocol::{ApiKey, RequestHeader, Str, frame};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Answers the version handshake (`in_parts`: in the format of local sockets) and returns the stream.
    async fn shake_hands<S>(mut stream: S, offer: Option<&str>, in_parts: bool) -> S
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
    {
        let mut received = BytesMut::new();
        let request: Bytes = loop {
            if let Some(request) = frame::split_frame(&mut received, 1 << 20).unwrap() {
                break request;
            }
            assert!(stream.read_buf(&mut received).await.unwrap() > 0, "a whole request");
        };
        let (header, _): (RequestHeader, ApiVersionsRequest) = frame::decode_request(request).unwrap();
        let answer =
            ApiVersionsResponse { local_name: offer.map(Str::from), ..ApiVersionsResponse::default() };
        let version = header.api_version;
        let id = header.correlation_id;
        let body = frame::encode_response(&answer, ApiKey::ApiVersions, version, id).unwrap().into_bytes();
        let length = u32::try_from(body.len()).unwrap().to_be_bytes();
        let part = if in_parts { [&[0], &length[..]].concat() } else { Vec::new() };
        stream.write_all(&[&length[..], &part, &body].concat()).await.unwrap();
        if !in_parts {
            // The next request asks for the cluster id.
            let body = frame::encode_response(&MetadataResponse::default(), ApiKey::Metadata, 4, id + 1);
            let body = body.unwrap().into_bytes();
            let length = u32::try_from(body.len()).unwrap().to_be_bytes();
            stream.write_all(&[&length[..], &body].concat()).await.unwrap();
        }
        stream
    }

    fn pool(config: ClientConfig) -> Pool {
        Pool::new(Env::real(), config, &Bootstrap::Servers(Vec::new()), CancellationToken::new()).unwrap()
    }

    #[tokio::test]
    async fn fetches_use_the_local_socket_and_fall_back_to_tcp_after_invalid_data() {
        let name = format!("headwater-test-{}-pool", std::process::id());
        let local = listen_local(&name).unwrap();
        let tcp = listen("127.0.0.1:0").await.unwrap();
        let address = Address::Tcp { host: "127.0.0.1".into(), port: tcp.local_addr().unwrap().port() };
        let config = ClientConfig { reconnect_backoff_ms: 0, ..ClientConfig::default() };
        let pool = pool(config);
        let serve_tcp = async || shake_hands(tcp.accept().await.unwrap().0, Some(&name), false).await;
        let serve_local = async || shake_hands(local.accept().await.unwrap(), None, true).await;

        // Only fetches use the local socket.
        let general = pool.get(Target::Node(1), Lane::General, &address);
        let (general, _tcp_1) = tokio::join!(general, serve_tcp());
        general.unwrap();

        let (fetching, _tcp_2, mut near) =
            tokio::join!(pool.get(Target::Node(1), Lane::Fetch, &address), serve_tcp(), serve_local());
        let fetching = fetching.unwrap();
        assert!(fetching.is_open());
        near.write_all(&[0, 0, 0, 1, 99, 0, 0, 0, 1]).await.unwrap();
        while fetching.is_open() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }

        // Only TCP is served here: an attempt to use the local socket would get no response.
        let again = pool.get(Target::Node(1), Lane::Fetch, &address);
        let (again, tcp_3) = tokio::join!(again, serve_tcp());
        let again = again.unwrap();
        assert!(again.is_open() && !again.received_invalid_data());
        drop(tcp_3);
        while again.is_open() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }

        // After the pause, the local socket is tried again.
        let slot = pool.slot(Target::Node(1), Lane::Fetch);
        slot.connecting.lock().await.local_not_before = Some(pool.connector.env.now());
        let (third, _tcp_4, _near) =
            tokio::join!(pool.get(Target::Node(1), Lane::Fetch, &address), serve_tcp(), serve_local());
        assert!(third.unwrap().is_open());
    }

    #[tokio::test]
    async fn a_missing_or_silent_local_socket_falls_back_to_tcp() {
        let name = format!("headwater-test-{}-silent", std::process::id());
        let tcp = listen("127.0.0.1:0").await.unwrap();
        let address = Address::Tcp { host: "127.0.0.1".into(), port: tcp.local_addr().unwrap().port() };
        // Shorter than the timeout of the local socket, which must not count against the TCP connection.
        let config = ClientConfig { socket_connection_setup_timeout_ms: 200, ..ClientConfig::default() };
        let pool = || pool(config.clone());
        let serve_tcp = async || shake_hands(tcp.accept().await.unwrap().0, Some(&name), false).await;

        let missing = pool();
        let (connection, _tcp) =
            tokio::join!(missing.get(Target::Node(1), Lane::Fetch, &address), serve_tcp());
        assert!(connection.unwrap().is_open());

        let _listening = listen_local(&name).unwrap();
        let silent = pool();
        let (connection, _tcp) =
            tokio::join!(silent.get(Target::Node(1), Lane::Fetch, &address), serve_tcp());
        assert!(connection.unwrap().is_open());
    }
}
