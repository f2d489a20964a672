//! The addresses at which other nodes reach this one, and at which this node looks for others.
//!
//! A listener on all interfaces has no single address to advertise. Unless one is configured, the node detects it and
//! registers the local address of its connections to other nodes. A node that is alone registers none, and each client
//! gets the address that it has connected to. When another node joins, the first one registers the address at which it
//! was reached.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use headwater_controller::{BrokerError, BrokerRegistration, Endpoint, LastRun};
use headwater_env::{Env, net};

use crate::cluster::Cluster;
use crate::config::{BrokerConfig, Listener, elements, is_loopback};
use crate::start_error::JoinFailure;

/// How long to wait for a connection. A machine that is down does not answer at all.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A configured listener with its socket and the address that it is bound to.
pub(crate) type Bound = (Listener, net::Listener, SocketAddr);

/// `host:port`. Sorted by host, as text, and then by port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Address {
    /// Parses `host:port`; an IPv6 address is in brackets.
    pub(crate) fn parse(text: &str) -> Result<Address, JoinFailure> {
        let invalid = || JoinFailure::Address(text.to_owned());
        let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let port = port.parse().map_err(|_| invalid())?;
        if host.is_empty() {
            return Err(invalid());
        }
        Ok(Address { host: host.to_owned(), port })
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}:{}", self.host, self.port)
    }
}

/// Returns the configured addresses of the cluster's nodes, sorted.
pub(crate) fn configured(config: &BrokerConfig) -> Result<Vec<Address>, JoinFailure> {
    let names = config.text("controller.quorum.bootstrap.servers").unwrap_or_default();
    let mut addresses: Vec<Address> = elements(&names).map(Address::parse).collect::<Result<_, _>>()?;
    if config.controller_ports().is_empty() {
        addresses.retain(|address| !config.is_own_controller(&address.host, address.port));
        if let Some(address) = addresses.iter().find(|address| config.has_controller_port(address.port)) {
            return Err(JoinFailure::ControllerPort(address.to_string()));
        }
    }
    for voter in config.voter_addresses() {
        addresses.push(Address::parse(voter)?);
    }
    addresses.sort();
    addresses.dedup();
    Ok(addresses)
}

/// Returns the addresses at which other nodes may listen: the configured ones, and those in the metadata.
pub(crate) fn of_others(config: &BrokerConfig, cluster: &Cluster) -> Vec<Address> {
    // The configured addresses were checked at the start.
    let mut addresses = configured(config).unwrap_or_default();
    let image = cluster.controller.image();
    for broker in image.brokers.iter().filter(|broker| broker.node_id != cluster.node_id) {
        for Endpoint { host, port, .. } in cluster.peers.endpoints(&broker.endpoints) {
            addresses.push(Address { host: host.clone(), port: *port });
        }
    }
    addresses.sort();
    addresses.dedup();
    addresses
}

/// Returns the endpoints of the bound listeners. Hosts that are not configured are empty.
pub(crate) fn endpoints(config: &BrokerConfig, bound: &[(Listener, SocketAddr)]) -> Vec<Endpoint> {
    let endpoint = |(listener, address): &(Listener, SocketAddr)| {
        let advertised = config.advertised(&listener.name);
        let port = advertised.map(|advertised| advertised.port).filter(|port| *port != 0);
        Endpoint {
            name: listener.name.clone(),
            host: configured_host(config, listener).unwrap_or_default().to_owned(),
            port: port.unwrap_or(address.port()),
        }
    };
    bound.iter().map(endpoint).collect()
}

fn configured_host<'a>(config: &'a BrokerConfig, listener: &'a Listener) -> Option<&'a str> {
    let advertised = config.advertised(&listener.name).map(|advertised| advertised.host.as_str());
    let own = (!listener.is_on_all_interfaces()).then_some(listener.host.as_str());
    advertised.filter(|host| !host.is_empty()).or(own)
}

/// Returns the endpoints to register. A host that is not configured is the local address of a connection to another
/// node. If there is none, the address has probably not changed since the last start.
pub(crate) async fn to_register(
    env: &Env,
    config: &BrokerConfig,
    cluster: &Cluster,
    bound: &[(Listener, SocketAddr)],
) -> Vec<Endpoint> {
    let mut endpoints = endpoints(config, bound);
    if endpoints.iter().all(|endpoint| !endpoint.host.is_empty()) {
        return endpoints;
    }
    let own = own_address(env, &of_others(config, cluster)).await;
    let image = cluster.controller.image();
    let last = image.brokers.get(cluster.node_id);
    for endpoint in endpoints.iter_mut().filter(|endpoint| endpoint.host.is_empty()) {
        let last = last.and_then(|broker| broker.endpoint(&endpoint.name));
        endpoint.host = match (own, last) {
            (Some(own), _) if !own.is_loopback() => own.to_string(),
            (_, Some(last)) if !last.host.is_empty() => last.host.clone(),
            (Some(own), _) => own.to_string(),
            (None, _) => String::new(),
        };
    }
    endpoints
}

/// Returns the local address of a connection to one of `others`, if possible one that other machines can use.
pub(crate) async fn own_address(env: &Env, others: &[Address]) -> Option<IpAddr> {
    let connect = |Address { host, port }| async move {
        let Ok(Ok(connection)) = tokio::time::timeout(CONNECT_TIMEOUT, env.connect(&host, port)).await else {
            return None;
        };
        Some(connection.local_addr()?.ip().to_canonical())
    };
    let mut connecting: FuturesUnordered<_> = others.iter().cloned().map(connect).collect();
    let mut own = None;
    while let Some(address) = connecting.next().await {
        own = address.or(own);
        if own.is_some_and(|own| !own.is_loopback()) {
            break;
        }
    }
    own
}

/// Registers the address at which a new node has reached this one, if this node has none that the new node can use.
pub(crate) async fn register_reached(
    config: &BrokerConfig,
    cluster: &Cluster,
    reached: IpAddr,
) -> Result<(), BrokerError> {
    let image = cluster.controller.image();
    let registered =
        image.brokers.get(cluster.node_id).filter(|broker| broker.incarnation == cluster.incarnation);
    let broker = registered.ok_or(BrokerError::NotRegistered(cluster.node_id))?;
    let reached = reached.to_canonical();
    let is_usable = |host: &str| !host.is_empty() && (reached.is_loopback() || !is_loopback(host));
    let mut listeners = broker.endpoints.clone();
    for listener in config.listeners() {
        let endpoint = listeners.iter_mut().find(|endpoint| endpoint.name == listener.name);
        if let Some(endpoint) = endpoint.filter(|endpoint| !is_usable(&endpoint.host))
            && configured_host(config, listener).is_none()
        {
            endpoint.host = reached.to_string();
        }
    }
    if listeners == broker.endpoints {
        return Ok(());
    }
    tracing::info!(address = %reached, "registering the address at which a new node has reached this one");
    let registration = BrokerRegistration {
        node_id: cluster.node_id,
        raft_id: cluster.controller.raft_id(),
        incarnation: cluster.incarnation,
        listeners,
        rack: broker.rack.clone(),
        directories: broker.directories.clone(),
        lost_page_cache: false,
        metadata_level_max: broker.metadata_level_max,
        last_run: LastRun::default(),
        accepts_data_loss: false,
    };
    cluster.controller.register_broker(registration).await.map(drop)
}
