//! The data directories of a broker: the sizes of their replicas and of their disks (KIP-113, KIP-827).

use std::collections::{BTreeMap, BTreeSet};

use headwater_macros::boxed;
use headwater_protocol::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResult,
};
use headwater_record::TopicPartition;

use super::{Admin, RetentionHold};
use crate::client::Destination;
use crate::error::ClientError;
use crate::offsets::by_topic;

/// A data directory of a broker.
#[derive(Debug, Clone)]
pub struct LogDirDescription {
    /// Its path on the broker's machine.
    pub path: String,
    /// Why it is offline.
    pub error: Option<ClientError>,
    /// The size of its disk, if the broker reports it.
    pub total_bytes: Option<i64>,
    /// The free space of its disk, if the broker reports it.
    pub usable_bytes: Option<i64>,
    /// The size of each replica in bytes, without those that are still being copied from another directory.
    pub sizes: BTreeMap<TopicPartition, i64>,
    /// The expired records of these replicas that wait for a group. Only Headwater reports them.
    pub holds: Vec<(TopicPartition, RetentionHold)>,
}

impl Admin {
    /// Describes the data directories of one broker, with the sizes of `partitions`, or of all for `None`.
    #[boxed]
    pub async fn describe_log_dirs(
        &self,
        node: i32,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<Vec<LogDirDescription>, ClientError> {
        let topics = partitions.map(|partitions| {
            let sorted = BTreeSet::from_iter(partitions).into_iter().map(|one| (one, one.partition));
            by_topic(sorted, |topic, partitions| DescribableLogDirTopic { topic, partitions })
        });
        let operation = || format!("describing the data directories of node {node}");
        let attempt = || async {
            let request = DescribeLogDirsRequest { topics: topics.clone() };
            let answer = self.client.send(&Destination::Node(node), request).await?;
            ClientError::check(answer.error_code, || format!("node {node}"))?;
            Ok(answer.results.iter().map(|directory| description(node, directory)).collect())
        };
        self.client.retrying(self.limit(), &operation, attempt).await
    }
}

fn description(node: i32, directory: &DescribeLogDirsResult) -> LogDirDescription {
    let mut sizes = BTreeMap::new();
    for topic in &directory.topics {
        for replica in topic.partitions.iter().filter(|replica| !replica.is_future_key) {
            sizes.insert(TopicPartition::new(&*topic.name, replica.partition_index), replica.partition_size);
        }
    }
    let holds = directory.holds.iter().map(|hold| {
        let partition = TopicPartition::new(&*hold.topic, hold.partition_index);
        let bytes = u64::try_from(hold.held_bytes).unwrap_or(0);
        (partition, RetentionHold { group: hold.group_id.to_string(), bytes })
    });
    let subject = || format!("the data directory {} of node {node}", directory.log_dir);
    let known = |bytes: i64| (bytes >= 0).then_some(bytes);
    LogDirDescription {
        path: directory.log_dir.to_string(),
        error: ClientError::check(directory.error_code, subject).err(),
        total_bytes: known(directory.total_bytes),
        usable_bytes: known(directory.usable_bytes),
        sizes,
        holds: holds.collect(),
    }
}
