//! Groups, their members, and their committed offsets.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use headwater_macros::boxed;
use headwater_protocol::messages::delete_groups::DeleteGroupsRequest;
use headwater_protocol::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use headwater_protocol::messages::list_groups::ListGroupsRequest;
use headwater_protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::TopicPartition;

use super::group_types::check;
use super::repeats::Attempts;
use super::{Admin, GroupDescription, GroupListing, ItemResults, MemberName};
use crate::client::Destination;
use crate::error::ClientError;
use crate::metadata::Scope;
use crate::offsets::{self, Commit, Committer, OffsetAndMetadata, Pending};

impl Admin {
    /// Returns the groups of all brokers, sorted by id.
    #[boxed]
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>, ClientError> {
        let image = self.client.fetch_metadata(Scope::Topics(BTreeSet::new()), self.limit()).await?;
        let calls = image.nodes.keys().map(|node| self.list_groups_at(*node));
        let mut groups = Vec::new();
        for part in join_all(calls).await {
            groups.extend(part?);
        }
        groups.sort_by(|one, other| one.group_id.cmp(&other.group_id));
        groups.dedup_by(|one, other| one.group_id == other.group_id);
        Ok(groups)
    }

    /// Returns the groups that one broker coordinates.
    #[boxed]
    pub async fn list_groups_at(&self, node: i32) -> Result<Vec<GroupListing>, ClientError> {
        let operation = || "listing groups".to_owned();
        self.client.retrying(self.limit(), &operation, || self.list_groups_once(node)).await
    }

    async fn list_groups_once(&self, node: i32) -> Result<Vec<GroupListing>, ClientError> {
        let answer = self.client.send(&Destination::Node(node), ListGroupsRequest::default()).await?;
        ClientError::check(answer.error_code, || format!("groups of broker {node}"))?;
        let group = |group: &headwater_protocol::messages::list_groups::ListedGroup| GroupListing {
            group_id: group.group_id.to_string(),
            protocol_type: group.protocol_type.to_string(),
            state: group.group_state.to_string(),
            group_type: group.group_type.to_string(),
        };
        Ok(answer.groups.iter().map(group).collect())
    }

    /// Describes groups of any type, and their members.
    #[boxed]
    pub async fn describe_groups(
        &self,
        groups: &[&str],
    ) -> Result<ItemResults<String, GroupDescription>, ClientError> {
        let calls = groups.iter().map(|group| async move {
            let operation = || format!("describing group {group}");
            let attempt = || self.describe_group(group);
            ((*group).to_owned(), self.client.retrying_group(group, self.limit(), &operation, attempt).await)
        });
        Ok(join_all(calls).await.into_iter().collect())
    }

    /// Deletes groups that have no members.
    #[boxed]
    pub async fn delete_groups(&self, groups: &[&str]) -> Result<ItemResults<String, ()>, ClientError> {
        let calls = groups.iter().map(|group| async move {
            let operation = || format!("deleting group {group}");
            let attempts = Attempts::new();
            let attempt = || attempts.run(self.has_group(group), self.delete_group_once(group));
            let mut outcome = self.client.retrying_group(group, self.limit(), &operation, attempt).await;
            let is_deleted =
                attempts.explain(&mut outcome, ErrorCode::GroupIdNotFound, |existed| Some(*existed));
            ((*group).to_owned(), if is_deleted { Ok(()) } else { outcome })
        });
        Ok(join_all(calls).await.into_iter().collect())
    }

    async fn delete_group_once(&self, group: &str) -> Result<(), ClientError> {
        let request = DeleteGroupsRequest { groups_names: vec![Str::from(group)] };
        let answer = self.client.send(&Destination::Group(group.to_owned()), request).await?;
        for result in &answer.results {
            check(group, result.error_code, result.error_message.as_deref())?;
        }
        Ok(())
    }

    /// Makes one attempt. Fails with GROUP_ID_NOT_FOUND or returns false for a missing group, depending on the broker.
    #[boxed]
    async fn has_group(&self, group: &str) -> Result<bool, ClientError> {
        Ok(self.describe_group(group).await?.state != "Dead")
    }

    /// Removes members from a group; the others take over their partitions immediately. Needs brokers of version 2.3 or
    /// newer (KIP-345).
    #[boxed]
    pub async fn remove_group_members(
        &self,
        group: &str,
        members: &[MemberName],
        reason: &str,
    ) -> Result<ItemResults<MemberName, ()>, ClientError> {
        let operation = || format!("removing members of group {group}");
        let attempts = Attempts::new();
        let attempt =
            || attempts.run(self.describe_group(group), self.remove_members_once(group, members, reason));
        let mut outcomes = self.client.retrying_group(group, self.limit(), &operation, attempt).await?;
        for (name, outcome) in &mut outcomes {
            let was_member = |before: &GroupDescription| {
                Some(before.members.iter().any(|member| match name {
                    MemberName::Id(id) => member.member_id == *id,
                    MemberName::Instance(id) => member.group_instance_id.as_ref() == Some(id),
                }))
            };
            if attempts.explain(outcome, ErrorCode::UnknownMemberId, was_member) {
                *outcome = Ok(());
            }
        }
        Ok(outcomes)
    }

    async fn remove_members_once(
        &self,
        group: &str,
        members: &[MemberName],
        reason: &str,
    ) -> Result<ItemResults<MemberName, ()>, ClientError> {
        let leaving = |member: &MemberName| {
            let reason = Some(Str::from(reason));
            match member {
                MemberName::Id(id) => {
                    MemberIdentity { member_id: Str::from(id.as_str()), reason, ..Default::default() }
                }
                MemberName::Instance(id) => MemberIdentity {
                    group_instance_id: Some(Str::from(id.as_str())),
                    reason,
                    ..Default::default()
                },
            }
        };
        let request = LeaveGroupRequest {
            group_id: Str::from(group),
            members: members.iter().map(leaving).collect(),
            ..Default::default()
        };
        let answer = self.client.send(&Destination::Group(group.to_owned()), request).await?;
        ClientError::check(answer.error_code, || format!("members of group {group}"))?;
        if answer.members.len() != members.len() {
            return Err(ClientError::Malformed {
                node: "the coordinator".into(),
                api: "LeaveGroup",
                reason: format!("{} results for {} members", answer.members.len(), members.len()),
            });
        }
        // Results are in request order. For a static member, the result contains its member id.
        let outcomes = members.iter().zip(&answer.members).map(|(member, left)| {
            (member.clone(), ClientError::check(left.error_code, || format!("{member} of group {group}")))
        });
        Ok(outcomes.collect())
    }

    /// Returns the committed offsets of a group, for `partitions` or for all. `None` means that nothing is committed.
    /// For a share group, these are its start offsets. Those of an open transaction do not count yet.
    #[boxed]
    pub async fn list_group_offsets(
        &self,
        group: &str,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, Option<OffsetAndMetadata>>, ClientError> {
        self.group_offsets(group, partitions, Pending::Ignore).await
    }

    /// Returns all committed offsets of a group once no transaction is about to change them. Fails with
    /// UNSTABLE_OFFSET_COMMIT if one stays open until the timeout.
    #[boxed]
    pub async fn stable_group_offsets(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, Option<OffsetAndMetadata>>, ClientError> {
        self.group_offsets(group, None, Pending::Await).await
    }

    async fn group_offsets(
        &self,
        group: &str,
        partitions: Option<&[TopicPartition]>,
        pending: Pending,
    ) -> Result<BTreeMap<TopicPartition, Option<OffsetAndMetadata>>, ClientError> {
        let requested: Option<BTreeSet<TopicPartition>> =
            partitions.map(|list| list.iter().cloned().collect());
        let mut found = self.committed(group, requested.as_ref(), pending).await?;
        if found.is_empty() {
            for (name, offset) in self.share_offsets(group).await? {
                if let Some(start) = offset.start
                    && requested.as_ref().is_none_or(|requested| requested.contains(&name))
                {
                    found.insert(name, OffsetAndMetadata::from(start));
                }
            }
        }
        let mut all: BTreeMap<_, _> =
            requested.into_iter().flatten().map(|partition| (partition, None)).collect();
        all.extend(found.into_iter().map(|(partition, committed)| (partition, Some(committed))));
        Ok(all)
    }

    /// Returns committed offsets; none for a share group.
    pub(super) async fn committed(
        &self,
        group: &str,
        partitions: Option<&BTreeSet<TopicPartition>>,
        pending: Pending,
    ) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>, ClientError> {
        match offsets::committed(&self.client, group, partitions, pending, self.limit()).await {
            Err(error) if error.is(ErrorCode::GroupIdNotFound) => Ok(BTreeMap::new()),
            outcome => outcome,
        }
    }

    /// Sets the committed offsets of a group that has no members, and creates a missing group as a classic one. A share
    /// group gets them as start offsets, and delivers all later records again.
    #[boxed]
    pub async fn alter_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
    ) -> Result<ItemResults<TopicPartition, ()>, ClientError> {
        let operation = || format!("altering offsets of group {group}");
        let committer = Committer::standalone();
        let commit = Commit::by_name(offsets);
        let attempt = || async {
            let outcome = offsets::commit_once(&self.client, group, &committer, &commit).await;
            if is_refused(&outcome) && self.is_share_group(group).await? {
                return self.alter_share_offsets_once(group, offsets).await;
            }
            outcome
        };
        self.client.retrying_group(group, self.limit(), &operation, attempt).await
    }

    /// Deletes committed offsets of a group. For a share group, `partitions` must be whole topics.
    #[boxed]
    pub async fn delete_group_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<ItemResults<TopicPartition, ()>, ClientError> {
        let operation = || format!("deleting offsets of group {group}");
        let delete = || async {
            let outcome = self.delete_offsets_once(group, partitions).await;
            if is_refused(&outcome) && self.is_share_group(group).await? {
                return self.delete_share_offsets_once(group, partitions).await;
            }
            outcome
        };
        let attempts = Attempts::new();
        let attempt = || attempts.run(self.has_group(group), delete());
        let mut outcome = self.client.retrying_group(group, self.limit(), &operation, attempt).await;
        // A group can disappear with its last offset.
        if attempts.explain(&mut outcome, ErrorCode::GroupIdNotFound, |existed| Some(*existed)) {
            return Ok(partitions.iter().map(|partition| (partition.clone(), Ok(()))).collect());
        }
        outcome
    }

    async fn delete_offsets_once(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<ItemResults<TopicPartition, ()>, ClientError> {
        let mut by_topic: BTreeMap<&str, Vec<OffsetDeleteRequestPartition>> = BTreeMap::new();
        for partition in partitions {
            let entry = OffsetDeleteRequestPartition { partition_index: partition.partition };
            by_topic.entry(&partition.topic).or_default().push(entry);
        }
        let topic =
            |(name, partitions): (&str, Vec<_>)| OffsetDeleteRequestTopic { name: name.into(), partitions };
        let topics = by_topic.into_iter().map(topic).collect();
        let request = OffsetDeleteRequest { group_id: group.into(), topics };
        let answer = self.client.send(&Destination::Group(group.to_owned()), request).await?;
        ClientError::check(answer.error_code, || format!("offsets of group {group}"))?;
        let mut outcomes = ItemResults::new();
        for topic in &answer.topics {
            for partition in &topic.partitions {
                let key = TopicPartition::new(&*topic.name, partition.partition_index);
                let outcome = ClientError::check(partition.error_code, || format!("{key} in group {group}"));
                outcomes.insert(key, outcome);
            }
        }
        Ok(outcomes)
    }
}

/// Returns whether a change of committed offsets has failed as it does for a share group.
fn is_refused(outcome: &Result<ItemResults<TopicPartition, ()>, ClientError>) -> bool {
    match outcome {
        Ok(outcomes) => outcomes.values().all(Result::is_err),
        Err(error) => !error.retriable(),
    }
}
