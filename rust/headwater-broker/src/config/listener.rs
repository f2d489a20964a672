//! Listeners: `NAME://host:port`, with Kafka's rules for names and hosts.

use std::net::IpAddr;

use super::key::ConfigError;

/// The name of the default listener, and of its security protocol.
pub const PLAINTEXT: &str = "PLAINTEXT";

/// An address to listen on, or to advertise to clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// The name of the listener, in upper case.
    pub name: String,
    /// A host name or IP address; empty for all interfaces.
    pub host: String,
    /// The port; 0 for any free port.
    pub port: u16,
}

impl Listener {
    /// Creates a plaintext listener on `host:port`.
    pub fn plaintext(host: impl Into<String>, port: u16) -> Listener {
        Listener { name: PLAINTEXT.to_owned(), host: host.into(), port }
    }

    /// Parses `NAME://host:port`; the host may be empty or an IPv6 address in brackets.
    pub fn parse(key: &'static str, text: &str) -> Result<Listener, ConfigError> {
        let invalid = || ConfigError::Invalid {
            key: key.to_owned(),
            value: text.to_owned(),
            expected: "NAME://host:port".to_owned(),
        };
        let (name, address) = text.trim().split_once("://").ok_or_else(invalid)?;
        let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
        let host = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']').ok_or_else(invalid)?,
            None if host.contains(':') => return Err(invalid()),
            None => host,
        };
        if name.is_empty() || host.contains(char::is_whitespace) {
            return Err(invalid());
        }
        let port = port.parse().map_err(|_| invalid())?;
        Ok(Listener { name: name.to_ascii_uppercase(), host: host.to_owned(), port })
    }

    /// Returns whether the listener accepts connections to every address of the machine.
    pub(crate) fn is_on_all_interfaces(&self) -> bool {
        self.host.is_empty() || self.host.parse().is_ok_and(|address: IpAddr| address.is_unspecified())
    }

    /// Returns the address to bind to. An empty host means all interfaces, with IPv4 and IPv6.
    pub fn bind_address(&self) -> String {
        match self.host.as_str() {
            "" => format!("[::]:{}", self.port),
            host if host.contains(':') => format!("[{host}]:{}", self.port),
            host => format!("{host}:{}", self.port),
        }
    }
}

/// Returns whether only programs on the same machine can connect to a host.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_loopback_addresses() {
        assert!(["127.0.0.1", "127.9.9.9", "::1", "localhost"].into_iter().all(is_loopback));
        assert!(!["", "0.0.0.0", "::", "10.0.0.1", "example.org"].into_iter().any(is_loopback));
    }

    #[test]
    fn hosts_may_be_names_empty_or_ipv6() {
        let parse = |text| Listener::parse("listeners", text);
        assert_eq!(parse("PLAINTEXT://:9092"), Ok(Listener::plaintext("", 9092)));
        assert_eq!(parse("plaintext://localhost:0"), Ok(Listener::plaintext("localhost", 0)));
        let six = parse("INSIDE://[::1]:9093").unwrap();
        assert_eq!((six.name.as_str(), six.bind_address().as_str()), ("INSIDE", "[::1]:9093"));
        assert_eq!(Listener::plaintext("", 1).bind_address(), "[::]:1");
        for wrong in
            ["localhost:9092", "PLAINTEXT://localhost", "PLAINTEXT://a:99999", "PLAINTEXT://::1:9", "://a:1"]
        {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
