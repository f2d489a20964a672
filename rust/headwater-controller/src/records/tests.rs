//! Tests that every record type round-trips, that a stored batch stays readable, and that malicious bytes are rejected.

use headwater_access::{
    Acl, Entity, EntityKind, Operation, PatternKind, Permission, QuotaKind, Rate, ResourceKind, Verifier,
};
use headwater_mirror::{
    Aborted, Gap, MirrorState, Notes, Origin, PointGroup, PointPartition, Promotion, Report, Source,
    StopKind, Stopped,
};
use headwater_record::Uuid;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::records::ConfigResourceKind;

fn uuids() -> impl Strategy<Value = Uuid> {
    any::<[u8; 16]>().prop_map(Uuid::from_bytes)
}

fn ids() -> impl Strategy<Value = Vec<i32>> {
    vec(any::<i32>(), 0..4)
}

fn endpoints() -> impl Strategy<Value = Endpoint> {
    (".*", ".*", any::<u16>()).prop_map(|(name, host, port)| Endpoint { name, host, port })
}

fn kinds() -> impl Strategy<Value = ConfigResourceKind> {
    prop::sample::select(ConfigResourceKind::ALL.to_vec())
}

fn partitions() -> impl Strategy<Value = PartitionRecord> {
    (
        (uuids(), any::<i32>(), ids(), ids(), ids(), ids()),
        (ids(), ids()),
        (any::<i32>(), any::<i32>(), any::<i32>(), vec(uuids(), 0..4), option::of(any::<i32>())),
    )
        .prop_map(
            |(
                (topic_id, partition, replicas, isr, elr, last_known_elr),
                (adding, removing),
                (leader, leader_epoch, partition_epoch, directories, unclean_epoch),
            )| {
                PartitionRecord {
                    topic_id,
                    partition,
                    replicas,
                    isr,
                    elr,
                    last_known_elr,
                    adding,
                    removing,
                    leader,
                    leader_epoch,
                    partition_epoch,
                    directories,
                    unclean_epoch,
                }
            },
        )
}

fn changes() -> impl Strategy<Value = PartitionChangeRecord> {
    (
        (uuids(), any::<i32>()),
        (option::of(ids()), option::of(ids()), option::of(ids()), option::of(ids())),
        (option::of(ids()), option::of(ids())),
        (option::of(any::<i32>()), option::of(vec(uuids(), 0..3)), option::of(any::<i32>())),
    )
        .prop_map(
            |(
                (topic_id, partition),
                (replicas, isr, elr, last_known_elr),
                (adding, removing),
                (leader, directories, unclean_epoch),
            )| {
                PartitionChangeRecord {
                    topic_id,
                    partition,
                    replicas,
                    isr,
                    elr,
                    last_known_elr,
                    adding,
                    removing,
                    leader,
                    directories,
                    unclean_epoch,
                }
            },
        )
}

fn states() -> impl Strategy<Value = BrokerState> {
    prop::sample::select(vec![BrokerState::Fenced, BrokerState::Active, BrokerState::Stopping])
}

fn brokers() -> impl Strategy<Value = BrokerRecord> {
    (
        (any::<i32>(), uuids(), option::of(0..i64::MAX)),
        (vec(endpoints(), 0..3), option::of(".*"), vec(uuids(), 0..3), states(), any::<i16>()),
    )
        .prop_map(|((node_id, incarnation, epoch), (endpoints, rack, directories, state, level))| {
            BrokerRecord {
                node_id,
                raft_id: u64::from(node_id.unsigned_abs()),
                incarnation,
                epoch,
                endpoints,
                rack,
                directories,
                state,
                metadata_level_max: level,
            }
        })
}

fn acls() -> impl Strategy<Value = Acl> {
    let codes = (
        select(ResourceKind::ALL),
        select(PatternKind::ALL),
        select(Operation::ALL),
        select(Permission::ALL),
    );
    (codes, ".*", ".*", ".*").prop_map(
        |((resource, pattern, operation, permission), name, principal, host)| Acl {
            resource,
            pattern,
            name,
            principal,
            host,
            operation,
            permission,
        },
    )
}

fn access() -> impl Strategy<Value = Change> {
    let entities = vec((select(EntityKind::ALL), option::of(".*")), 0..3).prop_map(Entity);
    prop_oneof![
        acls().prop_map(Change::AddAcl),
        acls().prop_map(Change::RemoveAcl),
        (".*", any::<i8>(), option::of(".*")).prop_map(|(user, code, text)| Change::User(
            user,
            code,
            text.map(Verifier)
        )),
        (entities, select(QuotaKind::ALL), any::<Option<u64>>())
            .prop_map(|(entity, kind, bits)| Change::Quota(entity, kind, bits.map(Rate))),
    ]
}

fn records() -> impl Strategy<Value = MetadataRecord> {
    prop_oneof![
        Just(MetadataRecord::NoOp),
        access().prop_map(MetadataRecord::Access),
        (".*", any::<i16>()).prop_map(|(name, level)| MetadataRecord::FeatureLevel { name, level }),
        (any::<u64>(), any::<i32>(), uuids(), vec(endpoints(), 0..3), any::<bool>()).prop_map(
            |(raft_id, node_id, directory, endpoints, retired)| {
                MetadataRecord::RaftId(RaftIdRecord { raft_id, node_id, directory, endpoints, retired })
            }
        ),
        brokers().prop_map(MetadataRecord::Broker),
        (any::<i32>(), any::<i64>())
            .prop_map(|(node_id, epoch)| MetadataRecord::RemoveBroker { node_id, epoch }),
        (any::<i32>(), any::<i64>(), states()).prop_map(|(node_id, epoch, state)| {
            MetadataRecord::BrokerState(BrokerStateRecord { node_id, epoch, state })
        }),
        (".*", uuids(), any::<i32>()).prop_map(|(name, id, min_insync_replicas)| {
            MetadataRecord::Topic(TopicRecord { name, id, min_insync_replicas })
        }),
        (uuids(), any::<i32>()).prop_map(|(topic_id, min_insync_replicas)| {
            MetadataRecord::MinInsync(MinInsyncRecord { topic_id, min_insync_replicas })
        }),
        (uuids(), vec(any::<u8>(), 0..20)).prop_map(|(request_id, reply)| {
            MetadataRecord::Completed(CompletedRecord { request_id, reply })
        }),
        any::<u32>().prop_map(|crc| MetadataRecord::Checksum { crc }),
        partitions().prop_map(MetadataRecord::Partition),
        changes().prop_map(MetadataRecord::PartitionChange),
        uuids().prop_map(|id| MetadataRecord::RemoveTopic { id }),
        uuids().prop_map(|id| MetadataRecord::DeletedTopic { id }),
        (kinds(), ".*", ".*", option::of(".*")).prop_map(|(kind, name, key, value)| MetadataRecord::Config(
            ConfigRecord { resource: ConfigResource { kind, name }, key, value }
        )),
        (any::<i32>(), any::<i64>(), any::<i64>()).prop_map(|(node_id, broker_epoch, next)| {
            MetadataRecord::ProducerIds(ProducerIdsRecord { node_id, broker_epoch, next })
        }),
    ]
}

proptest! {
    #[test]
    fn batches_round_trip(batch in vec(records(), 0..8)) {
        prop_assert_eq!(decode_batch(&encode_batch(&batch)), Ok(batch));
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..200)) {
        let _ = decode_batch(&bytes);
    }

    #[test]
    fn a_truncated_batch_is_rejected(batch in vec(records(), 1..4), cut in any::<prop::sample::Index>()) {
        let bytes = encode_batch(&batch);
        prop_assert!(decode_batch(&bytes[..cut.index(bytes.len())]).is_err());
    }
}

#[test]
fn what_the_first_version_wrote_stays_readable() {
    let batch = [
        MetadataRecord::Topic(TopicRecord {
            name: "flights".into(),
            id: Uuid::from_bytes([7; 16]),
            min_insync_replicas: 2,
        }),
        MetadataRecord::Config(ConfigRecord {
            resource: ConfigResource { kind: ConfigResourceKind::Topic, name: "flights".into() },
            key: "retention.ms".into(),
            value: Some("-1".into()),
        }),
    ];
    let golden = [
        &[1, 0, 0, 0, 2][..],
        &[0, 6, 1, 0, 0, 0, 31, 0, 0, 0, 7][..],
        b"flights",
        &[7; 16],
        &[0, 0, 0, 2],
        &[0, 10, 1, 0, 0, 0, 35, 2, 0, 0, 0, 7],
        b"flights",
        &[0, 0, 0, 12],
        b"retention.ms",
        &[1, 0, 0, 0, 2],
        b"-1",
    ]
    .concat();
    assert_eq!(encode_batch(&batch), golden);
    assert_eq!(decode_batch(&golden).as_deref(), Ok(&batch[..]));
}

#[test]
fn a_newer_type_or_version_is_reported() {
    let newer_type = [1, 0, 0, 0, 1, 0xff, 0xff, 1, 0, 0, 0, 0];
    assert_eq!(decode_batch(&newer_type), Err(RecordError::Newer { record_type: 0xffff, version: 1 }));
    let newer_version = [1, 0, 0, 0, 1, 0, 0, 9, 0, 0, 0, 0];
    assert_eq!(decode_batch(&newer_version), Err(RecordError::Newer { record_type: 0, version: 9 }));
    assert_eq!(decode_batch(&[2, 0, 0, 0, 0]), Err(RecordError::Newer { record_type: 0, version: 2 }));
}

#[test]
fn the_format_of_a_mirror_does_not_change() {
    let aborted = vec![Aborted { producer_id: 14, first_offset: 15 }];
    let partition = MirrorPartition {
        start: Some(1),
        epochs: vec![(2, 3)],
        caught_up_ms: Some(4),
        forgotten: 5,
        report: Some(Report { source_end: 6, time_ms: 7 }),
        stopped: Some(Stopped { kind: StopKind::Truncated, message: "s".into(), hint: Some("h".into()) }),
        gaps: vec![Gap { offsets: 8..9, reason: "g".into() }],
        has_merged_gaps: true,
        truncation: None,
        promotion_epoch: 10,
        promotion: Some(Promotion { end: 11, barrier: 12, aborted_count: 13, aborted }),
    };
    let mirror = Mirror {
        topic: "t".into(),
        topic_id: Uuid::from_bytes([7; 16]),
        source: Source { cluster_id: "c".into(), topic: "u".into(), topic_id: Uuid::from_bytes([8; 16]) },
        state: MirrorState::Promoted,
        generation: 3,
        copier: Uuid::from_bytes([9; 16]),
        is_continuous: true,
        is_planned: false,
        notes: Some(Notes {
            groups: vec!["*".into()],
            skips_schemas: true,
            has_external_registry: false,
            schema_problems: vec![],
            stopped_topics: vec![],
            overrides: [("k".into(), "v".into())].into(),
            settings: [].into(),
            partitions: 1,
            has_start: false,
            is_reversed: true,
        }),
        partitions: vec![partition],
        source_origins: vec![Origin {
            topic_id: Uuid::ZERO,
            ends: [(1, 2)].into(),
            gaps: vec![(3, 4..5)],
            is_growing: true,
            is_planned: false,
        }],
        recovery_point: Some(RecoveryPoint {
            time_ms: 1,
            is_exact: true,
            partitions: vec![PointPartition { end: 3, stable: 2 }],
            groups: vec![PointGroup {
                name: Some("g".into()),
                is_share: false,
                is_stopped: true,
                offsets: vec![(4, 5, "m".into())],
            }],
        }),
    };
    let golden = [
        &[1, 0, 0, 0, 1, 0, 20, 1, 0, 0, 0, 160, 0, 1, b't'][..],
        &[7; 16],
        &[1, b'c', 1, b'u'],
        &[8; 16],
        &[2, 6],
        &[9; 16],
        &[1, 0, 1, 1, 1, b'*', 1, 0, 0, 0, 1, 1, b'k', 1, b'v', 0, 2, 0, 1, 1],
        &[
            1, 2, 1, 4, 6, 1, 8, 10, 1, 12, 14, 1, 3, 1, b's', 1, 1, b'h', 1, 16, 18, 1, b'g', 1, 0, 20, 1,
            22, 24, 13, 1, 28, 30,
        ],
        &[1, 22],
        &[b'A'; 22],
        &[1, 2, 4, 1, 6, 8, 10, 1, 0],
        &[1, 2, 1, 1, 6, 4, 1, 1, 1, b'g', 0, 1, 1, 8, 10, 1, b'm'],
    ]
    .concat();
    let batch = [MetadataRecord::Mirror(MirrorRecord::Topic(Box::new(mirror)))];
    assert_eq!(encode_batch(&batch), golden);
    assert_eq!(decode_batch(&golden).as_deref(), Ok(&batch[..]));
}
