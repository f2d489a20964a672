"""kafka-python's exceptions: the same names, error codes and base classes.

First the errors that the client raises itself, then one class for each of Kafka's error codes, then the translation
from Headwater's own exceptions.
"""

from __future__ import annotations

import re

from headwater import errors as _headwater


class KafkaError(Exception):
    """Base class of all errors in this package.

    Attributes:
        retriable: the same call may succeed later, with nothing changed.
        invalid_metadata: the client's metadata about the cluster was out of date.
    """

    retriable: bool = False
    invalid_metadata: bool = False

    def __str__(self) -> str:
        return f"{type(self).__name__}: {super().__str__()}" if self.args else type(self).__name__

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and self.args == getattr(other, "args", None)

    def __hash__(self) -> int:
        return hash((type(self), str(self)))


class RetriableError(KafkaError):
    """The same call may succeed later."""

    retriable = True


class InvalidMetadataError(RetriableError):
    """The client's metadata about the cluster was out of date."""

    invalid_metadata = True


class CommitFailedError(KafkaError):
    """The commit was rejected: the group has rebalanced and this member's partitions belong to others."""

    def __init__(self, *args: object) -> None:
        super().__init__(*(args or ("the commit came too late: the group has rebalanced without this member",)))


class KafkaProtocolError(KafkaError):
    """A response could not be parsed."""


class KafkaTimeoutError(RetriableError):
    """There was no response in time."""


# kafka-python 2 raised `NoBrokersAvailable` when no broker could be reached; 3 raises a timeout. Programs that still
# catch the old name have to catch what is raised here.
NoBrokersAvailable = KafkaTimeoutError


class LogTruncationError(KafkaError):
    """The log was truncated below the consumer's position.

    Attributes:
        divergent_offsets: by partition, the offset to continue from, or None if that is unknown.
    """

    def __init__(self, divergent_offsets: object, *args: object) -> None:
        self.divergent_offsets = divergent_offsets
        super().__init__(*(args or (f"the log was truncated below the position of {divergent_offsets}",)))


class TransactionAbortedError(KafkaError):
    """The record was not sent because its transaction was aborted."""

    message = "TRANSACTION_ABORTED"


kafka_errors: dict[int, type[BrokerResponseError]] = {}
"""Error classes by Kafka's error code."""


class BrokerResponseError(KafkaError):
    """A broker rejected the request.

    Attributes:
        errno: Kafka's error code.
        message: kafka-python's name for the error code.
        description: what the error means.
    """

    errno: int | None = None
    message: str | None = None
    description: str | None = None

    def __init_subclass__(cls, errno: int | None = None, message: str | None = None) -> None:
        cls.description = cls.__doc__
        if errno is not None:
            cls.errno = errno
            # Nearly all names are those of the class: `TopicAlreadyExistsError` is `TOPIC_ALREADY_EXISTS`.
            cls.message = message or re.sub(r"\B(?=[A-Z])", "_", cls.__name__.removesuffix("Error")).upper()
            kafka_errors[errno] = cls

    def __str__(self) -> str:
        return f"[Error {self.errno}] {super().__str__()}"


class AuthorizationError(BrokerResponseError):
    """The client is not allowed to do this."""


# Tables without blank lines. Each row is a class statement, because type checkers cannot see classes made in a loop.
# fmt: off

class Cancelled(RetriableError):
    """The request was cancelled before its response arrived."""
class IllegalArgumentError(KafkaError):
    """An argument is invalid."""
class IllegalStateError(KafkaError):
    """The call is not valid in the current state, such as a commit without a group."""
class KafkaConfigurationError(KafkaError):
    """A setting is unknown, unsupported, or contradicts another one."""
class KafkaConnectionError(InvalidMetadataError):
    """No broker could be reached, or the connection was closed before the response."""
class CorrelationIdError(RetriableError, KafkaProtocolError):
    """The response belongs to another request."""
class InvalidReceiveError(KafkaProtocolError):
    """The response has an invalid size."""
class MetadataEmptyBrokerList(RetriableError):
    """The cluster returned no brokers."""
class NoOffsetForPartitionError(KafkaError):
    """There is no committed offset, and `auto_offset_reset` does not say where to start."""
class NodeNotReadyError(RetriableError):
    """There is no connection to this broker at the moment."""
class UnknownBrokerIdError(KafkaError):
    """The cluster has no broker with this id."""
class QuotaViolationError(KafkaError):
    """A metric exceeded its quota."""
class StaleMetadata(InvalidMetadataError):
    """The client's metadata about the cluster is too old."""
class TooManyInFlightRequests(RetriableError):
    """The connection has too many unanswered requests."""
class UnrecognizedBrokerVersion(KafkaError):
    """The broker's version is unknown or too old."""
class UnsupportedCodecError(KafkaError):
    """The compression codec is not available."""
class NotInHeadwaterError(KafkaError, NotImplementedError):
    """kafka-python has this feature and `headwater.kafka` does not; the message names it."""


class UnknownError(BrokerResponseError, errno=-1):
    """The server failed unexpectedly."""
class NoError(BrokerResponseError, errno=0, message="NO_ERROR"):
    """No error."""
class OffsetOutOfRangeError(BrokerResponseError, errno=1):
    """The offset is outside the range that the partition holds."""
class CorruptRecordError(BrokerResponseError, errno=2, message="CORRUPT_MESSAGE"):
    """The record batch is damaged: wrong checksum or structure."""
class UnknownTopicOrPartitionError(InvalidMetadataError, BrokerResponseError, errno=3):
    """This broker does not have the topic or partition."""
class InvalidFetchRequestError(BrokerResponseError, errno=4, message="INVALID_FETCH_SIZE"):
    """The size to fetch is not valid."""
class LeaderNotAvailableError(InvalidMetadataError, BrokerResponseError, errno=5):
    """The partition has no leader at the moment."""
class NotLeaderForPartitionError(InvalidMetadataError, BrokerResponseError, errno=6):
    """This broker is not the leader of the partition, or has no replica of it."""
class RequestTimedOutError(RetriableError, BrokerResponseError, errno=7):
    """The request was not completed in time."""
class BrokerNotAvailableError(BrokerResponseError, errno=8):
    """The broker is not available."""
class ReplicaNotAvailableError(InvalidMetadataError, BrokerResponseError, errno=9):
    """The replica is not available on this broker."""
class MessageSizeTooLargeError(BrokerResponseError, errno=10):
    """The record or batch is larger than the topic allows."""
class StaleControllerEpochError(BrokerResponseError, errno=11):
    """The controller has a newer epoch."""
class OffsetMetadataTooLargeError(BrokerResponseError, errno=12):
    """The text stored with the offset is too long."""
class NetworkExceptionError(InvalidMetadataError, BrokerResponseError, errno=13):
    """The connection was lost before the response arrived."""
class CoordinatorLoadInProgressError(RetriableError, BrokerResponseError, errno=14):
    """The coordinator is still loading its state."""
class CoordinatorNotAvailableError(RetriableError, BrokerResponseError, errno=15):
    """The coordinator is not available."""
class NotCoordinatorError(RetriableError, BrokerResponseError, errno=16):
    """This broker is not the coordinator."""
class InvalidTopicError(BrokerResponseError, errno=17):
    """The topic name is invalid, or the operation is not allowed on this topic."""
class RecordListTooLargeError(BrokerResponseError, errno=18):
    """The batch is larger than the maximum segment size."""
class NotEnoughReplicasError(RetriableError, BrokerResponseError, errno=19):
    """Fewer replicas are in sync than `min.insync.replicas` requires."""
class NotEnoughReplicasAfterAppendError(RetriableError, BrokerResponseError, errno=20):
    """The records were written, but to fewer in-sync replicas than required."""
class InvalidRequiredAcksError(BrokerResponseError, errno=21):
    """Acks must be -1, 0 or 1."""
class IllegalGenerationError(BrokerResponseError, errno=22):
    """The generation is not the group's current one."""
class InconsistentGroupProtocolError(BrokerResponseError, errno=23):
    """The member's protocol type or protocols do not match those of the group."""
class InvalidGroupIdError(BrokerResponseError, errno=24):
    """The group id is not valid."""
class UnknownMemberIdError(BrokerResponseError, errno=25):
    """The group has no such member."""
class InvalidSessionTimeoutError(BrokerResponseError, errno=26):
    """The session timeout is outside the range that the broker allows."""
class RebalanceInProgressError(BrokerResponseError, errno=27):
    """The group is rebalancing; the member has to rejoin."""
class InvalidCommitOffsetSizeError(BrokerResponseError, errno=28):
    """The offsets to commit do not fit into a record."""
class TopicAuthorizationFailedError(AuthorizationError, errno=29):
    """Not authorized for the topic."""
class GroupAuthorizationFailedError(AuthorizationError, errno=30):
    """Not authorized for the group."""
class ClusterAuthorizationFailedError(AuthorizationError, errno=31):
    """Not authorized for the cluster."""
class InvalidTimestampError(BrokerResponseError, errno=32):
    """The timestamp is outside the range that the topic accepts."""
class UnsupportedSaslMechanismError(BrokerResponseError, errno=33):
    """The broker does not offer this SASL mechanism."""
class IllegalSaslStateError(BrokerResponseError, errno=34):
    """The request is not valid in the current authentication state."""
class UnsupportedVersionError(BrokerResponseError, errno=35):
    """The version of the request is not supported."""
class TopicAlreadyExistsError(BrokerResponseError, errno=36):
    """A topic with this name already exists."""
class InvalidPartitionsError(BrokerResponseError, errno=37):
    """The number of partitions is not valid."""
class InvalidReplicationFactorError(BrokerResponseError, errno=38):
    """The replication factor is below one or above the number of brokers."""
class InvalidReplicationAssignmentError(BrokerResponseError, errno=39):
    """The assignment of replicas is not valid."""
class InvalidConfigurationError(BrokerResponseError, errno=40, message="INVALID_CONFIG"):
    """The configuration is not valid."""
class NotControllerError(RetriableError, BrokerResponseError, errno=41):
    """This node is not the controller."""
class InvalidRequestError(BrokerResponseError, errno=42):
    """The request is inconsistent or incomplete."""
class UnsupportedForMessageFormatError(BrokerResponseError, errno=43):
    """The record format does not support this."""
class PolicyViolationError(BrokerResponseError, errno=44):
    """A policy of the cluster forbids this."""
class OutOfOrderSequenceNumberError(BrokerResponseError, errno=45):
    """The batch does not follow the producer's last batch."""
class DuplicateSequenceNumberError(BrokerResponseError, errno=46):
    """The batch was already written."""
class InvalidProducerEpochError(BrokerResponseError, errno=47):
    """The producer's epoch is older than the current one."""
class InvalidTxnStateError(BrokerResponseError, errno=48):
    """The transaction's state does not allow this."""
class InvalidProducerIdMappingError(BrokerResponseError, errno=49):
    """The producer id does not belong to the transactional id."""
class InvalidTransactionTimeoutError(BrokerResponseError, errno=50):
    """The transaction timeout is larger than the broker allows."""
class ConcurrentTransactionsError(RetriableError, BrokerResponseError, errno=51):
    """The producer's previous transaction is not completed yet."""
class TransactionCoordinatorFencedError(BrokerResponseError, errno=52):
    """A newer transaction coordinator has taken over."""
class TransactionalIdAuthorizationFailedError(AuthorizationError, errno=53):
    """Not authorized for the transactional id."""
class SecurityDisabledError(BrokerResponseError, errno=54):
    """Security is not enabled."""
class OperationNotAttemptedError(BrokerResponseError, errno=55):
    """Not attempted, because an earlier part of the request failed."""
class KafkaStorageError(InvalidMetadataError, BrokerResponseError, errno=56, message="KAFKA_STORAGE_ERROR"):
    """The disk failed while accessing the partition."""
class LogDirNotFoundError(BrokerResponseError, errno=57):
    """The broker has no such log directory."""
class SaslAuthenticationFailedError(BrokerResponseError, errno=58):
    """Authentication failed."""
class UnknownProducerIdError(BrokerResponseError, errno=59):
    """The broker has no state for this producer id."""
class ReassignmentInProgressError(BrokerResponseError, errno=60):
    """The partition is being reassigned."""
class DelegationTokenAuthDisabledError(BrokerResponseError, errno=61):
    """Delegation tokens are not enabled."""
class DelegationTokenNotFoundError(BrokerResponseError, errno=62):
    """There is no such delegation token."""
class DelegationTokenOwnerMismatchError(BrokerResponseError, errno=63):
    """The principal neither owns nor renews the delegation token."""
class DelegationTokenRequestNotAllowedError(BrokerResponseError, errno=64):
    """Delegation tokens cannot be managed over this kind of connection."""
class DelegationTokenAuthorizationFailedError(AuthorizationError, errno=65):
    """Not authorized for the delegation token."""
class DelegationTokenExpiredError(BrokerResponseError, errno=66):
    """The delegation token has expired."""
class InvalidPrincipalTypeError(BrokerResponseError, errno=67):
    """The kind of principal is not supported."""
class NonEmptyGroupError(BrokerResponseError, errno=68):
    """The group still has members."""
class GroupIdNotFoundError(BrokerResponseError, errno=69):
    """There is no such group."""
class FetchSessionIdNotFoundError(RetriableError, BrokerResponseError, errno=70):
    """There is no such fetch session."""
class InvalidFetchSessionEpochError(RetriableError, BrokerResponseError, errno=71):
    """The fetch session has a different epoch."""
class ListenerNotFoundError(InvalidMetadataError, BrokerResponseError, errno=72):
    """The leader has no listener with the name that this request used."""
class TopicDeletionDisabledError(BrokerResponseError, errno=73):
    """Topic deletion is disabled."""
class FencedLeaderEpochError(InvalidMetadataError, BrokerResponseError, errno=74):
    """The leader epoch is older than the broker's."""
class UnknownLeaderEpochError(InvalidMetadataError, BrokerResponseError, errno=75):
    """The leader epoch is newer than the broker's."""
class UnsupportedCompressionTypeError(BrokerResponseError, errno=76):
    """The client's version cannot read this compression."""
class StaleBrokerEpochError(BrokerResponseError, errno=77):
    """The broker has registered again since, with a newer epoch."""
class OffsetNotAvailableError(RetriableError, BrokerResponseError, errno=78):
    """The new leader does not know its high watermark yet."""
class MemberIdRequiredError(BrokerResponseError, errno=79):
    """The member has to rejoin with the member id it was given."""
class PreferredLeaderNotAvailableError(InvalidMetadataError, BrokerResponseError, errno=80):
    """The preferred leader is not available."""
class GroupMaxSizeReachedError(BrokerResponseError, errno=81):
    """The group is full."""
class FencedInstanceIdError(BrokerResponseError, errno=82):
    """Another member has joined with the same instance id."""
class EligibleLeadersNotAvailableError(InvalidMetadataError, BrokerResponseError, errno=83):
    """No replica that may become leader is available."""
class ElectionNotNeededError(InvalidMetadataError, BrokerResponseError, errno=84):
    """The partition already has the requested leader."""
class NoReassignmentInProgressError(BrokerResponseError, errno=85):
    """The partition is not being reassigned."""
class GroupSubscribedToTopicError(BrokerResponseError, errno=86):
    """The group is still subscribed to the topic, so its offsets are kept."""
class InvalidRecordError(BrokerResponseError, errno=87):
    """The broker rejected a record as invalid."""
class UnstableOffsetCommitError(RetriableError, BrokerResponseError, errno=88):
    """An open transaction may still change the offset."""
class ThrottlingQuotaExceededError(RetriableError, BrokerResponseError, errno=89):
    """The quota is used up for now."""
class ProducerFencedError(BrokerResponseError, errno=90):
    """A newer producer with the same transactional id has taken over."""
class ResourceNotFoundError(BrokerResponseError, errno=91):
    """There is no such resource."""
class DuplicateResourceError(BrokerResponseError, errno=92):
    """The resource exists already or is named twice."""
class UnacceptableCredentialError(BrokerResponseError, errno=93):
    """The credential does not meet the requirements."""
class InconsistentVoterSetError(BrokerResponseError, errno=94):
    """The voter sets of sender and receiver differ."""
class InvalidUpdateVersionError(BrokerResponseError, errno=95):
    """The version to update to is not valid."""
class FeatureUpdateFailedError(BrokerResponseError, errno=96):
    """The features could not be changed."""
class PrincipalDeserializationFailureError(BrokerResponseError, errno=97):
    """The forwarded principal could not be read."""
class SnapshotNotFoundError(BrokerResponseError, errno=98):
    """There is no such snapshot."""
class PositionOutOfRangeError(BrokerResponseError, errno=99):
    """The position is outside the snapshot."""
class UnknownTopicIdError(InvalidMetadataError, BrokerResponseError, errno=100):
    """This broker has no topic with this id."""
class DuplicateBrokerRegistrationError(BrokerResponseError, errno=101):
    """Another broker is registered with this id."""
class BrokerIdNotRegisteredError(BrokerResponseError, errno=102):
    """No broker is registered with this id."""
class InconsistentTopicIdError(InvalidMetadataError, BrokerResponseError, errno=103):
    """The topic id differs from the one in the log."""
class InconsistentClusterIdError(BrokerResponseError, errno=104):
    """The request is meant for another cluster."""
class TransactionalIdNotFoundError(BrokerResponseError, errno=105):
    """There is no such transactional id."""
class FetchSessionTopicIdError(RetriableError, BrokerResponseError, errno=106, message="FETCH_SESSION_TOPIC_ID_ERROR"):
    """The fetch session mixes topic names and topic ids."""
class IneligibleReplicaError(BrokerResponseError, errno=107):
    """The replica may not join the in-sync replicas."""
class NewLeaderElectedError(BrokerResponseError, errno=108):
    """The change to the in-sync replicas led to a new leader."""
class OffsetMovedToTieredStorageError(BrokerResponseError, errno=109):
    """The offset is in tiered storage."""
class FencedMemberEpochError(BrokerResponseError, errno=110):
    """The member epoch is not the group's; the member has to rejoin."""
class UnreleasedInstanceIdError(BrokerResponseError, errno=111):
    """The member that holds the instance id has not left."""
class UnsupportedAssignorError(BrokerResponseError, errno=112):
    """The group's coordinator does not offer this assignor."""
class StaleMemberEpochError(BrokerResponseError, errno=113):
    """The member epoch is out of date; the next heartbeat returns the new one."""
class MismatchedEndpointTypeError(BrokerResponseError, errno=114):
    """The request went to the wrong kind of endpoint."""
class UnsupportedEndpointTypeError(BrokerResponseError, errno=115):
    """This kind of endpoint is not supported."""
class UnknownControllerIdError(BrokerResponseError, errno=116):
    """There is no such controller."""
class UnknownSubscriptionIdError(BrokerResponseError, errno=117):
    """The telemetry subscription is not the current one."""
class TelemetryTooLargeError(BrokerResponseError, errno=118):
    """The telemetry is larger than the broker accepts."""
class InvalidRegistrationError(BrokerResponseError, errno=119):
    """The registration is not valid."""
class TransactionAbortableError(BrokerResponseError, errno=120):
    """The transaction can only be aborted."""
class InvalidRecordStateError(BrokerResponseError, errno=121):
    """The record is not in a state that allows this acknowledgement."""
class ShareSessionNotFoundError(RetriableError, BrokerResponseError, errno=122):
    """There is no such share session."""
class InvalidShareSessionEpochError(RetriableError, BrokerResponseError, errno=123):
    """The share session has a different epoch."""
class FencedStateEpochError(BrokerResponseError, errno=124):
    """The share coordinator has a newer state epoch."""
class InvalidVoterKeyError(BrokerResponseError, errno=125):
    """The voter key differs from the receiver's."""
class DuplicateVoterError(BrokerResponseError, errno=126):
    """The voter is already in the set."""
class VoterNotFoundError(BrokerResponseError, errno=127):
    """The voter is not in the set."""
class IncompatibleBrokerVersion(UnsupportedVersionError):
    """The broker does not support the request that this call needs."""

# fmt: on

CorruptRecordException = CorruptRecordError
"""An older name of the same class."""

# Kafka's current names of error codes, as `HeadwaterError.code` has them, where kafka-python's are older or missing.
_ERRNO_BY_NAME = {error.message: errno for errno, error in kafka_errors.items()} | {
    "UNKNOWN_SERVER_ERROR": -1,
    "NOT_LEADER_OR_FOLLOWER": 6,
    "MESSAGE_TOO_LARGE": 10,
    "INVALID_TOPIC_EXCEPTION": 17,
    "INVALID_REPLICA_ASSIGNMENT": 39,
    "INVALID_REGULAR_EXPRESSION": 128,
    "REBOOTSTRAP_REQUIRED": 129,
    "STREAMS_INVALID_TOPOLOGY": 130,
    "STREAMS_INVALID_TOPOLOGY_EPOCH": 131,
    "STREAMS_TOPOLOGY_FENCED": 132,
    "SHARE_SESSION_LIMIT_REACHED": 133,
}

# kafka-python's classes for errors without a code, and for the two that it raises without Kafka's code.
_CLASSES: dict[type[_headwater.HeadwaterError], type[KafkaError]] = {
    _headwater.ClosedError: IllegalStateError,
    _headwater.ConfigError: KafkaConfigurationError,
    _headwater.ConnectionFailedError: KafkaConnectionError,
    _headwater.OffsetError: NoOffsetForPartitionError,
    _headwater.TimedOutError: KafkaTimeoutError,
    _headwater.TransactionError: TransactionAbortedError,
}


def for_code(error_code: int) -> type[BrokerResponseError]:
    """Returns the class for one of Kafka's error codes, or a new subclass of `UnknownError` for an unknown code."""
    known = kafka_errors.get(error_code)
    return known or type("UnrecognizedBrokerError", (UnknownError,), {"errno": error_code})


def errno_of(error: _headwater.HeadwaterError | None) -> int:
    """Returns Kafka's error code of a Headwater exception, -1 if it has none; 0 without an exception."""
    return 0 if error is None else _ERRNO_BY_NAME.get(error.code or "", -1)


def from_headwater(error: _headwater.HeadwaterError) -> KafkaError:
    """Returns the exception that kafka-python raises in the same situation."""
    if error.code is None or isinstance(error, _headwater.ConnectionFailedError | _headwater.TimedOutError):
        return _CLASSES.get(type(error), KafkaError)(str(error))
    return for_code(errno_of(error))(str(error))


def commit_error(error: _headwater.HeadwaterError) -> KafkaError:
    """Like `from_headwater`, but a `CommitFailedError` if the group has rebalanced without this member."""
    failure = from_headwater(error)
    if isinstance(failure, UnknownMemberIdError | IllegalGenerationError | RebalanceInProgressError):
        return CommitFailedError(str(failure))
    return failure
