//! The context of a request: its header, its connection, and its order among the requests of that connection.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use headwater_access::{Access, Grants, Operation, Quota, QuotaKind, ResourceKind};
use headwater_env::sync::Mutex;
use headwater_protocol::{ApiKey, Str};
use headwater_record::Uuid;
use headwater_security::budget::user_at;
use headwater_security::{Audit, Certificates};

use super::rejected::RejectedBatches;
use crate::budgets::Usage;
use crate::security::Security;
use crate::security::identity::{ANONYMOUS, Identity};
use crate::security::session::Session;

/// The origin of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum PeerAddress {
    /// A TCP peer.
    Tcp(SocketAddr),
    /// A process on the same machine, over a local socket.
    Local,
    /// A client in the same process.
    Memory,
}

impl PeerAddress {
    /// Returns the IP address of a TCP peer.
    pub(crate) fn ip(self) -> Option<IpAddr> {
        match self {
            PeerAddress::Tcp(address) => Some(address.ip()),
            PeerAddress::Local | PeerAddress::Memory => None,
        }
    }
}

impl fmt::Display for PeerAddress {
    /// Formats the address as Kafka does for client hosts: `/127.0.0.1`, without the port.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PeerAddress::Tcp(address) => write!(f, "/{}", address.ip()),
            PeerAddress::Local => f.write_str("/local"),
            PeerAddress::Memory => f.write_str("/in-memory"),
        }
    }
}

/// The properties of a connection, shared by all its requests.
pub(crate) struct ConnectionContext {
    /// Who the client is, once it has authenticated.
    pub(crate) identity: OnceLock<Identity>,
    /// The budgets that the connection uses. Set once its first request has shown whether it comes from a node.
    pub(crate) usage: OnceLock<Usage>,
    /// The operations on topics that the client has requested and that were allowed.
    pub(crate) grants: Mutex<Grants>,
    /// `None` if the listener has no SASL.
    pub(crate) session: Option<Session>,
    /// `None` if the listener has no TLS.
    pub(crate) tls: Option<Arc<Certificates>>,
    /// The limits of the node's audit log.
    pub(crate) audit: Arc<Audit>,
    /// Whether the node has ACLs, and the client is in another process.
    pub(crate) has_authorizer: bool,
    /// The name of the listener that accepted the connection, `PLAINTEXT` by default.
    pub(crate) listener: Arc<str>,
    /// Whether the listener serves the requests of other nodes.
    pub(crate) is_between_nodes: bool,
    /// The address of the client.
    pub(crate) peer: PeerAddress,
    /// The local address that the client connected to; `None` for local sockets and memory.
    pub(crate) local: Option<IpAddr>,
    /// The node id and incarnation of the client, once a request has shown that it is another node.
    pub(crate) peer_node: OnceLock<(i32, Uuid)>,
    /// Whether the client is based on librdkafka, once it has named its software.
    pub(crate) is_librdkafka: OnceLock<bool>,
    /// Whether the client is Headwater's own, once it has named its software.
    pub(crate) is_headwater: OnceLock<bool>,
    /// Whether the client has asked for the status of this node.
    pub(crate) is_monitor: AtomicBool,
    /// Replaces `connections.max.idle.ms` while it is set.
    pub(crate) idle_max: Mutex<Option<Duration>>,
    /// Whether the last response to a fetch had a throttle time.
    pub(crate) was_fetch_throttled: AtomicBool,
    /// The batches that idempotent producers must send again.
    pub(crate) rejected_batches: Mutex<RejectedBatches>,
}

impl ConnectionContext {
    /// Returns the context of a new connection that needs no login and does not come from a node.
    pub(crate) fn new(security: &Security, listener: Arc<str>, peer: PeerAddress) -> Self {
        ConnectionContext {
            identity: OnceLock::new(),
            usage: OnceLock::new(),
            grants: Mutex::default(),
            session: None,
            tls: None,
            audit: security.audit.clone(),
            has_authorizer: security.authorizer.is_enabled && peer != PeerAddress::Memory,
            listener,
            is_between_nodes: false,
            peer,
            local: None,
            peer_node: OnceLock::new(),
            is_librdkafka: OnceLock::new(),
            is_headwater: OnceLock::new(),
            is_monitor: AtomicBool::new(false),
            idle_max: Mutex::default(),
            was_fetch_throttled: AtomicBool::new(false),
            rejected_batches: Mutex::default(),
        }
    }

    /// Returns the principal of the client; empty before it has authenticated.
    pub(crate) fn principal(&self) -> &str {
        self.identity.get().map_or("", |identity| &identity.principal)
    }

    /// Returns the user of a client that has a login or a certificate.
    pub(crate) fn named_user(&self) -> Option<&str> {
        self.identity.get().map(Identity::user).filter(|user| *user != ANONYMOUS)
    }

    /// Returns the name under which the client shares budgets: its principal, or without a login its address.
    pub(crate) fn user_name(&self) -> String {
        match self.named_user() {
            Some(_) => self.principal().to_owned(),
            None => self.peer.ip().map_or_else(|| self.peer.to_string(), user_at),
        }
    }

    /// Returns the user of the connection, and what the connection holds.
    pub(crate) fn usage(&self) -> &Usage {
        self.usage.get().expect("set before the first request starts")
    }

    /// Makes the connection close as soon as its responses are sent, if a login has failed.
    pub(crate) fn close_if_login_failed(&self) {
        if self.session.as_ref().is_some_and(Session::has_failed) {
            *self.idle_max.lock() = Some(Duration::ZERO);
        }
    }

    /// Records that the client is a node of the cluster.
    pub(crate) fn set_peer_node(&self, node_id: i32, incarnation: Uuid) {
        self.peer_node.get_or_init(|| (node_id, incarnation));
    }

    /// Returns whether a request has shown that the client is a node of the cluster.
    pub(crate) fn is_from_node(&self) -> bool {
        self.peer_node.get().is_some()
    }

    /// Records the name and version of the client's software. Bindings of librdkafka mention it in one of them,
    /// except some of Confluent's own.
    pub(crate) fn set_software(&self, name: &str, version: &str) {
        let is_based_on_it = |text: &str| text.contains("rdkafka") || text.starts_with("confluent-kafka");
        self.is_librdkafka.get_or_init(|| is_based_on_it(name) || is_based_on_it(version));
    }

    /// Returns whether the client has named software that is based on librdkafka.
    pub(crate) fn is_from_librdkafka(&self) -> bool {
        self.is_librdkafka.get() == Some(&true)
    }

    /// Returns whether the client has said that it is Headwater's own.
    pub(crate) fn is_from_headwater(&self) -> bool {
        self.is_headwater.get() == Some(&true)
    }

    /// Records that the client is a monitor, such as `headwater cluster status`.
    pub(crate) fn set_monitor(&self) {
        self.is_monitor.store(true, Ordering::Relaxed);
    }

    /// Returns whether the client is a monitor. It needs the view of this node at once, even an outdated one, so it is
    /// exempt from the delays and disconnections that send other clients to the right broker.
    pub(crate) fn is_from_monitor(&self) -> bool {
        self.is_monitor.load(Ordering::Relaxed)
    }

    /// Returns whether this is a TCP connection from this machine: both ends then have the same address.
    pub(crate) fn is_from_this_machine(&self) -> bool {
        matches!(self.peer, PeerAddress::Tcp(peer) if self.local == Some(peer.ip()))
    }
}

/// The header of a request and the connection that it arrived on.
pub(crate) struct RequestContext {
    /// The connection.
    pub(crate) connection: Arc<ConnectionContext>,
    /// The requested API.
    pub(crate) api_key: ApiKey,
    /// The version of request and response, within the range that the broker advertises.
    pub(crate) api_version: i16,
    /// Copied into the response header.
    pub(crate) correlation_id: i32,
    /// The client's name for itself. Neither unique nor trustworthy.
    pub(crate) client_id: Option<Str>,
    /// The users, ACLs and quotas when the request arrived.
    pub(crate) access: Arc<Access>,
    /// The operations that the API checks, according to the table of APIs.
    pub(crate) needs: &'static [(Operation, ResourceKind)],
}

impl RequestContext {
    /// Returns the client id, or an empty string if the client sent none.
    pub(crate) fn client_id(&self) -> &str {
        self.client_id.as_deref().unwrap_or("")
    }

    /// Returns the quota of this kind for the client, if it has one.
    pub(crate) fn quota(&self, kind: QuotaKind) -> Option<Quota<'_>> {
        self.access.quotas.of_client(kind, self.connection.identity.get()?.user(), self.client_id())
    }
}

/// Decides whether a connection may start its next request. All requests of the connection share it.
///
/// By default, the next request starts as soon as a handler first waits, so a handler must do all order-dependent work
/// before that. A handler that has to wait before this work is done takes a [`Hold`]. A hold never pauses requests that
/// have already started, so it is safe to wait for something that one of them has.
#[derive(Debug, Clone, Default)]
pub(crate) struct Order {
    /// The number of holds on all requests.
    all: Arc<AtomicUsize>,
    /// The number of holds on all requests except Produce.
    readers: Arc<AtomicUsize>,
    /// Whether a request has exceeded a quota. No other starts until all replies are ready, which mutes the connection.
    pub(crate) is_throttled: Arc<AtomicBool>,
}

/// Prevents requests of the connection from starting until it is dropped. It must be dropped on the connection's task,
/// because nothing is woken.
#[derive(Debug)]
pub(crate) struct Hold<'a>(&'a AtomicUsize);

impl Order {
    /// Prevents the next request from starting.
    pub(crate) fn hold(&self) -> Hold<'_> {
        Hold::new(&self.all)
    }

    /// Returns whether the next request must wait.
    pub(crate) fn is_held(&self) -> bool {
        self.all.load(Ordering::Relaxed) > 0
    }

    /// Prevents requests that may read records from starting. Used for writes with acks=0: they have no response, so
    /// the client cannot know when its records become readable.
    pub(crate) fn hold_readers(&self) -> Hold<'_> {
        Hold::new(&self.readers)
    }

    /// Returns whether only Produce requests may start.
    pub(crate) fn holds_readers(&self) -> bool {
        self.readers.load(Ordering::Relaxed) > 0
    }
}

impl<'a> Hold<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Hold(count)
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
