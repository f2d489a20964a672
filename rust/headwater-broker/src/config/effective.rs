//! The settings in effect: the configuration that the broker was started with, and the overrides in the metadata.

use std::time::Duration;

use headwater_controller::{ConfigResourceKind, MetadataImage};

use super::{BrokerConfig, Layers, TopicSettings};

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

    /// Returns the effective settings of a topic in `image`.
    pub(crate) fn topic_settings(&self, image: &MetadataImage, topic: &str) -> TopicSettings {
        let set = image.configs.of(ConfigResourceKind::Topic, topic);
        TopicSettings::resolve(self, &self.layers_in(image), set.map(AsRef::as_ref))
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
