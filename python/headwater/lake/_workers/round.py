"""The thread that brings the table of one topic up to date, and the ways in which it can end."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from headwater._clients.types import Offsets
from headwater._runtime.waits import interruptible
from headwater._runtime.worker import Worker, is_temporary
from headwater.lake._commits.transfer import Transfer
from headwater.lake._messages import log, name_topic_in_messages
from headwater.lake._workers.claim import choose_retention_group


@dataclass(frozen=True)
class CaughtUp:
    """The table has the records that existed when the round began."""


@dataclass(frozen=True)
class Unfinished:
    """The round has only claimed the table, or was stopped."""


@dataclass(frozen=True)
class Failed:
    error: BaseException
    # Where the export would continue, so that a failed topic still shows its lag. Only set for one of many topics.
    unread: Offsets | None = None


Outcome = CaughtUp | Unfinished | Failed


class Round(Worker):
    """Commits the records that a topic has now, and ends. The `TopicExport` decides about retries.

    With an `unclaimed_group`, it only claims the table for that group. Claims are quick, so the retention of all topics
    is held before the first long export begins.
    """

    def __init__(self, transfer: Transfer, unclaimed_group: str | None, on_end: Callable[[], object]) -> None:
        super().__init__(transfer.topic, log, retries=0)
        self.is_watched = True
        # None while it runs. `close` sets it from `_result`, when the thread no longer uses the transfer.
        self.outcome: Outcome | None = None
        self._result: Outcome = Unfinished()
        self._transfer = transfer
        self._unclaimed_group = unclaimed_group
        self._on_end = on_end

    def attempt(self) -> None:
        if self._transfer.settings.is_one_of_many:
            name_topic_in_messages(self.name)
        if self._unclaimed_group:
            self._transfer.retention_group = choose_retention_group(self._transfer, self._unclaimed_group)
        else:
            self._transfer.catch_up(is_following=self.is_following)
            self._result = CaughtUp()
        self.stop()

    def close(self) -> None:
        try:
            if error := self.error:
                self._result = Failed(error)
                if self._transfer.settings.is_one_of_many and not is_temporary(error):
                    with interruptible():
                        self._result = Failed(error, self._transfer.unread_offsets())
        finally:
            self.outcome = self._result
            self._on_end()
