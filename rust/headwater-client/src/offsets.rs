//! Looks up offsets by timestamp at partition leaders; reads and commits offsets at a group's coordinator.
//!
//! Shared by consumer and admin. Each partition has its own result. Retriable errors are retried until the timeout, at
//! the new leader if it has moved.

mod commit_guard;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use headwater_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use headwater_protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use headwater_protocol::{ErrorCode, Str};
use headwater_record::{TopicPartition, Uuid};

pub(crate) use self::commit_guard::{Commit, CommitGuard, TopicIds};
use crate::client::{Client, Destination};
use crate::config::IsolationLevel;
use crate::error::ClientError;
use crate::leaders::{self, Outcomes};
use crate::net::Lane;
use crate::wording::held_back_warning;

/// Requests the offset after the last visible record.
pub(crate) const LATEST: i64 = -1;
/// Requests the first retained offset.
pub(crate) const EARLIEST: i64 = -2;
/// Requests the record with the largest timestamp.
pub(crate) const MAX_TIMESTAMP: i64 = -3;
/// Requests the first offset on the leader's local disks.
pub(crate) const EARLIEST_LOCAL: i64 = -4;
/// Requests the last offset in remote storage.
pub(crate) const LATEST_TIERED: i64 = -5;

/// The first version of OffsetCommit that uses topic ids.
const COMMIT_BY_ID_VERSION: i16 = 10;
/// The newest version of OffsetFetch that uses topic names.
const FETCH_VERSION_MAX: i16 = 9;

/// The first record at or after a timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetAndTimestamp {
    /// Its offset.
    pub offset: i64,
    /// Its timestamp in milliseconds; -1 if a position was requested instead of a record.
    pub timestamp: i64,
    /// Its leader epoch, if known.
    pub leader_epoch: Option<i32>,
}

/// A committed position.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OffsetAndMetadata {
    /// The offset of the next record to read.
    pub offset: i64,
    /// Leader epoch of the last record read, if known.
    pub leader_epoch: Option<i32>,
    /// Free-form text.
    pub metadata: String,
}

impl From<i64> for OffsetAndMetadata {
    fn from(offset: i64) -> Self {
        Self { offset, ..Self::default() }
    }
}

/// A consumer's membership in its group. The group coordinator checks it when a producer commits the consumer's
/// offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMetadata {
    /// The group.
    pub group_id: String,
    /// The generation of the group that the consumer belongs to; -1 if it is not a member.
    pub generation: i32,
    /// The consumer's member id; empty if it is not a member.
    pub member_id: String,
    /// The consumer's `group.instance.id`, if it is a static member.
    pub instance_id: Option<String>,
    /// The id of the topic that each partition was read from. Its offset is not committed for another topic.
    pub topic_ids: BTreeMap<TopicPartition, Uuid>,
}

/// Looks up one offset per partition; `None` if there is no such record.
pub(crate) async fn list(
    client: &Client,
    specs: &BTreeMap<TopicPartition, i64>,
    isolation: IsolationLevel,
    timeout: Duration,
) -> Result<Outcomes<Option<OffsetAndTimestamp>>, ClientError> {
    let ask = |leader, requested| list_at_leader(client, leader, requested, isolation);
    leaders::ask_each(client, specs, timeout, "finding an offset of", ask).await
}

/// Returns a warning if an open transaction hides records of these partitions from a reader with this isolation level.
pub(crate) async fn held_back(
    client: &Client,
    partitions: &[TopicPartition],
    isolation: IsolationLevel,
    timeout: Duration,
) -> Result<Option<String>, ClientError> {
    if isolation == IsolationLevel::ReadUncommitted {
        return Ok(None);
    }
    let specs = BTreeMap::from_iter(partitions.iter().map(|name| (name.clone(), LATEST)));
    // In this order, a record that is written in between does not look like an open transaction.
    let ends = list(client, &specs, IsolationLevel::ReadUncommitted, timeout).await?;
    let mut stable_ends = list(client, &specs, isolation, timeout).await?;
    let mut hidden = Vec::new();
    for (name, end) in ends {
        let stable = stable_ends.remove(&name).transpose()?.flatten();
        if let Some((stable, end)) = stable.zip(end?).filter(|(stable, end)| stable.offset < end.offset) {
            hidden.push((name, stable.offset..end.offset));
        }
    }
    Ok(held_back_warning(&hidden))
}

async fn list_at_leader(
    client: &Client,
    leader: i32,
    requested: Vec<(TopicPartition, i64)>,
    isolation: IsolationLevel,
) -> Outcomes<Option<OffsetAndTimestamp>> {
    let timeout = client.config().request_timeout();
    let mut request = ListOffsetsRequest {
        replica_id: -1,
        isolation_level: isolation.wire(),
        timeout_ms: client.config().request_timeout_ms as i32,
        ..Default::default()
    };
    let entries = requested.iter().map(|(partition, timestamp)| {
        let partition_index = partition.partition;
        (partition, ListOffsetsPartition { partition_index, timestamp: *timestamp, ..Default::default() })
    });
    request.topics = by_topic(entries, |name, partitions| ListOffsetsTopic { name, partitions });
    let reply = client.call(&Destination::Node(leader), Lane::General, i16::MAX, timeout, |_| request).await;
    let answer = match reply {
        Ok(reply) => reply.body,
        Err(error) => {
            return requested
                .iter()
                .map(|(partition, _)| ((*partition).clone(), Err(error.clone())))
                .collect();
        }
    };
    let mut found = BTreeMap::new();
    for topic in &answer.topics {
        for partition in &topic.partitions {
            found.insert((topic.name.as_str(), partition.partition_index), partition);
        }
    }
    let outcome = |partition: &TopicPartition| {
        let Some(found) = found.get(&(&*partition.topic, partition.partition)) else {
            return Err(ClientError::rejected(ErrorCode::UnknownTopicOrPartition, partition.to_string()));
        };
        ClientError::check(found.error_code, || partition.to_string())?;
        Ok((found.offset >= 0).then_some(OffsetAndTimestamp {
            offset: found.offset,
            timestamp: found.timestamp,
            leader_epoch: Some(found.leader_epoch).filter(|epoch| *epoch >= 0),
        }))
    };
    requested.iter().map(|(partition, _)| ((*partition).clone(), outcome(partition))).collect()
}

/// Groups values per partition by topic, as requests need them. Partitions of one topic must be adjacent.
pub(crate) fn by_topic<'a, P, T>(
    partitions: impl IntoIterator<Item = (&'a TopicPartition, P)>,
    topic: impl Fn(Str, Vec<P>) -> T,
) -> Vec<T> {
    let mut topics: Vec<(&str, Vec<P>)> = Vec::new();
    for (partition, value) in partitions {
        match topics.last_mut() {
            Some((name, of_topic)) if *name == &*partition.topic => of_topic.push(value),
            _ => topics.push((&partition.topic, vec![value])),
        }
    }
    topics.into_iter().map(|(name, partitions)| topic(Str::from(name), partitions)).collect()
}

/// The identity under which offsets are committed: a member in a generation, or [`standalone`](Self::standalone).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Committer {
    pub(crate) member_id: String,
    pub(crate) generation: i32,
    pub(crate) instance_id: Option<String>,
}

impl Committer {
    pub(crate) fn standalone() -> Self {
        Self { member_id: String::new(), generation: -1, instance_id: None }
    }
}

/// Sends one commit request; each partition has its own result.
pub(crate) async fn commit_once(
    client: &Client,
    group: &str,
    committer: &Committer,
    commit: &Commit,
) -> Result<Outcomes<()>, ClientError> {
    let mut request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: committer.generation,
        member_id: committer.member_id.as_str().into(),
        group_instance_id: committer.instance_id.as_deref().map(Str::from),
        ..Default::default()
    };
    let entries = commit.offsets.iter().map(|(partition, committed)| {
        let entry = OffsetCommitRequestPartition {
            partition_index: partition.partition,
            committed_offset: committed.offset,
            committed_leader_epoch: committed.leader_epoch.unwrap_or(-1),
            committed_metadata: Some(Str::from(&committed.metadata)),
        };
        (partition, entry)
    });
    request.topics = by_topic(entries, |name, partitions| OffsetCommitRequestTopic {
        topic_id: commit.id_of(&name),
        name,
        partitions,
    });
    let to = Destination::Group(group.to_owned());
    let timeout = client.config().request_timeout();
    let build = move |version: i16| {
        if version < 7 {
            request.group_instance_id = None;
        }
        request
    };
    let newest = if commit.has_ids() { COMMIT_BY_ID_VERSION } else { COMMIT_BY_ID_VERSION - 1 };
    let answer = client.call(&to, Lane::General, newest, timeout, build).await?.body;
    let mut outcomes = Outcomes::new();
    for topic in &answer.topics {
        let name = commit.name_of(&topic.name, topic.topic_id);
        for partition in &topic.partitions {
            let key = TopicPartition::new(Arc::clone(&name), partition.partition_index);
            let outcome =
                ClientError::check(partition.error_code, || format!("commit of {key} in group {group}"));
            match outcome {
                // An error of the coordinator, not of the partition: retry the whole request.
                Err(error) if coordinator_is_elsewhere(&error) => return Err(error),
                outcome => drop(outcomes.insert(key, outcome)),
            }
        }
    }
    Ok(outcomes)
}

fn coordinator_is_elsewhere(error: &ClientError) -> bool {
    let codes =
        [ErrorCode::NotCoordinator, ErrorCode::CoordinatorNotAvailable, ErrorCode::CoordinatorLoadInProgress];
    codes.iter().any(|code| error.is(*code))
}

/// Commits offsets; retries retriable errors until `timeout`. Those of deleted topics are left out, which is an error
/// unless the commit `is_automatic`.
pub(crate) async fn commit(
    client: &Client,
    group: &str,
    committer: &Committer,
    guard: &CommitGuard<'_>,
    is_automatic: bool,
    timeout: Duration,
) -> Result<(), ClientError> {
    let operation = || format!("committing offsets of group {group}");
    let attempt = || async {
        let coordinator = client.connection(&Destination::Group(group.to_owned()), Lane::General).await?;
        let takes_ids = coordinator.version_of::<OffsetCommitRequest>(i16::MAX)? >= COMMIT_BY_ID_VERSION;
        let commit = guard.prepare(client, takes_ids).await?;
        if !commit.offsets.is_empty() {
            let outcomes = commit_once(client, group, committer, &commit).await?;
            outcomes.into_values().collect::<Result<(), _>>().inspect_err(|error| guard.failed(error))?;
        }
        match commit.error {
            Some(error) if !is_automatic => Err(error),
            _ => Ok(()),
        }
    };
    client.retrying_group(group, timeout, &operation, attempt).await
}

/// What a read of committed offsets does if an open transaction has newer ones (KIP-447).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pending {
    /// Waits for its end. A consumer that started at the older offsets would process records twice.
    Await,
    /// Returns the older offsets. The transaction of a dead producer stays open until its timeout.
    Ignore,
}

/// Returns the committed offsets of a group, for these partitions or (`None`) for all. Partitions without one are
/// absent.
pub(crate) async fn committed(
    client: &Client,
    group: &str,
    partitions: Option<&BTreeSet<TopicPartition>>,
    pending: Pending,
    timeout: Duration,
) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>, ClientError> {
    let operation = || format!("reading committed offsets of group {group}");
    client
        .retrying_group(group, timeout, &operation, || committed_once(client, group, partitions, pending))
        .await
}

async fn committed_once(
    client: &Client,
    group: &str,
    partitions: Option<&BTreeSet<TopicPartition>>,
    pending: Pending,
) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>, ClientError> {
    let to = Destination::Group(group.to_owned());
    let timeout = client.config().request_timeout();
    let build = |version: i16| offset_fetch_request(group, partitions, pending, version);
    let reply = client.call(&to, Lane::General, FETCH_VERSION_MAX, timeout, build).await?;
    let mut found = BTreeMap::new();
    let mut take =
        |topic: &str, partition: i32, offset: i64, epoch: i32, metadata: Option<&str>, code: i16| {
            let key = TopicPartition::new(topic, partition);
            ClientError::check(code, || format!("committed offset of {key} in group {group}"))?;
            if offset >= 0 {
                let leader_epoch = Some(epoch).filter(|epoch| *epoch >= 0);
                let metadata = metadata.unwrap_or_default().to_owned();
                found.insert(key, OffsetAndMetadata { offset, leader_epoch, metadata });
            }
            Ok::<(), ClientError>(())
        };
    // Version 8 moved the same fields into a list of groups, with other types.
    macro_rules! take_all {
        ($answered:expr) => {
            ClientError::check($answered.error_code, || format!("offsets of group {group}"))?;
            for topic in &$answered.topics {
                for p in &topic.partitions {
                    let offset = p.committed_offset;
                    let epoch = p.committed_leader_epoch;
                    take(&topic.name, p.partition_index, offset, epoch, p.metadata.as_deref(), p.error_code)?;
                }
            }
        };
    }
    if reply.version >= 8 {
        for answered in &reply.body.groups {
            take_all!(answered);
        }
    } else {
        take_all!(reply.body);
    }
    Ok(found)
}

fn offset_fetch_request(
    group: &str,
    partitions: Option<&BTreeSet<TopicPartition>>,
    pending: Pending,
    version: i16,
) -> OffsetFetchRequest {
    let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in partitions.into_iter().flatten() {
        by_topic.entry(&partition.topic).or_default().push(partition.partition);
    }
    let require_stable = pending == Pending::Await && version >= 7;
    let mut request = OffsetFetchRequest { require_stable, ..Default::default() };
    if version >= 8 {
        let topic = |(name, partition_indexes): (&str, Vec<i32>)| OffsetFetchRequestTopics {
            name: name.into(),
            partition_indexes,
            ..Default::default()
        };
        let topics = partitions.map(|_| by_topic.into_iter().map(topic).collect());
        request.groups.push(OffsetFetchRequestGroup { group_id: group.into(), topics, ..Default::default() });
    } else {
        let topic = |(name, partition_indexes): (&str, Vec<i32>)| OffsetFetchRequestTopic {
            name: name.into(),
            partition_indexes,
        };
        request.group_id = group.into();
        request.topics = partitions.map(|_| by_topic.into_iter().map(topic).collect());
    }
    request
}
