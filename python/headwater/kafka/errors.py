"""kafka-python's exceptions: the same names, error codes and base classes.

There is one class for each of Kafka's error codes. They are created from the table of Headwater's protocol, where
`NOT_COORDINATOR` becomes `NotCoordinatorError`. The module ends with the translation from Headwater's own exceptions.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, cast

from headwater import errors as _headwater
from headwater._headwater import error_codes as _error_codes

_T = TypeVar("_T")


class KafkaError(Exception):
    """Base class of all errors in this package."""

    retriable: bool = False
    """Whether the same call may succeed later, with nothing changed."""
    invalid_metadata: bool = False
    """Whether the client's metadata about the cluster was out of date."""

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


class LogTruncationError(KafkaError):
    """The log was truncated below the position. `divergent_offsets` has the offsets to continue from, if known."""

    def __init__(self, divergent_offsets: object, *args: object) -> None:
        self.divergent_offsets = divergent_offsets
        super().__init__(*(args or (f"the log was truncated below the position of {divergent_offsets}",)))

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.divergent_offsets, *self.args), vars(self)


class TransactionAbortedError(KafkaError):
    """The record was not sent because its transaction was aborted."""

    message = "TRANSACTION_ABORTED"


class BrokerResponseError(KafkaError):
    """A broker rejected the request: `errno` is Kafka's code, `message` its name, and `description` its meaning."""

    errno: int | None = None
    message: str | None = None
    description: str | None = None

    def __str__(self) -> str:
        return f"[Error {self.errno}] {super().__str__()}"


# The errors that have no code. Formatting is off to keep one class per line.
# fmt: off
class AuthorizationError(BrokerResponseError): """The client is not allowed to do this."""
class Cancelled(RetriableError): """The request was cancelled before its response arrived."""
class IllegalArgumentError(KafkaError): """An argument is invalid."""
class IllegalStateError(KafkaError): """The call is not valid in the current state, such as a commit without a group."""
class KafkaConfigurationError(KafkaError): """A setting is unknown, unsupported, or contradicts another one."""
class KafkaConnectionError(InvalidMetadataError): """No broker could be reached, or the connection was closed."""
class KafkaProtocolError(KafkaError): """A response could not be parsed."""
class KafkaTimeoutError(RetriableError): """There was no response in time."""
class CorrelationIdError(RetriableError, KafkaProtocolError): """The response belongs to another request."""
class InvalidReceiveError(KafkaProtocolError): """The response has an invalid size."""
class MetadataEmptyBrokerList(RetriableError): """The cluster returned no brokers."""
class NoOffsetForPartitionError(KafkaError): """No offset is committed, and `auto_offset_reset` names no start."""
class NodeNotReadyError(RetriableError): """There is no connection to this broker at the moment."""
class UnknownBrokerIdError(KafkaError): """The cluster has no broker with this id."""
class QuotaViolationError(KafkaError): """A metric exceeded its quota."""
class StaleMetadata(InvalidMetadataError): """The client's metadata about the cluster is too old."""
class TooManyInFlightRequests(RetriableError): """The connection has too many unanswered requests."""
class UnrecognizedBrokerVersion(KafkaError): """The broker's version is unknown or too old."""
class UnsupportedCodecError(KafkaError): """The compression codec is not available."""
class NotInHeadwaterError(KafkaError, NotImplementedError): """`headwater.kafka` lacks this feature of kafka-python."""

if TYPE_CHECKING:
    # Editors and type checkers cannot see the classes that are created below. These are the commonly used ones.
    class UnknownError(BrokerResponseError): ...
    class NoError(BrokerResponseError): ...
    class CorruptRecordError(BrokerResponseError): ...
    class MessageSizeTooLargeError(BrokerResponseError): ...
    class UnsupportedVersionError(BrokerResponseError): ...
    class OffsetOutOfRangeError(BrokerResponseError): ...
    class UnknownTopicOrPartitionError(InvalidMetadataError, BrokerResponseError): ...
    class LeaderNotAvailableError(InvalidMetadataError, BrokerResponseError): ...
    class RequestTimedOutError(RetriableError, BrokerResponseError): ...
    class NotEnoughReplicasError(RetriableError, BrokerResponseError): ...
    class IllegalGenerationError(BrokerResponseError): ...
    class UnknownMemberIdError(BrokerResponseError): ...
    class RebalanceInProgressError(BrokerResponseError): ...
    class TopicAuthorizationFailedError(AuthorizationError): ...
    class GroupAuthorizationFailedError(AuthorizationError): ...
    class TopicAlreadyExistsError(BrokerResponseError): ...
    class InvalidPartitionsError(BrokerResponseError): ...
    class InvalidReplicationFactorError(BrokerResponseError): ...
    class NonEmptyGroupError(BrokerResponseError): ...
    class GroupIdNotFoundError(BrokerResponseError): ...
    class ProducerFencedError(BrokerResponseError): ...
    class SaslAuthenticationFailedError(BrokerResponseError): ...
    def __getattr__(name: str) -> type[BrokerResponseError]: ...

# fmt: on

# Where kafka-python's names differ from the protocol's: `_MESSAGES` for codes, `_NAMES` for classes.
_MESSAGES = {-1: "UNKNOWN", 0: "NO_ERROR", 6: "NOT_LEADER_FOR_PARTITION", 10: "MESSAGE_SIZE_TOO_LARGE"}
_MESSAGES |= {17: "INVALID_TOPIC", 39: "INVALID_REPLICATION_ASSIGNMENT"}
_NAMES = {2: "CorruptRecordError", 4: "InvalidFetchRequestError", 40: "InvalidConfigurationError"}
# kafka-python has no classes for newer codes.
_ERRNO_MAX = 127
# The codes after which kafka-python refreshes its metadata.
_INVALID_METADATA = {3, 5, 6, 9, 13, 56, 72, 74, 75, 80, 83, 84, 100, 103}


def _define(errno: int, code: str, is_retriable: bool, meaning: str) -> type[BrokerResponseError]:
    bases: list[type] = [AuthorizationError if code.endswith("AUTHORIZATION_FAILED") else BrokerResponseError]
    if is_retriable and code != "CORRUPT_MESSAGE":
        bases.insert(0, InvalidMetadataError if errno in _INVALID_METADATA else RetriableError)
    message, text = _MESSAGES.get(errno, code), f"{meaning[0].upper()}{meaning[1:]}."
    name = _NAMES.get(errno, message.removesuffix("_ERROR").title().replace("_", "") + "Error")
    return type(name, tuple(bases), {"__doc__": text, "description": text, "errno": errno, "message": message})


kafka_errors = {row[0]: _define(*row) for row in _error_codes() if row[0] <= _ERRNO_MAX}
"""Error classes by Kafka's error code."""
globals().update({error.__name__: error for error in kafka_errors.values()})


class IncompatibleBrokerVersion(UnsupportedVersionError):
    """The broker does not support the request that this call needs."""

    description = __doc__


# Names of kafka-python 2. Version 3 raises a timeout if no broker can be reached.
CorruptRecordException = CorruptRecordError
NoBrokersAvailable = KafkaTimeoutError

REBALANCED = (UnknownMemberIdError, IllegalGenerationError, RebalanceInProgressError)
"""The errors that a commit reports as `CommitFailedError`."""

_unrecognized: dict[int, type[BrokerResponseError]] = {}
_ERRNO_BY_NAME = {code: errno for errno, code, _, _ in _error_codes()}

# kafka-python's classes for errors without a code, and for all connection failures and timeouts.
_CLASSES: dict[type[_headwater.HeadwaterError], type[KafkaError]] = {
    _headwater.AuthenticationError: KafkaConnectionError,
    _headwater.ClosedError: IllegalStateError,
    _headwater.ConfigError: KafkaConfigurationError,
    _headwater.ConnectionFailedError: KafkaConnectionError,
    _headwater.OffsetError: NoOffsetForPartitionError,
    _headwater.TimedOutError: KafkaTimeoutError,
    _headwater.TransactionError: TransactionAbortedError,
    _headwater.WrongClusterError: KafkaConnectionError,
}


def for_code(error_code: int) -> type[BrokerResponseError]:
    """Returns the class for one of Kafka's error codes, or a subclass of `UnknownError` for an unknown code."""
    known = kafka_errors.get(error_code)
    if known is None and error_code not in _unrecognized:
        # pickle cannot find this class by its name.
        members = {"errno": error_code, "__reduce__": lambda self: (_with_code, (error_code, *self.args), vars(self))}
        _unrecognized[error_code] = type("UnrecognizedBrokerError", (UnknownError,), members)
    return known or _unrecognized[error_code]


def _with_code(errno: int, *args: object) -> BrokerResponseError:
    return for_code(errno)(*args)


def errno_of(error: _headwater.HeadwaterError) -> int:
    """Returns Kafka's error code of a Headwater exception, -1 if it has none."""
    return _ERRNO_BY_NAME.get(error.code or "", -1)


def from_headwater(error: _headwater.HeadwaterError) -> KafkaError:
    """Returns the exception that kafka-python raises in the same situation."""
    if error.code is None or isinstance(error, _headwater.ConnectionFailedError | _headwater.TimedOutError):
        return _CLASSES.get(type(error), KafkaError)(str(error))
    return for_code(errno_of(error))(str(error))


def translating(client: Callable[..., _T], *args: Any, **kwargs: Any) -> _T:
    """Creates a Headwater client whose methods raise kafka-python's exceptions. `__cause__` is the original error."""
    return cast(_T, _Translating(_call(client, *args, **kwargs)))


class _Translating:
    def __init__(self, client: object) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._client, name)
        # Methods are cached, properties are not.
        return vars(self).setdefault(name, partial(_call, found)) if callable(found) else found


def _call(function: Callable[..., _T], /, *args: Any, **kwargs: Any) -> _T:
    try:
        return function(*args, **kwargs)
    except _headwater.HeadwaterError as error:
        raise from_headwater(error) from error
