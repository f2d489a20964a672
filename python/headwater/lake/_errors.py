"""The warning of exports, and the errors that an export handles itself."""

from __future__ import annotations

import logging
from contextvars import ContextVar
from typing import Any

from headwater._process import user_warnings
from headwater.errors import HeadwaterError, StorageError

_topic: ContextVar[str | None] = ContextVar("topic", default=None)


class ExportWarning(HeadwaterError, RuntimeWarning):
    """A warning with a hint, whose arguments the command line spells as flags."""


def warn(message: str, **details: Any) -> None:
    user_warnings.warn(ExportWarning(_with_topic(message), **details))


def name_topic_in_messages(topic: str) -> None:
    """Makes the warnings and the log lines of this thread begin with its topic, which is one of many."""
    _topic.set(topic)


def _with_topic(message: str) -> str:
    topic = _topic.get()
    return message if topic is None or message.startswith(f"{topic}: ") else f"{topic}: {message}"


def _add_topic(record: logging.LogRecord) -> bool:
    if _topic.get():
        record.msg = _with_topic(record.getMessage())
        record.args = ()
    return True


logging.getLogger("headwater.lake").addFilter(_add_topic)


class ConflictError(StorageError):
    """Another writer has changed the table."""

    def __init__(self) -> None:
        super().__init__("another writer has changed the table", hint="try again", retriable=True)


class MissingFileError(StorageError):
    """The newest version of the table lists a file that does not exist."""


class FileChangedError(StorageError):
    """An export has merged, rewritten or deleted a file after a scan has listed it."""


class TooManyChangesError(Exception):
    """The changes of a commit need too much memory. Those of the first `records` records would fit."""

    def __init__(self, records: int) -> None:
        self.records = records
