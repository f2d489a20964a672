//! Incremental changes of configurations.
//!
//! A [`ConfigPolicy`] from outside the crate defines the keys, their valid values and their defaults. The controller
//! only implements setting, deleting, appending and subtracting.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::error::ConfigError;
use crate::image::{MetadataImage, TopicImage};
use crate::records::{ConfigRecord, ConfigResource, ConfigResourceKind, MetadataRecord, MinInsyncRecord};

/// The number of in-sync replicas that a record needs to be committed.
pub(crate) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
/// The default for topics with three or more replicas: the loss of one disk loses no records.
const MIN_INSYNC_REPLICAS_OF_MANY: i32 = 2;

/// Validates configurations. Implementations are pure: the same arguments always have the same result.
pub trait ConfigPolicy: Send + Sync + 'static {
    /// Returns whether topics whose names differ only in case would share their folders.
    fn ignores_case(&self) -> bool {
        false
    }

    /// Checks all values that `resource` would have after a change of the keys in `changed`.
    ///
    /// # Errors
    /// A message for the user. The policy decides whether unknown keys are allowed.
    fn validate(
        &self,
        image: &MetadataImage,
        resource: &ConfigResource,
        values: &BTreeMap<String, String>,
        changed: &BTreeSet<String>,
    ) -> Result<(), String>;

    /// Returns whether the value of `key` is a comma-separated list, which supports append and subtract.
    fn is_list(&self, kind: ConfigResourceKind, key: &str) -> bool;

    /// Returns the default of `key`, to which append and subtract apply if nothing is set.
    fn default_value(&self, image: &MetadataImage, resource: &ConfigResource, key: &str) -> Option<String>;

    /// Returns the configured value of a topic's `key`, from any level; `None` if only the built-in default applies.
    fn configured(&self, image: &MetadataImage, topic: &str, key: &str) -> Option<String> {
        image.configs.value(ConfigResourceKind::Topic, topic, key).map(str::to_owned)
    }
}

/// Returns the value of a boolean topic configuration; `None` if it is not configured.
pub(crate) fn is_enabled(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    topic: &str,
    key: &str,
) -> Option<bool> {
    policy.configured(image, topic, key).map(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Returns the effective `min.insync.replicas` of a topic: the configured value, else 2 for three or more replicas,
/// else 1.
pub(crate) fn min_insync_replicas(configured: Option<&str>, replicas: usize) -> i32 {
    let configured = configured.and_then(|value| value.trim().parse().ok()).filter(|value| *value >= 1);
    configured.unwrap_or(if replicas >= 3 { MIN_INSYNC_REPLICAS_OF_MANY } else { 1 })
}

/// Returns the records that update the effective `min.insync.replicas` of topics after a change of `changed`.
pub(crate) fn refresh_min_insync(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    changed: &ConfigResource,
) -> Vec<MetadataRecord> {
    let topics: Vec<&Arc<TopicImage>> = match changed.kind {
        ConfigResourceKind::Topic => image.topics.by_name(&changed.name).into_iter().collect(),
        _ => image.topics.iter().collect(),
    };
    let mut records = Vec::new();
    for topic in topics {
        let configured = policy.configured(image, &topic.name, MIN_INSYNC_REPLICAS);
        let counts = topic.partitions.iter().map(|partition| partition.target().len());
        let replicas = counts.max().unwrap_or(0);
        let min_insync_replicas = min_insync_replicas(configured.as_deref(), replicas);
        if topic.min_insync_replicas != min_insync_replicas {
            records
                .push(MetadataRecord::MinInsync(MinInsyncRecord { topic_id: topic.id, min_insync_replicas }));
        }
    }
    records
}

/// Accepts everything, and treats every value as a list. For tests and tools.
#[derive(Debug, Clone, Copy, Default)]
pub struct AcceptAnyConfig;

impl ConfigPolicy for AcceptAnyConfig {
    fn validate(
        &self,
        _: &MetadataImage,
        _: &ConfigResource,
        _: &BTreeMap<String, String>,
        _: &BTreeSet<String>,
    ) -> Result<(), String> {
        Ok(())
    }

    fn is_list(&self, _: ConfigResourceKind, _: &str) -> bool {
        true
    }

    fn default_value(&self, _: &MetadataImage, _: &ConfigResource, _: &str) -> Option<String> {
        None
    }
}

/// The kinds of changes to a key, with Kafka's codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[repr(i8)]
pub enum ConfigOperationKind {
    /// Sets the value.
    Set = 0,
    /// Resets the key to its default.
    Delete = 1,
    /// Adds elements to the list, unless they are in it already.
    Append = 2,
    /// Removes elements from the list.
    Subtract = 3,
}

impl ConfigOperationKind {
    /// Returns the kind with Kafka's `code`.
    pub fn from_code(code: i8) -> Option<ConfigOperationKind> {
        [Self::Set, Self::Delete, Self::Append, Self::Subtract].into_iter().find(|kind| *kind as i8 == code)
    }
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigOperation {
    /// The key.
    pub key: String,
    /// The kind of change.
    pub kind: ConfigOperationKind,
    /// The value; required for all kinds but `Delete`.
    pub value: Option<String>,
}

/// A change of several keys of one resource. Either all are changed or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigChange {
    /// The resource.
    pub resource: ConfigResource,
    /// The changes.
    pub operations: Vec<ConfigOperation>,
}

/// Returns the records that change the configuration of one resource.
pub(crate) fn alter(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    request: &ConfigChange,
) -> Result<Vec<MetadataRecord>, ConfigError> {
    check_resource(image, &request.resource)?;
    let ConfigResource { kind, ref name } = request.resource;
    let current = image.configs.of(kind, name);
    let mut values = current.map(|values| values.as_ref().clone()).unwrap_or_default();
    let mut changed = BTreeSet::new();
    for operation in &request.operations {
        if operation.key.is_empty() {
            return Err(ConfigError::InvalidRequest("a configuration key is empty".into()));
        }
        if !changed.insert(operation.key.clone()) {
            return Err(ConfigError::InvalidRequest(format!("key `{}` occurs twice", operation.key)));
        }
        match target(image, policy, &request.resource, &values, operation)? {
            Some(value) => values.insert(operation.key.clone(), value),
            None => values.remove(&operation.key),
        };
    }
    policy.validate(image, &request.resource, &values, &changed).map_err(ConfigError::Invalid)?;
    let mut records = Vec::new();
    for key in changed {
        let before = current.and_then(|current| current.get(&key));
        let after = values.get(&key);
        if before != after {
            let resource = request.resource.clone();
            records.push(MetadataRecord::Config(ConfigRecord { resource, key, value: after.cloned() }));
        }
    }
    Ok(records)
}

fn check_resource(image: &MetadataImage, resource: &ConfigResource) -> Result<(), ConfigError> {
    match resource.kind {
        ConfigResourceKind::Topic if image.topics.by_name(&resource.name).is_none() => {
            Err(ConfigError::UnknownTopic(resource.name.clone()))
        }
        ConfigResourceKind::Broker if !resource.name.is_empty() => match resource.name.parse() {
            Ok(node_id) if image.brokers.get(node_id).is_some() => Ok(()),
            Ok(node_id) => Err(ConfigError::UnknownBroker(node_id)),
            Err(_) => Err(ConfigError::InvalidRequest(format!("`{}` is not a broker id", resource.name))),
        },
        ConfigResourceKind::BrokerLogger => {
            Err(ConfigError::InvalidRequest("log levels are not kept in the cluster's metadata".into()))
        }
        ConfigResourceKind::Group | ConfigResourceKind::ClientMetrics if resource.name.is_empty() => {
            Err(ConfigError::InvalidRequest("the resource has no name".into()))
        }
        _ => Ok(()),
    }
}

/// Returns the value of the key after the operation; `None` if it is reset to its default.
fn target(
    image: &MetadataImage,
    policy: &dyn ConfigPolicy,
    resource: &ConfigResource,
    values: &BTreeMap<String, String>,
    operation: &ConfigOperation,
) -> Result<Option<String>, ConfigError> {
    let key = &operation.key;
    if operation.kind == ConfigOperationKind::Delete {
        return Ok(None);
    }
    let Some(value) = &operation.value else {
        return Err(ConfigError::InvalidRequest(format!("key `{key}` has no value")));
    };
    if operation.kind == ConfigOperationKind::Set {
        return Ok(Some(value.clone()));
    }
    if !policy.is_list(resource.kind, key) {
        return Err(ConfigError::Invalid(format!(
            "`{key}` is not a list and does not support append or subtract"
        )));
    }
    let start =
        values.get(key).cloned().or_else(|| policy.default_value(image, resource, key)).unwrap_or_default();
    let mut elements: Vec<&str> = split(&start).collect();
    if operation.kind == ConfigOperationKind::Append {
        let mut known: BTreeSet<&str> = elements.iter().copied().collect();
        for element in split(value) {
            if known.insert(element) {
                elements.push(element);
            }
        }
    } else {
        let removed: BTreeSet<&str> = split(value).collect();
        elements.retain(|element| !removed.contains(element));
    }
    Ok(Some(elements.join(",")))
}

fn split(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|element| !element.is_empty())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{cluster, replay, with_topic};
    use super::*;
    use crate::error::{
        BROKER_ID_NOT_REGISTERED, INVALID_CONFIG, INVALID_REQUEST, UNKNOWN_TOPIC_OR_PARTITION,
    };

    struct Policy;

    impl ConfigPolicy for Policy {
        fn validate(
            &self,
            _: &MetadataImage,
            _: &ConfigResource,
            values: &BTreeMap<String, String>,
            changed: &BTreeSet<String>,
        ) -> Result<(), String> {
            match values.iter().find(|(key, value)| changed.contains(*key) && *value == "bad") {
                Some((key, _)) => Err(format!("`{key}` is bad")),
                None => Ok(()),
            }
        }

        fn is_list(&self, _: ConfigResourceKind, key: &str) -> bool {
            key == "cleanup.policy"
        }

        fn default_value(&self, _: &MetadataImage, _: &ConfigResource, _: &str) -> Option<String> {
            Some("delete".into())
        }
    }

    fn change(operations: &[(ConfigOperationKind, &str, Option<&str>)]) -> ConfigChange {
        let operations = operations
            .iter()
            .map(|(kind, key, value)| ConfigOperation {
                key: (*key).into(),
                kind: *kind,
                value: value.map(Into::into),
            })
            .collect();
        ConfigChange { resource: ConfigResource::topic("a"), operations }
    }

    fn image() -> MetadataImage {
        let mut image = cluster(1, &[]);
        with_topic(&mut image, "a", 1, 1);
        image
    }

    use ConfigOperationKind::{Append, Delete, Set, Subtract};

    #[test]
    fn values_are_set_and_deleted() {
        let mut image = image();
        let records =
            alter(&image, &Policy, &change(&[(Set, "x", Some("1")), (Set, "y", Some("2"))])).unwrap();
        replay(&mut image, &records);
        assert_eq!(image.configs.value(ConfigResourceKind::Topic, "a", "x"), Some("1"));
        assert_eq!(alter(&image, &Policy, &change(&[(Set, "x", Some("1"))])), Ok(vec![]));
        let records = alter(&image, &Policy, &change(&[(Delete, "x", None), (Delete, "y", None)])).unwrap();
        replay(&mut image, &records);
        assert!(image.configs.of(ConfigResourceKind::Topic, "a").is_none());
    }

    #[test]
    fn lists_grow_from_their_default_and_shrink() {
        let mut image = image();
        let key = "cleanup.policy";
        let step = |image: &mut MetadataImage, kind, value| {
            let records = alter(image, &Policy, &change(&[(kind, key, Some(value))])).unwrap();
            replay(image, &records);
            image.configs.value(ConfigResourceKind::Topic, "a", key).map(str::to_owned)
        };
        assert_eq!(step(&mut image, Append, "compact").as_deref(), Some("delete,compact"));
        assert_eq!(step(&mut image, Append, "compact").as_deref(), Some("delete,compact"));
        assert_eq!(step(&mut image, Subtract, "delete").as_deref(), Some("compact"));
        let error = alter(&image, &Policy, &change(&[(Append, "x", Some("1"))])).unwrap_err();
        assert_eq!(error.kafka_code(), INVALID_CONFIG);
    }

    #[test]
    fn invalid_changes_get_the_matching_error_code() {
        let image = image();
        let code = |request: &ConfigChange| alter(&image, &Policy, request).unwrap_err().kafka_code();
        assert_eq!(code(&change(&[(Set, "x", Some("bad"))])), INVALID_CONFIG);
        assert_eq!(code(&change(&[(Set, "x", None)])), INVALID_REQUEST);
        assert_eq!(code(&change(&[(Set, "x", Some("1")), (Delete, "x", None)])), INVALID_REQUEST);
        assert_eq!(
            code(&ConfigChange { resource: ConfigResource::topic("b"), operations: vec![] }),
            UNKNOWN_TOPIC_OR_PARTITION
        );
        assert_eq!(
            code(&ConfigChange { resource: ConfigResource::broker(Some(9)), operations: vec![] }),
            BROKER_ID_NOT_REGISTERED
        );
        let all = ConfigChange { resource: ConfigResource::broker(None), operations: vec![] };
        assert_eq!(alter(&image, &Policy, &all), Ok(vec![]));
    }
}
