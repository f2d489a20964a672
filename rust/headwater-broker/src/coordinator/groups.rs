//! The group coordinator: one group shard per partition of `__consumer_offsets`.

use std::sync::Arc;
use std::time::Duration;

use headwater_controller::{MetadataImage, TopicImage};
use headwater_coordinator::groups::{
    Assignor, Catalog, ConsumerConfig, GroupConfig, GroupShard, Metadata, ShareAssignor, ShareConfig, Topic,
};
use headwater_record::Uuid;

use super::{Coordinator, CoordinatorContext, OFFSETS, RuntimeSettings};
use crate::config::BrokerConfig;
use crate::metrics::CoordinatorMetrics;

/// Coordinates all groups whose partitions this broker leads.
pub(crate) type GroupCoordinator = Coordinator<GroupShard>;

impl GroupCoordinator {
    /// Creates a coordinator without partitions; [`Leadership`](super::Leadership) loads them.
    pub(crate) fn of_groups(context: &Arc<CoordinatorContext>, metrics: &CoordinatorMetrics) -> Self {
        let config = &context.config;
        let settings = RuntimeSettings {
            commit_timeout: Duration::from_millis(config.count("offsets.commit.timeout.ms") as u64),
            load_buffer_bytes: config.count("offsets.load.buffer.size"),
            log_records_min: config.long("headwater.coordinator.log.records.min"),
        };
        let group_config = GroupConfig {
            session_timeout_ms_min: config.int("group.min.session.timeout.ms"),
            session_timeout_ms_max: config.int("group.max.session.timeout.ms"),
            initial_rebalance_delay_ms: config.int("group.initial.rebalance.delay.ms"),
            size_max: config.count("group.max.size"),
            offset_metadata_units_max: config.count("offset.metadata.max.bytes"),
            offsets_retention_ms: config.long("offsets.retention.minutes").saturating_mul(60_000),
            offsets_retention_check_interval_ms: config.long("offsets.retention.check.interval.ms"),
            consumer: consumer_config(config),
            share: ShareConfig {
                size_max: config.count("group.share.max.size"),
                assignor: match config.text("group.share.assignors").as_deref() {
                    Some("simple") => ShareAssignor::Simple,
                    _ => ShareAssignor::All,
                },
            },
            catalog: Catalog::default(),
        };
        let config = config.clone();
        let cluster = context.cluster.clone();
        Coordinator::new(context, metrics, settings, &OFFSETS, move || {
            let catalog = Catalog::new(View { image: cluster.controller.image(), config: config.clone() });
            GroupShard::new(GroupConfig { catalog, ..group_config.clone() })
        })
    }

    /// Returns whether the broker's settings allow the consumer protocol (KIP-848).
    pub(crate) fn offers_consumer_protocol(&self) -> bool {
        let protocols = self.context.config.text("group.coordinator.rebalance.protocols").unwrap_or_default();
        protocols.split(',').any(|protocol| protocol.trim().eq_ignore_ascii_case("consumer"))
    }

    /// Returns the current topics and group configs.
    pub(crate) fn catalog(&self) -> Catalog {
        self.catalog_of(self.context.cluster.controller.image())
    }

    /// Returns the topics and group configs of `image`.
    pub(crate) fn catalog_of(&self, image: Arc<MetadataImage>) -> Catalog {
        Catalog::new(View { image, config: self.context.config.clone() })
    }
}

fn consumer_config(config: &BrokerConfig) -> ConsumerConfig {
    let assignors = config.text("group.consumer.assignors").unwrap_or_default();
    let policy = config.text("group.consumer.migration.policy").unwrap_or_default();
    ConsumerConfig {
        assignors: assignors.split(',').map(str::trim).filter_map(Assignor::from_name).collect(),
        may_upgrade: matches!(policy.as_str(), "bidirectional" | "upgrade"),
        may_downgrade: matches!(policy.as_str(), "bidirectional" | "downgrade"),
        size_max: config.count("group.consumer.max.size"),
    }
}

/// The metadata as shards see it.
struct View {
    image: Arc<MetadataImage>,
    config: Arc<BrokerConfig>,
}

impl Metadata for View {
    fn version(&self) -> u64 {
        self.image.index
    }

    fn topic(&self, name: &str) -> Option<Topic> {
        self.image.topics.by_name(name).map(|topic| to_topic(topic))
    }

    fn topic_by_id(&self, id: Uuid) -> Option<Topic> {
        self.image.topics.by_id(id).map(|topic| to_topic(topic))
    }

    fn group_config(&self, group_id: &str, key: &str) -> Option<String> {
        self.config.group_value(&self.image, group_id, key)
    }

    fn retention_waits_for(&self, topic: &str, group_id: &str) -> bool {
        self.config.retention_groups(&self.image, topic).iter().any(|named| named == group_id)
    }
}

fn to_topic(topic: &TopicImage) -> Topic {
    Topic {
        name: topic.name.clone(),
        id: topic.id,
        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
    }
}
