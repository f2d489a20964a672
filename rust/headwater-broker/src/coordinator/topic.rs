//! The internal topics that store the state of coordinators. Each partition has its own coordinator.

use std::sync::Arc;

use headwater_controller::{Controller, MetadataImage, NewTopic, TopicError, TopicImage};
use headwater_coordinator::partition_for;

use crate::config::BrokerConfig;

/// An internal topic, with the broker configs that define its settings.
#[derive(Debug)]
pub(crate) struct StateTopic {
    /// The name of the topic.
    pub(crate) name: &'static str,
    partitions: &'static str,
    replicas: &'static str,
    segment_bytes: &'static str,
    min_insync_replicas: Option<&'static str>,
}

/// Stores groups and committed offsets.
pub(crate) static OFFSETS: StateTopic = StateTopic {
    name: "__consumer_offsets",
    partitions: "offsets.topic.num.partitions",
    replicas: "offsets.topic.replication.factor",
    segment_bytes: "offsets.topic.segment.bytes",
    min_insync_replicas: None,
};

/// Stores the state of transactional ids.
pub(crate) static TRANSACTIONS: StateTopic = StateTopic {
    name: "__transaction_state",
    partitions: "transaction.state.log.num.partitions",
    replicas: "transaction.state.log.replication.factor",
    segment_bytes: "transaction.state.log.segment.bytes",
    min_insync_replicas: Some("transaction.state.log.min.isr"),
};

impl StateTopic {
    /// Returns the partition that coordinates `name`; `None` if the topic does not exist yet.
    pub(crate) fn partition_of(&self, image: &MetadataImage, name: &str) -> Option<i32> {
        let topic = image.topics.by_name(self.name)?;
        Some(partition_for(name, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)))
    }

    /// Returns the topic; creates it if it does not exist.
    pub(crate) async fn ensure(
        &self,
        config: &BrokerConfig,
        controller: &Controller,
    ) -> Result<Arc<TopicImage>, TopicError> {
        if let Some(topic) = controller.image().topics.by_name(self.name) {
            return Ok(topic.clone());
        }
        let created = controller.create_topics(vec![self.definition(config, controller)], false).await;
        match created.into_iter().next() {
            // Another request may have created it in the meantime.
            Some(Ok(_) | Err(TopicError::AlreadyExists(_))) | None => {}
            Some(Err(error)) => return Err(error),
        }
        let image = controller.image();
        image.topics.by_name(self.name).cloned().ok_or_else(|| TopicError::UnknownName(self.name.to_owned()))
    }

    /// Returns the definition of the topic. It matches Kafka's, except that there are never more replicas than
    /// brokers, so that a single node works without configuration.
    fn definition(&self, config: &BrokerConfig, controller: &Controller) -> NewTopic {
        let brokers = controller.image().undrained_brokers().count().max(1);
        let replicas = config.count(self.replicas).min(brokers);
        let number = |key| config.int(key).to_string();
        let mut configs = vec![
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "producer".to_owned()),
            ("segment.bytes", number(self.segment_bytes)),
        ];
        configs.extend(self.min_insync_replicas.map(|key| ("min.insync.replicas", number(key))));
        NewTopic {
            configs: configs.into_iter().map(|(name, value)| (name.to_owned(), Some(value))).collect(),
            ..NewTopic::new(
                self.name,
                config.int(self.partitions),
                i16::try_from(replicas).unwrap_or(i16::MAX),
            )
        }
    }
}
