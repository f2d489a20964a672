//! Consumers read from a replica in their own rack (KIP-392).
//!
//! A leader in another rack responds with the id of that replica instead of records. A follower only serves consumers
//! of its rack, and only while it is in sync. Otherwise it responds with an error that sends them back to the leader.

use std::sync::Arc;

use headwater_protocol::Str;
use headwater_protocol::messages::fetch::FetchRequest;

use super::Parts;
use crate::config::BrokerConfig;
use crate::fetch_sessions::{PartitionFetch, TopicKey};
use crate::partition::{Partition, PartitionTable};

/// Where a consumer is, seen from this broker.
pub(super) enum Location {
    /// The consumer names no rack, or `replica.selector.class` is empty.
    Unknown,
    SameRack,
    OtherRack(Str),
}

impl Location {
    /// Returns the location of the consumer that sent a request.
    pub(super) fn of(request: &FetchRequest, config: &BrokerConfig) -> Location {
        if request.rack_id.is_empty()
            || config.text("replica.selector.class").is_none_or(|name| name.is_empty())
        {
            Location::Unknown
        } else if config.text("broker.rack").is_some_and(|rack| *rack == *request.rack_id) {
            Location::SameRack
        } else {
            Location::OtherRack(request.rack_id.detach())
        }
    }
}

/// Returns this broker's replica of a partition, if it is a follower in the ISR.
pub(super) fn in_sync_follower(
    parts: &Parts<'_>,
    table: &PartitionTable,
    requested: &PartitionFetch,
) -> Option<Arc<Partition>> {
    let topic = match &requested.topic {
        TopicKey::Name(name) => table.topic(name),
        TopicKey::Id(id) => table.topic_by_id(*id),
    };
    let partition = topic?.replica(requested.partition)?;
    let serves = partition.leader_followed().is_some()
        && !parts.session_expiry.is_isolated()
        && parts.cluster.is_in_sync(partition.id());
    if !serves {
        return None;
    }
    partition.expect_consumers();
    Some(partition.clone())
}

/// Returns a follower in `rack` that can serve `offset`, if this broker leads the partition.
pub(super) fn preferred_replica(
    parts: &Parts<'_>,
    partition: &Partition,
    offset: i64,
    rack: &str,
) -> Option<i32> {
    let image = parts.cluster.controller.image();
    let is_in_rack = |id: &i32| image.brokers.get(*id).is_some_and(|one| one.rack.as_deref() == Some(rack));
    partition.followers_with(offset).into_iter().find(is_in_rack)
}
