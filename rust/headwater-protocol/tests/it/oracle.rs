//! Compares our encoding with that of the crate `kafka-protocol`, byte for byte.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable, Message};
use proptest::prelude::*;

use crate::cases;
use crate::sample_messages::{Style, declaration, sample_message};
use crate::table::MESSAGES;

struct Oracle {
    versions: RangeInclusive<i16>,
    /// Decodes the bytes and encodes the value again.
    pass: fn(Bytes, i16) -> Result<Bytes, String>,
}

fn oracle<M: Message + Decodable + Encodable>() -> Oracle {
    Oracle { versions: M::VERSIONS.min..=M::VERSIONS.max, pass: pass::<M> }
}

fn pass<M: Decodable + Encodable>(mut bytes: Bytes, version: i16) -> Result<Bytes, String> {
    let value = M::decode(&mut bytes, version).map_err(|e| format!("decoding: {e}"))?;
    if !bytes.is_empty() {
        return Err(format!("{} bytes left", bytes.len()));
    }
    let mut buffer = BytesMut::new();
    value.encode(&mut buffer, version).map_err(|e| format!("encoding: {e}"))?;
    Ok(buffer.freeze())
}

macro_rules! oracles {
    ($($name:ident),* $(,)?) => {
        fn oracles() -> BTreeMap<&'static str, Oracle> {
            BTreeMap::from([$((stringify!($name), oracle::<kafka_protocol::messages::$name>()),)*])
        }
    };
}

oracles! {
    AddOffsetsToTxnRequest,
    AddOffsetsToTxnResponse,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AlterClientQuotasRequest,
    AlterClientQuotasResponse,
    AlterConfigsRequest,
    AlterConfigsResponse,
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsResponse,
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    ApiVersionsRequest,
    ApiVersionsResponse,
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    CreateAclsRequest,
    CreateAclsResponse,
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DeleteAclsRequest,
    DeleteAclsResponse,
    DeleteGroupsRequest,
    DeleteGroupsResponse,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DescribeAclsRequest,
    DescribeAclsResponse,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    DescribeClusterRequest,
    DescribeClusterResponse,
    DescribeConfigsRequest,
    DescribeConfigsResponse,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    DescribeProducersRequest,
    DescribeProducersResponse,
    DescribeQuorumRequest,
    DescribeQuorumResponse,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    ElectLeadersRequest,
    ElectLeadersResponse,
    EndTxnRequest,
    EndTxnResponse,
    FetchRequest,
    FetchResponse,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    RequestHeader,
    ResponseHeader,
    HeartbeatRequest,
    HeartbeatResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
    InitProducerIdRequest,
    InitProducerIdResponse,
    JoinGroupRequest,
    JoinGroupResponse,
    LeaveGroupRequest,
    LeaveGroupResponse,
    ListConfigResourcesRequest,
    ListConfigResourcesResponse,
    ListGroupsRequest,
    ListGroupsResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
    ListTransactionsRequest,
    ListTransactionsResponse,
    MetadataRequest,
    MetadataResponse,
    OffsetCommitRequest,
    OffsetCommitResponse,
    OffsetDeleteRequest,
    OffsetDeleteResponse,
    OffsetFetchRequest,
    OffsetFetchResponse,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    ProduceRequest,
    ProduceResponse,
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
    ShareFetchRequest,
    ShareFetchResponse,
    ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
    SyncGroupRequest,
    SyncGroupResponse,
    TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
    UnregisterBrokerRequest,
    UnregisterBrokerResponse,
    UpdateFeaturesRequest,
    UpdateFeaturesResponse,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
    ConsumerProtocolSubscription,
    ConsumerProtocolAssignment,
}

/// Returns whether `kafka-protocol` 0.18 lacks a message. The APIs from key 9092 on exist only in Headwater.
fn without_oracle(name: &str) -> bool {
    let record = name.ends_with("Key") || name.ends_with("Value");
    record
        || name.starts_with("StreamsGroup")
        || name.starts_with("SchemaRegistry")
        || name.contains("Mirror")
        || name.starts_with("RedriveShareGroup")
        || name.starts_with("TakeRecoveryPoint")
        || name.starts_with("Peer")
}

#[test]
fn every_message_without_an_oracle_is_listed() {
    let oracles = oracles();
    let mut newer = Vec::new();
    for entry in MESSAGES {
        match oracles.get(entry.name) {
            None => assert!(without_oracle(entry.name), "{}", entry.name),
            Some(oracle) => {
                let (oldest, newest) = oracle.versions.clone().into_inner();
                assert!(
                    oldest <= *entry.versions.start(),
                    "{}: the oracle starts at version {oldest}",
                    entry.name
                );
                newer.extend((newest + 1..=*entry.versions.end()).map(|version| (entry.name, version)));
            }
        }
    }
    // kafka-protocol does not support this version, so only the schema and the round trip test cover it.
    assert_eq!(newer, [("InitProducerIdRequest", 6)]);
}

proptest! {
    #![proptest_config(cases(24))]

    #[test]
    fn both_encode_the_same_bytes(seed: u64) {
        let oracles = oracles();
        for entry in MESSAGES {
            let Some(oracle) = oracles.get(entry.name) else { continue };
            let declaration = declaration(entry.name);
            for version in *entry.versions.start()..=*entry.versions.end().min(oracle.versions.end()) {
                let bytes = Bytes::from(sample_message(declaration, version, seed, Style::Canonical));
                let at = format!("{} {version}", entry.name);
                let ours = (entry.round_trip)(bytes.clone(), version);
                let ours = ours.map_err(|e| TestCaseError::fail(format!("{at}: {e}")))?;
                let theirs = (oracle.pass)(ours.bytes.clone(), version);
                let theirs = theirs.map_err(|e| TestCaseError::fail(format!("{at}: {e}: {}", ours.value)))?;
                prop_assert_eq!(&theirs, &ours.bytes, "{}: {}", &at, &ours.value);
                let back = (entry.round_trip)(theirs, version);
                prop_assert_eq!(back, Ok(ours), "{}", at);
            }
        }
    }
}
