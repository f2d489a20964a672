"""The log and the warnings of exports, which name their topic if it is one of many."""

from __future__ import annotations

import logging
from contextvars import ContextVar
from typing import Any

from headwater._process import user_warnings
from headwater._terminal import logger
from headwater.lake._errors import ExportWarning

LISTED_MAX = 8

log = logger("headwater.lake")
_topic: ContextVar[str | None] = ContextVar("topic", default=None)


def warn(message: str, **details: Any) -> None:
    user_warnings.warn(ExportWarning(_with_topic(message), **details))


def listed(items: list[str]) -> str:
    more = [f"and {len(items) - LISTED_MAX} more"] if len(items) > LISTED_MAX else []
    return "; ".join(items[:LISTED_MAX] + more)


def quoted(name: str) -> str:
    """Returns the name of a field in the syntax of a value schema."""
    return f"`{name.replace('`', '``')}`"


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


log.addFilter(_add_topic)
