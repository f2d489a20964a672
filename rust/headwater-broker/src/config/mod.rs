//! The table of topic, group and broker settings, and all that derives from it: parsing of `server.properties`,
//! DescribeConfigs, validation of changes, the settings of logs, and the reference page.
//!
//! ```text
//!   topic override ─┐
//!   broker, dynamic ─┤                      ┌─ LogConfig of a partition
//!   all brokers, dynamic ─┼─ resolve(key) ──┼─ DescribeConfigs: value, source, synonyms
//!   server.properties ─┤                    └─ settings of the broker
//!   default ─┘
//! ```

mod broker;
mod effective;
mod group;
mod group_config;
mod key;
mod layers;
mod listener;
pub(crate) mod policy;
mod properties;
mod reference;
mod security;
mod topic;
mod topic_config;
mod unknown;

pub(crate) use group_config::ShareSettings;
pub use key::{ConfigError, Effect, Key, Kind, Restriction, Unit, Update, Valid};
pub(crate) use key::{OffsetReset, elements};
pub use layers::{Layers, Resolved, Source, Synonym, Values};
pub use listener::{Listener, PLAINTEXT, is_loopback};
pub use properties::{BrokerConfig, settings_in_process, settings_without_file};
pub use reference::reference_page;
pub(crate) use topic_config::{TopicCompression, TopicSettings, check_topic_configs, is_internal};

/// Returns every topic key, sorted by name.
pub fn topic_keys() -> &'static [Key] {
    topic::TOPIC_KEYS
}

/// Returns every broker key, sorted by name.
pub fn broker_keys() -> &'static [Key] {
    broker::BROKER_KEYS
}

/// Returns every group key, sorted by name.
pub fn group_keys() -> &'static [Key] {
    group::GROUP_KEYS
}

/// Returns the group key with this name.
pub fn group_key(name: &str) -> Option<&'static Key> {
    find(group::GROUP_KEYS, name)
}

/// Returns the topic key with this name.
pub fn topic_key(name: &str) -> Option<&'static Key> {
    find(topic::TOPIC_KEYS, name)
}

/// Returns the broker key with this name.
pub fn broker_key(name: &str) -> Option<&'static Key> {
    find(broker::BROKER_KEYS, name)
}

/// Returns the keys among `names` that are accepted but have no effect.
pub(crate) fn without_effect<'a>(
    keys: &'static [Key],
    names: impl IntoIterator<Item = &'a str>,
) -> Vec<&'static str> {
    let known = names.into_iter().filter_map(|name| find(keys, name));
    known.filter(|key| key.effect == Effect::Ignored).map(|key| key.name).collect()
}

/// Suggests a key for an unknown name: one with a similar spelling, if there is any.
pub fn nearest_key(keys: &'static [Key], name: &str) -> Option<&'static str> {
    headwater_error::nearest(name, keys.iter().map(|key| key.name))
}

fn find(keys: &'static [Key], name: &str) -> Option<&'static Key> {
    keys.binary_search_by(|key| key.name.cmp(name)).ok().map(|index| &keys[index])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_sorted_consistent_and_their_defaults_valid() {
        for keys in [topic_keys(), group_keys(), broker_keys()] {
            assert!(keys.is_sorted_by(|a, b| a.name < b.name), "binary search needs sorted keys");
            for key in keys {
                if let Some(default) = key.default {
                    assert_eq!(key.check(default).as_deref(), Ok(default), "{}", key.name);
                }
                for (synonym, _) in key.synonyms {
                    assert!(broker_key(synonym).is_some(), "{} has the unknown synonym {synonym}", key.name);
                }
                assert!(key.doc.ends_with('.'), "{}", key.name);
            }
        }
    }

    #[test]
    fn unknown_names_suggest_a_similar_key() {
        for (written, suggestion) in [
            ("retention_ms", Some("retention.ms")),
            ("retention", Some("retention.ms")),
            ("cleanup.polcy", Some("cleanup.policy")),
            ("color", None),
        ] {
            assert_eq!(nearest_key(topic_keys(), written), suggestion, "{written}");
        }
        assert_eq!(nearest_key(broker_keys(), "num.partition"), Some("num.partitions"));
    }

    #[test]
    fn topic_and_broker_keys_have_the_same_effect() {
        for key in topic_keys().iter().chain(group_keys()) {
            for (name, _) in key.synonyms {
                assert_eq!(broker_key(name).map(|synonym| synonym.effect), Some(key.effect), "{name}");
            }
        }
    }

    #[test]
    fn only_settings_that_the_broker_does_not_use_are_without_effect() {
        let names = ["unclean.leader.election.enable", "preallocate", "file.delete.delay.ms"];
        assert_eq!(without_effect(topic_keys(), names), ["preallocate", "file.delete.delay.ms"]);
    }

    #[test]
    fn topic_and_broker_keys_have_the_same_defaults() {
        for key in topic_keys().iter().chain(group_keys()) {
            let Some(default) = key.default else { continue };
            let fallback = key.synonyms.iter().find_map(|(name, unit)| {
                broker_key(name).and_then(|synonym| synonym.default).map(|value| unit.convert(value))
            });
            if let Some(fallback) = fallback {
                assert_eq!(fallback, default, "{}", key.name);
            }
        }
    }
}
