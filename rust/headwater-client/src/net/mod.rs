//! Connections to brokers: framing, pipelining, timeouts, throttling, version handshake, TLS, SASL, reconnecting.
//!
//! ```text
//!  caller ─ submit ─▶ bounded queue ─▶ writer task ─▶ wire
//!  caller ◀─ oneshot ─ pending, in wire order ◀─ reader task ◀─ wire
//! ```
//!
//! A broker answers the requests of a connection in order, so its pending requests form a queue. Requests that may wait
//! long (fetches, joins) use separate connections, see [`Lane`].
//!
//! A Headwater broker on the same machine offers a local socket in the version handshake. Fetches then use this socket,
//! and large ranges of segments arrive as open files to read from. In-memory connections carry whole frames and address
//! a broker by its node id.

mod connection;
mod connector;
mod local;
mod login;
mod pool;
mod throttle;
mod transport;

pub use connection::ConnectionId;
pub(crate) use connection::{Connection, LATE_AFTER, Reply, api_versions_request};
pub(crate) use connector::Connector;
use headwater_env::net::MemoryNetwork;
use headwater_error::Explain;
use headwater_security::{ClientSecurity, SecurityProtocol};
pub(crate) use pool::{Address, Lane, Member, Pool, Target};

use crate::config::ConfigError;
use crate::metadata::Node;

/// Where to find the cluster.
#[derive(Clone, Debug)]
pub enum Bootstrap {
    /// Addresses `host:port` or `PROTOCOL://host:port`; one reachable server is enough.
    Servers(Vec<String>),
    /// Brokers in this process, addressed by node id.
    Memory(MemoryNetwork),
    /// The cluster of another client; see [`Client::bootstrap`](crate::Client::bootstrap).
    Known(KnownCluster),
}

/// What a client has learned about its cluster. The brokers do not count as bootstrap servers, because their
/// addresses may lead to another cluster.
#[derive(Clone, Debug)]
pub struct KnownCluster {
    pub(crate) servers: Vec<String>,
    pub(crate) own: Member,
    pub(crate) nodes: Vec<Node>,
}

impl Bootstrap {
    /// Parses a list like `one:9092,two:9092`.
    pub fn parse(servers: &str) -> Result<Self, ConfigError> {
        let servers: Vec<String> = servers
            .split(',')
            .map(str::trim)
            .filter(|server| !server.is_empty())
            .map(str::to_owned)
            .collect();
        Self::Servers(servers).checked()
    }

    /// Returns the addresses of the bootstrap servers; `None` for brokers in this process.
    pub fn servers(&self) -> Option<&[String]> {
        match self {
            Self::Servers(servers) | Self::Known(KnownCluster { servers, .. }) => Some(servers),
            Self::Memory(_) => None,
        }
    }

    /// Checks that every address is valid.
    pub(crate) fn checked(self) -> Result<Self, ConfigError> {
        if let Self::Servers(servers) = &self {
            let invalid = |value: &str| ConfigError::Invalid {
                key: "bootstrap.servers".into(),
                expects: "a list of host:port",
                value: value.to_owned(),
            };
            if servers.is_empty() {
                return Err(invalid(""));
            }
            for server in servers {
                split_address(server).ok_or_else(|| invalid(server))?;
            }
        }
        Ok(self)
    }

    /// Fails if an address names TLS or SASL, and the client would connect without it.
    ///
    /// As in other clients, only the settings choose the protocol. Kafka's Java client ignores the one in an address,
    /// and librdkafka rejects any difference.
    fn check_security(&self, security: &ClientSecurity) -> Result<(), ConfigError> {
        for server in self.servers().unwrap_or_default() {
            let Some((protocol, _)) = split_protocol(server) else { continue };
            let lacks_tls = protocol.has_tls() && security.tls.is_none();
            let lacks_sasl = protocol.has_sasl() && security.sasl.is_none();
            if lacks_tls || lacks_sasl {
                let name = protocol.name();
                let problem =
                    format!("the address `{server}` asks for {name}, but `security.protocol` does not");
                return Err(ConfigError::Conflict(
                    problem.with_hint(&format!("set `security.protocol` to {name}")),
                ));
            }
        }
        Ok(())
    }
}

/// Splits off the security protocol that an address starts with. Returns `None` for any other scheme.
fn split_protocol(address: &str) -> Option<(SecurityProtocol, &str)> {
    match address.split_once("://") {
        Some((name, rest)) => Some((SecurityProtocol::from_name(name)?, rest)),
        None => Some((SecurityProtocol::Plaintext, address)),
    }
}

/// Splits `host:port`, also `[::1]:9092` and `PLAINTEXT://host:port`.
fn split_address(address: &str) -> Option<(String, u16)> {
    let (_, address) = split_protocol(address)?;
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if host.is_empty() || host.contains('/') {
        return None;
    }
    Some((host.to_owned(), port.parse().ok().filter(|port| *port != 0)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        assert_eq!(split_address("broker:9092"), Some(("broker".into(), 9092)));
        assert_eq!(split_address("[::1]:9092"), Some(("::1".into(), 9092)));
        assert_eq!(split_address("PLAINTEXT://b:1"), Some(("b".into(), 1)));
        for bad in
            ["broker", ":9092", "broker:", "broker:0", "broker:99999", "broker:x", "a/b:1", "tls://b:1"]
        {
            assert_eq!(split_address(bad), None, "{bad}");
        }
        let error = Bootstrap::parse("one:9092, two").unwrap_err();
        assert_eq!(error.to_string(), "bootstrap.servers expects a list of host:port, got \"two\"");
        assert!(matches!(Bootstrap::parse("a:1,b:2,"), Ok(Bootstrap::Servers(list)) if list.len() == 2));
    }
}
