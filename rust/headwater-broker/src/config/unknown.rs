//! Decides whether a broker may start although it does not know a setting.
//!
//! A setting about identity, membership or security is honoured or refused: a broker that ignored it would be open,
//! or form another cluster, and still look healthy. Many such settings come from the images of other vendors.

use headwater_client::config::properties::{NAME_HINT, is_name};
use headwater_error::Explain;

use super::security::{configures_security, unsafe_to_ignore};
use super::{ConfigError, broker_key};

/// What the variables of container images put before Kafka's own settings.
const VARIABLE_PREFIX: &str = "kafka.";
/// What the images of Bitnami put after that.
const BITNAMI_PREFIX: &str = "cfg.";
/// The keys for the address of ZooKeeper in Kafka and in images.
const ZOOKEEPER_ADDRESSES: [&str; 4] =
    ["zookeeper.connect", "zookeeper.connect.string", "zookeeper.servers", "zk.connect"];
/// An unknown key that starts like this is probably a misspelled security setting.
const SIMILAR_KEYS: [&str; 8] =
    ["allow", "authori", "headwater.initial", "headwater.login", "listener", "sasl", "ssl", "super"];
/// An unknown key with one of these words between its dots configures security.
const SECURITY_WORDS: [&str; 17] = [
    "acl",
    "acls",
    "auth",
    "authentication",
    "authorization",
    "authorizer",
    "certificate",
    "credentials",
    "jaas",
    "keystore",
    "ldap",
    "password",
    "passwords",
    "sasl",
    "ssl",
    "tls",
    "truststore",
];
/// The beginnings of keys of other brokers and images, with the setting to use here.
const REPLACEMENTS: [(&str, &str); 12] = [
    ("advertised.host", "advertised.listeners"),
    ("advertised.port", "advertised.listeners"),
    ("broker.id.command", "node.id"),
    ("client.listener.name", "listeners"),
    ("client.passwords", "headwater.initial.users"),
    ("client.users", "headwater.initial.users"),
    ("controller.password", "headwater.initial.users"),
    ("controller.user", "headwater.initial.users"),
    ("initial.controllers", "controller.quorum.bootstrap.servers"),
    ("inter.broker.password", "headwater.initial.users"),
    ("inter.broker.user", "headwater.initial.users"),
    ("tls.", "ssl.keystore.location"),
];

/// The settings that turn security on. A broker that lacks one of them runs unprotected, while the lack of another
/// security setting makes it reject clients or fail to start.
const SECURITY_SWITCHES: [&str; 4] =
    ["authorizer.class.name", "listener.security.protocol.map", "listeners=", "ssl.client.auth"];

/// Fails if a setting that turns security on has become part of a value, as when two lines are joined.
pub(super) fn check_value(name: &str, value: &str) -> Result<(), ConfigError> {
    let Some(hidden) = SECURITY_SWITCHES.iter().find(|switch| value.contains(*switch)) else { return Ok(()) };
    let reason = format!("its value contains `{hidden}`, which has no effect there")
        .with_hint("start each setting on a new line, and do not end the line before it with `\\`");
    Err(ConfigError::Unsupported { key: name.to_owned(), reason })
}

/// Returns the error for a key that does not exist: [`ConfigError::Unknown`] if it is safe to ignore.
pub(super) fn unknown_key(name: &str) -> ConfigError {
    let dotted = name.to_ascii_lowercase().replace(['_', '-'], ".");
    let unprefixed = dotted.strip_prefix(VARIABLE_PREFIX).unwrap_or(&dotted);
    let own = unprefixed.strip_prefix(BITNAMI_PREFIX).unwrap_or(unprefixed);
    let instead = |key: &str| {
        let variable = key.to_ascii_uppercase().replace('.', "_");
        format!("use `{key}`, or in a container the variable `KAFKA_{variable}`")
    };
    let reason = if !is_name(name) {
        // This can be any setting.
        "a name can only have ASCII letters, digits, `.`, `_` and `-`".with_hint(NAME_HINT)
    } else if ZOOKEEPER_ADDRESSES.contains(&own) {
        let hint = instead("controller.quorum.bootstrap.servers");
        "there is no ZooKeeper, so each node would form a separate cluster"
            .with_hint(&format!("remove it for a single node; for a cluster, {hint}"))
    } else if own.starts_with("config.providers") {
        // A placeholder in place of a password would become the password.
        "placeholders are not resolved".with_hint(
            "replace each `${…}` with its value, or use `--from-env` with a variable `KAFKA_…_FILE`",
        )
    } else if let Some((_, ours)) = REPLACEMENTS.iter().find(|(other, _)| own.starts_with(other)) {
        "it is a setting of another broker or image".with_hint(&instead(ours))
    } else if own != name && broker_key(own).map_or(configures_security(own), |key| !key.is_tuning) {
        let problem = match own == unprefixed {
            true => "it is another spelling of a setting",
            false => "the variables `KAFKA_CFG_…` of Bitnami's image are not read",
        };
        problem.with_hint(&instead(own))
    } else if SIMILAR_KEYS.iter().any(|similar| own.starts_with(similar))
        || SECURITY_SWITCHES.iter().any(|switch| own.contains(switch))
        || own.ends_with(".policy.class.name")
        || own.split('.').any(|word| SECURITY_WORDS.contains(&word))
    {
        return unsafe_to_ignore(name);
    } else {
        return ConfigError::Unknown(name.to_owned());
    };
    ConfigError::Unsupported { key: name.to_owned(), reason }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BrokerConfig;

    fn start_with(key: &str, value: &str) -> Result<(BrokerConfig, Vec<String>), ConfigError> {
        BrokerConfig::from_properties(Some("/data".into()), [(key, value)])
    }

    #[test]
    fn settings_about_identity_membership_or_security_stop_the_start_and_name_ours() {
        for (key, ours) in [
            ("cfg.sasl.enabled.mechanisms", "KAFKA_SASL_ENABLED_MECHANISMS"),
            ("cfg.authorizer.class.name", "KAFKA_AUTHORIZER_CLASS_NAME"),
            ("cfg.node.id", "KAFKA_NODE_ID"),
            ("cfg.log.retention.hours", "KAFKA_LOG_RETENTION_HOURS"),
            ("zookeeper.connect", "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS"),
            ("cfg.zookeeper.connect", "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS"),
            ("client.users", "KAFKA_HEADWATER_INITIAL_USERS"),
            ("advertised.host.name", "KAFKA_ADVERTISED_LISTENERS"),
            ("confluent.authorizer.access.rule.providers", "not safe"),
            ("create.topic.policy.class.name", "not safe"),
            ("zk.connect", "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS"),
            ("KAFKA_AUTHORIZER_CLASS_NAME", "use `authorizer.class.name`"),
            ("KAFKA_CFG_LISTENERS", "use `listeners`"),
            ("kafka.super.users", "use `super.users`"),
            ("node-id", "use `node.id`"),
            ("broker_ssl_client_auth", "not safe"),
            ("exportauthorizer.class.name", "not safe"),
            ("export authorizer.class.name", NAME_HINT),
            ("'log.dirs", NAME_HINT),
            ("\u{200b}listeners", NAME_HINT),
        ] {
            let error = start_with(key, "1").unwrap_err().explain().to_string();
            assert!(error.contains(ours), "{key}: {error}");
        }
        assert!(REPLACEMENTS.iter().all(|(_, ours)| broker_key(ours).is_some()));
    }

    #[test]
    fn a_security_setting_inside_a_value_stops_the_start() {
        for (key, value) in
            [("broker.rack", "aauthorizer.class.name=x"), ("server.properties", "12:listeners=SSL://:1")]
        {
            let error = start_with(key, value).unwrap_err().explain().to_string();
            assert!(error.contains("has no effect there"), "{key}: {error}");
        }
    }

    #[test]
    fn the_only_voter_must_be_this_node() {
        let start = |voters| {
            BrokerConfig::from_properties(
                Some("/data".into()),
                [("node.id", "2"), ("controller.quorum.voters", voters)],
            )
        };
        start("2@kafka:9093").unwrap();
        let error = start("1@kafka:9093").unwrap_err().explain().to_string();
        assert!(error.contains("controller.quorum.bootstrap.servers"), "{error}");
    }

    #[test]
    fn other_settings_only_warn() {
        for (key, value) in
            [("cfg.num.io.threads", "8"), ("zookeeper.connect", ""), ("service.host", "10.0.0.1")]
        {
            assert_eq!(start_with(key, value).unwrap().1, [key]);
        }
        let key = "metadata.log.max.record.bytes.between.snapshots";
        let (config, _) = start_with(key, "2800").unwrap();
        assert_eq!((config.long(key), config.replaced.len()), (8 << 20, 1));
    }
}
