"""Keeps the error that has stopped an export in its table, where `status` finds it."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from headwater.errors import HeadwaterError, MisuseError
from headwater.lake._records.engine_text import without_values
from headwater.lake._rules.names import ADDRESS
from headwater.lake._state.failure import Failure
from headwater.lake._tables.table import Table

# Messages have names in backticks, and values in quotes. No erasure would find a value in a stored message.
_QUOTED = re.compile(r"""(?<= )(?:'.*'|".*")""")


class FailureRecorder:
    """Stores the error of a round, until a later round succeeds."""

    def __init__(self, topic: str) -> None:
        self._topic = topic
        # An earlier run may have left one.
        self._may_have_error = True

    @contextmanager
    def recording(self, table: Table, *, is_unattended: bool) -> Iterator[None]:
        """Surrounds a round. `is_unattended` says that no user may see its error at once."""
        try:
            yield
        except HeadwaterError as error:
            self._may_have_error = True
            # For a user who sees the error, a wrong argument or a failed first export is not a stopped table.
            has_stopped = is_unattended or (table.state and not isinstance(error, MisuseError))
            if has_stopped and not error.retriable:
                self._store(table, ADDRESS.sub("…", _QUOTED.sub("…", without_values(error.message))))
            raise
        if self._may_have_error:
            self._store(table, None)

    def _store(self, table: Table, message: str | None) -> None:
        """Stores a message, or removes it. That is only a report, so it is left out if the table cannot be written."""
        with suppress(HeadwaterError, OSError):
            if message is not None:
                table.refresh()
            earlier = table.failure()
            is_own = table.state is None or table.state.topic == self._topic
            if is_own and message != (earlier.message if earlier else None):
                table.set_failure(Failure(self._topic, message, time.time_ns() // 1_000_000) if message else None)
            self._may_have_error = message is not None
