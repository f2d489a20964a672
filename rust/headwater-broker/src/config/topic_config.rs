//! The settings of a topic's partitions, resolved and parsed.

use std::collections::{BTreeMap, BTreeSet};

use headwater_log::{CleanupPolicy, LogConfig};
use headwater_record::{Compression, ProduceRules, TimestampType};
use headwater_security::memory::Part;

use super::key::replica;
use super::layers::{Layers, Values};
use super::{BrokerConfig, elements, nearest_key, topic_key, topic_keys};

/// The codec set by `compression.type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TopicCompression {
    /// The codec of the stored batches.
    pub(crate) codec: Compression,
    /// `compression.gzip.level` or `compression.zstd.level`; `None` for the other codecs.
    pub(crate) level: Option<i32>,
}

/// The partitions of a topic whose replicas on this broker are throttled.
#[derive(Debug, Clone)]
pub(crate) enum Throttled {
    All,
    Only(BTreeSet<i32>),
}

impl Throttled {
    fn parse(value: &str, node_id: i32) -> Throttled {
        let here = elements(value).filter_map(replica).filter(|(_, node)| *node == node_id);
        if value == "*" { Throttled::All } else { Throttled::Only(here.map(|(index, _)| index).collect()) }
    }

    /// Returns whether the replica of this partition is throttled.
    pub(crate) fn contains(&self, partition: i32) -> bool {
        match self {
            Throttled::All => true,
            Throttled::Only(partitions) => partitions.contains(&partition),
        }
    }
}

/// The settings of a topic's partitions.
#[derive(Debug, Clone)]
pub(crate) struct TopicSettings {
    /// Settings of the log.
    pub(crate) log: LogConfig,
    /// `retention.groups`. It depends on the topic's name, so [`BrokerConfig::topic_settings`] sets it.
    pub(crate) retention_groups: Vec<String>,
    /// `max.message.bytes`.
    pub(crate) max_message_bytes: usize,
    /// Rules for batches from producers.
    pub(crate) rules: ProduceRules,
    /// The codec of stored batches; `None` keeps the producer's.
    pub(crate) compression: Option<TopicCompression>,
    /// `leader.replication.throttled.replicas`.
    pub(crate) throttled_as_leader: Throttled,
    /// `follower.replication.throttled.replicas`.
    pub(crate) throttled_as_follower: Throttled,
    /// `unclean.leader.election.enable`.
    pub(crate) allows_unclean_election: bool,
}

/// Whether the topic is an internal topic that only coordinators write to.
pub(crate) fn is_internal(topic: &str) -> bool {
    matches!(topic, "__consumer_offsets" | "__transaction_state" | "__share_group_state")
}

impl TopicSettings {
    /// Resolves the settings of a topic; `topic` contains those set on the topic itself.
    pub(crate) fn resolve(
        broker: &BrokerConfig,
        layers: &Layers<'_>,
        topic: Option<&Values>,
    ) -> TopicSettings {
        let values = Lookup { layers, topic };
        let policy = values.text("cleanup.policy");
        let has = |word: &str| elements(&policy).any(|element| element == word);
        let timestamp_type = match values.text("message.timestamp.type").as_str() {
            "LogAppendTime" => TimestampType::LogAppendTime,
            _ => TimestampType::CreateTime,
        };
        let cleanup_policy = CleanupPolicy { delete: has("delete"), compact: has("compact") };
        let segment_ms = values.number::<i64>("segment.ms");
        let max_compaction_lag_ms = values.number("max.compaction.lag.ms");
        let flush_messages = values.number("flush.messages");
        let flush_ms = values.number("flush.ms");
        let log = LogConfig {
            segment_bytes: values.number("segment.bytes"),
            // Compaction skips the active segment, so it must close within the maximum compaction lag.
            segment_ms: if cleanup_policy.compact {
                segment_ms.min(max_compaction_lag_ms)
            } else {
                segment_ms
            },
            segment_jitter_ms: values.number("segment.jitter.ms"),
            segment_index_bytes: values.number("segment.index.bytes"),
            index_interval_bytes: values.number("index.interval.bytes"),
            cleanup_policy,
            retention_ms: values.number("retention.ms"),
            retention_bytes: values.number("retention.bytes"),
            min_cleanable_dirty_ratio: values.text("min.cleanable.dirty.ratio").parse().unwrap_or(0.5),
            min_compaction_lag_ms: values.number("min.compaction.lag.ms"),
            max_compaction_lag_ms,
            delete_retention_ms: values.number("delete.retention.ms"),
            timestamp_after_ms_max: values.number("message.timestamp.after.max.ms"),
            timestamp_type,
            producer_id_expiration_ms: layers.broker_number("producer.id.expiration.ms"),
            // With these limits, Kafka flushes every record before it acknowledges it.
            flush: values.text("headwater.flush") != "none" || flush_messages == 1 || flush_ms == 0,
            flush_messages,
            flush_ms,
            verify_reads: values.text("headwater.verify.reads") != "false",
            ..LogConfig::default()
        };
        let rules = ProduceRules {
            batch_size_max: values.number("max.message.bytes"),
            decompressed_size_max: broker
                .count("headwater.decompressed.bytes.max")
                .min(broker.memory.of(Part::Decompression)),
            compacted: log.cleanup_policy.compact,
            timestamp_type,
            timestamp_before_ms_max: values.number("message.timestamp.before.max.ms"),
            timestamp_after_ms_max: values.number("message.timestamp.after.max.ms"),
            from_client: true,
        };
        let max_message_bytes = rules.batch_size_max;
        let throttled = |name| Throttled::parse(&values.text(name), broker.node_id());
        let allows_unclean_election =
            values.text("unclean.leader.election.enable").eq_ignore_ascii_case("true");
        TopicSettings {
            log,
            retention_groups: Vec::new(),
            max_message_bytes,
            rules,
            compression: values.compression(),
            throttled_as_leader: throttled("leader.replication.throttled.replicas"),
            throttled_as_follower: throttled("follower.replication.throttled.replicas"),
            allows_unclean_election,
        }
    }
}

/// Looks up topic settings. Values were checked when they were set; an invalid one is replaced by its default.
struct Lookup<'a> {
    layers: &'a Layers<'a>,
    topic: Option<&'a Values>,
}

impl Lookup<'_> {
    fn text(&self, name: &str) -> String {
        let Some(key) = topic_key(name) else { return String::new() };
        let found = self.layers.topic_value(key, self.topic).value;
        let checked = found.and_then(|value| key.check(&value).ok());
        checked.or_else(|| key.default.map(str::to_owned)).unwrap_or_default()
    }

    fn number<T: TryFrom<i64> + Default>(&self, name: &str) -> T {
        let number: i64 = self.text(name).parse().unwrap_or_default();
        T::try_from(number).unwrap_or_default()
    }

    fn compression(&self) -> Option<TopicCompression> {
        let (codec, level) = match self.text("compression.type").as_str() {
            "uncompressed" => (Compression::None, None),
            "gzip" => (Compression::Gzip, Some(self.number("compression.gzip.level"))),
            "snappy" => (Compression::Snappy, None),
            "lz4" => (Compression::Lz4, None),
            "zstd" => (Compression::Zstd, Some(self.number("compression.zstd.level"))),
            _ => return None,
        };
        Some(TopicCompression { codec, level })
    }
}

/// Checks the settings of a topic; `changed` contains the keys that the request changes.
pub(crate) fn check_topic_configs(values: &Values, changed: &BTreeSet<String>) -> Result<(), String> {
    // Deleting an unknown setting has no effect. MirrorMaker does this with settings of other versions.
    for (name, value) in changed.iter().filter_map(|name| values.get_key_value(name)) {
        let key = topic_key(name).ok_or_else(|| unknown(name))?;
        // Appending could otherwise grow a list that the controller reads again with each change.
        if value.len() > 1 << 20 {
            return Err(format!("the value of `{name}` is longer than 1 MiB"));
        }
        key.check(value).map_err(|error| error.to_string())?;
    }
    check_lags(values)
}

/// Kafka starts this message with the same words.
fn unknown(name: &str) -> String {
    match nearest_key(topic_keys(), name) {
        Some(suggestion) => format!("unknown topic config name: {name}; did you mean {suggestion}?"),
        None => format!("unknown topic config name: {name}"),
    }
}

/// Checks that the minimum compaction lag does not exceed the maximum.
fn check_lags(values: &BTreeMap<String, String>) -> Result<(), String> {
    let number = |name: &str| values.get(name).and_then(|value| value.trim().parse::<i64>().ok());
    match (number("min.compaction.lag.ms"), number("max.compaction.lag.ms")) {
        (Some(least), Some(most)) if least > most => {
            Err(format!("`min.compaction.lag.ms` ({least}) must not exceed `max.compaction.lag.ms` ({most})"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(broker: &[(&str, &str)], topic: &[(&str, &str)]) -> TopicSettings {
        let (config, _) = BrokerConfig::from_properties(Some("/d".into()), broker.iter().copied()).unwrap();
        let layers = Layers { broker: None, cluster: None, fixed: config.values() };
        let topic = topic.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        TopicSettings::resolve(&config, &layers, Some(&topic))
    }

    #[test]
    fn the_defaults_match_kafka() {
        let settings = resolve(&[], &[]);
        assert_eq!(settings.log, LogConfig { timestamp_after_ms_max: 3_600_000, ..LogConfig::default() });
        assert_eq!(settings.rules.batch_size_max, ProduceRules::default().batch_size_max);
        assert_eq!(settings.rules.timestamp_after_ms_max, ProduceRules::default().timestamp_after_ms_max);
        assert_eq!(settings.compression, None);
    }

    #[test]
    fn compression_falls_back_to_the_broker_config() {
        let compression = |broker: &[(&str, &str)], topic: &[(&str, &str)]| {
            resolve(broker, topic).compression.map(|found| (found.codec, found.level))
        };
        let broker = [("compression.type", "zstd"), ("compression.zstd.level", "7")];
        assert_eq!(compression(&broker, &[]), Some((Compression::Zstd, Some(7))));
        assert_eq!(compression(&broker, &[("compression.type", "producer")]), None);
        assert_eq!(
            compression(&broker, &[("compression.type", "uncompressed")]),
            Some((Compression::None, None))
        );
        let gzip = [("compression.type", "gzip"), ("compression.gzip.level", "9")];
        assert_eq!(compression(&broker, &gzip), Some((Compression::Gzip, Some(9))));
    }

    #[test]
    fn topic_configs_override_broker_configs() {
        let settings = resolve(
            &[("log.retention.hours", "1"), ("headwater.flush", "none"), ("message.max.bytes", "5000")],
            &[
                ("retention.ms", "-1"),
                ("cleanup.policy", " compact , delete"),
                ("message.timestamp.type", "LogAppendTime"),
            ],
        );
        assert_eq!((settings.log.retention_ms, settings.log.flush), (-1, false));
        assert_eq!(settings.log.cleanup_policy, CleanupPolicy::COMPACT_DELETE);
        assert!(settings.rules.compacted);
        assert_eq!(settings.rules.timestamp_type, TimestampType::LogAppendTime);
        assert_eq!(settings.rules.batch_size_max, 5000);
    }

    #[test]
    fn errors_name_the_invalid_key() {
        let check = |pairs: &[(&str, &str)]| {
            let values: Values = pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
            let changed = values.keys().cloned().collect();
            check_topic_configs(&values, &changed)
        };
        assert_eq!(check(&[("retention.ms", "5"), ("segment.bytes", "1048576")]), Ok(()));
        assert!(check(&[("segment.bytes", "1048575")]).unwrap_err().contains("segment.bytes"));
        assert!(check(&[("retention.msec", "5")]).unwrap_err().contains("retention.msec"));
        assert!(check(&[("min.compaction.lag.ms", "6"), ("max.compaction.lag.ms", "5")]).is_err());
    }
}
