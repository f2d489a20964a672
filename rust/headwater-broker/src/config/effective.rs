//! The settings in effect: the configuration that the broker was started with, and the overrides in the metadata.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use headwater_client::admin::RETENTION_GROUPS;
use headwater_controller::{ConfigResourceKind, MetadataImage};

use super::key::address_count;
use super::{BrokerConfig, Layers, TopicSettings, broker_key, elements, topic_key};

impl BrokerConfig {
    /// Returns a setting that is given in milliseconds; zero if it is negative.
    pub(crate) fn duration(&self, name: &str) -> Duration {
        Duration::from_millis(u64::try_from(self.long(name)).unwrap_or(0))
    }

    /// Returns how long a follower may lag before it leaves the ISR.
    pub(crate) fn replica_lag_max(&self) -> Duration {
        self.duration("replica.lag.time.max.ms")
    }

    /// Returns how often the data directory looks for logs to compact.
    pub(crate) fn compaction_check_interval(&self, image: &MetadataImage) -> Duration {
        let interval_ms = self.layers_in(image).broker_number("log.cleaner.backoff.ms");
        Duration::from_millis(u64::try_from(interval_ms).unwrap_or(1).max(1))
    }

    /// Returns how many connections the clients at `address` may have. `image` is `None` before the metadata is open.
    pub(crate) fn connections_max_from(&self, image: Option<&MetadataImage>, address: IpAddr) -> usize {
        let fixed = Layers { broker: None, cluster: None, fixed: self.values() };
        let layers = image.map_or(fixed, |image| self.layers_in(image));
        let overrides = broker_key("max.connections.per.ip.overrides")
            .and_then(|key| layers.broker_value(key).value)
            .unwrap_or_default();
        let own = elements(&overrides).filter_map(address_count).find(|(other, _)| *other == address);
        let general = || usize::try_from(layers.broker_number("max.connections.per.ip")).unwrap_or(0);
        own.map_or_else(general, |(_, count)| count)
    }

    /// Returns the effective settings of a topic in `image`.
    pub(crate) fn topic_settings(&self, image: &MetadataImage, topic: &str) -> TopicSettings {
        let set = image.configs.of(ConfigResourceKind::Topic, topic);
        let mut settings = TopicSettings::resolve(self, &self.layers_in(image), set.map(AsRef::as_ref));
        settings.retention_groups = self.retention_groups(image, topic);
        settings.log.waits_for_groups = !settings.retention_groups.is_empty();
        let mirror = image.topics.by_name(topic).and_then(|topic| image.mirrors.get(topic.id));
        if mirror.is_some_and(|mirror| mirror.generation != 0) {
            // Batches that were copied while compaction was off have an unchecked size. The factor leaves room for
            // valid ones, whose timestamps take more bytes once they have a delete horizon.
            settings.log.decompressed_size_max = 2 * self.count("headwater.decompressed.bytes.max");
        }
        if mirror.is_some_and(|mirror| mirror.state.is_copy()) {
            // A mirror follows the log start of its source. Its own retention would delete old records on arrival.
            settings.log.retention_ms = -1;
            settings.log.retention_bytes = -1;
        }
        settings
    }

    /// Returns the groups for which the retention of a topic waits.
    pub(crate) fn retention_groups(&self, image: &MetadataImage, topic: &str) -> Vec<String> {
        let Some(key) = topic_key(RETENTION_GROUPS) else { return Vec::new() };
        let set = image.configs.of(ConfigResourceKind::Topic, topic).map(AsRef::as_ref);
        let value = self.layers_in(image).named_topic_value(key, topic, set).value.unwrap_or_default();
        let distinct = BTreeSet::from_iter(elements(&value));
        distinct.into_iter().map(str::to_owned).collect()
    }

    /// Returns the layers in which the configs of this broker are looked up.
    pub(crate) fn layers_in<'a>(&'a self, image: &'a MetadataImage) -> Layers<'a> {
        let broker = image.configs.of(ConfigResourceKind::Broker, &self.node_id().to_string());
        let cluster = image.configs.of(ConfigResourceKind::Broker, "");
        Layers {
            broker: broker.map(AsRef::as_ref),
            cluster: cluster.map(AsRef::as_ref),
            fixed: self.values(),
        }
    }
}
