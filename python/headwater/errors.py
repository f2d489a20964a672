"""The exceptions of this package.

All errors derive from `HeadwaterError` and, where one fits, from a builtin exception too: `except TimeoutError` works.
`code` is Kafka's name of the error, if the protocol has one.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Mapping
from types import TracebackType

from headwater._terminal import printable

__all__ = [
    "AuthenticationError",
    "AuthorizationError",
    "BrokerError",
    "ClosedError",
    "ConfigError",
    "ConnectionFailedError",
    "CorruptRecordError",
    "DataLossError",
    "DataLossWarning",
    "HeadwaterError",
    "LockLostWarning",
    "MissingLibraryError",
    "MisuseError",
    "OffsetError",
    "QueryError",
    "StorageError",
    "TimedOutError",
    "TransactionError",
    "WrongClusterError",
]

_HIDDEN_PACKAGES = ("headwater", "IPython", "duckdb", "polars", "pyarrow")


class HeadwaterError(Exception):
    """Base of all errors of this package. It prints as its message, and its hint on a second line.

    Programs should decide by the class, `kind` or `code`. The wording of the message and the hint can change.

    Attributes:
        kind: the name of the class, such as `timed_out` for `TimedOutError`, or one of these more specific kinds:
            `unknown_setting`, `misspelled_setting` (a known one is similar), `polled_too_late`, `outcome_unknown`
            (a repeated admin call may have met its own effect), and `unusable_schema` (`send_arrow` cannot derive or
            register a schema for the columns).
        message: what went wrong.
        hint: what to do about it, or None.
        arguments: the arguments that the message or the hint mentions, each with the suggested value or None.
        code: Kafka's name of the error, such as `UNKNOWN_TOPIC_OR_PARTITION`; None if the protocol has none.
        retriable: whether the same call may succeed later.
        fatal: whether the object that raised it is unusable; create a new one.
    """

    def __init__(
        self,
        message: str = "",
        code: str | None = None,
        retriable: bool = False,
        fatal: bool = False,
        *,
        hint: str | None = None,
        arguments: Mapping[str, str | None] | None = None,
    ) -> None:
        self.kind = re.sub("(?<=.)(?=[A-Z])", "_", type(self).__name__.removesuffix("Error")).lower()
        self.message = printable(message)
        self.hint = printable(hint) if hint else None
        self.arguments = dict(arguments or {})
        self.code = code
        self.retriable = retriable
        self.fatal = fatal
        super().__init__(self._text())

    def _text(self) -> str:
        return f"{self.message}\nhint: {self.hint}" if self.hint else self.message

    def _render_traceback_(self) -> list[str]:
        """Makes IPython and Jupyter show only the user's own lines, and the cause only if it was raised in these."""
        get_ipython = getattr(sys.modules.get("IPython"), "get_ipython", None)
        shell = get_ipython() if get_ipython else None
        if shell is None:
            return [f"{type(self).__name__}: {self}"]
        shown = self.reworded()
        if self.__cause__ and _users_frames(self.__cause__.__traceback__):
            shown.__cause__ = self.__cause__
        frames = _users_frames(self.__traceback__)
        lines: list[str] = shell.InteractiveTB.structured_traceback(type(self), shown, frames, tb_offset=0)
        return lines

    def reworded(self, message: str | None = None, *, hint: str | None = None) -> HeadwaterError:
        """Returns a copy with another message or hint. It keeps the class and all other attributes."""
        copy = type(self).__new__(type(self))
        vars(copy).update(vars(self), message=printable(message or self.message))
        copy.hint = printable(hint) if hint else self.hint
        copy.args = (copy._text(),)
        return copy

    def describe(self, spell: Callable[[str, str | None], str]) -> str:
        """Returns the text for an interface with other names, such as the command line.

        `spell` gets the name and the suggested value of each of `arguments`, and returns what to print instead.
        """
        text = str(self)
        if not self.arguments:
            return text
        names = "|".join(map(re.escape, self.arguments))
        return re.sub(f'`({names})(?:="([^"]*)")?`', lambda found: f"`{spell(found[1], found[2])}`", text)


def _users_frames(traceback: TracebackType | None) -> TracebackType | None:
    """Returns the frames outside of this package, the standard library, and the libraries that run its queries."""
    kept = []
    while traceback is not None:
        package = str(traceback.tb_frame.f_globals.get("__name__")).partition(".")[0]
        if package not in _HIDDEN_PACKAGES and package not in sys.stdlib_module_names:
            kept.append(traceback)
        traceback = traceback.tb_next
    for each in reversed(kept):
        traceback = TracebackType(traceback, each.tb_frame, each.tb_lasti, each.tb_lineno)
    return traceback


class BrokerError(HeadwaterError):
    """The broker rejected a request; `code` is the reason."""


class AuthorizationError(BrokerError):
    """The ACLs do not allow the call; the message names the topic, group or transactional id.

    The call is not retried. Unless the error is `fatal`, the client works again shortly after an ACL allows it.
    """


class TimedOutError(HeadwaterError, TimeoutError):
    """No response arrived in time. The request may or may not have taken effect."""


class ConnectionFailedError(HeadwaterError, ConnectionError):
    """No broker is reachable, the connection closed before the response arrived, or there is no OAuth token for now."""


class AuthenticationError(HeadwaterError):
    """The TLS handshake or the SASL login failed; the message has the cause and the remedy.

    The call is not retried. Unless the error is `fatal`, the client logs in again for later calls.
    """


class WrongClusterError(HeadwaterError):
    """An address that the cluster advertises leads to a broker of another cluster, as it can behind a tunnel.

    The request was not sent, and the call is not retried. Unless the error is `fatal`, the client keeps working with
    the other brokers, and tries this address again for later calls.
    """


class TransactionError(HeadwaterError):
    """A transaction failed and must be aborted, or a record was not sent because its transaction was aborted."""


class ConfigError(HeadwaterError, ValueError):
    """A setting is unknown or has an invalid value; the message says what was expected."""


class MisuseError(HeadwaterError, ValueError):
    """An argument is invalid; the message says what was expected."""


class QueryError(HeadwaterError):
    """DuckDB cannot run a query of `headwater.sql`; its own exception is the `__cause__`."""


class MissingLibraryError(HeadwaterError, ImportError):
    """An optional library is not installed, or is too old; the message says how to install it."""


class ClosedError(HeadwaterError, RuntimeError):
    """The object has been closed."""


class OffsetError(HeadwaterError, LookupError):
    """The offset does not exist, and `auto_offset_reset` is `none`."""


class DataLossError(OffsetError):
    """A reader cannot continue without missing or repeating records, and `on_data_loss` does not accept that.

    Attributes:
        kinds: what has happened: some of "deleted", "truncated", "recreated" and "not-copied".
    """

    kinds: frozenset[str] = frozenset()


class CorruptRecordError(HeadwaterError):
    """Data is damaged; the message names topic, partition and offset."""


class StorageError(HeadwaterError, OSError):
    """A data directory or a file cannot be used."""


class DataLossWarning(RuntimeWarning):
    """A scan or an export continues although records are missing; the message names them."""


class LockLostWarning(RuntimeWarning):
    """The broker did not confirm an acknowledgement of a `ShareConsumer`, so the record may be delivered again."""
