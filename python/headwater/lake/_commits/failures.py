"""Keeps the error that has stopped an export in its table, where `status` finds it."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from headwater._runtime.waits import interruptible
from headwater._runtime.worker import is_temporary
from headwater.errors import HeadwaterError, MisuseError
from headwater.lake._records.engine_text import without_values
from headwater.lake._records.plans import Plans, at_time
from headwater.lake._rules.names import ADDRESS
from headwater.lake._state.failure import Failure
from headwater.lake._state.reading import Columns, Formats, Reading, Rows
from headwater.lake._state.state import State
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
            _store(table, topic, ADDRESS.sub("…", _QUOTED.sub("…", without_values(message))))
        raise


def _store(table: Table, topic: str, message: str) -> None:
    """The error is only a report, so it is left out if the table cannot be written."""
    with suppress(HeadwaterError, OSError):
        table.refresh()
        earlier = table.failure()
        is_own = table.state is None or table.state.topic == topic
        if is_own and not (earlier and earlier.message == message):
            table.set_failure(Failure(topic, message, time.time_ns() // 1_000_000))


def clear_failure(table: Table, plans: Plans, state: State) -> None:
    """Removes the stored error after a successful round. If that fails, the next round tries again."""
    with suppress(HeadwaterError, OSError), interruptible():
        failure = table.failure()
        if failure and not _ends_before(failure, plans, state):
            table.set_failure(None)


def _ends_before(failure: Failure, plans: Plans, state: State) -> bool:
    """Returns whether offsets as `end` have left a record unread that is old enough to have caused the failure."""
    rows = state.reading.rows
    if plans.options.end in (None, "latest") or rows.times[1]:
        return False
    timestamps = Reading(Formats("bytes"), Rows(rows.partitions, rows.isolation_level), Columns(("timestamp",)))
    unread = plans.plan(timestamps, state.position.checkpoint, at_time(failure.time_ms + 1))
    return any(map(len, unread.batches()))
