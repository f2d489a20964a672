//! The security settings of a broker: which keys exist, the protocol of each listener, and what is unsafe.
//!
//! An unknown security key is an error: a broker that ignored it would be open although its operator configured it to be
//! protected.

use std::collections::BTreeSet;

use headwater_error::Explain;
use headwater_security::{JaasFile, ListenerSettings, SecurityProtocol};

use super::{
    BrokerConfig, ConfigError, Key, Listener, PLAINTEXT, broker_key, broker_keys, elements, is_loopback,
};

const LISTENER_PREFIX: &str = "listener.name.";
/// Prefixes of the keys that can also be set for one listener.
const LISTENER_KEYS: [&str; 3] = ["ssl.", "sasl.", "connections.max.reauth.ms"];
/// Prefixes of the other keys that configure security.
const OTHER_KEYS: [&str; 7] = [
    LISTENER_PREFIX,
    "allow.everyone.",
    "authorizer.",
    "delegation.token.",
    "principal.builder.",
    "security.",
    "super.users",
];
const MECHANISM_PREFIXES: [&str; 4] = ["plain.", "scram-sha-256.", "scram-sha-512.", "oauthbearer."];

fn starts_with_any(name: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}

pub(super) fn configures_security(name: &str) -> bool {
    starts_with_any(name, &LISTENER_KEYS) || starts_with_any(name, &OTHER_KEYS)
}

/// Splits `listener.name.<listener>.[<mechanism>.]<key>` into the listener and the key.
fn split(name: &str) -> Option<(&str, &str)> {
    let (listener, key) = name.strip_prefix(LISTENER_PREFIX)?.split_once('.')?;
    let of_mechanism = MECHANISM_PREFIXES.iter().find_map(|prefix| key.strip_prefix(prefix));
    Some((listener, of_mechanism.filter(|key| !key.starts_with("ssl.")).unwrap_or(key)))
}

/// Returns the key of a name that [`configures_security`], with or without the prefix of a listener.
pub(super) fn security_key(name: &str) -> Result<&'static Key, ConfigError> {
    let key = match split(name) {
        Some((_, key)) => broker_key(key).filter(|key| starts_with_any(key.name, &LISTENER_KEYS)),
        None => broker_key(name),
    };
    key.ok_or_else(|| unsafe_to_ignore(name))
}

/// Returns the error for an unknown key that may configure security.
pub(super) fn unsafe_to_ignore(name: &str) -> ConfigError {
    let reason = "it is unknown here, and ignoring a security setting is not safe"
        .with_hint("check its spelling, or remove it");
    ConfigError::Unsupported { key: name.to_owned(), reason }
}

impl BrokerConfig {
    /// Returns the security protocol of a listener.
    ///
    /// # Errors
    /// If `listener.security.protocol.map` has none for it.
    pub fn protocol_of(&self, listener: &str) -> Result<SecurityProtocol, ConfigError> {
        let map = self.text("listener.security.protocol.map").unwrap_or_default();
        let mut entries = elements(&map).filter_map(|entry| entry.split_once(':'));
        let entry = entries.find(|(name, _)| name.trim().eq_ignore_ascii_case(listener));
        entry.and_then(|(_, protocol)| SecurityProtocol::from_name(protocol.trim())).ok_or_else(|| {
            ConfigError::Contradiction(
                format!(
                    "`listener.security.protocol.map` has no security protocol for the listener `{listener}`"
                )
                .into(),
            )
        })
    }

    /// Returns whether a listener uses TLS or SASL.
    pub fn has_secured_listener(&self) -> bool {
        self.protocols().any(|protocol| protocol != SecurityProtocol::Plaintext)
    }

    fn protocols(&self) -> impl Iterator<Item = SecurityProtocol> {
        self.listeners().iter().filter_map(|listener| self.protocol_of(&listener.name).ok())
    }

    /// Returns whether ACLs are enforced.
    pub(crate) fn has_authorizer(&self) -> bool {
        self.values().contains_key("authorizer.class.name")
    }

    /// Returns the name of the listener for connections between nodes.
    pub fn listener_between_nodes(&self) -> String {
        let set = |key| {
            self.values().get(key).filter(|name| !name.is_empty()).map(|name| name.to_ascii_uppercase())
        };
        let names = || self.listeners().iter().map(|listener| listener.name.as_str());
        let usual =
            || names().find(|name| *name == PLAINTEXT).or(names().next()).unwrap_or(PLAINTEXT).to_owned();
        set("inter.broker.listener.name")
            .or_else(|| set("security.inter.broker.protocol"))
            .unwrap_or_else(usual)
    }

    /// Returns the security settings of a listener, with the defaults.
    pub fn listener_settings(&self, listener: &str) -> Result<ListenerSettings, ConfigError> {
        let defaults = broker_keys()
            .iter()
            .filter_map(|key| Some((key.name, key.default.filter(|value| !value.is_empty())?)));
        let all = defaults.chain(self.values().iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let values = all
            .filter(|(name, _)| configures_security(name))
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        Ok(ListenerSettings::new(listener, self.protocol_of(listener)?, values.collect()))
    }

    /// Checks that the settings name only listeners that exist. A misspelled name would leave one unprotected.
    pub(crate) fn check_listener_names(&self) -> Result<(), ConfigError> {
        let controllers = self.text("controller.listener.names").unwrap_or_default();
        let exists =
            |name: &str| self.listeners().iter().any(|listener| listener.name.eq_ignore_ascii_case(name));
        let is_known =
            |name: &str| exists(name) || elements(&controllers).any(|other| other.eq_ignore_ascii_case(name));
        if let Some(name) =
            self.values().keys().find(|name| split(name).is_some_and(|(listener, _)| !is_known(listener)))
        {
            return Err(ConfigError::Contradiction(
                format!("`{name}` is for a listener that is not in `listeners`").into(),
            ));
        }
        let between_nodes = self.listener_between_nodes();
        if self.listeners().is_empty() {
            return Ok(());
        }
        if !exists(&between_nodes) {
            return Err(ConfigError::Contradiction(
                format!("the listener between nodes is `{between_nodes}`, which is not in `listeners`")
                    .with_hint("correct `inter.broker.listener.name`"),
            ));
        }
        self.check_protocols(&between_nodes)
    }

    /// Checks that no setting promises a protocol that is not used.
    fn check_protocols(&self, between_nodes: &str) -> Result<(), ConfigError> {
        let actual = self.protocol_of(between_nodes)?.name();
        let expected = self.values().get("security.inter.broker.protocol");
        if let Some(expected) = expected.filter(|expected| *expected != actual) {
            return Err(ConfigError::Contradiction(format!(
                "`security.inter.broker.protocol` is {expected}, but the listener `{between_nodes}` uses {actual}"
            ).into()));
        }
        for Listener { name, .. } in self.controller_ports() {
            // As in Kafka, a listener for controllers defaults to plaintext.
            let own = self.protocol_of(name).unwrap_or(SecurityProtocol::Plaintext);
            if own != SecurityProtocol::Plaintext && own.name() != actual {
                let problem = format!(
                    "the listener `{name}` has the protocol {}, but nodes use that of `{between_nodes}`, {actual}, on its port",
                    own.name()
                );
                let hint = "give both the same protocol in `listener.security.protocol.map`";
                return Err(ConfigError::Contradiction(problem.with_hint(hint)));
            }
        }
        match self.values().get("security.protocol") {
            Some(name) if !self.protocols().any(|protocol| protocol.name().eq_ignore_ascii_case(name)) => {
                Err(ConfigError::Contradiction(
                    format!("`security.protocol` is {name}, but no listener has this protocol")
                        .with_hint("remove it, and set `listener.security.protocol.map`"),
                ))
            }
            _ => Ok(()),
        }
    }

    /// Makes the login modules of a JAAS file the `sasl.jaas.config` of the listeners. Returns the unused sections.
    ///
    /// As in Kafka, a listener takes the section `<listener>.KafkaServer`, or else `KafkaServer`, and the settings take
    /// precedence over both.
    ///
    /// # Errors
    /// If the file is invalid, or a listener's section has a module that cannot run here.
    pub fn add_jaas_file(&mut self, text: &str) -> Result<Vec<String>, ConfigError> {
        let invalid = |why: &str| ConfigError::Contradiction(format!("invalid JAAS file: {why}").into());
        let file = JaasFile::parse(text).map_err(invalid)?;
        let mut unused: BTreeSet<&str> = file.sections().collect();
        for listener in self.listeners().to_vec() {
            let name = listener.name.to_ascii_lowercase();
            let own = format!("{name}.KafkaServer");
            if !self.protocol_of(&listener.name)?.has_sasl() {
                continue;
            }
            let found = file.sections().find(|section| *section == own);
            let found = found.or_else(|| file.sections().find(|section| *section == "KafkaServer"));
            let Some(section) = found else { continue };
            for (mechanism, login) in file.logins(section).map_err(invalid)? {
                let key = format!("{LISTENER_PREFIX}{name}.{mechanism}.sasl.jaas.config");
                let keys: [&str; 3] =
                    [&key, &format!("{LISTENER_PREFIX}{name}.sasl.jaas.config"), "sasl.jaas.config"];
                if !keys.iter().any(|key| self.values().contains_key(*key)) {
                    self.set(&key, &login)?;
                    unused.remove(section);
                }
            }
        }
        Ok(unused.into_iter().map(str::to_owned).collect())
    }

    /// Returns one sentence for each way in which the broker is less protected than its operator may assume.
    pub fn security_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let name = self.listener_between_nodes();
        let further =
            self.controller_ports().iter().map(|port| Listener { name: name.clone(), ..port.clone() });
        let opened = self.listeners().iter().cloned().chain(further);
        for listener in opened.filter(|listener| !is_loopback(&listener.host)) {
            let own = format!("{LISTENER_PREFIX}{}.ssl.client.auth", listener.name.to_ascii_lowercase());
            let client_auth = self.values().get(&own).or(self.values().get("ssl.client.auth"));
            let missing = match self.protocol_of(&listener.name) {
                Ok(SecurityProtocol::Plaintext) => {
                    "authentication or encryption; see `headwater secure init`"
                }
                Ok(SecurityProtocol::SaslPlaintext) => "encryption",
                Ok(SecurityProtocol::Ssl) if client_auth.is_none_or(|value| value != "required") => {
                    "authentication"
                }
                _ => continue,
            };
            let address = listener.bind_address();
            warnings
                .push(format!("listening on `{address}`, reachable from other machines, without {missing}"));
        }
        for name in self.values().keys() {
            let lacks = |is_used: fn(SecurityProtocol) -> bool| !self.protocols().any(is_used);
            let reason = match split(name) {
                Some((listener, _))
                    if self
                        .controller_ports()
                        .iter()
                        .any(|port| port.name.eq_ignore_ascii_case(listener)) =>
                {
                    "that port has the settings of the listener between nodes"
                }
                Some((listener, key)) => match self.protocol_of(listener) {
                    Ok(protocol) if key.starts_with("ssl.") && !protocol.has_tls() => {
                        "that listener has no TLS"
                    }
                    Ok(protocol) if !key.starts_with("ssl.") && !protocol.has_sasl() => {
                        "that listener has no SASL"
                    }
                    _ => continue,
                },
                None if name.starts_with("ssl.") && lacks(SecurityProtocol::has_tls) => "no listener has TLS",
                None if name.starts_with("sasl.") && lacks(SecurityProtocol::has_sasl) => {
                    "no listener has SASL"
                }
                None if name == "ssl.client.auth"
                    && self.values()[name] != "none"
                    && lacks(|one| one == SecurityProtocol::Ssl) =>
                {
                    "a SASL_SSL listener only uses `listener.name.<listener>.ssl.client.auth`"
                }
                None if starts_with_any(name, &["super.users", "allow.everyone."])
                    && !self.has_authorizer() =>
                {
                    "`authorizer.class.name` is not set, so every client may do everything"
                }
                None => continue,
            };
            warnings.push(format!("`{name}` has no effect, because {reason}"));
        }
        if self.has_authorizer() && self.flag("allow.everyone.if.no.acl.found") {
            warnings.push(
                "with `allow.everyone.if.no.acl.found=true`, every client may change ACLs and act as a node until the \
                 cluster resource has an ACL"
                    .to_owned(),
            );
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<BrokerConfig, ConfigError> {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        let (config, _) = BrokerConfig::from_properties(Some("/data".into()), pairs)?;
        config.check_listener_names().map(|()| config)
    }

    #[test]
    fn mistakes_that_would_leave_a_broker_open_are_errors() {
        for (settings, expected) in [
            ("ssl.clent.auth=required", "unknown here"),
            ("authoriser.class.name=x", "unknown here"),
            ("listeners.name.ssl.ssl.client.auth=required", "unknown here"),
            ("config.providers=env", "not resolved"),
            ("listener.name.ssl.max.connections=1", "unknown here"),
            ("listeners=SSL://:1 listener.name.tls.ssl.client.auth=required", "not in `listeners`"),
            ("listeners=SSL://:1 listener.name.ssl.ssl.client.auth=yes", "one of required"),
            ("listeners=OUT://:1", "no security protocol"),
            ("listeners=SSL://:1 inter.broker.listener.name=IN", "not in `listeners`"),
            ("inter.broker.listener.name=PLAINTEXT security.inter.broker.protocol=SSL", "uses PLAINTEXT"),
            ("authorizer.class.name=com.example.Ldap", "cannot be loaded"),
        ] {
            let error = parse(settings).unwrap_err().to_string();
            assert!(error.contains(expected), "{settings}: {error}");
        }
    }

    #[test]
    fn weak_and_ineffective_settings_are_reported() {
        for (settings, expected) in [
            ("listeners=SSL://:1", "without authentication"),
            ("listeners=SASL_PLAINTEXT://:1", "without encryption"),
            ("ssl.keystore.location=/k", "no listener has TLS"),
            ("listeners=SASL_SSL://:1 ssl.client.auth=required", "only uses"),
            ("super.users=User:a", "may do everything"),
        ] {
            let warnings = parse(settings).unwrap().security_warnings();
            assert!(matches!(&warnings[..], [one] if one.contains(expected)), "{settings}: {warnings:?}");
        }
        let mutual = parse("listeners=SSL://:1 listener.name.SSL.ssl.client.auth=required").unwrap();
        assert!(mutual.security_warnings().is_empty());
    }

    #[test]
    fn empty_settings_are_not_set_and_secrets_are_not_shown() {
        let config =
            parse("ssl.keystore.location= delegation.token.secret.key= ssl.key.password=hunter2").unwrap();
        assert_eq!(Vec::from_iter(config.values().keys()), ["log.dirs", "ssl.key.password"]);
        assert!(!format!("{config:?}").contains("hunter2"));
    }
}
