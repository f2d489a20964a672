"""The exceptions of this package.

All of them derive from `HeadwaterError` and, where one fits, from a builtin exception too: `except TimeoutError` works.
`code` is Kafka's name of the error, if the protocol has one.
"""

from __future__ import annotations

__all__ = [
    "AuthenticationError",
    "AuthorizationError",
    "BrokerError",
    "ClosedError",
    "ConfigError",
    "ConnectionFailedError",
    "CorruptRecordError",
    "HeadwaterError",
    "MissingLibraryError",
    "MisuseError",
    "OffsetError",
    "StorageError",
    "TimedOutError",
    "TransactionError",
]


class HeadwaterError(Exception):
    """Base of all errors of this package.

    Attributes:
        code: Kafka's name of the error, such as `UNKNOWN_TOPIC_OR_PARTITION`; None if the protocol has none.
        retriable: whether the same call may succeed later.
        fatal: whether the object that raised it is unusable; create a new one.
    """

    code: str | None
    retriable: bool
    fatal: bool

    def __init__(
        self, message: str = "", code: str | None = None, retriable: bool = False, fatal: bool = False
    ) -> None:
        super().__init__(message)
        self.code = code
        self.retriable = retriable
        self.fatal = fatal


class BrokerError(HeadwaterError):
    """The broker rejected a request; `code` is the reason."""


class AuthorizationError(BrokerError):
    """The ACLs do not allow the call; the message names the topic, group or transactional id.

    The call is not retried. Unless the error is `fatal`, the client works again shortly after an ACL allows it.
    """


class TimedOutError(HeadwaterError, TimeoutError):
    """No response arrived in time. The request may or may not have taken effect."""


class ConnectionFailedError(HeadwaterError, ConnectionError):
    """No broker is reachable, or the connection closed before the response arrived."""


class AuthenticationError(HeadwaterError):
    """The TLS handshake or the SASL login failed; the message has the cause and the remedy.

    The call is not retried. Unless the error is `fatal`, the client logs in again for later calls.
    """


class TransactionError(HeadwaterError):
    """A transaction failed and must be aborted, or a record was not sent because its transaction was aborted."""


class ConfigError(HeadwaterError, ValueError):
    """A setting is unknown or has an invalid value; the message says what was expected."""


class MisuseError(HeadwaterError, ValueError):
    """An argument is invalid; the message says what was expected."""


class MissingLibraryError(HeadwaterError, ImportError):
    """An optional library is not installed; the message says how to install it."""


class ClosedError(HeadwaterError, RuntimeError):
    """The object has been closed."""


class OffsetError(HeadwaterError, LookupError):
    """The offset does not exist, and `auto_offset_reset` is `none`."""


class CorruptRecordError(HeadwaterError):
    """Data is damaged; the message names topic, partition and offset."""


class StorageError(HeadwaterError, OSError):
    """A data directory or a file cannot be used."""

    def __init__(
        self, message: str = "", code: str | None = None, retriable: bool = False, fatal: bool = False
    ) -> None:
        # OSError would interpret a second argument as an errno.
        OSError.__init__(self, message)
        self.code = code
        self.retriable = retriable
        self.fatal = fatal
