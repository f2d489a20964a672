//! The network between the machines of a scenario.
//!
//! ```text
//! machine A ── MemoryConnection ──► relay: latency, cut links, power failures ──► MemoryConnection ── machine B
//! ```
//!
//! As with TCP, a connection never loses, duplicates or reorders data. It can be slow, stall or end, depending on the
//! seed. Deliberately absent: host names, lost packets, and connections that time out while a link is cut.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::relay::{End, Observers, Relay, Route, Traffic};
use crate::net::{Addresses, Hangup, MemoryConnection, PENDING_CONNECTIONS_MAX};
use crate::sync::{Mutex, MutexGuard};

/// Timeout of a connection attempt. Linux gives up after six retries, which take about this long.
pub const CONNECT_TIME_MAX: Duration = Duration::from_secs(127);

/// Unread bytes that the network buffers at each end of a connection, per direction, before the sender waits.
const SOCKET_BYTES_MAX: usize = 256 * 1024;

/// The largest packet of IP.
const PACKET_BYTES_MAX: usize = 65_535;

/// The range from which the system chooses ports.
const DYNAMIC_PORTS: std::ops::Range<u16> = 49_152..65_535;

/// Latencies in microseconds. tokio's clock rounds them up to whole milliseconds.
const USUAL_MICROS: std::ops::Range<u64> = 50..2_000;
const BURST_MICROS: std::ops::Range<u64> = 5_000..80_000;
const BURST_PERMILLE: u32 = 5;

/// The network of a scenario, with functions to cut and restore links. Clones refer to the same network.
#[derive(Debug, Clone)]
pub struct SimNetwork(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    handle: Handle,
    state: Mutex<State>,
    /// Notified when a link or a machine becomes available again.
    opened: Notify,
    observers: Observers,
}

#[derive(Debug)]
pub(super) struct State {
    random: SmallRng,
    hosts: BTreeMap<IpAddr, Host>,
    /// Directions (from, to) in which nothing is transferred.
    cut: BTreeSet<(IpAddr, IpAddr)>,
    /// Pairs (client, server) whose connections transfer nothing.
    blocked: BTreeSet<(IpAddr, IpAddr)>,
    /// Directions (from, to) in which a connection stalls at its first frame above this size.
    narrow: BTreeMap<(IpAddr, IpAddr), usize>,
    /// The bytes per second that a machine with a slow link sends, and until when that link is busy.
    uplinks: BTreeMap<IpAddr, (u32, Option<Instant>)>,
    /// The additional latency of the machines with a slow link.
    delays: BTreeMap<IpAddr, Duration>,
    connections: BTreeMap<u64, Wire>,
    next_connection: u64,
    packets: u64,
}

#[derive(Debug)]
struct Host {
    has_power: bool,
    listeners: BTreeMap<u16, Listening>,
    next_port: u16,
}

#[derive(Debug)]
struct Listening {
    /// Distinguishes a listener from its successor on the same port.
    id: Arc<()>,
    backlog: mpsc::Sender<MemoryConnection>,
}

/// An open connection, as the network sees it.
#[derive(Debug)]
struct Wire {
    ends: [(IpAddr, Hangup); 2],
    /// Notifies the relay which end has lost power.
    lost: Option<oneshot::Sender<usize>>,
}

/// Accepts the connections to one port of a simulated machine. Dropping it frees the port.
#[derive(Debug)]
pub struct SimListener {
    network: SimNetwork,
    address: SocketAddr,
    id: Arc<()>,
    backlog: tokio::sync::Mutex<mpsc::Receiver<MemoryConnection>>,
}

impl SimNetwork {
    pub(super) fn new(handle: Handle, seed: u64) -> Self {
        let state = State {
            random: SmallRng::seed_from_u64(seed),
            hosts: BTreeMap::new(),
            cut: BTreeSet::new(),
            blocked: BTreeSet::new(),
            narrow: BTreeMap::new(),
            uplinks: BTreeMap::new(),
            delays: BTreeMap::new(),
            connections: BTreeMap::new(),
            next_connection: 0,
            packets: 0,
        };
        let observers = Observers::default();
        Self(Arc::new(Shared { handle, state: Mutex::new(state), opened: Notify::new(), observers }))
    }

    /// Calls `observer` for the traffic of all connections from now on.
    pub fn observe(&self, observer: impl FnMut(Route, &mut Traffic<'_>) + Send + 'static) {
        self.0.observers.add(Box::new(observer));
    }

    /// Returns whether both machines have power, and data passes between them in both directions.
    pub fn is_linked(&self, one: IpAddr, other: IpAddr) -> bool {
        let state = self.state();
        state.is_linked(one, other) && state.admits(one, other) && state.admits(other, one)
    }

    /// Cuts the link in one direction. Data from `from` to `to` waits, as with a firewall that drops packets.
    /// New connections between the two machines time out in both directions.
    pub fn cut(&self, from: IpAddr, to: IpAddr) {
        self.state().cut.insert((from, to));
    }

    /// Blocks the connections that `client` opens or has opened to `server`, as a firewall that tracks connections does.
    /// Those that `server` opens still work.
    pub fn block_connections(&self, client: IpAddr, server: IpAddr) {
        self.state().blocked.insert((client, server));
    }

    /// Delays all data to and from a machine, in addition to the usual latency.
    pub fn set_delay(&self, machine: IpAddr, delay: Duration) {
        self.state().delays.insert(machine, delay);
    }

    /// Limits the bytes per second that a machine sends. Its connections take turns.
    pub fn set_bandwidth(&self, machine: IpAddr, bytes_per_second: u32) {
        self.state().uplinks.insert(machine, (bytes_per_second.max(1), None));
    }

    /// Queues a packet on the link of a machine, and returns when it has been sent; `None` without a limit.
    pub(super) fn transmit(&self, machine: IpAddr, bytes: usize, now: Instant) -> Option<Instant> {
        let mut state = self.state();
        let (rate, busy_until) = state.uplinks.get_mut(&machine)?;
        let start = busy_until.map_or(now, |until| until.max(now));
        *busy_until = Some(start + Duration::from_secs(bytes as u64) / *rate);
        *busy_until
    }

    /// Returns the additional latency between two machines.
    pub(super) fn delay(&self, one: IpAddr, other: IpAddr) -> Duration {
        let state = self.state();
        [one, other].iter().filter_map(|machine| state.delays.get(machine)).sum()
    }

    /// Cuts the link in both directions.
    pub fn cut_both(&self, one: IpAddr, other: IpAddr) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Drops the packets from `from` to `to` that are larger than `bytes_max`, as a link with a wrong MTU does. A packet
    /// holds a whole frame, or 64 KiB of it.
    pub fn drop_large_packets(&self, from: IpAddr, to: IpAddr, bytes_max: usize) {
        self.state().narrow.insert((from, to), bytes_max);
    }

    /// Restores the link in both directions. Waiting data is delivered.
    pub fn heal(&self, one: IpAddr, other: IpAddr) {
        self.state().cut.retain(|link| *link != (one, other) && *link != (other, one));
        self.state().blocked.retain(|link| *link != (one, other) && *link != (other, one));
        self.state().narrow.retain(|link, _| *link != (one, other) && *link != (other, one));
        self.0.opened.notify_waiters();
    }

    /// Returns the number of packets so far: one per frame, and a few per connection.
    pub fn packets(&self) -> u64 {
        self.state().packets
    }

    /// Restores all links.
    pub fn heal_all(&self) {
        self.state().cut.clear();
        self.state().blocked.clear();
        self.state().narrow.clear();
        self.0.opened.notify_waiters();
    }

    /// Breaks all connections between two machines. Both ends see a reset, and data in transit is lost.
    pub fn break_connections(&self, one: IpAddr, other: IpAddr) {
        for wire in self.state().connections.values() {
            let [(first, _), (second, _)] = wire.ends;
            if (first, second) == (one, other) || (first, second) == (other, one) {
                for (_, end) in &wire.ends {
                    end.close();
                }
            }
        }
    }

    /// Adds a machine and returns its address.
    pub(super) fn add_machine(&self) -> IpAddr {
        let mut state = self.state();
        let number = u32::try_from(state.hosts.len()).unwrap_or(u32::MAX).saturating_add(1);
        let ip = Ipv4Addr::from(u32::from(Ipv4Addr::new(10, 0, 0, 0)).saturating_add(number)).into();
        let host = Host { has_power: true, listeners: BTreeMap::new(), next_port: DYNAMIC_PORTS.start };
        state.hosts.insert(ip, host);
        ip
    }

    /// Creates a boot id.
    pub(super) fn new_boot_id(&self) -> String {
        format!("{:032x}", self.state().random.random::<u128>())
    }

    /// Closes all ports and connections of a machine, because its process has ended.
    pub(super) fn close_all(&self, ip: IpAddr) {
        let mut state = self.state();
        if let Some(host) = state.hosts.get_mut(&ip) {
            host.listeners.clear();
        }
        for (machine, end) in state.connections.values().flat_map(|wire| &wire.ends) {
            if *machine == ip {
                end.close();
            }
        }
    }

    /// Turns a machine off. Its peers are not notified.
    pub(super) fn power_off(&self, ip: IpAddr) {
        {
            let mut state = self.state();
            if let Some(host) = state.hosts.get_mut(&ip) {
                host.has_power = false;
            }
            for wire in state.connections.values_mut() {
                if let Some(side) = wire.ends.iter().position(|(end, _)| *end == ip)
                    && let Some(lost) = wire.lost.take()
                {
                    // Fails if the relay has already ended.
                    lost.send(side).ok();
                }
            }
        }
        self.close_all(ip);
    }

    /// Turns a machine on.
    pub(super) fn power_on(&self, ip: IpAddr) {
        if let Some(host) = self.state().hosts.get_mut(&ip) {
            host.has_power = true;
        }
        self.0.opened.notify_waiters();
    }

    /// Listens on a port of the machine `ip`.
    pub(super) fn listen(&self, ip: IpAddr, address: &str) -> io::Result<SimListener> {
        let requested: SocketAddr = address.parse().map_err(|_| not_an_address(address))?;
        if requested.ip() != ip && !requested.ip().is_unspecified() {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        let mut state = self.state();
        let host = state.hosts.get_mut(&ip).ok_or(io::ErrorKind::AddrNotAvailable)?;
        let port = if requested.port() == 0 { host.free_port()? } else { requested.port() };
        if host.listeners.contains_key(&port) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let (sender, receiver) = mpsc::channel(PENDING_CONNECTIONS_MAX);
        let id = Arc::new(());
        host.listeners.insert(port, Listening { id: id.clone(), backlog: sender });
        let address = SocketAddr::new(ip, port);
        Ok(SimListener { network: self.clone(), address, id, backlog: tokio::sync::Mutex::new(receiver) })
    }

    /// Connects the machine `from` to a port of any machine, including itself.
    pub(super) async fn connect(&self, from: IpAddr, host: &str, port: u16) -> io::Result<MemoryConnection> {
        let to: IpAddr = host.parse().map_err(|_| not_an_address(host))?;
        if !self.state().hosts.contains_key(&to) {
            return Err(io::ErrorKind::HostUnreachable.into());
        }
        let connecting = self.shake_hands(from, SocketAddr::new(to, port));
        timeout(CONNECT_TIME_MAX, connecting).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    async fn shake_hands(&self, from: IpAddr, to: SocketAddr) -> io::Result<MemoryConnection> {
        loop {
            self.until(|state| state.is_linked(from, to.ip()) && state.admits(from, to.ip())).await;
            sleep(self.latency() + self.latency()).await;
            let backlog = {
                let state = self.state();
                if !state.is_linked(from, to.ip()) {
                    continue;
                }
                let host = state.hosts.get(&to.ip());
                let listening = host.and_then(|host| host.listeners.get(&to.port()));
                listening
                    .map(|listening| listening.backlog.clone())
                    .ok_or(io::ErrorKind::ConnectionRefused)?
            };
            // Waits while the backlog is full. If the listener is closed meanwhile, the next attempt returns the error.
            if let Ok(permit) = backlog.reserve().await {
                let (ours, theirs) = self.open(from, to)?;
                permit.send(theirs);
                return Ok(ours);
            }
        }
    }

    /// Opens a connection and starts its relay.
    fn open(&self, from: IpAddr, to: SocketAddr) -> io::Result<(MemoryConnection, MemoryConnection)> {
        let mut state = self.state();
        let host = state.hosts.get_mut(&from).ok_or(io::ErrorKind::NetworkUnreachable)?;
        let from = SocketAddr::new(from, host.free_port()?);
        let (near, near_end) = MemoryConnection::pair(SOCKET_BYTES_MAX);
        let (far, far_end) = MemoryConnection::pair(SOCKET_BYTES_MAX);
        let id = state.next_connection;
        state.next_connection += 1;
        let (lost, is_lost) = oneshot::channel();
        let ends = [(from.ip(), near.hangup()), (to.ip(), far.hangup())];
        let relay_ends =
            [End::new(from.ip(), near_end, near.hangup()), End::new(to.ip(), far_end, far.hangup())];
        state.connections.insert(id, Wire { ends, lost: Some(lost) });
        self.0.handle.spawn(Relay::new(self.clone(), id, relay_ends, is_lost).run());
        let near_addresses = Addresses { local: from, peer: to };
        let far_addresses = Addresses { local: to, peer: from };
        Ok((near.between(near_addresses), far.between(far_addresses)))
    }

    /// Shows traffic to all observers.
    pub(super) fn report(&self, route: Route, traffic: Traffic<'_>) {
        self.0.observers.report(route, traffic);
    }

    /// Removes a connection that has ended.
    pub(super) fn forget(&self, connection: u64) {
        self.state().connections.remove(&connection);
    }

    /// Waits until `is_reached` returns `true`.
    pub(super) async fn until(&self, mut is_reached: impl FnMut(&State) -> bool) {
        loop {
            // Subscribe before the check, so that no change is missed.
            let opened = self.0.opened.notified();
            if is_reached(&self.state()) {
                return;
            }
            opened.await;
        }
    }

    /// Returns a random latency.
    pub(super) fn latency(&self) -> Duration {
        self.state().packets += 1;
        let random = &mut self.state().random;
        let is_burst = random.random_ratio(BURST_PERMILLE, 1000);
        Duration::from_micros(random.random_range(if is_burst { BURST_MICROS } else { USUAL_MICROS }))
    }

    /// Returns a random duration up to `limit`.
    pub(super) fn time_below(&self, limit: Duration) -> Duration {
        limit.mul_f64(self.state().random.random())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }
}

impl State {
    /// Returns whether data from `from` reaches `to`.
    pub(super) fn passes(&self, from: IpAddr, to: IpAddr) -> bool {
        let has_power = |ip| self.hosts.get(&ip).is_some_and(|host| host.has_power);
        has_power(from) && has_power(to) && !self.cut.contains(&(from, to))
    }

    /// Returns whether the packets of a frame with this many bytes are small enough for the link.
    pub(super) fn fits(&self, from: IpAddr, to: IpAddr, bytes: usize) -> bool {
        self.narrow.get(&(from, to)).is_none_or(|bytes_max| bytes.min(PACKET_BYTES_MAX) <= *bytes_max)
    }

    /// Returns whether the firewall admits the connections from `client` to `server`.
    pub(super) fn admits(&self, client: IpAddr, server: IpAddr) -> bool {
        !self.blocked.contains(&(client, server))
    }

    /// Returns whether data passes between the two machines in both directions.
    pub(super) fn is_linked(&self, one: IpAddr, other: IpAddr) -> bool {
        self.passes(one, other) && self.passes(other, one)
    }
}

impl Host {
    /// Returns the next free port.
    fn free_port(&mut self) -> io::Result<u16> {
        for _ in DYNAMIC_PORTS {
            let port = self.next_port;
            self.next_port = if port + 1 < DYNAMIC_PORTS.end { port + 1 } else { DYNAMIC_PORTS.start };
            if !self.listeners.contains_key(&port) {
                return Ok(port);
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }
}

impl SimListener {
    pub(crate) async fn accept(&self) -> io::Result<(MemoryConnection, SocketAddr)> {
        let accepted = self.backlog.lock().await.recv().await;
        let connection = accepted.ok_or_else(super::process_ended)?;
        let peer = connection.peer_addr().ok_or(io::ErrorKind::NotConnected)?;
        Ok((connection, peer))
    }

    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let mut state = self.network.state();
        if let Some(host) = state.hosts.get_mut(&self.address.ip())
            && host.listeners.get(&self.address.port()).is_some_and(|own| Arc::ptr_eq(&own.id, &self.id))
        {
            host.listeners.remove(&self.address.port());
        }
    }
}

fn not_an_address(text: &str) -> io::Error {
    let message = format!("`{text}` is not an IP address; simulated machines have no host names");
    io::Error::new(io::ErrorKind::InvalidInput, message)
}
