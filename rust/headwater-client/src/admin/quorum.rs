//! The members of the metadata quorum.

use headwater_macros::boxed;
use headwater_protocol::Str;
use headwater_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, ReplicaState, RequestPartitionData, RequestTopicData,
};

use super::Admin;
use crate::client::Destination;
use crate::error::ClientError;

/// Kafka's name for the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// The node ids of the members of the metadata quorum.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QuorumMembers {
    /// The members that vote.
    pub voters: Vec<i32>,
    /// The members that only receive the metadata.
    pub observers: Vec<i32>,
}

impl Admin {
    /// Returns the members of the metadata quorum, as its leader knows them.
    #[boxed]
    pub async fn quorum_members(&self) -> Result<QuorumMembers, ClientError> {
        let operation = || "describing the metadata quorum".to_owned();
        let attempt = || async {
            let answer = self.client.send(&Destination::Controller, request()).await?;
            let subject = || "the metadata quorum".to_owned();
            ClientError::check_with(answer.error_code, answer.error_message.as_deref(), subject)?;
            let mut members = QuorumMembers::default();
            let id = |replica: &ReplicaState| replica.replica_id;
            for partition in answer.topics.iter().flat_map(|topic| &topic.partitions) {
                ClientError::check_with(partition.error_code, partition.error_message.as_deref(), subject)?;
                members.voters.extend(partition.current_voters.iter().map(id));
                members.observers.extend(partition.observers.iter().map(id));
            }
            Ok(members)
        };
        self.client.retrying(self.limit(), &operation, attempt).await
    }
}

/// Returns the request that describes the metadata quorum.
pub(super) fn request() -> DescribeQuorumRequest {
    let partitions = vec![RequestPartitionData { partition_index: 0 }];
    DescribeQuorumRequest {
        topics: vec![RequestTopicData { topic_name: Str::from_static(METADATA_TOPIC), partitions }],
    }
}
