//! The configuration that a broker starts with: `server.properties` keys, checked against the table.
//!
//! Unknown keys are returned to the caller, which logs a warning, unless it is [unsafe](super::unknown) to ignore them.

use std::fmt;
use std::path::{Path, PathBuf};

use headwater_env::Env;
use headwater_error::Explain;
use headwater_security::memory::Memory;

use super::broker_key;
use super::key::{ConfigError, elements};
use super::layers::{Layers, Values};
use super::listener::{Listener, is_loopback};
use super::security::{configures_security, security_key};
use super::unknown::{check_value, unknown_key};

/// The configuration of a broker.
#[derive(Clone, PartialEq, Eq)]
pub struct BrokerConfig {
    data_dir: PathBuf,
    values: Values,
    listeners: Vec<Listener>,
    advertised: Vec<Listener>,
    /// The entries of `listeners` for controllers; see [`controller_ports`](Self::controller_ports).
    controllers: Vec<Listener>,
    advertised_controllers: Vec<Listener>,
    /// See [`listen_on_demand`](Self::listen_on_demand).
    pub(crate) listens_on_demand: bool,
    /// Why the values of tuning keys were replaced by their defaults.
    pub(crate) replaced: Vec<String>,
    /// The result of [`memory_in`](Self::memory_in), once the broker starts.
    pub(crate) memory: Memory,
}

impl fmt::Debug for BrokerConfig {
    /// Shows no values, because some are secret.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut config = formatter.debug_struct("BrokerConfig");
        config
            .field("data_dir", &self.data_dir)
            .field("listeners", &self.listeners)
            .field("keys", &self.values.keys());
        config.finish_non_exhaustive()
    }
}

/// Returns the settings of a broker started without a configuration file, where they differ from the defaults.
///
/// A first consumer should not wait 3 s for other members. But the delay must exceed 100 ms, the time after which
/// kafka-python 3.0 loads the metadata of its topics. If it joins earlier, it assigns no partitions and joins again,
/// and it never receives records if `poll` times out during that second join.
pub fn settings_without_file() -> Vec<(String, String)> {
    vec![("group.initial.rebalance.delay.ms".to_owned(), "200".to_owned())]
}

/// Returns the settings of a broker inside a program, where they differ from the defaults.
///
/// The first group or transaction waits while its internal topic is created, and more partitions only help to spread
/// coordinators over many nodes. An existing topic keeps its partitions.
pub fn settings_in_process() -> Vec<(String, String)> {
    let topics = ["offsets.topic.num.partitions", "transaction.state.log.num.partitions"];
    settings_without_file().into_iter().chain(topics.map(|key| (key.to_owned(), "1".to_owned()))).collect()
}

impl BrokerConfig {
    /// Creates a configuration with default values, its data in `data_dir`, and one plaintext listener on a free port
    /// of 127.0.0.1.
    pub fn new(data_dir: impl Into<PathBuf>) -> BrokerConfig {
        BrokerConfig {
            data_dir: data_dir.into(),
            values: Values::new(),
            listeners: vec![Listener::plaintext("127.0.0.1", 0)],
            advertised: Vec::new(),
            controllers: Vec::new(),
            advertised_controllers: Vec::new(),
            listens_on_demand: false,
            replaced: Vec::new(),
            memory: Memory::FULL,
        }
    }

    /// Creates a configuration from the pairs of a `server.properties` file. Also returns the unknown keys.
    /// `data_dir` overrides `log.dirs` and `log.dir`.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        data_dir: Option<PathBuf>,
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
        let mut config = BrokerConfig::new(PathBuf::new());
        let mut unknown = Vec::new();
        let pairs = Vec::from_iter(pairs);
        for (index, (key, value)) in pairs.iter().enumerate() {
            // A value that is overridden does not have to be valid.
            if pairs[index + 1..].iter().any(|(later, _)| later.as_ref() == key.as_ref()) {
                continue;
            }
            match config.put(key.as_ref(), value.as_ref()) {
                Err(ConfigError::Unknown(key)) => unknown.push(key),
                Err(error) if broker_key(key.as_ref()).is_some_and(|key| key.is_tuning) => {
                    config.replaced.push(error.explain().message().to_owned());
                }
                other => other?,
            }
        }
        config.data_dir = match data_dir {
            Some(given) => {
                // Shown to clients that describe this broker.
                config.values.insert("log.dirs".to_owned(), given.to_string_lossy().into_owned());
                given
            }
            None => config.named_data_dir()?,
        };
        config.resolve_listeners()?;
        config.check_identity()?;
        if config.voters()?.len() >= 5 {
            config.values.entry("headwater.quorum.voters".to_owned()).or_insert_with(|| "5".to_owned());
        }
        Ok((config, unknown))
    }

    /// Rejects settings that name other nodes, but not this one.
    fn check_identity(&self) -> Result<(), ConfigError> {
        let broker_id = self.values.get("broker.id").and_then(|id| id.parse().ok()).filter(|id| *id >= 0);
        let voters: Vec<i32> = self.voters()?.into_iter().map(|(id, _)| id).collect();
        for (key, ids, hint) in [
            ("broker.id", Vec::from_iter(broker_id), "set only `node.id`"),
            (
                "controller.quorum.voters",
                voters,
                "to join a cluster, list its nodes in `controller.quorum.bootstrap.servers` instead",
            ),
        ] {
            if !ids.is_empty() && !ids.contains(&self.node_id()) {
                let problem = format!("it does not name this node, which has the id {}", self.node_id());
                return Err(ConfigError::Unsupported {
                    key: key.to_owned(),
                    reason: problem.with_hint(hint),
                });
            }
        }
        Ok(())
    }

    /// Returns the ids and addresses of `controller.quorum.voters`.
    fn voters(&self) -> Result<Vec<(i32, &str)>, ConfigError> {
        let key = "controller.quorum.voters";
        let entries = self.values.get(key).into_iter().flat_map(|list| elements(list));
        entries
            .map(|entry| {
                let parts = entry.split_once('@');
                let parsed = parts.and_then(|(id, address)| Some((id.parse().ok()?, address)));
                parsed.ok_or_else(|| ConfigError::Invalid {
                    key: key.to_owned(),
                    value: entry.to_owned(),
                    expected: "id@host:port".to_owned(),
                })
            })
            .collect()
    }

    /// Returns the addresses of `controller.quorum.voters`, or none if this node is the only entry.
    pub(crate) fn voter_addresses(&self) -> Vec<&str> {
        let voters = self.voters().ok().filter(|voters| voters.len() > 1);
        voters.into_iter().flatten().map(|(_, address)| address).collect()
    }

    /// Returns the listeners for controllers that must be opened, because other nodes know no other address of this one.
    ///
    /// They are further ports of the listener between nodes. With their own settings they would often be a way around its
    /// logins, since many secured configurations leave them in plaintext.
    pub(crate) fn controller_ports(&self) -> &[Listener] {
        if self.voter_addresses().is_empty() { &[] } else { &self.controllers }
    }

    /// Sets one key.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), ConfigError> {
        self.put(key, value)?;
        self.voters()?;
        if matches!(
            key,
            "listeners"
                | "advertised.listeners"
                | "listener.security.protocol.map"
                | "controller.listener.names"
        ) {
            self.resolve_listeners()?;
        }
        if matches!(key, "log.dirs" | "log.dir") {
            self.data_dir = self.named_data_dir()?;
        }
        Ok(())
    }

    /// Removes the default retention by time, of records and of committed offsets. Every other setting for it takes
    /// precedence over this one.
    pub(crate) fn remove_default_retention(&mut self) {
        self.values.entry("log.retention.hours".to_owned()).or_insert_with(|| "-1".to_owned());
        // Otherwise a group that returns after a week would skip or repeat records. The setting has no value -1.
        self.values.entry("offsets.retention.minutes".to_owned()).or_insert_with(|| i32::MAX.to_string());
    }

    /// Replaces the listeners. Without any, only clients in the same process can connect.
    pub fn listen(&mut self, listeners: Vec<Listener>) {
        self.listeners = listeners;
    }

    /// Keeps the port closed until [`BrokerHandle::port_opener`](crate::BrokerHandle::port_opener) opens it. This only
    /// applies to a single listener with an IP address, in a cluster without other nodes.
    pub fn listen_on_demand(&mut self) {
        self.listens_on_demand = true;
    }

    /// Replaces the advertised listeners. Without any, clients get the addresses of the listeners.
    pub fn advertise(&mut self, listeners: Vec<Listener>) {
        self.advertised = listeners;
    }

    /// Returns the data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Returns the addresses to listen on.
    pub fn listeners(&self) -> &[Listener] {
        &self.listeners
    }

    /// Returns the address advertised to clients of the listener `name`, if it differs from the listener's own.
    pub fn advertised(&self, name: &str) -> Option<&Listener> {
        self.advertised.iter().find(|listener| listener.name == name)
    }

    /// Returns whether an address is that of this node's own listener for controllers. Kafka's sample configuration
    /// contains it in `controller.quorum.bootstrap.servers`.
    pub(crate) fn is_own_controller(&self, host: &str, port: u16) -> bool {
        let lists = [&self.listeners, &self.advertised, &self.controllers, &self.advertised_controllers];
        let mut own = lists.into_iter().flatten();
        self.has_controller_port(port)
            && (is_loopback(host) || own.any(|listener| listener.host.eq_ignore_ascii_case(host)))
    }

    /// Returns whether a controller listener has the port.
    pub(crate) fn has_controller_port(&self, port: u16) -> bool {
        self.controllers.iter().chain(&self.advertised_controllers).any(|listener| listener.port == port)
    }

    /// Returns the values that were set, in canonical form.
    pub fn values(&self) -> &Values {
        &self.values
    }

    /// Returns `headwater.memory.bytes`, or else the memory that `env` has.
    pub fn memory_in(&self, env: &Env) -> Memory {
        match self.count("headwater.memory.bytes") {
            0 => Memory(env.memory_limit()),
            bytes => Memory(bytes),
        }
    }

    /// Returns the id of the node.
    pub fn node_id(&self) -> i32 {
        self.int("node.id")
    }

    /// Returns the value of a key, resolved through its synonyms. Values are checked when they are set, so the typed
    /// getters below cannot fail on a key of the right type.
    pub(crate) fn text(&self, name: &str) -> Option<String> {
        let key = broker_key(name)?;
        Layers { broker: None, cluster: None, fixed: &self.values }.broker_value(key).value
    }

    /// Returns an integer; see [`text`](Self::text).
    pub(crate) fn long(&self, name: &str) -> i64 {
        self.text(name).and_then(|value| value.parse().ok()).unwrap_or_default()
    }

    /// Returns a 32-bit integer; see [`text`](Self::text).
    pub(crate) fn int(&self, name: &str) -> i32 {
        self.text(name).and_then(|value| value.parse().ok()).unwrap_or_default()
    }

    /// Returns an integer as a count or size; see [`text`](Self::text).
    pub(crate) fn count(&self, name: &str) -> usize {
        usize::try_from(self.long(name)).unwrap_or(0)
    }

    /// Returns a boolean; see [`text`](Self::text).
    pub(crate) fn flag(&self, name: &str) -> bool {
        self.text(name).as_deref() == Some("true")
    }

    fn put(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        check_value(name, value)?;
        let lower_case = name.to_ascii_lowercase();
        if configures_security(&lower_case) {
            // Container images write empty values for everything that is not configured.
            if value.trim().is_empty() && !lower_case.ends_with("ssl.endpoint.identification.algorithm") {
                self.values.remove(&lower_case);
            } else {
                let value = security_key(&lower_case)?.check(value)?;
                self.values.insert(lower_case, value);
            }
            return Ok(());
        }
        let key = broker_key(name).ok_or_else(|| match value.trim() {
            "" => ConfigError::Unknown(name.to_owned()),
            _ => unknown_key(name),
        })?;
        if name == headwater_controller::DRAINED_SETTING && !value.trim().is_empty() {
            let reason =
                "it can only be set at run time, for example with `headwater cluster rebalance --drain`";
            return Err(ConfigError::Unsupported { key: name.to_owned(), reason: reason.into() });
        }
        self.values.insert(name.to_owned(), key.check(value)?);
        Ok(())
    }

    fn named_data_dir(&self) -> Result<PathBuf, ConfigError> {
        let named = self.values.get("log.dirs").or_else(|| self.values.get("log.dir"));
        let mut directories = named.map(String::as_str).map(elements).into_iter().flatten();
        match (directories.next(), directories.next()) {
            (Some(one), None) => Ok(PathBuf::from(one)),
            (None, _) => Err(ConfigError::Contradiction("no data directory: set `log.dirs`".into())),
            (Some(_), Some(_)) => Err(ConfigError::Unsupported {
                key: "log.dirs".to_owned(),
                reason: "only one data directory is supported".into(),
            }),
        }
    }

    fn resolve_listeners(&mut self) -> Result<(), ConfigError> {
        let controller_listeners =
            self.text("controller.listener.names").unwrap_or_default().to_ascii_uppercase();
        let is_controller =
            |listener: &Listener| elements(&controller_listeners).any(|name| name == listener.name);
        if let Some(listeners) = self.values.get("listeners") {
            let parsed = parse_all("listeners", listeners)?;
            (self.controllers, self.listeners) = parsed.into_iter().partition(is_controller);
        }
        if let Some(advertised) = self.values.get("advertised.listeners") {
            let parsed = parse_all("advertised.listeners", advertised)?;
            (self.advertised_controllers, self.advertised) = parsed.into_iter().partition(is_controller);
        }
        for listener in self.listeners.iter().chain(&self.advertised) {
            self.protocol_of(&listener.name)?;
        }
        if let Some(one) =
            self.advertised.iter().find(|one| !one.host.is_empty() && one.is_on_all_interfaces())
        {
            return Err(ConfigError::Contradiction(format!(
                "`advertised.listeners` contains `{}`, to which no client can connect: use a host name or address of this machine",
                one.host
            ).into()));
        }
        match self.advertised.iter().find(|one| !self.listeners.iter().any(|other| other.name == one.name)) {
            Some(unknown) => Err(ConfigError::Contradiction(
                format!("`advertised.listeners` contains `{}`, which is not in `listeners`", unknown.name)
                    .into(),
            )),
            None => Ok(()),
        }
    }
}

fn parse_all(key: &'static str, list: &str) -> Result<Vec<Listener>, ConfigError> {
    let parsed: Vec<Listener> =
        elements(list).map(|text| Listener::parse(key, text)).collect::<Result<_, _>>()?;
    for (index, listener) in parsed.iter().enumerate() {
        if parsed[..index].iter().any(|other| other.name == listener.name) {
            return Err(ConfigError::Contradiction(
                format!("`{key}` contains the listener `{}` twice", listener.name).into(),
            ));
        }
    }
    Ok(parsed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(pairs: &[(&str, &str)]) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
        BrokerConfig::from_properties(Some("/data".into()), pairs.iter().copied())
    }

    #[test]
    fn a_typical_single_node_configuration_is_accepted() {
        let (config, unknown) = parse(&[
            ("process.roles", "broker,controller"),
            ("broker.id", "7"),
            ("listeners", "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093"),
            ("controller.listener.names", "CONTROLLER"),
            ("advertised.listeners", "PLAINTEXT://events.example:9092"),
            ("log.retention.hours", "2"),
            ("num.network.threads", "3"),
            ("fancy.new.key", "1"),
        ])
        .unwrap();
        assert_eq!(unknown, ["fancy.new.key"]);
        assert_eq!(config.node_id(), 7);
        assert_eq!(config.long("log.retention.ms"), 7_200_000);
        assert_eq!(config.listeners(), [Listener::plaintext("localhost", 9092)]);
        assert_eq!(config.advertised("PLAINTEXT").unwrap().host, "events.example");
    }

    #[test]
    fn own_controller_listeners_are_recognized() {
        let (config, _) = parse(&[
            ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
            ("advertised.listeners", "PLAINTEXT://a.example:9092"),
            ("controller.listener.names", "CONTROLLER"),
        ])
        .unwrap();
        assert!(
            ["localhost", "127.0.0.1", "a.example"].iter().all(|host| config.is_own_controller(host, 9093))
        );
        assert!(!config.is_own_controller("localhost", 9092), "a listener for brokers");
        assert!(!config.is_own_controller("b.example", 9093), "another node");
    }

    #[test]
    fn invalid_values_and_several_data_directories_are_rejected() {
        assert!(matches!(parse(&[("log.segment.bytes", "1024")]), Err(ConfigError::Invalid { .. })));
        let two = BrokerConfig::from_properties(None, [("log.dirs", "/a,/b")]);
        assert!(matches!(two, Err(ConfigError::Unsupported { .. })));
        let none = BrokerConfig::from_properties(None, [("node.id", "1")]);
        assert!(matches!(none, Err(ConfigError::Contradiction(_))));
        let (config, _) = BrokerConfig::from_properties(None, [("log.dirs", " /a ")]).unwrap();
        assert_eq!(config.data_dir(), Path::new("/a"));
    }
}
