//! Validates config changes for the controller, based on the table of config keys.

use std::collections::{BTreeMap, BTreeSet};

use headwater_client::admin::{RETENTION_GROUPS, RETENTION_GROUPS_DEFAULT};
use headwater_controller::{
    ConfigPolicy, ConfigResource, ConfigResourceKind, DRAINED_SETTING, METADATA_LEVEL_RETENTION_GROUPS,
    MetadataImage, VOTERS_SETTING,
};

use super::group_config::check_group_configs;
use super::security::configures_security;
use crate::config::{
    BrokerConfig, Key, Kind, Layers, Source, Update, broker_key, check_topic_configs, topic_key,
};

/// The config policy of a broker. Defaults come from the broker's own configuration.
pub(crate) struct TablePolicy {
    config: BrokerConfig,
    /// Whether the file system of the data directory ignores case.
    pub(crate) ignores_case: bool,
}

impl TablePolicy {
    /// Creates a policy whose defaults come from `config`.
    pub(crate) fn new(config: BrokerConfig) -> TablePolicy {
        TablePolicy { config, ignores_case: false }
    }

    /// Returns the layers without the configs of a single broker: all brokers must compute the same value.
    fn shared_layers<'a>(&'a self, image: &'a MetadataImage) -> Layers<'a> {
        Layers { broker: None, ..self.config.layers_in(image) }
    }
}

fn key(kind: ConfigResourceKind, name: &str) -> Option<&'static Key> {
    match kind {
        ConfigResourceKind::Topic => topic_key(name),
        ConfigResourceKind::Broker => broker_key(name),
        _ => None,
    }
}

fn check_broker_configs(values: &BTreeMap<String, String>, changed: &BTreeSet<String>) -> Result<(), String> {
    for name in changed {
        if configures_security(name) && values.contains_key(name) {
            return Err(format!(
                "`{name}` can only be set in the broker's configuration; to change certificates, replace their files, \
                 which the broker reloads within seconds"
            ));
        }
        let Some(key) = broker_key(name) else {
            match values.contains_key(name) {
                true => return Err(format!("unknown broker config name: {name}")),
                // Deleting an unknown setting is allowed, and has no effect.
                false => continue,
            }
        };
        if key.update == Update::ReadOnly {
            return Err(format!(
                "`{name}` is only read when the broker starts: set it in the broker's configuration and restart"
            ));
        }
        if let Some(value) = values.get(name) {
            key.check(value).map_err(|error| error.to_string())?;
        }
    }
    check_clients_can_connect(values)
}

/// Rejects a limit that locks out all clients, including the one that could change it back.
fn check_clients_can_connect(values: &BTreeMap<String, String>) -> Result<(), String> {
    let value = |name: &str| values.get(name).map_or("", |value| value.trim());
    if value("max.connections.per.ip").parse() == Ok(0_i32)
        && value("max.connections.per.ip.overrides").is_empty()
    {
        return Err(
            "`max.connections.per.ip=0` would lock out all clients: also set `max.connections.per.ip.overrides`"
                .to_owned(),
        );
    }
    Ok(())
}

/// Rejects settings that only apply to a single broker, or only to all.
fn check_scope(resource: &ConfigResource, values: &BTreeMap<String, String>) -> Result<(), String> {
    let (names, scope) = match resource.name.is_empty() {
        true => (&[DRAINED_SETTING][..], "a single broker"),
        false => (&[VOTERS_SETTING, RETENTION_GROUPS_DEFAULT][..], "all brokers"),
    };
    match names.iter().find(|name| values.contains_key(**name)) {
        Some(name) => Err(format!("`{name}` can only be set for {scope}")),
        None => Ok(()),
    }
}

impl ConfigPolicy for TablePolicy {
    fn ignores_case(&self) -> bool {
        self.ignores_case
    }

    fn validate(
        &self,
        image: &MetadataImage,
        resource: &ConfigResource,
        values: &BTreeMap<String, String>,
        changed: &BTreeSet<String>,
    ) -> Result<(), String> {
        if values.contains_key(RETENTION_GROUPS) || values.contains_key(RETENTION_GROUPS_DEFAULT) {
            image.require_level(METADATA_LEVEL_RETENTION_GROUPS, "retention groups")?;
        }
        match resource.kind {
            ConfigResourceKind::Topic => check_topic_configs(values, changed),
            ConfigResourceKind::Broker => {
                check_scope(resource, values).and_then(|()| check_broker_configs(values, changed))
            }
            ConfigResourceKind::Group => {
                let layers = Layers { broker: None, cluster: None, fixed: self.config.values() };
                check_group_configs(&layers, values, changed)
            }
            _ => Err("configs of this kind are not supported: use a topic, a group or a broker".to_owned()),
        }
    }

    fn is_list(&self, kind: ConfigResourceKind, name: &str) -> bool {
        key(kind, name).is_some_and(|key| key.kind == Kind::List)
    }

    fn configured(&self, image: &MetadataImage, topic: &str, name: &str) -> Option<String> {
        let key = topic_key(name)?;
        let set = image.configs.of(ConfigResourceKind::Topic, topic);
        let resolved = self.shared_layers(image).named_topic_value(key, topic, set.map(AsRef::as_ref));
        if resolved.source == Source::Default { None } else { resolved.value }
    }

    fn default_value(&self, image: &MetadataImage, resource: &ConfigResource, name: &str) -> Option<String> {
        let key = key(resource.kind, name)?;
        let layers = self.shared_layers(image);
        match resource.kind {
            ConfigResourceKind::Topic => layers.named_topic_value(key, &resource.name, None).value,
            _ => layers.broker_value(key).value,
        }
    }
}
