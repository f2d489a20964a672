//! The changes of a consumer group, and their encoding as Kafka's records of the types 3, 5 to 8, and 16.

use bytes::Bytes;
use headwater_protocol::records::consumer_group_current_member_assignment::TopicPartitions;
use headwater_protocol::records::consumer_group_member_metadata::{ClassicMemberMetadata, ClassicProtocol};
use headwater_protocol::records::consumer_group_target_assignment_member::TopicPartition;
use headwater_protocol::records::{
    ConsumerGroupCurrentMemberAssignmentKey as CurrentKey,
    ConsumerGroupCurrentMemberAssignmentValue as CurrentValue, ConsumerGroupMemberMetadataKey as ProfileKey,
    ConsumerGroupMemberMetadataValue as ProfileValue, ConsumerGroupMetadataKey as GroupKey,
    ConsumerGroupMetadataValue as GroupValue, ConsumerGroupRegularExpressionKey as PatternKey,
    ConsumerGroupRegularExpressionValue as PatternValue, ConsumerGroupTargetAssignmentMemberKey as TargetKey,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataKey as AssignedKey,
    ConsumerGroupTargetAssignmentMetadataValue as AssignedValue,
};
use headwater_protocol::{DecodeError, RecordKey, Str, record_type};

use super::group::{ClassicProfile, Current, Held, Profile, Subscription};
use crate::groups::records::{decode, name, record};
use crate::groups::{Name, Partitions, by_topic};
use crate::shard::Record;

/// One record of a group. `None` is a tombstone.
#[derive(Clone)]
pub(super) enum Change {
    /// The group epoch, and the hash of the topics for which the target was computed.
    Group(Option<(i32, i64)>),
    /// The epoch and the time of the target.
    Assigned(Option<(i32, i64)>),
    Pattern(Name, Option<Vec<Name>>),
    Member(Name, MemberChange),
}

#[derive(Clone)]
pub(super) enum MemberChange {
    Profile(Option<Profile>),
    Target(Option<Partitions>),
    Current(Option<Current>),
}

impl Change {
    pub(super) fn profile(member_id: &Name, profile: Profile) -> Change {
        Change::Member(member_id.clone(), MemberChange::Profile(Some(profile)))
    }

    pub(super) fn target(member_id: &Name, target: Partitions) -> Change {
        Change::Member(member_id.clone(), MemberChange::Target(Some(target)))
    }

    pub(super) fn current(member_id: &Name, current: Current) -> Change {
        Change::Member(member_id.clone(), MemberChange::Current(Some(current)))
    }

    /// Returns the changes that remove a member. The first one fences it and releases its partitions.
    pub(super) fn removal(member_id: &Name) -> [Change; 3] {
        [MemberChange::Current(None), MemberChange::Target(None), MemberChange::Profile(None)]
            .map(|change| Change::Member(member_id.clone(), change))
    }

    /// Returns the group and the change of a record; `None` if it belongs to another type of group.
    pub(super) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Option<(Name, Change)>, DecodeError> {
        let (group_id, change) = match record_type(key)? {
            GroupKey::RECORD_TYPE => {
                let (key, value) = decode::<GroupKey>(key, value)?;
                (key.group_id, Change::Group(value.map(|value| (value.epoch, value.metadata_hash))))
            }
            AssignedKey::RECORD_TYPE => {
                let (key, value) = decode::<AssignedKey>(key, value)?;
                let value = value.map(|value| (value.assignment_epoch, value.assignment_timestamp));
                (key.group_id, Change::Assigned(value))
            }
            PatternKey::RECORD_TYPE => {
                let (key, value) = decode::<PatternKey>(key, value)?;
                let topics = value.map(|value| names(&value.topics));
                (key.group_id, Change::Pattern(name(&key.regular_expression), topics))
            }
            ProfileKey::RECORD_TYPE => {
                let (key, value) = decode::<ProfileKey>(key, value)?;
                (
                    key.group_id,
                    Change::Member(name(&key.member_id), MemberChange::Profile(value.map(to_profile))),
                )
            }
            TargetKey::RECORD_TYPE => {
                let (key, value) = decode::<TargetKey>(key, value)?;
                (
                    key.group_id,
                    Change::Member(name(&key.member_id), MemberChange::Target(value.map(to_target))),
                )
            }
            CurrentKey::RECORD_TYPE => {
                let (key, value) = decode::<CurrentKey>(key, value)?;
                (
                    key.group_id,
                    Change::Member(name(&key.member_id), MemberChange::Current(value.map(to_current))),
                )
            }
            _ => return Ok(None),
        };
        Ok(Some((name(&group_id), change)))
    }

    fn encode(&self, group_id: Str) -> Option<Record> {
        match self {
            Change::Group(value) => {
                let value = value.map(|(epoch, metadata_hash)| GroupValue { epoch, metadata_hash });
                record(&GroupKey { group_id }, value.as_ref())
            }
            Change::Assigned(value) => {
                let value = value.map(|(epoch, at_ms)| AssignedValue {
                    assignment_epoch: epoch,
                    assignment_timestamp: at_ms,
                });
                record(&AssignedKey { group_id }, value.as_ref())
            }
            Change::Pattern(key, topics) => {
                let value = topics.as_ref().map(|topics| PatternValue {
                    topics: topics.iter().map(text).collect(),
                    ..PatternValue::default()
                });
                record(&PatternKey { group_id, regular_expression: text(key) }, value.as_ref())
            }
            Change::Member(id, MemberChange::Profile(value)) => record(
                &ProfileKey { group_id, member_id: text(id) },
                value.as_ref().map(from_profile).as_ref(),
            ),
            Change::Member(id, MemberChange::Target(value)) => {
                record(&TargetKey { group_id, member_id: text(id) }, value.as_ref().map(from_target).as_ref())
            }
            Change::Member(id, MemberChange::Current(value)) => record(
                &CurrentKey { group_id, member_id: text(id) },
                value.as_ref().map(from_current).as_ref(),
            ),
        }
    }
}

/// Encodes changes. None is left out, because requests with names that are too long for a record are rejected.
pub(super) fn encode(group_id: &Name, changes: &[Change]) -> Vec<Record> {
    changes.iter().filter_map(|change| change.encode(text(group_id))).collect()
}

pub(super) fn text(name: &Name) -> Str {
    Str::from(&**name)
}

pub(super) fn names(texts: &[Str]) -> Vec<Name> {
    texts.iter().map(|text| name(text)).collect()
}

fn to_profile(value: ProfileValue) -> Profile {
    let topics = names(&value.subscribed_topic_names);
    // A record without this field is decoded as one without protocols.
    let classic = value.classic_member_metadata.filter(|classic| !classic.supported_protocols.is_empty());
    Profile {
        instance_id: value.instance_id.as_deref().map(name),
        rack_id: value.rack_id.as_deref().map(name),
        client_id: name(&value.client_id),
        client_host: name(&value.client_host),
        user: name(&value.user),
        subscription: Subscription::new(topics, value.subscribed_topic_regex.as_deref(), &value.user),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        assignor: value.server_assignor.as_deref().map(name),
        classic: classic.map(|classic| ClassicProfile {
            session_timeout_ms: classic.session_timeout_ms,
            protocols: classic
                .supported_protocols
                .into_iter()
                .map(|one| (name(&one.name), one.metadata))
                .collect(),
        }),
    }
}

fn from_profile(profile: &Profile) -> ProfileValue {
    let protocol =
        |(name, metadata): &(Name, Bytes)| ClassicProtocol { name: text(name), metadata: metadata.clone() };
    ProfileValue {
        instance_id: profile.instance_id.as_ref().map(text),
        rack_id: profile.rack_id.as_ref().map(text),
        client_id: text(&profile.client_id),
        client_host: text(&profile.client_host),
        subscribed_topic_names: profile.subscription.topics.iter().map(text).collect(),
        subscribed_topic_regex: profile.subscription.pattern().map(Str::from),
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        server_assignor: profile.assignor.as_ref().map(text),
        classic_member_metadata: profile.classic.as_ref().map(|classic| ClassicMemberMetadata {
            session_timeout_ms: classic.session_timeout_ms,
            supported_protocols: classic.protocols.iter().map(protocol).collect(),
        }),
        user: text(&profile.user),
    }
}

fn to_target(value: TargetValue) -> Partitions {
    let topics = value.topic_partitions.iter();
    topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index))).collect()
}

fn from_target(target: &Partitions) -> TargetValue {
    let topics =
        by_topic(target).into_iter().map(|(topic_id, partitions)| TopicPartition { topic_id, partitions });
    TargetValue { topic_partitions: topics.collect() }
}

fn to_current(value: CurrentValue) -> Current {
    let held = |topics: &[TopicPartitions]| {
        let mut held = Held::new();
        for topic in topics {
            let mut epochs = topic.assignment_epochs.iter().flatten().copied();
            for index in &topic.partitions {
                held.insert((topic.topic_id, *index), epochs.next().unwrap_or(value.member_epoch));
            }
        }
        held
    };
    Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        assigned: held(&value.assigned_partitions),
        revoking: held(&value.partitions_pending_revocation),
    }
}

fn from_current(current: &Current) -> CurrentValue {
    let topics = |held: &Held| -> Vec<TopicPartitions> {
        let mut epochs = held.values().copied();
        let topics = by_topic(held.keys()).into_iter().map(|(topic_id, partitions)| TopicPartitions {
            topic_id,
            assignment_epochs: Some(epochs.by_ref().take(partitions.len()).collect()),
            partitions,
        });
        topics.collect()
    };
    CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        // Kafka's third state, waiting for partitions, follows from the target.
        state: i8::from(!current.revoking.is_empty()),
        assigned_partitions: topics(&current.assigned),
        partitions_pending_revocation: topics(&current.revoking),
    }
}
