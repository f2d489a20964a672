//! The requests to a share group, and their replies. A failure is a [`GroupReply::Failed`](crate::groups::GroupReply).

use std::collections::{BTreeMap, BTreeSet};

use headwater_protocol::messages::share_group_describe::DescribedGroup;
use headwater_record::Uuid;
use serde::{Deserialize, Serialize};

use crate::groups::{Catalog, Partition};
use crate::shard::Name;
use crate::share::Progress;

/// A request to one share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareRequest {
    /// ShareGroupHeartbeat.
    Heartbeat(Box<ShareHeartbeat>),
    /// ShareGroupDescribe.
    Describe,
    /// DescribeShareGroupOffsets. A group that does not exist or has another type has none.
    Offsets,
    /// AlterShareGroupOffsets. The group must be empty, and is created if necessary.
    AlterOffsets(Vec<StartOffsets>),
    /// DeleteShareGroupOffsets, with the ids of the topics. The group must be empty.
    DeleteOffsets(BTreeSet<Uuid>),
    /// From the leader of a partition.
    State(StateRequest),
}

/// The reply to the [`ShareRequest`] of the same name.
#[derive(Debug, Clone, PartialEq)]
pub enum ShareReply {
    /// The member's new state.
    Heartbeat {
        /// -1 after it has left.
        member_epoch: i32,
        /// When to send the next heartbeat.
        interval_ms: i32,
        /// The partitions by topic id; `None` if the member knows them.
        assignment: Option<Vec<(Uuid, Vec<i32>)>>,
    },
    /// The group and its members.
    Describe(Box<DescribedGroup>),
    /// All partitions of the group's topics; `None` where the first fetch will decide the start.
    Offsets(BTreeMap<Partition, Option<ShareOffsets>>),
    /// The offsets are stored.
    AlterOffsets,
    /// The topics that had offsets.
    DeleteOffsets(BTreeSet<Uuid>),
    /// To the leader of a partition.
    State(StateReply),
}

// Messages do not derive it, but a description has no floating-point fields.
impl Eq for ShareReply {}

/// Joins a share group, stays in it, or leaves it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareHeartbeat {
    /// Chosen by the member.
    pub member_id: Name,
    /// 0 joins, and -1 leaves.
    pub member_epoch: i32,
    /// `None` if it is unchanged.
    pub rack_id: Option<Name>,
    /// The subscription; `None` if it is unchanged.
    pub topics: Option<BTreeSet<Name>>,
    /// From the header of the request.
    pub client_id: Name,
    /// The address of the client.
    pub client_host: Name,
    /// Identifies the login of the client.
    pub user: Name,
    /// The metadata when the request arrived.
    pub catalog: Catalog,
}

/// New start offsets in one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartOffsets {
    /// The id of the topic.
    pub topic_id: Uuid,
    /// The number of its partitions.
    pub partition_count: i32,
    /// By partition. A negative offset makes the partition start like a new one.
    pub offsets: BTreeMap<i32, i64>,
}

/// Where a share group is in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareOffsets {
    /// The epoch of the last leader that has delivered records, or 0.
    pub leader_epoch: i32,
    /// What that leader has stored.
    pub progress: Progress,
}

/// A request of a leader for the stored progress of its partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateRequest {
    /// The partition.
    pub partition: Partition,
    /// A random number that identifies the claim.
    pub claim: u64,
    /// What to do.
    pub change: StateChange,
}

/// What a leader does with stored progress. Nodes send this with postcard, so released variants never change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateChange {
    /// Reads the progress, and ends all earlier claims.
    Claim {
        /// It must not be lower than that of an earlier claim.
        leader_epoch: i32,
        /// Used for all partitions of the group for which nothing is stored yet.
        starts: BTreeMap<Partition, Progress>,
    },
    /// Replaces the progress.
    Write {
        /// Rises within a claim. A repeated or delayed write changes nothing.
        sequence: u64,
        /// The whole progress.
        progress: Progress,
    },
}

/// The reply to a [`StateChange`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateReply {
    /// The claim is committed. Continue from here.
    Claimed(Progress),
    /// Nothing is stored yet for these partitions of the group: claim again with their starts.
    NeedsStarts(Vec<Partition>),
    /// There is no such share group, or it has never subscribed to the topic.
    NotSubscribed,
    /// The write is committed.
    Written,
    /// There is a newer leader or claim, or the offsets were reset or deleted: drop all locks.
    Fenced,
}
