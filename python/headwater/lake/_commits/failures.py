"""Keeps the error that has stopped an export in its table, where `status` finds it."""

from __future__ import annotations

import re
import time
from contextlib import suppress

from headwater.errors import HeadwaterError
from headwater.lake._records.engine_text import without_values
from headwater.lake._state.failure import Failure
from headwater.lake._state.rules import ADDRESS
from headwater.lake._tables.table import Table

# Messages have names in backticks, and values in quotes. No erasure would find a value in a stored message.
_QUOTED = re.compile(r"""(?<= )(?:'.*'|".*")""")


def note_failure(table: Table, topic: str, error: HeadwaterError | None) -> None:
    """Stores an error, or removes it. That is only a report, so it is left out if the table cannot be written."""
    message = ADDRESS.sub("…", _QUOTED.sub("…", without_values(error.message))) if error else None
    with suppress(HeadwaterError, OSError):
        if error:
            table.refresh()
        earlier = table.failure()
        is_own = table.state is None or table.state.topic == topic
        if is_own and message != (earlier.message if earlier else None):
            table.set_failure(Failure(topic, message, time.time_ns() // 1_000_000) if message else None)
