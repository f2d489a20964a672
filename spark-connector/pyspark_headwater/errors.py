"""Errors and warnings: one sentence, a hint on a second line, and no traceback.

Spark sends the text of a worker's exception to the driver, by default with the worker's traceback, which does not help
users. `without_traceback` wraps every entry point that Spark calls: errors that the user can fix (an option, an unknown
topic, deleted records, an unreachable broker) are sent without a traceback; anything else is a bug and keeps it.
"""

from __future__ import annotations

import os
import re
import socket
import sys
import time
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from types import ModuleType

from pyspark_headwater.spark_version import is_sail

#: The options for arguments of `headwater`, unless they only differ by camel case.
_OPTIONS = {
    "columns": "includeColumns",
    "isolation_level": "kafka.isolation.level",
    "on_data_loss": "failOnDataLoss",
    "sample": "valueSample",
    "schema_registry": "schemaRegistry.url",
}
#: An argument in a text that does not declare its arguments: a warning, or an error that has passed through pyarrow.
_ARGUMENT = re.compile(
    r'`(\w+_format|\w+_schema|bad_rows|csv_delimiter|schema_registry|envelope)="([^"`]*)"`'
    r"|\b((?:key|value)_(?:format|schema)|bad_rows|csv_delimiter|schema_registry|(?<=(?:to|in) `)columns(?=`))\b"
)
#: Hints by error code, where the hint of `headwater` suggests one of its Python classes.
_HINTS = {
    "MESSAGE_TOO_LARGE": "write smaller records, or raise max.message.bytes of the topic and kafka.max.request.size",
    "UNKNOWN_TOPIC_OR_PARTITION": "`headwater topic list` lists the topics, `headwater topic create` creates one",
}


class SourceError(Exception):
    """An error that the user can fix. Not a `HeadwaterError`, because the `headwater` wheel may be missing."""

    def __init__(self, message: str, *, hint: str | None = None) -> None:
        super().__init__(_with_hint(message, hint))


class OptionError(SourceError):
    """An option is missing, unknown, not supported or has an invalid value."""


class DataLossError(SourceError):
    """Records were deleted before the query read them, and `failOnDataLoss` is true."""


class BadRecordError(SourceError):
    """A record cannot be decoded, or does not fit its columns."""


class MissingWheelError(SourceError):
    """The Python interpreter of a Spark worker cannot import `headwater`."""


def import_headwater() -> ModuleType:
    """Imports the `headwater` module.

    Imported only when needed, because Spark imports this package even where the `headwater` wheel is missing.

    Raises:
        MissingWheelError: this interpreter cannot import it, or pyarrow.
    """
    try:
        import headwater
        import pyarrow  # noqa: F401
    except ImportError as error:
        raise MissingWheelError(
            f"the Spark worker on {socket.gethostname()} runs {sys.executable}, which cannot import "
            f"{error.name or 'headwater'} ({error})",
            hint="install it there, or set PYSPARK_PYTHON to an interpreter that has it before you create the session",
        ) from None
    return headwater


@contextmanager
def without_traceback(operation: str) -> Iterator[None]:
    """Converts errors of `headwater` to a `SourceError` and makes Spark omit the traceback.

    Args:
        operation: what is running, for example "reading flights-2 at offset 17"; becomes the start of the message.
    """
    try:
        yield
    except SourceError as error:
        _hide_traceback()
        raise error.with_traceback(None) from None
    except Exception as error:
        if not _is_headwater_error(error):
            raise
        _hide_traceback()
        kind = BadRecordError if isinstance(error, import_headwater().errors.CorruptRecordError) else SourceError
        raise kind(f"{operation}: {_in_spark_terms(error)}") from None


def warn(message: str, *, hint: str | None = None) -> None:
    """Writes a warning in the format of Spark's log. Spark copies a worker's stderr to that of its driver or executor.

    The module `warnings` would show a text only once in a worker, which Spark reuses for many queries.
    """
    sys.stderr.write(f"{time.strftime('%y/%m/%d %H:%M:%S')} WARN headwater: {_with_hint(message, hint)}\n")
    sys.stderr.flush()


@contextmanager
def warnings_in_log() -> Iterator[None]:
    """Writes the warnings of `headwater` with `warn`, without their hints about its Python classes."""
    if is_sail():
        # Its threads share the handler of warnings, and the user sees them anyway.
        yield
        return
    with warnings.catch_warnings():
        warnings.showwarning = lambda message, *_, **__: warn(with_options(str(message).partition("\nhint: ")[0]))
        yield


def with_options(text: str) -> str:
    """Returns a text of `headwater` with Spark's options in place of its arguments."""

    def replace(found: re.Match[str]) -> str:
        with_value, value, without_value = found.groups()
        return _option(without_value, None) if without_value else f"`{_option(with_value, value)}`"

    return _ARGUMENT.sub(replace, text)


def _with_hint(message: str, hint: str | None) -> str:
    return f"{message}\nhint: {hint}" if hint else message


def _in_spark_terms(error: Exception) -> str:
    if not isinstance(error, import_headwater().HeadwaterError):
        return with_options(str(error).removeprefix("External error: "))
    if "basic.auth.user.info" in error.arguments:  # not an option, because Spark would print it
        return _with_hint(error.message, "set `schemaRegistry.user` and `schemaRegistry.password`")
    # Records that are too large to decode have the same code as those that are too large to write.
    if error.code in _HINTS and not isinstance(error, import_headwater().errors.CorruptRecordError):
        return _with_hint(error.message, _HINTS[error.code])
    return with_options(error.describe(_option))


def _option(argument: str, value: str | None) -> str:
    first, *rest = argument.split("_")
    name = _OPTIONS.get(argument, first + "".join(word.title() for word in rest))
    if argument == "on_data_loss" and value is not None:
        value = "true" if value == "fail" else "false"
    return name if value is None else f"{name}={value}"


def _is_headwater_error(error: Exception) -> bool:
    core = sys.modules.get("headwater")
    if core is not None and isinstance(error, core.HeadwaterError):
        return True
    # Errors of an Arrow stream are raised by pyarrow, which only keeps their text.
    arrow = sys.modules.get("pyarrow")
    return arrow is not None and isinstance(error, (arrow.ArrowException, OSError))


def _hide_traceback() -> None:
    # Spark reads this variable when it serializes the exception (see its setting
    # spark.sql.execution.pyspark.udf.hideTraceback.enabled). The worker exits after an exception, so this affects
    # nothing else.
    os.environ["SPARK_HIDE_TRACEBACK"] = "1"
