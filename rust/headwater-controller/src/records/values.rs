//! The values that appear unchanged in both the records and the image.

use serde::{Deserialize, Serialize};

/// A listener address of a broker, as clients see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Name of the listener, such as `PLAINTEXT`.
    pub name: String,
    /// A host name or address.
    pub host: String,
    /// A TCP port.
    pub port: u16,
}

/// Why a broker only leads partitions, and stays in their ISRs, if they need it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Demotion {
    /// Its disk is much slower than those of the others.
    SlowDisk,
    /// Connections or replication between it and another broker fail.
    BrokenLink,
    /// It has not answered for a few seconds, but its session has not expired yet.
    Silent,
}

/// The state of a registered broker.
///
/// ```text
///   register ──▶ Fenced ──(logs open, metadata caught up)──▶ Active ──(controlled shutdown)──▶ Stopping
///                   ▲                                           │                                 │
///                   └──────────── session expired, process dead, new registration ────────────────┘
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BrokerState {
    /// Leads partitions, is a member of ISRs and gets new replicas.
    Active,
    /// Is registered but leads no partitions: it has not finished starting, or does not respond.
    Fenced,
    /// Is shutting down: still leads what no other broker can lead, and gets no new leadership.
    Stopping,
}

impl BrokerState {
    pub(crate) fn code(self) -> u8 {
        match self {
            BrokerState::Active => 0,
            BrokerState::Fenced => 1,
            BrokerState::Stopping => 2,
        }
    }

    pub(crate) fn from_code(code: u8) -> Option<BrokerState> {
        [BrokerState::Active, BrokerState::Fenced, BrokerState::Stopping].get(usize::from(code)).copied()
    }
}

/// The kinds of resources with configurations, with Kafka's codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum ConfigResourceKind {
    /// A topic, by name.
    Topic = 2,
    /// A broker, by node id; the empty name means the default for all brokers.
    Broker = 4,
    /// Log levels of a broker. Not kept in metadata, but part of Kafka's numbering.
    BrokerLogger = 8,
    /// A client metrics subscription.
    ClientMetrics = 16,
    /// A group, by id.
    Group = 32,
}

impl ConfigResourceKind {
    /// All kinds.
    pub const ALL: [ConfigResourceKind; 5] = [
        ConfigResourceKind::Topic,
        ConfigResourceKind::Broker,
        ConfigResourceKind::BrokerLogger,
        ConfigResourceKind::ClientMetrics,
        ConfigResourceKind::Group,
    ];

    /// Returns Kafka's code.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// Returns the kind with Kafka's `code`.
    pub fn from_code(code: u8) -> Option<ConfigResourceKind> {
        ConfigResourceKind::ALL.into_iter().find(|kind| kind.code() == code)
    }
}

/// A resource with configurations.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConfigResource {
    /// Its kind.
    pub kind: ConfigResourceKind,
    /// Its name.
    pub name: String,
}

impl ConfigResource {
    /// Returns the resource of the topic `name`.
    pub fn topic(name: impl Into<String>) -> ConfigResource {
        ConfigResource { kind: ConfigResourceKind::Topic, name: name.into() }
    }

    /// Returns the resource of the broker `node_id`, or of the default for all brokers for `None`.
    pub fn broker(node_id: Option<i32>) -> ConfigResource {
        let name = node_id.map(|id| id.to_string()).unwrap_or_default();
        ConfigResource { kind: ConfigResourceKind::Broker, name }
    }
}
