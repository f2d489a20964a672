"""Commits the progress of a stream to the group in `kafka.group.id`, for the tools that show the lag of groups.

The query never reads these offsets. So a thread commits them in the background, and a failure is only a warning.
"""

from __future__ import annotations

import threading
from typing import Any

from pyspark_headwater.checkpoints import Checkpoint
from pyspark_headwater.errors import import_headwater, warn
from pyspark_headwater.options import ReadOptions

#: The longest wait for a commit.
WAIT_SECONDS = 5


class GroupOffsets:
    """The committed offsets of one query. It does nothing if the query has no group.

    `ReaderGroup` decides what is due, and skips a topic that was recreated: its old offsets would release new records.
    """

    def __init__(self, read: ReadOptions) -> None:
        self._read = read
        self._thread: threading.Thread | None = None
        self._group: Any = None
        self._finished = Checkpoint({})
        #: The commit that has already taken too long.
        self._overdue: threading.Thread | None = None

    def commit_soon(self, finished: Checkpoint, *, is_last: bool = False) -> None:
        """Starts a commit, unless one is under way. Call it again for each trigger."""
        self._finished = finished
        if self._read.group is None or not finished.offsets or (self._thread is not None and self._thread.is_alive()):
            return
        if self._group is None:
            import_headwater()
            from headwater._integration import ReaderGroup

            self._group = ReaderGroup(self._read.group, self._read.bootstrap, self._read.settings)
        self._thread = threading.Thread(target=_commit, args=(self._group, finished, is_last), daemon=True)
        self._thread.start()

    def commit_now(self, finished: Checkpoint, *, is_last: bool = False) -> None:
        """Like `commit_soon`, but waits a moment for the result, because Spark kills this process after the query."""
        self._wait(is_last)
        self.commit_soon(finished, is_last=is_last)
        self._wait(is_last)

    def close(self) -> None:
        """Repeats a commit that has failed, and closes the connections."""
        self.commit_now(self._finished, is_last=True)
        self._group = self._thread = None

    def _wait(self, is_last: bool) -> None:
        thread = self._thread
        if thread is None or thread is self._overdue or (self._group.is_failing and not is_last):
            return
        thread.join(WAIT_SECONDS)
        if thread.is_alive():
            self._overdue = thread
            warn(f"continuing while a commit to the group `{self._read.group}` has no answer after {WAIT_SECONDS} s")


def _commit(group: Any, finished: Checkpoint, is_last: bool) -> None:
    stored = {topic: (offsets.topic_id, dict(offsets)) for topic, offsets in finished.of_topics().items()}
    for warning in group.commit(stored, is_last):
        warn(warning)
