//! Metadata and assignments of the consumer group protocol, in Kafka's formats, so that different clients can share a
//! group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use headwater_protocol::records::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition as WirePartitions,
};
use headwater_protocol::{
    DecodeError, EncodeError, Reader, Str, Writer, decode_versioned_leniently, encode_versioned,
};
use headwater_record::TopicPartition;

use crate::assignor;
use crate::config::AssignmentStrategy;

/// The newest version of both messages.
const VERSION: i16 = 3;

/// What a member sends to the leader when it joins.
pub(super) struct JoinInfo<'a> {
    pub(super) topics: &'a BTreeSet<Arc<str>>,
    /// Partitions that it still owns (cooperative); empty if all were revoked.
    pub(super) owned: &'a BTreeSet<TopicPartition>,
    /// Its previous assignment, for the eager sticky strategy.
    pub(super) previous: &'a BTreeSet<TopicPartition>,
    pub(super) generation: i32,
    pub(super) rack: &'a str,
}

/// Encodes the JoinGroup metadata for one strategy.
pub(super) fn subscription(strategy: AssignmentStrategy, info: &JoinInfo<'_>) -> Result<Bytes, EncodeError> {
    let user_data = match strategy {
        AssignmentStrategy::Range | AssignmentStrategy::RoundRobin => None,
        AssignmentStrategy::Sticky => Some(sticky_user_data(info.previous, info.generation)?),
        AssignmentStrategy::CooperativeSticky => Some(Bytes::copy_from_slice(&info.generation.to_be_bytes())),
    };
    let message = ConsumerProtocolSubscription {
        topics: info.topics.iter().map(|topic| Str::from(&**topic)).collect(),
        user_data,
        owned_partitions: by_topic(info.owned),
        generation_id: info.generation,
        rack_id: (!info.rack.is_empty()).then(|| Str::from(info.rack)),
    };
    encode_versioned(&message, VERSION)
}

/// Decodes a member and its protocol version from JoinGroup metadata. Invalid bytes count as an empty subscription.
pub(super) fn member(
    id: &str,
    instance_id: Option<&str>,
    metadata: &Bytes,
    strategy: AssignmentStrategy,
) -> (i16, assignor::Member) {
    let mut member = assignor::Member {
        id: id.to_owned(),
        instance_id: instance_id.map(str::to_owned),
        topics: BTreeSet::new(),
        owned: BTreeSet::new(),
        generation: -1,
    };
    let Ok((version, message)) = decode_versioned_leniently::<ConsumerProtocolSubscription>(metadata.clone())
    else {
        return (0, member);
    };
    member.topics = message.topics.iter().map(|topic| Arc::from(&**topic)).collect();
    member.owned = flat(&message.owned_partitions);
    member.generation = message.generation_id;
    match (strategy, message.user_data) {
        (AssignmentStrategy::Sticky, Some(data)) => {
            if let Ok((owned, generation)) = read_sticky_user_data(data) {
                member.owned = owned;
                member.generation = generation;
            }
        }
        (AssignmentStrategy::CooperativeSticky, Some(data)) if member.generation < 0 => {
            member.generation = Reader::new(data).int32().unwrap_or(-1);
        }
        _ => {}
    }
    (version, member)
}

/// Encodes the assignment of a member for SyncGroup, in a version that all members support.
pub(super) fn assignment(partitions: &BTreeSet<TopicPartition>, version: i16) -> Result<Bytes, EncodeError> {
    let message = ConsumerProtocolAssignment { assigned_partitions: by_topic(partitions), user_data: None };
    encode_versioned(&message, version.clamp(0, VERSION))
}

/// Decodes the partitions of an assignment, sorted; empty if the bytes are invalid.
pub(crate) fn assignment_of(bytes: &Bytes) -> Vec<TopicPartition> {
    match decode_versioned_leniently::<ConsumerProtocolAssignment>(bytes.clone()) {
        Ok((_, message)) => flat(&message.assigned_partitions).into_iter().collect(),
        Err(_) => Vec::new(),
    }
}

/// Estimates the memory for showing an assignment, with the topic and the member in the row of each partition.
pub(crate) fn assignment_bytes(bytes: &Bytes, member_id: &str) -> usize {
    const ROW_BYTES: usize = 256;
    let rows = |one: &WirePartitions| one.partitions.len() * (ROW_BYTES + one.topic.len() + member_id.len());
    decode_versioned_leniently::<ConsumerProtocolAssignment>(bytes.clone())
        .map_or(0, |(_, message)| message.assigned_partitions.iter().map(rows).sum())
}

/// For `tools/fuzz/`: decodes `bytes` in every supported way. A decoded assignment must survive encoding and decoding.
#[cfg(fuzzing)]
pub(crate) fn read_group_bytes(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    for strategy in
        [AssignmentStrategy::Range, AssignmentStrategy::Sticky, AssignmentStrategy::CooperativeSticky]
    {
        let (version, read) = member("m", None, &bytes, strategy);
        std::hint::black_box((version, read));
    }
    let partitions = assignment_of(&bytes);
    let ours =
        assignment(&partitions.iter().cloned().collect(), VERSION).expect("decoded names can be encoded");
    assert_eq!(assignment_of(&ours), partitions);
}

fn by_topic(partitions: &BTreeSet<TopicPartition>) -> Vec<WirePartitions> {
    let mut topics: BTreeMap<&Arc<str>, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(partition.partition);
    }
    let wire = |(topic, partitions): (&Arc<str>, Vec<i32>)| WirePartitions {
        topic: Str::from(&**topic),
        partitions,
    };
    topics.into_iter().map(wire).collect()
}

fn flat(topics: &[WirePartitions]) -> BTreeSet<TopicPartition> {
    let mut all = BTreeSet::new();
    for topic in topics {
        let name: Arc<str> = Arc::from(&*topic.topic);
        all.extend(
            topic.partitions.iter().map(|partition| TopicPartition::new(Arc::clone(&name), *partition)),
        );
    }
    all
}

/// Encodes the user data of the eager sticky strategy: the previous assignment and its generation.
fn sticky_user_data(previous: &BTreeSet<TopicPartition>, generation: i32) -> Result<Bytes, EncodeError> {
    let topics = by_topic(previous);
    let mut writer = Writer::new();
    writer.put_int32(topics.len() as i32);
    for topic in &topics {
        writer.put_string(false, &topic.topic)?;
        writer.put_int32(topic.partitions.len() as i32);
        for partition in &topic.partitions {
            writer.put_int32(*partition);
        }
    }
    writer.put_int32(generation);
    Ok(writer.into_bytes())
}

fn read_sticky_user_data(data: Bytes) -> Result<(BTreeSet<TopicPartition>, i32), DecodeError> {
    let mut reader = Reader::new(data);
    let mut owned = BTreeSet::new();
    // The counts are not trusted: nothing is allocated before its bytes are read.
    for _ in 0..reader.int32()?.max(0) {
        let topic: Arc<str> = Arc::from(&*reader.string(false)?);
        for _ in 0..reader.int32()?.max(0) {
            owned.insert(TopicPartition::new(Arc::clone(&topic), reader.int32()?));
        }
    }
    // Clients before 2.3 did not send the generation.
    let generation = if reader.remaining() >= 4 { reader.int32()? } else { -1 };
    Ok((owned, generation))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(list: &[(&str, i32)]) -> BTreeSet<TopicPartition> {
        list.iter().map(|(topic, partition)| TopicPartition::new(*topic, *partition)).collect()
    }

    #[test]
    fn subscriptions_survive_encoding_with_every_strategy() {
        let topics: BTreeSet<Arc<str>> = [Arc::from("a"), Arc::from("b")].into();
        let owned = set(&[("a", 0), ("a", 2), ("b", 1)]);
        let none = BTreeSet::new();
        for (strategy, kept, generation) in [
            (AssignmentStrategy::Range, &none, 7),
            (AssignmentStrategy::RoundRobin, &none, 7),
            (AssignmentStrategy::Sticky, &owned, 7),
            (AssignmentStrategy::CooperativeSticky, &owned, 7),
        ] {
            let cooperative = strategy == AssignmentStrategy::CooperativeSticky;
            let info = JoinInfo {
                topics: &topics,
                owned: if cooperative { &owned } else { &none },
                previous: &owned,
                generation,
                rack: "r",
            };
            let bytes = subscription(strategy, &info).unwrap();
            let (version, member) = member("m", Some("i"), &bytes, strategy);
            assert_eq!((version, &member.topics, &member.owned), (3, &topics, kept), "{strategy:?}");
            assert_eq!(member.generation, generation, "{strategy:?}");
        }
    }

    #[test]
    fn encodings_match_kafka() {
        // Version 0: one topic "t", no user data.
        let old = Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff");
        let (version, read) = member("m", None, &old, AssignmentStrategy::Range);
        assert_eq!((version, read.topics.len(), read.generation), (0, 1, -1));
        let bytes = assignment(&set(&[("t", 1), ("t", 5)]), 0).unwrap();
        assert_eq!(&bytes[..], b"\0\0\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\x01\0\0\0\x05\xff\xff\xff\xff");
        assert_eq!(assignment_of(&bytes), set(&[("t", 1), ("t", 5)]).into_iter().collect::<Vec<_>>());
        assert_eq!(
            &sticky_user_data(&set(&[("t", 1)]), 3).unwrap()[..],
            b"\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x01\0\0\0\x03"
        );
    }

    #[test]
    fn invalid_bytes_are_an_empty_subscription() {
        for invalid in [&b""[..], b"\0", b"\0\x03\x7f\xff\xff\xff", b"\xff\xff\xff\xff\xff\xff\xff\xff"] {
            let (_, read) = member("m", None, &Bytes::copy_from_slice(invalid), AssignmentStrategy::Sticky);
            assert!(read.topics.is_empty());
            assert!(assignment_of(&Bytes::copy_from_slice(invalid)).is_empty());
        }
        assert!(read_sticky_user_data(Bytes::from_static(b"\x7f\xff\xff\xff\0\0\x7f\xff\xff\xff")).is_err());
    }
}
