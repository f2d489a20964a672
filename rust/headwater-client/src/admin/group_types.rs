//! Describes a group of any type.
//!
//! Each type has its own request, to which the other types look like a missing group. So they are tried in turn.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_protocol::messages::consumer_group_describe::{self, ConsumerGroupDescribeRequest};
use headwater_protocol::messages::describe_groups::DescribeGroupsRequest;
use headwater_protocol::messages::share_group_describe::ShareGroupDescribeRequest;
use headwater_protocol::messages::streams_group_describe::{self, StreamsGroupDescribeRequest};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::TopicPartition;

use super::{Admin, GroupDescription, GroupType, MemberDescription};
use crate::client::Destination;
use crate::consumer::{assignment_bytes, assignment_of};
use crate::error::ClientError;

/// The `member_type` of a classic member in ConsumerGroupDescribe.
const CLASSIC_MEMBER: i8 = 0;

type Described = Result<GroupDescription, ClientError>;

/// Returns whether an error means that there is no such group of the requested type.
pub(super) fn is_other_type(error: &ClientError) -> bool {
    matches!(error.code(), Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion))
}

impl Admin {
    /// Makes one attempt to describe a group.
    pub(super) async fn describe_group(&self, id: &str) -> Described {
        for group_type in [GroupType::Classic, GroupType::Consumer, GroupType::Share, GroupType::Streams] {
            match self.describe_as(group_type, id).await {
                Err(error) if is_other_type(&error) => {}
                // Servers before KIP-1043 report an unknown group as dead.
                Ok(group) if group.state == "Dead" => {}
                outcome => return outcome,
            }
        }
        // The group may have migrated back between the requests.
        self.describe_as(GroupType::Classic, id).await
    }

    /// Returns whether `id` is known to be a share group. Only fails if another attempt could tell.
    pub(super) async fn is_share_group(&self, id: &str) -> Result<bool, ClientError> {
        match self.describe_as(GroupType::Share, id).await {
            Err(error) if error.retriable() => Err(error),
            outcome => Ok(outcome.is_ok()),
        }
    }

    async fn describe_as(&self, group_type: GroupType, id: &str) -> Described {
        match group_type {
            GroupType::Classic => self.describe_classic(id).await,
            GroupType::Consumer => self.describe_consumer(id).await,
            GroupType::Share => self.describe_share(id).await,
            GroupType::Streams => self.describe_streams(id).await,
        }
    }

    async fn describe_classic(&self, id: &str) -> Described {
        let request = DescribeGroupsRequest { groups: vec![id.into()], ..Default::default() };
        let answer = self.client.send(&Destination::Group(id.to_owned()), request).await?;
        let group = answer.groups.first().ok_or_else(|| no_result("DescribeGroups", id))?;
        check(id, group.error_code, group.error_message.as_deref())?;
        let has_consumers = &*group.protocol_type == "consumer";
        if has_consumers {
            // The leader of a group can assign any number of partitions, whether they exist or not.
            let sizes =
                group.members.iter().map(|one| assignment_bytes(&one.member_assignment, &one.member_id));
            self.check_size(id, sizes.sum())?;
        }
        let members = group.members.iter().map(|member| MemberDescription {
            member_id: member.member_id.to_string(),
            group_instance_id: member.group_instance_id.as_deref().map(str::to_owned),
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            assignment: if has_consumers { assignment_of(&member.member_assignment) } else { Vec::new() },
            member_type: GroupType::Classic,
            epoch: None,
            target_assignment: None,
        });
        Ok(GroupDescription {
            protocol_type: group.protocol_type.to_string(),
            protocol: group.protocol_data.to_string(),
            ..self.description(id, GroupType::Classic, &group.group_state, members.collect())
        })
    }

    async fn describe_consumer(&self, id: &str) -> Described {
        let request = ConsumerGroupDescribeRequest { group_ids: vec![id.into()], ..Default::default() };
        let answer = self.client.send(&Destination::Group(id.to_owned()), request).await?;
        let group = answer.groups.first().ok_or_else(|| no_result("ConsumerGroupDescribe", id))?;
        check(id, group.error_code, group.error_message.as_deref())?;
        let assigned = |assignment: &consumer_group_describe::Assignment| {
            sorted(assignment.topic_partitions.iter().map(|one| (&one.topic_name, &one.partitions)))
        };
        let members = group.members.iter().map(|member| MemberDescription {
            member_id: member.member_id.to_string(),
            group_instance_id: member.instance_id.as_deref().map(str::to_owned),
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            assignment: assigned(&member.assignment),
            member_type: if member.member_type == CLASSIC_MEMBER {
                GroupType::Classic
            } else {
                GroupType::Consumer
            },
            epoch: Some(member.member_epoch),
            target_assignment: Some(assigned(&member.target_assignment)),
        });
        let members: Vec<_> = members.collect();
        // Members choose their ids, which the lag repeats for each partition.
        self.check_size(id, members.iter().map(|one| one.assignment.len() * one.member_id.len()).sum())?;
        Ok(GroupDescription {
            epoch: Some(group.group_epoch),
            protocol: group.assignor_name.to_string(),
            ..self.description(id, GroupType::Consumer, &group.group_state, members)
        })
    }

    async fn describe_share(&self, id: &str) -> Described {
        let request = ShareGroupDescribeRequest { group_ids: vec![id.into()], ..Default::default() };
        let answer = self.client.send(&Destination::Group(id.to_owned()), request).await?;
        let group = answer.groups.first().ok_or_else(|| no_result("ShareGroupDescribe", id))?;
        check(id, group.error_code, group.error_message.as_deref())?;
        let members = group.members.iter().map(|member| MemberDescription {
            member_id: member.member_id.to_string(),
            group_instance_id: None,
            client_id: member.client_id.to_string(),
            client_host: member.client_host.to_string(),
            assignment: sorted(
                member.assignment.topic_partitions.iter().map(|one| (&one.topic_name, &one.partitions)),
            ),
            member_type: GroupType::Share,
            epoch: Some(member.member_epoch),
            target_assignment: None,
        });
        Ok(GroupDescription {
            epoch: Some(group.group_epoch),
            protocol: group.assignor_name.to_string(),
            ..self.description(id, GroupType::Share, &group.group_state, members.collect())
        })
    }

    async fn describe_streams(&self, id: &str) -> Described {
        let request = StreamsGroupDescribeRequest { group_ids: vec![id.into()], ..Default::default() };
        let answer = self.client.send(&Destination::Group(id.to_owned()), request).await?;
        let group = answer.groups.first().ok_or_else(|| no_result("StreamsGroupDescribe", id))?;
        check(id, group.error_code, group.error_message.as_deref())?;
        // An active task reads one partition of each source topic of its subtopology.
        let mut sources = BTreeMap::new();
        for part in group.topology.iter().flat_map(|topology| &topology.subtopologies).flatten() {
            let internal = part.repartition_source_topics.iter().map(|topic| &topic.name);
            sources.insert(
                part.subtopology_id.clone(),
                Vec::from_iter(part.source_topics.iter().chain(internal)),
            );
        }
        let mut members = Vec::new();
        let mut bytes = 0;
        for member in &group.members {
            let mut assigned = |assignment: &streams_group_describe::Assignment| {
                let mut topics = Vec::new();
                for tasks in &assignment.active_tasks {
                    for topic in sources.get(&tasks.subtopology_id).into_iter().flatten() {
                        let row = size_of::<TopicPartition>() + member.member_id.len();
                        bytes += topic.len() + (tasks.partitions.len() + 1) * row;
                        self.check_size(id, bytes)?;
                        topics.push((*topic, &tasks.partitions));
                    }
                }
                Ok::<_, ClientError>(sorted(topics.into_iter()))
            };
            members.push(MemberDescription {
                member_id: member.member_id.to_string(),
                group_instance_id: member.instance_id.as_deref().map(str::to_owned),
                client_id: member.client_id.to_string(),
                client_host: member.client_host.to_string(),
                assignment: assigned(&member.assignment)?,
                member_type: if member.is_classic { GroupType::Classic } else { GroupType::Streams },
                epoch: Some(member.member_epoch),
                target_assignment: Some(assigned(&member.target_assignment)?),
            });
        }
        Ok(GroupDescription {
            epoch: Some(group.group_epoch),
            protocol: group.assignor_name.as_deref().unwrap_or_default().to_owned(),
            ..self.description(id, GroupType::Streams, &group.group_state, members)
        })
    }

    /// Returns the part of a description that all types have.
    fn description(
        &self,
        id: &str,
        group_type: GroupType,
        state: &str,
        members: Vec<MemberDescription>,
    ) -> GroupDescription {
        GroupDescription {
            group_id: id.to_owned(),
            group_type,
            epoch: None,
            state: state.to_owned(),
            protocol_type: group_type.name().to_owned(),
            protocol: String::new(),
            coordinator: self.client.coordinator_node(id),
            members,
        }
    }

    fn check_size(&self, id: &str, bytes: usize) -> Result<(), ClientError> {
        if bytes <= self.client.config().headwater_decoded_bytes_max {
            return Ok(());
        }
        let message = "its assignments need more memory than `headwater.decoded.bytes.max`";
        check(id, ErrorCode::PolicyViolation.code(), Some(message))
    }
}

/// Converts the error code and the message of a response about the group `id`.
pub(super) fn check(id: &str, code: i16, message: Option<&str>) -> Result<(), ClientError> {
    ClientError::check_with(code, message, || format!("group {id}"))
}

fn no_result(api: &'static str, id: &str) -> ClientError {
    ClientError::Malformed { node: "the coordinator".into(), api, reason: format!("no result for {id}") }
}

fn sorted<'a>(topics: impl Iterator<Item = (&'a Str, &'a Vec<i32>)>) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for (topic, indexes) in topics {
        let topic: Arc<str> = Arc::from(topic.as_str());
        partitions.extend(indexes.iter().map(|index| TopicPartition::new(Arc::clone(&topic), *index)));
    }
    partitions.sort();
    partitions
}
