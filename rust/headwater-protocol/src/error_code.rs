//! [`ErrorCode`]: the error codes of Kafka 4.4, with their names, messages and whether a retry can succeed.

use std::fmt;

macro_rules! codes {
    ($($number:literal $variant:ident $name:ident $retriable:ident $message:literal;)*) => {
        /// An error code of the protocol. [`None`](ErrorCode::None) means success.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(i16)]
        pub enum ErrorCode {
            $(#[doc = concat!("`", stringify!($name), "`: ", $message, ".")] $variant = $number,)*
        }

        impl ErrorCode {
            /// All codes, in numeric order.
            pub const ALL: &'static [ErrorCode] = &[$(ErrorCode::$variant,)*];

            /// Returns the code with this number, or `None` if Kafka 4.4 does not define it.
            pub const fn from_i16(number: i16) -> Option<ErrorCode> {
                Some(match number {
                    $($number => ErrorCode::$variant,)*
                    _ => return None,
                })
            }

            /// Returns Kafka's name for the code, for example `UNKNOWN_TOPIC_OR_PARTITION`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(ErrorCode::$variant => stringify!($name),)*
                }
            }

            /// Returns one sentence, without an initial capital or a full stop.
            pub const fn message(self) -> &'static str {
                match self {
                    $(ErrorCode::$variant => $message,)*
                }
            }

            /// Returns whether the same request may succeed later, possibly after a metadata refresh.
            pub const fn is_retriable(self) -> bool {
                match self {
                    $(ErrorCode::$variant => codes!(@ $retriable),)*
                }
            }
        }
    };
    (@ retry) => { true };
    (@ fail) => { false };
}

#[rustfmt::skip] // One line per code.
codes! {
    -1 UnknownServerError UNKNOWN_SERVER_ERROR fail "unexpected server error";
    0 None NONE fail "no error";
    1 OffsetOutOfRange OFFSET_OUT_OF_RANGE fail "the offset is out of the partition's range";
    2 CorruptMessage CORRUPT_MESSAGE retry "the record batch is corrupt: invalid checksum or structure";
    3 UnknownTopicOrPartition UNKNOWN_TOPIC_OR_PARTITION retry "this broker does not have the topic or partition";
    4 InvalidFetchSize INVALID_FETCH_SIZE fail "the fetch size is not valid";
    5 LeaderNotAvailable LEADER_NOT_AVAILABLE retry "the partition currently has no leader";
    6 NotLeaderOrFollower NOT_LEADER_OR_FOLLOWER retry "this broker is neither the leader nor a replica of the partition";
    7 RequestTimedOut REQUEST_TIMED_OUT retry "the request timed out";
    8 BrokerNotAvailable BROKER_NOT_AVAILABLE fail "the broker is not available";
    9 ReplicaNotAvailable REPLICA_NOT_AVAILABLE retry "the replica is not available on this broker";
    10 MessageTooLarge MESSAGE_TOO_LARGE fail "the record or batch is larger than the topic allows";
    11 StaleControllerEpoch STALE_CONTROLLER_EPOCH fail "the controller epoch is out of date";
    12 OffsetMetadataTooLarge OFFSET_METADATA_TOO_LARGE fail "the offset metadata is too long";
    13 NetworkException NETWORK_EXCEPTION retry "the connection was lost before the response arrived";
    14 CoordinatorLoadInProgress COORDINATOR_LOAD_IN_PROGRESS retry "the coordinator is still loading its state";
    15 CoordinatorNotAvailable COORDINATOR_NOT_AVAILABLE retry "the coordinator is not available";
    16 NotCoordinator NOT_COORDINATOR retry "this broker is not the coordinator";
    17 InvalidTopicException INVALID_TOPIC_EXCEPTION fail "the topic name is not valid, or the operation is not allowed on this topic";
    18 RecordListTooLarge RECORD_LIST_TOO_LARGE fail "the batch is larger than the maximum segment size";
    19 NotEnoughReplicas NOT_ENOUGH_REPLICAS retry "fewer replicas are in sync than `min.insync.replicas` requires";
    20 NotEnoughReplicasAfterAppend NOT_ENOUGH_REPLICAS_AFTER_APPEND retry "the records were written, but to fewer replicas than required";
    21 InvalidRequiredAcks INVALID_REQUIRED_ACKS fail "acks must be -1, 0 or 1";
    22 IllegalGeneration ILLEGAL_GENERATION fail "the generation is not the group's current one";
    23 InconsistentGroupProtocol INCONSISTENT_GROUP_PROTOCOL fail "the member's protocol type or protocols do not match those of the group";
    24 InvalidGroupId INVALID_GROUP_ID fail "the group id is not valid";
    25 UnknownMemberId UNKNOWN_MEMBER_ID fail "the group has no such member";
    26 InvalidSessionTimeout INVALID_SESSION_TIMEOUT fail "the session timeout is outside the range that the broker allows";
    27 RebalanceInProgress REBALANCE_IN_PROGRESS fail "the group is rebalancing; the member must rejoin";
    28 InvalidCommitOffsetSize INVALID_COMMIT_OFFSET_SIZE fail "the offsets to commit do not fit into a record";
    29 TopicAuthorizationFailed TOPIC_AUTHORIZATION_FAILED fail "not authorized for the topic";
    30 GroupAuthorizationFailed GROUP_AUTHORIZATION_FAILED fail "not authorized for the group";
    31 ClusterAuthorizationFailed CLUSTER_AUTHORIZATION_FAILED fail "not authorized for the cluster";
    32 InvalidTimestamp INVALID_TIMESTAMP fail "the timestamp is outside the range that the topic accepts";
    33 UnsupportedSaslMechanism UNSUPPORTED_SASL_MECHANISM fail "the broker does not support this SASL mechanism";
    34 IllegalSaslState ILLEGAL_SASL_STATE fail "the request is not valid in the current authentication state";
    35 UnsupportedVersion UNSUPPORTED_VERSION fail "the version of the request is not supported";
    36 TopicAlreadyExists TOPIC_ALREADY_EXISTS fail "a topic with this name already exists";
    37 InvalidPartitions INVALID_PARTITIONS fail "the number of partitions is not valid";
    38 InvalidReplicationFactor INVALID_REPLICATION_FACTOR fail "the replication factor is below one or above the number of brokers";
    39 InvalidReplicaAssignment INVALID_REPLICA_ASSIGNMENT fail "the replica assignment is not valid";
    40 InvalidConfig INVALID_CONFIG fail "the configuration is not valid";
    41 NotController NOT_CONTROLLER retry "this node is not the controller";
    42 InvalidRequest INVALID_REQUEST fail "the request is inconsistent or incomplete";
    43 UnsupportedForMessageFormat UNSUPPORTED_FOR_MESSAGE_FORMAT fail "the record format does not support this";
    44 PolicyViolation POLICY_VIOLATION fail "the request violates a policy of the cluster";
    45 OutOfOrderSequenceNumber OUT_OF_ORDER_SEQUENCE_NUMBER fail "the sequence number does not follow the producer's last batch";
    46 DuplicateSequenceNumber DUPLICATE_SEQUENCE_NUMBER fail "the batch was already written";
    47 InvalidProducerEpoch INVALID_PRODUCER_EPOCH fail "the producer's epoch is older than the current one";
    48 InvalidTxnState INVALID_TXN_STATE fail "the transaction's state does not allow this";
    49 InvalidProducerIdMapping INVALID_PRODUCER_ID_MAPPING fail "the producer id does not belong to the transactional id";
    50 InvalidTransactionTimeout INVALID_TRANSACTION_TIMEOUT fail "the transaction timeout is above the broker's maximum";
    51 ConcurrentTransactions CONCURRENT_TRANSACTIONS retry "the producer's previous transaction is not completed yet";
    52 TransactionCoordinatorFenced TRANSACTION_COORDINATOR_FENCED fail "a newer transaction coordinator has taken over";
    53 TransactionalIdAuthorizationFailed TRANSACTIONAL_ID_AUTHORIZATION_FAILED fail "not authorized for the transactional id";
    54 SecurityDisabled SECURITY_DISABLED fail "security is not enabled";
    55 OperationNotAttempted OPERATION_NOT_ATTEMPTED fail "not attempted, because an earlier part of the request failed";
    56 KafkaStorageError KAFKA_STORAGE_ERROR retry "disk error in the partition's log";
    57 LogDirNotFound LOG_DIR_NOT_FOUND fail "the broker has no such log directory";
    58 SaslAuthenticationFailed SASL_AUTHENTICATION_FAILED fail "authentication failed";
    59 UnknownProducerId UNKNOWN_PRODUCER_ID fail "the partition has no state for this producer id";
    60 ReassignmentInProgress REASSIGNMENT_IN_PROGRESS fail "the partition is being reassigned";
    61 DelegationTokenAuthDisabled DELEGATION_TOKEN_AUTH_DISABLED fail "delegation tokens are not enabled";
    62 DelegationTokenNotFound DELEGATION_TOKEN_NOT_FOUND fail "there is no such delegation token";
    63 DelegationTokenOwnerMismatch DELEGATION_TOKEN_OWNER_MISMATCH fail "the principal is neither the owner nor a renewer of the delegation token";
    64 DelegationTokenRequestNotAllowed DELEGATION_TOKEN_REQUEST_NOT_ALLOWED fail "delegation tokens cannot be managed over this kind of connection";
    65 DelegationTokenAuthorizationFailed DELEGATION_TOKEN_AUTHORIZATION_FAILED fail "not authorized for the delegation token";
    66 DelegationTokenExpired DELEGATION_TOKEN_EXPIRED fail "the delegation token has expired";
    67 InvalidPrincipalType INVALID_PRINCIPAL_TYPE fail "the principal type is not supported";
    68 NonEmptyGroup NON_EMPTY_GROUP fail "the group still has members";
    69 GroupIdNotFound GROUP_ID_NOT_FOUND fail "there is no such group";
    70 FetchSessionIdNotFound FETCH_SESSION_ID_NOT_FOUND retry "there is no such fetch session";
    71 InvalidFetchSessionEpoch INVALID_FETCH_SESSION_EPOCH retry "the fetch session epoch is not valid";
    72 ListenerNotFound LISTENER_NOT_FOUND retry "the leader has no listener with the name that this request used";
    73 TopicDeletionDisabled TOPIC_DELETION_DISABLED fail "topic deletion is disabled";
    74 FencedLeaderEpoch FENCED_LEADER_EPOCH retry "the leader epoch is older than the broker's epoch";
    75 UnknownLeaderEpoch UNKNOWN_LEADER_EPOCH retry "the leader epoch is newer than the broker's epoch";
    76 UnsupportedCompressionType UNSUPPORTED_COMPRESSION_TYPE fail "the requested version does not support this compression type";
    77 StaleBrokerEpoch STALE_BROKER_EPOCH fail "the broker epoch is out of date";
    78 OffsetNotAvailable OFFSET_NOT_AVAILABLE retry "the new leader has not established its high watermark yet";
    79 MemberIdRequired MEMBER_ID_REQUIRED fail "the member must rejoin with the member id from this response";
    80 PreferredLeaderNotAvailable PREFERRED_LEADER_NOT_AVAILABLE retry "the preferred leader is not available";
    81 GroupMaxSizeReached GROUP_MAX_SIZE_REACHED fail "the group is full";
    82 FencedInstanceId FENCED_INSTANCE_ID fail "another member has joined with the same instance id";
    83 EligibleLeadersNotAvailable ELIGIBLE_LEADERS_NOT_AVAILABLE retry "no replica that is eligible as leader is available";
    84 ElectionNotNeeded ELECTION_NOT_NEEDED retry "the partition already has the requested leader";
    85 NoReassignmentInProgress NO_REASSIGNMENT_IN_PROGRESS fail "the partition is not being reassigned";
    86 GroupSubscribedToTopic GROUP_SUBSCRIBED_TO_TOPIC fail "the group is subscribed to the topic, so its offsets cannot be deleted";
    87 InvalidRecord INVALID_RECORD fail "a record is not valid for this topic";
    88 UnstableOffsetCommit UNSTABLE_OFFSET_COMMIT retry "an open transaction may still change the offset";
    89 ThrottlingQuotaExceeded THROTTLING_QUOTA_EXCEEDED retry "the quota is exceeded";
    90 ProducerFenced PRODUCER_FENCED fail "the transaction timed out, or a newer producer uses the same transactional id";
    91 ResourceNotFound RESOURCE_NOT_FOUND fail "there is no such resource";
    92 DuplicateResource DUPLICATE_RESOURCE fail "the resource already exists or is listed twice";
    93 UnacceptableCredential UNACCEPTABLE_CREDENTIAL fail "the credential does not meet the requirements";
    94 InconsistentVoterSet INCONSISTENT_VOTER_SET fail "the voter sets of sender and receiver differ";
    95 InvalidUpdateVersion INVALID_UPDATE_VERSION fail "the target version is not valid";
    96 FeatureUpdateFailed FEATURE_UPDATE_FAILED fail "the features could not be updated";
    97 PrincipalDeserializationFailure PRINCIPAL_DESERIALIZATION_FAILURE fail "the forwarded principal could not be read";
    98 SnapshotNotFound SNAPSHOT_NOT_FOUND fail "there is no such snapshot";
    99 PositionOutOfRange POSITION_OUT_OF_RANGE fail "the position is outside the snapshot";
    100 UnknownTopicId UNKNOWN_TOPIC_ID retry "this broker has no topic with this id";
    101 DuplicateBrokerRegistration DUPLICATE_BROKER_REGISTRATION fail "another broker is already registered with this id";
    102 BrokerIdNotRegistered BROKER_ID_NOT_REGISTERED fail "no broker is registered with this id";
    103 InconsistentTopicId INCONSISTENT_TOPIC_ID retry "the topic id does not match the one in the log";
    104 InconsistentClusterId INCONSISTENT_CLUSTER_ID fail "the cluster id in the request does not match this cluster";
    105 TransactionalIdNotFound TRANSACTIONAL_ID_NOT_FOUND fail "there is no such transactional id";
    106 FetchSessionTopicIdError FETCH_SESSION_TOPIC_ID_ERROR retry "the fetch session mixes topic names and topic ids";
    107 IneligibleReplica INELIGIBLE_REPLICA fail "the replica is not eligible for the in-sync replicas";
    108 NewLeaderElected NEW_LEADER_ELECTED fail "the change to the in-sync replicas led to a new leader";
    109 OffsetMovedToTieredStorage OFFSET_MOVED_TO_TIERED_STORAGE fail "the offset is in tiered storage";
    110 FencedMemberEpoch FENCED_MEMBER_EPOCH fail "the member epoch is fenced; the member must rejoin";
    111 UnreleasedInstanceId UNRELEASED_INSTANCE_ID fail "the instance id is still in use by another member";
    112 UnsupportedAssignor UNSUPPORTED_ASSIGNOR fail "the group coordinator does not support this assignor";
    113 StaleMemberEpoch STALE_MEMBER_EPOCH fail "the member epoch is out of date; the next heartbeat returns the current one";
    114 MismatchedEndpointType MISMATCHED_ENDPOINT_TYPE fail "the request was sent to the wrong type of endpoint";
    115 UnsupportedEndpointType UNSUPPORTED_ENDPOINT_TYPE fail "this endpoint type is not supported";
    116 UnknownControllerId UNKNOWN_CONTROLLER_ID fail "there is no such controller";
    117 UnknownSubscriptionId UNKNOWN_SUBSCRIPTION_ID fail "the telemetry subscription is not the current one";
    118 TelemetryTooLarge TELEMETRY_TOO_LARGE fail "the telemetry is larger than the broker accepts";
    119 InvalidRegistration INVALID_REGISTRATION fail "the registration is not valid";
    120 TransactionAbortable TRANSACTION_ABORTABLE fail "the transaction can only be aborted";
    121 InvalidRecordState INVALID_RECORD_STATE fail "the record's state does not allow this acknowledgement";
    122 ShareSessionNotFound SHARE_SESSION_NOT_FOUND retry "there is no such share session";
    123 InvalidShareSessionEpoch INVALID_SHARE_SESSION_EPOCH retry "the share session epoch is not valid";
    124 FencedStateEpoch FENCED_STATE_EPOCH fail "the share coordinator has a newer state epoch";
    125 InvalidVoterKey INVALID_VOTER_KEY fail "the voter key does not match the receiver's";
    126 DuplicateVoter DUPLICATE_VOTER fail "the voter is already in the set";
    127 VoterNotFound VOTER_NOT_FOUND fail "the voter is not in the set";
    128 InvalidRegularExpression INVALID_REGULAR_EXPRESSION fail "the regular expression is not valid";
    129 RebootstrapRequired REBOOTSTRAP_REQUIRED fail "the client must reconnect through its bootstrap servers";
    130 StreamsInvalidTopology STREAMS_INVALID_TOPOLOGY fail "the topology of the Streams application is not valid";
    131 StreamsInvalidTopologyEpoch STREAMS_INVALID_TOPOLOGY_EPOCH fail "the topology epoch is not valid";
    132 StreamsTopologyFenced STREAMS_TOPOLOGY_FENCED fail "the topology epoch is out of date";
    133 ShareSessionLimitReached SHARE_SESSION_LIMIT_REACHED retry "the limit of share sessions is reached";
    134 GroupDeletionFailed GROUP_DELETION_FAILED fail "the group could not be deleted";
    135 StreamsTopologyDescriptionUpdateFailed STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED fail "the description of the topology could not be stored";
    136 ControllerIdNotRegistered CONTROLLER_ID_NOT_REGISTERED fail "no controller with this id is registered";
}

impl ErrorCode {
    /// Returns the code with this number, or [`UnknownServerError`](ErrorCode::UnknownServerError).
    pub fn from_wire(number: i16) -> ErrorCode {
        ErrorCode::from_i16(number).unwrap_or(ErrorCode::UnknownServerError)
    }

    /// Returns the number.
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Returns whether this is an error.
    pub fn is_error(self) -> bool {
        self != ErrorCode::None
    }
}

impl From<ErrorCode> for i16 {
    fn from(code: ErrorCode) -> i16 {
        code as i16
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.name(), self.message())
    }
}
