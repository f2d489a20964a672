//! The addresses of a node, and its `server.properties`.

use std::fmt;
use std::net::IpAddr;

use headwater_broker::config::is_loopback;
use headwater_security::Authority;

use crate::secrets::Secrets;

const FIRST_PORT: u16 = 9092;
/// By default, the port between nodes is this much higher than the one for clients.
const NODE_PORT_OFFSET: u16 = 100;

/// One node of a secured cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Node {
    /// A host name or IP address, without brackets.
    pub(super) host: String,
    port: u16,
    node_port: u16,
}

impl Node {
    /// Parses `HOST[:PORT[:NODE_PORT]]`. Without a port, it gets the first one that the `others` leave free.
    pub(super) fn parse(text: &str, others: &[Node]) -> Result<Node, String> {
        let invalid = || format!("expected HOST, HOST:PORT or HOST:PORT:NODE_PORT, got `{text}`");
        let trimmed = text.trim();
        let (host, ports) = match trimmed.strip_prefix('[') {
            Some(rest) => rest.split_once(']').ok_or_else(invalid)?,
            None => trimmed.split_at(trimmed.find(':').unwrap_or(trimmed.len())),
        };
        let is_name = !host.is_empty()
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
        let is_reachable = match host.parse::<IpAddr>() {
            Ok(address) => !address.is_unspecified(),
            Err(_) => is_name,
        };
        if !is_reachable {
            return Err(format!("`{text}` has no host name or address at which clients can reach a node"));
        }
        let is_taken = |port| {
            others.iter().any(|other| other.host == host && [other.port, other.node_port].contains(&port))
        };
        let ports: Option<Vec<u16>> =
            ports.split(':').skip(1).map(|port| port.parse::<u16>().ok().filter(|port| *port > 0)).collect();
        let (port, node_port) = match ports.ok_or_else(invalid)?[..] {
            [] => ((FIRST_PORT..u16::MAX).find(|port| !is_taken(*port)).ok_or_else(invalid)?, None),
            [port] => (port, None),
            [port, node_port] => (port, Some(node_port)),
            _ => return Err(invalid()),
        };
        let node_port = node_port.or(port.checked_add(NODE_PORT_OFFSET)).ok_or_else(invalid)?;
        if port == node_port || is_taken(port) || is_taken(node_port) {
            return Err(format!(
                "`{text}` needs the ports {port} and {node_port}, but one of them is already used on that host"
            ));
        }
        Ok(Node { host: host.to_owned(), port, node_port })
    }

    /// Returns the address for clients.
    pub(super) fn address(&self) -> String {
        self.at(self.port)
    }

    /// Returns the address for other nodes.
    pub(super) fn node_address(&self) -> String {
        self.at(self.node_port)
    }

    /// Names the ports that must be open.
    pub(super) fn ports(&self) -> String {
        format!("port {} for clients, {} for nodes", self.port, self.node_port)
    }

    fn at(&self, port: u16) -> String {
        if self.host.contains(':') {
            format!("[{}]:{port}", self.host)
        } else {
            format!("{}:{port}", self.host)
        }
    }

    /// Returns the node's `server.properties`. `initial_users` is `None` for a node that joins a running cluster.
    pub(super) fn properties(&self, id: usize, all: &[Node], initial_users: Option<&str>) -> String {
        let bound = |port| if is_loopback(&self.host) { self.at(port) } else { format!(":{port}") };
        let listen = bound(self.port);
        let node_listen = bound(self.node_port);
        let address = self.address();
        let node_address = self.node_address();
        let nodes = all.iter().map(Node::node_address).collect::<Vec<_>>().join(",");
        let admin = Secrets::ADMIN;
        let node = Authority::NODE_NAME;
        let key_file = Secrets::NODE_FILE;
        let ca_file = Secrets::CA_FILE;
        let initial_users = initial_users.map_or_else(String::new, |users| {
            format!("\n# Created if the cluster has no users. This checks the password, but does not reveal it.\nheadwater.initial.users={users}\n")
        });
        format!(
            "node.id={id}\n\
             \n\
             # Clients log in with a password, and nodes with their certificates.\n\
             listeners=CLIENTS://{listen},NODES://{node_listen}\n\
             advertised.listeners=CLIENTS://{address},NODES://{node_address}\n\
             listener.security.protocol.map=CLIENTS:SASL_SSL,NODES:SSL\n\
             listener.name.nodes.ssl.client.auth=required\n\
             inter.broker.listener.name=NODES\n\
             controller.quorum.bootstrap.servers={nodes}\n\
             sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256,PLAIN\n\
             \n\
             # Next to this file. They are reloaded when they change.\n\
             ssl.keystore.location={key_file}\n\
             ssl.truststore.location={ca_file}\n\
             \n\
             # Other users may only do what an ACL allows.\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users=User:{admin};User:CN={node}\n\
             \n\
             # As without a configuration file.\n\
             group.initial.rebalance.delay.ms=200\n\
             {initial_users}"
        )
    }
}

impl fmt::Display for Node {
    /// Writes what [`Node::parse`] reads.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.address(), self.node_port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_on_one_host_get_different_ports() {
        let mut nodes = Vec::new();
        for text in ["a", " a", "b", "[::1]:1", "a:1:2"] {
            nodes.push(Node::parse(text, &nodes).unwrap());
        }
        let written: Vec<String> = nodes.iter().map(Node::to_string).collect();
        assert_eq!(written, ["a:9092:9192", "a:9093:9193", "b:9092:9192", "[::1]:1:101", "a:1:2"]);
        for bad in
            ["", "a:9192", "0.0.0.0", "a b", "../a", "c:0", "c:x", "c:1:1", "c:65500", "::1", "c:1:2:3"]
        {
            assert!(Node::parse(bad, &nodes).is_err(), "{bad}");
        }
    }
}
