//! Compares our encoding with bytes that Apache Kafka 4.3.1 wrote.

use bytes::Bytes;
use headwater_protocol::Message;
use headwater_protocol::records::consumer_group_current_member_assignment::TopicPartitions;
use headwater_protocol::records::consumer_group_member_metadata::ClassicMemberMetadata;
use headwater_protocol::records::{
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue,
};

fn bytes(hex: &str) -> Bytes {
    (0..hex.len() / 2).map(|at| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap()).collect()
}

fn member(classic: Option<ClassicMemberMetadata>) -> ConsumerGroupMemberMetadataValue {
    ConsumerGroupMemberMetadataValue {
        instance_id: None,
        rack_id: None,
        subscribed_topic_regex: None,
        server_assignor: None,
        classic_member_metadata: classic,
        ..ConsumerGroupMemberMetadataValue::default()
    }
}

#[test]
fn a_tagged_structure_that_may_be_null() {
    // The default is a structure of defaults, not null; and null is encoded as 0, not as -1 like elsewhere.
    let seven = ClassicMemberMetadata { session_timeout_ms: 7, ..ClassicMemberMetadata::default() };
    for (classic, hex) in [
        (Some(ClassicMemberMetadata::default()), "000001010100ffffffff0000"),
        (None, "000001010100ffffffff0001000100"),
        (Some(seven), "000001010100ffffffff0001000701000000070100"),
    ] {
        let value = member(classic);
        assert_eq!(value.to_bytes(0), Ok(bytes(hex)));
        assert_eq!(ConsumerGroupMemberMetadataValue::from_bytes(bytes(hex), 0), Ok(value));
    }
    let unset = ConsumerGroupMemberMetadataValue::default().classic_member_metadata;
    assert_eq!(unset, Some(ClassicMemberMetadata::default()));
}

#[test]
fn a_tagged_list_that_may_be_null() {
    // Kafka omits the tag for an empty list, and writes it with the length 0 for null. The tagged sections follow
    // those that it wrote for `StreamsGroupMetadataValue`, which has such a list too.
    for (assignment_epochs, tagged) in [(Some(Vec::new()), "00"), (None, "01000100")] {
        let value = ConsumerGroupCurrentMemberAssignmentValue {
            assigned_partitions: vec![TopicPartitions { assignment_epochs, ..TopicPartitions::default() }],
            ..ConsumerGroupCurrentMemberAssignmentValue::default()
        };
        let hex = format!("{}02{}01{tagged}0100", "00".repeat(9), "00".repeat(16));
        assert_eq!(value.to_bytes(0), Ok(bytes(&hex)));
        assert_eq!(ConsumerGroupCurrentMemberAssignmentValue::from_bytes(bytes(&hex), 0), Ok(value));
    }
}
