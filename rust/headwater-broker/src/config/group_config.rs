//! The settings in effect for a group, and the rules for changing them.

use std::collections::BTreeSet;

use headwater_controller::{ConfigResourceKind, MetadataImage, check_topic_name};

use super::{BrokerConfig, Layers, OffsetReset, Values, broker_key, group_key, group_keys, nearest_key};

/// The group setting that names the topic for dead letters.
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// Values are parsed for each heartbeat, and the longest useful one is a topic name.
const VALUE_BYTES_MAX: usize = 255;

/// The settings of a share group that the leaders of its partitions apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ShareSettings {
    pub(crate) lock_duration_ms: i32,
    pub(crate) delivery_count_limit: i16,
    pub(crate) backoff_ms: i32,
    pub(crate) backoff_ms_max: i32,
    pub(crate) record_locks_max: usize,
    pub(crate) offset_reset: OffsetReset,
    pub(crate) is_read_committed: bool,
    pub(crate) may_renew: bool,
    pub(crate) dead_letter_topic: Option<String>,
    /// Whether dead letters contain the data of their records.
    pub(crate) copies_dead_letters: bool,
}

impl BrokerConfig {
    /// Returns the effective value of a group setting in canonical form; `None` if there is no such setting.
    pub(crate) fn group_value(&self, image: &MetadataImage, group_id: &str, name: &str) -> Option<String> {
        let key = group_key(name)?;
        let set = image.configs.of(ConfigResourceKind::Group, group_id).map(AsRef::as_ref);
        let value = self.layers_in(image).group_value(key, set).value?;
        key.check(&value).ok().or_else(|| key.default.map(str::to_owned))
    }

    /// Returns the effective settings of a share group.
    pub(crate) fn share_settings(&self, image: &MetadataImage, group_id: &str) -> ShareSettings {
        let text = |name: &str| self.group_value(image, group_id, name).unwrap_or_default();
        ShareSettings {
            lock_duration_ms: text("share.record.lock.duration.ms").parse().unwrap_or_default(),
            delivery_count_limit: text("share.delivery.count.limit").parse().unwrap_or_default(),
            backoff_ms: text("headwater.retry.backoff.ms").parse().unwrap_or_default(),
            backoff_ms_max: text("headwater.retry.backoff.max.ms").parse().unwrap_or_default(),
            record_locks_max: text("share.partition.max.record.locks").parse().unwrap_or_default(),
            offset_reset: OffsetReset::parse(&text("share.auto.offset.reset")).unwrap_or(OffsetReset::Latest),
            is_read_committed: text("share.isolation.level") == "read_committed",
            may_renew: text("share.renew.acknowledge.enable") == "true",
            dead_letter_topic: Some(text(DEAD_LETTER_TOPIC)).filter(|topic| !topic.is_empty()),
            copies_dead_letters: text("errors.deadletterqueue.copy.record.enable") == "true",
        }
    }

    /// Returns whether a missing dead-letter topic is created.
    pub(crate) fn creates_dead_letter_topics(&self, image: &MetadataImage) -> bool {
        self.dynamic_text(image, "errors.deadletterqueue.auto.create.topics.enable") == "true"
    }

    /// Checks that share groups may write dead letters to `topic` (KIP-1191). It does not have to exist.
    pub(crate) fn accepts_dead_letters(&self, image: &MetadataImage, topic: &str) -> Result<(), String> {
        const ENABLE: &str = "errors.deadletterqueue.group.enable";
        const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
        check_dead_letter_name(topic)?;
        let prefix = self.dynamic_text(image, PREFIX);
        if !topic.starts_with(&prefix) {
            return Err(format!(
                "dead-letter topic `{topic}` does not start with `{prefix}`; use such a name, or change `{PREFIX}`"
            ));
        }
        let enable = image.configs.value(ConfigResourceKind::Topic, topic, ENABLE).unwrap_or_default();
        if image.topics.by_name(topic).is_some() && !enable.trim().eq_ignore_ascii_case("true") {
            return Err(format!("topic `{topic}` does not accept dead letters; set `{ENABLE}=true` on it"));
        }
        Ok(())
    }

    fn dynamic_text(&self, image: &MetadataImage, name: &str) -> String {
        let value =
            broker_key(name).and_then(|key| key.check(&self.layers_in(image).broker_value(key).value?).ok());
        value.unwrap_or_default()
    }
}

fn check_dead_letter_name(topic: &str) -> Result<(), String> {
    if topic.starts_with("__") {
        return Err(format!(
            "dead-letter topic `{topic}` starts with `__`, which is reserved for internal topics"
        ));
    }
    check_topic_name(topic).map_err(|error| error.to_string())
}

/// Checks the `values` that a group would have after a change of the keys in `changed`.
pub(super) fn check_group_configs(
    layers: &Layers<'_>,
    values: &Values,
    changed: &BTreeSet<String>,
) -> Result<(), String> {
    for (name, value) in changed.iter().filter_map(|name| values.get_key_value(name)) {
        let key = group_key(name).ok_or_else(|| unknown(name))?;
        if value.len() > VALUE_BYTES_MAX {
            return Err(format!("the value of `{name}` is longer than {VALUE_BYTES_MAX} bytes"));
        }
        if let Some([(lower, least), (upper, most)]) = layers.group_bounds(key)
            && let Ok(number) = value.trim().parse::<i64>()
            && !(least..=most).contains(&number)
        {
            let bound = if number < least { lower } else { upper };
            return Err(format!(
                "`{name}` must be from {least} to {most}, not {number}; to allow it, change `{bound}` on the brokers"
            ));
        }
        let value = key.check(value).map_err(|error| error.to_string())?;
        if name == DEAD_LETTER_TOPIC && !value.is_empty() {
            check_dead_letter_name(&value)?;
        }
    }
    let number = |name: &str| layers.group_value(group_key(name)?, Some(values)).value?.parse::<i64>().ok();
    for group_type in ["consumer", "share"] {
        let interval = format!("{group_type}.heartbeat.interval.ms");
        let timeout = format!("{group_type}.session.timeout.ms");
        if (changed.contains(&interval) || changed.contains(&timeout))
            && number(&interval) >= number(&timeout)
        {
            return Err(format!("`{interval}` must be less than `{timeout}`"));
        }
    }
    Ok(())
}

fn unknown(name: &str) -> String {
    if name.starts_with("streams.") {
        return format!("`{name}` is not supported: there are no streams groups");
    }
    match nearest_key(group_keys(), name) {
        Some(suggestion) => format!("unknown group config name: {name}; did you mean {suggestion}?"),
        None => format!("unknown group config name: {name}"),
    }
}
