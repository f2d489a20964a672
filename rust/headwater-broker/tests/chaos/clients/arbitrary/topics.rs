//! Arbitrary requests that create, change and delete a topic.

use headwater_protocol::messages::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use headwater_protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use headwater_protocol::messages::delete_topics::DeleteTopicsRequest;
use headwater_protocol::messages::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsRequest, TopicRequest,
};
use headwater_protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use headwater_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use headwater_protocol::{Str, Uuid};

use super::{Sender, TOPIC, Target};
use crate::clients::admin::reassignment;
use crate::clients::connection::metadata;

const NUMERIC_SETTINGS: [&str; 12] = [
    "delete.retention.ms",
    "index.interval.bytes",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.index.bytes",
    "segment.ms",
];
const NUMBERS: [&str; 7] = ["-1", "0", "1", "4", "2000", "2147483647", "9223372036854775807"];
const OTHER_SETTINGS: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("cleanup.policy", "compact,delete"),
    ("cleanup.policy", "delete"),
    ("compression.type", "gzip"),
    ("message.timestamp.type", "LogAppendTime"),
];
/// The resource type of topics.
const TOPIC_RESOURCE: i8 = 2;

impl Sender {
    /// Looks up the id of the topic, and tries to create the topic if it does not exist.
    pub(super) async fn find_topic(&mut self) -> Option<()> {
        self.topic_id =
            self.client.connect(&Target::Any).await?.call(&metadata(TOPIC), 12).await?.topics[0].topic_id;
        if self.topic_id != Uuid::ZERO {
            return Some(());
        }
        let configs = (0..self.pick(&[0, 2, 4])).map(|_| self.setting());
        let topic = CreatableTopic {
            name: TOPIC.into(),
            num_partitions: self.int(1),
            replication_factor: self.mostly(3, &[i16::MIN, 0, i16::MAX]),
            configs: configs.map(|(name, value)| CreatableTopicConfig { name, value }).collect(),
            ..Default::default()
        };
        let request =
            CreateTopicsRequest { topics: self.list(topic), timeout_ms: self.millis(), validate_only: false };
        self.call(Target::Any, request).await.map(drop)
    }

    pub(super) async fn administer(&mut self) -> Option<()> {
        let name = self.name(TOPIC);
        let timeout_ms = self.millis();
        let validate_only = self.one_in(8);
        match self.client.env.random_below(20) {
            0 => {
                self.topic_id = Uuid::ZERO;
                let request =
                    DeleteTopicsRequest { topic_names: self.list(name), timeout_ms, ..Default::default() };
                self.call(Target::Any, request).await.map(drop)
            }
            1 => {
                let topics = self.list(CreatePartitionsTopic { name, count: self.int(2), assignments: None });
                self.call(Target::Any, CreatePartitionsRequest { topics, timeout_ms, validate_only })
                    .await
                    .map(drop)
            }
            2 => {
                let partitions = TopicPartitions { topic: name, partitions: self.list(self.int(0)) };
                let topic_partitions = Some(self.list(partitions));
                self.call(Target::Any, ElectLeadersRequest { election_type: 0, topic_partitions, timeout_ms })
                    .await
                    .map(drop)
            }
            3 => {
                let mut replicas: Vec<i32> = self.client.nodes.iter().map(|(id, _)| self.int(*id)).collect();
                replicas.sort_by_cached_key(|_| self.client.env.random_u64());
                replicas.truncate(self.pick(&[0, 3, 3, 5]));
                self.call(Target::Any, reassignment(&self.partition(), Some(replicas))).await.map(drop)
            }
            4 => {
                let request = DescribeTopicPartitionsRequest {
                    topics: self.list(TopicRequest { name: name.clone() }),
                    response_partition_limit: self.int(1),
                    cursor: Some(Cursor { topic_name: name, partition_index: self.int(0) }),
                };
                self.call(Target::Any, request).await.map(drop)
            }
            5..=9 => {
                let (setting, value) = self.setting();
                let config_operation = self.mostly(0, &[-1, 1, 2, 3, 4]);
                let configs = self.list(AlterableConfig { name: setting, config_operation, value });
                let resource =
                    AlterConfigsResource { resource_type: TOPIC_RESOURCE, resource_name: name, configs };
                let request =
                    IncrementalAlterConfigsRequest { resources: self.list(resource), validate_only };
                self.call(Target::Any, request).await.map(drop)
            }
            // Settings only matter if there are records.
            _ => self.use_partition().await,
        }
    }

    fn setting(&self) -> (Str, Option<Str>) {
        let numeric = (self.pick(&NUMERIC_SETTINGS), self.pick(&NUMBERS));
        let (name, value) = if self.one_in(3) { self.pick(&OTHER_SETTINGS) } else { numeric };
        (name.into(), (!self.one_in(20)).then(|| value.into()))
    }
}
