"""Keeps the error that has stopped an export in its table, where `status` finds it."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from headwater._runtime.worker import is_temporary
from headwater.errors import HeadwaterError, MisuseError
from headwater.lake._records.engine_text import without_values
from headwater.lake._rules.names import ADDRESS
from headwater.lake._state.failure import Failure
from headwater.lake._tables.table import Table

# Messages have names in backticks, and values in quotes. No erasure would find a value in a stored message.
_QUOTED = re.compile(r"""(?<= )(?:'.*'|".*")""")


@contextmanager
def recording_failures(table: Table, topic: str, *, is_unattended: bool) -> Iterator[None]:
    """Stores a lasting error of its body. `is_unattended` says that no user sees it at once."""
    try:
        yield
    except Exception as error:
        # For a user who sees the error, a wrong argument or a failed first export is not a stopped table.
        has_stopped = is_unattended or (table.state and not isinstance(error, MisuseError))
        if has_stopped and not is_temporary(error):
            # The text of another library's error could have values anywhere.
            message = error.message if isinstance(error, HeadwaterError) else f"unexpected `{type(error).__name__}`"
            store_failure(table, topic, ADDRESS.sub("…", _QUOTED.sub("…", without_values(message))))
        raise


def store_failure(table: Table, topic: str, message: str | None) -> None:
    """Stores a message, or removes it. That is only a report, so it is left out if the table cannot be written."""
    with suppress(HeadwaterError, OSError):
        if message is not None:
            table.refresh()
        earlier = table.failure()
        is_own = table.state is None or table.state.topic == topic
        if is_own and message != (earlier.message if earlier else None):
            table.set_failure(Failure(topic, message, time.time_ns() // 1_000_000) if message else None)
