"""Commits the progress of a stream to the group in `kafka.group.id`, for the tools that show the lag of groups.

The query never reads these offsets. So a thread commits them in the background, and a failure is only a warning.
"""

from __future__ import annotations

import math
import threading
import time
from typing import Any

from pyspark_headwater.errors import import_headwater, warn
from pyspark_headwater.offsets import Offsets
from pyspark_headwater.options import ReadOptions

#: The pause after a commit that has failed.
RETRY_SECONDS = 10
#: How often unchanged offsets are committed again. Those of a group without members expire.
REFRESH_SECONDS = 3600
#: The longest wait for a commit.
WAIT_SECONDS = 5
_HINT = "kafka.group.id needs a group without consumers, and the permission to read that group"
#: Settings that a `client.properties` file must not change.
_OWN_SETTINGS = {"group_instance_id": None, "enable_auto_commit": False, "allow_auto_create_topics": False}


class GroupOffsets:
    """The committed offsets of one query. It does nothing if the query has no group."""

    def __init__(self, read: ReadOptions) -> None:
        self._read = read
        self._thread: threading.Thread | None = None
        self._consumer: Any = None
        self._committed: Offsets = {}
        self._due_at = -math.inf
        self._is_failing = False

    def commit_soon(self, offsets: Offsets) -> None:
        """Starts a commit, unless one is under way or nothing has changed. Call it again for each trigger."""
        if self._read.group is None or not offsets or (self._thread is not None and self._thread.is_alive()):
            return
        if time.monotonic() >= self._due_at or (offsets != self._committed and not self._is_failing):
            self._thread = threading.Thread(target=self._commit, args=(offsets,), daemon=True)
            self._thread.start()

    def commit_now(self, offsets: Offsets) -> None:
        """Like `commit_soon`, but waits a moment for the result, because Spark kills this process after the query."""
        self._wait()
        self.commit_soon(offsets)
        self._wait()

    def _wait(self) -> None:
        if self._thread is None or self._is_failing:
            return
        self._thread.join(WAIT_SECONDS)
        if self._thread.is_alive():
            self._fail(f"no answer within {WAIT_SECONDS} s")

    def _commit(self, offsets: Offsets) -> None:
        headwater = import_headwater()
        read = self._read
        try:
            if self._consumer is None:
                # A consumer without a subscription does not join its group.
                self._consumer = headwater.Consumer(read.bootstrap, group=read.group, **read.settings | _OWN_SETTINGS)
            self._consumer.commit(offsets)
        except headwater.HeadwaterError as error:
            self._due_at = time.monotonic() + RETRY_SECONDS
            self._fail(error.message, _HINT if isinstance(error, headwater.errors.BrokerError) else None)
        else:
            self._due_at = time.monotonic() + REFRESH_SECONDS
            self._committed = offsets
            self._is_failing = False

    def _fail(self, reason: str, hint: str | None = None) -> None:
        if not self._is_failing:
            warn(
                f"the query continues, but cannot commit its offsets to the group {self._read.group}: {reason}",
                hint=hint,
            )
        self._is_failing = True

    def close(self) -> None:
        """Closes the connections."""
        self._wait()
        if self._consumer is not None:
            self._consumer.close()
