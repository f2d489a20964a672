"""The thread in which one topic uses its transfer."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import NamedTuple

from headwater._clients.types import Offsets
from headwater._runtime.waits import interruptible
from headwater._runtime.worker import Worker, is_temporary
from headwater.lake._commits.transfer import Transfer
from headwater.lake._messages import log, name_topic_in_messages


class Ending(Enum):
    DONE = "done"
    STOPPED = "stopped"


class Failed(NamedTuple):
    error: BaseException
    # Where one of many topics would continue after a lasting error, so that it still shows its lag.
    unread: Offsets | None


class Round(Worker):
    """Runs `step`, a method of the transfer, once. The `TopicExport` decides about retries."""

    def __init__(self, transfer: Transfer, step: Callable[[], None], on_end: Callable[[], object]) -> None:
        super().__init__(transfer.topic, log, retries=0)
        self.is_watched = True
        # None until the thread is done with the transfer.
        self.outcome: Ending | Failed | None = None
        self._ending = Ending.STOPPED
        self._transfer = transfer
        self._step = step
        self._on_end = on_end

    def attempt(self) -> None:
        if self._transfer.settings.is_one_of_many:
            name_topic_in_messages(self.name)
        self._step()
        self._ending = Ending.DONE
        self.stop()

    def close(self) -> None:
        unread = None
        try:
            if self.error and self._transfer.settings.is_one_of_many and not is_temporary(self.error):
                with interruptible():
                    unread = self._transfer.unread_offsets()
        finally:
            self.outcome = Failed(self.error, unread) if self.error else self._ending
            self._on_end()
