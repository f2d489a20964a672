//! Resolves the value of a config key from several layers.
//!
//! A value set on the topic or group wins. Next come the broker keys that its key falls back to: set dynamically for
//! this broker, dynamically for all brokers, or in the configuration file. The default comes last. DescribeConfigs
//! returns this list of candidates as "synonyms".

use std::collections::BTreeMap;

use headwater_client::admin::RETENTION_GROUPS;

use super::broker_key;
use super::key::{Key, Unit};

/// Where a value was set, with the codes used by DescribeConfigs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum Source {
    /// Set on the topic.
    Topic = 1,
    /// Set at run time for this broker.
    DynamicBroker = 2,
    /// Set at run time for all brokers.
    DynamicDefault = 3,
    /// In the configuration that the broker started with.
    Static = 4,
    /// Not set: the built-in default.
    Default = 5,
    /// Set on the group.
    Group = 8,
}

/// The names and values set in one layer.
pub type Values = BTreeMap<String, String>;

/// The broker layers in which a value is looked up.
#[derive(Debug, Clone, Copy)]
pub struct Layers<'a> {
    /// Set at run time for this broker.
    pub broker: Option<&'a Values>,
    /// Set at run time for all brokers.
    pub cluster: Option<&'a Values>,
    /// The configuration the broker started with.
    pub fixed: &'a Values,
}

/// One candidate for the value of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Synonym {
    /// The key under which the value was set.
    pub name: &'static str,
    /// The value as it was set, in the unit of that key.
    pub value: String,
    /// The layer that contains it.
    pub source: Source,
}

/// The effective value of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    /// The value in the unit of the key; `None` corresponds to Kafka's null.
    pub value: Option<String>,
    /// The layer that the value comes from.
    pub source: Source,
    /// All candidates, the effective one first.
    pub synonyms: Vec<Synonym>,
}

impl Layers<'_> {
    /// Resolves a broker key.
    pub fn broker_value(&self, key: &Key) -> Resolved {
        let names: Vec<(&'static str, Unit)> =
            std::iter::once((key.name, Unit::Same)).chain(key.synonyms.iter().copied()).collect();
        self.choose(key, self.candidates(&names))
    }

    /// Resolves a broker key whose value is an integer.
    pub fn broker_number(&self, name: &str) -> i64 {
        let checked = broker_key(name).and_then(|key| key.check(&self.broker_value(key).value?).ok());
        checked.and_then(|value| value.parse().ok()).unwrap_or_default()
    }

    /// Resolves a topic key; `topic` contains the settings of the topic.
    pub fn topic_value(&self, key: &Key, topic: Option<&Values>) -> Resolved {
        self.overridden(key, topic, Source::Topic)
    }

    /// Like [`topic_value`](Self::topic_value), for the topic `name`. Internal topics skip the default of
    /// `retention.groups`, because those groups never read them.
    pub fn named_topic_value(&self, key: &Key, name: &str, topic: Option<&Values>) -> Resolved {
        let skips_default = key.name == RETENTION_GROUPS && name.starts_with('_');
        let synonyms: &'static [(&str, Unit)] = if skips_default { &[] } else { key.synonyms };
        self.topic_value(&Key { synonyms, ..*key }, topic)
    }

    /// Resolves a group key; `group` contains the settings of the group. A value that was set before the broker got
    /// narrower bounds is moved into them.
    pub fn group_value(&self, key: &Key, group: Option<&Values>) -> Resolved {
        let mut resolved = self.overridden(key, group, Source::Group);
        if resolved.source == Source::Group
            && let Some([(_, least), (_, most)]) = self.group_bounds(key)
            && let Some(number) = resolved.value.as_ref().and_then(|value| value.trim().parse::<i64>().ok())
        {
            resolved.value = Some(number.max(least).min(most).to_string());
        }
        resolved
    }

    /// Returns the names and values of the broker keys with the lowest and the highest value of a group key.
    pub(super) fn group_bounds(&self, key: &Key) -> Option<[(&'static str, i64); 2]> {
        let (group_type, rest) = key.name.split_once('.')?;
        let bound = |side: &str| {
            let name = broker_key(&format!("group.{group_type}.{side}.{rest}"))?.name;
            Some((name, self.broker_number(name)))
        };
        Some([bound("min")?, bound("max")?])
    }

    fn overridden(&self, key: &Key, own: Option<&Values>, source: Source) -> Resolved {
        let mut found = Vec::new();
        if let Some(value) = own.and_then(|own| own.get(key.name)) {
            let synonym = Synonym { name: key.name, value: value.clone(), source };
            found.push((synonym, Unit::Same));
        }
        found.extend(self.candidates(key.synonyms));
        self.choose(key, found)
    }

    /// Like [`named_topic_value`](Self::named_topic_value), but with the effective `min.insync.replicas`, whose default
    /// depends on the number of replicas.
    pub fn value_in_topic(
        &self,
        key: &Key,
        name: &str,
        topic: Option<&Values>,
        min_insync_replicas: i32,
    ) -> Resolved {
        let mut resolved = self.named_topic_value(key, name, topic);
        if key.name == "min.insync.replicas" && resolved.source == Source::Default {
            let value = min_insync_replicas.to_string();
            for synonym in &mut resolved.synonyms {
                synonym.value.clone_from(&value);
            }
            resolved.value = Some(value);
        }
        resolved
    }

    fn candidates(&self, names: &[(&'static str, Unit)]) -> Vec<(Synonym, Unit)> {
        let layers = [
            (self.broker, Source::DynamicBroker),
            (self.cluster, Source::DynamicDefault),
            (Some(self.fixed), Source::Static),
        ];
        let mut found = Vec::new();
        for (layer, source) in layers {
            let Some(layer) = layer else { continue };
            for (name, unit) in names {
                if let Some(value) = layer.get(*name) {
                    found.push((Synonym { name, value: value.clone(), source }, *unit));
                }
            }
        }
        for (name, unit) in names {
            if let Some(default) = broker_key(name).and_then(|key| key.default) {
                let synonym = Synonym { name, value: default.to_owned(), source: Source::Default };
                found.push((synonym, *unit));
            }
        }
        found
    }

    fn choose(&self, key: &Key, found: Vec<(Synonym, Unit)>) -> Resolved {
        let (value, source) = match found.first() {
            Some((first, unit)) => (Some(unit.convert(&first.value)), first.source),
            None => (key.default.map(str::to_owned), Source::Default),
        };
        Resolved { value, source, synonyms: found.into_iter().map(|(synonym, _)| synonym).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::super::topic_key;
    use super::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn more_specific_layers_win_and_all_candidates_are_listed() {
        let key = topic_key("retention.ms").unwrap();
        let fixed = values(&[("log.retention.hours", "1")]);
        let cluster = values(&[("log.retention.ms", "5000")]);
        let layers = Layers { broker: None, cluster: None, fixed: &fixed };

        let resolved = layers.topic_value(key, None);
        assert_eq!((resolved.value.as_deref(), resolved.source), (Some("3600000"), Source::Static));

        let layers = Layers { cluster: Some(&cluster), ..layers };
        let resolved = layers.topic_value(key, None);
        assert_eq!((resolved.value.as_deref(), resolved.source), (Some("5000"), Source::DynamicDefault));

        let topic = values(&[("retention.ms", "7")]);
        let resolved = layers.topic_value(key, Some(&topic));
        assert_eq!((resolved.value.as_deref(), resolved.source), (Some("7"), Source::Topic));
        let names: Vec<_> = resolved.synonyms.iter().map(|s| (s.name, s.value.as_str(), s.source)).collect();
        assert_eq!(
            names,
            [
                ("retention.ms", "7", Source::Topic),
                ("log.retention.ms", "5000", Source::DynamicDefault),
                ("log.retention.hours", "1", Source::Static),
                ("log.retention.hours", "168", Source::Default),
            ]
        );
    }

    #[test]
    fn the_default_applies_when_nothing_is_set() {
        let fixed = Values::new();
        let layers = Layers { broker: None, cluster: None, fixed: &fixed };
        let resolved = layers.topic_value(topic_key("segment.bytes").unwrap(), None);
        assert_eq!((resolved.value.as_deref(), resolved.source), (Some("1073741824"), Source::Default));
        assert_eq!(resolved.synonyms[0].name, "log.segment.bytes");
    }
}
