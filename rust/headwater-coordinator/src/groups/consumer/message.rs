//! The settings, requests and replies of consumer groups.

use std::sync::Arc;

use super::assignor::Assignor;
use crate::groups::{Catalog, GroupState, Name, Partition};

/// The broker's settings for consumer groups. `Default` gives Kafka's defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerConfig {
    /// `group.consumer.assignors`. The first one is used unless members name another.
    pub assignors: Vec<Assignor>,
    /// Whether `group.consumer.migration.policy` lets a classic group with members become a consumer group.
    pub may_upgrade: bool,
    /// Whether the policy lets a consumer group with members become a classic group.
    pub may_downgrade: bool,
    /// `group.consumer.max.size`, default unbounded.
    pub size_max: usize,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        let assignors = vec![Assignor::Uniform, Assignor::Range];
        ConsumerConfig { assignors, may_upgrade: true, may_downgrade: true, size_max: usize::MAX }
    }
}

/// ConsumerGroupHeartbeat. Except in a join, `None` means that a field has not changed.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ConsumerHeartbeat {
    /// The group.
    pub group_id: Name,
    /// The member.
    pub member_id: Name,
    /// Its epoch. 0 joins, -1 leaves, and -2 is a static member that will return.
    pub member_epoch: i32,
    /// Its `group.instance.id`.
    pub instance_id: Option<Name>,
    /// Its `client.rack`.
    pub rack_id: Option<Name>,
    /// How long it may take to give up partitions.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topics that it subscribes to by name.
    pub topics: Option<Vec<Name>>,
    /// The pattern that it subscribes to; empty to remove it.
    pub pattern: Option<Name>,
    /// The assignor that it prefers.
    pub assignor: Option<Name>,
    /// The partitions that it uses.
    pub owned: Option<Vec<Partition>>,
    /// The client id.
    pub client_id: Name,
    /// The client's address.
    pub client_host: Name,
    /// Identifies the user; empty without a login.
    pub user: Name,
    /// The metadata when the request arrived.
    pub catalog: Catalog,
    /// A pattern, and the sorted topics of `catalog` that match it and that the user may describe. The shard asks for
    /// them with [`GroupReply::MatchPattern`](crate::groups::GroupReply::MatchPattern).
    pub matched: Option<(Name, Vec<Name>)>,
}

/// Response to ConsumerGroupHeartbeat.
#[derive(Debug, Clone, PartialEq)]
pub struct ConsumerHeartbeatReply {
    /// The epoch for the member's next requests.
    pub member_epoch: i32,
    /// When to send the next heartbeat.
    pub interval_ms: i32,
    /// The sorted partitions that the member may use; `None` if they have not changed.
    pub assignment: Option<Vec<Partition>>,
}

/// The description of a consumer group.
#[derive(Debug, Clone, PartialEq)]
pub struct DescribedConsumerGroup {
    /// Its state.
    pub state: GroupState,
    /// The group epoch.
    pub epoch: i32,
    /// The group epoch for which the target was computed.
    pub target_epoch: i32,
    /// The assignor in use.
    pub assignor: Assignor,
    /// Its members.
    pub members: Vec<DescribedConsumer>,
}

/// The description of a member of a consumer group.
#[derive(Debug, Clone, PartialEq)]
pub struct DescribedConsumer {
    /// Its id.
    pub member_id: Name,
    /// Its epoch.
    pub epoch: i32,
    /// Its `group.instance.id`.
    pub instance_id: Option<Name>,
    /// Its `client.rack`.
    pub rack_id: Option<Name>,
    /// The client id.
    pub client_id: Name,
    /// The client's address.
    pub client_host: Name,
    /// The topics that it subscribes to by name.
    pub topics: Arc<[Name]>,
    /// The pattern that it subscribes to.
    pub pattern: Option<Name>,
    /// The sorted partitions that it may use now.
    pub assignment: Vec<Partition>,
    /// The sorted partitions that it will have.
    pub target: Vec<Partition>,
    /// Whether it uses the classic protocol.
    pub is_classic: bool,
}
