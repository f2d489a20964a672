//! The start offsets of share groups (KIP-932), which take the place of committed offsets.
//!
//! All records before the start offset are finished. Later ones can be finished too, so the broker reports the lag.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headwater_macros::boxed;
use headwater_protocol::ErrorCode;
use headwater_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use headwater_protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
};
use headwater_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use headwater_record::TopicPartition;

use super::group_types::{check, is_other_type};
use super::{Admin, GivenUp, ItemResults};
use crate::client::Destination;
use crate::error::ClientError;
use crate::offsets::OffsetAndMetadata;

/// The position of a share group in a partition.
pub(super) struct ShareOffset {
    /// `None` until the group has read the partition.
    pub(super) start: Option<i64>,
    /// `None` if the broker does not report it, as before Kafka 4.2.
    pub(super) lag: Option<i64>,
    pub(super) given_up: Option<GivenUp>,
}

type ShareOffsets = BTreeMap<TopicPartition, ShareOffset>;

impl Admin {
    /// Returns the positions of a share group; none for any other group.
    pub(super) async fn share_offsets(&self, group: &str) -> Result<ShareOffsets, ClientError> {
        let operation = || format!("reading start offsets of group {group}");
        let attempt = || self.share_offsets_once(group);
        match self.client.retrying_group(group, self.limit(), &operation, attempt).await {
            Err(error) if is_other_type(&error) => Ok(BTreeMap::new()),
            outcome => outcome,
        }
    }

    async fn share_offsets_once(&self, group: &str) -> Result<ShareOffsets, ClientError> {
        let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None }];
        let request = DescribeShareGroupOffsetsRequest { groups };
        let answer = self.client.send(&Destination::Group(group.to_owned()), request).await?;
        let mut offsets = BTreeMap::new();
        let known = |number: i64| (number >= 0).then_some(number);
        for described in &answer.groups {
            check(group, described.error_code, described.error_message.as_deref())?;
            for topic in &described.topics {
                let name: Arc<str> = Arc::from(topic.topic_name.as_str());
                for one in &topic.partitions {
                    // A partition that is deleted or has no leader must not hide the others.
                    let is_unavailable = matches!(
                        ErrorCode::from_wire(one.error_code),
                        ErrorCode::UnknownTopicOrPartition
                            | ErrorCode::LeaderNotAvailable
                            | ErrorCode::NotLeaderOrFollower
                    );
                    let offset = if is_unavailable {
                        ShareOffset { start: None, lag: None, given_up: None }
                    } else {
                        check(group, one.error_code, one.error_message.as_deref())?;
                        let given_up = one.given_up.as_ref().map(|counts| GivenUp {
                            dead_letters: counts.dead_letters,
                            dropped: counts.dropped,
                            removed: counts.removed,
                            last_at_ms: (counts.last_at_ms > 0).then_some(counts.last_at_ms),
                        });
                        ShareOffset { start: known(one.start_offset), lag: known(one.lag), given_up }
                    };
                    offsets.insert(TopicPartition::new(Arc::clone(&name), one.partition_index), offset);
                }
            }
        }
        Ok(offsets)
    }

    /// Like [`alter_group_offsets`](Self::alter_group_offsets), but creates a missing group as a share group.
    #[boxed]
    pub async fn alter_share_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
    ) -> Result<ItemResults<TopicPartition, ()>, ClientError> {
        let operation = || format!("altering offsets of group {group}");
        let attempt = || self.alter_share_offsets_once(group, offsets);
        self.client.retrying_group(group, self.limit(), &operation, attempt).await
    }

    pub(super) async fn alter_share_offsets_once(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
    ) -> Result<ItemResults<TopicPartition, ()>, ClientError> {
        let mut by_topic = BTreeMap::<&str, Vec<_>>::new();
        for (name, one) in offsets {
            if !one.metadata.is_empty() {
                check(
                    group,
                    ErrorCode::InvalidRequest.code(),
                    Some("the offsets of a share group have no metadata"),
                )?;
            }
            let entry = AlterShareGroupOffsetsRequestPartition {
                partition_index: name.partition,
                start_offset: one.offset,
            };
            by_topic.entry(&name.topic).or_default().push(entry);
        }
        let topics = by_topic
            .into_iter()
            .map(|(name, partitions)| AlterShareGroupOffsetsRequestTopic {
                topic_name: name.into(),
                partitions,
            })
            .collect();
        let request = AlterShareGroupOffsetsRequest { group_id: group.into(), topics };
        let answer = self.client.send(&Destination::Group(group.to_owned()), request).await?;
        check(group, answer.error_code, answer.error_message.as_deref())?;
        let mut outcomes = ItemResults::new();
        for topic in &answer.responses {
            for one in &topic.partitions {
                let name = TopicPartition::new(&*topic.topic_name, one.partition_index);
                let subject = || format!("{name} in group {group}");
                let outcome = ClientError::check_with(one.error_code, one.error_message.as_deref(), subject);
                outcomes.insert(name, outcome);
            }
        }
        Ok(outcomes)
    }

    pub(super) async fn delete_share_offsets_once(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<ItemResults<TopicPartition, ()>, ClientError> {
        let named: BTreeSet<&TopicPartition> = partitions.iter().collect();
        let topics: BTreeSet<&str> = partitions.iter().map(|name| &*name.topic).collect();
        for name in self.share_offsets_once(group).await?.keys() {
            if topics.contains(&*name.topic) && !named.contains(name) {
                let message =
                    format!("a share group can only delete the offsets of whole topics, so also name {name}");
                check(group, ErrorCode::InvalidRequest.code(), Some(&message))?;
            }
        }
        let topics = topics
            .into_iter()
            .map(|name| DeleteShareGroupOffsetsRequestTopic { topic_name: name.into() })
            .collect();
        let request = DeleteShareGroupOffsetsRequest { group_id: group.into(), topics };
        let answer = self.client.send(&Destination::Group(group.to_owned()), request).await?;
        check(group, answer.error_code, answer.error_message.as_deref())?;
        let mut outcomes = ItemResults::new();
        for topic in &answer.responses {
            let subject = || format!("topic {} in group {group}", topic.topic_name);
            let outcome = ClientError::check_with(topic.error_code, topic.error_message.as_deref(), subject);
            for name in partitions.iter().filter(|name| *name.topic == *topic.topic_name) {
                outcomes.insert(name.clone(), outcome.clone());
            }
        }
        Ok(outcomes)
    }
}
