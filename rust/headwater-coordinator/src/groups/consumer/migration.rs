//! Converts a classic group into a consumer group and back, while its members keep running.
//!
//! The record of the group epoch decides the type. An upgrade writes it after the members, and a downgrade deletes it
//! after writing the classic record. So after a crash at any point, one of the two groups is complete.

use std::collections::BTreeSet;

use bytes::Bytes;
use headwater_protocol::records::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
};
use headwater_protocol::records::group_metadata::{GroupMetadataValue, MemberMetadata};
use headwater_protocol::{Message, Str, decode_versioned_leniently, encode_versioned};

use super::Context;
use super::group::{
    ClassicProfile, ConsumerGroup, Current, FIRST_EPOCH, Held, JOIN_EPOCH, Member, Profile, Subscription,
};
use super::records::{Change, encode, names, text};
use crate::groups::group::{CONSUMER_PROTOCOL_TYPE, Group};
use crate::groups::records::{group_record, name};
use crate::groups::{Catalog, GroupConfig, GroupError, Name, Partition, Partitions, by_topic};
use crate::shard::Record;

const UNREADABLE: GroupError =
    GroupError::CannotUpgrade("a subscription or an assignment is not in the standard format");

/// Returns the changes that create a consumer group with the members of a classic group.
pub(super) fn upgrade(config: &GroupConfig, classic: &Group) -> Result<Vec<Change>, GroupError> {
    if classic.size() > 0 && !config.consumer.may_upgrade {
        return Err(GroupError::CannotUpgrade("`group.consumer.migration.policy` does not allow it"));
    }
    if classic.size() > 0 && !classic.uses_consumer_protocol() {
        return Err(GroupError::CannotUpgrade("its members are not consumers"));
    }
    let mut taken = Partitions::new();
    let mut members = Vec::new();
    // Members that still wait for their first response own nothing, and join again.
    for member in classic.members().filter(|member| !member.is_new) {
        let own = ClassicProfile {
            session_timeout_ms: member.session_timeout_ms,
            protocols: member.protocols.clone(),
        };
        let (subscribed, owned) = read_subscription(&config.catalog, own).ok_or(UNREADABLE)?;
        let profile = Profile {
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            ..subscribed
        };
        let mut assigned = Vec::new();
        for partition in read_assignment(&config.catalog, &member.assignment)? {
            if taken.insert(partition) {
                assigned.push(partition);
            }
        }
        members.push((&member.id, profile, assigned, owned));
    }
    let epoch = classic.generation.max(FIRST_EPOCH);
    let mut changes = Vec::new();
    for (member_id, profile, mut partitions, owned) in members {
        // During a cooperative rebalance, a member can still use partitions that are in no assignment.
        for partition in owned {
            if taken.insert(partition) {
                partitions.push(partition);
            }
        }
        let assigned = partitions.iter().map(|partition| (*partition, epoch)).collect();
        changes.push(Change::profile(member_id, profile));
        changes.push(Change::target(member_id, partitions.into_iter().collect()));
        changes.push(Change::current(
            member_id,
            Current { epoch, previous_epoch: epoch, assigned, revoking: Held::new() },
        ));
    }
    changes.extend([Change::Assigned(Some((epoch, 0))), Change::Group(Some((epoch, 0)))]);
    Ok(changes)
}

/// Returns the records that make a group classic, if all its members are. They must have the same epoch, which becomes
/// the generation: a member with another one would lose its partitions without a chance to commit.
pub(super) fn downgrade(context: Context<'_>, group_id: &Name, group: &ConsumerGroup) -> Option<Vec<Record>> {
    let first = group.members.values().next()?;
    let is_ready =
        |member: &Member| member.profile.classic.is_some() && member.current.epoch == first.current.epoch;
    let fits = !group.is_too_large && group.members.len() <= context.config.size_max;
    if !(context.config.consumer.may_downgrade
        && fits
        && first.current.epoch > JOIN_EPOCH
        && group.members.values().all(is_ready))
    {
        return None;
    }
    let profiles = group.members.values().filter_map(|member| member.profile.classic.as_ref());
    let protocol = common_protocols(first.profile.classic.as_ref()?, profiles).into_iter().next()?;
    let members = group.members.iter().map(|(member_id, member)| {
        let profile = &member.profile;
        let classic = member.profile.classic.as_ref()?;
        Some(MemberMetadata {
            member_id: text(member_id),
            group_instance_id: profile.instance_id.as_ref().map(text),
            client_id: text(&profile.client_id),
            client_host: text(&profile.client_host),
            rebalance_timeout: profile.rebalance_timeout_ms,
            session_timeout: classic.session_timeout_ms,
            subscription: classic.protocols.iter().find(|(name, _)| *name == protocol)?.1.clone(),
            assignment: encode_assignment(&context.config.catalog, member)?,
        })
    });
    let value = GroupMetadataValue {
        protocol_type: Str::from(CONSUMER_PROTOCOL_TYPE),
        generation: first.current.epoch,
        protocol: Some(text(&protocol)),
        // Without a leader the group rebalances, also if another coordinator loads it first.
        leader: None,
        current_state_timestamp: context.now_ms,
        members: members.collect::<Option<_>>()?,
    };
    let mut records = vec![group_record(group_id, &value).ok()?];
    records.extend(encode(group_id, &group.deletion()));
    Some(records)
}

/// Returns the protocols of `first` that all `others` support, in its order of preference.
pub(super) fn common_protocols<'a>(
    first: &ClassicProfile,
    others: impl Iterator<Item = &'a ClassicProfile>,
) -> Vec<Name> {
    let mut common: BTreeSet<&Name> = first.protocols.iter().map(|(name, _)| name).collect();
    for other in others {
        common = other.protocols.iter().map(|(name, _)| name).filter(|name| common.contains(name)).collect();
    }
    first.protocols.iter().map(|(name, _)| name).filter(|name| common.contains(name)).cloned().collect()
}

/// Returns a profile with what the metadata of a classic member says, and the partitions that the member uses.
pub(super) fn read_subscription(
    catalog: &Catalog,
    classic: ClassicProfile,
) -> Option<(Profile, Vec<Partition>)> {
    let (_, metadata) = classic.protocols.first()?;
    let (_, read) = decode_versioned_leniently::<ConsumerProtocolSubscription>(metadata.clone()).ok()?;
    let profile = Profile {
        rack_id: read.rack_id.as_deref().filter(|rack| !rack.is_empty()).map(name),
        subscription: Subscription::new(names(&read.topics), None, ""),
        classic: Some(classic),
        ..Profile::default()
    };
    Some((profile, existing(catalog, &read.owned_partitions)))
}

fn read_assignment(catalog: &Catalog, bytes: &Bytes) -> Result<Vec<Partition>, GroupError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let (_, read) =
        decode_versioned_leniently::<ConsumerProtocolAssignment>(bytes.clone()).map_err(|_| UNREADABLE)?;
    if read.user_data.is_some_and(|data| !data.is_empty()) {
        return Err(GroupError::CannotUpgrade("its assignor adds its own data to assignments"));
    }
    Ok(existing(catalog, &read.assigned_partitions))
}

fn existing(catalog: &Catalog, topics: &[TopicPartition]) -> Vec<Partition> {
    let mut partitions = Vec::new();
    for listed in topics {
        let Some(topic) = catalog.topic(&listed.topic) else { continue };
        let indexes = listed.partitions.iter().filter(|index| (0..topic.partitions).contains(*index));
        partitions.extend(indexes.map(|index| (topic.id, *index)));
    }
    partitions
}

/// Returns the assignment of a classic member, in the version of its subscription.
pub(super) fn encode_assignment(catalog: &Catalog, member: &Member) -> Option<Bytes> {
    let (_, metadata) = member.profile.classic.as_ref()?.protocols.first()?;
    let version = i16::from_be_bytes(*metadata.first_chunk()?).min(ConsumerProtocolAssignment::MAX_VERSION);
    let topics = by_topic(member.current.assigned.keys()).into_iter().filter_map(|(id, partitions)| {
        Some(TopicPartition { topic: text(&catalog.topic_by_id(id)?.name), partitions })
    });
    encode_versioned(
        &ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None },
        version,
    )
    .ok()
}
