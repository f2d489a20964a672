//! Requests to a group coordinator and its replies.
//!
//! These are not the wire messages: differences between protocol versions appear as named fields (for example
//! `requires_known_member_id`), so the coordinator needs no version numbers.

use std::sync::Arc;

use bytes::Bytes;
use headwater_record::Uuid;

use super::error::GroupError;
use super::state::GroupState;
use super::{Catalog, ConsumerHeartbeat, ConsumerHeartbeatReply, DescribedConsumerGroup, GroupType};
pub use crate::shard::Name;
use crate::shard::OpenTransaction;

/// A request to the coordinator of a group.
#[derive(Debug, Clone, PartialEq)]
pub enum GroupRequest {
    /// JoinGroup. Answered with [`GroupReply::Join`], possibly only when the rebalance ends.
    Join(JoinRequest),
    /// SyncGroup. Answered with [`GroupReply::Sync`], possibly only when the leader has sent the assignment.
    Sync(SyncRequest),
    /// Heartbeat. Answered with [`GroupReply::Heartbeat`].
    Heartbeat(HeartbeatRequest),
    /// LeaveGroup. Answered with [`GroupReply::Leave`].
    Leave(LeaveRequest),
    /// OffsetCommit and TxnOffsetCommit. Answered with [`GroupReply::CommitOffsets`].
    CommitOffsets(CommitRequest),
    /// OffsetFetch, one group. Answered with [`GroupReply::FetchOffsets`].
    FetchOffsets(FetchRequest),
    /// OffsetDelete. Answered with [`GroupReply::DeleteOffsets`].
    DeleteOffsets(DeleteOffsetsRequest),
    /// DescribeGroups, the groups of this shard. Answered with [`GroupReply::Describe`].
    Describe(Vec<Name>),
    /// ListGroups. Answered with [`GroupReply::List`].
    List(Arc<ListRequest>),
    /// DeleteGroups, the groups of this shard. Answered with [`GroupReply::Delete`].
    Delete(Vec<Name>),
    /// Deletes the offsets of deleted topics, given by name and id. Answered with [`GroupReply::TopicsDeleted`].
    TopicsDeleted(Vec<(Name, Uuid)>),
    /// Finds the members whose ids or users end in one of these texts. Answered with [`GroupReply::FindMembers`].
    FindMembers(Arc<[String]>),
    /// Topics or group configs have changed. Answered with [`GroupReply::Metadata`].
    Metadata(Catalog),
    /// ConsumerGroupHeartbeat. Answered with [`GroupReply::ConsumerHeartbeat`] or [`GroupReply::MatchPattern`].
    ConsumerHeartbeat(Box<ConsumerHeartbeat>),
    /// ConsumerGroupDescribe, the groups of this shard. Answered with [`GroupReply::DescribeConsumers`].
    DescribeConsumers(Vec<Name>),
    /// A request to the share group with this id.
    Share(Name, super::ShareRequest),
}

/// The answer to a [`GroupRequest`].
#[derive(Debug, Clone, PartialEq)]
pub enum GroupReply {
    /// To [`GroupRequest::Join`].
    Join(JoinReply),
    /// To [`GroupRequest::Sync`].
    Sync(SyncReply),
    /// To [`GroupRequest::Heartbeat`].
    Heartbeat(Result<(), GroupError>),
    /// To [`GroupRequest::Leave`]: one result per member, or one error for all.
    Leave(Result<Vec<LeftMember>, GroupError>),
    /// To [`GroupRequest::CommitOffsets`]: one result per partition, or one error for all.
    CommitOffsets(Result<Vec<TopicResults>, GroupError>),
    /// To [`GroupRequest::FetchOffsets`].
    FetchOffsets(Vec<FetchedTopic>),
    /// To [`GroupRequest::DeleteOffsets`]: one result per partition, or one error for all.
    DeleteOffsets(Result<Vec<TopicResults>, GroupError>),
    /// To [`GroupRequest::Describe`], in the order of the request.
    Describe(Vec<DescribedGroup>),
    /// To [`GroupRequest::List`].
    List(Vec<ListedGroup>),
    /// To [`GroupRequest::Delete`], in the order of the request.
    Delete(Vec<(Name, Result<(), GroupError>)>),
    /// To [`GroupRequest::TopicsDeleted`].
    TopicsDeleted,
    /// To [`GroupRequest::FindMembers`]: the requests that remove them.
    FindMembers(Vec<LeaveRequest>),
    /// To [`GroupRequest::Metadata`].
    Metadata,
    /// To [`GroupRequest::ConsumerHeartbeat`].
    ConsumerHeartbeat(ConsumerHeartbeatReply),
    /// To [`GroupRequest::ConsumerHeartbeat`]: repeat the request with the topics that match this pattern.
    MatchPattern(Name),
    /// To [`GroupRequest::DescribeConsumers`], in the order of the request.
    DescribeConsumers(Vec<Result<DescribedConsumerGroup, GroupError>>),
    /// The error of a request whose reply has no field for one.
    Failed(GroupError),
    /// The reply of a share group.
    Share(super::ShareReply),
}

/// JoinGroup.
#[derive(Debug, Clone, PartialEq)]
pub struct JoinRequest {
    /// The group.
    pub group_id: Name,
    /// The member id assigned by the coordinator; empty in the first request.
    pub member_id: Name,
    /// `group.instance.id` of a static member.
    pub group_instance_id: Option<Name>,
    /// `consumer`, `connect`, …
    pub protocol_type: Name,
    /// The supported protocols in order of preference: name and opaque metadata.
    pub protocols: Vec<(Name, Bytes)>,
    /// How long the coordinator waits for a heartbeat before it removes the member.
    pub session_timeout_ms: i32,
    /// How long the group waits for the member to join again in a rebalance.
    pub rebalance_timeout_ms: i32,
    /// The client id; the member id begins with it.
    pub client_id: Name,
    /// The client's address, as DescribeGroups shows it (`/127.0.0.1`).
    pub client_host: Name,
    /// Whether the client understands MEMBER_ID_REQUIRED (JoinGroup version 4 and later).
    pub requires_known_member_id: bool,
    /// Whether the client understands `skip_assignment` (JoinGroup version 9 and later).
    pub supports_skipping_assignment: bool,
    /// Whether the client is Headwater's own.
    pub is_headwater: bool,
    /// Random bytes for a new member id.
    pub fresh_id: u128,
}

/// Response to JoinGroup.
#[derive(Debug, Clone, PartialEq)]
pub struct JoinReply {
    /// Why the join failed, if it did.
    pub error: Option<GroupError>,
    /// The generation; -1 with an error.
    pub generation_id: i32,
    /// The group's protocol type.
    pub protocol_type: Option<Name>,
    /// The selected protocol.
    pub protocol_name: Option<Name>,
    /// The leader's member id; empty when there is none.
    pub leader: Name,
    /// Whether the leader must keep the current assignment.
    pub skip_assignment: bool,
    /// The member's id.
    pub member_id: Name,
    /// All members, for the leader; empty for other members.
    pub members: Vec<JoinedMember>,
}

impl JoinReply {
    /// Returns an error response.
    pub fn error(member_id: Name, error: GroupError) -> Self {
        JoinReply {
            error: Some(error),
            generation_id: -1,
            protocol_type: None,
            protocol_name: None,
            leader: Name::from(""),
            skip_assignment: false,
            member_id,
            members: Vec::new(),
        }
    }
}

/// A member as the leader of the group sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    /// Its id.
    pub member_id: Name,
    /// Its `group.instance.id`.
    pub group_instance_id: Option<Name>,
    /// Its metadata for the selected protocol.
    pub metadata: Bytes,
}

/// SyncGroup.
#[derive(Debug, Clone, PartialEq)]
pub struct SyncRequest {
    /// The group.
    pub group_id: Name,
    /// The member.
    pub member_id: Name,
    /// Its `group.instance.id`.
    pub group_instance_id: Option<Name>,
    /// The generation it joined.
    pub generation_id: i32,
    /// Must match the group's protocol type, if given (version 5 and later).
    pub protocol_type: Option<Name>,
    /// Must match the group's protocol name, if given (version 5 and later).
    pub protocol_name: Option<Name>,
    /// The assignment of each member; only the leader sends it.
    pub assignments: Vec<(Name, Bytes)>,
}

/// Response to SyncGroup.
#[derive(Debug, Clone, PartialEq)]
pub struct SyncReply {
    /// Why the sync failed, if it did.
    pub error: Option<GroupError>,
    /// The group's protocol type.
    pub protocol_type: Option<Name>,
    /// The selected protocol.
    pub protocol_name: Option<Name>,
    /// The assignment of this member.
    pub assignment: Bytes,
}

impl SyncReply {
    /// Returns an error response.
    pub fn error(error: GroupError) -> Self {
        SyncReply { error: Some(error), protocol_type: None, protocol_name: None, assignment: Bytes::new() }
    }
}

/// Heartbeat.
#[derive(Debug, Clone, PartialEq)]
pub struct HeartbeatRequest {
    /// The group.
    pub group_id: Name,
    /// The member.
    pub member_id: Name,
    /// Its `group.instance.id`.
    pub group_instance_id: Option<Name>,
    /// The generation that the member joined.
    pub generation_id: i32,
}

/// LeaveGroup.
#[derive(Debug, Clone, PartialEq)]
pub struct LeaveRequest {
    /// The group.
    pub group_id: Name,
    /// The members that leave, identified by member id, or by instance id with an empty member id.
    pub members: Vec<LeavingMember>,
}

/// A member that leaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeavingMember {
    /// Its id; empty when an administrator removes a static member by instance id.
    pub member_id: Name,
    /// Its `group.instance.id`.
    pub group_instance_id: Option<Name>,
}

/// The result for a member that was asked to leave.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftMember {
    /// As in the request.
    pub member_id: Name,
    /// As in the request.
    pub group_instance_id: Option<Name>,
    /// Why the member could not be removed, if so.
    pub error: Option<GroupError>,
}

/// OffsetCommit.
#[derive(Debug, Clone, PartialEq)]
pub struct CommitRequest {
    /// The group.
    pub group_id: Name,
    /// The member; empty for a consumer without group membership.
    pub member_id: Name,
    /// Its `group.instance.id`.
    pub group_instance_id: Option<Name>,
    /// Its generation or member epoch; -1 for a consumer without group membership.
    pub generation_id: i32,
    /// How long to keep the offsets, if the client sets it (versions 2 to 4); `None` for the broker's setting.
    pub retention_ms: Option<i64>,
    /// Whether the client understands GROUP_ID_NOT_FOUND and member epochs (OffsetCommit 9, TxnOffsetCommit 6).
    pub understands_group_id_not_found: bool,
    /// The transaction that contains the commit, if any: the offsets take effect when it is committed.
    pub transaction: Option<OpenTransaction>,
    /// The offsets to commit.
    pub topics: Vec<CommitTopic>,
}

/// The partitions of one topic to commit.
#[derive(Debug, Clone, PartialEq)]
pub struct CommitTopic {
    /// The topic.
    pub topic: Name,
    /// Its id, if known; zero otherwise.
    pub topic_id: Uuid,
    /// Its partitions.
    pub partitions: Vec<CommitPartition>,
}

/// One offset to commit.
#[derive(Debug, Clone, PartialEq)]
pub struct CommitPartition {
    /// The partition.
    pub partition: i32,
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch of the last record read; -1 when unknown.
    pub leader_epoch: i32,
    /// An arbitrary string that the client stores with the offset.
    pub metadata: Name,
}

/// Results for the partitions of one topic.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicResults {
    /// The topic.
    pub topic: Name,
    /// Each partition with its error, if any.
    pub partitions: Vec<(i32, Option<GroupError>)>,
}

/// OffsetFetch for one group.
#[derive(Debug, Clone, PartialEq)]
pub struct FetchRequest {
    /// The group.
    pub group_id: Name,
    /// The partitions; `None` for all partitions with a committed offset.
    pub topics: Option<Vec<(Name, Vec<i32>)>>,
    /// Wait for commits in progress, and return an error for partitions with an open transaction. Otherwise the reply
    /// contains the offsets that were committed before these.
    pub require_stable: bool,
    /// The member and its epoch, if the request names one. Only consumer groups check them.
    pub member: Option<(Name, i32)>,
}

/// Committed offsets of one topic.
#[derive(Debug, Clone, PartialEq)]
pub struct FetchedTopic {
    /// The topic.
    pub topic: Name,
    /// Its partitions.
    pub partitions: Vec<FetchedOffset>,
}

/// A committed offset.
#[derive(Debug, Clone, PartialEq)]
pub struct FetchedOffset {
    /// The partition.
    pub partition: i32,
    /// The offset; -1 when there is none.
    pub offset: i64,
    /// The leader epoch committed with it; -1 when unknown.
    pub leader_epoch: i32,
    /// The metadata committed with it.
    pub metadata: Name,
    /// The id of the topic that it was committed for; zero when unknown. The topic may have been deleted, and another
    /// one created with its name.
    pub topic_id: Uuid,
    /// Why the offset is not returned, if so.
    pub error: Option<GroupError>,
}

/// Whether two ids belong to the same topic. Offsets committed by older versions have no id; a zero matches every id,
/// as in Kafka.
pub fn topic_ids_match(one: Uuid, other: Uuid) -> bool {
    one == other || one.is_zero() || other.is_zero()
}

/// OffsetDelete.
#[derive(Debug, Clone, PartialEq)]
pub struct DeleteOffsetsRequest {
    /// The group.
    pub group_id: Name,
    /// The partitions whose offsets are deleted.
    pub topics: Vec<(Name, Vec<i32>)>,
}

/// The description of a group.
#[derive(Debug, Clone, PartialEq)]
pub struct DescribedGroup {
    /// The group.
    pub group_id: Name,
    /// Set when there is no such classic group (its state is then `Dead`).
    pub error: Option<GroupError>,
    /// Its state.
    pub state: GroupState,
    /// Its protocol type; empty when it has none.
    pub protocol_type: Name,
    /// The selected protocol; empty unless stable.
    pub protocol: Name,
    /// Its members.
    pub members: Vec<DescribedMember>,
}

/// The description of a member.
#[derive(Debug, Clone, PartialEq)]
pub struct DescribedMember {
    /// Its id.
    pub member_id: Name,
    /// Its `group.instance.id`.
    pub group_instance_id: Option<Name>,
    /// The client id.
    pub client_id: Name,
    /// The client's address.
    pub client_host: Name,
    /// Metadata for the selected protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// Its assignment; empty unless the group is stable.
    pub assignment: Bytes,
}

/// ListGroups. An empty filter matches everything; names are compared ignoring case.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ListRequest {
    /// Names of states to list.
    pub states: Vec<Name>,
    /// Names of group types to list.
    pub types: Vec<Name>,
}

/// A group in a list.
#[derive(Debug, Clone, PartialEq)]
pub struct ListedGroup {
    /// The group.
    pub group_id: Name,
    /// Its type.
    pub group_type: GroupType,
    /// Its protocol type; empty when it has none.
    pub protocol_type: Name,
    /// Its state.
    pub state: GroupState,
}
