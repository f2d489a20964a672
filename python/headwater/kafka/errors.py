"""kafka-python's exceptions: the same names, error codes and base classes.

There is one class for each of Kafka's error codes. Most are created from the table of Headwater's protocol, where
`NOT_COORDINATOR` becomes `NotCoordinatorError`. The module ends with the translation from Headwater's own exceptions.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from headwater import errors as _headwater
from headwater._headwater import error_codes as _error_codes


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
        super().__init__(*(args or ("the commit was rejected: the group has rebalanced without this member",)))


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
            # Derived from the class name by default: `TopicAlreadyExistsError` becomes `TOPIC_ALREADY_EXISTS`.
            cls.message = message or re.sub(r"\B(?=[A-Z])", "_", cls.__name__.removesuffix("Error")).upper()
            kafka_errors[errno] = cls

    def __str__(self) -> str:
        return f"[Error {self.errno}] {super().__str__()}"


class AuthorizationError(BrokerResponseError):
    """The client is not allowed to do this."""


# Formatting is off to keep these lists of classes compact.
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

# Error codes that programs often catch, so that editors know them, and those that kafka-python defines differently.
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
class MessageSizeTooLargeError(BrokerResponseError, errno=10):
    """The record or batch is larger than the topic allows."""
class InvalidTopicError(BrokerResponseError, errno=17):
    """The topic name is invalid, or the operation is not allowed on this topic."""
class NotEnoughReplicasError(RetriableError, BrokerResponseError, errno=19):
    """Fewer replicas are in sync than `min.insync.replicas` requires."""
class IllegalGenerationError(BrokerResponseError, errno=22):
    """The generation is not the group's current one."""
class UnknownMemberIdError(BrokerResponseError, errno=25):
    """The group has no such member."""
class RebalanceInProgressError(BrokerResponseError, errno=27):
    """The group is rebalancing; the member has to rejoin."""
class TopicAuthorizationFailedError(AuthorizationError, errno=29):
    """Not authorized for the topic."""
class GroupAuthorizationFailedError(AuthorizationError, errno=30):
    """Not authorized for the group."""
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
class NonEmptyGroupError(BrokerResponseError, errno=68):
    """The group still has members."""
class GroupIdNotFoundError(BrokerResponseError, errno=69):
    """There is no such group."""
class ProducerFencedError(BrokerResponseError, errno=90):
    """A newer producer with the same transactional id has taken over."""
class IncompatibleBrokerVersion(UnsupportedVersionError):
    """The broker does not support the request that this call needs."""

# fmt: on

CorruptRecordException = CorruptRecordError
"""An older name of the same class."""

# kafka-python has no classes for newer codes.
_ERRNO_MAX = 127
# The remaining codes after which kafka-python refreshes its metadata.
_INVALID_METADATA = {9, 13, 56, 72, 74, 75, 80, 83, 84, 100, 103}


def _define_remaining_classes() -> None:
    for errno, code, is_retriable, meaning in _error_codes():
        if errno in kafka_errors or errno > _ERRNO_MAX:
            continue
        bases: list[type] = [AuthorizationError if code.endswith("AUTHORIZATION_FAILED") else BrokerResponseError]
        if is_retriable:
            bases.insert(0, InvalidMetadataError if errno in _INVALID_METADATA else RetriableError)
        name = code.removesuffix("_ERROR").title().replace("_", "") + "Error"
        description = f"{meaning[0].upper()}{meaning[1:]}."
        globals()[name] = type(name, tuple(bases), {"__doc__": description}, errno=errno, message=code)


_define_remaining_classes()

if TYPE_CHECKING:
    # Type checkers cannot see classes that are created in a loop.
    def __getattr__(name: str) -> type[BrokerResponseError]: ...


_ERRNO_BY_NAME = {code: errno for errno, code, _, _ in _error_codes()}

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
