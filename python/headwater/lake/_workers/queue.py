"""Limits how many topics of an export have a thread or an open table.

due ──► running ──► idle, with its table open ──► closed
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from headwater.lake._workers.topic import TopicExport

# The most topics that are exported at the same time. Each has the memory and the open files of one commit.
ROUNDS_MAX = 4
# The most tables that stay open between their rounds. Each has its list of files, and may have connections.
IDLE_TABLES_MAX = 16


class RoundQueue:
    """In each of its lists, the oldest topic comes first. `on_end` runs in the thread of a round."""

    def __init__(self, on_end: Callable[[], object], *, is_offline: bool) -> None:
        self.due: deque[TopicExport] = deque()
        self.running: list[TopicExport] = []
        self._idle: list[TopicExport] = []
        self._on_end = on_end
        # Only one reader at a time can open the directory of a stopped broker.
        self._rounds_max = 1 if is_offline else ROUNDS_MAX

    def begin_rounds(self, *, is_following: bool) -> None:
        while self.due and len(self.running) < self._rounds_max:
            topic = self.due.popleft()
            topic.begin_round(is_following=is_following, on_end=self._on_end)
            if topic.round:
                self.running.append(topic)
                self._idle = [other for other in self._idle if other is not topic]

    def end_rounds(self) -> None:
        for topic in list(self.running):
            if topic.try_end_round():
                self.running.remove(topic)
                self._idle.append(topic)
        while len(self._idle) > IDLE_TABLES_MAX:
            self._idle.pop(0).transfer.close()

    def close(self) -> None:
        """Waits for the current commits, and forgets all topics."""
        rounds = [topic.round for topic in self.running if topic.round]
        for each in rounds:
            each.stop()
            each.abandon()
        for each in rounds:
            each.ended.wait()
        self.end_rounds()
        self.due.clear()
        self._idle.clear()
