"""Errors that users see in the driver, as one sentence without a traceback.

Spark sends the text of a worker's exception to the driver, by default with the worker's traceback, which does not help
users. `without_traceback` wraps every entry point that Spark calls: errors that the user can fix (an option, an unknown
topic, deleted records, an unreachable broker) are sent without a traceback; anything else is a bug and keeps it.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import ModuleType

__all__ = ["DataLossError", "MissingWheelError", "OptionError", "SourceError", "import_headwater", "without_traceback"]

#: The hints in errors of `headwater` speak of its Python API. These are their equivalents in Spark.
_HINTS = {
    '`bad_rows="column"` keeps': "the option badRows=column keeps",
    "specify a value schema": "set the option valueSchema",
    " or headwater.Broker(listen=…)": "",
    "Admin.list_topics() lists the topics, Admin.create_topic() creates one": (
        "`headwater topic list` lists the topics, `headwater topic create` creates one"
    ),
    "leave partition out to choose one automatically, or add some with Admin.create_partitions()": (
        "set the column partition to null to choose one automatically"
    ),
    "max_request_size of the Producer": "the option kafka.max.request.size",
    '`on_data_loss="warn"`': "failOnDataLoss=false",
    "seek() past it, or run": "run",
}


class SourceError(Exception):
    """An error that the user can fix; the message is one sentence."""


class OptionError(SourceError):
    """An option is missing, unknown, not supported or has an invalid value."""


class DataLossError(SourceError):
    """Records were deleted before the query read them, and `failOnDataLoss` is true."""


class MissingWheelError(SourceError):
    """The Python interpreter of a Spark worker cannot import `headwater`."""


def import_headwater() -> ModuleType:
    """Imports the `headwater` module.

    Imported only when needed, because Spark imports this package even where the `headwater` wheel is missing.

    Raises:
        MissingWheelError: this interpreter cannot import it.
    """
    try:
        import headwater
    except ImportError as error:
        raise MissingWheelError(
            f"the Spark worker on {socket.gethostname()} runs {sys.executable}, which cannot import headwater "
            f"({error}): install it there, or set PYSPARK_PYTHON to the interpreter that has it before you create the "
            "Spark session"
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
        message = str(error).removeprefix("External error: ")
        for python, spark in _HINTS.items():
            message = message.replace(python, spark)
        raise SourceError(f"{operation}: {message}") from None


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
